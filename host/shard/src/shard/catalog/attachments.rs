//! Where a cluster stores the bytes of attached files. Each linked cluster has a store of its own.

use serde::{Deserialize, Serialize};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{Nonce, Timeline};

use super::Catalog;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileStore {
    pub url: String,
    /// Names the folder below the URL. It stays when the files move.
    pub id: Nonce,
    /// Whether each node first looks in its data folder, which may have moved.
    pub is_default: bool,
    /// This timeline may delete all uploads from before this time, in milliseconds since 1970. Apart from that, a timeline deletes
    /// only its own, because the original of a restored cluster may still use the store.
    pub owner: (Timeline, u64),
}

#[doc(hidden)]
impl Catalog {
    #[must_use]
    pub const fn file_store(&self) -> Option<&FileStore> {
        self.file_store.as_ref()
    }

    /// Returns whether the step changes anything.
    pub(super) fn check_file_store(&self, next: &FileStore) -> Result<bool, Problem> {
        match self.file_store() {
            Some(present) if present.id != next.id => {
                Err(Problem::new(ProblemKind::Refused, "the cluster has just got another store"))
            }
            present => Ok(present != Some(next)),
        }
    }
}
