//! Graphs of transactions that wait for each other, and a search for deadlocks that is slow on purpose.

use std::collections::BTreeSet;

use petgraph::visit::{IntoNeighbors, IntoNodeIdentifiers};
use skerry_host::consensus::network::transaction::LockOwner;
use skerry_model::NodeId;

/// How many others a transaction waits for.
const WAITS: u32 = 50;

/// The owners of `count` waiting transactions, and of those at the end of their waits.
#[must_use]
pub fn owners(count: u32) -> Vec<LockOwner> {
    let owner = |number| LockOwner { began_ms: number, node: NodeId::new(1), number, is_client: true };
    (0..u64::from(count + WAITS)).map(owner).collect()
}

/// Each of `count` transactions waits for the next 50.
#[must_use]
pub fn without_circle(count: u32) -> Vec<(u32, u32)> {
    (0..count).flat_map(|waiter| (1..=WAITS).map(move |ahead| (waiter, waiter + ahead))).collect()
}

/// Searches from each transaction for a way back to itself. Returns those that have one.
pub fn search_from_each<G>(graph: G, owners: &[LockOwner]) -> BTreeSet<LockOwner>
where
    G: IntoNodeIdentifiers<NodeId = u32> + IntoNeighbors,
{
    let is_in_circle = |start: &u32| {
        let (mut is_reached, mut open) = (vec![false; owners.len()], vec![*start]);
        while let Some(waiter) = open.pop() {
            let is_new = |holder: &u32| !std::mem::replace(&mut is_reached[*holder as usize], true);
            open.extend(graph.neighbors(waiter).filter(is_new));
        }
        is_reached[*start as usize]
    };
    graph.node_identifiers().filter(is_in_circle).map(|node| owners[node as usize]).collect()
}
