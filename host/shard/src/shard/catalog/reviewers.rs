//! The role that may discard the refused work of a collection. No write rule judges a discard, because somebody must be able to discard
//! work that the rule refuses for everybody.

use serde::{Deserialize, Serialize};
use skerry_channel::rights::AnyRight;
use skerry_model::CollectionName;
use skerry_model::problem::{Problem, ProblemKind};

use super::{Catalog, Error};
use crate::shard::format::Format;

/// Linked clusters take the greatest entry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(super) struct ReviewersEntry {
    revision: u64,
    role: Option<String>,
}

#[doc(hidden)]
impl Catalog {
    #[must_use]
    pub fn reviewers(&self, name: &CollectionName) -> Option<&str> {
        self.reviewers.get(name)?.role.as_deref()
    }

    /// Returns whether the step changes anything.
    pub(super) fn check_reviewers(&self, name: &CollectionName, role: Option<&str>) -> Result<bool, Problem> {
        let known = self.collections.get(name).ok_or_else(|| Error::NoCollection(name.clone()))?;
        if self.reviewers(name) == role {
            return Ok(false);
        }
        if let Some(Err(error)) = role.map(|role| format!("role:{role}").parse::<AnyRight>()) {
            return Err(Problem::new(ProblemKind::Malformed, format!("no token can have this role: {error}")));
        }
        self.links.check_home(name, known)?;
        Ok(true)
    }

    pub(super) fn set_reviewers(&mut self, name: &CollectionName, role: Option<&str>) {
        if self.collections.contains_key(name) {
            let entry = self.reviewers.entry(name.clone()).or_default();
            *entry = ReviewersEntry { revision: entry.revision.saturating_add(1), role: role.map(str::to_owned) };
        }
    }

    pub(super) fn are_newer_reviewers(&self, name: &CollectionName, theirs: &ReviewersEntry) -> bool {
        self.format >= Format::CUSTODY && self.reviewers.get(name).map_or(theirs.revision > 0, |own| own < theirs)
    }
}
