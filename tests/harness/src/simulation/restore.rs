//! The whole core is lost, and restored as an operator does it: from an older copy of one node's folder with `skerry
//! recover`, or from the archive with `skerry restore`. Edges keep writing meanwhile.

use std::collections::BTreeSet;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, RngExt, SeedableRng};
use skerry_host::archive::restore::{self, Archive, Databases, FileOptions, FileUse, Moment, Request, Target};
use skerry_host::env::executor::Inline;
use skerry_host::lost_quorum::{Choices, Error, Inheritance, Recovered, Recovery, StoppedNode};
use skerry_host::node::Node;
use skerry_host::shard::keys::{erasure, stranded};
use skerry_model::request::Address;
use skerry_model::{RestorePointName, Scn};
use skerry_store::Mode;
use skerry_store::simulated::Disk;

use super::World;
use super::edges::shown_by_node;
use super::faults::FaultKind;
use super::features::Feature;
use super::machine::{Machine, SimulatedClock, SimulatedRandom};
use super::store::{ARCHIVE_URL, FILES_URL};
use super::storm::Storm;
use crate::checkers::Shown;
use crate::checkers::loss::Loss;

#[derive(Debug, Clone)]
pub struct Restored {
    /// How long faults happen before all disks are copied, in microseconds.
    pub until_copied_us: u64,
    /// How long faults happen between the copy and the loss of the core, in microseconds.
    pub until_lost_us: u64,
    /// How long edges have no core, in microseconds.
    pub without_core_us: u64,
    /// How long faults happen after the restore, in microseconds.
    pub afterwards_us: u64,
    /// Whether the core is lost at a quiet moment: without faults, and after edges and core have exchanged all changes.
    pub at_rest: bool,
    /// Whether the moment to restore from an archive is drawn. Otherwise it is the end of the archive.
    pub is_earlier: bool,
    /// Whether edges send again the changes that the copy lacks.
    pub replay: bool,
    /// The source of all random choices during the restore.
    pub seed: u64,
}

impl Restored {
    pub(super) fn draw(random: &mut StdRng, storm_us: u64) -> Self {
        let mut some = |most: u64| random.random_range(0..most);
        let (until_copied_us, until_lost_us) = (some(storm_us), some(storm_us / 2));
        let (without_core_us, afterwards_us) = (some(3_000_000), some(storm_us / 2));
        let (at_rest, replay) = (random.random_bool(0.5), random.random_bool(0.5));
        let seed = random.next_u64();
        let is_earlier = seed.is_multiple_of(2);
        Self { until_copied_us, until_lost_us, without_core_us, afterwards_us, at_rest, is_earlier, replay, seed }
    }
}

impl World {
    pub(super) fn live_with_restore(&mut self, mut storm: Storm, restored: &Restored) -> Result<(), String> {
        self.lose_and_restore(&mut storm, restored)?;
        self.endure(&mut storm, restored.afterwards_us)?;
        self.come_to_rest(&mut storm)
    }

    /// Lets faults happen until the core is lost, and restores it.
    pub(super) fn lose_and_restore(&mut self, storm: &mut Storm, restored: &Restored) -> Result<(), String> {
        self.endure(storm, restored.until_copied_us)?;
        let mut random = StdRng::seed_from_u64(restored.seed);
        let mut copies = self.copy_disks();
        // An earlier moment may lack a link, which an operator would have to make anew.
        let linked_since = self.city.as_ref().map(|_| self.highest_scn());
        copies.shuffle(&mut random);
        if self.city.is_some() {
            // The folder of a former member may be older than the link, and an operator would have to link it anew.
            let voters = self.voters();
            copies.sort_by_key(|(at, _)| (!voters.contains(at), self.leaving.contains(&self.machines[*at].id)));
        }
        self.endure(storm, restored.until_lost_us)?;
        storm.end(self);
        if restored.at_rest {
            self.edges.calm();
            self.heal()?;
            self.hear_all()?;
            self.rest()?;
        }
        let had_transactions = self.end_histories()?;
        let named = if restored.at_rest && self.is_archived { Some(self.name_moment()?) } else { None };
        self.lose_core();
        let end = self.now_us + restored.without_core_us;
        while self.now_us < end {
            self.edges.live(self.now_us, &self.machines, &mut self.faults);
            self.tick()?;
        }
        let point = named.as_ref().map(|(name, _)| name);
        let (at, copy, loss) = match self.restore_archive(restored, point, linked_since, &mut random)? {
            Some((at, disk)) => (at, disk, if self.city.is_none() { Loss::Restore } else { Loss::Other }),
            None => self.recover_one(copies, restored.replay, &SimulatedRandom::new(random.fork()))?,
        };
        storm.begin_again(self.machines[at].id);
        self.perhaps_cut_off(&mut random);
        self.start_restored(at, copy)?;
        self.check_restored_orders(at, &loss)?;
        let node = self.machines[at].node().ok_or("the restored node does not run")?;
        let shown = shown_by_node(&node).ok_or("the restored node does not show what it holds")?;
        if let Some(torn) = loss.named_parts() {
            check_listed(&node, torn)?;
        }
        if named.is_some_and(|(_, before)| before != shown) {
            return Err("the restored cluster shows other documents than the lost one at the same moment".to_owned());
        }
        self.note_lost_writes(&loss);
        self.begin_histories(at, &loss, had_transactions)?;
        self.edges.find_core();
        Ok(())
    }

