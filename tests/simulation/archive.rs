//! The archive of a cluster whose store fails for long, and of one in which nothing happens.

use std::time::Duration;

use serde_json::json;
use skerry_host::api::Services;
use skerry_host::consensus::snapshot::Thresholds;
use skerry_model::archive::WhenFull;
use skerry_model::problem::ProblemKind;
use skerry_model::request::Address;
use skerry_tests::simulation::faults::{FaultKind, Flaw};
use skerry_tests::simulation::{Archived, Setup, World, run};

use super::snapshots::SOON;

const HOUR: Duration = Duration::from_secs(3_600);

fn world(thresholds: Thresholds) -> World {
    let archived = Some(Archived { every: Duration::from_secs(1), segment_bytes: 10_000 });
    let mut world = World::new(&Setup { archived, shards: 2, thresholds, ..Setup::small(19, 3, Flaw::None) });
    world.store.set_fair(true);
    world.start_all();
    world.found().unwrap();
    world.pass(Duration::from_secs(30)).unwrap();
    world
}

fn put(world: &mut World, n: usize) {
    let at = Address::new("ledger", &format!("key-{n}")).unwrap();
    world.put(n % 3, SOON, at, &json!({ "n": n })).unwrap().unwrap().unwrap();
}

fn objects(world: &World) -> Vec<String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let all = runtime.block_on(world.store.store().list("")).unwrap();
    all.into_iter().map(|object| object.name).collect()
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn an_idle_cluster_archives_nothing() {
    let mut world = world(Thresholds::default());
    put(&mut world, 0);
    world.pass(Duration::from_secs(30)).unwrap();
    let before = objects(&world);
    assert!(before.len() > 4, "{before:?}");
    world.pass(Duration::from_secs(600)).unwrap();
    assert_eq!(objects(&world), before);
}

/// The nodes purge their logs all the time, but keep what is not archived.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_store_that_fails_for_an_hour_leaves_no_gap() {
    let thresholds = Thresholds { entries_between: 5, entries_kept: 0, purge_entries_min: 1, ..Thresholds::default() };
    let mut world = world(thresholds);
    world.store.set_down(true);
    for n in 0..50 {
        put(&mut world, n);
        world.pass(HOUR / 1_000).unwrap();
    }
    world.store.set_down(false);
    let create =
        |services: Services| async move { services.archive.create_restore_point("after".parse().unwrap()).await };
    let created = world.call(1, Duration::from_secs(120), create).unwrap().expect("the node answers");
    created.unwrap();
    let bases = objects(&world).into_iter().filter(|name| name.ends_with("manifest")).count();
    assert_eq!(bases, 1, "the archive did not begin anew");
}

/// With `--when-full refuse` the archive never gets a gap.
#[test]
fn writes_are_refused_while_too_many_wait_for_the_archive() {
    let thresholds = Thresholds { waiting_bytes_max: 5_000, ..Thresholds::default() };
    let mut world = world(thresholds);
    let begin = |services: Services| async move {
        services.archive.begin("a simulated store".to_owned(), Some(WhenFull::Refuse)).await
    };
    world.call(0, SOON, begin).unwrap().unwrap().unwrap();
    world.store.set_down(true);
    let address = || Address::new("ledger", "rope").unwrap();
    let write = |world: &mut World, n: u64| world.put(0, SOON, address(), &json!({ "n": n })).unwrap().unwrap();
    let refused = (0..200).find_map(|n| write(&mut world, n).err()).expect("the limit is reached");
    assert_eq!(refused.kind, ProblemKind::Overloaded, "{refused}");
    assert!(refused.detail.contains("the archive a simulated store does not keep up"), "{refused}");
    world.store.set_down(false);
    world.pass(Duration::from_secs(60)).unwrap();
    write(&mut world, 1_000).unwrap();
    world.store.set_down(true);
    (0..200).find_map(|n| write(&mut world, n).err()).expect("the limit is reached again");
    let end = |services: Services| async move { services.archive.end().await };
    world.call(0, Duration::from_secs(60), end).unwrap().unwrap().unwrap();
    write(&mut world, 2_000).unwrap();
}

/// Whole worlds whose core is lost and restored from the store alone, while edges go on.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn lost_clusters_are_restored_from_their_archives() {
    let lose_their_core = (1..).map(Setup::archived).filter(|setup| setup.restored.is_some());
    let run = |setup| run(&setup).unwrap_or_else(|failure| panic!("seed {}: {}", failure.seed, failure.what));
    let restored: u64 = lose_their_core.take(12).map(|setup| run(setup).faults.of(FaultKind::RestoreFromArchive)).sum();
    assert!(restored > 1, "{restored} worlds were restored");
}
