//! V15: a restore point is created although the archive lacks a part of the log before it, so it can never be restored.
//!
//! Here segments, a part of the log that was never archived, and the base backup are missing. Each time the restore point
//! must be refused with the bounds of the gap. A service that only notes the last SCN accepts them all.

use std::time::Duration;

use serde_json::json;
use skerry_host::api::Services;
use skerry_host::archive::names::SegmentName;
use skerry_model::ShardId;
use skerry_model::request::Address;
use skerry_tests::simulation::faults::Flaw;
use skerry_tests::simulation::store::ARCHIVE_URL;
use skerry_tests::simulation::{Archived, Setup, World};

const SOON: Duration = Duration::from_secs(60);

/// Creates a restore point. Returns why it was refused.
type Create = fn(&mut World, &'static str) -> Result<(), String>;

fn ours(world: &mut World, name: &'static str) -> Result<(), String> {
    let create =
        move |services: Services| async move { services.archive.create_restore_point(name.parse().unwrap()).await };
    let created = world.call(1, SOON, create).unwrap().expect("the node answers");
    created.map(|_| ()).map_err(|problem| problem.detail)
}

mod flawed {
    use super::*;

    /// Takes the last SCN without a look at the archive.
    pub(super) fn notes_the_scn(world: &mut World, _: &'static str) -> Result<(), String> {
        let scn = world.machines[0].node().unwrap().shards()[0].state.progress().scn;
        if scn.bits() > 0 { Ok(()) } else { Err("nothing was written".to_owned()) }
    }
}

fn world() -> World {
    let archived = Some(Archived { every: Duration::ZERO, segment_bytes: 1_000 });
    let mut world = World::new(&Setup { archived, ..Setup::small(15, 3, Flaw::None) });
    world.store.set_fair(true);
    world.start_all();
    world.found().unwrap();
    // The first base backup.
    world.pass(SOON).unwrap();
    write(&mut world, 20);
    world
}

fn write(world: &mut World, documents: u64) {
    for n in 0..documents {
        let at = Address::new("ledger", &format!("key-{n}")).unwrap();
        world.put(0, SOON, at, &json!({ "n": n })).unwrap().unwrap().unwrap();
    }
    world.pass(SOON).unwrap();
}

fn wait<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(work)
}

/// The names of all objects below a path.
fn objects(world: &World, below: &str) -> Vec<String> {
    wait(world.store.store().list(below)).unwrap().into_iter().map(|object| object.name).collect()
}

fn delete(world: &World, name: &str) {
    wait(world.store.store().delete(name)).unwrap();
}

fn log(world: &World) -> String {
    world.machines[0].services().unwrap().archive.line().log(ShardId::new(0))
}

fn bases(world: &World) -> String {
    world.machines[0].services().unwrap().archive.line().bases()
}

fn check(create: Create) -> Result<(), String> {
    let refused = |world: &mut World, name, expected: &str| match create(world, name) {
        Err(reason) if reason.contains(expected) => Ok(()),
        other => Err(format!("expected {expected:?}, found {other:?}")),
    };
    let mut whole = world();
    create(&mut whole, "whole")?;

    let mut world_with_gap = world();
    // The last segment but one: the base backup does not contain it.
    let segments = objects(&world_with_gap, &log(&world_with_gap));
    let gone = &segments[segments.len() - 2];
    delete(&world_with_gap, gone);
    let name: SegmentName = gone.rsplit('/').next().unwrap().parse().unwrap();
    refused(&mut world_with_gap, "gap", &format!("lacks the log entries {} to {} of shard 0", name.first, name.last))?;

    // The archive pauses for a while. The base backup after the pause bridges the gap; without that, it shows.
    let mut paused = world();
    let set = |world: &mut World, url: Option<&str>| {
        let url = url.map(ToOwned::to_owned);
        let work = move |services: Services| async move {
            match url {
                Some(url) => services.archive.begin(url, None).await,
                None => services.archive.end().await,
            }
        };
        world.call(0, SOON, work).unwrap().unwrap().unwrap();
    };
    set(&mut paused, None);
    write(&mut paused, 5);
    set(&mut paused, Some(ARCHIVE_URL));
    write(&mut paused, 5);
    create(&mut paused, "bridged")?;
    let newest = objects(&paused, &bases(&paused)).into_iter().rfind(|name| name.ends_with("manifest")).unwrap();
    delete(&paused, &newest);
    refused(&mut paused, "unbridged", "lacks the log entries")?;

    let mut without_base = world();
    for name in objects(&without_base, &bases(&without_base)) {
        delete(&without_base, &name);
    }
    refused(&mut without_base, "nothing", "no complete base backup")
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_restore_point_over_a_gap_is_refused_with_its_bounds() {
    check(ours).unwrap();
    check(flawed::notes_the_scn).unwrap_err();
}
