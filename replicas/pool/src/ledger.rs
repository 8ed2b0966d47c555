//! Decides which tenant gets the units of a pool. It knows nothing of tasks or time.
//!
//! - The **common part** serves anybody. If requests wait for it, the tenant that holds least comes first (max-min fairness), and
//!   tenants that hold equally much take turns. The requests of one tenant keep their order.
//! - The **reserve** serves a request that the common part cannot, if the tenant then holds no more than stays free in the reserve
//!   (after Choudhury and Hahne 1998, dynamic thresholds). A tenant that holds nothing gets any request that fits. So the second
//!   greedy tenant takes half of the reserve, the third one a quarter, and so on.
//!
//! Invariants: a tenant that is alone never gets the reserve, so the pool is a fair semaphore for it. No request takes the common part
//! before the first one in line, so a large request is not starved by small ones. Only [`Ledger::overdraw`] exceeds the size.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{AddAssign, SubAssign};

use crate::Tenant;

#[cfg(test)]
mod tests;

/// The usual reserve is this part of the limit.
const RESERVE_ONE_IN: usize = 4;

/// The units of a pool, such as bytes or streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    /// The common part, and the most that one tenant holds.
    pub limit: usize,
    /// At most the limit.
    pub reserve: usize,
}

impl Size {
    /// A limit with the usual reserve above it.
    #[must_use]
    pub const fn of(limit: usize) -> Self {
        Self { limit, reserve: limit.div_ceil(RESERVE_ONE_IN) }
    }

