//! A TCP connection whose options the server can change for a stream, while TLS and HTTP use the connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The connection closes with its last clone.
#[derive(Clone)]
pub(crate) struct SharedTcp(Arc<Mutex<TcpStream>>);

impl SharedTcp {
    pub(crate) fn new(stream: TcpStream) -> Self {
        Self(Arc::new(Mutex::new(stream)))
    }

    pub(crate) fn peer_addr(&self) -> io::Result<std::net::SocketAddr> {
        self.0.lock().peer_addr()
    }

    /// From now on, the connection ends with a reset unless it is shut down first. This also holds if the process is killed.
    pub(crate) fn reset_unless_shut_down(&self) {
        self.configure(|socket| socket.set_linger(Some(Duration::ZERO)));
    }

    /// Linux queues megabytes for a nearby proxy, and takes the next write only when a third of them is sent. Without this
    /// limit, a slow client behind the proxy would reach the write timeout although it reads.
    pub(crate) fn limit_unsent_bytes(&self) {
        #[cfg(any(target_os = "android", target_os = "linux"))]
        self.configure(|socket| socket.set_tcp_notsent_lowat(crate::limits::STREAM_UNSENT_BYTES_MAX));
    }

    fn configure(&self, option: impl FnOnce(SockRef<'_>) -> io::Result<()>) {
        if let Err(error) = option(SockRef::from(&*self.0.lock())) {
            tracing::debug!(%error, "an option of a connection could not be set");
        }
    }
}

impl AsyncRead for SharedTcp {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context, buffer: &mut ReadBuf) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(context, buffer)
    }
}

impl AsyncWrite for SharedTcp {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write(context, bytes)
    }

    fn poll_write_vectored(self: Pin<&mut Self>, context: &mut Context, parts: &[IoSlice]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context) -> Poll<io::Result<()>> {
        self.configure(|socket| socket.set_linger(None));
        Pin::new(&mut *self.0.lock()).poll_shutdown(context)
    }
}
