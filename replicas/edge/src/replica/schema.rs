//! Checks local writes against the schema of their collection. This is the edge's only use of the validator. Without the
//! feature `schemas`, only the core checks.

use bytes::Bytes;
use skerry_channel::checked::{SchemaDigest, with_digest};
use skerry_channel::message::Collection;
use skerry_model::document::View;
use skerry_model::problem::{Problem, ProblemKind};

use super::Answer;

/// The document before and after a write, as its writer sees it.
pub(super) type WriterViews = (Option<View>, Option<View>);

/// Checks a write, and says so in its change frame. `views` is called only if the collection has a schema.
pub(super) fn checked(collection: &Collection, frame: Bytes, views: &dyn Fn() -> Answer<WriterViews>) -> Answer<Bytes> {
    let Some(text) = &collection.schema else { return Ok(frame) };
    marked(frame, check(text, &views()?)?)
}

/// Gives a new frame of a change the mark of its earlier frame.
pub(super) fn marked_like(frame: Bytes, earlier: &[u8]) -> Answer<Bytes> {
    marked(frame, SchemaDigest::in_frame(earlier))
}

fn marked(frame: Bytes, digest: Option<SchemaDigest>) -> Answer<Bytes> {
    with_digest(frame, digest).map_err(|error| Problem::new(ProblemKind::TooLarge, error.to_string()))
}

#[cfg(feature = "schemas")]
fn check(text: &View, (before, after): &WriterViews) -> Answer<Option<SchemaDigest>> {
    // A newer core may accept schemas that this release cannot compile. Then only the core checks.
    let Ok(schema) = skerry_schema::Schema::compiled(text) else { return Ok(None) };
    schema.check_write(before.as_ref(), after.as_ref())?;
    Ok(Some(SchemaDigest::of(text)))
}

#[cfg(not(feature = "schemas"))]
fn check(_: &View, _: &WriterViews) -> Answer<Option<SchemaDigest>> {
    Ok(None)
}
