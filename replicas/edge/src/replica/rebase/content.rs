//! Applies the operation of a change to other content than its writer saw. [`rebase`] merges the two.
//!
//! The outbox keeps the original operation and its base, so that each further detour starts from what the writer did.

use std::sync::Arc;

use serde_json::{Map, Value};
use skerry_channel::creation::SelectedCreation;
use skerry_channel::message::Collection;
use skerry_model::DocumentKey;
use skerry_model::document::{self, View};
use skerry_model::engine::json::{as_splices, texts};
use skerry_model::engine::rebase::{
    LateWrite, Mode, Present, Run, as_edit_of_template, changes_in_vain, edits_missing_value, named_fields, rebase,
    uncovered_values, with_added_fields, with_named_fields,
};
use skerry_model::engine::{Basis, Delta, Engine, MergeDocument, Write, WriteContext};
use skerry_model::policy::Chooser;
use skerry_model::problem::{Problem, ProblemKind};

use crate::keys::outbox::{Operation, OutboxEntry};
use crate::limits::WHOLE_BASE_BYTES_MAX;
use crate::replica::decider::Decider;
use crate::replica::document::{EvaluatedView, object};
use crate::replica::rule::KnownRule;
use crate::replica::stranded::BUILDS_ON;
use crate::replica::write::{candidates, json};
use crate::replica::{Answer, Replica, Resolvers, StrandedId};

type Fields = Map<String, Value>;

/// An operation that was applied again, in the form that the outbox stores.
pub(super) struct Reapplied {
    pub(super) operation: Operation,
    /// See [`OutboxEntry::seen`].
    pub(super) seen: Option<View>,
    /// `None` if the operation changes nothing.
    pub(super) delta: Option<Delta>,
}

impl Reapplied {
    pub(super) fn unchanged(entry: &OutboxEntry, delta: Option<Delta>) -> Self {
        Self { operation: entry.operation.clone(), seen: entry.seen.clone(), delta }
    }
}

/// A write with the whole document that its writer saw.
struct Intent {
    write: Write,
    seen: Fields,
}

/// The present version of a document.
pub(super) struct PresentVersion<'a> {
    key: &'a DocumentKey,
    /// The JSON Pointers of the text fields.
    text: &'a [String],
    engine: &'a dyn Engine,
    decider: Decider,
    rule: Option<KnownRule>,
    schema: Option<&'a View>,
    resolvers: Arc<dyn Resolvers>,
    pub(super) view: Option<View>,
    /// Whether the writer may have seen changes that the core has refused or lost.
    pub(super) lacks_base: bool,
    /// The latest stranded change that the writer may have seen.
    pub(super) stranded: Option<StrandedId>,
    /// Whether the core has had the document to which the change belongs.
    pub(super) has_existed: bool,
    is_restored: bool,
    is_decided: bool,
    has_legacy_core: bool,
    protocol: Option<u16>,
    now_ms: i64,
}

impl Replica {
    pub(super) fn present<'a>(
        &self,
        collection: &'a Collection,
        key: &'a DocumentKey,
        engine: &'a dyn Engine,
        document: &dyn MergeDocument,
    ) -> PresentVersion<'a> {
        let outcome = self.outcome(collection, key, document).ok();
        let is_decided = outcome.as_ref().is_some_and(EvaluatedView::is_decided);
        let view = outcome.and_then(|outcome| outcome.viewed.view);
        PresentVersion {
            key,
            text: &collection.text,
            engine,
            decider: self.decider(collection),
            rule: self.write_rule(collection),
            schema: collection.schema.as_ref(),
            resolvers: Arc::clone(&self.resolvers),
            lacks_base: false,
            stranded: None,
            has_existed: false,
            is_restored: view.is_some() && document.is_restored(),
            is_decided,
            has_legacy_core: self.identity.has_legacy_core(),
            protocol: self.identity.protocol,
            now_ms: self.now_ms(),
            view,
        }
    }
}