    /// Loses the core, and recovers it from an older copy of the first machine's disk. Edges send their lost changes again.
    pub(super) fn recover_from(&mut self, copy: Disk, random: StdRng) -> Result<(), String> {
        self.lose_core();
        let (at, copy, _) = self.recover_one(vec![(0, copy)], true, &SimulatedRandom::new(random))?;
        self.start_restored(at, copy)?;
        self.edges.find_core();
        Ok(())
    }

    /// Copies the disks of all machines that may still run.
    pub(super) fn copy_disks(&self) -> Vec<(usize, Disk)> {
        let kept = (0..self.machines.len()).filter(|at| !self.retired.contains(at));
        kept.map(|at| (at, self.machines[at].disk.copy())).collect()
    }

    /// Starts all machines on older copies of their disks, without `skerry recover`.
    pub(super) fn revert(&mut self, copies: Vec<(usize, Disk)>) -> Result<(), String> {
        let had_transactions = self.end_histories()?;
        for (at, copy) in copies {
            self.power_off(at);
            self.machines[at].disk = copy;
        }
        self.faults.add(FaultKind::ClusterReverted);
        self.is_reverted = true;
        self.changing.clear();
        self.checkers_of_core = crate::checkers::of_core();
        self.watch_jobs_anew();
        self.heal()?;
        self.note_lost_writes(&Loss::Revert);
        let leader = self.await_leader()?;
        self.begin_histories(leader, &Loss::Revert, had_transactions)
    }

    /// Whether the cluster must be recovered before the edges of `other` come here. One that has left without finishing its move is
    /// still an edge of this cluster, which has forgotten its last pushes.
    pub(super) fn needs_recovery_for(&self, other: &Self) -> bool {
        self.is_reverted && other.edges.have_left(&self.edges)
    }

    /// How often the whole core has gone back to an earlier state.
    pub(super) fn setbacks(&self) -> u64 {
        self.faults.of(FaultKind::Restore) + self.faults.of(FaultKind::ClusterReverted)
    }

    /// Checks the histories of the clients before the core loses writes. Returns whether clients ran transactions.
    fn end_histories(&mut self) -> Result<bool, String> {
        self.check_histories()?;
        self.list_clients.leave();
        Ok(self.versions.take().is_some())
    }

    /// Begins new histories with the documents that a loss has left on a node.
    fn begin_histories(&mut self, at: usize, loss: &Loss, has_transactions: bool) -> Result<(), String> {
        if has_transactions {
            self.begin_transactions_anew(at, loss)?;
        }
        self.clients.begin_anew(&self.machines[at].node().ok_or("the restored node does not run")?);
        Ok(())
    }

    /// The highest SCN that a running node has applied.
    fn highest_scn(&self) -> Scn {
        let of_node = |node: Node| node.shards().iter().map(|shard| shard.state.progress().scn).max();
        self.machines.iter().filter_map(Machine::node).filter_map(of_node).max().unwrap_or(Scn::from_bits(u64::MAX))
    }

