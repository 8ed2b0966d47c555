//! Keeps an edge in sync with its core while it runs. It says hello, pushes each change as soon as it is written, and
//! waits for news in a long poll. After a failure it starts again, after a pause that grows and has jitter.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use futures::stream::{FuturesUnordered, StreamExt};
use skerry_api::tasks::{Instant, sleep};
use skerry_model::causes::with_causes;
use skerry_model::env::Random;
use skerry_model::problem::ProblemKind;
use skerry_store::disk::DiskMonitor;
use skerry_store::limits::DISK_LOOK_INTERVAL;
use tokio::sync::watch;

use crate::core_client;
use crate::limits;
use crate::placement::PlacementStep;
use crate::replica::Counts;
use crate::sync::{Error, Exchange, ReadyPush, Round};

/// The state of the connection to the core, as shown to people.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LinkState {
    /// Whether the last request to the core worked.
    pub(crate) connected: bool,
    /// Why the last request failed.
    pub(crate) error: Option<String>,
    pub(crate) needs_token: bool,
}

impl LinkState {
    pub(crate) fn up() -> Self {
        Self { connected: true, ..Self::default() }
    }

    pub(crate) fn down(error: &Error) -> Self {
        use core_client::Error::{Credential, OtherUser, Status, Token};
        let needs_token =
            matches!(error, Error::Core(Status { status: 401, .. } | Credential(_) | OtherUser { .. } | Token));
        Self { connected: false, error: Some(with_causes(error)), needs_token }
    }
}

/// The task that syncs in the background.
pub(crate) struct SyncLoop {
    pub(crate) exchange: Exchange,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) link: watch::Sender<LinkState>,
    /// Whether the application wants the edge to be connected.
    pub(crate) online: watch::Receiver<bool>,
    /// Each change of this number ends a pause early.
    pub(crate) retry: watch::Receiver<u64>,
    /// Changes when the application sets a token, or the edge online.
    pub(crate) renewed: watch::Sender<()>,
    pub(crate) disk: Arc<DiskMonitor>,
}

impl Drop for SyncLoop {
    /// Without this, the status would say "connected" for ever after a panic.
    fn drop(&mut self) {
        if std::thread::panicking() {
            let error = Some("syncing has stopped because of a bug: see the log, and restart the edge".to_owned());
            self.link.send_replace(LinkState { error, ..LinkState::default() });
        }
    }
}

impl SyncLoop {
    /// Runs until the edge stops.
    pub(crate) async fn run(mut self) {
        let stopped = self.exchange.owner.stopped().clone();
        tokio::select! {
            biased;
            () = stopped.cancelled() => {}
            () = self.sessions() => {}
        }
    }

    async fn sessions(&mut self) {
        let mut pauses = pauses(&*self.random);
        while self.online.wait_for(|online| *online).await.is_ok() {
            let began = Instant::now();
            let mut renewed = self.renewed.subscribe();
            let ended = tokio::select! {
                biased;
                // A new token may have other rights, which only a hello tells.
                _ = renewed.changed() => None,
                error = self.session() => Some(error),
            };
            // Batches whose answers have not arrived are sent again.
            let forget = self.exchange.owner.run(|replica| {
                replica.connection_lost();
                Ok(replica.describe_missing_plugin())
            });
            let Ok(missing_plugin) = forget.await else { return };
            self.exchange.activity.missing_plugin.send_replace(missing_plugin);
            let Some(error) = ended else { continue };
            // The pauses start short again only after a longer connection. Otherwise a core that fails after each hello
            // would be asked again at once, forever.
            if began.elapsed() >= limits::RETRY_DELAY_MAX {
                pauses = self::pauses(&*self.random);
            }
            let link = LinkState::down(&error);
            // After some errors, the client has already left the node that caused them.
            tracing::warn!(next_core = self.exchange.core.url(), error = link.error, "not connected to the core");
            self.link.send_replace(link);
            if !matches!(error, Error::Offline) {
                self.pause(pauses.next().unwrap_or(limits::RETRY_DELAY_MAX), renewed).await;
            }
        }
    }

    /// Waits, but stops early when another attempt is worthwhile or the edge is set offline.
    async fn pause(&mut self, pause: Duration, mut renewed: watch::Receiver<()>) {
        self.retry.mark_unchanged();
        let (mut retry, mut online) = (self.retry.clone(), self.online.clone());
        tokio::select! {
            biased;
            _ = retry.changed() => {}
            _ = renewed.changed() => {}
            _ = online.wait_for(|online| !*online) => {}
            () = sleep(pause) => {}
        }
    }

    /// Syncs until the connection ends, and returns the reason.
    async fn session(&self) -> Error {
        let mut online = self.online.clone();
        tokio::select! {
            biased;
            _ = online.wait_for(|online| !*online) => Error::Offline,
            error = self.connect() => error,
        }
    }

    async fn connect(&self) -> Error {
        if let Err(error) = self.exchange.hello().await {
            return error;
        }
        self.link.send_replace(LinkState::up());
        tracing::info!(core = self.exchange.core.url(), "connected to the core");
        let outcome = tokio::select! {
            pushing = self.push() => pushing,
            pulling = self.pull() => pulling,
            reporting = self.report() => reporting,
        };
        match outcome {
            Err(error) => error,
            Ok(never) => match never {},
        }
    }

