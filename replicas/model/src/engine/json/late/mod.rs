//! Copies the late changes of an old epoch into a newer one. [`lineage`](crate::engine::lineage) has the rules.
//!
//! Each copy has an actor of its own, which names the original. It is made on a fork that has only the start of the epoch and
//! the copies of the original's past, because the bytes of a change depend on all changes beside it.

mod copier;
mod edit;
mod relation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use automerge::legacy::{OpId, OpType};
use automerge::{ChangeHash, ChangeMetadata, ReadDoc};

use self::copier::Copier;
use self::edit::Precedence;
use self::relation::Relation;
use super::actor::{ActorKind, NUMBER_BITS};
use super::bytes::{Changes, SeenHeads};
use super::choose::Detail;
use super::marks::ChangeMark;
use super::merge::ChangeSource;
use super::renew::with_record;
use super::replay::annotation::Annotation;
use super::replay::three_way::into_fields;
use super::{JsonDocument, OpenQuestion, chunk};
use crate::document::View;
use crate::engine::lineage::{Copies, EpochContent, EpochId, Lineage, OldEpoch, SharedDocument, Stream, StreamEnd};
use crate::engine::reissue::{ChangeName, Duplicate, NamedWriter, Presence, REMOVED_ONCE};
use crate::engine::{Delta, Error, MergeDocument, Renewed, Version, WriteContext};
use crate::ids::Epoch;
use crate::policy::Chooser;

/// The actor of a copy begins with this byte, and ends with [`COPY_NUMBER`].
const COPY_MARK: u8 = 0xc0;
const COPY_NUMBER: u64 = (1 << NUMBER_BITS) - 2;

/// Edits of a deleted document must not mix with a new one, or bring back content that has left the disks.
const GONE: &str = "one of the clusters has deleted the document meanwhile";

/// Identifies a change and its copies in all epochs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct OriginalId {
    stream: Stream,
    sequence: u64,
    /// See [`short_hash`].
    hash: u64,
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn short_hash(hash: &ChangeHash) -> u64 {
    number(&hash.0[..6])
}

impl OriginalId {
    /// `None` for repairs and automatic settlements, which change no view.
    fn of(change: &ChangeMetadata<'_>, epoch: EpochId) -> Option<Self> {
        let (actor, mark) = (change.actor.to_bytes(), ChangeMark::of(&change.actor, change.message.as_deref()));
        let own = || Self { stream: Stream::of(epoch, actor), sequence: change.seq, hash: short_hash(&change.hash) };
        let is_write =
            matches!(mark, ChangeMark::None | ChangeMark::Begins) && ActorKind::of(&change.actor) != ActorKind::Genesis;
        is_write.then(|| Self::in_actor(actor).unwrap_or_else(own))
    }

    fn in_actor(actor: &[u8]) -> Option<Self> {
        let is_copy =
            actor.len() == 20 && actor[0] == COPY_MARK && number(&actor[16..]) % (1 << NUMBER_BITS) == COPY_NUMBER;
        let stream = Stream(*actor.get(1..).filter(|_| is_copy)?.first_chunk()?);
        Some(Self { stream, sequence: number(&actor[7..10]), hash: number(&actor[10..16]) })
    }

    fn actor(self) -> [u8; 16] {
        let parts =
            [&[COPY_MARK][..], &self.stream.0, &self.sequence.to_be_bytes()[5..], &self.hash.to_be_bytes()[2..]];
        parts.concat().try_into().expect("the parts have 16 bytes")
    }

    fn is_in(self, content: &EpochContent) -> bool {
        content.has(self.stream, (0, self.sequence))
    }
}

/// Whether a merge has failed because two clusters have different copies of one change. That happens if they skipped
/// different epochs, or ran different plugins. A further epoch ends it.
#[must_use]
pub fn is_other_copy(error: &Error) -> bool {
    matches!(error, Error::SequenceReused { actor, .. } if hex::decode(actor).is_ok_and(|it| OriginalId::in_actor(&it).is_some()))
}

pub(super) fn version_of(heads: impl IntoIterator<Item = ChangeHash>) -> Version {
    SeenHeads { heads: heads.into_iter().collect(), ..SeenHeads::default() }.encode()
}

/// The hash by which a later epoch knows the change of an edge. A rebased write can end with a repair, which no lineage records.
pub(super) fn last_write(chunks: &[Vec<u8>]) -> Option<ChangeHash> {
    let is_write = |bytes: &&Vec<u8>| {
        chunk::read(bytes).is_ok_and(|it| ChangeMark::of(it.actor_id(), it.message()) != ChangeMark::Repairs)
    };
    let (first, others) = chunks.split_first()?;
    Some(chunk::named(others.iter().rfind(is_write).unwrap_or(first)).ok()?.hash)
}