    fn lose_core(&mut self) {
        (0..self.machines.len()).for_each(|at| self.power_off(at));
        self.faults.add(FaultKind::Restore);
        self.is_reverted = false;
        self.edges.lose_core();
        self.watch_jobs_anew();
        // The lost nodes never answer these requests.
        self.changing.clear();
    }

    /// Starts one machine on a restored disk, and waits until it serves.
    fn start_restored(&mut self, at: usize, disk: Disk) -> Result<(), String> {
        // Spare machines that never ran can still join the restored cluster.
        self.retired.extend((0..self.machines.len()).filter(|other| *other != at && self.runs[*other] > 0));
        self.machines[at].disk = disk;
        self.checkers_of_core = crate::checkers::of_core();
        self.start(at);
        self.serve()
    }

    /// Creates a restore point. Returns its name, and the documents at that moment.
    fn name_moment(&mut self) -> Result<(RestorePointName, Shown), String> {
        let name = RestorePointName::new("rest").expect("it is a valid name");
        self.ask_until_done("creating a restore point", {
            let name = name.clone();
            move |services| {
                let name = name.clone();
                async move {
                    // The answer to the first request may have come too late.
                    let known = services.archive.restore_points().await.unwrap_or_default();
                    known.iter().any(|point| point.name == name)
                        || services.archive.create_restore_point(name).await.is_ok()
                }
            }
        })?;
        let leader = self.await_leader()?;
        let shown = self.machines[leader].node().and_then(|node| shown_by_node(&node));
        Ok((name, shown.ok_or("the leader does not show what it holds")?))
    }

    /// Restores the archive, if there is one with a complete base backup, to a disk for one of the machines.
    fn restore_archive(
        &mut self,
        restored: &Restored,
        named: Option<&RestorePointName>,
        earliest: Option<Scn>,
        random: &mut StdRng,
    ) -> Result<Option<(usize, Disk)>, String> {
        if !self.is_archived {
            return Ok(None);
        }
        self.store.set_fair(true);
        let all = self.archives()?;
        let first = all.iter().filter_map(|archive| archive.bases().first()).map(|base| base.scn.bits()).next();
        let last = all.iter().filter_map(Archive::last).map(Scn::bits).next_back();
        let first = first.map(|first| first.max(earliest.map_or(0, Scn::bits)));
        let Some((first, last)) = first.zip(last).filter(|(first, last)| first <= last) else {
            if named.is_some() {
                return Err("there is a restore point, but no base backup".to_owned());
            }
            return Ok(None);
        };
        let moment = match named {
            Some(name) => Moment::Point(name.clone()),
            None if restored.is_earlier => {
                Moment::Scn(covered(&all, Scn::from_bits(random.random_range(first..=last))))
            }
            None => Moment::End,
        };
        let (archive, to) = Archive::at(all, &moment).map_err(|error| error.to_string())?;
        let mut wrong = "there is no machine".to_owned();
        for at in 0..self.machines.len() {
            let disk = Disk::new(random.next_u64());
            let id = self.machines[at].id;
            let target = Target {
                node: id,
                address: self.plan.address(id),
                is_copy: false,
                replay_edges: restored.replay,
                only_admins: false,
            };
            let request =
                Request { to, target, files: Some(self.file_options(FILES_URL)), accepts_incomplete_erasures: false };
            match restore_onto(&archive, request, &disk, &self.machines[at].clock(), random) {
                Ok(_) => {
                    self.faults.add(FaultKind::RestoreFromArchive);
                    self.note_unnoticed_drills();
                    self.company().into_iter().for_each(|company| company.touch_all(Feature::Archive));
                    return Ok(Some((at, disk)));
                }
                Err(error @ restore::Error::NodeGone(_)) => wrong = error.to_string(),
                Err(error) => return Err(format!("the archive was not restored to {moment:?}: {error}")),
            }
        }
        Err(format!("the archive was not restored: {wrong}"))
    }

    /// The choices for a restore whose default store has this URL.
    pub(super) fn file_options(&self, folder: &str) -> FileOptions {
        FileOptions {
            stores: Arc::new(self.store.clone()),
            archive: ARCHIVE_URL.to_owned(),
            folder: folder.to_owned(),
            final_folder: folder.to_owned(),
            room: u64::MAX,
            moved_store: None,
            wanted: FileUse::Keep,
        }
    }

