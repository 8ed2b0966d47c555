//! Protects the server from web pages. A page that is open in a browser can send requests to loopback. If it points its
//! own host name to 127.0.0.1 (DNS rebinding), it can even read the answers. But it cannot forge the headers `Host` and
//! `Origin`. So `Host` must be loopback or a configured host. `Origin`, which only browsers send, must be the server's
//! own or a configured origin. Answers also tell caches to ask the server before each use of a stored response.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

use axum::Router;
use axum::extract::Request;
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD, CACHE_CONTROL, HOST, ORIGIN,
    VARY,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use skerry_model::problem::{Problem, ProblemKind};

use crate::access::{Access, Admission, Rule, admit, only_reads, ticket_in, until_revoked};
use crate::attachments::routes::is_download;
use crate::dispatch::Dispatcher;
use crate::limits::PREFLIGHT_SECONDS;
use crate::problem::ProblemResponse;
use crate::reconnect::Reconnecting;
use crate::serve::{Client, set_anonymous};
use crate::{conditions, origin, parameters, refusals};

/// Tells whether a page of another site caused the request (Fetch Metadata, W3C).
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The configured hosts and origins. Loopback and the server's own origin are always allowed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Allowed {
    hosts: BTreeSet<String>,
    origins: BTreeSet<String>,
}

impl Allowed {
    /// Allows these host names, without a port, and these origins, written as in browsers:
    /// `https://console.example:8443`.
    pub fn new(hosts: impl IntoIterator<Item = String>, origins: impl IntoIterator<Item = String>) -> Self {
        let lower = |text: String| text.to_ascii_lowercase();
        let as_sent = |text: String| origin::parse(&text).unwrap_or_else(|_| lower(text));
        Self { hosts: hosts.into_iter().map(lower).collect(), origins: origins.into_iter().map(as_sent).collect() }
    }

    /// Whether an authority (`name`, `name:port`, `[v6]:port`) is loopback or configured.
    fn takes_host(&self, authority: &str) -> bool {
        let host = host_of(authority);
        let loopback = host == "localhost"
            || host.parse::<Ipv4Addr>().is_ok_and(|address| address.is_loopback())
            || host.parse::<Ipv6Addr>().is_ok_and(|address| address.is_loopback());
        loopback || self.hosts.contains(&host)
    }

    /// Whether pages of this origin may use the server, which the client reached as `authority`.
    fn takes_origin(&self, origin: &str, authority: &str) -> bool {
        let own = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        own.is_some_and(|own| own.eq_ignore_ascii_case(authority)) || self.is_configured(origin)
    }

    fn is_configured(&self, origin: &str) -> bool {
        self.origins.contains(&origin.to_ascii_lowercase())
    }
}

/// The host of an authority, in lower case, without port and brackets.
fn host_of(authority: &str) -> String {
    let is_port =
        |port: &str| port.is_empty() || port.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok());
    let (host, port) = match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']').unwrap_or_default(),
        None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
    };
    // Other text behind the host makes it another host, as in `[::1].evil.example`.
    if is_port(port) { host.to_ascii_lowercase() } else { String::new() }
}

/// Decides which requests reach a router.
#[derive(Clone)]
pub struct Guard {
    /// The web pages that may use the server.
    pub allowed: Allowed,
    /// Whom the server trusts.
    pub access: Access,
    /// What each request needs.
    pub rule: Rule,
}

/// Checks `Host`, `Origin` and the sender's rights before every route. Handlers find the
/// [`Principal`](crate::access::Principal) in the extensions of the request. Also refuses conditions that a route would
/// ignore, and adapts errors for [clients that reconnect](crate::reconnect).
pub fn guard(router: Router, guard: Guard) -> Router {
    Dispatcher::new(router, guard).into_router()
}

impl Guard {
    /// Responds with `handle` if the request may pass.
    pub(crate) async fn check<F: Future<Output = Response>>(
        &self,
        mut request: Request,
        client: Option<&Client>,
        handle: impl FnOnce(Request, Admission) -> F,
    ) -> Response {
        let is_preflight =
            request.method() == Method::OPTIONS && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
        let judged = judge(&self.allowed, &self.access, &request);
        if matches!(self.access, Access::Guarded(_)) && (is_preflight || judged.is_err()) {
            set_anonymous(client, true);
        }
        let mut response = match &judged {
            Err(problem) => ProblemResponse(problem.clone()).into_response(),
            Ok(Some(_)) if is_preflight => StatusCode::NO_CONTENT.into_response(),
            Ok(_) => {
                let reconnecting = Reconnecting::of(&request);
                let admitted = admit(&self.access, self.rule, &mut request, client).await;
                let admitted = admitted.and_then(|admission| {
                    conditions::check_supported(&request)?;
                    parameters::check_change(request.method(), request.uri())?;
                    Ok(admission)
                });
                let response = match admitted {
                    Ok(admission) => {
                        let of_reader =
                            admission.tenure.clone().filter(|_| only_reads(request.method(), request.uri()));
                        until_revoked(handle(request, admission).await, of_reader)
                    }
                    Err(problem) => ProblemResponse(problem).into_response(),
                };
                match reconnecting {
                    Some(reconnecting) => reconnecting.adapt(response),
                    None => response,
                }
            }
        };
        if let Ok(Some(origin)) = judged {
            allow_origin(response.headers_mut(), origin, is_preflight);
        }
        if let Some(problem) = response.extensions().get::<Problem>() {
            refusals::note(problem, client.map(|client| &*client.address));
        }
        response.headers_mut().entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache"));
        response
    }
}

