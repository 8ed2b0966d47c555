//! Transactions in several requests. The node that began one keeps it in memory, in a task of its own: the versions that
//! it has read, and its writes. Nothing is logged before the commit, which is that of a transaction in one request.
//!
//! After each request the task checks that all documents are still at the versions that were read. So a client never
//! sees documents that did not exist together.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use skerry_api::access::Principal;
use skerry_api::extract::{memory_of, memory_of_fields};
use skerry_api::transactions::Locking;
use skerry_channel::authority::{Authority, Scope};
use skerry_channel::rights::Right;
use skerry_channel::user::User;
use skerry_model::engine::Write;
use skerry_model::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_DOCUMENTS_MAX};
use skerry_model::memory::Share;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{
    Address, Conditions, DocumentChange, ETag, Read, Stamp, VersionState, WriteRequest, Written,
};
use skerry_model::transaction::TransactionId;
use skerry_model::{Nonce, Scn, ShardId};
use skerry_pool::{Claim, Pool, PoolName, Size, Tenant};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::TransactionService;
use super::keys::Repeatable;
use super::locks::HeldLocks;
use super::plan::{Plan, written_bytes};
use super::snapshot::scn_of;
use crate::documents::limits::{EVALUATED_INLINE_BYTES_MAX, TRANSACTION_PATIENCE};
use crate::documents::requests::{not_found as no_document, size_of};
use crate::documents::write_path::panicked;
use crate::evaluate::transaction::{Trial, changed, try_writes_within};
use crate::evaluate::{Context, may_read, storage_problem};
use crate::messages::transaction::{DocumentPlan, OpenReply, OpenRequest, SeenVersion};
use crate::node::steps::known;
use crate::shard::read;
use crate::shard::transaction::Answer;
use crate::transactions::limits::{
    DOCUMENT_WEIGHT_MIN, LOCK_IDLE_MAX, OPEN_BYTES_MAX, OPEN_IDLE_MAX, OPEN_LIFETIME, OPEN_REQUESTS_MAX,
    OPEN_TRANSACTIONS_MAX,
};

type Call = (OpenRequest, Authority, oneshot::Sender<Result<OpenReply, Problem>>);

/// The open transactions of this node.
pub(super) struct OpenTransactions {
    handles: Mutex<BTreeMap<Nonce, OpenHandle>>,
    places: Pool,
    /// One unit for each byte of their documents and writes.
    memory: Pool,
}

impl Default for OpenTransactions {
    fn default() -> Self {
        let pool = |limit| Pool::new(PoolName::Transactions, Size::of(limit));
        Self { handles: Mutex::default(), places: pool(OPEN_TRANSACTIONS_MAX), memory: pool(budget_bytes()) }
    }
}

fn budget_bytes() -> usize {
    (Share::Transactions.bytes() / 2).min(OPEN_BYTES_MAX)
}

#[derive(Clone)]
struct OpenHandle {
    /// The [owner](Principal::owner_name) of the transaction.
    sender: Arc<str>,
    /// The sender of the first request.
    begun_by: Principal,
    calls: mpsc::Sender<Call>,
    /// Ends a wait for a lock at once.
    aborted: CancellationToken,
}

/// The state of an open transaction. Dropping it ends the transaction.
struct OpenTransaction {
    service: TransactionService,
    id: TransactionId,
    sender: Arc<str>,
    /// The last scope with selectors that a request has come with.
    scope: Scope,
    /// The signature in the last request.
    writer: Option<User>,
    /// `None` if the client wants no locks.
    locking: Option<Locking>,
    locks: Option<HeldLocks>,
    documents: BTreeMap<Address, DocumentPlan>,
    writes: usize,
    written_bytes: usize,
    memory: Vec<Claim>,
    _place: Claim,
}

pub(super) fn not_found(id: TransactionId) -> Problem {
    let detail = format!(
        "transaction {id} is not open: it has ended, belongs to somebody else, or was lost by its node; begin a new one"
    );
    Problem::new(ProblemKind::TransactionNotFound, detail)
}

impl TransactionService {
    /// The number of transactions that are open at this node.
    #[must_use]
    pub fn open_count(&self) -> usize {
        self.0.open.handles.lock().len()
    }

