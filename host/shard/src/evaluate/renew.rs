//! Begins a new epoch of a document whose past has become much longer than its content: the history of a json document, or
//! the entries of replicas that are gone in a document of the state engine.
//!
//! Within one epoch such an entry cannot be removed, because a merge with an old copy would bring it back.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use skerry_model::Writer;
use skerry_model::engine::{Delta, Error, MergeDocument, WriteContext};
use skerry_model::limits::{HISTORY_BYTES_MIN, WRITERS_MAX};
use skerry_store::OrderedStore;

use super::{Context, WorkingDocument, chooser};
use crate::evaluate::limits::{GONE_WRITERS_MIN, TRANSIENT_WRITERS_MAX};
use crate::shard::catalog::Collection;
use crate::shard::keys::head::StoredSize;
use crate::shard::read;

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
    document: &dyn MergeDocument,
) -> Result<bool, read::Error> {
    let writers = document.writers();
    if writers.iter().filter(|writer| writer.name().is_transient()).nth(TRANSIENT_WRITERS_MAX - 1).is_some() {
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
/// the same. A shared document keeps its epoch, because a linked cluster may have accepted changes in it.
pub(super) fn renew_if_overgrown(context: &Context, collection: &Collection, working: &mut WorkingDocument) {
    if collection.shared().is_some() {
        return;
    }
    let (Some(last), Some(view)) = (working.versions.last(), &working.view) else { return };
    let (has_fallback, length) = (last.fallback.is_some(), view.bytes().len());
    let Some(document) = working.merge.as_mut() else { return };
    let is_due = match document.as_json() {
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
        let viewed = next.view(chooser)?;
        Ok::<_, Error>(Some((next, created, viewed)))
    }));
    match renewed {
        Ok(Ok(Some((next, created, viewed))))
            if viewed.view == working.view && viewed.fallback.is_some() == has_fallback =>
        {
            working.begin_epoch(context, collection, next, created, viewed.conflicts);
        }
        Ok(Ok(None)) => {}
        Ok(Ok(Some(_))) => tracing::warn!(key = %working.key(), "a new epoch would change what readers see"),
        Ok(Err(error)) => tracing::warn!(key = %working.key(), %error, "a document cannot begin a new epoch"),
        Err(_panic) => tracing::error!(key = %working.key(), "beginning a new epoch panicked"),
    }
}

impl WorkingDocument {
    fn begin_epoch(
        &mut self,
        context: &Context,
        collection: &Collection,
        next: Box<dyn MergeDocument>,
        created: Delta,
        conflicts: u32,
    ) {
        let last = self.versions.last_mut().expect("only a new version begins an epoch");
        last.conflicts = conflicts;
        let merge = last.merge.as_mut().expect("each version of a merge document has its changes");
        self.bytes += created.0.len();
        match &mut merge.state {
            Some(stored) => *stored = StoredSize::whole(created.0.len()),
            None => merge.seen = next.version(),
        }
        merge.renewed = Some(created);
        self.epoch = self.epoch.next();
        self.automerge = context.automerge_id(collection, &self.key, self.epoch);
        self.merge = Some(next);
    }
}
