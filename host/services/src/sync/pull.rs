//! Answers a pull: checks its cursors, waits for news and for a cut, and reads the batches (`feed.rs`, `moment.rs`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use serde::Serialize;
use skerry_api::memory::Reserved;
use skerry_channel::envelope::{AnswerAdditions, AnswerEnvelope, RequestAdditions, Wholeness};
use skerry_channel::limits::{PULL_BYTES_MIN, PULL_WAIT_MS_MAX};
use skerry_channel::message::{self, Answer, Pull, Pulled};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::selection::{Scope, Selection};
use skerry_channel::subscription::Subscription;
use skerry_model::limits::DOCUMENT_BYTES_MAX;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{Scn, cbor};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::future::FutureExt as _;

use super::SyncService;
use super::admission::Seat;
use super::control::control;
use super::fan_out::{Content, HeldContent, Reply};
use super::feed::Feed;
use super::limits::{CUT_WAIT_MAX, LEAVING_PULL_WAIT_MS, SHORT_POLL_MS};
use super::moment::CutReader;
use super::narrowed::NarrowedRows;
use super::read_ahead::ReadAhead;
use super::selected::BatchError;
use super::watchers::Skipped;
use crate::consensus::state_machine::Progress;
use crate::env::executor::compute;
use crate::evaluate::storage_problem;
use crate::node::Shard;
use crate::node::limits::CUT_PAUSE;
use crate::shard::DocumentId;
use crate::shard::catalog::Catalog;
use crate::shard::keys::fold::Fold;
use crate::shard::mistake::SharedMistake;
use crate::shard::read;

/// The answer to a pull.
struct Delivery {
    /// Without the documents, which are in `content`.
    pulled: Pulled,
    /// What the edge shows afterwards. `None` if that stays as it is.
    shows: Option<Wholeness>,
    delay: Option<String>,
    content: Option<HeldContent>,
}

impl From<Pulled> for Delivery {
    fn from(pulled: Pulled) -> Self {
        Self { pulled, shows: None, delay: None, content: None }
    }
}

/// Which versions a pull reads.
#[derive(Clone, Copy, Serialize)]
enum Versions {
    Newest,
    /// See [`CutReader::read`].
    OfCut {
        shown: Wholeness,
        may_mend: bool,
    },
}

/// Whether the answer to a pull may have the catalog.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CatalogDelivery {
    IfNewer,
    /// The sender may read no collection.
    Withheld,
}

impl SyncService {
    /// An edge that says what it has shown so far gets its documents as of a cut, and the other additions.
    pub(super) async fn pull(
        &self,
        pull: &mut Pull,
        with: &RequestAdditions,
        catalog: CatalogDelivery,
        seat: &Seat<'_>,
    ) -> Result<Reply, Problem> {
        let lacks_room = seat.is_spare && pull.wait_ms > 0;
        // Only an error makes an older edge pause, but that also ends its pushes.
        let is_held = with.shows.is_none() && pull.report.as_ref().is_some_and(|report| report.unsent > 0);
        if lacks_room {
            pull.wait_ms = if is_held { pull.wait_ms.min(SHORT_POLL_MS) } else { 0 };
        }
        let Delivery { pulled, shows, delay, content } = self.deliver(pull, with, catalog).await?;
        let is_current =
            pulled.too_old.is_empty() && pulled.catalog.is_none() && !pulled.batches.iter().any(|batch| batch.more);
        let is_sent_away = lacks_room && is_current && !is_held;
        let Some(shown) = with.shows else {
            let has_nothing = content.as_ref().is_none_or(|(content, _)| content.is_empty());
            if is_sent_away && has_nothing {
                return Err(self.admission.full());
            }
            return Ok(Reply { outline: Answer::Pulled(pulled).into(), content });
        };
        let closed = control(self.node.catalog_shard(), &pull.replica)?.closed;
        let with = AnswerAdditions {
            shows: shows.or(Some(shown)),
            delay,
            moved: closed.into_iter().map(|chains| (chains.owner, chains.up_to)).collect(),
            crowded: seat.is_crowded,
            return_ms: is_sent_away.then(|| self.admission.next_return_ms()),
            ..AnswerAdditions::default()
        };
        Ok(Reply { outline: AnswerEnvelope { message: Answer::Pulled(pulled), with }, content })
    }

