//! Histories: random sequences of edits and syncs, and their simpler variants. Every subsequence of a history is a history.

use fastrand::Rng;

use super::file::Edit;
use crate::limits::{STEPS_MAX, STEPS_MIN};

/// Steps name a replica by its index here.
pub(super) const REPLICAS: [&str; 4] = ["core", "edge-1", "edge-2", "edge-3"];
pub(super) const CORE: usize = 0;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct History {
    /// Whether the collection has `settle`.
    pub(super) settle: bool,
    pub(super) steps: Vec<HistoryStep>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HistoryStep {
    pub(super) replica: usize,
    pub(super) action: Action,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// The index of an edit, and the index of a value for each of its parameters.
    Edit {
        index: usize,
        choices: Vec<usize>,
    },
    /// Sends the oldest unsent edit, as over a line that then breaks.
    PushOne,
    Push,
    Pull,
}

impl History {
    /// A history at whose end every replica has every edit.
    pub(super) fn random(random: &mut Rng, edits: &[Edit], settle: bool) -> Self {
        // Some histories lack an edit, or a delete would end most of them early (Groce et al. 2012, "Swarm testing").
        let always = random.usize(..edits.len());
        let used: Vec<_> = (0..edits.len()).filter(|index| *index == always || random.u8(..3) > 0).collect();
        let edges = CORE + 1..REPLICAS.len();
        let mut steps = Vec::new();
        for _ in 0..random.usize(STEPS_MIN..=STEPS_MAX) {
            let edge = random.usize(edges.clone());
            let (replica, action) = match random.u8(..10) {
                0 => (edge, Action::PushOne),
                1..=2 => (edge, Action::Push),
                3..=5 => (edge, Action::Pull),
                _ => {
                    let index = used[random.usize(..used.len())];
                    let choices = edits[index].parameters.values().map(|values| random.usize(..values.len())).collect();
                    (random.usize(..REPLICAS.len()), Action::Edit { index, choices })
                }
            };
            steps.push(HistoryStep { replica, action });
        }
        for action in [Action::Push, Action::Pull] {
            steps.extend(edges.clone().map(|replica| HistoryStep { replica, action: action.clone() }));
        }
        Self { settle, steps }
    }

    /// Variants with fewer steps, fewer replicas or earlier values of parameters. Repeating this always ends.
    pub(super) fn simpler(&self) -> Vec<Self> {
        let mut variants = vec![Self { settle: false, ..self.clone() }];
        let mut add = |change: &dyn Fn(&mut Vec<HistoryStep>)| {
            let mut variant = self.clone();
            change(&mut variant.steps);
            variants.push(variant);
        };
        let count = self.steps.len();
        for replica in 0..REPLICAS.len() {
            add(&|steps| steps.retain(|step| step.replica != replica));
        }
        for at in 0..count {
            add(&|steps| drop(steps.remove(at)));
        }
        for (low, high) in pairs(REPLICAS.len()) {
            add(&|steps| steps.iter_mut().filter(|step| step.replica == high).for_each(|step| step.replica = low));
        }
        for at in 0..count {
            add(&|steps| match &mut steps[at].action {
                Action::Edit { choices, .. } => choices.fill(0),
                action @ Action::PushOne => *action = Action::Push,
                Action::Push | Action::Pull => {}
            });
        }
        for (early, late) in pairs(count) {
            add(&|steps| drop((steps.remove(late), steps.remove(early))));
        }
        variants.retain(|variant| variant != self);
        variants
    }
}

/// All pairs of numbers below `count`, the lower one first.
fn pairs(count: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..count).flat_map(move |low| (low + 1..count).map(move |high| (low, high)))
}
