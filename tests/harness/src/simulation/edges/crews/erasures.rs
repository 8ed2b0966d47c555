//! The second oracle: the marker of an erased job is in no row or object, unless `erase status` names the holder.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use skerry_api::client;
use skerry_api::lifecycle::{Holder, RemainingCopy};
use skerry_host::shard::catalog::change::{CatalogChange, SettingStep};
use skerry_host::shard::keys::attachment::DocumentHash;
use skerry_host::shard::keys::catalog;
use skerry_host::shard::read;
use skerry_store::simulated::Disk;
use skerry_store::{Direction, KeyRange, Limit, OrderedStore, Row, StateDb as _};

use super::super::super::{COMPARE_EVERY, HEAL_US_MAX, World};
use super::company::{Company, JOBS, OPERATOR, address};
use super::desk::Desk;
use super::watch::content;
use crate::checkers::excuse::Excuse;
use crate::checkers::jobs::{Erasure, marker, marks_in};
use crate::shows_text;
use crate::simulation::store::{COPY_URL, FILES_URL};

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
            let Erasure::Acknowledged { .. } = erasure else { continue };
            if let Some(shown) =
                self.leaders().map(|node| content(&node, &address(JOBS, &key))).find(|job| !job.is_null())
            {
                return Err(format!("the erased job {key} is {shown}"));
            }
            erased.push(key);
        }
        if erased.is_empty() {
            return company.findings.check();
        }
        let named = self.ask_each_cluster("erase status", async move |desk| status(desk, &erased).await)?;
        // The status lacks the edges that a cluster does not know, as after a loss, and cannot tell the copies of a folder apart.
        let syncs = Arc::new(());
        self.cities().for_each(|city| city.edges.sync_twins(&syncs));
        while Arc::strong_count(&syncs) > 1 {
            self.pass(COMPARE_EVERY)?;
        }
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
            let is_of_job = |(row, value): &Row| has_marker(row, key) || is_leftover(company, value, key);
            if let Some((row, value)) = rows(disk).into_iter().find(is_of_job) {
                let subject = format!("the row {:02x} of {name} with job {key}", row[0]);
                let content = format!("{row:?}: {:.CONTENT_CHARS_MAX$}", format!("{value:?}"));
                company
                    .findings
                    .fail(format!("erased content is in {subject}, but the status has {named:?}; {content}"));
            }
        }
    }

    /// A copy of the cluster is out of reach. A file in the job's own folder must go, even if another job has the same content.
    fn search_store(&self, company: &Company, key: &str, named: &[RemainingCopy]) {
        let at = address(JOBS, key);
        let own_folder = format!("/{}/", DocumentHash::of(&at.collection, &at.key).0);
        let has_job = |(name, bytes): &(String, Bytes)| {
            let is_own = name.contains(&own_folder) && has_marker(bytes, key);
            !name.starts_with(COPY_URL) && (is_own || is_leftover(company, bytes, key))
        };
        for (name, bytes) in self.store.objects().into_iter().filter(has_job) {
            let kind = if name.starts_with(FILES_URL) { Holder::Store } else { Holder::Archive };
            // The archive keeps its rows until it is pruned, but not its files.
            let is_file = bytes[1..].starts_with(b"file ");
            let covers = |reason: &str| {
                kind == Holder::Store
                    || !is_file
                    || ["attachments", "cannot be read"].iter().any(|it| reason.contains(it))
            };
            if named.iter().any(|copy| copy.kind == kind && covers(&copy.reason)) {
                continue;
            }
            if kind == Holder::Store && company.books().ledger.losses > 0 && !self.has_known_store_of(&name) {
                company.findings.excuse(Excuse::StoreLostWithCore, &name, "no step of the catalog sets its store");
            } else {
                let marks = BTreeSet::from_iter(marks_in(&bytes));
                company
                    .findings
                    .fail(format!("job {key} is erased, but {name} has {marks:?}; the status has {named:?}"));
            }
        }
    }

    /// Whether the catalog has ever had the store of an object.
    fn has_known_store_of(&self, object: &str) -> bool {
        let node = self.leader().and_then(|at| self.machines[at].node()).expect("a cluster at rest has a leader");
        let steps =
            catalog::changes::<read::Error>(&node.catalog_shard().state.store()).expect("no disk fails at rest");
        steps.iter().any(|(_, step)| match step {
            CatalogChange::Setting(SettingStep::SetFileStore(store)) => object.contains(&store.id.to_string()),
            _ => false,
        })
    }
}

async fn status(desk: &Desk, erased: &[String]) -> Result<Named, client::Error> {
    let client = desk.client(OPERATOR);
    let mut named = Named::new();
    for key in erased {
        named.insert(key.clone(), client.erasure_status(Some(&address(JOBS, key))).await?.copies);
    }
    Ok(named)
}

fn is_leftover(company: &Company, bytes: &Bytes, job: &str) -> bool {
    has_marker(bytes, job) && !company.books().ledger.excuse_copy(job, bytes)
}

fn has_marker(bytes: &Bytes, job: &str) -> bool {
    shows_text(bytes, &marker(job))
}

/// All rows on a disk, of any kind.
fn rows(disk: &Disk) -> Vec<Row> {
    let all = |rows: &dyn OrderedStore| {
        rows.scan(&KeyRange::all(), Limit::rows(usize::MAX), Direction::Forward).expect("no disk fails at rest")
    };
    let state = disk.state();
    let keyspaces = state.keyspaces().into_iter().map(|name| state.keyspace(&name).expect("it exists"));
    keyspaces.flat_map(|keyspace| all(&*keyspace)).chain(all(&disk.log())).collect()
}
