//! The machine from which people use a cluster: with the real client and the real commands, through the real routes and their
//! guard. Its tasks outlive the nodes. A request and its response each take one tick.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, Response};
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures::future::{self, BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use skerry_api::access::{Freshness, Principal, Principals};
use skerry_api::client::{Carrier, Client};
use skerry_api::problem::ProblemResponse;
use skerry_model::problem::{Outcome, Problem};
use tokio::runtime::Runtime;
use tokio::sync::{oneshot, watch};
use tokio::task::LocalSet;
use tower::ServiceExt as _;

use super::machine::Machine;

pub(super) struct Terminal {
    tasks: LocalSet,
    runtime: Runtime,
    line: Arc<TerminalLine>,
    users: Arc<Users>,
    /// Each task holds a clone.
    busy: Rc<()>,
    /// The requests at the nodes, whose tasks each hold a clone. A node that dies drops its tasks in an order that depends on the
    /// whole process, so the terminal gives those requests up itself, in the order of their sending.
    open: RefCell<Vec<Arc<Mutex<Option<Responder>>>>>,
}

/// The requests that are under way.
#[derive(Debug, Default)]
pub(super) struct TerminalLine(Mutex<Vec<(Request<Bytes>, Responder)>>);

type Responder = oneshot::Sender<Response<Bytes>>;

/// Stands in for tokens and issuers: a function says whom a token names.
struct Users {
    identify: fn(&str) -> Principal,
    revocations: watch::Sender<u64>,
}

impl Terminal {
    pub(super) fn new(seed: u64, identify: fn(&str) -> Principal) -> Self {
        let mut tasks = LocalSet::new();
        tasks.unhandled_panic(tokio::runtime::UnhandledPanic::ShutdownRuntime);
        Self {
            tasks,
            runtime: super::machine::runtime(seed),
            line: Arc::default(),
            users: Arc::new(Users { identify, revocations: watch::Sender::new(0) }),
            busy: Rc::default(),
            open: RefCell::default(),
        }
    }

    pub(super) fn line(&self) -> Arc<TerminalLine> {
        Arc::clone(&self.line)
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let busy = Rc::clone(&self.busy);
        self.tasks.spawn_local(async move {
            task.await;
            drop(busy);
        });
    }

    pub(super) fn is_busy(&self) -> bool {
        Rc::strong_count(&self.busy) > 1
    }

    /// Runs the tasks for one tick, and passes their requests to the nodes with these URLs.
    pub(super) fn tick(&self, tick: Duration, nodes: &[Machine], urls: &[String]) {
        self.open.borrow_mut().retain(|respond| Arc::strong_count(respond) > 1);
        if !self.is_busy() {
            return;
        }
        self.tasks.block_on(&self.runtime, async { tokio::time::sleep(tick).await });
        for (request, respond) in std::mem::take(&mut *self.line.0.lock()) {
            let url = format!("http://{}", request.uri().authority().expect("a client names the node"));
            let node = &nodes[urls.iter().position(|known| *known == url).expect("a client knows only these nodes")];
            let users = Arc::clone(&self.users);
            let Some(router) = node.router(users) else {
                drop(respond.send(unavailable(Outcome::NotProposed)));
                continue;
            };
            let respond = Arc::new(Mutex::new(Some(respond)));
            self.open.borrow_mut().push(Arc::clone(&respond));
            node.spawn(async move {
                let Ok(response) = router.oneshot(request.map(Body::from)).await;
                let (head, body) = response.into_parts();
                // A body that breaks off looks like a node that has stopped.
                if let Ok(body) = to_bytes(body, usize::MAX).await
                    && let Some(respond) = respond.lock().take()
                {
                    drop(respond.send(Response::from_parts(head, body)));
                }
            });
        }
    }
}

impl TerminalLine {
    /// A client that tries these nodes in their order.
    pub(super) fn client(self: &Arc<Self>, urls: &[String], token: &str) -> Client {
        let client = Client::new(urls, Some(token)).expect("the URLs and the token are valid");
        client.through(Arc::clone(self) as _)
    }
}

impl Carrier for TerminalLine {
    fn exchange(&self, mut request: Request<Bytes>) -> BoxFuture<'static, Response<Bytes>> {
        // Background work yields to the other requests of the whole process, so one world would disturb another.
        request.headers_mut().insert("priority", "u=7".parse().expect("it is a header value"));
        let (respond, response) = oneshot::channel();
        self.0.lock().push((request, respond));
        response.map(|response| response.unwrap_or_else(|_| unavailable(Outcome::Unknown))).boxed()
    }
}

fn unavailable(outcome: Outcome) -> Response<Bytes> {
    let (head, body) =
        ProblemResponse(Problem::unavailable(outcome, "the node does not answer")).into_response().into_parts();
    let body = to_bytes(body, usize::MAX).now_or_never().and_then(Result::ok);
    Response::from_parts(head, body.expect("the body is in memory"))
}

impl Principals for Users {
    fn find<'a>(&'a self, token: &'a str, _: Freshness) -> BoxFuture<'a, Result<Option<Principal>, Problem>> {
        future::ok(Some((self.identify)(token))).boxed()
    }

    fn redeem(&self, _ticket: &str) -> Result<Option<Principal>, Problem> {
        Ok(None)
    }

    fn is_revoked(&self, _: &Principal) -> Result<bool, Problem> {
        Ok(false)
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.revocations.subscribe()
    }
}
