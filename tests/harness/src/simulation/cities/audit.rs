//! Shows the ledger what the clusters have: at a loss, and at the end of a world.

use std::iter::successors;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use skerry_channel::change::Change;
use skerry_channel::message::Push;
use skerry_host::api::Services;
use skerry_host::node::Node;
use skerry_host::shard::catalog::Catalog;
use skerry_host::shard::keys::stranded::{self, Cause, StrandedDocument};
use skerry_host::shard::keys::suspect;
use skerry_host::shard::read;
use skerry_model::problem::Problem;
use skerry_model::request::Address;

use super::super::edges::shown_by_node;
use super::super::faults::FaultKind;
use super::super::machine::Machine;
use super::super::{COMPARE_EVERY, HEAL_US_MAX, World};
use super::Cities;
use super::customers::{DOCUMENTS, PAYMENT_DOCUMENTS, read_together};
use crate::checkers::excuse::Excuse;
use crate::checkers::ledger::{Listing, ListingCause, Witness};
use crate::checkers::loss::Loss;
use crate::checkers::{Shown, orders};

/// Small, so that most lists have several pages.
const LISTED_AT_ONCE: usize = 4;

impl Cities {
    /// Checks the ledger. The world must be at rest.
    pub(super) fn audit(&mut self) -> Result<(), String> {
        self.with_each(|cities| {
            cities.world.ask_until_done("a read-only transaction", |services| async move {
                read_together(&services, &PAYMENT_DOCUMENTS).await.is_ok()
            })
        })?;
        let (shown, listed) = (self.world.await_same_ledger()?, self.world.listed()?);
        let rows = self.world.shared_rows()?.remove(0);
        let mut ledger = self.customers.ledger.lock();
        ledger.note_epochs(rows.iter().filter(|(_, row)| row.head.epoch.get() > 0).map(|(at, _)| at.to_string()));
        let mut stranded = Vec::new();
        for World { edges, .. } in self.world.cities() {
            edges.tills.stored().into_iter().for_each(|order| ledger.acknowledge(&orders::label(order), Witness::Edge));
            stranded.extend(edges.stranded_marks());
        }
        ledger.check(&shown, &listed, &stranded, &self.world.findings)?;
        let renewed = rows.into_values().filter(|it| it.head.live && it.head.epoch.get() > 0);
        renewed.for_each(|_| self.world.faults.add(FaultKind::SharedEpoch));
        self.check_no_suspects()?;
        self.world.check_alerts()
    }

    /// A suspect that stayed would be listed without reason when its claimant is removed one day.
    fn check_no_suspects(&self) -> Result<(), String> {
        for node in self.world.cities().filter_map(|city| city.machines[city.leader()?].node()) {
            for (shard, claimant) in node.shards().iter().flat_map(|shard| self.ids.iter().map(move |id| (shard, id))) {
                let found = suspect::first(&shard.state.store(), *claimant).map_err(|error| error.to_string())?;
                if let Some((_, entry)) = found.first() {
                    return Err(format!("a duplicate in {} is neither cancelled nor listed", entry.at));
                }
            }
        }
        Ok(())
    }
}

impl World {
    /// Waits until all voters show the same documents of the ledger, and returns these.
    pub(super) fn await_same_ledger(&mut self) -> Result<Shown, String> {
        let end = self.now_us + HEAL_US_MAX;
        loop {
            let voters = self.cities().flat_map(|city| city.voters().into_iter().map(|at| &city.machines[at]));
            let mut all: Vec<_> = voters.filter_map(Machine::node).map(|node| ledger_of(&node)).collect();
            all.dedup();
            if all.len() == 1 && self.cities().all(|city| city.is_lost() || city.leader().is_some()) {
                return Ok(all.remove(0));
            }
            if self.now_us > end {
                let of = |at: &Address| (at.to_string(), Vec::from_iter(all.iter().map(|it| &it[&at.to_string()])));
                let differing = DOCUMENTS.iter().map(of).find(|(_, views)| views.windows(2).any(|it| it[0] != it[1]));
                return Err(format!("the clusters differ in {differing:?}"));
            }
            self.pass(COMPARE_EVERY)?;
        }
    }

    /// The stranded documents of all linked clusters.
    pub(in crate::simulation) fn listed(&mut self) -> Result<Vec<Listing>, String> {
        let end = self.now_us + HEAL_US_MAX;
        let count = self.cities().filter(|city| city.city.is_some() && !city.is_lost()).count();
        let mut lists = Arc::new(Mutex::new(Vec::new()));
        while lists.lock().len() < count {
            if self.now_us > end {
                return Err("a cluster does not list its stranded documents".to_owned());
            }
            if Arc::strong_count(&lists) == 1 {
                lists = Arc::default();
                for machine in self.cities().filter_map(|city| Some(&city.machines[city.leader()?])) {
                    let (services, lists) = (machine.services().expect("a leader runs"), Arc::clone(&lists));
                    machine.spawn(async move {
                        let list = list(&services).await;
                        lists.lock().extend(list);
                    });
                }
            }
            self.tick()?;
        }
        Ok(lists.lock().concat())
    }

