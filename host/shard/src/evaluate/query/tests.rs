//! Compares queries with a ledger of the writes. The shard applies more writes before the reads of a query.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use skerry_model::document::View;
use skerry_model::index::IndexDefinition;
use skerry_model::policy::Policy;
use skerry_model::{CollectionId, CollectionName, Epoch, Nonce, Origin, Scn, ShardId, Timeline, VersionId};
use skerry_query::{Find, Grouping, Groups};
use skerry_store::simulated::Disk;
use skerry_store::{Batch, Direction, KeyRange, Keyspace, Limit, OrderedStore, Row, StateDb};

use super::*;
use crate::shard::apply::{ShardView, apply};
use crate::shard::catalog::indexes::IndexStep;
use crate::shard::catalog::{Catalog, CatalogStep};
use crate::shard::format::Format;
use crate::shard::indexes::unfinished;
use crate::shard::intents::Intents;
use crate::shard::keys::header::Header;
use crate::shard::keys::horizon::Horizon;
use crate::shard::keys::{feed, index};
use crate::shard::limits::{BACKFILL_STEP_DOCUMENTS, FEED_STEP, INDEX_ROWS_DROPPED, VIEW_WHOLE_BYTES};
use crate::shard::record::{DocumentEffect, Documents, Effect, Record, SharedVersion, VersionEffect};
use crate::shard::transaction::{Attempt, IntentId, Part, ShardChange};

const COLLECTION: CollectionId = CollectionId::new(1);
const TOTALS: u64 = 20;

/// The total of each order, by its number.
type Ledger = BTreeMap<usize, u64>;

struct TestShard {
    rows: Arc<dyn Keyspace>,
    catalog: Catalog,
    intents: Intents,
    index: u64,
    ledger: Ledger,
    random: StdRng,
    /// Random writes go to the orders below this number.
    orders: usize,
    before_read: fn(&mut Self),
    rows_read: usize,
}

struct BusyShard(Mutex<TestShard>);

