//! Follow-up work after a plugin or the format has changed. The leader of each shard updates the views that are out of date,
//! at a limited rate. A version that fails on too many documents is rolled back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver as _;
use skerry_model::policy::{Policy, World};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{CollectionId, PluginDigest, PluginName, Scn, Term};
use skerry_store::{Direction, KeyRange};

use super::{PluginService, replays_since};
use crate::documents::latches::Latching;
use crate::documents::limits::SCAN_STEP;
use crate::documents::write_path::{Footprint, Loader};
use crate::env::executor::compute_apart;
use crate::evaluate::{Resolvers, WorkingDocument, review, storage_problem};
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::node::shard::Shard;
use crate::plugins::limits::{HEALTH_PAUSE, REVIEW_PAUSE, REVIEW_RETRY_PAUSE, REVIEW_STEP};
use crate::shard::DocumentId;
use crate::shard::catalog::{Catalog, CatalogStep, Collection};
use crate::shard::format::Format;
use crate::shard::keys::head::{self, Head};
use crate::shard::read;

/// The settings with which the views of a collection were reviewed. If they change, the review starts again.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Judge {
    policy: String,
    settle: bool,
    replays_since: Option<Scn>,
    /// From format 16 on, a version says whether its conflicts wait.
    format: Format,
    /// The term in which this node leads. After another leader, this node must review all views again.
    term: Term,
}

impl PluginService {
    /// Updates the views of a shard after a plugin or policy has changed, while this node leads the shard. Runs until
    /// the node stops.
    pub async fn review_views(self, shard: Arc<Shard>) {
        let mut leads = shard.raft.server_metrics();
        let mut progress = shard.state.watch();
        let mut done: BTreeMap<CollectionId, Judge> = BTreeMap::new();
        let mut replays = None;
        loop {
            leads.borrow_and_update();
            let reached = progress.borrow_and_update().catalog;
            let mut again = false;
            if shard.raft.is_leader() {
                let catalog = shard.state.catalog();
                replays = replays.or_else(|| replays_since(&shard));
                done.retain(|id, _| catalog.collection_by_id(*id).is_some());
                for (name, collection) in catalog.collections().filter(|(_, collection)| is_judged(collection)) {
                    let settle = collection.settles_at(self.node.peers().founding().cluster);
                    let policy = catalog.describe(&collection.policy);
                    let judge =
                        Judge { policy, settle, replays_since: replays, format: catalog.format, term: shard.term() };
                    if done.get(&collection.id) == Some(&judge) {
                        continue;
                    }
                    // An unfinished review leaves some views old and some new, so neither setting counts as done.
                    done.remove(&collection.id);
                    match self.review_collection(&shard, &catalog, collection, replays).await {
                        Ok(()) => drop(done.insert(collection.id, judge)),
                        Err(reason) => {
                            tracing::debug!(shard = %shard.id, collection = %name, reason, "views are not updated yet");
                            again = true;
                        }
                    }
                }
            }
            let changed = tokio::select! {
                biased;
                () = tokio::time::sleep(REVIEW_RETRY_PAUSE), if again => true,
                changed = leads.changed() => changed.is_ok(),
                changed = progress.wait_for(|progress| progress.catalog > reached) => changed.is_ok(),
            };
            if !changed {
                return;
            }
        }
    }