    async fn deliver(
        &self,
        pull: &mut Pull,
        with: &RequestAdditions,
        catalog: CatalogDelivery,
    ) -> Result<Delivery, Problem> {
        let timeline = self.node.timeline();
        if pull.cursors.len() != self.node.shards().len() {
            let (found, expected) = (pull.cursors.len(), self.node.shards().len());
            let detail = format!("the pull has {found} cursors, the cluster has {expected} shards");
            return Err(Problem::new(ProblemKind::Malformed, detail));
        }
        if pull.cursors.iter().any(|cursor| cursor.timeline != timeline) {
            return Ok(Pulled::nothing(timeline).into());
        }
        let digest = with.selection.as_deref().map_or_else(|| pull.subscription.digest(), Selection::digest);
        let in_order = |(at, cursor): (usize, &Cursor)| usize::from(cursor.shard.get()) == at;
        if pull.cursors.iter().any(|cursor| cursor.subscription != digest)
            || !pull.cursors.iter().enumerate().all(in_order)
        {
            let detail = "the pull must have one cursor of its subscription for each shard, in their order";
            return Err(Problem::new(ProblemKind::Malformed, detail));
        }
        if let Some(manifest) = pull.manifests.iter().find(|manifest| !manifest.fits(&pull.cursors)) {
            let detail = format!("the manifest of shard {} must be in order and after the cursor", manifest.shard);
            return Err(Problem::new(ProblemKind::Malformed, detail));
        }
        if self.went_back(&pull.cursors).await? {
            return Ok(Pulled { went_back: true, ..Pulled::nothing(timeline) }.into());
        }
        self.catch_up_for(pull, with.shows).await?;
        if let (Some(_), Some(most)) = (&with.selection, with.compare_beyond)
            && self.admission.read(Instant::now(), || self.has_backlog_beyond(&pull.cursors, most)).await??
        {
            return Ok(Pulled { too_old: pull.cursors.clone(), ..Pulled::nothing(timeline) }.into());
        }
        let cursors = pull.cursors.clone();
        let mut delivery = self.poll(pull, with, catalog).await?;
        // Checked after the poll, because its batches may lead past the command. The command itself ends a poll.
        self.admit(&pull.replica)?;
        let too_old = self.before_recopy(&pull.replica, &cursors)?;
        if !too_old.is_empty() {
            return Ok(Pulled { too_old, ..Pulled::nothing(timeline) }.into());
        }
        begin_at(&mut delivery.pulled, cursors, std::mem::take(&mut pull.cursors));
        Ok(delivery)
    }

