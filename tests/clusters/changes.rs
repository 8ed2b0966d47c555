//! The change feed: a consumer that is interrupted again and again ends with a copy of the collection.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use skerry_host::shard::limits::FEED_STEP;
use skerry_tests::processes::{Cluster, http, http_client, until};
use tokio::runtime::Builder;
use tokio::time::{Instant, timeout_at};

use super::requests::{BINARIES, create, write};

/// How long the consumer reads from one connection. Longer than the feed takes to say how far it is.
const PATIENCE: Duration = Duration::from_millis(1_500);

/// A client's copy of a collection, as the feed has built it.
#[derive(Default)]
struct Copy {
    documents: BTreeMap<String, Value>,
    cursor: Option<String>,
    resolved: u64,
}

impl Copy {
    /// Follows the feed of a node for up to `most` lines, then drops the connection without further notice.
    fn follow(&mut self, url: &str, most: usize) {
        let since = self.cursor.as_deref().unwrap_or("start");
        let lines = lines(&format!("{url}/v1/changes?since={since}&collection=items&resolved=1"), most);
        // Changes count only once a cursor has come after them.
        let mut pending = Vec::new();
        for line in lines {
            let line: Value = serde_json::from_str(&line).unwrap();
            let Some(cursor) = line["cursor"].as_str() else {
                pending.push(line);
                continue;
            };
            for change in pending.drain(..) {
                let key = change["key"].as_str().unwrap().to_owned();
                match &change["value"] {
                    Value::Null => drop(self.documents.remove(&key)),
                    value => drop(self.documents.insert(key, value.clone())),
                }
            }
            self.cursor = Some(cursor.to_owned());
            if let Some(scn) = line["resolved"].as_str() {
                self.resolved = self.resolved.max(scn.parse().unwrap());
            }
        }
    }
}

/// The first lines of an answer that does not end, as many as come within [`PATIENCE`].
fn lines(url: &str, most: usize) -> Vec<String> {
    let read = async {
        let (mut text, mut ended) = (String::new(), 0);
        let end = Instant::now() + PATIENCE;
        let mut answer = http_client().build().unwrap().get(url).send().await.unwrap();
        assert_eq!(answer.status(), 200);
        while ended < most
            && let Ok(Ok(Some(part))) = timeout_at(end, answer.chunk()).await
        {
            text.push_str(std::str::from_utf8(&part).unwrap());
            ended = text.matches('\n').count();
        }
        text.split_inclusive('\n').filter(|line| line.ends_with('\n')).take(most).map(str::to_owned).collect()
    };
    Builder::new_current_thread().enable_all().build().unwrap().block_on(read)
}

fn all(url: &str) -> BTreeMap<String, Value> {
    let (_, page) = http(&format!("{url}/v1/collections/items/documents?limit=1000"), "GET", None).unwrap();
    let listed = page["documents"].as_array().unwrap().iter();
    listed.map(|document| (document["key"].as_str().unwrap().to_owned(), document["value"].clone())).collect()
}

#[test]
fn a_consumer_that_is_interrupted_ends_with_a_copy_of_the_collection() {
    let mut cluster = Cluster::start(BINARIES, 3, 4);
    create(&cluster.url(0), "items", "lww");
    create(&cluster.url(0), "others", "lww");
    let key = |number: usize| format!("key-{}", number % 50);
    for number in 0..100 {
        assert!(write(&cluster.url(0), "PUT", "items", &key(number), &json!({ "n": number })) < 300);
    }
    let mut copy = Copy::default();
    for number in 100..400 {
        let method = if number % 7 == 0 { "DELETE" } else { "PUT" };
        assert!(write(&cluster.url(0), method, "items", &key(number), &json!({ "n": number })) < 500);
        assert!(write(&cluster.url(0), "PUT", "others", &key(number), &json!({ "n": number })) < 300);
        if number % 40 == 0 {
            copy.follow(&cluster.url(number % 3), 1 + number % 40);
        }
    }
    cluster.kill(2);
    let expected = all(&cluster.url(0));
    until("an equal copy", || {
        copy.follow(&cluster.url(1), 200);
        (copy.documents == expected && copy.resolved > 0).then_some(())
    });
}

