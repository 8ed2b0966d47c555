//! The HTTP clients of a node, for requests that may go through a web proxy.

use reqwest::{Client, ClientBuilder, Proxy, Url};
use skerry_api::proxy;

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

fn is_direct(url: &str, has_own_proxy: bool) -> bool {
    Url::parse(url).is_ok_and(|url| proxy::is_direct(url.host_str().unwrap_or_default(), has_own_proxy))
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
