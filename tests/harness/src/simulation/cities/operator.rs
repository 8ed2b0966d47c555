//! The commands that an operator gives while faults happen. Each one tells the ledger which listings it can cause.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use skerry_api::bodies::NewLink;
use skerry_host::api::Services;
use skerry_host::node::Node;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::catalog::links::LinkStep;
use skerry_model::policy::Policy;
use skerry_model::problem::Problem;
use skerry_model::{ClusterId, CollectionName};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::super::edges::STRICT;
use super::super::faults::FaultKind;
use super::super::machine::Machine;
use super::super::restore::Restored;
use super::super::{HEAL_US_MAX, World};
use super::audit::shown_under;
use super::customers::{Purchase, STALLS};
use super::{BETWEEN_US_MAX, Cities};
use crate::checkers::ledger::ListingCause;
use crate::checkers::loss::Loss;

/// How many commands a world with losses has.
const COMMANDS: usize = 4;
/// How long the operator repeats a command, in microseconds. A node can believe a wrong clock for more than a minute.
const COMMAND_US_MAX: u64 = 3 * HEAL_US_MAX;
/// The longest pause before the operator repeats a command, in microseconds.
const RETRY_US_MAX: u64 = 300_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    MoveEdge,
    Restore,
    /// All nodes of a cluster start on older copies of their folders.
    Revert,
    /// A cluster is lost and removed.
    Remove,
    /// A cluster is removed while it is only cut off. One of its edges moves to another one, which may be restored. Then it is
    /// linked again.
    LinkAgain,
    HandOver,
    /// The home deletes a collection, and creates it again.
    Recreate,
    ReplaceNode,
}

#[derive(PartialEq, Eq)]
enum Linking {
    Done,
    /// Refused, because a former home has deleted a collection.
    WouldDelete,
}

impl Command {
    pub(super) fn draw(random: &mut StdRng, has_losses: bool, clusters: usize) -> Vec<Self> {
        let mut all = vec![Self::HandOver, Self::Recreate, Self::ReplaceNode];
        if has_losses {
            all.shuffle(random);
            all.pop();
            all.extend([Self::MoveEdge, Self::Restore, Self::Revert, Self::LinkAgain]);
            all.extend((clusters > 2).then_some(Self::Remove));
        }
        all.shuffle(random);
        all.truncate(COMMANDS);
        all
    }
}

impl Cities {
    /// Carries out a command at a random cluster.
    pub(super) fn operate(&mut self, command: Command) -> Result<(), String> {
        (0..self.random.random_range(0..3)).for_each(|_| self.turn());
        let brings_edges = matches!(command, Command::MoveEdge | Command::Remove | Command::LinkAgain);
        if brings_edges && self.world.needs_recovery_for(&self.world.linked[self.next()].0) {
            self.restore_within(RETRY_US_MAX)?;
        }
        if matches!(command, Command::MoveEdge | Command::Remove | Command::Recreate) {
            let next = self.next();
            self.world.linked[next].0.perhaps_cut_off(&mut self.random);
            self.endure(BETWEEN_US_MAX / 2)?;
        }
        self.note(&format!("{command:?}"));
        match command {
            Command::MoveEdge => {
                self.await_epoch_of_next()?;
                self.move_edge_here();
            }
            Command::Restore => self.restore_within(2 * BETWEEN_US_MAX)?,
            Command::Revert => self.revert()?,
            Command::Remove => self.destroy_next()?,
            Command::LinkAgain => self.remove_and_link_again()?,
            Command::HandOver => self.hand_over()?,
            Command::Recreate => self.recreate_stalls()?,
            Command::ReplaceNode => self.with_each(|Self { world, storm, .. }| {
                storm.iter_mut().for_each(|storm| storm.replace_node(world));
                Ok(())
            })?,
        }
        Ok(())
    }

    fn note(&mut self, what: &str) {
        let line = format!("{what} in {} at {:?}", crate::cities::CITIES[self.world.number()], self.world.now());
        tracing::info!("the operator: {line}");
        self.diary.push(line);
    }

    /// The place of the next cluster that is not lost among the linked ones.
    fn next(&self) -> usize {
        self.world.linked.iter().position(|(city, _)| !city.is_lost()).expect("two clusters remain")
    }

    fn next_number(&self) -> usize {
        self.world.linked[self.next()].0.number()
    }