impl PresentVersion<'_> {
    /// Applies the operation of a change whose writer may have seen another version.
    pub(super) fn apply(
        &self,
        document: &mut dyn MergeDocument,
        entry: &OutboxEntry,
        (mode, run): (Mode, &mut Run),
        context: &WriteContext<'_>,
    ) -> Answer<Reapplied> {
        let basis = self.decider.basis(self.key, self.is_decided, self.protocol);
        // An edit of the last version before a delete brings the document back, with the times and the conflicts of its values.
        let is_edit = !entry.saw_no_document() && !matches!(entry.operation, Operation::Delete | Operation::Nothing);
        let json = document.json().filter(|_| is_edit && self.has_existed);
        let (revived, last) = json.and_then(|json| json.before_deletes(self.decider.chooser(self.key))).unzip();
        let content = object(self.view.as_ref().or(last.as_ref()))?;
        let intent = self.intent(entry, content.as_ref(), (mode, run))?;
        let Some((Intent { write, seen }, json)) = intent.zip(document.as_json()) else {
            return self.apply_unmerged(document, entry, mode, context, basis);
        };
        let late = LateWrite { write: &write, seen: &seen, writer: &context.author.origin, time_ms: context.time_ms };
        let kept = |delta| -> Answer<_> {
            let operation = match mode.write_of(&late) {
                Write::Patch(patch) if mode == Mode::Retry => {
                    Operation::Patch { seen: named_view(&patch, Some(&seen))?, patch: self::json(&patch) }
                }
                _ => entry.operation.clone(),
            };
            Ok(Reapplied { operation, seen: entry.seen.clone(), delta })
        };
        // The write would bring a part of the stranded change into the document, or be undone when a person applies that change.
        let stranded = self.stranded.filter(|_| mode == Mode::Automatic);
        if let Some((earlier, content)) = stranded.zip(content.as_ref())
            && let Some(path) = edits_missing_value(&late, content)
        {
            return Err(depends_on(earlier, &path));
        }
        // The value from before a stranded change looks like an edit of others. It wins over a removal, or equals a correction.
        let checked = |document: &dyn MergeDocument, delta| {
            if let Some((earlier, content)) = stranded.zip(content.as_ref())
                && let Some(merged) = object(document.view(self.decider.chooser(self.key))?.view.as_ref())?
                && let Some(path) = changes_in_vain(&late, content, &merged)
            {
                return Err(depends_on(earlier, &path));
            }
            kept(delta)
        };
        let present = Present {
            content: content.as_ref(),
            deleted: None,
            history: None,
            engine: self.engine,
            chooser: match write {
                // A resolver would merge whole texts, and so bring the words of those changes into the document.
                Write::Operation(_) if self.lacks_base => Chooser::Lww,
                _ => self.decider.chooser(self.key),
            },
            text: self.text,
            has_had_base: mode == Mode::Automatic && !self.lacks_base,
        };
        // The resolver is missing here, so the core decides. But it would merge a splice as a whole text, with the words of its base.
        if matches!(self.decider, Decider::Missing(_))
            && content.as_ref().is_some_and(|content| *content != seen)
            && matches!(write, Write::Put(_) | Write::Patch(_))
        {
            if revived.is_some() {
                return Err(needs_resolver("others have edited and deleted the document"));
            }
            // The replay would remove the value of the others too.
            let history = (mode == Mode::Automatic).then_some(&*json);
            if let Some((path, _)) = uncovered_values(&late, &Present { history, ..present })?.first() {
                return Err(needs_resolver(&format!(
                    "it removes {}, which others have written too",
                    document::pointer(path)
                )));
            }
            // It may be a document resolver, under which no late patch has confirmations.
            match json.apply_undecided(&Mode::Retry.write_of(&late), &WriteContext { seen: Some(&seen), ..*context }) {
                Ok(Some((delta, contested))) if mode == Mode::Automatic => {
                    let listing = WriteContext { time_ms: self.now_ms, ..*context };
                    let listed = json.list_losers(delta, contested, &listing, basis)?;
                    return checked(json, Some(listed));
                }
                Err(_) if mode == Mode::Retry => {}
                made => return checked(json, made?.map(|(delta, _)| delta)),
            }
        }
        // No value can be later than the write if the document is as its writer saw it.
        let is_contested = content.as_ref() != Some(&seen) || json.has_listed_losers() || run.seen().is_some();
        let may_lose = mode == Mode::Automatic && is_contested && self.may_lose(&late)?;
        let history = may_lose.then_some(&*json);
        let present = Present { history, ..present };
        let rebased = if mode == Mode::Automatic { run.rebase(&late, &present) } else { rebase(&late, &present, mode) };
        let context = WriteContext { base: revived.as_ref(), seen: content.as_ref(), ..*context };
        let delta = rebased?.map(|rebased| json.apply_rebased(&rebased, &context, basis, self.now_ms)).transpose()?;
        checked(json, delta.flatten())
    }

    /// Whether a write may lose against later values. Otherwise it counts as the latest one, so that the core sees all its values.
    ///
    /// A legacy core takes no list of losers, so a value that lost would vanish. And no core checks such a value against the write rule or
    /// the schema. If the rule refuses the write, this returns the refusal, because a resolver may drop even the latest value.
    fn may_lose(&self, late: &LateWrite<'_>) -> Answer<bool> {
        if self.has_legacy_core || (self.rule.is_none() && self.schema.is_none()) {
            return Ok(!self.has_legacy_core);
        }
        let before = View::of(late.seen)?;
        let after = late.forced_on(late.seen, self.engine)?.view;
        let verdict = |rule: &KnownRule| rule.verdict(self.key, Some(&before), after.as_ref());
        let is_allowed = self.rule.as_ref().map_or(Some(Ok(())), verdict).transpose()?.is_some();
        let fits = |schema| self.resolvers.check_write(schema, Some(&before), after.as_ref()).is_ok();
        Ok(is_allowed && self.schema.is_none_or(fits))
    }

    /// `None` if the change has no base to merge against.
    fn intent(
        &self,
        entry: &OutboxEntry,
        content: Option<&Fields>,
        (mode, run): (Mode, &Run),
    ) -> Answer<Option<Intent>> {
        if self.is_stale(entry) {
            return Ok(None);
        }
        let whole = object(entry.seen.as_ref())?;
        let meets_creation = content.is_some() && !self.engine.delta_is_everything();
        Ok(match &entry.operation {
            Operation::Put { document, seen: Some(seen) } => {
                let seen = seen.object()?;
                let document = document.object()?;
                let splices = entry.spliced.then(|| as_splices(&seen, &document, self.text)).flatten();
                Some(Intent { write: splices.map_or(Write::Put(document), Write::Operation), seen })
            }
            Operation::Patch { patch, seen: Some(named) } => {
                let patch = document::parse(patch)?;
                let named = named.object()?;
                // A document that the core never had gets only the fields of the patch.
                let whole = whole.filter(|_| content.is_some() || self.has_existed);
                let continued = || run.seen().filter(|seen| named_fields(&patch, seen) == named).cloned();
                let seen =
                    whole.or_else(continued).or_else(|| Some(with_named_fields(&patch, &named, content?.clone())));
                seen.map(|seen| Intent { write: Write::Patch(patch.into()), seen })
            }
            Operation::Put { document, seen: None } if meets_creation => {
                Some(self.creation(&Write::Put(document.object()?))?)
            }
            Operation::Patch { patch, seen: None } if meets_creation => {
                Some(self.creation(&Write::Patch(document::parse(patch)?.into()))?)
            }
            Operation::Operate { operation, .. } => {
                let write = Write::Operation(serde_json::from_slice(operation).map_err(document::Error::Syntax)?);
                whole.map(|seen| Intent { write, seen })
            }
            Operation::Delete | Operation::Nothing if mode == Mode::Automatic => {
                whole.map(|seen| Intent { write: Write::Delete, seen })
            }
            Operation::Settle { .. } if mode == Mode::Automatic && whole.is_some() && whole.as_ref() != content => {
                return Err(conflict_changed());
            }
            Operation::Put { seen: None, .. }
            | Operation::Patch { seen: None, .. }
            | Operation::Delete
            | Operation::Nothing
            | Operation::Settle { .. } => None,
        })
    }

    fn creation(&self, write: &Write) -> Answer<Intent> {
        let (seen, write) = as_edit_of_template(write, self.engine)?;
        Ok(Intent { write, seen })
    }

    /// Applies the operation as if its writer had seen this version.
    fn apply_unmerged(
        &self,
        document: &mut dyn MergeDocument,
        entry: &OutboxEntry,
        mode: Mode,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Answer<Reapplied> {
        let operation = match (&entry.operation, &self.view) {
            (Operation::Settle { settlement, .. }, _) if mode == Mode::Retry => {
                Operation::Settle { settlement: settlement.clone(), candidates: None }
            }
            // It must not delete changes that its writer has not seen.
            (Operation::Delete, shown) if mode == Mode::Automatic && entry.seen.is_some() && entry.seen != *shown => {
                Operation::Nothing
            }
            (Operation::Put { document, .. }, Some(present)) if self.is_stale(entry) => {
                adding(&Write::Put(document.object()?), present)?
            }
            (Operation::Patch { patch, .. }, Some(present)) if self.is_stale(entry) => {
                adding(&Write::Patch(document::parse(patch)?.into()), present)?
            }
            (other, _) => other.clone(),
        };
        let delta = apply_operation(document, &operation, None, self.view.as_ref(), context, basis)?;
        Ok(Reapplied { seen: whole_seen(&operation, self.view.as_ref(), basis), operation, delta })
    }

    /// Whether a write may be the save of a form that was opened before its document vanished from the edge. The document has then left
    /// the selectors, or was deleted and restored. Under selectors, a save that follows such a refused save is stale too.
    fn is_stale(&self, entry: &OutboxEntry) -> bool {
        let has_other_base = || self.lacks_base && self.view.is_some() && !is_as_seen(entry, self.view.as_ref());
        match SelectedCreation::in_frame(&entry.change) {
            Some(_) => entry.saw_no_document() || has_other_base(),
            None => entry.saw_no_document() && self.is_restored,
        }
    }
}

