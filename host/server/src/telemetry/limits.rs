//! Limits of the collection of metrics.

/// Edges with metrics of their own: those that are furthest behind.
pub const EDGES_SHOWN_MAX: usize = 100;
/// After counting rows for its metrics, a node rests this many times as long as the count took.
pub const CENSUS_REST_FACTOR: u32 = 100;
/// Rows that such a count reads at once.
pub const CENSUS_STEP_ROWS: usize = 1_000;
