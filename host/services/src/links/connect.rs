//! The side of a link that opens the connections. The leader of shard 0 runs one task that brings the merged feed to the
//! other cluster, and one that pulls. Before format 15, each leader does so for its shard, and for the cursors that it stores.

use std::collections::BTreeMap;
use std::convert::Infallible;

use backon::{BackoffBuilder as _, ExponentialBuilder};
use futures::future::{OptionFuture, join};
use skerry_channel::pace::Pace;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{ClusterId, ShardId};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::message::{Answer, Call, Exchange, PROTOCOL, Question, ReplyBody, Request};
use super::prefetch::{fits, predict};
use super::wire::{Connection, Target};
use super::{LinkService, count};
use crate::access::clusters::credential;
use crate::links::limits::{LINK_BATCH_BYTES_MAX, LINK_CLOCKS_APART_MAX, LINK_PAUSE_MAX, LINK_PAUSE_MIN, LINK_POLL};
use crate::shard::format::{Format, Release};
use crate::shard::keys::link::RemoteShard;

/// One direction of one shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Flow {
    /// A shard of the other cluster.
    Pull(ShardId),
    /// A shard of this cluster.
    Bring(ShardId),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Task {
    cluster: ClusterId,
    flow: Flow,
    target: Target,
}

impl LinkService {
    /// Starts and stops the tasks of this node as links and leaders change. Runs until the node stops.
    pub async fn connect(self) {
        self.until_linked().await;
        let mut running: BTreeMap<Task, AbortOnDropHandle<()>> = BTreeMap::new();
        let mut planned = None;
        let mut progress = self.node.catalog_shard().state.watch();
        loop {
            let leads: Vec<_> = self.node.shards().iter().map(|shard| shard.raft.is_leader()).collect();
            let version = self.catalog().version;
            let present = Some((version, leads));
            // A task ends only if it panics.
            if planned != present || running.values().any(AbortOnDropHandle::is_finished) {
                planned = present;
                let wanted = self.tasks();
                running.retain(|task, handle| wanted.contains(task) && !handle.is_finished());
                for task in wanted {
                    let start = |task: &Task| AbortOnDropHandle::new(tokio::spawn(self.clone().run(task.clone())));
                    running.entry(task).or_insert_with_key(start);
                }
            }
            // A paused or rerouted link must lose its connections at once. Leaders are only polled.
            drop(timeout(LINK_PAUSE_MIN, progress.wait_for(|_| self.catalog().version != version)).await);
        }
    }

    /// The clusters with which this node exchanges attachments.
    pub(crate) fn file_targets(&self) -> Vec<(ClusterId, Target)> {
        let catalog = self.catalog();
        let has_files = |task: &Task| {
            catalog.links.other(task.cluster).is_ok_and(|(other, _)| {
                Release::read_announced(&other.release).reads.min(catalog.format) >= Format::SELECTORS
            })
        };
        let first = self.tasks().into_iter().filter(|task| task.flow == Flow::Bring(ShardId::new(0)));
        first.filter(has_files).map(|task| (task.cluster, task.target)).collect()
    }

    pub(crate) fn dial(&self, target: Target) -> Result<Connection, Problem> {
        Connection::new(&*self.options.dialer, target)
    }

    fn tasks(&self) -> Vec<Task> {
        let catalog = self.catalog();
        let links = &catalog.links;
        let Some(own) = &links.own else { return Vec::new() };
        let mut tasks = Vec::new();
        for (cluster, other, link) in
            links.others().filter(|(id, ..)| links.connects_to(*id) && self.round(*id).is_ok())
        {
            // The cluster may have got a new authority since an operator named the old one.
            let authority = match (&link.route, &other.authority) {
                (None, own) => own.clone(),
                (Some(route), own) => {
                    route.authority.as_ref().map(|named| format!("{named}\n{}", own.as_deref().unwrap_or_default()))
                }
            };
            let target = Target { urls: links.urls_of(cluster), authority, token: Some(credential(own, cluster)) };
            let leads_cursor =
                |shard: &ShardId| self.cursor_shard(RemoteShard { cluster, shard: *shard }).raft.is_leader();
            let pulls = (0..catalog.feeds_of(cluster)).map(ShardId::new).filter(leads_cursor).map(Flow::Pull);
            let feeds = if catalog.merges_feeds_with(cluster) { &self.node.shards()[..1] } else { self.node.shards() };
            let brings = feeds.iter().filter(|shard| shard.raft.is_leader()).map(|shard| Flow::Bring(shard.id));
            tasks.extend(pulls.chain(brings).map(|flow| Task { cluster, flow, target: target.clone() }));
        }
        tasks
    }

    async fn run(self, Task { cluster, flow, target }: Task) {
        let connection = loop {
            match self.dial(target.clone()) {
                Ok(connection) => break connection,
                Err(problem) => self.report_failure(cluster, &problem),
            }
            sleep(LINK_PAUSE_MAX).await;
        };
        let pace = Pace::new(LINK_BATCH_BYTES_MAX);
        let mut caller = Caller { service: &self, cluster, connection, pace, clock_ahead_ms: None };
        let pauses =
            ExponentialBuilder::new().with_min_delay(LINK_PAUSE_MIN).with_max_delay(LINK_PAUSE_MAX).without_max_times();
        let mut next_pauses = pauses.build();
        loop {
            let began = Instant::now();
            let Err(problem) = match flow {
                Flow::Pull(shard) => caller.pull(shard).await,
                Flow::Bring(shard) => caller.bring(shard).await,
            };
            self.report_failure(cluster, &problem);
            caller.connection.turn_away();
            if problem.kind == ProblemKind::TooLarge {
                caller.pace.refused(caller.pace.bytes());
            }
            caller.pace.slow_down(caller.pace.bytes());
            if began.elapsed() > LINK_POLL {
                next_pauses = pauses.build();
            }
            sleep(next_pauses.next().unwrap_or(LINK_PAUSE_MAX)).await;
        }
    }
}

