//! Copies the late changes of an old epoch into a newer one. [`lineage`](crate::engine::lineage) has the rules.
//!
//! Each copy has an actor of its own, which names the original. It is made on a fork that has only the start of the epoch and
//! the copies of the original's past, because the bytes of a change depend on all changes beside it.

mod edit;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use automerge::legacy::{OpId, OpType};
use automerge::{ChangeHash, ChangeMetadata, ReadDoc};

use self::edit::Precedence;
use super::actor::{ActorKind, NUMBER_BITS};
use super::bytes::{Changes, SeenHeads};
use super::choose::Detail;
use super::marks::ChangeMark;
use super::merge::ChangeSource;
use super::renew::with_record;
use super::replay::annotation::Annotation;
use super::replay::three_way::into_fields;
use super::{JsonDocument, OpenQuestion, chunk, within};
use crate::document::View;
use crate::engine::lineage::{Copies, EpochContent, EpochId, Lineage, OldEpoch, SharedDocument, Stream, StreamEnd};
use crate::engine::reissue::{ChangeName, Duplicate, NamedWriter, Presence, REMOVED_ONCE};
use crate::engine::{Delta, Error, MergeDocument, Renewed, Version, WriteContext};
use crate::ids::Epoch;
use crate::limits::LATE_BYTES_MAX;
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

/// How an old epoch relates to a newer one.
struct Relation<'a> {
    old: &'a JsonDocument,
    id: EpochId,
    /// The old changes that may be late, each after its dependencies.
    changes: Vec<ChangeMetadata<'a>>,
    /// The changes that the newer epoch did not have at its start.
    late: BTreeMap<ChangeHash, OriginalId>,
    /// The changes that belong to the document of the newer epoch, and not to another one with the same key.
    continued: BTreeSet<ChangeHash>,
    /// The changes with which the newer epoch began, if it directly follows the old one.
    start: Option<EpochContent>,
}

impl Relation<'_> {
    /// Whether the old document at these heads has all changes with which the newer epoch began.
    fn has_seen_start(&self, heads: &[ChangeHash]) -> bool {
        let later: BTreeSet<_> = self.old.document.get_changes_meta(heads).iter().map(|change| change.hash).collect();
        let past = Vec::from_iter(self.changes.iter().filter(|change| !later.contains(&change.hash)).cloned());
        self.start.as_ref().is_some_and(|start| start.is_in(&with_changes(EpochContent::default(), &past, self.id)))
    }

    fn without_copy(&self, copies: &BTreeMap<OriginalId, ChangeHash>) -> Vec<ChangeHash> {
        self.late.iter().filter(|(_, original)| !copies.contains_key(original)).map(|(hash, _)| *hash).collect()
    }
}

pub(super) fn version_of(heads: impl IntoIterator<Item = ChangeHash>) -> Version {
    SeenHeads { heads: heads.into_iter().collect(), ..SeenHeads::default() }.encode()
}

impl ChangeName {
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
        let Some(relation) = self.relation(lineage, old)? else { return Ok(Copies::unrelated()) };
        let known = self.copies();
        let mut missing = relation.without_copy(&known);
        within("the late changes of a document", missing.len(), most)?;
        let Relation { old, changes, late, continued, .. } = &relation;
        missing.retain(|hash| !continued.contains(hash));
        let mut refusal = (old.exists() && old.shows_any(&missing)).then(|| GONE.to_owned());

        // Only a document resolver learns of a delete. Earlier releases copy none.
        let copies_deletes = matches!(chooser, Chooser::Document(..)) && self.has_recorded_times();
        let mut copier = Copier { start: self.at(lineage.start())?, tips: BTreeMap::new(), fork: None };
        let mut made = Changes::default();
        for change in changes {
            let from = if old.creates(change) { &[][..] } else { &change.deps };
            let mut tips = copier.tips_of(&change.deps);
            match late.get(&change.hash).copied() {
                Some(original) if let Some(copy) = known.get(&original) => tips = BTreeSet::from([*copy]),
                Some(original)
                    if continued.contains(&change.hash)
                        && let Some(edit) = old.edit(from, &[change.hash], (change, original), chooser)?
                        && (edit.after.is_some() || copies_deletes) =>
                {
                    let mut fork = copier.fork(self, &tips)?;
                    // A merge by content would not notice the edits that this delete has missed.
                    if edit.deletes_all_of(&fork, chooser)? && !relation.has_seen_start(&change.deps) {
                        copier.tips.insert(change.hash, tips);
                        continue;
                    }
                    match fork.rewrite(&edit, Precedence::ByTime, chooser) {
                        Ok(copy) => {
                            made.add(self.take(copy, ChangeSource::Trusted)?);
                            tips = fork.document.get_heads().into_iter().collect();
                            copier.fork = Some(fork).filter(|fork| !fork.deleted);
                        }
                        Err(error @ Error::Unavailable { .. }) => return Err(error),
                        Err(error) => refusal = Some(error.to_string()),
                    }
                    within("the bytes of late changes", made.chunks.iter().map(Vec::len).sum(), LATE_BYTES_MAX)?;
                }
                _ => {}
            }
            copier.tips.insert(change.hash, tips);
        }
        let heads = old.document.get_heads();
        let is_deleted = old.view(chooser)?.view.is_none();
        let is_copied_creation = |change: &ChangeMetadata<'_>| {
            old.creates(change) && late.contains_key(&change.hash) && continued.contains(&change.hash)
        };
        // A delete that has not seen all edits is overruled.
        if is_deleted && relation.has_seen_start(&heads) {
            let mut fork = copier.fork(self, &copier.tips_of(&heads))?;
            // An open question keeps the edits that no delete has seen. A further delete would drop these edits.
            if old.questions(None, chooser)?.is_empty() && fork.view(chooser)?.view.is_some() {
                made.add(self.take(fork.delete().unwrap_or_default(), ChangeSource::Trusted)?);
            }
        } else if is_deleted && self.exists() && changes.iter().any(is_copied_creation) {
            refusal = Some("one of two creations of the document was deleted again".to_owned());
        }
        Ok(Copies { deltas: made.into_delta().into_iter().collect(), refusal })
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