    /// The timelines in the archive, without those of practice restores. The store must have no faults.
    pub(super) fn archives(&self) -> Result<Vec<Archive>, String> {
        let mut all = block_on(Archive::all(&self.store.store(), None)).map_err(|error| error.to_string())?;
        all.retain(|archive| !self.drills.contains_key(&archive.timeline()));
        Ok(all)
    }

    /// Recovers the first of these copies that can become a cluster of its own. A copy from before its node was a
    /// member cannot.
    fn recover_one(
        &self,
        copies: Vec<(usize, Disk)>,
        replay: bool,
        random: &SimulatedRandom,
    ) -> Result<(usize, Disk, Loss), String> {
        let mut wrong = "there is none".to_owned();
        for (at, copy) in copies {
            match recover(&copy, replay, &self.machines[at].clock(), random) {
                Ok(Recovery { recovered, may_lack_partial_transactions }) => {
                    let loss = if may_lack_partial_transactions { Loss::RecoveryInDoubt } else { Loss::Recovery };
                    return Ok((at, copy, loss(recovered.partial_transactions.into_iter().flatten().collect())));
                }
                Err(error @ (Error::NoMember { .. } | Error::NoCluster | Error::Empty { .. })) => {
                    wrong = error.to_string()
                }
                Err(error) => return Err(format!("the copy of machine {at} was not recovered: {error}")),
            }
        }
        Err(format!("no copy was recovered: {wrong}"))
    }
}

/// The SCN itself, or the start of the next timeline if it lies between two of them.
fn covered(all: &[Archive], scn: Scn) -> Scn {
    let spans = all.iter().filter_map(|archive| Some((archive.bases().first()?.scn, archive.last()?)));
    spans.filter(|(_, last)| scn <= *last).map(|(first, _)| first.max(scn)).min().unwrap_or(scn)
}

/// Restores a moment of an archive to an empty disk.
pub(super) fn restore_onto(
    archive: &Archive,
    request: Request,
    disk: &Disk,
    clock: &SimulatedClock,
    random: &mut StdRng,
) -> Result<Recovered, restore::Error> {
    let databases = Databases {
        log: Arc::new(disk.log()),
        state: Arc::new(disk.state()),
        executor: Arc::new(Inline),
        mode: Mode::Inline,
    };
    let random = SimulatedRandom::new(StdRng::seed_from_u64(random.next_u64()));
    Ok(block_on(archive.restore_databases(request, databases, (clock, &random), |_| {}))?.recovered)
}

/// Runs a command that takes no simulated time.
fn block_on<T>(command: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime without I/O needs nothing").block_on(command)
}

/// Makes the copy the only member of its cluster, on a new timeline.
fn recover(
    copy: &Disk,
    replay_edges: bool,
    clock: &SimulatedClock,
    random: &SimulatedRandom,
) -> Result<Recovery, Error> {
    let folder = StoppedNode::on(Arc::new(copy.log()), Arc::new(copy.state()), Mode::Inline);
    let choices = Choices { replay_edges, older_copy: true, ..Choices::default() };
    let recovered = async {
        let folder = folder?;
        let cluster = folder.report()?.cluster;
        folder.recover(cluster, choices, &Inheritance::default(), (clock, random)).await
    };
    block_on(recovered)
}

/// Each document of a torn transaction waits for a person, unless it is erased or its collection is gone.
fn check_listed(node: &Node, torn: &BTreeSet<String>) -> Result<(), String> {
    let mut listed = BTreeSet::new();
    for shard in node.shards() {
        let rows = shard.state.store();
        let mut after = None;
        while let Some(entry) = stranded::next(&rows, after).map_err(|error| error.to_string())? {
            after = Some(entry.id());
            listed.extend(entry.is_torn().then(|| entry.at.to_string()));
        }
    }
    for name in torn.difference(&listed) {
        let (collection, key) = name.split_once('/').ok_or("an address has a slash")?;
        let at = Address::new(collection, key).map_err(|error| error.to_string())?;
        let replica = &node.shard_of(&at.collection, &at.key).state;
        let Some(id) = replica.catalog().collection(&at.collection).map(|known| known.id) else { continue };
        if !erasure::is_erased(&replica.store(), id, &at.key).map_err(|error| error.to_string())? {
            return Err(format!("the recovery has torn a transaction, but does not list its document {name}"));
        }
    }
    Ok(())
}
