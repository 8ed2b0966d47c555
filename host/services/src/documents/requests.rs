//! Answers requests for documents on a core node. A read waits for the read index and then reads this node's rows. A
//! write goes to the shard's leader.

use std::sync::Arc;

use skerry_api::documents::Documents;
use skerry_channel::authority::{Authority, Scope, Signature};
use skerry_channel::rights::Rights;
use skerry_channel::user::User;
use skerry_model::engine::{Settled, Settlement, Write};
use skerry_model::limits::DOCUMENT_BYTES_MAX;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{
    Address, ConflictReport, Conflicts, Consistency, Moment, Page, Read, Scan, Stamp, VersionState, WriteRequest,
    Written,
};
use skerry_model::{CollectionName, DocumentKey, Scn, VersionId};
use skerry_pool::Tenant;
use skerry_store::OrderedStore;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::DocumentService;
use super::queues::QueuedWrite;
use super::recent::DocumentState;
use crate::consensus::network::call::PeerCall;
use crate::consensus::network::message::{Lane, Response};
use crate::documents::limits::TRANSACTION_PATIENCE;
use crate::evaluate::{automerge_id, etag, storage_problem};
use crate::fusion::slots::Slot;
use crate::node::Shard;
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::node::refused::{Refused, unknown_outcome};
use crate::node::steps::known;
use crate::shard::catalog::settings::CollectionSettings;
use crate::shard::catalog::{Catalog, Collection};
use crate::shard::keys::catalog as catalog_rows;
use crate::shard::keys::erasure;
use crate::shard::keys::horizon::{self, Horizon};
use crate::shard::read::{self, VersionedView};

/// The caller has checked the rights by the key. It writes as the operator, or as a user without roles.
impl Documents for DocumentService {
    async fn get(&self, at: Address, consistency: Consistency) -> Result<Read, Problem> {
        let shard = self.node.shard_of(&at.collection, &at.key);
        let as_of = self.be_as_fresh_as(shard, &consistency, Some(&at)).await?;
        let changes = shard.state.changes.of(Slot::of(&at.collection, &at.key));
        let (catalog, rows) = (shard.state.catalog(), shard.state.store());
        let read = match as_of {
            None => {
                let collection = known(&catalog, &at.collection)?;
                catalog.links.check_read(&at.collection, collection, self.node.timeline())?;
                let state =
                    DocumentState { collection: collection.id, key: at.key.clone(), changes, catalog: catalog.version };
                if let Some(read) = self.recent.get(&state) {
                    return Ok(read);
                }
                let newest = rows.read(move |rows| (read::live(rows, state.collection, &state.key), state));
                let (newest, state) = newest.await;
                let newest = newest.map_err(|error| storage_problem(&error))?;
                let read = newest.and_then(|seen| self.read_of(&catalog, collection, &at.key, seen));
                read.inspect(|read| self.recent.insert(state, read))
            }
            Some(version) => {
                let collection = collection_at(&rows, &catalog, &at.collection, version)?;
                let version_at = |version| read::version_at(&rows, collection.id, &at.key, version);
                // The ETag of another document stands for its whole SCN. Otherwise it would split a transaction.
                let whole = VersionId::last_of(version.scn);
                let past = version_at(version).and_then(|past| match past {
                    Some(own) if own.id == version => Ok(Some(own)),
                    past if version == whole => Ok(past),
                    _ => version_at(whole),
                });
                // The version may have been deleted while it was read.
                check_horizon(shard, version.scn, |horizon| horizon.deleted)?;
                let past = past.map_err(|error| storage_problem(&error))?;
                past.and_then(|seen| self.read_of(&catalog, &collection, &at.key, seen))
            }
        };
        read.ok_or_else(|| not_found(&at))
    }

    fn write(&self, at: Address, request: WriteRequest) -> impl Future<Output = Result<Written, Problem>> + Send {
        self.write_within(Authority::operator(), at, request)
    }

    fn write_as(
        &self,
        user: Option<User>,
        at: Address,
        request: WriteRequest,
    ) -> impl Future<Output = Result<Written, Problem>> + Send {
        self.write_within(authority_without_roles(user), at, request)
    }

    async fn scan(&self, collection: CollectionName, scan: Scan) -> Result<Page, Problem> {
        self.page(&collection, &scan).await
    }

    async fn conflicts(&self, at: Address, consistency: Consistency) -> Result<Conflicts, Problem> {
        self.conflict_report(at, consistency).await.map(Into::into)
    }

    async fn conflict_report(&self, at: Address, consistency: Consistency) -> Result<ConflictReport, Problem> {
        self.conflicts_within(&Scope::KeyChecked, at, consistency).await
    }
}

/// The authority of a user whose rights the caller has checked by the key. Without a user, the operator writes.
pub(crate) fn authority_without_roles(user: Option<User>) -> Authority {
    let signature = user.map_or_else(Signature::operator, |user| Signature::new(user.as_str(), &Rights::none()));
    Authority::Client { signature, scope: Scope::KeyChecked }
}

