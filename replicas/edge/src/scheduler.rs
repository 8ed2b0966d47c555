//! Keeps plugins away from the owner of the replica, so that a slow plugin delays only its own collections.
//!
//! A step of the replica cannot stop halfway to wait for a plugin. So a step that may call one runs twice:
//!
//! 1. The *dry run* works on a copy of the replica, on another thread. It compiles and calls the plugins, and only their
//!    results are kept (`calls`), with the merged documents and views that it has computed.
//! 2. The *real run* works on the replica, with these results. If one is missing, it calls the plugin, and all other steps wait.
//!    So a dry run only saves time, and correctness never depends on it.
//!
//! The results fit as long as nobody changes the step's documents between the two runs:
//!
//! - Steps on one document, such as writes, wait in the queue of their collection. They run in batches, one at a time and
//!   in their order. A batch holds the collection's latch. A transaction waits in the queue of its first collection with a
//!   plugin, and its batch takes the latches of the others too.
//! - Steps of the sync span collections, and run one at a time. They begin without latches. If a document that they
//!   change was written meanwhile, they take the latch of its collection and repeat the dry run. Latches are fair, so
//!   neither side starves.

mod calls;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::{Arc, LazyLock, Weak};

use futures::future::join_all;
use parking_lot::Mutex;
use skerry_model::CollectionName;
use skerry_model::request::{Address, WriteRequest, Written};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Dispatch;
use tracing::subscriber::NoSubscriber;

use self::calls::CallResults;
#[cfg(test)]
pub(crate) use self::calls::is_dry_run;
pub(crate) use self::calls::{Memoized, evaluate_once};
use crate::keys::DocumentId;
use crate::limits::{DRY_RUN_STEPS_MAX, DRY_RUNS_MAX, QUEUE_COMMANDS_MAX};
use crate::owner::{self, HAS_THREADS, Owner, Stopped, Work};
use crate::replica::{self, Answer, Reader, Replica, RequestError};

/// Clones share the same queues.
#[derive(Clone)]
pub(crate) struct Scheduler(Arc<Shared>);

struct Shared {
    owner: Owner,
    reader: Reader,
    tasks: TaskTracker,
    sync_latch: Arc<Semaphore>,
    queues: Mutex<Queues>,
}

type Latches = BTreeMap<CollectionName, OwnedSemaphorePermit>;

#[derive(Default)]
struct Queues {
    /// A collection has a queue from its first step until a batch ends and no further step waits.
    by_collection: BTreeMap<CollectionName, Queue>,
    latches: BTreeMap<CollectionName, Weak<Semaphore>>,
    /// The documents of all batches that have overlapped with the present dry run of the sync.
    written: Weak<Mutex<BTreeSet<Address>>>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<DocumentStep>,
    /// The documents of the batch that holds the latch.
    running: Vec<Address>,
}

struct DocumentStep {
    documents: Vec<Address>,
    dry_run: Arc<dyn Fn(&mut Replica) + Send + Sync>,
    work: Work,
}

impl DocumentStep {
    fn new<T: Send + 'static>(
        documents: Vec<Address>,
        step: impl Fn(&mut Replica) -> Result<T, RequestError> + Send + Sync + 'static,
    ) -> (Self, oneshot::Receiver<Answer<T>>) {
        let real = Arc::new(step);
        let dry = Arc::clone(&real);
        let (work, answered) = owner::work_for(move |replica| owner::answer_of(real(replica)));
        (Self { documents, dry_run: Arc::new(move |copy: &mut Replica| drop(dry(copy))), work }, answered)
    }
}

impl Scheduler {
    /// The replica must get its plugins from [`Memoized`]. Call this within a tokio runtime.
    pub(crate) fn start(owner: Owner, reader: Reader) -> Self {
        let (tasks, sync_latch) = (TaskTracker::new(), Arc::new(Semaphore::new(1)));
        let scheduler = Self(Arc::new(Shared { owner, reader, tasks, sync_latch, queues: Mutex::default() }));
        scheduler.0.owner.spawn(scheduler.clone().recompute_views());
        scheduler
    }

