//! Edges write the orders of `checkers/orders.rs` as transactions, and the world shows their versions to that ledger.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use skerry_edge::Operation;
use skerry_edge::replica::StrandedChange;
use skerry_host::node::Node;
use skerry_host::shard::read;
use skerry_model::engine::Write;
use skerry_model::request::{Address, Conditions, Match, WriteRequest};
use skerry_model::transaction::{Action, Transaction};
use skerry_model::{ShardId, VersionId};

use super::super::World;
use super::super::transactions::versions_after;
use super::machine::EdgeMachine;
use super::{CHANGING, COLLECTING, COUNTING, name, shown_by_node};
use crate::checkers::loss::Loss;
use crate::checkers::orders::{ORDERS, OrderVersions, amount, label, members, orders_in, whole_orders};

/// The chance that an edge begins an order in a tick.
const CHANCE: f64 = 0.003;
/// The share of orders that also book a seat, in the worlds that have seats.
const BOOKING: f64 = 0.4;
/// So many consecutive orders want the same seat. The core refuses all but the first.
const RIVALS: u32 = 6;

/// The documents of all orders.
pub(crate) static DOCUMENTS: LazyLock<BTreeSet<Address>> =
    LazyLock::new(|| (0..ORDERS).flat_map(members).map(|document| address(&document)).collect());

pub(crate) struct Tills {
    random: StdRng,
    /// The numbers of the coming orders, the next one last.
    unused: Vec<u32>,
    has_seats: bool,
    /// The orders that an edge has acknowledged. Cloned by every order under way.
    stored: Arc<Mutex<BTreeSet<u32>>>,
    /// The orders of which a recovered node had only a part. Their edges must have the rest as stranded changes.
    torn: BTreeSet<u32>,
    /// `None` while the core is lost, and in linked clusters, whose orders `checkers/ledger.rs` checks.
    watch: Option<VersionWatch>,
}

#[derive(Default)]
struct VersionWatch {
    /// The highest log index that was seen of each shard.
    reached: BTreeMap<ShardId, u64>,
    newest: BTreeMap<Address, VersionId>,
    ledger: OrderVersions,
}

impl Tills {
    /// `city` is the number of the cluster among linked ones.
    pub(super) fn new(seed: u64, city: Option<usize>) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        Self {
            has_seats: random.random_ratio(1, 3),
            random,
            unused: (0..ORDERS).rev().filter(|order| city.is_none_or(|city| *order as usize % 3 == city)).collect(),
            stored: Arc::default(),
            torn: BTreeSet::new(),
            watch: city.is_none().then(VersionWatch::default),
        }
    }

    /// Starts new orders, at random.
    pub(super) fn ask(&mut self, edges: &[EdgeMachine]) {
        for machine in edges {
            if machine.edge().is_some() && self.random.random_bool(CHANCE) {
                self.order(machine);
            }
        }
    }

    /// Starts the next order at an edge, if that runs.
    pub(super) fn order(&mut self, machine: &EdgeMachine) {
        let Some(edge) = machine.edge().cloned() else { return };
        let Some(order) = self.unused.pop() else { return };
        let mut writes = writes(order, self.has_seats && self.random.random_bool(BOOKING));
        let (stored, replica) = (Arc::clone(&self.stored), machine.replica.clone());
        machine.spawn(async move {
            let is_stored = if writes.len() == 1 {
                let (at, write) = writes.remove(0);
                edge.write(at, write).await.is_ok()
            } else {
                let actions = writes.into_iter().map(|(at, write)| (at, Action::Write(write))).collect();
                edge.transact(Transaction::new(actions).expect("its documents differ"), None).await.is_ok()
            };
            tracing::info!(%replica, order, is_stored, "an order was written");
            stored.lock().extend(is_stored.then_some(order));
        });
    }

    pub(super) fn are_busy(&self) -> bool {
        Arc::strong_count(&self.stored) > 1
    }

    /// The orders that the edges have acknowledged.
    pub(crate) fn stored(&self) -> BTreeSet<u32> {
        self.stored.lock().clone()
    }

    pub(super) fn may_be_torn(&self, order: u32) -> bool {
        self.torn.contains(&order)
    }

    pub(super) fn lose_core(&mut self) {
        self.watch = None;
    }

    /// Checks the versions that no node had before.
    pub(crate) fn look(&mut self, node: &Node) -> Result<(), String> {
        let Some(VersionWatch { reached, newest, ledger }) = &mut self.watch else { return Ok(()) };
        for shard in node.shards() {
            let (index, seen) = (shard.state.progress().index, reached.entry(shard.id).or_default());
            if index <= *seen {
                continue;
            }
            *seen = index;
            for at in DOCUMENTS.iter().filter(|at| node.shard_of(&at.collection, &at.key).id == shard.id) {
                let known = newest.entry(at.clone()).or_insert(VersionId::ZERO);
                for version in versions_after(shard, at, *known)?.into_iter().rev() {
                    *known = version.id;
                    let view = version.view.ok_or_else(|| format!("{at} was deleted"))?;
                    ledger.next(&name(at), version.id.scn.bits(), view.bytes())?;
                }
            }
        }
        Ok(())
    }
}

