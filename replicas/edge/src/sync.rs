//! The requests to the core: hello, push, pull, and downloads of plugins. This module only carries messages; the
//! replica decides what the answers mean.

mod inquiry;
mod offers;
mod pull;
mod push;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use skerry_channel::envelope::{Envelope, MOVE_WAITS, RIGHTS_CHANGED, STAYS_AT_HOME};
use skerry_channel::limits::{LOOKUP_CHANGES_MAX, SHARDS_MAX};
use skerry_channel::message::{
    Answer, Catalog, Collection, FIRST_PROFILE, Lookup, NAME_TAKEN, Pushed, Refusal, Request, TREE_PROTOCOL, Welcome,
};
use skerry_model::causes::with_causes;
use skerry_model::engine::Version;
use skerry_model::env::Clock;
use skerry_model::problem::{Outcome, Problem};
use skerry_model::request::Address;
use skerry_model::{ClusterId, Epoch, Nonce, Origin, PluginDigest, PluginName, ShardId, Timeline};
use tokio::sync::{Semaphore, watch};

pub(crate) use self::pull::Round;
pub(crate) use self::push::ReadyPush;
use crate::core_client::{self, CoreClient};
use crate::owner::{Owner, Stopped};
use crate::pace::LineSpeed;
use crate::replica::{ChangeId, Findings, Replica, Resolvers, Welcomed};
use crate::scheduler::Scheduler;

/// Why a sync failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The edge has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// The core did not answer.
    #[error(transparent)]
    Core(#[from] core_client::Error),
    /// The core refused a request, or this edge cannot send a transaction or an attachment.
    #[error("the sync did not finish ({}): {}", .0.kind, .0.detail)]
    Refused(Refusal),
    /// Another edge has the name of this edge.
    #[error("another edge already uses the name of this edge: continuing under a new name")]
    NameTaken,
    /// The answer is of another kind than the request.
    #[error("the core answered a {question} with another kind of message")]
    OutOfPlace {
        /// The request.
        question: &'static str,
    },
    /// The core belongs to another cluster.
    #[error(
        "this edge belongs to cluster {own}, but the core to cluster {found}: name a core node of cluster {own}, or of a linked one. \
         If that cluster is lost, restore it from its archive, without --copy, and keep this edge's folder. Only if \
         there is no archive, save the output of `skerry-edge scan` and start with an empty folder"
    )]
    OtherCluster {
        /// The cluster of the edge.
        own: ClusterId,
        /// The cluster of the core.
        found: ClusterId,
    },
    /// The core was restored, or is a linked cluster. The next hello decides whether this edge follows it.
    #[error(
        "the core is on another timeline, {timeline}, because it was restored or is a linked cluster: connecting again"
    )]
    OtherTimeline {
        /// The timeline of the core.
        timeline: Timeline,
    },
    /// This edge has left the timeline of the core, because another core was restored.
    #[error(
        "the core at {core} is on timeline {timeline}, which this edge has left for a restored core: name a node of \
         the restored cluster"
    )]
    Left {
        /// The URL of the core node.
        core: String,
        /// The timeline of the core.
        timeline: Timeline,
    },
    /// The core has lost changes that it had acknowledged.
    #[error(
        "the core at {core} has lost changes that it had acknowledged or published. If it runs on an older copy of \
         its folder, stop it and run `skerry recover --data DIR` there, which says how to go on. Until then this edge \
         does not sync with it"
    )]
    WentBack {
        /// The URL of the core node.
        core: String,
    },
    /// A document at this edge differs from the one in the core.
    #[error("a document of shard {shard} differs from the one in the core: copying the shard again")]
    Diverged {
        /// The shard.
        shard: ShardId,
    },
    /// The application has set this edge offline.
    #[error("this edge is set offline")]
    Offline,
    /// The sync took too long.
    #[error("the sync did not finish within {} s", .after.as_secs())]
    TimedOut {
        /// The time limit.
        after: Duration,
    },
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        match error {
            Error::Stopped(stopped) => stopped.into(),
            error => Self::unavailable(Outcome::NotProposed, with_causes(&error)),
        }
    }
}

