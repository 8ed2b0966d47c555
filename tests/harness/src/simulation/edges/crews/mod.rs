//! Technicians with the rights and the write rule of `checkers/jobs.rs`, and their office. Jobs move between them and claims
//! change, while their devices have the faults of all edges.
//!
//! Some devices are hostile: they ask no rule, and believe that they may hand a job to anybody.

mod checks;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use skerry_api::access::{Principal, Proof, UserProof};
use skerry_channel::rights::Rights;
use skerry_channel::user::User;
use skerry_model::request::Address;
use skerry_model::{Nonce, Origin};

use self::checks::VersionWatch;
use super::super::faults::{Counts, FaultKind};
use super::super::machine::Machine;
use super::super::stock::EdgePlugins;
use super::machine::EdgeMachine;
use super::storm::EdgeStorm;
use crate::checkers::jobs::{JobLedger, OFFICE, Technician};

pub(crate) const JOBS: &str = "jobs";
const HOURS: &str = "hours";
/// Jobs that nobody deletes, that are deleted and created again, and that no technician may read.
const LASTING: [&str; 6] = ["a", "c", "e", "g", "i", "k"];
const FLEETING: [&str; 2] = ["d", "j"];
const HIDDEN: [&str; 2] = ["b-secret", "h-secret"];
const TECHNICIANS: [&str; 3] = ["ann", "bob", "cy"];
const TEAMS: [&str; 3] = ["red", "green", "blue"];
/// The chance that the claim of a device's user changes in a tick.
const CLAIM_CHANCE: f64 = 0.000_4;

/// What the crews of all clusters of a world share.
#[derive(Debug, Clone, Default)]
pub struct Company(Arc<Mutex<Books>>);

#[derive(Debug, Default)]
struct Books {
    ledger: JobLedger,
    next_mark: u32,
    /// The first check that failed in a task.
    wrong: Option<String>,
    /// The team of each device's user, by the name of the device.
    teams: BTreeMap<String, &'static str>,
    /// How many pulls of each device have offered a comparison since its last hello.
    comparisons: BTreeMap<Origin, u32>,
    /// How many pulls of each device in a row have asked for whole documents.
    whole_pulls: BTreeMap<Origin, u32>,
    /// The marks of the work that the office has applied.
    applied: BTreeSet<String>,
    counts: Counts,
}

/// The devices and the office of one cluster.
pub(crate) struct Crew {
    company: Company,
    devices: Vec<EdgeMachine>,
    storm: EdgeStorm,
    random: StdRng,
    /// How many times rarer than usual everybody writes.
    rarity: f64,
    /// `None` in linked clusters, where versions also come from others, and while the core is lost.
    watch: Option<VersionWatch>,
    is_linked: bool,
}

