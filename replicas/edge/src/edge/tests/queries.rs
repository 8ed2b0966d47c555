//! Live queries and the change feed of a running edge.

use futures::stream::BoxStream;
use serde_json::Value;
use skerry_query::{Find, FoundPage};

use super::*;

const PATIENCE: Duration = Duration::from_secs(30);

/// Skips results until one has these documents.
async fn reaches(
    live: &mut BoxStream<'_, Result<FoundPage, Problem>>,
    wanted: &[(&str, VersionState)],
    complete: bool,
) {
    loop {
        let page = timeout(PATIENCE, live.next()).await.unwrap().unwrap().unwrap();
        let found: Vec<_> = page.documents.iter().map(|found| (found.key.as_str(), found.state)).collect();
        if found == wanted && page.complete == complete {
            return;
        }
    }
}

#[tokio::test]
async fn a_live_query_follows_writes_verdicts_and_the_subscription() {
    use VersionState::{Committed, Provisional};
    let World { core, edge, _folder, .. } = world().await;
    core.lock().set_indexes(&["n"]);
    core.lock().refuses = Some("bad");
    edge.sync_now().await.unwrap();
    edge.set_online(false);
    let find = Find::matching(json!({"n": {"$gt": 0}})).sort(["-n"]).limit(2);
    let live = &mut edge.watch(at("any").collection, find.clone()).await.unwrap();
    reaches(live, &[], true).await;
    for (key, n) in [("net", 1), ("rope", 2), ("bad", 3), ("oar", 0)] {
        edge.write(at(key), Write::Patch(json!({"n": n}))).await.unwrap();
    }
    reaches(live, &[("bad", Provisional), ("rope", Provisional)], true).await;
    edge.set_online(true);
    reaches(live, &[("rope", Committed), ("net", Committed)], true).await;
    core.lock().write("rope", &Write::Delete);
    reaches(live, &[("net", Committed)], true).await;
    assert!(edge.explain(at("any").collection, find).await.unwrap().index.is_some());
    edge.subscribe(Subscription::only(vec!["items/n".parse().unwrap()]).unwrap()).await.unwrap();
    reaches(live, &[("net", Committed)], false).await;
    edge.close().await.unwrap();
    let rest: Vec<_> = timeout(PATIENCE, live.collect()).await.unwrap();
    assert!(matches!(&rest[..], [Err(problem)] if problem.kind == ProblemKind::Unavailable), "{rest:?}");
}

/// The text up to the next cursor.
async fn page(response: &mut reqwest::Response) -> String {
    let mut text = String::new();
    while !text.trim_end().ends_with(r#""caught_up":true}"#) {
        text += std::str::from_utf8(&timeout(PATIENCE, response.chunk()).await.unwrap().unwrap().unwrap()).unwrap();
    }
    text
}

#[tokio::test]
async fn the_feed_continues_at_a_cursor_as_lines_and_as_events() {
    let World { edge, url, _folder, .. } = world().await;
    edge.sync_now().await.unwrap();
    edge.set_online(false);
    let request = |query: &str| requests().get(format!("{url}/v1/changes?{query}"));
    let mut lines = request("collection=items&prefix=r").send().await.unwrap();
    let first: Value = serde_json::from_str(&page(&mut lines).await).unwrap();
    for key in ["net", "rope"] {
        edge.write(at(key), Write::Patch(json!({"n": 1}))).await.unwrap();
    }
    let etag = edge.get(at("rope")).await.unwrap().stamp.etag.0;
    let rope = format!(
        r#"{{"collection":"items","key":"rope","etag":"{etag}","state":"provisional","conflicts":0,"value":{{"n":1}}}}"#
    );
    assert_eq!(page(&mut lines).await.lines().next(), Some(&*rope));

    let events = request("prefix=r").header("accept", "text/event-stream");
    let events =
        page(&mut events.header("last-event-id", first["cursor"].as_str().unwrap()).send().await.unwrap()).await;
    assert!(events.starts_with(&format!("event: change\ndata: {rope}\n\nevent: position\nid: ")), "{events}");
    for (query, status) in [("since=soon", 400), ("collection=nets", 404), ("since=000101010101010101000001", 410)] {
        assert_eq!(request(query).send().await.unwrap().status(), status, "{query}");
    }
}
