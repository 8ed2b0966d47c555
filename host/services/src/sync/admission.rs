//! Admission control. After an outage all edges return at once, and one write can wake them all.
//!
//! Each request in progress has a *seat*, which stands for its connection and its memory. Its work waits for a *turn*, in the order
//! of arrival within its tenant, so the node's other queues stay short. Only a few hellos wait among that work. So further edges come in as fast as the
//! earlier ones finish, and wait where it costs least.

use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;
use skerry_api::limits::LARGE_REQUEST_BYTES_MIN;
use skerry_channel::call::SyncCall;
use skerry_channel::message::{Push, Request};
use skerry_model::problem::Problem;
use skerry_pool::{Claim, Pool, PoolName, Size};
use tokio::time::{Instant, timeout, timeout_at};

use super::limits::{
    CHANGES_PER_TURN, CROWDED_EDGES_MIN, FULL_LOGGED_EVERY, HELLO_TURNS, HOLDER_SEATS_MAX, PUSH_TURNS, READ_TURNS,
    RETURN_AFTER, RETURN_SPACING, SEAT_BYTES, TURN_MAX, TURN_WAIT_MAX, TURNS_PER_PUSH_MAX, WAKE_TURNS,
};

/// A full node has one spare seat in this many, for requests that do not wait for changes. Hellos get half of them.
const SPARE_ONE_IN: usize = 16;
/// The reserve for the edges of other tenants. Together with the spare seats, it leaves connections for other clients.
const RESERVE_ONE_IN: usize = 32;

pub(super) struct AdmissionControl {
    seats: AtomicUsize,
    /// The seats that are not spare.
    regular_seats: Pool,
    /// The seats of each user and each enrolled edge.
    held: Mutex<BTreeMap<Arc<str>, usize>>,
    pushes: Pool,
    reads: Pool,
    hellos: Pool,
    wakes: Pool,
    /// When the last edge returns that found no room.
    last_return: Mutex<Option<Instant>>,
    warned: Mutex<Option<Instant>>,
}

impl Default for AdmissionControl {
    fn default() -> Self {
        let pool = |limit| Pool::new(PoolName::Sync, Size::of(limit));
        Self {
            seats: AtomicUsize::new(0),
            regular_seats: pool(0),
            held: Mutex::default(),
            pushes: pool(PUSH_TURNS),
            reads: pool(READ_TURNS),
            hellos: pool(HELLO_TURNS),
            wakes: pool(WAKE_TURNS),
            last_return: Mutex::default(),
            warned: Mutex::default(),
        }
    }
}

pub(super) struct Seat<'a> {
    control: &'a AdmissionControl,
    holder: Option<&'a Arc<str>>,
    count: usize,
    pub(super) is_spare: bool,
    _regular: Option<Claim>,
    pub(super) is_crowded: bool,
}

impl Drop for Seat<'_> {
    fn drop(&mut self) {
        self.control.seats.fetch_sub(self.count, Relaxed);
        if let Some(holder) = self.holder
            && let Entry::Occupied(mut held) = self.control.held.lock().entry(Arc::clone(holder))
        {
            *held.get_mut() -= self.count;
            if *held.get() == 0 {
                held.remove();
            }
        }
    }
}

impl AdmissionControl {
    pub(super) fn seats(&self) -> usize {
        self.seats.load(Relaxed)
    }

