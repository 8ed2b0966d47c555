//! Core nodes that read their own rows. Raft is simplified: there is one log, and committed entries stay. Messages are
//! late or lost, nodes pause, clocks differ.
//!
//! The invariant: a node that may answer a read has the newest committed version of the document, and no record that
//! changes the document is in flight. The same exploration must fail once one rule is broken ([`Mistake`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skerry_model::{NodeId, Term};

use super::super::directory::{Answer, Directory};
use super::super::reader::Reader;
use super::super::slots::{Slot, Touched};
use super::super::{Asked, Grantee as _, ReaderId, Timing, Update};
use super::{Model, NOW, Step, TIMING, check, check_fails, ticks};

const NODES: usize = 3;
/// The documents, as bits.
const DOCUMENTS: u8 = 0b11;
/// Requests and updates that are on their way to one node. Older ones are lost.
const ON_THE_WAY: usize = 2;

/// A rule that is broken on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mistake {
    /// A record is proposed before all readers have closed its documents.
    ProposedEarly,
    /// A reader counts its grant from the receipt of the update.
    CountedFromReceipt,
    /// A reader that repeats its request counts from the repetition.
    CountedFromRepetition,
    /// Nothing is subtracted for clocks that run at different speeds.
    NoDrift,
    /// The floor becomes the index of the last record instead of the highest one (V05).
    FloorStored,
    /// A document reopens without the index that readers must have applied.
    NoFloor,
    /// The leader reads its own rows while a record is in flight.
    LeaderReadsClosed,
    /// A grant is extended although its reader has not confirmed the last update.
    SilentExtended,
    /// A removed node is forgotten at once.
    RemovedForgotten,
    /// A reader accepts updates of an earlier session.
    OldSession,
    /// The lease is counted from the answer of the quorum instead of the question.
    LeaseFromAnswer,
    /// A new leader opens documents before it has applied the first entry of its term.
    OpenedEarly,
    /// The leadership is handed over while grants are valid.
    HandedOverEarly,
    /// A restarted node votes at once.
    VotesAtOnce,
}

/// What can happen in an exploration.
#[derive(Debug, Clone, Copy)]
struct Limits {
    mistake: Option<Mistake>,
    /// Ticks that a grant lasts, and for which a quorum votes for no other leader.
    grant: u8,
    entries: usize,
    terms: usize,
    /// Sessions that each reader may open.
    sessions: u8,
    /// The nodes that open sessions, as bits. The others apply committed entries at once.
    readers: u8,
    /// Ticks in which the clock of a reader may stand still.
    slow_ticks: u8,
    removal: bool,
    restart: bool,
    handover: bool,
    /// A leader may learn late, and in another order, that records are applied.
    late_records: bool,
}

const ONE_TERM: Limits = Limits {
    mistake: None,
    grant: 2,
    entries: 2,
    terms: 1,
    sessions: 1,
    readers: 0b100,
    slow_ticks: 0,
    removal: false,
    restart: false,
    handover: false,
    late_records: false,
};
const TWO_TERMS: Limits = Limits { terms: 2, ..ONE_TERM };

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    /// The documents that each entry changes.
    log: Vec<u8>,
    committed: usize,
    /// What was committed when the last leader was elected. The leader before it knows no more.
    cut: usize,
    applied: [usize; NODES],
    /// Ticks for which a quorum votes for nobody else.
    refuses: u8,
    since_election: u8,
    handed_over: bool,
    removed: bool,
    restarted: bool,
    slow_ticks: u8,
    /// One for each term.
    leaders: Vec<Option<Leader>>,
    readers: [Reader; NODES],
    sessions: [u8; NODES],
    /// The last request of each reader, and the ticks since then that it does not count.
    asked: [Option<(Asked, u8)>; NODES],
    /// Ticks since each reader sent its last request. Counted only for the mistakes that need it.
    waited: [u8; NODES],
    /// Requests that begin a session.
    begun: [Vec<Asked>; NODES],
    updates: [Vec<Update>; NODES],
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Leader {
    node: usize,
    /// `None` until the node has applied the first entry of its term.
    directory: Option<Directory>,
    /// Grants that it gives now end at this time.
    lease: Duration,
    /// Documents that are closed for a record that is not proposed yet.
    wanted: u8,
    /// The index and the documents of each record in flight.
    records: BTreeMap<usize, u8>,
    /// The floor, if the last record set it instead of raising it.
    stored_floor: u64,
    hands_over: bool,
}

