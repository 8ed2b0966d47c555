//! Tests a whole edge over HTTP, with a real database, against the small core of the replica tests.

mod blocking_callers;
mod queries;
mod slow_plugins;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::routing::{get, post};
use parking_lot::Mutex;
use serde_json::json;
use skerry_api::access::Access;
use skerry_api::client::Client;
use skerry_api::listen::{HttpOptions, Listener};
use skerry_channel::change::Change;
use skerry_channel::frame;
use skerry_channel::limits::PUSH_CHANGES_MAX;
use skerry_channel::message::{Answer, Refusal, Request};
use skerry_model::PluginDigest;
use skerry_model::engine::Write;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Conditions, VersionState};
use skerry_store::disk::DiskSpace;
use skerry_store::simulated::Disk;
use tokio::net::TcpListener;

use super::folder::{CoreTrust, EdgeOptions};
use super::*;
use crate::ChangeEvent;
use crate::http;
use crate::replica::tests::core::Core;

type SharedCore = Arc<Mutex<Core>>;

/// The core refuses a whole push if the key of its first change begins with this.
const NEVER_TAKEN: &str = "never-taken";

async fn answer(State(core): State<SharedCore>, body: Bytes) -> Bytes {
    let request: Request = frame::decode(&body).unwrap();
    let answer = match request {
        Request::Lookup(_) => panic!("this core is not linked"),
        Request::Hello(hello) => Answer::Welcome(core.lock().welcome(&hello)),
        Request::Push(push) if Change::decode(&push.changes[0]).unwrap().key.as_str().starts_with(NEVER_TAKEN) => {
            sleep(limits::PULL_PAUSE_DURING_PUSHES / 2).await;
            Answer::Refused(Refusal { kind: "unavailable".to_owned(), detail: "the disk is full".to_owned() })
        }
        Request::Push(push) => Answer::Pushed(core.lock().push(&push)),
        Request::JointPush(joint) => Answer::JointPushed(core.lock().joint_push(&joint)),
        Request::Pull(pull) => {
            let mut waited = 0;
            loop {
                let pulled = core.lock().pull(&pull);
                if !pulled.batches.is_empty() || pulled.catalog.is_some() || waited >= pull.wait_ms {
                    break Answer::Pulled(pulled);
                }
                sleep(Duration::from_millis(10)).await;
                waited += 10;
            }
        }
    };
    frame::encode(&answer).unwrap()
}

struct World {
    core: SharedCore,
    edge: Edge,
    client: Client,
    url: String,
    _folder: tempfile::TempDir,
}

/// An edge with two core URLs; nothing listens on the first one.
async fn world() -> World {
    world_on(Disk::new(0)).await
}

/// Like [`world`], with the free space of this simulated disk.
async fn world_on(disk: Disk) -> World {
    let core: SharedCore = Arc::new(Mutex::new(Core::new(4)));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let core_url = format!("http://{}", listener.local_addr().unwrap());
    let router = axum::Router::new()
        .route("/v1/sync", post(answer))
        .route("/v1/plugins/stock", get(async || skerry_runtime::standard::STOCK.component))
        .with_state(core.clone());
    spawn(async { axum::serve(listener, router).await.unwrap() });
    let nobody = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let options = EdgeOptions {
        replica: "shop".parse().unwrap(),
        cores: vec![format!("http://{nobody}"), core_url],
        data: folder.path().to_owned(),
        subscription: None,
        trust: CoreTrust::default(),
    };
    let edge = Edge::open_on(Edge::builder(options), Arc::new(disk)).await.unwrap();
    let listener = Listener::open(&HttpOptions::local("127.0.0.1:0".parse().unwrap())).await.unwrap();
    let url = format!("http://{}", listener.address().unwrap());
    spawn(http::serve(
        edge.clone(),
        http::TokenStore::of(folder.path()).unwrap(),
        (listener, Access::Open),
        std::future::pending(),
    ));
    let client = Client::new(std::slice::from_ref(&url), None).unwrap();
    World { core, edge, client, url, _folder: folder }
}

/// An HTTP client that knows nothing of Skerry.
fn requests() -> reqwest::Client {
    let tls = skerry_tls::client(skerry_tls::Trust::Nobody).unwrap();
    reqwest::Client::builder().tls_backend_preconfigured(tls).build().unwrap()
}

/// Waits until `holds` returns `true`; `what` names the condition.
async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(30), waiting).await.unwrap_or_else(|_| panic!("never: {what}"));
}

fn at(key: &str) -> Address {
    Address { collection: "items".parse().unwrap(), key: key.parse().unwrap() }
}

