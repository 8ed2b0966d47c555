//! Finds and breaks deadlocks. The leader of each shard reports its long waits to the leader of shard 0. That node looks
//! for strongly connected components in the graph of all waits (Tarjan 1972), in time linear in the size of the graph.
//! In each component, the youngest transaction of a client must give up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use petgraph::algo::TarjanScc;
use petgraph::csr::Csr;
use petgraph::visit::{IntoNeighbors, IntoNodeIdentifiers, NodeIndexable};
use skerry_model::ShardId;
use tokio::time::{Instant, sleep, timeout};

use super::TransactionService;
use crate::messages::transaction::{LockOwner, LockWait, TransactionReply, TransactionRequest};
use crate::node::Shard;
use crate::transactions::limits::{DEADLOCK_OWNERS_MAX, LOCK_WAIT_REPORTED, WAITS_REPORTED_EVERY, WAITS_VALID};

/// Who waits for whom. Its nodes are positions in a list of owners.
pub type WaitGraph = Csr<(), ()>;

/// Builds a graph from waits, each a waiter and a holder.
///
/// # Panics
/// If the waits are not sorted, or if one appears twice.
#[must_use]
pub fn wait_graph(waits: &[(u32, u32)]) -> WaitGraph {
    Csr::from_sorted_edges(waits).expect("the waits are sorted")
}

/// One victim for each set of owners that wait for each other.
pub fn victims<G>(graph: G, owners: &[LockOwner]) -> BTreeSet<LockOwner>
where
    G: IntoNodeIdentifiers<NodeId = u32> + IntoNeighbors + NodeIndexable,
{
    let mut victims = BTreeSet::new();
    TarjanScc::new().run(graph, |component| {
        if component.len() > 1 {
            victims.extend(component.iter().map(|node| owners[*node as usize]).filter(|owner| owner.is_client).max());
        }
    });
    victims
}

/// The latest waits of all shards, on the leader of shard 0.
#[derive(Default)]
pub(super) struct Detector {
    reports: BTreeMap<ShardId, (Instant, Vec<LockWait>)>,
    /// The result of the last search.
    victims: BTreeSet<LockOwner>,
}

impl Detector {
    /// Replaces the waits of a shard and searches again. Returns the number of new deadlocks.
    fn report(&mut self, shard: ShardId, waits: Vec<LockWait>, now: Instant) -> usize {
        self.reports.insert(shard, (now, waits));
        self.reports.retain(|_, (reported, _)| now - *reported <= WAITS_VALID);
        let waits = || self.reports.values().flat_map(|(_, waits)| waits);
        // Only an owner that both waits and is waited for can be in a circle. The search is recursive, so their number is
        // limited. The waits of the youngest ones then end by their time limit.
        let holders: BTreeSet<_> = waits().map(|wait| wait.holder).collect();
        let owners: BTreeSet<_> = waits().map(|wait| wait.waiter).filter(|waiter| holders.contains(waiter)).collect();
        let owners: Vec<_> = owners.into_iter().take(DEADLOCK_OWNERS_MAX).collect();
        let position = |owner| u32::try_from(owners.binary_search(owner).ok()?).ok();
        let edges: BTreeSet<_> =
            waits().filter_map(|wait| Some((position(&wait.waiter)?, position(&wait.holder)?))).collect();
        let found = victims(&wait_graph(&edges.into_iter().collect::<Vec<_>>()), &owners);
        let before = std::mem::replace(&mut self.victims, found);
        self.victims.difference(&before).count()
    }
}

impl TransactionService {
    /// Takes the report of a shard, as the leader of shard 0. Returns the victims of all deadlocks.
    pub(super) fn find_victims(&self, shard: ShardId, waits: Vec<LockWait>) -> Vec<LockOwner> {
        let mut detector = self.0.detector.lock();
        let found = detector.report(shard, waits, Instant::now());
        self.0.counts.deadlocks.fetch_add(found as u64, Ordering::Relaxed);
        detector.victims.iter().copied().collect()
    }

    /// Ends the expired locks of a shard and reports its long waits. Runs until the node stops.
    pub async fn watch_locks(self, shard: Arc<Shard>) {
        let locks = self.0.documents.locks(shard.id);
        let mut has_reported = false;
        loop {
            if !has_reported && locks.table.lock().is_empty() {
                locks.used.notified().await;
            }
            sleep(WAITS_REPORTED_EVERY).await;
            let expired = locks.table.lock().expired(Instant::now());
            expired.into_iter().for_each(|owner| locks.release(owner));
            let mut waits = locks.table.lock().long_waits(LOCK_WAIT_REPORTED, Instant::now());
            if !shard.raft.is_leader() {
                waits.clear();
            }
            // One empty report takes back the earlier waits.
            let is_news = std::mem::replace(&mut has_reported, !waits.is_empty()) || has_reported;
            if !is_news {
                continue;
            }
            let report = self.ask(self.0.node.catalog_shard(), TransactionRequest::Waits(shard.id, waits));
            // Without an answer, the waits end by their time limit.
            let Ok(Ok(TransactionReply::Victims(victims))) = timeout(WAITS_VALID, report).await else { continue };
            for victim in victims {
                self.0.counts.victims.fetch_add(u64::from(locks.table.lock().make_victim(victim)), Ordering::Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use skerry_model::NodeId;

    use super::*;

    /// Owners with odd numbers are clients.
    fn owner(number: u64) -> LockOwner {
        LockOwner { began_ms: number, node: NodeId::new(1), number, is_client: number % 2 == 1 }
    }

    fn report(detector: &mut Detector, shard: u16, waits: &[(u64, u64)], now: Instant) -> Vec<u64> {
        let waits = waits.iter().map(|(waiter, holder)| LockWait { waiter: owner(*waiter), holder: owner(*holder) });
        detector.report(ShardId::new(shard), waits.collect(), now);
        detector.victims.iter().map(|victim| victim.number).collect()
    }

    #[test]
    fn the_youngest_client_of_each_circle_is_its_victim() {
        let (mut detector, now) = (Detector::default(), Instant::now());
        assert!(report(&mut detector, 0, &[(1, 3), (5, 8), (9, 1), (11, 9)], now).is_empty());
        assert_eq!(report(&mut detector, 1, &[(3, 1), (8, 5)], now), [3, 5]);
    }

    #[test]
    fn an_old_report_closes_no_circle() {
        let (mut detector, now) = (Detector::default(), Instant::now());
        report(&mut detector, 0, &[(1, 3)], now);
        assert!(report(&mut detector, 1, &[(3, 1)], now + 2 * WAITS_VALID).is_empty());
    }

    /// The search is recursive, and runs on the stack of a tokio worker.
    #[test]
    fn the_longest_circle_fits_on_the_stack() {
        let count = DEADLOCK_OWNERS_MAX as u64;
        let circle: Vec<_> = (0..count).map(|number| (number, (number + 1) % count)).collect();
        let search = move || report(&mut Detector::default(), 0, &circle, Instant::now());
        assert_eq!(std::thread::Builder::new().stack_size(1 << 20).spawn(search).unwrap().join().unwrap(), [count - 1]);
    }
}
