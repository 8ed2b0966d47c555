//! Old versions can be read for a while, and are then deleted.

use std::time::Duration;

use serde_json::json;
use skerry_api::documents::Documents;
use skerry_host::documents::limits::DELETED_COLLECTIONS_EVERY;
use skerry_host::documents::sweep::Retention;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::keys::head;
use skerry_host::shard::read;
use skerry_model::engine::Write;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Consistency, ETag, Moment, Read, WriteRequest};
use skerry_model::{Scn, VersionId};
use skerry_store::{Direction, KeyRange, Limit, Row};
use skerry_tests::simulation::faults::Flaw;
use skerry_tests::simulation::{Setup, World};

use super::snapshots::SOON;

fn put(world: &mut World, n: u64) -> ETag {
    let at = Address::new("ledger", "rope").unwrap();
    world.put(1, SOON, at, &json!({ "n": n })).unwrap().unwrap().unwrap().stamp.unwrap().etag
}

fn read(world: &mut World, ETag(version): &ETag) -> Result<Read, Problem> {
    let moment = Consistency::AsOf(Moment(version.clone()));
    let at = Address::new("ledger", "rope").unwrap();
    world.call(2, SOON, move |services| async move { services.documents.get(at, moment).await }).unwrap().unwrap()
}

#[test]
fn old_versions_are_readable_for_a_while() {
    let retention = Retention { history: Duration::from_secs(5), read: Duration::from_secs(2), ..Retention::default() };
    let mut world = World::new(&Setup { retention, ..Setup::small(11, 3, Flaw::None) });
    world.start_all();
    world.found().unwrap();
    let versions: Vec<_> = (1..=3).map(|n| put(&mut world, n)).collect();
    for (n, version) in (1..).zip(&versions) {
        assert_eq!(read(&mut world, version).unwrap().view.object().unwrap()["n"], n);
    }
    world.pass(Duration::from_secs(10)).unwrap();
    assert_eq!(read(&mut world, &versions[0]).unwrap_err().kind, ProblemKind::PastHorizon);
    // The newest version stays, however old it is, and so does its moment.
    let newest = put(&mut world, 4);
    assert_eq!(read(&mut world, &newest).unwrap().view.object().unwrap()["n"], 4);
    world.pass(Duration::from_secs(10)).unwrap();
    let at = Address::new("ledger", "rope").unwrap();
    let now =
        world.call(1, SOON, move |services| async move { services.documents.get(at, Consistency::Linearizable).await });
    assert_eq!(now.unwrap().unwrap().unwrap().view.object().unwrap()["n"], 4);
    let node = world.machines[1].node().unwrap();
    let state = &node.shards()[0].state;
    let collection = state.catalog().collection(&"ledger".parse().unwrap()).unwrap().id;
    let newest = VersionId::last_of(Scn::from_bits(u64::MAX));
    let versions = read::version_rows(&state.store(), collection, &"rope".parse().unwrap(), newest, Limit::rows(10));
    assert_eq!(versions.unwrap().len(), 1);
}

#[test]
fn a_document_that_was_deleted_long_ago_leaves_no_rows() {
    for collection in ["ledger", "notes"] {
        let mut world = forgetful_world(13);
        let at = Address::new(collection, "rope").unwrap();
        for n in 0..3 {
            world.put(1, SOON, at.clone(), &json!({ "n": n, "old": true })).unwrap().unwrap().unwrap();
        }
        delete(&mut world, &at);
        assert_ne!(rows_of_rope(&world), []);
        world.pass(2 * SHORT).unwrap();
        assert_eq!(rows_of_rope(&world), [], "{collection}");
        world.put(1, SOON, at.clone(), &json!({ "n": 3 })).unwrap().unwrap().unwrap();
        let now = world
            .call(2, SOON, move |services| async move { services.documents.get(at, Consistency::Linearizable).await });
        assert_eq!(now.unwrap().unwrap().unwrap().view.object().unwrap(), *json!({ "n": 3 }).as_object().unwrap());
    }
}

/// A world that keeps deleted documents for some seconds only.
fn forgetful_world(seed: u64) -> World {
    let retention =
        Retention { history: SHORT, read: Duration::from_secs(2), rejoin_window: SHORT, ..Retention::default() };
    let mut world = World::new(&Setup { retention, ..Setup::small(seed, 3, Flaw::None) });
    world.start_all();
    world.found().unwrap();
    world
}

const SHORT: Duration = Duration::from_secs(5);

fn delete(world: &mut World, at: &Address) {
    let (at, delete) = (at.clone(), WriteRequest::new(Write::Delete));
    let deleted = world.call(1, SOON, move |services| async move { services.documents.write(at, delete).await });
    deleted.unwrap().unwrap().unwrap();
}

fn rows_of_rope(world: &World) -> Vec<Row> {
    let rows = world.machines[0].node().unwrap().shards()[0].state.store();
    let rows = rows.scan(&KeyRange::new(..), Limit::rows(usize::MAX), Direction::Forward).unwrap();
    let names_it = |bytes: &[u8]| bytes.windows(4).any(|part| part == b"rope");
    rows.into_iter().filter(|(key, row)| names_it(key) || names_it(row)).collect()
}

#[test]
fn a_deleted_collection_leaves_no_rows() {
    let retention = Retention { history: Duration::from_secs(5), read: Duration::from_secs(2), ..Retention::default() };
    let mut world = World::new(&Setup { retention, ..Setup::small(12, 3, Flaw::None) });
    world.start_all();
    world.found().unwrap();
    put(&mut world, 1);
    let heads = |world: &World| {
        let rows = world.machines[0].node().unwrap().shards()[0].state.store();
        rows.scan(&head::all(), Limit::rows(10), Direction::Forward).unwrap().len()
    };
    assert_eq!(heads(&world), 1);
    let step = CatalogStep::DeleteCollection { name: "ledger".parse().unwrap() };
    let deleted = world.call(0, SOON, move |services| async move { services.node.change_catalog(step).await });
    deleted.unwrap().unwrap().unwrap();
    world.pass(DELETED_COLLECTIONS_EVERY + 2 * SHORT).unwrap();
    assert_eq!(heads(&world), 0, "although nothing was written since");
}
