//! `If-None-Match: *` at an edge: the core checks the condition again, and nothing of the loser reaches the winner.

use std::sync::Arc;

use serde_json::{Value, json};
use skerry_channel::limits::PUSH_BYTES_TARGET;
use skerry_edge::replica::{Options, Replica};
use skerry_host::shard::catalog::CatalogStep;
use skerry_model::ShardId;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::request::{Address, Conditions, Match, WriteRequest};
use skerry_model::testing::{CountingRandom, ManualClock};
use skerry_store::simulated::Disk;
use skerry_tests::core::Core;

use crate::world::bundled;

const SHARD: ShardId = ShardId::new(0);

/// One document at a core and two edges. Each write adds its own power of two, so their sum shows which ones count.
struct World {
    policy: Policy,
    push_bytes: usize,
    core: Core,
    edges: [Replica; 2],
}

fn at() -> Address {
    Address::new("accounts", "sam").unwrap()
}

fn sum(value: &Value) -> u64 {
    match value {
        Value::Object(fields) => fields.values().map(sum).sum(),
        Value::Array(items) => items.iter().map(sum).sum(),
        number => number.as_u64().unwrap(),
    }
}

/// A world for each policy, with whole batches and with one change in each.
fn worlds() -> impl Iterator<Item = World> {
    let policies = [Policy::Lww, Policy::Json, Policy::Counter, Policy::Set].into_iter();
    policies.flat_map(|policy| [PUSH_BYTES_TARGET, 1].map(|push_bytes| World::new(policy.clone(), push_bytes)))
}

impl World {
    fn new(policy: Policy, push_bytes: usize) -> Self {
        let mut core = Core::new(1, bundled());
        core.step(&CatalogStep::CreateCollection {
            name: at().collection,
            policy: policy.clone(),
            template: None,
            text: Vec::new(),
            settle: false,
            inbox: None,
            local: false,
        });
        let edges = [1, 2].map(|number| {
            let options = Options {
                replica: format!("desk-{number}").parse().unwrap(),
                core: "http://core".to_owned(),
                subscription: None,
                database: Arc::new(Disk::new(number).log()),
                clock: Arc::new(ManualClock::new(core.now_ms)),
                random: Arc::new(CountingRandom::new(number << 32)),
                resolvers: bundled(),
            };
            let mut edge = Replica::open(options).unwrap();
            edge.welcomed(core.welcome(), 0).unwrap();
            edge
        });
        Self { policy, push_bytes, core, edges }
    }

    fn has_states(&self) -> bool {
        matches!(self.policy, Policy::Counter | Policy::Set)
    }

    fn adding(&self, bit: u64) -> Write {
        match self.policy {
            Policy::Counter => Write::Operation(json!({ "inc": bit })),
            Policy::Set => Write::Operation(json!({ "add": bit })),
            _ => Write::Patch(json!({ bit.to_string(): bit })),
        }
    }

    fn create(&mut self, edge: usize, bit: u64) -> &mut Self {
        let conditions = Conditions { if_match: None, if_none_match: Some(Match::Any) };
        self.write(edge, &WriteRequest { conditions, ..WriteRequest::new(self.adding(bit)) })
    }

    fn edit(&mut self, edge: usize, bit: u64) -> &mut Self {
        self.write(edge, &WriteRequest::new(self.adding(bit)))
    }

    fn delete(&mut self, edge: usize) -> &mut Self {
        self.write(edge, &WriteRequest::new(Write::Delete))
    }

    fn write(&mut self, edge: usize, request: &WriteRequest) -> &mut Self {
        self.edges[edge].write(&at(), request).unwrap();
        self
    }

    fn lose_response(&mut self, edge: usize) -> &mut Self {
        self.core.push(&self.edges[edge].next_push(SHARD, self.push_bytes).unwrap().unwrap());
        self.edges[edge].connection_lost();
        self
    }

    fn pull(&mut self, edge: usize) -> &mut Self {
        let edge = &mut self.edges[edge];
        for _ in 0..2 {
            let pulled = self.core.pull(&edge.pull_request(0).unwrap().unwrap());
            edge.pulled(pulled.timeline, pulled.catalog, &pulled.too_old).unwrap();
            for batch in pulled.batches {
                edge.install(batch).unwrap();
            }
        }
        edge.commit().unwrap();
        self
    }

