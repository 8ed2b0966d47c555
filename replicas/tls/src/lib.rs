//! TLS with certificates in PEM files, for servers, for clients and for the connections between nodes. While a program
//! runs, it reads its files again when they change: see [`Reloaded`].

mod core_time;
mod reloaded;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::{RootCertStore, ServerConfig};

use self::core_time::AtCoreTime;
pub use self::reloaded::{Expiries, Reloaded, survive_hangup};
pub use rustls::ClientConfig;

/// The protocol that servers and clients agree on (ALPN).
const HTTP: &[u8] = b"http/1.1";

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file contains no certificate.
    #[error("{} contains no complete certificate in PEM format", path.display())]
    NoCertificate {
        /// The file.
        path: PathBuf,
    },
    /// The file contains no private key.
    #[error("{} contains no complete private key in PEM format", path.display())]
    NoKey {
        /// The file.
        path: PathBuf,
    },
    /// The private key belongs to another certificate.
    #[error("the private key in {} does not belong to the certificate in {}", key.display(), certificate.display())]
    OtherKey {
        /// The file of the key.
        key: PathBuf,
        /// The file of the certificate.
        certificate: PathBuf,
    },
    /// The certificate has expired, by the clock of this machine.
    #[error("the certificate in {} has expired: renew it, or correct the clock of this machine", path.display())]
    Expired {
        /// The file.
        path: PathBuf,
    },
    /// The certificates cannot be used for another reason.
    #[error("the certificate in {} cannot be used: {reason}", path.display())]
    Unfit {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The system has no certificates of public authorities.
    #[error("this system has no certificates of public authorities: install them, or name the authority with --ca")]
    NoAuthorities,
}

/// The files of a certificate, in PEM format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate, followed by all intermediate certificates up to the authority.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// The content of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PemFile {
    path: PathBuf,
    bytes: Vec<u8>,
}

impl PemFile {
    /// Reads a file.
    ///
    /// # Errors
    /// [`Error::Read`].
    pub fn read(path: &Path) -> Result<Self, Error> {
        let bytes = std::fs::read(path).map_err(|source| Error::Read { path: path.to_owned(), source })?;
        Ok(Self { path: path.to_owned(), bytes })
    }

