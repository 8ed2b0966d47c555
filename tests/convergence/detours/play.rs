//! A core and an edge that edit one order, and the steps of which each route consists.

use std::sync::Arc;

use serde_json::{Value, json};
use skerry_channel::authority::{Authority, Scope, Signature};
use skerry_channel::rights::Rights;
use skerry_edge::replica::Resolvers;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::format::Format;
use skerry_model::engine::Write;
use skerry_model::request::Address;
use skerry_tests::core::Core;
use skerry_tests::edge::Edge;

use super::order::{self, Edit};
use super::outcome::Outcome;
use crate::world::{WithoutPlugins, World, bundled};

pub(super) const EDGE: &str = "van";
/// The time between two edits, in milliseconds.
pub(super) const STEP_MS: u64 = 1_000;
/// The first of the values that each side writes.
pub(super) const OWN_NUMBERS: u32 = 10;
const OTHERS_NUMBERS: u32 = 100;

/// How the life of the order differs from edits of an order that both sides have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Life {
    Shared,
    /// Each side creates the order before its edits.
    CreatedTwice,
    /// The edge deletes the order after its edits.
    DeletedAtEdge,
    /// The others delete the order after their edits.
    DeletedAtCore,
}

/// What both routes of a case have in common.
#[derive(Debug, Clone, Copy)]
pub(super) struct Setup {
    pub(super) policy: &'static str,
    pub(super) life: Life,
    /// Whether the edge runs the resolver.
    pub(super) has_plugins: bool,
    /// Whether each edit of the edge is a transaction that also books an hour in a counter.
    pub(super) books_hours: bool,
}

impl Setup {
    pub(super) const fn of(policy: &'static str) -> Self {
        Self { policy, life: Life::Shared, has_plugins: true, books_hours: false }
    }
}

pub(super) fn at() -> Address {
    Address { collection: "orders".parse().unwrap(), key: "1".parse().unwrap() }
}

fn hours() -> Address {
    Address { collection: "hours".parse().unwrap(), ..at() }
}

/// An edge whose rights cover no order.
fn refused() -> Authority {
    let rights = Arc::new(Rights::of(["write:orders:team=nobody".parse().unwrap()].into()).unwrap());
    Authority::Client { signature: Signature::new(EDGE, &rights), scope: Scope::of(&rights) }
}

pub(super) struct Play {
    setup: Setup,
    pub(super) world: World,
    /// The cluster of the edge, if that is not the home.
    linked: Option<Core>,
    pub(super) edge: Edge,
    began_ms: u64,
}

impl Play {
    pub(super) fn new(setup: Setup) -> Self {
        let mut core = Core::new(1, bundled());
        core.step(&CatalogStep::RaiseFormat(Format::newest()));
        Self::begin(setup, core, None)
    }

    pub(super) fn with_link(setup: Setup) -> Self {
        Self::begin(setup, Core::city(1, "berlin", bundled()), Some(Core::city(2, "munich", bundled())))
    }

    fn begin(setup: Setup, home: Core, mut linked: Option<Core>) -> Self {
        let mut world = World::create(home, &[("orders", setup.policy), ("hours", "counter")], &["/report".to_owned()]);
        world.core.renews = false;
        if let Some(linked) = &mut linked {
            world.core.follow(linked);
            linked.follow(&world.core);
        }
        let began_ms = world.core.now_ms;
        let plugins: Arc<dyn Resolvers> = if setup.has_plugins { bundled() } else { Arc::new(WithoutPlugins) };
        let mut play = Self { setup, world, linked, edge: Edge::new(EDGE, 7, began_ms, plugins), began_ms };
        let life = setup.life;
        if life == Life::CreatedTwice {
            play.sync();
        }
        play.world.core.write(&at(), Write::Patch(order::first())).unwrap();
        if life != Life::CreatedTwice {
            play.sync();
        }
        play
    }

    pub(super) fn sync(&mut self) {
        let Some(linked) = &mut self.linked else { return self.edge.settle(&mut self.world.core) };
        linked.now_ms = self.world.core.now_ms;
        self.edge.settle(linked);
        for at in [at(), hours()] {
            self.world.core.merge_from(linked, &at);
            linked.merge_from(&self.world.core, &at);
        }
        self.edge.settle(linked);
        assert!(linked.listed().is_empty() && self.world.core.listed().is_empty(), "no edit of these must wait");
    }

