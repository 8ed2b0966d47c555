//! Computes the state of a shard after its whole log is applied: its members, its timeline and its catalog, but not its
//! documents. This code itself reads and writes no files.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use skerry_model::{CatalogVersion, ClusterId, Scn, Timeline};

use super::Error;
use super::credentials::Credentials;
use crate::consensus::state_machine::OwnRows;
use crate::shard::catalog::Catalog;
use crate::shard::catalog::change::CatalogChange;
use crate::shard::log_effect::{LogEffect, LogRecord};
use crate::shard::raft::{Entry, LogId, Membership};
use crate::shard::record::Effect;

/// A shard at the end of its log.
#[derive(Debug, Clone, Default)]
pub(super) struct LogEnd {
    /// The last entry.
    pub(super) last: Option<LogId>,
    /// The SCN of the last record.
    pub(super) scn: Scn,
    /// The cluster and its timeline. `None` until an entry has named them.
    pub(super) line: Option<(ClusterId, Timeline)>,
    /// The SCN before the entry that has named the timeline, if the rows lack that entry.
    pub(super) before_line: Option<Scn>,
    pub(super) membership: Membership,
    pub(super) catalog: Catalog,
    /// Every step, by the catalog version that it led to.
    pub(super) steps: BTreeMap<CatalogVersion, CatalogChange>,
    pub(super) credentials: Credentials,
}

impl LogEnd {
    /// The state in the rows, without the log entries after it.
    pub(super) fn of(rows: OwnRows, steps: Vec<(CatalogVersion, CatalogChange)>, credentials: Credentials) -> Self {
        let OwnRows { header, membership, catalog, .. } = rows;
        Self {
            last: header.applied,
            scn: header.scn,
            line: header.cluster,
            before_line: None,
            membership: membership.membership().clone(),
            catalog,
            steps: steps.into_iter().collect(),
            credentials,
        }
    }

    /// Whether the next log entry has a catalog step in whose place the `other` shard has another one.
    ///
    /// # Errors
    /// When its record cannot be read.
    pub(super) fn is_contradicted(&self, entry: &Entry, other: &Self) -> Result<bool, Error> {
        let next = self.catalog.version.next();
        let (EntryPayload::Normal(command), Some(known)) = (&entry.payload, other.steps.get(&next)) else {
            return Ok(false);
        };
        let change = LogRecord::decode(command)?.effect.catalog_change();
        Ok(change.is_some_and(|(version, step)| version == next && step != *known))
    }

    /// Applies the next log entry.
    ///
    /// # Errors
    /// When its record cannot be read, or the shard has no SCN left.
    pub(super) fn take(&mut self, entry: Entry) -> Result<(), Error> {
        self.last = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => self.membership = membership,
            EntryPayload::Normal(command) => {
                let record = LogRecord::decode(&command)?;
                let before = self.scn;
                self.scn = Scn::assign(before, record.proposed)?;
                self.credentials.apply(&record.effect);
                if let LogEffect::Base(Effect::Found { cluster, timeline }) = record.effect {
                    self.line = Some((cluster, timeline));
                    self.before_line = Some(before);
                }
                if let Some((version, step)) = record.effect.catalog_change()
                    && version == self.catalog.version.next()
                {
                    self.catalog = self.catalog.after_change(&step);
                    self.steps.insert(version, step);
                }
            }
        }
        Ok(())
    }
}
