//! The changes of the catalog, and what each needs before it may be logged.

use serde::{Deserialize, Serialize};
use skerry_model::problem::Problem;
use skerry_model::{CatalogVersion, CollectionName, NodeId, PluginName, Scn};

use super::attachments::{FileStore, store_has_changed};
use super::custody::CustodyStep;
use super::expiry::Expiry;
use super::{Catalog, CatalogStep};
use crate::shard::format::Format;
use crate::shard::log_effect::{Admission, LogEffect};
use crate::shard::record::Effect;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CatalogChange {
    Base(CatalogStep),
    Setting(SettingStep),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SettingStep {
    /// Sets or removes the write rule of a collection.
    SetRule {
        name: CollectionName,
        plugin: Option<PluginName>,
    },
    /// Sets or removes the expiry of a collection.
    SetExpiry {
        name: CollectionName,
        expiry: Option<Expiry>,
    },
    SetFileStore(FileStore),
    /// Several changes of one collection, under one version of the catalog. So no writer finds a new collection without its schema
    /// or its rule. Only the first part may create the collection.
    Together {
        name: CollectionName,
        parts: Vec<CatalogChange>,
    },
    /// A restored collection continues one that was created at this SCN, so the erasures since then apply to it.
    InheritErasures {
        name: CollectionName,
        since: Scn,
    },
    /// The store at this URL has all files of its sources.
    EndMove(String),
    /// The default store is in the data folder of this node.
    SetHolder {
        node: NodeId,
        /// The URL that the store has in the data folder of that node.
        url: String,
    },
    Custody(CustodyStep),
    /// Sets or removes the role that may discard the refused work of a collection.
    SetReviewers {
        name: CollectionName,
        role: Option<String>,
    },
}

/// What a change needs before it may be logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangeTraits {
    /// The first format that has the change.
    pub since: Format,
    /// Names such changes in the plural, for the error that asks for an upgrade.
    pub feature: &'static str,
    pub on_low_disk: Admission,
}

const fn row(since: Format, feature: &'static str, on_low_disk: Admission) -> ChangeTraits {
    ChangeTraits { since, feature, on_low_disk }
}

impl CatalogStep {
    pub(in crate::shard) const fn traits(&self) -> ChangeTraits {
        use Admission::{Allow, Refuse};
        match self {
            Self::CreateCollection { local: false, .. }
            | Self::SetPolicy { .. }
            | Self::DeleteCollection { .. }
            | Self::Migrated(_) => row(Format::OLDEST, "collections", Refuse),
            Self::ActivatePlugin { .. } | Self::RollBackPlugin { .. } => row(Format::OLDEST, "plugins", Refuse),
            // The node with the full disk may have to be replaced.
            Self::Members(_) => row(Format::OLDEST, "changes of the members", Allow),
            // The log may have filled the disk because it waits for the archive.
            Self::SetArchive(None) | Self::SetWhenFull(_) => row(Format::OLDEST, "archives", Allow),
            Self::SetArchive(Some(_)) => row(Format::OLDEST, "archives", Refuse),
            Self::RaiseFormat(_) => row(Format::OLDEST, "upgrades", Refuse),
            Self::CreateCollection { local: true, .. } | Self::Links(_) | Self::Edge { .. } => {
                row(Format::LINKS, "linked clusters, local collections and commands for edges", Refuse)
            }
            Self::Restore { .. } => row(Format::RESOLVERS, "restores of collections", Refuse),
            Self::SetSchema { .. } => row(Format::QUERIES, "schemas", Refuse),
            Self::Index { .. } => row(Format::QUERIES, "indexes", Refuse),
        }
    }
}

impl SettingStep {
    pub(in crate::shard) const fn traits(&self) -> ChangeTraits {
        use Admission::{Allow, Refuse};
        match self {
            Self::SetRule { .. } => row(Format::SELECTORS, "write rules", Refuse),
            Self::SetExpiry { .. } => row(Format::SELECTORS, "expiries", Refuse),
            Self::SetReviewers { .. } => row(Format::CUSTODY, "reviewers", Refuse),
            // The files may have filled the disk.
            Self::SetFileStore(_) => row(Format::SELECTORS, "attachments", Allow),
            Self::EndMove(_) | Self::SetHolder { .. } => row(Format::CUSTODY, "moves of attachments", Allow),
            Self::Together { .. } | Self::InheritErasures { .. } => {
                row(Format::CUSTODY, "restores of all settings", Refuse)
            }
            // A node with a full disk still makes backups.
            Self::Custody(_) => row(Format::CUSTODY, "takeovers and lists of backups", Allow),
        }
    }
}

impl CatalogChange {
    #[must_use]
    pub const fn traits(&self) -> ChangeTraits {
        match self {
            Self::Base(step) => step.traits(),
            Self::Setting(step) => step.traits(),
        }
    }

    /// The collection that the change creates, changes or deletes.
    #[must_use]
    pub const fn collection(&self) -> Option<&CollectionName> {
        match self {
            Self::Base(step) => step.collection(),
            Self::Setting(
                SettingStep::SetRule { name, .. }
                | SettingStep::SetExpiry { name, .. }
                | SettingStep::SetReviewers { name, .. }
                | SettingStep::InheritErasures { name, .. }
                | SettingStep::Together { name, .. },
            ) => Some(name),
            Self::Setting(
                SettingStep::SetFileStore(_)
                | SettingStep::EndMove(_)
                | SettingStep::SetHolder { .. }
                | SettingStep::Custody(_),
            ) => None,
        }
    }

