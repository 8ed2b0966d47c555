//! One row for each document: its published version, its provisional view, and its history while that is short.
//!
//! The rows of deleted documents have a key range of their own in each collection, so readers never meet them. A key has a
//! row in at most one of the two ranges.

use std::ops::Bound;

use bytes::{Buf as _, Bytes};
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use skerry_model::document::{Splice, View};
use skerry_model::policy::ConflictCount;
use skerry_model::request::VersionState;
use skerry_model::{CollectionId, DocumentKey, Epoch, PluginDigest, VersionId};
use skerry_store::KeyRange;

use super::head::Head;
use super::history::History;
use super::provisional::Provisional;
use super::{DocumentId, Error, KeyPart, RowKind, Rows, number, strip_compact_format, take_compact};

/// Whether readers find a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    Visible = 0,
    Deleted = 1,
}

impl Presence {
    pub(crate) const ALL: [Self; 2] = [Self::Visible, Self::Deleted];
}

impl KeyPart for Presence {
    fn write(&self, key: &mut Vec<u8>) {
        key.push(*self as u8);
    }

    fn read(rest: &mut &[u8]) -> Result<Self, String> {
        let [byte] = number(rest)?;
        Self::ALL.get(usize::from(byte)).copied().ok_or_else(|| format!("its key has the unknown presence {byte}"))
    }
}

/// Where the history of the published version is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HistoryPlace {
    /// Beside the view, where compression removes the content that both have.
    Inline(History),
    /// In the rows of `history.rs` and `deltas.rs`, so that reads and local writes do not copy it.
    OwnRows,
}

impl Default for HistoryPlace {
    fn default() -> Self {
        Self::Inline(History::default())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DocumentRow {
    pub(crate) provisional: Option<Provisional>,
    /// Lacks its view if `to_published` is set.
    head: Option<Head>,
    /// Turns the provisional view into the published one.
    to_published: Option<Splice>,
    pub(crate) history: HistoryPlace,
}

impl DocumentRow {
    pub(crate) fn new(provisional: Option<Provisional>, mut head: Option<Head>, history: HistoryPlace) -> Self {
        let shown = provisional.as_ref().and_then(|provisional| provisional.view.as_ref());
        let to_published =
            shown.and_then(|shown| Some(Splice::between(shown.bytes(), head.as_mut()?.view.take()?.bytes())));
        Self { provisional, head, to_published, history }
    }

    pub(crate) fn take_head(&mut self) -> Result<Option<Head>, Error> {
        let shown = self.provisional.as_ref().and_then(|provisional| provisional.view.as_ref());
        if let (Some(head), Some(splice), Some(shown)) = (&mut self.head, self.to_published.take(), shown) {
            let published = splice.apply(shown.bytes()).map_err(|error| ROWS.error(error.to_string()))?;
            head.view = Some(View::from_canonical(published));
        }
        Ok(self.head.take())
    }

    /// `None` if the row would be empty.
    pub(crate) fn presence(&self) -> Option<Presence> {
        let provisional = self.provisional.as_ref().map(|provisional| &provisional.view);
        let view = provisional.or(self.head.as_ref().map(|head| &head.view))?;
        Some(if view.is_some() { Presence::Visible } else { Presence::Deleted })
    }
}

pub(crate) const ROWS: Rows<((CollectionId, Presence), DocumentKey), DocumentRow> =
    Rows::compact(RowKind::Document, "document");

/// The part of a [`DocumentRow`] that readers see, borrowed from its bytes: the [`Provisional`] if there is one, and else the [`Head`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ShownRow<'r> {
    pub(crate) state: VersionState,
    /// The version of the head.
    pub(crate) published: Option<VersionId>,
    pub(crate) content: ShownContent<'r>,
    pub(crate) seen: Option<&'r [u8]>,
}

/// The fields that [`Provisional`] and [`Head`] have in common, in their stored order.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct ShownContent<'r> {
    pub(crate) view: Option<&'r [u8]>,
    pub(crate) plugin: Option<PluginDigest>,
    pub(crate) conflicts: ConflictCount,
    pub(crate) fallback: Option<&'r str>,
}

impl<'r> ShownRow<'r> {
    /// Reads only the start of the row, and copies nothing. `None` if the row is empty.
    pub(crate) fn decode(row: &'r [u8]) -> Result<Option<Self>, Error> {
        let read = || {
            let (provisional, rest) = take_compact(strip_compact_format(row)?)?;
            if let Some((published, content, seen)) = provisional {
                return Ok(Some(Self { state: VersionState::Provisional, published, content, seen: Some(seen) }));
            }
            let (head, _) = take_compact::<Option<(Epoch, VersionId, _, _)>>(rest)?;
            let state = VersionState::Committed;
            Ok(head.map(|(_, version, content, seen)| Self { state, published: Some(version), content, seen }))
        };
        read().map_err(|reason| ROWS.error(reason))
    }
}

pub(crate) fn key(place: &DocumentId, presence: Presence) -> Bytes {
    ROWS.key(((place.collection, presence), place.key.clone()))
}

pub(crate) fn decode_key(key: &[u8]) -> Result<DocumentId, Error> {
    ROWS.decode_key(key).map(|((collection, _), key)| DocumentId { collection, key })
}

/// The document's key within a row's key, which `prefix` begins. It shares the memory of the row's key.
pub(crate) fn key_behind(prefix: &[u8], mut key: Bytes) -> Result<ByteString, Error> {
    key.advance(prefix.len());
    ByteString::try_from(key).map_err(|error| ROWS.error(error.to_string()))
}

/// The rows of one collection and presence whose documents come after `after`, up to and including `up_to`.
pub(crate) fn between(
    (collection, presence): (CollectionId, Presence),
    after: Option<&DocumentId>,
    up_to: Option<&DocumentId>,
) -> KeyRange {
    let all = ROWS.within(&(collection, presence));
    let (first, last) = all.bounds();
    let after = after.filter(|after| after.collection >= collection);
    let up_to = up_to.filter(|up_to| up_to.collection <= collection);
    KeyRange::new((
        after.map_or_else(|| first.map(Bytes::copy_from_slice), |after| Bound::Excluded(key(after, presence))),
        up_to.map_or_else(|| last.map(Bytes::copy_from_slice), |up_to| Bound::Included(key(up_to, presence))),
    ))
}

#[cfg(test)]
mod tests {
    use skerry_model::engine::Delta;

    use super::*;
    use crate::keys::testing::{check_golden, head, place, provisional};

    #[test]
    fn golden() {
        check_golden(&key(&place(), Presence::Deleted), "350000000701c3bc");
        assert_eq!(decode_key(&key(&place(), Presence::Visible)).unwrap(), place());
        let head = Head { view: Some(View::from_canonical(r#"{"a":2}"#.into())), plugin: None, ..head() };
        let history = HistoryPlace::Inline(History { saved: None, deltas: vec![Delta("one".into())] });
        let row = ROWS.encode(&DocumentRow::new(Some(provisional()), Some(head.clone()), history));
        let parts = [
            "02",
            "010100000001077b2261223a317d000000047365656e00",
            "01004d03010000010001047365656e",
            "0105010132",
            "000001036f6e65",
        ];
        check_golden(&row, &parts.concat());
        assert_eq!(ROWS.decode(&row).unwrap().take_head().unwrap(), Some(head));
    }
}
