//! Shows the ledger each version of each job, as soon as a node of the cluster has applied it.

use std::collections::BTreeMap;

use memchr::memmem;
use serde_json::Value;
use skerry_host::node::{Node, Shard};
use skerry_host::shard::format::Format;
use skerry_host::shard::keys::attachment;
use skerry_host::shard::keys::head::Head;
use skerry_host::shard::read::{self, VersionedView};
use skerry_model::request::Address;
use skerry_model::{CollectionId, DocumentKey, Epoch, ShardId, VersionId};
use skerry_store::OrderedStore;

use super::super::super::World;
use super::super::super::features::Feature;
use super::super::super::machine::Machine;
use super::company::{
    CLEANER, Company, DISPATCHER, FOREMAN, HOURS, JOBS, OPERATOR, TECHNICIANS, address, collection, json_in,
};
use crate::checkers::excuse::Excuse;
use crate::checkers::jobs::versions::{Checks, JobHistory, JobVersion, Writer};
use crate::checkers::jobs::writes::Survivors;
use crate::checkers::jobs::{ENDS, Erasure, Mark, marks_in};
use crate::checkers::ledger::Witness;
use crate::checkers::loss::Loss;

/// Follows one cluster on one timeline.
#[derive(Default)]
pub(super) struct VersionWatch(BTreeMap<ShardId, ShardWatch>);

#[derive(Default)]
struct ShardWatch {
    /// The highest log index that was seen.
    reached: u64,
    /// The collection of the jobs at that index, and what it checked.
    collection: Option<CollectionId>,
    checks: Checks,
    is_before_upgrade: bool,
    jobs: BTreeMap<String, JobWatch>,
}

#[derive(Default)]
struct JobWatch {
    newest: Option<(VersionId, Epoch)>,
    history: JobHistory,
}

impl VersionWatch {
    /// Checks the versions that no node had before.
    pub(super) fn look(&mut self, node: &Node, company: &Company) {
        for shard in node.shards() {
            let watch = self.0.entry(shard.id).or_default();
            let index = shard.state.progress().index;
            if index > watch.reached {
                watch.look(node, shard, company);
                if company.has(Feature::CollectionRestore) || company.has(Feature::ClusterRestore) {
                    note_stored_files(node, company);
                }
                watch.reached = index;
            }
        }
    }
}

impl ShardWatch {
    fn look(&mut self, node: &Node, shard: &Shard, company: &Company) {
        let name = collection(JOBS);
        let catalog = shard.state.catalog();
        let present = catalog.collection(&name);
        let has_schema = present.is_some_and(|it| it.schema.text.is_some()) || !company.has(Feature::Schema);
        let checks = if catalog.rule(&name).is_some() && has_schema { Checks::InForce } else { Checks::Missing };
        let is_new = present.is_some_and(|it| Some(it.id) != self.collection);
        if is_new && checks == Checks::Missing && catalog.format == Format::newest() && is_restoring(company) {
            company.findings.fail(format!("shard {} has the restored jobs without their rule or schema", shard.id));
        }
        // A version of this tick may be from before the settings, or from the collection that has just been deleted.
        let earlier = std::mem::replace(&mut self.checks, checks);
        let checks = if earlier == Checks::InForce { checks } else { earlier };
        let present = present.map(|it| it.id);
        if self.collection != present {
            self.follow_jobs(node, shard, earlier, company);
            for job in std::mem::take(&mut self.jobs).values() {
                company.books().ledger.allow_removal(job.history.arrived());
            }
            if std::mem::replace(&mut self.collection, present).is_some() {
                company.books().ledger.note_deleted_collection();
            }
        }
        self.follow_jobs(node, shard, checks, company);
        self.is_before_upgrade = catalog.format < Format::newest();
    }

    fn follow_jobs(&mut self, node: &Node, shard: &Shard, checks: Checks, company: &Company) {
        let Some(id) = self.collection else { return };
        let rows = shard.state.store();
        for key in company.keys() {
            let at = address(JOBS, &key);
            if node.shard_of(&at.collection, &at.key).id != shard.id {
                continue;
            }
            let Ok(Some(head)) = read::head(&rows, id, &at.key) else { continue };
            let job = self.jobs.entry(key.clone()).or_default();
            let known = job.newest.map(|(version, _)| version);
            let is_new = |version: VersionId| Some(version) > known;
            if !is_new(head.version) {
                continue;
            }
            let versions = Vec::from_iter(versions(&rows, (id, &at.key), &head).take_while(|found| is_new(found.id)));
            let is_complete = versions.last().and_then(previous).is_none_or(|missing| !is_new(missing));
            // After a restore, the earlier versions were judged on the lost timeline.
            let mut adopts = !is_complete || self.reached == 0;
            for found in versions.into_iter().rev() {
                let epoch = if found.id == head.version { head.epoch } else { found.version.epoch };
                let mut version =
                    describe(&rows, (id, &at.key), &Head { version: found.id, epoch, ..head }, &found, checks, company);
                version.is_before_upgrade = self.is_before_upgrade;
                // The versions that have brought the candidates of a conflict may be unknown.
                if adopts && found.id == head.version && version.conflicts > 0 {
                    version.marks.extend(marks_at(node, &at));
                }
                tracing::info!(key, ?version, "a job has a new version");
                note_features(company, &key, job, &version, &found);
                job.newest = Some((found.id, epoch));
                let ledger = &mut company.books().ledger;
                if adopts {
                    ledger.adopt(&key, &mut job.history, version)
                } else {
                    ledger.judge(&key, &mut job.history, version)
                }
                adopts &= self.reached == 0;
            }
        }
    }
}