    /// The change itself, or the changes that it consists of.
    pub(super) fn parts(&self) -> &[Self] {
        match self {
            Self::Setting(SettingStep::Together { parts, .. }) => parts,
            Self::Base(_) | Self::Setting(_) => std::slice::from_ref(self),
        }
    }

    /// The released steps among the parts of the change.
    pub fn steps(&self) -> impl Iterator<Item = &CatalogStep> {
        self.parts().iter().filter_map(|part| if let Self::Base(step) = part { Some(step) } else { None })
    }

    /// The effect that takes a catalog to `version`.
    #[must_use]
    pub fn into_effect(self, version: CatalogVersion) -> LogEffect {
        match self {
            Self::Base(step) => LogEffect::Base(Effect::Catalog { version, step }),
            Self::Setting(step) => LogEffect::Setting(version, step),
        }
    }
}

impl From<CatalogStep> for CatalogChange {
    fn from(step: CatalogStep) -> Self {
        Self::Base(step)
    }
}

impl From<SettingStep> for CatalogChange {
    fn from(step: SettingStep) -> Self {
        Self::Setting(step)
    }
}

#[doc(hidden)]
impl Catalog {
    /// The part of a change that has to be proposed. `None` if it would change nothing.
    ///
    /// # Errors
    /// Why the change is refused.
    pub fn necessary(&self, change: CatalogChange) -> Result<Option<CatalogChange>, Problem> {
        let is_necessary = match &change {
            CatalogChange::Base(step @ CatalogStep::Members(of_members)) => {
                self.check_holder_stays(of_members)?;
                self.check(step)?
            }
            CatalogChange::Base(step) => self.check(step)?,
            CatalogChange::Setting(SettingStep::SetRule { name, plugin }) => self.check_rule(name, plugin.as_ref())?,
            CatalogChange::Setting(SettingStep::SetExpiry { name, expiry }) => {
                self.check_expiry(name, expiry.as_ref())?
            }
            CatalogChange::Setting(SettingStep::SetReviewers { name, role }) => {
                self.check_reviewers(name, role.as_deref())?
            }
            CatalogChange::Setting(SettingStep::SetFileStore(store)) => self.check_file_store(store)?,
            CatalogChange::Setting(SettingStep::EndMove(url)) => {
                !self.file_store().filter(|store| store.url == *url).ok_or_else(store_has_changed)?.sources.is_empty()
            }
            CatalogChange::Setting(SettingStep::SetHolder { node, url }) => self
                .file_store()
                .is_some_and(|store| store.is_default && (store.holder != Some(*node) || store.url != *url)),
            CatalogChange::Setting(SettingStep::Custody(step)) => self.check_custody_step(step),
            CatalogChange::Setting(SettingStep::InheritErasures { name, since }) => {
                self.is_older_original(name, *since)
            }
            CatalogChange::Setting(SettingStep::Together { name, parts }) => return self.necessary_parts(name, parts),
        };
        Ok(is_necessary.then_some(change))
    }

    fn necessary_parts(&self, name: &CollectionName, all: &[CatalogChange]) -> Result<Option<CatalogChange>, Problem> {
        let mut catalog = self.clone();
        let mut parts = Vec::new();
        for part in all {
            if let Some(part) = catalog.necessary(part.clone())? {
                catalog = catalog.after_change(&part);
                parts.push(part);
            }
        }
        Ok((!parts.is_empty()).then(|| SettingStep::Together { name: name.clone(), parts }.into()))
    }

    /// The catalog after a change that [`Self::necessary`] has returned. A change that no longer fits raises only the version.
    #[must_use]
    pub fn after_change(&self, change: &CatalogChange) -> Self {
        let step = match change {
            CatalogChange::Base(step) => return self.after(step),
            CatalogChange::Setting(step) => step,
        };
        let mut next = self.clone();
        match step {
            SettingStep::SetRule { name, plugin } => next.set_rule(name, plugin.as_ref()),
            SettingStep::SetExpiry { name, expiry } => next.set_expiry(name, expiry.as_ref()),
            SettingStep::SetReviewers { name, role } => next.set_reviewers(name, role.as_deref()),
            SettingStep::SetFileStore(store) => next.set_file_store(store),
            SettingStep::EndMove(_) => next.file_store = self.file_store().map(FileStore::without_sources),
            SettingStep::SetHolder { node, url } => {
                let held = |store: &FileStore| FileStore { holder: Some(*node), url: url.clone(), ..store.clone() };
                next.file_store = self.file_store().map(held);
            }
            SettingStep::Custody(step) => next.take_custody_step(step),
            SettingStep::InheritErasures { name, since } => next.set_original(name, *since),
            SettingStep::Together { name: _, parts } => {
                for part in parts {
                    next = Self { version: self.version, ..next.after_change(part) };
                }
            }
        }
        Self { version: self.version.next(), ..next }
    }
}