    /// With `places` open transactions, the sender gets only the reserve.
    pub(super) fn begin_here(
        &self,
        begun_by: Principal,
        locking: Option<Locking>,
        places: usize,
    ) -> Result<TransactionId, Problem> {
        let sender = begun_by.owner_name();
        let id = TransactionId { node: self.0.node.id(), nonce: Nonce::from_bytes(self.0.random.id()) };
        let ((calls, queue), aborted) = (mpsc::channel(OPEN_REQUESTS_MAX), CancellationToken::new());
        let pool = &self.0.open.places;
        let place = if pool.used() < places { pool.try_take(1) } else { pool.try_take_reserve(1) };
        let full = || pool.refusal(format!("{places} transactions are open at this node, the limit: try again"));
        let place = place.ok_or_else(full)?;
        let handle = OpenHandle { sender: Arc::clone(&sender), begun_by, calls, aborted: aborted.clone() };
        self.0.open.handles.lock().insert(id.nonce, handle);
        let (service, documents, memory) = (self.clone(), BTreeMap::new(), Vec::new());
        let open = OpenTransaction {
            service,
            id,
            sender,
            scope: Scope::KeyChecked,
            writer: None,
            locking,
            locks: None,
            documents,
            writes: 0,
            written_bytes: 0,
            memory,
            _place: place,
        };
        tokio::spawn(Tenant::carry(open.serve(queue, aborted)));
        Ok(id)
    }

    /// Aborts the open transactions of the senders that are locked out, so that their locks hold up nobody.
    #[doc(hidden)]
    pub fn abort_open(&self, is_locked_out: impl Fn(&Principal) -> bool) {
        let handles = Vec::from_iter(self.0.open.handles.lock().values().cloned());
        for handle in handles.into_iter().filter(|handle| is_locked_out(&handle.begun_by)) {
            handle.aborted.cancel();
            // If the queue is full, its requests end the transaction.
            drop(handle.calls.try_send((OpenRequest::Abort, Authority::operator(), oneshot::channel().0)));
        }
    }

    /// Answers a request in a transaction that this node has begun.
    #[doc(hidden)]
    pub async fn answer_open_within(
        &self,
        sender: &str,
        authority: Authority,
        id: TransactionId,
        request: OpenRequest,
    ) -> Result<OpenReply, Problem> {
        let handle = self.0.open.handles.lock().get(&id.nonce).cloned();
        let Some(handle) = handle.filter(|handle| *handle.sender == *sender) else { return Ok(OpenReply::NotOpen) };
        if matches!(request, OpenRequest::Abort) {
            handle.aborted.cancel();
        }
        let (answer, answered) = oneshot::channel();
        if handle.calls.send((request, authority, answer)).await.is_err() {
            return Ok(OpenReply::NotOpen);
        }
        answered.await.unwrap_or(Ok(OpenReply::NotOpen))
    }
}

impl Drop for OpenTransaction {
    fn drop(&mut self) {
        self.service.0.open.handles.lock().remove(&self.id.nonce);
    }
}

impl OpenTransaction {
    /// Answers the requests of the transaction, one at a time, until it ends.
    async fn serve(mut self, mut calls: mpsc::Receiver<Call>, aborted: CancellationToken) {
        let (ends, ending) = (Instant::now() + OPEN_LIFETIME, self.service.0.node.ending().clone());
        let mut idle_ends = Instant::now() + OPEN_IDLE_MAX;
        let outcome = loop {
            let (request, authority, mut answer) = tokio::select! {
                biased;
                () = sleep_until(ends.min(idle_ends)) => break "expired",
                Some(call) = calls.recv() => call,
                () = ending.cancelled() => break "expired",
                () = sleep(LOCK_IDLE_MAX), if self.locks.is_some() => {
                    self.locks = None;
                    continue;
                }
            };
            if authority.scope().is_by_content() {
                self.scope = authority.scope().clone();
            }
            self.writer = authority.encoded_writer().cloned();
            let stops = [&aborted, &ending];
            let reply = match request {
                OpenRequest::Abort => Ok(OpenReply::Aborted),
                _ if aborted.is_cancelled() => Ok(OpenReply::NotOpen),
                OpenRequest::Commit => {
                    return drop(answer.send(Box::pin(self.commit()).await.map(OpenReply::Committed)));
                }
                OpenRequest::Read { at, may_lock } => {
                    interruptible(stops, &mut answer, self.read(at, may_lock), OpenReply::Read).await
                }
                OpenRequest::Write(at, request) => {
                    interruptible(stops, &mut answer, self.write(at, request), OpenReply::Written).await
                }
            };
            let outcome = match &reply {
                Ok(OpenReply::Aborted) => Some("aborted"),
                Err(Problem { kind: kind @ (ProblemKind::Changed | ProblemKind::Deadlock), .. }) => Some(kind.name()),
                // The abort may be waiting in the queue, and needs its answer.
                Ok(OpenReply::NotOpen) if calls.is_empty() => Some("aborted"),
                _ => None,
            };
            // A client that went away needs no answer.
            drop(answer.send(reply));
            if let Some(outcome) = outcome {
                break outcome;
            }
            idle_ends = Instant::now() + OPEN_IDLE_MAX;
        };
        self.service.count(outcome, self.by_shard(|_| true).len());
    }

