//! Applies writes across an upgrade, and compares all reads with a list of these writes. Also counts the rows that reads take.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use skerry_model::policy::Policy;
use skerry_model::{Epoch, Ordinal};
use skerry_store::simulated::Disk;
use skerry_store::{Batch, Keyspace, Row, StateDb};

use super::*;
use crate::shard::apply::{ShardView, apply};
use crate::shard::catalog::CatalogStep;
use crate::shard::format::Format;
use crate::shard::keys::horizon::Horizon;
use crate::shard::limits::{DOCUMENT_ROWS_FORGOTTEN, TOMBSTONES_STEP};
use crate::shard::record::{DocumentEffect, Documents, Effect, Record, SharedVersion, VersionEffect};

const COLLECTION: CollectionId = CollectionId::new(1);

type History = Vec<(VersionId, Option<View>)>;

struct TestShard {
    rows: Arc<dyn Keyspace>,
    catalog: Catalog,
    index: u64,
    ledger: BTreeMap<DocumentKey, History>,
    rows_read: AtomicUsize,
}

impl OrderedStore for TestShard {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, skerry_store::Error> {
        self.rows_read.fetch_add(1, Ordering::Relaxed);
        self.rows.get(key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, skerry_store::Error> {
        let found = self.rows.scan(range, limit, direction)?;
        self.rows_read.fetch_add(found.len(), Ordering::Relaxed);
        Ok(found)
    }
}

impl TestShard {
    fn new(format: Format) -> Self {
        let (rows, mut catalog) = (Disk::new(0).state().keyspace("0").unwrap(), Catalog::default());
        catalog.format = format;
        Self { rows, catalog, index: 0, ledger: BTreeMap::new(), rows_read: AtomicUsize::new(0) }
    }

    /// Returns the number of rows that the record puts and deletes.
    fn log(&mut self, effect: Effect) -> usize {
        self.index += 1;
        let command = Record::new(self.catalog.format, Scn::at_millis(self.index), effect).encode();
        let (header, intents) = Default::default();
        let shard = ShardView { header: &header, catalog: &self.catalog, intents: &intents, rows: &*self.rows };
        let batch = apply(shard, self.index, &Record::decode(&command).unwrap()).unwrap().batch;
        let rows = batch.len();
        self.rows.commit(batch).unwrap();
        rows
    }

    /// Logs one version for each length. The length 0 deletes the document.
    fn write(&mut self, number: usize, lengths: &[usize]) -> usize {
        let (key, index) = (numbered(number), self.index + 1);
        let mut stored = head(self, COLLECTION, &key).unwrap().map(|head| head.stored).unwrap_or_default();
        let history = self.ledger.entry(key.clone()).or_default();
        let (expected, mut versions) = (history.last().map(|(id, _)| *id), Vec::new());
        for (position, &length) in (0..).zip(lengths) {
            let view = (length > 0).then(|| View::from_canonical(Bytes::from(format!("{index:length$}{position}"))));
            let before = history.last().and_then(|(_, view)| view.as_ref());
            let made = body(before.map(|view| (view, stored)), view.as_ref());
            stored = made.1;
            versions.push(VersionEffect {
                origin: Origin::core(),
                time_ms: 0,
                body: made.0,
                stored,
                plugin: None,
                conflicts: 0,
                fallback: None,
                merge: None,
                shared: SharedVersion::default(),
                ancestry: Default::default(),
            });
            history.push((VersionId { scn: Scn::at_millis(index), ordinal: Ordinal { index, position } }, view));
        }
        let effect = DocumentEffect {
            collection: COLLECTION,
            key,
            epoch: Epoch::new(0),
            expected,
            automerge: None,
            versions,
            users: Vec::new(),
        };
        self.log(Effect::Documents(vec![Documents {
            catalog: self.catalog.version,
            documents: vec![effect],
            push: None,
            notes: Vec::new(),
        }]))
    }

    fn page(&self, range: &KeyRange, deleted: Deleted, limit: usize) -> Vec<(DocumentKey, Option<View>)> {
        let found = documents(self, range, deleted, limit).unwrap();
        found.iter().map(|stored| (stored.key.clone(), stored.newest(self).unwrap().view)).collect()
    }

