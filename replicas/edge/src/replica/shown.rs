//! A document as readers see it: the core's view, or a provisional one while this edge has pending changes.

use bytes::Bytes;
use skerry_channel::message::Collection;
use skerry_model::document::View;
use skerry_model::engine::Version;
use skerry_model::ids::hash_field;
use skerry_model::policy::ConflictCount;
use skerry_model::request::{ETag, Read, Stamp, VersionState};
use skerry_model::{Origin, PluginDigest, VersionId};

use super::Error;
use super::known::{ClusterView, policy_text};
use crate::keys::document::{Presence, ShownRow};
use crate::keys::head::Head;
use crate::keys::provisional::Provisional;
use crate::keys::{self, DocumentId};
use crate::limits::TAG_SEEN_BYTES_MAX;

const TAG_HASH_BYTES: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Shown {
    /// `None` if the document is deleted.
    pub(crate) view: Option<View>,
    pub(crate) plugin: Option<PluginDigest>,
    pub(crate) conflicts: ConflictCount,
    pub(crate) fallback: Option<String>,
    /// Identifies the content: the version of the merge document, or of the core for a strict one.
    identity: Vec<u8>,
    /// The published version: this one, or the one below a provisional view.
    published: Option<VersionId>,
    pub(super) state: VersionState,
}

impl From<Head> for Shown {
    fn from(head: Head) -> Self {
        let identity = identity(head.seen.as_ref().map(|seen| &seen.0[..]), Some(head.version));
        Self {
            view: head.view,
            plugin: head.plugin,
            conflicts: head.conflicts,
            fallback: head.fallback,
            identity,
            published: Some(head.version),
            state: VersionState::Committed,
        }
    }
}

impl From<Provisional> for Shown {
    fn from(provisional: Provisional) -> Self {
        Self {
            view: provisional.view,
            plugin: provisional.plugin,
            conflicts: provisional.conflicts,
            fallback: provisional.fallback,
            identity: provisional.seen.0.to_vec(),
            published: provisional.base,
            state: VersionState::Provisional,
        }
    }
}

impl Shown {
    /// The document in a row of `keys/document.rs`.
    pub(crate) fn decode(row: &Bytes) -> Result<Option<Self>, keys::Error> {
        Ok(ShownRow::decode(row)?.map(|ShownRow { state, published, content, seen }| Self {
            view: content.view.map(|view| View::from_canonical(Bytes::copy_from_slice(view))),
            plugin: content.plugin,
            conflicts: content.conflicts,
            fallback: content.fallback.map(str::to_owned),
            identity: identity(seen, published),
            published,
            state,
        }))
    }

    /// Reads a document with `get`, also a deleted one.
    pub(super) fn find(
        place: &DocumentId,
        get: impl Fn(&Bytes) -> Result<Option<Bytes>, skerry_store::Error>,
    ) -> Result<Option<Self>, Error> {
        for presence in Presence::ALL {
            if let Some(row) = get(&keys::document::key(place, presence))? {
                return Ok(Self::decode(&row)?);
            }
        }
        Ok(None)
    }

    /// Whether queries and the change feed show both alike. A committed delete looks like no document.
    pub(super) fn look_alike(one: Option<&Self>, other: Option<&Self>) -> bool {
        let [one, other] = [one, other].map(|shown| {
            let content = shown.and_then(|shown| Some((shown.view.as_ref()?, &shown.identity, shown.conflicts)));
            (content, shown.map_or(VersionState::Committed, |shown| shown.state))
        });
        one == other
    }

    /// The document's ETag; `None` if there is no document. At one edge, equal content has equal ETags. No core node
    /// and no other edge creates the same one.
    pub(crate) fn etag(&self, known: &ClusterView) -> Option<ETag> {
        self.etag_at(&known.replica)
    }

    pub(super) fn etag_at(&self, replica: &Origin) -> Option<ETag> {
        Some(tag(replica, &self.identity, self.view.as_ref()?))
    }

    /// The same, also for a deleted document with an open question.
    pub(super) fn etag_to_settle(&self, known: &ClusterView) -> Option<ETag> {
        let of_deleted = || tag(&known.replica, &self.identity, &View::from_canonical(Bytes::new()));
        self.etag(known).or_else(|| (self.conflicts.open() > 0).then(of_deleted))
    }

