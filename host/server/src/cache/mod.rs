//! A cache node as a process: it has no data folder and no vote. It answers linearizable reads of documents from copies
//! in memory, and core nodes answer everything else ([`crate::fusion`], "Cache nodes").

mod core;
mod documents;
pub mod limits;
mod metrics;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, FromRequest as _, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::{any, get};
use futures::FutureExt as _;
use skerry_api::access::{Access, Needed};
use skerry_api::dispatch::Dispatcher;
use skerry_api::guard::{Allowed, Guard};
use skerry_api::limits::DOCUMENT_BODY_BYTES_MAX;
use skerry_api::listen::{HttpOptions, Listener};
use skerry_api::payload::RawBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::OPEN_METRICS;
use skerry_api::serve::serve;
use skerry_api::{open_files, routes};
use skerry_model::env::{Random as _, SystemClock, SystemRandom};
use skerry_model::{NodeId, Nonce};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cache::limits::CACHE_STOP_PATIENCE;
use crate::env::network::{Network, Tcp};
use crate::env::tls::{Tls, TlsFiles};
use crate::env::uptime::{SystemUptime, Uptime};
use crate::fusion::CacheId;
use crate::server::{Error, answer_while_starting};
use crate::shard::raft::NodeAddress;
use core::Core;
use documents::CachedDocuments;

/// The options of `skerry serve --cache`.
#[derive(Debug, Clone)]
pub struct CacheOptions {
    /// On loopback: a cache node has no tokens.
    pub http: SocketAddr,
    /// Core nodes. The cache node learns the others from them.
    pub members: Vec<(NodeId, NodeAddress)>,
    /// Memory for copies of documents.
    pub bytes: u64,
    /// Web origins whose pages may call this node, in addition to its own.
    pub origins: Vec<String>,
    /// Certificates of the node port. `None` for plain TCP, which core nodes accept on loopback only.
    pub tls: Option<TlsFiles>,
}

/// Runs a cache node until `stop` is cancelled. Calls `ready` once the node serves requests.
///
/// # Errors
/// See [`Error`]. The node also stops if the cluster was restored, because its copies are of the time before that.
pub async fn run(options: CacheOptions, stop: CancellationToken, ready: impl FnOnce()) -> Result<(), Error> {
    open_files::raise();
    let listener = Listener::open(&HttpOptions::local(options.http)).await?;
    let network: Arc<dyn Network> = match &options.tls {
        Some(files) => Arc::new(Tls::load(files, None)?),
        None => Arc::new(Tcp),
    };
    let cache = CacheId { http: options.http, run: Nonce::from_bytes(SystemRandom.id()) };
    let members = options.members.into_iter().collect();
    let core = {
        let _starting = answer_while_starting(&listener)?;
        tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            core = Core::find(network, Arc::new(SystemClock), cache, members) => core,
        }
    };
    let uptime: Arc<dyn Uptime> = Arc::new(SystemUptime);
    let documents = CachedDocuments::new(core.clone(), options.bytes, &uptime);
    let allowed = Allowed::new([], options.origins);
    let rule = |_: &_, _: &_| Ok(Needed::Nothing);
    let dispatcher = Dispatcher::new(router(&core, &documents), Guard { allowed, access: Access::Open, rule });
    tracing::info!(http = %options.http, "serving as a cache node");
    ready();
    let patience = async {
        stop.cancelled().await;
        sleep(CACHE_STOP_PATIENCE).await;
    };
    let ended = tokio::select! {
        biased;
        () = serve(listener, dispatcher, stop.cancelled()) => Ok(()),
        () = patience => Ok(()),
        () = core.is_another() => {
            let reason = "the cluster was restored or recovered, so the copies of this node are outdated: start it again";
            Err(Error::Failed(reason.to_owned()))
        }
        () = futures::future::join(documents.keep_grants(), core.watch()).map(|_| ()) => Ok(()),
    };
    documents.leave().await;
    ended
}

fn router(core: &Core, documents: &CachedDocuments) -> Router {
    let counted = documents.clone();
    let whole = || any(forward_whole).with_state(core.clone());
    let read = routes::document_read(documents.clone()).route_layer(from_fn_with_state(core.clone(), unless_for_core));
    let metrics = move || async move { ([(CONTENT_TYPE, OPEN_METRICS)], metrics::page(&counted)) };
    Router::new()
        .route(routes::DOCUMENT, whole().merge(read))
        .route(routes::CONFLICTS, whole())
        .route(routes::OPERATIONS, whole())
        .route(routes::QUERY, whole())
        .layer(DefaultBodyLimit::max(DOCUMENT_BODY_BYTES_MAX))
        .route("/healthz", get(async || "ok\n"))
        .route("/metrics", get(metrics))
        .fallback_service(any(forward).with_state(core.clone()))
}

/// Forwards the reads that copies cannot answer.
async fn unless_for_core(State(core): State<Core>, request: Request, next: Next) -> Response {
    if routes::needs_core(&request) { core.forward(request).await } else { next.run(request).await }
}

async fn forward(State(core): State<Core>, request: Request) -> Response {
    core.forward(request).await
}

/// Reads the whole body first, so that a body that is too long is refused here. A core node would refuse it while this
/// node still sends it, and that looks like a lost connection.
async fn forward_whole(State(core): State<Core>, request: Request) -> Result<Response, ProblemResponse> {
    let (parts, body) = request.into_parts();
    let RawBody(body) = RawBody::from_request(Request::from_parts(parts.clone(), body), &()).await?;
    Ok(core.forward(Request::from_parts(parts, body.into())).await)
}
