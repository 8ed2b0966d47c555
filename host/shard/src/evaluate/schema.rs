//! Checks writes against the schema of their collection. Changes of linked clusters, repairs and reviews are merges, and
//! are never checked.
//!
//! Offline writers cannot know each other's changes, so no merge could be refused fairly.

use std::sync::Arc;

use skerry_channel::authority::SchemaUse;
use skerry_channel::change::Change;
use skerry_channel::checked::SchemaDigest;
use skerry_channel::message::Push;
use skerry_model::document::View;
use skerry_model::engine::Delta;
use skerry_model::policy::{Chooser, EngineKind, Policy};
use skerry_model::problem::Problem;
use skerry_schema::{MergedWrite, Schema};

use super::rights::WriteRights;
use super::working_document::NewView;
use super::{WorkingDocument, chooser};

impl WriteRights<'_> {
    /// `None` also if the writer is exempt from the schema.
    pub(super) fn schema(self) -> Result<Option<Arc<Schema>>, Problem> {
        let text = self.collection.schema.text.as_ref().filter(|_| self.checks.schema == SchemaUse::Check);
        Ok(text.map(Schema::compiled).transpose()?)
    }

    /// Checks a write whose writer saw `before`.
    pub(super) fn check_schema(self, before: Option<&View>, after: Option<&View>) -> Result<(), Problem> {
        self.schema()?.map_or(Ok(()), |schema| schema.check_write(before, after))
    }
}

/// A version that a merge document is about to get.
pub(super) struct NextVersion<'a> {
    pub(super) rights: WriteRights<'a>,
    pub(super) working: &'a WorkingDocument,
    pub(super) new: &'a NewView,
}

impl NextVersion<'_> {
    /// Checks a write to the present version.
    pub(super) fn check(&self) -> Result<(), Problem> {
        self.rights.check_schema(self.working.view.as_ref(), self.new.view.as_ref())
    }

    /// Checks changes to past versions. Their writer may have seen conflicts in the order `built_in`.
    pub(super) fn check_merged(&self, deltas: &[&Delta], built_in: Chooser<'static>) -> Result<(), Problem> {
        let Self { rights: rights @ WriteRights { context, collection, .. }, working, new } = self;
        let Some(schema) = rights.schema()? else { return Ok(()) };
        let resolver = context.resolver(&collection.policy)?;
        schema.check_merged(&MergedWrite {
            document: working.document().expect("a collection that merges has a merge document"),
            deltas,
            before: working.view.as_ref(),
            after: new.view.as_ref(),
            has_conflicts: new.conflicts.open() > 0,
            choosers: [chooser(&collection.policy, resolver.as_ref()).for_key(working.key.as_str()), built_in],
        })
    }

    /// Checks changes of an edge. The core cannot compute what the writer of a reapplied change saw, nor a past state
    /// with several writers. There it relies on the edge, if that has checked the write against the present schema.
    pub(super) fn check_pushed(&self, push: &Push, changes: &[(usize, Change)]) -> Result<(), Problem> {
        let WriteRights { context, collection, .. } = self.rights;
        let Some(text) = &collection.schema.text else { return Ok(()) };
        let has_other_writers = self.working.document().is_some_and(|document| document.writers().len() > 1);
        let is_trusted = |(at, change): &&(usize, Change)| {
            (has_other_writers || change.original.is_some())
                && SchemaDigest::in_frame(&push.changes[*at]) == Some(SchemaDigest::of(text))
        };
        let deltas: Vec<_> =
            changes.iter().filter(|change| !is_trusted(change)).map(|(_, change)| &change.delta).collect();
        match (context.catalog.engine(&collection.policy), &collection.policy) {
            _ if deltas.is_empty() => Ok(()),
            (EngineKind::Json, Policy::Json) => self.check_merged(&deltas, Chooser::Json),
            (EngineKind::Json, _) => self.check_merged(&deltas, Chooser::Lww),
            (EngineKind::State | EngineKind::Strict, _) => self.check(),
        }
    }
}
