//! TCP with mutual TLS. Both nodes must show a certificate that the cluster's own authority has signed. Other
//! connections are refused.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use rustls::client::verify_server_name;
use rustls::pki_types::{InvalidDnsNameError, ServerName};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{ClientConfig, ServerConfig};
use skerry_tls::{CertificateFiles, Error, Expiries, PemFile, Reloaded};
use tokio::net::TcpListener;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::network::{Listener, Network, Opening, Stream, Tcp};

/// The files with a node's certificates, in PEM format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificates of the authorities that sign the certificates of nodes.
    pub authority: PathBuf,
    pub own: CertificateFiles,
}

/// Connects nodes with mutual TLS 1.3.
#[derive(Clone)]
pub struct Tls(Reloaded<Ends>);

struct Ends {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
}

impl TlsFiles {
    /// Checks that the certificates can be used.
    ///
    /// # Errors
    /// [`Error`] names the file.
    pub fn check(&self) -> Result<(), Error> {
        let paths = [&self.authority, &self.own.certificate, &self.own.key];
        let files: Vec<_> = paths.into_iter().map(|path| PemFile::read(path)).collect::<Result<_, _>>()?;
        Ends::new(&files)?;
        files[1].check_expiry()
    }

    /// Checks that the node's certificate names the host in `address`, which has the form `host:port`.
    ///
    /// # Errors
    /// [`Error`] names the file.
    pub fn check_host(&self, address: &str) -> Result<(), Error> {
        let file = PemFile::read(&self.own.certificate)?;
        let chain = file.certificates()?;
        let parsed = ParsedCertificate::try_from(&chain[0]).map_err(|error| file.unfit(&error))?;
        if server_name(address).is_ok_and(|name| verify_server_name(&parsed, &name).is_ok()) {
            return Ok(());
        }
        Err(file.unfit(&format!(
            "other nodes connect to {address}, but it names another host: correct --node-cert or --member"
        )))
    }
}

impl Tls {
    /// Loads the certificates, and loads them again when their files change.
    ///
    /// # Errors
    /// [`Error`] names the file.
    pub fn load(files: &TlsFiles) -> Result<Self, Error> {
        let TlsFiles { authority, own } = files.clone();
        Reloaded::new(vec![authority, own.certificate, own.key], Ends::new).map(Self)
    }

    #[must_use]
    pub fn expiries(&self) -> Expiries {
        self.0.expiries()
    }
}

impl Ends {
    fn new(files: &[PemFile]) -> Result<Self, Error> {
        let [authority, certificate, key] = files else { unreachable!("`load` names three files") };
        let roots = Arc::new(authority.authorities()?);
        let (chain, provider) = (certificate.certificates()?, skerry_tls::provider());
        let versions = &[&rustls::version::TLS13];
        let unfit = |error: rustls::Error| certificate.unfit_with(key, &error);
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(versions)
            .map_err(unfit)?
            .with_client_cert_verifier(clients.build().map_err(|error| authority.unfit(&error))?)
            .with_single_cert(chain.clone(), key.key()?)
            .map_err(unfit)?;
        let client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(unfit)?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key.key()?)
            .map_err(unfit)?;
        Ok(Self { connector: Arc::new(client).into(), acceptor: Arc::new(server).into() })
    }
}

/// The host in `host:port`. The peer's certificate must name it.
fn server_name(address: &str) -> Result<ServerName<'static>, InvalidDnsNameError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    ServerName::try_from(host.trim_start_matches('[').trim_end_matches(']').to_owned())
}

impl Network for Tls {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let name = server_name(address).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
            let stream = Tcp.connect(address).await?;
            Ok(Box::new(self.0.current().connector.connect(name, stream).await?) as Box<dyn Stream>)
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = TcpListener::bind(address).await?;
            Ok(Box::new(Secured { listener, tls: self.clone() }) as Box<dyn Listener>)
        })
    }
}

struct Secured {
    listener: TcpListener,
    tls: Tls,
}

impl Listener for Secured {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Opening>> {
        Box::pin(async move {
            let opening = Listener::accept(&mut self.listener).await?;
            let ends = self.tls.0.current();
            let handshake = async move { Ok(Box::new(ends.acceptor.accept(opening.await?).await?) as Box<dyn Stream>) };
            Ok(Box::pin(handshake) as Opening)
        })
    }

    fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_is_what_a_certificate_names() {
        let name = |address| server_name(address).map(|name| name.to_str().into_owned());
        assert_eq!(name("core-1.example:8400").unwrap(), "core-1.example");
        assert_eq!(name("10.0.0.1:8400").unwrap(), "10.0.0.1");
        assert_eq!(name("[::1]:8400").unwrap(), "::1");
        assert!(name("no host:1").is_err());
    }
}
