//! The rows that queries examine, the limits, and the live queries that a change wakes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use serde_json::{Value, json};
use skerry_model::DocumentKey;
use skerry_model::document::View;
use skerry_model::policy::ConflictCount;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{ETag, VersionState};

use super::{collection, key, page, query, view};
use crate::limits::EXAMINED_ROWS_MAX;
use crate::testing::MemoryCollection;
use crate::{
    Candidate, Candidates, Execution, Find, Found, GroupedFind, KeyRange, Query, Registry, RowDecoder, Scanned, Source,
    StoredDocument,
};

fn orders(count: usize) -> impl Iterator<Item = Value> {
    (0..count).map(|n| json!({"shop": n % 2, "total": n, "name": format!("n{n}"), "lines": [{"sku": n / 2}]}))
}

#[test]
fn a_fitting_plan_reads_little_more_than_each_page() {
    #[track_caller]
    fn check(indexes: &[&str], filter: Value, sort: &[&str], rows_max: usize) {
        let (mut indexed, mut plain) = (collection(indexes, orders(3_000)), collection(&[], orders(3_000)));
        let mut find = Find::matching(filter).sort(sort.iter().copied()).limit(50);
        for _ in 0..3 {
            let (answer, examined) = indexed.find(&find).unwrap();
            assert!(examined <= rows_max, "{examined} rows");
            assert_eq!(answer, plain.find(&find).unwrap().0);
            find.cursor = answer.into_page().unwrap().cursor;
        }
        let count = Find::matching(find.filter).count();
        assert_eq!(indexed.find(&count).unwrap().0, plain.find(&count).unwrap().0);
    }
    check(&[], json!({}), &["-$key"], 51);
    check(&["shop"], json!({"shop": 1, "$key": {"$in": ["000007", "002000"]}}), &[], 2);
    check(&["total"], json!({"$or": [{"total": 7}, {"total": 2_000}]}), &[], 2);
    check(&["-name"], json!({"name": {"$regex": "^n299"}}), &[], 11);
    check(&["lines.sku[]"], json!({"lines": {"$elemMatch": {"sku": 9}}}), &[], 2);
    check(&["shop,-total"], json!({"shop": 1}), &["-total"], 51);
    check(&["shop,-total"], json!({"shop": {"$in": [0, 1]}, "total": {"$gt": 900}}), &["total"], 51);
    check(&["total,name"], json!({}), &["total"], 52);
    // The first plan is a bad choice, and the second one ends in its first turn.
    check(&["shop", "total"], json!({"shop": 1, "total": 2_999}), &[], 310);
    check(&["shop", "total"], json!({"shop": 1}), &["-total"], 410);
    check(&["total"], json!({"total": {"$gt": 0}}), &[], 360);
    check(&["lines.sku"], json!({"lines.sku": {"$in": Vec::from_iter(0..100)}}), &[], 360);
}

#[test]
fn a_large_collection_is_counted_and_listed_but_needs_an_index_for_a_search() {
    let mut large = collection(&["name"], orders(EXAMINED_ROWS_MAX + 1));
    assert_eq!(large.find(&Find::all().count()).unwrap().0.into_count().unwrap().count, 100_001);
    assert_eq!(large.find(&Find::all()).unwrap().1, 101);
    let search = Find::matching(json!({"lines.sku": 4})).sort(["-total"]);
    let problem = large.find(&search).unwrap_err();
    assert_eq!(problem.kind, ProblemKind::QueryTooCostly);
    assert!(
        problem.detail.ends_with("`skerry index create orders by-lines-sku-total --fields 'lines.sku[],-total'`"),
        "{problem}"
    );
    let problem = large.find(&Find::matching(json!({"total": {"$lt": 5}})).sort(["name"])).unwrap_err();
    assert!(problem.detail.ends_with("--fields total`"), "{problem}");
    large.set(&key("000000"), None);
    assert_eq!(page(&mut large, &search).documents.len(), 2);
}

#[test]
fn an_expensive_regular_expression_is_refused_before_it_runs() {
    let mut texts = collection(&[], [json!({"a": "a".repeat(1_000_000)})]);
    let problem = texts.find(&Find::matching(json!({"a": {"$regex": "a{300}b"}}))).unwrap_err();
    assert_eq!(problem.kind, ProblemKind::QueryTooCostly);
}

#[test]
fn a_page_ends_with_the_document_that_fills_it() {
    let mut texts = collection(&[], (0..7).map(|n| json!({"n": n, "a": "a".repeat(200_000)})));
    let mut sizes = |find| Vec::from_iter(texts.pages(&find).unwrap().iter().map(|page| page.documents.len()));
    assert_eq!(sizes(Find::all().sort(["-n"])), [3, 3, 1]);
    assert_eq!(sizes(Find::all().fields(["n"])), [7]);
}

#[test]
fn a_live_page_is_whole_or_refused() {
    let mut texts = collection(&[], (0..90).map(|_| json!({"a": "a".repeat(200_000)})));
    let mut size = |limit| {
        let live = query(&Find::all().limit(limit))?.live();
        let page = texts.run(&live)?.0.into_page()?;
        live.check_live_page(&page).map(|()| page.documents.len())
    };
    assert_eq!(size(30), Ok(30));
    assert!(size(90).unwrap_err().detail.contains("16 MiB"));
}