#[test]
fn a_cursor_of_something_else_is_refused() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let (status, problem) = http(&format!("{}/v1/changes?since=yesterday", cluster.url(0)), "GET", None).unwrap();
    assert_eq!(status, 400, "{problem}");
}

/// Sooner than the 15 s after which a silent feed says how far it is.
#[test]
fn a_consumer_gets_a_cursor_before_the_first_change() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let feed = format!("{}/v1/changes", cluster.url(0));
    let first = until("a line", || lines(&feed, 1).pop());
    assert!(first.starts_with(r#"{"cursor":"#), "{first}");
}

#[test]
fn the_feed_ends_at_a_node_that_has_lost_its_cluster() {
    let mut cluster = Cluster::start(BINARIES, 3, 1);
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let client = http_client().build().unwrap();
    let mut feed =
        runtime.block_on(async { client.get(format!("{}/v1/changes", cluster.url(0))).send().await }).unwrap();
    (1..3).for_each(|node| cluster.kill(node));
    let end = Instant::now() + skerry_tests::processes::PATIENCE;
    runtime.block_on(async { while let Ok(Some(_)) = timeout_at(end, feed.chunk()).await.expect("it ends") {} });
}

#[test]
fn a_deleted_collection_keeps_its_changes_history_and_settings() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let (url, items) = (cluster.url(0), format!("{}/v1/collections/items", cluster.url(0)));
    create(&url, "items", "lww");
    let first = until("a cursor", || lines(&format!("{url}/v1/changes"), 1).pop());
    let cursor = serde_json::from_str::<Value>(&first).unwrap()["cursor"].as_str().map(str::to_owned);
    assert_eq!(write(&url, "PUT", "items", "late", &json!({ "n": 1 })), 201);
    let history = |query: &str| http(&format!("{items}/documents/late/history{query}"), "GET", None).unwrap();
    let (_, versions) = history("");
    let then = format!("?as_of={}", versions["versions"][0]["scn"].as_str().unwrap());
    let settings = || http(&format!("{items}{then}"), "GET", None).unwrap().1;
    let old = settings();
    assert_eq!(http(&items, "PUT", Some(&json!({ "policy": "json" }))).unwrap().0, 200);
    assert_eq!(settings(), old);

    cluster.cli(&["collection", "delete", "items", "--yes"]).unwrap();
    assert_eq!(history(&then), (200, versions));
    let feed = format!("{url}/v1/changes?since={}&collection=items", cursor.unwrap());
    let changes: [Value; 2] = until("the write and the delete", || {
        let all = lines(&feed, 10).into_iter().map(|line| serde_json::from_str::<Value>(&line).unwrap());
        all.filter(|line| line["key"] == "late").collect::<Vec<_>>().try_into().ok()
    });
    let changes = changes.map(|change| json!([change["value"], change["collection_deleted"]]));
    assert_eq!(changes, [json!([{ "n": 1 }, null]), json!([null, true])]);
}

/// Each shard has more deletes than one batch takes, and the consumer reconnects between the batches.
#[test]
fn a_copy_follows_a_collection_that_is_deleted_and_created_again() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let url = cluster.url(0);
    let fill = |collection: &str, count: usize| {
        create(&url, collection, "strict");
        let put = |key| json!({ "put": format!("{collection}/{key}"), "value": { "of": count } });
        for writes in (0..count).map(put).collect::<Vec<_>>().chunks(200) {
            let body = json!({ "write": writes });
            assert_eq!(http(&format!("{url}/v1/transactions"), "POST", Some(&body)).unwrap().0, 200);
        }
    };
    let delete = |collection| cluster.cli(&["collection", "delete", collection, "--yes"]).unwrap();
    let mut copy = Copy::default();
    let mut follow_to = |count: usize| {
        let expected: BTreeMap<_, _> = (0..count).map(|key| (key.to_string(), json!({ "of": count }))).collect();
        until("an equal copy", || {
            copy.follow(&url, 2 * FEED_STEP + 1);
            (copy.documents == expected).then_some(())
        });
    };
    fill("items", 3 * FEED_STEP);
    follow_to(3 * FEED_STEP);
    for count in [20, 10] {
        delete("items");
        fill("items", count);
    }
    fill("others", 5);
    delete("others");
    follow_to(10);
}
