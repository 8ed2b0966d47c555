//! Sends each request to the core: to the node that answered last, or to another one if that fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use skerry_channel::call::SyncCall;
use skerry_channel::envelope::{AnswerEnvelope, Envelope, RequestAdditions};
use skerry_channel::frame;
use skerry_channel::message::{Answer, Hello, Request};
use skerry_model::{PluginDigest, PluginName};

use crate::limits;
use crate::placement::{Choices, KnownNodes, NodeLoad, Placement, PlacementStep};
use crate::watchdog::Watchdog;
use crate::wire::Wire;

/// Why a request to the core failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text is not the URL of a core node.
    #[error("{url:?} is not the URL of a core node, such as http://127.0.0.1:7400")]
    Url {
        /// The text.
        url: String,
    },
    /// There are no URLs, or too many.
    #[error("an edge needs 1 to {max} core URLs, but {found} are given")]
    Urls {
        /// The number of given URLs.
        found: usize,
        /// The limit.
        max: usize,
    },
    /// The certificates of authorities cannot be used.
    #[cfg(not(target_family = "wasm"))]
    #[error(transparent)]
    Tls(#[from] skerry_tls::Error),
    /// The token has characters that a header cannot carry.
    #[error("the token for the core has characters that an HTTP header cannot carry")]
    Token,
    /// The folder belongs to another user than the token.
    #[error("this edge's folder belongs to the user {own}, but the token to {other}: use one folder for each user")]
    OtherUser {
        /// The user of the folder.
        own: String,
        /// The user of the token.
        other: String,
    },
    /// The token cannot be read or used, or its user cannot be stored.
    #[error("{0}")]
    Credential(String),
    /// The HTTP client cannot start.
    #[cfg(not(target_family = "wasm"))]
    #[error("the HTTP client cannot start: {0}")]
    Client(#[source] reqwest::Error),
    /// The node cannot be reached, or the connection broke.
    #[error("the core at {url} cannot be reached")]
    Unreachable {
        /// The URL of the node.
        url: String,
        /// The cause.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The node answered with an HTTP status that is not a success.
    #[error("the core at {url} answered {status}: {detail}")]
    Status {
        /// The URL of the node.
        url: String,
        /// The HTTP status.
        status: u16,
        /// The beginning of the body.
        detail: String,
    },
    /// The answer is too long.
    #[error("the answer of the core at {url} is longer than {max} bytes, the limit")]
    TooLarge {
        /// The URL of the node.
        url: String,
        /// The limit.
        max: usize,
    },
    /// The core keeps asking for parts of a frame that it has already received.
    #[error(
        "the core at {url} loses parts of a long message: until all its nodes are upgraded, a load balancer must send \
         all requests of an edge to one node"
    )]
    PartsLost {
        /// The URL of the core.
        url: String,
    },
    /// The answer is not a frame of the sync protocol.
    #[error("the answer of the core cannot be decoded")]
    Frame(#[from] frame::Error),
    /// The process is stopping.
    #[error("the edge is stopping")]
    Stopping,
}

/// A client for the nodes of one cluster. Clones share their connections and remember together which node answered
/// last.
#[derive(Clone)]
pub(crate) struct CoreClient {
    wire: Arc<dyn Wire>,
    nodes: Arc<Mutex<Nodes>>,
    /// The position of the node that is asked first.
    preferred: Arc<AtomicUsize>,
    watchdog: Arc<Watchdog>,
}

struct Nodes {
    known: KnownNodes,
    /// In the order in which they are asked.
    urls: Arc<[String]>,
    placement: Placement,
}

impl CoreClient {
    /// # Errors
    /// [`Error::Urls`], [`Error::Url`].
    pub(crate) fn new(wire: Arc<dyn Wire>, urls: &[String]) -> Result<Self, Error> {
        let (found, max) = (urls.len(), limits::CORE_URLS_MAX);
        if found == 0 || found > max {
            return Err(Error::Urls { found, max });
        }
        let base = |url: &String| base_url(url).ok_or_else(|| Error::Url { url: url.clone() });
        let urls = urls.iter().map(base).collect::<Result<Vec<_>, _>>()?;
        let nodes = Nodes { urls: urls.clone().into(), known: KnownNodes::new(urls), placement: Placement::default() };
        Ok(Self { wire, nodes: Arc::new(Mutex::new(nodes)), preferred: Arc::default(), watchdog: Arc::default() })
    }

    /// A client for the same nodes, whose failures do not move this one.
    pub(crate) fn apart(&self) -> Self {
        Self { preferred: Arc::default(), ..self.clone() }
    }

    fn urls(&self) -> Arc<[String]> {
        Arc::clone(&self.nodes.lock().urls)
    }

    /// Takes the nodes of an earlier run.
    pub(crate) fn recall(&self, known: KnownNodes) {
        let (first, mut nodes) = (self.url(), self.nodes.lock());
        nodes.known.recall(known);
        self.begin_with(&mut nodes, &first);
    }

    /// What must be stored if the edge's own cluster welcomes it at this URL and names these nodes. `None` if nothing would change.
    pub(crate) fn nodes_after_welcome(&self, url: &str, named: &[String]) -> Option<KnownNodes> {
        let mut known = self.nodes.lock().known.clone();
        (known.learn(base_urls(named)) | known.note_home(url)).then_some(known)
    }

    /// Notes that the edge's own cluster has welcomed it at this URL, and has named these nodes.
    pub(crate) fn note_welcome(&self, url: &str, named: &[String]) {
        self.learn(named);
        self.nodes.lock().known.note_home(url);
    }

    /// Takes the nodes that the core names. Returns what must be stored, if that has changed.
    pub(crate) fn learn(&self, named: &[String]) -> Option<KnownNodes> {
        let (first, mut nodes) = (self.url(), self.nodes.lock());
        nodes.known.learn(base_urls(named)).then(|| {
            tracing::info!(nodes = nodes.known.named.join(" "), "the core has named its nodes");
            nodes.placement = Placement::default();
            self.begin_with(&mut nodes, &first);
            nodes.known.clone()
        })
    }

    /// What the load of the present node calls for, after this many other nodes have `failed` to answer.
    pub(crate) fn next_step(&self, load: NodeLoad, failed: usize, now: Duration) -> PlacementStep {
        let Nodes { known, urls, placement } = &mut *self.nodes.lock();
        let url = |ahead| &urls[(self.preferred.load(Ordering::Relaxed) + ahead) % urls.len()];
        let assigned = known.named.first().filter(|assigned| *assigned != url(0));
        placement.step(
            load,
            Choices { nodes: urls.len(), next: url(1 + failed), assigned: assigned.map(String::as_str) },
            now,
        )
    }

    pub(crate) fn go_to(&self, url: &str) {
        log_move(url);
        let mut nodes = self.nodes.lock();
        if nodes.known.named.first().is_some_and(|assigned| assigned == url) {
            // Each edge has an order of its own, so those of a failed node spread evenly.
            self.begin_with(&mut nodes, url);
        } else if let Some(at) = nodes.urls.iter().position(|known| known == url) {
            self.preferred.store(at, Ordering::Relaxed);
        }
    }

    /// A client for one node.
    pub(crate) fn only(&self, url: &str) -> Result<Self, Error> {
        Self::new(Arc::clone(&self.wire), &[url.to_owned()])
    }

    fn begin_with(&self, nodes: &mut Nodes, first: &str) {
        nodes.urls = nodes.known.beginning_with(first).into();
        self.preferred.store(0, Ordering::Relaxed);
    }

    pub(crate) fn set_token(&self, token: &str) -> Result<(), Error> {
        self.wire.set_token(token)
    }

    /// The URL of the node that is asked first.
    pub(crate) fn url(&self) -> String {
        let urls = self.urls();
        urls[self.preferred.load(Ordering::Relaxed) % urls.len()].clone()
    }

    /// Lets the next requests begin with another node, for instance because this one belongs to another cluster.
    pub(crate) fn turn_away(&self) {
        self.preferred.fetch_add(1, Ordering::Relaxed);
    }

    /// Sends a message. `waiting` is how long the message asks the core to wait. If a node does not answer, the next
    /// one gets the same message, so the core may receive it twice.
    pub(crate) async fn exchange_envelope(
        &self,
        request: SyncCall,
        waiting: Duration,
    ) -> Result<AnswerEnvelope, Error> {
        let body = self.encode(request)?;
        self.first_answer(&self.urls(), waiting, |url| self.carry(url, body.clone(), waiting)).await
    }

    /// Sends a hello, which tells each node whether its URL is a spare one. Also returns the URL that has answered.
    pub(crate) async fn say_hello(&self, hello: Hello) -> Result<(String, AnswerEnvelope), Error> {
        let encode = |is_spare| {
            let with = RequestAdditions { is_spare, ..RequestAdditions::default() };
            self.encode(Envelope { message: Request::Hello(hello.clone()), with }.into())
        };
        let bodies = [encode(false)?, encode(true)?];
        self.first_answer(&self.urls(), Duration::ZERO, |url| {
            let body = bodies[usize::from(self.nodes.lock().known.is_spare(url))].clone();
            self.carry(url, body, Duration::ZERO).map(|answered| Ok((url.to_owned(), answered?))).boxed()
        })
        .await
    }

    fn encode(&self, request: SyncCall) -> Result<Bytes, Error> {
        Ok(if self.has_envelopes() { frame::encode(&request)? } else { frame::encode(&request.without_additions())? })
    }

    fn carry<'a>(
        &'a self,
        url: &'a str,
        body: Bytes,
        waiting: Duration,
    ) -> BoxFuture<'a, Result<AnswerEnvelope, Error>> {
        let silence = limits::EXCHANGE_TIMEOUT + waiting;
        match self.wire.envelopes() {
            Some(wire) => wire.exchange_envelope(url, body, silence),
            None => self.wire.exchange(url, body, silence).map(|answered| answered.map(Into::into)).boxed(),
        }
    }

    pub(crate) async fn exchange_file(&self, frame: Bytes) -> Result<Bytes, Error> {
        let wire = self
            .wire
            .envelopes()
            .ok_or_else(|| Error::Unreachable { url: self.url(), source: "the wire carries no files".into() })?;
        self.first_answer(&self.urls(), Duration::ZERO, |url| wire.exchange_file(url, frame.clone())).await
    }

    /// Whether the wire carries the additions of messages.
    pub(crate) fn has_envelopes(&self) -> bool {
        self.wire.envelopes().is_some()
    }

    /// The same for a message without additions, which does not wait.
    pub(crate) async fn exchange(&self, request: Request) -> Result<Answer, Error> {
        Ok(self.exchange_envelope(request.into(), Duration::ZERO).await?.message)
    }

    /// Downloads the component of a plugin. The caller has to check its digest.
    pub(crate) async fn component(&self, name: &PluginName, digest: &PluginDigest) -> Result<Bytes, Error> {
        self.first_answer(&self.urls(), Duration::ZERO, |url| self.wire.component(url, name, digest)).await
    }

    /// Asks the nodes in turn, beginning with the one that answered last.
    async fn first_answer<'a, T>(
        &self,
        urls: &'a [String],
        waiting: Duration,
        ask: impl Fn(&'a str) -> BoxFuture<'a, Result<T, Error>>,
    ) -> Result<T, Error> {
        let first = self.preferred.load(Ordering::Relaxed);
        let mut failed = None;
        for step in 0..urls.len() {
            let url = &urls[(first + step) % urls.len()];
            let answered = tokio::select! {
                biased;
                answered = ask(url) => answered,
                error = self.watchdog.until_hung(self.wire.envelopes(), url, urls, waiting) => {
                    // A long poll at the next node may not return for a while, and no request should begin here meanwhile.
                    self.preferred.store((first + step + 1) % urls.len(), Ordering::Relaxed);
                    Err(error)
                }
            };
            match answered {
                Ok(answer) => {
                    // Without a failure, the edge may have gone elsewhere meanwhile.
                    if step > 0 {
                        log_move(url);
                        self.preferred.store((first + step) % urls.len(), Ordering::Relaxed);
                    }
                    return Ok(answer);
                }
                // A node that is down must not hide that the others refuse the credential.
                Err(error @ Error::Status { status: 401 | 403, .. })
                    if matches!(failed, Some(Error::Unreachable { .. })) =>
                {
                    failed = Some(error)
                }
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        Err(failed.expect("there is at least one node, and each has failed"))
    }
}

fn base_urls(named: &[String]) -> Vec<String> {
    named.iter().filter_map(|url| base_url(url)).collect()
}

fn log_move(core: &str) {
    tracing::info!(core, "going to another node");
}

#[cfg(not(target_family = "wasm"))]
fn base_url(url: &str) -> Option<String> {
    let parsed = reqwest::Url::parse(url).ok()?;
    let plain = matches!(parsed.scheme(), "http" | "https") && parsed.path() == "/" && parsed.query().is_none();
    (plain && parsed.has_host()).then(|| parsed.as_str().trim_end_matches('/').to_owned())
}

/// A parser for URLs would be a tenth of the module. A page may reach the core through a path of its own server.
#[cfg(target_family = "wasm")]
fn base_url(url: &str) -> Option<String> {
    let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"))?.trim_end_matches('/');
    (!rest.is_empty() && !rest.contains(['?', '#', ' '])).then(|| url.trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CoreTrust;
    use crate::wire::{HttpWire, NativeClient};

    fn client(urls: &[&str]) -> Result<CoreClient, Error> {
        let urls: Vec<String> = urls.iter().map(|url| (*url).to_owned()).collect();
        CoreClient::new(Arc::new(HttpWire::new(NativeClient::new(&urls, &CoreTrust::default(), 0).unwrap())), &urls)
    }

    #[track_caller]
    fn check_refused(urls: &[&str], expected: &str) {
        assert_eq!(client(urls).err().unwrap().to_string(), expected);
    }

    #[test]
    fn urls_are_checked() {
        check_refused(&[], "an edge needs 1 to 16 core URLs, but 0 are given");
        let not_one = |url: &str| format!("{url:?} is not the URL of a core node, such as http://127.0.0.1:7400");
        for url in ["127.0.0.1:7400", "https://core/path", "ftp://core", "http://core/?x=1"] {
            check_refused(&["http://127.0.0.1:7400", url], &not_one(url));
        }
        assert_eq!(client(&["http://127.0.0.1:7400/"]).unwrap().url(), "http://127.0.0.1:7400");
    }
}
