//! Where an HTTP server accepts connections: at a TCP address, with or without TLS, or at a Unix socket.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skerry_channel::token::TokenHash;
use skerry_tls::{CertificateFiles, Expiries, PemFile, Reloaded};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener, UnixSocket, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::access::{Access, Principals, WithAdmin};
use crate::limits::{HANDSHAKE_TIMEOUT, SOCKET_BACKLOG, TCP_BACKLOG};
use crate::tcp::SharedTcp;

/// The longest path of a Unix socket on Linux, in bytes.
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// Says why a program cannot listen on an address, and what to do. `option` is the option that sets the address.
#[must_use]
pub fn cannot_listen(address: &dyn Display, option: &str, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("another program uses {address}: stop it, or choose another address with {option}")
        }
        io::ErrorKind::AddrNotAvailable => {
            format!("this machine does not have the address {address}: choose another one with {option}")
        }
        io::ErrorKind::PermissionDenied => {
            format!("this user may not listen on {address}: choose a port from 1024 on with {option}")
        }
        _ => format!("cannot listen on {address}: {error}"),
    }
}

/// Where a program serves HTTP, and to whom.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpOptions {
    /// The address.
    pub address: SocketAddr,
    /// Who can reach it.
    pub exposure: Exposure,
    /// The hash of a secret that is accepted as a token with all rights.
    pub admin: Option<TokenHash>,
}

/// Who can reach an HTTP server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exposure {
    /// Users of this machine, who may do everything.
    Local,
    /// Other machines: over TLS, with tokens.
    Secured(CertificateFiles),
    /// Other machines, through a proxy that terminates TLS: with tokens.
    Proxied,
}

impl HttpOptions {
    /// An address on loopback, where every user of this machine may do everything.
    #[must_use]
    pub const fn local(address: SocketAddr) -> Self {
        Self { address, exposure: Exposure::Local, admin: None }
    }

    /// `http` or `https`.
    #[must_use]
    pub const fn scheme(&self) -> &'static str {
        match self.exposure {
            Exposure::Local | Exposure::Proxied => "http",
            Exposure::Secured(_) => "https",
        }
    }

    /// Checks that this machine has the IP address, and that the certificate can be used. The port may be in use.
    ///
    /// # Errors
    /// [`ListenError`].
    pub fn check(&self) -> Result<(), ListenError> {
        let address = self.address;
        let mut any_port = address;
        any_port.set_port(0);
        std::net::TcpListener::bind(any_port).map_err(|source| ListenError::Bind { address, source })?;
        if let Exposure::Secured(files) = &self.exposure {
            skerry_tls::server(&PemFile::read(&files.certificate)?, &PemFile::read(&files.key)?)?;
        }
        Ok(())
    }

    /// Whom the server trusts. `others` are the principals besides the one with the secret [`Self::admin`].
    #[must_use]
    pub fn access(&self, others: Arc<dyn Principals>) -> Access {
        match (&self.exposure, self.admin) {
            (Exposure::Local, _) => Access::Open,
            (Exposure::Secured(_) | Exposure::Proxied, None) => Access::Guarded(others),
            (Exposure::Secured(_) | Exposure::Proxied, Some(admin)) => {
                Access::Guarded(Arc::new(WithAdmin { admin, others }))
            }
        }
    }
}

/// Why a server cannot listen.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The address cannot be used.
    #[error("{}", cannot_listen(.address, "--http", .source))]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The certificate cannot be used.
    #[error(transparent)]
    Certificate(#[from] skerry_tls::Error),
}

/// Why a Unix socket cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// The path is too long for the operating system.
    #[error("{} is {} bytes long, but the path of a socket may have {SOCKET_PATH_BYTES_MAX}", .0.display(), .0.as_os_str().len())]
    TooLong(PathBuf),
    /// The operating system refuses.
    #[error("cannot create {}: {source}", path.display())]
    Create {
        /// The path of the socket.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// Accepts connections.
pub struct Listener {
    socket: Socket,
    tls: Option<Reloaded<TlsAcceptor>>,
}

enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Self { socket: Socket::Tcp(listener), tls: None }
    }
}

impl Listener {
    /// Listens at an address. Port 0 selects any free port.
    ///
    /// # Errors
    /// [`ListenError`].
    pub async fn open(options: &HttpOptions) -> Result<Self, ListenError> {
        let address = options.address;
        let failed = |source| ListenError::Bind { address, source };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        socket2::SockRef::from(&listener).listen(TCP_BACKLOG).map_err(failed)?;
        match &options.exposure {
            Exposure::Local | Exposure::Proxied => Ok(listener.into()),
            Exposure::Secured(files) => Ok(Self::from(listener).with_certificate(files)?),
        }
    }

    /// Accepts only connections with TLS. The certificate is read again when its files change.
    fn with_certificate(self, files: &CertificateFiles) -> Result<Self, skerry_tls::Error> {
        let paths = vec![files.certificate.clone(), files.key.clone()];
        let acceptor = |files: &[PemFile]| Ok(TlsAcceptor::from(Arc::new(skerry_tls::server(&files[0], &files[1])?)));
        Ok(Self { tls: Some(Reloaded::new(paths, acceptor)?), ..self })
    }

