//! A live query: keeps the first page of a query current.
//!
//! The query is registered before it runs, so no change falls between the two. A change that concerns it only marks it
//! as outdated. It runs again when its reader asks for the next update. So a slow reader has no backlog, and every result
//! is the answer of an ordinary query.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use skerry_model::memory::Share;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Consistency;
use skerry_pool::{Claim, Tenant};
use skerry_query::limits::LIVE_QUERIES_MAX;
use skerry_query::{Answer, Found, FoundPage, LiveId, LiveResult, LiveUpdate, Query};
use tokio::sync::Notify;

use super::Queries;
use super::watchers::{Session, Usage, interrupted};
use crate::limits::{LIVE_FOUND_OVERHEAD_BYTES, LIVE_PAUSE_FACTOR, LIVE_PAUSE_MIN};
use crate::tasks::{AbortOnDropHandle, Instant, sleep_until, spawn};

/// The first page of a query, and its later changes. Dropping it ends the live query. It needs a tokio runtime.
pub struct LiveQuery {
    registered: Arc<Registered>,
    newest: Run,
    /// The memory of the newest result.
    memory: Claim,
    seen: LiveResult,
    phase: Phase,
}

enum Phase {
    /// The reader has not been told of the newest run.
    Unreported,
    Idle,
    /// A task, so that a reader who stops polling does not keep the turn from other queries.
    Rerunning(AbortOnDropHandle<Result<Run, Problem>>),
    Failed(Problem),
}

struct Run {
    page: FoundPage,
    /// The earliest start of the next run.
    next: Instant,
}

impl LiveQuery {
    /// Runs the query for the first time, with this consistency. Later results are never older.
    ///
    /// # Errors
    /// The problems of the query, and `overloaded` if the server has too many live queries.
    pub async fn open(queries: Arc<dyn Queries>, query: Query, consistency: Consistency) -> Result<Self, Problem> {
        if matches!(consistency, Consistency::AsOf(_)) {
            return Err(Problem::new(ProblemKind::Malformed, "a live query shows the present: leave out as_of"));
        }
        queries.be_in_touch().await?;
        let registered =
            Arc::new(Registered::new(queries, query.live(), consistency == Consistency::Linearizable).await?);
        let newest = Run { page: registered.run(consistency).await?, next: Instant::now() };
        let usage = registered.usage();
        let memory = usage.result_bytes.try_take(bytes_of(&newest.page)).ok_or_else(|| no_memory(usage))?;
        Ok(Self { registered, newest, memory, seen: LiveResult::default(), phase: Phase::Unreported })
    }

    /// Waits until the result differs from the last one. The first call returns the whole result at once. Cancelling a
    /// call loses nothing.
    ///
    /// # Errors
    /// The reason why the result can no longer be kept current. All later calls fail too.
    pub async fn next(&mut self) -> Result<LiveUpdate, Problem> {
        loop {
            match &mut self.phase {
                Phase::Unreported => {
                    self.phase = Phase::Idle;
                    let update = self.seen.update(&self.newest.page);
                    // These copies keep no storage blocks in memory.
                    self.newest.page.documents = self.seen.documents().to_vec();
                    if let Some(update) = update {
                        return Ok(update);
                    }
                }
                Phase::Idle => {
                    let rerun = Arc::clone(&self.registered).rerun(self.newest.next);
                    self.phase = Phase::Rerunning(AbortOnDropHandle::new(spawn(Tenant::carry(rerun))));
                }
                Phase::Rerunning(task) => {
                    let run = task.await.map_err(interrupted).flatten();
                    self.phase = run.and_then(|run| self.keep(run)).map_or_else(Phase::Failed, |()| Phase::Unreported);
                }
                Phase::Failed(problem) => return Err(problem.clone()),
            }
        }
    }

    /// The whole result after the last update.
    #[must_use]
    pub fn page(&self) -> &FoundPage {
        &self.newest.page
    }