impl ChangeName {
    /// The versions to look up. A document has the change if it contains one of them. The name of a rebased write also has the repair
    /// after that write, which a later epoch does not know.
    #[doc(hidden)]
    #[must_use]
    pub fn versions_to_look_up(self) -> Vec<Version> {
        match (&self.by, SeenHeads::decode(&self.version)) {
            (NamedWriter::Json { .. }, Ok(seen)) => seen.heads.into_iter().map(|head| version_of([head])).collect(),
            _ => vec![self.version],
        }
    }

    /// The name of a write in the json engine. `None` for a delete, which does no harm the second time.
    #[must_use]
    pub fn of_write(delta: &Delta, epoch: Epoch) -> Option<Self> {
        let chunks = Changes::decode(delta).ok()?.chunks;
        let changes: Vec<_> = chunks.iter().map(|bytes| chunk::read(bytes).ok()).collect::<Option<_>>()?;
        let (actor, sequence) =
            changes.first().map(|first| (first.actor_id().to_bytes().to_vec().into(), first.seq()))?;
        let version = version_of(changes.iter().map(automerge::Change::hash));
        Some(Self { version, by: NamedWriter::Json { epoch, actor, sequence } })
    }
}

impl SharedDocument for JsonDocument {
    fn content(&self, id: EpochId) -> Result<EpochContent, Error> {
        let content = EpochContent { deletes: self.deleted.then_some(0), ..EpochContent::default() };
        Ok(with_changes(content, &self.document.get_changes_meta(&[]), id))
    }

    fn final_content(&self, lineage: &Lineage) -> Result<EpochContent, Error> {
        let content = self.content(lineage.id())?;
        if lineage.id() == EpochId::default() {
            return Ok(content);
        }
        let later = self.document.get_changes_meta(&self.at(lineage.start())?.heads);
        Ok(content.with_writes(&with_changes(EpochContent::default(), &later, lineage.id())))
    }

    fn inherits(&self, lineage: &Lineage, versions: &[Version]) -> Vec<bool> {
        let ended = lineage.ended().unwrap_or_default();
        let last = ended.iter().flat_map(|epoch| epoch.content.streams.values()).map(|end| end.1[0]);
        let copied = self.actors.keys().filter_map(|actor| Some(OriginalId::in_actor(actor.to_bytes())?.hash));
        let known: BTreeSet<_> = last.chain(copied).collect();
        let is_known =
            |seen: SeenHeads| !seen.deleted && seen.heads.iter().all(|head| known.contains(&short_hash(head)));
        versions.iter().map(|version| SeenHeads::decode(version).is_ok_and(is_known)).collect()
    }

    fn copy_late(
        &mut self,
        lineage: &Lineage,
        old: OldEpoch<'_>,
        most: usize,
        chooser: Chooser<'_>,
    ) -> Result<Copies, Error> {
        let Some(relation) = Relation::of(self, lineage, old)? else { return Ok(Copies::unrelated()) };
        let start = self.at(lineage.start())?;
        Copier::new(self, start, &relation, chooser).run(most)
    }

    fn find(&self, lineage: &Lineage, names: &[&ChangeName]) -> Vec<Presence> {
        let (ended, mut known) = (lineage.ended().unwrap_or_default(), EpochContent::default());
        for copy in self.actors.keys().filter_map(|actor| OriginalId::in_actor(actor.to_bytes())) {
            known.add(copy.stream, StreamEnd((0, copy.sequence), [0; 2]));
        }
        let known = known.with(&ended);
        let has = |name: &ChangeName| {
            let NamedWriter::Json { epoch, actor, sequence } = &name.by else { return false };
            self.includes(&name.version)
                || ended.iter().any(|it| it.number == *epoch && known.has(Stream::of(it.id, actor), (0, *sequence)))
        };
        names.iter().map(|name| if has(name) { Presence::Present } else { Presence::Absent }).collect()
    }

