//! Situations of edges that are made on purpose, in addition to those that seeds bring about.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use skerry_api::access::Principal;
use skerry_channel::message::{Pull, Request};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::subscription::Subscription;
use skerry_host::api::Services;
use skerry_host::node::Shard;
use skerry_host::shard::catalog::MemberStep;
use skerry_host::shard::record::Documents;
use skerry_host::shard::transaction::{Attempt, Part, ShardChange, later};
use skerry_model::problem::ProblemKind;
use skerry_model::request::Address;
use skerry_model::{CatalogVersion, NodeId, Nonce, ShardId, VersionId};
use skerry_tests::simulation::faults::Flaw;
use skerry_tests::simulation::{Setup, World};

/// An edge waits for changes at a node. That node is removed from the cluster, but keeps running. The edge must get its
/// changes from another node. Found with seed 9002, where the node told the edge forever that nothing had changed.
#[test]
fn an_edge_leaves_a_node_that_was_removed_from_the_cluster() {
    let mut world = World::new(&Setup { edges: 1, ..Setup::small(5, 3, Flaw::None) });
    world.start_all();
    world.found().unwrap();
    // An edge begins with the first node.
    world.rest().unwrap();
    let removed = world.call(1, Duration::from_secs(10), |services| async move {
        services.membership.change_members(MemberStep::Remove(NodeId::new(1))).await.map_err(|problem| problem.detail)
    });
    assert_eq!(removed, Ok(Some(Ok(()))));
    world.settle().unwrap();
    let at = Address { collection: "marks".parse().unwrap(), key: "key-0".parse().unwrap() };
    let written = world.put(1, Duration::from_secs(10), at.clone(), &json!({ "left": 1 }));
    assert_eq!(written.map(|answer| answer.map(|written| written.is_ok())), Ok(Some(true)));
    assert!(!seen(&world, &at).0);
    // A whole long poll would take longer.
    world.pass(Duration::from_secs(12)).unwrap();
    assert!(seen(&world, &at).0);
    world.rest().unwrap();
}

/// Two shards and one edge. Shard 1 has intents for 8 s, as if a node had died in the middle of a commit. Then a document is written.
fn delayed_world(nodes: u64) -> (World, Address) {
    let mut world = World::new(&Setup { edges: 1, shards: 2, ..Setup::small(5, nodes, Flaw::None) });
    world.start_all();
    world.found().unwrap();
    world.rest().unwrap();
    let prepare = |services: Services| async move {
        let shard = &services.node.shards()[1];
        let deadline = later(services.node.next_scn(shard), Duration::from_secs(8));
        let attempt = Attempt { id: Nonce::from_bytes([7; 16]), coordinator: ShardId::new(0), deadline };
        let catalog = shard.state.catalog().version;
        let writes = Documents { catalog, documents: Vec::new(), push: None, notes: Vec::new() };
        let change = ShardChange::Prepare(attempt, Part { writes, reads: Vec::new() });
        shard.raft.is_leader() && services.node.propose_change(shard, change).await.is_ok()
    };
    assert!((0..3).any(|at| world.call(at, Duration::from_secs(10), prepare) == Ok(Some(true))));
    let at = Address::new("marks", "key-0").unwrap();
    world.put(0, Duration::from_secs(1), at.clone(), &json!({ "left": 1 })).unwrap().unwrap().unwrap();
    (world, at)
}

/// Whether the edge has the document, and the error in its status.
fn seen(world: &World, at: &Address) -> (bool, Option<String>) {
    let edge = world.first_edge().unwrap();
    (edge.reader().get(at).is_ok(), edge.status().error)
}

#[test]
fn an_edge_leaves_a_node_that_is_cut_off_during_a_delay() {
    let (mut world, at) = delayed_world(3);
    world.set_isolated(0, true);
    world.pass(Duration::from_secs(30)).unwrap();
    assert_eq!(seen(&world, &at), (true, None));
}

#[test]
fn an_edge_says_that_an_undecided_transaction_delays_its_data() {
    let (mut world, at) = delayed_world(1);
    world.pass(Duration::from_secs(4)).unwrap();
    let delay = "new data is delayed, because shard 1 of the core has an undecided transaction";
    assert_eq!(seen(&world, &at), (false, Some(delay.to_owned())));
    world.pass(Duration::from_secs(10)).unwrap();
    assert_eq!(seen(&world, &at), (true, None));
}

/// Found with seed 1673: an edge copied from a node that had just joined the cluster, and dropped its documents because
/// this node did not have them yet.
#[test]
fn a_copy_does_not_begin_at_a_node_that_lacks_documents() {
    check_refused_at_a_node_that_lacks_a_write(|_| Position::Start);
}

/// The node was in contact a moment ago. If it answered that nothing is new, `skerry-edge sync` would miss the write.
#[test]
fn a_pull_that_does_not_wait_misses_no_write() {
    check_refused_at_a_node_that_lacks_a_write(|after| Position::Feed { after });
}

/// `position` gets the end of the node's feed.
fn check_refused_at_a_node_that_lacks_a_write(position: fn(VersionId) -> Position) {
    let mut world = World::new(&Setup::small(5, 3, Flaw::None));
    world.start_all();
    world.found().unwrap();
    let leader = world.await_leader().unwrap();
    let behind = (leader + 1) % 3;
    let in_touch = world.call(behind, Duration::from_secs(10), |services| async move {
        let shards = services.node.shards().iter().map(|shard| services.node.is_served(shard.id));
        futures::future::join_all(shards).await.into_iter().all(|is_served| is_served)
    });
    assert_eq!(in_touch, Ok(Some(true)));
    world.set_isolated(behind, true);
    let at = Address { collection: "marks".parse().unwrap(), key: "key-0".parse().unwrap() };
    let written = world.put(leader, Duration::from_secs(10), at, &json!({ "left": 1 }));
    assert_eq!(written.map(|answer| answer.map(|written| written.is_ok())), Ok(Some(true)));

    let pulled = world.call(behind, Duration::from_secs(30), move |services| async move {
        let subscription = Subscription::All;
        let cursor = |shard: &Arc<Shard>| Cursor {
            timeline: services.node.timeline(),
            shard: shard.id,
            subscription: subscription.digest(),
            position: position(shard.state.progress().feed_end()),
        };
        let cursors = services.node.shards().iter().map(cursor).collect();
        let pull = Pull {
            replica: "shop".parse().unwrap(),
            subscription,
            catalog: CatalogVersion::default(),
            cursors,
            manifests: Vec::new(),
            wait_ms: 0,
            bytes: None,
            takes_saved: true,
            takes_patches: true,
            takes_echoes: false,
            takes_compact: false,
            report: None,
        };
        services
            .sync
            .sync(Request::Pull(pull), &Principal::local_operator())
            .await
            .map(drop)
            .map_err(|problem| problem.kind)
    });
    assert_eq!(pulled, Ok(Some(Err(ProblemKind::Unavailable))));
}