    async fn read(&mut self, at: Address, may_lock: bool) -> Result<Read, Problem> {
        self.admit(&at, may_lock).await?;
        let read = self.observe(&at).await?;
        self.check_reads(Some(&at)).await?;
        read.ok_or_else(|| no_document(&at))
    }

    /// An update without conditions does not count as a read. It is evaluated again at the commit, on the newest version.
    async fn write(&mut self, at: Address, mut request: WriteRequest) -> Result<Written, Problem> {
        let bytes = self.written_bytes + size_of(&request.write);
        if self.writes >= TRANSACTION_DOCUMENTS_MAX || bytes > TRANSACTION_BYTES_MAX {
            let (writes, bytes) = (TRANSACTION_DOCUMENTS_MAX, TRANSACTION_BYTES_MAX);
            let detail = format!("a transaction can have {writes} writes with {bytes} bytes together: split it");
            return Err(Problem::new(ProblemKind::TooLarge, detail));
        }
        let needed = || Right::to_write(at.collection.clone(), &at.key);
        let may_lock = self.scope.check_content(true, |rights| rights.include(&needed()));
        self.admit(&at, may_lock).await?;
        let memory = self.reserve(DOCUMENT_WEIGHT_MIN + memory_of_write(&request.write))?;
        // The commit checks that the document is still at the version that met the conditions.
        let conditions = std::mem::take(&mut request.conditions);
        let mut written = Ok(());
        if conditions != Conditions::default() {
            written = conditions.check(self.observe(&at).await?.map(|read| read.stamp.etag).as_ref());
        }
        let mut plan = DocumentPlan { user: self.writer.clone(), ..self.documents[&at].clone() };
        plan.writes.push(request);
        let written = match written {
            Ok(()) => self.try_plan(&plan).await,
            Err(problem) => Err(problem),
        };
        self.check_reads(None).await?;
        let (read, change) = written?;
        let admitted = self.documents.get_mut(&at).expect("the document was admitted");
        (admitted.writes, admitted.user) = (plan.writes, plan.user);
        (self.writes, self.written_bytes) = (self.writes + 1, bytes);
        self.memory.push(memory);
        Ok(Written::new(change, read.map(|read| read.stamp)))
    }

    async fn commit(mut self) -> Result<Answer, Problem> {
        let service = self.service.clone();
        if self.writes == 0 {
            let checked = self.check_reads(None).await;
            let seen = self.documents.values().filter_map(|plan| plan.seen);
            let answer = checked.map(|()| Answer {
                scn: seen.map(scn_of).fold(Scn::ZERO, Scn::max),
                documents: Vec::new(),
                timeline: None,
            });
            service.count_result(&answer, self.by_shard(|_| true).len());
            return answer;
        }
        let is_used = |plan: &DocumentPlan| plan.seen.is_some() || !plan.writes.is_empty();
        let documents = std::mem::take(&mut self.documents).into_values().filter(is_used);
        let plan = Plan::new(&service.0.node, documents, &self.scope);
        let answer =
            service.commit_plan(&plan, Some(Repeatable::of_commit(&self.sender, self.id)), self.locks.take()).await;
        // `locked` would ask the client to commit again, but the transaction ends here.
        let answer = answer.result.map_err(|problem| {
            if problem.kind != ProblemKind::Locked {
                return problem;
            }
            let collections = plan.parts().iter().flat_map(|part| part.addresses()).map(|at| &at.collection);
            match service.0.node.catalog_shard().state.catalog().restores.admit(collections) {
                Ok(()) => waited_too_long(),
                Err(fenced) => Problem::new(ProblemKind::Changed, fenced.detail),
            }
        });
        service.count_result(&answer, plan.parts().len());
        answer
    }

