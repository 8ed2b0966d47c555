//! The write rules of collections. Each cluster judges only its own writers, so all linked clusters must know the rule of a
//! shared collection. It travels with the indexes, under a revision of its own.

use serde::{Deserialize, Serialize};
use skerry_channel::authority::Signature;
use skerry_channel::envelope::{Rule, Rules};
use skerry_channel::message::FIRST_PROFILE;
use skerry_model::policy::{EngineKind, World};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{CollectionId, CollectionName, PluginDigest, PluginName};

use super::shared::{Introduction, Member, Sharing};
use super::{Catalog, Error};
use crate::shard::format::{Format, Release};

/// Linked clusters take the greatest entry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(super) struct RuleEntry {
    revision: u64,
    /// `None` if the rule was removed.
    plugin: Option<PluginName>,
}

impl RuleEntry {
    /// Whether joining two collections would replace or remove the rule of one.
    pub(super) fn clashes_with(&self, other: &Self) -> bool {
        self.plugin != other.plugin && self.min(other).plugin.is_some()
    }
}

#[doc(hidden)]
impl Catalog {
    /// The plugin that has the write rule of a collection.
    #[must_use]
    pub fn rule(&self, name: &CollectionName) -> Option<&PluginName> {
        self.rules.get(name)?.plugin.as_ref()
    }

    /// The version that judges the writes to a collection.
    #[must_use]
    pub fn rule_digest(&self, collection: CollectionId) -> Option<PluginDigest> {
        if self.rules.is_empty() {
            return None;
        }
        Some(self.plugins.get(self.rule(self.collection_by_id(collection)?.0)?)?.active)
    }

    /// The versions that a write to a collection may call: that of its policy, and that of its rule.
    pub fn digests(&self, collection: CollectionId) -> impl Iterator<Item = PluginDigest> + use<> {
        let of_policy = self.collection_by_id(collection).and_then(|(_, known)| self.digest(&known.policy));
        of_policy.into_iter().chain(self.rule_digest(collection))
    }

    /// Whether a write to a collection neither merges nor calls a plugin, so that a small one needs no evaluation thread.
    #[must_use]
    pub fn is_light(&self, collection: CollectionId) -> bool {
        self.collection_by_id(collection)
            .is_some_and(|(name, known)| !known.policy.merges() && self.rule(name).is_none())
    }

    /// The collections whose writes a plugin judges.
    pub fn judged_by<'a>(&'a self, plugin: &'a PluginName) -> impl Iterator<Item = &'a CollectionName> {
        self.rules.iter().filter(move |(_, entry)| entry.plugin.as_ref() == Some(plugin)).map(|(name, _)| name)
    }

    /// The rules as an edge of this writer gets them. `None` if there are none.
    #[must_use]
    pub fn rules_for_edge(&self, writer: impl FnOnce() -> Signature) -> Option<Rules> {
        let rules = self.rules.keys().filter_map(|name| {
            let plugin = self.rule(name)?.clone();
            let digest = self.plugins.get(&plugin)?.active;
            let profile = self.profile(digest).unwrap_or(FIRST_PROFILE).to_owned();
            Some(Rule { collection: name.clone(), plugin, digest, profile })
        });
        Some(rules.collect::<Vec<_>>())
            .filter(|all| !all.is_empty())
            .map(|all| Rules { writer: writer().encoded().clone(), all })
    }

    pub(super) fn set_rule(&mut self, name: &CollectionName, plugin: Option<&PluginName>) {
        if self.collections.contains_key(name) {
            let entry = self.rules.entry(name.clone()).or_default();
            *entry = RuleEntry { revision: entry.revision.saturating_add(1), plugin: plugin.cloned() };
        }
    }

    /// Checks that a link between two clusters leaves no writer without a rule.
    ///
    /// # Errors
    /// A problem that names the cluster which must be upgraded.
    pub fn check_rules_for<'a>(&self, joining: impl IntoIterator<Item = &'a Member>) -> Result<(), Problem> {
        let is_shared = |name: &&CollectionName| self.collections[*name].sharing != Sharing::Local;
        let mut judged = self.rules.keys().filter(|name| self.rule(name).is_some()).filter(is_shared);
        judged.next().map_or(Ok(()), |name| check_formats(name, joining))
    }

    pub(super) fn check_rule(&self, name: &CollectionName, plugin: Option<&PluginName>) -> Result<bool, Problem> {
        let known = self.collections.get(name).ok_or_else(|| Error::NoCollection(name.clone()))?;
        if self.rule(name) == plugin {
            return Ok(false);
        }
        self.links.check_home(name, known)?;
        let Some(plugin) = plugin else { return Ok(true) };
        let world = self.plugins.get(plugin).ok_or_else(|| Error::UnknownPlugin(plugin.clone()))?.world;
        if world != World::Resolver {
            return Err(Problem::new(
                ProblemKind::Refused,
                format!("plugin {plugin} is a merge policy, not a write rule"),
            ));
        }
        if self.engine(&known.policy) == EngineKind::State {
            let detail = format!(
                "{name} has policy {}, but write rules do not apply to counters, sets and merge policies",
                known.policy
            );
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        let own = self.links.own.map(|own| own.cluster);
        let others = self.links.members.iter().filter(|(id, _)| Some(**id) != own && known.shared().is_some());
        check_formats(name, others.map(|(_, member)| member)).map(|()| true)
    }

    /// Whether the entry of another cluster replaces the one here. The plugins of a shared catalog come before it.
    pub(super) fn is_newer_rule(&self, name: &CollectionName, theirs: &RuleEntry) -> bool {
        self.format >= Format::SELECTORS
            && self.rules.get(name).map_or(theirs.revision > 0, |own| own < theirs)
            && theirs.plugin.as_ref().is_none_or(|plugin| self.plugins.contains_key(plugin))
    }
}

impl Introduction {
    pub(super) fn rule(&self, name: &CollectionName) -> RuleEntry {
        self.catalog.indexes.get(name).map(|shared| shared.rule.clone()).unwrap_or_default()
    }
}

fn check_formats<'a>(name: &CollectionName, members: impl IntoIterator<Item = &'a Member>) -> Result<(), Problem> {
    let is_older =
        |it: &&Member| it.is_linked() && Release::read_announced(&it.description.release).reads < Format::SELECTORS;
    let Some(older) = members.into_iter().find(is_older) else { return Ok(()) };
    let detail = format!(
        "cluster {} would take writes to {name} without its write rule: upgrade it first",
        older.description.name
    );
    Err(Problem::new(ProblemKind::Refused, detail))
}
