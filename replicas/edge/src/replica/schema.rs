//! Checks local writes against the schema of their collection. This is the edge's only use of the validator. Without the
//! feature `schemas`, only the core checks.

use bytes::Bytes;
use skerry_channel::change;
use skerry_channel::checked::{SchemaDigest, with_digest};
use skerry_channel::message::Collection;
use skerry_channel::refused::{Ticket, with_ticket};
use skerry_model::DocumentKey;
use skerry_model::document::View;
use skerry_model::problem::{Problem, ProblemKind};

use super::{Answer, Replica};

/// The document before and after a write, as its writer sees it.
pub(super) type WriterViews = (Option<View>, Option<View>);

impl Replica {
    /// Checks a write against the schema and the rule, and marks its frame with the schema. `views` is called only if the
    /// collection has one of them.
    pub(super) fn checked(
        &self,
        (collection, key): (&Collection, &DocumentKey),
        frame: Bytes,
        views: &dyn Fn() -> Answer<WriterViews>,
    ) -> Answer<Bytes> {
        if collection.schema.is_none() && self.known.rule(&collection.name).is_none() {
            return Ok(frame);
        }
        let ((before, after), mut digest) = (views()?, None);
        if let Some(text) = &collection.schema
            && self.resolvers.check_write(text, before.as_ref(), after.as_ref())?
        {
            digest = Some(SchemaDigest::of(text));
        }
        self.judge((collection, key), before.as_ref(), after.as_ref())?;
        marked(frame, digest)
    }
}

/// Gives a new frame of a change the marks of its earlier frame.
pub(super) fn marked_like(frame: Bytes, earlier: &[u8]) -> Answer<Bytes> {
    with_ticket(marked(frame, SchemaDigest::in_frame(earlier))?, Ticket::in_frame(earlier)).map_err(too_large)
}

fn marked(frame: Bytes, digest: Option<SchemaDigest>) -> Answer<Bytes> {
    with_digest(frame, digest).map_err(too_large)
}

pub(super) fn too_large(error: change::Error) -> Problem {
    Problem::new(ProblemKind::TooLarge, error.to_string())
}

#[cfg(feature = "schemas")]
pub(super) fn check(text: &View, before: Option<&View>, after: Option<&View>) -> Answer<bool> {
    skerry_schema::check_at_edge(text, before, after)
}

#[cfg(not(feature = "schemas"))]
pub(super) fn check(_: &View, _: Option<&View>, _: Option<&View>) -> Answer<bool> {
    Ok(false)
}
