//! All settings of a collection as one value. The catalog stores them in several places, because released types cannot grow.
//!
//! This module and each user of [`CollectionSettings`] name every field. So a new setting compiles only once it is decided how it is
//! deleted, restored, shown, and sent to edges and linked clusters.

use skerry_model::automerge_id::Inbox;
use skerry_model::document::View;
use skerry_model::index::IndexDefinition;
use skerry_model::policy::Policy;
use skerry_model::{CollectionName, Nonce, PluginName, Scn};

use super::change::{CatalogChange, SettingStep};
use super::expiry::Expiry;
use super::indexes::IndexStep;
use super::restores::RestoreStep;
use super::shared::{End, Sharing};
use super::{Catalog, CatalogStep, Collection};

#[derive(Debug, Clone, PartialEq)]
pub struct CollectionSettings {
    pub options: CollectionOptions,
    pub schema: Option<View>,
    pub indexes: Vec<IndexDefinition>,
    pub rule: Option<PluginName>,
    pub expiry: Option<Expiry>,
    /// The role that may discard refused work.
    pub reviewers: Option<String>,
}

/// The settings with which a collection is created. [`Collection`] explains them.
#[derive(Debug, Clone, PartialEq)]
pub struct CollectionOptions {
    pub policy: Policy,
    pub template: Option<View>,
    pub text: Vec<String>,
    pub settle: bool,
    pub inbox: Option<Inbox>,
    pub is_local: bool,
}

impl CollectionOptions {
    #[must_use]
    pub fn of(collection: &Collection) -> Self {
        let Collection { policy, template, text, settle, inbox, sharing, id: _, indexes: _, schema: _ } = collection;
        Self {
            policy: policy.clone(),
            template: template.clone(),
            text: text.clone(),
            settle: *settle,
            inbox: inbox.clone(),
            is_local: *sharing == Sharing::Local,
        }
    }

    #[must_use]
    pub fn creation(self, name: CollectionName) -> CatalogStep {
        let Self { policy, template, text, settle, inbox, is_local } = self;
        CatalogStep::CreateCollection { name, policy, template, text, settle, inbox, local: is_local }
    }
}

impl CollectionSettings {
    /// The one change that creates a collection with these settings, and begins its restore. An existing collection must have the
    /// same options. `origin` is the SCN at which the collection that is restored was created.
    #[must_use]
    pub fn restoration(self, name: &CollectionName, restore: Nonce, origin: Option<Scn>) -> CatalogChange {
        let Self { options, schema, indexes, rule, expiry, reviewers } = self;
        let mut parts: Vec<CatalogChange> = vec![options.creation(name.clone()).into()];
        parts.extend(origin.map(|since| SettingStep::InheritErasures { name: name.clone(), since }.into()));
        parts.push(CatalogStep::SetSchema { name: name.clone(), schema }.into());
        for index in indexes {
            parts.push(CatalogStep::Index { name: name.clone(), step: IndexStep::Create(index) }.into());
        }
        parts.push(SettingStep::SetRule { name: name.clone(), plugin: rule }.into());
        let expiry = expiry.map(|expiry| Expiry { is_restored: true, ..expiry });
        parts.push(SettingStep::SetExpiry { name: name.clone(), expiry }.into());
        parts.push(SettingStep::SetReviewers { name: name.clone(), role: reviewers }.into());
        parts.push(CatalogStep::Restore { name: name.clone(), step: RestoreStep::Begin(restore) }.into());
        SettingStep::Together { name: name.clone(), parts }.into()
    }
}

impl Catalog {
    #[doc(hidden)]
    #[must_use]
    pub fn settings(&self, name: &CollectionName) -> Option<CollectionSettings> {
        self.collection(name).map(|collection| self.settings_of(name, collection))
    }

    pub(super) fn settings_of(&self, name: &CollectionName, collection: &Collection) -> CollectionSettings {
        CollectionSettings {
            options: CollectionOptions::of(collection),
            schema: collection.schema.text.clone(),
            indexes: collection.indexes.definitions().cloned().collect(),
            rule: self.rule(name).cloned(),
            expiry: self.expiry(name).cloned(),
            reviewers: self.reviewers(name).map(str::to_owned),
        }
    }

    /// A field of the catalog that has an entry for each collection is a setting, and also belongs in [`CollectionSettings`].
    pub(super) fn delete_collection(&mut self, name: &CollectionName) {
        let Self {
            collections,
            rules,
            expiries,
            expiry_revisions,
            reviewers,
            originals,
            restores,
            links,
            version: _,
            format: _,
            members: _,
            archive: _,
            when_full: _,
            plugins: _,
            migrated: _,
            last_index: _,
            file_store: _,
            custody: _,
            names: _,
        } = self;
        restores.take(name, RestoreStep::Abandon);
        rules.remove(name);
        expiries.remove(name);
        expiry_revisions.remove(name);
        reviewers.remove(name);
        originals.remove(name);
        if let Some(shared) = collections.remove(name).as_ref().and_then(Collection::shared) {
            links.ended.insert(shared.birth, End::Deleted);
        }
    }
}

#[cfg(test)]
mod tests;