/// The moment of a read that shows everything written before it. All pages of a list then show this moment.
pub const NOW: &str = "now";

impl DocumentService {
    /// Waits until this node's rows are as fresh as a read demands. `at` is the document that it reads, or `None` for
    /// several ones. Returns the newest version that the read may see; `None` if it may see all.
    pub(crate) async fn be_as_fresh_as(
        &self,
        shard: &Shard,
        consistency: &Consistency,
        at: Option<&Address>,
    ) -> Result<Option<VersionId>, Problem> {
        // A transaction may have been answered although this node still has its intents.
        let await_writers = async || shard.await_writers(at).await.map(|()| None);
        // The rare waits are boxed, because each read copies its future several times.
        match consistency {
            Consistency::Linearizable => self.node.be_current(shard, at).await.map(|()| None),
            Consistency::Local => Ok(None),
            Consistency::AsOf(moment) if moment.0 == NOW => self.node.be_current(shard, at).await.map(|()| None),
            Consistency::AtLeast(moment) => {
                Box::pin(self.node.await_records(shard, self.node.session_scn(moment, "min_scn")?)).await?;
                await_writers().await
            }
            Consistency::MaxStaleness(time) => {
                let staleness = skerry_api::duration::parse(time).ok();
                let malformed = || {
                    let detail = format!("max_staleness is {time:?}, but must be a duration such as 2s or 500ms");
                    Problem::new(ProblemKind::Malformed, detail)
                };
                Box::pin(self.node.be_recent(shard, staleness.ok_or_else(malformed)?)).await?;
                await_writers().await
            }
            Consistency::AsOf(moment) => {
                let newest = self.node.newest_at(moment)?;
                Box::pin(self.reach_moment(shard, newest.scn, |horizon| horizon.readable)).await?;
                Ok(Some(newest))
            }
        }
    }

    /// Waits until this node has all versions of a shard up to an SCN. Refuses an SCN below the `limit`, because some of
    /// its versions may be deleted.
    pub(super) async fn reach_moment(
        &self,
        shard: &Shard,
        scn: Scn,
        limit: impl FnOnce(Horizon) -> Scn,
    ) -> Result<(), Problem> {
        self.node.await_scn(shard, scn).await?;
        check_horizon(shard, scn, limit)
    }