    /// At a node that has room for this many waiting `edges`. A `holder` with many seats has only half of that room, so that no user can
    /// shut out the others.
    pub(super) fn seat<'a>(
        &'a self,
        call: &SyncCall,
        holder: Option<&'a Arc<str>>,
        edges: usize,
    ) -> Result<Seat<'a>, Problem> {
        // Large frames have a limit of their own.
        let count = 1 + changes_in(call).map(Bytes::len).sum::<usize>().min(LARGE_REQUEST_BYTES_MIN) / SEAT_BYTES;
        let taken = self.seats.fetch_add(count, Relaxed);
        let held = holder.map(|holder| {
            *self.held.lock().entry(Arc::clone(holder)).and_modify(|held| *held += count).or_insert(count)
        });
        // The limit of open files can change while the node runs.
        self.regular_seats.resize(Size { limit: edges, reserve: edges / RESERVE_ONE_IN });
        let is_greedy = held > Some(HOLDER_SEATS_MAX) && taken >= edges / 2;
        let edges = if is_greedy { edges / 2 } else { edges };
        let regular = if is_greedy { None } else { self.regular_seats.try_take(count) };
        let is_crowded = taken >= CROWDED_EDGES_MIN;
        let seat = Seat { control: self, holder, count, is_spare: regular.is_none(), _regular: regular, is_crowded };
        if seat.is_spare
            && let warned = &mut *self.warned.lock()
            && warned.is_none_or(|at| at.elapsed() >= FULL_LOGGED_EVERY)
        {
            *warned = Some(Instant::now());
            tracing::warn!(
                edges,
                sender = holder.map(|name| &**name),
                "this node is full: raise --memory and its open files, or add a node"
            );
        }
        let spare = edges.div_ceil(if matches!(call.base(), Some(Request::Hello(_))) {
            2 * SPARE_ONE_IN
        } else {
            SPARE_ONE_IN
        });
        if !seat.is_spare || taken < edges + spare { Ok(seat) } else { Err(self.full()) }
    }

    pub(super) fn full(&self) -> Problem {
        self.regular_seats.refusal("this node has reached its limit of edges, which follows from --memory and its open files: try another node")
    }

    /// Waits behind the pushes and reads that wait now.
    pub(super) async fn enter(&self) -> Result<(), Problem> {
        let entering = async {
            let _turn = self.hellos.take(1).await;
            drop(self.pushes.take(1).await);
            drop(self.reads.take(1).await);
            self.wake().await;
        };
        timeout(TURN_WAIT_MAX, entering).await.map_err(|_| busy(&self.hellos))
    }

    /// Runs a request that may write, with the [`turns_for`] it.
    pub(super) async fn write<F: Future>(&self, turns: usize, work: impl FnOnce() -> F) -> Result<F::Output, Problem> {
        in_turn((&self.pushes, turns), Instant::now(), work).await
    }

    pub(super) async fn read<F: Future>(
        &self,
        waits_since: Instant,
        work: impl FnOnce() -> F,
    ) -> Result<F::Output, Problem> {
        in_turn((&self.reads, 1), waits_since, work).await
    }

    /// Lets other tasks run between those that one event has woken.
    pub(super) async fn wake(&self) {
        if self.seats() > WAKE_TURNS {
            let _turn = self.wakes.take(1).await;
            tokio::task::yield_now().await;
        }
    }

    /// Gives each edge that finds no room a time of its own, in milliseconds from now.
    pub(super) fn next_return_ms(&self) -> u32 {
        let (now, mut last, (earliest, latest)) = (Instant::now(), self.last_return.lock(), RETURN_AFTER);
        let pause = (last.unwrap_or(now) + RETURN_SPACING).saturating_duration_since(now).clamp(earliest, latest);
        *last = Some(now + pause);
        u32::try_from(pause.as_millis()).expect("it is a few minutes")
    }
}

/// `work` makes its future only in its turn, because that takes tens of kilobytes.
async fn in_turn<F: Future>(
    (turns, count): (&Pool, usize),
    waits_since: Instant,
    work: impl FnOnce() -> F,
) -> Result<F::Output, Problem> {
    let deadline =
        Some(waits_since + TURN_WAIT_MAX).filter(|deadline| Instant::now() < *deadline).ok_or_else(|| busy(turns))?;
    let turn = timeout_at(deadline, turns.take(count)).await.map_err(|_| busy(turns))?;
    let mut work = Box::pin(work());
    if let Ok(done) = timeout(TURN_MAX, &mut work).await {
        return Ok(done);
    }
    drop(turn);
    Ok(work.await)
}

pub(super) fn turns_for(call: &SyncCall) -> usize {
    (1 + changes_in(call).count() / CHANGES_PER_TURN).min(TURNS_PER_PUSH_MAX)
}

