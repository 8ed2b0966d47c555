//! Limits of the evaluations that run at once.

use std::time::Duration;

use skerry_guest::laws::Effort;

/// Evaluations without a plugin that run at once outside the tokio workers.
pub const EVALUATION_THREADS: usize = 4;
/// Heavy evaluations that run at once. One thread is left for light evaluations.
pub const HEAVY_EVALUATIONS: usize = EVALUATION_THREADS - 1;
/// An evaluation is heavy if it works on at least this many bytes and operations.
pub const HEAVY_EVALUATION_MIN: usize = 128 << 10;
/// Bytes and operations of all heavy evaluations that run at once. A larger evaluation runs alone. Each operation takes
/// several hundred bytes of memory while it is evaluated.
pub const HEAVY_WEIGHT_MAX: usize = 1 << 20;
/// The memory budget that a node needs for each heavy evaluation that runs at once, and for each spare plugin thread.
pub const BUDGET_BYTES_PER_EVALUATION: u64 = 256 << 20;
/// After an evaluation in which a plugin failed, its place stays taken for this many times the duration of the
/// evaluation. So a failing plugin slows down only the collections that use it.
pub const PLUGIN_REST_FACTOR: u32 = 8;
/// The longest time that the place of a failed plugin stays taken.
pub const PLUGIN_REST_MAX: Duration = Duration::from_secs(2);
/// Evaluations of one plugin version that run at once.
pub const EVALUATIONS_OF_A_PLUGIN: usize = EVALUATION_THREADS * 3 / 4;
/// Threads that all plugins share. Each plugin version also has one of its own.
pub const SPARE_PLUGIN_THREADS: usize = EVALUATIONS_OF_A_PLUGIN - 1;
/// Writes of one tenant that wait for a plugin, or as heavy evaluations, however long that takes.
pub(super) const PATIENT_WRITES_MAX: usize = 32;
/// How long a further write waits. After that, the answer is 429.
pub(super) const FURTHER_WRITE_PATIENCE: Duration = Duration::from_secs(5);
/// How many cases the law check tries before a plugin is deployed, and how long it may take.
pub const LAW_EFFORT: Effort = Effort { cases: 100, time: Duration::from_secs(20), cases_min: LAW_CASES_MIN };
/// A plugin that completes fewer cases than this with the fuel of the check is too slow to be checked.
pub const LAW_CASES_MIN: u32 = 20;
