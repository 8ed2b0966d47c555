//! The second oracle: the marker of an erased job is in no row or object, unless `erase status` names the holder.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use skerry_api::client;
use skerry_api::lifecycle::{Holder, RemainingCopy};
use skerry_model::problem::ProblemKind;
use skerry_store::simulated::Disk;
use skerry_store::{Direction, KeyRange, Limit, OrderedStore, Row, StateDb as _};

use super::super::super::{HEAL_US_MAX, World};
use super::company::{Company, JOBS, OPERATOR, address};
use super::desk::{Desk, has_kind};
use super::watch::content;
use crate::checkers::excuse::Excuse;
use crate::checkers::jobs::files::FileEntry;
use crate::checkers::jobs::{Erasure, marker, marks_in};
use crate::shows_text;

/// How long an edge may take to delete its files after it has got an erasure.
const DELETION_TIME: Duration = Duration::from_secs(2);

/// How much of a row a failure shows.
const CONTENT_CHARS_MAX: usize = 1_000;

/// The holders that `erase status` names for each erased job.
type Named = BTreeMap<String, Vec<RemainingCopy>>;

impl World {
    /// The world must be at rest.
    pub(super) fn check_erasures(&mut self, company: &Company) -> Result<(), String> {
        let mut erased = Vec::new();
        let jobs = Vec::from_iter(company.books().ledger.jobs().map(|(key, job)| (key.clone(), job.erasure)));
        for (key, erasure) in jobs {
            let Erasure::Acknowledged { collection, .. } = erasure else { continue };
            let Some(shown) =
                self.leaders().map(|node| content(&node, &address(JOBS, &key))).find(|job| !job.is_null())
            else {
                erased.push(key);
                continue;
            };
            let books = &mut *company.books();
            let excuse = if books.collection_deletions != collection {
                Excuse::DeletedCollectionDropsErasure
            } else if books.ledger.job(&key).is_erasure_reverted {
                Excuse::OlderFoldersDropErasure
            } else {
                return Err(format!("the erased job {key} is {shown}"));
            };
            company.findings.excuse(excuse, format!("job {key}"), format!("it is {shown}"));
        }
        if erased.is_empty() {
            return company.findings.check();
        }
        let named = self.ask_each_cluster("erase status", async move |desk| status(desk, &erased).await)?;
        // The status lacks the edges that a cluster does not know, as after a loss.
        self.await_edges(self.now_us + HEAL_US_MAX)?;
        self.pass(DELETION_TIME)?;
        for city in self.cities().filter(|city| !city.is_lost()) {
            for (key, named) in &named[&city.number()] {
                city.search_replicas(company, key, named);
                city.search_store(company, key, named);
            }
        }
        company.findings.check()
    }

    fn search_replicas(&self, company: &Company, key: &str, named: &[RemainingCopy]) {
        let nodes = self.voters().into_iter().map(|at| &self.machines[at]);
        let nodes = nodes.map(|machine| (Holder::Node, format!("node-{}", machine.id), &machine.disk));
        let edges = self.edges.all().map(|edge| (Holder::Edge, edge.replica.to_string(), edge.disk()));
        for (kind, name, disk) in nodes.chain(edges) {
            if named.iter().any(|copy| copy.kind == kind && copy.name == name) {
                continue;
            }
            let is_of_job = |(row, value): &Row| has_marker(row, key) || has_marker(value, key);
            for (row, value) in rows(disk).into_iter().filter(is_of_job) {
                let subject = format!("the row {:02x} of {name} with job {key}", row[0]);
                let excuse = if company.books().ledger.is_of_deleted_collection(key, &marks_in(&value)) {
                    Excuse::ErasureMissesDeletedCollection
                } else {
                    let content = format!("{row:?}: {:.CONTENT_CHARS_MAX$}", format!("{value:?}"));
                    let wrong = format!("erased content is in {subject}, but the status has {named:?}; {content}");
                    return company.findings.fail(wrong);
                };
                company.findings.excuse(excuse, subject, "`erase status` does not name the holder");
            }
        }
    }

    fn search_store(&self, company: &Company, key: &str, named: &[RemainingCopy]) {
        for (name, bytes) in self.store.objects().into_iter().filter(|(_, bytes)| has_marker(bytes, key)) {
            let kind = if bytes[1..].starts_with(b"file ") { Holder::Store } else { Holder::Archive };
            if named.iter().any(|copy| copy.kind == kind) {
                continue;
            }
            let books = &mut *company.books();
            let mark = *marks_in(&bytes).first().expect("each file has a mark");
            let is_before_loss = books.ledger.has_met_loss(mark);
            let is_broken = |((job, _), file): (&(String, String), &FileEntry)| {
                job == key && file.witness.is_none() && marks_in(&file.content).first() == Some(&mark)
            };
            let excuse = if kind == Holder::Store && (is_before_loss || books.ledger.files.iter().any(is_broken)) {
                Excuse::ErasureMissesUnknownObject
            } else if books.ledger.is_of_deleted_collection(key, &[mark]) {
                Excuse::ErasureMissesDeletedCollection
            } else {
                return company
                    .findings
                    .fail(format!("job {key} is erased, but {name} has {mark}; the status has {named:?}"));
            };
            company.findings.excuse(excuse, name, format!("it has a file of the erased job {key}"));
        }
    }
}

async fn status(desk: &Desk, erased: &[String]) -> Result<Named, client::Error> {
    let client = desk.client(OPERATOR);
    let mut named = Named::new();
    for key in erased {
        let status = match client.erasure_status(Some(&address(JOBS, key))).await {
            // The erasure is of a collection that was deleted since.
            Err(error) if has_kind(&error, ProblemKind::DocumentNotFound) => client.erasure_status(None).await,
            status => status,
        };
        named.insert(key.clone(), status?.copies);
    }
    Ok(named)
}

fn has_marker(bytes: &Bytes, job: &str) -> bool {
    shows_text(bytes, &marker(job))
}

/// All rows on a disk, of any kind.
pub(super) fn rows(disk: &Disk) -> Vec<Row> {
    let all = |rows: &dyn OrderedStore| {
        rows.scan(&KeyRange::all(), Limit::rows(usize::MAX), Direction::Forward).expect("no disk fails at rest")
    };
    let state = disk.state();
    let keyspaces = state.keyspaces().into_iter().map(|name| state.keyspace(&name).expect("it exists"));
    keyspaces.flat_map(|keyspace| all(&*keyspace)).chain(all(&disk.log())).collect()
}
