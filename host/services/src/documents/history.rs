//! Lists the versions of a document.

use std::sync::Arc;

use skerry_api::bodies::PastVersion;
use skerry_api::issuers::{HistoryWithUsers, VersionWithUser};
use skerry_channel::authority::Scope;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Moment, SCAN_BYTES_TARGET};
use skerry_model::{CollectionId, DocumentKey, Scn, Timeline, VersionId};
use skerry_store::{Limit, ShardStore};

use super::DocumentService;
use super::requests::{collection_at, not_found};
use crate::env::executor::compute;
use crate::evaluate::{etag, may_read, may_read_newest, storage_problem};
use crate::node::steps::known;
use crate::shard::catalog::Catalog;
use crate::shard::keys::{erasure, version};
use crate::shard::read::{self, Error};

/// A request for a page of a document's versions.
#[derive(Debug, Clone)]
pub struct HistoryRequest {
    /// Whether the page has the documents too.
    pub with_values: bool,
    /// The largest number of versions on the page.
    pub limit: usize,
    /// The `cursor` of the page before.
    pub cursor: Option<String>,
    /// Versions after this moment are left out.
    pub as_of: Option<Moment>,
}

const NEWEST: VersionId = VersionId::last_of(Scn::from_bits(u64::MAX));

impl DocumentService {
    /// Reads a page of the versions that a scope covers, newest first. It must also cover the newest one.
    #[doc(hidden)]
    pub async fn history_within(
        &self,
        scope: Scope,
        at: Address,
        wanted: HistoryRequest,
    ) -> Result<HistoryWithUsers, Problem> {
        let shard = Arc::clone(self.node.shard_of(&at.collection, &at.key));
        self.node.read_index(&shard).await?;
        shard.await_writers_of([&at]).await?;
        let malformed = |_| Problem::new(ProblemKind::Malformed, "the cursor is invalid: use the last page's cursor");
        let from = wanted.cursor.as_deref().map_or(Ok(NEWEST), |cursor| cursor.parse().map_err(malformed))?;
        let catalog = shard.state.catalog();
        let (collection, from) = match &wanted.as_of {
            Some(moment) => {
                let last = self.node.version_of(moment, "as_of", "an SCN or an ETag")?;
                // The name may belong to another collection by now.
                (collection_at(&shard.state.store(), &catalog, &at.collection, last)?.id, from.min(last))
            }
            None => (known(&catalog, &at.collection)?.id, from),
        };
        let (timeline, rows, key) = (self.node.timeline(), shard.state.store(), at.key.clone());
        let is_readable = may_read_newest(&scope, &catalog, (collection, &key), &rows);
        if !is_readable.map_err(|error| storage_problem(&error))? {
            return Err(not_found(&at));
        }
        let reader = Reader { timeline, rows, collection, key, scope, catalog };
        let read = compute(self.node.readers(), move || reader.page(from, &wanted)).await;
        let failed = || Problem::new(ProblemKind::Internal, "the history could not be read; the log has the details");
        let history = read.ok_or_else(failed)?.map_err(|error| storage_problem(&error))?;
        if history.versions.is_empty() && history.cursor.is_none() && from == NEWEST {
            return Err(not_found(&at));
        }
        Ok(history)
    }
}

struct Reader {
    timeline: Timeline,
    rows: ShardStore,
    collection: CollectionId,
    key: DocumentKey,
    scope: Scope,
    catalog: Arc<Catalog>,
}

impl Reader {
    /// The versions from `newest` on. The page ends early if it has enough bytes.
    fn page(&self, newest: VersionId, wanted: &HistoryRequest) -> Result<HistoryWithUsers, Error> {
        let limit = Limit { rows: wanted.limit, bytes: SCAN_BYTES_TARGET };
        let mut page = HistoryWithUsers { versions: Vec::new(), cursor: None };
        let (mut bytes, floor) = (0, erasure::floor(&self.rows, self.collection, &self.key)?);
        for (id, row) in read::version_rows(&self.rows, self.collection, &self.key, newest, limit)? {
            if bytes >= SCAN_BYTES_TARGET || id < floor {
                break;
            }
            let stored = version::decode(&row)?;
            page.cursor = stored.previous.filter(|previous| *previous >= floor).map(|previous| previous.to_string());
            let view = match wanted.with_values || self.scope.is_by_content() {
                true => read::version(&self.rows, self.collection, &self.key, id)?.view,
                false => None,
            };
            bytes += view.as_ref().map_or(0, |view| view.bytes().len());
            if !may_read(&self.scope, &self.catalog, (self.collection, &self.key), view.as_ref()) {
                continue;
            }
            let version = PastVersion {
                etag: etag(self.timeline, id, stored.plugin),
                scn: format!("{}.{}", self.timeline, id.scn),
                time: stored.time_ms,
                origin: stored.origin.to_string(),
                plugin: stored.plugin,
                conflicts: stored.conflicts,
                fallback: stored.fallback,
                deleted: stored.body == version::StoredView::Deleted,
                value: view.filter(|_| wanted.with_values).and_then(|view| view.object().ok()),
            };
            page.versions.push(VersionWithUser {
                version,
                user: stored.user.and_then(|writer| writer.signed_in()).map(|user| user.to_string()),
            });
        }
        Ok(page)
    }
}
