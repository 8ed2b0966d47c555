//! Pulls the core's changes, and passes the answers to the replica.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use skerry_api::tasks::{Instant, sleep, timeout};
use skerry_channel::envelope::{AnswerAdditions, Envelope, RequestAdditions, Wholeness};
use skerry_channel::limits::PUSH_CHANGES_MAX;
use skerry_channel::message::{Answer, Batch, Pull, Pulled, Report, Request};
use skerry_channel::mistake::SharedMistake;
use skerry_channel::pull::{Cursor, cursors_after, feed_ends};
use skerry_model::ShardId;

use super::{Error, Exchange};
use crate::keys::DocumentId;
use crate::limits;
use crate::placement::NodeLoad;
use crate::replica::{Counts, Installed, Replica};

/// How much of the answer to a pull was installed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PullOutcome {
    /// The answer was empty.
    Nothing,
    /// Not every batch, because the cursor has moved meanwhile.
    Some,
    /// Every batch.
    All,
}

/// The result of one call of [`Exchange::pull`], which may send several requests.
#[derive(Debug, Default)]
pub(crate) struct Round {
    /// The edge's cursors at the start.
    from: Vec<Cursor>,
    /// The cursors at the ends of the core's feeds. `None` if the last answer may lack changes.
    ends: Option<Vec<Cursor>>,
    /// Whether an answer had news, or documents are still joining the subscription.
    has_news: bool,
    pub(crate) load: NodeLoad,
    /// How long it took to install the last answer.
    pub(crate) install_time: Duration,
}

struct Question {
    pull: Pull,
    with: RequestAdditions,
}

type Delivery = Envelope<Pulled, AnswerAdditions>;

/// The request that continues this answer, assuming that all of it is installed. `None` when the core has nothing more
/// yet, or when the next cursors are not known yet.
fn behind(
    Question { pull, with: asked }: &Question,
    Delivery { message: pulled, with }: &Delivery,
) -> Option<Question> {
    let cursors = cursors_after(pull, pulled).filter(|_| pulled.batches.iter().any(|batch| batch.more))?;
    let with = RequestAdditions { shows: with.shows.or(asked.shows), ..asked.clone() };
    Some(Question { pull: Pull { wait_ms: 0, cursors, ..pull.clone() }, with })
}

fn is_taken(shard: ShardId, installed: Installed) -> Result<bool, Error> {
    tracing::debug!(shard = shard.get(), ?installed, "pulled");
    match installed {
        Installed::Taken { .. } => Ok(true),
        Installed::Ignored => Ok(false),
        Installed::Diverged => Err(Error::Diverged { shard }),
    }
}

fn documents_in(batches: &[Batch]) -> BTreeSet<DocumentId> {
    let gone = batches.iter().flat_map(|batch| batch.gone.iter().flatten()).map(|(collection, key)| (*collection, key));
    let changed =
        batches.iter().flat_map(|batch| &batch.documents).map(|document| (document.collection, &document.key));
    changed.chain(gone).map(|(collection, key)| DocumentId { collection, key: key.clone() }).collect()
}

impl Exchange {
    /// Pulls until the core has nothing more at the moment.
    pub(crate) async fn pull(&self, wait_ms: u32) -> Result<Round, Error> {
        drop(self.activity.streaming.acquire().await);
        let Some(mut question) = self.question(wait_ms).await? else { return Ok(Round::default()) };
        let mut round = Round { from: question.pull.cursors.clone(), ..Round::default() };
        let mut delivery = self.ask(&mut question).await?;
        let has_more = delivery.message.batches.iter().any(|batch| batch.more);
        let Ok(_streaming) = has_more.then(|| self.activity.streaming.try_acquire()).transpose() else {
            return Ok(Round { has_news: true, ..round });
        };
        loop {
            round.load = NodeLoad { is_crowded: delivery.with.crowded, return_ms: delivery.with.return_ms };
            let is_delayed = delivery.with.delay.is_some();
            round.ends = feed_ends(&question.pull, &delivery.message).filter(|_| !is_delayed);
            // While a new part of the subscription is copied, two feeds take turns, and nothing is requested ahead.
            let is_alone = !self.owner.counts().borrow().joining;
            let (taken, fetched) = match behind(&question, &delivery).filter(|_| is_alone) {
                // The next answer is requested while this one is installed.
                Some(next) => {
                    let answered = std::mem::replace(&mut question, next);
                    let (taken, fetched) = tokio::join!(self.take(&answered, delivery), self.ask(&mut question));
                    (taken?, Some(fetched?))
                }
                None => {
                    let began = Instant::now();
                    let taken = self.take(&question, delivery).await?;
                    round.install_time = began.elapsed();
                    (taken, None)
                }
            };
            round.has_news |= taken != PullOutcome::Nothing || is_delayed;
            delivery = match fetched {
                Some(fetched) if taken == PullOutcome::All => fetched,
                _ => break,
            };
        }
        let counts = *self.owner.counts().borrow();
        if !round.has_news && (counts.joining || counts.returning) {
            // This node has not applied as much as the one where the copy began.
            sleep(limits::COPY_PAUSE).await;
        }
        // While two feeds take turns, an empty answer of one says nothing about the other.
        round.has_news |= counts.joining;
        Ok(round)
    }

