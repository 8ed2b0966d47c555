//! Begins epochs of shared documents outside of writes: to end a fork, and to drop deleted content. A tombstone must stay, because
//! a linked cluster may come back after any time. So after the rejoin window, the home *purges* it: a json
//! document with an empty epoch, and a state with an operation.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use skerry_model::engine::state;
use skerry_model::policy::{EngineKind, Policy};
use skerry_model::problem::Problem;
use skerry_model::request::Address;
use skerry_model::{CollectionName, DocumentKey, Epoch, Scn};
use skerry_store::{Direction, KeyRange, OrderedStore};

use super::LinkService;
use super::limits::{LINK_POLL, PURGED_EVERY};
use crate::documents::limits::SCAN_STEP;
use crate::documents::write_path::Loader;
use crate::evaluate::{Context, WorkingDocument, purge_shared};
use crate::messages::link::LinkRequest;
use crate::node::Shard;
use crate::node::maintenance::{Duty, Job, Round, Step};
use crate::node::refused::Refused;
use crate::shard::catalog::Collection;
use crate::shard::keys::head::{self, Head};
use crate::shard::keys::lineage;
use crate::shard::record::DocumentEffect;
use crate::shard::transaction::earlier;
use crate::shard::{DocumentId, read};

type Renewal = fn(&Context, &Collection, WorkingDocument) -> Result<Option<DocumentEffect>, Problem>;

impl LinkService {
    /// Tells the evaluations of this node whether a new epoch would make few changes late.
    pub(super) fn note_current_links(&self) {
        let is_current = self.catalog().links.others().all(|(id, _, link)| {
            link.catch_up.is_none()
                && self.is_in_contact(id)
                && self.reports.latest(id).shards.values().all(|it| it.read.is_some())
        });
        self.documents.has_current_links.store(is_current, Ordering::Relaxed);
    }

    /// Ends an epoch that cannot be merged with that of another cluster, if this one is the home. The document stays held until then.
    pub(super) async fn end_fork(&self, at: Address, epoch: Epoch) {
        let catalog = self.catalog();
        if catalog.collection(&at.collection).is_some_and(|known| known.is_home(self.own_id()))
            && let Err(problem) = self
                .log_at_leader(self.node.shard_of(&at.collection, &at.key), LinkRequest::Renew(at.clone(), epoch))
                .await
        {
            tracing::warn!(document = %at, %problem, "a held document has not begun a new epoch");
        }
    }

    /// Renews or purges a document, if this cluster is its home and its head is still `due`.
    pub(super) async fn renew_here(
        &self,
        shard: &Shard,
        at: &Address,
        renewal: Renewal,
        due: impl Fn(&Head) -> bool + Send + Sync + 'static,
    ) -> Result<(), Refused> {
        let id = (self.documents.collection_here(shard, &at.collection).await?, at.key.clone());
        let renew = move |loader: &mut Loader, id: &DocumentId, collection: &Collection| {
            let (working, context) = (loader.load(id)?, &loader.context);
            let is_due = collection.is_home(context.cluster) && working.head().is_some_and(&due);
            if is_due { renewal(context, collection, working) } else { Ok(None) }
        };
        self.documents.rewrite(shard, &[id], Arc::new(renew)).await.map(drop)
    }

    /// Purges the documents that were deleted before the `window`, while this node leads the shard. Runs until the node stops.
    pub async fn purge_deleted(self, shard: Arc<Shard>, window: Duration) {
        let pause = window.clamp(LINK_POLL, PURGED_EVERY);
        let node = self.node.clone();
        let new_job = move |shard| Purge { service: self.clone(), shard, window, round: Round::default() };
        node.maintain_shard(Duty::PurgeDeleted, &shard, pause, new_job).await;
    }
}

struct Purge {
    service: LinkService,
    shard: Arc<Shard>,
    window: Duration,
    round: Round<PurgeCursor>,
}

struct PurgeCursor {
    collection: CollectionName,
    engine: EngineKind,
    heads: KeyRange,
}

impl Job for Purge {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let catalog = self.shard.state.catalog();
            let all = || {
                let shared =
                    catalog.collections().filter(|(_, known)| known.shared().is_some() && catalog.may_renew(known));
                // A counter needs its old sums to subtract them from late increments.
                let purged = shared.filter(|(_, known)| !matches!(known.policy, Policy::Strict | Policy::Counter));
                purged.map(|(name, known)| PurgeCursor {
                    collection: name.clone(),
                    engine: catalog.engine(&known.policy),
                    heads: head::range(known.id, ""),
                })
            };
            let Some(cursor) = self.round.next(all) else { return Ok(Step::Done) };
            let next = self.purge(cursor).await;
            self.round.advance(next)
        })
    }
}

impl Purge {
    async fn purge(
        &mut self,
        PurgeCursor { collection, engine, heads }: PurgeCursor,
    ) -> Result<Option<PurgeCursor>, Refused> {
        let before = earlier(self.service.node.retention_now()?, self.window);
        let rows = self.shard.state.store();
        let (keys, rest) = self.service.read_aside(move || unpurged(&rows, engine, heads, before)).await?;
        for key in keys {
            let at = Address { collection: collection.clone(), key };
            let is_due = move |head: &Head| is_old_tombstone(head, before);
            if let Err(failure) = self.service.renew_here(&self.shard, &at, purge_shared, is_due).await {
                self.round.fail(failure);
            }
        }
        Ok(rest.map(|heads| PurgeCursor { collection, engine, heads }))
    }
}

fn is_old_tombstone(head: &Head, before: Scn) -> bool {
    !head.live && !head.is_erased() && head.conflicts == 0 && head.version.scn < before
}

/// The documents to purge among the first heads of a range, and the rest of the range.
fn unpurged(
    rows: &dyn OrderedStore,
    engine: EngineKind,
    range: KeyRange,
    before: Scn,
) -> Result<(Vec<DocumentKey>, Option<KeyRange>), read::Error> {
    let (heads, mut keys) = (read::heads(rows, &range, SCAN_STEP)?, Vec::new());
    let rest = heads.get(SCAN_STEP - 1).map(|(id, key, _)| range.behind(head::key(*id, key), Direction::Forward));
    for (id, key, head) in heads.into_iter().filter(|(.., head)| is_old_tombstone(head, before)) {
        let is_purged = if engine == EngineKind::State {
            read::newest_state(rows, id, &key, &head)?.is_none_or(|newest| state::is_purged(&newest.state))
        } else {
            let seen = read::version(rows, id, &key, head.version)?.version.seen;
            seen.as_ref() == Some(lineage::read(rows, id, &key, head.epoch)?.start())
        };
        if !is_purged {
            keys.push(key);
        }
    }
    Ok((keys, rest))
}
