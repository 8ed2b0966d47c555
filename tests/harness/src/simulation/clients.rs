//! Clients of the core. Each sends one request at a time to a random node and records the answer.

use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use skerry_api::documents::Documents;
use skerry_host::documents::DocumentService;
use skerry_host::node::Node;
use skerry_host::shard::read;
use skerry_model::engine::Write;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::{Address, Conditions, Consistency, Match, WriteRequest};

use super::history::{Ask, Heard, History, Step};
use super::machine::Machine;

const CLIENTS: usize = 6;
const KEYS: usize = 3;
const PATIENCE_US: u64 = 5_000_000;

pub(super) struct Clients {
    random: StdRng,
    documents: Vec<Address>,
    /// The number of the request that each client waits for, and when it gives up.
    waiting: Vec<Option<(usize, u64)>>,
    answers: Arc<Mutex<Vec<(usize, Heard)>>>,
    /// The last value written. It counts up, so every value is written at most once.
    value: u64,
    /// The documents that are still to be read at the end of a world; `None` before the end.
    unread: Option<Vec<Address>>,
    pub(super) history: History,
}

impl Clients {
    pub(super) fn new(seed: u64, collections: &[&str]) -> Self {
        let documents = collections.iter().flat_map(|collection| {
            (0..KEYS).map(move |key| Address {
                collection: collection.parse().expect("it is a valid name"),
                key: format!("key-{key}").parse().expect("it is a valid key"),
            })
        });
        Self {
            random: StdRng::seed_from_u64(seed),
            documents: documents.collect(),
            waiting: vec![None; CLIENTS],
            answers: Arc::default(),
            value: 0,
            unread: None,
            history: History::default(),
        }
    }

    /// Begins a new history after a loss, with the values that a node has. A restored core may lack acknowledged writes.
    pub(super) fn begin_anew(&mut self, node: &Node) {
        self.history = History::default();
        self.waiting.fill(None);
        self.answers = Arc::default();
        self.unread = None;
        for at in &self.documents {
            let state = &node.shard_of(&at.collection, &at.key).state;
            let live = state
                .catalog()
                .collection(&at.collection)
                .and_then(|it| read::live(&state.store(), it.id, &at.key).ok()?);
            if let Some(value) = live.and_then(|live| live.view?.object().ok()?.get("value")?.as_u64()) {
                let number = self.history.ask(&at.to_string(), Ask::Put(value));
                self.history.hear(number, Heard::Done);
            }
        }
    }

    /// Clients without an open request may send a new one.
    pub(super) fn ask(&mut self, machines: &[Machine], now_us: u64) {
        for client in 0..CLIENTS {
            match self.waiting[client] {
                Some((_, until)) if now_us < until => continue,
                // The client gives up. Its write may still happen.
                Some(_) => self.waiting[client] = None,
                None => {}
            }
            if !self.random.random_bool(0.05) {
                continue;
            }
            let machine = &machines[self.random.random_range(0..machines.len())];
            let Some(services) = machine.services().filter(|_| !machine.is_paused()) else { continue };
            let at = self.documents[self.random.random_range(0..self.documents.len())].clone();
            self.value += 1;
            let ask = match self.random.random_range(0..10) {
                0..4 => Ask::Put(self.value),
                4 => Ask::Create(self.value),
                5 => Ask::Delete,
                _ => Ask::Get,
            };
            let number = self.send(machine, services.documents, at, ask);
            self.waiting[client] = Some((number, now_us + PATIENCE_US));
        }
    }

    fn send(&mut self, machine: &Machine, documents: DocumentService, at: Address, ask: Ask) -> usize {
        let number = self.history.ask(&format!("{}/{}", at.collection, at.key), ask);
        let answers = Arc::clone(&self.answers);
        machine.spawn(async move {
            let heard = carry_out(&documents, at, ask).await;
            answers.lock().push((number, heard));
        });
        number
    }

    /// Records the answers that have arrived.
    pub(super) fn hear(&mut self) {
        for (number, heard) in std::mem::take(&mut *self.answers.lock()) {
            self.history.hear(number, heard);
            for waiting in &mut self.waiting {
                if waiting.is_some_and(|(waits_for, _)| waits_for == number) {
                    *waiting = None;
                }
            }
        }
    }

    /// The requests that have no answer yet, for error reports.
    pub(super) fn unheard(&self) -> Vec<&Step> {
        self.waiting.iter().flatten().map(|(number, _)| &self.history.steps()[*number]).collect()
    }

    /// Reads every document once more through each of these nodes. Returns whether all reads have been answered.
    pub(super) fn read_all(&mut self, machines: &[Machine], nodes: &[usize], now_us: u64) -> bool {
        let everything = || self.documents.iter().flat_map(|at| std::iter::repeat_n(at.clone(), nodes.len())).collect();
        let mut unread = self.unread.take().unwrap_or_else(everything);
        let last = self.waiting[0].take();
        let waits = match last {
            Some((_, until)) if now_us < until => {
                self.waiting[0] = last;
                true
            }
            _ => false,
        };
        if !waits && let Some(at) = unread.pop() {
            let machine = &machines[nodes[unread.len() % nodes.len()]];
            if let Some(services) = machine.services() {
                let number = self.send(machine, services.documents, at, Ask::Get);
                self.waiting[0] = Some((number, now_us + PATIENCE_US));
            } else {
                unread.push(at);
            }
        }
        let done = unread.is_empty() && self.waiting[0].is_none();
        self.unread = Some(unread);
        done
    }
}

async fn carry_out(documents: &DocumentService, at: Address, ask: Ask) -> Heard {
    let put = |value: u64| {
        let fields = json!({ "value": value });
        Write::Put(fields.as_object().cloned().unwrap_or_default())
    };
    let write = match ask {
        Ask::Get => return read(documents, at).await,
        Ask::Put(value) | Ask::Create(value) => put(value),
        Ask::Delete => Write::Delete,
    };
    let if_none_match = matches!(ask, Ask::Create(_)).then_some(Match::Any);
    let conditions = Conditions { if_match: None, if_none_match };
    match documents.write(at, WriteRequest { conditions, ..WriteRequest::new(write) }).await {
        Ok(_) => Heard::Done,
        Err(problem) => refused(&problem),
    }
}

async fn read(documents: &DocumentService, at: Address) -> Heard {
    match documents.get(at, Consistency::Linearizable).await {
        Ok(read) => {
            let value = read.view.object().ok().and_then(|view| view.get("value").and_then(Value::as_u64));
            value.map_or(Heard::Unknown, |value| Heard::Value(Some(value)))
        }
        Err(problem) if problem.kind == ProblemKind::DocumentNotFound => Heard::Value(None),
        Err(_) => Heard::Unknown,
    }
}

fn refused(problem: &Problem) -> Heard {
    match (problem.kind, problem.outcome) {
        (ProblemKind::PreconditionFailed | ProblemKind::DocumentNotFound, _) => Heard::Refused,
        (ProblemKind::Unavailable, Some(Outcome::NotProposed)) | (ProblemKind::Overloaded, _) => Heard::NotDone,
        _ => Heard::Unknown,
    }
}
