//! `skerry cluster cert`: creates the cluster's own certificate authority, and a certificate signed by it for each
//! node.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use clap::Args;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use serde::Serialize;
use skerry_api::cli::Output;
use skerry_api::cli::{shell_word, values};
use skerry_model::env::{Clock, SystemClock};

const AUTHORITY: &str = "ca";
/// An authority must outlast many renewals of the certificates that it signs.
const AUTHORITY_DAYS_MIN: u64 = 3_650;
/// Apple devices refuse a server whose certificate is valid for longer, whoever has signed it.
const APPLE_DAYS_MAX: u64 = 825;
/// The certificate of the new authority, signed by the old one. Nodes send it with their own certificate, so clients that know
/// only the old authority trust them.
const CHAIN: &str = "ca-chain";

/// Create certificates for the nodes' TLS connections
#[derive(Debug, Clone, Args)]
pub(super) struct Certificates {
    /// Id of a node, and the host names or IP addresses that other nodes connect to
    #[arg(required = true, value_name = "ID=HOST[,HOST]")]
    nodes: Vec<Named>,
    /// Output folder. If it already holds an authority, that one signs the new certificates
    #[arg(long, default_value = "./skerry-certificates", value_name = "FOLDER")]
    out: PathBuf,
    /// Number of days for which the certificates of nodes are valid. Apple devices refuse more than 825. A new authority
    /// is valid for at least ten years
    #[arg(long, default_value_t = APPLE_DAYS_MAX, value_name = "DAYS", value_parser = values::days::<u64>(36_500))]
    days: u64,
    /// Folder with the old authority. It signs a new authority, which is created in --out. Nodes can then get their new
    /// certificates one after another
    #[arg(long, value_name = "FOLDER")]
    renew_authority: Option<PathBuf>,
}

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// What nodes send behind their own certificate.
    chain: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Named {
    id: u64,
    hosts: Vec<String>,
}

impl FromStr for Named {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let malformed = || Error::Node { found: text.to_owned() };
        let (id, hosts) = text.split_once('=').ok_or_else(malformed)?;
        let hosts: Vec<String> = hosts.split(',').map(str::to_owned).collect();
        let is_host = |host: &String| {
            // A certificate for host:port would match no connection.
            !host.is_empty() && (host.parse::<IpAddr>().is_ok() || !host.contains(':'))
        };
        if !hosts.iter().all(is_host) {
            return Err(malformed());
        }
        Ok(Self { id: id.parse().map_err(|_| malformed())?, hosts })
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{found:?} does not have the form ID=HOST[,HOST], for example 2=10.0.0.2,core-2.example (without ports)")]
    Node { found: String },
    #[error("{path} already exists: delete it if the node needs a new certificate", path = .0.display())]
    Exists(PathBuf),
    #[error("{path}: {source}", path = path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(
        "only one of {path} and {key} exists, but both are needed: put the other one back, or delete this one to \
         create a new authority",
        path = .0.display(), key = .1.display()
    )]
    HalfAnAuthority(PathBuf, PathBuf),
    #[error("there is no authority in {}: name the folder with the old ca.pem and ca-key.pem", .0.display())]
    NoAuthority(PathBuf),
    #[error("cannot create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("cannot write the output: {0}")]
    Output(#[source] io::Error),
}

#[derive(Debug, Serialize)]
struct Made {
    authority: PathBuf,
    nodes: Vec<MadeNode>,
}

#[derive(Debug, Serialize)]
struct MadeNode {
    node: u64,
    certificate: PathBuf,
    key: PathBuf,
}

/// With the library's default curve, P-384, a handshake costs a node several times as much.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

