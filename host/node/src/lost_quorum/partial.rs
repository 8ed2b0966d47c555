//! Finds the transactions that a survivor has only in part. Its logs end at different moments, so one shard may have
//! committed a transaction whose documents in another shard are lost.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use skerry_model::request::Address;
use skerry_model::{Nonce, Scn, ShardId, VersionId};
use skerry_store::{Direction, Limit, LogDb, OrderedStore, StateDb};

use super::{Error, Shard};
use crate::consensus::{log_store, snapshot};
use crate::shard::catalog::Catalog;
use crate::shard::keys::feed::{self, Tie};
use crate::shard::limits::FEED_STEP;
use crate::shard::raft::Entry;
use crate::shard::record::{Effect, Record};
use crate::shard::transaction::{Part, ShardChange};

/// For each such transaction, the documents that the survivor knows of. Those whose records are purged are found only in a
/// linked cluster, where the feeds mark transactions.
pub(super) fn partial_transactions(
    log: &dyn LogDb,
    state: &dyn StateDb,
    shards: &[Shard],
) -> Result<Vec<BTreeSet<String>>, Error> {
    let mut search = PartialSearch::new(shards.iter().map(|shard| shard.reached.scn).collect());
    for shard in shards.iter().filter(|_| shards.len() > 1) {
        let first = log_store::inspect(log, shard.id, u64::MAX)?.purged.map_or(0, |purged| purged.index + 1);
        if let Some(rows) =
            snapshot::current_rows(state, shard.id)?.filter(|_| shard.reached.catalog.links_transactions())
        {
            search.look_before_log(&*rows, first, &shard.reached.catalog)?;
        }
        log_store::follow(log, shard.id, first, |entry: Entry| {
            if let EntryPayload::Normal(command) = entry.payload
                && let Effect::Changes(changes) = Record::decode(&command)?.effect
            {
                changes.iter().for_each(|change| search.look(change, &shard.reached.catalog));
            }
            Ok::<_, Error>(())
        })?;
    }
    Ok(search.partial.into_values().chain(search.purged.into_values()).collect())
}

struct PartialSearch {
    /// The last SCN of each shard.
    ends: Vec<Scn>,
    /// The attempts whose Commit may come after the end of the coordinator's log, with their written documents.
    prepared: BTreeMap<Nonce, (ShardId, BTreeSet<String>)>,
    partial: BTreeMap<Nonce, BTreeSet<String>>,
    /// The transactions after the end of some shard whose records are purged, so that their participants are unknown.
    purged: BTreeMap<Scn, BTreeSet<String>>,
}

impl PartialSearch {
    fn new(ends: Vec<Scn>) -> Self {
        Self { ends, prepared: BTreeMap::new(), partial: BTreeMap::new(), purged: BTreeMap::new() }
    }

    fn lacks(&self, shard: ShardId, scn: Scn) -> bool {
        self.ends[usize::from(shard.get())] < scn
    }

    /// `first` is the index at which the shard's log begins.
    fn look_before_log(
        &mut self,
        rows: &(impl OrderedStore + ?Sized),
        first: u64,
        catalog: &Catalog,
    ) -> Result<(), Error> {
        let mut version = VersionId::last_of(self.ends.iter().copied().min().unwrap_or(Scn::ZERO));
        loop {
            let entries = rows.scan(&feed::after(version), Limit::rows(FEED_STEP), Direction::Forward)?;
            if entries.is_empty() {
                return Ok(());
            }
            for (key, row) in entries {
                version = feed::decode_key(&key)?;
                let feed::Entry { collection, key, tie, .. } = feed::decode(&row)?;
                if let Some((name, _)) = catalog.collection_by_id(collection)
                    && tie == Some(Tie::Transaction)
                    && version.ordinal.index < first
                {
                    let at = Address { collection: name.clone(), key };
                    self.purged.entry(version.scn).or_default().insert(at.to_string());
                }
            }
        }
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
