//! A world with two or three linked clusters of one or three nodes. Each cluster has edges, and all faults of a cluster that is
//! alone. The lines between them are cut, lossy or one-sided. In half of the worlds, the clusters have documents before they
//! are linked. In one of three, the change feeds are so short that a cut line ends in a comparison.
//!
//! Clients and edges write transactions, repeat idempotency keys in other clusters, sell under resolvers and reset counters
//! (`customers.rs`, `edges/`). Meanwhile an operator gives commands in any order (`operator.rs`). In two worlds of three these
//! include losses: restores, reverts and removals. The cluster is often cut off from the others at that time. In some worlds
//! without losses, two clusters never reach each other.
//!
//! At the end, all nodes and edges of all clusters must show the same documents, and all clusters must have the same version
//! vectors. Each stored write must be in them once, or be listed (`checkers/ledger.rs`). A write may be gone only if a lost
//! cluster had taken it from a client, no other cluster had it, and no majority had confirmed it. Then no cluster may make a new
//! version.
//!
//! [`scenarios`] has the sequences of events that random faults rarely produce.

mod audit;
mod customers;
mod operator;
mod rows;
pub mod scenarios;

use std::iter::once;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skerry_api::bodies::{NewLink, Replica, ReplicaState};
use skerry_host::documents::sweep::Retention;
use skerry_host::limits::{CLOCK_JUMP_DOUBTED, CLOCK_TOLD_EVERY};
use skerry_host::links::LinkOptions;
use skerry_host::node::Node;
use skerry_model::ClusterId;
use skerry_model::env::Clock as _;

pub(super) use self::customers::COLLECTIONS;
use self::customers::Customers;
use self::operator::Command;
use super::edges::CHANGING;
use super::features::Feature;
use super::lines::Lines;
use super::machine::Machine;
use super::storm::Storm;
use super::{COMPARE_EVERY, Company, Failure, HEAL_US_MAX, Report, Setup, World};
use crate::checkers::jobs::JOBS;
use crate::checkers::ledger::ListingCause;
use crate::checkers::loss::Loss;
use crate::cities::CITIES;

/// The longest time between two commands, in microseconds.
const BETWEEN_US_MAX: u64 = 3_000_000;
/// How long faults pause for an operator who makes no progress, in microseconds.
const PAUSE_US: u64 = 500_000;
/// How long a cluster is cut off at a loss at most, in microseconds.
const CUT_OFF_US_MAX: u64 = 10_000_000;
/// How long the clusters must make no new version at the end. In this time, each one pulls each shard at least twice.
const STILL_FOR: Duration = Duration::from_secs(5);
/// Replaces [`STILL_FOR`] in one world of ten, so that nodes also do the work that is due once a minute.
const LONG_STILL_FOR: Duration = Duration::from_secs(61);

/// The place of a cluster among linked ones.
#[derive(Debug, Clone)]
pub struct City {
    pub(super) number: usize,
    /// Whether any cluster of the world may lose writes.
    pub(super) has_losses: bool,
    /// How many times rarer than usual the faults of nodes and edges are. With the usual ones, few writes cross a link between
    /// two losses.
    pub(super) rarity: u64,
    pub(super) customers: Customers,
    lines: Lines,
}

impl City {
    pub(super) const fn name(&self) -> &'static str {
        CITIES[self.number]
    }

    pub(super) fn options(&self) -> LinkOptions {
        LinkOptions { authority: None, dialer: self.lines.end_at(self.number) }
    }
}

/// Runs the world with linked clusters that a seed draws.
///
/// # Errors
/// The first check that failed.
pub fn run(seed: u64) -> Result<Report, Box<Failure>> {
    run_with(seed, None, &|setup| setup)
}

