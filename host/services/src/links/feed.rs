//! Reads the documents of one shard for a linked cluster: a page of a comparison, a batch of the feed, or the documents that
//! it has asked for.

use std::collections::{BTreeMap, btree_map};

use skerry_channel::limits::PULL_DOCUMENTS_MAX;
use skerry_channel::pull::Position;
use skerry_model::engine::{Delta, state};
use skerry_model::policy::EngineKind;
use skerry_model::{CollectionId, CollectionName, DocumentKey, Origin, Timeline, VersionId};
use skerry_store::{Direction, Limit, OrderedStore};

use super::message::Want;
use crate::consensus::state_machine::Progress;
use crate::documents::limits::SCAN_STEP;
use crate::links::limits::{LINK_READ_BYTES_MAX, LINKED_AT_ONCE_BYTES_MAX, RELAYED_BYTES_MAX};
use crate::messages::link::{LinkedChanges, LinkedContent, LinkedDocument, ViewHash, strict_version};
use crate::shard::DocumentId;
use crate::shard::catalog::{Catalog, Collection};
use crate::shard::keys::change::StoredChanges;
use crate::shard::keys::feed::{Entry, Received};
use crate::shard::keys::head::{self, Head};
use crate::shard::keys::{change, horizon, version};
use crate::shard::limits::FEED_STEP;
use crate::shard::mistake::Mistake;
use crate::shard::read::{self, Error, VersionedView};
use crate::sync::feed::Feed;

/// A document of a shared collection, as this cluster stores it.
pub(super) struct StoredDocument<'a> {
    rows: &'a dyn OrderedStore,
    name: &'a CollectionName,
    collection: CollectionId,
    engine: EngineKind,
    key: DocumentKey,
    head: Head,
}

impl<'a> StoredDocument<'a> {
    /// `None` if the document never existed here.
    pub(super) fn read(
        rows: &'a dyn OrderedStore,
        catalog: &Catalog,
        (name, collection): (&'a CollectionName, &Collection),
        key: DocumentKey,
    ) -> Result<Option<Self>, Error> {
        let head = read::head(rows, collection.id, &key)?;
        Ok(head.map(|head| Self::new(rows, catalog, (name, collection), key, head)))
    }

    fn new(
        rows: &'a dyn OrderedStore,
        catalog: &Catalog,
        (name, collection): (&'a CollectionName, &Collection),
        key: DocumentKey,
        head: Head,
    ) -> Self {
        Self { rows, name, collection: collection.id, engine: catalog.engine(&collection.policy), key, head }
    }

    /// Names the document at its newest version.
    pub(super) fn named(&self) -> Result<LinkedDocument, Error> {
        Ok(self.at(self.head.version)?.0)
    }

    /// Names the document, and returns the version that it has named. Only a json document can be named at an older version.
    /// The others also come with their whole content.
    fn at(&self, version: VersionId) -> Result<(LinkedDocument, VersionedView, Option<LinkedContent>), Error> {
        let Self { rows, collection, key, head, .. } = self;
        let version = if self.engine == EngineKind::Json { version } else { head.version };
        let stored = read::version(*rows, *collection, key, version)?;
        let (version, content) = match self.engine {
            EngineKind::Json => (stored.version.seen.clone().unwrap_or_default(), None),
            EngineKind::Strict => {
                let revision = head.linked_revision();
                let content = LinkedContent::Strict { revision, view: stored.view.clone() };
                (strict_version(revision, stored.view.as_ref()), Some(content))
            }
            EngineKind::State => {
                let whole = read::newest_state(*rows, *collection, key, head)?.map(|newest| newest.state);
                let version = whole.as_ref().and_then(|whole| state::version_in(whole).ok()).unwrap_or_default();
                (version, Some(LinkedContent::Deltas(whole.into_iter().collect())))
            }
        };
        // The version of a strict document contains the hash of its view.
        let view = (self.engine != EngineKind::Strict)
            .then(|| ViewHash::of(stored.view.as_ref(), stored.version.plugin, stored.version.conflicts));
        let (collection, key, view) = (self.name.clone(), key.clone(), view.flatten());
        Ok((
            LinkedDocument { collection, key, epoch: head.epoch, version, view, via: None, changes: None },
            stored,
            content,
        ))
    }

    /// The length of the content of a strict document or a state.
    fn whole_bytes(&self) -> usize {
        let size = if self.engine == EngineKind::State { self.head.state } else { self.head.stored };
        size.bytes as usize
    }

    /// About how many bytes must be read to name the document.
    fn read_bytes(&self) -> usize {
        self.head.stored.bytes as usize + self.head.state.bytes as usize
    }

    /// The deltas of a json document after a version, up to about `bytes`. If there are more, also the version of the last one.
    fn deltas_after(&self, after: VersionId, bytes: usize) -> Result<(Vec<Delta>, Option<VersionId>), Error> {
        if after >= self.head.version {
            return Ok((Vec::new(), None));
        }
        let range = change::between(self.collection, &self.key, self.head.epoch, after, self.head.version);
        let limit = Limit::bytes(bytes.max(1));
        // Newer versions have lower keys.
        let mut found = self.rows.scan(&range, limit, Direction::Backward)?;
        // The reader stores all of them as one version. That must not be larger than a row here, or it would grow with each
        // cluster that passes it on.
        if limit.is_reached_by(&found) && found.len() > 1 {
            found.pop();
        }
        let last = found.last().map(|(key, _)| version::decode_key(key)).transpose()?;
        Ok((read::decoded(&found)?, last.filter(|last| *last < self.head.version)))
    }
}

/// The documents of one answer.
pub(super) struct LinkFeed<'a> {
    pub(super) rows: &'a dyn OrderedStore,
    pub(super) catalog: &'a Catalog,
    /// How far the shard had applied its log when reading began.
    pub(super) progress: Progress,
    /// The name of this cluster, under which others list the writes of its clients.
    pub(super) own_name: Origin,
    pub(super) reader: Timeline,
    pub(super) budget: Budget,
}

/// The bytes that an answer may still send, and those that it may still read. Its last document can exceed both.
pub(super) struct Budget {
    send: usize,
    read: usize,
}

impl Budget {
    pub(super) const fn new(send: usize) -> Self {
        Self { send, read: LINK_READ_BYTES_MAX }
    }

