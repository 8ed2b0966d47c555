//! Browsers that come, write once, and never return. Each is the real replica in memory, with a transient name.

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use serde_json::json;
use skerry_channel::frame;
use skerry_channel::limits::PUSH_BYTES_TARGET;
use skerry_channel::message::{Answer, Request};
use skerry_channel::subscription::Subscription;
use skerry_edge::replica::{Options, Replica, Resolvers};
use skerry_model::engine::Write;
use skerry_model::env::{Clock as _, Random as _, SystemClock, SystemRandom};
use skerry_model::policy::{MergePolicy, Resolver};
use skerry_model::request::Address;
use skerry_model::{Nonce, Origin, PluginDigest};
use skerry_store::simulated::Disk;
use skerry_tests::processes::{Cluster, Edge, http, http_client, metric, page, until};

use super::requests::{BINARIES, create, read};

const AT_ONCE: usize = 4;
/// One of so many browsers increments the counter. The others write a document of their own.
const COUNTING_ONE_IN: usize = 9;

struct NoPlugins;

impl Resolvers for NoPlugins {
    fn resolver(&self, _: PluginDigest, _: &dyn Fn() -> Option<bytes::Bytes>) -> Result<Arc<dyn Resolver>, String> {
        Err("is not needed".to_owned())
    }

    fn merge_policy(
        &self,
        _: PluginDigest,
        _: &dyn Fn() -> Option<bytes::Bytes>,
    ) -> Result<Arc<dyn MergePolicy>, String> {
        Err("is not needed".to_owned())
    }
}

async fn visit(client: &reqwest::Client, url: &str, at: Address, write: Write) {
    let ask = async |request| {
        let request = client.post(format!("{url}/v1/sync")).body(frame::encode(&request).unwrap());
        let response = request.header("content-type", frame::MEDIA_TYPE).send().await.unwrap();
        frame::decode::<Answer>(&response.error_for_status().unwrap().bytes().await.unwrap()).unwrap()
    };
    let mut replica = Replica::open(Options {
        replica: Origin::transient(Nonce::from_bytes(SystemRandom.id())),
        core: url.to_owned(),
        subscription: Some(Subscription::only(vec![at.to_string().parse().unwrap()]).unwrap()),
        database: Arc::new(Disk::new(0).log()),
        clock: Arc::new(SystemClock),
        random: Arc::new(SystemRandom),
        resolvers: Arc::new(NoPlugins),
    })
    .unwrap();
    let Answer::Welcome(welcome) = ask(Request::Hello(replica.hello())).await else { panic!("no welcome") };
    replica.welcomed(welcome, SystemClock.counted_ms()).unwrap();
    replica.write(&at, &write.into()).unwrap();
    while replica.counts().unsent > 0 {
        let pull = Request::Pull(replica.pull_request(0).unwrap().unwrap());
        let Answer::Pulled(pulled) = ask(pull).await else { panic!("not pulled") };
        replica.pulled(pulled.timeline, pulled.catalog, &pulled.too_old).unwrap();
        for batch in pulled.batches {
            replica.install(batch).unwrap();
        }
        for shard in replica.ready_shards() {
            let push = Request::Push(replica.next_push(shard, PUSH_BYTES_TARGET).unwrap().unwrap());
            let Answer::Pushed(answer) = ask(push).await else { panic!("not pushed") };
            replica.pushed(shard, answer).unwrap();
        }
        replica.commit().unwrap();
    }
    assert_eq!(replica.stranded(None, 1).unwrap(), []);
}

fn check(browsers: usize) {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let url = cluster.url(0);
    create(&url, "notes", "lww");
    create(&url, "visits", "counter");
    let shop = Edge::start_with(&cluster, "shop", &["--subscribe", "visits/none"]);
    shop.synced();
    let client = http_client().build().unwrap();
    let visits = stream::iter(0..browsers).for_each_concurrent(AT_ONCE, |number| match number % COUNTING_ONE_IN {
        0 => visit(&client, &url, "visits/all".parse().unwrap(), Write::Operation(json!({"inc": 1}))),
        _ => visit(&client, &url, format!("notes/{number:06}").parse().unwrap(), Write::Put(serde_json::Map::new())),
    });
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(visits);

    assert_eq!(read(&url, "visits", "all").unwrap()["value"], browsers.div_ceil(COUNTING_ONE_IN));
    let counted = || Some(metric(&url, "skerry_duplicate_detection_bytes")).filter(|bytes| *bytes > 0.0);
    let each = until("the census", counted) / browsers as f64;
    println!("{browsers} browsers: {each:.0} bytes each");
    assert!(each <= 1024.0, "{each} bytes for each browser");
    let (_, listed) = http(&format!("{url}/v1/replicas"), "GET", None).unwrap();
    let names: Vec<_> = listed["replicas"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap()).collect();
    assert!(names.contains(&"shop") && names.len() <= 102, "{} replicas are listed", names.len());
    assert_eq!(metric(&url, "skerry_replicas"), 1.0);
    assert!(!page(&format!("{url}/metrics")).unwrap().contains("web-"));
}

#[test]
fn browsers_cost_little_and_fill_no_list_or_metric() {
    check(300);
}

#[test]
#[ignore = "takes minutes"]
fn measure_100_000_browsers() {
    check(100_000);
}