/// Without a base, nobody knows which of two values is the newer one. So such a save may only add fields.
fn adding(saved: &Write, present: &View) -> Answer<Operation> {
    let fields = present.object()?;
    let added = with_added_fields(saved, &fields).map_err(|others| {
        let detail = format!(
            "the document was outside the selectors of this edge or deleted, and has other values at {}: read it, and write the fields \
             that are still wanted",
            others.join(", ")
        );
        Problem::new(ProblemKind::Refused, detail)
    })?;
    Ok(match saved {
        // As a whole document, it would take the fields of earlier changes along on a further detour.
        Write::Patch(patch) => Operation::Patch { seen: named_view(patch, Some(&fields))?, patch: json(patch) },
        _ => Operation::Put { document: View::of(&added)?, seen: Some(present.clone()) },
    })
}

/// Applies an operation to the version `context.base`, which readers see as `shown`. `spliced` has the text fields of the
/// collection if the operation is a PUT that [stands for splices](OutboxEntry::spliced).
pub(super) fn apply_operation(
    document: &mut dyn MergeDocument,
    operation: &Operation,
    spliced: Option<&[String]>,
    shown: Option<&View>,
    context: &WriteContext<'_>,
    basis: Basis<'_>,
) -> Answer<Option<Delta>> {
    let (write, seen) = match operation {
        Operation::Put { document, seen: Some(seen) }
            if let Some(text) = spliced.filter(|_| shown == Some(seen))
                && let Some(splices) = as_splices(&seen.object()?, &document.object()?, text) =>
        {
            (Write::Operation(splices), object(shown)?)
        }
        // A writer that saw no document does not remove fields that others have written since.
        Operation::Put { document, seen: None } if shown.is_some() && basis.may_merge_documents() => {
            let fields = object(shown)?.into_iter().flatten().chain(document.object()?);
            (Write::Put(fields.collect()), object(shown)?)
        }
        Operation::Put { document, seen } => {
            let empty = || shown.map(|_| Map::new());
            (Write::Put(document.object()?), object(seen.as_ref())?.or_else(empty))
        }
        Operation::Patch { patch, .. } => {
            let patch = serde_json::from_slice(patch).map_err(document::Error::Syntax)?;
            (Write::Patch(patch), object(shown)?)
        }
        Operation::Delete => (Write::Delete, object(shown)?),
        Operation::Nothing => return Ok(None),
        Operation::Operate { operation, texts: seen } => {
            let operation = serde_json::from_slice(operation).map_err(document::Error::Syntax)?;
            let shown = object(shown)?;
            // Positions in a text are only valid while the text is unchanged.
            if seen.is_some_and(|seen| texts(&operation, shown.as_ref()) != Some(*seen)) {
                let detail = "the text has changed since: read it, and repeat the edit if it is still wanted";
                return Err(Problem::new(ProblemKind::Refused, detail));
            }
            (Write::Operation(operation), shown)
        }
        Operation::Settle { settlement, candidates: seen } => {
            let settlement = serde_json::from_slice(settlement).map_err(document::Error::Syntax)?;
            if seen.is_some() && *seen != Some(candidates(&settlement, document)?) {
                return Err(conflict_changed());
            }
            (Write::Settle(settlement), object(shown)?)
        }
    };
    Ok(document.apply_seen(&write, &WriteContext { seen: seen.as_ref(), ..*context }, basis)?)
}

