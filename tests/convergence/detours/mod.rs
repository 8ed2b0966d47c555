//! A write that takes a detour has the effect of a direct sync. Each case plays the same edits twice, directly and by a detour, and
//! compares the results. The direct route never rebases anything, so it is the oracle.
//!
//! A person's retry or apply is compared with a direct write that has no confirmations, and is later than all others. Under a document
//! resolver, no rebased write has confirmations, and neither has the copy of a linked cluster's write.
//!
//! `PROPTEST_CASES` sets the number of cases, and `PROPTEST_RNG_SEED` chooses others.

mod examples;
mod order;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use skerry_channel::authority::{Authority, Scope, Signature};
use skerry_channel::rights::Rights;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::format::Format;
use skerry_model::engine::Write;
use skerry_model::request::Address;
use skerry_tests::core::Core;
use skerry_tests::edge::Edge;

use self::order::{Action, Edit, Form, edit};
use crate::world::{World, bundled};

const STOCK: &str = "plugin:stock";
const POLICIES: [&str; 3] = ["lww", "json", STOCK];
const EDGE: &str = "van";
/// The time between two edits, in milliseconds.
const STEP_MS: u64 = 1_000;
/// The first of the values that each side writes.
const OWN_NUMBERS: u32 = 10;
const OTHERS_NUMBERS: u32 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Detour {
    /// The document begins an epoch after so many of the others' edits, and the edge may hear of that before it pushes.
    Epoch {
        after: usize,
        pulls_first: bool,
    },
    /// The edge rebases onto one epoch, and the next one begins before it pushes again.
    TwoEpochs,
    Retry,
    Apply,
    /// The edge rebases onto a new epoch, and is refused then.
    EpochAndRetry,
    EpochAndApply,
    /// The document is deleted after so many of the others' edits, and that is undone. The edge may hear of it before it pushes.
    UndoneDelete {
        after: usize,
        pulls_first: bool,
    },
    /// A copy of the edge's folder has synced first, so the edge writes its changes again under a new name.
    Fork,
    /// The edge syncs with a linked cluster, while the home begins an epoch after so many of the others' edits.
    Link {
        after: usize,
    },
    /// The core has accepted the edge's writes, and is restored without them. An epoch may begin after the others' edits.
    Restore {
        has_epoch: bool,
    },
    /// A client of the core names its base, whose epoch has ended after so many of the others' edits.
    Base {
        after: usize,
    },
}

impl Detour {
    const fn is_chosen(self) -> bool {
        matches!(self, Self::Retry | Self::Apply | Self::EpochAndRetry | Self::EpochAndApply)
    }

    const fn is_retry(self) -> bool {
        matches!(self, Self::Retry | Self::EpochAndRetry)
    }

    fn keeps_confirmations(self, policy: &str) -> bool {
        match self {
            Self::UndoneDelete { .. } | Self::Fork | Self::Restore { has_epoch: false } => true,
            Self::Epoch { .. } | Self::TwoEpochs | Self::Base { .. } | Self::Restore { .. } => policy != STOCK,
            Self::Retry | Self::Apply | Self::EpochAndRetry | Self::EpochAndApply | Self::Link { .. } => false,
        }
    }
}

/// How the life of the order differs from edits of an order that both sides have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Life {
    Shared,
    /// Each side creates the order before its edits.
    CreatedTwice,
    /// The edge deletes the order after its edits.
    DeletedAtEdge,
    /// The others delete the order after their edits.
    DeletedAtCore,
}

#[derive(Debug, Clone)]
struct Case {
    policy: &'static str,
    detour: Detour,
    life: Life,
    own: Vec<Edit>,
    others: Vec<Edit>,
    /// For each own edit, how many of the others' edits are earlier.
    earlier: Vec<usize>,
}

