//! Limits of schemas. They count work and not time, so every replica reaches them at the same point.

/// The longest schema, in bytes of canonical JSON.
pub const SCHEMA_BYTES_MAX: usize = 64 << 10;
/// Subschemas that a schema uses.
pub const SUBSCHEMAS_MAX: usize = 2_000;
/// Subschemas that one subschema applies to its own value, through `$ref`, `allOf` and the like. Each way counts.
pub const EXPANSION_MAX: u64 = 1_000;
/// Levels of these subschemas.
pub const EXPANSION_DEPTH_MAX: usize = 16;
/// Different patterns in one schema.
pub const PATTERNS_MAX: usize = 64;
/// The memory of one compiled pattern, in bytes.
pub const PATTERN_BYTES_MAX: usize = 1 << 20;
/// The steps of one check. A step is about one rule on one value.
pub const CHECK_STEPS_MAX: u64 = 10_000_000;
/// Levels of subschemas in one check. Each takes room on the stack.
pub const CHECK_DEPTH_MAX: usize = 320;
/// The steps of listing violations, each of which takes memory. Beyond this, only the first violation is found.
pub const REPORT_STEPS_MAX: u64 = 100_000;
/// Runs of concurrent changes whose past views are computed for one check. The core divides a push with more.
pub const RUNS_MAX: usize = 256;
/// Characters of the message of a violation.
pub const MESSAGE_CHARS_MAX: usize = 200;
/// The memory for the fields that one object may not have, in bytes. Beyond this, they count as one violation.
pub const UNEXPECTED_BYTES_MAX: usize = 1 << 20;

/// The unknown keywords of a schema that are reported.
pub const UNKNOWN_KEYWORDS_MAX: usize = 10;
