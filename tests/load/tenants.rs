//! Sixty users of one tenant exhaust each pool of a node in turn. Meanwhile a user of another tenant sends requests for the same pool.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use reqwest::{Body, Client, RequestBuilder, Response, StatusCode};
use serde_json::{Value, json};
use skerry_channel::envelope::AnswerEnvelope;
use skerry_channel::frame;
use skerry_channel::message::{Answer, Hello, Pull, Request};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::subscription::Subscription;
use skerry_model::{Incarnation, Nonce, ShardId};
use skerry_tests::processes::{Binaries, Cluster, http_client, memory};
use tokio::runtime::{Builder, Runtime};
use tokio::time::sleep;

use super::provider::Provider;

const USERS: usize = 60;
const CLIENTS_PER_USER: usize = 3;
const ORDERS: usize = 50_000;
/// The time in which the greedy tenant fills a pool.
const FILLING: Duration = Duration::from_secs(4);
const REQUESTS: usize = 400;
const REQUEST_PAUSE: Duration = Duration::from_millis(15);

#[derive(Debug, Clone, Copy)]
enum Pool {
    Uploads,
    Downloads,
    LiveQueries,
    Feeds,
    Transactions,
    SyncTurns,
    Queries,
    PluginTime,
}

/// Each tenant has a collection of orders with its name, and one of scores.
#[derive(Clone)]
struct User {
    client: Client,
    url: String,
    token: String,
    tenant: &'static str,
    /// The attachment of the order `photo`.
    photo: String,
    /// A pull for the first documents of the orders.
    pull: Option<Pull>,
}

impl User {
    fn request(&self, method: &str, path: &str) -> RequestBuilder {
        let url = format!("{}/v1/{}", self.url, path.replace("{own}", &format!("collections/{}", self.tenant)));
        self.client.request(method.parse().unwrap(), url).bearer_auth(&self.token)
    }

    async fn json(&self, method: &str, path: &str, body: Value) -> reqwest::Result<Value> {
        send(self.request(method, path).json(&body)).await?.json().await
    }

    async fn sync(&self, frame: Bytes) -> reqwest::Result<Bytes> {
        send(self.request("POST", "sync").header("content-type", frame::MEDIA_TYPE).body(frame)).await?.bytes().await
    }

    /// Equal pulls would share one read.
    async fn pull(&self, number: usize) -> reqwest::Result<Bytes> {
        let bytes = Some(500_000 + u32::try_from(number % 100_000).unwrap());
        self.sync(frame::encode(&Request::Pull(Pull { bytes, ..self.pull.clone().unwrap() })).unwrap()).await
    }

    async fn upload(&self, key: &str, body: Body) -> reqwest::Result<Value> {
        send(self.request("POST", &format!("{{own}}/documents/{key}/attachments")).body(body)).await?.json().await
    }

    async fn download(&self) -> reqwest::Result<Response> {
        send(self.request("GET", &format!("{{own}}/documents/photo/attachments/{}", self.photo))).await
    }

    /// Returns once the first event has arrived.
    async fn open_stream(&self, pool: Pool) -> reqwest::Result<Response> {
        let request = match pool {
            Pool::LiveQueries => self.request("POST", "{own}/query").json(&json!({ "limit": 10 })),
            _ => self.request("GET", &format!("changes?collection={}", self.tenant)),
        };
        let accept = if matches!(pool, Pool::LiveQueries) { "text/event-stream" } else { "application/x-ndjson" };
        let mut response = send(request.header("accept", accept)).await?;
        response.chunk().await?;
        Ok(response)
    }

