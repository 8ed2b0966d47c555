//! Finds the transactions that a survivor has only in part. Its logs end at different moments, so one shard may have
//! committed a transaction whose documents in another shard are lost.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use skerry_model::request::Address;
use skerry_model::{Nonce, Scn, ShardId};
use skerry_store::LogDb;

use super::{Error, Shard};
use crate::consensus::log_store;
use crate::shard::catalog::Catalog;
use crate::shard::raft::Entry;
use crate::shard::record::{Effect, Record};
use crate::shard::transaction::{Part, ShardChange};

/// For each such transaction, the documents that the survivor knows of. Only what is still in the logs is found.
pub(super) fn partial_transactions(log: &dyn LogDb, shards: &[Shard]) -> Result<Vec<BTreeSet<String>>, Error> {
    let mut search = PartialSearch::new(shards.iter().map(|shard| shard.reached.scn).collect());
    for shard in shards.iter().filter(|_| shards.len() > 1) {
        let first = log_store::inspect(log, shard.id, u64::MAX)?.purged.map_or(0, |purged| purged.index + 1);
        log_store::follow(log, shard.id, first, |entry: Entry| {
            if let EntryPayload::Normal(command) = entry.payload
                && let Effect::Changes(changes) = Record::decode(&command)?.effect
            {
                changes.iter().for_each(|change| search.look(change, &shard.reached.catalog));
            }
            Ok::<_, Error>(())
        })?;
    }
    Ok(search.partial.into_values().collect())
}

struct PartialSearch {
    /// The last SCN of each shard.
    ends: Vec<Scn>,
    /// The attempts whose Commit may come after the end of the coordinator's log, with their written documents.
    prepared: BTreeMap<Nonce, (ShardId, BTreeSet<String>)>,
    partial: BTreeMap<Nonce, BTreeSet<String>>,
}

impl PartialSearch {
    fn new(ends: Vec<Scn>) -> Self {
        Self { ends, prepared: BTreeMap::new(), partial: BTreeMap::new() }
    }

    fn lacks(&self, shard: ShardId, scn: Scn) -> bool {
        self.ends[usize::from(shard.get())] < scn
    }

    fn look(&mut self, change: &ShardChange, catalog: &Catalog) {
        match change {
            ShardChange::Prepare(attempt, part) if self.lacks(attempt.coordinator, attempt.deadline) => {
                self.prepared
                    .entry(attempt.id)
                    .or_insert_with(|| (attempt.coordinator, BTreeSet::new()))
                    .1
                    .extend(names(part, catalog));
            }
            ShardChange::Settle { intents, commit } => {
                let prepared = self.prepared.get(&intents.attempt);
                if let Some((_, documents)) = prepared.filter(|(coordinator, _)| self.lacks(*coordinator, *commit)) {
                    self.partial.insert(intents.attempt, documents.clone());
                }
            }
            ShardChange::Commit(commit) => {
                let Some(participants) = &commit.participants else { return };
                if participants.intents.iter().any(|(shard, scn)| self.lacks(*shard, *scn)) {
                    let written =
                        participants.outcomes.iter().chain(&commit.outcomes).filter(|outcome| outcome.change.is_some());
                    // The transactions of an edge have no outcomes.
                    let known = written.map(|outcome| outcome.at.to_string()).chain(names(&commit.part, catalog));
                    self.partial.insert(participants.attempt.id, known.collect());
                }
            }
            ShardChange::Documents(_) | ShardChange::Prepare(..) | ShardChange::Drop(_) | ShardChange::Refuse(..) => {}
        }
    }
}

/// The documents that a part writes.
fn names(part: &Part, catalog: &Catalog) -> impl Iterator<Item = String> {
    part.writes.documents.iter().filter_map(|effect| {
        let collection = catalog.collection_by_id(effect.collection)?.0.clone();
        Some(Address { collection, key: effect.key.clone() }.to_string())
    })
}