fn depends_on(earlier: StrandedId, path: &str) -> Problem {
    Problem::new(ProblemKind::Refused, format!("it edits {path}, and {BUILDS_ON}the stranded change {earlier}"))
}

fn needs_resolver(cause: &str) -> Problem {
    let detail =
        format!("{cause}, and this edge lacks the resolver that merges the edits: apply the change at the core");
    Problem::new(ProblemKind::Refused, detail)
}

fn conflict_changed() -> Problem {
    Problem::new(
        ProblemKind::Refused,
        "the conflict has changed since: read it, and settle it again if it is still open",
    )
}

/// See [`OutboxEntry::seen`].
pub(in crate::replica) fn whole_seen(operation: &Operation, seen: Option<&View>, basis: Basis<'_>) -> Option<View> {
    let lacks_it = matches!(operation, Operation::Patch { .. } | Operation::Delete | Operation::Settle { .. });
    seen.filter(|_| lacks_it && basis.may_merge_documents()).cloned()
}

/// The fields of a document that a merge patch names. `None` if there is no document.
pub(in crate::replica) fn named_view(
    patch: &Value,
    fields: Option<&Map<String, Value>>,
) -> Result<Option<View>, document::Error> {
    patch.as_object().zip(fields).map(|(patch, fields)| View::of(&named_fields(patch, fields))).transpose()
}

