//! Decides which HTTP requests of a node go through a web proxy.

use std::net::IpAddr;

use reqwest::{Client, ClientBuilder, Proxy, Url};

/// HTTP clients with the same options, with and without a proxy.
#[derive(Debug)]
pub(crate) struct HttpClients {
    direct: Client,
    proxied: Client,
    has_own_proxy: bool,
}

impl HttpClients {
    /// Without `own_proxy`, the variables `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` apply.
    pub(crate) fn new(builder: impl Fn() -> ClientBuilder, own_proxy: Option<Proxy>) -> reqwest::Result<Self> {
        Ok(Self {
            has_own_proxy: own_proxy.is_some(),
            direct: builder().no_proxy().build()?,
            proxied: own_proxy.into_iter().fold(builder(), ClientBuilder::proxy).build()?,
        })
    }

    pub(crate) fn for_url(&self, url: &str) -> &Client {
        if is_direct(url, self.has_own_proxy) { &self.direct } else { &self.proxied }
    }
}

/// A network's general proxy cannot reach this machine's loopback. Clouds serve credentials at link-local addresses,
/// and no proxy may see those.
fn is_direct(url: &str, has_own_proxy: bool) -> bool {
    let url = Url::parse(url).ok();
    let host = url.as_ref().and_then(Url::host_str).unwrap_or_default();
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) if address.is_link_local() => true,
        Ok(address) => address.is_loopback() && !has_own_proxy,
        Err(_) => host == "localhost" && !has_own_proxy,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_addresses_bypass_a_proxy() {
        for (host, expected) in [
            ("s3.example", [false, false]),
            ("192.0.2.1", [false, false]),
            ("localhost", [true, false]),
            ("127.0.0.2", [true, false]),
            ("[::1]", [true, false]),
            ("169.254.0.1", [true, true]),
        ] {
            assert_eq!([false, true].map(|own| is_direct(&format!("http://{host}:9000/a"), own)), expected, "{host}");
        }
    }
}
