//! Draws the shape of a world from its seed.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skerry_host::consensus::snapshot::Thresholds;
use skerry_host::documents::sweep::Retention;
use skerry_host::evaluate::RenewalRule;
use skerry_host::node::Reads;

use super::cities::City;
use super::edges::crews::Company;
use super::faults::Flaw;
use super::features::Features;
use super::restore::Restored;
use crate::checkers::excuse::Findings;

/// The shape of a world.
#[derive(Debug, Clone)]
pub struct Setup {
    pub seed: u64,
    /// Nodes that form the cluster at first.
    pub nodes: u64,
    /// Machines without a node at first. A node may be added there, or replace another one.
    pub spares: u64,
    pub shards: u16,
    pub edges: usize,
    pub thresholds: Thresholds,
    /// How long faults happen, in microseconds of simulated time.
    pub storm_us: u64,
    pub reads: Reads,
    /// How long old versions are kept.
    pub retention: Retention,
    /// How the cluster archives; `None` if it has no archive.
    pub archived: Option<Archived>,
    /// When and how the core is lost and restored from an older copy of a node's folder; `None` if that does not
    /// happen.
    pub restored: Option<Restored>,
    /// Whether clients run transactions.
    pub transactions: bool,
    /// A flaw that all nodes have on purpose.
    pub flaw: Flaw,
    /// Set if the cluster is one of several linked ones.
    pub city: Option<City>,
    /// Set if technicians with their own rights work there.
    pub company: Option<Company>,
    /// Whether the resolver of the articles asks a person, and is rolled back now and then.
    pub has_questions: bool,
    pub findings: Findings,
}

impl Setup {
    /// Draws the shape of a world from its seed. One world in three has an archive.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let nodes = [1, 3, 3, 3, 5, 5, 7][random.random_range(0..7)];
        let shards = [1, 1, 2, 4][random.random_range(0..4)];
        let storm_us = random.random_range(8_000_000..20_000_000);
        let reads = if random.random_bool(0.3) { Reads::Grants } else { Reads::Quorum };
        let spares = random.random_range(0..3);
        let thresholds = thresholds(&mut random);
        let edges = random.random_range(0..4);
        let restored = (edges > 0 && random.random_bool(0.4)).then(|| Restored::draw(&mut random, storm_us));
        let retention = retention(&mut random);
        let archived = seed.is_multiple_of(3).then(|| Archived::draw(&mut StdRng::seed_from_u64(!seed)));
        let (transactions, flaw) = (seed.is_multiple_of(2), Flaw::None);
        Self {
            seed,
            nodes,
            spares,
            shards,
            edges,
            thresholds,
            storm_us,
            reads,
            retention,
            archived,
            restored,
            transactions,
            flaw,
            city: None,
            company: None,
            has_questions: false,
            findings: Findings::default(),
        }
    }

    /// The same world with an archive, from which a lost core is restored.
    #[must_use]
    pub fn archived(seed: u64) -> Self {
        Self { archived: Some(Archived::draw(&mut StdRng::seed_from_u64(!seed))), ..Self::of(seed) }
    }

    /// The same world with a company.
    #[must_use]
    pub fn with_company(self, features: Features) -> Self {
        Self { company: Some(Company::new(features, self.findings.clone())), ..self }
    }

    /// A world for one scenario: one shard, no edges and no spare machines.
    #[must_use]
    pub fn small(seed: u64, nodes: u64, flaw: Flaw) -> Self {
        let thresholds = Thresholds::default();
        let (spares, edges, storm_us, reads, restored) = (0, 0, 0, Reads::Quorum, None);
        let (retention, archived, transactions) = (Retention::default(), None, false);
        Self {
            seed,
            nodes,
            spares,
            shards: 1,
            edges,
            thresholds,
            storm_us,
            reads,
            retention,
            archived,
            restored,
            transactions,
            flaw,
            city: None,
            company: None,
            has_questions: false,
            findings: Findings::default(),
        }
    }
}

/// How a cluster archives.
#[derive(Debug, Clone, Copy)]
pub struct Archived {
    /// How long a write waits at most.
    pub every: Duration,
    pub segment_bytes: usize,
}

impl Archived {
    pub(super) fn draw(random: &mut StdRng) -> Self {
        let every = Duration::from_millis(random.random_range(0..2_000));
        Self { every, segment_bytes: [1, 2_000, 100_000][random.random_range(0..3)] }
    }
}

/// In two worlds of three, old versions are deleted after a few seconds, and documents often begin a new epoch.
fn retention(random: &mut StdRng) -> Retention {
    if random.random_bool(0.3) {
        return Retention::default();
    }
    let mut millis = |most| Duration::from_millis(random.random_range(0..most));
    let (history, read) = (millis(4_000), millis(1_000));
    let renewal = RenewalRule {
        history_bytes: random.random_range(0..8_000),
        writers: random.random_range(2..4),
        silence_ms: random.random_range(0..4_000),
    };
    Retention { history, read, renewal, ..Retention::default() }
}

/// Mostly low thresholds, so that logs are purged and nodes catch up by snapshot. One world in ten has the product's
/// thresholds and purges nothing.
fn thresholds(random: &mut StdRng) -> Thresholds {
    if random.random_bool(0.1) {
        return Thresholds::default();
    }
    Thresholds {
        entries_between: random.random_range(3..30),
        entries_kept: random.random_range(0..10),
        purge_entries_min: random.random_range(1..5),
        log_bytes_max: [2_000, 10_000, u64::MAX][random.random_range(0..3)],
        log_bytes_kept: random.random_range(0..2_000),
        kept_for: Duration::from_millis(random.random_range(0..5_000)),
        chunk_bytes: [1, 500, 4_000, 100_000][random.random_range(0..4)],
        ..Thresholds::default()
    }
}