    pub(super) fn allow(&self, cause: ListingCause, prefix: &'static str) {
        self.customers.ledger.lock().allow(cause, prefix);
    }

    /// A home may begin an epoch without knowing of another one, and only one of the two can stay.
    fn allow_rival_epochs(&self) {
        if self.world.cities().any(World::begins_epochs) {
            self.allow(ListingCause::NotMerged, "");
        }
    }

    /// Keeps the last edge of the next cluster offline until a document begins an epoch there, if one does so soon.
    fn await_epoch_of_next(&mut self) -> Result<(), String> {
        let (next, end) = (self.next(), self.world.now_us + BETWEEN_US_MAX);
        let city = &self.world.linked[next].0;
        if city.edges.is_empty() || !self.world.cities().any(World::begins_epochs) {
            return Ok(());
        }
        city.edges.cut_last();
        let before = city.epochs();
        while self.world.now_us < end {
            self.endure(RETRY_US_MAX)?;
            if before.is_some() && self.world.linked[next].0.epochs() > before {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn move_edge_here(&mut self) {
        let (next, world) = (self.next(), &mut self.world);
        if world.linked[next].0.edges.move_one(&mut world.edges) {
            if world.linked[next].0.epochs() > Some(0) {
                world.faults.add(FaultKind::MovedAfterEpoch);
            }
            world.faults.add(FaultKind::EdgeMoved);
        }
    }

    fn restore_within(&mut self, storm_us: u64) -> Result<(), String> {
        let restored = Restored { at_rest: false, until_copied_us: 0, ..Restored::draw(&mut self.random, storm_us) };
        self.world.lose_and_restore(self.storm.as_mut().expect("the faults have begun"), &restored)?;
        self.note("restored");
        Ok(())
    }

    fn revert(&mut self) -> Result<(), String> {
        self.allow(ListingCause::Overwritten, STRICT);
        self.allow_rival_epochs();
        if self.random.random_bool(0.5) {
            let (next, world) = (self.next(), &mut self.world);
            while world.edges.move_one(&mut world.linked[next].0.edges) {}
            self.note("all edges leave");
        }
        // No node may hold a copy that is older still, since all peers that know better are reverted.
        self.storm.iter_mut().for_each(|storm| storm.keep_folders());
        self.repair()?;
        let copies = self.world.copy_disks();
        self.endure(BETWEEN_US_MAX)?;
        self.storm.iter_mut().for_each(|storm| storm.end(&mut self.world));
        self.world.perhaps_cut_off(&mut self.random);
        self.note("reverted");
        self.world.revert(copies)?;
        if !self.world.edges.has_devices() && !self.world.is_archived {
            return Ok(());
        }
        // Edges and archives that know a later state of their core stop, and tell the operator to run `skerry recover`.
        self.endure(BETWEEN_US_MAX)?;
        self.restore_within(RETRY_US_MAX)
    }

    /// Ends the present faults of the cluster in front.
    fn repair(&mut self) -> Result<(), String> {
        self.storm.iter_mut().for_each(|storm| storm.end(&mut self.world));
        self.world.heal()
    }

    /// Destroys the next cluster, and points its edges at the one in front. Then removes it there.
    pub(super) fn destroy_next(&mut self) -> Result<(), String> {
        self.repair()?;
        let (cluster, world) = (self.ids[self.next_number()], &mut self.world);
        let (lost, faults) = &mut world.linked[0];
        *faults = None;
        (0..lost.machines.len()).for_each(|at| lost.power_off(at));
        lost.retired.extend(0..lost.machines.len());
        while lost.edges.move_one(&mut world.edges) {}
        world.faults.add(FaultKind::ClusterRemoved);
        world.note_lost_writes(&Loss::Other);
        self.allow_rival_epochs();
        self.remove(cluster)?;
        self.unheard_removal = Some(cluster);
        Ok(())
    }

    /// Removes a cluster. The one in front becomes the home of its collections.
    pub(super) fn remove(&mut self, cluster: ClusterId) -> Result<(), String> {
        self.command("removing a cluster", |Services { node, links, .. }| async move {
            let removed = links.step(LinkStep::Remove { cluster, home: Some(node.peers().founding().cluster) }).await;
            // The answer to an earlier request may have been lost.
            let catalog = node.catalog_shard().state.catalog();
            if catalog.links.members.get(&cluster).is_some_and(|member| !member.is_linked()) { Ok(()) } else { removed }
        })?;
        self.world.note_loss(&Loss::Other, &[]);
        Ok(())
    }

    fn remove_and_link_again(&mut self) -> Result<(), String> {
        self.allow(ListingCause::Overwritten, STRICT);
        self.customers.ledger.lock().link_again();
        self.allow_rival_epochs();
        let new_home = self.world.number();
        let mut pair = [new_home, self.next_number()];
        self.lines.cut_off(pair[1], u64::MAX);
        self.endure(BETWEEN_US_MAX / 2)?;
        self.remove(self.ids[pair[1]])?;
        self.move_edge_here();
        if self.random.random_ratio(1, 4) {
            self.restore_within(4 * BETWEEN_US_MAX)?;
            self.endure(BETWEEN_US_MAX)?;
        } else {
            self.endure(2 * BETWEEN_US_MAX)?;
        }
        self.lines.mend();
        pair.shuffle(&mut self.random);
        self.turn_to(pair[0]);
        if self.link_with(pair[1], true)? == Linking::WouldDelete {
            self.turn_to(new_home);
            self.recreate_stalls_here()?;
            self.turn_to(pair[0]);
            self.link_again(pair[1])?;
        }
        // The link brings back all clusters of which the other side does not know that they are lost.
        let lost = self.world.cities().find(|city| city.is_lost()).map(World::number);
        lost.map_or(Ok(()), |lost| self.remove(self.ids[lost]))
    }

    pub(super) fn link_again(&mut self, other: usize) -> Result<(), String> {
        match self.link_with(other, true)? {
            Linking::Done => Ok(()),
            Linking::WouldDelete => Err("the link would delete a collection".to_owned()),
        }
    }

    /// If all nodes that a cluster knows of another one have left while the two had no contact, names the new ones.
    pub(super) fn name_new_nodes(&mut self) -> Result<(), String> {
        self.with_each(|cities| {
            let Some(node) = cities.world.leader().and_then(|at| cities.world.machines[at].node()) else {
                return Ok(());
            };
            let catalog = node.catalog_shard().state.catalog();
            drop(node);
            for (other, id) in cities.ids.clone().into_iter().enumerate() {
                let urls = cities.urls_of_voters(other);
                let is_known = |url| catalog.links.members[&id].description.urls.contains(url);
                if catalog.links.connects_to(id) && !urls.is_empty() && !urls.iter().any(is_known) {
                    cities.link_with(other, false)?;
                }
            }
            Ok(())
        })
    }

    /// A former member would let each request time out.
    fn urls_of_voters(&self, city: usize) -> Vec<String> {
        let city = self.world.cities().find(|it| it.number() == city).expect("it is in the world");
        city.voters().into_iter().map(|at| city.plan.address(city.machines[at].id).http).collect()
    }

    fn link_with(&mut self, other: usize, again: bool) -> Result<Linking, String> {
        let end = self.world.now_us + HEAL_US_MAX;
        while self.world.now_us < end && self.urls_of_voters(other).is_empty() {
            self.pause_faults();
            self.tick()?;
        }
        let (urls, would_delete) = (self.urls_of_voters(other), Arc::new(AtomicBool::new(false)));
        self.command(if again { "linking again" } else { "naming new nodes" }, |services| {
            let link = NewLink { urls: urls.clone(), token: None, authority: None, again };
            let would_delete = Arc::clone(&would_delete);
            async move {
                match services.links.link(link).await {
                    Err(problem) if problem.detail.contains("would delete") => {
                        would_delete.store(true, Ordering::Relaxed)
                    }
                    Err(problem) if !problem.detail.contains("is linked already") => return Err(problem),
                    _ => {}
                }
                Ok(())
            }
        })?;
        if would_delete.load(Ordering::Relaxed) {
            return Ok(Linking::WouldDelete);
        }
        if again {
            self.world.faults.add(FaultKind::LinkedAgain);
        }
        Ok(Linking::Done)
    }

    /// The home of the strict collection hands all its collections to the next cluster, as far as that is in contact.
    fn hand_over(&mut self) -> Result<(), String> {
        self.turn_to_home(STRICT);
        let (own, next) = (self.ids[self.world.number()], self.ids[self.next_number()]);
        let moved = self.attempt(|Services { node, links, .. }| async move {
            let catalog = node.catalog_shard().state.catalog();
            for name in catalog.at_home_in(own).cloned().collect::<Vec<_>>() {
                links.set_home(name, &catalog.links.name_of(next)).await?;
            }
            Ok(())
        })?;
        if moved.is_ok() {
            self.world.faults.add(FaultKind::HomeMoved);
        }
        Ok(())
    }

    /// The delete is tried once: it is refused while the home changes.
    pub(super) fn recreate_stalls(&mut self) -> Result<(), String> {
        self.turn_to_home(STALLS);
        self.recreate_stalls_here()
    }

    fn recreate_stalls_here(&mut self) -> Result<(), String> {
        self.repair()?;
        let leader = self.world.await_leader()?;
        self.allow(ListingCause::CollectionDeleted, STALLS);
        let (name, ledger) = (collection(STALLS), Arc::clone(&self.customers.ledger));
        // Without faults in this cluster, so that the ledger learns exactly what the home has deleted.
        let deleted = self.world.call(leader, Duration::from_micros(HEAL_US_MAX), |services| async move {
            let before = services.node.catalog_shard().state.catalog();
            let deleted = services.links.delete_collection(name).await;
            for shard in services.node.shards() {
                services.node.read_index(shard).await?;
            }
            ledger.lock().delete(&shown_under(&services.node, &before, Purchase::Rent.documents().iter()));
            deleted
        })?;
        if matches!(deleted, Some(Ok(()))) {
            self.note("deleted");
            self.world.faults.add(FaultKind::CollectionDeleted);
            self.endure(BETWEEN_US_MAX / 4)?;
        }
        self.command("creating a collection again", |Services { node, .. }| async move {
            let (name, policy, text) = (collection(STALLS), Policy::Json, Vec::new());
            if node.newest_catalog().await?.collection(&name).is_some() {
                return Ok(());
            }
            let (template, settle, inbox, local) = (None, false, None, false);
            node.change_catalog(CatalogStep::CreateCollection { name, policy, template, text, settle, inbox, local })
                .await
        })
    }

    /// Brings a cluster to the front that takes itself for the home of a collection, if there is one.
    fn turn_to_home(&mut self, name: &str) {
        let is_home = |node: Node| {
            let catalog = node.catalog_shard().state.catalog();
            catalog.at_home_in(node.peers().founding().cluster).any(|own| own.as_str() == name)
        };
        let home = self.world.cities().find(|city| city.machines.iter().filter_map(Machine::node).any(is_home));
        self.turn_to(home.unwrap_or(&self.world).number());
    }

    /// Repeats a request to the cluster in front until it succeeds.
    pub(super) fn command<F>(&mut self, what: &str, ask: impl Fn(Services) -> F) -> Result<(), String>
    where
        F: Future<Output = Result<(), Problem>> + Send + 'static,
    {
        let end = self.world.now_us + COMMAND_US_MAX;
        while let Err(why) = self.attempt(&ask)? {
            if self.world.now_us > end {
                return Err(format!("{what} keeps failing: {why}"));
            }
            self.pause_faults();
            self.endure(RETRY_US_MAX)?;
        }
        self.note(what);
        Ok(())
    }

    /// Sends a request to the leader of the cluster in front. Faults pause if it takes long. The inner result is the answer.
    fn attempt<F>(&mut self, ask: impl FnOnce(Services) -> F) -> Result<Result<(), String>, String>
    where
        F: Future<Output = Result<(), Problem>> + Send + 'static,
    {
        let Some(leader) = self.world.leader() else { return Ok(Err("no node leads".to_owned())) };
        let (machine, begun_us) = (&self.world.machines[leader], self.world.now_us);
        let ((answer, mut answered), request) = (oneshot::channel(), ask(machine.services().expect("a leader runs")));
        machine.spawn(async move { drop(answer.send(request.await)) });
        loop {
            match answered.try_recv() {
                Ok(result) => return Ok(result.map_err(|problem| problem.to_string())),
                Err(TryRecvError::Empty) if self.world.now_us < begun_us + RETRY_US_MAX => self.tick()?,
                Err(TryRecvError::Empty) if self.world.now_us < begun_us + HEAL_US_MAX => {
                    self.pause_faults();
                    self.tick()?;
                }
                Err(_) => return Ok(Err("no answer".to_owned())),
            }
        }
    }
}

fn collection(name: &str) -> CollectionName {
    name.parse().expect("it is a valid name")
}
