//! The edge as a WebAssembly module: the same [`Edge`] as in `skerry-edge`, on parts that JavaScript provides.
//!
//! | file | |
//! |---|---|
//! | host.rs | what JavaScript provides |
//! | storage.rs | the rows, in redb on one synchronous file |
//! | network.rs | `fetch`, with the application's token |
//! | modules.rs | plugins and schemas, which run in modules of their own |
//! | attachments.rs | the blobs of attached files, and the requests for them |
//! | service.rs | the requests of the TypeScript package, which `skerry_edge::requests` carries out |
//!
//! Requests and responses are JSON, mostly the bodies of the HTTP API. An error is a problem document.
//!
//! # The path of a write
//!
//! 1. The tab gives the write an idempotency key, and sends it to the tab that holds the database's Web Lock. If that tab goes away, the
//!    next owner gets the same request.
//! 2. The owner's worker calls `Request::call` (`replicas/edge/src/requests.rs`). From here on, the code is that of a native edge. Its
//!    tasks run on the event loop (`replicas/api/src/tasks.rs`, `replicas/edge/src/owner/event_loop.rs`).
//! 3. The modules for plugins and schemas load on demand. A plugin is byte code that the core has compiled
//!    (`plugins/runtime/src/bytecode.rs`).
//! 4. redb stores the change and the response with one commit.
//! 5. `HttpWire` (`replicas/edge/src/wire/http.rs`) carries the frames through `fetch`.

#![forbid(unsafe_code)]

mod attachments;
mod diagnostics;
mod host;
mod limits;
mod modules;
mod network;
mod service;
mod storage;
mod watch;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use js_sys::Promise;
use serde::Deserialize;
use skerry_api::bodies::Holds;
use skerry_api::problem;
use skerry_edge::attachments::FileOptions;
use skerry_edge::requests::{self, Request};
use skerry_edge::{Edge, Origin, Parts, RunsOn, replica};
use skerry_model::env::{Random as _, SystemRandom};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{CollectionName, Nonce};
use skerry_store::disk::DiskMonitor;
use wasm_bindgen::prelude::{JsValue, wasm_bindgen};
use wasm_bindgen_futures::future_to_promise;

use crate::host::{Host, JsClock, SharedHost};
use crate::modules::Modules;
use crate::network::{JsWire, Tokens};
use crate::service::Service;
use crate::storage::{Setting, Storage};
use crate::watch::Watch;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    cores: Vec<String>,
    replica: Option<Origin>,
    app: Option<String>,
    subscription: Option<Holds>,
    online: Option<bool>,
    #[serde(default)]
    eager: Vec<CollectionName>,
    #[serde(rename = "cacheBytes")]
    cache_bytes: Option<u64>,
    /// Whether the storage has refused to grow. Then the edge only reads and pushes.
    #[serde(default)]
    full: bool,
    /// Whether the drive may reorder writes across a flush, as in Safari.
    #[serde(default, rename = "weakFlush")]
    weak_flush: bool,
}

/// An open edge.
#[wasm_bindgen]
pub struct Database(Service);

/// Opens the edge in the host's file, and starts to sync.
///
/// # Errors
/// A problem document.
#[wasm_bindgen]
pub async fn open(host: Host, options: String) -> Result<Database, JsValue> {
    start(SharedHost::new(host), &options).await.map(Database).map_err(rejection)
}

