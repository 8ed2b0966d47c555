//! Thousands of edges as the core sees them: each one copies its documents and then waits for changes. They store only keys.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use skerry_channel::enrolment::EnrolmentToken;
use skerry_channel::subscription::Subscription;
use skerry_tls::Trust;
use tokio::runtime::Runtime;
use tokio::sync::watch;

pub use self::connection::Connection;
use self::member::Member;
use crate::processes::until;

mod connection;
mod member;

/// How many edges connect at the same time.
const STARTED_TOGETHER: usize = 100;
/// The documents that each edge writes in one [`Crowd::work`].
pub const ORDERS_PER_SHIFT: usize = 5;

/// How edges reach a guarded core.
#[derive(Default)]
pub struct CrowdAccess {
    pub authority: Option<PathBuf>,
    /// For the names `simulated-*`.
    pub enrolment: Option<EnrolmentToken>,
}

/// Sums over all edges.
#[derive(Default)]
struct Tally {
    copied: AtomicUsize,
    documents: AtomicUsize,
    written: AtomicUsize,
    accepted: AtomicUsize,
    sent_away: AtomicUsize,
}

/// Edges that run until this is dropped. Those with an odd number speak protocol 2, the others protocol 3.
pub struct Crowd {
    _runtime: Runtime,
    edges: usize,
    tally: Arc<Tally>,
    shifts: watch::Sender<usize>,
}

impl Crowd {
    /// Starts edges, the same number at each of the nodes, and waits until all have their first copy.
    pub fn start(nodes: &[String], edges: usize, subscription: impl Fn(usize) -> Subscription) -> Self {
        Self::start_with(&CrowdAccess::default(), nodes, edges, subscription)
    }

    pub fn start_with(
        access: &CrowdAccess,
        nodes: &[String],
        edges: usize,
        subscription: impl Fn(usize) -> Subscription,
    ) -> Self {
        skerry_api::open_files::raise();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime can be had");
        let (tally, shifts) = (Arc::<Tally>::default(), watch::Sender::new(0));
        let trust = access.authority.as_deref().map_or(Trust::Nobody, Trust::Only);
        let nodes: Vec<_> = nodes.iter().map(|node| Connection::to(node, trust)).collect();
        for (number, node) in (1..=edges).zip(nodes.iter().cycle()) {
            let member = Member::new(number, node.another(), subscription(number), Arc::clone(&tally));
            runtime.spawn(member.run(access.enrolment.as_ref().map(|token| token.secret.reveal()), shifts.subscribe()));
            if number.is_multiple_of(STARTED_TOGETHER) || number == edges {
                until("edges to wait for changes", || (tally.copied.load(Relaxed) >= number).then_some(()));
            }
        }
        Self { _runtime: runtime, edges, tally, shifts }
    }

    /// Lets each edge write [`order`]s to the collection `orders`. Returns once all have them ready to be sent.
    pub fn work(&self) {
        self.shifts.send_modify(|shifts| *shifts += 1);
        let all = *self.shifts.borrow() * self.edges * ORDERS_PER_SHIFT;
        until("the edges to write", || (self.tally.written.load(Relaxed) == all).then_some(()));
    }

    /// The documents that the edges hold on the latest timeline that each of them knows.
    #[must_use]
    pub fn documents(&self) -> usize {
        self.tally.documents.load(Relaxed)
    }

    #[must_use]
    pub fn unsent(&self) -> usize {
        let accepted = self.tally.accepted.load(Relaxed);
        self.tally.written.load(Relaxed) - accepted
    }

    /// How often an edge was told to return later.
    #[must_use]
    pub fn sent_away(&self) -> usize {
        self.tally.sent_away.load(Relaxed)
    }
}

/// The key and the content of an edge's document with this index.
#[must_use]
pub fn order(edge: usize, index: usize) -> (String, serde_json::Value) {
    (
        format!("{edge}-{index}"),
        serde_json::json!({ "edge": edge, "shift": index / ORDERS_PER_SHIFT, "note": "x".repeat(160) }),
    )
}

/// The collection `prices`, and the [`order`]s of one edge.
#[must_use]
pub fn prices_and_orders_of(edge: usize) -> Subscription {
    let entries = ["prices".to_owned(), format!("orders/{edge}-")].map(|entry| entry.parse().expect("it is valid"));
    Subscription::only(entries.into()).expect("these are few")
}

/// Checks that an export of `orders` has exactly the work of these edges.
pub fn check_orders(export: &str, edges: usize, shifts: usize) {
    let mut expected: Vec<_> =
        (1..=edges).flat_map(|edge| (0..shifts * ORDERS_PER_SHIFT).map(move |index| order(edge, index))).collect();
    expected.sort_by(|one, other| one.0.cmp(&other.0));
    assert_eq!(export.lines().count(), expected.len());
    for (line, (key, value)) in export.lines().zip(expected) {
        assert_eq!(line.parse().ok(), Some(serde_json::json!({ "key": key, "value": value })));
    }
}