fn case() -> impl Strategy<Value = Case> {
    let detour = prop_oneof![
        4 => (0..=4_usize, any::<bool>()).prop_map(|(after, pulls_first)| Detour::Epoch { after, pulls_first }),
        1 => Just(Detour::TwoEpochs),
        2 => Just(Detour::Retry),
        2 => Just(Detour::Apply),
        1 => Just(Detour::EpochAndRetry),
        1 => Just(Detour::EpochAndApply),
        2 => (0..=4_usize, any::<bool>()).prop_map(|(after, pulls_first)| Detour::UndoneDelete { after, pulls_first }),
        1 => Just(Detour::Fork),
        2 => any::<bool>().prop_map(|has_epoch| Detour::Restore { has_epoch }),
        2 => (0..=4_usize).prop_map(|after| Detour::Link { after }),
        1 => (0..=4_usize).prop_map(|after| Detour::Base { after }),
    ];
    let own =
        prop::collection::vec((edit(&[Form::Put, Form::Patch, Form::WholePatch, Form::Splice]), 0..=4_usize), 1..=4);
    // The confirmations of others leave no trace in the content.
    let others = prop::collection::vec(edit(&[Form::Put, Form::Patch, Form::Splice]), 0..=4);
    let life = prop_oneof![
        5 => Just(Life::Shared),
        1 => Just(Life::CreatedTwice),
        1 => Just(Life::DeletedAtEdge),
        1 => Just(Life::DeletedAtCore),
    ];
    (prop::sample::select(&POLICIES[..]), detour, life, own, others).prop_map(|(policy, detour, life, own, others)| {
        let (mut own, mut earlier): (Vec<_>, Vec<_>) = own.into_iter().unzip();
        earlier.sort_unstable();
        // One request is one write, and has the time of its arrival.
        if let Detour::Base { .. } = detour {
            own.truncate(1);
            earlier = vec![others.len()];
        }
        let life = match (detour, life) {
            (Detour::Base { .. }, Life::CreatedTwice | Life::DeletedAtEdge)
            // An undelete is an edit, which the direct route lacks.
            | (Detour::UndoneDelete { .. }, Life::DeletedAtEdge)
            // The copy from a restored core has no deleted documents.
            | (Detour::Restore { .. }, Life::DeletedAtCore) => Life::Shared,
            _ => life,
        };
        Case { policy, detour, life, own, others, earlier }
    })
}

fn at() -> Address {
    Address { collection: "orders".parse().unwrap(), key: "1".parse().unwrap() }
}

/// An edge whose rights cover no order.
fn refused() -> Authority {
    let rights = Arc::new(Rights::of(["write:orders:team=nobody".parse().unwrap()].into()).unwrap());
    Authority::Client { signature: Signature::new(EDGE, &rights), scope: Scope::of(&rights) }
}

/// What a route has led to.
struct Outcome {
    /// Null if it is deleted.
    order: Value,
    /// The values of all candidates of each conflict.
    conflicts: BTreeMap<String, BTreeSet<String>>,
}

impl Outcome {
    fn shown(&self) -> Value {
        order::sorted(self.order.clone())
    }

    /// The order, with the candidates in place of each contested value.
    fn with_candidates(&self) -> Value {
        let mut order = self.order.clone();
        for (path, candidates) in self.conflicts.iter().filter(|(_, candidates)| candidates.len() > 1) {
            *order.pointer_mut(path).unwrap() = json!(candidates);
        }
        order::sorted(order)
    }

    /// Which fields and lines exist.
    fn outline(&self) -> Value {
        let order = self.shown();
        let lines = Vec::from_iter(order["lines"].as_array().unwrap().iter().map(|line| &line["id"]));
        json!([Vec::from_iter(order.as_object().unwrap().keys()), lines])
    }
}

struct Play {
    world: World,
    /// The cluster of the edge, if that is not the home.
    linked: Option<Core>,
    edge: Edge,
    began_ms: u64,
}

impl Play {
    fn new(policy: &str, life: Life) -> Self {
        let mut core = Core::new(1, bundled());
        core.step(&CatalogStep::RaiseFormat(Format::newest()));
        Self::begin(policy, life, core, None)
    }

    fn with_link(policy: &str, life: Life) -> Self {
        Self::begin(policy, life, Core::city(1, "berlin", bundled()), Some(Core::city(2, "munich", bundled())))
    }

    fn begin(policy: &str, life: Life, home: Core, mut linked: Option<Core>) -> Self {
        let mut world = World::create(home, &[("orders", policy)], &["/report".to_owned()]);
        world.core.renews = false;
        if let Some(linked) = &mut linked {
            world.core.follow(linked);
            linked.follow(&world.core);
        }
        let began_ms = world.core.now_ms;
        let mut play = Self { world, linked, edge: Edge::new(EDGE, 7, began_ms, bundled()), began_ms };
        if life == Life::CreatedTwice {
            play.sync();
        }
        play.world.core.write(&at(), Write::Patch(order::first())).unwrap();
        if life != Life::CreatedTwice {
            play.sync();
        }
        play
    }