    fn rows_read_by(&self, read: impl FnOnce()) -> usize {
        self.rows_read.store(0, Ordering::Relaxed);
        read();
        self.rows_read.load(Ordering::Relaxed)
    }
}

fn numbered(number: usize) -> DocumentKey {
    DocumentKey::new(format!("{number:06}")).unwrap()
}

fn end_of(index: u64) -> VersionId {
    VersionId::last_of(Scn::at_millis(index))
}

/// A shard with 400 documents, most of them deleted. The first third of its writes has the format before.
fn upgraded_shard() -> TestShard {
    let (mut shard, mut random) = (TestShard::new(Format::RESOLVERS), StdRng::seed_from_u64(1));
    for step in 0..1_200 {
        if step == 400 {
            shard.catalog.format = Format::LIGHT;
        }
        let lengths = [(); 3].map(|()| [0, 0, 0, 0, 200, 1_500, 3_000][random.random_range(0..7_usize)]);
        shard.write(random.random_range(0..400), &lengths[random.random_range(0..3_usize)..]);
    }
    shard
}

#[test]
fn every_version_reads_as_it_was_written() {
    let shard = upgraded_shard();
    for (key, history) in &shard.ledger {
        for (at, (id, view)) in history.iter().enumerate() {
            let found = version(&shard, COLLECTION, key, *id).unwrap();
            assert_eq!((&found.view, found.version.previous), (view, history[..at].last().map(|(id, _)| *id)));
            assert_eq!(version_at(&shard, COLLECTION, key, *id).unwrap(), Some(found));
            let listed = version_rows(&shard, COLLECTION, key, *id, Limit::rows(3)).unwrap();
            assert!(listed.iter().map(|(id, _)| id).eq(history[..=at].iter().rev().take(3).map(|(id, _)| id)));
        }
        let (id, view) = history.last().unwrap();
        assert_eq!(newest(&shard, COLLECTION, key).unwrap().unwrap().1.id, *id);
        assert_eq!(live(&shard, COLLECTION, key).unwrap().and_then(|found| found.view), *view);
    }
}

#[test]
fn scans_return_the_wanted_documents() {
    let shard = upgraded_shard();
    let recent = [200, 900, 1_150, 1_200].map(|index| (Deleted::After(end_of(index)), index));
    for (deleted, since) in recent.into_iter().chain([(Deleted::All, 0), (Deleted::None, u64::MAX)]) {
        for (first, limit) in [(0, 1), (0, 1_000), (17, 7), (30, 100), (390, 100)] {
            let all = shard.ledger.range(numbered(first)..).map(|(key, history)| (key, history.last().unwrap()));
            let wanted = all.filter(|(_, (id, view))| view.is_some() || id.ordinal.index > since);
            let wanted: Vec<_> = wanted.take(limit).map(|(key, (_, view))| (key.clone(), view.clone())).collect();
            let range = head::all().starting_at(head::key(COLLECTION, &numbered(first)));
            assert_eq!(shard.page(&range, deleted, limit), wanted, "{deleted:?}, {limit} from {first}");
        }
    }
}

#[test]
fn a_deleted_collection_leaves_only_feed_entries() {
    let mut shard = upgraded_shard();
    while shard.log(Effect::ForgetCollection(COLLECTION)) > 0 {}
    let count = |range| shard.scan(&range, Limit::rows(usize::MAX), Direction::Forward).unwrap().len();
    assert_eq!(count(KeyRange::all()), count(feed::all()));
}

#[test]
fn a_deleted_document_is_forgotten_however_long_its_history_is() {
    for (format, is_kept) in [(Format::RESOLVERS, true), (Format::LIGHT, false)] {
        let (mut shard, key) = (TestShard::new(format), numbered(0));
        shard.catalog = shard.catalog.after(&CatalogStep::CreateCollection {
            name: "notes".parse().unwrap(),
            policy: Policy::Lww,
            template: None,
            text: Vec::new(),
            settle: false,
            inbox: None,
            local: false,
        });
        shard.write(0, &[200; DOCUMENT_ROWS_FORGOTTEN + 1]);
        let mut changes = Batch::new();
        for (id, _) in &shard.ledger[&key] {
            changes.put(change::key(COLLECTION, &key, Epoch::new(0), *id), "change");
        }
        shard.rows.commit(changes).unwrap();
        shard.write(0, &[0]);
        let up_to = Scn::at_millis(shard.index);
        shard.log(Effect::Forget(Horizon { readable: up_to, deleted: up_to }));
        shard.log(Effect::ForgetFeed { up_to });
        assert_eq!(head(&shard, COLLECTION, &key).unwrap().is_some(), is_kept);
        assert_eq!(shard.last(&change::of_all_epochs(COLLECTION, &key)).unwrap().is_some(), is_kept);
    }
}

#[test]
fn a_small_document_is_written_to_two_rows_and_read_from_one() {
    let mut shard = TestShard::new(Format::LIGHT);
    assert_eq!(shard.write(0, &[200]), 2);
    for (number, exists) in [(0, true), (1, false)] {
        let get = || assert_eq!(live(&shard, COLLECTION, &numbered(number)).unwrap().is_some(), exists);
        assert_eq!(shard.rows_read_by(get), 1);
    }
}

#[test]
fn the_front_of_a_queue_is_found_without_reading_its_deleted_documents() {
    let rows_read = |format, done: usize| {
        let mut shard = TestShard::new(format);
        for number in 0..done + 20 {
            shard.write(number, if number < done { &[200, 0] } else { &[200] });
        }
        let moment = end_of(shard.index);
        shard.write(done, &[0]);
        [(Deleted::None, done + 1), (Deleted::After(moment), done)].map(|(deleted, front)| {
            shard.rows_read_by(|| assert_eq!(shard.page(&head::all(), deleted, 10)[0].0, numbered(front)))
        })
    };
    for done in [100, 5_000] {
        // The read of the past also takes the feed entry, the tombstone and the version of the last delete.
        assert_eq!(rows_read(Format::LIGHT, done), [10, 10 + TOMBSTONES_STEP + 3]);
    }
    assert!(rows_read(Format::RESOLVERS, 1_000).iter().all(|rows| *rows > 1_000));
}
