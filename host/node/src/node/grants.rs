//! Reads under grants ([`crate::fusion`]). While this node leads a shard, it answers the requests of readers and closes
//! documents before they are written. While another node leads, it keeps a session there as long as it serves reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use skerry_model::problem::Problem;
use skerry_model::request::Address;
use skerry_model::{NodeId, Term};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::Node;
use super::propose::Reads;
use super::refused::Refused;
use super::session::{AskLeader, GrantHolder};
use super::shard::Shard;
use crate::consensus::network::adapter::Lease;
use crate::consensus::network::message::{Lane, Request, Response};
use crate::consensus::quorum;
use crate::env::uptime::Uptime;
use crate::fusion::directory::{Answer, Directory};
use crate::fusion::hot::Waits;
use crate::fusion::limits::GRANT_LIFETIME;
use crate::fusion::reader::Reader;
use crate::fusion::slots::{Slot, Touched};
use crate::fusion::{Asked, ReaderId, ReaderRequest, Reply, Session, TIMING, Update};
use crate::node::limits::{GRANT_UNUSED_MAX, READ_TIMEOUT};

/// How long a reader waits for the leader's answer. The leader answers sooner, and the grant ends sooner too.
const READER_PATIENCE: Duration = Duration::from_secs(1);

/// The grants of one shard on this node.
pub struct Grants {
    uptime: Arc<dyn Uptime>,
    led: Mutex<Led>,
    /// A slot was closed or reopened, so readers may have to get an update.
    slots_changed: Notify,
    /// A reader has closed slots, so writes may go on.
    readers_changed: Notify,
    /// A node has accepted a heartbeat or entries of this node.
    heard: Notify,
    /// The grant of this node while another node leads.
    reader: GrantHolder<Reader>,
    /// At this time, this node's rows had every write that was answered before.
    current_at: Mutex<Option<Duration>>,
    counts: GrantCounts,
}

/// What this node knows as the leader.
#[derive(Default)]
struct Led {
    /// The directory of the last term in which this node led the shard.
    directory: Option<Directory>,
    /// Up to this term, this node gives no grants any more.
    ended: Term,
    /// A term, and when the last message of this term was sent that each node has accepted.
    answered: (Term, BTreeMap<NodeId, Duration>),
}

/// Counts since the node started.
#[derive(Debug, Default)]
pub struct GrantCounts {
    /// Reads that asked no other node.
    pub own_rows: AtomicU64,
    /// Reads that asked for the read index.
    pub read_index: AtomicU64,
    /// How long writes waited for readers, in microseconds.
    pub waited_micros: AtomicU64,
    /// Writes that waited for a reader.
    pub revoked: AtomicU64,
    /// Writes that waited until the grant of a silent node ended.
    pub silent: AtomicU64,
}

impl Grants {
    pub fn new(uptime: Arc<dyn Uptime>) -> Self {
        Self {
            reader: GrantHolder::new(Arc::clone(&uptime), Reader::new(TIMING)),
            uptime,
            led: Mutex::default(),
            slots_changed: Notify::new(),
            readers_changed: Notify::new(),
            heard: Notify::new(),
            current_at: Mutex::default(),
            counts: GrantCounts::default(),
        }
    }

    pub fn counts(&self) -> &GrantCounts {
        &self.counts
    }

    /// At this time, this node's rows had every write that was answered before.
    pub(super) fn was_current(&self, at: Duration) {
        let mut last = self.current_at.lock();
        *last = Some(last.map_or(at, |last| last.max(at)));
    }

    pub fn was_current_within(&self, staleness: Duration) -> bool {
        let now = self.now();
        self.current_at.lock().is_some_and(|last| now.saturating_sub(last) < staleness)
    }

    /// The nodes that may read without asking this one, if it leads the shard.
    pub(crate) fn readers(&self) -> BTreeSet<ReaderId> {
        let now = self.now();
        self.led.lock().directory.as_ref().map(|directory| directory.readers(now)).unwrap_or_default()
    }

    /// Whether another node may still read under a grant of this one, even if this one no longer leads.
    pub fn are_in_force(&self) -> bool {
        let now = self.now();
        self.led.lock().directory.as_ref().is_some_and(|directory| directory.is_free(&Touched::All, now).is_err())
    }

    /// The slots that other nodes must not read without asking, while this node leads the shard.
    pub fn closed_slots(&self) -> usize {
        self.led.lock().directory.as_ref().map_or(0, Directory::closed_slots)
    }

    /// Whether this node leads in `term` and has applied everything that earlier leaders committed.
    pub(super) fn leads_in(&self, term: Term) -> bool {
        self.led.lock().directory.as_ref().is_some_and(|directory| directory.term() == term)
    }