impl Certificates {
    pub(super) fn run(&self, output: Output) -> Result<(), Error> {
        std::fs::create_dir_all(&self.out).map_err(|source| Error::File { path: self.out.clone(), source })?;
        for node in &self.nodes {
            let (certificate, key) = files(&self.out, &format!("node-{}", node.id));
            if let Some(there) = [certificate, key].into_iter().find(|path| path.exists()) {
                return Err(Error::Exists(there));
            }
        }
        let Authority { issuer, chain } = self.authority(output)?;
        let mut nodes = Vec::with_capacity(self.nodes.len());
        for node in &self.nodes {
            let (certificate, key) = files(&self.out, &format!("node-{}", node.id));
            let pair = new_key()?;
            let signed = self.node_params(node)?.signed_by(&pair, &issuer)?;
            write_new(&key, &pair.serialize_pem(), PRIVATE)?;
            write_new(&certificate, &(signed.pem() + &chain), PUBLIC)?;
            nodes.push(MadeNode { node: node.id, certificate, key });
        }
        output.note(&format!("the certificates expire in {} days: renew them before that", self.days));
        if self.days > APPLE_DAYS_MAX {
            output.note(&format!("Apple devices refuse certificates for more than {APPLE_DAYS_MAX} days"));
        }
        let made = Made { authority: files(&self.out, AUTHORITY).0, nodes };
        output.show(&made, told).map_err(Error::Output)
    }

    /// The authority in the output folder; creates one if there is none.
    fn authority(&self, output: Output) -> Result<Authority, Error> {
        let (certificate, key) = files(&self.out, AUTHORITY);
        if let Some(authority) = self.authority_in(&self.out)? {
            return if self.renew_authority.is_some() { Err(Error::Exists(certificate)) } else { Ok(authority) };
        }
        let pair = new_key()?;
        let params = self.authority_params()?;
        let (mut trusted, mut chain) = (params.self_signed(&pair)?.pem(), String::new());
        if let Some(folder) = &self.renew_authority {
            let old = self.authority_in(folder)?.ok_or_else(|| Error::NoAuthority(folder.clone()))?;
            trusted += &read(&files(folder, AUTHORITY).0)?;
            chain = params.signed_by(&pair, &old.issuer)?.pem() + &old.chain;
        }
        // The certificate comes last: without it, the next run refuses the folder.
        write_new(&key, &pair.serialize_pem(), PRIVATE)?;
        if !chain.is_empty() {
            write_new(&files(&self.out, CHAIN).0, &chain, PUBLIC)?;
        }
        write_new(&certificate, &trusted, PUBLIC)?;
        output.note(&format!("created a new authority in {}", self.out.display()));
        Ok(Authority { issuer: Issuer::new(params, pair), chain })
    }

    /// The authority in a folder. `None` if there is none.
    fn authority_in(&self, folder: &Path) -> Result<Option<Authority>, Error> {
        let (certificate, key) = files(folder, AUTHORITY);
        match (certificate.exists(), key.exists()) {
            (true, true) => {
                let pair = KeyPair::from_pem(&read(&key)?)?;
                let (chain, _) = files(folder, CHAIN);
                let chain = if chain.exists() { read(&chain)? } else { String::new() };
                Ok(Some(Authority { issuer: Issuer::new(self.authority_params()?, pair), chain }))
            }
            (false, false) => Ok(None),
            _ => Err(Error::HalfAnAuthority(certificate, key)),
        }
    }

    fn authority_params(&self) -> Result<CertificateParams, Error> {
        let mut params = Self::params(Vec::new(), "Skerry cluster authority", self.days.max(AUTHORITY_DAYS_MIN))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(params)
    }

    fn node_params(&self, node: &Named) -> Result<CertificateParams, Error> {
        let mut params = Self::params(node.hosts.clone(), &format!("Skerry node {}", node.id), self.days)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Every node is a TLS client and a TLS server.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params)
    }

    fn params(hosts: Vec<String>, name: &str, days: u64) -> Result<CertificateParams, Error> {
        let mut params = CertificateParams::new(hosts)?;
        params.distinguished_name.push(DnType::CommonName, name);
        // A new authority has the same name as the old one that signed it. Without the key identifier, OpenSSL would
        // treat its certificate as self-signed.
        params.use_authority_key_identifier_extension = true;
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(SystemClock.now_ms());
        // Valid from an hour ago, because the clocks of the nodes differ.
        let begin = now - Duration::from_secs(3_600);
        params.not_before = begin.into();
        // The period includes its last second (RFC 5280, 4.1.2.5).
        params.not_after = (begin + Duration::from_secs(days * 86_400 - 1)).into();
        Ok(params)
    }
}

/// Paths of a certificate and of its private key.
fn files(folder: &Path, name: &str) -> (PathBuf, PathBuf) {
    (folder.join(format!("{name}.pem")), folder.join(format!("{name}-key.pem")))
}

