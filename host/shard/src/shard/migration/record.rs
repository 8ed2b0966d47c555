//! The log record of release 0.1.0.

use bytes::Bytes;
use serde::Deserialize;
use serde_tuple::Deserialize_tuple;
use skerry_channel::change::ChainMark;
use skerry_channel::push::receiver::Watermark;
use skerry_model::automerge_id::AutomergeId;
use skerry_model::{
    CatalogVersion, ClusterId, CollectionId, DocumentKey, Epoch, Incarnation, Origin, PluginDigest, Scn, Timeline,
    VersionId,
};

use super::{marked, merge_effect};
use crate::shard::catalog::CatalogStep;
use crate::shard::format::Format;
use crate::shard::raft::Command;
use crate::shard::record::{DocumentEffect, Documents, Effect, PushEffect, Record, VersionEffect};

/// Whether the command is a CBOR array of three items that begins with [`Format::FIRST_RELEASE`].
pub(crate) fn is_old(command: &Command) -> bool {
    command.bytes().starts_with(&[0x83, 5])
}

#[derive(Deserialize)]
pub(crate) struct OldRecord(Format, Scn, OldEffect);

#[derive(Deserialize)]
enum OldEffect {
    Found {
        cluster: ClusterId,
        timeline: Timeline,
    },
    Documents(Vec<OldDocuments>),
    Catalog {
        version: CatalogVersion,
        step: CatalogStep,
    },
    /// A hash of effects. Nodes now compare these outside the log.
    Compare {},
    ForgetFeed {
        up_to: Scn,
    },
    PluginChunk {
        digest: PluginDigest,
        chunk: u32,
        chunks: u32,
        bytes: Bytes,
    },
}

#[derive(Deserialize_tuple)]
struct OldDocuments {
    catalog: CatalogVersion,
    documents: Vec<OldDocument>,
    push: Option<OldPush>,
}

#[derive(Deserialize_tuple)]
struct OldDocument {
    collection: CollectionId,
    key: DocumentKey,
    epoch: Epoch,
    expected: Option<VersionId>,
    automerge: Option<AutomergeId>,
    versions: Vec<VersionEffect>,
}

#[derive(Deserialize_tuple)]
struct OldPush {
    replica: Origin,
    expected: Option<(Incarnation, ChainMark)>,
    watermark: Watermark,
}

impl OldRecord {
    pub(crate) fn convert(self) -> Record {
        let Self(format, proposed, effect) = self;
        let effect = match effect {
            OldEffect::Found { cluster, timeline } => Effect::Found { cluster, timeline },
            OldEffect::Documents(changes) => Effect::Documents(changes.into_iter().map(documents).collect()),
            OldEffect::Catalog { version, step } => Effect::Catalog { version, step: marked(step) },
            OldEffect::Compare {} => Effect::Nothing,
            OldEffect::ForgetFeed { up_to } => Effect::ForgetFeed { up_to },
            OldEffect::PluginChunk { digest, chunk, chunks, bytes } => {
                Effect::PluginChunk { digest, chunk, chunks, bytes }
            }
        };
        Record::new(format, proposed, effect)
    }
}

fn documents(OldDocuments { catalog, documents, push }: OldDocuments) -> Documents {
    let push = push.map(|OldPush { replica, expected, watermark }| PushEffect {
        replica,
        expected,
        watermark,
        reapplied: Vec::new(),
    });
    Documents { catalog, documents: documents.into_iter().map(document).collect(), push, notes: Vec::new() }
}

fn document(OldDocument { collection, key, epoch, expected, automerge, mut versions }: OldDocument) -> DocumentEffect {
    for version in &mut versions {
        version.merge = version.merge.take().map(|merge| merge_effect(merge.changes.into_deltas(), merge.seen));
    }
    DocumentEffect { collection, key, epoch, expected, automerge, versions, users: Vec::new() }
}
