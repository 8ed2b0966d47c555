//! Answers the messages of edges: hello, push and pull.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use skerry_api::access::{Principal, Proof};
use skerry_api::memory::Reserved;
use skerry_channel::limits::{CHANGE_BYTES_MAX, PULL_BYTES_MIN, PULL_WAIT_MS_MAX, PUSH_CHANGES_MAX};
use skerry_channel::message::{
    self, Answer, ChainProgress, Hello, LinkedRestore, Lookup, NAME_TAKEN, OLDEST_PROTOCOL, Pull, Pulled, Push,
    Refusal, Restored, Welcome, newest_protocol,
};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::push::receiver::Watermark;
use skerry_channel::push::sender::Confirmed;
use skerry_channel::rights::Rights;
use skerry_channel::subscription::Subscription;
use skerry_model::limits::DOCUMENT_BYTES_MAX;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{CollectionId, DocumentKey, Origin};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::SyncService;
use super::feed::Feed;
use super::read_ahead::ReadAhead;
use super::watchers::Skipped;
use crate::consensus::network::message::{Lane, Request, Response};
use crate::consensus::state_machine::Progress;
use crate::env::executor::compute;
use crate::evaluate::storage_problem;
use crate::node::Shard;
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::shard::catalog::Catalog;
use crate::shard::keys::edge;
use crate::shard::keys::fold::Fold;
use crate::shard::mistake::Mistake;
use crate::shard::read;

/// The largest size of all changes in a push. Edges send far smaller batches.
const PUSH_BYTES_MAX: usize = 2 * CHANGE_BYTES_MAX;

impl SyncService {
    /// The shard with which the next pull begins: another one each time.
    fn next_turn(&self) -> usize {
        self.pulls.fetch_add(1, Ordering::Relaxed) % self.node.shards().len()
    }