    async fn question(&self, wait_ms: u32) -> Result<Option<Question>, Error> {
        let asking = self.owner.run(move |replica| {
            Ok(replica
                .pull_request(wait_ms)?
                .map(|pull| Question { with: replica.pull_additions(&pull.cursors), pull }))
        });
        Ok(asking.await?)
    }

    /// Whether another node answers quickly, and is in touch with this edge's cluster. A long poll would notice that much later.
    pub(crate) async fn is_served_at(&self, url: &str) -> Result<bool, Error> {
        let Some(Question { pull, with }) = self.question(0).await? else { return Ok(false) };
        let (node, timeline) = (self.core.only(url)?, pull.cursors.first().map(|cursor| cursor.timeline));
        let message = Request::Pull(Pull { bytes: Some(0), report: Some(self.counts_report()), ..pull });
        let with = RequestAdditions { app: self.app.as_deref().map(str::to_owned), ..with };
        let answer =
            timeout(limits::CONNECT_TIMEOUT, node.exchange_envelope(Envelope { message, with }.into(), Duration::ZERO))
                .await;
        let Ok(Ok(Envelope { message: Answer::Pulled(pulled), .. })) = answer else { return Ok(false) };
        Ok(Some(pulled.timeline) == timeline && !pulled.went_back)
    }

    fn counts_report(&self) -> Report {
        let Counts { unsent, stranded, documents, .. } = *self.owner.counts().borrow();
        Report { unsent, stranded, documents, version: env!("CARGO_PKG_VERSION").to_owned() }
    }

    /// Sends one pull, only for the additions of its answer.
    pub(super) async fn ask_once(&self) -> Result<(), Error> {
        let Some(mut question) = self.question(0).await? else { return Ok(()) };
        self.ask(&mut question).await.map(drop)
    }

    /// Pauses before a pull while a long outbox is being sent. Pushed changes return through the feed, and the thread that
    /// installs them also prepares the pushes.
    async fn yield_to_pushes(&self) {
        if !self.activity.has_pushed.swap(false, Ordering::Relaxed) {
            return;
        }
        let is_short = |counts: &Counts| counts.unsent <= PUSH_CHANGES_MAX as u64 || counts.returning || !counts.copied;
        let mut counts = self.owner.counts();
        drop(timeout(limits::PULL_PAUSE_DURING_PUSHES, counts.wait_for(is_short)).await);
    }

    /// Adds the wanted size and the report to a pull, and sends it.
    async fn ask(&self, Question { pull, with }: &mut Question) -> Result<Delivery, Error> {
        self.yield_to_pushes().await;
        let waiting = Duration::from_millis(u64::from(pull.wait_ms));
        let pace = self.line.down.bytes();
        let report @ Report { documents, .. } = self.counts_report();
        (pull.bytes, pull.report) = (u32::try_from(pace).ok(), Some(report));
        let began = Instant::now();
        let may_compare = with.selection.is_some() && self.activity.has_returned.load(Ordering::Relaxed);
        let backlog = documents.saturating_mul(limits::COMPARE_BEYOND_FACTOR).max(limits::COMPARE_BEYOND_MIN);
        with.compare_beyond = u32::try_from(backlog).ok().filter(|_| may_compare);
        let app = self.app.as_deref().filter(|_| self.core.has_envelopes()).map(str::to_owned);
        let request = Envelope { message: Request::Pull(pull.clone()), with: RequestAdditions { app, ..with.clone() } };
        let answer = self.core.exchange_envelope(request.into(), waiting).await;
        let Envelope { message, with } = answer.inspect_err(|_| self.line.down.slow_down(pace))?;
        self.activity.delay.send_if_modified(|delay| std::mem::replace(delay, with.delay.clone()) != with.delay);
        if *self.activity.moved.lock() != with.moved {
            let moved = with.moved.clone();
            self.owner.run(move |replica| replica.follow_moved_copies(&moved)).await?;
            self.activity.moved.lock().clone_from(&with.moved);
        }
        match message {
            Answer::Pulled(pulled) => {
                // If the core waited for news or for a cut, the time says nothing about the connection.
                if waiting.is_zero() && with.delay.is_none() {
                    self.line.pulled(pace, &pulled.batches, began.elapsed());
                }
                Ok(Delivery { message: pulled, with })
            }
            Answer::Refused(refusal) => Err(Error::Refused(refusal)),
            Answer::Welcome(_) | Answer::Pushed(_) | Answer::Contained(_) | Answer::JointPushed(_) => {
                Err(Error::OutOfPlace { question: "pull" })
            }
        }
    }