/// Whether the writer of a change may have seen this version of the document.
pub(super) fn is_as_seen(entry: &OutboxEntry, view: Option<&View>) -> bool {
    may_have_seen(&entry.operation, view) && (entry.seen.is_none() || entry.seen.as_ref() == view)
}

fn may_have_seen(operation: &Operation, view: Option<&View>) -> bool {
    let parsed = |json: &[u8]| serde_json::from_slice::<Value>(json).ok().zip(object(view).ok());
    match operation {
        Operation::Put { seen, .. } => seen.as_ref() == view,
        Operation::Operate { operation, texts: seen } => parsed(operation)
            .is_some_and(|(operation, fields)| texts(&operation, fields.as_ref()) == seen.map(|seen| *seen)),
        Operation::Patch { patch, seen: seen @ Some(_) } => parsed(patch)
            .is_some_and(|(patch, fields)| named_view(&patch, fields.as_ref()).is_ok_and(|named| named == *seen)),
        Operation::Patch { seen: None, .. } | Operation::Delete | Operation::Nothing => true,
        // A settlement ends the conflicts that are open now.
        Operation::Settle { .. } => false,
    }
}

/// Whether merging a patch into `next` needs more than the fields that it names. That is so if it edits an object which
/// `next` lacks, or creates one, or writes a list whose items may have moved to another list.
pub(super) fn needs_whole_document(operation: &Operation, next: Option<&View>) -> bool {
    fn needs(patch: &Value, seen: &Value, next: &Value, is_short: bool) -> bool {
        match patch {
            Value::Array(_) => is_short,
            Value::Object(_) if !seen.is_object() => is_short || next.is_object(),
            Value::Object(patch) => {
                next.is_null() || patch.iter().any(|(name, inner)| needs(inner, &seen[name], &next[name], is_short))
            }
            _ => false,
        }
    }
    let Operation::Patch { patch, seen: Some(seen) } = operation else { return false };
    let parsed = |json: &[u8]| serde_json::from_slice(json).unwrap_or(Value::Null);
    let next = next.map_or(&[][..], |next| next.bytes());
    needs(&parsed(patch), &parsed(seen.bytes()), &parsed(next), next.len() <= WHOLE_BASE_BYTES_MAX)
}