    /// All certificates in the file.
    ///
    /// # Errors
    /// [`Error::NoCertificate`], also if one of them is cut off.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Error> {
        let found: Result<Vec<_>, pem::Error> = CertificateDer::pem_slice_iter(&self.bytes).collect();
        let none = || Error::NoCertificate { path: self.path.clone() };
        found.ok().filter(|found| !found.is_empty()).ok_or_else(none)
    }

    /// The first private key in the file.
    ///
    /// # Errors
    /// [`Error::NoKey`].
    pub fn key(&self) -> Result<PrivateKeyDer<'static>, Error> {
        PrivateKeyDer::from_pem_slice(&self.bytes).map_err(|_| Error::NoKey { path: self.path.clone() })
    }

    /// The authorities in the file, as roots of trust.
    ///
    /// # Errors
    /// [`Error::NoCertificate`] and [`Error::Unfit`].
    pub fn authorities(&self) -> Result<RootCertStore, Error> {
        let mut roots = RootCertStore::empty();
        for authority in self.certificates()? {
            roots.add(authority).map_err(|error| self.unfit(&error))?;
        }
        Ok(roots)
    }

    /// The error for a certificate that cannot be used.
    #[must_use]
    pub fn unfit(&self, reason: &dyn std::fmt::Display) -> Error {
        Error::Unfit { path: self.path.clone(), reason: reason.to_string() }
    }

    /// Explains why a certificate in this file does not work with a key in another one.
    #[must_use]
    pub fn unfit_with(&self, key: &Self, error: &rustls::Error) -> Error {
        match error {
            rustls::Error::InconsistentKeys(_) => {
                Error::OtherKey { key: key.path.clone(), certificate: self.path.clone() }
            }
            error => self.unfit(error),
        }
    }

    /// Checks that the first certificate in the file has not expired. A file without certificates passes.
    ///
    /// # Errors
    /// [`Error::Expired`].
    pub fn check_expiry(&self) -> Result<(), Error> {
        match self.expires() {
            Some(expires) if expires < UnixTime::now().as_secs().cast_signed() => {
                Err(Error::Expired { path: self.path.clone() })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// When the certificate or the intermediate that has signed it expires, in seconds since 1970. Further certificates may
    /// only serve clients that know an older authority. In a file of authorities, only the first one counts.
    fn chain_expires(&self) -> Option<i64> {
        let chain = self.certificates().ok()?;
        let decoded = chain.iter().filter_map(|one| x509_parser::parse_x509_certificate(one).ok());
        let decoded: Vec<_> = decoded.map(|(_, decoded)| decoded).collect();
        let needed = if decoded.first()?.is_ca() { 1 } else { decoded.len().min(2) };
        decoded[..needed].iter().map(|one| one.validity().not_after.timestamp()).min()
    }

    /// Like [`Self::check_expiry`], and also for the intermediate certificate.
    ///
    /// # Errors
    /// [`Error`] names the file.
    pub fn check_chain_expiry(&self) -> Result<(), Error> {
        self.check_expiry()?;
        if self.chain_expires().is_some_and(|expires| expires < UnixTime::now().as_secs().cast_signed()) {
            return Err(self.unfit(&"its intermediate certificate has expired"));
        }
        Ok(())
    }

    /// Checks that the first certificate in the file is valid already. A file without certificates passes.
    fn check_start(&self) -> Result<(), Error> {
        let first = self.certificates().ok().and_then(|chain| chain.into_iter().next());
        let decoded = first.as_ref().and_then(|first| x509_parser::parse_x509_certificate(first).ok());
        let start = decoded.map(|(_, decoded)| decoded.validity().not_before.timestamp());
        if start.is_some_and(|start| start > UnixTime::now().as_secs().cast_signed()) {
            return Err(self.unfit(&"it is not valid yet"));
        }
        Ok(())
    }

    /// When the first certificate in the file expires, in seconds since 1970. `None` if it cannot be decoded.
    fn expires(&self) -> Option<i64> {
        let first = self.certificates().ok()?.into_iter().next()?;
        let (_, decoded) = x509_parser::parse_x509_certificate(&first).ok()?;
        Some(decoded.validity().not_after.timestamp())
    }
}

/// The cryptography that all connections use.
#[must_use]
#[expect(
    deprecated,
    reason = "ring has no post-quantum algorithms, but the other provider needs more than a C compiler on some targets"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// TLS 1.2 and 1.3 for an HTTP server.
///
/// # Errors
/// [`Error`].
pub fn server(certificate: &PemFile, key: &PemFile) -> Result<ServerConfig, Error> {
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| certificate.unfit(&error))?.with_no_client_auth();
    let mut config = builder
        .with_single_cert(certificate.certificates()?, key.key()?)
        .map_err(|error| certificate.unfit_with(key, &error))?;
    config.alpn_protocols = vec![HTTP.to_vec()];
    Ok(config)
}

/// The authorities that a client trusts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trust<'a> {
    /// None: the client only uses plain HTTP.
    Nobody,
    /// The public authorities that the system knows.
    System,
    /// Only the authorities in this file.
    Only(&'a Path),
    /// Only the authorities in this PEM text.
    Text(&'a str),
}

impl<'a> Trust<'a> {
    /// The authorities for a client of these servers: the one in the file `authority`, or else the public ones.
    #[must_use]
    pub fn of(urls: &[String], authority: Option<&'a Path>) -> Self {
        match authority {
            _ if !urls.iter().any(|url| url.starts_with("https:")) => Self::Nobody,
            Some(path) => Self::Only(path),
            None => Self::System,
        }
    }
}

/// TLS for an HTTP client.
///
/// # Errors
/// [`Error`].
pub fn client(trust: Trust<'_>) -> Result<ClientConfig, Error> {
    client_at(trust, Arc::default())
}

/// TLS for a client whose own clock may be wrong. It checks certificates against the last time that a server has stated, in
/// milliseconds since 1970. While that is 0, it uses its own clock.
///
/// # Errors
/// [`Error`].
pub fn client_at(trust: Trust<'_>, heard_ms: Arc<AtomicU64>) -> Result<ClientConfig, Error> {
    let roots = match trust {
        Trust::Nobody => RootCertStore::empty(),
        Trust::Only(path) => PemFile::read(path)?.authorities()?,
        Trust::Text(pem) => PemFile { path: "the authority".into(), bytes: pem.into() }.authorities()?,
        Trust::System => {
            let mut roots = RootCertStore::empty();
            // A system can have old certificates that cannot be decoded.
            if roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs).0 == 0 {
                return Err(Error::NoAuthorities);
            }
            roots
        }
    };
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.expect("the provider has ciphers for TLS 1.2 and 1.3");
    let mut config = if roots.is_empty() {
        builder.with_root_certificates(roots).with_no_client_auth()
    } else {
        let verifier = Arc::new(AtCoreTime::new(roots, heard_ms));
        builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth()
    };
    config.alpn_protocols = vec![HTTP.to_vec()];
    Ok(config)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertifiedKey, generate_simple_self_signed};

    use super::*;

    fn file(name: &str, text: &str) -> PemFile {
        PemFile { path: name.into(), bytes: text.as_bytes().to_vec() }
    }

    fn signed() -> (PemFile, PemFile) {
        let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        (file("cert.pem", &cert.pem()), file("key.pem", &signing_key.serialize_pem()))
    }

    #[track_caller]
    fn check_refused(certificate: &PemFile, key: &PemFile, expected: &str) {
        assert_eq!(server(certificate, key).unwrap_err().to_string(), expected);
    }

    #[test]
    fn errors_name_the_wrong_file() {
        let ((certificate, key), (_, other)) = (signed(), signed());
        assert!(server(&certificate, &key).is_ok());
        let wrong = "the private key in key.pem does not belong to the certificate in cert.pem";
        check_refused(&certificate, &other, wrong);
        let half = PemFile { bytes: certificate.bytes[..200].to_vec(), ..certificate.clone() };
        check_refused(&half, &key, "cert.pem contains no complete certificate in PEM format");
        check_refused(&key, &key, "key.pem contains no complete certificate in PEM format");
        check_refused(&certificate, &certificate, "cert.pem contains no complete private key in PEM format");
        let folder = PemFile::read(Path::new("/")).unwrap_err().to_string();
        assert!(folder.starts_with("cannot read /: "), "{folder}");
    }

    #[test]
    fn certificates_tell_when_they_expire() {
        let (certificate, key) = signed();
        // The default of rcgen is the year 4096.
        assert!(certificate.expires() > Some(60_000_000_000), "{:?}", certificate.expires());
        assert_eq!(key.expires(), None);
    }
}
