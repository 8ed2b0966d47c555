//! Applies the changes that share a record: writes, pushes, and the steps of transactions. Each change is installed only
//! if its own preconditions hold. What a leader has checked before only saves time.

use std::collections::{BTreeMap, BTreeSet};

use skerry_model::problem::Problem;
use skerry_model::{CollectionId, DocumentKey, Epoch, Nonce, Ordinal, Origin, Scn, VersionId};
use skerry_store::{Batch, Direction, Limit, OrderedStore};

use super::documents::{count_conflicts, heads_if_unchanged, index_conflicts, install_documents, unerased};
use super::{Application, Error, ShardView};
use crate::shard::finished::{FinishedChange, FinishedDocument};
use crate::shard::format::Format;
use crate::shard::indexes::IndexUpdater;
use crate::shard::intents::{Access, StandingIntents};
use crate::shard::keys::answer::{self, AnswerTally, StoredAnswer};
use crate::shard::keys::decision::{self, Decision};
use crate::shard::keys::feed::Tie;
use crate::shard::keys::intent::{self, StoredIntents};
use crate::shard::keys::{self, refused, reissued, stranded, suspect};
use crate::shard::limits::{ANSWERS_FORGOTTEN, KEY_ANSWER_BYTES};
use crate::shard::log_effect::Note;
use crate::shard::mistake::{Mistake, SharedMistake};
use crate::shard::read::{self, StoredHead};
use crate::shard::record::{Applied, LinkNote};
use crate::shard::transaction::{Answer, Attempt, Commit, IntentId, Part, ReadVersion, RequestKey, ShardChange};

type Heads = Vec<Option<StoredHead>>;

