//! The random worlds must notice when a rule of indexes or queries is left out.

use std::fmt::Debug;

use skerry_host::shard::mistake::{Mistake, SharedMistake};
use skerry_tests::simulation::{self, Setup};

const SEEDS: u64 = 60;

fn find(mistake: Mistake, edges: usize, expected: &[&str]) {
    find_with(Mistake::make_on_this_thread, mistake, edges, expected);
}

/// Runs seeds until one of them fails in one of these ways. It must pass without the mistake.
fn find_with<M: Copy + Debug>(make: fn(Option<M>), mistake: M, edges: usize, expected: &[&str]) {
    let (nodes, shards, transactions) = (1, 2, edges == 0);
    let setup = |seed| Setup {
        nodes,
        spares: 0,
        shards,
        edges,
        transactions,
        restored: None,
        archived: None,
        ..Setup::of(seed)
    };
    make(Some(mistake));
    let failure = (1..=SEEDS).find_map(|seed| simulation::run(&setup(seed)).err());
    make(None);
    let failure = failure.unwrap_or_else(|| panic!("{SEEDS} seeds do not find {mistake:?}"));
    assert!(expected.iter().any(|words| failure.what.contains(words)), "{failure}");
    simulation::run(&setup(failure.seed)).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn a_query_must_merge_the_changes_since_its_moment() {
    find(Mistake::ChangesUnmerged, 0, &["a query is wrong"]);
}

#[test]
fn intents_must_be_indexed_when_they_settle() {
    find(Mistake::IntentsUnindexed, 0, &["index entries are missing", "a query is wrong"]);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn live_queries_must_hear_of_deletes() {
    find(Mistake::DeletesUnreported, 1, &["a live query is outdated"]);
}

#[test]
fn edges_must_get_the_versions_of_one_cut() {
    find_with(SharedMistake::make_on_this_thread, SharedMistake::EdgesGetHeads, 2, &["shows no single moment"]);
}
