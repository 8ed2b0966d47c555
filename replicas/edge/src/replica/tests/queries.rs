//! Queries and indexes. The expected answers come from reads of single documents, filtered and sorted by hand.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skerry_model::CollectionId;
use skerry_model::document::View;
use skerry_model::engine::Write;
use skerry_model::index::IndexDefinition;
use skerry_model::policy::Policy;
use skerry_query::testing::MemoryCollection;
use skerry_query::{Execution, Find, FoundPage, IndexState, Query};
use skerry_store::KeyRange;

use super::core::Core;
use super::feed::Mirror;
use super::random::Walk;
use super::{Machine, at, enrolled, put};
use crate::limits::INDEX_STEP_ROWS;
use crate::replica::QueryStep;

const KEYS: [&str; 8] = ["a0", "a1", "a2", "a3", "b0", "b1", "b2", "b3"];

impl Core {
    /// Replaces the indexes of `items`. Each is given by its fields, with commas between them.
    pub(crate) fn set_indexes(&mut self, indexes: &[&str]) {
        let items = self.catalog.collections.iter_mut().find(|found| found.name.as_str() == "items").unwrap();
        let define = |(at, fields): (usize, &&str)| IndexDefinition {
            name: format!("index-{at}").parse().unwrap(),
            fields: fields.split(',').map(str::to_owned).collect(),
        };
        items.indexes = indexes.iter().enumerate().map(define).collect();
        self.catalog.version = self.catalog.version.next();
    }
}

fn query(find: &Find) -> Query {
    Query::new(&at("any").collection, find).unwrap()
}

impl Machine {
    fn page(&mut self, find: &Find) -> FoundPage {
        self.replica().reader().query(&query(find)).unwrap().into_page().unwrap()
    }

    /// The keys on all pages.
    fn find(&mut self, mut find: Find) -> Vec<String> {
        let mut keys = Vec::new();
        loop {
            let FoundPage { documents, cursor, .. } = self.page(&find);
            keys.extend(documents.iter().map(|found| found.key.to_string()));
            if cursor.is_none() {
                return keys;
            }
            find.cursor = cursor;
        }
    }

    fn uses_index(&mut self, find: Find) -> bool {
        self.replica().reader().query(&query(&find.explain())).unwrap().into_explanation().unwrap().index.is_some()
    }

    fn index_entries(&self) -> usize {
        self.rows(&KeyRange::prefix(vec![0x51])).len()
    }

    fn upkeep_once(&mut self) {
        self.replica().upkeep().unwrap();
        self.replica().commit().unwrap();
    }

    fn check_queries(&mut self, documents: &BTreeMap<&str, Value>, seed: u64) {
        let has =
            |field: &Value, wanted: &Value| field == wanted || field.as_array().is_some_and(|all| all.contains(wanted));
        for (field, wanted) in [("shop", json!(0)), ("shop", json!(1)), ("tags", json!(2))] {
            let mut expected: Vec<_> =
                documents.keys().copied().filter(|key| has(&documents[key][field], &wanted)).collect();
            let find = Find::matching(json!({ field: wanted })).limit(2);
            assert_eq!(self.find(find.clone()), expected, "seed {seed}");
            expected.sort_by_key(|key| std::cmp::Reverse((documents[key]["n"].as_u64(), *key)));
            assert_eq!(self.find(find.sort(["-n"])), expected, "seed {seed}");
        }
    }
}