/// The state of one task.
struct Caller<'a> {
    service: &'a LinkService,
    cluster: ClusterId,
    connection: Connection,
    pace: Pace,
    /// How far the other cluster's clock was ahead at the last call.
    clock_ahead_ms: Option<i64>,
}

impl Caller<'_> {
    async fn pull(&mut self, shard: ShardId) -> Result<Infallible, Problem> {
        let (service, cluster) = (self.service, self.cluster);
        let mut question = service.first_question(RemoteShard { cluster, shard }).await?;
        let (mut prefetched, mut source_reads_ahead) = (None, true);
        loop {
            let answer = match prefetched.take() {
                Some(answer) => answer,
                None => self.fetch(&question).await?,
            };
            let predicted = predict(&question, &answer).filter(|next| source_reads_ahead || next.ahead.is_none());
            let fetching = OptionFuture::from(predicted.as_ref().map(|next| self.fetch(next)));
            let (fetched, asked) = join(fetching, service.take(cluster, question, answer)).await;
            question = asked?;
            if let Some((predicted, answer)) = predicted.zip(fetched.transpose()?) {
                source_reads_ahead &= answer.is_ahead || predicted.ahead.is_none();
                prefetched = fits(&predicted, &answer, &question).then_some(answer);
                count(&service.counts.prefetched, prefetched.iter().len());
            }
        }
    }

    async fn fetch(&mut self, question: &Question) -> Result<Answer, Problem> {
        let (bytes, began) = (self.pace.bytes(), Instant::now());
        let pull = Exchange::Pull(Box::new(question.clone()), u32::try_from(bytes).unwrap_or(u32::MAX));
        let ReplyBody::Answer(answer) = self.call(pull).await? else { return Err(self.out_of_place()) };
        self.pace.went(bytes, answer.document_bytes(), began.elapsed());
        Ok(*answer)
    }

    async fn bring(&mut self, shard: ShardId) -> Result<Infallible, Problem> {
        let (service, cluster) = (self.service, self.cluster);
        // The first call brings nothing. So no document leaves this cluster before the clocks are compared.
        let mut question = self.next_question(Exchange::Bring(shard, None)).await?;
        let mut prefetched = None;
        while question.shard == shard {
            let bytes = self.pace.bytes();
            let answer = match prefetched.take() {
                Some(answer) => answer,
                None => service.answer(cluster, &question, bytes).await?,
            };
            let (sent, began, predicted) = (answer.document_bytes(), Instant::now(), predict(&question, &answer));
            let reading = OptionFuture::from(predicted.as_ref().map(|next| service.answer(cluster, next, bytes)));
            let bringing = self.next_question(Exchange::Bring(shard, Some(Box::new((question, answer)))));
            let (asked, read) = join(bringing, reading).await;
            question = asked?;
            self.pace.went(bytes, sent, began.elapsed());
            // If the line has become slower, the answer is too large for it.
            if let Some((predicted, answer)) = predicted.zip(read.transpose()?).filter(|_| self.pace.bytes() >= bytes) {
                prefetched = fits(&predicted, &answer, &question).then_some(answer);
                count(&service.counts.prefetched, prefetched.iter().len());
            }
        }
        Err(self.out_of_place())
    }

    async fn next_question(&mut self, bring: Exchange) -> Result<Question, Problem> {
        if let ReplyBody::Question(question) = self.call(bring).await? {
            Ok(*question)
        } else {
            Err(self.out_of_place())
        }
    }

    /// Makes a call, and compares the clocks by its reply.
    async fn call(&mut self, exchange: Exchange) -> Result<ReplyBody, Problem> {
        let (service, node) = (self.service, &self.service.node);
        let call = Call::Linked { to: self.cluster, clock_ahead_ms: self.clock_ahead_ms, exchange };
        let asked_ms = node.clock().now_ms();
        let reply =
            self.connection.call(node.readers(), Request { protocol: PROTOCOL, from: service.own_id(), call }).await?;
        let answered_ms = node.clock().now_ms();
        let ahead_ms = reply.clock_ahead_ms(asked_ms, answered_ms);
        self.clock_ahead_ms = Some(ahead_ms);
        service.report(self.cluster, |report| report.clock = Some((answered_ms, ahead_ms)));
        check_clocks(ahead_ms).map(|()| reply.body)
    }

    fn out_of_place(&self) -> Problem {
        self.connection.not_understood(&"its reply does not fit the request")
    }
}

/// Refuses to replicate if the clocks are far apart. The writes of one cluster would win every conflict.
pub(super) fn check_clocks(ahead_ms: i64) -> Result<(), Problem> {
    let (seconds, max) = (ahead_ms.unsigned_abs() / 1_000, LINK_CLOCKS_APART_MAX.as_secs());
    if seconds < max {
        return Ok(());
    }
    let detail =
        format!("the clocks of the two clusters are {seconds} s apart, the limit is {max} s: correct the wrong one");
    Err(Problem::new(ProblemKind::Refused, detail))
}
