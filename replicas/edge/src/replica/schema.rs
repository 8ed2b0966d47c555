//! Checks local writes against the schema of their collection. This is the edge's only use of the validator. Without the
//! feature `schemas`, only the core checks.

use bytes::Bytes;
use skerry_channel::checked::{SchemaDigest, with_digest};
use skerry_channel::message::Collection;
use skerry_model::document::View;
use skerry_model::problem::{Problem, ProblemKind};

use super::{Answer, Replica};

/// The document before and after a write, as its writer sees it.
pub(super) type WriterViews = (Option<View>, Option<View>);

impl Replica {
    /// Checks a write, and says so in its change frame. `views` is called only if the collection has a schema.
    pub(super) fn checked(
        &self,
        collection: &Collection,
        frame: Bytes,
        views: &dyn Fn() -> Answer<WriterViews>,
    ) -> Answer<Bytes> {
        let Some(text) = &collection.schema else { return Ok(frame) };
        let (before, after) = views()?;
        let is_checked = self.resolvers.check_write(text, before.as_ref(), after.as_ref())?;
        marked(frame, is_checked.then(|| SchemaDigest::of(text)))
    }
}

/// Gives a new frame of a change the mark of its earlier frame.
pub(super) fn marked_like(frame: Bytes, earlier: &[u8]) -> Answer<Bytes> {
    marked(frame, SchemaDigest::in_frame(earlier))
}

fn marked(frame: Bytes, digest: Option<SchemaDigest>) -> Answer<Bytes> {
    with_digest(frame, digest).map_err(|error| Problem::new(ProblemKind::TooLarge, error.to_string()))
}

#[cfg(feature = "schemas")]
pub(super) fn check(text: &View, before: Option<&View>, after: Option<&View>) -> Answer<bool> {
    skerry_schema::check_at_edge(text, before, after)
}

#[cfg(not(feature = "schemas"))]
pub(super) fn check(_: &View, _: Option<&View>, _: Option<&View>) -> Answer<bool> {
    Ok(false)
}
