//! A ledger for tasks: they wait for their units, and return them by dropping a [`Claim`].

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use skerry_model::problem::{Problem, ProblemKind};
use tokio::sync::oneshot;

use crate::ledger::{Grant, Ledger, Size, Ticket, Units};
use crate::tally::counted_ms;
use crate::{PoolName, Tenant};

/// A longer wait is logged.
const LONG_WAIT_MS: u64 = 5_000;

type Waiter = oneshot::Sender<Claim>;

/// Each method acts for the [current tenant](Tenant::current). Clones share the units.
#[derive(Clone)]
pub struct Pool(Arc<Shared>);

struct Shared {
    name: PoolName,
    ledger: Mutex<Ledger<Waiter>>,
}

/// Units that a tenant holds until this is dropped.
#[derive(Debug)]
pub struct Claim {
    pool: Pool,
    tenant: Tenant,
    units: Units,
}

/// Equal pools, one for each key. A pool exists only while it is in use.
pub struct PoolsByKey<K> {
    name: PoolName,
    size: Size,
    pools: Mutex<BTreeMap<K, Weak<Shared>>>,
}

/// Takes a request out of the line if its caller stops waiting.
struct Waiting<'a> {
    pool: &'a Pool,
    tenant: &'a Tenant,
    ticket: Ticket,
}

impl Pool {
    #[must_use]
    pub fn new(name: PoolName, size: Size) -> Self {
        Self(Arc::new(Shared { name, ledger: Mutex::new(Ledger::new(size)) }))
    }

    /// The units that all tenants hold.
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.ledger.lock().used()
    }

    /// How many requests of the tenant wait.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.0.ledger.lock().waiting(&Tenant::current())
    }

    /// Only for a pool in which nobody waits.
    pub fn resize(&self, size: Size) {
        self.0.ledger.lock().size = size;
    }

    /// Waits for units. A request for more than the limit takes the limit.
    pub async fn take(&self, count: usize) -> Claim {
        let tenant = Tenant::current();
        let (ticket, granted) = {
            let mut ledger = self.0.ledger.lock();
            let count = count.min(ledger.size.limit);
            if let Some(units) = ledger.try_take(&tenant, count) {
                return self.claim(tenant, units);
            }
            let (waiter, granted) = oneshot::channel();
            (ledger.enqueue(&tenant, count, waiter), granted)
        };
        let _waiting = Waiting { pool: self, tenant: &tenant, ticket };
        self.0.name.note_wait();
        let began_ms = counted_ms();
        // The request may be first in line now.
        self.change(|_| ());
        let claim = granted.await.expect("a request leaves the line only with its claim, or with its caller");
        if counted_ms().saturating_sub(began_ms) >= LONG_WAIT_MS {
            self.0.name.note_long_wait(&tenant);
        }
        claim
    }

    /// `None` if the tenant would have to wait.
    #[must_use]
    pub fn try_take(&self, count: usize) -> Option<Claim> {
        let tenant = Tenant::current();
        let units = self.0.ledger.lock().try_take(&tenant, count)?;
        Some(self.claim(tenant, units))
    }

    /// For a request to which a limit of its own has closed the common part.
    #[must_use]
    pub fn try_take_reserve(&self, count: usize) -> Option<Claim> {
        let tenant = Tenant::current();
        let units = self.0.ledger.lock().try_take_reserve(&tenant, count)?;
        Some(self.claim(tenant, units))
    }

    /// Takes units even beyond the limit, for work that the limit must not prevent.
    #[must_use]
    pub fn overdraw(&self, count: usize) -> Claim {
        let tenant = Tenant::current();
        let units = self.0.ledger.lock().overdraw(&tenant, count);
        self.claim(tenant, units)
    }

    /// Counts and logs that the tenant has got no units. Returns the problem for its response, which becomes 429.
    pub fn refusal(&self, detail: impl Into<String>) -> Problem {
        self.0.name.note_refusal(&Tenant::current());
        Problem::new(ProblemKind::Overloaded, detail.into())
    }

    fn claim(&self, tenant: Tenant, units: Units) -> Claim {
        Claim { pool: self.clone(), tenant, units }
    }

    /// Changes the ledger, and serves the requests that have room afterwards.
    fn change(&self, change: impl FnOnce(&mut Ledger<Waiter>)) {
        let grants = {
            let mut ledger = self.0.ledger.lock();
            change(&mut ledger);
            Vec::from_iter(std::iter::from_fn(|| ledger.next_grant()))
        };
        for Grant { waiter, tenant, units } in grants {
            // If the caller has just stopped waiting, dropping the claim passes its units on.
            drop(waiter.send(self.claim(tenant, units)));
        }
    }
}

