//! The model of linked clusters goes wrong when one of its rules is left out. The simulation must go wrong then too.

use std::io::Write as _;

use skerry_host::shard::mistake::Mistake;
use skerry_host::telemetry::logs;
use skerry_tests::simulation::cities::{self, scenarios::Scenario};
use skerry_tests::simulation::{Failure, Report};

use crate::seeds::number;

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

/// Cheaper than [`find_in`]: only the seed that finds the mistake runs without it.
fn find_once(scenario: Scenario, mistake: Mistake) {
    pass(scenario, find(mistake, SEEDS_OF_A_SCENARIO, |seed| scenario.run(seed)));
}

/// With SKERRY_SEED, runs that seed instead, with logs.
fn pass(scenario: Scenario, seed: u64) {
    let seed = number("SKERRY_SEED").inspect(|_| logs::begin("info", false)).unwrap_or(seed);
    scenario.run(seed).unwrap_or_else(|failure| panic!("{scenario:?}, seed {seed}: {}", failure.what));
}

/// The scenario must pass, and fail with each of the mistakes.
fn find_in(scenario: Scenario, mistakes: &[Mistake]) {
    (1..=SEEDS_OF_A_SCENARIO).for_each(|seed| pass(scenario, seed));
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
fn increments_count_once_across_the_epochs_of_a_counter() {
    find_in(Scenario::LateIncrements, &[Mistake::LateWritesDropped]);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn the_digests_find_a_missing_write() {
    pass(Scenario::Difference, 1);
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

#[test]
fn transactions_arrive_whole() {
    find_once(Scenario::Transfers, Mistake::TransactionsTorn);
}

#[test]
fn a_key_travels_with_its_write() {
    find_once(Scenario::KeyElsewhere, Mistake::KeysStay);
}

#[test]
fn a_key_that_ran_in_two_clusters_is_listed() {
    find_once(Scenario::KeyInBoth, Mistake::NothingStranded);
    find_once(Scenario::KeyOfLostCluster, Mistake::NothingStranded);
}

#[test]
fn late_writes_are_rebased_once() {
    find_once(Scenario::LateWrite, Mistake::LateWritesDropped);
}

#[test]
fn a_reverted_cluster_is_noticed() {
    find_once(Scenario::OlderFolder, Mistake::RevertsUnnoticed);
}

#[test]
fn a_sale_counts_once_after_linking_again() {
    find_once(Scenario::LinkAgain, Mistake::RepeatsKept);
}

#[test]
fn sales_count_once_if_a_move_is_interrupted() {
    find_once(Scenario::InterruptedMove { requests: 6, has_epochs: false }, Mistake::RepeatsKept);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_move_can_be_interrupted_after_any_request() {
    for requests in 1..=14 {
        pass(Scenario::InterruptedMove { requests, has_epochs: requests % 2 == 0 }, requests);
    }
}

#[test]
fn duplicates_are_listed_if_their_claimant_is_lost_before_it_cancels_them() {
    find_once(Scenario::ClaimantLost { has_cancelled: false }, Mistake::ClaimsStay);
    pass(Scenario::ClaimantLost { has_cancelled: true }, 1);
}

#[test]
fn an_overwritten_strict_version_is_listed() {
    find_once(Scenario::TwoHomes, Mistake::NothingStranded);
}

#[test]
fn unseen_writes_to_a_deleted_collection_are_listed() {
    find_once(Scenario::DeletedCollection, Mistake::NothingStranded);
}

#[test]
fn a_link_adds_up_counters_that_were_reset() {
    pass(Scenario::ResetBeforeLink, 1);
}

#[test]
fn a_link_follows_replaced_nodes() {
    pass(Scenario::NodeReplaced, 1);
}

#[test]
#[ignore = "it runs up to 60 seeds for each mistake"]
fn random_faults_find_the_broken_promises() {
    use Mistake::{KeysStay, LateWritesDropped, NothingStranded, RepeatsKept, RevertsUnnoticed, TransactionsTorn};
    [TransactionsTorn, KeysStay, NothingStranded, LateWritesDropped, RevertsUnnoticed, RepeatsKept]
        .into_iter()
        .for_each(find_at_random);
}

#[test]
fn a_file_waits_for_a_cluster_that_is_cut_off() {
    pass(Scenario::LateName { is_held: false }, 1);
}

#[test]
fn a_file_waits_for_its_held_document() {
    pass(Scenario::LateName { is_held: true }, 1);
}

#[test]
fn a_file_that_was_only_listed_crosses_the_link_again() {
    pass(Scenario::ListedFile, 1);
}

#[test]
fn a_file_reaches_the_collection_that_replaces_another() {
    pass(Scenario::FileOfNewCollection, 3);
}