/// Like [`run`]. `add` completes the setup of each cluster, and `has_losses` takes the place of the seed's choice.
pub(super) fn run_with(
    seed: u64,
    has_losses: Option<bool>,
    add: &dyn Fn(Setup) -> Setup,
) -> Result<Report, Box<Failure>> {
    let mut random = StdRng::seed_from_u64(!seed);
    let count = random.random_range(2..=3);
    let has_past = random.random_bool(0.5);
    let has_losses = has_losses.unwrap_or(random.random_bool(0.67));
    let has_short_feeds = random.random_ratio(1, 3);
    let commands = Command::draw(&mut random, has_losses, count);
    let mut draw = |_| {
        let (nodes, edges) = ([1, 3][random.random_range(0..2)], random.random_range(1..=2));
        let mut alone = Setup { archived: None, restored: None, ..Setup::of(random.random()) };
        if has_past {
            // Two documents that have begun different epochs before the link cannot be merged.
            alone.retention.renewal = Retention::default().renewal;
        }
        if has_short_feeds {
            alone.retention.rejoin_window = Duration::from_millis(random.random_range(1_000..5_000));
        }
        // If the only node is replaced while a line is cut, an operator must tell the other cluster the new URL.
        let spares = u64::from(nodes > 1 && commands.contains(&Command::ReplaceNode));
        add(Setup { nodes, spares, edges, ..alone })
    };
    let setups = (0..count).map(&mut draw).collect();
    Cities::new(setups, has_losses, random).run(seed, |cities| cities.live(has_past, has_losses, &commands))
}

/// All clusters of a world. One of them is in front: only its methods can let time pass.
struct Cities {
    world: World,
    storm: Option<Storm>,
    /// The ids of the clusters, by their numbers. Empty until they are linked.
    ids: Vec<ClusterId>,
    /// A destroyed cluster of whose removal some node has not heard yet.
    unheard_removal: Option<ClusterId>,
    lines: Lines,
    customers: Customers,
    /// What the operator has done, for error reports.
    diary: Vec<String>,
    random: StdRng,
}

impl Cities {
    fn new(setups: Vec<Setup>, has_losses: bool, mut random: StdRng) -> Self {
        let lines = Lines::new(random.random(), setups.len());
        let rarity = [1, 10][random.random_range(0..2)];
        let customers = Customers::new(random.random());
        let mut worlds = setups.into_iter().enumerate().map(|(number, setup)| {
            let city = City { number, has_losses, rarity, customers: customers.clone(), lines: lines.clone() };
            World::new(&Setup { city: Some(city), ..setup })
        });
        let mut world = worlds.next().expect("a world has a cluster");
        world.linked = worlds.map(|other| (other, None)).collect();
        Self { world, storm: None, ids: Vec::new(), unheard_removal: None, lines, customers, diary: Vec::new(), random }
    }

    /// Founds the clusters, and lets them live.
    fn run(mut self, seed: u64, live: impl FnOnce(&mut Self) -> Result<(), String>) -> Result<Report, Box<Failure>> {
        let founded = self.with_each(|cities| {
            cities.world.start_all();
            cities.world.found()
        });
        founded.and_then(|()| live(&mut self)).map(|()| self.report()).map_err(|what| {
            let links = self.world.cities().map(World::describe_links);
            let what = [what, self.diary.join("; ")].into_iter().chain(links).collect::<Vec<_>>().join("\n");
            Box::new(Failure { seed, at_ms: self.world.now_us / 1_000, what })
        })
    }

    /// Links all other clusters with the one in front.
    fn link(&mut self) -> Result<(), String> {
        let (leader, world) = (self.world.await_leader()?, &self.world);
        // The link learns the URLs of the other nodes by itself.
        let urls = [world.plan.address(world.machines[leader].id).http];
        for _ in 0..self.world.linked.len() {
            self.turn();
            self.world.link(&urls)?;
        }
        self.turn();
        self.world.rest()?;
        let id =
            |city: &World| city.machines.iter().find_map(|machine| Some(machine.node()?.peers().founding().cluster));
        self.ids = self.world.cities().map(id).collect::<Option<_>>().ok_or("a cluster has no node")?;
        self.customers.begin_repeats();
        // These documents are deleted while others edit them. Such an edit has no place in a later epoch.
        if self.world.cities().any(World::begins_epochs) {
            self.allow(ListingCause::NotMerged, CHANGING);
        }
        // The erasure of a job's history begins an epoch too.
        self.allow(ListingCause::NotMerged, JOBS);
        if self.world.company().is_some_and(|company| company.has(Feature::CollectionRestore)) {
            self.customers.ledger.lock().note_restores(JOBS);
        }
        if self.world.company().is_some_and(Company::may_delete_collection) {
            self.allow(ListingCause::CollectionDeleted, JOBS);
        }
        Ok(())
    }

