//! The collections that are being restored. A restore writes its documents one by one, so it could undo only a part of a
//! concurrent transaction. Therefore no transaction commits on such a collection.
//!
//! The fence has no timeout: after an interrupted restore, transactions must not build on half of the old values.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{CollectionName, Nonce};

use super::{Catalog, Error};
use crate::shard::format::Format;

/// For each such collection, the id of its latest restore.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Restores(BTreeMap<CollectionName, Nonce>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Also takes over from an unfinished restore.
    Begin(Nonce),
    /// Refused unless this restore has had the fence ever since it began.
    Finish(Nonce),
    /// Ends any restore.
    Abandon,
}

impl Restores {
    /// The collections, with the ids of their restores.
    #[doc(hidden)]
    #[must_use]
    pub const fn open(&self) -> &BTreeMap<CollectionName, Nonce> {
        &self.0
    }

    /// Checks that a transaction may commit on these collections.
    ///
    /// # Errors
    /// A problem of the kind `locked`.
    pub fn admit<'a>(&self, mut collections: impl Iterator<Item = &'a CollectionName>) -> Result<(), Problem> {
        let Some(name) = collections.find(|name| self.0.contains_key(name)) else { return Ok(()) };
        let detail = format!(
            "collection {name} is being restored, and nothing was written: try again later. If the restore was \
             interrupted, run it again, or end it with skerry restore --collection {name} --abandon"
        );
        Err(Problem::new(ProblemKind::Locked, detail))
    }

    /// Checks that a restore still has its fence.
    pub(crate) fn check_open(&self, name: &CollectionName, id: Nonce) -> Result<(), Error> {
        if self.0.get(name) == Some(&id) { Ok(()) } else { Err(Error::RestoreSuperseded(name.clone())) }
    }

    pub(super) fn check(&self, name: &CollectionName, step: RestoreStep) -> Result<bool, Error> {
        let running = self.0.get(name).copied();
        match step {
            RestoreStep::Begin(id) => Ok(running != Some(id)),
            RestoreStep::Finish(id) => self.check_open(name, id).map(|()| true),
            RestoreStep::Abandon => Ok(running.is_some()),
        }
    }

    pub(super) fn take(&mut self, name: &CollectionName, step: RestoreStep) {
        match step {
            RestoreStep::Begin(id) => self.0.insert(name.clone(), id),
            RestoreStep::Finish(_) | RestoreStep::Abandon => self.0.remove(name),
        };
    }
}

impl Catalog {
    pub(super) fn take_restore_step(&mut self, name: &CollectionName, step: RestoreStep) {
        self.restores.take(name, step);
        if let RestoreStep::Begin(_) = step
            && self.format >= Format::CUSTODY
            && let Some(expiry) = self.expiries.get_mut(name)
        {
            expiry.is_restored = true;
        }
    }
}