    /// What responses say about the version; `None` if there is no document.
    pub(crate) fn stamp(&self, known: &ClusterView, collection: &Collection) -> Option<Stamp> {
        let published = self.published.zip(known.home);
        Some(Stamp {
            etag: self.etag(known)?,
            scn: published.map(|(version, home)| format!("{}.{}", home.timeline, version.scn)),
            policy: policy_text(&collection.policy, self.plugin),
            state: self.state,
            automerge: None,
        })
    }

    /// The response to a read; `None` if there is no document.
    pub(crate) fn read(&self, known: &ClusterView, collection: &Collection) -> Option<Read> {
        let (view, stamp) = (self.view.clone()?, self.stamp(known, collection)?);
        Some(Read { view, stamp, conflicts: self.conflicts.open(), fallback: self.fallback.clone() })
    }
}

/// See [`Shown::identity`].
fn identity(seen: Option<&[u8]>, published: Option<VersionId>) -> Vec<u8> {
    let of_strict = || published.map(|version| version.to_string().into_bytes());
    seen.map(<[u8]>::to_vec).or_else(of_strict).unwrap_or_default()
}

/// The ETag of a view. It also contains the merge document's version if that is short, so that a write can name the
/// ETag as its base.
pub(super) fn tag(replica: &Origin, identity: &[u8], view: &View) -> ETag {
    let mut hasher = blake3::Hasher::new();
    hash_field(&mut hasher, identity);
    hash_field(&mut hasher, view.bytes());
    let seen = if identity.len() <= TAG_SEEN_BYTES_MAX { identity } else { &[] };
    let hash = hasher.finalize();
    let hash = &hash.as_bytes()[..TAG_HASH_BYTES];
    let mut tag = Vec::with_capacity("edge...".len() + replica.as_str().len() + 2 * (hash.len() + seen.len()));
    tag.extend_from_slice(b"edge.");
    tag.extend_from_slice(replica.as_str().as_bytes());
    for part in [hash, seen] {
        tag.push(b'.');
        let start = tag.len();
        tag.resize(start + 2 * part.len(), 0);
        // Faster than `hex::encode`, which pushes each digit as a character.
        hex::encode_to_slice(part, &mut tag[start..]).expect("there are two digits for each byte");
    }
    ETag(String::from_utf8(tag).expect("names and digits are ASCII"))
}

/// The merge document's version that an ETag of this edge contains.
pub(super) fn seen_in(tag: &ETag, replica: &Origin) -> Option<Version> {
    let ours = tag.0.strip_prefix("edge.")?.strip_prefix(replica.as_str())?.strip_prefix('.')?;
    let (_hash, seen) = ours.split_once('.')?;
    let seen = hex::decode(seen).ok().filter(|seen| !seen.is_empty())?;
    Some(Version(seen.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::document::{DocumentRow, HistoryPlace, ROWS};
    use crate::keys::testing::{head, provisional};

    fn view(json: &'static str) -> View {
        View::from_canonical(json.into())
    }

    #[test]
    fn the_start_of_a_row_shows_what_was_stored() {
        let plugin = Some(PluginDigest::of(b"plugin"));
        let fallback = Some("it has trapped".to_owned());
        let merged = Head { view: Some(view(r#"{"a":2}"#)), plugin, conflicts: ConflictCount(300), ..head() };
        let strict = Head { seen: None, fallback: fallback.clone(), ..merged.clone() };
        let changed = Provisional { conflicts: ConflictCount(7), fallback, ..provisional() };
        let deleted = Provisional { view: None, base: None, plugin, ..provisional() };
        for provisional in [None, Some(changed), Some(deleted)] {
            for head in [None, Some(merged.clone()), Some(strict.clone())] {
                let row = ROWS.encode(&DocumentRow::new(provisional.clone(), head.clone(), HistoryPlace::OwnRows));
                let expected = provisional.clone().map(Shown::from).or(head.map(Shown::from));
                assert_eq!(Shown::decode(&row), Ok(expected));
                assert!(Shown::decode(&row.slice(..2)).is_err());
            }
        }
    }

    /// Applications keep ETags across an upgrade.
    #[test]
    fn a_tag_has_the_name_the_hash_and_a_short_version() {
        let replica = "shop".parse().unwrap();
        for (identity, seen) in [(vec![1, 0xab], "01ab"), (vec![1; TAG_SEEN_BYTES_MAX + 1], "")] {
            let mut hasher = blake3::Hasher::new();
            hash_field(&mut hasher, &identity);
            hash_field(&mut hasher, b"{}");
            let hash = hasher.finalize().to_hex();
            assert_eq!(tag(&replica, &identity, &view("{}")).0, format!("edge.shop.{hash:.32}.{seen}"));
        }
    }
}