    /// Tenants only take turns.
    #[must_use]
    pub const fn without_reserve(limit: usize) -> Self {
        Self { limit, reserve: 0 }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Units {
    pub(crate) common: usize,
    pub(crate) reserve: usize,
}

/// Identifies a waiting request. Later requests have higher tickets.
pub(crate) type Ticket = u64;

/// `W` stands for a caller that waits.
pub(crate) struct Ledger<W> {
    pub(crate) size: Size,
    used: Units,
    /// Only the tenants that hold units or wait.
    accounts: BTreeMap<Tenant, Account<W>>,
    /// The tenants that wait, by their [`Account::place`].
    line: BTreeSet<((usize, Ticket), Tenant)>,
    tickets: Ticket,
}

struct Account<W> {
    held: usize,
    /// Renewed when the tenant begins to wait, and each time that it is served.
    turn: Ticket,
    waiting: BTreeMap<Ticket, (usize, W)>,
}

pub(crate) struct Grant<W> {
    pub(crate) waiter: W,
    pub(crate) tenant: Tenant,
    pub(crate) units: Units,
}

impl<W> Ledger<W> {
    pub(crate) fn new(size: Size) -> Self {
        assert!(size.reserve <= size.limit, "a tenant that is alone must not get the reserve");
        Self { size, used: Units::default(), accounts: BTreeMap::new(), line: BTreeSet::new(), tickets: 0 }
    }

    pub(crate) const fn used(&self) -> usize {
        self.used.total()
    }

    pub(crate) fn waiting(&self, tenant: &Tenant) -> usize {
        self.accounts.get(tenant).map_or(0, |account| account.waiting.len())
    }

    /// Takes units if the tenant need not wait for them.
    pub(crate) fn try_take(&mut self, tenant: &Tenant, count: usize) -> Option<Units> {
        match self.in_common(count).filter(|_| self.line.is_empty()) {
            Some(units) => Some(self.charge(tenant, units)),
            None => self.try_take_reserve(tenant, count),
        }
    }

    pub(crate) fn try_take_reserve(&mut self, tenant: &Tenant, count: usize) -> Option<Units> {
        let account = self.accounts.get(tenant);
        if account.is_some_and(|account| !account.waiting.is_empty()) {
            return None;
        }
        let units = self.in_reserve(account.map_or(0, |account| account.held), count)?;
        Some(self.charge(tenant, units))
    }

    /// Takes units of the common part, even beyond its limit.
    pub(crate) fn overdraw(&mut self, tenant: &Tenant, count: usize) -> Units {
        self.charge(tenant, Units { common: count, reserve: 0 })
    }

    /// Lets a request wait. After this and each of the next two methods, call [`Self::next_grant`] until it has none.
    pub(crate) fn enqueue(&mut self, tenant: &Tenant, count: usize, waiter: W) -> Ticket {
        assert!(count <= self.size.limit, "the request would wait for ever");
        let ticket = self.next_ticket();
        self.update(tenant, |account| {
            if account.waiting.is_empty() {
                account.turn = ticket;
            }
            account.waiting.insert(ticket, (count, waiter));
        });
        ticket
    }

    /// Has no effect on a request that was served.
    pub(crate) fn cancel(&mut self, tenant: &Tenant, ticket: Ticket) {
        self.update(tenant, |account| account.waiting.remove(&ticket));
    }

    pub(crate) fn release(&mut self, tenant: &Tenant, units: Units) {
        self.used -= units;
        self.update(tenant, |account| account.held -= units.total());
    }

    /// Serves the first request in line, if there is room for it.
    pub(crate) fn next_grant(&mut self) -> Option<Grant<W>> {
        let ((held, _), tenant) = self.line.first()?;
        let (_, (count, _)) = self.accounts[tenant].waiting.first_key_value().expect("a tenant in line waits");
        let units = self.in_common(*count).or_else(|| self.in_reserve(*held, *count))?;
        let tenant = tenant.clone();
        let turn = self.next_ticket();
        let (_, (_, waiter)) = self.update(&tenant, |account| {
            account.turn = turn;
            account.waiting.pop_first().expect("a tenant in line waits")
        });
        self.charge(&tenant, units);
        Some(Grant { waiter, tenant, units })
    }

    fn in_common(&self, count: usize) -> Option<Units> {
        (count <= self.size.limit.saturating_sub(self.used.common)).then_some(Units { common: count, reserve: 0 })
    }

    fn in_reserve(&self, held: usize, count: usize) -> Option<Units> {
        let free_afterwards = self.size.reserve.checked_sub(self.used.reserve.checked_add(count)?)?;
        (held == 0 || held + count <= free_afterwards).then_some(Units { common: 0, reserve: count })
    }

    fn charge(&mut self, tenant: &Tenant, units: Units) -> Units {
        self.used += units;
        self.update(tenant, |account| account.held += units.total());
        units
    }

    const fn next_ticket(&mut self) -> Ticket {
        self.tickets += 1;
        self.tickets
    }

    /// Changes an account, and keeps the line in order.
    fn update<T>(&mut self, tenant: &Tenant, change: impl FnOnce(&mut Account<W>) -> T) -> T {
        let new = || Account { held: 0, turn: 0, waiting: BTreeMap::new() };
        let account = self.accounts.entry(tenant.clone()).or_insert_with(new);
        if let Some(place) = account.place() {
            self.line.remove(&(place, tenant.clone()));
        }
        let result = change(account);
        if let Some(place) = account.place() {
            self.line.insert((place, tenant.clone()));
        } else if account.held == 0 {
            self.accounts.remove(tenant);
        }
        result
    }
}

impl<W> Account<W> {
    /// `None` unless the tenant waits.
    fn place(&self) -> Option<(usize, Ticket)> {
        (!self.waiting.is_empty()).then_some((self.held, self.turn))
    }
}

impl Units {
    pub(crate) const fn total(self) -> usize {
        self.common + self.reserve
    }

    /// The units beyond `count`. Those of the reserve come first, because that is scarcer.
    pub(crate) fn beyond(self, count: usize) -> Self {
        let excess = self.total().saturating_sub(count);
        let reserve = self.reserve.min(excess);
        Self { common: excess - reserve, reserve }
    }
}

impl AddAssign for Units {
    fn add_assign(&mut self, other: Self) {
        self.common += other.common;
        self.reserve += other.reserve;
    }
}

impl SubAssign for Units {
    fn sub_assign(&mut self, other: Self) {
        self.common -= other.common;
        self.reserve -= other.reserve;
    }
}