    async fn take(
        &self,
        question: &Question,
        Delivery { message: pulled, with }: Delivery,
    ) -> Result<PullOutcome, Error> {
        if pulled.went_back {
            return Err(self.leave_older_core());
        }
        let (timeline, catalog, too_old) = (pulled.timeline, pulled.catalog, pulled.too_old);
        let news = catalog.is_some() || !too_old.is_empty() || !pulled.batches.is_empty();
        if let Some(catalog) = &catalog {
            self.fetch_replacements(catalog.clone()).await?;
        }
        let core = self.core.clone();
        let taking = self.owner.run(move |replica| {
            if replica.doubts_core() {
                return Ok(None);
            }
            let version = catalog.as_ref().map(|catalog| catalog.version);
            let taken = replica.pulled(timeline, catalog, &too_old)?;
            if let Some(version) = version.filter(|_| taken) {
                replica.take_rules(version, with.rules);
                core.learn(&with.nodes).iter().for_each(|known| replica.take_nodes(known));
            }
            Ok(Some((taken, replica.missing_components())))
        });
        let taken = taking.await?;
        // Only the first pull after a hello offers a comparison. Otherwise a busy core would make this edge compare for ever.
        if question.with.compare_beyond.is_some() {
            self.activity.has_returned.store(SharedMistake::AlwaysCompares.is_made(), Ordering::Relaxed);
        }
        // The documents would hide the lost changes. Only a push notices the loss once the core's log has passed the cursor.
        let Some((is_ours, missing)) = taken else {
            sleep(limits::COPY_PAUSE).await;
            return Ok(PullOutcome::Some);
        };
        if !is_ours {
            return Err(Error::OtherTimeline { timeline });
        }
        self.fetch(missing).await?;
        let is_installed = self.install(question, pulled.batches, with.shows).await?;
        Ok(match (is_installed, news) {
            (false, _) => PullOutcome::Some,
            (true, true) => PullOutcome::All,
            (true, false) => PullOutcome::Nothing,
        })
    }

    /// Returns whether all batches are installed. An older core does not say what the edge `shows` after them.
    async fn install(&self, question: &Question, batches: Vec<Batch>, shows: Option<Wholeness>) -> Result<bool, Error> {
        let (from, was_torn) = (question.pull.cursors.clone(), question.with.shows == Some(Wholeness::Pieces));
        let install = match shows {
            Some(Wholeness::Whole) if batches.is_empty() && !was_torn => return Ok(true),
            Some(Wholeness::Whole) => {
                let install = move |replica: &mut Replica, batches| replica.install_cut(&from, batches);
                let refused = self.scheduler.sync(documents_in(&batches), batches, install).await?;
                return refused.map_or(Ok(true), |(shard, installed)| is_taken(shard, installed));
            }
            Some(Wholeness::Pieces) => Replica::install_piece,
            None if was_torn => {
                let forget = move |replica: &mut Replica| {
                    replica.forget_tears(&from);
                    Ok(())
                };
                self.owner.run(forget).await?;
                Replica::install
            }
            None => Replica::install,
        };
        // One by one, so that a local write need not wait for all of them.
        let mut are_taken = true;
        for batch in batches {
            let (shard, documents) = (batch.to.shard, documents_in(std::slice::from_ref(&batch)));
            are_taken &= is_taken(shard, self.scheduler.sync(documents, batch, install).await?)?;
        }
        Ok(are_taken)
    }

    /// Pulls until an answer is empty, or until the edge's cursors reach a goal: the ends of the feeds in the first complete
    /// answer. The goal is needed because a busy core never gives an empty answer.
    pub(super) async fn catch_up(&self) -> Result<(), Error> {
        let mut goal: Option<Vec<Cursor>> = None;
        loop {
            // While documents join the subscription, a pull reads only one of two feeds.
            let is_joining = self.owner.counts().borrow().joining;
            let Round { from, ends, has_news, .. } = self.pull(0).await?;
            let all = |goal: &[Cursor], holds: fn(&Cursor, &Cursor) -> bool| {
                from.iter().zip(goal).all(|(from, end)| holds(from, end))
            };
            let is_reached = goal.as_ref().is_some_and(|goal| all(goal, Cursor::has_reached));
            if !is_joining && (is_reached || !has_news) {
                return Ok(());
            }
            // A goal is useless once the subscription has changed.
            goal = goal.filter(|goal| all(goal, Cursor::is_of_same_feed)).or(ends).filter(|_| !is_joining);
        }
    }
}