fn touched(documents: u8) -> Touched {
    let slots = (0..2).filter(|bit| documents & (1 << bit) != 0).map(Slot);
    Touched::Slots(slots.collect::<BTreeSet<_>>())
}

fn id(node: usize) -> ReaderId {
    ReaderId::Node(NodeId::new(node as u64))
}

fn keep<T>(on_the_way: &mut Vec<T>, message: T) {
    if on_the_way.len() == ON_THE_WAY {
        on_the_way.remove(0);
    }
    on_the_way.push(message);
}

impl Leader {
    /// The leader learns that a record is applied here.
    fn complete(&mut self, index: usize) {
        let (Some(documents), Some(directory)) = (self.records.remove(&index), &mut self.directory) else { return };
        directory.reopen(&touched(documents), Some(index as u64), NOW);
        self.stored_floor = index as u64;
    }
}

impl Model for World {
    type Limits = Limits;

    fn start(limits: &Limits) -> Self {
        let drift_per_mille = match limits {
            Limits { slow_ticks: 0, .. } | Limits { mistake: Some(Mistake::NoDrift), .. } => 0,
            _ => 333,
        };
        let timing = Timing { drift_per_mille, ..TIMING };
        let first = Leader {
            node: 0,
            directory: Some(Directory::new(Term::new(1), 0, timing)),
            lease: NOW + ticks(limits.grant),
            wanted: 0,
            records: BTreeMap::new(),
            stored_floor: 0,
            hands_over: false,
        };
        Self {
            log: Vec::new(),
            committed: 0,
            cut: 0,
            applied: [0; NODES],
            refuses: limits.grant,
            since_election: 0,
            handed_over: false,
            removed: false,
            restarted: false,
            slow_ticks: limits.slow_ticks,
            leaders: vec![Some(first)],
            readers: std::array::from_fn(|_| Reader::new(timing)),
            sessions: [0; NODES],
            asked: [None; NODES],
            waited: [0; NODES],
            begun: Default::default(),
            updates: Default::default(),
        }
    }

    fn steps(&self, limits: &Limits, next: &mut Vec<(Step, Self)>) {
        for is_heard in [false, true] {
            let mut slow = vec![None];
            slow.extend((self.slow_ticks > 0).then_some(Some(2)));
            for slow in slow {
                let mut after = self.clone();
                after.tick(limits, is_heard, slow);
                next.push((("tick", usize::from(is_heard), usize::from(slow.is_some())), after));
            }
        }
        if self.leaders.len() < limits.terms && self.refuses == 0 {
            self.elect(1, false, next);
            self.elect(0, false, next);
        }
        for (at, leader) in self.leaders.iter().enumerate() {
            if let Some(leader) = leader {
                self.lead(limits, at, leader, next);
            }
        }
        for node in 0..NODES {
            self.follow(limits, node, next);
        }
        let mut push = |name, change: &dyn Fn(&mut Self)| {
            let mut after = self.clone();
            change(&mut after);
            next.push(((name, 2, 0), after));
        };
        if limits.removal && !self.removed {
            push("remove", &|world| {
                world.removed = true;
                if limits.mistake == Some(Mistake::RemovedForgotten) {
                    let session = world.asked[2].map(|(asked, _)| asked.session);
                    let directories = world.leaders.iter_mut().flatten().filter_map(|leader| leader.directory.as_mut());
                    directories.for_each(|directory| session.into_iter().for_each(|it| directory.left(id(2), it, NOW)));
                }
            });
        }
        if limits.restart && !self.restarted {
            push("restart", &|world| {
                (world.restarted, world.applied[2]) = (true, 0);
                world.readers[2].release();
                world.asked[2] = None;
                if limits.mistake == Some(Mistake::VotesAtOnce) {
                    world.refuses = 0;
                }
            });
        }
    }

