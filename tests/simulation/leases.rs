//! A leader is part of the quorum behind its own grants, also after it has stepped down.

use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use skerry_api::documents::Documents;
use skerry_host::node::Reads;
use skerry_host::shard::keys::attachment::{self, FileChange, FileState, StoredFile, Upload};
use skerry_host::shard::log_effect::RepeatableEffect;
use skerry_model::attachment::PartList;
use skerry_model::request::{Address, Consistency};
use skerry_model::{Scn, VersionId};
use skerry_tests::simulation::faults::Flaw;
use skerry_tests::simulation::{Setup, World};

const SOON: Duration = Duration::from_secs(10);
const MOMENT: Duration = Duration::from_millis(40);

fn address() -> Address {
    Address { collection: "ledger".parse().unwrap(), key: "key".parse().unwrap() }
}

fn read(world: &mut World, at: usize) -> Option<Value> {
    let read = world
        .call(at, MOMENT, |services| async move { services.documents.get(address(), Consistency::Linearizable).await });
    Some(read.unwrap()?.ok()?.view.object().unwrap()["value"].clone())
}

/// A candidate whose pre-votes arrived late has a higher term. The leader learns of it from the answer to a heartbeat.
#[test]
fn a_deposed_leader_votes_only_after_its_grants_have_ended() {
    for seed in 0..3 {
        let mut world = World::new(&Setup { reads: Reads::Grants, ..Setup::small(seed, 3, Flaw::None) });
        world.start_all();
        world.found().unwrap();
        let leader = world.await_leader().unwrap();
        let (reader, candidate) = ((leader + 1) % 3, (leader + 2) % 3);
        world.put(leader, SOON, address(), &json!({ "value": 1 })).unwrap().unwrap().unwrap();
        for _ in 0..40 {
            read(&mut world, reader);
            world.pass(MOMENT).unwrap();
        }
        world.set_isolated(reader, true);
        assert_eq!(read(&mut world, reader), Some(json!(1)), "the follower has a grant");
        let raft = world.machines[candidate].node().unwrap().shards()[0].raft.clone();
        let end = world.now() + SOON;
        while !raft.is_leader() && world.now() < end {
            let raft = raft.clone();
            world.machines[candidate].spawn(async move { raft.trigger().elect(false).await.unwrap() });
            world.pass(MOMENT).unwrap();
        }
        assert!(raft.is_leader());
        world.put(candidate, SOON, address(), &json!({ "value": 2 })).unwrap().unwrap().unwrap();
        assert_eq!(read(&mut world, reader), None, "seed {seed}");
    }
}

/// The follower has a slow disk, so it applies the record of the file long after the acknowledgement.
#[test]
fn a_follower_with_a_grant_sees_an_acknowledged_file() {
    let mut world = World::new(&Setup { reads: Reads::Grants, ..Setup::small(1, 3, Flaw::None) });
    world.start_all();
    world.found().unwrap();
    let leader = world.await_leader().unwrap();
    let reader = (leader + 1) % 3;
    world.put(leader, SOON, address(), &json!({ "value": 1 })).unwrap().unwrap().unwrap();
    for _ in 0..40 {
        read(&mut world, reader);
        world.pass(MOMENT).unwrap();
    }
    world.machines[reader].disk_us = 500_000;
    let file = world.call(leader, SOON, |services| async move {
        let shard = services.node.shard_of(&address().collection, &address().key);
        let list = PartList(Bytes::from_static(&[1; 32]));
        let file = StoredFile {
            document: (shard.state.catalog().collection(&address().collection).unwrap().id, address().key),
            name: list.name(1).unwrap(),
            list,
            upload: Upload { timeline: services.node.timeline(), began_ms: 0, random: 0, document: None },
            objects: vec![0],
            state: FileState::InUse,
            floor: VersionId::ZERO,
            revision: Scn::ZERO,
            suppliers: Vec::new(),
            last_named: None,
            uploader: None,
            began_at: None,
            is_only_listed: false,
            vouched: std::collections::BTreeSet::new(),
        };
        services.node.log(shard, RepeatableEffect::File(Box::new(FileChange::Put(file.clone())))).await.unwrap();
        file
    });
    let StoredFile { document, name, .. } = file.unwrap().unwrap();
    let row = world.call(reader, SOON, move |services| async move {
        let shard = services.node.shard_of(&address().collection, &address().key);
        services.node.be_current(shard, Some(&address())).await.unwrap();
        attachment::read(&shard.state.store(), &document, &name).unwrap()
    });
    assert!(row.unwrap().unwrap().is_some());
}