/// Finds the versions on which copies are made.
struct Copier {
    start: SeenHeads,
    /// For each old change, the latest copies of it or of its past.
    tips: BTreeMap<ChangeHash, BTreeSet<ChangeHash>>,
    /// The fork of the last copy. Most late changes follow each other.
    fork: Option<JsonDocument>,
}

impl Copier {
    fn tips_of(&self, old: &[ChangeHash]) -> BTreeSet<ChangeHash> {
        old.iter().filter_map(|hash| self.tips.get(hash)).flatten().copied().collect()
    }

    fn fork(&mut self, document: &JsonDocument, tips: &BTreeSet<ChangeHash>) -> Result<JsonDocument, Error> {
        match self.fork.take() {
            _ if tips.is_empty() => {
                Ok(JsonDocument { deleted: self.start.deleted, ..document.fork(&self.start.heads)? })
            }
            Some(fork) if fork.document.get_heads().iter().eq(tips) => Ok(fork),
            _ => document.fork(&Vec::from_iter(tips.iter().copied())),
        }
    }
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
        let own = self.content(lineage.id())?;
        let Some(relation) = self.relation(lineage, old)? else { return Ok((own, Copies::unrelated().refusal)) };
        let missing = relation.without_copy(&self.copies());
        let Relation { old, id, changes, continued, .. } = relation;
        let is_foreign = |change: &&ChangeMetadata<'_>| !continued.contains(&change.hash) || begins_anew(change);
        let foreign = BTreeSet::from_iter(changes.iter().filter(is_foreign).map(|change| change.hash));
        if old.shows_any(&Vec::from_iter(missing.into_iter().filter(|hash| foreign.contains(hash)))) {
            return Ok((with_changes(own, &changes, id), Some(GONE.to_owned())));
        }
        let heads = old.document.get_heads();
        let (known, mut late, mut last) = (own.clone().with(&lineage.ended()?), BTreeSet::new(), None);
        // A change that needed no copy is in the past of a later one that has a copy.
        let is_known = |change: &&ChangeMetadata<'_>| OriginalId::of(change, id).is_some_and(|it| it.is_in(&known));
        let base: Vec<_> = changes.iter().filter(is_known).map(|change| change.hash).collect();
        let unknown: BTreeSet<_> = old.document.get_changes_meta(&base).iter().map(|change| change.hash).collect();
        for change in changes.iter().filter(|change| unknown.contains(&change.hash)) {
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
        Ok((with_changes(own, &changes, id), refusal))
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
        let Some(relation) = self.relation(lineage, old)? else { return Ok(Vec::new()) };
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

    /// `None` if it is not known which changes of the old epoch are late.
    fn relation<'a>(&self, lineage: &Lineage, epoch: OldEpoch<'a>) -> Result<Option<Relation<'a>>, Error> {
        let (ended, past) = (lineage.ended()?, epoch.lineage.ended()?);
        let (id, is_ancestor) = (epoch.id_among(&ended), epoch.among(&ended).is_some());
        let Some(old) = epoch.document.as_json().map(|old| &*old) else { return Ok(None) };
        let mut start = Vec::new();
        if !is_ancestor {
            // Another home has begun the old epoch. That does no harm if this document has all that it began with.
            let known = self.content(lineage.id())?.with(&ended);
            let mut recorded =
                past.iter().filter(|it| ended.first().is_some_and(|first| first.number <= it.number)).peekable();
            if recorded.peek().is_none() || !recorded.all(|it| it.content.is_in(&known)) {
                return Ok(None);
            }
            start = old.at(epoch.lineage.start())?.heads;
        }
        let (inherited, changes) = (EpochContent::default().with(&ended), old.document.get_changes_meta(&start));
        let start = self.at(lineage.start())?;
        let is_purged =
            start.deleted || ended.iter().any(|it| it.number >= epoch.number && it.content.deletes.is_some());
        let recreated_ms = self.fork(&start.heads)?.recreated_ms();
        let originals = changes.iter().filter_map(|change| Some((change.hash, OriginalId::of(change, id)?)));
        let late = BTreeMap::from_iter(originals.filter(|(_, original)| !original.is_in(&inherited)));
        let continued =
            old.continued_changes(&late.keys().copied().collect(), |began_ms| !is_purged && began_ms == recreated_ms);
        let start = ended.last().filter(|last| last.id == id).map(|last| last.content.clone());
        Ok(Some(Relation { old, id, changes, late, continued, start }))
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