    /// Pushes all unsent changes. Every local write wakes this task.
    async fn push(&self) -> Result<std::convert::Infallible, Error> {
        let mut counts = self.exchange.owner.counts();
        let (mut busy, mut pushes) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            if counts.borrow_and_update().unsent > 0 {
                for ready in self.exchange.ready_pushes().await? {
                    if busy.insert(ready) {
                        pushes.push(self.push_one(ready));
                    }
                }
            }
            tokio::select! {
                biased;
                Some((ready, pushed)) = pushes.next(), if !pushes.is_empty() => {
                    busy.remove(&ready);
                    pushed?;
                }
                changed = counts.changed() => changed.map_err(|_| self.exchange.owner.stopped_error())?,
            }
        }
    }

    /// If the core cannot be reached, only this push pauses, since other batches may still get through. Most other errors
    /// end the connection.
    async fn push_one(&self, ready: ReadyPush) -> (ReadyPush, Result<(), Error>) {
        let only_pauses = |error: &Error| match error {
            // An edge that may not push continues to pull.
            Error::Core(core_client::Error::Unreachable { .. } | core_client::Error::Status { status: 403, .. }) => {
                true
            }
            // So does an edge whose core is too old for transactions.
            Error::Core(core_client::Error::Status { .. }) => ready == ReadyPush::Joint,
            Error::Refused(refusal) => refusal.kind == ProblemKind::NotWritableHere.name(),
            _ => false,
        };
        let pushed = match self.exchange.push(ready).await {
            Err(error) if only_pauses(&error) => {
                self.link.send_replace(LinkState::down(&error));
                sleep(limits::PUSH_RETRY_DELAY).await;
                Ok(())
            }
            Ok(()) => {
                self.link.send_if_modified(|link| std::mem::replace(link, LinkState::up()) != LinkState::up());
                Ok(())
            }
            failed => failed,
        };
        (ready, pushed)
    }

    /// Pulls in a loop and waits for news in between.
    async fn pull(&self) -> Result<std::convert::Infallible, Error> {
        self.wait_for_space().await;
        self.exchange.fetch_components().await?;
        let mut counts = self.exchange.owner.counts();
        // A long poll ends early when the subscription needs a copy, or when unsent changes must be reapplied.
        let is_urgent = |counts: &Counts| counts.joining || counts.returning || !counts.copied;
        loop {
            self.wait_for_space().await;
            let was_urgent = is_urgent(&counts.borrow_and_update());
            tokio::select! {
                biased;
                pulled = self.poll() => pulled?,
                _ = counts.wait_for(is_urgent), if !was_urgent => {}
            }
        }
    }

    /// One long poll, and the move or pause that the node's load calls for.
    async fn poll(&self) -> Result<(), Error> {
        let Exchange { core, clock, activity, .. } = &self.exchange;
        let Round { load, install_time, .. } = self.exchange.pull(limits::PULL_WAIT_MS).await?;
        // While this edge writes, each answer can cost a new provisional view. The pause lets more changes share the next one.
        if self.exchange.owner.counts().borrow().unsent > 0 {
            sleep(install_time.min(limits::PULL_PAUSE_DURING_WRITES_MAX)).await;
        }
        for failed in 0.. {
            match core.next_step(load, failed, Duration::from_millis(clock.counted_ms())) {
                PlacementStep::Stay => {}
                PlacementStep::Try(url) if !self.exchange.is_served_at(&url).await? => continue,
                PlacementStep::Try(url) => core.go_to(&url),
                PlacementStep::Pause(pause) => {
                    let reason = "new data is delayed, because the core has reached its limit of edges";
                    activity.delay.send_replace(Some(reason.to_owned()));
                    sleep(pause).await;
                    activity.delay.send_replace(None);
                }
            }
            break;
        }
        Ok(())
    }

    /// Reports stranded work when it changes, and now and then. Each report also asks for erasures that no feed would bring.
    async fn report(&self) -> Result<std::convert::Infallible, Error> {
        let mut counts = self.exchange.owner.counts();
        loop {
            let stranded = counts.borrow_and_update().stranded;
            let listed = self.exchange.report_work().await?;
            let rounds = u32::try_from(listed.div_ceil(limits::TICKETS_PER_REPORT_PAUSE)).unwrap_or(u32::MAX);
            let pause = limits::REPORT_PAUSE.saturating_mul(rounds.max(1)).min(limits::REPORT_PAUSE_MAX);
            tokio::select! {
                biased;
                _ = counts.wait_for(|counts| counts.stranded != stranded) => {}
                () = sleep(if stranded > 0 || listed > 0 { pause } else { limits::REPORT_PAUSE_MAX }) => {}
            }
            // A transaction, or a batch, strands many changes in a short time.
            sleep(limits::REPORT_DELAY).await;
        }
    }

    /// A failed commit would stop the edge, and with it the pushes that save its unsent changes.
    async fn wait_for_space(&self) {
        while self.disk.space().is_some_and(|space| space.free == 0) {
            sleep(DISK_LOOK_INTERVAL).await;
        }
    }
}

/// Endless pauses that grow. Their jitter keeps the edges from returning all at once when a core comes back.
fn pauses(random: &dyn Random) -> impl Iterator<Item = Duration> + use<> {
    let mut seed = [0; 8];
    random.fill(&mut seed);
    ExponentialBuilder::default()
        .with_min_delay(limits::RETRY_DELAY_MIN)
        .with_max_delay(limits::RETRY_DELAY_MAX)
        .with_jitter()
        .with_jitter_seed(u64::from_le_bytes(seed))
        .without_max_times()
        .build()
}