fn read(path: &Path) -> Result<String, Error> {
    std::fs::read_to_string(path).map_err(|source| Error::File { path: path.to_owned(), source })
}

const PUBLIC: u32 = 0o644;
const PRIVATE: u32 = 0o600;

/// Writes a new file and fails if it exists: an overwritten key would be lost.
fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), Error> {
    let file = |source| Error::File { path: path.to_owned(), source };
    let mut new = OpenOptions::new().write(true).create_new(true).mode(mode).open(path).map_err(file)?;
    new.write_all(text.as_bytes()).and_then(|()| new.sync_all()).map_err(file)
}

fn told(made: &Made) -> String {
    let mut lines = Vec::new();
    for MadeNode { node, certificate, key } in &made.nodes {
        let [authority, certificate, key] = [&made.authority, certificate, key].map(|path| shell_word(path.display()));
        lines.push(format!(
            "node {node}: skerry serve --node-ca {authority} --node-cert {certificate} --node-key {key} …"
        ));
    }
    lines.push(
        "Copy to each node its three files. Keep ca-key.pem off the nodes: it signs the certificates of new nodes."
            .to_owned(),
    );
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use skerry_tls::CertificateFiles;

    use super::*;
    use crate::env::tls::{Tls, TlsFiles};

    fn certificates(folder: &Path, nodes: &[&str]) -> Certificates {
        let nodes = nodes.iter().map(|node| node.parse().unwrap()).collect();
        Certificates { nodes, out: folder.to_owned(), days: 1, renew_authority: None }
    }

    fn files(folder: &Path, authority: &str, node: &str) -> TlsFiles {
        TlsFiles {
            authority: folder.join(authority),
            own: CertificateFiles {
                certificate: folder.join(format!("{node}.pem")),
                key: folder.join(format!("{node}-key.pem")),
            },
        }
    }

    #[test]
    fn nodes_are_named_with_hosts_without_ports() {
        let named: Named = "2=10.0.0.2,core-2.example,::1".parse().unwrap();
        assert_eq!((named.id, named.hosts.len()), (2, 3));
        for wrong in ["2", "x=host", "2=", "2=host:8400", "2=host,"] {
            assert!(wrong.parse::<Named>().is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn an_authority_signs_more_nodes_later_and_overwrites_nothing() {
        let folder = tempfile::tempdir().unwrap();
        certificates(folder.path(), &["1=127.0.0.1"]).run(Output::new(true)).unwrap();
        certificates(folder.path(), &["2=127.0.0.1"]).run(Output::new(true)).unwrap();
        for node in ["node-1", "node-2"] {
            Tls::load(&files(folder.path(), "ca.pem", node), None).unwrap();
        }
        let again = certificates(folder.path(), &["3=localhost", "2=127.0.0.1"]).run(Output::new(true));
        assert!(matches!(again, Err(Error::Exists(_))), "{again:?}");
        assert!(!folder.path().join("node-3.pem").exists(), "no file is written if one of them exists");
        let mode = std::os::unix::fs::PermissionsExt::mode(
            &folder.path().join("ca-key.pem").metadata().unwrap().permissions(),
        );
        assert_eq!(mode & 0o777, 0o600);
    }

    #[tokio::test]
    async fn errors_name_a_file_without_a_certificate() {
        let folder = tempfile::tempdir().unwrap();
        certificates(folder.path(), &["1=127.0.0.1"]).run(Output::new(true)).unwrap();
        let error = Tls::load(&files(folder.path(), "node-1-key.pem", "node-1"), None).err().unwrap();
        assert!(error.to_string().contains("node-1-key.pem"), "{error}");
        let error = Tls::load(&files(folder.path(), "missing.pem", "node-1"), None).err().unwrap();
        assert!(error.to_string().contains("missing.pem"), "{error}");
    }

    #[test]
    fn all_keys_are_on_the_fast_curve() {
        let folder = tempfile::tempdir().unwrap();
        certificates(folder.path(), &["1=127.0.0.1"]).run(Output::new(true)).unwrap();
        for name in ["ca-key.pem", "node-1-key.pem"] {
            let pair = KeyPair::from_pem(&read(&folder.path().join(name)).unwrap()).unwrap();
            assert_eq!(pair.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
        }
    }
}