    /// Reads news, and waits for some if there are none. Moves the cursors of the pull past entries of the feed that are not
    /// in its subscription.
    async fn poll(
        &self,
        pull: &mut Pull,
        with: &RequestAdditions,
        catalog: CatalogDelivery,
    ) -> Result<Delivery, Problem> {
        // A node that leaves the cluster gets no more changes at some point, and notices that only at the next pull.
        let is_leaving = self.node.catalog_shard().state.catalog().members.is_leaving(self.node.id());
        let wait_ms_max = if is_leaving { LEAVING_PULL_WAIT_MS } else { PULL_WAIT_MS_MAX };
        let deadline = Instant::now() + Duration::from_millis(u64::from(pull.wait_ms.min(wait_ms_max)));
        let watched: Option<Vec<Scope>> = match (&with.selection, &pull.subscription) {
            _ if !follows_feeds(pull) || pull.wait_ms == 0 => None,
            (Some(selection), _) => selection.scopes().map(<[_]>::to_vec),
            (None, Subscription::Only(entries)) => Some(entries.iter().cloned().map(Scope::from).collect()),
            (None, Subscription::All) => None,
        };
        let mut has_moved = false;
        loop {
            // Watches the shards before it reads them, so that a change applied meanwhile ends the wait below.
            let mut progress: Vec<_> = self.node.shards().iter().map(|shard| shard.state.watch()).collect();
            progress.iter_mut().for_each(|progress| drop(progress.borrow_and_update()));
            let watcher = watched.as_ref().filter(|_| !has_moved).map(|scopes| self.watchers.watch(&self.node, scopes));
            let mut delivery = Box::pin(self.news(pull, with)).await?;
            let newest = self.newest_local_catalog();
            let is_due = catalog == CatalogDelivery::IfNewer && newest.version > pull.catalog;
            delivery.pulled.catalog = is_due.then(|| newest.for_edges());
            let Delivery { pulled: Pulled { batches, too_old, catalog, .. }, shows, delay, content } = &delivery;
            let has_documents = content.as_ref().is_some_and(|(content, _)| !content.is_empty());
            let is_news = |batch: &message::Batch| watcher.is_none() || batch.more || has_documents;
            let is_mended = (with.shows, *shows) == (Some(Wholeness::Pieces), Some(Wholeness::Whole));
            let has_news = batches.iter().any(is_news) || catalog.is_some() || !too_old.is_empty();
            if delay.is_some() && !has_news {
                // A node that is cut off or removed would stay delayed for ever. The edge must ask another one.
                self.unless_ending(self.node.be_in_touch()).await??;
            }
            if has_moved || has_news || is_mended || delay.is_some() {
                return Ok(delivery);
            }
            let batches = std::mem::take(&mut delivery.pulled.batches);
            drop(delivery);
            if batches.is_empty() && !self.unless_ending(self.changes_before(deadline, &mut progress)).await?? {
                return Ok(Pulled::nothing(self.node.timeline()).into());
            }
            if let Some(watcher) = watcher {
                let skipped = self.unless_ending(watcher.hold(deadline)).await?;
                has_moved = skip_ahead(&mut pull.cursors, batches, skipped);
            }
            self.admission.wake().await;
        }
    }

    /// Reads what this node has applied after the cursors.
    async fn news(&self, pull: &Pull, with: &RequestAdditions) -> Result<Delivery, Problem> {
        let shown = with.shows.filter(|_| follows_feeds(pull));
        if shown != Some(Wholeness::Pieces) && self.has_all(pull).await? {
            return Ok(Pulled::nothing(self.node.timeline()).into());
        }
        let Some(shown) = shown else { return self.delivery(pull, with, Versions::Newest).await };
        // Before the wait, so that the cut includes the last piece of a link that this catalog calls whole.
        let may_mend =
            shown == Wholeness::Pieces && !has_linked_pieces(&self.newest_local_catalog(), &pull.subscription);
        let delay = self.unless_ending(self.reach_cut()).await?;
        let versions = Versions::OfCut { shown, may_mend: may_mend && delay.is_none() };
        Ok(Delivery { delay, ..self.delivery(pull, with, versions).await? })
    }

    /// Waits for a cut with all that this node has applied. If that takes too long, returns the reason.
    async fn reach_cut(&self) -> Option<String> {
        let shards = self.node.shards();
        let wanted = shards.iter().map(|shard| shard.state.progress().content).fold(Scn::ZERO, Scn::max);
        let reach = || async {
            let _turn = self.cutting.acquire().await;
            while self.node.last_cut() < wanted && self.node.await_cut(wanted).await.is_err() {
                sleep(CUT_PAUSE).await;
            }
        };
        if self.node.last_cut() < wanted {
            drop(timeout(CUT_WAIT_MAX, Box::pin(reach())).await);
        }
        let behind = shards.iter().find(|shard| shard.state.progress().resolved < wanted)?;
        let progress = behind.state.progress();
        let cause = if progress.resolved < progress.scn { "has an undecided transaction" } else { "has no leader" };
        Some(format!("new data is delayed, because shard {} of the core {cause}", behind.id))
    }

    /// Waits until one of the shards has applied something. Returns `false` if none has at the deadline.
    async fn changes_before(
        &self,
        deadline: Instant,
        progress: &mut [watch::Receiver<Progress>],
    ) -> Result<bool, Problem> {
        // Only a node in contact with the cluster may answer that there are no changes. Any other node fails here, and the
        // edge asks another one. If this node catches up here, the new changes end the wait below.
        self.node.be_in_touch().await?;
        // Uses no timer after the deadline, since even an expired one takes a millisecond.
        if Instant::now() >= deadline {
            return Ok(progress.iter().any(|progress| progress.has_changed().unwrap_or(false)));
        }
        let changed = progress.iter_mut().map(|progress| progress.changed().boxed());
        Ok(timeout_at(deadline, futures::future::select_all(changed)).await.is_ok())
    }