    fn live(&mut self, has_past: bool, has_losses: bool, commands: &[Command]) -> Result<(), String> {
        let has_gap = !has_losses && self.random.random_bool(0.5);
        if has_gap {
            self.lines.cut(1, 2, u64::MAX);
        }
        if has_past {
            self.begin_storms()?;
            self.endure(BETWEEN_US_MAX)?;
            self.heal()?;
        }
        self.link()?;
        self.begin_storms()?;
        let between_us = if has_losses { BETWEEN_US_MAX } else { 3 * BETWEEN_US_MAX / 2 };
        self.endure(between_us)?;
        for command in commands {
            self.name_new_nodes()?;
            self.await_members()?;
            self.operate(*command)?;
            self.endure(between_us)?;
        }
        self.heal()?;
        self.name_new_nodes()?;
        self.with_each(|Self { world, .. }| if world.versions.is_some() { world.end_transactions() } else { Ok(()) })?;
        self.world.cities().filter(|city| !city.is_lost()).try_for_each(World::check_histories)?;
        self.await_answers()?;
        self.await_current_links(has_gap)?;
        self.world.check_company()?;
        self.world.await_same_ledger()?;
        self.world.rest()?;
        self.world.check_still(if self.random.random_ratio(1, 10) { LONG_STILL_FOR } else { STILL_FOR })?;
        self.audit()?;
        self.world.check_version_vectors()?;
        self.world.findings.check()
    }

    /// A write can wait for a lost leader for seconds, and then still commit.
    fn await_answers(&mut self) -> Result<(), String> {
        let end = self.world.now_us + HEAL_US_MAX;
        while self.customers.are_writing() {
            if self.world.now_us > end {
                return Err("a write gets no answer".to_owned());
            }
            self.world.pass(COMPARE_EVERY)?;
        }
        Ok(())
    }

    fn turn_to(&mut self, city: usize) {
        while self.world.number() != city {
            self.turn();
        }
    }

    /// Brings the next cluster that is not lost to the front.
    fn turn(&mut self) {
        loop {
            let mut others = std::mem::take(&mut self.world.linked);
            let (mut next, storm) = others.remove(0);
            std::mem::swap(&mut self.world, &mut next);
            others.push((next, std::mem::replace(&mut self.storm, storm)));
            self.world.linked = others;
            if !self.world.is_lost() {
                return;
            }
        }
    }

    /// Brings each cluster that is not lost to the front once.
    fn with_each(&mut self, work: impl Fn(&mut Self) -> Result<(), String>) -> Result<(), String> {
        for _ in 0..self.world.cities().filter(|city| !city.is_lost()).count() {
            self.turn();
            work(self)?;
        }
        Ok(())
    }

    fn begin_storms(&mut self) -> Result<(), String> {
        self.lines.set_stormy(true);
        self.with_each(|cities| {
            cities.storm = Some(Storm::begin(cities.random.random(), &mut cities.world));
            Ok(())
        })
    }

    /// Lets faults happen for a random time of up to `most_us`.
    fn endure(&mut self, most_us: u64) -> Result<(), String> {
        let end = self.world.now_us + self.random.random_range(1..most_us);
        while self.world.now_us < end {
            self.tick()?;
        }
        Ok(())
    }

    fn tick(&mut self) -> Result<(), String> {
        self.storm.iter_mut().for_each(|storm| self.world.stir(storm));
        self.note_heard_removal();
        self.world.tick()
    }