    /// According to the rows of this node. An erasure outlasts its collection, until another one takes the name.
    pub(crate) fn is_any_erased<'a>(&self, all: impl IntoIterator<Item = &'a Address>) -> Result<bool, read::Error> {
        for at in all {
            let state = &self.node.shard_of(&at.collection, &at.key).state;
            if let Some(last) = state.lives()?.of(&at.collection).last()
                && erasure::is_erased(&state.store(), last.id, &at.key)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// All settings of a collection: now, or at a moment.
    #[doc(hidden)]
    pub async fn settings(&self, name: &CollectionName, as_of: Option<&Moment>) -> Result<CollectionSettings, Problem> {
        let present = self.node.newest_catalog().await?;
        let Some(moment) = as_of else {
            known(&present, name)?;
            return existing(name, Ok(present.settings(name)));
        };
        let scn = self.node.newest_at(moment)?.scn;
        let shard = self.node.catalog_shard();
        self.node.await_scn(shard, scn).await?;
        existing(name, catalog_rows::of_collection_at(&shard.state.store(), name, scn).map(|past| past.settings(name)))
    }

    /// The settings that a collection had at a moment.
    pub async fn collection_as_of(&self, name: &CollectionName, moment: &Moment) -> Result<Collection, Problem> {
        let version = self.node.newest_at(moment)?;
        let shard = self.node.catalog_shard();
        self.node.await_scn(shard, version.scn).await?;
        existing(name, catalog_rows::settings_at(&shard.state.store(), name, version.scn))
    }

    /// The answer to a read of a version. `None` if the version deleted the document.
    pub(crate) fn read_of(
        &self,
        catalog: &Catalog,
        collection: &Collection,
        key: &DocumentKey,
        seen: VersionedView,
    ) -> Option<Read> {
        let stamp = Stamp {
            etag: etag(self.node.timeline(), seen.id, seen.version.plugin),
            scn: Some(format!("{}.{}", self.node.timeline(), seen.id.scn)),
            policy: catalog.describe(&collection.policy),
            state: VersionState::Committed,
            automerge: automerge_id(self.node.peers().founding().cluster, catalog, collection, key, seen.version.epoch),
        };
        let (conflicts, fallback) = (seen.version.conflicts, seen.version.fallback);
        seen.view.map(|view| Read { view, stamp, conflicts, fallback })
    }

    /// Has the leader carry out a write.
    pub(crate) async fn write_within(
        &self,
        authority: Authority,
        at: Address,
        request: WriteRequest,
    ) -> Result<Written, Problem> {
        let shard = self.node.shard_of(&at.collection, &at.key);
        let authority = self.forwarded(authority);
        let here = || self.write_here_within(shard, authority.clone(), at.clone(), request.clone());
        let asked = || PeerCall::Write { authority: authority.clone(), at: at.clone(), request: request.clone() };
        let answer = |response| match response {
            Response::Written(written) => Some(*written),
            _ => None,
        };
        let give_up = Instant::now() + TRANSACTION_PATIENCE;
        loop {
            match self.node.call_at_leader(shard, (Lane::Bulk, PROPOSAL_TIMEOUT), here, asked, answer).await {
                // The leader answers `locked` after a short wait, because a long silence would look like a fault.
                Err(problem) if problem.kind == ProblemKind::Locked && Instant::now() < give_up => {
                    self.check_unblocked(authority.encoded_writer())?;
                }
                written => return written,
            }
        }
    }

    /// Answers a write on the leader.
    #[doc(hidden)]
    pub async fn write_here_within(
        &self,
        shard: &Arc<Shard>,
        authority: Authority,
        at: Address,
        request: WriteRequest,
    ) -> Result<Written, Refused> {
        let collection = self.collection_here(shard, &at.collection).await?;
        let (answer, answered) = oneshot::channel();
        let write = QueuedWrite {
            bytes: size_of(&request.write),
            request,
            authority,
            tenant: Tenant::current(),
            queued: Instant::now(),
            answer,
        };
        self.submit(shard, (collection, at.key), write);
        answered.await.unwrap_or_else(|_dropped| Err(unknown_outcome().into()))
    }

    /// The id of a collection in the catalog that this shard has reached. If there is no such collection, this is an
    /// answer, so it waits for the read index first.
    pub(crate) async fn collection_here(
        &self,
        shard: &Shard,
        name: &CollectionName,
    ) -> Result<skerry_model::CollectionId, Refused> {
        if let Some(collection) = shard.state.catalog().collection(name) {
            return Ok(collection.id);
        }
        Box::pin(self.node.local_read_index(shard)).await?;
        Ok(known(&shard.state.catalog(), name)?.id)
    }
}

/// Refuses an SCN below the `limit`, because some of its versions may be deleted.
pub(super) fn check_horizon(shard: &Shard, scn: Scn, limit: impl FnOnce(Horizon) -> Scn) -> Result<(), Problem> {
    let horizon = horizon::read::<read::Error>(&shard.state.store()).map_err(|error| storage_problem(&error))?;
    let limit = limit(horizon);
    if scn >= limit {
        return Ok(());
    }
    let detail = format!("older versions are deleted by now: choose a moment from SCN {limit} on");
    Err(Problem::new(ProblemKind::PastHorizon, detail))
}

/// The collection that had this name when `version` was the newest version.
pub(crate) fn collection_at(
    rows: &impl OrderedStore,
    catalog: &Catalog,
    name: &CollectionName,
    version: VersionId,
) -> Result<Collection, Problem> {
    existing(name, catalog_rows::collection_at(rows, catalog, name, version.scn))
}

fn existing<T>(name: &CollectionName, found: Result<Option<T>, read::Error>) -> Result<T, Problem> {
    found.map_err(|error| storage_problem(&error))?.ok_or_else(|| {
        let detail = format!("there was no collection {name} at that moment");
        Problem::new(ProblemKind::CollectionNotFound, detail)
    })
}

pub(crate) fn not_found(at: &Address) -> Problem {
    let detail = format!("there is no document {} in collection {}", at.key, at.collection);
    Problem::new(ProblemKind::DocumentNotFound, detail)
}

/// About how many bytes a write takes while it waits.
pub(crate) fn size_of(write: &Write) -> usize {
    let size = match write {
        Write::Put(object) => object.iter().map(|(name, value)| name.len() + value_size(value)).sum(),
        Write::Patch(value) | Write::Operation(value) => value_size(value),
        Write::Settle(Settlement { conflicts, notes }) => {
            let settled = |settled: &Settled| match settled {
                Settled::Value(value) => value_size(value),
                Settled::Removed => 0,
            };
            let noted = notes.iter().map(|(name, note)| name.len() + value_size(note));
            conflicts.iter().map(|(path, end)| path.len() + settled(end)).chain(noted).sum()
        }
        Write::Merge { delta, .. } => delta.0.len(),
        Write::Delete => 0,
    };
    size.min(2 * DOCUMENT_BYTES_MAX)
}

fn value_size(value: &serde_json::Value) -> usize {
    match value {
        serde_json::Value::String(text) => text.len() + 2,
        serde_json::Value::Array(items) => items.iter().map(value_size).sum::<usize>() + 2,
        serde_json::Value::Object(fields) => {
            fields.iter().map(|(name, value)| name.len() + 3 + value_size(value)).sum::<usize>() + 2
        }
        serde_json::Value::Null | serde_json::Value::Bool(_) | serde_json::Value::Number(_) => 8,
    }
}