    const fn spend(&mut self, sent: usize, read: usize) {
        (self.send, self.read) = (self.send.saturating_sub(sent), self.read.saturating_sub(read));
    }

    const fn is_spent(&self) -> bool {
        self.send == 0 || self.read == 0
    }
}

pub(super) struct LinkBatch {
    pub(super) documents: Vec<LinkedDocument>,
    pub(super) to: Position,
    pub(super) more: bool,
    pub(super) is_comparison: bool,
}

/// A document that has changed within a batch of the feed.
struct ChangedDocument<'a> {
    stored: StoredDocument<'a>,
    /// Its last version in the batch.
    last: VersionId,
    /// The deltas to send for a json document.
    deltas: Vec<Delta>,
    is_sent: bool,
    via: Option<Timeline>,
}

impl<'a> LinkFeed<'a> {
    /// The batch after a position. If the feed no longer reaches back to it, this is the first page of a comparison.
    pub(super) fn batch(mut self, from: &Position) -> Result<LinkBatch, Error> {
        let feed = Feed::new(self.rows, self.catalog, self.progress);
        match from {
            Position::Feed { after } if let Some(entries) = feed.entries_after(*after)? => {
                self.changes(*after, entries)
            }
            Position::Copy { feed_after, after } if feed.has_all_after(*feed_after)? => {
                self.compare(*feed_after, Some(after))
            }
            Position::Start | Position::Copy { .. } | Position::Feed { .. } => {
                self.compare(self.progress.feed_end(), None)
            }
        }
    }

    fn shared(&self, id: CollectionId) -> Option<(&'a CollectionName, &'a Collection)> {
        self.catalog.collection_by_id(id).filter(|(_, collection)| collection.shared().is_some())
    }

