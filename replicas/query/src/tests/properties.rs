//! Random documents, indexes and queries, against filtering and sorting all documents. Few distinct values make many ties.

use std::collections::BTreeMap;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::{Value, json};
use skerry_model::DocumentKey;
use skerry_model::document::View;

use super::{index, key, page, query, view};
use crate::testing::MemoryCollection;
use crate::{Execution, Find, Grouping, Index, LiveResult, Query, Registry, Source};

type Change = (DocumentKey, Option<View>);

fn scalar() -> BoxedStrategy<Value> {
    let rare = json!([true, false, -0.0, -2.5, "", "a", "a\0", "ab", "b", "é", "a".repeat(9_000)]);
    prop_oneof![(0..2).prop_map(Value::from), select(rare.as_array().unwrap().clone())].boxed()
}

fn value() -> BoxedStrategy<Value> {
    let object = || scalar().prop_map(|x| json!({"x": x}));
    let array = vec(prop_oneof![scalar(), object()], 0..4).prop_map(Value::from);
    prop_oneof![10 => scalar(), 1 => Just(Value::Null), 1 => object(), 2 => array].boxed()
}

fn change() -> BoxedStrategy<Change> {
    let document = btree_map(select(vec!["a", "b", "c"]), value(), 1..4).prop_map(|fields| view(&json!(fields)));
    let keys = vec(select(vec!["a", "b", "\0", "é"]), 1..4).prop_map(|letters| key(&letters.concat()));
    (keys, proptest::option::weighted(0.85, document)).boxed()
}

fn fields(paths: Vec<&'static str>) -> BoxedStrategy<Vec<String>> {
    let signed = |(paths, signs): (Vec<&str>, Vec<&str>)| {
        paths.iter().zip(signs).map(|(path, sign)| format!("{sign}{path}")).collect()
    };
    (subsequence(paths, 0..4).prop_shuffle(), vec(select(vec!["", "-"]), 3)).prop_map(signed).boxed()
}

fn indexes() -> BoxedStrategy<Vec<Index>> {
    let paths =
        select(vec![vec!["a", "b", "c"], vec!["a", "b", "c.x"], vec!["a[]", "b", "c"], vec!["a", "b", "c.x[]"]]);
    vec(paths.prop_flat_map(fields), 1..6)
        .prop_map(|all| all.iter().filter_map(|fields| index(&fields.join(",")).ok()).collect())
        .boxed()
}

fn find() -> BoxedStrategy<Find> {
    let condition = prop_oneof![
        3 => value(),
        4 => vec(value(), 0..5).prop_map(|values| json!({"$in": values})),
        4 => btree_map(select(vec!["$gt", "$gte", "$lt", "$lte", "$ne"]), scalar(), 1..3).prop_map(|all| json!(all)),
        1 => select(vec!["^a", "^ab?", "^a|b", "^é", "^ab{0}"]).prop_map(|pattern| json!({"$regex": pattern})),
        1 => value().prop_map(|x| json!({"$elemMatch": {"x": x}})),
    ];
    let paths = vec!["a", "b", "c", "c.x", "$key"];
    let simple = btree_map(select(paths.clone()), condition, 0..3).prop_map(|all| json!(all)).boxed();
    let nested = (select(vec!["$and", "$or"]), vec(simple.clone(), 1..3)).prop_map(|(name, all)| json!({name: all}));
    (prop_oneof![3 => simple, 1 => nested], fields(paths), 1..6_u32, select(vec!["", "", "", "a"]))
        .prop_map(|(filter, sort, limit, prefix)| Find::matching(filter).sort(sort).limit(limit).prefix(prefix))
        .prop_filter("the filter is too long", |find| query(find).is_ok())
        .boxed()
}

fn filled(indexes: &[Index], shards: usize, changes: &[Change]) -> MemoryCollection {
    let mut collection = MemoryCollection::new(indexes.to_vec(), shards);
    for (key, view) in changes {
        collection.set(key, view.as_ref());
    }
    collection
}

