//! The edges of a world: real edges with their sync loop, over simulated storage. A simulated wire replaces HTTP and
//! passes their requests to the code that answers `POST /v1/sync` on a node.

mod blobs;
pub(super) mod crews;
mod machine;
mod moments;
mod storm;
mod tills;
mod wire;
mod writers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use skerry_api::access::Principal;
use skerry_api::attachments::routes::FileService as _;
use skerry_api::attachments::{FileCall, FileReply};
use skerry_channel::frame;
use skerry_channel::message::Push;
use skerry_channel::push::receiver::Watermark;
use skerry_edge::Operation;
use skerry_edge::replica::StrandedChange;
use skerry_host::api::Services;
use skerry_host::node::Node;
use skerry_host::shard::read;
use skerry_host::sync::SyncService;
use skerry_model::engine::Write;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, WriteRequest};
use skerry_model::{Origin, ShardId};

use self::crews::Crew;
use self::machine::EdgeMachine;
use self::storm::EdgeStorm;
pub(super) use self::tills::DOCUMENTS as ORDER_DOCUMENTS;
use self::tills::Tills;
use self::wire::Manners;
pub(super) use self::writers::{CHANGING, COLLECTING, COUNTING, GROWING, LOAD_BYTES, LOADING, STRICT, TEXT, address};
use self::writers::{Writers, added, added_letters, documents, is_shelf, sold};
use super::Setup;
use super::faults::Counts;
use super::machine::Machine;
use super::stock::EdgePlugins;
use super::transactions::lists;
use crate::checkers::edge_writes_kept::shows;
use crate::checkers::ledger::{Listing, Mark};
use crate::checkers::{Added, EdgeView, Shown, StoredWrite};

pub(super) struct Edges {
    machines: Vec<EdgeMachine>,
    writers: Writers,
    pub(super) tills: Tills,
    pub(super) crew: Option<Crew>,
    storm: EdgeStorm,
    /// The URL of each node, in the order of the machines.
    cores: Vec<String>,
    /// How often each node had been started by the last tick.
    runs: Vec<u64>,
    stranded: Arc<Mutex<BTreeMap<usize, Vec<StrandedChange>>>>,
    /// The views of edges with stranded changes, which take a task to list.
    late_views: Arc<Mutex<Vec<EdgeView>>>,
}

