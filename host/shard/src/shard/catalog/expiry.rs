//! The expiry of collections. Only the home deletes, so the setting does not travel to linked clusters.

use serde::{Deserialize, Serialize};
use skerry_model::policy::EngineKind;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{CollectionName, Timeline};

use super::{Catalog, Error};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// A path, as in a query.
    pub field: String,
    pub after_seconds: u64,
    /// On any other timeline it pauses, or restored documents would vanish at once.
    pub timeline: Timeline,
    /// Whether it has returned with a restored collection. Then it pauses for the same reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
}

#[doc(hidden)]
impl Catalog {
    #[must_use]
    pub fn expiry(&self, name: &CollectionName) -> Option<&Expiry> {
        self.expiries.get(name)
    }

    /// Why this cluster deletes nothing by an expiry.
    #[must_use]
    pub fn expiry_pause(&self, name: &CollectionName, timeline: Timeline) -> Option<&'static str> {
        let expiry = self.expiry(name)?;
        if expiry.is_restored {
            return Some("the collection was restored: set it again");
        }
        if expiry.timeline != timeline {
            return Some("the cluster was restored: set it again");
        }
        let is_away = self.links.check_home(name, self.collection(name)?).is_err();
        is_away.then_some("another cluster is the home now: set it there")
    }

    #[must_use]
    pub fn active_expiry(&self, name: &CollectionName, timeline: Timeline) -> Option<&Expiry> {
        self.expiry(name).filter(|_| self.expiry_pause(name, timeline).is_none())
    }

    /// Returns whether the step changes anything.
    pub fn check_expiry(&self, name: &CollectionName, expiry: Option<&Expiry>) -> Result<bool, Problem> {
        let known = self.collections.get(name).ok_or_else(|| Error::NoCollection(name.clone()))?;
        if expiry.is_some() {
            self.links.check_home(name, known)?;
            if self.engine(&known.policy) == EngineKind::State {
                let detail =
                    format!("{name} has policy {}, but counters, sets and merge policies do not expire", known.policy);
                return Err(Problem::new(ProblemKind::Refused, detail));
            }
        }
        Ok(self.expiry(name) != expiry)
    }

    pub(super) fn set_expiry(&mut self, name: &CollectionName, expiry: Option<&Expiry>) {
        match expiry.filter(|_| self.collections.contains_key(name)) {
            Some(expiry) => self.expiries.insert(name.clone(), expiry.clone()),
            None => self.expiries.remove(name),
        };
    }
}