fn changes_in(call: &SyncCall) -> impl Iterator<Item = &Bytes> {
    let pushes: &[Push] = match call.base() {
        Some(Request::Push(push)) => std::slice::from_ref(push),
        Some(Request::JointPush(joint)) => &joint.parts,
        Some(Request::Hello(_) | Request::Pull(_) | Request::Lookup(_)) | None => &[],
    };
    pushes.iter().flat_map(|push| &push.changes)
}

fn busy(turns: &Pool) -> Problem {
    turns.refusal("many edges are syncing with this node at once: try again")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::future::join_all;
    use skerry_model::{ShardId, Timeline};
    use skerry_pool::Tenant;
    use tokio::time::sleep;

    use super::*;

    const STEP: Duration = Duration::from_millis(100);

    /// When each of these pushes begins, if each takes a quarter of the turns for this time.
    async fn beginnings(control: &AdmissionControl, pushes: usize, time: Duration) -> Vec<Option<Duration>> {
        let began = Instant::now();
        let work = async || {
            let waited = began.elapsed();
            sleep(time).await;
            waited
        };
        join_all((0..pushes).map(async |_| control.write(TURNS_PER_PUSH_MAX, work).await.ok())).await
    }

    #[tokio::test(start_paused = true)]
    async fn pushes_take_turns_in_order_and_a_hello_waits_behind_them() {
        let (control, began) = (AdmissionControl::default(), Instant::now());
        let hello = async { control.enter().await.map(|()| began.elapsed()) };
        let (pushes, hello) = tokio::join!(beginnings(&control, 9, STEP), hello);
        assert_eq!(pushes, [0, 0, 0, 0, 1, 1, 1, 1, 2].map(|steps| Some(STEP * steps)));
        assert_eq!(hello, Ok(2 * STEP));
    }

    #[tokio::test(start_paused = true)]
    async fn the_push_of_another_tenant_passes_those_that_wait() {
        let control = AdmissionControl::default();
        let other = Tenant::named("other".into()).scope(beginnings(&control, 1, STEP));
        let (greedy, other) = tokio::join!(biased; beginnings(&control, 100, STEP), other);
        assert_eq!((greedy[99], other[0]), (Some(24 * STEP), Some(Duration::ZERO)));
    }

    #[tokio::test(start_paused = true)]
    async fn stuck_pushes_give_up_their_turns_and_nobody_waits_for_ever() {
        let pushes = beginnings(&AdmissionControl::default(), 120, 10 * TURN_WAIT_MAX).await;
        assert_eq!((pushes[4], pushes[119]), (Some(TURN_MAX), None));
    }

    #[test]
    fn one_user_leaves_half_of_the_seats_to_the_others() {
        let request = SyncCall::from(Request::Push(Push::probe(
            "van".parse().unwrap(),
            Timeline::from_bytes([0; 16]),
            ShardId::new(0),
        )));
        let (control, user) = (AdmissionControl::default(), Arc::from("greedy"));
        let seats = [Some(&user), None]
            .map(|holder| Vec::from_iter(std::iter::from_fn(|| control.seat(&request, holder, 1_600).ok())));
        let counts = seats.each_ref().map(|seats| (seats.iter().filter(|seat| !seat.is_spare).count(), seats.len()));
        assert_eq!(counts, [(800, 850), (800, 850)]);
        let other = || Vec::from_iter(std::iter::from_fn(|| control.seat(&request, None, 1_600).ok()));
        let of_other_tenant = Tenant::named("other".into()).sync_scope(other);
        assert_eq!(of_other_tenant.iter().filter(|seat| !seat.is_spare).count(), 25);
        drop((seats, of_other_tenant));
        assert_eq!((control.seats(), control.held.lock().len()), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn edges_without_room_return_one_after_another() {
        let control = AdmissionControl::default();
        let returns: Vec<_> = (0..40_000).map(|_| control.next_return_ms()).collect();
        assert_eq!([0, 1, 100, 39_999].map(|at| returns[at]), [5_000, 5_010, 6_000, 300_000]);
        sleep(RETURN_AFTER.1).await;
        assert_eq!(control.next_return_ms(), 5_000);
    }
}