    fn simplify(&mut self, limits: &Limits) {
        for node in 0..NODES {
            let less = self.readers[node].renumber();
            let Some((asked, _)) = &mut self.asked[node] else { continue };
            asked.number -= less;
            let asked = *asked;
            if limits.mistake != Some(Mistake::OldSession) {
                self.updates[node]
                    .retain(|update| update.session == asked.session && update.number > asked.number + less);
            }
            self.updates[node].iter_mut().for_each(|update| update.number -= less.min(update.number));
            self.begun[node].retain(|begun| *begun == asked || limits.sessions > 1);
            let directories = self.leaders.iter_mut().flatten().filter_map(|leader| leader.directory.as_mut());
            directories.for_each(|directory| directory.renumber(id(node), asked.session, less));
        }
        let directories = self.leaders.iter_mut().flatten().filter_map(|leader| leader.directory.as_mut());
        directories.for_each(|directory| directory.age(Duration::ZERO, NOW));
    }

    fn wrong(&self, limits: &Limits) -> Option<String> {
        for node in 0..NODES {
            for document in [1, 2] {
                let Some(floor) = self.may_read(limits, node, document) else { continue };
                let (has, newest) =
                    (self.version(document, self.applied[node]), self.version(document, self.committed));
                if self.applied[node] as u64 >= floor && has != newest {
                    return Some(format!("node {node} reads version {has} of document {document}, not {newest}"));
                }
                let is_ready =
                    self.leaders.last().is_some_and(|it| it.as_ref().is_some_and(|it| it.directory.is_some()));
                if is_ready && self.log[self.committed..].iter().any(|documents| documents & document != 0) {
                    return Some(format!("node {node} reads document {document} while a record is in flight"));
                }
            }
        }
        self.is_stuck(limits).then(|| "a write waits for ever for a silent reader".to_owned())
    }
}

impl World {
    /// The last entry up to `index` that changed a document, counted from 1. 0 if there is none.
    fn version(&self, document: u8, index: usize) -> usize {
        self.log[..index].iter().rposition(|documents| documents & document != 0).map_or(0, |at| at + 1)
    }

    fn newest(&mut self) -> &mut Option<Leader> {
        self.leaders.last_mut().expect("there is a first term")
    }

    fn leads(&self, node: usize) -> bool {
        self.leaders.iter().flatten().any(|leader| leader.node == node)
    }

    /// The floor under which a node may read a document from its own rows.
    fn may_read(&self, limits: &Limits, node: usize, document: u8) -> Option<u64> {
        let document = touched(document);
        let leader = |leader: &Leader| {
            let directory = leader.directory.as_ref().filter(|_| leader.node == node)?;
            match limits.mistake {
                Some(Mistake::LeaderReadsClosed) => (NOW < leader.lease).then_some(0),
                _ => directory.clone().may_read(&document, NOW, leader.lease),
            }
        };
        let own = self.leaders.iter().flatten().find_map(leader);
        own.or_else(|| self.readers[node].may_read(&document, NOW))
    }

    /// Whether a write waits for ever if all readers are silent from now on.
    fn is_stuck(&self, limits: &Limits) -> bool {
        let Some(leader) = self.leaders.last().cloned().flatten().filter(|leader| leader.wanted != 0) else {
            return false;
        };
        let Some(mut directory) = leader.directory else { return false };
        for _ in 0..=2 * limits.grant {
            if directory.is_free(&touched(leader.wanted), NOW).is_ok() {
                return false;
            }
            directory.age(ticks(1), NOW);
            let lease = NOW + ticks(limits.grant);
            for (node, asked) in self.asked.iter().enumerate() {
                if let Some((asked, _)) = asked {
                    directory.answer(id(node), asked.session, NOW, lease);
                }
            }
            if limits.mistake == Some(Mistake::SilentExtended) {
                directory.extend_silent(lease);
            }
        }
        true
    }