    /// Answers one message of an edge, within the rights of its sender. Also returns the memory reservation of a large
    /// answer.
    ///
    /// # Errors
    /// A [`Problem`]. After an error of a push it can be unknown whether the changes were taken.
    pub async fn sync(
        &self,
        request: message::Request,
        sender: &Principal,
    ) -> Result<(Answer, Option<Reserved>), Problem> {
        let replica = match &request {
            message::Request::Hello(Hello { replica, .. })
            | message::Request::Push(Push { replica, .. })
            | message::Request::Pull(Pull { replica, .. })
            | message::Request::Lookup(Lookup { replica, .. }) => replica,
            message::Request::JointPush(joint) => joint.check().map(|()| &joint.parts[0].replica)?,
        };
        self.check_name(replica, sender)?;
        if let Some(user) = sender.user() {
            self.check_user(&request, replica, user)?;
        }
        if *replica == Origin::core() {
            let detail = format!("the name {replica} is reserved for the core: give the edge another name");
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        match request {
            message::Request::Lookup(lookup) => {
                Ok((Answer::Contained(self.look_up(lookup, &sender.rights).await?), None))
            }
            message::Request::Hello(hello) => Ok((self.welcome_edge(&hello, sender).await?, None)),
            message::Request::Push(push) => Ok((self.push(push, sender).await?, None)),
            message::Request::JointPush(joint) => {
                joint.parts.iter().try_for_each(|part| self.check_push(part, sender).map(drop))?;
                Ok((Answer::JointPushed(self.push_jointly(joint, sender.clone()).await?), None))
            }
            message::Request::Pull(pull) => {
                self.admit(&pull.replica)?;
                if let Some(missing) = sender.rights.missing_for(&pull.subscription) {
                    return Err(sender.lacks(&missing));
                }
                self.contacts.note(&pull, self.node.clock().now_ms());
                self.pull(pull).await.map(|(pulled, reserved)| (Answer::Pulled(pulled), reserved))
            }
        }
    }

    /// Checks that an edge sends requests only under its own name. A copy of its folder may use the name with four digits
    /// behind it.
    fn check_name(&self, replica: &Origin, sender: &Principal) -> Result<(), Problem> {
        let signer = match &sender.proof {
            Proof::Edge(proof) if proof.name == *replica => return Ok(()),
            Proof::Edge(proof) => Some(&proof.name),
            Proof::Token(_) | Proof::User(_) | Proof::Cluster(_) | Proof::Session { token: Some(_), .. } => None,
            Proof::Operator | Proof::Session { token: None, .. } | Proof::Nothing => return Ok(()),
        };
        let is_enrolled = |name: &Origin| {
            let row = self.node.catalog_shard().state.store().get(&edge::key(name)).map_err(read::Error::from);
            row.map(|row| row.is_some()).map_err(|error| storage_problem(&error))
        };
        let may_use = match (signer, replica.copied_from()) {
            (Some(signer), _) => replica.is_copy_of(signer),
            // The copies of an enrolled edge need its key too.
            (None, Some(original)) => !is_enrolled(&original)?,
            (None, None) => true,
        };
        if may_use && !is_enrolled(replica)? {
            return Ok(());
        }
        let detail = format!("{sender} cannot send requests for {replica}: enrol the edge as {replica}");
        Err(Problem::new(ProblemKind::WrongReplica, detail))
    }

    async fn welcome_edge(&self, hello: &Hello, sender: &Principal) -> Result<Answer, Problem> {
        if hello.protocol < OLDEST_PROTOCOL {
            let detail = format!("the core speaks sync protocol {OLDEST_PROTOCOL}, the edge only {}", hello.protocol);
            return Ok(Answer::Refused(Refusal { kind: ProblemKind::Refused.name().to_owned(), detail }));
        }
        let (founding, is_move) = (self.node.peers().founding(), self.await_move(hello, sender).await?);
        let is_name_removed =
            if is_move { self.admit_moving(&hello.replica)? } else { self.admit(&hello.replica).map(|()| false)? };
        let name_taken = self.belongs_to_another(&hello.replica, hello.secret.as_ref())?;
        // An edge that moves needs its name until it has found out which of its changes are here.
        if let Some(detail) = name_taken.clone().filter(|_| !is_move) {
            return Ok(Answer::Refused(Refusal { kind: NAME_TAKEN.to_owned(), detail }));
        }
        let restored = match hello.timeline {
            Some(known) if known != founding.timeline => {
                let confirmed = if name_taken.is_some() { Vec::new() } else { self.taken(&hello.replica).await? };
                // This node may only now have applied the steps of the restore.
                self.check_restored()?;
                let (links, replay) = (&self.node.catalog_shard().state.catalog().links, founding.replay_edges);
                let needs_lookup = links.own.is_some() && (is_move || !Mistake::WatermarksAlone.is_made());
                let has_lineages = self.node.catalog_shard().state.catalog().links_transactions();
                let linked = needs_lookup.then_some(LinkedRestore {
                    replay: replay || is_move,
                    is_move,
                    is_name_removed,
                    has_lineages,
                    cancels_originals: has_lineages && links.away().next().is_some(),
                });
                Some(Restored { replay: replay && linked.is_none(), confirmed, linked })
            }
            Some(_) | None => None,
        };
        Ok(Answer::Welcome(Welcome {
            protocol: hello.protocol.min(newest_protocol()),
            cluster: founding.cluster,
            timeline: founding.timeline,
            shards: founding.shards,
            now_ms: self.node.clock().now_ms(),
            catalog: self.newest_local_catalog().for_edges(),
            restored,
            may: Rights::clone(&sender.rights),
        }))
    }

    /// Returns, for each shard, how many of the edge's changes the cluster has taken. A recent state of this node is
    /// enough, because the edge has not sent anything on this timeline yet.
    async fn taken(&self, replica: &Origin) -> Result<Vec<Option<ChainProgress>>, Problem> {
        self.node.be_in_touch().await?;
        for shard in self.node.shards() {
            // The restore may have cut the logs between the commit of a transaction and its settlement.
            shard.await_chain(replica).await?;
        }
        let taken = |known: Watermark| ChainProgress {
            confirmed: Confirmed { incarnation: known.incarnation, mark: known.mark },
            batch_first: known.batch_first,
            verdicts: known.verdicts,
        };
        let known = self.node.shards().iter().map(|shard| {
            let known = read::watermark(&shard.state.store(), replica).map_err(|error| storage_problem(&error))?;
            Ok(known.map(taken))
        });
        known.collect()
    }

    async fn push(&self, push: Push, sender: &Principal) -> Result<Answer, Problem> {
        let (shard, rights) = (self.check_push(&push, sender)?, &*sender.rights);
        let here = || self.push_here(shard, &push, rights, sender.user());
        let asked = || match sender.user() {
            Some(user) => Request::PushAs(user.clone(), push.clone(), rights.clone()),
            None => Request::Push(push.clone(), rights.clone()),
        };
        let answer = |response| match response {
            Response::Pushed(pushed) => Some(*pushed),
            _ => None,
        };
        self.node.at_leader(shard, (Lane::Bulk, PROPOSAL_TIMEOUT), here, asked, answer).await.map(Answer::Pushed)
    }

    /// Checks a batch and its sender. Returns its shard.
    fn check_push(&self, push: &Push, sender: &Principal) -> Result<&Arc<Shard>, Problem> {
        match self.admit(&push.replica) {
            // A probe changes nothing. It may come from an edge that was enrolled with a copy of the paused one's folder.
            Err(problem) if problem.kind == ProblemKind::Paused && is_probe(push) => self.check_restored()?,
            admitted => admitted?,
        }
        let count = push.changes.len();
        if count == 0 || count > PUSH_CHANGES_MAX {
            let detail = format!("the push has {count} changes, but must have from 1 to {PUSH_CHANGES_MAX}");
            return Err(Problem::new(ProblemKind::Malformed, detail));
        }
        if push.first == 0 || push.first.checked_add(count as u64).is_none() {
            let detail = format!("first is {}, but sequence numbers go from 1 to 2^64 - 1", push.first);
            return Err(Problem::new(ProblemKind::Malformed, detail));
        }
        let bytes: usize = push.changes.iter().map(Bytes::len).sum();
        let max = PUSH_BYTES_MAX;
        if bytes > max {
            return Err(Problem::new(
                ProblemKind::TooLarge,
                format!("the push has {bytes} bytes of changes, the limit is {max}"),
            ));
        }
        let Some(shard) = self.node.shard(push.shard) else {
            let detail = format!("no shard {}, the cluster has {} shards", push.shard, self.node.shards().len());
            return Err(Problem::new(ProblemKind::Malformed, detail));
        };
        // Even refused changes leave a watermark.
        if !may_leave_rows(sender) {
            let known =
                read::watermark(&shard.state.store(), &push.replica).map_err(|error| storage_problem(&error))?;
            known.ok_or_else(|| sender.lacks(&"write"))?;
        }
        Ok(shard)
    }

    async fn pull(&self, mut pull: Pull) -> Result<(Pulled, Option<Reserved>), Problem> {
        let timeline = self.node.timeline();
        if pull.cursors.len() != self.node.shards().len() {
            let (found, expected) = (pull.cursors.len(), self.node.shards().len());
            let detail = format!("the pull has {found} cursors, the cluster has {expected} shards");
            return Err(Problem::new(ProblemKind::Malformed, detail));
        }
        if pull.cursors.iter().any(|cursor| cursor.timeline != timeline) {
            return Ok((Pulled::nothing(timeline), None));
        }
        let digest = pull.subscription.digest();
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
            return Ok((Pulled { went_back: true, ..Pulled::nothing(timeline) }, None));
        }
        self.catch_up_for(&pull).await?;
        let cursors = pull.cursors.clone();
        let (mut pulled, reserved) = self.poll(&mut pull).await?;
        // Checked after the poll, because its batches may lead past the command. The command itself ends a poll.
        self.admit(&pull.replica)?;
        let too_old = self.before_recopy(&pull.replica, &cursors)?;
        if !too_old.is_empty() {
            return Ok((Pulled { too_old, ..Pulled::nothing(timeline) }, None));
        }
        begin_at(&mut pulled, cursors, pull.cursors);
        Ok((pulled, reserved))
    }