/// Exchanges messages between one replica and its core.
#[derive(Clone)]
pub(crate) struct Exchange {
    pub(crate) owner: Owner,
    pub(crate) scheduler: Scheduler,
    pub(crate) core: CoreClient,
    pub(crate) line: Arc<LineSpeed>,
    pub(crate) activity: Arc<Activity>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) resolvers: Arc<dyn Resolvers>,
    pub(crate) app: Option<Arc<str>>,
}

/// Coordinates the sync loop with the syncs that the application asks for.
pub(crate) struct Activity {
    /// Whether the core has answered a push since the last pull.
    has_pushed: AtomicBool,
    /// Set by a hello, until the replica has the answer to a pull. Concurrent pulls would otherwise read a long feed.
    has_returned: AtomicBool,
    /// One task at a time pushes a shard, so that the replica gets the answers in the order of the batches.
    pushing: [Semaphore; SHARDS_MAX],
    /// One task at a time pulls a series of batches. Another one would download the same documents.
    streaming: Semaphore,
    /// One task at a time reports stranded work, so that a discard follows its offer.
    reporting: Semaphore,
    /// Why the core has held back new data in its last answer.
    pub(crate) delay: watch::Sender<Option<String>>,
    /// Which plugin the edge lacks. It is set once a download has failed, or cannot begin for lack of a connection.
    pub(crate) missing_plugin: watch::Sender<Option<String>>,
    /// The moves of which the replica has been told.
    moved: Mutex<Vec<(Option<Nonce>, u32)>>,
}

impl Default for Activity {
    fn default() -> Self {
        let pushing = std::array::from_fn(|_| Semaphore::new(1));
        let (has_pushed, has_returned, delay, moved) = Default::default();
        Self {
            has_pushed,
            has_returned,
            pushing,
            streaming: Semaphore::new(1),
            reporting: Semaphore::new(1),
            delay,
            missing_plugin: watch::Sender::default(),
            moved,
        }
    }
}

impl Exchange {
    /// Sends a hello and passes the welcome to the replica.
    pub(crate) async fn hello(&self) -> Result<(), Error> {
        let hello = self.owner.run(|replica| Ok(replica.hello())).await?;
        let (name, incarnation, sent_ms) = (hello.replica.clone(), hello.incarnation, self.clock.counted_ms());
        let (url, Envelope { message, with }) = self.core.say_hello(hello).await?;
        let welcome = match message {
            Answer::Welcome(welcome) => welcome,
            Answer::Refused(refusal) if refusal.kind == NAME_TAKEN => {
                self.scheduler.sync(BTreeSet::new(), name, |replica, name| replica.leave_name(&name)).await?;
                return Err(Error::NameTaken);
            }
            Answer::Refused(Refusal { kind, detail }) if kind == MOVE_WAITS => {
                self.note_move().await?;
                return Err(core_client::Error::Status { url: self.core.url(), status: 503, detail }.into());
            }
            Answer::Refused(Refusal { kind, detail }) if kind == STAYS_AT_HOME => {
                self.core.turn_away();
                return Err(core_client::Error::Status { url, status: 503, detail }.into());
            }
            Answer::Refused(refusal) => return Err(Error::Refused(refusal)),
            Answer::Pushed(_) | Answer::Pulled(_) | Answer::Contained(_) | Answer::JointPushed(_) => {
                return Err(Error::OutOfPlace { question: "hello" });
            }
        };
        self.activity.has_returned.store(true, Ordering::Relaxed);
        let catalog = welcome.catalog.version;
        let known = self.core.nodes_after_welcome(&url, &with.nodes);
        let take_rules = move |replica: &mut Replica, welcomed: Welcomed| {
            if matches!(welcomed, Welcomed::Home | Welcomed::Returning) {
                replica.take_rules(catalog, with.rules.clone());
                known.iter().for_each(|known| replica.take_nodes(known));
            }
            welcomed
        };
        if welcome.protocol < TREE_PROTOCOL {
            self.owner.run(|replica| Ok(replica.check_older_core())).await?.map_err(Error::Refused)?;
        }
        if welcome.is_move() {
            self.note_move().await?;
        }
        if let Some(restored) = &welcome.restored {
            let welcomed_ms = self.clock.counted_ms();
            let mut findings = self.probe(welcome.clone()).await?;
            if restored.linked.is_some() {
                self.look_up(name, welcome.clone(), &mut findings).await?;
            }
            let (clock, findings, is_move) = (Arc::clone(&self.clock), Arc::new(findings), welcome.is_move());
            let follow = move |replica: &mut Replica, welcome: Welcome| {
                // The old cluster has closed only the chains up to the incarnation in the hello.
                if is_move && replica.hello().incarnation != incarnation {
                    return Ok(Welcomed::OtherTimeline(welcome.timeline));
                }
                // The questions have taken some time, which must not count as a difference of the clocks.
                let waited_ms = clock.counted_ms().saturating_sub(welcomed_ms);
                let welcome = Welcome { now_ms: welcome.now_ms.saturating_add(waited_ms), ..welcome };
                let welcomed = replica.welcomed_with(welcome, sent_ms.saturating_add(waited_ms), &findings)?;
                Ok(take_rules(replica, welcomed))
            };
            // Kept changes of any collection may become pending again.
            self.check_welcome(self.scheduler.sync(None, welcome, follow).await?)?;
            self.core.note_welcome(&url, &with.nodes);
            // Only the next hello finds out whether the edge's name is free in the new cluster.
            return if is_move { Box::pin(self.hello()).await } else { Ok(()) };
        }
        let take = move |replica: &mut Replica| {
            replica.welcomed(welcome, sent_ms).map(|welcomed| take_rules(replica, welcomed))
        };
        self.check_welcome(self.owner.run(take).await?)?;
        self.core.note_welcome(&url, &with.nodes);
        Ok(())
    }