#[test]
fn explain_suggests_an_index_until_one_fits() {
    let find = Find::matching(json!({"shop": 1, "total": {"$gt": 5}})).sort(["-total"]).explain();
    let explain = |indexes: &[&str]| json!(collection(indexes, []).find(&find).unwrap().0);
    assert_eq!(explain(&[]), json!({"index": null, "sorts_in_memory": true, "suggested_index": ["shop", "-total"]}));
    assert_eq!(
        explain(&["shop"]),
        json!({"index": "i", "sorts_in_memory": true, "suggested_index": ["shop", "-total"]})
    );
    assert_eq!(explain(&["shop,total"]), json!({"index": "i", "sorts_in_memory": false, "suggested_index": null}));
}

#[test]
fn explain_suggests_brackets_for_a_path_through_arrays() {
    let find = Find::matching(json!({"lines.sku": 1})).explain();
    for indexes in [&[][..], &["lines.sku"]] {
        let plan = collection(indexes, orders(3)).find(&find).unwrap().0.into_explanation().unwrap();
        assert_eq!(plan.suggested_index.unwrap(), ["lines.sku[]"]);
    }
}

#[test]
fn a_change_is_not_matched_against_live_queries_for_other_values() {
    let (mut registry, name) = (Registry::default(), "orders".parse().unwrap());
    let ids = Vec::from_iter((0..1_000).map(|n| {
        let total = if n < 500 { json!(n) } else { json!({"$gte": n, "$lt": n + 1}) };
        registry.add(&query(&Find::matching(json!({"kind": "order", "total": total}))).unwrap(), n).unwrap()
    }));
    assert_eq!(registry.add(&query(&Find::all()).unwrap(), 0).unwrap_err().kind, ProblemKind::Overloaded);
    for total in [7, 700] {
        let order = |bytes| view(&json!({"kind": "order", "total": total, "note": "x".repeat(bytes)}));
        assert_eq!(registry.changed(&name, &key("k"), Some(&order(0))), [&total]);
        // This one is too large to match, so it wakes every candidate. Only the first query is filed under `kind`.
        assert_eq!(registry.changed(&name, &key("k"), Some(&order(300_000))), [&0, &total]);
    }
    assert!(ids.into_iter().all(|id| registry.remove(id).is_some()));
    assert!(registry.is_empty() && !registry.watches(&name));
}

/// Gives the documents of a collection in their stored form, in which the row is the view.
struct StoredRows(MemoryCollection, Arc<CountingDecoder>);

#[derive(Debug, Default)]
struct CountingDecoder(AtomicUsize);

impl RowDecoder for CountingDecoder {
    fn decode(&self, key: DocumentKey, row: &Bytes) -> Result<Found, Problem> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let view = View::from_canonical(row.clone());
        Ok(Found { key, etag: ETag(String::new()), conflicts: 0, state: VersionState::Committed, view })
    }
}

impl Source for StoredRows {
    fn entries(&mut self, _: usize, _: usize, _: &KeyRange, _: usize) -> Result<Vec<Vec<u8>>, Problem> {
        panic!("there is no index")
    }

    fn document(&mut self, _: usize, key: &DocumentKey) -> Result<Option<Found>, Problem> {
        panic!("a scan has read {key} again")
    }

    fn scan(&mut self, _: usize, _: &KeyRange, _: usize) -> Result<Scanned, Problem> {
        panic!("a scan has asked for decoded documents")
    }

    fn candidates(&mut self, shard: usize, range: &KeyRange, limit: usize) -> Result<Candidates, Problem> {
        let Scanned { documents, last } = self.0.scan(shard, range, limit)?;
        let stored = |Found { key, view, .. }| StoredDocument {
            key: key.as_str().into(),
            row: view.bytes().clone(),
            view,
            conflicts: ConflictCount::default(),
            decoder: self.1.clone(),
        };
        Ok(Candidates { documents: documents.into_iter().map(stored).map(Candidate::Stored).collect(), last })
    }
}

#[test]
fn a_scan_decodes_only_the_documents_that_enter_its_page() {
    #[track_caller]
    fn check(request: Value, decoded: usize) {
        let request = GroupedFind::parse(request.to_string().as_bytes()).unwrap();
        let query = Query::grouped(&"orders".parse().unwrap(), &request).unwrap();
        let mut rows = StoredRows(collection(&[], orders(1_000)), Arc::default());
        let mut execution = Execution::on_snapshot(&query, &[], 2);
        while !execution.step(&mut rows).unwrap() {}
        assert_eq!(rows.1.0.load(Ordering::Relaxed), decoded);
        assert_eq!(execution.finish(true, None), rows.0.run(&query).unwrap().0);
    }
    check(json!({"where": {"name": "n700"}}), 1);
    check(json!({"where": {"shop": 1}, "limit": 5}), 6);
    check(json!({"where": {"shop": 1}, "count": true}), 0);
    check(json!({"group": {"by": ["shop"], "values": {"total": {"$sum": "total"}}}}), 0);
}