    fn sync(&mut self, edge: usize) -> &mut Self {
        while let Some(push) = self.edges[edge].next_push(SHARD, self.push_bytes).unwrap() {
            self.edges[edge].pushed(SHARD, self.core.push(&push)).unwrap();
        }
        self.pull(edge)
    }

    #[track_caller]
    fn shows(&mut self, edge: usize, expected: u64) -> &mut Self {
        let view = self.edges[edge].reader().get(&at()).unwrap().view;
        assert_eq!(sum(&view.object().unwrap().into()), expected, "{}", self.policy);
        self
    }

    /// Checks the document after a sync, and the number of changes that edge 1 has stranded.
    #[track_caller]
    fn ends_with(&mut self, expected: u64, stranded: usize) {
        self.sync(0).sync(1).sync(0);
        for (edge, stranded) in self.edges.iter().zip([0, stranded]) {
            let found = edge.stranded(None, usize::MAX).unwrap();
            let kinds: Vec<_> = found.iter().map(|change| change.refusal.kind.as_str()).collect();
            assert_eq!(kinds, vec!["precondition-failed"; stranded], "{}: {found:?}", self.policy);
            assert_eq!(edge.counts().unsent, 0);
        }
        self.shows(0, expected).shows(1, expected);
    }
}

#[test]
fn the_loser_is_stranded_with_its_later_edits() {
    for mut world in worlds() {
        world.create(0, 1).create(1, 2).edit(1, 4).edit(1, 8).ends_with(1, 3);
    }
}

#[test]
fn the_loser_does_not_delete_the_winner() {
    for mut world in worlds() {
        // The state engine accepts the delete, which covers only the loser's own operations.
        let stranded = if world.has_states() { 3 } else { 4 };
        world.create(0, 1).create(1, 2).delete(1).create(1, 4).edit(1, 8).ends_with(1, stranded);
    }
}

#[test]
fn a_loser_that_pulls_first_sees_the_winner_and_can_edit_it() {
    for mut world in worlds() {
        world.create(0, 1).sync(0).create(1, 2).edit(1, 4).pull(1).shows(1, 1);
        world.edit(1, 8).edit(0, 16).sync(0).pull(1).shows(1, 25).ends_with(25, 2);
    }
}

#[test]
fn lost_responses_change_neither_winner_nor_loser() {
    for mut world in worlds() {
        world.create(0, 1).lose_response(0).edit(0, 2).pull(0).shows(0, 3);
        world.create(1, 4).lose_response(1).edit(1, 8).ends_with(3, 2);
    }
}

#[test]
fn a_deleted_key_is_free() {
    for mut world in worlds() {
        world.create(0, 1).sync(0).sync(1).delete(0).sync(0).sync(1).create(1, 2).edit(1, 4).ends_with(6, 0);
    }
}

#[test]
fn a_deleted_key_is_free_for_an_edge_that_never_saw_it() {
    for mut world in worlds() {
        world.create(0, 1).delete(0).sync(0).create(1, 2).edit(1, 4).ends_with(6, 0);
    }
}

#[test]
fn a_key_is_free_after_a_second_delete_that_the_edge_has_missed() {
    for mut world in worlds() {
        world.create(0, 1).sync(0).sync(1).delete(0).sync(0).sync(1);
        world.create(0, 2).delete(0).create(1, 4).ends_with(4, 0);
    }
}

#[test]
fn a_key_is_free_after_its_tombstone_was_purged() {
    for mut world in worlds() {
        world.create(0, 1).sync(0).sync(1).delete(0).sync(0).sync(1).create(1, 2).edit(1, 4);
        world.core.forget(world.core.scn());
        world.ends_with(6, 0);
    }
}

#[test]
fn an_edge_replaces_a_document_that_it_has_deleted() {
    for mut world in worlds() {
        world.create(0, 1).sync(0).sync(1).delete(1).create(1, 2).edit(1, 4).ends_with(6, 0);
    }
}

#[test]
fn a_concurrent_edit_keeps_the_key_taken() {
    for mut world in worlds() {
        world.create(0, 1).sync(0).sync(1).edit(0, 2).delete(1).create(1, 4).edit(1, 8).ends_with(3, 2);
    }
}

#[test]
fn only_one_edge_creates_a_deleted_key_again() {
    for mut world in worlds() {
        world.create(0, 1).sync(0).sync(1).delete(0).create(0, 2).delete(1).create(1, 4).edit(1, 8).ends_with(2, 2);
    }
}
