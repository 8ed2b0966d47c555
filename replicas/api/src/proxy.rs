//! Decides which HTTP requests of nodes and edges bypass a web proxy.

use std::net::IpAddr;

/// Whether requests to this host of a URL bypass the proxy. `has_own_proxy` means that the proxy was set for this one
/// service, and not by `HTTPS_PROXY` or `HTTP_PROXY`.
///
/// A network's general proxy cannot reach this machine's loopback. Clouds serve credentials at link-local addresses,
/// and no proxy may see those.
#[must_use]
pub fn is_direct(host: &str, has_own_proxy: bool) -> bool {
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) if address.is_link_local() => true,
        Ok(address) => address.is_loopback() && !has_own_proxy,
        Err(_) => host == "localhost" && !has_own_proxy,
    }
}