impl World {
    /// Begins a transaction at the first edge, if that runs.
    pub fn transact_at_edge(&self, transaction: Transaction) {
        let Some(edge) = self.edges.machines[0].edge().cloned() else { return };
        self.edges.machines[0].spawn(async move { drop(edge.transact(transaction, None).await) });
    }

    /// Checks the orders of a restored node, and follows their versions from there. The logs in the copy of a folder end at
    /// different moments, unlike those of one cut.
    pub(in crate::simulation) fn check_restored_orders(&mut self, at: usize, loss: &Loss) -> Result<(), String> {
        if self.city.is_some() {
            return Ok(());
        }
        self.await_no_intents(&[at])?;
        let (node, tills) = (self.machines[at].node().ok_or("the restored node does not run")?, &mut self.edges.tills);
        let shown = shown_by_node(&node).ok_or("the restored node shows nothing")?;
        let torn = RefCell::new(&mut tills.torn);
        whole_orders(&shown, |order| {
            let Some(excuse) = loss.excuse_for_tear(members(order)) else { return false };
            self.findings.excuse(excuse, label(order), "the recovered node has only a part of it");
            torn.borrow_mut().insert(order);
            true
        })?;
        let watch = tills.watch.insert(VersionWatch::default());
        for at in DOCUMENTS.iter() {
            let state = &node.shard_of(&at.collection, &at.key).state;
            let Some(id) = state.catalog().collection(&at.collection).map(|it| it.id) else { continue };
            if let Some((_, newest)) = read::newest(&state.store(), id, &at.key).map_err(|error| error.to_string())? {
                watch.newest.insert(at.clone(), newest.id);
                newest.view.iter().for_each(|view| watch.ledger.begin(&name(at), view.bytes()));
            }
        }
        Ok(())
    }

    /// Checks that each stored order is whole or stranded. The edges must have listed their stranded changes.
    pub(in crate::simulation) fn check_orders(&self) -> Result<(), String> {
        if self.city.is_some() {
            return Ok(());
        }
        let stored = self.edges.tills.stored();
        let stranded: BTreeSet<_> = self.edges.stranded.lock().values().flatten().flat_map(stranded_orders).collect();
        for (replica, shown) in self.shown() {
            let whole = whole_orders(&shown, |order| self.edges.tills.may_be_torn(order) && stranded.contains(&order))?;
            if let Some(lost) = stored.difference(&whole).find(|order| !stranded.contains(*order)) {
                return Err(format!("order {lost} is neither at {replica} nor stranded"));
            }
        }
        Ok(())
    }
}

/// The collection of the seats, and the beginning of their keys.
pub(super) fn seats() -> Address {
    address(&format!("{CHANGING}/seat-"))
}

fn address(document: &str) -> Address {
    document.parse().expect("it is a valid address")
}

fn writes(order: u32, books_seat: bool) -> Vec<(Address, WriteRequest)> {
    let label = label(order);
    let member = |document: String| {
        let at = address(&document);
        let write = match at.collection.as_str() {
            COUNTING => Write::Operation(json!({ "inc": amount(order) })),
            COLLECTING => Write::Operation(json!({ "add": label })),
            _ => Write::Patch(json!({ &label: 0 })),
        };
        (at, WriteRequest::new(write))
    };
    let seat = books_seat.then(|| {
        let conditions = Conditions { if_none_match: Some(Match::Any), ..Conditions::default() };
        let write = Write::Put(serde_json::Map::from_iter([(label.clone(), 0.into())]));
        (address(&format!("{}{}", seats(), order / RIVALS)), WriteRequest { write, base: None, conditions })
    });
    members(order).into_iter().map(member).chain(seat).collect()
}

fn stranded_orders(change: &StrandedChange) -> Vec<u32> {
    let Some(collection) = &change.collection else { return Vec::new() };
    let of = |json: &[u8]| orders_in(&format!("{collection}/{}", change.key), json);
    match &change.operation {
        Operation::Patch { patch: json, .. } | Operation::Operate { operation: json, .. } => of(json),
        Operation::Put { document, seen } => {
            let before = seen.as_ref().map(|seen| of(seen.bytes())).unwrap_or_default();
            of(document.bytes()).into_iter().filter(|order| !before.contains(order)).collect()
        }
        Operation::Delete | Operation::Nothing | Operation::Settle { .. } => Vec::new(),
    }
}
