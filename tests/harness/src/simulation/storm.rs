//! Causes the faults of core nodes: each begins at a random moment and is undone after a while.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use skerry_host::shard::catalog::MemberStep;
use skerry_model::NodeId;
use skerry_store::simulated::Disk;

use super::World;
use super::faults::FaultKind;
use super::features::Feature;
use super::network::Weather;

/// The average time between two faults, in microseconds.
const EVERY_US: u64 = 500_000;
/// How far a clock may be wrong, in milliseconds. Two clocks then differ by up to 500 ms, the bound of the fault model.
const SKEW_MS_MAX: i64 = 250;
/// The most nodes that a cluster may have.
const NODES_MAX: usize = 7;
/// How far a clock may be wrong for a second, in milliseconds: a year.
const WRONG_MS_MAX: i64 = 365 * 24 * 3_600 * 1_000;
/// How long no new fault begins after a node started on an older folder, in microseconds. In this time its peers can
/// tell it what it had acknowledged.
const HEARS_US: u64 = 5_000_000;
/// How long a healthy disk takes for each batch of writes, in microseconds.
const DISK_US: u64 = 200;

pub(super) struct Storm {
    random: StdRng,
    next_us: u64,
    /// The average time between two faults, in microseconds.
    every_us: u64,
    /// When each present fault ends, and how to undo it.
    until: Vec<(u64, Undo)>,
    /// How many spare machines have been started.
    came: usize,
    /// The members of the cluster, if every membership request was carried out. The oldest member is first.
    members: Vec<NodeId>,
    /// An older copy of one machine's disk. At most one machine in a world restarts on such a copy.
    older: Older,
}

enum Older {
    None,
    Copied(usize, Disk),
    PutBack,
}

enum Change {
    Add,
    Remove,
    Replace,
}

enum Undo {
    Mend(Vec<(NodeId, NodeId)>),
    Weather,
    Start(usize),
    Resume(usize),
    Disk(usize),
    Clock(usize, i64),
}

