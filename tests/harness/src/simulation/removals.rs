//! Clients that erase documents, let them expire, and create deleted ones again, while nodes and edges write to them.
//!
//! Under faults: no read shows erased content, nothing expires early, and an acknowledged extension holds. At rest: all replicas show
//! the same, none shows an erased document, and every expired one is gone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use skerry_api::documents::Documents as _;
use skerry_api::lifecycle::ExpiryRule;
use skerry_host::api::Services;
use skerry_host::documents::history::HistoryRequest;
use skerry_host::node::Node;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::keys::erasure::ErasureScope;
use skerry_host::shard::read;
use skerry_model::document::View;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Conditions, Consistency, Match, WriteRequest};

use super::edges::Edges;
use super::machine::Machine;
use super::{COMPARE_EVERY, HEAL_US_MAX, Setup, World};
use crate::checkers::ledger::Listing;

pub(super) const PEOPLE: &str = "people";
/// The prefix of the documents that expire while their time is extended.
pub(super) const GUESTS: &str = "people/guest-";
/// Clients delete this document, edit it and erase its history, all at the same time.
pub(super) const RETURNING: &str = "people/returning";
const EXTENDED: &str = "2999-01-01T00:00:00Z";
/// The chance that a client begins something in a tick.
const CHANCE: f64 = 0.04;
/// More than two clocks differ.
const CLOCKS_APART_MS: u64 = 600;
const STAY_MS_MAX: u64 = 2_500;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    /// Any content will do.
    Open,
    /// With a marker in an archive, it outlasts a loss.
    Erased {
        is_marked: bool,
    },
    /// At this time by the clock of its node, which may have been far ahead.
    Expires(u64),
    Extended,
}

#[derive(Default)]
struct Ledger {
    fates: BTreeMap<Address, Fate>,
    wrong: Option<String>,
}

pub(super) struct Removals {
    random: StdRng,
    /// The number of the person who is erased next.
    next: u32,
    ledger: Arc<Mutex<Ledger>>,
}

fn at(key: &str) -> Address {
    Address { collection: PEOPLE.parse().expect("it is a name"), key: key.parse().expect("it is a key") }
}

impl Removals {
    pub(super) fn new(setup: &Setup) -> Self {
        let random = StdRng::seed_from_u64(
            setup.seed ^ 0xe7a5 ^ setup.city.as_ref().map_or(0, |city| (city.number as u64) << 20),
        );
        Self { random, next: 0, ledger: Arc::default() }
    }

    /// Perhaps begins a request at a random replica.
    pub(super) fn ask(&mut self, machines: &[Machine], edges: &Edges) {
        if !self.random.random_bool(CHANCE) {
            return;
        }
        let (action, mark) = (self.random.random_range(0..20), self.random.random::<u32>());
        let at = at(&match action {
            0..5 => format!("person-{}", (self.next + mark % 3).saturating_sub(1)),
            5..14 => "returning".to_owned(),
            14..16 => format!("person-{}", self.next),
            _ => format!("guest-{mark}"),
        });
        self.next += u32::from((14..16).contains(&action));
        self.ledger.lock().fates.entry(at.clone()).or_insert(Fate::Open);
        let write = if (10..13).contains(&action) { Write::Delete } else { Write::Patch(json!({ "phone": mark })) };
        if action < 13 && !edges.is_empty() && self.random.random_bool(0.6) {
            let edge = self.random.random_range(0..edges.len());
            return edges
                .spawn(edge, |edge| Box::pin(async move { drop(edge.write(at, WriteRequest::new(write)).await) }));
        }
        let (machine, ledger) = (&machines[self.random.random_range(0..machines.len())], Arc::clone(&self.ledger));
        let Some(services) = machine.services() else { return };
        machine.spawn(async move {
            let done = match action {
                0..13 => services.documents.write(at.clone(), write.into()).await.map(|_| Fate::Open),
                13 => services
                    .lifecycle()
                    .erase(&at.collection, [at.key.clone()].into(), ErasureScope::History)
                    .await
                    .map(|()| Fate::Open),
                14..16 => erase(&services, &at).await,
                _ => visit(&services, &at, u64::from(mark) % STAY_MS_MAX, action < 18).await,
            };
            match done {
                Ok(Fate::Open) => {}
                Ok(fate) => drop(ledger.lock().fates.insert(at, fate)),
                Err(problem) if problem.kind == ProblemKind::Internal => {
                    ledger.lock().wrong = Some(format!("{at}: {problem}"))
                }
                Err(_) => {}
            }
        });
    }

    /// After its cluster has lost data, forgets the requests of which the remaining nodes have no trace.
    pub(super) fn forget_lost(&self, left: &[Node]) {
        for (at, fate) in &mut self.ledger.lock().fates {
            let is_kept = |node: &Node| match *fate {
                Fate::Erased { is_marked } => (is_marked && has_archive(node)) || is_erased(node, at),
                Fate::Extended => shown(node, at).is_some_and(|view| is_extended(view.bytes())),
                Fate::Open | Fate::Expires(_) => true,
            };
            if !left.iter().any(is_kept) {
                *fate = Fate::Open;
            }
        }
    }

    /// The first wrong answer so far.
    pub(super) fn check(&self) -> Result<(), String> {
        self.ledger.lock().wrong.take().map_or(Ok(()), Err)
    }
}

fn wrong(what: &str) -> Problem {
    Problem::new(ProblemKind::Internal, what)
}