impl<K: Ord> PoolsByKey<K> {
    #[must_use]
    pub const fn new(name: PoolName, size: Size) -> Self {
        Self { name, size, pools: Mutex::new(BTreeMap::new()) }
    }

    pub fn of(&self, key: K) -> Pool {
        let mut pools = self.pools.lock();
        if let Some(shared) = pools.get(&key).and_then(Weak::upgrade) {
            return Pool(shared);
        }
        let pool = Pool::new(self.name, self.size);
        pools.retain(|_, pool| pool.strong_count() > 0);
        pools.insert(key, Arc::downgrade(&pool.0));
        pool
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pool").field(&self.0.name).finish()
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.pool.change(|ledger| ledger.cancel(self.tenant, self.ticket));
    }
}

impl Claim {
    #[must_use]
    pub const fn count(&self) -> usize {
        self.units.total()
    }

    #[must_use]
    pub const fn is_from_reserve(&self) -> bool {
        self.units.reserve > 0
    }

    pub fn shrink_to(&mut self, count: usize) {
        let excess = self.units.beyond(count);
        if excess.total() > 0 {
            self.units -= excess;
            self.pool.change(|ledger| ledger.release(&self.tenant, excess));
        }
    }

    /// Shrinks or grows without waiting. Returns `false`, and changes nothing, if the claim's tenant gets no more units.
    pub fn try_resize(&mut self, count: usize) -> bool {
        self.shrink_to(count);
        let more = count - self.count();
        more == 0 || self.pool.0.ledger.lock().try_take(&self.tenant, more).map(|units| self.units += units).is_some()
    }

    /// Adds a claim of the same tenant on the same pool.
    pub fn merge(&mut self, mut other: Self) {
        assert!(Arc::ptr_eq(&self.pool.0, &other.pool.0) && self.tenant == other.tenant, "the claims have one account");
        self.units += std::mem::take(&mut other.units);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{FutureExt as _, poll};

    use super::*;

    fn tenant(name: &str) -> Tenant {
        Tenant::named(name.into())
    }

    #[tokio::test]
    async fn another_tenant_passes_the_queue_of_a_greedy_one() {
        let pool = Pool::new(PoolName::Store, Size::of(4));
        let all = tenant("greedy").scope(pool.take(100)).await;
        let mut more = pin!(tenant("greedy").scope(pool.take(1)));
        assert!(poll!(&mut more).is_pending());
        let other = tenant("modest").scope(pool.take(1)).now_or_never().unwrap();
        assert_eq!((all.count(), other.is_from_reserve(), pool.used()), (4, true, 5));
        drop(all);
        assert!(!more.await.is_from_reserve());
    }

    #[tokio::test]
    async fn a_caller_that_stops_waiting_keeps_nothing() {
        let pool = Pool::new(PoolName::Store, Size::of(4));
        let mut first = pool.take(3).await;
        let mut large = Box::pin(pool.take(4));
        let mut small = Box::pin(pool.take(1));
        assert!(poll!(&mut large).is_pending() && poll!(&mut small).is_pending());
        drop(large);
        assert_eq!(pool.used(), 4);
        drop(small);
        assert!(first.try_resize(4) && !first.try_resize(5) && first.try_resize(2));
        assert_eq!(pool.used(), 2);
    }

    #[tokio::test]
    async fn a_spawned_task_keeps_its_tenant_only_if_that_is_carried() {
        let current = || async { Tenant::of_request() };
        let spawned = async { [tokio::spawn(Tenant::carry(current())).await, tokio::spawn(current()).await] };
        assert_eq!(tenant("ann").scope(spawned).await.map(Result::unwrap), [Some(tenant("ann")), None]);
    }

    #[test]
    fn each_name_has_a_tally_of_its_own() {
        assert!(PoolName::ALL.iter().enumerate().all(|(position, name)| *name as usize == position));
        let refusal = Pool::new(PoolName::Console, Size::of(1)).refusal("full");
        assert_eq!((refusal.kind, PoolName::Console.tally().refusals()), (ProblemKind::Overloaded, 1));
    }
}
