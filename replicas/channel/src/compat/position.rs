//! [`Position::Copy`] always names a document. No collection has the id 0, so a document there stands for the start of a copy.

use skerry_model::{CollectionId, DocumentKey, VersionId};

use crate::pull::Position;

impl Position {
    /// A copy that has passed no document yet, and whose feed continues after a given version.
    #[doc(hidden)]
    #[must_use]
    pub fn start_of_copy(feed_after: VersionId) -> Self {
        let key = DocumentKey::new("0").expect("it is a valid key");
        Self::Copy { feed_after, after: (CollectionId::new(0), key) }
    }
}
