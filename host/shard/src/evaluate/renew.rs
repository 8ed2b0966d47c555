//! Begins a new epoch of a document whose past has become much longer than its content: the history of a json document, or
//! the entries of replicas that are gone in a document of the state engine.
//!
//! Within one epoch such an entry cannot be removed, because a merge with an old copy would bring it back.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use skerry_model::engine::lineage::{EpochContent, Lineage};
use skerry_model::engine::{Error, MergeDocument, Renewed, Version, WriteContext};
use skerry_model::limits::{HISTORY_BYTES_MIN, WRITERS_MAX};
use skerry_model::policy::Policy;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{Epoch, Writer};
use skerry_store::OrderedStore;

use super::working_document::{NewView, set_conflicts};
use super::write::{new_view, stored_count};
use super::{Context, WorkingDocument, chooser};
use crate::evaluate::limits::{GONE_WRITERS_MIN, SHARED_WRITERS_GROWTH, TRANSIENT_WRITERS_MAX};
use crate::shard::catalog::Collection;
use crate::shard::keys::head::StoredSize;
use crate::shard::read;
use crate::shard::record::DocumentEffect;

/// When a document may begin a new epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RenewalRule {
    /// The size of a json document's history from which it may, in bytes.
    pub history_bytes: usize,
    /// The number of replicas that have written to a document of the state engine from which it may.
    pub writers: usize,
    /// A replica that has written nothing for this long is gone, in milliseconds.
    pub silence_ms: u64,
}

impl RenewalRule {
    /// The rule for a cluster where a replica is gone after this time without a write.
    #[must_use]
    pub fn after(silence: Duration) -> Self {
        let silence_ms = u64::try_from(silence.as_millis()).unwrap_or(u64::MAX);
        Self { history_bytes: HISTORY_BYTES_MIN, writers: GONE_WRITERS_MIN, silence_ms }
    }
}

/// Whether most of the replicas that have written to a document are gone. This reads a row for each of them, so only one
/// in as many evaluations looks. Near the limit of writers more evaluations look, because a full document refuses new
/// writers. A crowd of transient edges counts as gone at once: new ones can come faster than the old ones fall silent.
pub(super) fn most_writers_are_gone(
    rows: &dyn OrderedStore,
    context: &Context,
    collection: &Collection,
    document: &dyn MergeDocument,
) -> Result<bool, read::Error> {
    let writers = document.writers();
    // This cluster does not know when the edges of another one were last heard.
    if collection.shared().is_some() {
        // Only the late operations of a counter can be rebased, so other documents wait as long as they can.
        let most = match (collection.policy == Policy::Counter, context.has_current_links) {
            (true, true) => context.renewal.writers.saturating_mul(SHARED_WRITERS_GROWTH),
            (true, false) | (false, true) => WRITERS_MAX / 2,
            (false, false) => WRITERS_MAX / 10 * 9,
        };
        return Ok(writers.len() >= most);
    }
    let mut transient = writers.iter().filter(|writer| writer.name().is_transient());
    if writers.len() >= TRANSIENT_WRITERS_MAX && transient.nth(TRANSIENT_WRITERS_MAX - 1).is_some() {
        return Ok(true);
    }
    let every = writers.len().min(WRITERS_MAX.saturating_sub(writers.len()) + 1);
    if writers.len() < context.renewal.writers || !context.now_ms.is_multiple_of(every as u64) {
        return Ok(false);
    }
    let since = context.now_ms.saturating_sub(context.renewal.silence_ms);
    let is_gone = |writer: &Writer| -> Result<bool, read::Error> {
        let known = read::watermark(rows, &writer.name())?;
        // Early watermarks do not tell the time.
        let is_silent = known.is_none_or(|known| known.judged_ms > 0 && known.judged_ms < since);
        Ok(*writer != context.core.origin && is_silent)
    };
    let mut gone = 0;
    for writer in &writers {
        gone += usize::from(is_gone(writer)?);
    }
    Ok(2 * gone > writers.len())
}

/// Makes the last new version of a document the first one of a new epoch if its past is too long. Its view stays
/// the same.
pub(super) fn renew_if_overgrown(context: &Context, collection: &Collection, working: &mut WorkingDocument) {
    let is_shared = collection.shared().is_some();
    if is_shared && !context.catalog.may_renew(collection) {
        return;
    }
    let (Some(last), Some(view)) = (working.versions.last(), &working.view) else { return };
    let (has_fallback, length) = (last.fallback.is_some(), view.bytes().len());
    let Some(document) = working.merge.as_mut() else { return };
    let is_due = match document.as_json() {
        Some(document) if is_shared && !context.has_current_links => {
            document.is_far_overgrown(length, context.renewal.history_bytes)
        }
        Some(document) => document.is_overgrown(length, context.renewal.history_bytes),
        None => working.most_writers_are_gone,
    };
    if !is_due {
        return;
    }
    let Ok(resolver) = context.resolver(&collection.policy) else { return };
    let (author, time_ms) = (&*context.core_in(collection), context.time_ms());
    let circumstances = WriteContext { author, time_ms, number: None, base: None, seen: None };
    // If this fails, the document stays as it is.
    let renewed = catch_unwind(AssertUnwindSafe(|| {
        let chooser = chooser(&collection.policy, resolver.as_ref()).for_key(working.key.as_str());
        let Some((next, created)) = document.renewed(&circumstances, chooser)? else { return Ok(None) };
        let viewed = next.assess(chooser)?;
        let content =
            document.as_shared().filter(|_| is_shared).map(|it| it.final_content(&working.lineage)).transpose()?;
        let lineage =
            content.map(|content| working.lineage.next(working.epoch, content, next.version())).transpose()?;
        Ok::<_, Error>(Some(((next, created), lineage, viewed)))
    }));
    match renewed {
        Ok(Ok(Some((renewed, lineage, next))))
            if next.viewed.view == working.view && next.viewed.fallback.is_some() == has_fallback =>
        {
            set_conflicts(working.versions.last_mut().expect("it was checked above"), stored_count(context, &next));
            working.begin_epoch(context, collection, renewed, working.epoch.next(), lineage);
        }
        Ok(Ok(None)) => {}
        Ok(Ok(Some(_))) => tracing::warn!(key = %working.key(), "a new epoch would change what readers see"),
        Ok(Err(error)) => tracing::warn!(key = %working.key(), %error, "a document cannot begin a new epoch"),
        Err(_panic) => tracing::error!(key = %working.key(), "beginning a new epoch panicked"),
    }
}