fn note_stored_files(node: &Node, company: &Company) {
    let books = &mut *company.books();
    let cluster = node.peers().founding().cluster;
    for ((job, name), file) in &mut books.ledger.files {
        if !file.stored_ms.contains_key(&cluster) && has_file(node, &address(JOBS, job), name) {
            tracing::info!(job, name, %cluster, books.now_ms, "a cluster has a file");
            file.stored_ms.insert(cluster, books.now_ms);
        }
    }
}

/// The versions of a document from its head backwards, until one is deleted.
fn versions(
    rows: &dyn OrderedStore,
    (id, key): (CollectionId, &DocumentKey),
    head: &Head,
) -> impl Iterator<Item = VersionedView> {
    let read = move |version| read::version(rows, id, key, version).ok();
    std::iter::successors(read(head.version), move |found| read(previous(found)?))
}

/// An erased version reads like the first one after the erasure, so the history ends there.
fn previous(found: &VersionedView) -> Option<VersionId> {
    found.version.previous.filter(|previous| *previous < found.id)
}

/// `head` names the version and its epoch.
fn describe(
    rows: &dyn OrderedStore,
    (id, key): (CollectionId, &DocumentKey),
    head: &Head,
    VersionedView { version, view, .. }: &VersionedView,
    checks: Checks,
    company: &Company,
) -> JobVersion {
    let deltas = read::deltas_of(rows, id, key, head).unwrap_or_default();
    let shown = view.iter().flat_map(|view| marks_in(view.bytes()));
    let writer = match version.user.as_ref().and_then(|user| user.as_str().strip_prefix("app:")) {
        Some(name) if TECHNICIANS.contains(&name) => Writer::Technician(name.to_owned()),
        Some(DISPATCHER) => Writer::Dispatcher,
        Some(CLEANER | FOREMAN) => Writer::Bulk,
        Some(OPERATOR) => Writer::Operator,
        Some(_) => Writer::Office,
        None => Writer::Core,
    };
    JobVersion {
        writer,
        content: json_in(view.as_ref()),
        marks: deltas.iter().flat_map(|delta| written_marks(&delta.0)).chain(shown).collect(),
        conflicts: version.conflicts,
        waits: version.conflict_count().waits(),
        is_erased: head.is_erased(),
        checks,
        is_before_upgrade: false,
        now_ms: company.books().now_ms,
    }
}

/// The marks that the changes of a delta write. A late change ends with the job that its author saw, which may have writes that
/// never reach the core.
fn written_marks(delta: &[u8]) -> Vec<Mark> {
    const CHANGE_BEGINS: &[u8] = b"\x85oJ\x83";
    const BASE_BEGINS: &[u8] = b"akdLate";
    let Some(base) = memmem::find(delta, BASE_BEGINS) else { return marks_in(delta) };
    let next = memmem::find(&delta[base..], CHANGE_BEGINS).map_or(delta.len(), |next| base + next);
    [marks_in(&delta[..base]), written_marks(&delta[next..])].concat()
}

/// Notes the features that act in the core, without a request about this job.
fn note_features(company: &Company, key: &str, job: &JobWatch, version: &JobVersion, found: &VersionedView) {
    let before = job.history.content();
    let is_by_core = version.writer == Writer::Core && !version.is_erased;
    let is_new_epoch = job.newest.is_some_and(|(_, epoch)| epoch < found.version.epoch) && !version.is_erased;
    let has_expired = !before[ENDS].is_null() && version.content.is_null();
    let has_new_marks = version.marks.iter().any(|mark| job.history.arrived().all(|known| known != *mark));
    let effects = [
        (Feature::Epochs, is_new_epoch),
        (Feature::Expiry, is_by_core && has_expired),
        (Feature::Links, is_by_core && has_new_marks && company.books().ledger.is_linked),
        (Feature::CollectionRestore, version.writer == Writer::Operator),
        (Feature::Undo, version.writer == Writer::Bulk && !version.content.is_null()),
    ];
    effects.into_iter().filter(|(_, has_acted)| *has_acted).for_each(|(feature, _)| company.touch(key, feature));
}

fn head(node: &Node, at: &Address) -> Option<(CollectionId, Head)> {
    let state = &node.shard_of(&at.collection, &at.key).state;
    let id = state.catalog().collection(&at.collection)?.id;
    Some((id, read::head(&state.store(), id, &at.key).ok()??))
}