    fn sync(&mut self) {
        let Some(linked) = &mut self.linked else { return self.edge.settle(&mut self.world.core) };
        linked.now_ms = self.world.core.now_ms;
        self.edge.settle(linked);
        self.world.core.merge_from(linked, &at());
        linked.merge_from(&self.world.core, &at());
        self.edge.settle(linked);
        assert!(linked.listed().is_empty() && self.world.core.listed().is_empty(), "no edit of these must wait");
    }

    /// Lets a copy of the edge's folder use up the numbers of its next changes.
    fn fork(&mut self) {
        let mut copy = self.edge.copy(8);
        copy.write(&Address { key: "other".parse().unwrap(), ..at() }, Write::Patch(json!({ "remaining": 1 })))
            .unwrap();
        copy.settle(&mut self.world.core);
    }

    /// Makes all writes of the edge. Each edit has the number of the others' edits that are earlier.
    fn work_offline(&mut self, life: Life, edits: impl Iterator<Item = (Edit, usize)>) {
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

    fn end_work_at_core(&mut self, life: Life) {
        if life == Life::DeletedAtCore {
            self.world.core.write(&at(), Write::Delete).unwrap();
        }
    }

    /// The core accepts the edge's writes, and is replaced by its backup from before them.
    fn restore(&mut self) {
        let restored = self.world.core.restored();
        self.sync();
        self.world.core = restored;
    }

    fn write_offline(&mut self, number: usize, edit: Edit, earlier: usize) {
        self.edge.set_clock(self.began_ms + earlier as u64 * STEP_MS + STEP_MS / 2 + 10 * number as u64);
        let seen = self.edge.view(&at()).unwrap().0.object().unwrap();
        if let Some(write) = edit.write(&seen.into(), OWN_NUMBERS + u32::try_from(number).unwrap()) {
            self.edge.write(&at(), write).unwrap();
        }
    }

    fn write_at_core(&mut self, number: usize, edit: Edit) {
        let core = &mut self.world.core;
        core.now_ms = self.began_ms + (number as u64 + 1) * STEP_MS;
        let seen = core.view(&at()).unwrap().0.object().unwrap();
        if let Some(write) = edit.write(&seen.into(), OTHERS_NUMBERS + u32::try_from(number).unwrap()) {
            core.write(&at(), write).unwrap();
        }
    }

    fn pass_time(&mut self) {
        self.world.core.now_ms = self.world.core.now_ms.max(self.began_ms) + 10 * STEP_MS;
        self.edge.set_clock(self.world.core.now_ms);
    }

    fn begin_epoch(&mut self) {
        self.world.core.begin_epoch(&at()).unwrap();
    }

    fn pull(&mut self) {
        while self.edge.pull(&self.world.core, false, false) {}
    }

    /// The core says that the epoch has ended, and the edge rebases.
    fn rebase(&mut self) {
        self.edge.push(&mut self.world.core, false, false);
        self.pull();
    }

    fn refuse(&mut self) {
        self.world.core.edges = refused();
        self.edge.settle(&mut self.world.core);
        self.world.core.edges = Authority::operator();
    }

    /// Checks that all replicas agree.
    fn outcome(mut self) -> Outcome {
        self.pass_time();
        self.sync();
        self.world.edges[0].settle(&mut self.world.core);
        let shown = self.world.core.view(&at());
        assert_eq!(self.edge.view(&at()), shown);
        assert_eq!(self.world.edges[0].view(&at()), shown);
        let Some((order, _)) = shown else { return Outcome { order: Value::Null, conflicts: BTreeMap::new() } };
        let order = Value::from(order.object().unwrap());
        let report = json!(self.world.core.conflict_report(&at()));
        let conflicts = report["conflicts"].as_array().unwrap().iter().map(|conflict| {
            let candidates = conflict["candidates"].as_array().unwrap().iter();
            let values = candidates.map(|candidate| candidate["value"].to_string()).collect();
            (conflict["path"].as_str().unwrap().to_owned(), values)
        });
        Outcome { conflicts: conflicts.collect(), order }
    }
}

impl Case {
    fn directly(&self) -> Outcome {
        let is_chosen = self.detour.is_chosen();
        let mut play = Play::new(if is_chosen && self.policy == "json" { "lww" } else { self.policy }, self.life);
        let edits = self.own.iter().zip(&self.earlier).map(|(edit, earlier)| {
            let edit = if self.detour.keeps_confirmations(self.policy) { *edit } else { edit.without_confirmations() };
            (edit, if is_chosen { self.others.len() } else { *earlier })
        });
        play.work_offline(self.life, edits);
        self.others.iter().enumerate().for_each(|(number, edit)| play.write_at_core(number, *edit));
        play.end_work_at_core(self.life);
        play.outcome()
    }

