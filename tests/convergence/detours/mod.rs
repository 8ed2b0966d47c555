//! A write that takes a detour has the effect of a direct sync. Each case plays the same edits twice, directly and by a detour, and
//! compares the results. The direct route never rebases anything, so it is the oracle.
//!
//! A person's retry or apply is compared with a direct write that has no confirmations, and is later than all others. Under a document
//! resolver, no detour has confirmations.
//!
//! `PROPTEST_CASES` sets the number of cases, and `PROPTEST_RNG_SEED` chooses others.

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
use skerry_tests::edge::Edge;

use self::order::{Edit, Form, edit};
use crate::world::{World, bundled};

const STOCK: &str = "plugin:stock";
const POLICIES: [&str; 3] = ["lww", "json", STOCK];
const EDGE: &str = "van";
/// The time between two edits, in milliseconds.
const STEP_MS: u64 = 1_000;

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
}

impl Detour {
    const fn is_chosen(self) -> bool {
        !matches!(self, Self::Epoch { .. } | Self::TwoEpochs)
    }
}

#[derive(Debug, Clone)]
struct Case {
    policy: &'static str,
    detour: Detour,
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
    ];
    let own =
        prop::collection::vec((edit(&[Form::Put, Form::Patch, Form::WholePatch, Form::Splice]), 0..=4_usize), 1..=4);
    // The confirmations of others leave no trace in the content.
    let others = prop::collection::vec(edit(&[Form::Put, Form::Patch, Form::Splice]), 0..=4);
    (prop::sample::select(&POLICIES[..]), detour, own, others).prop_map(|(policy, detour, own, others)| {
        let (own, mut earlier): (Vec<_>, Vec<_>) = own.into_iter().unzip();
        earlier.sort_unstable();
        Case { policy, detour, own, others, earlier }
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
    edge: Edge,
    began_ms: u64,
}

impl Play {
    fn new(policy: &str) -> Self {
        let mut world = World::with_text(&[("orders", policy)], "/report");
        world.core.step(&CatalogStep::RaiseFormat(Format::newest()));
        world.core.renews = false;
        world.core.write(&at(), Write::Patch(order::first())).unwrap();
        let began_ms = world.core.now_ms;
        let mut edge = Edge::new(EDGE, 7, began_ms, bundled());
        edge.settle(&mut world.core);
        Self { world, edge, began_ms }
    }

    fn write_offline(&mut self, number: usize, edit: Edit, earlier: usize) {
        self.edge.set_clock(self.began_ms + earlier as u64 * STEP_MS + STEP_MS / 2 + 10 * number as u64);
        let seen = self.edge.view(&at()).unwrap().0.object().unwrap();
        if let Some(write) = edit.write(&seen.into(), 10 + u32::try_from(number).unwrap()) {
            self.edge.write(&at(), write).unwrap();
        }
    }

    fn write_at_core(&mut self, number: usize, edit: Edit) {
        let core = &mut self.world.core;
        core.now_ms = self.began_ms + (number as u64 + 1) * STEP_MS;
        let seen = core.view(&at()).unwrap().0.object().unwrap();
        if let Some(write) = edit.write(&seen.into(), 100 + u32::try_from(number).unwrap()) {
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
        self.edge.settle(&mut self.world.core);
        self.world.edges[0].settle(&mut self.world.core);
        let shown = self.world.core.view(&at());
        assert_eq!(self.edge.view(&at()), shown);
        assert_eq!(self.world.edges[0].view(&at()), shown);
        let order = Value::from(shown.unwrap().0.object().unwrap());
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
        let mut play = Play::new(if is_chosen && self.policy == "json" { "lww" } else { self.policy });
        for (number, (edit, earlier)) in self.own.iter().zip(&self.earlier).enumerate() {
            match is_chosen {
                true => play.write_offline(number, edit.without_confirmations(), self.others.len()),
                false if self.policy == STOCK => play.write_offline(number, edit.without_confirmations(), *earlier),
                false => play.write_offline(number, *edit, *earlier),
            }
        }
        self.others.iter().enumerate().for_each(|(number, edit)| play.write_at_core(number, *edit));
        play.outcome()
    }

    fn by_detour(&self) -> Outcome {
        let mut play = Play::new(self.policy);
        for (number, (edit, earlier)) in self.own.iter().zip(&self.earlier).enumerate() {
            play.write_offline(number, *edit, *earlier);
        }
        let epoch_at = match self.detour {
            Detour::Epoch { after, .. } => Some(after.min(self.others.len())),
            Detour::TwoEpochs | Detour::EpochAndRetry | Detour::EpochAndApply => Some(self.others.len()),
            Detour::Retry | Detour::Apply => None,
        };
        for number in 0..=self.others.len() {
            if epoch_at == Some(number) {
                play.begin_epoch();
            }
            if let Some(edit) = self.others.get(number) {
                play.write_at_core(number, *edit);
            }
        }
        play.pass_time();
        match self.detour {
            Detour::Epoch { pulls_first: true, .. } => play.pull(),
            Detour::Epoch { pulls_first: false, .. } => {}
            Detour::TwoEpochs => {
                play.rebase();
                play.begin_epoch();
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
                return play.outcome();
            }
        }
        play.edge.settle(&mut play.world.core);
        assert_eq!(play.edge.stranded(), Vec::<String>::new(), "no edit of these must wait");
        play.outcome()
    }

    fn check(&self) {
        let direct = self.directly();
        let detour = self.by_detour();
        match (self.detour.is_chosen(), self.policy) {
            // The person has decided against the others' value before the removal.
            (true, _) if self.removes_contested() => {}
            (false, _) if self.removes_contested() => assert_eq!(detour.outline(), direct.outline()),
            (true, _) | (false, STOCK) => assert_eq!(detour.shown(), direct.shown()),
            // The ids of operations choose the winner, and an epoch loses them.
            (false, "json") => assert_eq!(detour.with_candidates(), direct.with_candidates()),
            (false, _) => {
                assert_eq!((detour.shown(), detour.with_candidates()), (direct.shown(), direct.with_candidates()))
            }
        }
    }

    /// Whether both sides write one value, and the edge then removes it.
    fn removes_contested(&self) -> bool {
        let is_contested = |at: usize, removal: &Edit| {
            let is_written = |other: &Edit| {
                let writes_too = |own: &Edit| own.action == other.action || own.form == Form::WholePatch;
                removal.action.removes(other.action) && self.own[..at].iter().any(writes_too)
            };
            self.others.iter().any(is_written)
        };
        self.own.iter().enumerate().any(|(at, removal)| is_contested(at, removal))
    }
}

fn config() -> ProptestConfig {
    let config = ProptestConfig::default();
    let is_chosen = |name: &str| std::env::var_os(name).is_some();
    ProptestConfig {
        cases: if is_chosen("PROPTEST_CASES") { config.cases } else { 400 },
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