    /// Names the next documents in the order of their keys, also deleted ones.
    fn compare(&mut self, feed_after: VersionId, after: Option<&DocumentId>) -> Result<LinkBatch, Error> {
        let behind = |(id, key): &DocumentId| head::all().behind(head::key(*id, key), Direction::Forward);
        let (mut range, mut documents) = (after.map_or_else(head::all, behind), Vec::new());
        'steps: loop {
            let heads = read::heads(self.rows, &range, SCAN_STEP)?;
            if heads.is_empty() {
                return Ok(LinkBatch {
                    documents,
                    to: Position::Feed { after: feed_after },
                    more: true,
                    is_comparison: true,
                });
            }
            for (id, key, head) in heads {
                let Some(collection) = self.shared(id) else {
                    range = head::after(id);
                    continue 'steps;
                };
                let stored = StoredDocument::new(self.rows, self.catalog, collection, key, head);
                let named = LinkedDocument { view: None, ..stored.named()? };
                self.budget.spend(named.approximate_bytes(), stored.read_bytes());
                documents.push(named);
                let after = (id, stored.key);
                if self.budget.is_spent() || documents.len() == PULL_DOCUMENTS_MAX {
                    return Ok(LinkBatch {
                        documents,
                        to: Position::Copy { feed_after, after },
                        more: true,
                        is_comparison: true,
                    });
                }
                range = behind(&after);
            }
        }
    }

    fn changes(&mut self, after: VersionId, entries: Vec<(VersionId, Entry)>) -> Result<LinkBatch, Error> {
        // Read after the entries. An entry up to here may also stand for earlier ones of its document, which are deleted.
        let swept = horizon::read::<Error>(self.rows)?.deleted;
        let (mut to, mut more) = (after, entries.len() == FEED_STEP);
        let mut changed = BTreeMap::new();
        for (version, entry) in entries {
            if self.budget.is_spent() {
                more = true;
                break;
            }
            to = version;
            let is_echo = entry.received == Some(Received { from: self.reader, is_copy: true });
            let is_withheld = entry.received.is_some() && Mistake::OwnChangesOnly.is_made();
            if (!is_echo || version.scn <= swept) && !is_withheld {
                self.add_entry(&mut changed, version, entry)?;
            }
        }
        let documents = changed.into_values().map(|changed| self.finish(changed)).collect::<Result<_, _>>()?;
        Ok(LinkBatch { documents, to: Position::Feed { after: to }, more, is_comparison: false })
    }

    fn add_entry(
        &mut self,
        changed: &mut BTreeMap<DocumentId, ChangedDocument<'a>>,
        version: VersionId,
        Entry { collection: id, key, epoch, received, .. }: Entry,
    ) -> Result<(), Error> {
        let Some(collection) = self.shared(id) else { return Ok(()) };
        let document = match changed.entry((id, key.clone())) {
            btree_map::Entry::Occupied(known) => known.into_mut(),
            btree_map::Entry::Vacant(new) => {
                let Some(stored) = StoredDocument::read(self.rows, self.catalog, collection, key.clone())? else {
                    return Ok(());
                };
                self.budget.spend(key.as_str().len() + RELAYED_BYTES_MAX, stored.read_bytes());
                new.insert(ChangedDocument { stored, last: version, deltas: Vec::new(), is_sent: false, via: None })
            }
        };
        document.last = version;
        if received.is_some_and(|received| received.from == self.reader) {
            return Ok(());
        }
        let (deltas, bytes) = match document.stored.engine {
            EngineKind::Json => {
                let row = self.rows.get(&change::key(id, &key, epoch, version))?;
                let deltas = row
                    .map(|row| change::decode(&row))
                    .transpose()?
                    .map(StoredChanges::into_deltas)
                    .unwrap_or_default();
                let bytes = deltas.iter().map(|delta| delta.0.len()).sum();
                (deltas, bytes)
            }
            EngineKind::State | EngineKind::Strict if document.is_sent => return Ok(()),
            EngineKind::State | EngineKind::Strict => (Vec::new(), document.stored.whole_bytes()),
        };
        match received {
            Some(Received { from, .. }) if bytes > RELAYED_BYTES_MAX => {
                self.budget.spend(0, bytes);
                document.via = Some(from);
            }
            _ => {
                self.budget.spend(bytes, bytes);
                document.deltas.extend(deltas);
                document.is_sent = true;
            }
        }
        Ok(())
    }

    fn finish(
        &self,
        ChangedDocument { stored, last, deltas, is_sent, via }: ChangedDocument<'_>,
    ) -> Result<LinkedDocument, Error> {
        let (named, version, whole) = stored.at(last)?;
        let changes = is_sent.then(|| self.with_writer(&version, whole.unwrap_or(LinkedContent::Deltas(deltas)), None));
        Ok(LinkedDocument { via, changes, ..named })
    }

    fn with_writer(&self, stored: &VersionedView, content: LinkedContent, rest: Option<VersionId>) -> LinkedChanges {
        let is_own = stored.version.origin == Origin::core();
        let origin = if is_own { self.own_name.clone() } else { stored.version.origin.clone() };
        LinkedChanges { origin, time_ms: stored.version.time_ms, content, rest }
    }

    /// The first of the wanted documents with their changes, and how many of the wanted ones this covers.
    pub(super) fn wanted(mut self, wanted: &[Want]) -> Result<(Vec<LinkedDocument>, usize), Error> {
        let mut documents = Vec::new();
        for (covered, Want { collection: name, key, after, is_at_once, .. }) in wanted.iter().enumerate() {
            if self.budget.is_spent() {
                return Ok((documents, covered));
            }
            let Some(collection) = self.catalog.collection(name).and_then(|known| self.shared(known.id)) else {
                continue;
            };
            let Some(stored) = StoredDocument::read(self.rows, self.catalog, collection, key.clone())? else {
                continue;
            };
            let (named, version, whole) = stored.at(stored.head.version)?;
            let bytes = if *is_at_once { LINKED_AT_ONCE_BYTES_MAX } else { self.budget.send };
            let (content, rest) = match whole {
                Some(whole) => (whole, None),
                None => {
                    stored.deltas_after(*after, bytes).map(|(deltas, rest)| (LinkedContent::Deltas(deltas), rest))?
                }
            };
            let document = LinkedDocument { changes: Some(self.with_writer(&version, content, rest)), ..named };
            self.budget.spend(document.approximate_bytes(), stored.read_bytes());
            documents.push(document);
        }
        Ok((documents, wanted.len()))
    }
}