impl Edges {
    pub(super) fn new(seed: u64, setup: &Setup, cores: Vec<String>) -> Self {
        let city = setup.city.as_ref().map(|city| city.number);
        let may_be_restored = setup.restored.is_some() || setup.city.as_ref().is_some_and(|city| city.has_losses);
        let first = 1 + 10 * city.unwrap_or(0);
        let machine = |at: usize| EdgeMachine::new(first + at, seed ^ ((at as u64 + 1) << 32), cores.clone());
        Self {
            machines: (0..setup.edges).map(machine).collect(),
            writers: Writers::new(
                seed ^ 0x3217,
                city.map(|city| u32::try_from(city).expect("there are few clusters")),
                setup.has_questions,
            ),
            tills: Tills::new(seed ^ 0x7111, city),
            storm: EdgeStorm::new(seed ^ 0x5707, may_be_restored, setup.city.as_ref().map_or(1, |city| city.rarity)),
            crew: setup.company.clone().map(|company| Crew::new(company, setup, seed ^ 0xc4e3, &cores)),
            runs: vec![0; cores.len()],
            cores,
            stranded: Arc::default(),
            late_views: Arc::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.machines.is_empty()
    }

    pub(super) fn has_devices(&self) -> bool {
        self.all().next().is_some()
    }

    /// Whether one of these edges has earlier synced with the core of `other`.
    pub(super) fn have_left(&self, other: &Self) -> bool {
        self.all().any(|edge| edge.former_cores.iter().any(|url| other.cores.contains(url)))
    }

    /// With the devices of the crew.
    fn all(&self) -> impl Iterator<Item = &EdgeMachine> {
        self.machines.iter().chain(self.crew.iter().flat_map(Crew::devices))
    }

    pub(super) fn len(&self) -> usize {
        self.machines.len()
    }

    /// Begins a task on the machine of an edge, if that edge runs.
    pub(super) fn spawn(&self, at: usize, task: impl FnOnce(skerry_edge::Edge) -> BoxFuture<'static, ()>) {
        if let Some(edge) = self.machines[at].edge() {
            self.machines[at].spawn(task(edge.clone()));
        }
    }

    /// Lets each edge that shares its name with a copy of its folder pull at once. It may be in a long poll at a removed node.
    /// Each sync holds a clone of `running` until it ends.
    fn sync_twins(&self, running: &Arc<()>) {
        for at in (0..self.len()).filter(|at| self.machines[*at].has_twin) {
            let running = Arc::clone(running);
            self.spawn(at, |edge| Box::pin(async move { drop((edge.sync_now().await, running)) }));
        }
    }

    pub(super) fn start_all(&mut self) {
        self.machines.iter_mut().filter(|machine| machine.edge().is_none()).for_each(EdgeMachine::start);
        self.crew.iter_mut().for_each(Crew::start_all);
    }

    pub(super) fn has_questions(&self) -> bool {
        self.writers.has_questions
    }

    /// Lets faults happen to edges, and starts new writes.
    pub(super) fn live(&mut self, now_us: u64, nodes: &[Machine], counts: &mut Counts) {
        if let Some(put_back) = self.storm.blow(&mut self.machines, now_us, counts) {
            self.writers.forget_author(&put_back);
        }
        self.writers.ask(&self.machines, nodes);
        self.tills.ask(&self.machines);
        self.writers.try_again(&self.machines);
        self.crew.iter_mut().for_each(|crew| crew.live(now_us, counts));
    }

    /// Undoes all faults of edges.
    pub(super) fn calm(&mut self) {
        self.storm.end(&mut self.machines);
        self.crew.iter_mut().for_each(Crew::calm);
    }

    /// The core is lost: edges reach no node from now on.
    pub(super) fn lose_core(&mut self) {
        self.tills.lose_core();
        self.machines.iter().for_each(|edge| edge.wire.set_lost(true));
        self.crew.iter_mut().for_each(|crew| crew.set_lost(true));
    }

    /// A restored core runs.
    pub(super) fn find_core(&mut self) {
        self.crew.iter_mut().for_each(|crew| crew.set_lost(false));
        self.machines.iter().for_each(|edge| edge.wire.set_lost(false));
    }

    /// Writes of the core's clients that none of these nodes shows are no longer expected.
    pub(super) fn forget_at_core(&self, left: &[Shown]) -> Vec<StoredWrite> {
        self.writers.forget_at_core(left)
    }

    /// Confirmed writes need not survive the loss of another cluster.
    pub(super) fn forget_confirmations(&self) {
        self.writers.forget_confirmations();
    }

    /// Begins a write at the first edge.
    pub(super) fn write(&self, at: Address, write: Write) {
        let Some(edge) = self.machines[0].edge().cloned() else { return };
        self.machines[0].spawn(async move { drop(edge.write(at, WriteRequest::new(write)).await) });
    }

    /// Begins an order at the first edge.
    pub(super) fn order(&mut self) {
        self.tills.order(&self.machines[0]);
    }

    /// Lets the wires lose and repeat this share of the messages.
    pub(super) fn set_losses(&self, share: f64) {
        let manners = Manners { requests_lost: share, answers_lost: share, repeated: share, ..Manners::GOOD };
        self.machines.iter().for_each(|edge| edge.wire.set_manners(manners));
    }

    /// The wire of the edge that has moved here last delivers only this many more requests.
    pub(super) fn break_last_wire_after(&self, requests: u64) {
        self.machines.last().into_iter().for_each(|edge| edge.wire.break_after(requests));
    }

    /// How many batches were sent before the answer to the previous one.
    pub(super) fn pushes_ahead(&self) -> usize {
        self.machines.iter().map(|edge| edge.wire.pushes_ahead()).sum()
    }

    /// Cuts the last edge off until it moves, or until a fault of its wire ends.
    pub(super) fn cut_last(&self) {
        self.machines.last().into_iter().for_each(|edge| edge.wire.set_cut(true));
    }

    /// Restarts the last edge and the last device with the URLs of another cluster. Returns `false` if there is none.
    pub(super) fn move_one(&mut self, to: &mut Self) -> bool {
        self.storm.forget(self.machines.len().saturating_sub(1), &mut self.machines);
        let has_moved = self.crew.as_mut().zip(to.crew.as_mut()).is_some_and(|(from, crew)| from.move_one(crew));
        let Some(mut edge) = self.machines.pop() else { return has_moved };
        edge.wire.set_cut(false);
        edge.point_at(to.cores.clone());
        to.machines.push(edge);
        true
    }

    /// Passes requests that have arrived to the nodes, then moves time on by one tick.
    pub(super) fn tick(&mut self, now_us: u64, tick: Duration, nodes: &[Machine], runs: &[u64]) {
        for (at, node) in nodes.iter().enumerate() {
            if self.runs[at] != runs[at] || !node.is_up() {
                self.all().for_each(|edge| edge.wire.reset(&self.cores[at]));
            }
        }
        self.runs.copy_from_slice(runs);
        for edge in &mut self.machines {
            edge.deliver(now_us, (nodes, &self.cores), |services, request| async move {
                match answer_transfer(&services, &request).await {
                    Some(reply) => Ok(reply),
                    None => answer(&services.sync, &request).await,
                }
            });
            edge.tick(now_us, tick);
        }
        self.crew.iter_mut().for_each(|crew| crew.tick(now_us, tick, nodes));
    }

    pub(super) fn take_pushes(&self) -> Vec<Push> {
        self.machines.iter().flat_map(|edge| edge.wire.take_pushes()).collect()
    }

    pub(super) fn take_pushes_of_crew(&self) -> Vec<Push> {
        self.crew.iter().flat_map(Crew::devices).flat_map(|device| device.wire.take_pushes()).collect()
    }

    pub(super) fn counts(&self) -> Counts {
        let mut counts = self.crew.as_ref().map(Crew::take_counts).unwrap_or_default();
        self.all().for_each(|edge| counts.merge(&edge.wire.counts()));
        counts
    }

    pub(super) fn trace(&self, hasher: &mut blake3::Hasher) {
        for edge in self.all() {
            hasher.update(edge.wire.trace().as_bytes());
        }
    }

    /// How many changes of each edge the shard has judged, according to a node.
    pub(super) fn watermarks(&self, node: &Node, shard: ShardId) -> Vec<(Origin, Watermark)> {
        let Some(shard) = node.shard(shard) else { return Vec::new() };
        let store = shard.state.store();
        let of = |edge: &EdgeMachine| {
            let watermark = read::watermark(&store, &edge.replica).ok().flatten()?;
            Some((edge.replica.clone(), watermark))
        };
        self.machines.iter().filter_map(of).collect()
    }

    /// The state of every running edge that is alone with its folder. Edges with a copied folder share a name. One of
    /// them may hide a write until the core has told them apart, so they are checked only at the end of the world.
    pub(super) fn views(&self) -> Vec<EdgeView> {
        let stored = self.writers.stored();
        let view = |edge: &EdgeMachine| {
            let running = edge.edge().filter(|_| !edge.has_stopped() && !edge.has_twin)?;
            // A document holds only one load. A second one is shown nowhere until the core has refused it.
            let is_load = |write: &StoredWrite| write.document.starts_with(LOADING);
            // Without the resolver, the built-in order shows only one of two concurrent sales until the core has decided.
            let is_undecided = |write: &StoredWrite| edge.plugins == EdgePlugins::None && is_shelf(&write.document);
            let status = running.status();
            // A restored core's text may lack the letters around this one, so it has no place in the text. It is
            // stranded once all documents have been copied from the core, and may be hidden until then.
            let may_hide = |write: &StoredWrite| {
                is_load(write) || is_undecided(write) || !status.copied && matches!(write.added, Added::Letter(_))
            };
            let by_this = stored.iter().filter(|write| write.by.as_ref() == Some(&edge.replica) && !may_hide(write));
            let view = EdgeView {
                replica: edge.replica.clone(),
                stored: by_this.cloned().collect(),
                shown: shown_by_edge(running),
            };
            if status.stranded == 0 {
                return Some(view);
            }
            let running = running.clone();
            let late_views = Arc::clone(&self.late_views);
            edge.spawn(async move {
                let view = without_stranded(&running, view).await;
                late_views.lock().extend(view);
            });
            None
        };
        let late = std::mem::take(&mut *self.late_views.lock());
        self.machines.iter().filter_map(view).chain(late).collect()
    }

    pub(super) fn note_listing(&self, listing: &Listing) {
        self.writers.note_listing(listing);
    }

    /// The writes that were answered and that no later write undoes.
    pub(super) fn stored(&self) -> Vec<StoredWrite> {
        self.writers.stored()
    }

    /// Whether edges and core have exchanged all changes and no write is under way.
    pub(super) fn are_in_step(&self) -> bool {
        !self.writers.are_busy()
            && !self.tills.are_busy()
            && self.machines.iter().all(|machine| {
                let status = machine.edge().map(skerry_edge::Edge::status);
                status.is_some_and(|status| status.connected && status.unsent == 0 && status.copied)
            })
    }

    /// The status of each edge, for error reports.
    pub(super) fn states(&self) -> String {
        let state = |machine: &EdgeMachine| match machine.edge() {
            Some(edge) => format!("{:?}", edge.status()),
            None => format!("{} does not run", machine.replica),
        };
        self.machines.iter().map(state).collect::<Vec<_>>().join("; ")
    }

    /// The documents that each edge shows, by the edge's name.
    pub(super) fn shown(&self) -> Vec<(String, Shown)> {
        self.machines.iter().filter_map(|edge| Some((edge.replica.to_string(), shown_by_edge(edge.edge()?)))).collect()
    }

    /// Asks every edge for its stranded changes. [`Self::stranded`] returns the answers later.
    pub(super) fn ask_for_stranded(&self) {
        self.stranded.lock().clear();
        for (at, machine) in self.machines.iter().enumerate() {
            let Some(edge) = machine.edge().cloned() else { continue };
            let stranded = Arc::clone(&self.stranded);
            machine.spawn(async move {
                if let Some(found) = all_stranded(&edge).await {
                    found.iter().for_each(|change| tracing::info!(?change, "the edge lists a change"));
                    stranded.lock().insert(at, found);
                }
            });
        }
    }

    /// The fields, items and increments in the stranded changes.
    pub(super) fn stranded_marks(&self) -> Vec<Mark> {
        let marks = |change: &StrandedChange| {
            let of = |json: &[u8]| Vec::from_iter(added(&change.key, json).into_iter().map(|(_, added)| added));
            let (written, before) = match &change.operation {
                Operation::Patch { patch: json, .. } | Operation::Operate { operation: json, .. } => {
                    (of(json), Vec::new())
                }
                Operation::Put { document, seen } => {
                    (of(document.bytes()), seen.iter().flat_map(|it| of(it.bytes())).collect())
                }
                Operation::Delete | Operation::Nothing | Operation::Settle { .. } => return None,
            };
            let at = format!("{}/{}", change.collection.as_ref()?, change.key);
            Some(written.into_iter().filter(move |added| !before.contains(added)).map(move |added| (at.clone(), added)))
        };
        self.stranded.lock().values().flatten().filter_map(marks).flatten().collect()
    }

    /// What the stranded changes would have added; `None` until every edge has answered.
    pub(super) fn stranded(&self) -> Option<Vec<(String, Added)>> {
        let answers = self.stranded.lock();
        (answers.len() == self.machines.len()).then(|| answers.values().flatten().flat_map(added_by).collect())
    }
}

/// What a stranded change would have added.
fn added_by(change: &StrandedChange) -> Vec<(String, Added)> {
    if let Some(sale) = sold(change) {
        return vec![sale];
    }
    match &change.operation {
        Operation::Patch { patch: fields, .. } | Operation::Operate { operation: fields, .. } => {
            added(&change.key, fields)
        }
        // An edge restates edits of a text as PUTs when its document begins a new epoch.
        Operation::Put { document, seen } => added_letters(&change.key, document, seen.as_ref()),
        Operation::Delete | Operation::Nothing | Operation::Settle { .. } => Vec::new(),
    }
}

/// Leaves out the writes that the edge lists. One can be stranded or retried meanwhile, so it may be shown before or after.
async fn without_stranded(edge: &skerry_edge::Edge, mut view: EdgeView) -> Option<EdgeView> {
    let stranded = Vec::from_iter(all_stranded(edge).await?.iter().flat_map(added_by));
    let is_stranded = |write: &StoredWrite| stranded.contains(&(write.document.clone(), write.added.clone()));
    view.stored.retain(|write| !shows(&view.shown, write) && !is_stranded(write));
    (!edge.has_stopped()).then(|| EdgeView { shown: shown_by_edge(edge), ..view })
}

/// The list names a transaction by one of its changes. This has the others too.
async fn all_stranded(edge: &skerry_edge::Edge) -> Option<Vec<StrandedChange>> {
    Some(stranded_work(edge).await?.concat())
}

/// The changes of each stranded write or transaction.
async fn stranded_work(edge: &skerry_edge::Edge) -> Option<Vec<Vec<StrandedChange>>> {
    let mut all = Vec::new();
    for listed in edge.stranded(None, usize::MAX).await.ok()? {
        let members = edge.stranded_transaction(listed.id).await.ok()?;
        all.push(if members.is_empty() { vec![listed] } else { members });
    }
    Some(all)
}

/// Answers a frame as the route for the transfers of files does. `None` for any other frame.
pub(super) async fn answer_transfer(services: &Services, frame: &[u8]) -> Option<Bytes> {
    let call = FileCall::decode(frame).ok()?;
    Some(FileReply::encode(&services.attachments().call(&Principal::local_operator(), call).await))
}

/// A node's answer to a frame, as its HTTP route gives it.
async fn answer(service: &SyncService, request: &[u8]) -> Result<Bytes, Problem> {
    let request = frame::decode(request).map_err(|error| Problem::new(ProblemKind::Malformed, error.to_string()))?;
    let reply = service.reply(request, &Principal::local_operator()).await?;
    Ok(service.encode(reply).await?.0.frame)
}

fn name(at: &Address) -> String {
    format!("{}/{}", at.collection, at.key)
}

fn shown_by_edge(edge: &skerry_edge::Edge) -> Shown {
    let shown =
        |at: Address| (name(&at), edge.reader().get(&at).ok().map(|read| (read.view.bytes().clone(), read.conflicts)));
    documents().chain(lists()).chain(tills::DOCUMENTS.iter().cloned()).map(shown).collect()
}

impl super::World {
    /// The first edge, if it runs.
    #[must_use]
    pub fn first_edge(&self) -> Option<&skerry_edge::Edge> {
        self.edges.machines.first()?.edge()
    }

