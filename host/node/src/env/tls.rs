//! TCP with mutual TLS. Both nodes must show a certificate that the cluster's own authority has signed. Other
//! connections are refused.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{InvalidDnsNameError, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};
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
    /// Checks that the certificates can be used. See [`Tls::load`] for `address`.
    ///
    /// # Errors
    /// [`Error`] names the file.
    pub fn check(&self, address: Option<&str>) -> Result<(), Error> {
        let paths = [&self.authority, &self.own.certificate, &self.own.key];
        let files: Vec<_> = paths.into_iter().map(|path| PemFile::read(path)).collect::<Result<_, _>>()?;
        Ends::new(&files, address)?;
        files[1].check_chain_expiry()
    }
}

impl Tls {
    /// Loads the certificates, and loads them again when their files change. The node's own certificate must be signed
    /// by the authority, be valid for clients and servers, and name the host in `address`. That is the `host:port` at which
    /// nodes on other machines connect.
    ///
    /// # Errors
    /// [`Error`] names the file.
    pub fn load(files: &TlsFiles, address: Option<String>) -> Result<Self, Error> {
        let TlsFiles { authority, own } = files.clone();
        let paths = vec![authority, own.certificate, own.key];
        Reloaded::new(paths, move |files| Ends::new(files, address.as_deref())).map(Self)
    }

    #[must_use]
    pub fn expiries(&self) -> Expiries {
        self.0.expiries()
    }
}

impl Ends {
    fn new(files: &[PemFile], address: Option<&str>) -> Result<Self, Error> {
        let [authority, certificate, key] = files else { unreachable!("`load` names three files") };
        let roots = Arc::new(authority.authorities()?);
        let (chain, provider) = (certificate.certificates()?, skerry_tls::provider());
        let versions = &[&rustls::version::TLS13];
        let unfit = |error: rustls::Error| certificate.unfit_with(key, &error);
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let clients = clients.build().map_err(|error| authority.unfit(&error))?;
        check_as_peer(certificate, address, &roots, clients.as_ref())?;
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(versions)
            .map_err(unfit)?
            .with_client_cert_verifier(clients)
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

/// Checks a node's own certificate as other nodes will. The node is both their client and their server.
fn check_as_peer(
    file: &PemFile,
    address: Option<&str>,
    roots: &RootCertStore,
    clients: &dyn ClientCertVerifier,
) -> Result<(), Error> {
    let (chain, now) = (file.certificates()?, UnixTime::now());
    let own = ParsedCertificate::try_from(&chain[0]).map_err(|error| file.unfit(&error))?;
    if let Some(address) = address
        && !server_name(address).is_ok_and(|name| verify_server_name(&own, &name).is_ok())
    {
        return Err(file.unfit(&format!(
            "other nodes connect to {address}, but it names another host: correct --node-cert or --member"
        )));
    }
    let algorithms = skerry_tls::provider().signature_verification_algorithms.all;
    let verify = |time| {
        clients.verify_client_cert(&chain[0], &chain[1..], time)?;
        verify_server_cert_signed_by_trust_anchor(&own, roots, &chain[1..], time, algorithms)
    };
    // The clock of this machine may be wrong, and expiry has a check of its own. So a time at which the certificate is
    // valid takes the place of the present.
    let verified = verify(now).or_else(|error| nearest_valid_time(&error).map_or(Err(error), verify));
    match verified {
        Err(error) if nearest_valid_time(&error).is_none() => {
            Err(file.unfit(&format!("other nodes would refuse it: {error}")))
        }
        _ => Ok(()),
    }
}

/// `None` unless the error is that a certificate has expired or is not valid yet.
fn nearest_valid_time(error: &rustls::Error) -> Option<UnixTime> {
    match error {
        rustls::Error::InvalidCertificate(
            CertificateError::ExpiredContext { not_after: time, .. }
            | CertificateError::NotValidYetContext { not_before: time, .. },
        ) => Some(*time),
        _ => None,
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