    /// Reads news, and waits for some if there are none. Moves the cursors of the pull past entries of the feed that are not
    /// in its subscription.
    async fn poll(&self, pull: &mut Pull) -> Result<(Pulled, Option<Reserved>), Problem> {
        let timeline = self.node.timeline();
        let deadline = Instant::now() + Duration::from_millis(u64::from(pull.wait_ms.min(PULL_WAIT_MS_MAX)));
        let follows_feeds = pull.cursors.iter().all(|cursor| matches!(cursor.position, Position::Feed { .. }));
        let watched = match &pull.subscription {
            Subscription::Only(entries) if follows_feeds && pull.wait_ms > 0 => Some(entries.clone()),
            Subscription::Only(_) | Subscription::All => None,
        };
        let mut has_moved = false;
        loop {
            // Watches the shards before it reads them, so that a change applied meanwhile ends the wait below.
            let mut progress: Vec<_> = self.node.shards().iter().map(|shard| shard.state.watch()).collect();
            progress.iter_mut().for_each(|progress| drop(progress.borrow_and_update()));
            let watcher =
                watched.as_ref().filter(|_| !has_moved).map(|entries| self.watchers.watch(&self.node, entries));
            let (reserved, (batches, too_old)) = match self.has_all(pull)? {
                true => (None, (Vec::new(), Vec::new())),
                false => self.batches_reserved(pull).await?,
            };
            let catalog = self.newest_local_catalog();
            let catalog = (catalog.version > pull.catalog).then(|| catalog.for_edges());
            let is_news = |batch: &message::Batch| watcher.is_none() || batch.more || !batch.documents.is_empty();
            if has_moved || batches.iter().any(is_news) || catalog.is_some() || !too_old.is_empty() {
                return Ok((Pulled { batches, too_old, catalog, timeline, went_back: false }, reserved));
            }
            drop(reserved);
            if batches.is_empty() && !self.unless_ending(self.changes_before(deadline, &mut progress)).await?? {
                return Ok((Pulled::nothing(timeline), None));
            }
            let Some(watcher) = watcher else { continue };
            let skipped = self.unless_ending(watcher.hold(deadline)).await?;
            has_moved = skip_ahead(&mut pull.cursors, batches, skipped);
        }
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
    async fn unless_ending<T>(&self, wait: impl Future<Output = T>) -> Result<T, Problem> {
        let stopping = || Problem::unavailable(Outcome::NotProposed, "this node is stopping: ask another one");
        self.node.ending().run_until_cancelled(wait).await.ok_or_else(stopping)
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
                self.node.read_index(shard).await?;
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

    /// Catches up with the leader of a shard in two cases:
    ///
    /// - The edge begins a copy. The edge drops the documents that the copy lacks, and a new node has no documents yet.
    /// - The pull does not wait. Such a pull can end `skerry-edge sync`, which must not miss a write.
    async fn catch_up_for(&self, pull: &Pull) -> Result<(), Problem> {
        let needs_all = |cursor: &Cursor| match cursor.position {
            Position::Start => true,
            Position::Copy { .. } => false,
            Position::Feed { .. } => pull.wait_ms == 0,
        };
        let mut catching_up = Vec::new();
        for (shard, cursor) in self.node.shards().iter().zip(&pull.cursors) {
            catching_up.extend(needs_all(cursor).then(|| self.node.read_index(shard)));
        }
        futures::future::try_join_all(catching_up).await.map(drop)
    }

    /// The newest catalog that a shard of this node has applied. It is never older than a batch of any shard.
    fn newest_local_catalog(&self) -> Arc<Catalog> {
        let catalogs = self.node.shards().iter().map(|shard| shard.state.catalog());
        catalogs.max_by_key(|catalog| catalog.version).expect("a cluster has at least one shard")
    }

    /// A quick check whether the edge already has everything that this node has applied.
    fn has_all(&self, pull: &Pull) -> Result<bool, Problem> {
        for (shard, cursor) in self.node.shards().iter().zip(&pull.cursors) {
            let progress = shard.state.progress();
            let Position::Feed { after } = cursor.position else { return Ok(false) };
            let known = self.feed_ends.lock().get(&shard.id).copied();
            if known.is_some_and(|(index, end)| index == progress.index && end <= after) {
                continue;
            }
            let (rows, catalog) = (shard.state.store(), shard.state.catalog());
            if !Feed::new(&rows, &catalog, progress).ends_at(after).map_err(|error| storage_problem(&error))? {
                return Ok(false);
            }
            self.feed_ends.lock().insert(shard.id, (progress.index, after));
        }
        Ok(true)
    }

    /// Reserves memory for the answer, then reads the batches.
    async fn batches_reserved(&self, pull: &Pull) -> Result<(Option<Reserved>, Batches), Problem> {
        let mut bytes = pull.bytes_target() + DOCUMENT_BYTES_MAX;
        loop {
            let reserved = self.answers.reserve(bytes).await?;
            let read = self.batches_aside(pull).await?;
            let found = message::content_bytes(&read.0);
            if found <= bytes {
                return Ok((Some(reserved), read));
            }
            // A single document with a long history can exceed the target size, so reserve as much as was found.
            bytes = found;
        }
    }

    /// Reads batches outside of the tokio workers.
    async fn batches_aside(&self, pull: &Pull) -> Result<Batches, Problem> {
        let (service, pull) = (self.clone(), pull.clone());
        let read = compute(self.node.readers(), move || service.batches(&pull)).await;
        let failed = || Problem::new(ProblemKind::Internal, "the change feed could not be read: see this node's log");
        let (batches, too_old, folds) = read.ok_or_else(failed)??;
        for (shard, place, fold) in folds {
            self.documents.save_fold(&shard, &place, Some(fold)).await;
        }
        Ok((batches, too_old))
    }

    /// Returns the new batches, the cursors that are too old for the feed, and folds to store.
    fn batches(&self, pull: &Pull) -> Result<(Vec<message::Batch>, Vec<Cursor>, Folds), Problem> {
        let (mut batches, mut too_old, mut folds) = (Vec::new(), Vec::new(), Folds::new());
        let mut bytes = 0;
        // Begins with another shard each time, so that a shard with many changes cannot starve the others.
        let shards = self.node.shards().iter().zip(&pull.cursors);
        let shards = shards.cycle().skip(self.next_turn()).take(self.node.shards().len());
        for (shard, cursor) in shards {
            // Reads the progress before the rows. Newer rows are left for the next batch.
            let progress = shard.state.progress();
            let catalog = shard.state.catalog();
            let rows = shard.state.store();
            let rows = ReadAhead::new(&rows);
            let mut feed = Feed::new(&rows, &catalog, progress);
            (feed.takes_compact, feed.echoes_to) = (pull.takes_compact, pull.takes_echoes.then_some(&pull.replica));
            (feed.takes_saved, feed.takes_patches) = (pull.takes_saved, pull.takes_patches);
            feed.bytes_target = pull.bytes_target().saturating_sub(bytes).max(PULL_BYTES_MIN);
            let manifest = pull.manifests.iter().find(|manifest| manifest.shard == cursor.shard);
            let batch = feed.batch(cursor, &pull.subscription, manifest).map_err(|error| storage_problem(&error))?;
            // Checked after the read: entries may have been deleted from the feed meanwhile, and the batch would lack
            // them.
            if !feed.reaches(cursor).map_err(|error| storage_problem(&error))? {
                too_old.push(cursor.clone());
                continue;
            }
            folds.extend(feed.into_folds().into_iter().map(|(place, fold)| (Arc::clone(shard), place, fold)));
            bytes += message::content_bytes(&batch);
            batches.extend(batch);
            if bytes >= pull.bytes_target() {
                break;
            }
        }
        Ok((batches, too_old, folds))
    }
}

/// Whether a sender may make the cluster store rows about an edge. A token that may only read must not, because it could
/// create rows for any number of names.
pub(super) fn may_leave_rows(sender: &Principal) -> bool {
    matches!(sender.proof, Proof::Edge(_)) || sender.rights.allow_some_writes()
}

fn is_probe(push: &Push) -> bool {
    *push == Push { secret: push.secret, ..Push::probe(push.replica.clone(), push.timeline, push.shard) }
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

/// The new batches, and the cursors that are too old for the feed.
type Batches = (Vec<message::Batch>, Vec<Cursor>);
type Folds = Vec<(Arc<Shard>, (CollectionId, DocumentKey), Fold)>;