    /// One tick passes. The newest leader may have heard from a quorum. The clock of one reader may stand still.
    fn tick(&mut self, limits: &Limits, is_heard: bool, slow: Option<usize>) {
        for leader in self.leaders.iter_mut().flatten() {
            leader.lease = leader.lease.saturating_sub(ticks(1)).max(NOW);
            leader.directory.iter_mut().for_each(|directory| directory.age(ticks(1), NOW));
        }
        self.refuses = self.refuses.saturating_sub(1);
        self.since_election = (self.since_election + 1).min(limits.grant);
        if is_heard && let Some(leader) = self.newest() {
            leader.lease = NOW + ticks(limits.grant);
            let late = u8::from(limits.mistake == Some(Mistake::LeaseFromAnswer));
            self.refuses = self.refuses.max(limits.grant - late);
        }
        for node in (0..NODES).filter(|node| slow != Some(*node)) {
            self.readers[node].age(ticks(1), NOW);
            if self.asked[node].is_some()
                && matches!(limits.mistake, Some(Mistake::CountedFromReceipt | Mistake::CountedFromRepetition))
            {
                self.waited[node] = (self.waited[node] + 1).min(limits.grant);
            }
        }
        self.slow_ticks -= u8::from(slow.is_some());
    }

    fn elect(&self, node: usize, by_handover: bool, next: &mut Vec<(Step, Self)>) {
        for keeps_log in [false, true] {
            if keeps_log && self.log.len() == self.committed {
                continue;
            }
            let mut after = self.clone();
            if !keeps_log {
                after.log.truncate(after.committed);
            }
            after.leaders.iter_mut().for_each(|old| drop(old.take_if(|old| old.node == node)));
            after.leaders.push(Some(Leader {
                node,
                directory: None,
                lease: NOW,
                wanted: 0,
                records: BTreeMap::new(),
                stored_floor: 0,
                hands_over: false,
            }));
            (after.since_election, after.cut, after.handed_over) = (0, after.committed, by_handover);
            next.push((("elect", node, usize::from(keeps_log)), after));
        }
    }

