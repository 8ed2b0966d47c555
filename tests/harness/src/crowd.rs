//! Thousands of edges as the core sees them: each one copies its documents and then waits for changes. They store nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use skerry_channel::frame;
use skerry_channel::limits::PULL_WAIT_MS_MAX;
use skerry_channel::message::{Answer, Hello, OLDEST_PROTOCOL, Pull, Request};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::subscription::Subscription;
use skerry_model::{Incarnation, Nonce, Origin, ShardId};
use tokio::runtime::Runtime;

use crate::processes::{http_client, until};

/// How many edges connect at the same time.
const STARTED_TOGETHER: usize = 100;
/// How long an edge waits after a request without an answer.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Edges that run until this is dropped.
pub struct Crowd {
    _runtime: Runtime,
}

impl Crowd {
    /// Starts edges, the same number at each of the nodes, and waits until all have their first copy.
    pub fn start(nodes: &[String], edges: usize, subscription: impl Fn(usize) -> Subscription) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime can be had");
        let (client, copied) = (http_client().build().expect("the options are valid"), Arc::<AtomicUsize>::default());
        for (number, node) in (1..=edges).zip(nodes.iter().cycle()) {
            let replica = format!("simulated-{number}").parse().expect("it is a valid name");
            let edge = SimulatedEdge { client: client.clone(), url: format!("{node}/v1/sync"), replica };
            runtime.spawn(edge.run(subscription(number), Arc::clone(&copied)));
            if number.is_multiple_of(STARTED_TOGETHER) || number == edges {
                until("edges to wait for changes", || (copied.load(Ordering::Relaxed) == number).then_some(()));
            }
        }
        Self { _runtime: runtime }
    }
}

struct SimulatedEdge {
    client: reqwest::Client,
    url: String,
    replica: Origin,
}

impl SimulatedEdge {
    /// Sends a request until the core answers it.
    async fn ask(&self, request: &Request) -> Answer {
        let frame = frame::encode(request).expect("the request is small");
        loop {
            let request = self.client.post(&self.url).header("content-type", frame::MEDIA_TYPE).body(frame.clone());
            let answer = async { frame::decode(&request.send().await.ok()?.bytes().await.ok()?).ok() };
            match answer.await {
                Some(answer) => return answer,
                None => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn run(self, subscription: Subscription, copied: Arc<AtomicUsize>) {
        let (replica, incarnation) =
            (self.replica.clone(), Incarnation { number: 1, nonce: Nonce::from_bytes([1; 16]) });
        let hello =
            Hello { protocol: OLDEST_PROTOCOL, replica, incarnation, timeline: None, secret: None, cluster: None };
        let Answer::Welcome(welcome) = self.ask(&Request::Hello(hello)).await else { return };
        let cursor = |shard| Cursor {
            timeline: welcome.timeline,
            shard: ShardId::new(shard),
            subscription: subscription.digest(),
            position: Position::Start,
        };
        let mut pull = Pull {
            replica: self.replica.clone(),
            catalog: welcome.catalog.version,
            cursors: (0..welcome.shards).map(cursor).collect(),
            subscription,
            manifests: Vec::new(),
            wait_ms: PULL_WAIT_MS_MAX,
            bytes: None,
            takes_saved: false,
            takes_patches: false,
            takes_echoes: false,
            takes_compact: false,
            report: None,
        };
        let mut copied = Some(copied);
        while let Answer::Pulled(pulled) = self.ask(&Request::Pull(pull.clone())).await {
            pull.catalog = pulled.catalog.map_or(pull.catalog, |catalog| catalog.version);
            for batch in pulled.batches {
                let at = usize::from(batch.to.shard.get());
                pull.cursors[at] = batch.to;
            }
            let has_copy = pull.cursors.iter().all(|cursor| matches!(cursor.position, Position::Feed { .. }));
            if let Some(copied) = copied.take_if(|_| has_copy) {
                copied.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}