    /// This node leads in `term`. It has applied the entry at `index`, which is of this term.
    pub fn lead(&self, term: Term, index: u64) {
        let mut led = self.led.lock();
        if led.directory.as_ref().is_none_or(|known| known.term() < term) {
            let mut directory = Directory::new(term, index, TIMING);
            if term <= led.ended {
                directory.close_for_good();
            }
            led.directory = Some(directory);
        }
    }

    /// Calls `act` with the directory of a term. `None` if this node does not lead in it.
    fn in_term<T>(&self, term: Term, act: impl FnOnce(&mut Directory, Duration) -> T) -> Option<T> {
        let mut led = self.led.lock();
        // After the lock: a directory must never see an earlier time than before, or it could extend a grant that has
        // ended.
        let now = self.now();
        led.directory.as_mut().filter(|directory| directory.term() == term).map(|directory| act(directory, now))
    }

    /// Closes documents for a record of this node, and waits until no other node reads them under a grant.
    pub async fn close(self: &Arc<Self>, term: Term, touched: Touched) -> Option<Closed> {
        self.in_term(term, |directory, now| directory.close(&touched, now))?;
        self.slots_changed.notify_waiters();
        let mut closed =
            Closed { grants: Arc::clone(self), term, touched, record: RecordState::NotProposed, waited: None };
        let began = self.now();
        let reader = self.await_free(term, &closed.touched).await?;
        let waited = self.now().saturating_sub(began);
        closed.waited = reader.map(|reader| (reader, waited));
        self.counts.revoked.fetch_add(u64::from(reader.is_some()), Ordering::Relaxed);
        self.counts.waited_micros.fetch_add(u64::try_from(waited.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        Some(closed)
    }

    /// Waits until no other node reads these closed documents under a grant. Returns the last node that it waited for.
    async fn await_free(&self, term: Term, touched: &Touched) -> Option<Option<ReaderId>> {
        let (mut last, mut is_silent) = (None, false);
        loop {
            let mut changed = std::pin::pin!(self.readers_changed.notified());
            changed.as_mut().enable();
            let free = self.in_term(term, |directory, now| {
                directory.is_free(touched, now).map_err(|(ends, reader)| (ends.saturating_sub(now), reader))
            });
            match free? {
                Ok(()) => {
                    self.counts.silent.fetch_add(u64::from(is_silent), Ordering::Relaxed);
                    return Some(last);
                }
                // Either a reader confirms, or its grant ends.
                Err((left, reader)) => {
                    last = Some(reader);
                    // The last update to the node may have extended its grant, so this can happen twice for one write.
                    is_silent = timeout(left, changed).await.is_err();
                }
            }
        }
    }
}

impl Grants {
    /// Waits until there is an update for a reader. `None` if its session is over. `lease` returns the present term of
    /// this leader, and when the grants end that it can give now.
    pub async fn next_update(
        &self,
        from: ReaderId,
        asked: Asked,
        lease: impl Fn() -> Option<(Term, Duration)>,
    ) -> Option<Update> {
        let session = asked.session;
        if !self.in_term(session.term, |directory, now| directory.asked(from, asked, now))? {
            return None;
        }
        self.readers_changed.notify_waiters();
        loop {
            let mut changed = std::pin::pin!(self.slots_changed.notified());
            changed.as_mut().enable();
            let (_, lease) = lease().filter(|(term, _)| *term == session.term)?;
            let answer = |directory: &mut Directory, now| (directory.answer(from, session, now, lease), now);
            match self.in_term(session.term, answer)? {
                (Answer::Update(update), _) => return Some(update),
                (Answer::Later(due), now) => drop(timeout(due.saturating_sub(now), changed).await),
                (Answer::Over, _) => return None,
            }
        }
    }
}

impl Lease for Grants {
    fn now(&self) -> Duration {
        self.uptime.now()
    }

    fn answered(&self, node: NodeId, term: Term, sent: Duration) {
        let mut led = self.led.lock();
        let (known, answered) = &mut led.answered;
        if *known < term {
            (*known, *answered) = (term, BTreeMap::new());
        }
        if *known == term {
            let last = answered.entry(node).or_default();
            *last = sent.max(*last);
        }
        drop(led);
        self.heard.notify_waiters();
    }

    /// Closes all documents for the rest of the term, and waits until no other node reads under a grant.
    fn end(&self, term: Term) -> BoxFuture<'_, ()> {
        {
            let mut led = self.led.lock();
            led.ended = term.max(led.ended);
            led.directory.iter_mut().filter(|directory| directory.term() <= term).for_each(Directory::close_for_good);
        }
        self.slots_changed.notify_waiters();
        Box::pin(async move {
            self.await_free(term, &Touched::All).await;
        })
    }
}

/// Documents that no node reads under a grant, because a record of this node changes them. Dropping this reopens them.
pub struct Closed {
    grants: Arc<Grants>,
    term: Term,
    touched: Touched,
    record: RecordState,
    /// The last node that had to stop reading the documents first, and how long that took.
    waited: Option<(ReaderId, Duration)>,
}

#[derive(Clone, Copy)]
enum RecordState {
    NotProposed,
    /// Unless the record is applied here, the documents stay closed until the term ends.
    Proposed,
    Applied {
        index: u64,
    },
}

impl Closed {
    pub(super) const fn term(&self) -> Term {
        self.term
    }

