//! Causes the faults of edges. Edges run in rougher places than core nodes, so they lose folders and have clocks that
//! are wrong by decades.

use std::sync::atomic::Ordering;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skerry_model::Origin;
use skerry_store::simulated::Disk;

use super::super::faults::{Counts, FaultKind};
use super::machine::EdgeMachine;
use super::wire::Manners;

/// The average time between two faults of one edge, in microseconds.
const EVERY_US: u64 = 1_200_000;
/// The share of faults that concern an edge's folder.
const FOLDERS: f64 = 0.2;
/// How far an edge's clock may be wrong, in milliseconds: 40 years.
const SKEW_MS_MAX: i64 = 40 * 365 * 24 * 3_600 * 1_000;

pub(crate) struct EdgeStorm {
    random: StdRng,
    next_us: u64,
    /// The average time between two faults of one edge, in microseconds.
    every_us: u64,
    /// When each present fault ends, the edge that has it, and how to undo it.
    until: Vec<(u64, usize, Undo)>,
    /// Whether the core may lose writes that it acknowledged. Then nothing happens to edges' folders.
    may_be_restored: bool,
    /// An older copy of one edge's disk, and the index of that edge.
    older: Option<(usize, Disk)>,
}

enum Undo {
    Start,
    Mend,
    Manners,
}

impl EdgeStorm {
    /// Faults are `rarity` times as rare as usual.
    pub(crate) fn new(seed: u64, may_be_restored: bool, rarity: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            next_us: 0,
            every_us: EVERY_US * rarity,
            until: Vec::new(),
            may_be_restored,
            older: None,
        }
    }

    /// Undoes the faults whose time is over, and perhaps begins a new one. Returns the edge that was restarted on
    /// another folder, if any.
    pub(crate) fn blow(&mut self, edges: &mut Vec<EdgeMachine>, now_us: u64, counts: &mut Counts) -> Option<Origin> {
        if edges.is_empty() {
            return None;
        }
        let (over, lasting) = std::mem::take(&mut self.until).into_iter().partition(|(until, ..)| *until <= now_us);
        self.until = lasting;
        over.into_iter().for_each(|(_, at, undo)| undo_one(&mut edges[at], &undo));
        for (at, edge) in edges.iter_mut().enumerate() {
            let is_waited_for = self.until.iter().any(|(_, of, undo)| *of == at && matches!(undo, Undo::Start));
            if edge.has_stopped() && !is_waited_for {
                edge.kill();
                self.until.push((now_us + self.random.random_range(20_000..1_000_000), at, Undo::Start));
            }
        }
        if now_us >= self.next_us {
            self.next_us = now_us + self.random.random_range(0..2 * self.every_us) / edges.len() as u64;
            let at = self.random.random_range(0..edges.len());
            if !self.may_be_restored && self.random.random_bool(FOLDERS) {
                return self.change_folder(at, edges, counts);
            }
            self.strike(at, &mut edges[at], now_us, counts);
        }
        None
    }

    /// Does one of three things: copies an edge's folder, starts a second machine on a copy, or restarts the edge on an
    /// older or empty folder. The last one happens only when the core has all that the edge wrote.
    fn change_folder(&mut self, at: usize, edges: &mut Vec<EdgeMachine>, counts: &mut Counts) -> Option<Origin> {
        let has_twins = edges.iter().any(|edge| edge.has_twin);
        let edge = &mut edges[at];
        let status = edge.edge().filter(|_| !edge.has_stopped() && !edge.has_twin)?.status();
        match self.random.random_range(0..3) {
            0 => self.older = Some((at, edge.copy_disk())),
            1 if !has_twins => {
                let mut twin = edge.twin(self.random.random());
                twin.start();
                edges.push(twin);
                counts.add(FaultKind::EdgeClone);
            }
            _ if status.connected && status.copied && status.unsent == 0 && status.stranded == 0 => {
                edge.put_back(self.older.take_if(|(of, _)| *of == at).map(|(_, disk)| disk));
                counts.add(FaultKind::EdgePutBack);
                return Some(edge.replica.clone());
            }
            _ => {}
        }
        None
    }

    /// Undoes the faults of an edge that leaves for another cluster.
    pub(crate) fn forget(&mut self, at: usize, edges: &mut [EdgeMachine]) {
        self.until.extract_if(.., |(_, of, _)| *of == at).for_each(|(.., undo)| undo_one(&mut edges[at], &undo));
    }

    /// Undoes all faults and starts every edge that does not run.
    pub(crate) fn end(&mut self, edges: &mut [EdgeMachine]) {
        for (_, at, undo) in std::mem::take(&mut self.until) {
            undo_one(&mut edges[at], &undo);
        }
        for edge in edges {
            edge.spare();
            if edge.has_stopped() {
                edge.kill();
                edge.start();
            }
        }
    }

    fn strike(&mut self, at: usize, edge: &mut EdgeMachine, now_us: u64, counts: &mut Counts) {
        let random = &mut self.random;
        match random.random_range(0..9) {
            0 | 1 if !edge.has_stopped() => {
                edge.kill();
                counts.add(FaultKind::EdgeCrash);
                self.until.push((now_us + random.random_range(20_000..3_000_000), at, Undo::Start));
            }
            2 => {
                edge.kill_at_commit(random.random_range(0..5), random.random_bool(0.5));
                counts.add(FaultKind::EdgeCommitCut);
            }
            3..5 => {
                edge.wire.set_cut(true);
                counts.add(FaultKind::EdgeCutOff);
                self.until.push((now_us + random.random_range(500_000..8_000_000), at, Undo::Mend));
            }
            5 | 6 => {
                edge.skew_ms.store(random.random_range(-SKEW_MS_MAX..SKEW_MS_MAX), Ordering::Relaxed);
                counts.add(FaultKind::EdgeClock);
            }
            _ => {
                // Some lines are so slow that one second's data takes minutes.
                let rate = if random.random_bool(0.3) { random.random_range(500..20_000) } else { u32::MAX };
                if rate < u32::MAX {
                    counts.add(FaultKind::SlowLine);
                }
                edge.wire.set_manners(Manners {
                    rate,
                    delay_us_max: random.random_range(1_000..500_000),
                    requests_lost: random.random_range(0.0..0.2),
                    answers_lost: random.random_range(0.0..0.5),
                    repeated: random.random_range(0.0..0.5),
                });
                self.until.push((now_us + random.random_range(500_000..5_000_000), at, Undo::Manners));
            }
        }
    }
}

fn undo_one(edge: &mut EdgeMachine, undo: &Undo) {
    match undo {
        Undo::Start if edge.edge().is_none() => edge.start(),
        Undo::Start => {}
        Undo::Mend => edge.wire.set_cut(false),
        Undo::Manners => edge.wire.set_manners(Manners::GOOD),
    }
}
