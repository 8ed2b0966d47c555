//! The options of `serve` that say where a program serves HTTP, and to whom.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use skerry_channel::token::TokenHash;
use skerry_tls::CertificateFiles;

use super::{Error, text_in};
use crate::listen::{Exposure, HttpOptions};

/// The shortest secret in `--admin-token-file`, in characters.
const SECRET_CHARS_MIN: usize = 32;

/// Where a program serves HTTP, and to whom.
#[derive(Debug, Clone, Args)]
pub struct HttpArguments {
    /// Address of the HTTP API. If other machines can reach it, it needs a certificate, and clients need tokens
    #[arg(long, default_value = "127.0.0.1:7400", value_name = "ADDRESS")]
    pub http: SocketAddr,
    /// PEM file of the certificate for HTTPS, with all intermediate certificates. It is read again when it changes
    #[arg(long, value_name = "FILE", requires = "http_key", conflicts_with = "http_plain")]
    http_cert: Option<PathBuf>,
    /// PEM file of the private key of this certificate
    #[arg(long, value_name = "FILE", requires = "http_cert")]
    http_key: Option<PathBuf>,
    /// Serve HTTP without TLS, because a proxy in front terminates it. Clients need tokens
    #[arg(long)]
    http_plain: bool,
    /// File with a secret text of at least 32 characters, which is accepted as a token with all rights
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,
}

/// The web pages that may call a server.
#[derive(Debug, Clone, Args)]
pub struct OriginArguments {
    /// Web origin whose pages may call the HTTP API from a browser, for example `http://localhost:3000`; repeat the option
    /// for each origin
    #[arg(long = "origin", value_name = "ORIGIN", value_parser = crate::origin::parse)]
    pub origins: Vec<String>,
}

impl HttpArguments {
    /// The options, if they are complete. `other` is a certificate to use if `--http-cert` names none, and `how` explains
    /// how to get it.
    ///
    /// # Errors
    /// [`Error::NoCertificate`], [`Error::NeedlessToken`], [`Error::ShortSecret`] and [`Error::Read`].
    pub fn options(&self, other: Option<CertificateFiles>, how: &str) -> Result<HttpOptions, Error> {
        let own = self.http_cert.clone().zip(self.http_key.clone());
        let own = own.map(|(certificate, key)| CertificateFiles { certificate, key });
        let is_local = self.http.ip().is_loopback();
        let exposure = match (own, other) {
            (Some(files), _) => Exposure::Secured(files),
            (None, _) if self.http_plain => Exposure::Proxied,
            (None, _) if is_local => Exposure::Local,
            (None, Some(files)) => Exposure::Secured(files),
            (None, None) => return Err(Error::NoCertificate { address: self.http, how: how.to_owned() }),
        };
        if exposure == Exposure::Local && self.admin_token_file.is_some() {
            return Err(Error::NeedlessToken { address: self.http });
        }
        let admin = self.admin_token_file.as_deref().map(secret).transpose()?;
        Ok(HttpOptions { address: self.http, exposure, admin })
    }
}

fn secret(path: &Path) -> Result<TokenHash, Error> {
    let secret = text_in(path)?;
    let found = secret.chars().count();
    if found < SECRET_CHARS_MIN {
        return Err(Error::ShortSecret { what: path.display().to_string(), found, min: SECRET_CHARS_MIN });
    }
    Ok(TokenHash::of(&secret))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Only {
        #[command(flatten)]
        http: HttpArguments,
    }

    fn options(line: &str, other: Option<&str>) -> Result<HttpOptions, Error> {
        let other = other.map(|name| CertificateFiles { certificate: name.into(), key: name.into() });
        Only::try_parse_from(format!("serve {line}").split_whitespace()).unwrap().http.options(other, "")
    }

    #[track_caller]
    fn check(line: &str, other: Option<&str>, expected: &str) {
        let found = match options(line, other).unwrap().exposure {
            Exposure::Local => "local".to_owned(),
            Exposure::Proxied => "proxied".to_owned(),
            Exposure::Secured(files) => files.certificate.display().to_string(),
        };
        assert_eq!(found, expected, "{line}");
    }

    #[test]
    fn only_a_plain_loopback_address_is_open() {
        check("", None, "local");
        check("--http 127.0.0.1:1", Some("node"), "local");
        check("--http 0.0.0.0:1", Some("node"), "node");
        check("--http 0.0.0.0:1 --http-cert own --http-key key", Some("node"), "own");
        check("--http 127.0.0.1:1 --http-cert own --http-key key", None, "own");
        check("--http-plain", None, "proxied");
        check("--http-plain --http 10.0.0.1:1", Some("node"), "proxied");
        assert!(matches!(options("--http 10.0.0.1:1", None), Err(Error::NoCertificate { .. })));
    }

    #[test]
    fn a_short_secret_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("secret");
        let line = format!("--http-plain --admin-token-file {}", path.display());
        std::fs::write(&path, format!("{}\n", "s".repeat(31))).unwrap();
        assert!(options(&line, None).unwrap_err().to_string().contains("has 31 characters"));
        std::fs::write(&path, format!("{}\n", "s".repeat(32))).unwrap();
        assert_eq!(options(&line, None).unwrap().admin, Some(TokenHash::of(&"s".repeat(32))));
    }
}