    async fn prepare(&mut self, photo_bytes: usize) {
        let attached = self.upload("photo", vec![7; photo_bytes].into()).await.unwrap();
        attached["attachment"].as_str().unwrap().clone_into(&mut self.photo);
        self.json("PUT", "{own}/documents/photo", attached).await.unwrap();
        let replica: skerry_model::Origin = self.tenant.parse().unwrap();
        let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([1; 16]) };
        let hello =
            Hello { protocol: 3, replica: replica.clone(), incarnation, timeline: None, secret: None, cluster: None };
        let welcome = self.sync(frame::encode(&Request::Hello(hello)).unwrap()).await.unwrap();
        let Answer::Welcome(welcome) = frame::decode::<AnswerEnvelope>(&welcome).unwrap().message else {
            panic!("no welcome")
        };
        let subscription = Subscription::only([self.tenant.parse().unwrap()].into()).unwrap();
        let timeline = welcome.timeline;
        let cursor =
            Cursor { timeline, shard: ShardId::new(0), subscription: subscription.digest(), position: Position::Start };
        let pull = Pull {
            replica,
            subscription,
            catalog: welcome.catalog.version,
            cursors: vec![cursor],
            manifests: Vec::new(),
            wait_ms: 0,
            bytes: None,
            takes_saved: true,
            takes_patches: true,
            takes_echoes: true,
            takes_compact: true,
            report: None,
        };
        self.pull = Some(pull);
        let pulled = frame::decode::<AnswerEnvelope>(&self.pull(0).await.unwrap()).unwrap();
        assert!(matches!(pulled.message, Answer::Pulled(pulled) if !pulled.batches[0].documents.is_empty()));
    }

    /// One ordinary request.
    async fn ask(&self, pool: Pool, number: usize) -> reqwest::Result<()> {
        match pool {
            Pool::Uploads => self.upload(&format!("new-{number}"), vec![7; 100_000].into()).await.map(drop),
            Pool::Downloads => self.download().await?.bytes().await.map(drop),
            Pool::LiveQueries | Pool::Feeds => self.open_stream(pool).await.map(drop),
            Pool::Transactions => {
                let begun = self.json("POST", "transactions/begin", json!({})).await?;
                let commit = format!("transactions/{}/commit", begun["transaction"].as_str().unwrap());
                send(self.request("POST", &commit)).await?.bytes().await.map(drop)
            }
            Pool::SyncTurns => self.pull(number).await.map(drop),
            Pool::Queries => self.json("POST", "{own}/query", json!({ "where": { "shop": 7 } })).await.map(drop),
            Pool::PluginTime => {
                self.json("POST", "{own}-scores/documents/1/operations", json!({ "set": number })).await.map(drop)
            }
        }
    }

    /// One request of a greedy client. Returns a response that the client keeps open.
    async fn grab(&self, pool: Pool, number: usize) -> reqwest::Result<Option<Response>> {
        let done = match pool {
            Pool::Uploads => {
                let trickle = stream::repeat(()).then(async |()| {
                    sleep(Duration::from_millis(500)).await;
                    Ok::<_, std::io::Error>(vec![7; 4_000])
                });
                let beginning = stream::iter([Ok(vec![7; 500_000])]);
                self.upload(&number.to_string(), Body::wrap_stream(beginning.chain(trickle))).await
            }
            Pool::Downloads => return self.download().await.map(Some),
            Pool::LiveQueries | Pool::Feeds => return self.open_stream(pool).await.map(Some),
            Pool::Transactions => self.json("POST", "transactions/begin", json!({})).await,
            Pool::SyncTurns => self.pull(number).await.map(|_| Value::Null),
            Pool::Queries => self.json("POST", "{own}/query", json!({ "where": { "shop": -1 } })).await,
            Pool::PluginTime => {
                let path = format!("{{own}}-scores/documents/{}/operations", number % 1_000);
                self.json("POST", &path, json!({ "set": number })).await
            }
        };
        done.map(|_| None)
    }

    /// Obeys `Retry-After`, and otherwise never pauses.
    async fn exhaust(self, pool: Pool, first: usize) {
        let mut kept = Vec::new();
        let kept_max = if matches!(pool, Pool::Downloads) { 1 } else { usize::MAX };
        for number in (first..).step_by(USERS * CLIENTS_PER_USER + 1) {
            match self.grab(pool, number).await {
                Ok(response) => kept.extend(response),
                Err(error) if error.status() == Some(StatusCode::TOO_MANY_REQUESTS) => {
                    sleep(Duration::from_secs(1)).await
                }
                Err(error) => panic!("{pool:?}: {error:?}"),
            }
            if kept.len() == kept_max {
                std::future::pending::<()>().await;
            }
        }
    }
}

async fn send(request: RequestBuilder) -> reqwest::Result<Response> {
    request.send().await?.error_for_status()
}

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

/// The 99th percentile in milliseconds, and the number of errors.
async fn measure(user: &User, pool: Pool, first: usize) -> (f64, usize) {
    let mut times = Vec::new();
    let mut errors = 0;
    for number in first..first + REQUESTS {
        let began = Instant::now();
        errors += usize::from(user.ask(pool, number).await.is_err());
        times.push(began.elapsed());
        sleep(REQUEST_PAUSE).await;
    }
    times.sort();
    (times[REQUESTS * 99 / 100].as_secs_f64() * 1e3, errors)
}