fn allow_origin(headers: &mut HeaderMap, origin: HeaderValue, is_preflight: bool) {
    let mut set = |name, value| headers.append(name, HeaderValue::from_static(value));
    set(VARY, "origin");
    set(ACCESS_CONTROL_EXPOSE_HEADERS, "*, authorization");
    if is_preflight {
        set(ACCESS_CONTROL_ALLOW_METHODS, "GET, PUT, PATCH, POST, DELETE");
        set(ACCESS_CONTROL_ALLOW_HEADERS, "*, authorization");
        headers.insert(ACCESS_CONTROL_MAX_AGE, PREFLIGHT_SECONDS.into());
    }
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
}

/// The origin that the response must allow, when it is a configured one (Fetch standard, CORS protocol). `None` when
/// the request does not come from a page of another origin.
fn judge(allowed: &Allowed, access: &Access, request: &Request) -> Result<Option<HeaderValue>, Problem> {
    let forbidden = |detail| Err(Problem::new(ProblemKind::Forbidden, detail));
    let from_header = only(request.headers(), HOST)?;
    let from_target = request.uri().authority().map(axum::http::uri::Authority::as_str);
    let is_open = matches!(access, Access::Open);
    let Some(authority) = from_target.or(from_header) else {
        // Health checks of load balancers often have no Host.
        if !is_open && !request.headers().contains_key(ORIGIN) {
            return Ok(None);
        }
        return Err(Problem::new(ProblemKind::Malformed, "the request has no Host header"));
    };
    // Other sites cannot send a token, so a guarded server can have any name.
    for host in [from_target, from_header].into_iter().flatten().filter(|_| is_open) {
        if !allowed.takes_host(host) {
            return forbidden(format!(
                "the Host {host:?} is not a loopback address: let a proxy send the address of this server as Host"
            ));
        }
    }
    let Some(origin) = only(request.headers(), ORIGIN)? else {
        // Browsers omit `Origin` in many GET requests, but they tell whether a page of another site caused the request.
        return match only(request.headers(), SEC_FETCH_SITE)? {
            // Other sites may link to the console. Its first page is a static file.
            Some("cross-site") if request.uri().path() == "/" => Ok(None),
            // A picture or a link has no `Origin`. Only a guarded server checks its ticket.
            Some("cross-site") if !is_open && is_download_with_ticket(request) => Ok(None),
            Some("cross-site") => forbidden("web pages of other sites may not use this server".to_owned()),
            _ => Ok(None),
        };
    };
    if !allowed.takes_origin(origin, authority) {
        return forbidden(format!(
            "web pages of the Origin {origin:?} may not use this server, unless --origin admits them"
        ));
    }
    // A clone of the header would keep the whole buffer of the request during a long poll.
    Ok(HeaderValue::from_str(origin).ok().filter(|_| allowed.is_configured(origin)))
}

fn is_download_with_ticket(request: &Request) -> bool {
    request.method() == Method::GET && is_download(request.uri().path()) && ticket_in(request.uri()).is_some()
}

/// The value of a header that may appear only once; `None` when it is absent.
fn only(headers: &HeaderMap, name: HeaderName) -> Result<Option<&str>, Problem> {
    let mut values = headers.get_all(&name).iter();
    let (first, second) = (values.next(), values.next());
    match (first.map(|value| value.to_str()).transpose(), second) {
        (Ok(value), None) => Ok(value),
        _ => Err(Problem::new(ProblemKind::Malformed, format!("the header {name} must appear once, in plain ASCII"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_host(authority: &str, expected: bool) {
        let allowed = Allowed::new(["Db.example".to_owned()], []);
        assert_eq!(allowed.takes_host(authority), expected, "{authority}");
    }

    #[test]
    fn hosts_are_loopback_or_configured() {
        for authority in ["127.0.0.1", "127.8.8.8:7400", "[::1]", "[::1]:7400", "localhost", "LocalHost:1"] {
            check_host(authority, true);
        }
        check_host("db.example:7400", true);
        for authority in ["", "evil.example", "127.0.0.1.evil.example", "localhost.evil.example", "10.0.0.1:7400"] {
            check_host(authority, false);
        }
        for authority in ["[::1].evil.example", "[::1]evil", "localhost:1:2", "localhost:x", "[::1]:99999"] {
            check_host(authority, false);
        }
        for authority in ["[::2]:1", "0.0.0.0", "[::ffff:127.0.0.1", "sub.db.example", "127.1", "user@127.0.0.1"] {
            check_host(authority, false);
        }
    }

    #[track_caller]
    fn check_origin(origin: &str, expected: bool) {
        let allowed = Allowed::new([], ["https://console.example:8443".to_owned()]);
        assert_eq!(allowed.takes_origin(origin, "127.0.0.1:7400"), expected, "{origin}");
    }

    #[test]
    fn origins_are_our_own_or_configured() {
        check_origin("http://127.0.0.1:7400", true);
        check_origin("https://console.example:8443", true);
        for origin in ["null", "http://127.0.0.1:3000", "http://localhost:7400", "https://console.example", "file://"] {
            check_origin(origin, false);
        }
    }
}