fn random_step(walk: &mut Walk, edge: &mut Machine, core: &mut Core, backup: &mut Option<Core>, round: u8) {
    let (key, n) = (KEYS[walk.below(KEYS.len())], walk.below(4));
    core.now_ms += 10;
    edge.clock.set(core.now_ms);
    edge.hello(core);
    // Writes outside the subscription, and deletes of absent documents, are refused.
    match walk.below(24) {
        0..=3 => drop(edge.try_write(key, put(json!({"shop": walk.below(2), "n": n, "tags": [n, walk.below(4)]})))),
        4 | 5 => drop(edge.try_write(key, Write::Patch(json!({"n": n})))),
        6 => drop(edge.try_write(key, Write::Patch(json!({"shop": [0, n]})))),
        7 => drop(edge.try_write(key, Write::Delete)),
        8 => core.write(key, &Write::Patch(json!({"shop": n % 2, "round": round}))),
        9..=11 => drop(edge.push(core)),
        12..=15 => drop(edge.pull_once(core)),
        16 => edge.crash(),
        17 => core.refuses = [Some("a"), None, None, None][n],
        18 => edge.subscribe(&[["items/a", "items/b", "items", "items"][n]]),
        19 => core.set_indexes(&["shop,-n", "tags[]", "shop"][n..]),
        20 if n == 0 => match backup.take() {
            Some(mut restored) => {
                restored.now_ms = core.now_ms;
                *core = restored;
            }
            None => *backup = Some(core.restored(round, walk.below(2) == 0)),
        },
        _ => edge.upkeep_once(),
    }
}

#[test]
fn queries_and_feeds_agree_with_reads_after_each_step_of_three_writers() {
    for seed in 0..10 {
        let (mut walk, mut core, mut backup) = (Walk(seed), Core::new(2), None);
        core.copy_step = 2;
        core.set_indexes(&["shop,-n", "tags[]"]);
        let mut edges = ["a", "b", "c"].map(|name| (enrolled(name, &mut core), Mirror::new()));
        edges.iter_mut().for_each(|(edge, _)| edge.settle_down());
        for round in 10..160 {
            let (edge, mirror) = &mut edges[walk.below(3)];
            random_step(&mut walk, edge, &mut core, &mut backup, round);
            let read = |key| Some((key, Value::Object(edge.read(key).ok()?.view.object().unwrap())));
            let documents = KEYS.into_iter().filter_map(read).collect();
            edge.check_queries(&documents, seed);
            if walk.below(2) == 0 {
                mirror.check(edge);
            }
        }
        core.set_indexes(&["shop,-n"]);
        for at in [0, 1, 2, 0, 1, 2] {
            let (edge, _) = &mut edges[at];
            edge.subscribe(&["items"]);
            edge.hello(&mut core);
            edge.pull(&mut core);
            edge.sync(&mut core);
            edge.settle_down();
        }
        let documents: BTreeMap<_, _> = KEYS.into_iter().filter_map(|key| Some((key, core.view(key)?))).collect();
        for (edge, mirror) in &mut edges {
            edge.check_queries(&documents, seed);
            assert!(edge.uses_index(Find::matching(json!({"shop": 0}))));
            assert_eq!(edge.index_entries(), documents.len(), "seed {seed}");
            mirror.check(edge);
        }
    }
}

/// More documents than one step of a backfill, a query or a feed reads. Their keys have four digits.
pub(super) fn with_many() -> (Core, Machine) {
    let mut core = Core::new(1);
    (0..INDEX_STEP_ROWS + 200).for_each(|n| core.write(&format!("{n:04}"), &put(json!({"n": n}))));
    let edge = enrolled("shop", &mut core);
    (core, edge)
}

#[test]
fn a_backfill_and_a_drop_go_on_beside_writes_and_after_crashes() {
    let (mut core, mut edge) = with_many();
    core.set_indexes(&["n"]);
    edge.pull(&mut core);
    // This write shares its commit with the step that reaches the document.
    edge.replica().write(&at("0003"), &put(json!({"n": -1})).into()).unwrap();
    edge.upkeep_once();
    edge.crash();
    let status = edge.replica().reader().indexes(&at("any").collection).unwrap().indexes.remove(0);
    assert_eq!((status.state, status.indexed), (IndexState::Building, Some(INDEX_STEP_ROWS as u64)));
    ["0999", "1000"].into_iter().for_each(|key| edge.put(key, json!({"n": -1})));
    let find = Find::matching(json!({"n": -1}));
    for is_ready in [false, true] {
        assert_eq!(edge.uses_index(find.clone()), is_ready);
        assert_eq!(edge.find(find.clone()), ["0003", "0999", "1000"]);
        edge.settle_down();
    }
    assert_eq!(edge.index_entries(), INDEX_STEP_ROWS + 200);

    core.set_indexes(&[]);
    edge.pull(&mut core);
    edge.upkeep_once();
    edge.crash();
    assert_eq!((edge.uses_index(find), edge.index_entries()), (false, 200));
    edge.settle_down();
    assert_eq!((edge.index_entries(), edge.rows(&crate::keys::index::ROWS.all()).len()), (0, 0));
}

