use proptest::prelude::*;

use super::*;

fn tenant(name: impl ToString) -> Tenant {
    Tenant::named(name.to_string().into())
}

/// Takes single units until the pool refuses.
fn take_all(ledger: &mut Ledger<&str>, name: &str) -> usize {
    std::iter::from_fn(|| ledger.try_take(&tenant(name), 1)).count()
}

fn grants(ledger: &mut Ledger<&'static str>) -> Vec<&'static str> {
    std::iter::from_fn(|| ledger.next_grant()).map(|grant| grant.waiter).collect()
}

#[test]
fn one_tenant_gets_the_limit_and_each_further_one_half_of_what_is_left() {
    let mut ledger = Ledger::new(Size::of(1_000));
    let taken = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"].map(|name| take_all(&mut ledger, name));
    assert_eq!(taken, [1_000, 125, 62, 31, 16, 8, 4, 2, 1, 1]);
    assert_eq!(take_all(&mut ledger, "a"), 0);
}

#[test]
fn tenants_that_wait_take_turns() {
    let mut ledger = Ledger::new(Size::without_reserve(1));
    let mut holder = (tenant("a"), ledger.try_take(&tenant("a"), 1).unwrap());
    for waiter in ["a1", "a2", "a3", "b1", "b2", "c1"] {
        ledger.enqueue(&tenant(&waiter[..1]), 1, waiter);
    }
    let mut order = Vec::new();
    for _ in 0..6 {
        ledger.release(&holder.0, holder.1);
        let grant = ledger.next_grant().unwrap();
        order.push(grant.waiter);
        holder = (grant.tenant, grant.units);
    }
    assert_eq!(order, ["a1", "b1", "c1", "a2", "b2", "a3"]);
}

#[test]
fn the_tenant_that_holds_least_is_served_first() {
    let mut ledger = Ledger::new(Size::without_reserve(4));
    assert_eq!(take_all(&mut ledger, "a"), 4);
    for waiter in ["a1", "a2", "b1", "b2", "b3"] {
        ledger.enqueue(&tenant(&waiter[..1]), 1, waiter);
    }
    ledger.release(&tenant("a"), Units { common: 2, reserve: 0 });
    assert_eq!(grants(&mut ledger), ["b1", "b2"]);
}

#[test]
fn small_requests_pass_a_large_one_only_through_the_reserve() {
    let mut ledger = Ledger::new(Size::of(8));
    let first = ledger.try_take(&tenant("a"), 1).unwrap();
    ledger.enqueue(&tenant("b"), 8, "large");
    assert!(grants(&mut ledger).is_empty());
    assert_eq!(ledger.try_take(&tenant("c"), 1), Some(Units { common: 0, reserve: 1 }));
    assert_eq!(ledger.try_take(&tenant("b"), 1), None);
    ledger.release(&tenant("a"), first);
    assert_eq!(grants(&mut ledger), ["large"]);
}

#[derive(Debug, Clone)]
enum Step {
    Request { tenant: u8, count: usize, waits: bool },
    Release(prop::sample::Index),
    Cancel(prop::sample::Index),
}

fn steps(tenants: u8, limit: usize) -> impl Strategy<Value = Vec<Step>> {
    let request = (0..tenants, 1..=limit, any::<bool>());
    let step = prop_oneof![
        3 => request.prop_map(|(tenant, count, waits)| Step::Request { tenant, count, waits }),
        2 => any::<prop::sample::Index>().prop_map(Step::Release),
        1 => any::<prop::sample::Index>().prop_map(Step::Cancel),
    ];
    prop::collection::vec(step, 0..120)
}

/// A ledger, and the books of its callers.
struct Callers {
    ledger: Ledger<usize>,
    held: Vec<(Tenant, Units)>,
    /// With the number of the request.
    waiting: Vec<(Tenant, Ticket, usize)>,
    served: Vec<usize>,
}

impl Callers {
    fn new(size: Size) -> Self {
        Self { ledger: Ledger::new(size), held: Vec::new(), waiting: Vec::new(), served: Vec::new() }
    }

    fn step(&mut self, number: usize, step: &Step) {
        match *step {
            Step::Request { tenant: name, count, waits } => match self.ledger.try_take(&tenant(name), count) {
                Some(units) => {
                    self.held.push((tenant(name), units));
                    self.served.push(number);
                }
                None if waits => {
                    self.waiting.push((tenant(name), self.ledger.enqueue(&tenant(name), count, number), number));
                }
                None => {}
            },
            Step::Release(index) if !self.held.is_empty() => self.release(index.index(self.held.len())),
            Step::Cancel(index) if !self.waiting.is_empty() => {
                let (tenant, ticket, _) = self.waiting.remove(index.index(self.waiting.len()));
                self.ledger.cancel(&tenant, ticket);
            }
            Step::Release(_) | Step::Cancel(_) => {}
        }
        self.serve();
    }

    fn release(&mut self, position: usize) {
        let (tenant, units) = self.held.remove(position);
        self.ledger.release(&tenant, units);
    }

    fn serve(&mut self) {
        while let Some(Grant { waiter, tenant, units }) = self.ledger.next_grant() {
            self.waiting.retain(|(_, _, number)| *number != waiter);
            self.held.push((tenant, units));
            self.served.push(waiter);
        }
    }
}

proptest! {
    #[test]
    fn the_size_holds_and_every_request_is_served_in_the_end(steps in steps(4, 12)) {
        let size = Size::of(12);
        let mut callers = Callers::new(size);
        for (number, step) in steps.iter().enumerate() {
            callers.step(number, step);
            let sum = |part: fn(&Units) -> usize| callers.held.iter().map(|(_, units)| part(units)).sum::<usize>();
            prop_assert!(sum(|units| units.common) <= size.limit && sum(|units| units.reserve) <= size.reserve);
            prop_assert_eq!(sum(|units| units.total()), callers.ledger.used());
        }
        while !callers.held.is_empty() {
            callers.release(0);
            callers.serve();
        }
        prop_assert!(callers.waiting.is_empty() && callers.ledger.accounts.is_empty() && callers.ledger.line.is_empty());
    }

    #[test]
    fn a_tenant_that_is_alone_is_served_in_order_and_within_the_limit(steps in steps(1, 12)) {
        let mut callers = Callers::new(Size::of(12));
        for (number, step) in steps.iter().enumerate() {
            callers.step(number, step);
            prop_assert!(callers.held.iter().all(|(_, units)| units.reserve == 0));
        }
        prop_assert!(callers.served.is_sorted());
    }
}