    pub(super) const fn waited(&self) -> Option<(ReaderId, Duration)> {
        self.waited
    }
}

/// Why a record may be proposed.
pub(crate) enum Gate {
    /// It changes the answer to no read.
    Unneeded,
    /// No other node reads the documents that it changes. All were closed in the same term.
    Closed(Vec<Closed>),
}

impl Gate {
    /// The term in which the record may be proposed. `None` for any.
    pub(super) fn term(&self) -> Option<Term> {
        match self {
            Self::Unneeded => None,
            Self::Closed(closed) => closed.first().map(Closed::term),
        }
    }

    fn set(&mut self, record: RecordState) {
        if let Self::Closed(closed) = self {
            closed.iter_mut().for_each(|closed| closed.record = record);
        }
    }

    /// From now on the outcome of the record is unknown. Unless it is applied here, its documents stay closed.
    pub(super) fn proposed(&mut self) {
        self.set(RecordState::Proposed);
    }

    /// The record was never appended to the log.
    pub(super) fn not_proposed(&mut self) {
        self.set(RecordState::NotProposed);
    }

    pub(super) fn applied(&mut self, index: u64) {
        self.set(RecordState::Applied { index });
    }
}

impl Drop for Closed {
    fn drop(&mut self) {
        let index = match self.record {
            RecordState::NotProposed => None,
            RecordState::Proposed => return,
            RecordState::Applied { index } => Some(index),
        };
        self.grants.in_term(self.term, |directory, now| directory.reopen(&self.touched, index, now));
        self.grants.slots_changed.notify_waiters();
    }
}

impl Shard {
    /// Allows a cache node to keep a copy of a document, see [`Directory::lend`].
    pub fn lend(&self, cache: ReaderId, session: Session, slot: Slot) -> Option<u64> {
        let (term, lease) = self.lease().filter(|(term, _)| *term == session.term)?;
        self.grants.in_term(term, |directory, now| directory.lend(cache, session, slot, now, lease))?
    }

    /// The term in which this node leads, and when the grants end that it can give now. `None` if it does not lead, or
    /// no quorum has answered it in this term.
    fn lease(&self) -> Option<(Term, Duration)> {
        let (term, sent) = self.last_heard()?;
        Some((term, sent? + GRANT_LIFETIME))
    }

    /// Waits until a quorum has accepted a message that this node has sent as the leader of a term, at `since` or later.
    /// Then no newer leader had been elected at that time. Returns `false` if that does not happen in time.
    pub(super) async fn confirm(&self, term: Term, since: Duration) -> bool {
        let confirmed = async {
            loop {
                let mut heard = std::pin::pin!(self.grants.heard.notified());
                heard.as_mut().enable();
                match self.last_heard() {
                    Some((current, sent)) if current == term => {
                        if sent.is_some_and(|sent| sent >= since) {
                            return true;
                        }
                    }
                    _ => return false,
                }
                heard.await;
            }
        };
        timeout(READ_TIMEOUT, confirmed).await.unwrap_or(false)
    }

    /// The term in which this node leads, and when the last message was sent that a quorum has accepted in this term.
    fn last_heard(&self) -> Option<(Term, Option<Duration>)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        let (own, term, now) = (metrics.id, Term::new(metrics.current_term), self.grants.now());
        let led = self.grants.led.lock();
        let (known, answered) = &led.answered;
        let sent = |node| match node == own {
            true => Some(now),
            false => answered.get(&node).copied().filter(|_| *known == term),
        };
        let configurations = metrics.membership_config.membership().get_joint_config();
        Some((term, quorum::answered_by_quorum(configurations, sent)))
    }
}

impl Node {
    /// Makes sure that this node's rows of some documents are as new as every write that was answered before the call.
    /// `at` is the document, or `None` for several ones.
    pub async fn be_current(&self, shard: &Shard, at: Option<&Address>) -> Result<(), Problem> {
        self.catch_up(shard, at, || at.map_or(Touched::All, |at| Touched::document(&at.collection, &at.key))).await?;
        shard.await_writers(at).await
    }

    /// The same for these documents of a shard.
    pub async fn be_current_for(&self, shard: &Shard, documents: Vec<&Address>) -> Result<(), Problem> {
        let slots = || Touched::Slots(documents.iter().map(|at| Slot::of(&at.collection, &at.key)).collect());
        self.catch_up(shard, None, slots).await?;
        shard.await_writers_of(documents).await
    }