#[test]
fn a_query_sees_no_commit_after_its_first_step() {
    let (_, mut edge) = with_many();
    let mut step = edge.replica().reader().begin_query(&query(&Find::matching(json!({"n": -1})))).unwrap();
    assert!(matches!(step, QueryStep::Running(_)));
    ["0", "9"].into_iter().for_each(|key| edge.put(key, json!({"n": -1})));
    while let QueryStep::Running(running) = step {
        step = running.step().unwrap();
    }
    let QueryStep::Done(answer) = step else { unreachable!() };
    assert_eq!(answer.into_page().unwrap().documents, []);
}

#[test]
fn an_answer_is_complete_once_its_documents_are_copied() {
    let mut core = Core::new(2);
    let mut edge = Machine::new("shop");
    let complete = |edge: &mut Machine| ["a1", "b", ""].map(|prefix| edge.page(&Find::all().prefix(prefix)).complete);
    edge.subscribe(&["items/a"]);
    edge.hello(&mut core);
    assert_eq!(complete(&mut edge), [false; 3]);
    edge.pull(&mut core);
    edge.subscribe(&["items"]);
    edge.crash();
    assert_eq!(complete(&mut edge), [true, false, false]);
    edge.pull(&mut core);
    assert_eq!(complete(&mut edge), [true; 3]);
    edge.subscribe(&["items/b"]);
    assert_eq!(complete(&mut edge), [false, true, false]);
    edge.hello(&mut core.restored(7, false));
    assert_eq!(complete(&mut edge), [false; 3]);
}

#[test]
fn indexes_follow_their_collection_to_another_id() {
    let mut core = Core::new(1);
    core.set_collection(2, "ledger", Policy::Lww, None);
    core.set_indexes(&["n"]);
    let mut edge = enrolled("shop", &mut core);
    edge.put("rope", json!({"n": 1}));
    edge.write_in("ledger", "bill", json!({"n": 1}));
    edge.settle_down();
    let mut linked = core.linked();
    linked.catalog.collections.iter_mut().for_each(|swapped| swapped.id = CollectionId::new(3 - swapped.id.get()));
    edge.hello(&mut linked);
    let find = Find::matching(json!({"n": 1}));
    assert_eq!(edge.find(find.clone()), ["rope"]);
    edge.settle_down();
    assert_eq!(edge.find(find.clone()), ["rope"]);
    assert_eq!((edge.uses_index(find), edge.index_entries()), (true, 1));
}

#[test]
fn a_catalog_that_an_earlier_release_stored_gets_its_indexes() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    edge.put("rope", json!({"n": 1}));
    let version = core.catalog.version;
    core.set_indexes(&["n"]);
    core.catalog.version = version;
    edge.hello(&mut core);
    edge.settle_down();
    assert_eq!(edge.index_entries(), 1);
}

#[test]
fn a_cursor_of_the_core_continues_unless_it_has_a_moment() {
    let mut edge = enrolled("shop", &mut Core::new(1));
    let mut at_core = MemoryCollection::new(Vec::new(), 1);
    for key in ["net", "rope"] {
        edge.put(key, json!({"n": 1}));
        at_core.set(&at(key).key, Some(&View::of(json!({"n": 1}).as_object().unwrap()).unwrap()));
    }
    let [present, past] = [None, Some("moment")].map(|moment| {
        let mut execution = Execution::new(&query(&Find::all().limit(1)), &[], 1);
        while !execution.step(&mut at_core).unwrap() {}
        Find::all().after(execution.finish(true, moment).into_page().unwrap().cursor.unwrap())
    });
    assert_eq!(edge.find(present), ["rope"]);
    let error = edge.replica().reader().query(&query(&past)).unwrap_err().to_string();
    assert!(error.contains("at a core node"), "{error}");
}
