//! The model of selectors and write rules goes wrong when one of its rules is left out. The simulation must go wrong then too.

use std::io::Write as _;
use std::panic::catch_unwind;

use skerry_host::shard::mistake::SharedMistake::{self, *};
use skerry_host::telemetry::logs;
use skerry_tests::simulation::faults::FaultKind;
use skerry_tests::simulation::features::Features;
use skerry_tests::simulation::{Failure, Report, Setup, run};

use crate::seeds::number;

const SEEDS: u64 = 60;

/// A world of one node in which only the crew writes, which is faster.
fn live(seed: u64) -> Result<Report, Box<Failure>> {
    let drawn = Setup::of(seed);
    run(&Setup { nodes: 1, shards: drawn.shards.max(2), spares: 0, edges: 0, transactions: false, ..drawn }
        .with_company(Features::default()))
}

/// Each mistake must fail a seed that passes without it. The product's own assertions count too. SKERRY_MISTAKE selects one.
fn find(mistakes: &[SharedMistake]) {
    let mut missed = Vec::new();
    let only = std::env::var("SKERRY_MISTAKE").ok();
    for &mistake in mistakes.iter().filter(|it| only.as_ref().is_none_or(|only| *only == format!("{it:?}"))) {
        SharedMistake::make_on_this_thread(Some(mistake));
        let fails =
            |seed| catch_unwind(|| live(seed).err().map(|it| it.what)).unwrap_or(Some("an assertion".to_owned()));
        let found = (1..=SEEDS).find_map(|seed| Some((seed, fails(seed)?)));
        SharedMistake::make_on_this_thread(None);
        let Some((seed, what)) = found else {
            missed.push(mistake);
            continue;
        };
        writeln!(std::io::stderr(), "{mistake:?} is found by seed {seed}: {what:.200}").unwrap();
        live(seed).unwrap_or_else(|failure| panic!("seed {seed}: {}", failure.what));
    }
    assert_eq!(missed, [], "{SEEDS} seeds do not find these");
}

/// With SKERRY_SEED, runs that seed instead, with logs.
#[test]
fn technicians_get_and_write_only_what_they_may() {
    let seed = number("SKERRY_SEED").inspect(|_| logs::begin("info", false)).unwrap_or(1);
    let report = live(seed).unwrap_or_else(|failure| panic!("seed {seed}: {}", failure.what));
    assert!(report.faults.of(FaultKind::WorkApplied) > 0, "no work was refused");
}

#[test]
#[ignore = "it runs up to 60 seeds for each mistake"]
fn random_faults_find_the_mistakes_of_feeds() {
    find(&[
        NoGone,
        GoneForAll,
        EntryDecides,
        HeadUnchecked,
        SeenTooEarly,
        NeverEnters,
        IgnoresHorizon,
        SameVersionStays,
    ]);
}

#[test]
#[ignore = "it runs up to 60 seeds for each mistake"]
fn random_faults_find_the_mistakes_of_edges() {
    find(&[KeepsCursor, ManifestByContent, AlwaysCompares, GoneDropsUnsent]);
}

#[test]
#[ignore = "it runs up to 60 seeds for each mistake"]
fn random_faults_find_the_missing_checks_of_writes() {
    find(&[RightByBase, DeletedIsFree, ResultUnchecked, RuleBaseOnly, RuleMergedOnly, RulePerRun, WorkCountsTwice]);
}