    /// Until a node hears of a removal, it merges the last answers of the lost cluster. They may be pieces of a backlog.
    fn note_heard_removal(&mut self) {
        let has_heard = |node: Node, lost| node.shards().iter().all(|it| it.state.catalog().links.other(lost).is_err());
        let is_heard = |lost: &mut ClusterId| self.world.nodes().all(|node| has_heard(node, *lost));
        if self.unheard_removal.take_if(is_heard).is_some() {
            self.world.note_loss(&Loss::Other, &[]);
        }
    }

    /// Pauses the faults of all nodes and lines, while clients go on. Without that, a world would spend most of its time waiting
    /// for a moment in which several clusters work.
    fn pause_faults(&mut self) {
        let until_us = self.world.now_us + PAUSE_US;
        self.lines.pause(until_us);
        self.storm.iter_mut().for_each(|storm| storm.pause(&mut self.world, until_us));
        for (city, storm) in &mut self.world.linked {
            storm.iter_mut().for_each(|storm| storm.pause(city, until_us));
        }
    }

    /// Waits until all clusters have heard of each other. If the cluster that has introduced two others is lost
    /// before that, an operator must link them.
    fn await_members(&mut self) -> Result<(), String> {
        let end = self.world.now_us + HEAL_US_MAX;
        while self.world.now_us < end && !self.know_each_other() {
            self.pause_faults();
            self.tick()?;
        }
        Ok(())
    }

    /// Equal views do not show that a link works: it may lack only changes without effect. With a gap, only the first cluster
    /// reaches all others.
    fn await_current_links(&mut self, has_gap: bool) -> Result<(), String> {
        let is_current = |city: &World, other: &World| {
            let links = city.machines[city.leader()?].links()?;
            let is_other = |it: &Replica| it.link.as_ref().is_some_and(|link| link.id == self.ids[other.number()]);
            let link = links.into_iter().find(is_other)?;
            Some(link.state == ReplicaState::Current && link.lag_changes == Some(0))
        };
        let are_current = |world: &World| {
            let remaining = || world.cities().filter(|city| !city.is_lost());
            let pairs = remaining().flat_map(|city| remaining().map(move |other| (city, other)));
            let has_line = |one, other| one != other && (!has_gap || one == 0 || other == 0);
            pairs
                .filter(|(city, other)| has_line(city.number(), other.number()))
                .all(|(city, other)| is_current(city, other) == Some(true))
        };
        let end = self.world.now_us + 2 * HEAL_US_MAX;
        while !are_current(&self.world) {
            if self.world.now_us > end {
                return Err("a link does not become current".to_owned());
            }
            self.world.pass(COMPARE_EVERY)?;
        }
        Ok(())
    }

    fn know_each_other(&self) -> bool {
        let remaining = || self.world.cities().filter(|city| !city.is_lost());
        let generations = |city: &World, at: usize| {
            let catalog = city.machines[at].node()?.catalog_shard().state.catalog();
            let of = |other: &World| catalog.links.members.get(&self.ids[other.number()]).filter(|it| it.is_linked());
            remaining().map(|other| Some(of(other)?.generation)).collect::<Option<Vec<_>>>()
        };
        let own = self.world.leader().and_then(|at| generations(&self.world, at));
        let agrees = |city: &World| city.voters().into_iter().all(|at| generations(city, at) == own);
        own.is_some() && remaining().all(|city| city.leader().is_some() && agrees(city))
    }

    fn heal(&mut self) -> Result<(), String> {
        self.lines.set_stormy(false);
        self.with_each(|Self { world, storm, .. }| {
            storm.take().into_iter().for_each(|mut storm| storm.end(world));
            world.edges.calm();
            Ok(())
        })?;
        self.with_each(|cities| cities.world.heal())?;
        self.world.await_clocks()
    }

    fn report(&self) -> Report {
        let mut total = self.world.report();
        total.transactions += self.customers.ledger.lock().transactions();
        total.faults.merge(&self.lines.counts());
        for report in self.world.linked.iter().map(|(city, _)| city.report()) {
            total.faults.merge(&report.faults);
            total.answered += report.answered;
            total.stored += report.stored;
            total.transactions += report.transactions;
            total.orders += report.orders;
            total.elections += report.elections;
            total.snapshots += report.snapshots;
            total.trace += &report.trace;
            total.deliveries.extend(report.deliveries);
        }
        total
    }
}

