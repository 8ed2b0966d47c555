//! `cargo xtask sim`: runs the simulation with more seeds than an ordinary test run, or replays a single seed.

/// From this number of seeds on, an optimized build saves more time than it takes.
const OPTIMIZED_SEEDS_MIN: u64 = 1_000;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Run only this seed, and print the nodes' logs (SKERRY_LOG sets the filter)
    #[arg(long, conflicts_with_all = ["seeds", "from", "minutes"])]
    seed: Option<u64>,
    /// How many seeds to run
    #[arg(long, default_value_t = 2_000)]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Stop after this many minutes
    #[arg(long, default_value_t = 600)]
    minutes: u64,
    /// Use the release profile: the seeds run faster, but without debug assertions
    #[arg(long)]
    release: bool,
    /// The profile to build with. `sim` is optimized and has debug assertions [default: sim from 1,000 seeds on, else test]
    #[arg(long, conflicts_with = "release")]
    profile: Option<String>,
}

impl Arguments {
    fn profile(&self) -> &str {
        match &self.profile {
            Some(profile) => profile,
            None if self.release => "release",
            None if self.seed.is_none() && self.seeds >= OPTIMIZED_SEEDS_MIN => "sim",
            None => "test",
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot run cargo")]
    Cargo(#[source] std::io::Error),
    #[error("a seed failed: the output above names it and says how to replay it")]
    Failed,
}

pub(crate) fn run(arguments: &Arguments) -> Result<String, Error> {
    let mut cargo = crate::cargo();
    cargo.args(["test", "--workspace", "--test", "simulation", "--profile", arguments.profile()]);
    cargo.args(["--", "--exact", "--nocapture", "seeds::every_seed_holds"]);
    match arguments.seed {
        Some(seed) => cargo.env("SKERRY_SEED", seed.to_string()),
        None => cargo
            .env("SKERRY_SEEDS", arguments.seeds.to_string())
            .env("SKERRY_FROM", arguments.from.to_string())
            .env("SKERRY_MINUTES", arguments.minutes.to_string()),
    };
    let status = cargo.status().map_err(Error::Cargo)?;
    if status.success() { Ok("no seed failed".to_owned()) } else { Err(Error::Failed) }
}