    fn cancel(
        &mut self,
        before: &dyn MergeDocument,
        duplicates: &[Duplicate],
        _: &WriteContext<'_>,
        chooser: Chooser<'_>,
    ) -> Result<Copies, Error> {
        let (merged, known, mut hashes) = (self.clone(), self.copies(), BTreeSet::new());
        for duplicate in duplicates {
            hashes.extend(self.at(&duplicate.name.version)?.heads);
        }
        let mut changes: Vec<_> =
            hashes.iter().filter_map(|hash| merged.document.get_change_meta_by_hash(hash)).collect();
        changes.sort_by_key(|change| change.start_op);
        let (SeenHeads { mut heads, deleted, .. }, mut deltas) = (self.at(&before.version())?, Vec::new());
        let mut others = merged.document.get_changes_meta(&heads);
        others.retain(|change| !hashes.contains(&change.hash) && OriginalId::of(change, EpochId::default()).is_some());
        for run in changes.chunk_by(|one, next| next.deps == [one.hash] && next.actor == one.actor) {
            let last = &run[run.len() - 1];
            let id = OriginalId { stream: Stream::cancelling(&last.hash.0), sequence: 1, hash: 0 };
            // A restored cluster gets its own cancellation back.
            others.retain(|change| OriginalId::in_actor(change.actor.to_bytes()) != Some(id));
            let [without, with] = [&run[0].deps[..], &[last.hash]].map(|more| [&heads, more].concat());
            let mut fork = self.fork(&with)?;
            if !known.contains_key(&id)
                && let Some(mut edit) = self.edit(&with, &without, (last, id), chooser)?
                && edit.after.is_some()
            {
                // Other writes may have raised questions about the same fields.
                let is_beside =
                    |open: &&OpenQuestion| edit.answered.iter().any(|it| it.conflict.path == open.conflict.path);
                edit.questions.extend(self.questions(Some(&without), chooser)?.all().filter(is_beside).cloned());
                deltas.extend(
                    self.take(fork.rewrite(&edit, Precedence::Edit, chooser)?, ChangeSource::Trusted)?.into_delta(),
                );
            }
            heads = fork.document.get_heads().into_iter().chain(known.get(&id).copied()).collect();
        }
        if deleted && others.is_empty() {
            deltas.extend(self.delete().and_then(Changes::into_delta));
        }
        let is_doubtful = self.exists() && (merged.has_overruled_delete() || merged.removes_from(&others, &changes));
        Ok(Copies { deltas, refusal: is_doubtful.then(|| REMOVED_ONCE.to_owned()) })
    }

    fn renewed_anyway(&mut self, context: &WriteContext<'_>, chooser: Chooser<'_>) -> Result<Option<Renewed>, Error> {
        let next = if self.view(chooser)?.view.is_some() {
            self.carried_over(context, chooser)?
        } else {
            let mut empty = self.unwritten()?;
            empty.change(None, ChangeMark::None, context, |_| Ok(()))?;
            let questions = self.epoch_record(&self.decide_now(chooser, Detail::View)?, chooser).questions;
            let recorded = with_record(Some(empty), Annotation { questions, ..Annotation::default() }, context)?;
            recorded.and_then(|mut empty| empty.delete().map(|_| empty))
        };
        next.map(|next| next.creation().map(|created| (Box::new(next) as _, created))).transpose()
    }
}

fn begins_anew(change: &ChangeMetadata<'_>) -> bool {
    ChangeMark::of(&change.actor, change.message.as_deref()) == ChangeMark::Begins
}

