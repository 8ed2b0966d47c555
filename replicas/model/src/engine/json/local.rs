//! Writes of this replica. Each write becomes one Automerge change, or leaves the document unchanged.

use std::borrow::Cow;

use automerge::transaction::{CommitOptions, Transaction};
use automerge::{ActorId, ChangeHash, PatchLog, ROOT, ReadDoc};
use serde_json::{Map, Value};

use super::actor::ActorKind;
use super::bytes::{Changes, Corrections, SeenHeads};
use super::limits::{
    ACTOR_SHARE_BYTES_MAX, CHANGE_OPERATIONS_MAX, COUNTER_MAX, OPERATION_BYTES_MAX, PREDECESSOR_BYTES_MAX,
};
use super::marks::ChangeMark;
use super::replay::annotate::Extras;
use super::walk::{milliseconds, within_json};
use super::write::{Task, WriteMode};
use super::{ActorProgress, JsonDocument, splice, within};
use crate::document::{self, View};
use crate::engine::{Author, Basis, Error, Write, WriteContext};
use crate::limits::{BRANCHES_MAX, DOCUMENT_BYTES_MAX};
use crate::policy::Chooser;

/// Checks that these fields are a valid document. Returns their approximate length as JSON, in bytes.
pub(super) fn valid(fields: &Map<String, Value>) -> Result<usize, Error> {
    // Canonical JSON can be longer: a number as short as 1e20 becomes 21 digits.
    const CANONICAL_GROWS_MAX: usize = 8;
    check_fields(fields)?;
    let length = serde_json::to_vec(fields).map_err(document::Error::Syntax)?.len();
    if length > DOCUMENT_BYTES_MAX / CANONICAL_GROWS_MAX {
        View::of(fields)?;
    }
    Ok(length)
}

/// Checks all limits of a document except its length.
pub(super) fn check_fields(fields: &Map<String, Value>) -> Result<(), document::Error> {
    fields.iter().try_for_each(|(name, field)| document::check_value(field, &mut vec![name.into()]))
}

/// The result of a transaction.
enum TransactionOutcome {
    Nothing,
    Change(ChangeHash),
    /// Nothing was committed, because the history might become too large. The write must be tried on a copy.
    Perhaps,
}

