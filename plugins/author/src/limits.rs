//! The bounds of a simulation.

/// The random steps of the shortest history: two edits, which the syncs at its end then merge.
pub(crate) const STEPS_MIN: usize = 2;
/// The random steps of the longest history.
pub(crate) const STEPS_MAX: usize = 40;
/// Histories that are played to make a failing one shorter.
pub(crate) const SHRINK_PLAYS_MAX: usize = 2_000;
/// Results of one jq filter. More than these are taken as an endless loop.
pub(crate) const FILTER_RESULTS_MAX: usize = 10_000;