fn with_changes(mut content: EpochContent, changes: &[ChangeMetadata<'_>], id: EpochId) -> EpochContent {
    for OriginalId { stream, sequence, hash } in changes.iter().filter_map(|change| OriginalId::of(change, id)) {
        content.add(stream, StreamEnd((0, sequence), [hash, 0]));
    }
    content
}

impl JsonDocument {
    /// Merges all late changes of an `old` epoch in one write. Other clusters would not make the same write, so the epoch
    /// must end with it. Returns its content for the next lineage, and the reason if the write was refused.
    ///
    /// # Errors
    /// The same as [`MergeDocument::view`]. The document must then not be used again.
    pub fn absorb_late(
        &mut self,
        lineage: &Lineage,
        old: OldEpoch<'_>,
        chooser: Chooser<'_>,
    ) -> Result<(EpochContent, Option<String>), Error> {
        let own = self.final_content(lineage)?;
        let Some(relation) = Relation::of(self, lineage, old)? else { return Ok((own, Copies::unrelated().refusal)) };
        let missing = relation.without_copy(&self.copies());
        let Relation { old, id, ref changes, ref continued, .. } = relation;
        let is_foreign = |change: &&ChangeMetadata<'_>| !continued.contains(&change.hash) || begins_anew(change);
        let foreign = BTreeSet::from_iter(changes.iter().filter(is_foreign).map(|change| change.hash));
        if old.shows_any(&Vec::from_iter(missing.into_iter().filter(|hash| foreign.contains(hash)))) {
            return Ok((with_changes(own, changes, id), Some(GONE.to_owned())));
        }
        let heads = old.document.get_heads();
        let known = own.clone().with(&lineage.ended()?);
        let pending = relation.pending(|original| original.is_in(&known));
        let mut late = BTreeSet::new();
        let mut last = None;
        for change in changes.iter().filter(|change| pending.contains(&change.hash)) {
            late.insert(change.hash);
            last = OriginalId::of(change, id).map(|original| (change, original)).or(last);
        }
        let named = changes.iter().filter(|change| late.contains(&change.hash)).flat_map(|change| &change.deps);
        let base: Vec<_> = named.chain(&heads).filter(|hash| !late.contains(hash)).copied().collect();
        let edit = last.map(|last| old.edit(&base, &heads, last, chooser)).transpose()?.flatten();
        let edit = edit.filter(|edit| edit.after.is_some());
        let mut merged = self.clone();
        let refusal = match edit.map(|edit| merged.rewrite(&edit, Precedence::ByTime, chooser)).transpose() {
            Err(error @ Error::Unavailable { .. }) => return Err(error),
            Err(error) => Some(error.to_string()),
            Ok(_) => {
                *self = merged;
                old.view(chooser)?.view.is_none().then(|| "it was deleted after many late writes".to_owned())
            }
        };
        Ok((with_changes(own, changes, id), refusal))
    }

    /// The documents with late edits that have no copy here, and that readers of the `old` epoch saw only as candidates of a conflict.
    ///
    /// # Errors
    /// [`Error`] when a view of either document cannot be computed.
    #[doc(hidden)]
    pub fn unmerged_candidates(
        &self,
        lineage: &Lineage,
        old: OldEpoch<'_>,
        chooser: Chooser<'_>,
    ) -> Result<Vec<View>, Error> {
        let Some(relation) = Relation::of(self, lineage, old)? else { return Ok(Vec::new()) };
        let missing = relation.without_copy(&self.copies());
        let mut documents = relation.old.former_documents_with(&missing)?;
        if missing.iter().any(|hash| !relation.continued.contains(hash)) {
            let open = self.questions(None, chooser)?;
            let mut lost = relation.old.questions(None, chooser)?.joined();
            lost.retain(|question| question.conflict.path.is_empty() && open.all().all(|kept| kept != question));
            documents.extend(lost.into_iter().flat_map(|it| it.conflict.candidates).map(|candidate| candidate.value));
        }
        documents.into_iter().filter_map(into_fields).map(|fields| Ok(View::of(&fields)?)).collect()
    }

    fn creates(&self, change: &ChangeMetadata<'_>) -> bool {
        self.is_unwritten(&change.deps) || begins_anew(change)
    }

    /// Whether one of the `later` changes removes a value that one of the `earlier` ones has written.
    fn removes_from(&self, later: &[ChangeMetadata<'_>], earlier: &[ChangeMetadata<'_>]) -> bool {
        let ends: BTreeMap<_, _> =
            earlier.iter().map(|it| ((it.actor.to_bytes().to_vec(), it.start_op), it.max_op)).collect();
        let is_earlier = |OpId(counter, actor): &OpId| {
            let at = |counter| (actor.to_bytes().to_vec(), counter);
            ends.range(at(0)..=at(*counter)).next_back().is_some_and(|(_, end)| counter <= end)
        };
        let changes = later.iter().filter_map(|change| self.document.get_change_by_hash(&change.hash));
        changes
            .flat_map(|change| change.decode().operations)
            .any(|it| it.action == OpType::Delete && it.pred.iter().any(is_earlier))
    }

    /// The last change of each copy.
    fn copies(&self) -> BTreeMap<OriginalId, ChangeHash> {
        let changes = self.document.get_changes_meta(&[]);
        changes
            .iter()
            .filter_map(|change| Some((OriginalId::in_actor(change.actor.to_bytes())?, change.hash)))
            .collect()
    }

    /// The document with only these changes and their past.
    pub(super) fn fork(&self, heads: &[ChangeHash]) -> Result<Self, Error> {
        let later: BTreeSet<_> = self.document.get_changes_meta(heads).iter().map(|change| change.hash).collect();
        let mut past = self.document.get_changes_meta(&[]);
        past.retain(|change| !later.contains(&change.hash));
        let mut document = Arc::unwrap_or_clone(self.unwritten()?.document);
        let applied = document.apply_changes(past.iter().filter_map(|it| self.document.get_change_by_hash(&it.hash)));
        applied.map_err(|error| Error::Malformed { what: "a history", reason: error.to_string() })?;
        let mut corrections = self.corrections.clone();
        corrections.retain(|hash, _| !later.contains(hash));
        Ok(Self::new(self.settings.clone(), Arc::new(document), false, corrections, 0))
    }
}
