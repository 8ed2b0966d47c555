//! Limits that are the same for every runtime profile. The limits of a call are in the profile.

use skerry_model::limits::CONFLICTS_MAX;

use crate::bindings::{Choice, Note};

/// Notes in one resolution.
pub const NOTES_MAX: usize = 32;
/// A note's name, in bytes.
pub const NOTE_NAME_BYTES_MAX: usize = 64;
/// Paths that a resolver may ask for.
pub const PATHS_MAX: usize = 64;
/// The length of such a path, in bytes.
pub const PATH_BYTES_MAX: usize = 1_024;
/// The length of a plugin's error message, in bytes. The rest is cut off.
pub const REASON_BYTES_MAX: usize = 512;
/// Compiled plugins that one process keeps. Beyond that, plugins that were not used lately are dropped, and compiled
/// again when they are needed.
pub const PLUGINS_COMPILED_MAX: usize = 32;
/// Locals and operands that the compiler has to track in a component. All of a function's count again at every branch
/// and join. Each may cost the compiler about 100 ns.
pub const COMPILED_VALUES_MAX: usize = 64 << 20;
/// Values that the compiler tracks in one function. It works on one function at a time, and may need about 100 bytes for
/// each value. The largest function of QuickJS has about 250,000.
pub const FUNCTION_VALUES_MAX: usize = 2 << 20;
/// What even an empty function costs the compiler, in the same unit.
pub const FUNCTION_VALUES_MIN: usize = 2_048;
/// Examples that a merge policy may return.
pub const EXAMPLES_MAX: usize = 256;
/// The example files inside a component, in bytes of CBOR.
pub const EMBEDDED_EXAMPLES_BYTES_MAX: usize = 256 << 10;
/// The fuel of a law check for each [`LAW_FUEL_CASES`] cases, as a multiple of the fuel of one call.
pub const LAW_FUEL_CALLS: u64 = 16;
/// The cases that share one such amount of fuel.
pub const LAW_FUEL_CASES: u32 = 100;
/// How long a law check may run beyond its time, in milliseconds. Then the host gives up, without judging the plugin.
pub const LAW_OVERTIME_MS_MAX: u64 = 300_000;
/// The accuracy of a call's time limit, in milliseconds.
pub const ALARM_TICK_MS: u64 = 50;
/// A process with this much free address space reserves 4 GiB for each memory of a call, which saves the bounds checks.
pub const AMPLE_ADDRESS_SPACE_BYTES: u64 = 256 << 30;
/// Memories, and tables, of all simultaneous calls in a pooled runtime. A further call is a failure of the host.
#[cfg(not(target_family = "wasm"))]
pub(crate) const POOL_SLOTS: u32 = 256;
/// Unused slots that stay prepared for their last plugin.
#[cfg(not(target_family = "wasm"))]
pub(crate) const POOL_WARM_SLOTS: u32 = 16;
/// The written pages that a slot resets and keeps after a call, in bytes. It returns the others to the system.
#[cfg(not(target_family = "wasm"))]
pub(crate) const POOL_RESIDENT_BYTES: usize = 256 << 10;
/// The guard around a memory that reserves only the profile's limit.
pub const SMALL_GUARD_BYTES: u64 = 64 << 10;
/// The room behind a memory of byte code, into which it grows without being copied.
pub(crate) const BYTECODE_GROWTH_BYTES: u64 = 256 << 10;

/// What wasmtime counts for the lists in the largest valid answer, in addition to their text.
pub(crate) const ANSWER_OVERHEAD_BYTES: usize =
    CONFLICTS_MAX * size_of::<Choice>() + NOTES_MAX * size_of::<Note>() + PATHS_MAX * size_of::<String>();
