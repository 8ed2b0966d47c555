//! Finds the transactions that a survivor has only in part. Its logs end at different moments, so one shard may have
//! committed a transaction whose documents in another shard are lost.
//!
//! The missing part existed only on the lost nodes, and dropping the rest would withdraw acknowledged writes. So a recovery keeps
//! the rest, and lists it for a person.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use skerry_model::request::Address;
use skerry_model::{Nonce, Scn, ShardId, VersionId};
use skerry_store::{Direction, Limit, LogDb, OrderedStore, StateDb};

use super::{Error, Shard};
use crate::consensus::{log_store, snapshot};
use crate::shard::catalog::Catalog;
use crate::shard::format::Format;
use crate::shard::keys::feed::{self, Tie};
use crate::shard::keys::{catalog, horizon, intent};
use crate::shard::limits::FEED_STEP;
use crate::shard::raft::Entry;
use crate::shard::record::{Effect, Record};
use crate::shard::transaction::{Attempt, Part, ShardChange};

/// A transaction that may be there only in part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Torn {
    /// The documents that the survivor knows of.
    pub(super) documents: BTreeSet<Address>,
    /// None of them has the transaction at this SCN.
    pub(super) before: Scn,
}

#[derive(Debug, Clone, Default)]
pub(super) struct TornTransactions {
    pub(super) found: Vec<Torn>,
    /// Whether records are purged whose versions do not show if they belong to a transaction.
    pub(super) may_lack_some: bool,
}

/// `ends` has the last SCN of each shard before the recovery.
pub(super) fn torn_transactions(
    log: &dyn LogDb,
    state: &dyn StateDb,
    shards: &[Shard],
    ends: Vec<Scn>,
) -> Result<TornTransactions, Error> {
    let mut search = TornSearch { ends, ..TornSearch::default() };
    for shard in shards.iter().filter(|_| shards.len() > 1) {
        let catalog = &shard.reached.catalog;
        let first = log_store::inspect(log, shard.id, u64::MAX)?.purged.map_or(0, |purged| purged.index + 1);
        if let Some(rows) = snapshot::current_rows(state, shard.id)?.filter(|_| first > 0) {
            search.look_before_log(&*rows, first, catalog)?;
        }
        log_store::follow(log, shard.id, first, |entry: Entry| {
            if shard.reached.last.is_some_and(|last| entry.log_id.index <= last.index)
                && let EntryPayload::Normal(command) = entry.payload
                && let Effect::Changes(changes) = Record::decode(&command)?.effect
            {
                changes.iter().for_each(|change| search.look(change, catalog));
            }
            Ok::<_, Error>(())
        })?;
        search.end_shard();
    }
    let found = search.by_attempt.into_values().chain(search.purged.into_values()).collect();
    Ok(TornTransactions { found, may_lack_some: search.may_lack_some })
}

#[derive(Default)]
struct TornSearch {
    ends: Vec<Scn>,
    /// The intents that stand in the present shard, with their written documents.
    prepared: BTreeMap<Nonce, (Attempt, BTreeSet<Address>)>,
    by_attempt: BTreeMap<Nonce, Torn>,
    /// The transactions after the end of some shard whose records are purged, so that their participants are unknown.
    purged: BTreeMap<Scn, Torn>,
    may_lack_some: bool,
}

impl TornSearch {
    fn lacks(&self, shard: ShardId, scn: Scn) -> bool {
        self.ends[usize::from(shard.get())] < scn
    }

    /// Every shard has all transactions up to this SCN.
    fn common_end(&self) -> Scn {
        self.ends.iter().copied().min().unwrap_or(Scn::ZERO)
    }

    fn add(&mut self, attempt: Nonce, before: Scn, documents: impl IntoIterator<Item = Address>) {
        let torn = self.by_attempt.entry(attempt).or_insert(Torn { documents: BTreeSet::new(), before });
        torn.documents.extend(documents);
    }