    /// What the leader of one term can do.
    fn lead(&self, limits: &Limits, at: usize, leader: &Leader, next: &mut Vec<(Step, Self)>) {
        let is_newest = at + 1 == self.leaders.len();
        let node = leader.node;
        let mut push = |step: Step, change: &dyn Fn(&mut Self, &mut Leader)| {
            let mut after = self.clone();
            let mut changed = leader.clone();
            change(&mut after, &mut changed);
            after.leaders[at] = Some(changed);
            next.push((step, after));
        };
        let handed_over = NOW + ticks(limits.grant - self.since_election);
        if !is_newest && self.handed_over && leader.lease < handed_over {
            push(("the old quorum answers", at, 0), &|_, leader| leader.lease = handed_over);
        }
        if is_newest && self.log.len() > self.committed {
            push(("commit", self.committed + 1, 0), &|world, _| {
                world.committed += 1;
                for node in 0..NODES {
                    if limits.readers & (1 << node) == 0 && !world.leads(node) {
                        world.applied[node] = world.committed;
                    }
                }
            });
        }
        let has_caught_up = self.committed == self.log.len() && self.applied[node] == self.log.len();
        let may_open = has_caught_up || limits.mistake == Some(Mistake::OpenedEarly);
        let Some(directory) = &leader.directory else {
            if is_newest && may_open {
                push(("open the directory", at, 0), &|world, leader| {
                    let term = Term::new(at as u64 + 1);
                    leader.directory = Some(Directory::new(term, world.applied[node] as u64, TIMING));
                });
            }
            return;
        };
        if is_newest && !leader.hands_over {
            for document in [1, 2] {
                let is_new = leader.wanted & document == 0;
                if is_new && self.log.len() + (leader.wanted.count_ones() as usize) < limits.entries {
                    push(("close", usize::from(document), 0), &|_, leader| {
                        leader.wanted |= document;
                        let directory = leader.directory.as_mut().expect("it is open");
                        directory.close(&touched(document), NOW);
                    });
                }
            }
            for documents in 1..=DOCUMENTS {
                let in_flight = leader.records.values().fold(0, |all, it| all | it);
                let is_free = directory.is_free(&touched(documents), NOW).is_ok()
                    || limits.mistake == Some(Mistake::ProposedEarly);
                if leader.wanted & documents == documents && in_flight & documents == 0 && is_free {
                    push(("propose", usize::from(documents), 0), &|world, leader| {
                        world.log.push(documents);
                        leader.wanted &= !documents;
                        leader.records.insert(world.log.len(), documents);
                    });
                }
            }
        }
        for index in leader.records.keys().filter(|index| limits.late_records && **index <= self.applied[node]) {
            push(("complete", at, *index), &|_, leader| leader.complete(*index));
        }
        for reader in (0..NODES).filter(|reader| *reader != 2 || !self.removed) {
            let Some((asked, _)) = self.asked[reader] else { continue };
            let mut directory = directory.clone();
            if NOW < leader.lease
                && let Answer::Update(mut update) = directory.answer(id(reader), asked.session, NOW, leader.lease)
            {
                match limits.mistake {
                    Some(Mistake::NoFloor) => update.floor = 0,
                    Some(Mistake::FloorStored) => update.floor = leader.stored_floor,
                    _ => {}
                }
                push(("update", at, reader), &|world, leader| {
                    leader.directory = Some(directory.clone());
                    keep(&mut world.updates[reader], update.clone());
                });
            }
        }
        if limits.handover && is_newest && self.leaders.len() < limits.terms {
            if !leader.hands_over {
                push(("close for good", at, 0), &|_, leader| {
                    leader.hands_over = true;
                    leader.directory.as_mut().expect("it is open").close_for_good();
                });
            } else if directory.is_free(&Touched::All, NOW).is_ok() || limits.mistake == Some(Mistake::HandedOverEarly)
            {
                self.elect(1 - node, true, next);
            }
        }
    }