    /// Waits until this node has applied all records that change some documents or leave intents on them. A wait for the
    /// leader is noted under the document `at`.
    async fn catch_up(
        &self,
        shard: &Shard,
        at: Option<&Address>,
        touched: impl FnOnce() -> Touched,
    ) -> Result<(), Problem> {
        if self.0.reads == Reads::Grants
            && let Some(floor) = self.may_read(shard, &touched())
        {
            shard.grants.counts.own_rows.fetch_add(1, Ordering::Relaxed);
            return self.await_applied(shard, floor).await;
        }
        let began = shard.grants.now();
        shard.grants.counts.read_index.fetch_add(1, Ordering::Relaxed);
        // Boxed, so that reads under a grant have a small future.
        Box::pin(self.read_index(shard)).await?;
        if let Some(at) = at.filter(|_| self.0.reads == Reads::Grants) {
            let now = shard.grants.now();
            self.0.hot.read_waited(at.clone(), now.saturating_sub(began), now);
        }
        Ok(())
    }

    /// The documents that keep reads and writes of this node waiting, the longest waits first.
    pub fn hot_documents(&self) -> Vec<(Address, Waits)> {
        self.0.hot.list(self.catalog_shard().grants.now())
    }

    /// The log index that this node must have applied before it reads these documents under its grant.
    fn may_read(&self, shard: &Shard, touched: &Touched) -> Option<u64> {
        let grants = &shard.grants;
        if let Some((term, lease)) = shard.lease() {
            return grants.in_term(term, |directory, now| directory.may_read(touched, now, lease))?;
        }
        grants.reader.look(|reader, now| reader.may_read(touched, now))
    }

    /// Answers a reader, as the leader. Waits until there is an update for it.
    pub async fn answer_reader(&self, shard: &Shard, from: ReaderId, request: ReaderRequest) -> Result<Reply, Refused> {
        let grants = &shard.grants;
        let asked = match request {
            ReaderRequest::Session => {
                self.ensure_leads(shard).await?;
                let session = grants.led.lock().directory.as_mut().map(Directory::new_session);
                return Ok(session.map_or(Reply::Over, Reply::Session));
            }
            ReaderRequest::List => return Ok(Reply::Readers(grants.readers())),
            ReaderRequest::Next(asked) => asked,
            ReaderRequest::Leave(session) => {
                grants.in_term(session.term, |directory, now| directory.left(from, session, now));
                grants.readers_changed.notify_waiters();
                return Ok(Reply::Over);
            }
        };
        let lease = || match from {
            ReaderId::Node(node) if !shard.nodes().contains(&node) => None,
            ReaderId::Node(_) | ReaderId::Cache(_) => shard.lease(),
        };
        Ok(grants.next_update(from, asked, lease).await.map_or(Reply::Over, Reply::Update))
    }

    /// Keeps a session with the shard's leader while this node serves reads. Runs until the node stops.
    pub async fn keep_grant(self, shard: Arc<Shard>) {
        shard.grants.reader.keep(&ShardLeader { node: &self, shard: &shard }, GRANT_UNUSED_MAX).await;
    }

    /// Gives up all grants before this node stops, so that writes do not wait for it.
    pub async fn leave_grants(&self) {
        let leave = |shard| async move { ShardLeader { node: self, shard }.leave().await };
        futures::future::join_all(self.shards().iter().map(|shard| leave(shard))).await;
    }

    /// The nodes that read a shard without asking its leader. Empty if the leader does not answer.
    pub async fn readers_of(&self, shard: &Shard) -> BTreeSet<ReaderId> {
        if shard.raft.is_leader() {
            return shard.grants.readers();
        }
        match self.ask_leader(shard, ReaderRequest::List).await {
            Some(Reply::Readers(readers)) => readers,
            _ => BTreeSet::new(),
        }
    }

    async fn ask_leader(&self, shard: &Shard, request: ReaderRequest) -> Option<Reply> {
        let leader = shard.leader().filter(|leader| *leader != self.0.id)?;
        let request = Request::Reader(self.0.id, request);
        match self.0.peers.call(leader, Lane::Control, shard.id, request, READER_PATIENCE).await {
            Ok(Response::Reader(reply)) => Some(reply),
            _ => None,
        }
    }
}

/// The leader of a shard, while it is another node.
struct ShardLeader<'a> {
    node: &'a Node,
    shard: &'a Shard,
}

impl AskLeader for ShardLeader<'_> {
    async fn ask(&self, request: ReaderRequest) -> Option<Reply> {
        self.node.ask_leader(self.shard, request).await
    }
}

impl ShardLeader<'_> {
    async fn leave(self) {
        self.shard.grants.reader.leave(&self).await;
    }
}
