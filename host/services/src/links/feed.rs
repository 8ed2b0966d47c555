//! Reads the documents for a linked cluster: a page of a comparison, a batch of the feed, or the documents that it has asked for.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use skerry_channel::limits::PULL_DOCUMENTS_MAX;
use skerry_channel::pull::Position;
use skerry_model::engine::Delta;
use skerry_model::policy::EngineKind;
use skerry_model::request::Address;
use skerry_model::{CollectionId, CollectionName, DocumentKey, Epoch, Origin, Scn, Timeline, VersionId};
use skerry_store::{Direction, OrderedStore};

use super::message::{AnnouncedKey, LinkedKey, Want};
use super::stored::{StoredDocument, StoredVersion};
use crate::consensus::state_machine::Progress;
use crate::links::limits::{LINK_GROUP_BYTES_MAX, LINK_READ_BYTES_MAX, LINKED_AT_ONCE_BYTES_MAX, RELAYED_BYTES_MAX};
use crate::messages::link::{LinkedChanges, LinkedContent, LinkedDocument};
use crate::shard::DocumentId;
use crate::shard::catalog::{Catalog, Collection};
use crate::shard::keys::change::{self, StoredChanges};
use crate::shard::keys::feed::{Entry, Received, Tie};
use crate::shard::keys::head;
use crate::shard::limits::FEED_STEP;
use crate::shard::mistake::Mistake;
use crate::shard::read::Error;
use crate::sync::cut::Cut;

/// The documents of one answer.
pub(super) struct LinkFeed<'a> {
    pub(super) cut: Cut<'a>,
    pub(super) catalog: &'a Catalog,
    /// The name of this cluster, under which others list the writes of its clients.
    pub(super) own_name: Origin,
    pub(super) timeline: Timeline,
    pub(super) reader: Timeline,
    pub(super) now_ms: u64,
    /// The reader gets its own idempotency keys back up to this SCN, because it may have lost them before a comparison.
    pub(super) compared: Scn,
    pub(super) budget: Budget,
}

/// The bytes that an answer may still send, and those that it may still read. Its last group can exceed both.
pub(super) struct Budget {
    pub(super) send: usize,
    read: usize,
}

impl Budget {
    pub(super) const fn new(send: usize) -> Self {
        Self { send, read: LINK_READ_BYTES_MAX }
    }

    pub(super) const fn spend(&mut self, sent: usize, read: usize) {
        (self.send, self.read) = (self.send.saturating_sub(sent), self.read.saturating_sub(read));
    }

    pub(super) const fn is_spent(&self) -> bool {
        self.send == 0 || self.read == 0
    }
}

/// The parts of an [`Answer`](super::message::Answer) with the same names.
#[derive(Default)]
pub(super) struct Delivery {
    pub(super) documents: Vec<LinkedDocument>,
    pub(super) keys: Vec<LinkedKey>,
    pub(super) announced: Vec<AnnouncedKey>,
    pub(super) is_piece: bool,
}

pub(super) struct LinkBatch {
    pub(super) delivery: Delivery,
    pub(super) to: Position,
    /// The SCN up to which the reader has the idempotency keys after this batch.
    pub(super) keys: Option<Scn>,
    pub(super) more: bool,
    pub(super) is_comparison: bool,
    /// Whether news for the reader wait until all shards have reached their SCN.
    pub(super) awaits_shards: bool,
}

/// A document that has changed within a batch of the feed.
struct ChangedDocument<'a> {
    stored: StoredDocument<'a>,
    /// Its epoch before the batch.
    epoch: Epoch,
    /// Its last version in the batch.
    last: VersionId,
    /// The deltas to send for a json document.
    deltas: Vec<Delta>,
    is_sent: bool,
    is_piece: bool,
    via: Option<Timeline>,
    group: Option<u32>,
}

#[derive(Default)]
struct ChangedDocuments<'a> {
    documents: BTreeMap<DocumentId, ChangedDocument<'a>>,
    /// For each group, the later one that it has joined, or else itself.
    joined: Vec<u32>,
}

impl ChangedDocuments<'_> {
    /// Makes one group of these documents and of their present groups.
    fn tie(&mut self, ids: &BTreeSet<DocumentId>) {
        let group = u32::try_from(self.joined.len()).expect("a batch has few entries");
        self.joined.push(group);
        for id in ids {
            let mut earlier = self.documents.get_mut(id).and_then(|document| document.group.replace(group));
            while let Some(one) = earlier.filter(|earlier| *earlier != group) {
                earlier = Some(std::mem::replace(&mut self.joined[one as usize], group));
            }
        }
    }

    /// The final group of each group.
    fn roots(&self) -> Vec<u32> {
        let mut roots = self.joined.clone();
        (0..roots.len()).rev().for_each(|group| roots[group] = roots[roots[group] as usize]);
        roots
    }
}