    /// What a node can do that does not lead.
    fn follow(&self, limits: &Limits, node: usize, next: &mut Vec<(Step, Self)>) {
        let mut push = |step: Step, change: &dyn Fn(&mut Self)| {
            let mut after = self.clone();
            change(&mut after);
            next.push((step, after));
        };
        if self.applied[node] < self.committed && (node != 2 || !self.removed) {
            push(("apply", node, self.applied[node] + 1), &|world| {
                world.applied[node] += 1;
                let index = world.applied[node];
                let (terms, cut) = (world.leaders.len(), world.cut);
                for (at, place) in world.leaders.iter_mut().enumerate() {
                    let Some(leader) = place.as_mut().filter(|leader| leader.node == node) else { continue };
                    if !limits.late_records {
                        leader.complete(index);
                    }
                    // Later entries come from the new leader, so this one knows that it is replaced.
                    if at + 1 < terms && index > cut {
                        *place = None;
                    }
                }
            });
        }
        if self.sessions[node] < limits.sessions && limits.readers & (1 << node) != 0 {
            let last = self.asked[node].map_or(0, |(asked, _)| asked.session.term.get());
            for at in 0..self.leaders.len() {
                let is_later = at as u64 + 1 >= last;
                let leads = self.leaders[at].as_ref().is_some_and(|it| it.node != node && it.directory.is_some());
                if is_later && leads {
                    push(("begin", node, at), &|world| {
                        let leader = world.leaders[at].as_mut().expect("it leads");
                        let session = leader.directory.as_mut().expect("it is open").new_session();
                        let asked = world.readers[node].begin(session, NOW);
                        world.sessions[node] += 1;
                        (world.asked[node], world.waited[node]) = (Some((asked, 0)), 0);
                        keep(&mut world.begun[node], asked);
                    });
                }
            }
        }
        for (which, asked) in self.begun[node].iter().enumerate() {
            push(("a session begins", node, which), &|world| {
                world.begun[node].remove(which);
                world.hear(node, *asked);
            });
        }
        if limits.mistake == Some(Mistake::CountedFromRepetition) && self.waited[node] > 0 {
            push(("ask again", node, 0), &|world| {
                let waited = std::mem::take(&mut world.waited[node]);
                world.asked[node].iter_mut().for_each(|(_, uncounted)| *uncounted += waited);
            });
        }
        for which in 0..self.updates[node].len() {
            push(("take the update", node, which), &|world| {
                let mut update = world.updates[node].remove(which);
                let Some((asked, uncounted)) = world.asked[node] else { return };
                match limits.mistake {
                    Some(Mistake::OldSession) => (update.session, update.number) = (asked.session, asked.number + 1),
                    Some(Mistake::CountedFromReceipt) => update.left += ticks(world.waited[node]),
                    Some(Mistake::CountedFromRepetition) => update.left += ticks(uncounted),
                    _ => {}
                }
                if let Some(asked) = world.readers[node].update(&update, NOW) {
                    (world.asked[node], world.waited[node]) = (Some((asked, 0)), 0);
                    // If the leader hears of it later or never, less can happen.
                    world.hear(node, asked);
                }
            });
        }
    }

    /// A request reaches the leader of its term.
    fn hear(&mut self, node: usize, asked: Asked) {
        let at = usize::try_from(asked.session.term.get()).expect("there are few terms") - 1;
        if let Some(directory) = self.leaders[at].as_mut().and_then(|leader| leader.directory.as_mut()) {
            directory.asked(id(node), asked, NOW);
        }
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn no_read_is_stale_in_one_term() {
    check::<World>(&ONE_TERM);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn no_read_is_stale_if_records_complete_late() {
    check::<World>(&Limits { late_records: true, ..ONE_TERM });
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn no_read_is_stale_if_a_clock_is_slow() {
    check::<World>(&Limits { grant: 3, slow_ticks: 1, ..ONE_TERM });
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn no_read_is_stale_after_a_removal_or_a_restart() {
    check::<World>(&Limits { removal: true, restart: true, sessions: 2, ..ONE_TERM });
}

#[test]
fn no_read_is_stale_after_an_election() {
    check::<World>(&TWO_TERMS);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn no_read_is_stale_after_a_handover() {
    check::<World>(&Limits { handover: true, ..TWO_TERMS });
}

#[test]
fn every_mistake_is_found() {
    use Mistake::*;
    let one = |mistake| Limits { mistake: Some(mistake), ..ONE_TERM };
    let two = |mistake| Limits { mistake: Some(mistake), ..TWO_TERMS };
    let mistakes = [
        one(ProposedEarly),
        one(CountedFromReceipt),
        one(CountedFromRepetition),
        Limits { grant: 3, slow_ticks: 1, ..one(NoDrift) },
        Limits { late_records: true, ..one(FloorStored) },
        one(NoFloor),
        one(LeaderReadsClosed),
        one(SilentExtended),
        Limits { removal: true, ..one(RemovedForgotten) },
        Limits { sessions: 2, ..two(OldSession) },
        two(LeaseFromAnswer),
        two(OpenedEarly),
        Limits { handover: true, ..two(HandedOverEarly) },
        Limits { restart: true, ..two(VotesAtOnce) },
    ];
    for limits in mistakes {
        check_fails::<World>(&limits);
    }
}
