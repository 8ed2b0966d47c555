//! The clients that write to shared collections under the ledger of `checkers/ledger.rs`. They make *payments*, which are
//! transactions, and repeat some of them in another cluster. They read payments and the orders of edges in read-only
//! transactions. They also count on a counter that is reset, and write to a collection that is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use skerry_api::access::Principal;
use skerry_api::documents::Documents as _;
use skerry_api::transactions::{Marked, Transactions as _};
use skerry_host::api::Services;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, Conditions, Consistency, Match, WriteRequest};
use skerry_model::transaction::{Action, Committed, Transaction};

use super::super::World;
use super::super::edges::{ORDER_DOCUMENTS, STRICT};
use super::super::machine::Machine;
use crate::checkers::ledger::{Ledger, Mark, Witness};
use crate::checkers::{Added, COUNTER_BASE, Shown, orders};
use crate::cities::CITIES;

const PURSES: &str = "purses";
const SLIPS: &str = "slips";
/// The operator deletes this collection and creates it again.
pub(super) const STALLS: &str = "stalls";
pub(in crate::simulation) const COLLECTIONS: [(&str, Policy); 3] =
    [(PURSES, Policy::Counter), (SLIPS, Policy::Json), (STALLS, Policy::Json)];
/// How many writes of each [`Purchase`] a world has at most.
const WRITES_MAX: u32 = 90;
/// How many increments fit into one counter.
const DIGITS: u32 = 30;
/// The chance that a client of a cluster begins a request in a tick.
const CHANCE: f64 = 0.016;

pub(super) static PAYMENT_DOCUMENTS: LazyLock<BTreeSet<Address>> = LazyLock::new(|| Purchase::Payment.documents());
/// All documents of the ledger.
pub(super) static DOCUMENTS: LazyLock<BTreeSet<Address>> = LazyLock::new(|| {
    let own = [Purchase::Payment, Purchase::Visit, Purchase::Rent].into_iter().flat_map(Purchase::documents);
    own.chain(ORDER_DOCUMENTS.iter().cloned()).collect()
});

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purchase {
    Payment,
    /// An increment of a counter that clients reset.
    Visit,
    /// A write to [`STALLS`].
    Rent,
}

impl Purchase {
    pub(super) fn documents(self) -> BTreeSet<Address> {
        (0..WRITES_MAX).flat_map(|number| self.marks(number)).map(|(at, _)| address(&at)).collect()
    }

    fn name(self, number: u32) -> String {
        format!("{self:?}-{number}")
    }

    fn marks(self, number: u32) -> Vec<Mark> {
        let amount = COUNTER_BASE.pow(number % DIGITS);
        let counter = |name| (format!("{PURSES}/{name}-{}", number / DIGITS), Added::Increment(amount));
        let page = |collection, page| (format!("{collection}/page-{page}"), Added::Part(self.name(number)));
        match (self, number % 5) {
            (Self::Visit, _) => vec![counter("door")],
            (Self::Rent, _) => vec![page(STALLS, number % 2)],
            (Self::Payment, 0) => vec![counter("a"), counter("b")],
            (Self::Payment, 1) => vec![counter("b"), page(SLIPS, 0)],
            (Self::Payment, 2) => vec![counter("a"), page(SLIPS, 0), page(SLIPS, 1)],
            (Self::Payment, 3) => vec![counter("b"), page(STRICT, 0)],
            (Self::Payment, _) => vec![counter("a")],
        }
    }

    fn transaction(self, number: u32) -> Transaction {
        let action = |(at, added): Mark| {
            let write = match added {
                Added::Increment(by) => Write::Operation(json!({ "inc": by })),
                Added::Part(_) | Added::Letter(_) => Write::Patch(json!({ self.name(number): 0 })),
            };
            (address(&at), Action::Write(write.into()))
        };
        Transaction::new(self.marks(number).into_iter().map(action).collect()).expect("its documents differ")
    }
}

/// The clients of all clusters of a world. Clones share them.
#[derive(Debug, Clone)]
pub(in crate::simulation) struct Customers {
    pub(in crate::simulation) ledger: Arc<Mutex<Ledger>>,
    plans: Arc<Mutex<Plans>>,
}