    /// Tells the writers what the running nodes of this cluster list.
    pub(in crate::simulation) fn note_listings(&self) {
        for node in self.machines.iter().filter_map(Machine::node) {
            for rows in node.shards().iter().map(|shard| shard.state.store()) {
                let next = |after| stranded::next(&rows, after).ok().flatten();
                let all = successors(next(None), |last| next(Some(last.id())));
                all.for_each(|stranded| self.edges.note_listing(&listing(stranded)));
            }
        }
    }

    /// After a loss, tells the ledgers what the remaining nodes have.
    pub(in crate::simulation) fn note_lost_writes(&self, loss: &Loss) {
        let left: Vec<_> = self.nodes().filter_map(|node| shown_by_node(&node)).collect();
        let losers = || self.cities().filter(|city| city.is_lost() || city.setbacks() > 0);
        for write in losers().flat_map(|city| city.edges.forget_at_core(&left)) {
            self.findings.excuse(Excuse::LostWithCore, format!("{write:?}"), "no remaining node shows it");
        }
        self.cities().for_each(|city| city.edges.forget_confirmations());
        let losers = Vec::from_iter(losers().map(|city| Witness::Cluster(city.number())));
        self.note_lost_jobs(loss, &losers);
        self.note_loss(loss, &losers);
    }

    pub(super) fn note_loss(&self, loss: &Loss, losers: &[Witness]) {
        if let Some(city) = &self.city {
            city.customers.ledger.lock().lose(loss, losers, &Vec::from_iter(self.nodes().map(|node| ledger_of(&node))));
        }
    }

    /// The background comparison repairs differences, so it could hide a feed that skips changes.
    fn check_alerts(&self) -> Result<(), String> {
        for city in self.cities() {
            let is_reverted = city.faults.of(FaultKind::ClusterReverted) > 0;
            for Services { links, .. } in city.machines.iter().filter_map(Machine::services) {
                let differences = links.counts().differences.load(Ordering::Relaxed);
                let reverts = links.counts().reverts.load(Ordering::Relaxed);
                if differences > 0 || (reverts > 0 && !is_reverted) {
                    return Err(format!(
                        "cluster {} counts {differences} differences and {reverts} reverts",
                        city.number()
                    ));
                }
            }
        }
        Ok(())
    }

    /// Tells the ledger of linked clusters which documents get a change that an edge has sent before.
    pub(in crate::simulation) fn note_reissues<'a>(&self, pushes: impl Iterator<Item = &'a Push>) {
        let Some(city) = &self.city else { return };
        let changes = pushes.flat_map(|push| &push.changes).filter_map(|frame| Change::decode(frame).ok());
        for change in changes.filter(|change| change.original.is_some()) {
            let name =
                |node: Node| Some(node.catalog_shard().state.catalog().collection_by_id(change.collection)?.0.clone());
            if let Some(collection) = self.machines.iter().filter_map(Machine::node).find_map(name) {
                city.customers.ledger.lock().note_reissue(format!("{collection}/{}", change.key));
            }
        }
    }
}

fn ledger_of(node: &Node) -> Shown {
    shown_under(node, &node.catalog_shard().state.catalog(), DOCUMENTS.iter())
}

/// The documents in the rows of a node. With an older catalog, also those of a collection that has just been deleted.
pub(super) fn shown_under<'a>(node: &Node, catalog: &Catalog, documents: impl Iterator<Item = &'a Address>) -> Shown {
    let view = |at: &Address| {
        let rows = node.shard_of(&at.collection, &at.key).state.store();
        let (head, newest) = read::newest(&rows, catalog.collection(&at.collection)?.id, &at.key).ok()??;
        Some((newest.view?.bytes().clone(), head.conflicts))
    };
    documents.map(|at| (at.to_string(), view(at))).collect()
}

async fn list(services: &Services) -> Result<Vec<Listing>, Problem> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let page = services.links.stranded(after, LISTED_AT_ONCE).await?;
        let Some((last, _)) = page.last() else { return Ok(all) };
        after = Some(*last);
        // The check of torn transactions judges what a recovery has listed.
        let listings =
            page.into_iter().filter(|(_, stranded)| !stranded.is_torn()).map(|(_, stranded)| listing(stranded));
        all.extend(listings.inspect(|listing| tracing::info!(?listing, "a document is listed")));
    }
}

fn listing(StrandedDocument { at, cause, reason, content, .. }: StrandedDocument) -> Listing {
    let cause = match cause {
        Cause::NotMerged => ListingCause::NotMerged,
        Cause::Overwritten => ListingCause::Overwritten,
        Cause::CollectionDeleted => ListingCause::CollectionDeleted,
        Cause::Repeated => ListingCause::Repeated,
    };
    let content = content.map(|view| view.bytes().clone()).unwrap_or_default();

    Listing { document: at.to_string(), cause, reason, content }
}