    /// Like [`Owner::answer`], for a step that may call the plugin of one document.
    pub(crate) async fn answer<T: Send + 'static>(
        &self,
        at: Address,
        step: impl Fn(&mut Replica, &Address) -> Result<T, RequestError> + Send + Sync + 'static,
    ) -> Answer<T> {
        if !self.needs_dry_run(&at.collection) {
            return self.0.owner.answer(move |replica| step(replica, &at)).await;
        }
        self.admit(&at.collection)?;
        self.enqueue(at, step).await.map_err(|_| self.0.owner.stopped_error())?
    }

    /// Like [`Self::answer`], for a step on several documents.
    pub(crate) async fn answer_for<T: Send + 'static>(
        &self,
        documents: Vec<Address>,
        step: impl Fn(&mut Replica) -> Result<T, RequestError> + Send + Sync + 'static,
    ) -> Answer<T> {
        let Some(first) = self.with_plugins(&documents).pop_first() else { return self.0.owner.answer(step).await };
        self.admit(&first)?;
        let (step, answered) = DocumentStep::new(documents, step);
        self.push_step(first, step);
        answered.await.map_err(|_| self.0.owner.stopped_error())?
    }

    /// Writes documents of a collection that has a plugin, in their order: as many as fit into one dry run.
    pub(crate) async fn write_some(
        &self,
        collection: &CollectionName,
        writes: &[(Address, WriteRequest)],
    ) -> Answer<Vec<Answer<Written>>> {
        self.admit(collection)?;
        let mut answers = Vec::new();
        for (at, request) in writes.iter().take(DRY_RUN_STEPS_MAX).cloned() {
            answers.push(self.enqueue(at, move |replica, at| replica.write(at, &request)));
        }
        let answers = join_all(answers).await.into_iter();
        Ok(answers.map(|answer| answer.unwrap_or_else(|_| Err(self.0.owner.stopped_error().into()))).collect())
    }

    /// Like [`Owner::run`], for a step of the sync. It may call the plugins of pending changes and of `documents`.
    /// `None` stands for any document. The step may first run on a copy of the replica, so it must have no other effects.
    pub(crate) async fn sync<I: Clone + Send + 'static, T: Send + 'static>(
        &self,
        documents: impl Into<Option<BTreeSet<DocumentId>>>,
        input: I,
        step: impl Fn(&mut Replica, I) -> Result<T, replica::Error> + Clone + Send + 'static,
    ) -> Result<T, Stopped> {
        let owner = &self.0.owner;
        if !HAS_THREADS || self.0.reader.known().plugins().next().is_none() {
            return owner.run(move |replica| step(replica, input)).await;
        }
        let turn = acquire(Arc::clone(&self.0.sync_latch)).await;
        let cancelled = CancellationToken::new();
        let _cancel_on_drop = cancelled.drop_guard_ref();
        let staging = self.clone().stage_sync(turn, cancelled.clone(), documents.into(), input, step);
        let (staged, is_staged) = oneshot::channel();
        owner.spawn_on_thread(async { drop(staged.send(staging.await)) });
        let answered = is_staged.await.ok().flatten().ok_or_else(|| owner.stopped_error())?;
        answered.await.map_err(|_| owner.stopped_error())
    }

    /// The receiver gets the outcome after the commit. `None` if the edge has stopped, or if the caller has gone away: the
    /// step must then not run, because later steps may have overtaken it.
    async fn stage_sync<I: Clone + Send + 'static, T: Send + 'static>(
        self,
        _turn: OwnedSemaphorePermit,
        cancelled: CancellationToken,
        documents: Option<BTreeSet<DocumentId>>,
        mut input: I,
        step: impl Fn(&mut Replica, I) -> Result<T, replica::Error> + Clone + Send + 'static,
    ) -> Option<oneshot::Receiver<T>> {
        let mut results = CallResults::default();
        let mut latches = Latches::new();
        // The documents that the last dry run has changed, and those that others have written since it began.
        let mut changed = None::<Vec<Address>>;
        let mut written = self.watch_writes();
        let documents = Arc::new(documents);
        let mut dry_runs = 0;
        loop {
            let documents = Arc::clone(&documents);
            let real = step.clone();
            let others = Arc::clone(&written);
            let caller = cancelled.clone();
            // A batch that waits for one of these latches has named its documents already.
            changed.iter_mut().for_each(|changed| changed.retain(|at| !latches.contains_key(&at.collection)));
            let attempt = self.0.owner.stage(move |replica, finishes| {
                if caller.is_cancelled() {
                    return Ok(ControlFlow::Break(None));
                }
                let next = match changed {
                    _ if dry_runs == DRY_RUNS_MAX => None,
                    None if !replica.may_call_plugins((*documents).as_ref()) => None,
                    None => replica
                        .copy((*documents).as_ref().unwrap_or(&BTreeSet::new()))
                        .map(|copy| BeforeSync::DryRun(Box::new(copy))),
                    Some(changed) => {
                        let others = others.lock();
                        let both: BTreeSet<_> =
                            changed.into_iter().filter(|at| others.contains(at)).map(|at| at.collection).collect();
                        (!both.is_empty()).then_some(BeforeSync::Latch(both))
                    }
                };
                if let Some(next) = next {
                    return Ok(ControlFlow::Continue((next, input, results)));
                }
                let (work, answered) = owner::work_for(move |replica| real(replica, input));
                finishes.push(results.during(|| work(replica))?);
                Ok(ControlFlow::Break(Some(answered)))
            });
            let next;
            (next, input, results) = match attempt.await.ok()? {
                ControlFlow::Continue(unfinished) => unfinished,
                ControlFlow::Break(answered) => return answered,
            };
            match next {
                BeforeSync::DryRun(mut copy) => {
                    let step = step.clone();
                    let input = input.clone();
                    let dry_run = self.dry_run(results, move || {
                        drop(step(&mut copy, input));
                        copy.changed_with_plugins()
                    });
                    let documents;
                    (results, documents) = dry_run.await;
                    changed = Some(documents);
                    dry_runs += 1;
                }
                BeforeSync::Latch(collections) => {
                    let all = std::mem::take(&mut latches).into_keys().chain(collections).collect();
                    latches = self.latch_all(all).await;
                    changed = None;
                    written = self.watch_writes();
                }
            }
        }
    }

    /// Waits until the owner has all queued steps, and takes no further ones.
    pub(crate) async fn close(&self) {
        self.0.tasks.close();
        self.0.tasks.wait().await;
    }

    /// Without threads, a dry run would only do the work twice.
    pub(crate) fn needs_dry_run(&self, collection: &CollectionName) -> bool {
        let known = self.0.reader.known();
        HAS_THREADS
            && (known.collection(collection).is_ok_and(|it| it.plugin.is_some()) || known.rule(collection).is_some())
    }

    fn with_plugins<'a>(&self, documents: impl IntoIterator<Item = &'a Address>) -> BTreeSet<CollectionName> {
        let all: BTreeSet<_> = documents.into_iter().map(|at| &at.collection).collect();
        all.into_iter().filter(|collection| self.needs_dry_run(collection)).cloned().collect()
    }

    fn admit(&self, collection: &CollectionName) -> Answer<()> {
        if self.0.tasks.is_closed() || self.0.owner.stopped().is_cancelled() {
            return Err(self.0.owner.not_queued());
        }
        let waiting = self.0.queues.lock().by_collection.get(collection).map_or(0, |queue| queue.waiting.len());
        if waiting < QUEUE_COMMANDS_MAX { Ok(()) } else { Err(owner::queue_full()) }
    }

    fn enqueue<T: Send + 'static>(
        &self,
        at: Address,
        step: impl Fn(&mut Replica, &Address) -> Result<T, RequestError> + Send + Sync + 'static,
    ) -> oneshot::Receiver<Answer<T>> {
        let collection = at.collection.clone();
        let (step, answered) = DocumentStep::new(vec![at.clone()], move |replica| step(replica, &at));
        self.push_step(collection, step);
        answered
    }

    fn push_step(&self, collection: CollectionName, step: DocumentStep) {
        let mut queues = self.0.queues.lock();
        let queue = queues.by_collection.entry(collection).or_insert_with_key(|collection| {
            self.start_batch(collection.clone());
            Queue::default()
        });
        queue.waiting.push_back(step);
    }

    fn start_batch(&self, collection: CollectionName) {
        self.0.owner.spawn_on_thread(self.0.tasks.track_future(self.clone().take_batch(collection)));
    }

    /// Runs one batch of a collection's queue. The next one waits for a thread again, so that busy collections take turns.
    async fn take_batch(self, collection: CollectionName) {
        let latch = acquire(self.latch(&collection)).await;
        let steps = self.0.queues.lock().begin_batch(&collection);
        let mut others = self.with_plugins(steps.iter().flat_map(|step| &step.documents));
        others.retain(|other| *other > collection);
        let other_latches = self.latch_all(others).await;
        // If the edge has stopped, the dropped steps tell their callers.
        drop(self.run_batch(steps).await);
        let has_more = self.0.queues.lock().end_batch(&collection);
        drop((latch, other_latches));
        if has_more {
            self.start_batch(collection);
        }
    }

    async fn run_batch(&self, mut steps: Vec<DocumentStep>) -> Result<(), Stopped> {
        for dry_runs in 1.. {
            let documents: Vec<_> = steps.iter().flat_map(|step| step.documents.clone()).collect();
            let copied =
                self.0.owner.stage(move |replica, _| Ok((replica.copy_for(&documents), replica.plugin_setup())));
            let (copy, setup) = copied.await?;
            let dry: Vec<_> = steps.iter().map(|step| Arc::clone(&step.dry_run)).collect();
            let dry_run = self.dry_run(CallResults::default(), move || {
                let Some(mut copy) = copy else { return Vec::new() };
                let mut stamps = Vec::new();
                for step in dry {
                    let stamp = copy.next_stamp();
                    copy.at_time(stamp.time_ms, |copy| step(copy));
                    stamps.push(stamp);
                }
                stamps
            });
            let (mut results, stamps) = dry_run.await;
            let attempt = self.0.owner.stage(move |replica, finishes| {
                if replica.plugin_setup() != setup && dry_runs < DRY_RUNS_MAX {
                    return Ok(steps);
                }
                let (mut stamps, calls) = (stamps.into_iter(), results.calls);
                for DocumentStep { work, .. } in steps {
                    let now = replica.next_stamp();
                    // Once a plugin has seen a present number, it must not get an earlier one.
                    let stamp = stamps.next().filter(|_| results.calls == calls).unwrap_or_else(|| now.clone());
                    results.renumbered =
                        stamp.sequences.into_iter().zip(now.sequences).filter(|(then, now)| then < now).collect();
                    finishes.push(results.during(|| replica.at_time(stamp.time_ms, work))?);
                }
                Ok(Vec::new())
            });
            steps = attempt.await?;
            if steps.is_empty() {
                break;
            }
        }
        Ok(())
    }

    async fn dry_run<T: Default + Send + 'static>(
        &self,
        mut results: CallResults,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> (CallResults, T) {
        // The real run logs the same events. `Dispatch::none` could disable their call sites for all threads.
        static SILENT: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::new()));
        let running = self.0.owner.blocking(move || {
            let outcome = tracing::dispatcher::with_default(&SILENT, || results.during_dry_run(step));
            (results, outcome)
        });
        running.await.unwrap_or_default()
    }

    /// Computes the outdated views that the owner's upkeep leaves out, a few at a time, so that writes come between them.
    async fn recompute_views(self) {
        while let Some(outdated) = self.0.owner.outdated_views().await.filter(|_| !self.0.tasks.is_closed()) {
            let steps: Vec<_> = outdated.into_iter().map(|at| self.enqueue(at, Replica::recompute_view)).collect();
            join_all(steps).await;
        }
    }

    /// Everybody takes latches in the order of their names, so there is no deadlock.
    async fn latch_all(&self, collections: BTreeSet<CollectionName>) -> Latches {
        let mut latches = Latches::new();
        for collection in collections {
            let latch = acquire(self.latch(&collection)).await;
            latches.insert(collection, latch);
        }
        latches
    }

    fn latch(&self, collection: &CollectionName) -> Arc<Semaphore> {
        let latches = &mut self.0.queues.lock().latches;
        latches.get(collection).and_then(Weak::upgrade).unwrap_or_else(|| {
            let latch = Arc::new(Semaphore::new(1));
            latches.retain(|_, latch| latch.strong_count() > 0);
            latches.insert(collection.clone(), Arc::downgrade(&latch));
            latch
        })
    }

    /// The documents of the running batches. Later batches add theirs.
    fn watch_writes(&self) -> Arc<Mutex<BTreeSet<Address>>> {
        let mut queues = self.0.queues.lock();
        let running = queues.by_collection.values().flat_map(|queue| queue.running.iter().cloned());
        let written = Arc::new(Mutex::new(running.collect()));
        queues.written = Arc::downgrade(&written);
        written
    }
}

/// What a step of the sync needs before the owner runs it.
enum BeforeSync {
    DryRun(Box<Replica>),
    Latch(BTreeSet<CollectionName>),
}

impl Queues {
    fn begin_batch(&mut self, collection: &CollectionName) -> Vec<DocumentStep> {
        let queue = self.by_collection.get_mut(collection).expect("only the end of a batch removes its queue");
        let mut steps = Vec::new();
        while queue.running.len() < DRY_RUN_STEPS_MAX
            && let Some(step) = queue.waiting.pop_front()
        {
            queue.running.extend(step.documents.iter().cloned());
            steps.push(step);
        }
        if let Some(written) = self.written.upgrade() {
            written.lock().extend(queue.running.iter().cloned());
        }
        steps
    }

    /// Returns whether further steps wait. Otherwise it removes the queue.
    fn end_batch(&mut self, collection: &CollectionName) -> bool {
        let Some(queue) = self.by_collection.get_mut(collection).filter(|queue| !queue.waiting.is_empty()) else {
            self.by_collection.remove(collection);
            return false;
        };
        queue.running.clear();
        true
    }
}

async fn acquire(latch: Arc<Semaphore>) -> OwnedSemaphorePermit {
    latch.acquire_owned().await.expect("a latch is never closed")
}
