//! Computes the state of a shard after its whole log is applied: its members, its timeline and its catalog, but not its
//! documents. This code itself reads and writes no files.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use skerry_model::{CatalogVersion, ClusterId, Scn, Timeline};

use super::Error;
use super::credentials::Credentials;
use crate::consensus::state_machine::OwnRows;
use crate::shard::catalog::{Catalog, CatalogStep};
use crate::shard::raft::{Entry, LogId, Membership};
use crate::shard::record::{Effect, Record};

/// A shard at the end of its log.
#[derive(Debug, Clone, Default)]
pub(super) struct LogEnd {
    /// The last entry.
    pub(super) last: Option<LogId>,
    /// The SCN of the last record.
    pub(super) scn: Scn,
    /// The cluster and its timeline. `None` until an entry has named them.
    pub(super) line: Option<(ClusterId, Timeline)>,
    pub(super) membership: Membership,
    pub(super) catalog: Catalog,
    /// Every step, by the catalog version that it led to.
    pub(super) steps: BTreeMap<CatalogVersion, CatalogStep>,
    pub(super) credentials: Credentials,
}

impl LogEnd {
    /// The state in the rows, without the log entries after it.
    pub(super) fn of(rows: OwnRows, steps: Vec<(CatalogVersion, CatalogStep)>, credentials: Credentials) -> Self {
        let OwnRows { header, membership, catalog, .. } = rows;
        Self {
            last: header.applied,
            scn: header.scn,
            line: header.cluster,
            membership: membership.membership().clone(),
            catalog,
            steps: steps.into_iter().collect(),
            credentials,
        }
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
                let record = Record::decode(&command)?;
                self.scn = Scn::assign(self.scn, record.proposed)?;
                self.credentials.apply(&record.effect);
                match record.effect {
                    Effect::Found { cluster, timeline } => self.line = Some((cluster, timeline)),
                    Effect::Catalog { version, step } if version == self.catalog.version.next() => {
                        self.catalog = self.catalog.after(&step);
                        self.steps.insert(version, step);
                    }
                    Effect::Catalog { .. }
                    | Effect::Documents(_)
                    | Effect::Changes(_)
                    | Effect::Finished(_)
                    | Effect::ForgetDecisions(_)
                    | Effect::ForgetAnswers { .. }
                    | Effect::Archived { .. }
                    | Effect::Forget(_)
                    | Effect::ForgetCollection(_)
                    | Effect::ForgetCollectionFrom(..)
                    | Effect::ForgetEpoch(_)
                    | Effect::IndexConflicts
                    | Effect::IndexAutomergeIds
                    | Effect::AdvanceIndex(..)
                    | Effect::Pulled(_)
                    | Effect::ForgetFeed { .. }
                    | Effect::Nothing
                    | Effect::Token { .. }
                    | Effect::Edge { .. }
                    | Effect::Issuers(_)
                    | Effect::ReceiptSecret(_)
                    | Effect::Audit { .. }
                    | Effect::PluginChunk { .. } => {}
                }
            }
        }
        Ok(())
    }
}