#[derive(Debug)]
struct Plans {
    random: StdRng,
    /// The number of the next write of each kind.
    next: BTreeMap<Purchase, u32>,
    /// The payments with a key that were sent once, and their clusters. `None` until the clusters are linked.
    repeatable: Option<Vec<(u32, usize)>>,
    /// The first commit of each acknowledged payment with a key.
    commits: BTreeMap<u32, String>,
    /// Each unanswered write at a node holds a clone.
    writing: Arc<()>,
}

impl Customers {
    pub(super) fn new(seed: u64) -> Self {
        let mut ledger = Ledger::default();
        (0..orders::ORDERS).for_each(|order| ledger.begin(&orders::label(order), orders::marks(order)));
        let plans = Plans {
            random: StdRng::seed_from_u64(seed),
            next: BTreeMap::new(),
            repeatable: None,
            commits: BTreeMap::new(),
            writing: Arc::default(),
        };
        Self { ledger: Arc::new(Mutex::new(ledger)), plans: Arc::new(Mutex::new(plans)) }
    }

    /// From now on, payments are repeated in other clusters.
    pub(super) fn begin_repeats(&self) {
        self.plans.lock().repeatable.get_or_insert_default();
    }

    /// Perhaps begins a request in a cluster.
    pub(in crate::simulation) fn ask(&self, world: &World) {
        let (at, kind) = {
            let random = &mut self.plans.lock().random;
            if !random.random_bool(CHANCE) {
                return;
            }
            (random.random_range(0..world.machines.len()), random.random_range(0..24))
        };
        let (machine, city) = (&world.machines[at], world.number());
        match kind {
            0..3 => self.buy(machine, city, Purchase::Payment, false),
            3..6 => self.buy(machine, city, Purchase::Payment, true),
            6 | 7 => self.repeat(machine, city),
            8 | 9 => self.buy(machine, city, Purchase::Visit, false),
            10 | 11 => self.buy(machine, city, Purchase::Rent, false),
            12 => self.buy_at_edge(world, Purchase::Visit),
            13 => self.buy_at_edge(world, Purchase::Rent),
            14 => self.reset(machine),
            15..20 => self.read(world, at, &PAYMENT_DOCUMENTS),
            _ => self.read(world, at, &ORDER_DOCUMENTS),
        }
    }

    pub(super) fn are_writing(&self) -> bool {
        Arc::strong_count(&self.plans.lock().writing) > 1
    }

    fn spawn_write(&self, machine: &Machine, write: impl Future<Output = ()> + Send + 'static) {
        let writing = Arc::clone(&self.plans.lock().writing);
        machine.spawn(async move {
            write.await;
            drop(writing);
        });
    }

    /// Enters a write in the ledger. `None` if no number is left.
    fn begin(&self, purchase: Purchase) -> Option<u32> {
        let mut plans = self.plans.lock();
        let next = plans.next.entry(purchase).or_default();
        let number = Some(*next).filter(|number| *number < WRITES_MAX)?;
        *next += 1;
        self.ledger.lock().begin(&purchase.name(number), purchase.marks(number));
        Some(number)
    }

    pub(super) fn buy(&self, machine: &Machine, city: usize, purchase: Purchase, has_key: bool) {
        let Some(services) = machine.services() else { return };
        let Some(number) = self.begin(purchase) else { return };
        if has_key && let Some(repeatable) = &mut self.plans.lock().repeatable {
            repeatable.push((number, city));
        }
        let ledger = Arc::clone(&self.ledger);
        let plans = Arc::clone(&self.plans);
        self.spawn_write(machine, async move {
            if let Ok(committed) = send(&services, purchase, number, has_key).await.result {
                plans.lock().commits.extend(has_key.then_some((number, without_timeline(&committed.scn))));
                ledger.lock().acknowledge(&purchase.name(number), Witness::Cluster(city));
            }
        });
    }

    fn buy_at_edge(&self, world: &World, purchase: Purchase) {
        if world.edges.is_empty() {
            return;
        }
        let Some(number) = self.begin(purchase) else { return };
        let ledger = Arc::clone(&self.ledger);
        world.edges.spawn(0, |edge| {
            Box::pin(async move {
                if edge.transact(purchase.transaction(number), None).await.is_ok() {
                    ledger.lock().acknowledge(&purchase.name(number), Witness::Edge);
                }
            })
        });
    }

