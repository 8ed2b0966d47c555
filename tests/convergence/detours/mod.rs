//! A write that takes a detour has the effect of a direct sync. Each case plays the same edits twice, directly and by a detour, and
//! compares the results. The direct route never rebases anything, so it is the oracle.
//!
//! A person's retry or apply is compared with a direct write that has no confirmations, and is later than all others. Under a document
//! resolver, no rebased write has confirmations, and neither has the copy of a linked cluster's write.
//!
//! `PROPTEST_CASES` sets the number of cases, and `PROPTEST_RNG_SEED` chooses others.

mod examples;
mod found;
mod order;
mod outcome;
mod play;
mod predictions;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::Value;

use self::order::{Action, Edit, Focus, Form, edit, focus};
use self::outcome::Outcome;
use self::play::{EDGE, Life, OWN_NUMBERS, Play, Setup, at};

const STOCK: &str = "plugin:stock";
const POLICIES: [&str; 3] = ["lww", "json", STOCK];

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

#[derive(Debug, Clone)]
struct Case {
    setup: Setup,
    detour: Detour,
    own: Vec<Edit>,
    others: Vec<Edit>,
    /// For each own edit, how many of the others' edits are earlier.
    earlier: Vec<usize>,
}

fn case(focus: Focus) -> impl Strategy<Value = Case> {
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
    let own = prop::collection::vec(
        (edit(focus, &[Form::Put, Form::Patch, Form::WholePatch, Form::Splice]), 0..=4_usize),
        1..=4,
    );
    // The confirmations of others leave no trace in the content.
    let others = prop::collection::vec(edit(focus, &[Form::Put, Form::Patch, Form::Splice]), 0..=4);
    let life = prop_oneof![
        5 => Just(Life::Shared),
        1 => Just(Life::CreatedTwice),
        1 => Just(Life::DeletedAtEdge),
        1 => Just(Life::DeletedAtCore),
    ];
    let setup = (prop::sample::select(&POLICIES[..]), life, prop::bool::weighted(0.7), prop::bool::weighted(0.3))
        .prop_map(|(policy, life, has_plugins, books_hours)| Setup { policy, life, has_plugins, books_hours });
    (setup, detour, own, others).prop_map(|(mut setup, detour, own, others)| {
        let (mut own, mut earlier): (Vec<_>, Vec<_>) = own.into_iter().unzip();
        earlier.sort_unstable();
        // One request is one write, and has the time of its arrival.
        if let Detour::Base { .. } = detour {
            own.truncate(1);
            earlier = vec![others.len()];
            setup.books_hours = false;
        }
        setup.life = match (detour, setup.life) {
            (Detour::Base { .. }, Life::CreatedTwice | Life::DeletedAtEdge)
            // An undelete is an edit, which the direct route lacks.
            | (Detour::UndoneDelete { .. }, Life::DeletedAtEdge)
            // The copy from a restored core has no deleted documents.
            | (Detour::Restore { .. }, Life::DeletedAtCore) => Life::Shared,
            _ => setup.life,
        };
        Case { setup, detour, own, others, earlier }
    })
}

impl Case {
    fn directly(&self) -> Outcome {
        let is_chosen = self.detour.is_chosen();
        let policy = if is_chosen && self.setup.policy == "json" { "lww" } else { self.setup.policy };
        let mut play = Play::new(Setup { policy, ..self.setup });
        let edits = self.own.iter().zip(&self.earlier).map(|(edit, earlier)| {
            let edit =
                if self.detour.keeps_confirmations(self.setup.policy) { *edit } else { edit.without_confirmations() };
            (edit, if is_chosen { self.others.len() } else { *earlier })
        });
        play.work_offline(edits);
        self.others.iter().enumerate().for_each(|(number, edit)| play.write_at_core(number, *edit));
        play.end_work_at_core();
        play.outcome()
    }

    /// `None` if a write waits, as the inputs predict.
    fn by_detour(&self) -> Option<Outcome> {
        let mut play = match self.detour {
            Detour::Link { .. } => Play::with_link(self.setup),
            _ => Play::new(self.setup),
        };
        let base = play.world.core.etag(&at());
        if self.detour == Detour::Fork {
            play.fork();
        }
        if !matches!(self.detour, Detour::Base { .. }) {
            play.work_offline(self.own.iter().copied().zip(self.earlier.iter().copied()));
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
        play.end_work_at_core();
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
        let mut direct = self.directly();
        let Some(mut detour) = self.by_detour() else { return };
        assert_eq!(detour.hours, direct.hours);
        if self.expects_no_order() {
            return assert_eq!(detour.order, Value::Null);
        }
        if detour.order.is_null() || direct.order.is_null() {
            let may_stay_deleted = detour.order.is_null() && self.may_stay_deleted();
            return assert!(may_stay_deleted || detour.order == direct.order, "{}\n{}", detour.order, direct.order);
        }
        self.leave_out_removed(&mut detour, &mut direct);
        match (self.detour.is_chosen(), self.setup.policy) {
            // The replay at the core chooses the winner, and knows neither value's time.
            (false, STOCK) if !self.setup.has_plugins && self.has_contested() && detour.shown() != direct.shown() => {
                assert_eq!(detour.outline(), direct.outline());
                assert_eq!(detour.order["remaining"], direct.order["remaining"]);
                assert!(detour.has_conflicts, "no conflict shows the value that has lost");
            }
            (true, _) | (false, STOCK) => assert_eq!(detour.shown(), direct.shown()),
            (false, policy) if self.copy_meets_replaced_value() => {
                assert!(policy == "json" || detour.shown() == direct.shown(), "{}\n{}", detour.shown(), direct.shown());
                assert_eq!(detour.outline(), direct.outline());
                let listed = detour.candidates();
                for (path, values) in direct.candidates() {
                    assert!(values.is_subset(&listed[&path]), "{path}: {listed:?}");
                }
            }
            // The ids of operations choose the winner, and an epoch loses them.
            (false, "json") => assert_eq!(detour.with_candidates(), direct.with_candidates()),
            (false, _) => {
                assert_eq!((detour.shown(), detour.with_candidates()), (direct.shown(), direct.with_candidates()))
            }
        }
    }

    /// Compares the values that both sides write and one side removes, as far as the content can tell. Then leaves them out.
    fn leave_out_removed(&self, detour: &mut Outcome, direct: &mut Outcome) {
        let by_edge = self.contested_and_removed();
        let mut unknown = self.overruled_and_removed();
        // The person has decided against the others' value before the removal.
        unknown.extend(by_edge.iter().filter(|_| self.detour.is_chosen()));
        detour.leave_out(&unknown);
        direct.leave_out(&unknown);
        assert_eq!(detour.outline(), direct.outline());
        // The content has no trace of the count that a line had at its removal.
        let removed = [by_edge, self.contested_and_removed_by_others()].concat();
        let (lines, fields): (Vec<_>, Vec<_>) = removed.into_iter().partition(|it| matches!(it, Action::CountLine(_)));
        detour.leave_out(&lines);
        direct.leave_out(&lines);
        if self.setup.policy == "lww" || (self.setup.policy == STOCK && matches!(self.detour, Detour::Link { .. })) {
            assert_eq!(detour.shown(), direct.shown());
        }
        detour.leave_out(&fields);
        direct.leave_out(&fields);
    }
}

/// A fixed seed, unless the environment asks for a search.
pub(super) fn config() -> ProptestConfig {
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
    fn a_detour_has_the_effect_of_a_direct_sync(case in focus().prop_flat_map(case)) {
        case.check();
    }
}