    /// `None` if a write waits, as the inputs predict.
    fn by_detour(&self) -> Option<Outcome> {
        let mut play = match self.detour {
            Detour::Link { .. } => Play::with_link(self.policy, self.life),
            _ => Play::new(self.policy, self.life),
        };
        let base = play.world.core.etag(&at());
        if self.detour == Detour::Fork {
            play.fork();
        }
        if !matches!(self.detour, Detour::Base { .. }) {
            play.work_offline(self.life, self.own.iter().copied().zip(self.earlier.iter().copied()));
        }
        if let Detour::Restore { .. } = self.detour {
            play.restore();
        }
        for number in 0..=self.others.len() {
            let is_due = |after: usize| after.min(self.others.len()) == number;
            match self.detour {
                Detour::Epoch { after, .. } | Detour::Link { after } | Detour::Base { after } if is_due(after) => {
                    play.begin_epoch();
                }
                Detour::TwoEpochs | Detour::EpochAndRetry | Detour::EpochAndApply if is_due(usize::MAX) => {
                    play.begin_epoch()
                }
                Detour::Restore { has_epoch: true } if is_due(usize::MAX) => play.begin_epoch(),
                Detour::UndoneDelete { after, .. } if is_due(after) => {
                    play.world.core.delete_and_undelete(&at()).unwrap()
                }
                _ => {}
            }
            if let Some(edit) = self.others.get(number) {
                play.write_at_core(number, *edit);
            }
        }
        play.end_work_at_core(self.life);
        play.pass_time();
        match self.detour {
            Detour::Restore { .. } => {
                play.edge.follow_restore(&play.world.core);
                play.world.edges[0].follow_restore(&play.world.core);
            }
            Detour::Epoch { pulls_first: true, .. } | Detour::UndoneDelete { pulls_first: true, .. } => play.pull(),
            Detour::Epoch { .. } | Detour::UndoneDelete { .. } | Detour::Fork | Detour::Link { .. } => {}
            Detour::Base { .. } => {
                if let Some(write) = self.own[0].write(&order::first(), OWN_NUMBERS) {
                    play.world.core.write_on(&at(), write, base).unwrap();
                }
            }
            Detour::TwoEpochs => {
                play.rebase();
                // A deleted document begins no epoch.
                if play.world.core.view(&at()).is_some() {
                    play.begin_epoch();
                }
            }
            Detour::Retry | Detour::EpochAndRetry => {
                play.refuse();
                play.edge.retry_all();
            }
            Detour::Apply | Detour::EpochAndApply => {
                play.refuse();
                for work in play.edge.offers() {
                    play.world.core.apply(EDGE, &work).unwrap();
                }
                return Some(play.outcome());
            }
        }
        play.sync();
        let mut stranded = play.edge.stranded();
        let waits = !stranded.is_empty();
        stranded.retain(|reason| !self.may_wait_with(reason));
        assert_eq!(stranded, Vec::<String>::new(), "no edit of these must wait");
        (!waits).then(|| play.outcome())
    }

