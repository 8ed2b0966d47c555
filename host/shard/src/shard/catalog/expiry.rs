//! The expiry of collections. Only the home deletes. Linked clusters know the setting too, so that a new home can say that it waits.

use serde::{Deserialize, Serialize};
use skerry_model::policy::EngineKind;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{CollectionName, Timeline};
use skerry_query::ExpiryTimes;

use super::{Catalog, Error};
use crate::shard::format::{Format, is_default};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Expiry {
    /// A path, as in a query.
    pub field: String,
    pub after_seconds: u64,
    /// On any other timeline it pauses, or restored documents would vanish at once.
    pub timeline: Timeline,
    /// Whether its collection was restored since it was set. Then it pauses for the same reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
    /// Otherwise a document stays while a resolver's question about it is open.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub even_with_questions: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub times: ExpiryTimes,
}

/// The expiry of a shared collection, as one cluster tells it to another. Linked clusters take the greatest entry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(super) struct ExpiryEntry {
    revision: u64,
    expiry: Option<Expiry>,
}

#[doc(hidden)]
impl Catalog {
    #[must_use]
    pub fn expiry(&self, name: &CollectionName) -> Option<&Expiry> {
        self.expiries.get(name)
    }

    /// Why no cluster deletes anything by an expiry, as far as this one knows.
    #[must_use]
    pub fn expiry_pause(&self, name: &CollectionName, timeline: Timeline) -> Option<&'static str> {
        let expiry = self.expiry(name)?;
        if !self.is_home_of(name) {
            (expiry.timeline == timeline).then_some("another cluster is the home now: set it there")
        } else if expiry.is_restored {
            Some("the collection was restored: set it again")
        } else if expiry.timeline == timeline {
            None
        } else if self.collection(name)?.shared().is_some() && !self.custody.descends_from(expiry.timeline) {
            Some("the collection has a new home, or the cluster was restored: set it again")
        } else {
            Some("the cluster was restored: set it again")
        }
    }

    /// Whether this cluster is the one that deletes the expired documents of a collection.
    #[must_use]
    pub fn is_home_of(&self, name: &CollectionName) -> bool {
        self.collection(name).is_some_and(|known| self.links.check_home(name, known).is_ok())
    }

    #[must_use]
    pub fn active_expiry(&self, name: &CollectionName, timeline: Timeline) -> Option<&Expiry> {
        self.expiry(name).filter(|_| self.is_home_of(name) && self.expiry_pause(name, timeline).is_none())
    }

    /// Returns whether the step changes anything.
    pub fn check_expiry(&self, name: &CollectionName, expiry: Option<&Expiry>) -> Result<bool, Problem> {
        let known = self.collections.get(name).ok_or_else(|| Error::NoCollection(name.clone()))?;
        if expiry.is_some() || self.expiry_revisions.contains_key(name) {
            self.links.check_home(name, known)?;
        }
        if expiry.is_some() && self.engine(&known.policy) == EngineKind::State {
            let detail =
                format!("{name} has policy {}, but counters, sets and merge policies do not expire", known.policy);
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        if expiry.is_some_and(|expiry| expiry.even_with_questions) && self.format < Format::CUSTODY {
            let detail = "an expiry can ignore questions once all nodes are upgraded";
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        Ok(self.expiry(name) != expiry)
    }

    pub(super) fn set_expiry(&mut self, name: &CollectionName, expiry: Option<&Expiry>) {
        let revision = self.expiry_entry(name).revision.saturating_add(1);
        self.put_expiry(name, ExpiryEntry { revision, expiry: expiry.cloned() });
    }

    /// Empty before format 17. An older expiry counts as the first revision at its home.
    pub(super) fn expiry_entry(&self, name: &CollectionName) -> ExpiryEntry {
        let expiry = self.expiry(name).cloned();
        match self.expiry_revisions.get(name) {
            Some(revision) => ExpiryEntry { revision: *revision, expiry },
            None if self.format >= Format::CUSTODY && self.is_home_of(name) => {
                ExpiryEntry { revision: expiry.is_some().into(), expiry }
            }
            None => ExpiryEntry::default(),
        }
    }

    pub(super) fn is_newer_expiry(&self, name: &CollectionName, theirs: &ExpiryEntry) -> bool {
        self.format >= Format::CUSTODY && self.expiry_entry(name) < *theirs
    }

    pub(super) fn put_expiry(&mut self, name: &CollectionName, ExpiryEntry { revision, expiry }: ExpiryEntry) {
        if !self.collections.contains_key(name) {
            return;
        }
        if self.format >= Format::CUSTODY {
            self.expiry_revisions.insert(name.clone(), revision);
        }
        match expiry {
            Some(expiry) => self.expiries.insert(name.clone(), expiry),
            None => self.expiries.remove(name),
        };
    }
}
