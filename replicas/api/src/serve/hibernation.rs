//! hyper keeps 16 to 72 KiB of buffers for a connection, also during a long poll. So a server with many connections takes a quiet
//! one away from hyper, and gives it to a new instance when there is something to read or write.
//!
//! hyper writes a response only after a request. If one is being answered, the new instance therefore first reads a made-up
//! head, which has only what the framing of the response depends on.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use axum::body::HttpBody as _;
use axum::extract::Request;
use axum::http::header::{CONNECTION, UPGRADE};
use axum::http::{HeaderValue, Method, Version};
use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;

use super::bodies::ResponseBody;
use super::connections::Connection;
use crate::listen::Connected;

/// The read that ends a hibernation takes a usual request whole.
const FIRST_READ_BYTES: usize = 2 << 10;

/// The latest request of a connection.
#[derive(Default)]
pub(super) struct Exchange {
    /// Until hyper has the response.
    pub(super) answer: Option<BoxFuture<'static, Response<ResponseBody>>>,
    /// `None` if the connection stays with hyper.
    pub(super) resumption: Option<Resumption>,
}

impl Exchange {
    /// Whether hyper is in the middle of no message.
    pub(super) fn is_quiet(&self, connection: &Connection) -> bool {
        let Some(resumption) = &self.resumption else { return false };
        let is_idle = resumption.keeps_alive && !connection.is_busy.load(Relaxed) && !connection.has_sent.load(Relaxed);
        resumption.is_read.load(Relaxed) && !connection.is_writing.load(Relaxed) && (self.answer.is_some() || is_idle)
    }
}

/// What a new instance of hyper must know of a request.
pub(super) struct Resumption {
    method: Method,
    version: Version,
    keeps_alive: bool,
    /// Whether the handler has read the body to its end.
    pub(super) is_read: Arc<AtomicBool>,
}

impl Resumption {
    /// `None` if the request asks for something that a new instance would not do.
    pub(super) fn of(request: &Request<Incoming>) -> Option<Self> {
        let (method, version) = (request.method().clone(), request.version());
        let mut options = request.headers().get_all(CONNECTION).iter().map(HeaderValue::as_bytes);
        let keeps_alive = match (options.next(), options.next(), version) {
            (None, ..) => version == Version::HTTP_11,
            (Some(only), None, Version::HTTP_11) if only.eq_ignore_ascii_case(b"keep-alive") => true,
            (Some(only), None, _) if only.eq_ignore_ascii_case(b"close") => false,
            _ => return None,
        };
        let is_read = Arc::new(request.body().is_end_stream().into());
        (method != Method::CONNECT && !request.headers().contains_key(UPGRADE)).then_some(Self {
            method,
            version,
            keeps_alive,
            is_read,
        })
    }

    fn head(&self) -> String {
        let option = if self.keeps_alive { "" } else { "connection: close\r\n" };
        format!("{} / {:?}\r\n{option}\r\n", self.method, self.version)
    }
}

/// A stream that notes its activity, and can take bytes back.
pub(super) struct Line {
    stream: Pin<Box<dyn Connected>>,
    connection: Arc<Connection>,
    unread: Bytes,
}

impl Line {
    pub(super) const fn new(stream: Pin<Box<dyn Connected>>, connection: Arc<Connection>) -> Self {
        Self { stream, connection, unread: Bytes::new() }
    }

    /// The next read begins with these bytes.
    pub(super) fn unread(&mut self, bytes: &[u8]) {
        self.unread = [bytes, &self.unread].concat().into();
    }

    /// Waits until hyper has work. Breaks if the connection has ended.
    pub(super) async fn hibernate(&mut self, exchange: &Mutex<Exchange>) -> ControlFlow<()> {
        let (answer, close) = (exchange.lock().answer.take(), self.connection.close.clone());
        let Some(mut answer) = answer else {
            let waited = close.run_until_cancelled(timeout(self.connection.head_timeout(), self.has_more())).await;
            // Then hyper only shuts the connection down.
            if waited != Some(Ok(true)) {
                close.cancel();
            }
            exchange.lock().resumption = None;
            return ControlFlow::Continue(());
        };
        let response = tokio::select! {
            biased;
            response = &mut answer => Some(response),
            false = self.has_more() => return ControlFlow::Break(()),
            () = close.cancelled() => None,
        };
        let exchange = &mut *exchange.lock();
        exchange.answer = Some(response.map_or(answer, |response| Box::pin(std::future::ready(response))));
        let head = exchange.resumption.as_ref().expect("the connection was quiet").head();
        self.unread(head.as_bytes());
        ControlFlow::Continue(())
    }

    /// Waits until the client has sent something, or is gone.
    async fn has_more(&mut self) -> bool {
        poll_fn(|context| {
            if self.unread.is_empty() {
                let mut bytes = [std::mem::MaybeUninit::uninit(); FIRST_READ_BYTES];
                let mut buffer = ReadBuf::uninit(&mut bytes);
                if ready!(self.stream.as_mut().poll_read(context, &mut buffer)).is_ok() {
                    self.unread = Bytes::copy_from_slice(buffer.filled());
                }
            }
            Poll::Ready(!self.unread.is_empty())
        })
        .await
    }

    fn writer(&mut self) -> Pin<&mut dyn Connected> {
        self.connection.is_writing.store(true, Relaxed);
        self.stream.as_mut()
    }
}

impl AsyncRead for Line {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context, buffer: &mut ReadBuf) -> Poll<io::Result<()>> {
        match self.unread.len().min(buffer.remaining()) {
            0 => ready!(self.stream.as_mut().poll_read(context, buffer))?,
            length => buffer.put_slice(&self.unread.split_to(length)),
        }
        self.connection.has_sent.store(true, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Line {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.writer().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context,
        parts: &[IoSlice],
    ) -> Poll<io::Result<usize>> {
        self.writer().poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// hyper flushes only once it has written its whole buffer.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context) -> Poll<io::Result<()>> {
        ready!(self.writer().poll_flush(context))?;
        self.connection.is_writing.store(false, Relaxed);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context) -> Poll<io::Result<()>> {
        self.writer().poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
