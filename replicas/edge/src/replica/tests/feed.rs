//! The change feed. `queries.rs` also follows it through random steps.

use std::collections::BTreeMap;

use serde_json::json;
use skerry_model::Timeline;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{ETag, VersionState};

use super::core::Core;
use super::queries::with_many;
use super::{Machine, answer, enrolled, put};
use crate::keys;
use crate::limits::CHANGE_LOG_BYTES_MAX;
use crate::replica::{Answer, FeedDocument, FeedPage, FeedRequest, Since};

/// A reader that keeps its own copy of `items`.
pub(super) struct Mirror {
    request: FeedRequest,
    timeline: Option<Timeline>,
    documents: BTreeMap<String, (ETag, VersionState)>,
}

impl Mirror {
    pub(super) fn new() -> Self {
        let request = FeedRequest { collection: "items".parse().ok(), prefix: String::new(), since: Since::Start };
        Self { request, timeline: None, documents: BTreeMap::new() }
    }

    fn page(&mut self, edge: &mut Machine) -> Answer<FeedPage> {
        edge.replica().begin_change_log();
        edge.replica().commit().unwrap();
        let page = answer(edge.replica().reader().feed(&self.request))?;
        self.request.since = Since::Cursor(page.cursor.clone());
        for (at, document) in &page.changes {
            match document {
                FeedDocument::Present(read) => {
                    self.documents.insert(at.key.to_string(), (read.stamp.etag.clone(), read.stamp.state))
                }
                _ => self.documents.remove(at.key.as_str()),
            };
        }
        Ok(page)
    }

    fn lines(&mut self, edge: &mut Machine) -> Vec<String> {
        let changes = self.page(edge).unwrap().changes.into_iter();
        let lines = changes.map(|(at, document)| match document {
            FeedDocument::Present(read) => format!("{} {} {:?}", at.key, read.view, read.stamp.state),
            absent => format!("{} {absent:?}", at.key),
        });
        lines.collect()
    }

    /// Catches up, and compares the copy with the edge. Exactly a restore of the core makes the reader begin again.
    pub(super) fn check(&mut self, edge: &mut Machine) {
        let timeline = edge.replica().identity.home.unwrap().timeline;
        if self.timeline.is_some_and(|before| before != timeline) {
            assert_eq!(self.page(edge).unwrap_err().kind, ProblemKind::CursorGone);
            *self = Self::new();
        }
        self.timeline = Some(timeline);
        assert!((0..10).any(|_| self.page(edge).unwrap().caught_up));
        let shown = edge.keys(1_000).into_iter().map(|key| {
            let stamp = edge.read(&key).unwrap().stamp;
            (key, (stamp.etag, stamp.state))
        });
        assert_eq!(self.documents, shown.collect());
    }
}

#[test]
fn the_feed_tells_what_becomes_of_each_document() {
    let (mut core, mut mirror) = (Core::new(1), Mirror::new());
    let edge = &mut enrolled("shop", &mut core);
    edge.put("rope", json!({}));
    assert_eq!(edge.rows(&keys::change_log::ROWS.all()), []);
    assert_eq!(mirror.lines(edge), ["rope {} Provisional"]);
    core.refuses = Some("bad");
    core.write("net", &put(json!({})));
    edge.put("bad", json!({"n": 1}));
    edge.put("bad", json!({"n": 2}));
    assert_eq!(mirror.lines(edge), [r#"bad {"n":2} Provisional"#]);
    edge.sync(&mut core);
    edge.crash();
    assert_eq!(mirror.lines(edge), ["bad Deleted(Committed)", "net {} Committed", "rope {} Committed"]);
    edge.try_write("net", Write::Delete).unwrap();
    assert_eq!(mirror.lines(edge), ["net Deleted(Provisional)"]);
    edge.put("oar", json!({}));
    edge.sync(&mut core);
    edge.subscribe(&["items/n", "items/o"]);
    edge.settle_down();
    assert_eq!(mirror.lines(edge), ["oar {} Committed", "net Deleted(Committed)", "rope Unsubscribed"]);
    core.delete_collection("items");
    edge.sync(&mut core);
    assert!(!mirror.page(edge).unwrap().caught_up);
    edge.settle_down();
    assert_eq!(mirror.lines(edge), ["oar CollectionDeleted"]);
    assert!(mirror.page(edge).unwrap().caught_up);
}

#[test]
fn pages_lose_nothing_of_a_copy_or_of_a_large_commit() {
    let ((mut core, mut edge), mut mirror) = (with_many(), Mirror::new());
    assert!(!mirror.page(&mut edge).unwrap().caught_up);
    edge.try_write("0001", Write::Delete).unwrap();
    edge.put("0", json!({}));
    mirror.check(&mut edge);
    core.set_collection(3, "items", Policy::Lww, None);
    edge.hello(&mut core);
    edge.put("0002", json!({"is": "new"}));
    edge.settle_down();
    mirror.check(&mut edge);
    assert_eq!(mirror.documents.len(), 1);
}

#[test]
fn an_older_copy_of_the_folder_refuses_later_cursors() {
    let (mut edge, mut mirror) = (enrolled("shop", &mut Core::new(1)), Mirror::new());
    mirror.check(&mut edge);
    let backup = edge.disk.copy();
    edge.put("rope", json!({"n": 1}));
    mirror.check(&mut edge);
    edge.disk = backup;
    edge.start();
    for n in 2..5 {
        assert_eq!(mirror.page(&mut edge).unwrap_err().kind, ProblemKind::CursorGone);
        edge.put("rope", json!({"n": n}));
    }
}

#[test]
fn the_log_keeps_its_size_and_refuses_a_reader_that_fell_behind() {
    let mut edge = enrolled("shop", &mut Core::new(1));
    let [mut slow, mut quick] = [Mirror::new(), Mirror::new()];
    slow.check(&mut edge);
    let changed = vec![edge.place(&"k".repeat(500)); 500];
    for _ in 0..CHANGE_LOG_BYTES_MAX * 5 / 4 / (500 * 500) {
        edge.replica().log_changes(&changed, false).unwrap();
        quick.check(&mut edge);
    }
    let bytes: usize = edge.rows(&keys::change_log::ROWS.all()).iter().map(|(_, row)| row.len()).sum();
    assert!((bytes as u64) < CHANGE_LOG_BYTES_MAX * 11 / 10, "{bytes}");
    assert_eq!(slow.page(&mut edge).unwrap_err().kind, ProblemKind::CursorGone);
}
