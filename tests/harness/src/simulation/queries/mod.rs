//! Clients that create and drop indexes, and that query nodes and edges. They write no documents of their own.
//!
//! Under faults, each answer must be that of an oracle, and live results must follow. At rest, all replicas of a cluster must
//! give the same answers, and all linked clusters and edges must have the same complete indexes.

mod probe;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skerry_api::documents::Documents;
use skerry_api::queries::Queries;
use skerry_host::api::Services;
use skerry_host::node::Node;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Consistency, Moment};
use skerry_query::{IndexList, IndexState};

use self::probe::{Probe, ProbeError, Rows, SUBJECTS};
use super::edges::Edges;
use super::machine::Machine;
use super::transactions::lists;
use super::{COMPARE_EVERY, HEAL_US_MAX, REGISTERS, World};
use crate::checkers::index_rows;

/// The chance that a client begins something in a tick.
const CHANCE: f64 = 0.015;

type Probing = BoxFuture<'static, Result<(), ProbeError>>;
/// For each replica that was asked at rest: the number of its cluster, and its answer with its indexes.
type Survey = Arc<Mutex<Vec<(usize, Result<(Rows, IndexList), ProbeError>)>>>;

pub(super) struct QueryClients {
    random: StdRng,
    has_begun: bool,
    wrong: Arc<Mutex<Option<String>>>,
}

impl QueryClients {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: StdRng::seed_from_u64(seed ^ 0x9e71), has_begun: false, wrong: Arc::default() }
    }

    /// Perhaps begins a request at a random replica.
    pub(super) fn ask(&mut self, machines: &[Machine], edges: &Edges) {
        self.has_begun = true;
        if !self.random.random_bool(CHANCE) {
            return;
        }
        // Without edges, nobody writes to the other collections.
        let subject = self.random.random_range(0..if edges.is_empty() { REGISTERS.len() } else { SUBJECTS.len() });
        let probe = Probe::draw(&mut self.random, subject);
        if !edges.is_empty() && self.random.random_bool(0.3) {
            let (at, watches) = (self.random.random_range(0..edges.len()), self.random.random_bool(0.3));
            return edges.spawn(at, |edge| {
                self.noting(Box::pin(async move {
                    match watches {
                        true => probe.watch(Arc::new(edge), || false).await,
                        false => probe.compare(&edge, &edge, Consistency::Local).await.map(drop),
                    }
                }))
            });
        }
        let machine = &machines[self.random.random_range(0..machines.len())];
        if let Some(services) = machine.services() {
            let probing = self.at_node(services, probe);
            machine.spawn(self.noting(probing));
        }
    }

    /// The first wrong answer so far.
    pub(super) fn check(&self) -> Result<(), String> {
        self.wrong.lock().take().map_or(Ok(()), Err)
    }

    fn at_node(&mut self, Services { node, documents, queries, .. }: Services, probe: Probe) -> Probing {
        let (action, age) =
            (self.random.random_range(0..16), Duration::from_millis(self.random.random_range(0..1_000)));
        Box::pin(async move {
            let has_intents = || node.shards().iter().any(|shard| !shard.state.intents().standing().is_empty());
            let done = match action {
                0 => queries.drop_index(&probe.collection, &probe.index().name).await.map_err(ProbeError::from),
                1..7 => queries.create_index(&probe.collection, probe.index()).await.map_err(ProbeError::from),
                7 | 8 => probe.watch(Arc::new(queries), has_intents).await,
                9..12 => {
                    check_rows(&node).map_err(ProbeError::Wrong)?;
                    probe.compare(&documents, &queries, Consistency::Local).await.map(drop)
                }
                _ => {
                    let moment = Moment(node.present_scn().await?.to_string());
                    tokio::time::sleep(age).await;
                    probe.compare(&documents, &queries, Consistency::AsOf(moment)).await.map(drop)
                }
            };
            match done {
                Err(ProbeError::Unanswered(problem)) if problem.kind == ProblemKind::Internal => {
                    Err(ProbeError::Wrong(format!("{probe:?} has failed: {problem}")))
                }
                done => done,
            }
        })
    }

    fn noting(&self, probing: Probing) -> BoxFuture<'static, ()> {
        let wrong = Arc::clone(&self.wrong);
        Box::pin(async move {
            if let Err(ProbeError::Wrong(what)) = probing.await {
                wrong.lock().get_or_insert(what);
            }
        })
    }
}