    async fn note_move(&self) -> Result<(), Stopped> {
        let note = |replica: &mut Replica| {
            replica.note_move();
            Ok(())
        };
        self.owner.run(note).await
    }

    /// Asks a restored core how far it has come with earlier incarnations and names of this edge.
    async fn probe(&self, welcome: Welcome) -> Result<Findings, Error> {
        let mut findings = Findings::default();
        for probe in self.owner.run(move |replica| replica.probes(&welcome)).await? {
            let chain = (probe.replica.clone(), probe.shard);
            match self.core.exchange(Request::Push(probe)).await {
                Ok(Answer::Pushed(Pushed::Fork { runs, .. } | Pushed::Elsewhere { runs, .. })) => {
                    findings.runs.insert(chain, runs);
                }
                Ok(Answer::Pushed(Pushed::OtherTimeline { timeline })) => {
                    return Err(Error::OtherTimeline { timeline });
                }
                // The edge may no longer write under that name. The changes stay in doubt.
                Ok(Answer::Refused(_)) => {}
                Err(core_client::Error::Status { status: status @ 400..500, .. })
                    if !matches!(status, 401 | 408 | 429) => {}
                Ok(_) => return Err(Error::OutOfPlace { question: "push" }),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(findings)
    }

    /// Asks a restored core about the changes that its watermarks lack.
    async fn look_up(&self, replica: Origin, welcome: Welcome, findings: &mut Findings) -> Result<(), Error> {
        let (timeline, is_move) = (welcome.timeline, welcome.is_move());
        let doubts = move |it: &mut Replica| {
            let epochs = (it.ended_epochs(is_move)?, if is_move { it.unanswered_epochs()? } else { BTreeMap::new() });
            Ok((it.doubtful_changes(&welcome)?, it.doubtful_originals(&welcome)?, epochs))
        };
        let (mut changes, originals, (epochs, unanswered)) = self.owner.run(doubts).await?;
        let empty = Lookup { replica, timeline, changes: Vec::new(), ended: Vec::new(), names_originals: true };
        findings.contained = self.contained(&empty, &changes, &epochs).await?;
        findings.original_contained = self.contained(&empty, &originals, &BTreeMap::new()).await?;
        // With its epoch, a missing change counts as contained only if the core has no record of that epoch.
        changes.retain(|(id, ..)| unanswered.contains_key(id) && !findings.contained.contains(id));
        findings.forgotten = self.contained(&empty, &changes, &unanswered).await?;
        Ok(())
    }

    /// Sends as many lookups like `empty` as the changes need. Returns those that the core's documents contain.
    async fn contained(
        &self,
        empty: &Lookup,
        doubtful: &[(ChangeId, Address, Version)],
        epochs: &BTreeMap<ChangeId, Epoch>,
    ) -> Result<BTreeSet<ChangeId>, Error> {
        let mut contained = BTreeSet::new();
        for part in doubtful.chunks(LOOKUP_CHANGES_MAX) {
            let ended = part.iter().enumerate().filter_map(|(at, (id, ..))| Some((at, *epochs.get(id)?))).collect();
            let changes = part.iter().map(|(_, at, version)| (at.clone(), version.clone())).collect();
            let lookup = Request::Lookup(Lookup { changes, ended, ..empty.clone() });
            match self.core.exchange(lookup).await? {
                Answer::Contained(found) if found.len() == part.len() => {
                    contained.extend(part.iter().zip(found).filter(|(_, is_there)| *is_there).map(|((id, ..), _)| *id));
                }
                Answer::Refused(refusal) => return Err(Error::Refused(refusal)),
                _ => return Err(Error::OutOfPlace { question: "lookup" }),
            }
        }
        // Of an ended epoch, the core knows only a writer's last change, and the earlier ones may have been in another lookup.
        let mut reached = BTreeSet::new();
        for part in doubtful.chunks(LOOKUP_CHANGES_MAX).rev() {
            contained.extend(part.iter().filter(|(_, at, _)| reached.contains(at)).map(|(id, ..)| *id));
            reached.extend(part.iter().filter(|(id, ..)| contained.contains(id)).map(|(_, at, _)| at));
        }
        Ok(contained)
    }

    fn check_welcome(&self, welcomed: Welcomed) -> Result<(), Error> {
        match welcomed {
            Welcomed::Home | Welcomed::Returning => Ok(()),
            Welcomed::Left(timeline) => {
                let core = self.core.url();
                self.core.turn_away();
                Err(Error::Left { core, timeline })
            }
            Welcomed::OtherCluster { own, found } => {
                // The released error has no field for the URL.
                tracing::warn!(core = self.core.url(), "this node belongs to another cluster");
                self.core.turn_away();
                Err(Error::OtherCluster { own, found })
            }
            Welcomed::OtherTimeline(timeline) => Err(Error::OtherTimeline { timeline }),
        }
    }

    /// Makes the next request go to another node, because this one has lost changes.
    fn leave_older_core(&self) -> Error {
        let core = self.core.url();
        self.core.turn_away();
        Error::WentBack { core }
    }

    /// Fetches the plugins that the catalog names and this edge lacks. If one cannot be fetched, views do without it,
    /// and it is tried again later.
    pub(crate) async fn fetch_components(&self) -> Result<(), Error> {
        let missing = self.owner.run(|replica| Ok(replica.missing_components())).await?;
        self.fetch(missing).await
    }

    /// Fetches the new versions of plugins in a catalog that is not taken yet. If the core is unavailable, the edge stays
    /// with its catalog and its old versions.
    async fn fetch_replacements(&self, next: Catalog) -> Result<(), Error> {
        let (missing, next) = self.owner.run(move |replica| Ok((replica.missing_replacements(&next), next))).await?;
        for (name, digest) in missing {
            // After any other failure the catalog is taken. `fetch` then tries again and logs the reason.
            match self.core.component(&name, &digest).await {
                Ok(component) => {
                    drop(self.store_component(digest, profile_of(digest, &next.collections), component).await?)
                }
                Err(
                    error @ (core_client::Error::Unreachable { .. }
                    | core_client::Error::Status { status: 401 | 429 | 500.., .. }),
                ) => return Err(error.into()),
                Err(_) => {}
            }
        }
        Ok(())
    }

    async fn fetch(&self, missing: Vec<(PluginName, PluginDigest)>) -> Result<(), Error> {
        let mut failure = None;
        for (name, digest) in missing {
            if let Err(reason) = self.fetch_component(&name, digest).await? {
                tracing::warn!(plugin = %name, %digest, reason, "a plugin could not be fetched");
                failure = Some(reason);
            }
        }
        if failure.is_some() || self.activity.missing_plugin.borrow().is_some() {
            let missing = self.owner.run(|replica| Ok(replica.describe_missing_plugin())).await?;
            let described = missing.zip(failure).map(|(missing, reason)| format!("{missing}: {reason}"));
            self.activity.missing_plugin.send_replace(described);
        }
        Ok(())
    }

    /// The inner error says why the plugin is not available for now.
    async fn fetch_component(&self, name: &PluginName, digest: PluginDigest) -> Result<Result<(), String>, Error> {
        match self.core.component(name, &digest).await {
            Ok(component) => {
                let known = self.owner.run(|replica| Ok(replica.reader().known())).await?;
                // The subscription may grow offline, so the edge keeps the other plugins too. Their first use compiles them.
                if !known.runs(digest) {
                    return self.keep_component(digest, component).await;
                }
                let of_rule = known.rules().iter().find(|rule| rule.digest == digest).map(|rule| &*rule.profile);
                let profile = of_rule.unwrap_or_else(|| profile_of(digest, known.collections().map(Arc::as_ref)));
                self.store_component(digest, profile, component).await
            }
            Err(error) => Ok(Err(with_causes(&error))),
        }
    }

    async fn store_component(
        &self,
        digest: PluginDigest,
        profile: &str,
        component: Bytes,
    ) -> Result<Result<(), String>, Error> {
        // Compiled here, so that the owner of the replica does not wait for it.
        let (resolvers, bytes) = (self.resolvers.under(profile), component.clone());
        let compiling = self.owner.blocking(move || {
            let component = || Some(bytes.clone());
            let is_resolver = resolvers.resolver(digest, &component).map(drop);
            is_resolver.or_else(|_| resolvers.merge_policy(digest, &component).map(drop))
        });
        match compiling.await {
            Some(Ok(_compiled)) => {}
            // The plugin is stored nevertheless. Views use the fallback until a version compiles.
            Some(Err(reason)) => tracing::error!(%digest, reason, "a plugin cannot be used at this edge"),
            None => return Ok(Err("the edge is stopping".to_owned())),
        }
        self.keep_component(digest, component).await
    }

    async fn keep_component(&self, digest: PluginDigest, component: Bytes) -> Result<Result<(), String>, Error> {
        let taken = self.owner.run(move |replica| Ok(replica.take_component(digest, &component))).await?;
        Ok(if taken { Ok(()) } else { Err("its bytes do not match its digest".to_owned()) })
    }

    /// Pushes all unsent changes and pulls the core's changes. Says hello first, unless the edge is connected. If
    /// that connection has failed or the core was restored, says hello and tries once more.
    pub(crate) async fn everything(&self, is_in_touch: bool) -> Result<(), Error> {
        if is_in_touch {
            match self.all_that_waits().await {
                Err(Error::OtherTimeline { .. } | Error::Core(_)) => {}
                Err(Error::Refused(refusal)) if refusal.kind == RIGHTS_CHANGED => {}
                done => return done,
            }
        }
        self.hello().await?;
        self.fetch_components().await?;
        self.all_that_waits().await
    }

    async fn all_that_waits(&self) -> Result<(), Error> {
        let mut counts = self.owner.counts();
        // Changes for a restored core are reapplied once its documents are copied, so pull first.
        while counts.borrow_and_update().returning {
            self.pull(0).await?;
        }
        // The outbox of a busy edge is never empty, so later changes do not count.
        let end = self.owner.run(|replica| Ok(replica.next_position())).await?;
        while counts.borrow_and_update().unsent > 0 {
            if !self.owner.run(move |replica| Ok(replica.has_unsent_before(end))).await? {
                break;
            }
            let ready = self.ready_pushes().await?;
            if ready.is_empty() {
                // Another task is already sending them.
                counts.changed().await.map_err(|_| self.owner.stopped_error())?;
                continue;
            }
            let mut pushes: FuturesUnordered<_> = ready.into_iter().map(|ready| self.push(ready)).collect();
            while let Some(pushed) = pushes.next().await {
                pushed?;
            }
        }
        self.catch_up().await?;
        // Somebody at the core may have applied work since.
        let stranded = counts.borrow().stranded;
        self.report_work().await?;
        let has_fewer = counts.borrow().stranded < stranded;
        if has_fewer { self.catch_up().await } else { Ok(()) }
    }
}

/// The runtime profile of a plugin, according to the collections that use it.
fn profile_of<'a>(digest: PluginDigest, collections: impl IntoIterator<Item = &'a Collection>) -> &'a str {
    let user = collections.into_iter().find(|collection| collection.plugin == Some(digest));
    user.map_or(FIRST_PROFILE, Collection::profile)
}