    /// The sum of the epochs of the documents that edges write. `None` if no node runs.
    pub(super) fn epochs(&self) -> Option<u64> {
        let epoch = |node: &Node, at: Address| {
            let state = &node.shard_of(&at.collection, &at.key).state;
            let head = read::head(&state.store(), state.catalog().collection(&at.collection)?.id, &at.key).ok()??;
            Some(u64::from(head.epoch.get()))
        };
        let sum = |node| documents().chain(tills::DOCUMENTS.iter().cloned()).filter_map(|at| epoch(&node, at)).sum();
        self.machines.iter().filter_map(Machine::node).map(sum).max()
    }
}

/// The documents that edges or transactions write to, as a node shows them; `None` if the node cannot read them.
pub(super) fn shown_by_node(node: &Node) -> Option<Shown> {
    let shown = |at: Address| {
        let shard = node.shard(skerry_model::ids::shard_of(
            &at.collection,
            &at.key,
            u16::try_from(node.shards().len()).expect("a node has few shards"),
        ))?;
        let catalog = shard.state.catalog();
        let Some(collection) = catalog.collection(&at.collection) else {
            return (at.collection.as_str() == STRICT || is_shelf(at.collection.as_str())).then(|| (name(&at), None));
        };
        let newest = read::newest(&shard.state.store(), collection.id, &at.key).ok()?;
        let view = newest.and_then(|(head, seen)| seen.view.map(|view| (view.bytes().clone(), head.conflicts)));
        Some((name(&at), view))
    };
    documents().chain(lists()).chain(tills::DOCUMENTS.iter().cloned()).map(shown).collect()
}