async fn erase(services: &Services, at: &Address) -> Result<Fate, Problem> {
    let Services { node, documents, .. } = services;
    let is_marked = has_archive(node);
    services.lifecycle().erase(&at.collection, [at.key.clone()].into(), ErasureScope::Document).await?;
    let history =
        documents.history(at.clone(), HistoryRequest { with_values: true, limit: 10, cursor: None, as_of: None }).await;
    if history.is_ok_and(|history| history.versions.iter().any(|it| !it.version.deleted)) {
        return Err(wrong("its history shows erased content"));
    }
    match documents.write(at.clone(), Write::Patch(json!({ "late": true })).into()).await {
        Ok(_) => Err(wrong("it has taken a write after its erasure")),
        Err(_) => Ok(Fate::Erased { is_marked }),
    }
}

/// Creates a document that expires soon. Then it either extends its time at the last moment, or looks shortly before.
async fn visit(services: &Services, at: &Address, stay_ms: u64, extends: bool) -> Result<Fate, Problem> {
    let Services { node, documents, .. } = services;
    if node.catalog_shard().state.catalog().active_expiry(&at.collection, node.timeline()).is_none() {
        // Only the home can.
        let rule = ExpiryRule { field: "leaves".to_owned(), after_seconds: 0 };
        drop(services.lifecycle().set_expiry(at.collection.clone(), Some(rule)).await);
    }
    let leaves_ms = node.clock().now_ms() + stay_ms;
    let leaves = jiff::Timestamp::from_millisecond(leaves_ms.cast_signed()).expect("it is near").to_string();
    documents.write(at.clone(), Write::Patch(json!({ "leaves": leaves })).into()).await?;
    if extends {
        tokio::time::sleep(Duration::from_millis(stay_ms)).await;
        let conditions = Conditions { if_match: Some(Match::Any), if_none_match: None };
        let extension = WriteRequest { conditions, ..Write::Patch(json!({ "leaves": EXTENDED })).into() };
        return documents.write(at.clone(), extension).await.map(|_| Fate::Extended);
    }
    tokio::time::sleep(Duration::from_millis(stay_ms.saturating_sub(CLOCKS_APART_MS + 100))).await;
    let is_gone = documents
        .get(at.clone(), Consistency::Linearizable)
        .await
        .is_err_and(|it| it.kind == ProblemKind::DocumentNotFound);
    if is_gone && node.clock().now_ms() + CLOCKS_APART_MS < leaves_ms {
        Err(wrong("it has expired early"))
    } else {
        Ok(Fate::Expires(leaves_ms))
    }
}

fn has_archive(node: &Node) -> bool {
    node.shards().iter().all(|shard| shard.state.catalog().archive.is_some())
}

fn is_extended(view: &[u8]) -> bool {
    String::from_utf8_lossy(view).contains(EXTENDED)
}

fn is_erased(node: &Node, at: &Address) -> bool {
    let state = &node.shard_of(&at.collection, &at.key).state;
    let head =
        state.catalog().collection(&at.collection).and_then(|it| read::head(&state.store(), it.id, &at.key).ok()?);
    head.is_some_and(|head| head.is_erased())
}

pub(super) fn shown(node: &Node, at: &Address) -> Option<View> {
    let state = &node.shard_of(&at.collection, &at.key).state;
    read::live(&state.store(), state.catalog().collection(&at.collection)?.id, &at.key).ok()??.view
}

impl World {
    pub(super) fn create_lww(&mut self, name: &'static str) -> Result<(), String> {
        self.ask_until_done("creating a collection", move |services| async move {
            let (name, text) = (name.parse().expect("it is a name"), Vec::new());
            let step = CatalogStep::CreateCollection {
                name,
                policy: Policy::Lww,
                template: None,
                text,
                settle: false,
                inbox: None,
                local: false,
            };
            services.node.change_catalog(step).await.is_ok()
        })
    }

    /// Waits until all replicas show what the ledgers say.
    pub(super) fn check_removals(&mut self) -> Result<(), String> {
        // An expiry looks at least once a minute.
        let end = self.now_us + HEAL_US_MAX + 60_000_000;
        let mut listed = Vec::new();
        while let Some(open) = self.first_open_removal(&listed) {
            if self.now_us > end {
                return Err(open);
            }
            self.pass(COMPARE_EVERY)?;
            listed = self.listed()?;
        }
        Ok(())
    }

    fn first_open_removal(&self, listed: &[Listing]) -> Option<String> {
        let voters = self.cities().flat_map(|city| city.voters().into_iter().map(|at| &city.machines[at]));
        let nodes: Vec<_> = voters.filter_map(|machine| machine.node().zip(machine.believed_ms())).collect();
        for (at, fate) in self.cities().flat_map(|city| &city.removals).flat_map(|it| it.ledger.lock().fates.clone()) {
            let edges = self
                .cities()
                .flat_map(|city| city.edges.running())
                .filter(|edge| edge.subscription().covers(&at.collection, &at.key));
            let at_edges = edges.map(|edge| edge.reader().get(&at).ok().map(|read| read.view));
            let views: Vec<_> = nodes.iter().map(|(node, _)| shown(node, &at)).chain(at_edges).collect();
            let expires = |node: &Node| {
                node.catalog_shard().state.catalog().active_expiry(&at.collection, node.timeline()).is_some()
            };
            let holds = |view: &Option<View>| match fate {
                Fate::Erased { .. } => view.is_none(),
                Fate::Expires(at_ms)
                    if nodes
                        .iter()
                        .any(|(node, now_ms)| expires(node) && at_ms <= now_ms + STAY_MS_MAX + CLOCKS_APART_MS) =>
                {
                    view.is_none()
                }
                // The home may have deleted and purged it before it heard of the extension.
                Fate::Extended => {
                    view.is_some() || listed.iter().any(|it| it.document == at.to_string() && is_extended(&it.content))
                }
                _ => true,
            };
            if !views.iter().all(|view| holds(view) && *view == views[0]) {
                return Some(format!("{at} is {fate:?}, but nodes and edges show {views:?}"));
            }
        }
        None
    }
}
