//! The world of a seed, with a company and the features that the seed draws.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use skerry_host::node::Reads;
use skerry_host::shard::format::Format;

use super::features::{Feature, Features};
use super::restore::Restored;
use super::{Archived, Company, Failure, Report, Setup, cities, run};
use crate::checkers::excuse::{Excuse, Findings};

/// The share of the clusters that read under leases, as the product does by default.
const LEASES: f64 = 0.8;
/// The share of the worlds that begin with the format of the previous release.
const UPGRADES: f64 = 0.25;

/// Changes to the worlds of all seeds.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    /// The features that each world has, whatever it draws.
    pub features: BTreeSet<Feature>,
    /// The excuses whose use is a failure. That changes nothing else in a world.
    pub withdrawn: BTreeSet<Excuse>,
}

/// Runs the world of a seed.
///
/// # Errors
/// The first check that failed.
pub fn run_seed(seed: u64, overrides: &Overrides) -> Result<Report, Box<Failure>> {
    let features = Features(&Features::of(seed).0 | &overrides.features);
    tracing::info!(?features, "a world begins");
    let findings = Findings::without(overrides.withdrawn.clone());
    let company = Company::new(features.clone(), findings.clone());
    let is_upgraded = StdRng::seed_from_u64(seed ^ 0xf0a7).random_bool(UPGRADES);
    company.hold_format(is_upgraded.then_some(Format::SELECTORS));
    let complete = |setup: Setup| {
        let mut random = StdRng::seed_from_u64(setup.seed ^ 0x5eed);
        Setup {
            reads: if random.random_bool(LEASES) { Reads::Grants } else { Reads::Quorum },
            archived: features.has(Feature::Archive).then(|| Archived::draw(&mut random)),
            has_questions: features.has(Feature::Questions),
            company: Some(company.clone()),
            findings: findings.clone(),
            ..setup
        }
    };
    let has_losses = features.has(Feature::ClusterRestore);
    if features.has(Feature::Links) {
        // After a loss, clusters are linked again. That is refused if one of them has deleted a collection meanwhile.
        company.books().keeps_collection = has_losses;
        return cities::run_with(seed, Some(has_losses), &complete);
    }
    let setup = Setup::of(seed);
    let restored = has_losses.then(|| Restored::draw(&mut StdRng::seed_from_u64(!seed), setup.storm_us));
    run(&complete(Setup { restored, ..setup }))
}