impl Crew {
    /// `city` is the number of the cluster among linked ones.
    pub(super) fn new(company: Company, seed: u64, city: Option<usize>, cores: &[String]) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let device = |(at, name): (usize, &str)| {
            let name = format!("{name}-{}", city.unwrap_or(0));
            company.0.lock().teams.insert(name.clone(), TEAMS[at]);
            let plugins = if random.random_bool(0.5) { EdgePlugins::None } else { EdgePlugins::Stock };
            EdgeMachine::named(&name, plugins, random.random(), cores.to_vec())
        };
        let devices = TECHNICIANS.into_iter().enumerate().filter(|(at, _)| city != Some(*at)).map(device).collect();
        let (storm, is_linked) = (EdgeStorm::new(random.random(), true, 1), city.is_some());
        let (rarity, watch) = (if is_linked { 4.0 } else { 1.0 }, (!is_linked).then(VersionWatch::default));
        Self { company, devices, storm, random, rarity, watch, is_linked }
    }

    pub(super) fn devices(&self) -> &[EdgeMachine] {
        &self.devices
    }

    pub(super) fn start_all(&mut self) {
        self.devices.iter_mut().filter(|device| device.edge().is_none()).for_each(EdgeMachine::start);
    }

    /// Begins the faults and writes of one tick.
    pub(super) fn live(&mut self, now_us: u64, nodes: &[Machine], counts: &mut Counts) {
        self.storm.blow(&mut self.devices, now_us, counts);
        for at in 0..self.devices.len() {
            if self.random.random_bool(CLAIM_CHANCE) {
                let team = self.pick(&TEAMS);
                self.company.0.lock().teams.insert(self.devices[at].replica.to_string(), team);
                counts.add(FaultKind::ClaimChanged);
            }
            self.work_at_device(at);
        }
        self.work_in_office(nodes);
    }

    pub(super) fn calm(&mut self) {
        self.storm.end(&mut self.devices);
    }

    pub(super) fn set_lost(&mut self, is_lost: bool) {
        self.devices.iter().for_each(|device| device.wire.set_lost(is_lost));
        self.watch = (!is_lost && !self.is_linked).then(VersionWatch::default);
    }

    /// Restarts the last device with the URLs of another cluster. Returns `false` if there is none.
    pub(super) fn move_one(&mut self, to: &mut Self, cores: &[String]) -> bool {
        self.storm.forget(self.devices.len().saturating_sub(1), &mut self.devices);
        let Some(mut device) = self.devices.pop() else { return false };
        device.point_at(cores.to_vec());
        to.devices.push(device);
        true
    }

    /// Passes requests that have arrived to the nodes, then moves time on by one tick.
    pub(super) fn tick(&mut self, now_us: u64, tick: Duration, (nodes, cores): (&[Machine], &[String])) {
        for device in &mut self.devices {
            let (name, is_hostile) = (device.replica.to_string(), device.plugins == EdgePlugins::None);
            device.deliver(now_us, (nodes, cores), |services, request| {
                checks::answer(services, request, (self.company.technician(&name), is_hostile), self.company.clone())
            });
            device.wire.take_pushes();
            device.tick(now_us, tick);
        }
    }

    pub(super) fn take_counts(&self) -> Counts {
        std::mem::take(&mut self.company.0.lock().counts)
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.random_range(0..all.len())]
    }
}

impl Company {
    /// The user of a device.
    fn technician(&self, device: &str) -> Technician {
        let (name, _) = device.split_once('-').expect("a device is named after its user");
        Technician { name: name.to_owned(), team: self.0.lock().teams[device] }
    }
}

/// With `may_assign`, the rights that a hostile device believes to have.
fn principal_of(Technician { name, team }: &Technician, may_assign: bool) -> Principal {
    let own = format!("write:{JOBS}:to={name} read:{JOBS}:team={team} write:{HOURS}/{name}/ role:technician");
    let assignees = TECHNICIANS.into_iter().filter(|_| may_assign).chain([OFFICE]);
    principal(name, &assignees.fold(own, |rights, to| format!("{rights} assign:{JOBS}:to={to}")))
}

fn office() -> Principal {
    principal(OFFICE, "write role:office")
}

fn principal(name: &str, rights: &str) -> Principal {
    let rights = rights.split(' ').map(|right| right.parse().expect("it is a right")).collect();
    let user = User::new(&"app".parse().expect("it is a valid name"), name);
    let proof = UserProof { user, issuer: Nonce::from_bytes([0; 16]), key: [0; 32], expires_ms: u64::MAX };
    let rights = Arc::new(Rights::of(rights).expect("there are few of them"));
    Principal { name: name.into(), proof: Proof::User(Arc::new(proof)), rights }
}

fn address(collection: &str, key: &str) -> Address {
    Address::new(collection, key).expect("it is a valid address")
}

fn all_jobs() -> impl Iterator<Item = Address> {
    LASTING.into_iter().chain(FLEETING).chain(HIDDEN).map(|key| address(JOBS, key))
}