    /// `first` is the index at which the shard's log begins.
    fn look_before_log(&mut self, rows: &dyn OrderedStore, first: u64, known: &Catalog) -> Result<(), Error> {
        for (_, row) in rows.scan(&intent::all(), Limit::rows(usize::MAX), Direction::Forward)? {
            let intents = intent::decode(&row)?;
            self.prepared.insert(intents.attempt.id, (intents.attempt, addresses(&intents.part, known).collect()));
        }
        let marked_since = match known.links_transactions() {
            true => Some(Scn::ZERO),
            false => catalog::format_reached_at::<Error>(rows, Format::CUSTODY)?,
        };
        self.may_lack_some |= horizon::read::<Error>(rows)?.deleted > self.common_end();
        let mut version = VersionId::last_of(self.common_end());
        loop {
            let entries = rows.scan(&feed::after(version), Limit::rows(FEED_STEP), Direction::Forward)?;
            if entries.is_empty() {
                return Ok(());
            }
            for (key, row) in entries {
                version = feed::decode_key(&key)?;
                let feed::Entry { collection, key, tie, .. } = feed::decode(&row)?;
                let Some((name, _)) = known.collection_by_id(collection).filter(|_| version.ordinal.index < first)
                else {
                    continue;
                };
                self.may_lack_some |= marked_since.is_none_or(|since| version.scn < since);
                if tie == Some(Tie::Transaction) {
                    let new = Torn { documents: BTreeSet::new(), before: just_before(version.scn) };
                    self.purged
                        .entry(version.scn)
                        .or_insert(new)
                        .documents
                        .insert(Address { collection: name.clone(), key });
                }
            }
        }
    }

    fn look(&mut self, change: &ShardChange, catalog: &Catalog) {
        match change {
            ShardChange::Prepare(attempt, part) => {
                self.prepared.insert(attempt.id, (*attempt, addresses(part, catalog).collect()));
            }
            ShardChange::Settle { intents, commit } => {
                if let Some((attempt, documents)) = self.prepared.remove(&intents.attempt)
                    && self.lacks(attempt.coordinator, *commit)
                {
                    self.add(attempt.id, just_before(*commit), documents);
                }
            }
            ShardChange::Drop(intents) => drop(self.prepared.remove(&intents.attempt)),
            ShardChange::Commit(commit) => {
                let Some(participants) = &commit.participants else { return };
                if participants.intents.iter().any(|(shard, scn)| self.lacks(*shard, *scn)) {
                    let written =
                        participants.outcomes.iter().chain(&commit.outcomes).filter(|outcome| outcome.change.is_some());
                    // The transactions of an edge have no outcomes.
                    let known = written.map(|outcome| outcome.at.clone()).chain(addresses(&commit.part, catalog));
                    let last_intent = participants.intents.iter().map(|(_, scn)| *scn).max().unwrap_or(Scn::ZERO);
                    self.add(participants.attempt.id, last_intent, known);
                }
            }
            ShardChange::Documents(_) | ShardChange::Refuse(..) => {}
        }
    }

    /// A coordinator may have deleted its decision, because the lost nodes had settled the intents. They are dropped then.
    fn end_shard(&mut self) {
        for (attempt, documents) in std::mem::take(&mut self.prepared).into_values() {
            if !self.lacks(attempt.coordinator, attempt.kept_until()) {
                self.add(attempt.id, self.common_end(), documents);
            }
        }
    }
}

fn just_before(scn: Scn) -> Scn {
    Scn::from_bits(scn.bits().saturating_sub(1))
}

/// The documents that a part writes.
fn addresses(part: &Part, catalog: &Catalog) -> impl Iterator<Item = Address> {
    part.writes.documents.iter().filter_map(|effect| {
        let collection = catalog.collection_by_id(effect.collection)?.0.clone();
        Some(Address { collection, key: effect.key.clone() })
    })
}
