//! Changes to documents whose rows are encoded already. From [`Format::LIGHT`](super::format::Format::LIGHT) on the leader
//! logs writes in this form, so a replica neither decodes nor encodes views and deltas. It adds only the ids of the
//! versions, which depend on the record's place in the log.
//!
//! Older records and the steps of transactions are finished by each replica when it applies them.
//!
//! These types are logged with postcard, which stores neither names nor types. So a new field needs a new effect.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use skerry_channel::user::User;
use skerry_model::automerge_id::AutomergeId;
use skerry_model::{CatalogVersion, CollectionId, DocumentKey, Epoch, VersionId};

use super::keys::change::{self, StoredChanges};
use super::keys::head::StoredSize;
use super::keys::version::{self, StoredView, Version};
use super::record::{
    DocumentEffect, Documents, FRAME, LinkNote, MergeEffect, PushEffect, SharedVersion, VersionEffect,
};

/// The changes that share a record.
#[derive(Debug, Clone, PartialEq)]
pub struct FinishedChanges(pub Vec<FinishedChange>);

/// The finished form of [`Documents`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct FinishedChange {
    pub(super) catalog: CatalogVersion,
    pub documents: Vec<FinishedDocument>,
    /// Logged apart, as CBOR, because verdicts have optional fields.
    #[serde(skip)]
    pub(super) push: Option<Box<PushEffect>>,
    /// A change with notes is not logged in this form.
    #[serde(skip)]
    pub(super) notes: Vec<LinkNote>,
}

/// The finished form of a [`DocumentEffect`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FinishedDocument {
    pub collection: CollectionId,
    pub key: DocumentKey,
    pub(super) epoch: Epoch,
    pub(super) expected: Option<VersionId>,
    pub(super) automerge: Option<AutomergeId>,
    pub(super) versions: Vec<FinishedVersion>,
}

/// The rows of a version, and the facts that its head and its feed entry need.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct FinishedVersion {
    /// Lacks the previous version if that is in the same record.
    pub(super) row: Bytes,
    pub(super) view: ViewKind,
    pub(super) stored: StoredSize,
    pub(super) conflicts: u32,
    pub(super) has_fallback: bool,
    pub(super) merge: Option<FinishedMerge>,
    pub(super) shared: SharedVersion,
}

/// A [`StoredView`] without its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ViewKind {
    Whole,
    Splice,
    Deleted,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct FinishedMerge {
    pub(super) row: Bytes,
    pub(super) state: StoredSize,
    pub(super) is_whole_state: bool,
    /// The first row of changes in the next epoch, if this version begins it.
    pub(super) renewed: Option<Bytes>,
    /// A change with a lineage is not logged in this form.
    #[serde(skip)]
    pub(super) lineage: Option<(Epoch, Bytes)>,
}

impl FinishedChanges {
    pub(super) fn approximate_bytes(&self) -> usize {
        let versions = self.0.iter().flat_map(|change| &change.documents).flat_map(|document| &document.versions);
        versions.map(|made| FRAME + made.row.len() + made.merge.as_ref().map_or(0, |merge| merge.row.len())).sum()
    }
}

impl From<Vec<Documents>> for FinishedChanges {
    fn from(changes: Vec<Documents>) -> Self {
        Self(changes.into_iter().map(FinishedChange::from).collect())
    }
}

impl From<Documents> for FinishedChange {
    fn from(Documents { catalog, documents, push, notes }: Documents) -> Self {
        Self {
            catalog,
            documents: documents.into_iter().map(finish_document).collect(),
            push: push.map(Box::new),
            notes,
        }
    }
}

fn finish_document(effect: DocumentEffect) -> FinishedDocument {
    let DocumentEffect { collection, key, epoch, expected, automerge, versions, users } = effect;
    let mut users = users.into_iter();
    let (mut previous, mut reached) = (expected, epoch);
    let finish = |made: VersionEffect| {
        if let Some(MergeEffect { renewed: Some(_), lineage, .. }) = &made.merge {
            reached = lineage.as_ref().map_or(reached.next(), |it| it.0);
        }
        finish_version(made, previous.take(), reached, users.next().flatten())
    };
    let versions = versions.into_iter().map(finish).collect();
    FinishedDocument { collection, key, epoch, expected, automerge, versions }
}

fn finish_version(
    made: VersionEffect,
    previous: Option<VersionId>,
    epoch: Epoch,
    user: Option<User>,
) -> FinishedVersion {
    let VersionEffect { origin, time_ms, body, stored, plugin, conflicts, fallback, merge, shared, ancestry } = made;
    let view = match body {
        StoredView::Whole(_) => ViewKind::Whole,
        StoredView::Splice(_) => ViewKind::Splice,
        StoredView::Deleted => ViewKind::Deleted,
    };
    let finish = |MergeEffect { changes, seen, state, renewed, lineage, claims }| {
        let merge = FinishedMerge {
            row: change::encode(&changes),
            state: state.unwrap_or_default(),
            is_whole_state: state.is_some() && matches!(changes, StoredChanges::Deltas(_)),
            renewed: renewed.map(|delta| change::encode(&StoredChanges::Deltas(vec![delta]))),
            lineage: lineage.map(|it| (it.0, super::keys::encode(&it.1))),
        };
        (Some(merge), Some(seen), claims)
    };
    let ((merge, seen, claims), has_fallback) = (merge.map(finish).unwrap_or_default(), fallback.is_some());
    let row = version::encode(&Version {
        previous,
        origin,
        time_ms,
        body,
        plugin,
        conflicts,
        fallback,
        seen,
        epoch,
        user,
        ancestry,
        claims,
    });
    FinishedVersion { row, view, stored, conflicts, has_fallback, merge, shared }
}

/// One byte string with all changes, then the push of each change.
impl Serialize for FinishedChanges {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut packed: Vec<u8> = Vec::with_capacity(self.approximate_bytes());
        postcard::to_extend(&self.0, &mut packed).map_err(ser::Error::custom)?;
        let pushes: Vec<_> = self.0.iter().map(|change| &change.push).collect();
        (serde_bytes::Bytes::new(&packed), pushes).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for FinishedChanges {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (packed, pushes) = <(Bytes, Vec<Option<Box<PushEffect>>>)>::deserialize(deserializer)?;
        let mut changes: Vec<FinishedChange> = postcard::from_bytes(&packed).map_err(de::Error::custom)?;
        if pushes.len() != changes.len() {
            return Err(de::Error::invalid_length(pushes.len(), &"one item for each change"));
        }
        changes.iter_mut().zip(pushes).for_each(|(change, push)| change.push = push);
        Ok(Self(changes))
    }
}