async fn start(host: SharedHost, options: &str) -> Result<Service, Problem> {
    diagnostics::report_to(host.clone());
    let Options { cores, replica, app, subscription, online, eager, cache_bytes, full, weak_flush } =
        requests::parse("the options", options)?;
    let selection = subscription.map(Holds::selection).transpose()?;
    let storage = Arc::new(Storage::open(host.clone(), full, weak_flush).map_err(unusable)?);
    let replica = name(&storage, replica)?;
    let modules = Modules::open(host.clone(), Arc::clone(&storage)).await?;
    let mut files = FileOptions {
        blobs: Some(Arc::new(attachments::HostBlobs(AssertUnwindSafe(host.clone())))),
        ..FileOptions::default()
    };
    files.eager.extend(eager);
    files.cache_bytes = cache_bytes.unwrap_or(files.cache_bytes);
    let tokens = Arc::new(Tokens::open(host, Arc::clone(&storage)).map_err(unusable)?);
    // Another user's subscription would delete the owner's documents. The package subscribes after it has checked the token.
    let selection = selection.filter(|_| !tokens.has_owner());
    let disk = Arc::new(DiskMonitor::new(Arc::clone(&storage) as _));
    disk.look();
    let replica = replica::Options {
        replica,
        core: cores.first().cloned().unwrap_or_default(),
        subscription: None,
        database: Arc::clone(&storage) as _,
        clock: Arc::new(JsClock::start()),
        random: Arc::new(SystemRandom),
        resolvers: Arc::new(modules.clone()),
    };
    let wire = Arc::new(JsWire::new(Arc::clone(&tokens), modules.clone()));
    let parts = Parts { replica, cores, wire, runs: RunsOn::InTask, disk };
    let edge = Edge::assemble_selecting(parts, selection, app, files).map_err(|error| match error {
        skerry_edge::OpenError::Core(error) => requests::refused_setting(error),
        error => unusable(error),
    })?;
    edge.set_online(online.unwrap_or(true));
    modules.load_validator_when_needed(edge.clone());
    Ok(Service { edge, storage, modules, tokens })
}

/// A new database never reuses a name by itself: the core would take its first changes for repeats.
fn name(storage: &Storage, wanted: Option<Origin>) -> Result<Origin, Problem> {
    if let Some(stored) = storage.setting::<Origin>(Setting::Replica).map_err(unusable)? {
        let Some(other) = wanted.filter(|wanted| *wanted != stored) else { return Ok(stored) };
        let detail = format!("this database belongs to replica {stored}, not to {other}: open another one");
        return Err(Problem::new(ProblemKind::Malformed, detail));
    }
    let name = wanted.unwrap_or_else(|| Origin::transient(Nonce::from_bytes(SystemRandom.id())));
    storage.set(Setting::Replica, &name).map_err(unusable)?;
    Ok(name)
}

#[wasm_bindgen]
impl Database {
    /// Carries out a request. Requests begin in the order of these calls.
    #[wasm_bindgen(unchecked_return_type = "Promise<string>")]
    pub fn call(&self, request: String, body: String) -> Promise {
        let service = self.0.clone();
        future_to_promise(async move { service.call(&request, &body).await.map(JsValue::from).map_err(rejection) })
    }

    /// Carries out a step in the transfer of a file.
    #[wasm_bindgen(unchecked_return_type = "Promise<string | Uint8Array<ArrayBuffer>>")]
    pub fn file(&self, request: String, bytes: Vec<u8>) -> Promise {
        let edge = self.0.edge.clone();
        future_to_promise(async move { attachments::call(&edge, &request, bytes.into()).await.map_err(rejection) })
    }

    /// Follows the response to a request.
    ///
    /// # Errors
    /// A problem document.
    pub fn watch(&self, request: &str, body: &str) -> Result<Watch, JsValue> {
        let values = Request::parse(request).and_then(|request| request.watch(self.0.edge.clone(), body));
        values.map(Watch::new).map_err(rejection)
    }

    /// Resolves with the reason once the edge has stopped.
    #[wasm_bindgen(unchecked_return_type = "Promise<string>")]
    pub fn stopped(&self) -> Promise {
        let edge = self.0.edge.clone();
        future_to_promise(async move { Ok(edge.stopped().await.to_string().into()) })
    }

    /// Stores all queued writes. Afterwards the module does not touch the file again.
    #[wasm_bindgen(unchecked_return_type = "Promise<void>")]
    pub fn close(&self) -> Promise {
        let Service { edge, storage, .. } = self.0.clone();
        future_to_promise(async move {
            let closed = edge.close().await;
            storage.close();
            closed.map(|()| JsValue::UNDEFINED).map_err(|stopped| rejection(stopped.into()))
        })
    }
}

fn rejection(problem: Problem) -> JsValue {
    problem::to_json(&problem).into()
}

fn unusable(error: impl std::error::Error + 'static) -> Problem {
    let detail = format!("the database cannot be used: {}", skerry_model::causes::with_causes(&error));
    Problem::unavailable(Outcome::NotProposed, detail)
}
