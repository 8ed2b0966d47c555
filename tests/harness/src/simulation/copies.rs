//! A second cluster is restored from the archive while the original runs: a copy for staging, or a practice restore. Its operator
//! erases a job in it. The oracles of the original must not notice.

use std::sync::Arc;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use skerry_api::attachments::bodies::StoreChange;
use skerry_host::api::Services;
use skerry_host::archive;
use skerry_host::archive::restore::{self, Archive, Moment, Request, Target};
use skerry_host::links::LinkOptions;
use skerry_host::shard::keys::erasure::ErasureScope;
use skerry_host::shard::raft::NodeAddress;
use skerry_model::NodeId;
use skerry_model::request::Address;

use super::faults::Flaw;
use super::features::Feature;
use super::lines::Lines;
use super::machine::{Machine, Plan};
use super::network::Wires;
use super::store::{COPY_URL, FILES_URL, StoresOfCopy};
use super::{TICK, World};
use crate::checkers::jobs::JOBS;

/// The chance that a copy is made in a tick, while none runs.
const CHANCE: f64 = 0.000_3;
/// How long a copy runs, in microseconds.
const LIFE_US: u64 = 6_000_000;
/// No machine of the original has it.
const NODE: NodeId = NodeId::new(99);

pub(super) struct Copies {
    random: StdRng,
    running: Option<RunningCopy>,
}

struct RunningCopy {
    machine: Machine,
    wires: Wires,
    until_us: u64,
    /// The job that its operator has still to erase.
    job: Option<Address>,
    /// Whether it is a practice restore, which does not know that the original runs.
    is_drill: bool,
}

impl Copies {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: StdRng::seed_from_u64(seed ^ 0xc091), running: None }
    }

    pub(super) fn tick(&mut self, now_us: u64) {
        self.running.take_if(|copy| now_us > copy.until_us);
        let Some(copy) = &mut self.running else { return };
        let _span = tracing::info_span!("copy", now_ms = now_us / 1_000).entered();
        copy.wires.advance_to(now_us);
        copy.machine.tick(now_us, TICK);
        if let Some(services) = copy.machine.services()
            && let Some(job) = copy.job.take()
        {
            copy.machine.spawn(erase(services, job, copy.is_drill));
        }
    }
}

/// In a copy, the operator also takes over. The manual forbids that in a practice restore.
async fn erase(services: Services, job: Address, is_drill: bool) {
    while services.lifecycle().erase(&job.collection, [job.key.clone()].into(), ErasureScope::Document).await.is_err() {
        tokio::time::sleep(TICK * 50).await;
    }
    if !is_drill {
        drop(services.attachments().change_store(StoreChange::Resume(true)).await);
    }
}

impl World {
    /// After a restore from the archive: a practice restore to which the original has never replied counts as a real one.
    pub(super) fn note_unnoticed_drills(&self) {
        let Some(company) = self.company() else { return };
        let objects = self.store.objects();
        for (timeline, job) in &self.drills {
            let is_reply = |name: &str| !name.starts_with(FILES_URL) && name.contains(&format!("/replies/{timeline}/"));
            if !objects.iter().any(|(name, content)| is_reply(name) && content.ends_with(b"true}")) {
                company.books().ledger.job(job).is_erased_in_drill = true;
            }
        }
    }

    /// Perhaps restores the end of the archive on a machine of its own.
    pub(super) fn perhaps_copy(&mut self) {
        let Some(company) = self.company().filter(|company| company.has(Feature::Copies)).cloned() else { return };
        if !self.is_archived || self.copies.running.is_some() || !self.copies.random.random_bool(CHANCE) {
            return;
        }
        let mut random = StdRng::seed_from_u64(self.copies.random.random());
        // A practice restore of a linked cluster would speak for the original.
        let is_drill = self.city.is_none() && random.random();
        let address = NodeAddress { node: "copy:1".to_owned(), http: "http://copy".to_owned() };
        let target = Target {
            node: NODE,
            address: address.clone(),
            is_copy: !is_drill,
            replay_edges: false,
            only_admins: false,
        };
        let mut machine = Machine::new(NODE, random.random());
        machine.tick(self.now_us, TICK);
        let was_fair = self.store.set_fair(true);
        let restored = self.archives().and_then(|all| {
            let (archive, to) = Archive::at(all, &Moment::End).map_err(|error: restore::Error| error.to_string())?;
            let request =
                Request { to, target, files: Some(self.file_options(COPY_URL)), accepts_incomplete_erasures: false };
            super::restore::restore_onto(&archive, request, &machine.disk, &machine.clock(), &mut random)
                .map_err(|error| error.to_string())
        });
        self.store.set_fair(was_fair);
        tracing::info!(is_drill, ?restored, "a copy is made");
        let Ok(restored) = restored else { return };
        let job = company.books().lasting.choose(&mut random).expect("a company has jobs").clone();
        self.drills.extend(is_drill.then(|| (restored.timeline, job.clone())));
        company.touch_all(Feature::Copies);
        company.touch_all(Feature::Archive);
        // Nobody carries the requests of these lines.
        let links = LinkOptions { authority: None, dialer: Lines::new(0, 1).end_at(0) };
        let archive =
            archive::Options { stores: Arc::new(StoresOfCopy(self.store.clone())), ..self.plan.archive.clone() };
        let plan = Plan { founders: vec![(NODE, address)], spares: Vec::new(), links, archive, ..self.plan.clone() };
        let wires = Wires::new(random.random(), Flaw::None);
        machine.start(&plan, &wires);
        let job = Some(Address::new(JOBS, &job).expect("it is a valid address"));
        self.copies.running = Some(RunningCopy { machine, wires, until_us: self.now_us + LIFE_US, job, is_drill });
    }
}