/// Installs the changes of one record, in their order. The rows and intents that it reads are those from before the
/// record. So it remembers what earlier changes have used.
pub(super) struct ChangeInstaller<'a> {
    shard: ShardView<'a>,
    /// The id of the next new version.
    next: VersionId,
    /// Documents with a new version or with an intent to write them.
    written: BTreeSet<(CollectionId, &'a DocumentKey)>,
    /// Documents with an intent of a transaction that only reads them.
    protected: BTreeSet<(CollectionId, &'a DocumentKey)>,
    pushed: BTreeSet<&'a Origin>,
    answered: BTreeSet<Nonce>,
    /// `None` until an answer is counted.
    tally: Option<AnswerTally>,
    /// Whether each document that was stranded or discarded is listed now.
    listed: BTreeMap<Nonce, bool>,
    /// The number of stranded documents. `None` until it changes.
    stranded: Option<u64>,
    first: Vec<Option<u32>>,
    indexes: IndexUpdater,
    application: Application,
}

impl<'a> ChangeInstaller<'a> {
    pub(super) fn new(shard: ShardView<'a>, scn: Scn, index: u64) -> Self {
        Self {
            shard,
            next: VersionId { scn, ordinal: Ordinal { index, position: 0 } },
            written: BTreeSet::new(),
            protected: BTreeSet::new(),
            pushed: BTreeSet::new(),
            answered: BTreeSet::new(),
            tally: None,
            listed: BTreeMap::new(),
            stranded: None,
            first: Vec::new(),
            indexes: IndexUpdater::default(),
            application: Application::new(scn),
        }
    }

    /// `writes` is the finished form of [`ShardChange::writes`].
    pub(super) fn install(&mut self, change: &'a ShardChange, writes: &'a FinishedChange) -> Result<(), Error> {
        let position = self.next.ordinal.position;
        let holds = match change {
            ShardChange::Documents(_) => return self.install_writes(writes),
            ShardChange::Prepare(attempt, part) => self.prepare(attempt, part, writes)?,
            ShardChange::Commit(commit) => self.commit(commit, writes)?,
            ShardChange::Settle { intents, commit } => self.settle(*intents, *commit)?,
            ShardChange::Drop(intents) => self.end(*intents),
            ShardChange::Refuse(key, problem) => self.refuse(key, problem)?,
        };
        self.first.push(holds.then_some(position));
        Ok(())
    }

    /// Installs writes that belong to no transaction.
    pub(super) fn install_writes(&mut self, documents: &'a FinishedChange) -> Result<(), Error> {
        let heads = self.check(documents, &[])?;
        self.first.push(heads.as_ref().map(|_| self.next.ordinal.position));
        heads.map_or(Ok(()), |heads| self.write(documents, &heads, None))
    }

    pub(super) fn finish(mut self) -> Application {
        self.indexes.finish(&mut self.application.batch);
        if let Some(tally) = &self.tally {
            self.application.batch.put(answer::tally_key(), answer::encode_tally(tally));
        }
        if let Some(count) = self.stranded {
            self.application.batch.put(stranded::tally_key(), keys::encode(&count));
        }
        Application { applied: Applied::Documents { scn: self.next.scn, first: self.first }, ..self.application }
    }

    /// The heads of the written documents. `None` if a precondition does not hold.
    fn check(&self, writes: &FinishedChange, reads: &[ReadVersion]) -> Result<Option<Heads>, Error> {
        let may_write = |effect: &FinishedDocument| match effect.epoch {
            Epoch::ERASED => !self.written.contains(&(effect.collection, &effect.key)),
            _ => self.is_free(effect.collection, &effect.key, Access::Write),
        };
        let is_current = writes.catalog == self.shard.catalog.version
            && writes.documents.iter().all(may_write)
            && writes.push.iter().flat_map(|push| push.replicas()).all(|replica| self.is_chain_free(replica));
        if !is_current {
            return Ok(None);
        }
        // Two changes that consume one id share a document, so they are never in one record, and an intent keeps the other out.
        for note in &writes.notes {
            if let Note::ConsumeWork(id, _) = note.decode()
                && refused::consumed(self.shard.rows, id)?.is_some()
                && !SharedMistake::WorkCountsTwice.is_made()
            {
                return Ok(None);
            }
        }
        for ReadVersion { document: (collection, key), version } in reads {
            let head = read::head(self.shard.rows, *collection, key)?;
            if head.map(|head| head.version) != *version || !self.is_free(*collection, key, Access::Read) {
                return Ok(None);
            }
        }
        heads_if_unchanged(self.shard.rows, writes)
    }

    /// Intents that end in this record still count. So the next version of their documents gets a higher SCN.
    fn is_free(&self, collection: CollectionId, key: &DocumentKey, access: Access) -> bool {
        let has_intent = (access == Access::Write && self.protected.contains(&(collection, key)))
            || self.shard.intents.in_the_way(collection, key, access).next().is_some();
        !self.written.contains(&(collection, key)) && (!has_intent || Mistake::IntentsUnchecked.is_made())
    }

    fn is_chain_free(&self, replica: &Origin) -> bool {
        !self.pushed.contains(replica) && self.shard.intents.on_chain(replica).next().is_none()
    }

    fn write(&mut self, documents: &'a FinishedChange, heads: &Heads, tie: Option<Tie>) -> Result<(), Error> {
        let first = self.take_places(documents);
        self.install_versions(documents, heads, first, tie)
    }

    /// The mark of a transaction's versions. A recovery needs it for those that span several shards.
    fn transaction_tie(&self, spans_shards: bool) -> Option<Tie> {
        let catalog = self.shard.catalog;
        (catalog.links_transactions() || (spans_shards && catalog.format >= Format::CUSTODY))
            .then_some(Tie::Transaction)
    }

    fn install_note(&mut self, note: &LinkNote) -> Result<(), Error> {
        let scn = self.application.scn;
        let batch = &mut self.application.batch;
        let note = match note.decode() {
            Note::Base(note) => note,
            Note::ConsumeWork(id, decider) => {
                return Ok(super::refused::consume(batch, self.shard.rows, id, decider.as_ref(), scn)?);
            }
        };
        match note {
            LinkNote::Piece => {}
            LinkNote::Announce(keys, problem) => keys.iter().try_for_each(|key| self.refuse(key, problem).map(drop))?,
            LinkNote::Key(key, answer) => {
                let stored = answer::read::<read::Error>(self.shard.rows, key.name)?;
                if !self.answered.contains(&key.name) && stored.is_none_or(|stored| stored.is_announcement()) {
                    self.store_answer(key, Ok(answer.clone()))?;
                }
            }
            LinkNote::Strand(_) if Mistake::NothingStranded.is_made() => {}
            LinkNote::Strand(document) => {
                let id = document.id();
                batch.put(stranded::key(id), keys::encode(document));
                self.count_stranded(id, true)?;
            }
            LinkNote::Discard(id) => {
                batch.delete(stranded::key(*id));
                self.count_stranded(*id, false)?;
            }
            LinkNote::Originals((collection, key), originals) if originals.duplicates.is_empty() => {
                batch.delete(reissued::originals_key(*collection, key, originals.after));
            }
            LinkNote::Originals((collection, key), originals) => {
                batch.put(reissued::originals_key(*collection, key, originals.after), keys::encode(originals));
            }
            LinkNote::Suspect(claimant, id, Some(entry)) => {
                batch.put(suspect::key(*claimant, id), suspect::encode(id, entry))
            }
            LinkNote::Suspect(claimant, id, None) => {
                batch.delete(suspect::key(*claimant, id));
                batch.delete(suspect::listed_key(*claimant, id));
            }
            LinkNote::SuspectListed(claimant, id) => {
                batch.delete(suspect::key(*claimant, id));
                batch.put(suspect::listed_key(*claimant, id), keys::encode(&()));
            }
            LinkNote::Reissue((collection, key), changes) => {
                batch.put(reissued::key(*collection, key), keys::encode(changes))
            }
        }
        Ok(())
    }

    fn count_stranded(&mut self, id: Nonce, is_listed: bool) -> Result<(), read::Error> {
        let rows = self.shard.rows;
        let was_listed = self
            .listed
            .insert(id, is_listed)
            .map_or_else(|| rows.get(&stranded::key(id)).map(|it| it.is_some()), Ok)?;
        let count = self.stranded.map_or_else(|| stranded::tally(rows), Ok)?;
        self.stranded = Some(count + u64::from(is_listed) - u64::from(was_listed));
        Ok(())
    }

    /// Gives new versions their places in this record. Returns the id of the first one.
    fn take_places(&mut self, documents: &'a FinishedChange) -> VersionId {
        self.pushed.extend(documents.push.iter().flat_map(|push| push.replicas()));
        let first = self.next;
        for effect in &documents.documents {
            self.written.insert((effect.collection, &effect.key));
            self.next.ordinal.position += u32::try_from(effect.versions.len()).expect("a record has few versions");
        }
        first
    }

    fn install_versions(
        &mut self,
        documents: &FinishedChange,
        heads: &Heads,
        first: VersionId,
        tie: Option<Tie>,
    ) -> Result<(), Error> {
        let rises = heads.iter().flatten().all(|stored| stored.head.version < first || stored.head.is_erased());
        assert!(rises || Mistake::IntentsUnchecked.is_made(), "the versions of a document only rise");
        let tie = if documents.notes.contains(&LinkNote::Piece) { Some(Tie::Piece) } else { tie };
        documents.notes.iter().try_for_each(|note| self.install_note(note))?;
        let (Application { batch, conflicts, .. }, rows) = (&mut self.application, self.shard.rows);
        conflicts.extend(unerased(documents, heads).filter_map(count_conflicts));
        install_documents(batch, self.shard, documents, heads, (first, tie))?;
        if self.shard.catalog.format >= Format::CONSOLE {
            index_conflicts(batch, (rows, self.shard.catalog.format), documents, heads, first.scn)?;
        }
        if Mistake::IntentsUnindexed.is_made() && first.scn < self.next.scn {
            return Ok(());
        }
        for (document, head) in unerased(documents, heads) {
            self.indexes.update(batch, self.shard, document, head.as_ref())?;
        }
        Ok(())
    }

    fn prepare(&mut self, attempt: &Attempt, part: &'a Part, writes: &'a FinishedChange) -> Result<bool, Error> {
        if self.next.scn >= attempt.deadline || self.check(writes, &part.reads)?.is_none() {
            return Ok(false);
        }
        let first = self.take_places(writes);
        let mut stored = StoredIntents { attempt: *attempt, first: first.ordinal, part: part.clone() };
        if Mistake::ReadsUnprotected.is_made() {
            stored.part.reads.clear();
        } else {
            self.protected.extend(part.reads.iter().map(|read| (read.document.0, &read.document.1)));
        }
        let id = IntentId { scn: first.scn, attempt: attempt.id };
        self.application.batch.put(intent::key(id), intent::encode(&stored));
        self.application.new_intents.push((id, StandingIntents::from(&stored)));
        Ok(true)
    }

    fn commit(&mut self, commit: &'a Commit, writes: &'a FinishedChange) -> Result<bool, Error> {
        let Commit { part, participants, key, outcomes } = commit;
        let first = self.next;
        let is_in_time = participants.as_ref().is_none_or(|participants| {
            (first.scn < participants.attempt.deadline || Mistake::NoDeadline.is_made())
                && participants.intents.iter().all(|(_, intents)| *intents < first.scn)
        });
        if !is_in_time || key.as_ref().map_or(Ok(false), |key| self.is_answered(key))? {
            return Ok(false);
        }
        let Some(heads) = self.check(writes, &part.reads)? else { return Ok(false) };
        self.write(writes, &heads, self.transaction_tie(participants.is_some()))?;
        let answer = || Answer::new(first, participants.as_ref(), outcomes.clone());
        if let Some(participants) = participants {
            let (attempt, intents) = (participants.attempt, participants.intents.clone());
            let decision = Decision { attempt, intents, answer: answer() };
            self.application.batch.put(decision::key(&attempt), decision::encode(&decision));
        }
        if let Some(key) = key {
            self.store_answer(key, Ok(answer()))?;
        }
        Ok(true)
    }

    /// The catalog may have changed since the Prepare. The versions are installed all the same.
    fn settle(&mut self, id: IntentId, commit: Scn) -> Result<bool, Error> {
        if self.next.scn <= commit || !self.end(id) {
            return Ok(false);
        }
        assert!(id.scn < commit, "a commit follows its intents, so it adds no version below the resolved SCN");
        let row = self.shard.rows.get(&intent::key(id)).map_err(read::Error::from)?;
        let row = row.expect("the intents in memory are those in the rows");
        let StoredIntents { first, part: Part { writes, .. }, .. } = intent::decode(&row).map_err(read::Error::from)?;
        let writes = FinishedChange::from(writes);
        let heads =
            writes.documents.iter().map(|effect| read::stored_head(self.shard.rows, effect.collection, &effect.key));
        let heads = heads.collect::<Result<_, _>>()?;
        self.install_versions(&writes, &heads, VersionId { scn: commit, ordinal: first }, self.transaction_tie(true))?;
        self.application.settled.extend(writes.documents.into_iter().map(|effect| (effect.collection, effect.key)));
        Ok(true)
    }

    /// Deletes intents. Returns whether they still stood.
    fn end(&mut self, id: IntentId) -> bool {
        let stood = self.shard.intents.standing().contains_key(&id) && self.application.ended_intents.insert(id);
        if stood {
            self.application.batch.delete(intent::key(id));
        }
        stood
    }

    fn refuse(&mut self, key: &RequestKey, problem: &Problem) -> Result<bool, Error> {
        let is_new = !self.is_answered(key)?;
        if is_new {
            self.store_answer(key, Err(problem.clone()))?;
        }
        Ok(is_new)
    }

    fn is_answered(&self, key: &RequestKey) -> Result<bool, read::Error> {
        Ok(self.answered.contains(&key.name) || self.shard.rows.get(&answer::key(key.name))?.is_some())
    }

    fn store_answer(&mut self, key: &RequestKey, result: Result<Answer, Problem>) -> Result<(), read::Error> {
        let batch = &mut self.application.batch;
        let row = answer::encode(&StoredAnswer { request: key.request, result });
        let counted = if key.is_counted { row.len().div_ceil(KEY_ANSWER_BYTES) as u64 } else { 0 };
        batch.put(answer::key(key.name), row);
        batch.put(answer::age_key(self.next.scn, key.name), answer::encode_age(counted));
        self.answered.insert(key.name);
        if key.is_counted {
            let tally = self.tally.map_or_else(|| answer::tally::<read::Error>(self.shard.rows), Ok)?;
            self.tally = Some(AnswerTally { counted: tally.counted + counted, ..tally });
        }
        Ok(())
    }
}

/// Deletes the oldest answers that were stored before an SCN, at most [`ANSWERS_FORGOTTEN`].
pub(super) fn forget_answers(batch: &mut Batch, rows: &dyn OrderedStore, before: Scn) -> Result<(), read::Error> {
    let mut tally = answer::tally::<read::Error>(rows)?;
    let old = answer::stored_between(tally.oldest, before);
    for (key, row) in rows.scan(&old, Limit::rows(ANSWERS_FORGOTTEN), Direction::Forward)? {
        let (scn, name, counted) = answer::decode_age(&key, &row)?;
        batch.delete(answer::key(name));
        batch.delete(key);
        tally = AnswerTally { counted: tally.counted - counted, oldest: scn };
    }
    batch.put(answer::tally_key(), answer::encode_tally(&tally));
    Ok(())
}
