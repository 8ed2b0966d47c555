//! Fetches the keys of an issuer, with OpenID Connect Discovery 1.0 unless their URL is given.

use std::net::IpAddr;

use reqwest::Url;
use serde_json::Value;
use skerry_model::causes::with_causes;
use skerry_tls::Trust;

use super::claims::shown;
use super::keys::parse_set;
use crate::access::limits::{ISSUER_TEXT_BYTES_MAX, KEYS_ANSWER_BYTES_MAX, KEYS_FETCH_TIMEOUT};
use crate::proxy::HttpClients;
use crate::shard::keys::issuers::{IssuerKey, IssuerSettings};

pub(super) async fn keys(settings: &IssuerSettings) -> Result<Vec<IssuerKey>, String> {
    let fetching = async {
        let url = match &settings.jwks {
            Some(url) => secure_url(url, true)?,
            None => discover(&settings.issuer).await?,
        };
        parse_set(&get(&url).await?).map_err(|error| format!("{url} {error}"))
    };
    let silent = |_| format!("cannot fetch the keys: the provider did not answer within {KEYS_FETCH_TIMEOUT:?}");
    tokio::time::timeout(KEYS_FETCH_TIMEOUT, fetching).await.map_err(silent)?
}

async fn discover(issuer: &str) -> Result<Url, String> {
    let url = secure_url(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')), true)?;
    let found = get(&url).await?;
    if found["issuer"] != issuer {
        return Err(format!("{url} names the issuer {}, not {issuer:?}: both must be equal", shown(&found["issuer"])));
    }
    let keys = found["jwks_uri"].as_str().filter(|keys| keys.len() <= ISSUER_TEXT_BYTES_MAX);
    // A provider elsewhere must not direct requests to the plain services of this machine.
    secure_url(keys.ok_or_else(|| format!("{url} has no valid jwks_uri: use --jwks"))?, is_loopback(&url))
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn secure_url(text: &str, allows_loopback: bool) -> Result<Url, String> {
    let is_secure =
        |url: &Url| url.scheme() == "https" || (url.scheme() == "http" && allows_loopback && is_loopback(url));
    let url = Url::parse(text).ok().filter(is_secure);
    url.ok_or_else(|| format!("{text:?} must be a URL with https://; only a provider on loopback may use http://"))
}

async fn get(url: &Url) -> Result<Value, String> {
    download(url).await.map_err(|error| format!("cannot fetch {url}: {}", with_causes(&*error)))
}

async fn download(url: &Url) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> {
    let trust = if url.scheme() == "https" { Trust::System } else { Trust::Nobody };
    // This reads the system's certificates.
    let tls = tokio::task::spawn_blocking(move || skerry_tls::client(trust)).await??;
    let builder = || {
        let builder = reqwest::Client::builder().user_agent("skerry").redirect(reqwest::redirect::Policy::none());
        builder.tls_backend_preconfigured(tls.clone())
    };
    let request = HttpClients::new(builder, None)?.for_url(url.as_str()).get(url.clone());
    let mut response = request.send().await.map_err(reqwest::Error::without_url)?;
    if !response.status().is_success() {
        return Err(format!("the answer is {}", response.status()).into());
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
        if body.len() > KEYS_ANSWER_BYTES_MAX {
            return Err(format!("the answer is longer than {KEYS_ANSWER_BYTES_MAX} bytes").into());
        }
    }
    serde_json::from_slice(&body).map_err(|_| "the answer is not JSON".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_need_tls_outside_loopback() {
        for (url, expected) in [
            ("https://login.example/keys", [true, true]),
            ("http://[::1]:9/keys", [true, false]),
            ("http://localhost@login.example/", [false, false]),
            ("ftp://localhost/keys", [false, false]),
        ] {
            assert_eq!([true, false].map(|allows| secure_url(url, allows).is_ok()), expected, "{url}");
        }
    }
}