    async fn review_collection(
        &self,
        shard: &Arc<Shard>,
        catalog: &Arc<Catalog>,
        collection: &Collection,
        replays_since: Option<Scn>,
    ) -> Result<(), String> {
        // The versions in older intents may have been computed with the settings from before.
        shard.await_resolved(shard.state.progress().scn).await.map_err(|problem| problem.detail)?;
        let mut range = head::range(collection.id, "");
        let mut reviewed = 0;
        loop {
            // Reading may wait for the disk, and must not block the tokio workers, which also send heartbeats.
            let job = {
                let selection = Selection {
                    shard: Arc::clone(shard),
                    catalog: Arc::clone(catalog),
                    collection: collection.clone(),
                    resolvers: self.documents.context(shard).resolvers,
                    replays_since,
                    merges_documents: BTreeMap::new(),
                    revoked: catalog.revoked(collection, self.node.peers().founding().cluster),
                };
                let range = range.clone();
                move || selection.candidates(&range)
            };
            // The search may compile a plugin.
            let found = compute_apart(self.node.executor(), job).await;
            let (places, rest) = found.unwrap_or_else(|| Err("reading the documents failed".to_owned()))?;
            for place in places {
                match self.review_document(shard, &place).await {
                    Ok(()) => {}
                    Err(Refused::NotLeader(_)) => return Err("another node leads the shard".to_owned()),
                    Err(Refused::Problem(problem)) => match problem.kind {
                        ProblemKind::Unavailable
                        | ProblemKind::Overloaded
                        | ProblemKind::Locked
                        | ProblemKind::DiskFull => {
                            return Err(problem.detail);
                        }
                        // A document without a new view must not keep the others from theirs.
                        ProblemKind::Refused => {}
                        _ => {
                            let reason = problem.detail;
                            tracing::warn!(collection = %place.0, key = %place.1, reason, "a document keeps its old view");
                        }
                    },
                }
                reviewed += 1;
                if reviewed % REVIEW_STEP == 0 {
                    tokio::time::sleep(REVIEW_PAUSE).await;
                }
            }
            match rest {
                Some(rest) => range = rest,
                None => return Ok(()),
            }
            tokio::time::sleep(REVIEW_PAUSE).await;
        }
    }

    /// Recomputes the view of a document, and writes a new version if the view differs.
    async fn review_document(&self, shard: &Shard, id: &DocumentId) -> Result<(), Refused> {
        let footprint = Footprint::writing([id.clone()]);
        let write = self.documents.begin_write(shard, &footprint, Latching::Plain).await?;
        let attempt = write.attempt().await?;
        let Some((_, collection)) = attempt.context.catalog.collection_by_id(id.0) else { return Ok(()) };
        let permit = attempt.permit([id], attempt.stored_bytes([id]).await?).await?;
        let (id, collection) = (id.clone(), collection.clone());
        let job = move |loader: &mut Loader| {
            // The review does not hand the document back, so it leaves the one in memory to the writers.
            let (working, _) = WorkingDocument::load(&loader.rows, &loader.context, &collection, &id.1, None)?;
            review(&loader.context, &collection, working)
        };
        let effect = attempt.evaluate(permit, job).await??;
        if let Proposed::Stale = attempt.propose(attempt.record(effect), []).await? {
            let detail = "the catalog changed while a view was computed";
            return Err(Problem::unavailable(Outcome::NotProposed, detail).into());
        }
        Ok(())
    }

    /// Rolls back the active version of a plugin that fails on too many documents at this node. Runs until the node
    /// stops.
    pub async fn watch_plugins(self) {
        let mut active: BTreeMap<PluginName, PluginDigest> = BTreeMap::new();
        let mut stuck = BTreeSet::new();
        loop {
            tokio::time::sleep(HEALTH_PAUSE).await;
            let catalog = self.node.catalog_shard().state.catalog();
            for (name, plugin) in catalog.plugins() {
                let digest = plugin.active;
                if active.insert(name.clone(), digest).is_some_and(|before| before != digest) {
                    self.documents.evaluator().health().forget(digest);
                }
                let Some(reason) = self.documents.evaluator().health().complaint(digest) else { continue };
                // Otherwise bad input could bring a laxer rule back.
                if catalog.judged_by(name).next().is_some() {
                    if stuck.insert(digest) {
                        tracing::error!(plugin = %name, %digest, reason, "only a person rolls a write rule back");
                    }
                    continue;
                }
                if let Err(not_home) = catalog.check_plugin_home(name) {
                    if stuck.insert(digest) {
                        tracing::error!(plugin = %name, %digest, reason, %not_home, "only its home rolls a plugin back");
                    }
                    continue;
                }
                let step = plugin.before().map(|to| {
                    let reason = Some(reason.clone());
                    CatalogStep::RollBackPlugin { name: name.clone(), from: digest, to, reason }
                });
                let Some(step) = step.filter(|step| catalog.check(step) == Ok(true)) else {
                    if stuck.insert(digest) {
                        tracing::error!(plugin = %name, %digest, reason, "no older version to roll back to");
                    }
                    continue;
                };
                tracing::error!(plugin = %name, %digest, reason, "rolling back a plugin");
                if let Err(problem) = self.node.change_catalog(step).await {
                    tracing::warn!(plugin = %name, %digest, reason = problem.detail, "the plugin was not rolled back");
                }
            }
            active.retain(|name, _| catalog.plugin(name).is_some());
            stuck.retain(|digest| active.values().any(|active| active == digest));
        }
    }
}