impl World {
    /// This cluster and the linked ones.
    pub(super) fn cities(&self) -> impl Iterator<Item = &Self> {
        once(self).chain(self.linked.iter().map(|(city, _)| city))
    }

    pub(super) fn is_lost(&self) -> bool {
        self.retired.len() == self.machines.len()
    }

    /// Waits until no node believes a clock that is far off, because that stops its links. A node that has started with a wrong
    /// clock doubts the right one for a while.
    fn await_clocks(&mut self) -> Result<(), String> {
        let end = self.now() + CLOCK_JUMP_DOUBTED + CLOCK_TOLD_EVERY;
        let is_wrong = |city: &Self| {
            let apart = |machine: &Machine| Some(machine.believed_ms()?.abs_diff(machine.clock().now_ms()));
            city.voters().into_iter().filter_map(|at| apart(&city.machines[at])).any(|apart_ms| apart_ms > 10_000)
        };
        while self.now() < end && self.cities().any(is_wrong) {
            self.pass(Duration::from_secs(1))?;
        }
        Ok(())
    }

    /// In one case of two, cuts a linked cluster off from the others for a while.
    pub(super) fn perhaps_cut_off(&self, random: &mut StdRng) {
        if let Some(City { lines, number, .. }) = self.city.as_ref().filter(|_| random.random_bool(0.5)) {
            lines.cut_off(*number, self.now_us + random.random_range(0..CUT_OFF_US_MAX));
        }
    }

    pub(super) fn number(&self) -> usize {
        self.city.as_ref().map_or(0, |city| city.number)
    }

    /// Whether documents can begin an epoch within the short life of a world.
    fn begins_epochs(&self) -> bool {
        let (own, usual) = (self.plan.retention, Retention::default());
        own.renewal.history_bytes < usual.renewal.history_bytes || own.rejoin_window < usual.rejoin_window
    }

    /// What each node says about the linked clusters, for error reports.
    fn describe_links(&self) -> String {
        let describe = |machine: &Machine| {
            let linked = machine
                .links()
                .map(|all| Vec::from_iter(all.into_iter().map(|it| (it.name, it.state, it.lag_changes, it.advice))));
            format!("{}: {:?}, {linked:?}", self.plan.address(machine.id).http, machine.ended())
        };
        self.machines.iter().map(describe).collect::<Vec<_>>().join("\n")
    }

    /// Passes the requests of linked clusters to the nodes, and lets these clusters live for one tick.
    pub(super) fn tick_linked(&mut self) -> Result<(), String> {
        let Some(City { lines, number, .. }) = &self.city else { return Ok(()) };
        lines.blow(self.now_us);
        for letter in lines.take_arrived(*number) {
            let machine = self.machines.iter().find(|machine| self.plan.address(machine.id).http == letter.url);
            if let Some((machine, services)) = machine.and_then(|machine| Some((machine, machine.services()?))) {
                machine.spawn(letter.answer(services));
            }
        }
        for (city, storm) in &mut self.linked {
            storm.iter_mut().for_each(|storm| city.stir(storm));
            city.tick()?;
        }
        Ok(())
    }

    /// Stops the faults and the clients of the other clusters, until their storms are put back.
    pub(super) fn suspend_linked_storms(&mut self) -> Vec<Option<Storm>> {
        let suspend = |(city, storm): &mut (Self, Option<Storm>)| {
            storm.iter_mut().for_each(|storm| storm.end(city));
            storm.take()
        };
        self.linked.iter_mut().map(suspend).collect()
    }

    fn link(&mut self, urls: &[String]) -> Result<(), String> {
        self.ask_until_done("linking", |services| {
            let link = NewLink { urls: urls.to_vec(), token: None, authority: None, again: false };
            async move { services.links.link(link).await.is_ok() }
        })
    }
}
