//! Reads pages of a collection. A page has documents of all shards, in the order of their keys.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Listed, Page, SCAN_BYTES_TARGET, Scan};
use skerry_model::{CollectionId, CollectionName, DocumentKey, Scn, Timeline, VersionId};
use skerry_store::{Direction, ShardStore};

use super::DocumentService;
use super::moment::ReadMoment;
use super::requests::{check_horizon, collection_at};
use crate::documents::limits::SCAN_STEP;
use crate::env::executor::compute;
use crate::evaluate::{etag, storage_problem};
use crate::node::steps::known;
use crate::shard::keys::head;
use crate::shard::keys::horizon::Horizon;
use crate::shard::read::{self, Deleted, StoredHead, VersionedView};

impl DocumentService {
    pub(crate) async fn page(&self, name: &CollectionName, scan: &Scan) -> Result<Page, Problem> {
        let cursor = scan.cursor.as_deref().map(str::parse::<Cursor>).transpose()?;
        let (after, continued) = cursor.map_or((None, None), |cursor| (Some(cursor.after), cursor.as_of));
        let moment = match continued {
            // All pages show the same moment as the first one.
            Some(scn) => {
                for shard in self.node.shards() {
                    self.reach_moment(shard, scn, |horizon| horizon.deleted).await?;
                }
                ReadMoment::Fixed(scn)
            }
            None if after.is_some() => self.be_all_as_fresh_as(&scan.consistency).await?,
            None => self.first_moment(&scan.consistency).await?,
        };
        // The position of a version within its SCN means nothing in other shards.
        let as_of = moment.scn().map(VersionId::last_of);
        let shard = self.node.catalog_shard();
        let (catalog, rows) = (shard.state.catalog(), shard.state.store());
        if let Some(known) = catalog.collection(name) {
            catalog.links.check_read(name, known, self.node.timeline())?;
        }
        let collection = match moment.fixed().map(VersionId::last_of) {
            None => known(&catalog, name)?.id,
            Some(version) => collection_at(&rows, &catalog, name, version)?.id,
        };
        let mut reading = PageReader {
            timeline: self.node.timeline(),
            stores: self.node.shards().iter().map(|shard| shard.state.store()).collect(),
            collection,
            as_of,
            after,
            scan: scan.clone(),
            step: (scan.limit as usize).clamp(1, SCAN_STEP),
            documents: Vec::new(),
            bytes: 0,
        };
        loop {
            let step = move || {
                let page = reading.step();
                (reading, page)
            };
            let read = compute(self.node.readers(), step).await;
            let failed = || Problem::new(ProblemKind::Internal, "the page could not be read; the log has the details");
            let (rest, page) = read.ok_or_else(failed)?;
            if let Some(version) = as_of {
                // Versions may have been deleted while they were read.
                let limit = |horizon: Horizon| horizon.deleted;
                self.node.shards().iter().try_for_each(|shard| check_horizon(shard, version.scn, limit))?;
            }
            if let Some(page) = page? {
                return Ok(page);
            }
            reading = rest;
        }
    }
}

/// Reads a page in steps of bounded size, so that other reads can run between them.
struct PageReader {
    timeline: Timeline,
    /// One for each shard. They are opened once, so that the whole page comes from one generation of the rows.
    stores: Vec<ShardStore>,
    collection: CollectionId,
    /// The newest version that the page may show; `None` if it may show all.
    as_of: Option<VersionId>,
    scan: Scan,
    /// The number of heads to read next from each shard.
    step: usize,
    after: Option<DocumentKey>,
    documents: Vec<Listed>,
    bytes: usize,
}

impl PageReader {
    /// Reads the next step. Returns the page once it is complete.
    fn step(&mut self) -> Result<Option<Page>, Problem> {
        let (heads, more) = self.next_heads()?;
        // A page skips the documents that are newer than its moment, so it may need more heads than it shows.
        self.step = SCAN_STEP;
        for (key, (shard, stored)) in heads {
            self.after = Some(key.clone());
            let rows = &self.stores[shard];
            let seen = match self.as_of {
                Some(version) if version < stored.head.version => {
                    read::version_at(rows, self.collection, &key, version)
                }
                _ => stored.newest(rows).map(Some),
            };
            let Some(VersionedView { id, version, view: Some(view) }) =
                seen.map_err(|error| storage_problem(&error))?
            else {
                continue;
            };
            self.bytes += view.bytes().len();
            let etag = etag(self.timeline, id, version.plugin);
            self.documents.push(Listed { key, etag, conflicts: version.conflicts, view });
            if self.documents.len() >= self.scan.limit as usize || self.bytes >= SCAN_BYTES_TARGET {
                let cursor = self
                    .after
                    .clone()
                    .map(|after| Cursor { after, as_of: self.as_of.map(|version| version.scn) }.to_string());
                return Ok(Some(Page { documents: std::mem::take(&mut self.documents), cursor }));
            }
        }
        Ok((!more).then(|| Page { documents: std::mem::take(&mut self.documents), cursor: None }))
    }

    /// The next heads of all shards in the order of keys, up to the last key to which every shard was read. Also returns
    /// whether there are more.
    #[expect(clippy::type_complexity, reason = "a sorted step of the scan, used in one place")]
    fn next_heads(&self) -> Result<(BTreeMap<DocumentKey, (usize, StoredHead)>, bool), Problem> {
        let (deleted, step) = (self.as_of.map_or(Deleted::None, Deleted::After), self.step);
        let mut merged = BTreeMap::new();
        let mut read_to: Option<DocumentKey> = None;
        for (at, rows) in self.stores.iter().enumerate() {
            let mut range = head::range(self.collection, &self.scan.prefix);
            if let Some(after) = &self.after {
                range = range.behind(head::key(self.collection, after), Direction::Forward);
            }
            let heads = read::documents(rows, &range, deleted, step).map_err(|error| storage_problem(&error))?;
            if heads.len() == step {
                let last = heads.last().map(|stored| stored.key.clone());
                read_to = match (read_to, last) {
                    (Some(known), Some(last)) => Some(known.min(last)),
                    (known, last) => known.or(last),
                };
            }
            merged.extend(heads.into_iter().map(|stored| (stored.key.clone(), (at, stored))));
        }
        if let Some(read_to) = &read_to {
            merged.retain(|key, _| key <= read_to);
        }
        Ok((merged, read_to.is_some()))
    }
}

/// Where the next page begins: the last key in hexadecimal, and after a dot the SCN that all pages show.
struct Cursor {
    after: DocumentKey,
    as_of: Option<Scn>,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.after.as_str()))?;
        self.as_of.map_or(Ok(()), |scn| write!(f, ".{scn}"))
    }
}

impl FromStr for Cursor {
    type Err = Problem;

    fn from_str(cursor: &str) -> Result<Self, Problem> {
        let malformed = || Problem::new(ProblemKind::Malformed, "the cursor is invalid: use the last page's cursor");
        let (after, as_of) = cursor.split_once('.').map_or((cursor, None), |(after, scn)| (after, Some(scn)));
        let bytes = hex::decode(after).map_err(|_| malformed())?;
        let key = String::from_utf8(bytes).map_err(|_| malformed())?;
        let as_of = as_of.map(|scn| scn.parse().map_err(|_| malformed())).transpose()?;
        Ok(Self { after: DocumentKey::new(key)?, as_of })
    }
}