    /// Adds a document to the transaction, and locks it if the client wants that.
    async fn admit(&mut self, at: &Address, may_lock: bool) -> Result<(), Problem> {
        let is_new = !self.documents.contains_key(at);
        if is_new && self.documents.len() >= TRANSACTION_DOCUMENTS_MAX {
            let detail = format!("the transaction has {TRANSACTION_DOCUMENTS_MAX} documents, the limit: split it");
            return Err(Problem::new(ProblemKind::TooLarge, detail));
        }
        if is_new {
            let memory = self.reserve(DOCUMENT_WEIGHT_MIN + 2 * at.key.as_str().len())?;
            if may_lock {
                self.lock(at).await?;
            }
            self.memory.push(memory);
            self.documents.insert(at.clone(), DocumentPlan::new(at.clone()));
        }
        Ok(())
    }

    /// Locks a document if the client wants locks. The first lock comes with those of all documents that it has named.
    async fn lock(&mut self, at: &Address) -> Result<(), Problem> {
        let Some(Locking { documents: named, age }) = &mut self.locking else { return Ok(()) };
        let (service, mut wanted) = (&self.service, std::mem::take(named));
        wanted.insert(at.clone());
        let plan = Plan::new(&service.0.node, wanted.into_iter().map(DocumentPlan::new), &self.scope);
        let owner = || service.0.documents.lock_owner(true).older_by(OPEN_LIFETIME.min(*age));
        let locks = self.locks.get_or_insert_with(|| HeldLocks::new(owner()));
        match service.lock_more(locks, &plan, |_| true, Instant::now() + TRANSACTION_PATIENCE).await {
            Err(problem) if problem.kind == ProblemKind::Locked => Err(waited_too_long().about(at)),
            Err(problem) if problem.kind != ProblemKind::CollectionNotFound => {
                self.locks = None;
                Err(problem)
            }
            locked => locked,
        }
    }

    /// Only the other transactions count against the memory budget, so that it does not limit the size of one.
    fn reserve(&self, bytes: usize) -> Result<Claim, Problem> {
        let pool = &self.service.0.open.memory;
        let used = pool.used();
        let own: usize = self.memory.iter().map(Claim::count).sum();
        let has_room = used - own < budget_bytes() && used + bytes <= OPEN_BYTES_MAX;
        let claim = if has_room { Some(pool.overdraw(bytes)) } else { pool.try_take_reserve(bytes) };
        claim.ok_or_else(|| pool.refusal("the open transactions of this node use too much memory: try again"))
    }

    /// Reads a document with the transaction's writes. From now on the document must stay at this version.
    async fn observe(&mut self, at: &Address) -> Result<Option<Read>, Problem> {
        let (seen, result) = self.look(&self.documents[at]).await?;
        self.note_seen(at, seen)?;
        result.map(|(read, _)| read)
    }

    /// Evaluates the writes to a document. Any other answer than "updated" tells the client something about the document,
    /// so it counts as a read.
    async fn try_plan(&mut self, plan: &DocumentPlan) -> Result<(Option<Read>, DocumentChange), Problem> {
        let (seen, result) = self.look(plan).await?;
        if !matches!(result, Ok((_, DocumentChange::Updated))) {
            self.note_seen(&plan.at, seen)?;
        }
        result
    }

    fn note_seen(&mut self, at: &Address, seen: SeenVersion) -> Result<(), Problem> {
        let plan = self.documents.get_mut(at).expect("the document was admitted");
        if *plan.seen.get_or_insert(seen) == seen { Ok(()) } else { Err(changed().about(at)) }
    }

