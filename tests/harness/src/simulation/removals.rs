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
use skerry_model::Timeline;
use skerry_model::document::View;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Conditions, Consistency, Match, WriteRequest};

use super::edges::Edges;
use super::machine::Machine;
use super::{COMPARE_EVERY, HEAL_US_MAX, Setup, World};

const PEOPLE: &str = "people";
/// The chance that a client begins something in a tick.
const CHANCE: f64 = 0.04;
/// More than two clocks differ.
const CLOCKS_APART_MS: u64 = 600;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    /// Any content will do.
    Open,
    /// On this timeline, or on all if an archive has its marker.
    Erased(Option<Timeline>),
    Expires,
    Extended(Timeline),
}

#[derive(Default)]
struct Ledger {
    fates: BTreeMap<Address, Fate>,
    wrong: Option<String>,
}

pub(super) struct Removals {
    random: StdRng,
    /// Without linked clusters, only a restore from the archive begins a timeline.
    is_archived: bool,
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
        Self { random, is_archived: setup.restored.is_some() && setup.city.is_none(), next: 0, ledger: Arc::default() }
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
        let (machine, ledger, is_archived) =
            (&machines[self.random.random_range(0..machines.len())], Arc::clone(&self.ledger), self.is_archived);
        let Some(services) = machine.services() else { return };
        machine.spawn(async move {
            let done = match action {
                0..13 => services.documents.write(at.clone(), write.into()).await.map(|_| Fate::Open),
                13 => services
                    .lifecycle()
                    .erase(&at.collection, [at.key.clone()].into(), ErasureScope::History)
                    .await
                    .map(|()| Fate::Open),
                14..16 => erase(&services, &at, is_archived).await,
                _ => visit(&services, &at, u64::from(mark % 2_500), action < 18).await,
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

    /// The first wrong answer so far.
    pub(super) fn check(&self) -> Result<(), String> {
        self.ledger.lock().wrong.take().map_or(Ok(()), Err)
    }
}

fn wrong(what: &str) -> Problem {
    Problem::new(ProblemKind::Internal, what)
}

async fn erase(services: &Services, at: &Address, is_archived: bool) -> Result<Fate, Problem> {
    let Services { node, documents, .. } = services;
    let is_marked = is_archived && node.shards().iter().all(|shard| shard.state.catalog().archive.is_some());
    services.lifecycle().erase(&at.collection, [at.key.clone()].into(), ErasureScope::Document).await?;
    let history =
        documents.history(at.clone(), HistoryRequest { with_values: true, limit: 10, cursor: None, as_of: None }).await;
    if history.is_ok_and(|history| history.versions.iter().any(|it| !it.version.deleted)) {
        return Err(wrong("its history shows erased content"));
    }
    match documents.write(at.clone(), Write::Patch(json!({ "late": true })).into()).await {
        Ok(_) => Err(wrong("it has taken a write after its erasure")),
        Err(_) => Ok(Fate::Erased((!is_marked).then(|| node.timeline()))),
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
        let extension = WriteRequest { conditions, ..Write::Patch(json!({ "leaves": "2999-01-01T00:00:00Z" })).into() };
        return documents.write(at.clone(), extension).await.map(|_| Fate::Extended(node.timeline()));
    }
    tokio::time::sleep(Duration::from_millis(stay_ms.saturating_sub(CLOCKS_APART_MS + 100))).await;
    let is_gone = documents
        .get(at.clone(), Consistency::Linearizable)
        .await
        .is_err_and(|it| it.kind == ProblemKind::DocumentNotFound);
    if is_gone && node.clock().now_ms() + CLOCKS_APART_MS < leaves_ms {
        Err(wrong("it has expired early"))
    } else {
        Ok(Fate::Expires)
    }
}

fn shown(node: &Node, at: &Address) -> Option<View> {
    let state = &node.shard_of(&at.collection, &at.key).state;
    read::live(&state.store(), state.catalog().collection(&at.collection)?.id, &at.key).ok()??.view
}

impl World {
    pub(super) fn create_people(&mut self) -> Result<(), String> {
        self.ask_until_done("creating the people", |services| async move {
            let (name, text) = (at("any").collection, Vec::new());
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
        while let Some(open) = self.first_open_removal() {
            if self.now_us > end {
                return Err(open);
            }
            self.pass(COMPARE_EVERY)?;
        }
        Ok(())
    }

    fn first_open_removal(&self) -> Option<String> {
        let voters = |city: &Self| Vec::from_iter(city.voters().into_iter().filter_map(|at| city.machines[at].node()));
        let nodes: Vec<_> = self.cities().flat_map(voters).collect();
        let goes_on = |timeline| nodes.iter().any(|node| node.timeline() == timeline);
        for (at, fate) in self.cities().flat_map(|city| &city.removals).flat_map(|it| it.ledger.lock().fates.clone()) {
            let edges = self
                .cities()
                .flat_map(|city| city.edges.running())
                .filter(|edge| edge.subscription().covers(&at.collection, &at.key));
            let at_edges = edges.map(|edge| edge.reader().get(&at).ok().map(|read| read.view));
            let views: Vec<_> = nodes.iter().map(|node| shown(node, &at)).chain(at_edges).collect();
            let expires = |node: &Node| {
                node.catalog_shard().state.catalog().active_expiry(&at.collection, node.timeline()).is_some()
            };
            let holds = |view: &Option<View>| match fate {
                Fate::Erased(timeline) if timeline.is_none_or(goes_on) => view.is_none(),
                Fate::Expires if nodes.iter().any(expires) => view.is_none(),
                Fate::Extended(timeline) if goes_on(timeline) => view.is_some(),
                _ => true,
            };
            if !views.iter().all(|view| holds(view) && *view == views[0]) {
                return Some(format!("{at} is {fate:?}, but nodes and edges show {views:?}"));
            }
        }
        None
    }
}