    /// Lets a copy of the edge's folder use up the numbers of its next changes.
    pub(super) fn fork(&mut self) {
        let mut copy = self.edge.copy(8);
        copy.write(&Address { key: "other".parse().unwrap(), ..at() }, Write::Patch(json!({ "remaining": 1 })))
            .unwrap();
        copy.settle(&mut self.world.core);
    }

    /// Makes all writes of the edge. Each edit has the number of the others' edits that are earlier.
    pub(super) fn work_offline(&mut self, edits: impl Iterator<Item = (Edit, usize)>) {
        let life = self.setup.life;
        let mut edits = edits.peekable();
        if let Some((_, earlier)) = edits.peek().filter(|_| life == Life::CreatedTwice) {
            self.edge.set_clock(self.began_ms + *earlier as u64 * STEP_MS + STEP_MS / 4);
            self.edge.write(&at(), Write::Put(order::created_at_edge())).unwrap();
        }
        edits.enumerate().for_each(|(number, (edit, earlier))| self.write_offline(number, edit, earlier));
        if life == Life::DeletedAtEdge {
            self.edge.pass(1);
            self.edge.write(&at(), Write::Delete).unwrap();
        }
    }

    pub(super) fn end_work_at_core(&mut self) {
        if self.setup.life == Life::DeletedAtCore {
            self.world.core.write(&at(), Write::Delete).unwrap();
        }
    }

    /// The core accepts the edge's writes, and is replaced by its backup from before them.
    pub(super) fn restore(&mut self) {
        let restored = self.world.core.restored();
        self.sync();
        self.world.core = restored;
    }

    fn write_offline(&mut self, number: usize, edit: Edit, earlier: usize) {
        self.edge.set_clock(self.began_ms + earlier as u64 * STEP_MS + STEP_MS / 2 + 10 * number as u64);
        let seen = self.edge.view(&at()).unwrap().0.object().unwrap();
        let Some(write) = edit.write(&seen.into(), OWN_NUMBERS + u32::try_from(number).unwrap()) else { return };
        if self.setup.books_hours {
            let hour = Write::Operation(json!({ "inc": 1 << number }));
            self.edge.transact(vec![(at(), write), (hours(), hour)]).unwrap();
        } else {
            self.edge.write(&at(), write).unwrap();
        }
    }

    pub(super) fn write_at_core(&mut self, number: usize, edit: Edit) {
        let core = &mut self.world.core;
        core.now_ms = self.began_ms + (number as u64 + 1) * STEP_MS;
        let seen = core.view(&at()).unwrap().0.object().unwrap();
        if let Some(write) = edit.write(&seen.into(), OTHERS_NUMBERS + u32::try_from(number).unwrap()) {
            core.write(&at(), write).unwrap();
        }
    }

    pub(super) fn pass_time(&mut self) {
        self.world.core.now_ms = self.world.core.now_ms.max(self.began_ms) + 10 * STEP_MS;
        self.edge.set_clock(self.world.core.now_ms);
    }

    pub(super) fn begin_epoch(&mut self) {
        self.world.core.begin_epoch(&at()).unwrap();
    }

    pub(super) fn pull(&mut self) {
        while self.edge.pull(&self.world.core, false, false) {}
    }

    /// The core says that the epoch has ended, and the edge rebases.
    pub(super) fn rebase(&mut self) {
        self.edge.push(&mut self.world.core, false, false);
        self.pull();
    }

    pub(super) fn refuse(&mut self) {
        self.world.core.edges = refused();
        self.edge.settle(&mut self.world.core);
        self.world.core.edges = Authority::operator();
    }

    /// Checks that all replicas agree.
    pub(super) fn outcome(mut self) -> Outcome {
        self.pass_time();
        self.sync();
        self.world.edges[0].settle(&mut self.world.core);
        let shown = self.world.core.view(&at());
        assert_eq!(self.edge.view(&at()), shown);
        assert_eq!(self.world.edges[0].view(&at()), shown);
        let booked = self.world.core.view(&hours());
        assert_eq!(self.edge.view(&hours()), booked);
        let hours = booked.map(|(hours, _)| serde_json::from_slice(hours.bytes()).unwrap());
        let Some((order, _)) = shown else { return Outcome::new(Value::Null, &[], hours) };
        let conflicts = self.world.core.conflict_report(&at());
        let conflicts = json!(conflicts)["conflicts"].take();
        Outcome::new(order.object().unwrap().into(), conflicts.as_array().unwrap(), hours)
    }
}