    /// The newest version of a document, and what the writes of `plan` make of it.
    async fn look(&self, plan: &DocumentPlan) -> Result<(SeenVersion, TrialResult), Problem> {
        let (node, documents, at) = (&self.service.0.node, &self.service.0.documents, &plan.at);
        let shard = node.shard_of(&at.collection, &at.key);
        node.be_current(shard, Some(at)).await?;
        // A plugin that fails here must not count towards its rollback: the leader counts that at the commit.
        let (context, rows) = (Context { health: Arc::default(), ..documents.context(shard) }, shard.state.store());
        let collection = known(&context.catalog, &at.collection)?.clone();
        context.catalog.links.check_read(&at.collection, &collection, context.timeline)?;
        let newest = read::newest(&rows, collection.id, &at.key).map_err(|error| storage_problem(&error))?;
        if plan.writes.is_empty() {
            let seen = newest.as_ref().map(|(head, _)| head.version).into();
            let read = newest.and_then(|(_, newest)| documents.read_of(&context.catalog, &collection, &at.key, newest));
            let id = (collection.id, &at.key);
            let read = read.filter(|read| may_read(&self.scope, &context.catalog, id, Some(&read.view)));
            return Ok((seen, Ok((read, DocumentChange::Unchanged))));
        }
        let stored = newest.map_or(0, |(head, _)| head.stored.bytes as usize);
        let weight = written_bytes(plan) + plan.writes.len() * stored;
        let plugins = context.catalog.digests(collection.id).collect();
        let is_inline = context.catalog.is_light(collection.id) && weight <= EVALUATED_INLINE_BYTES_MAX;
        let stamp = Stamp {
            etag: ETag(format!("{}.{}", self.id, plan.writes.len())),
            scn: None,
            policy: context.catalog.describe(&collection.policy),
            state: VersionState::Provisional,
            automerge: None,
        };
        let plan = plan.clone();
        let scope = self.scope.clone();
        let job = move || {
            let Trial { seen, result } = try_writes_within(&rows, &context, &scope, &collection, &plan)?;
            Ok((seen, result.map(|(working, change)| (working.into_read(stamp), change))))
        };
        if is_inline { job() } else { documents.evaluator().run(plugins, weight, job).await.ok_or_else(panicked)? }
    }

    /// Checks that the documents that were read have not changed. `just_read` needs no check.
    async fn check_reads(&self, just_read: Option<&Address>) -> Result<(), Problem> {
        let service = &self.service;
        let checks = self.by_shard(|plan| Some(&plan.at) != just_read && plan.seen.is_some()).into_iter().map(
            |(shard, plans)| {
                let shard = service.0.node.shard(shard).expect("a document is in this shard");
                service
                    .first_changed(shard, plans.into_iter().filter_map(|plan| Some((&plan.at, plan.seen?))).collect())
            },
        );
        let found = futures::future::try_join_all(checks.collect::<Vec<_>>()).await?;
        found.into_iter().flatten().next().map_or(Ok(()), |at| Err(changed().about(at)))
    }

    fn by_shard(&self, is_wanted: impl Fn(&DocumentPlan) -> bool) -> BTreeMap<ShardId, Vec<&DocumentPlan>> {
        let mut by_shard: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for plan in self.documents.values().filter(|plan| is_wanted(plan)) {
            by_shard.entry(self.service.0.node.shard_of(&plan.at.collection, &plan.at.key).id).or_default().push(plan);
        }
        by_shard
    }
}

/// A document after the writes of its transaction, and the change by the last write.
type TrialResult = Result<(Option<Read>, DocumentChange), Problem>;

/// Runs a request, unless the transaction is aborted, the node stops, or the client goes away. That ends the transaction:
/// otherwise it would still get the lock that it waits for, and keep others waiting.
async fn interruptible<T>(
    [aborted, ending]: [&CancellationToken; 2],
    client: &mut oneshot::Sender<Result<OpenReply, Problem>>,
    request: impl Future<Output = Result<T, Problem>>,
    reply: fn(T) -> OpenReply,
) -> Result<OpenReply, Problem> {
    tokio::select! {
        biased;
        done = Box::pin(request) => return done.map(reply),
        () = aborted.cancelled() => {}
        () = ending.cancelled() => {}
        () = client.closed() => {}
    }
    aborted.cancel();
    Ok(OpenReply::NotOpen)
}

fn waited_too_long() -> Problem {
    let seconds = TRANSACTION_PATIENCE.as_secs();
    let detail = format!("the transaction has waited {seconds} s for a lock: nothing was written, begin again");
    Problem::new(ProblemKind::Deadlock, detail)
}

fn memory_of_write(write: &Write) -> usize {
    match write {
        Write::Put(fields) => memory_of_fields(fields),
        Write::Patch(value) | Write::Operation(value) => memory_of(value),
        Write::Delete | Write::Settle(_) | Write::Merge { .. } => size_of(write),
    }
}