fn object(value: serde_json::Value) -> serde_json::Map<String, serde_json::Value> {
    value.as_object().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bulk_writes_keep_their_order_across_commits_and_fail_alone() {
    let World { edge, _folder, .. } = world().await;
    until("it is ready", async || edge.is_ready()).await;
    edge.set_online(false);
    let put = |key: usize, n: usize| (at(&key.to_string()).key, WriteRequest::new(Write::Put(object(json!({"n": n})))));
    let count = skerry_api::limits::BULK_WRITES_MAX;
    let mut writes: Vec<_> = (0..count + 2).map(|n| put(n % count, n)).collect();
    writes[2].1 = Write::Delete.into();
    let results = edge.write_bulk(at("0").collection, writes).await;
    let failed = results.iter().enumerate().filter_map(|(at, result)| Some((at, result.as_ref().err()?.kind)));
    assert_eq!((results.len(), failed.collect()), (count + 2, vec![(2, ProblemKind::DocumentNotFound)]));
    for (key, n) in [("1", count + 1), ("3", 3)] {
        let read = edge.get(at(key)).await.unwrap();
        assert_eq!(read.view.object().unwrap()["n"], n);
    }
    edge.close().await.unwrap();
    let refused = edge.write_bulk(at("0").collection, vec![put(0, 0), put(1, 0)]).await;
    assert!(matches!(&refused[..], [Err(_), Err(problem)] if problem.outcome == Some(Outcome::NotProposed)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_syncs_over_http() {
    let World { core, edge, client, url, _folder } = world().await;
    until("it is ready", async || edge.is_ready()).await;
    let any = Conditions::default();
    client.put(&at("rope"), &object(json!({"n": 1})), &any).await.unwrap();
    until("the core has the write", async || core.lock().view("rope") == Some(json!({"n": 1}))).await;
    until("the edge has the outcome", async || {
        client.get(&at("rope"), Consistency::Local).await.unwrap().stamp.state == VersionState::Committed
    })
    .await;
    core.lock().write("lamp", &Write::Put(object(json!({"n": 2}))));
    until("the edge has the core's write", async || client.get(&at("lamp"), Consistency::Local).await.is_ok()).await;

    edge.set_online(false);
    until("it is offline", async || !edge.status().connected).await;
    client.put(&at("lamp"), &object(json!({"n": 3})), &any).await.unwrap();
    let lamp = client.get(&at("lamp"), Consistency::Linearizable).await.unwrap();
    assert_eq!((lamp.stamp.state, lamp.view.bytes().as_ref()), (VersionState::Provisional, &br#"{"n":3}"#[..]));
    assert!(matches!(edge.sync_now().await, Err(sync::Error::Offline)));
    let status = client.sync_status().await.unwrap();
    assert_eq!((status.unsent, status.error.as_deref()), (1, Some("this edge is set offline")));
    edge.set_online(true);
    let response = requests().post(format!("{url}/v1/sync")).send().await.unwrap();
    assert_eq!(response.status(), 200);
    let status: SyncStatus = serde_json::from_slice(&response.bytes().await.unwrap()).unwrap();
    assert_eq!((status.unsent, status.documents, status.copied), (0, 2, true));
    assert_eq!(core.lock().view("lamp"), Some(json!({"n": 3})));

    assert_eq!(client.collections().await.unwrap().collections.len(), 2);
    let foreign = requests().get(format!("{url}/v1/collections")).header("host", "evil.example");
    assert_eq!(foreign.send().await.unwrap().status(), 403);
    for route in ["healthz", "readyz"] {
        assert_eq!(requests().get(format!("{url}/{route}")).send().await.unwrap().status(), 200);
    }
    edge.close().await.unwrap();
    assert!(!edge.is_ready());
    let refused = client.put(&at("rope"), &object(json!({})), &any).await.unwrap_err();
    assert_eq!(refused.problem().unwrap().kind, ProblemKind::Unavailable);
}

/// The edge downloads the active plugin of a collection, here the bundled stock plugin.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_active_plugin_is_downloaded() {
    let World { core, edge, client, _folder, .. } = world().await;
    let digest = PluginDigest::of(skerry_runtime::standard::STOCK.component);
    core.lock().set_collection(1, "items", "plugin:stock".parse().unwrap(), Some(digest));
    until("the edge has the plugin", async || {
        edge.owner.run(|replica| Ok(replica.components())).await.unwrap() == [digest]
    })
    .await;
    let collection = client.collection(&"items".parse().unwrap()).await.unwrap();
    assert_eq!(collection.plugin, Some(digest));
    edge.close().await.unwrap();
}

/// All writes of many concurrent writers are answered, and all reach the core.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writes_share_commits_and_all_arrive() {
    let World { core, edge, _folder, .. } = world().await;
    until("it is ready", async || edge.is_ready()).await;
    let writes = (0..200).map(|number| {
        let edge = edge.clone();
        async move {
            let write = Write::Patch(json!({ format!("f{number}"): number }));
            let request = WriteRequest::new(write);
            edge.write(at(&format!("d{}", number % 7)), request).await.unwrap();
        }
    });
    futures::future::join_all(writes).await;
    edge.sync_now().await.unwrap();
    let fields: usize =
        (0..7).map(|number| core.lock().view(&format!("d{number}")).unwrap().as_object().unwrap().len()).sum();
    assert_eq!(fields, 200);
    edge.close().await.unwrap();
}

/// While the disk is nearly full, an edge refuses local writes but serves reads. It accepts writes again when there is
/// free space.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_writes_and_reads_go_on() {
    let disk = Disk::new(0);
    let World { edge, client, _folder, .. } = world_on(disk.clone()).await;
    until("it is ready", async || edge.is_ready()).await;
    let any = Conditions::default();
    client.put(&at("rope"), &object(json!({"n": 1})), &any).await.unwrap();
    disk.set_space(DiskSpace { free: 0, total: 1 << 40 });
    until("writes are refused", async || {
        let written = client.put(&at("rope"), &object(json!({"n": 1})), &any).await;
        written.is_err_and(|error| error.problem().unwrap().kind == ProblemKind::DiskFull)
    })
    .await;
    assert_eq!(client.get(&at("rope"), Consistency::Local).await.unwrap().view.bytes().as_ref(), br#"{"n":1}"#);
    disk.set_space(DiskSpace { free: 1 << 40, total: 1 << 40 });
    until("writes are accepted", async || client.put(&at("rope"), &object(json!({"n": 2})), &any).await.is_ok()).await;
    edge.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn applications_see_changes_and_the_progress_of_their_own() {
    let world = world().await;
    let at = Address { collection: "items".parse().unwrap(), key: "rope".parse().unwrap() };
    let put = || WriteRequest::new(Write::Put(serde_json::Map::new()));
    world.edge.sync_now().await.unwrap();
    let mut changes = world.edge.changes();
    world.edge.set_online(false);
    world.edge.write(at.clone(), put()).await.unwrap();
    assert_eq!(changes.next().await, Some(ChangeEvent::Changed(at.clone())));
    let progress = world.edge.progress(at.clone()).await.unwrap();
    assert_eq!((progress.stored, progress.acknowledged, progress.provisional), (1, 0, true));
    assert_eq!(progress.published, None);
    world.edge.set_online(true);
    world.edge.sync_now().await.unwrap();
    let progress = world.edge.progress(at.clone()).await.unwrap();
    assert_eq!((progress.stored, progress.acknowledged, progress.provisional), (0, 0, false));
    assert!(progress.published.is_some());
    let other = Address { key: "lamp".parse().unwrap(), ..at.clone() };
    world.core.lock().write("lamp", &Write::Put(serde_json::Map::new()));
    let heard = async { while changes.next().await != Some(ChangeEvent::Changed(other.clone())) {} };
    timeout(Duration::from_secs(60), heard).await.unwrap();
    // An application that reads its events too slowly is told how many it has missed.
    let numbers: Vec<_> = (0..limits::CHANGES_MAX + limits::GROUP_COMMANDS_MAX).collect();
    for group in numbers.chunks(limits::GROUP_COMMANDS_MAX) {
        let writes = group.iter().map(|number| {
            let at = Address { key: format!("k{number}").parse().unwrap(), ..at.clone() };
            world.edge.write(at, put())
        });
        futures::future::try_join_all(writes).await.unwrap();
    }
    assert!(matches!(changes.next().await, Some(ChangeEvent::Missed(missed)) if missed > 0));
    world.edge.close().await.unwrap();
    while changes.next().await.is_some() {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_gets_news_while_the_core_refuses_its_long_outbox() {
    let World { core, edge, client, _folder, .. } = world().await;
    until("it has its copy", async || edge.status().copied).await;
    edge.set_online(false);
    until("it is offline", async || !edge.status().connected).await;
    let (document, any) = (object(json!({"n": 1})), Conditions::default());
    let places: Vec<_> = (0..=PUSH_CHANGES_MAX).map(|number| at(&format!("{NEVER_TAKEN}-{number}"))).collect();
    for together in places.chunks(32) {
        futures::future::try_join_all(together.iter().map(|at| client.put(at, &document, &any))).await.unwrap();
    }
    core.lock().write("lamp", &Write::Put(document));
    edge.set_online(true);
    until("the edge has the core's write", async || client.get(&at("lamp"), Consistency::Local).await.is_ok()).await;
    assert_eq!(edge.status().unsent, places.len() as u64);
}

#[tokio::test]
async fn an_edge_connects_again_after_a_moment_offline() {
    let world = world().await;
    until("the connection", async || world.edge.status().connected).await;
    [false, true].into_iter().for_each(|online| world.edge.set_online(online));
    until("the next connection", async || world.edge.status().connected).await;
}