impl World {
    /// Waits until all replicas agree on indexes and answers, if the clients have been at work.
    pub(super) fn check_queries(&mut self) -> Result<(), String> {
        if !self.query_clients.has_begun {
            return Ok(());
        }
        let mut open: Vec<_> =
            (0..SUBJECTS.len()).map(|subject| Probe::draw(&mut self.query_clients.random, subject)).collect();
        open.retain(|probe| {
            self.nodes().any(|node| node.catalog_shard().state.catalog().collection(&probe.collection).is_some())
        });
        let (end, mut patience) = (self.now_us + HEAL_US_MAX, COMPARE_EVERY);
        while !open.is_empty() {
            let surveys: Vec<_> = open.drain(..).map(|probe| (self.survey(&probe), probe)).collect();
            self.pass(patience)?;
            patience *= 2;
            for (survey, probe) in surveys {
                match agrees(&survey, &probe)? {
                    true => {}
                    false if self.now_us <= end => open.push(probe),
                    false => return Err(format!("the replicas do not agree on {probe:?}: {:?}", survey.lock())),
                }
            }
        }
        self.nodes().try_for_each(|node| check_rows(&node))
    }

    /// The running nodes of all clusters.
    pub(super) fn nodes(&self) -> impl Iterator<Item = Node> {
        self.cities().flat_map(|city| &city.machines).filter_map(Machine::node)
    }

    /// Asks all voters and edges of all clusters.
    fn survey(&self, probe: &Probe) -> Survey {
        let survey = Survey::default();
        for (number, city) in self.cities().enumerate() {
            let request = || (number, probe.clone(), Arc::clone(&survey));
            for machine in city.voters().into_iter().map(|at| &city.machines[at]) {
                machine
                    .services()
                    .into_iter()
                    .for_each(|it| machine.spawn(respond(it.documents, it.queries, request())));
            }
            (0..city.edges.len())
                .for_each(|at| city.edges.spawn(at, |edge| Box::pin(respond(edge.clone(), edge, request()))));
        }
        survey
    }
}

async fn respond(documents: impl Documents, queries: impl Queries, (city, probe, survey): (usize, Probe, Survey)) {
    let mut rows = probe.compare(&documents, &queries, Consistency::Local).await;
    // Of these collections, some edges subscribe only to the lists.
    if let (Ok(rows), true) = (&mut rows, has_registers(&probe)) {
        rows.retain(|(key, _)| lists().any(|list| list.key == *key));
    }
    let indexes = queries.indexes(probe.collection).await;
    survey.lock().push((city, rows.and_then(|rows| Ok((rows, indexes?)))));
}

/// Fails if one answer is wrong by itself.
fn agrees(survey: &Survey, probe: &Probe) -> Result<bool, String> {
    let (responses, mut answers) = (survey.lock(), Vec::new());
    for (city, response) in &*responses {
        match response {
            Ok(answer) => answers.push((city, answer)),
            Err(ProbeError::Wrong(what)) => return Err(what.clone()),
            Err(ProbeError::Unanswered(_) | ProbeError::Overtaken) => return Ok(false),
        }
    }
    answers.sort_by_key(|(city, _)| **city);
    let is_local = has_registers(probe);
    Ok(Arc::strong_count(survey) == 1
        && answers.iter().flat_map(|(_, (_, list))| &list.indexes).all(|index| index.state == IndexState::Ready)
        && answers.windows(2).all(|pair| pair[0].1 == pair[1].1 || (is_local && pair[0].0 != pair[1].0)))
}

fn has_registers(probe: &Probe) -> bool {
    REGISTERS.iter().any(|(name, _)| *name == probe.collection.as_str())
}

fn check_rows(node: &Node) -> Result<(), String> {
    node.shards().iter().try_for_each(|shard| index_rows::check(&shard.state.store(), &shard.state.catalog()))
}