proptest! {
    #[test]
    fn an_index_never_changes_an_answer(
        changes in vec(change(), 0..80), indexes in indexes(), shards in 1..4_usize, finds in vec(find(), 1..40),
    ) {
        let (mut indexed, mut plain) = (filled(&indexes, shards, &changes), filled(&[], 1, &changes));
        let documents = BTreeMap::from_iter(changes);
        for find in finds {
            let query = query(&find).unwrap();
            let present = documents.iter().filter_map(|(key, view)| Some((key, view.as_ref()?)));
            let mut expected: Vec<_> = present.filter(|(key, view)| query.matches(key, view)).collect();
            expected.sort_by_cached_key(|(key, view)| query.0.position(key.as_str(), view));
            let pages = indexed.pages(&find).unwrap();
            let found = pages.iter().flat_map(|page| &page.documents).map(|found| (&found.key, &found.view));
            prop_assert_eq!(&found.collect::<Vec<_>>(), &expected);
            prop_assert_eq!(&pages, &plain.pages(&find).unwrap());
            let by = Grouping::by(find.sort.iter().map(|field| field.trim_start_matches('-')));
            let request = Find { sort: Vec::new(), ..find.clone() }.group(by.count("n").sum("sum", "b"));
            let grouped = Query::grouped(query.collection(), &request).unwrap();
            prop_assert_eq!(indexed.run(&grouped).ok().map(|it| it.0), plain.run(&grouped).ok().map(|it| it.0));
            prop_assert_eq!(indexed.find(&find.count()).unwrap().0.into_count().unwrap().count, expected.len() as u64);
        }
    }

    /// The first `missed` late documents are deleted before the index is read. The others are seen twice.
    #[test]
    fn late_documents_complete_an_answer(
        changes in vec(change(), 20..60), indexes in indexes(), missed in 0..20_usize, find in find(), count: bool,
    ) {
        let find = Find { count, ..find };
        let mut then = filled(&indexes, 1, &changes);
        let mut now = then.clone();
        for (key, _) in &changes[..missed] {
            now.set(key, None);
        }
        let mut execution = Execution::new(&query(&find).unwrap(), &indexes, 1);
        while !execution.step(&mut now).unwrap() {}
        if execution.used_index().is_some() {
            for found in changes[..20].iter().filter_map(|(key, _)| then.document(0, key).unwrap()) {
                execution.offer(found).unwrap();
            }
            prop_assert_eq!(execution.finish(true, None), then.find(&find).unwrap().0);
        }
    }

    /// Some changes come between the moment of a run and its end.
    #[test]
    fn a_live_query_that_is_not_woken_is_current(changes in vec((change(), any::<bool>()), 0..100), find in find()) {
        let (mut collection, mut registry, query) = (filled(&[], 2, &[]), Registry::default(), query(&find).unwrap());
        let id = registry.add(&query, ()).unwrap();
        let (mut sender, mut reader) = (LiveResult::default(), LiveResult::default());
        let (mut running, mut is_woken) = (Some(page(&mut collection, &find)), false);
        for ((key, view), ends_run) in changes {
            collection.set(&key, view.as_ref());
            is_woken |= !registry.changed(query.collection(), &key, view.as_ref()).is_empty();
            if let Some(result) = running.take_if(|_| ends_run) {
                is_woken |= registry.end(id, &result);
                if let Some(update) = sender.update(&result) {
                    reader.apply(update).unwrap();
                }
            }
            let fresh = page(&mut collection, &find);
            if running.is_none() && is_woken {
                registry.begin(id);
                (running, is_woken) = (Some(fresh), false);
            } else if running.is_none() {
                prop_assert_eq!(reader.documents(), &fresh.documents[..]);
                prop_assert_eq!(sender.update(&fresh), None);
            }
        }
    }
}
