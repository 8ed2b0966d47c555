//! The difference between two states of a document, which the core logs and sends instead of the new state. It is the new
//! state, compressed by zstd with the old one as its dictionary, as `zstd --patch-from` does it.

use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::compression;

/// More bytes than a state and the numbers of its operations can have.
const PATCHED_STATE_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Patch(Bytes);

impl Patch {
    /// The patch that turns `old` into `new`.
    #[must_use]
    pub fn between(old: &[u8], new: &[u8]) -> Self {
        Self(compression::compress_after(old, new).into())
    }

    /// Turns the old state into the new one.
    ///
    /// # Errors
    /// If the patch is damaged, or belongs to another state.
    pub fn apply(&self, old: &[u8]) -> io::Result<Bytes> {
        compression::decompress_after(old, &self.0, PATCHED_STATE_BYTES_MAX).map(Bytes::from)
    }

    /// The length of the patch.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_patch_turns_the_old_state_into_the_new_one(old: Vec<u8>, new: Vec<u8>) {
            prop_assert_eq!(&Patch::between(&old, &new).apply(&old).unwrap()[..], new);
        }
    }

    #[test]
    fn a_small_change_of_a_large_state_is_small() {
        let old: Vec<u8> =
            (0..300_000_u32).flat_map(|number| number.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
        let mut new = old.clone();
        (new[100], new[1_100_000]) = (0, 0);
        let patch = Patch::between(&old, &new);
        assert!(patch.bytes() < 500, "{}", patch.bytes());
        assert_eq!(&patch.apply(&old).unwrap()[..], new);
        let mut other = old;
        other[600_000] ^= 1;
        assert!(patch.apply(&other).is_err(), "it belongs to another state");
    }
}
