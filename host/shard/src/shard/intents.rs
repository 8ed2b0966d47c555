//! The intents that stand in a shard, in memory. Their rows also have the new versions (`keys/intent.rs`).

use std::collections::{BTreeMap, BTreeSet};

use skerry_model::{CollectionId, DocumentKey, Origin, Scn};
use skerry_store::{Direction, Limit, OrderedStore};

use super::DocumentId;
use super::keys::Unreadable;
use super::keys::intent::{self, StoredIntents};
use super::record::PushEffect;
use super::transaction::{Attempt, IntentId};

/// How a transaction or a request uses a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
}

/// The intents of one attempt, without their new versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StandingIntents {
    pub attempt: Attempt,
    pub documents: Vec<(DocumentId, Access)>,
    /// The edges whose watermarks or reapplied changes the attempt writes.
    pub replicas: Vec<Origin>,
}

impl From<&StoredIntents> for StandingIntents {
    fn from(StoredIntents { attempt, part, .. }: &StoredIntents) -> Self {
        let writes =
            part.writes.documents.iter().map(|effect| ((effect.collection, effect.key.clone()), Access::Write));
        let reads = part.reads.iter().map(|read| (read.document.clone(), Access::Read));
        let replicas = part.writes.push.iter().flat_map(PushEffect::replicas).cloned().collect();
        Self { attempt: *attempt, documents: writes.chain(reads).collect(), replicas }
    }
}

/// All intents of a shard. Nearly always there are none.
#[derive(Debug, Default)]
pub struct Intents {
    standing: BTreeMap<IntentId, StandingIntents>,
    by_document: BTreeMap<DocumentId, BTreeMap<IntentId, Access>>,
}

impl Intents {
    /// Reads the intents from the rows, one attempt at a time.
    ///
    /// # Errors
    /// When a row cannot be read, or decoded.
    pub fn read<E>(rows: &(impl OrderedStore + ?Sized)) -> Result<Self, E>
    where
        E: From<skerry_store::Error> + From<Unreadable>,
    {
        let (mut intents, mut range) = (Self::default(), intent::all());
        while let Some((key, row)) = rows.scan(&range, Limit::rows(1), Direction::Forward)?.pop() {
            intents.add(intent::decode_key(&key)?, StandingIntents::from(&intent::decode(&row)?));
            range = range.behind(key, Direction::Forward);
        }
        Ok(intents)
    }

    pub fn add(&mut self, id: IntentId, standing: StandingIntents) {
        for (document, access) in &standing.documents {
            self.by_document.entry(document.clone()).or_default().insert(id, *access);
        }
        self.standing.insert(id, standing);
    }

    pub fn remove(&mut self, id: IntentId) {
        for (document, _) in self.standing.remove(&id).into_iter().flat_map(|standing| standing.documents) {
            let Some(on_document) = self.by_document.get_mut(&document) else { continue };
            on_document.remove(&id);
            if on_document.is_empty() {
                self.by_document.remove(&document);
            }
        }
    }

    /// The intents of each attempt, the oldest first.
    #[must_use]
    pub const fn standing(&self) -> &BTreeMap<IntentId, StandingIntents> {
        &self.standing
    }

    /// The SCN up to which the shard has all its versions, if its last record has the SCN `last`.
    #[must_use]
    pub fn resolved(&self, last: Scn) -> Scn {
        self.standing.keys().next().map_or(last, |lowest| Scn::from_bits(lowest.scn.bits() - 1))
    }

    /// The intents that exclude an access to a document. Only two reads can share a document.
    pub fn in_the_way(
        &self,
        collection: CollectionId,
        key: &DocumentKey,
        access: Access,
    ) -> impl Iterator<Item = IntentId> {
        let on_document =
            if self.standing.is_empty() { None } else { self.by_document.get(&(collection, key.clone())) };
        let excludes = move |(_, theirs): &(&IntentId, &Access)| access == Access::Write || **theirs == Access::Write;
        on_document.into_iter().flatten().filter(excludes).map(|(id, _)| *id)
    }

    /// The intents that exclude other pushes with changes of an edge.
    pub fn on_chain(&self, replica: &Origin) -> impl Iterator<Item = IntentId> {
        self.standing.iter().filter(move |(_, standing)| standing.replicas.contains(replica)).map(|(id, _)| *id)
    }

    /// The intents that write any document.
    #[must_use]
    pub fn writing(&self) -> BTreeSet<IntentId> {
        let writes = |standing: &StandingIntents| standing.documents.iter().any(|(_, access)| *access == Access::Write);
        self.standing.iter().filter(|(_, standing)| writes(standing)).map(|(id, _)| *id).collect()
    }
}