impl JsonDocument {
    /// Makes a write. Returns the changes for other replicas, or `None` if the write changes nothing.
    ///
    /// # Errors
    /// [`Error`]; the document is unchanged.
    pub(super) fn write(
        &mut self,
        write: &Write,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Option<Changes>, Error> {
        let now = self.seen();
        let written = self.write_on(&now, write, context, basis)?;
        match context.base {
            Some(_) if now.deleted && !self.deleted => self.count_deletes(now.heads.into_iter().collect()),
            None if written.is_some() && !matches!(write, Write::Merge { .. }) => self.overruled.clear(),
            _ => {}
        }
        Ok(written)
    }

    fn write_on(
        &mut self,
        now: &SeenHeads,
        write: &Write,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Option<Changes>, Error> {
        let base = match context.base {
            Some(version) => self.at(version)?,
            None => now.clone(),
        };
        let current = base.heads == now.heads && base.deleted == now.deleted;
        // Each write to a past version adds a branch, and the next write to the current version builds on all branches.
        if !current {
            within("the document's branches (a write without a base joins them)", now.heads.len(), BRANCHES_MAX)?;
        }
        let heads = (!current).then_some(&*base.heads);
        let wanted = match write {
            Write::Delete => return self.delete_seen(heads, context, basis),
            Write::Put(fields) => Cow::Borrowed(fields),
            Write::Patch(Value::Object(fields)) => Cow::Borrowed(fields),
            Write::Patch(other) => Cow::Owned(document::check(other.clone())?),
            Write::Settle(settlement) => return self.settle(settlement, context, basis),
            Write::Operation(operation) => return self.splice(operation, &base, !current, context, basis),
            Write::Merge { delta, .. } => return self.take_from_client(delta, context.time_ms),
        };
        let unwritten = self.is_unwritten(&base.heads);
        let seen = context.seen.filter(|_| !base.deleted && !unwritten);
        let patch = matches!(write, Write::Patch(_));
        let Some(seen) = seen else {
            return match patch {
                true => self.create(&merged(&Map::new(), &wanted)?, heads, context, basis, ActorKind::Patch),
                false => self.create(&wanted, heads, context, basis, ActorKind::Put),
            };
        };
        let length = if patch { valid(&merged(seen, &wanted)?)? } else { valid(&wanted)? };
        let (kind, settings) = (if patch { WriteMode::Patch } else { WriteMode::Replace }, self.settings.clone());
        self.commit_edit(
            &Task { kind, ..Task::replacing(seen, &wanted, &settings.text) },
            length,
            heads,
            context,
            basis,
        )
    }

    /// Splices Texts. Positions are those at the version `base`; `past` says that it is not the current one.
    fn splice(
        &mut self,
        operation: &Value,
        base: &SeenHeads,
        past: bool,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Option<Changes>, Error> {
        let seen = context.seen.filter(|_| !base.deleted);
        let settings = self.settings.clone();
        let (splices, wanted) = splice::read(operation, &settings.text, seen)?;
        let length = valid(&wanted)?;
        let nothing = Map::new();
        let (seen, text) = (seen.unwrap_or(&nothing), &settings.text);
        let task = Task { kind: WriteMode::Splice, seen, wanted: &wanted, text, writes: &[], splices: &splices };
        self.commit_edit(&task, length, past.then_some(&*base.heads), context, basis)
    }

    /// Deletes the document that the writer saw at `heads`.
    fn delete_seen(
        &mut self,
        heads: Option<&[ChangeHash]>,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Option<Changes>, Error> {
        match heads {
            None if self.deleted && basis.has_questions() => {
                let mut changes = self.commit_delete(None, context, basis)?.unwrap_or_default();
                changes.add(self.delete().unwrap_or_default());
                Ok(Some(changes))
            }
            _ if !self.exists() => Ok(None),
            Some(_) if basis.may_merge_documents() => self.commit_delete(heads, context, basis),
            // A delete of a past version would not cover the changes since then, so it has no effect.
            Some(_) => Ok(None),
            None if basis.has_resolver() => {
                // A document with a full history takes no change, but can still be deleted.
                let mut changes = match self.commit_delete(None, context, basis) {
                    Err(error @ Error::Unavailable { .. }) => return Err(error),
                    made => made.ok().flatten().unwrap_or_default(),
                };
                changes.add(self.delete().unwrap_or_default());
                Ok(Some(changes))
            }
            None => Ok(self.delete()),
        }
    }

    pub(super) fn delete(&mut self) -> Option<Changes> {
        if !self.exists() {
            return None;
        }
        self.deleted = true;
        self.overruled.clear();
        Some(Changes { deletes: vec![self.document.get_heads()], ..Changes::default() })
    }

    /// The current content, with conflicts decided by the built-in order. If the document is too large to read, only
    /// the names of its fields, with null as their values.
    pub(super) fn present(&self, heads: Option<&[ChangeHash]>) -> Map<String, Value> {
        if let Ok(walked) = self.walk(heads, Chooser::Lww.into()) {
            return walked.settle(&|_| None);
        }
        let names = match heads {
            None => self.document.keys(ROOT),
            Some(heads) => self.document.keys_at(ROOT, heads),
        };
        names.map(|name| (name, Value::Null)).collect()
    }

    pub(super) fn commit_with(
        &mut self,
        task: &Task<'_>,
        extras: &Extras<'_>,
        length: usize,
        heads: Option<&[ChangeHash]>,
        context: &WriteContext<'_>,
    ) -> Result<Option<Changes>, Error> {
        super::headroom::check_write(&self.settings, task.seen, task.wanted, length)?;
        let extent = self.extent();
        let actors = self.actors.len();
        let fixed = 2 * length + (actors + self.document.get_heads().len()) * ACTOR_SHARE_BYTES_MAX;
        let each = OPERATION_BYTES_MAX + actors * PREDECESSOR_BYTES_MAX;
        let fits = |operations: usize, bytes: usize| {
            extent.plus(operations * each + fixed + 2 * bytes, operations).check().is_ok()
        };
        let actor = self.actor(context, heads, extras.kind);
        match self.transact(task, extras, heads, context, &actor, &fits)? {
            TransactionOutcome::Nothing => Ok(None),
            TransactionOutcome::Change(hash) => Ok(Some(self.committed(hash, context.time_ms))),
            TransactionOutcome::Perhaps => {
                let mut copy = self.clone();
                let TransactionOutcome::Change(hash) =
                    copy.transact(task, extras, heads, context, &actor, &|_, _| true)?
                else {
                    return Ok(None);
                };
                let changes = copy.committed(hash, context.time_ms);
                copy.extent().check()?;
                *self = copy;
                Ok(Some(changes))
            }
        }
    }

    /// Makes the write in one transaction, and rolls it back if a limit is or might be exceeded.
    fn transact(
        &mut self,
        task: &Task<'_>,
        extras: &Extras<'_>,
        heads: Option<&[ChangeHash]>,
        context: &WriteContext<'_>,
        actor: &ActorId,
        fits: &dyn Fn(usize, usize) -> bool,
    ) -> Result<TransactionOutcome, Error> {
        if self.counter >= COUNTER_MAX {
            let (found, max) =
                (self.counter.try_into().unwrap_or(usize::MAX), COUNTER_MAX.try_into().unwrap_or(usize::MAX));
            return Err(Error::Limit { what: "the operation counter of the document", found, max });
        }
        let message = extras.mark.message(context.author.origin.as_str());
        let options = || CommitOptions::default().with_message(message.clone()).with_time(context.time_ms);
        let counter = self.counter;
        let mut transaction = self.transaction(actor, heads);
        let written = extras.write(task, &mut transaction, actor, counter);
        let written = written.map_err(|error| Error::Malformed { what: "a write", reason: error.to_string() })?;
        let Some(bytes) = written else { return Ok(TransactionOutcome::Nothing) };
        let operations = automerge::transaction::Transactable::pending_ops(&transaction);
        if operations > CHANGE_OPERATIONS_MAX {
            return Err(Error::Limit { what: "a change's operations", found: operations, max: CHANGE_OPERATIONS_MAX });
        }
        if !fits(operations, bytes) {
            return Ok(TransactionOutcome::Perhaps);
        }
        if let (Some(hash), _) = transaction.commit_with(options()) {
            return Ok(TransactionOutcome::Change(hash));
        }
        self.document_mut().set_actor(actor.clone());
        Ok(TransactionOutcome::Change(self.document_mut().empty_commit(options())))
    }

    /// Begins a transaction on the given heads, or on the current ones.
    pub(super) fn transaction(&mut self, actor: &ActorId, heads: Option<&[ChangeHash]>) -> Transaction<'_> {
        self.document_mut().set_actor(actor.clone());
        match heads {
            None => self.document_mut().transaction(),
            Some(heads) => self
                .document_mut()
                .transaction_at(PatchLog::inactive(), heads)
                .expect("an inactive patch log fits any document"),
        }
    }

    /// Joins all branches with one empty change if there are more than [`BRANCHES_MAX`]. Otherwise the next write would
    /// have to name each of them.
    pub(super) fn join(&mut self, author: &Author, time_ms: i64) -> Option<Changes> {
        if self.deleted || self.document.get_heads().len() <= BRANCHES_MAX {
            return None;
        }
        let context = WriteContext { author, time_ms, number: None, base: None, seen: None };
        let actor = self.actor(&context, None, ActorKind::Put);
        self.document_mut().set_actor(actor);
        let message = ChangeMark::None.message(author.origin.as_str());
        let options = CommitOptions::default().with_message(message).with_time(time_ms);
        let hash = self.document_mut().empty_commit(options);
        Some(self.committed(hash, time_ms))
    }

    /// Updates the bookkeeping after a commit. Returns the new change for other replicas.
    pub(super) fn committed(&mut self, hash: ChangeHash, time_ms: i64) -> Changes {
        let change = self.document.get_change_by_hash(&hash).expect("the change was just made");
        let mut corrections = Corrections::new();
        let time = within_json(time_ms);
        if milliseconds(time_ms) != time {
            corrections.insert(hash, time);
        }
        self.corrections.extend(corrections.clone());
        self.history.added += change.raw_bytes().len();
        self.counter = self.counter.max(change.max_op());
        let last = ActorProgress { sequence: change.seq(), counter: change.max_op() };
        self.actors.insert(change.actor_id().clone(), last);
        self.deleted = false;
        self.add_to_shape(&hash);
        self.graph.note([&change]);
        Changes { chunks: vec![change.raw_bytes().to_vec()], deletes: Vec::new(), corrections }
    }
}

/// Applies a merge patch (RFC 7396) to a document.
pub(super) fn merged(seen: &Map<String, Value>, patch: &Map<String, Value>) -> Result<Map<String, Value>, Error> {
    let patch = Value::Object(patch.clone());
    document::check_value(&patch, &mut Vec::new())?;
    let mut merged = Value::Object(seen.clone());
    json_patch::merge(&mut merged, &patch);
    match merged {
        Value::Object(fields) => Ok(fields),
        other => Ok(document::check(other)?),
    }
}