impl OrderedStore for BusyShard {
    fn freeze(&self, _: &[KeyRange]) -> Option<Box<dyn OrderedStore>> {
        let shard = &mut *self.0.lock();
        (0..10).for_each(|_| (shard.before_read)(shard));
        Some(shard.rows.snapshot())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, skerry_store::Error> {
        let shard = &mut *self.0.lock();
        (shard.before_read)(shard);
        shard.rows_read += 1;
        shard.rows.get(key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, skerry_store::Error> {
        let shard = &mut *self.0.lock();
        (shard.before_read)(shard);
        shard.rows.scan(range, limit, direction).inspect(|found| shard.rows_read += found.len())
    }
}

fn name() -> CollectionName {
    "orders".parse().unwrap()
}

impl TestShard {
    /// The index on the totals is declared, but not built.
    fn new(orders: usize) -> Self {
        let mut shard = Self {
            rows: Disk::new(0).state().keyspace("0").unwrap(),
            catalog: Catalog::default(),
            intents: Intents::default(),
            index: 0,
            ledger: Ledger::new(),
            random: StdRng::seed_from_u64(1),
            orders,
            before_read: |_| {},
            rows_read: 0,
        };
        let (policy, text) = (Policy::Strict, Vec::new());
        shard.step(CatalogStep::CreateCollection {
            name: name(),
            policy,
            template: None,
            text,
            settle: false,
            inbox: None,
            local: false,
        });
        shard.step(CatalogStep::RaiseFormat(Format::QUERIES));
        (0..orders).for_each(|order| _ = shard.write(order, &[Some(order as u64 % TOTALS)]));
        let definition = IndexDefinition { name: "by-total".parse().unwrap(), fields: vec!["total".to_owned()] };
        shard.step(CatalogStep::Index { name: name(), step: IndexStep::Create(definition) });
        shard
    }

    fn indexed(orders: usize) -> Self {
        let mut shard = Self::new(orders);
        while shard.advance() {}
        shard
    }

    fn share(self) -> Arc<BusyShard> {
        Arc::new(BusyShard(Mutex::new(self)))
    }

    fn scn(&self) -> Scn {
        Scn::at_millis(self.index)
    }

    /// Returns the number of rows that the record puts and deletes.
    fn log(&mut self, effect: Effect) -> usize {
        self.index += 1;
        let header = Header::default();
        let shard = ShardView { header: &header, catalog: &self.catalog, intents: &self.intents, rows: &*self.rows };
        let applied = apply(shard, self.index, &Record::new(self.catalog.format, self.scn(), effect)).unwrap();
        let kind = index::entry_key(IndexId::default(), &[])[0];
        for (key, value) in applied.batch.rows().filter(|(key, _)| key[0] == kind) {
            assert_ne!(self.rows.get(key).unwrap().as_ref(), value, "the store relies on exact changes of entries");
        }
        applied.catalog.into_iter().for_each(|catalog| self.catalog = catalog);
        applied.new_intents.into_iter().for_each(|(id, standing)| self.intents.add(id, standing));
        applied.ended_intents.into_iter().for_each(|id| self.intents.remove(id));
        let rows = applied.batch.len();
        self.rows.commit(applied.batch).unwrap();
        rows
    }

    fn step(&mut self, step: CatalogStep) {
        self.log(Effect::Catalog { version: self.catalog.version.next(), step });
    }

    fn advance(&mut self) -> bool {
        let next = unfinished(&*self.rows).unwrap().pop();
        next.map(|(collection, id)| self.log(Effect::AdvanceIndex(collection, id))).is_some()
    }

    /// One version for each total. Every seventh order is stored as splices. The highest total overflows, and so is a text.
    fn change(&self, order: usize, totals: &[Option<u64>]) -> Documents {
        let key = DocumentKey::new(format!("{order:06}")).unwrap();
        let (head, newest) = read::newest(&*self.rows, COLLECTION, &key).unwrap().unzip();
        let mut before = newest.and_then(|newest| newest.view).zip(head.map(|head| head.stored));
        let note = "x".repeat(if order.is_multiple_of(7) { VIEW_WHOLE_BYTES } else { 0 });
        let version = |total: &Option<u64>| {
            let total = total.map(|total| if total == TOTALS { json!("x".repeat(9_000)) } else { json!(total) });
            let view =
                total.map(|total| View::of(json!({ "note": note, "total": total }).as_object().unwrap()).unwrap());
            let (body, stored) = read::body(before.as_ref().map(|(view, stored)| (view, *stored)), view.as_ref());
            before = view.map(|view| (view, stored));
            let (origin, shared) = (Origin::core(), SharedVersion::default());
            VersionEffect {
                origin,
                time_ms: 0,
                body,
                stored,
                plugin: None,
                conflicts: 0,
                fallback: None,
                merge: None,
                shared,
                ancestry: Default::default(),
            }
        };
        let (expected, versions) = (head.map(|head| head.version), totals.iter().map(version).collect());
        let effect = DocumentEffect {
            collection: COLLECTION,
            key,
            epoch: Epoch::new(0),
            expected,
            automerge: None,
            versions,
            users: Vec::new(),
        };
        Documents { catalog: self.catalog.version, documents: vec![effect], push: None, notes: Vec::new() }
    }

    fn write(&mut self, order: usize, totals: &[Option<u64>]) -> usize {
        self.ledger.remove(&order);
        self.ledger.extend(totals.last().unwrap().map(|total| (order, total)));
        self.log(Effect::Documents(vec![self.change(order, totals)]))
    }

    fn write_any(&mut self) {
        let (order, versions) = (self.random.random_range(0..self.orders), self.random.random_range(1..3));
        let total = |_| self.random.random_range(0..=TOTALS + 5).checked_sub(5);
        let totals: Vec<_> = (0..versions).map(total).collect();
        self.write(order, &totals);
    }

    fn count(&self, range: &KeyRange) -> usize {
        self.rows.scan(range, Limit::rows(usize::MAX), Direction::Forward).unwrap().len()
    }
}

impl BusyShard {
    fn now(&self) -> (Scn, Ledger) {
        let shard = self.0.lock();
        (shard.scn(), shard.ledger.clone())
    }

    /// Also returns whether the index was used.
    fn run(self: &Arc<Self>, find: &Find, scn: Scn) -> Result<(Answer, bool), Problem> {
        self.run_query(Query::new(&name(), find)?, scn)
    }

    fn run_query(self: &Arc<Self>, query: Query, scn: Scn) -> Result<(Answer, bool), Problem> {
        let (catalog, rows) = (self.0.lock().catalog.clone(), Arc::<Self>::clone(self));
        let moment = ShardMoment::new(Timeline::from_bytes([0; 16]), COLLECTION, scn, &self.0.lock().intents, rows);
        let mut reader = QueryReader::new(query, catalog.indexes(COLLECTION), vec![moment])?;
        while !reader.step()? {}
        let is_indexed = reader.used_index().is_some();
        Ok((reader.finish(None), is_indexed))
    }

    /// Checks the first page in an order. Returns whether the index was used.
    #[track_caller]
    fn check(self: &Arc<Self>, sort: &str, limit: u32, (scn, ledger): &(Scn, Ledger)) -> bool {
        let mut expected: Vec<_> = ledger.clone().into_iter().collect();
        expected.sort_by_key(|(_, total)| sort.ends_with("total").then_some(*total));
        if sort.starts_with('-') {
            expected.reverse();
        }
        expected.truncate(limit as usize);
        let (answer, is_indexed) = self.run(&Find::all().sort([sort]).limit(limit), *scn).unwrap();
        let total = |found: &Found| found.view.object().unwrap()["total"].as_u64().unwrap_or(TOTALS);
        let found = answer.into_page().unwrap().documents.into_iter();
        let found: Vec<(usize, u64)> =
            found.map(|found| (found.key.as_str().parse().unwrap(), total(&found))).collect();
        assert_eq!(found, expected, "{sort}");
        is_indexed
    }
}

#[test]
fn a_query_shows_one_moment_while_documents_move() {
    let shard = TestShard { before_read: TestShard::write_any, ..TestShard::indexed(40) }.share();
    for limit in [1, 3, 10, 50].repeat(3) {
        for sort in ["total", "-total", "$key", "-$key"] {
            assert_eq!(shard.check(sort, limit, &shard.now()), sort.ends_with("total"));
        }
        let (scn, ledger) = shard.now();
        let (answer, _) = shard.run(&Find::matching(json!({ "total": { "$lt": 15 } })).count(), scn).unwrap();
        assert_eq!(answer.into_count().unwrap().count, ledger.values().filter(|total| **total < 15).count() as u64);
    }
}

/// Orders are also created and deleted. With `$exists`, the entries are not enough.
#[test]
fn a_sum_has_each_document_of_its_moment_once() {
    let shard = TestShard { before_read: TestShard::write_any, orders: 200, ..TestShard::indexed(40) }.share();
    for filter in [json!({}), json!({ "total": { "$gte": 0, "$exists": true } })].iter().cycle().take(20) {
        let (scn, ledger) = shard.now();
        let find = Find::matching(filter.clone()).group(Grouping::default().sum("sum", "total"));
        let (answer, is_indexed) = shard.run_query(Query::grouped(&name(), &find).unwrap(), scn).unwrap();
        let expected: u64 = ledger.values().filter(|total| **total < TOTALS).sum();
        assert_eq!(Groups::of(&answer.into_page().unwrap()).unwrap().groups[0]["sum"], expected);
        assert!(is_indexed);
    }
}

#[test]
fn a_backfill_beside_writes_is_used_once_it_is_complete_and_also_serves_the_past() {
    let shard = TestShard::new(2 * BACKFILL_STEP_DOCUMENTS + 200).share();
    let first = shard.now();
    for _ in 0..3 {
        assert!(!shard.check("total", 10, &shard.now()));
        (0..FEED_STEP / 3).for_each(|_| shard.0.lock().write_any());
        assert!(shard.0.lock().advance());
    }
    assert!(shard.check("total", 500, &shard.now()) && shard.check("-total", 500, &shard.now()));
    assert!(shard.check("total", 100, &first));
    let shard = shard.0.lock();
    assert_eq!(shard.count(&index::all_entries()), shard.ledger.len());
    let (_, stored) = index::states(&*shard.rows, COLLECTION).unwrap().pop_first().unwrap();
    assert_eq!(stored.overflow, shard.ledger.values().filter(|total| **total == TOTALS).count() as u64);
}

/// The intent is older than the backfill, and its commit is older than the query's moment.
#[test]
fn an_intent_that_settles_during_a_query_is_seen_only_by_the_next_one() {
    for (sort, total) in [("total", Some(9)), ("total", None), ("$key", Some(9)), ("$key", None)] {
        let mut shard = TestShard::new(5);
        let attempt =
            Attempt { id: Nonce::from_bytes([1; 16]), coordinator: ShardId::new(1), deadline: Scn::at_millis(99) };
        let part = Part { writes: shard.change(1, &[total]), reads: Vec::new() };
        shard.log(Effect::Changes(vec![ShardChange::Prepare(attempt, part)]));
        shard.advance();
        shard.before_read = |shard| {
            let standing: Option<IntentId> = shard.intents.standing().keys().next().copied();
            let settle = standing.map(|intents| ShardChange::Settle { intents, commit: shard.scn() });
            shard.log(Effect::Changes(settle.into_iter().collect()));
        };
        let shard = shard.share();
        shard.check(sort, 10, &shard.now());
        let (scn, mut ledger) = shard.now();
        ledger.remove(&1);
        ledger.extend(total.map(|total| (1, total)));
        shard.check(sort, 10, &(scn, ledger));
    }
}

#[test]
fn a_moment_before_too_many_changes_is_answered_by_a_scan() {
    let (shard, mut batch) = (TestShard::indexed(5).share(), Batch::new());
    let first = shard.now();
    let of_others = feed::encode(&feed::Entry {
        collection: CollectionId::new(9),
        key: "other".parse().unwrap(),
        epoch: Epoch::new(0),
        previous: None,
        replaced: 0,
        replaced_changes: 0,
        received: None,
        tie: None,
    });
    for scn in (first.0.bits() + 1..).take(EXAMINED_ROWS_MAX + FEED_STEP) {
        batch.put(feed::key(VersionId::last_of(Scn::from_bits(scn))), of_others.clone());
    }
    shard.0.lock().rows.commit(batch).unwrap();
    (0..10).for_each(|_| shard.0.lock().write_any());
    assert!(!shard.check("total", 10, &first));
}

#[test]
fn a_moment_whose_versions_are_deleted_is_refused() {
    let mut shard = TestShard::indexed(5);
    let scn = shard.scn();
    shard.write(1, &[Some(9)]);
    shard.log(Effect::Forget(Horizon { readable: shard.scn(), deleted: shard.scn() }));
    assert_eq!(shard.share().run(&Find::all().sort(["total"]), scn).unwrap_err().kind, ProblemKind::PastHorizon);
}

#[test]
fn a_dropped_index_and_a_deleted_collection_leave_no_index_rows() {
    let dropped = CatalogStep::Index { name: name(), step: IndexStep::Drop("by-total".parse().unwrap()) };
    for step in [dropped, CatalogStep::DeleteCollection { name: name() }] {
        let mut shard = TestShard::indexed(INDEX_ROWS_DROPPED + 1);
        shard.step(step);
        for left in [1, 0] {
            assert!(shard.advance());
            assert_eq!([shard.count(&index::all_entries()), shard.count(&index::all_states())], [left; 2]);
        }
    }
}

#[test]
fn the_cost_of_a_page_does_not_grow_with_the_collection() {
    let rows_read = |orders| {
        let shard = TestShard::indexed(orders).share();
        shard.check("total", 5, &shard.now());
        shard.0.lock().rows_read
    };
    assert_eq!(rows_read(150), rows_read(1_500));
}

#[test]
fn a_write_touches_only_the_entries_that_change() {
    let mut shard = TestShard::indexed(5);
    assert_eq!([shard.write(1, &[Some(1)]), shard.write(1, &[Some(2)]), shard.write(6, &[Some(2)])], [3, 3 + 2, 2 + 1]);
}
