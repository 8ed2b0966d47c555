//! Live queries on a server in memory, in virtual time. Its queries take their moment at once, and answer later.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use skerry_model::DocumentKey;
use skerry_model::document::View;
use skerry_model::memory::Share;
use skerry_model::problem::{Outcome, ProblemKind};
use skerry_model::request::{ETag, VersionState};
use skerry_query::limits::LIVE_QUERIES_MAX;
use skerry_query::{Find, Found, FoundPage};
use tokio::sync::broadcast;
use tokio::time::{sleep, timeout};

use super::*;

const QUERY_TIME: Duration = Duration::from_millis(30);
const LONG: Duration = Duration::from_secs(100);

struct Server {
    documents: Mutex<BTreeMap<DocumentKey, Found>>,
    changes: broadcast::Sender<Found>,
    is_cut_off: AtomicBool,
    live: LiveQueries,
}

fn orders() -> CollectionName {
    "orders".parse().unwrap()
}

impl Server {
    fn new() -> Arc<Self> {
        let (documents, is_cut_off, live) = Default::default();
        Arc::new(Self { documents, changes: broadcast::Sender::new(1_024), is_cut_off, live })
    }

    fn put(&self, key: &str, shop: &str, note: impl Into<Value>) {
        let view = View::of(json!({ "shop": shop, "note": note.into() }).as_object().unwrap()).unwrap();
        let etag = ETag(view.to_string().chars().take(100).collect());
        let found = Found { key: key.parse().unwrap(), etag, conflicts: 0, state: VersionState::Committed, view };
        self.documents.lock().insert(found.key.clone(), found.clone());
        drop(self.changes.send(found));
    }

    async fn watch(self: &Arc<Self>, shop: &str) -> Result<LiveQuery, Problem> {
        let query = Query::new(&orders(), &Find::matching(json!({ "shop": shop }))).unwrap();
        let mut live = LiveQuery::open(self.clone(), query, Consistency::Linearizable).await?;
        live.next().await?;
        Ok(live)
    }
}

impl Queries for Server {
    fn query(&self, query: Query, _: Consistency) -> BoxFuture<'_, Result<Answer, Problem>> {
        let documents =
            self.documents.lock().values().filter(|found| query.matches(&found.key, &found.view)).cloned().collect();
        Box::pin(async {
            sleep(QUERY_TIME).await;
            Ok(Answer::Page(FoundPage { documents, cursor: None, complete: true }))
        })
    }

    fn indexes(&self, _: CollectionName) -> BoxFuture<'_, Result<IndexList, Problem>> {
        Box::pin(future::ok(IndexList { indexes: Vec::new() }))
    }

    fn live_queries(&self) -> &LiveQueries {
        &self.live
    }

    fn listen(&self, listener: ChangeListener) -> BoxFuture<'static, Problem> {
        let mut changes = self.changes.subscribe();
        Box::pin(async move {
            loop {
                let found = changes.recv().await.unwrap();
                listener.lock().await.changed(&orders(), &found.key, Some(&found.view));
            }
        })
    }

    fn be_in_touch(&self) -> BoxFuture<'_, Result<(), Problem>> {
        let cut_off = Problem::unavailable(Outcome::NotProposed, "cut off");
        Box::pin(future::ready(if self.is_cut_off.load(Ordering::Relaxed) { Err(cut_off) } else { Ok(()) }))
    }
}

fn notes(live: &LiveQuery) -> Vec<Value> {
    live.page().documents.iter().map(|found| found.view.object().unwrap()["note"].clone()).collect()
}

/// Reads until nothing changes any more.
async fn settle(live: &mut LiveQuery) {
    while let Ok(update) = timeout(LONG, live.next()).await {
        update.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_during_the_first_run_is_not_lost() {
    for (shop, expected) in [("north", vec![json!(2)]), ("south", vec![])] {
        let server = Server::new();
        server.put("a", "north", 1);
        let (live, ()) = tokio::join!(server.watch("north"), async {
            sleep(QUERY_TIME / 2).await;
            server.put("a", shop, 2);
        });
        let mut live = live.unwrap();
        assert_eq!(notes(&live), [1]);
        settle(&mut live).await;
        assert_eq!(notes(&live), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_gets_only_the_newest_result_and_other_writes_cause_no_run() {
    let server = Server::new();
    let mut live = server.watch("north").await.unwrap();
    (1..=100).for_each(|note| server.put("a", "north", note));
    sleep(LONG).await;
    // The reader also gives up on each call before a run can end.
    while timeout(QUERY_TIME / 10, live.next()).await.is_err() {}
    assert_eq!(notes(&live), [100]);
    server.put("b", "south", 1);
    settle(&mut live).await;
    assert_eq!(server.live.runs(), 2);
}

#[tokio::test(start_paused = true)]
async fn busy_writers_cause_few_runs_and_every_reader_gets_the_last_write() {
    let server = Server::new();
    let mut all = future::try_join_all((0..20).map(|_| server.watch("north"))).await.unwrap();
    let writing = async {
        for note in 1..=1_000 {
            server.put("a", "north", note);
            sleep(QUERY_TIME).await;
        }
        server.live.runs() - 20
    };
    let (reruns, _) = tokio::join!(writing, future::join_all(all.iter_mut().map(settle)));
    assert!((200..300).contains(&reruns), "{reruns} reruns in the time of 1,000");
    assert!(all.iter().all(|live| notes(live) == [1_000]));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_cut_off_ends_its_live_queries_and_takes_new_ones_later() {
    let server = Server::new();
    let mut old = server.watch("north").await.unwrap();
    server.is_cut_off.store(true, Ordering::Relaxed);
    assert_eq!(timeout(LONG, old.next()).await.unwrap().unwrap_err().kind, ProblemKind::Unavailable);
    assert!(server.watch("north").await.is_err());
    server.is_cut_off.store(false, Ordering::Relaxed);
    let mut new = server.watch("north").await.unwrap();
    server.put("a", "north", 1);
    settle(&mut new).await;
    assert_eq!(notes(&new), [1]);
    assert!(old.next().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn number_and_memory_of_live_queries_are_limited_and_freed() {
    const LARGE: usize = 900_000;
    let server = Server::new();
    server.put("a", "large", "x".repeat(LARGE));
    for (shop, max) in [("north", LIVE_QUERIES_MAX), ("large", Share::Answers.bytes() / LARGE)] {
        let mut open = Vec::new();
        while open.len() <= max
            && let Ok(live) = server.watch(shop).await
        {
            open.push(live);
        }
        assert!((max - 1..=max).contains(&open.len()), "{} of {max}", open.len());
        assert_eq!(server.watch(shop).await.err().unwrap().kind, ProblemKind::Overloaded);
        open.pop();
        assert!(server.watch(shop).await.is_ok());
    }
    sleep(LONG).await;
    assert_eq!((server.live.open(), server.changes.receiver_count()), (0, 0));
}
