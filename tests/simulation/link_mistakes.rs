//! The model of linked clusters goes wrong when one of its rules is left out. The simulation must go wrong then too.

use std::io::Write as _;

use skerry_host::shard::mistake::Mistake;
use skerry_tests::simulation::cities::{self, scenarios::Scenario};
use skerry_tests::simulation::{Failure, Report};

const SEEDS: u64 = 60;
const SEEDS_OF_A_SCENARIO: u64 = 3;

/// Runs seeds with a mistake until one of them fails, and returns it.
fn find(mistake: Mistake, seeds: u64, run: impl Fn(u64) -> Result<Report, Box<Failure>>) -> u64 {
    Mistake::make_on_this_thread(Some(mistake));
    let failure = (1..=seeds).find_map(|seed| run(seed).err());
    Mistake::make_on_this_thread(None);
    let failure = failure.unwrap_or_else(|| panic!("{seeds} seeds do not find {mistake:?}"));
    let first_line = failure.what.lines().next().unwrap();
    writeln!(std::io::stderr(), "{mistake:?} is found by seed {}: {first_line:.200}", failure.seed).unwrap();
    failure.seed
}

/// The seed that finds a mistake must pass without it.
fn find_at_random(mistake: Mistake) {
    cities::run(find(mistake, SEEDS, cities::run)).unwrap_or_else(|failure| panic!("{failure}"));
}

/// The scenario must pass, and fail with each of the mistakes.
fn find_in(scenario: Scenario, mistakes: &[Mistake]) {
    for seed in 1..=SEEDS_OF_A_SCENARIO {
        scenario.run(seed).unwrap_or_else(|failure| panic!("{scenario:?}, seed {seed}: {}", failure.what));
    }
    for &mistake in mistakes {
        find(mistake, SEEDS_OF_A_SCENARIO, |seed| scenario.run(seed));
    }
}

#[test]
fn clusters_that_are_away_count_in_the_total() {
    find_in(Scenario::Minority, &[Mistake::MajorityOfReachable]);
}

#[test]
fn a_backlog_arrives_once_with_several_batches_in_flight() {
    Scenario::Backlog.run(1).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn a_held_document_is_not_confirmed() {
    find_in(Scenario::HeldWrite, &[Mistake::HeldCounted]);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn edges_must_wait_for_held_documents() {
    find_in(Scenario::HeldAfterRestore, &[Mistake::HeldLookedUp]);
}

#[test]
fn strict_writes_must_wait_for_a_restored_cluster() {
    find_in(Scenario::StrictAfterRestore, &[Mistake::StrictFirst]);
}

#[test]
fn shared_documents_must_keep_their_tombstones() {
    find_in(Scenario::DeletedLongAgo, &[Mistake::DeletesForgotten]);
}

#[test]
fn only_the_home_may_settle() {
    find_in(Scenario::ConflictAwayFromHome, &[Mistake::AllSettle]);
}

#[test]
fn a_conflict_between_clusters_is_settled_once() {
    find_in(Scenario::Conflict, &[]);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn each_core_needs_its_own_name() {
    find_at_random(Mistake::OneCoreName);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_restore_needs_all_its_rules() {
    find_in(
        Scenario::Restore,
        &[Mistake::CoreNameKept, Mistake::CursorsKept, Mistake::EdgesFirst, Mistake::WatermarksAlone],
    );
}

#[test]
fn a_move_must_wait_for_the_old_cluster() {
    find_in(Scenario::Move, &[Mistake::MovesAtOnce]);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn clusters_must_pass_on_what_they_have_received() {
    find_at_random(Mistake::OwnChangesOnly);
}

#[test]
#[ignore = "it runs up to 60 seeds for each mistake"]
fn random_faults_find_the_mistakes_of_restores_and_moves() {
    find_at_random(Mistake::MovesAtOnce);
    find_at_random(Mistake::WatermarksAlone);
}
