//! How programs for release 0.1.0 open their listener.

#![expect(deprecated, reason = "these items use each other")]

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpListener;

/// Why the API is not served.
#[deprecated(note = "use `skerry_api::listen::ListenError`")]
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Other machines could reach the address.
    #[error("{address} is not a loopback address: use 127.0.0.1 or [::1]")]
    NotLoopback {
        /// The refused address.
        address: SocketAddr,
    },
    /// The system has refused the address.
    #[error("cannot listen on {address}: {source}")]
    Bind {
        /// The refused address.
        address: SocketAddr,
        /// The error of the system.
        source: io::Error,
    },
    /// The server has failed.
    #[error("the HTTP server failed: {0}")]
    Serve(#[source] io::Error),
}

/// Listens at a loopback address. Port 0 selects any free port.
///
/// # Errors
/// [`Error::NotLoopback`] and [`Error::Bind`].
#[deprecated(note = "use `skerry_api::listen::Listener::open`")]
pub async fn bind(address: SocketAddr) -> Result<TcpListener, Error> {
    if !address.ip().is_loopback() {
        return Err(Error::NotLoopback { address });
    }
    TcpListener::bind(address).await.map_err(|source| Error::Bind { address, source })
}
