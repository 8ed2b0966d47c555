//! Released encodings of values that came later than their types. This code converts, and decides nothing.

pub mod conflict_count;
pub mod reason;