    fn keep(&mut self, run: Run) -> Result<(), Problem> {
        if !self.memory.try_resize(bytes_of(&run.page)) {
            return Err(no_memory(self.registered.usage()));
        }
        self.newest = run;
        Ok(())
    }
}

/// The claim would free its memory by itself, but a released type keeps its traits.
impl Drop for LiveQuery {
    fn drop(&mut self) {
        self.memory.shrink_to(0);
    }
}

fn no_memory(usage: &Usage) -> Problem {
    let max = Share::Answers.bytes();
    usage.result_bytes.refusal(format!(
        "the results of live queries fill the {max} bytes that this server has for them: ask for fewer documents or \
         fields, or raise --memory"
    ))
}

fn bytes_of(page: &FoundPage) -> usize {
    let bytes = |found: &Found| LIVE_FOUND_OVERHEAD_BYTES + found.key.as_str().len() + found.view.bytes().len();
    page.documents.iter().map(bytes).sum()
}

/// A query in the registry of its server.
struct Registered {
    queries: Arc<dyn Queries>,
    query: Query,
    /// Whether the query is linearizable, so that each result reads a cut. A local query reads the newest versions.
    is_whole: bool,
    session: Arc<Session>,
    id: LiveId,
    outdated: Arc<Notify>,
    _place: Claim,
}

impl Registered {
    async fn new(queries: Arc<dyn Queries>, query: Query, is_whole: bool) -> Result<Self, Problem> {
        let open = &queries.live_queries().usage.open;
        let place = open.try_take(1).ok_or_else(|| {
            open.refusal(format!(
                "the limit of {LIVE_QUERIES_MAX} live queries is reached: close one, or try again later"
            ))
        })?;
        let session = queries.live_queries().session(&queries);
        let outdated = Arc::new(Notify::new());
        let id = session.registry.lock().await.add_admitted(&query, Arc::clone(&outdated))?;
        Ok(Self { queries, query, is_whole, session, id, outdated, _place: place })
    }

    fn usage(&self) -> &Usage {
        &self.queries.live_queries().usage
    }

    async fn run(&self, consistency: Consistency) -> Result<FoundPage, Problem> {
        self.begin().await;
        self.end(self.queries.query(self.query.clone(), consistency).await?).await
    }

    /// The run must see all changes that were reported so far.
    async fn begin(&self) {
        self.session.registry.lock().await.begin(self.id);
        self.outdated.notified().now_or_never();
        self.usage().runs.fetch_add(1, Ordering::Relaxed);
    }

    async fn end(&self, answer: Answer) -> Result<FoundPage, Problem> {
        let page = answer.into_page()?;
        self.query.check_live_page(&page)?;
        if self.session.registry.lock().await.end(self.id, &page) {
            self.outdated.notify_one();
        }
        Ok(page)
    }

    /// Runs the query once it is outdated.
    async fn rerun(self: Arc<Self>, earliest: Instant) -> Result<Run, Problem> {
        let pace = if self.query.has_groups() { &self.session.group_pace } else { &self.session.pace };
        let rerun = async {
            self.outdated.notified().await;
            if earliest > Instant::now() {
                sleep_until(earliest).await;
            }
            let Some(cut) = self.queries.await_cut().filter(|_| self.is_whole) else {
                return pace.run(self.run(Consistency::Local)).await;
            };
            self.begin().await;
            // Before its turn, so that the wait holds up no other query.
            cut.await;
            pace.run(async { self.end(self.queries.query_last_cut(self.query.clone()).await?).await }).await
        };
        let (page, took) = tokio::select! {
            biased;
            problem = self.session.ended.clone() => return Err(problem),
            done = rerun => done,
        };
        Ok(Run { page: page?, next: Instant::now() + LIVE_PAUSE_MIN.max(took * LIVE_PAUSE_FACTOR) })
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.session.registry.close(self.id);
    }
}