/// Whether the views of a collection can change without a write. With the policies strict, counter and set they cannot.
fn is_judged(collection: &Collection) -> bool {
    !matches!(collection.policy, Policy::Strict | Policy::Counter | Policy::Set)
}

/// Selects the documents of a collection whose views may be out of date.
struct Selection {
    shard: Arc<Shard>,
    catalog: Arc<Catalog>,
    collection: Collection,
    resolvers: Arc<dyn Resolvers>,
    /// See [`replays_since`].
    replays_since: Option<Scn>,
    /// The answers of [`Self::may_merge_documents`] so far.
    merges_documents: BTreeMap<PluginDigest, bool>,
    /// The versions whose settlements are decided again.
    revoked: Vec<PluginDigest>,
}

impl Selection {
    /// Reads the first documents of a range. Returns those whose view may have to change, and the rest of the range.
    fn candidates(mut self, range: &KeyRange) -> Result<(Vec<DocumentId>, Option<KeyRange>), String> {
        let heads = read::heads(&self.shard.state.store(), range, SCAN_STEP).map_err(|error| error.to_string())?;
        let last = heads.last().filter(|_| heads.len() == SCAN_STEP).map(|(id, key, _)| head::key(*id, key));
        let rest = last.map(|last| range.clone().behind(last, Direction::Forward));
        let mut places = Vec::new();
        for (id, key, head) in heads {
            let place = (id, key);
            if self.may_read_differently(&place, &head)? {
                places.push(place);
            }
        }
        Ok((places, rest))
    }

    /// Whether the view in a document's newest version may be out of date.
    fn may_read_differently(&mut self, (id, key): &DocumentId, head: &Head) -> Result<bool, String> {
        if !head.live {
            return Ok(false);
        }
        let is_before_replay = self.replays_since.is_some_and(|since| head.version.scn <= since);
        // The decisions about open conflicts may not be written back yet, or may count a write twice.
        if head.conflicts > 0 && (self.collection.settle || is_before_replay) {
            return Ok(true);
        }
        let newest = read::version(&self.shard.state.store(), *id, key, head.version);
        let newest = newest.map_err(|error| storage_problem(&error).detail)?.version;
        let judged_by = newest.plugin;
        let may_be_decided =
            self.catalog.format >= Format::SELECTORS && judged_by.is_some() && newest.conflict_count().waits();
        if may_be_decided || judged_by.is_some_and(|version| self.revoked.contains(&version)) {
            return Ok(true);
        }
        let active = self.catalog.digest(&self.collection.policy);
        Ok(match self.catalog.world(&self.collection.policy) {
            Some(_) if judged_by == active => false,
            // A field resolver is not called for documents without conflicts, so another version cannot change their views.
            // A document resolver also decides about concurrent writes to different fields.
            Some(World::Resolver) => {
                head.conflicts > 0
                    || judged_by.is_none()
                    || active.into_iter().chain(judged_by).any(|digest| self.may_merge_documents(digest))
            }
            Some(World::MergePolicy) => true,
            None => judged_by.is_some() || head.conflicts > 0,
        })
    }

    /// Whether a plugin version is a document resolver. Also `true` if it is no longer stored, or cannot run here.
    fn may_merge_documents(&mut self, digest: PluginDigest) -> bool {
        let ask = || self.resolvers.resolver(digest).ok().is_none_or(|resolver| resolver.documents().is_some());
        *self.merges_documents.entry(digest).or_insert_with(ask)
    }
}
