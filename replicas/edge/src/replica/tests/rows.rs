//! What an edge stores and reads, counted at its database.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use serde_json::json;
use skerry_model::engine::Write;
use skerry_model::request::VersionState;
use skerry_store::simulated::SimulatedLog;
use skerry_store::{Batch, Direction, Durability, Error, KeyRange, Limit, LogDb, OrderedStore, Row};

use super::core::Core;
use super::{Machine, enrolled, put};
use crate::keys;
use crate::limits::{INLINE_HISTORY_BYTES_MAX, KEPT_MS, TOMBSTONE_MS};
use crate::replica::Reader;
use crate::replica::outbox::EVERYTHING;

impl Machine {
    pub(super) fn rows(&self, range: &KeyRange) -> Vec<Row> {
        self.disk.log().scan(range, EVERYTHING, Direction::Forward).unwrap()
    }

    fn rows_with(&self, text: &str) -> usize {
        let has_text = |bytes: &Bytes| String::from_utf8_lossy(bytes).contains(text);
        self.rows(&KeyRange::all()).iter().filter(|(key, value)| has_text(key) || has_text(value)).count()
    }

    fn idle_for(&mut self, ms: u64) {
        self.clock.pass(ms);
        while self.replica().upkeep().unwrap() {}
        self.replica().commit().unwrap();
    }
}

/// Counts the rows that scans return.
struct CountingLog(SimulatedLog, AtomicUsize);

impl OrderedStore for CountingLog {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.0.get(key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        let rows = self.0.scan(range, limit, direction)?;
        self.1.fetch_add(rows.len(), Ordering::Relaxed);
        Ok(rows)
    }
}

impl LogDb for CountingLog {
    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), Error> {
        self.0.commit(batch, durability)
    }
}

#[test]
fn a_new_document_takes_two_rows_and_its_change_stays_as_it_was_written() {
    let mut core = Core::new(3);
    let mut edge = enrolled("shop", &mut core);
    (0..150).for_each(|number| edge.put(&format!("rope{number}"), json!({"of": "manila hemp"})));
    let written = edge.rows(&keys::change::ROWS.all());
    let check = |edge: &mut Machine, unsent, state| {
        edge.crash();
        assert_eq!((edge.replica().counts().unsent, edge.replica().counts().documents), (unsent, 150));
        edge.check("rope70", json!({"of": "manila hemp"}), state);
        assert_eq!(edge.rows(&keys::change::ROWS.all()), written);
        assert_eq!(edge.rows_with("manila hemp"), 300);
        assert!(edge.rows(&KeyRange::all()).len() < 330);
    };
    check(&mut edge, 150, VersionState::Provisional);
    edge.push(&mut core);
    check(&mut edge, 0, VersionState::Provisional);
    edge.pull(&mut core);
    check(&mut edge, 0, VersionState::Committed);
    edge.idle_for(KEPT_MS);
    assert_eq!((edge.rows_with("rope"), edge.replica().tally.kept_bytes), (150, 0));
    assert_eq!([edge.rows(&keys::pending::ROWS.all()), edge.rows(&keys::kept::ROWS.all())].concat(), []);
}

#[test]
fn a_scan_reads_no_deleted_documents() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    for key in ["a", "b", "c", "d"] {
        edge.put(key, json!({}));
    }
    edge.try_write("a", Write::Delete).unwrap();
    edge.sync(&mut core);
    edge.try_write("c", Write::Delete).unwrap();
    let log = Arc::new(CountingLog(edge.disk.log(), AtomicUsize::new(0)));
    let scan = super::Scan { prefix: String::new(), limit: 9, cursor: None, consistency: Default::default() };
    let page = Reader::new(log.clone(), edge.replica().shared.clone()).scan(&"items".parse().unwrap(), &scan).unwrap();
    assert_eq!((page.documents.len(), log.1.load(Ordering::Relaxed)), (2, 2));
}

#[test]
fn published_versions_are_in_order_whether_deleted_or_not() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    let all = ["a", "b", "c", "d", "e"];
    all.into_iter().for_each(|key| edge.put(key, json!({})));
    ["a", "d"].into_iter().for_each(|key| drop(edge.try_write(key, Write::Delete).unwrap()));
    edge.sync(&mut core);
    edge.put("b, unsent", json!({}));
    let places = all.map(|key| edge.place(key));
    for (first, most) in (0..=5_usize).flat_map(|first| (1..=6).map(move |most| (first, most))) {
        let after = first.checked_sub(1).map(|before| &places[before]);
        let found = edge.replica().published_versions((after, None), most, |_, _| true).unwrap();
        assert!(found.keys().eq(places[first..].iter().take(most)), "{first} {most}: {found:?}");
    }
}

#[test]
fn a_deleted_document_leaves_no_row_and_can_come_back() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    let long: String =
        (0..INLINE_HISTORY_BYTES_MAX).map(|at| blake3::hash(&at.to_le_bytes()).to_string()[..4].to_owned()).collect();
    for (key, text) in [("short rope", "hemp"), ("long rope", &long), ("net", "nylon")] {
        edge.put(key, json!({"text": text}));
        edge.sync(&mut core);
        core.write(key, &Write::Delete);
    }
    edge.sync(&mut core);
    edge.put("net", json!({"n": 1}));
    edge.idle_for(TOMBSTONE_MS - KEPT_MS);
    assert_eq!((edge.rows_with("short rope"), edge.rows_with("long rope")), (2, 4));
    edge.restart();
    edge.idle_for(2 * KEPT_MS);
    assert_eq!(edge.rows_with("rope"), 0);
    edge.check("net", json!({"n": 1}), VersionState::Provisional);

    core.write("long rope", &put(json!({"n": 2})));
    edge.push(&mut core);
    assert!(!edge.pull(&mut core).contains(&super::Installed::Diverged));
    edge.check("net", json!({"n": 1}), VersionState::Committed);
    edge.patch("long rope", json!({"more": 3}));
    edge.check("long rope", json!({"n": 2, "more": 3}), VersionState::Provisional);
    assert_eq!(edge.replica().counts().documents, 2);
}
