//! Released encodings of values that came later than their types. This code converts, and decides nothing.

mod position;
pub(crate) mod signature;
mod sync_call;
