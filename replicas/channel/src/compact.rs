//! The encoding of a batch. In a compact batch, an ordinary document is an array: the names of its fields would take longer
//! to encode and to decode than its content. Any other document is a map. The decoder reads both forms.

use std::fmt;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use skerry_model::document::View;
use skerry_model::engine::{Delta, Version};
use skerry_model::{CollectionId, DocumentKey, Epoch, Ordinal, PluginDigest, Scn, VersionId};

use crate::bounded;
use crate::echo::Echo;
use crate::limits::{DELTAS_MAX, PULL_DOCUMENTS_MAX};
use crate::message::{Batch, Document, MergeState};
use crate::pull::Cursor;

/// The items of the array, in their order.
#[derive(Deserialize)]
struct CompactDocument {
    collection: CollectionId,
    key: DocumentKey,
    epoch: Epoch,
    scn: Scn,
    index: u64,
    position: u32,
    view: Option<View>,
    plugin: Option<PluginDigest>,
    /// `None` for a strict document.
    #[serde(deserialize_with = "bounded::optional::<DELTAS_MAX, _, _>")]
    deltas: Option<Vec<Delta>>,
    seen: Option<Version>,
    echo: Option<Echo>,
}

impl Serialize for Batch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Fields<'a> {
            from: &'a Cursor,
            to: &'a Cursor,
            documents: Vec<EncodedDocument<'a>>,
            #[serde(skip_serializing_if = "Option::is_none")]
            gone: Option<&'a [(CollectionId, DocumentKey)]>,
            more: bool,
            #[serde(skip_serializing_if = "Option::is_none")]
            counted: Option<u64>,
        }
        let Self { ref from, ref to, ref documents, ref gone, more, counted, is_compact } = *self;
        let documents = documents.iter().map(|document| EncodedDocument { document, is_compact }).collect();
        Fields { from, to, documents, gone: gone.as_deref(), more, counted }.serialize(serializer)
    }
}

struct EncodedDocument<'a> {
    document: &'a Document,
    is_compact: bool,
}

impl Serialize for EncodedDocument<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Document { collection, key, epoch, version, view, plugin, conflicts, fallback, merge, withheld, echo } =
            self.document;
        let has_only_deltas = merge.as_ref().is_none_or(|merge| merge.saved.is_none() && merge.patches.is_empty());
        if !(self.is_compact && has_only_deltas && *conflicts == 0 && fallback.is_none() && withheld.is_none()) {
            return self.document.serialize(serializer);
        }
        let VersionId { scn, ordinal: Ordinal { index, position } } = version;
        let (deltas, seen) = merge.as_ref().map(|merge| (&merge.deltas, merge.seen.as_ref())).unzip();
        (collection, key, epoch, scn, index, position, view, plugin, deltas, seen.flatten(), echo).serialize(serializer)
    }
}

pub(crate) fn documents<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Document>, D::Error> {
    let decoded = bounded::list::<PULL_DOCUMENTS_MAX, D, DecodedDocument>(deserializer)?;
    Ok(decoded.into_iter().map(|decoded| decoded.0).collect())
}

struct DecodedDocument(Document);

impl<'de> Deserialize<'de> for DecodedDocument {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(DocumentVisitor).map(Self)
    }
}

struct DocumentVisitor;

impl<'de> Visitor<'de> for DocumentVisitor {
    type Value = Document;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a document, as a map or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Document, A::Error> {
        Document::deserialize(MapAccessDeserializer::new(fields))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Document, A::Error> {
        let CompactDocument { collection, key, epoch, scn, index, position, view, plugin, deltas, seen, echo } =
            CompactDocument::deserialize(SeqAccessDeserializer::new(&mut items))?;
        // A later core may send more items.
        while items.next_element::<IgnoredAny>()?.is_some() {}
        let version = VersionId { scn, ordinal: Ordinal { index, position } };
        let merge = deltas.map(|deltas| MergeState { saved: None, patches: Vec::new(), deltas, seen });
        Ok(Document {
            collection,
            key,
            epoch,
            version,
            view,
            plugin,
            conflicts: 0,
            fallback: None,
            merge,
            withheld: None,
            echo,
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use skerry_model::{ShardId, Timeline};

    use super::*;
    use crate::frame;
    use crate::message::{SavedDocument, StatePatch};
    use crate::patch::Patch;
    use crate::pull::Position;
    use crate::subscription::Subscription;

    fn history() -> MergeState {
        MergeState { saved: None, patches: Vec::new(), deltas: vec![Delta(Bytes::from_static(&[0xab]))], seen: None }
    }

    fn ordinary() -> Document {
        Document {
            collection: CollectionId::new(7),
            key: "a".parse().unwrap(),
            epoch: Epoch::new(1),
            version: VersionId { scn: Scn::from_bits(2), ordinal: Ordinal { index: 3, position: 4 } },
            view: Some(View::from_canonical("{}".into())),
            plugin: None,
            conflicts: 0,
            fallback: None,
            merge: Some(history()),
            withheld: None,
            echo: None,
        }
    }

    #[test]
    fn golden() {
        let mut bytes = Vec::new();
        ciborium::into_writer(&EncodedDocument { document: &ordinary(), is_compact: true }, &mut bytes).unwrap();
        assert_eq!(hex::encode(bytes), "8b07616101020304427b7df68141abf6f6");
    }

    #[test]
    fn a_compact_batch_loses_no_field() {
        let (seen, mut echoed) = (Version(Bytes::from_static(b"seen")), ordinary());
        echoed.leave_out(1, true);
        let saved = Some(SavedDocument { document: vec![1; 10_000].into(), seen: seen.clone() });
        let patches = vec![StatePatch { base: VersionId::ZERO, difference: Patch::between(b"old", b"new") }];
        let documents = vec![
            ordinary(),
            echoed,
            Document { view: None, merge: None, ..ordinary() },
            Document { plugin: Some(PluginDigest::of(b"")), ..ordinary() },
            Document { conflicts: 1, ..ordinary() },
            Document { fallback: Some("out of fuel".to_owned()), ..ordinary() },
            Document { withheld: Some("too long".to_owned()), ..ordinary() },
            Document { merge: Some(MergeState { seen: Some(seen), ..history() }), ..ordinary() },
            Document { merge: Some(MergeState { saved, ..history() }), ..ordinary() },
            Document { merge: Some(MergeState { patches, ..history() }), ..ordinary() },
        ];
        let (timeline, subscription) = (Timeline::from_bytes([2; 16]), Subscription::All.digest());
        let to = Cursor { timeline, shard: ShardId::new(0), subscription, position: Position::Start };
        let batch = Batch {
            from: to.clone(),
            to,
            documents,
            gone: Some(Vec::new()),
            more: true,
            counted: Some(9),
            is_compact: false,
        };
        let frame = frame::encode(&Batch { is_compact: true, ..batch.clone() }).unwrap();
        assert_eq!(frame::decode::<Batch>(&frame).unwrap(), batch);
    }
}