impl Storm {
    /// Starts the faults of a world. Every clock is wrong from now on.
    pub(super) fn begin(seed: u64, world: &mut World) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ 0x5707);
        for machine in &world.machines {
            let skew = match random.random_range(0..4) {
                0 => -SKEW_MS_MAX,
                1 => SKEW_MS_MAX,
                _ => random.random_range(-SKEW_MS_MAX..=SKEW_MS_MAX),
            };
            machine.skew_ms.store(skew, Ordering::Relaxed);
            world.faults.add(FaultKind::Skew);
        }
        // Linked clusters may have had faults before their link.
        let came = world.runs[world.plan.founders.len()..].iter().filter(|runs| **runs > 0).count();
        let started = world.plan.founders.iter().chain(&world.plan.spares[..came]);
        let members = started.map(|(id, _)| *id).filter(|id| !world.leaving.contains(id)).collect();
        let every_us = EVERY_US * world.city.as_ref().map_or(1, |city| city.rarity);
        Self { random, next_us: 0, every_us, until: Vec::new(), came, members, older: Older::None }
    }

    /// Undoes the faults whose time is over, and perhaps begins a new one.
    pub(super) fn blow(&mut self, world: &mut World) {
        let now = world.now_us;
        let (over, lasting) = std::mem::take(&mut self.until).into_iter().partition(|(until, _)| *until <= now);
        self.until = lasting;
        over.into_iter().for_each(|(_, undo)| undo_one(world, undo));
        self.bury(world);
        if now >= self.next_us {
            self.next_us = now + self.random.random_range(0..2 * self.every_us);
            self.strike(world);
        }
    }

    /// Undoes all faults.
    pub(super) fn end(&mut self, world: &mut World) {
        for (_, undo) in std::mem::take(&mut self.until) {
            undo_one(world, undo);
        }
    }

    /// Undoes all faults, and begins no new one before a moment.
    pub(super) fn pause(&mut self, world: &mut World, until_us: u64) {
        self.end(world);
        self.next_us = self.next_us.max(until_us);
    }

    /// The core was restored: only `alone` is a member, and no node restarts on an older folder any more.
    pub(super) fn begin_again(&mut self, alone: NodeId) {
        self.until.clear();
        self.members = vec![alone];
        self.keep_folders();
    }

    /// No single node restarts on an older folder any more.
    pub(super) fn keep_folders(&mut self) {
        self.older = Older::PutBack;
    }

    /// Requests that a spare machine, if there is one, replaces the oldest member.
    pub(super) fn replace_node(&mut self, world: &mut World) {
        self.change(world, &Change::Replace);
    }

    /// Restarts nodes that stopped by themselves, as their operators would.
    fn bury(&mut self, world: &mut World) {
        for at in 0..world.machines.len() {
            if world.machines[at].ended().is_some() {
                world.kill(at);
                let until = world.now_us + self.random.random_range(50_000..1_000_000);
                self.until.push((until, Undo::Start(at)));
            }
        }
    }

    fn strike(&mut self, world: &mut World) {
        let count = world.machines.len();
        let at = self.random.random_range(0..count);
        let id = world.machines[at].id;
        let others: Vec<NodeId> =
            world.machines.iter().map(|machine| machine.id).filter(|other| *other != id).collect();
        let now = world.now_us;
        let lasts = |random: &mut StdRng, most: u64| now + random.random_range(100_000..most);
        match self.random.random_range(0..19) {
            0 | 1 => {
                let mut ids: Vec<NodeId> = world.machines.iter().map(|machine| machine.id).collect();
                ids.shuffle(&mut self.random);
                let (left, right) = ids.split_at(self.random.random_range(0..=count / 2));
                let pairs = left.iter().flat_map(|a| right.iter().flat_map(move |b| [(*a, *b), (*b, *a)]));
                self.cut(world, pairs.collect(), FaultKind::Partition);
            }
            2 => {
                let hears = self.random.random_bool(0.5);
                let pairs = others.iter().map(|other| if hears { (id, *other) } else { (*other, id) });
                self.cut(world, pairs.collect(), FaultKind::OneWay);
            }
            3 => {
                let random = &mut self.random;
                let slow = random.random_bool(0.5);
                let most = if slow { 300_000 } else { 5_000 };
                world.wires.set_weather(Weather {
                    delay_us: 100..random.random_range(1_000..most),
                    lost: random.random_range(0.0..0.2),
                    repeated: random.random_range(0.0..0.2),
                    overtaking: random.random_range(0.0..0.3),
                });
                world.faults.add(FaultKind::SlowNetwork);
                let until = lasts(random, 4_000_000);
                self.until.push((until, Undo::Weather));
            }
            4 | 5 => self.stop(world, at, false),
            6 => self.stop(world, at, true),
            7 if world.machines[at].is_up() && !world.machines[at].is_paused() => {
                world.machines[at].set_paused(true);
                world.faults.add(FaultKind::Pause);
                let until = lasts(&mut self.random, 4_000_000);
                self.until.push((until, Undo::Resume(at)));
            }
            8 => {
                let step = self.random.random_range(-2 * SKEW_MS_MAX..=2 * SKEW_MS_MAX);
                let clock = &world.machines[at].skew_ms;
                let skew = (clock.load(Ordering::Relaxed) + step).clamp(-SKEW_MS_MAX, SKEW_MS_MAX);
                clock.store(skew, Ordering::Relaxed);
                world.faults.add(FaultKind::ClockJump);
            }
            9 => {
                world.machines[at].disk_us = self.random.random_range(5_000..800_000);
                world.faults.add(FaultKind::SlowDisk);
                let until = lasts(&mut self.random, 4_000_000);
                self.until.push((until, Undo::Disk(at)));
            }
            10 => {
                world.machines[at].disk.set_full(true);
                world.faults.add(FaultKind::FullDisk);
                let until = lasts(&mut self.random, 2_000_000);
                self.until.push((until, Undo::Disk(at)));
            }
            11 => self.transfer(world, at),
            12 => self.change(world, &Change::Add),
            13 => self.change(world, &Change::Remove),
            14 => self.change(world, &Change::Replace),
            15 if !self.until.iter().any(|(_, undo)| matches!(undo, Undo::Clock(..))) => {
                let wrong = self.random.random_range(-WRONG_MS_MAX..=WRONG_MS_MAX);
                let right = world.machines[at].skew_ms.swap(wrong, Ordering::Relaxed);
                world.faults.add(FaultKind::WrongClock);
                self.until.push((now + 1_000_000, Undo::Clock(at, right)));
            }
            16 => {
                let all = self.random.random_bool(0.3);
                let moved = (0..count).filter(|other| all || *other == at);
                moved.for_each(|at| self.move_to_another_address(world, at));
            }
            _ => self.put_back(world, at),
        }
    }

    /// Copies a machine's disk, or restarts the machine on that copy. The restart needs all other machines running, so
    /// that they can tell the node how far it had come.
    fn put_back(&mut self, world: &mut World, at: usize) {
        // A folder from before the node joined counts as emptied.
        let is_member = self.members.contains(&world.machines[at].id) && world.machines[at].node().is_some();
        let is_calm =
            self.until.is_empty() && world.machines.iter().all(|machine| machine.is_up() && !machine.is_paused());
        match std::mem::replace(&mut self.older, Older::None) {
            Older::None if is_member => self.older = Older::Copied(at, world.machines[at].disk.copy()),
            Older::Copied(at, copy)
                if is_calm && self.members.contains(&world.machines[at].id) && self.members.len() > 2 =>
            {
                world.put_back(at, copy);
                self.next_us = world.now_us + HEARS_US;
                self.older = Older::PutBack;
            }
            other => self.older = other,
        }
    }

    /// Stops a node and gives it another address for its next start. Other nodes learn the address when they start, or
    /// from the node.
    fn move_to_another_address(&mut self, world: &mut World, at: usize) {
        if !world.machines[at].is_up() {
            return;
        }
        self.stop(world, at, false);
        let id = world.machines[at].id;
        let all = world.plan.founders.iter_mut().chain(&mut world.plan.spares);
        for (_, address) in all.filter(|(other, _)| *other == id) {
            address.node.push('0');
        }
        world.faults.add(FaultKind::Move);
    }

    fn cut(&mut self, world: &mut World, pairs: Vec<(NodeId, NodeId)>, kind: FaultKind) {
        if pairs.is_empty() {
            return;
        }
        pairs.iter().for_each(|(from, to)| world.wires.cut(*from, *to));
        world.faults.add(kind);
        let until = world.now_us + self.random.random_range(100_000..5_000_000);
        self.until.push((until, Undo::Mend(pairs)));
    }

    fn stop(&mut self, world: &mut World, at: usize, power: bool) {
        if !world.machines[at].is_up() {
            return;
        }
        if power {
            world.power_off(at);
        } else {
            world.kill(at);
        }
        world.faults.add(if power { FaultKind::PowerLoss } else { FaultKind::Kill });
        let until = world.now_us + self.random.random_range(20_000..4_000_000);
        self.until.push((until, Undo::Start(at)));
    }

    /// Requests that a spare machine's node joins, that the oldest member leaves, or both. One request is enough: the
    /// wanted members are logged, and the cluster then carries out the change by itself.
    fn change(&mut self, world: &mut World, change: &Change) {
        let founders = world.plan.founders.len();
        let asked = self.random.random_range(0..founders + self.came);
        let Some(services) = world.machines[asked].services() else { return };
        let spare = world.plan.spares.get(self.came).cloned();
        let (step, kind) = match (change, spare) {
            (Change::Add, Some((new, address))) if self.members.len() < NODES_MAX => {
                (MemberStep::Add(new, address), FaultKind::Add)
            }
            // Never asks the last member to leave. For all others the cluster itself must check that the remaining
            // nodes can decide.
            (Change::Remove, _) if self.members.len() > 1 => (MemberStep::Remove(self.members[0]), FaultKind::Remove),
            (Change::Replace, Some((new, address))) => {
                (MemberStep::Replace { old: self.members[0], new, address }, FaultKind::Replace)
            }
            _ => return,
        };
        if let MemberStep::Add(new, _) | MemberStep::Replace { new, .. } = &step {
            world.start(founders + self.came);
            self.came += 1;
            self.members.push(*new);
        }
        if let MemberStep::Remove(old) | MemberStep::Replace { old, .. } = &step {
            self.members.retain(|member| member != old);
            world.leaving.insert(*old);
        }
        world.faults.add(kind);
        if let Some(company) = world.company().filter(|_| kind == FaultKind::Replace) {
            company.touch_all(Feature::NodeReplacement);
        }
        // The request may fail. Then the spare machine keeps running and waits.
        let changing = Arc::<()>::default();
        world.changing.push((asked, Arc::clone(&changing)));
        world.machines[asked].spawn(async move {
            drop(services.membership.change_members(step).await);
            drop(changing);
        });
    }

    fn transfer(&mut self, world: &mut World, at: usize) {
        let Some(node) = world.machines[at].node() else { return };
        for shard in node.shards().iter().filter(|shard| shard.raft.is_leader()) {
            let others: Vec<NodeId> = shard.voters().into_iter().filter(|other| *other != node.id()).collect();
            let Some(to) = others.choose(&mut self.random).copied() else { continue };
            let raft = shard.raft.clone();
            // The transfer may fail, which is allowed.
            world.machines[at].spawn(async move { drop(raft.trigger().transfer_leader(to).await) });
            world.faults.add(FaultKind::Transfer);
        }
    }
}

fn undo_one(world: &mut World, undo: Undo) {
    match undo {
        Undo::Mend(pairs) => pairs.iter().for_each(|(from, to)| world.wires.mend(*from, *to)),
        Undo::Weather => world.wires.set_weather(Weather::fair()),
        Undo::Start(at) => {
            if !world.machines[at].is_up() {
                world.start(at);
            }
        }
        Undo::Resume(at) => world.machines[at].set_paused(false),
        Undo::Clock(at, right) => world.machines[at].skew_ms.store(right, Ordering::Relaxed),
        Undo::Disk(at) => {
            world.machines[at].disk.set_full(false);
            world.machines[at].disk_us = DISK_US;
        }
    }
}