/// Lets a merge document begin a new epoch, however short its past is. A deleted json document loses its content.
///
/// # Errors
/// A problem if that is impossible at the moment.
pub fn renew_shared(
    context: &Context,
    collection: &Collection,
    mut working: WorkingDocument,
) -> Result<Option<DocumentEffect>, Problem> {
    let Some(document) = working.merge.as_deref_mut().and_then(MergeDocument::as_shared) else { return Ok(None) };
    let content = document.final_content(&working.lineage)?;
    working.end_epoch(context, collection, content)?;
    Ok(working.effect())
}

/// Drops the content of a deleted shared document.
///
/// # Errors
/// A problem if that is impossible at the moment.
pub fn purge_shared(
    context: &Context,
    collection: &Collection,
    mut working: WorkingDocument,
) -> Result<Option<DocumentEffect>, Problem> {
    let Some(document) = working.merge.as_deref_mut().and_then(MergeDocument::as_shared) else { return Ok(None) };
    let Some(purged) = document.purge(&context.core_in(collection))? else {
        return renew_shared(context, collection, working);
    };
    let new = new_view(context, collection, &working, None)?;
    working.push(&context.core, context.time_ms(), new, Some(vec![purged]));
    Ok(working.effect())
}

impl WorkingDocument {
    /// Adds a version that begins the next epoch. The present one ends with this `content`.
    pub(super) fn end_epoch(
        &mut self,
        context: &Context,
        collection: &Collection,
        content: EpochContent,
    ) -> Result<(), Problem> {
        let resolver = context.resolver(&collection.policy)?;
        let chooser = chooser(&collection.policy, resolver.as_ref()).for_key(self.key.as_str());
        let circumstances =
            WriteContext { author: &context.core, time_ms: context.time_ms(), number: None, base: None, seen: None };
        let document = self.merge.as_deref_mut().expect("only a merge document has epochs");
        let view = document.view(chooser)?.view;
        let renewed = document.as_shared().map(|it| it.renewed_anyway(&circumstances, chooser)).transpose()?.flatten();
        let Some((next, _)) = renewed.filter(|(next, _)| next.view(chooser).is_ok_and(|viewed| viewed.view == view))
        else {
            return Err(Problem::new(
                ProblemKind::Refused,
                "it cannot begin a new epoch: settle its conflicts, or write it again",
            ));
        };
        self.lineage = self.lineage.next(self.epoch, content, next.version())?;
        (self.merge, self.epoch) = (Some(next), self.epoch.next());
        let new = new_view(context, collection, self, resolver.as_ref())?;
        self.push_epoch(context, collection, context.time_ms(), new)
    }

    /// Adds a version with which the merge document, its epoch and its lineage replace the stored ones.
    pub(super) fn push_epoch(
        &mut self,
        context: &Context,
        collection: &Collection,
        time_ms: i64,
        new: NewView,
    ) -> Result<(), Problem> {
        let document = self.merge.as_deref_mut().expect("only a merge document has epochs");
        let (deltas, created) = match document.as_json() {
            Some(json) => (Vec::new(), json.creation()?),
            None => document.delta(&Version::default()).map(|state| (vec![state.clone()], state))?,
        };
        self.push(&context.core, time_ms, new, Some(deltas));
        let next = self.merge.take().expect("it was there above");
        self.begin_epoch(
            context,
            collection,
            (next, created),
            self.epoch,
            collection.shared().map(|_| self.lineage.clone()),
        );
        Ok(())
    }

    fn begin_epoch(
        &mut self,
        context: &Context,
        collection: &Collection,
        (next, created): Renewed,
        epoch: Epoch,
        lineage: Option<Lineage>,
    ) {
        let last = self.versions.last_mut().expect("only a new version begins an epoch");
        let merge = last.merge.as_mut().expect("each version of a merge document has its changes");
        self.bytes += created.0.len();
        match &mut merge.state {
            Some(stored) => *stored = StoredSize::whole(created.0.len()),
            None => merge.seen = next.version(),
        }
        merge.renewed = Some(created);
        merge.lineage = lineage.clone().map(|lineage| Box::new((epoch, lineage)));
        (self.epoch, self.lineage) = (epoch, lineage.unwrap_or_default());
        self.automerge = context.automerge_id(collection, &self.key, self.epoch);
        self.merge = Some(next);
    }
}