    fn check(&self) {
        let direct = self.directly();
        let Some(detour) = self.by_detour() else { return };
        match (self.detour.is_chosen(), self.policy) {
            // The person has chosen to delete the order with the others' edits.
            (true, policy) if self.life == Life::DeletedAtEdge && (policy != STOCK || self.detour.is_retry()) => {
                assert_eq!(detour.order, Value::Null)
            }
            _ if detour.order.is_null() || direct.order.is_null() => assert_eq!(detour.order, direct.order),
            // The person has decided against the others' value before the removal.
            (true, _) if self.removes_contested() => {}
            _ if self.removes_contested() || self.others_remove_contested() => {
                assert_eq!(detour.outline(), direct.outline())
            }
            (true, _) | (false, STOCK) => assert_eq!(detour.shown(), direct.shown()),
            (false, policy) if self.copy_meets_replaced_value() => {
                assert!(policy == "json" || detour.shown() == direct.shown(), "{}\n{}", detour.shown(), direct.shown());
                assert_eq!(detour.outline(), direct.outline());
                for (path, values) in &direct.conflicts {
                    assert!(values.is_subset(&detour.conflicts[path]), "{path}: {:?}", detour.conflicts);
                }
            }
            // The ids of operations choose the winner, and an epoch loses them.
            (false, "json") => assert_eq!(detour.with_candidates(), direct.with_candidates()),
            (false, _) => {
                assert_eq!((detour.shown(), detour.with_candidates()), (direct.shown(), direct.with_candidates()))
            }
        }
    }

    /// A linked cluster's write is copied to the start of the epoch. A value that it contests there stays a candidate, even if others have
    /// replaced that value since.
    fn copy_meets_replaced_value(&self) -> bool {
        let Detour::Link { after } = self.detour else { return false };
        let (before, since) = self.others.split_at(after.min(self.others.len()));
        let has = |edits: &[Edit], own: &Edit| edits.iter().any(|other| other.action == own.action);
        let is_removed = |own: &Edit| since.iter().any(|other| other.action.removes(own.action));
        let [creation, at_core] = self.creations();
        let is_contested = |own: &Edit| has(before, own) || has(&at_core, own);
        self.own.iter().chain(&creation).any(|own| is_contested(own) && (has(since, own) || is_removed(own)))
    }

    /// An edge keeps no base of an acknowledged splice or delete. So it cannot merge these into a later epoch.
    fn may_wait_with(&self, reason: &str) -> bool {
        let types = |edit: &Edit| matches!(edit.action, Action::Type(_));
        let splices = self.own.iter().any(|edit| types(edit) && edit.form == Form::Splice);
        let has_other_text = self.life == Life::CreatedTwice || self.others.iter().any(types);
        self.detour == Detour::Restore { has_epoch: true }
            && (splices && has_other_text && reason.contains("the text has changed")
                || self.life == Life::DeletedAtEdge && reason.contains("still to be deleted"))
    }

    /// The edits that the creation of the order stands for, at the edge and at the core.
    fn creations(&self) -> [Vec<Edit>; 2] {
        let set = |at| Edit { action: Action::Set(at), form: Form::Put };
        [0..1, 0..2].map(|fields| Vec::from_iter(fields.map(set).filter(|_| self.life == Life::CreatedTwice)))
    }

    /// Whether the others write a value that the edge writes too, and then remove it.
    fn others_remove_contested(&self) -> bool {
        let is_removed =
            |at: usize, edit: &Edit| self.others[at..].iter().any(|later| later.action.removes(edit.action));
        let is_contested = |edit: &Edit| self.own.iter().any(|own| own.action == edit.action);
        self.others.iter().enumerate().any(|(at, edit)| is_contested(edit) && is_removed(at, edit))
    }

    /// Whether both sides write one value, and the edge then removes it.
    fn removes_contested(&self) -> bool {
        let [creation, at_core] = self.creations();
        let is_contested = |at: usize, removal: &Edit| {
            let is_written = |other: &Edit| {
                let writes_too = |own: &Edit| own.action == other.action || own.form == Form::WholePatch;
                removal.action.removes(other.action) && self.own[..at].iter().chain(&creation).any(writes_too)
            };
            self.others.iter().chain(&at_core).any(is_written)
        };
        self.own.iter().enumerate().any(|(at, removal)| is_contested(at, removal))
    }
}

fn config() -> ProptestConfig {
    let config = ProptestConfig::default();
    let is_chosen = |name: &str| std::env::var_os(name).is_some();
    ProptestConfig {
        cases: if is_chosen("PROPTEST_CASES") { config.cases } else { 500 },
        rng_seed: if is_chosen("PROPTEST_RNG_SEED") { config.rng_seed } else { RngSeed::Fixed(17) },
        ..config
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn a_detour_has_the_effect_of_a_direct_sync(case in case()) {
        case.check();
    }
}