    /// An edge that waits must not delay the end of the node. It asks again, and finds another node.
    fn unless_ending<T>(&self, wait: impl Future<Output = T>) -> impl Future<Output = Result<T, Problem>> {
        // No async function, whose future would hold `wait` twice.
        let stopping = || Problem::unavailable(Outcome::NotProposed, "this node is stopping: ask another one");
        wait.with_cancellation_token(self.node.ending()).map(move |done| done.ok_or_else(stopping))
    }

    /// Whether an edge has received changes that neither this node nor the shard's leader has.
    async fn went_back(&self, cursors: &[Cursor]) -> Result<bool, Problem> {
        for (shard, cursor) in self.node.shards().iter().zip(cursors) {
            let (Position::Feed { after } | Position::Copy { feed_after: after, .. }) = &cursor.position else {
                continue;
            };
            let is_behind = || shard.state.progress().index < after.ordinal.index;
            if is_behind() {
                // The edge may have asked another node before, which was ahead of this one.
                Box::pin(self.node.read_index(shard)).await?;
                if is_behind() {
                    tracing::error!(
                        shard = %shard.id,
                        "an edge has seen changes that this core does not have. If the core runs on an older copy of \
                         its folder, stop it and run `skerry recover --data DIR`, which says how to go on"
                    );
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Catches up with the leader of a shard in three cases:
    ///
    /// - The edge begins a copy. The edge drops the documents that the copy lacks, and a new node has no documents yet.
    /// - The pull does not wait. Such a pull can end `skerry-edge sync`, which must not miss a write.
    /// - The edge shows pieces. Another node may have sent them, which was ahead of this one.
    async fn catch_up_for(&self, pull: &Pull, shown: Option<Wholeness>) -> Result<(), Problem> {
        let needs_all = |cursor: &Cursor| match cursor.position {
            Position::Start => true,
            Position::Copy { .. } => false,
            Position::Feed { .. } => pull.wait_ms == 0 || shown == Some(Wholeness::Pieces),
        };
        let mut catching_up = Vec::new();
        for (shard, cursor) in self.node.shards().iter().zip(&pull.cursors) {
            catching_up.extend(needs_all(cursor).then(|| Box::pin(self.node.read_index(shard))));
        }
        futures::future::try_join_all(catching_up).await.map(drop)
    }

    /// The newest catalog that a shard of this node has applied. It is never older than a batch of any shard.
    pub(super) fn newest_local_catalog(&self) -> Arc<Catalog> {
        let catalogs = self.node.shards().iter().map(|shard| shard.state.catalog());
        catalogs.max_by_key(|catalog| catalog.version).expect("a cluster has at least one shard")
    }

    /// A quick check whether the edge already has everything that this node has applied.
    async fn has_all(&self, pull: &Pull) -> Result<bool, Problem> {
        for (shard, cursor) in self.node.shards().iter().zip(&pull.cursors) {
            let Some(after) = cursor.in_feed() else { return Ok(false) };
            let progress = shard.state.progress();
            let known = {
                let mut ends = self.feed_ends.lock();
                let known = ends.entry(shard.id).or_default();
                if known.0 != progress.index {
                    *known = (progress.index, Arc::default());
                }
                Arc::clone(&known.1)
            };
            let (rows, catalog, has_waited) = (shard.state.store(), shard.state.catalog(), !known.initialized());
            let end = known.get_or_try_init(|| rows.read(move |rows| Feed::new(rows, &catalog, progress).end())).await;
            if has_waited {
                self.admission.wake().await;
            }
            if after < *end.map_err(|error| storage_problem(&error))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn delivery(&self, pull: &Pull, with: &RequestAdditions, versions: Versions) -> Result<Delivery, Problem> {
        // Without `..`, so that a new field cannot be forgotten. The cursors have the digest of the subscription.
        let Pull {
            replica,
            cursors,
            manifests,
            takes_saved,
            takes_patches,
            takes_echoes,
            takes_compact,
            subscription: _,
            catalog: _,
            wait_ms: _,
            bytes: _,
            report: _,
        } = pull;
        let takes =
            (takes_saved, takes_patches, takes_echoes, takes_compact, with.shows.is_some(), with.selection.is_some());
        let question = manifests.is_empty().then(|| cbor::encode(&(cursors, pull.bytes_target(), takes, versions)));
        let (content, reserved) =
            self.read_shared((question, replica), || self.read_reserved(pull, with, versions)).await?;
        Ok(Delivery {
            pulled: content.outline.clone(),
            shows: Some(content.shows),
            delay: None,
            content: Some((content, reserved)),
        })
    }

    /// Reserves memory for the answer, then reads it outside of the tokio workers.
    async fn read_reserved(
        &self,
        pull: &Pull,
        with: &RequestAdditions,
        versions: Versions,
    ) -> Result<(Content, Reserved), Problem> {
        let mut bytes = pull.bytes_target() + DOCUMENT_BYTES_MAX;
        loop {
            let reserved = self.answers.reserve(bytes).await?;
            let (service, pull, with) = (self.clone(), pull.clone(), with.clone());
            let read = compute(self.node.readers(), move || service.read(&pull, &with, versions)).await;
            let failed =
                || Problem::new(ProblemKind::Internal, "the change feed could not be read: see this node's log");
            let (content, folds) = read.ok_or_else(failed)?.map_err(|BatchError(problem)| problem)?;
            for (shard, place, fold) in folds {
                self.documents.save_fold(&shard, &place, Some(fold)).await;
            }
            if content.bytes <= bytes {
                return Ok((content, reserved));
            }
            // A single document with a long history can exceed the target size, so reserve as much as was found.
            bytes = content.bytes;
        }
    }

    /// Also returns folds to store.
    fn read(&self, pull: &Pull, with: &RequestAdditions, versions: Versions) -> Result<(Content, Folds), BatchError> {
        let shards = self.node.shards();
        // The progress before the catalogs and the rows. Newer rows are left for the next batch.
        let progress: Vec<_> = shards.iter().map(|shard| shard.state.progress()).collect();
        let stores: Vec<_> = shards.iter().map(|shard| (shard.state.catalog(), shard.state.store())).collect();
        let (cut, mut narrowed) =
            (progress.iter().map(|progress| progress.resolved).min().unwrap_or(Scn::ZERO), Vec::new());
        for (((catalog, rows), progress), cursor) in stores.iter().zip(&progress).zip(&pull.cursors) {
            narrowed.push((
                catalog,
                NarrowedRows::new(&Feed::new(rows, catalog, *progress), &pull.subscription, cursor.in_feed(), cut)?,
            ));
        }
        let rows: Vec<_> = narrowed.iter().map(|(catalog, rows)| (catalog, ReadAhead::new(rows))).collect();
        let mut feeds = Vec::new();
        for ((catalog, rows), progress) in rows.iter().zip(progress) {
            let feed = Feed::new(rows, catalog, progress).for_pull(pull).selecting(with.selection.as_deref());
            feeds.push(feed.telling_waiting(with.shows.is_some()));
        }
        let (mut batches, shows) = match (versions, CutReader::new(&feeds, pull)) {
            (Versions::OfCut { shown, may_mend }, Some(reader)) => reader.read(shown, may_mend)?,
            _ => (self.newest_batches(&mut feeds, pull)?, Wholeness::Pieces),
        };
        // Checked after the read: entries may have been deleted from the feed meanwhile, and a batch would lack them.
        let mut too_old = Vec::new();
        for (feed, cursor) in feeds.iter().zip(&pull.cursors) {
            too_old.extend((!feed.reaches(cursor)?).then(|| cursor.clone()));
        }
        batches.retain(|batch| !too_old.contains(&batch.from));
        let shows = if too_old.is_empty() { shows } else { Wholeness::Pieces };
        let writers = feeds.iter().flat_map(|feed| feed.writers.take()).collect();
        let mut folds = Folds::new();
        for (shard, feed) in shards.iter().zip(feeds) {
            folds.extend(feed.into_folds().into_iter().map(|(place, fold)| (Arc::clone(shard), place, fold)));
        }
        let pulled = Pulled { batches, too_old, ..Pulled::nothing(self.node.timeline()) };
        Ok((Content::new(pulled, shows, writers), folds))
    }

    /// Reads each shard by itself, until the answer is full.
    fn newest_batches(&self, feeds: &mut [Feed<'_>], pull: &Pull) -> Result<Vec<message::Batch>, BatchError> {
        let (mut batches, mut bytes) = (Vec::new(), 0);
        // Begins with another shard each time, so that a shard with many changes cannot starve the others.
        let first = self.pulls.fetch_add(1, Ordering::Relaxed) % feeds.len();
        for at in (first..feeds.len()).chain(0..first) {
            let (feed, cursor) = (&mut feeds[at], &pull.cursors[at]);
            feed.bytes_target = pull.bytes_target().saturating_sub(bytes).max(PULL_BYTES_MIN);
            let manifest = pull.manifests.iter().find(|manifest| manifest.shard == cursor.shard);
            let (feed, shard) = (&*feed, &*self.node.shards()[at]);
            let add = |after: Option<&DocumentId>, heads| feed.add_selected((shard, cursor.timeline), after, heads);
            let mut batch = feed.batch_with(cursor, &pull.subscription, manifest, add)?;
            if SharedMistake::SameVersionStays.is_made()
                && let Some((batch, manifest)) = batch.as_mut().zip(manifest)
            {
                let version =
                    |(id, key): &DocumentId| Some((*id, key.clone(), read::head(feed.rows, *id, key).ok()??.version));
                batch
                    .gone
                    .iter_mut()
                    .for_each(|gone| gone.retain(|id| version(id).is_none_or(|it| !manifest.held.contains(&it))));
            }
            bytes += message::content_bytes(&batch);
            batches.extend(batch);
            if bytes >= pull.bytes_target() {
                break;
            }
        }
        Ok(batches)
    }
}

fn follows_feeds(pull: &Pull) -> bool {
    pull.cursors.iter().all(|cursor| cursor.in_feed().is_some())
}

/// Whether a subscription includes a collection that may have only a part of a linked cluster's transaction.
fn has_linked_pieces(catalog: &Catalog, subscription: &Subscription) -> bool {
    let mut torn = catalog.collections().filter(|(_, collection)| catalog.links.check_whole(collection).is_err());
    torn.any(|(name, _)| match subscription {
        Subscription::All => true,
        Subscription::Only(entries) => entries.iter().any(|entry| entry.collection == *name),
    })
}

/// Moves cursors past entries of the feed that are outside the subscription: those in `empty` batches, and those that a watcher
/// has skipped. Returns whether a cursor has moved.
fn skip_ahead(cursors: &mut [Cursor], empty: Vec<message::Batch>, skipped: Skipped) -> bool {
    let mut has_moved = !empty.is_empty();
    for batch in empty {
        let at = usize::from(batch.to.shard.get());
        cursors[at] = batch.to;
    }
    for (cursor, skipped) in cursors.iter_mut().zip(skipped) {
        if let (Position::Feed { after }, Some(skipped)) = (&mut cursor.position, skipped)
            && *after < skipped
        {
            (*after, has_moved) = (skipped, true);
        }
    }
    has_moved
}

/// Makes an answer that was read from the cursors `moved` begin at the cursors `sent`. The entries between them are outside the
/// subscription.
fn begin_at(pulled: &mut Pulled, sent: Vec<Cursor>, moved: Vec<Cursor>) {
    for (from, to) in sent.into_iter().zip(moved).filter(|(from, to)| from != to) {
        if let Some(too_old) = pulled.too_old.iter_mut().find(|too_old| **too_old == to) {
            *too_old = from;
        } else if let Some(batch) = pulled.batches.iter_mut().find(|batch| batch.from == to) {
            batch.from = from;
        } else {
            pulled.batches.push(message::Batch {
                from,
                to,
                documents: Vec::new(),
                gone: None,
                more: false,
                counted: None,
                is_compact: false,
            });
        }
    }
}

type Folds = Vec<(Arc<Shard>, DocumentId, Fold)>;
