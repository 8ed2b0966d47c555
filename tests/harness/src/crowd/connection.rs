//! The least of an HTTP client. Tests are not optimized, so a whole one would need more processor time than the server.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use skerry_edge::limits::CONNECT_TIMEOUT;
use skerry_tls::Trust;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpSocket;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::Resumption;

trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for S {}

/// Connects at the first request, and again after a failed one.
pub struct Connection {
    server: SocketAddr,
    tls: Option<TlsConnector>,
    stream: Option<BufReader<Box<dyn Stream>>>,
    pub token: Option<String>,
}

impl Connection {
    #[must_use]
    pub fn to(url: &str, trust: Trust<'_>) -> Self {
        let server: SocketAddr =
            url.rsplit(['/', '@']).next().and_then(|it| it.parse().ok()).expect("the URL ends with an address");
        assert!(server.ip().is_loopback());
        let mut config = skerry_tls::client(trust).expect("the authority can be read");
        // Each edge is a machine of its own.
        config.resumption = Resumption::disabled();
        Self { server, tls: url.starts_with("https:").then(|| Arc::new(config).into()), stream: None, token: None }
    }

    #[must_use]
    pub fn another(&self) -> Self {
        Self { server: self.server, tls: self.tls.clone(), stream: None, token: self.token.clone() }
    }

    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        // One address has too few ports for a fleet that reconnects.
        static SOURCE: AtomicU8 = AtomicU8::new(0);
        let socket = TcpSocket::new_v4()?;
        if cfg!(target_os = "linux") {
            socket.bind((Ipv4Addr::new(127, 1, SOURCE.fetch_add(1, Relaxed), 1), 0).into())?;
        }
        let stream = socket.connect(self.server).await?;
        stream.set_nodelay(true)?;
        Ok(match &self.tls {
            Some(tls) => Box::new(tls.connect(self.server.ip().into(), stream).await?),
            None => Box::new(stream),
        })
    }

    /// `line` has the method and the path. Returns the status and the body of the response.
    ///
    /// # Errors
    /// The connection has failed.
    pub async fn send(&mut self, line: &str, (media, body): (&str, &[u8])) -> io::Result<(u16, Vec<u8>)> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => BufReader::with_capacity(2 << 10, timeout(CONNECT_TIMEOUT, Box::pin(self.connect())).await??),
        };
        let token = self.token.as_ref().map(|token| format!("authorization: Bearer {token}\r\n")).unwrap_or_default();
        let head = format!(
            "{line} HTTP/1.1\r\nhost: {}\r\n{token}content-type: {media}\r\ncontent-length: {}\r\n\r\n",
            self.server,
            body.len()
        );
        stream.write_all(&[head.as_bytes(), body].concat()).await?;
        stream.flush().await?;
        let status = next_line(&mut stream).await?[9..12].parse().map_err(io::Error::other)?;
        let (mut length, mut is_chunked) = (0, false);
        while let Some((name, value)) = next_line(&mut stream).await?.split_once(": ") {
            is_chunked |= name.eq_ignore_ascii_case("transfer-encoding");
            if name.eq_ignore_ascii_case("content-length") {
                length = value.trim_end().parse().map_err(io::Error::other)?;
            }
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        while is_chunked {
            let length = u64::from_str_radix(next_line(&mut stream).await?.trim_end(), 16).map_err(io::Error::other)?;
            (&mut stream).take(length).read_to_end(&mut body).await?;
            next_line(&mut stream).await?;
            is_chunked = length > 0;
        }
        self.stream = Some(stream);
        Ok((status, body))
    }
}

async fn next_line(stream: &mut BufReader<Box<dyn Stream>>) -> io::Result<String> {
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    if line.ends_with('\n') { Ok(line) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}