fn start(provider: &Provider) -> (Cluster, String) {
    let cluster = Cluster::start_with(Binaries::release(), 1, 1, &["--http-plain", "--memory", "512MiB"]);
    let socket = format!("unix:{}", cluster.data(0).join("admin.sock").display());
    let operate = |line: &str| cluster.cli_through(&socket, &Vec::from_iter(line.split(' '))).unwrap();
    let plugin = cluster.folder().join("max-register.wasm");
    std::fs::write(&plugin, skerry_runtime::standard::MAX_REGISTER.component).unwrap();
    operate(&format!("plugin deploy max-register {}", plugin.display()));
    for (tenant, orders) in [("north", ORDERS), ("south", 200)] {
        let order = |number| json!({ "id": format!("{number:07}"), "shop": number % 20, "note": "x".repeat(160) });
        let file = cluster.folder().join("orders.ndjson");
        std::fs::write(&file, String::from_iter((0..orders).map(|number: usize| format!("{}\n", order(number)))))
            .unwrap();
        operate(&format!("collection create {tenant} --policy lww"));
        operate(&format!("collection create {tenant}-scores --policy plugin:max-register"));
        operate(&format!("import {tenant} {} --key-field id", file.display()));
    }
    operate(&format!("issuer add app --issuer {} --audience skerry --may write --tenant-claim org", provider.url));
    let monitor = operate("token create prometheus --may monitor").trim_end().to_owned();
    (cluster, monitor)
}

/// How often the pools have refused a request or made one wait.
async fn count_shortages(url: &str, monitor: &str) -> [u64; 2] {
    let request = http_client().build().unwrap().get(format!("{url}/metrics")).bearer_auth(monitor);
    let page = send(request).await.unwrap().text().await.unwrap();
    ["skerry_pool_refusals_total", "skerry_pool_waits_total"].map(|name| {
        let lines = page.lines().filter(|line| line.starts_with(name));
        lines.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum()
    })
}

#[test]
#[ignore = "needs a release build and an idle machine: cargo xtask load tenants"]
fn measure_a_tenant_beside_a_greedy_one() {
    use Pool::{Downloads, Feeds, LiveQueries, PluginTime, Queries, SyncTurns, Transactions, Uploads};
    skerry_api::open_files::raise();
    let provider = Provider::start();
    let (cluster, monitor) = start(&provider);
    let url = cluster.url(0);
    let own = runtime();
    let sign_in = |name: &str, tenant: &str| provider.token(json!({ "sub": name, "org": tenant }));
    let [north, south] = [("north", 20 << 20), ("south", 100_000)].map(|(tenant, photo_bytes)| {
        let client = http_client().build().unwrap();
        let token = sign_in(tenant, tenant);
        let mut user = User { client, url: url.clone(), token, tenant, photo: String::new(), pull: None };
        own.block_on(user.prepare(photo_bytes));
        user
    });
    println!(
        "| pool | p99 alone | p99 beside | errors | refusals | waits | peak memory |\n|---|---|---|---|---|---|---|"
    );
    for pool in [Uploads, Downloads, LiveQueries, Feeds, Transactions, SyncTurns, Queries, PluginTime] {
        let (alone, errors) = own.block_on(measure(&south, pool, 0));
        assert_eq!(errors, 0, "{pool:?}");
        // This resets the peak of the memory.
        std::fs::write(format!("/proc/{}/clear_refs", cluster.process_id(0)), "5").unwrap();
        let before = own.block_on(count_shortages(&url, &monitor));
        let greedy = runtime();
        let client = http_client().timeout(Duration::from_hours(1)).build().unwrap();
        let clients = Vec::from_iter((0..USERS * CLIENTS_PER_USER).map(|number| {
            let token = sign_in(&format!("north-{}", number % USERS), "north");
            greedy.spawn(User { client: client.clone(), token, ..north.clone() }.exhaust(pool, number))
        }));
        own.block_on(async { sleep(FILLING).await });
        let (beside, errors) = own.block_on(measure(&south, pool, REQUESTS));
        assert!(!clients.iter().any(tokio::task::JoinHandle::is_finished), "a greedy client has failed");
        let after = own.block_on(count_shortages(&url, &monitor));
        let [refusals, waits] = [0, 1].map(|at| after[at] - before[at]);
        let peak = memory(cluster.process_id(0), "VmHWM") >> 20;
        println!("| {pool:?} | {alone:.1} ms | {beside:.1} ms | {errors} | {refusals} | {waits} | {peak} MiB |");
        drop(greedy);
        own.block_on(async { sleep(FILLING).await });
    }
}