    /// Creates a Unix socket that only the user of this process can open. It replaces one that an ended process has
    /// left.
    ///
    /// # Errors
    /// [`SocketError`].
    pub fn unix(path: &Path) -> Result<Self, SocketError> {
        if path.as_os_str().len() > SOCKET_PATH_BYTES_MAX {
            return Err(SocketError::TooLong(path.to_owned()));
        }
        let create = || {
            if let Err(error) = std::fs::remove_file(path)
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(error);
            }
            let socket = UnixSocket::new_stream()?;
            socket.bind(path)?;
            // Nobody can connect before the socket listens.
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
            socket.listen(SOCKET_BACKLOG)
        };
        let listener = create().map_err(|source| SocketError::Create { path: path.to_owned(), source })?;
        Ok(Self { socket: Socket::Unix(listener), tls: None })
    }

    /// The address of a TCP listener.
    ///
    /// # Errors
    /// The error of the operating system.
    pub fn address(&self) -> io::Result<SocketAddr> {
        match &self.socket {
            Socket::Tcp(listener) => listener.local_addr(),
            Socket::Unix(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// When the certificate expires. `None` without TLS.
    #[must_use]
    pub fn expiries(&self) -> Option<Expiries> {
        self.tls.as_ref().map(Reloaded::expiries)
    }

    /// Another listener for the same connections. Each connection is accepted by one of the two.
    ///
    /// # Errors
    /// When the process has no open files left.
    pub fn try_clone(&self) -> io::Result<Self> {
        let socket = match &self.socket {
            Socket::Tcp(listener) => {
                let twin = rustix::io::fcntl_dupfd_cloexec(listener, 0)?;
                Socket::Tcp(TcpListener::from_std(twin.into())?)
            }
            Socket::Unix(listener) => {
                let twin = rustix::io::fcntl_dupfd_cloexec(listener, 0)?;
                Socket::Unix(UnixListener::from_std(twin.into())?)
            }
        };
        Ok(Self { socket, tls: self.tls.clone() })
    }

    pub(crate) async fn accept(&self) -> io::Result<Accepted> {
        let stream = match &self.socket {
            Socket::Tcp(listener) => {
                let (stream, _) = listener.accept().await?;
                // Answers are written in one piece, so Nagle's algorithm would only delay them.
                let _ = stream.set_nodelay(true);
                Stream::Tcp(SharedTcp::new(stream))
            }
            Socket::Unix(listener) => Stream::Unix(listener.accept().await?.0),
        };
        Ok(Accepted { stream, tls: self.tls.as_ref().map(Reloaded::current) })
    }
}

/// A connection whose TLS handshake has not begun yet.
pub(crate) struct Accepted {
    stream: Stream,
    tls: Option<Arc<TlsAcceptor>>,
}

enum Stream {
    Tcp(SharedTcp),
    Unix(UnixStream),
}

/// Any connection.
pub(crate) trait Connected: AsyncRead + AsyncWrite + Send + 'static {}
impl<S: AsyncRead + AsyncWrite + Send + 'static> Connected for S {}

impl Accepted {
    /// The address of the client.
    pub(crate) fn client(&self) -> String {
        match &self.stream {
            Stream::Tcp(stream) => stream.peer_addr().map_or_else(|_| "unknown".to_owned(), |peer| peer.to_string()),
            Stream::Unix(_) => "the admin socket".to_owned(),
        }
    }

    pub(crate) fn tcp(&self) -> Option<SharedTcp> {
        match &self.stream {
            Stream::Tcp(stream) => Some(stream.clone()),
            Stream::Unix(_) => None,
        }
    }

    /// Finishes the TLS handshake, if there is one.
    pub(crate) async fn open(self) -> io::Result<std::pin::Pin<Box<dyn Connected>>> {
        match (self.stream, self.tls) {
            (Stream::Tcp(stream), Some(tls)) => Ok(Box::pin(timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await??)),
            (Stream::Tcp(stream), None) => Ok(Box::pin(stream)),
            (Stream::Unix(stream), _) => Ok(Box::pin(stream)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_socket_left_by_an_ended_process_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("admin.sock");
        drop(Listener::unix(&path).unwrap());
        assert!(path.exists());
        let listener = Listener::unix(&path).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let (accepted, connected) = tokio::join!(listener.accept(), UnixStream::connect(&path));
        assert!(accepted.is_ok() && connected.is_ok());
    }

    #[test]
    fn a_long_path_is_refused() {
        let path = PathBuf::from(format!("/{}", "a".repeat(SOCKET_PATH_BYTES_MAX)));
        let error = Listener::unix(&path).err().unwrap().to_string();
        assert!(error.contains("is 108 bytes long, but the path of a socket may have 107"), "{error}");
    }
}