    /// Repeats the oldest payment of another cluster, as a client does after a failover.
    fn repeat(&self, machine: &Machine, city: usize) {
        let Some(services) = machine.services() else { return };
        let take = |all: &mut Vec<(u32, usize)>| all.extract_if(.., |(_, first)| *first != city).next();
        let Some((number, _)) = self.plans.lock().repeatable.as_mut().and_then(take) else { return };
        let (ledger, name) = (Arc::clone(&self.ledger), Purchase::Payment.name(number));
        let plans = Arc::clone(&self.plans);
        self.spawn_write(machine, async move {
            let before = read_together(&services, &PAYMENT_DOCUMENTS).await.unwrap_or_default();

            ledger.lock().repeat(&name);
            let answer = send(&services, Purchase::Payment, number, true).await;
            if let Ok(committed) = answer.result {
                // After a failover, the mark can also stand on the response of this very request.
                let first = plans.lock().commits.get(&number).cloned();
                let is_first_commit = first.map(|first| first == without_timeline(&committed.scn));
                let mut ledger = ledger.lock();
                ledger.answer_repeat(&name, if answer.is_repeated { is_first_commit } else { Some(false) }, &before);
                ledger.acknowledge(&name, Witness::Cluster(city));
            }
        });
    }

    /// Deletes the counter of the latest visits. The condition ensures that the delete sees exactly the value that was read.
    fn reset(&self, machine: &Machine) {
        let Some(Services { documents, .. }) = machine.services() else { return };
        let latest = self.plans.lock().next.get(&Purchase::Visit).map_or(0, |next| next - 1);
        let (ledger, (at, _)) = (Arc::clone(&self.ledger), Purchase::Visit.marks(latest).remove(0));
        self.spawn_write(machine, async move {
            let Ok(read) = documents.get(address(&at), Consistency::Linearizable).await else { return };
            ledger.lock().delete(&[(at.clone(), Some((read.view.bytes().clone(), 0)))].into());
            let conditions = Conditions { if_match: Some(Match::Tags(vec![read.stamp.etag])), if_none_match: None };
            let is_done =
                documents.write(address(&at), WriteRequest { conditions, ..Write::Delete.into() }).await.is_ok();
            tracing::info!(at, is_done, "a counter was reset");
        });
    }

    pub(super) fn read(&self, world: &World, at: usize, documents: &'static BTreeSet<Address>) {
        let Some(services) = world.machines[at].services() else { return };
        let (ledger, reader) = (Arc::clone(&self.ledger), format!("{} at {:?}", CITIES[world.number()], world.now()));
        world.machines[at].spawn(async move {
            if let Ok(shown) = read_together(&services, documents).await {
                ledger.lock().read(&reader, &shown);
            }
        });
    }
}

async fn send(
    services: &Services,
    purchase: Purchase,
    number: u32,
    has_key: bool,
) -> Marked<Result<Committed, Problem>> {
    let write = purchase.name(number);
    let key = has_key.then(|| write.parse().expect("it is a valid key"));
    let answer =
        services.transactions.run_marked(&Principal::local_operator(), purchase.transaction(number), key).await;
    tracing::info!(write, has_key, answer.is_repeated, result = ?answer.result.as_ref().map(|it| &it.scn), "a write was answered");
    answer
}

/// Runs a read-only transaction.
pub(super) async fn read_together(services: &Services, documents: &BTreeSet<Address>) -> Result<Shown, Problem> {
    let transaction = Transaction::new(documents.iter().map(|at| (at.clone(), Action::Read)).collect())?;
    let read = services.transactions.run(&Principal::local_operator(), transaction, None).await?.documents;
    Ok(read.into_iter().map(|(at, it)| (at.to_string(), it.view.map(|view| (view.bytes().clone(), 0)))).collect())
}

fn address(document: &str) -> Address {
    document.parse().expect("it is a valid address")
}

/// A cluster puts its own timeline before the SCN of a repeated response.
fn without_timeline(moment: &str) -> String {
    moment.rsplit('.').next().unwrap_or(moment).to_owned()
}