impl<'a> LinkFeed<'a> {
    /// The batch after a position. If the feed no longer reaches back to it, this is the first page of a comparison. The reader has
    /// the idempotency keys up to `keys`, if it takes any.
    pub(super) fn batch(&mut self, from: &Position, keys: Option<Scn>) -> Result<LinkBatch, Error> {
        let (documents, to) = match from {
            Position::Feed { after } if let Some(batch) = self.changes(*after, keys)? => return Ok(batch),
            Position::Copy { feed_after, after } if self.cut.reaches_back_to(*feed_after)? => {
                self.compare(*feed_after, Some(after))?
            }
            Position::Start | Position::Copy { .. } | Position::Feed { .. } => self.compare(self.cut.end(), None)?,
        };
        let delivery = Delivery { documents, is_piece: true, ..Delivery::default() };
        Ok(LinkBatch { delivery, to, keys, more: true, is_comparison: true, awaits_shards: false })
    }

    pub(super) fn shared(&self, id: CollectionId) -> Option<(&'a CollectionName, &'a Collection)> {
        self.catalog.collection_by_id(id).filter(|(_, collection)| collection.shared().is_some())
    }

    fn stored(&self, id: CollectionId, key: &DocumentKey) -> Result<Option<StoredDocument<'a>>, Error> {
        let Some(collection) = self.shared(id) else { return Ok(None) };
        StoredDocument::read(self.cut.rows_of(collection.0, key), self.catalog, collection, key.clone())
    }

    /// Names the next documents in the order of their keys, also deleted ones.
    fn compare(
        &mut self,
        feed_after: VersionId,
        after: Option<&DocumentId>,
    ) -> Result<(Vec<LinkedDocument>, Position), Error> {
        let behind = |(id, key): &DocumentId| head::all().behind(head::key(*id, key), Direction::Forward);
        let (mut range, mut documents) = (after.map_or_else(head::all, behind), Vec::new());
        'steps: loop {
            let heads = self.cut.heads(&range)?;
            if heads.is_empty() {
                return Ok((documents, Position::Feed { after: feed_after }));
            }
            for (id, key, head) in heads {
                let Some(collection) = self.shared(id) else {
                    range = head::after(id);
                    continue 'steps;
                };
                let stored =
                    StoredDocument::new(self.cut.rows_of(collection.0, &key), self.catalog, collection, key, head);
                let named = LinkedDocument { view: None, ..stored.named()? };
                self.budget.spend(named.approximate_bytes(), stored.read_bytes());
                documents.push(named);
                let after = (id, stored.key);
                if self.budget.is_spent() || documents.len() == PULL_DOCUMENTS_MAX {
                    return Ok((documents, Position::Copy { feed_after, after }));
                }
                range = behind(&after);
            }
        }
    }

    /// `None` if the feed does not reach back to the position.
    fn changes(&mut self, after: VersionId, keys_after: Option<Scn>) -> Result<Option<LinkBatch>, Error> {
        if !self.cut.reaches_back_to(after)? {
            return Ok(None);
        }
        let end = self.cut.end().scn;
        let mut keys = keys_after.map(|keys| self.keys((keys, end), true)).transpose()?;
        let up_to = keys.as_ref().map_or(end, |keys| keys.complete_to);
        let Entries { units, mut more, awaits_shards } = self.entries(after, up_to)?;
        // Read after the entries. An entry up to here may also stand for earlier ones of its document, which are deleted.
        let swept = self.cut.horizon()?;
        if !self.cut.reaches_back_to(after)? {
            return Ok(None);
        }
        let (mut to, mut changed) = (after, ChangedDocuments::default());
        for unit in units {
            if self.budget.is_spent() {
                more = true;
                break;
            }
            let mut tied = BTreeSet::new();
            for (version, mut entry) in unit {
                to = version;
                if version.scn <= swept || self.is_news(&entry) {
                    tied.extend((entry.tie == Some(Tie::Transaction)).then(|| (entry.collection, entry.key.clone())));
                    entry.tie = if after.scn < swept { Some(Tie::Piece) } else { entry.tie };
                    self.add_entry(&mut changed, version, &entry)?;
                }
            }
            changed.tie(&tied);
        }
        let announced = keys.as_mut().map(|keys| std::mem::take(&mut keys.announced)).unwrap_or_default();
        let (keys, keys_to) = keys.map(|keys| keys.up_to(if more { to.scn } else { up_to })).unzip();
        let is_piece = changed.documents.values().any(|document| document.is_piece);
        let delivery =
            Delivery { documents: self.finish(changed, swept)?, keys: keys.unwrap_or_default(), announced, is_piece };
        let (to, more) = (Position::Feed { after: to }, more || is_piece || up_to < end);
        Ok(Some(LinkBatch { delivery, to, keys: keys_to, more, is_comparison: false, awaits_shards }))
    }

    fn is_news(&self, entry: &Entry) -> bool {
        let is_echo = entry.received == Some(Received { from: self.reader, is_copy: true });
        let is_withheld = entry.received.is_some() && Mistake::OwnChangesOnly.is_made();
        !is_echo && !is_withheld && self.shared(entry.collection).is_some()
    }

    /// About [`FEED_STEP`] entries after a position and up to an SCN.
    fn entries(&self, after: VersionId, up_to: Scn) -> Result<Entries, Error> {
        let (mut feed, mut found, mut count) = (self.cut.entries(after), Entries::default(), 0);
        while let Some((scn, entries)) = feed.next()? {
            let mut entries: Vec<_> = entries.into_iter().map(|(_, entry)| entry).collect();
            if scn > up_to {
                count += entries.len();
                found.awaits_shards = count >= FEED_STEP || entries.iter().any(|(_, entry)| self.is_news(entry));
                if found.awaits_shards {
                    break;
                }
                continue;
            }
            entries.sort_by_key(|(version, _)| *version);
            let mut is_tied = entries.iter().any(|(_, entry)| entry.tie == Some(Tie::Transaction));
            if is_tied && entries.len() > PULL_DOCUMENTS_MAX {
                entries.iter_mut().for_each(|(_, entry)| entry.tie = Some(Tie::Piece));
                is_tied = false;
            }
            // Two shards can have versions with the same id, and no position lies between them.
            for unit in entries.chunk_by(|one, next| is_tied || one.0 == next.0) {
                if count > 0 && count + unit.len() > FEED_STEP {
                    return Ok(Entries { more: true, ..found });
                }
                count += unit.len();
                found.units.push(unit.to_vec());
            }
        }
        Ok(found)
    }

    fn add_entry(
        &mut self,
        changed: &mut ChangedDocuments<'a>,
        version: VersionId,
        entry: &Entry,
    ) -> Result<(), Error> {
        let &Entry { collection: id, ref key, epoch, received, tie, .. } = entry;
        let document = match changed.documents.entry((id, key.clone())) {
            btree_map::Entry::Occupied(known) => known.into_mut(),
            btree_map::Entry::Vacant(new) => {
                let Some(stored) = self.stored(id, key)? else { return Ok(()) };
                self.budget.spend(key.as_str().len() + RELAYED_BYTES_MAX, stored.read_bytes());
                let (deltas, via, group) = (Vec::new(), None, None);
                new.insert(ChangedDocument {
                    stored,
                    epoch,
                    last: version,
                    deltas,
                    is_sent: false,
                    is_piece: false,
                    via,
                    group,
                })
            }
        };
        document.last = version;
        document.is_piece |= tie == Some(Tie::Piece);
        let third = received.map(|received| received.from).filter(|from| *from != self.reader);
        if document.is_piece || self.budget.read == 0 || (received.is_some() && third.is_none()) {
            document.via = third.or(document.via);
            return Ok(());
        }
        let (deltas, bytes) = match document.stored.engine {
            EngineKind::Json => {
                let row = document.stored.rows.get(&change::key(id, key, epoch, version))?;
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
        if third.is_some() && bytes > RELAYED_BYTES_MAX {
            self.budget.spend(0, bytes);
            document.via = third;
        } else {
            self.budget.spend(bytes, bytes);
            document.deltas.extend(deltas);
            document.is_sent = true;
        }
        Ok(())
    }

    fn finish(&self, changed: ChangedDocuments<'_>, swept: Scn) -> Result<Vec<LinkedDocument>, Error> {
        let (roots, mut documents, mut bytes) = (changed.roots(), Vec::new(), 0);
        for ChangedDocument { stored, epoch, last, deltas, is_sent, is_piece, via, group } in
            changed.documents.into_values()
        {
            let version = stored.at(if is_piece && last.scn < swept { stored.head.version } else { last })?;
            // The reader asks for a new epoch as a whole.
            let is_sent = is_sent && !is_piece && version.named.epoch == epoch;
            let mut document = if is_sent { self.with_changes(version, (deltas, None), false) } else { version.named };
            bytes += document.approximate_bytes();
            document.changes.take_if(|_| bytes > LINK_GROUP_BYTES_MAX);
            document.facts.iter_mut().for_each(|facts| facts.group = group.map(|group| roots[group as usize]));
            documents.push(LinkedDocument { via, ..document });
        }
        Ok(documents)
    }

    /// `deltas` are those of a json document. With `is_from_start`, they begin with its epoch.
    fn with_changes(
        &self,
        version: StoredVersion,
        (deltas, rest): (Vec<Delta>, Option<VersionId>),
        is_from_start: bool,
    ) -> LinkedDocument {
        let StoredVersion { mut named, stored, whole, lineage } = version;
        if let Some(facts) = &mut named.facts {
            (facts.ancestry, facts.lineage) = (stored.version.ancestry, is_from_start.then_some(lineage));
        }
        let origin =
            if stored.version.origin == Origin::core() { self.own_name.clone() } else { stored.version.origin };
        let content = whole.unwrap_or(LinkedContent::Deltas(deltas));
        LinkedDocument {
            changes: Some(LinkedChanges { origin, time_ms: stored.version.time_ms, content, rest }),
            ..named
        }
    }

    /// The first of the wanted documents with their changes, and how many of the wanted ones this covers. They are read as of a
    /// `position` of the feed, if the history of versions reaches back to it.
    pub(super) fn wanted(&mut self, wanted: &[Want], position: Option<VersionId>) -> Result<(Delivery, usize), Error> {
        let is_readable =
            |cut: Cut<'_>| cut.horizon().map(|horizon| position.is_some_and(|position| position.scn >= horizon));
        let send = self.budget.send;
        if is_readable(self.cut)? {
            let found = self.wanted_as_of(wanted, position);
            if is_readable(self.cut)? {
                return found;
            }
        }
        self.budget = Budget::new(send);
        self.wanted_as_of(wanted, None)
    }

    fn wanted_as_of(&mut self, wanted: &[Want], position: Option<VersionId>) -> Result<(Delivery, usize), Error> {
        let (mut delivery, mut sent) = (Delivery { is_piece: position.is_none(), ..Delivery::default() }, 0);
        for (covered, Want { collection, key, after, is_at_once, group, .. }) in wanted.iter().enumerate() {
            let continues_group = group.is_some() && covered > 0 && wanted[covered - 1].group == *group;
            if self.budget.is_spent() && !continues_group {
                return Ok((delivery, covered));
            }
            let stored = self.catalog.collection(collection).map(|known| self.stored(known.id, key));
            let Some(stored) = stored.transpose()?.flatten() else { continue };
            let Some(version) = stored.as_of(position.unwrap_or(stored.head.version))? else { continue };
            let bytes = if *is_at_once || group.is_some() { LINKED_AT_ONCE_BYTES_MAX } else { self.budget.send };
            let deltas =
                if version.whole.is_some() { (Vec::new(), None) } else { stored.deltas(*after, &version, bytes)? };
            let has_rest = deltas.1.is_some();
            let mut document = self.with_changes(version, deltas, *after == VersionId::ZERO);
            sent += document.approximate_bytes();
            if sent > LINK_GROUP_BYTES_MAX && !delivery.documents.is_empty() {
                delivery.is_piece |= continues_group;
                return Ok((delivery, covered));
            }
            delivery.is_piece |= has_rest && group.is_some();
            document.facts.iter_mut().for_each(|facts| facts.group = group.filter(|_| !has_rest));
            self.budget.spend(document.approximate_bytes(), stored.read_bytes());
            delivery.documents.push(document);
        }
        Ok((delivery, wanted.len()))
    }
}

#[derive(Default)]
struct Entries {
    /// A batch has all entries of a unit, or none.
    units: Vec<Vec<(VersionId, Entry)>>,
    more: bool,
    awaits_shards: bool,
}

/// A document with its whole history, as a cluster of one shard sends it. For scripts that merge without a network.
#[doc(hidden)]
pub fn whole_document(
    rows: &dyn OrderedStore,
    catalog: &Catalog,
    timeline: Timeline,
    at: Address,
) -> Result<Option<LinkedDocument>, Error> {
    let (shards, own_name) = ([(Progress::default(), rows)], catalog.links.name.clone().unwrap_or_else(Origin::core));
    let (cut, reader, budget) = (Cut(&shards), timeline, Budget::new(LINKED_AT_ONCE_BYTES_MAX));
    let mut feed = LinkFeed { cut, catalog, own_name, timeline, reader, now_ms: 0, compared: Scn::ZERO, budget };
    Ok(feed.wanted_as_of(&[Want::new(at, VersionId::ZERO)], None)?.0.documents.pop())
}
