//! The workload in which all features act on the same documents: the jobs of a company. Technicians work at their devices, the
//! office and an operator at the core, each under his own rights. `checkers/jobs` has the oracles.
//!
//! Jobs move between technicians and claims change, while the devices have the faults of all edges. Some devices are hostile: they
//! ask no rule, and believe that they may hand a job to anybody.

mod company;
mod desk;
mod edits;
mod erasures;
mod office;
mod operator;
mod rest;
mod technicians;
mod watch;
mod wire;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use skerry_channel::selection::Selection;

pub use self::company::Company;
use self::company::{HOURS, JOBS, TEAMS, TECHNICIANS, identify, pick};
use self::desk::Desk;
use self::watch::VersionWatch;
use super::super::Setup;
use super::super::faults::{Counts, FaultKind};
use super::super::features::Feature;
use super::super::machine::{EPOCH_MS, Machine};
use super::super::stock::EdgePlugins;
use super::super::terminal::Terminal;
use super::machine::EdgeMachine;
use super::storm::EdgeStorm;

/// The chances that something begins in a tick.
const CLAIM_CHANCE: f64 = 0.000_4;
const UPGRADE_CHANCE: f64 = 0.000_4;
const DEVICE_CHANCE: f64 = 0.012;
const OFFICE_CHANCE: f64 = 0.02;
const OPERATOR_CHANCE: f64 = 0.002;
/// How many times rarer than usual everybody writes in linked clusters.
const LINKED_RARITY: f64 = 4.0;

/// The devices, the office and the operator of one cluster.
pub(crate) struct Crew {
    pub(in crate::simulation) company: Company,
    /// The number of the cluster.
    city: usize,
    /// The URLs of its nodes.
    urls: Rc<[String]>,
    devices: Vec<EdgeMachine>,
    terminal: Terminal,
    /// Whether a command of the operator runs. He gives one at a time.
    is_operating: Rc<Cell<bool>>,
    storm: EdgeStorm,
    random: StdRng,
    rarity: f64,
    watch: VersionWatch,
}

impl Crew {
    pub(super) fn new(company: Company, setup: &Setup, seed: u64, urls: &[String]) -> Self {
        let city = setup.city.as_ref().map(|city| city.number);
        let mut random = StdRng::seed_from_u64(seed);
        let history = setup.retention.history;
        company.books().ledger.add_cluster(city.is_some(), history, setup.retention.rejoin_window);
        let device = |(at, name): (usize, &str)| {
            let name = format!("{name}-{}", city.unwrap_or(0));
            company.books().teams.insert(name.clone(), TEAMS[at]);
            let plugins = if random.random_bool(0.5) { EdgePlugins::None } else { EdgePlugins::Stock };
            let mut device = EdgeMachine::named(&name, plugins, random.random(), urls.to_vec());
            if company.has(Feature::Subscriptions) && random.random_bool(0.7) {
                device.selection = Selection::parse([format!("{JOBS}:stage=open"), HOURS.to_owned()]).ok();
            }
            device
        };
        let devices = TECHNICIANS.into_iter().enumerate().filter(|(at, _)| city != Some(*at)).map(device).collect();
        Self {
            company,
            city: city.unwrap_or(0),
            urls: urls.into(),
            devices,
            terminal: Terminal::new(random.random(), identify),
            is_operating: Rc::default(),
            storm: EdgeStorm::new(random.random(), true, 1),
            random,
            rarity: if city.is_some() { LINKED_RARITY } else { 1.0 },
            watch: VersionWatch::default(),
        }
    }

    pub(super) fn devices(&self) -> &[EdgeMachine] {
        &self.devices
    }

    pub(super) fn start_all(&mut self) {
        self.devices.iter_mut().filter(|device| device.edge().is_none()).for_each(EdgeMachine::start);
    }

    /// Begins the faults and requests of one tick.
    pub(super) fn live(&mut self, now_us: u64, counts: &mut Counts) {
        self.storm.blow(&mut self.devices, now_us, counts);
        for device in &self.devices {
            if self.random.random_bool(CLAIM_CHANCE) {
                self.company.books().teams.insert(device.replica.to_string(), pick(&mut self.random, &TEAMS));
                counts.add(FaultKind::ClaimChanged);
            }
            if self.random.random_bool(DEVICE_CHANCE / self.rarity) {
                technicians::work(device, &self.company, self.random.random());
            }
        }
        let is_format_held = self.company.books().is_format_held;
        if is_format_held && self.random.random_bool(UPGRADE_CHANCE) {
            self.company.hold_format(None);
            counts.add(FaultKind::Upgrade);
        }
        if self.random.random_bool(OFFICE_CHANCE / self.rarity) {
            let seed = self.random.random();
            self.terminal.spawn(self.desk(seed).work());
        }
        if self.random.random_bool(OPERATOR_CHANCE / self.rarity) && !self.is_operating.replace(true) {
            let seed = self.random.random();
            let desk = self.desk(seed);
            let is_operating = Rc::clone(&self.is_operating);
            self.terminal.spawn(async move {
                desk.operate().await;
                is_operating.set(false);
            });
        }
    }

    fn desk(&self, seed: u64) -> Desk {
        Desk::new(self.company.clone(), self.city, self.terminal.line(), Rc::clone(&self.urls), seed)
    }

    pub(super) fn calm(&mut self) {
        self.company.hold_format(None);
        self.storm.end(&mut self.devices);
    }

    pub(super) fn set_lost(&mut self, is_lost: bool) {
        self.devices.iter().for_each(|device| device.wire.set_lost(is_lost));
    }

    /// Restarts the last device with the URLs of another cluster. Returns `false` if there is none.
    pub(super) fn move_one(&mut self, to: &mut Self) -> bool {
        self.storm.forget(self.devices.len().saturating_sub(1), &mut self.devices);
        let Some(mut device) = self.devices.pop() else { return false };
        self.company.books().sent_away.insert(device.replica.to_string());
        device.point_at(to.urls.to_vec());
        to.devices.push(device);
        true
    }

    /// Checks the versions that the nodes have made, passes requests to them, and moves time on by one tick.
    pub(super) fn tick(&mut self, now_us: u64, tick: Duration, nodes: &[Machine]) {
        self.company.books().now_ms = (EPOCH_MS + now_us / 1_000).cast_signed();
        // The ledger must know a version before a reader reports it.
        for node in nodes.iter().filter_map(Machine::node) {
            self.watch.look(&node, &self.company);
        }
        self.terminal.tick(tick, nodes, &self.urls);
        for device in &mut self.devices {
            let is_hostile = device.plugins == EdgePlugins::None;
            device.deliver(now_us, (nodes, &self.urls), |services, request| {
                let technician = self.company.technician(device.replica.as_str());
                wire::answer(services, request, (technician, is_hostile), self.company.clone())
            });
            device.tick(now_us, tick);
        }
    }

    pub(super) fn take_counts(&self) -> Counts {
        std::mem::take(&mut self.company.books().counts)
    }
}