/// A document as a node has it. Null if it does not exist.
pub(super) fn content(node: &Node, at: &Address) -> Value {
    let rows = node.shard_of(&at.collection, &at.key).state.store();
    let newest = head(node, at).and_then(|(id, _)| read::newest(&rows, id, &at.key).ok()?);
    json_in(newest.and_then(|(_, newest)| newest.view).as_ref())
}

/// Whether a question about a job waits for a person.
pub(super) fn has_question(node: &Node, at: &Address) -> bool {
    let rows = node.shard_of(&at.collection, &at.key).state.store();
    let newest = head(node, at).and_then(|(id, _)| read::newest(&rows, id, &at.key).ok()?);
    newest.is_some_and(|(_, newest)| newest.version.conflict_count().waits())
}

/// A document as it is, or as it was before its delete. Null if the node has no content of it.
pub(super) fn last_content(node: &Node, at: &Address) -> Value {
    let Some((id, head)) = head(node, at) else { return Value::Null };
    let rows = node.shard_of(&at.collection, &at.key).state.store();
    json_in(versions(&rows, (id, &at.key), &head).find_map(|found| found.view).as_ref())
}

/// The marks in a job and in the changes of its epoch.
fn marks_at(node: &Node, at: &Address) -> Vec<Mark> {
    let Some((id, head)) = head(node, at) else { return Vec::new() };
    let rows = node.shard_of(&at.collection, &at.key).state.store();
    let deltas = read::deltas(&rows, id, &at.key, &head, VersionId::ZERO).flatten().flatten();
    deltas.flat_map(|delta| written_marks(&delta.0)).chain(marks_in(content(node, at).to_string().as_bytes())).collect()
}

fn has_file(node: &Node, at: &Address, name: &str) -> bool {
    let state = &node.shard_of(&at.collection, &at.key).state;
    let Some(id) = state.catalog().collection(&at.collection).map(|it| it.id) else { return false };
    let row = attachment::read(&state.store(), &(id, at.key.clone()), &name.parse().expect("it is the name of a file"));
    row.ok().flatten().is_some_and(|row| row.is_complete())
}

impl World {
    /// The cluster continues on another timeline, or on older folders.
    pub(in crate::simulation) fn watch_jobs_anew(&mut self) {
        let Some(crew) = &mut self.edges.crew else { return };
        crew.watch = VersionWatch::default();
        crew.company.books().is_losing = true;
    }

    /// Tells the ledger what the remaining nodes have after a loss.
    pub(in crate::simulation) fn note_lost_jobs(&self, loss: &Loss, losers: &[Witness]) {
        let Some(company) = self.edges.crew.as_ref().map(|crew| &crew.company) else { return };
        company.touch_all(Feature::ClusterRestore);
        {
            let books = &mut *company.books();
            books.is_losing = false;
            books.caught_up = books.teams.keys().map(|device| (device.clone(), Mark::MAX)).collect();
            books.greeted.clear();
        }
        let nodes = Vec::from_iter(self.nodes());
        let jobs = Vec::from_iter(company.keys().iter().map(|key| address(JOBS, key)));
        let ledger = &mut company.books().ledger;
        let has_hour = |counter: &&String| nodes.iter().any(|node| !content(node, &address(HOURS, counter)).is_null());
        let survivors = Survivors {
            marks: nodes.iter().flat_map(|node| jobs.iter().flat_map(|at| marks_at(node, at))).collect(),
            hours: ledger.counters().filter(has_hour).cloned().collect(),
        };
        ledger.lose(loss, losers, &survivors);
        let id_at = |node: &Node| node.catalog_shard().state.catalog().collection(&collection(JOBS)).map(|it| it.id);
        ledger.lose_collections_after(nodes.iter().filter_map(id_at).max());
        for ((job, name), file) in &mut ledger.files {
            let is_kept = nodes.iter().any(|node| has_file(node, &address(JOBS, job), name));
            file.is_lost |= file.witness.is_some_and(|witness| losers.contains(&witness)) && !is_kept;
        }
        for at in &jobs {
            let job = ledger.job(at.key.as_str());
            let Erasure::Acknowledged { city, is_marked, .. } = job.erasure else { continue };
            let has_archive = |node: Node| node.catalog_shard().state.catalog().archive.is_some();
            let eraser = self.cities().filter(|it| it.number() == city).flat_map(|it| &it.machines);
            let has_marker = is_marked && eraser.filter_map(Machine::node).any(has_archive);
            let is_at_node = nodes.iter().any(|node| head(node, at).is_some_and(|(_, head)| head.is_erased()));
            if losers.contains(&Witness::Cluster(city)) && !has_marker && !is_at_node {
                job.erasure = Erasure::Requested;
                company.findings.excuse(
                    Excuse::LostWithCore,
                    format!("the erasure of {at}"),
                    "no surviving node has it",
                );
            }
        }
    }
}

/// Whether only the restore can have created the collection of the jobs. A loss can bring an earlier one back.
fn is_restoring(company: &Company) -> bool {
    let books = company.books();
    books.restore_began == Some(books.ledger.losses) && !books.is_losing
}
