//! What format 16 adds to the log. The released enums of effects, catalog steps and notes cannot get further variants. So an addition
//! travels beside a variant that changes nothing, and an envelope without an addition has the bytes of its content.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::{
    CatalogVersion, ClusterId, CollectionId, CollectionName, NodeId, Nonce, PluginName, Timeline, VersionId,
};

use super::catalog::CatalogStep;
use super::catalog::attachments::FileStore;
use super::catalog::expiry::Expiry;
use super::format::Format;
use super::keys::attachment::FileChange;
use super::keys::erasure::Erasure;
use super::keys::refused::ListedWork;
use super::keys::reissued::Reissued;
use super::record::{Effect, LinkNote};

/// No collection has this id.
const NO_COLLECTION: CollectionId = CollectionId::new(0);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FurtherStep {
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
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FurtherEffect {
    /// Beside [`Effect::Catalog`].
    Step(FurtherStep),
    /// Lists refused work of one writer, as far as it is new and there is room.
    ListWork(Vec<ListedWork>),
    /// Consumes those of the ids that are listed.
    DiscardWork(Vec<Nonce>),
    /// Hides the versions of documents before these, which have the whole content.
    HideHistory(Vec<Erasure>),
    /// The files of a node have no trace of this shard's erasures up to a version.
    Scrubbed(NodeId, Timeline, VersionId),
    File(Box<FileChange>),
    /// How far the files from a linked cluster (`true`), or those for it, are copied.
    FileCursor(ClusterId, bool, Bytes),
}

#[derive(Debug, Clone, PartialEq)]
pub struct StepEnvelope {
    pub step: CatalogStep,
    pub with: Option<FurtherStep>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct EffectEnvelope {
    pub effect: Effect,
    pub with: Option<FurtherEffect>,
}

impl StepEnvelope {
    /// The collection that the step creates, changes or deletes.
    #[must_use]
    pub const fn collection(&self) -> Option<&CollectionName> {
        match &self.with {
            Some(FurtherStep::SetRule { name, .. } | FurtherStep::SetExpiry { name, .. }) => Some(name),
            Some(FurtherStep::SetFileStore(_)) | None => self.step.collection(),
        }
    }

    /// The effect that takes a catalog to `version`.
    #[must_use]
    pub fn into_effect(self, version: CatalogVersion) -> EffectEnvelope {
        EffectEnvelope {
            effect: Effect::Catalog { version, step: self.step },
            with: self.with.map(FurtherEffect::Step),
        }
    }
}

impl From<CatalogStep> for StepEnvelope {
    fn from(step: CatalogStep) -> Self {
        Self { step, with: None }
    }
}

impl From<FurtherStep> for StepEnvelope {
    fn from(with: FurtherStep) -> Self {
        Self { step: CatalogStep::RaiseFormat(Format::SELECTORS), with: Some(with) }
    }
}

impl From<Effect> for EffectEnvelope {
    fn from(effect: Effect) -> Self {
        Self { effect, with: None }
    }
}

impl From<FurtherEffect> for EffectEnvelope {
    fn from(with: FurtherEffect) -> Self {
        Self { effect: Effect::Nothing, with: Some(with) }
    }
}

#[doc(hidden)]
impl LinkNote {
    /// The note of a change that applies refused work. The change is installed only if the id is not consumed yet.
    #[must_use]
    pub fn consuming(id: Nonce) -> Self {
        Self::Reissue((NO_COLLECTION, id.to_string().parse().expect("digits are a key")), Reissued::default())
    }

    pub(super) fn consumed(&self) -> Option<Nonce> {
        if let Self::Reissue((NO_COLLECTION, id), _) = self { id.as_str().parse().ok() } else { None }
    }
}
