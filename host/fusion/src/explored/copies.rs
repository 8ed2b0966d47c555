//! A cache node that reads copies of one document. The leader stays the same. The copies come from the leader or from
//! another replica.

use std::time::Duration;

use skerry_model::{Nonce, Term};

use super::super::copies::{Copies, Stamp};
use super::super::directory::{Answer, Directory};
use super::super::slots::{Slot, Touched};
use super::super::{Asked, CacheId, Grantee as _, ReaderId, Update};
use super::{Model, NOW, Step, TIMING, check, check_fails, ticks};

const SLOT: Slot = Slot(0);
const VERSIONS: u8 = 2;
/// How often a client wants to write. Some writes change nothing.
const WRITES: u8 = 3;
const FETCHES: u8 = 3;
/// Ticks that a grant lasts.
const GRANT: u8 = 2;

/// A rule that is broken on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mistake {
    /// The leader reads the copy in one step and remembers who has it in the next one (V06).
    ReadBeforeLent,
    /// A copy gets the stamp of the moment when it arrives, not that of its request.
    StampedOnArrival,
    /// Another replica sends its copy before it has applied the floor.
    FloorNotAwaited,
    /// The leader lends a copy while an update that closes its slot is on the way.
    LentBesideClosing,
}

/// What can happen in an exploration.
#[derive(Debug, Clone, Copy)]
struct Limits {
    mistake: Option<Mistake>,
    sessions: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    committed: u8,
    /// The version that another replica has applied.
    replica: u8,
    writes: u8,
    write: Write,
    directory: Directory,
    lease: Duration,
    copies: Copies,
    sessions: u8,
    /// The last request of the cache node.
    asked: Option<Asked>,
    /// Whether this request is still on its way.
    is_asking: bool,
    /// On its way to the cache node.
    update: Option<Update>,
    /// The copy of the cache node.
    kept: Option<(Stamp, u8)>,
    fetches: Vec<Fetch>,
    fetched: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Write {
    None,
    /// The slot is closed, and the record waits for the readers.
    Waits,
    InFlight,
}

/// A request for a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Fetch {
    stamp: Stamp,
    /// Reads wait for this copy that must see this version.
    least: u8,
    phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    Asked,
    Refused,
    /// The leader has lent the copy and will read it from its rows.
    Lent,
    /// The leader has read this version and will remember who has it.
    Read(u8),
    /// Another replica will send the copy once it has applied this version.
    AtReplica(u8),
    Sent(u8),
}

fn cache() -> ReaderId {
    ReaderId::Cache(CacheId { http: ([127, 0, 0, 1], 7400).into(), run: Nonce::from_bytes([0; 16]) })
}

fn touched() -> Touched {
    Touched::Slots([SLOT].into())
}

impl Model for World {
    type Limits = Limits;

    fn start(_: &Self::Limits) -> Self {
        Self {
            committed: 0,
            replica: 0,
            writes: 0,
            write: Write::None,
            directory: Directory::new(Term::new(1), 0, TIMING),
            lease: NOW + ticks(GRANT),
            copies: Copies::new(TIMING),
            sessions: 0,
            asked: None,
            is_asking: false,
            update: None,
            kept: None,
            fetches: Vec::new(),
            fetched: 0,
        }
    }

    fn steps(&self, limits: &Self::Limits, next: &mut Vec<(Step, Self)>) {
        let mut push = |name, which, change: &dyn Fn(&mut Self)| {
            let mut after = self.clone();
            change(&mut after);
            next.push(((name, which, 0), after));
        };
        for is_heard in [false, true] {
            push("tick", usize::from(is_heard), &|world| {
                let left = world.lease.saturating_sub(ticks(1)).max(NOW);
                world.lease = if is_heard { NOW + ticks(GRANT) } else { left };
                world.directory.age(ticks(1), NOW);
                world.copies.age(ticks(1), NOW);
            });
        }
        match self.write {
            Write::None if self.writes < WRITES && self.committed < VERSIONS => push("close", 0, &|world| {
                (world.writes, world.write) = (world.writes + 1, Write::Waits);
                world.directory.close(&touched(), NOW);
            }),
            Write::None => {}
            Write::Waits => {
                push("reopen without a record", 0, &|world| {
                    world.write = Write::None;
                    world.directory.reopen(&touched(), None, NOW);
                });
                if self.directory.is_free(&touched(), NOW).is_ok() {
                    push("propose", 0, &|world| world.write = Write::InFlight);
                }
            }
            Write::InFlight => push("commit and apply", 0, &|world| {
                (world.committed, world.write) = (world.committed + 1, Write::None);
                world.directory.reopen(&touched(), Some(world.committed.into()), NOW);
            }),
        }
        if self.replica < self.committed {
            push("the replica applies", 0, &|world| world.replica += 1);
        }
        self.keep_session(limits.sessions, &mut push);
        if self.fetched < FETCHES
            && let Some(stamp) = self.copies.stamp(SLOT, NOW)
        {
            push("fetch", 0, &|world| {
                world.fetched += 1;
                world.fetches.push(Fetch { stamp, least: world.committed, phase: Phase::Asked });
            });
        }
        for (which, fetch) in self.fetches.iter().enumerate() {
            self.fetch(limits.mistake, which, *fetch, &mut push);
        }
    }

    fn simplify(&mut self, _: &Self::Limits) {
        if let Some(asked) = &mut self.asked {
            let less = self.copies.renumber();
            asked.number -= less;
            self.update.iter_mut().for_each(|update| update.number -= less.min(update.number));
            self.directory.renumber(cache(), asked.session, less);
        }
        self.directory.age(ticks(0), NOW);
        // More reads can wait for a copy as long as its stamp is the current one.
        let stamp = self.copies.stamp(SLOT, NOW);
        let current = self.fetches.iter_mut().filter(|fetch| Some(fetch.stamp) == stamp);
        current.for_each(|fetch| fetch.least = self.committed);
    }

    fn wrong(&self, _: &Self::Limits) -> Option<String> {
        for fetch in &self.fetches {
            if let Phase::Sent(version) = fetch.phase
                && version < fetch.least
            {
                return Some(format!("reads that must see version {} get a copy of version {version}", fetch.least));
            }
        }
        let (stamp, version) = self.kept?;
        let is_read = self.copies.stamp(SLOT, NOW) == Some(stamp);
        if is_read && version != self.committed {
            return Some(format!("the copy has version {version}, not {}", self.committed));
        }
        (is_read && self.write == Write::InFlight).then(|| "the copy is read while a record is in flight".to_owned())
    }
}

impl World {
    /// The session of the cache node.
    fn keep_session(&self, sessions_max: u8, push: &mut impl FnMut(&'static str, usize, &dyn Fn(&mut Self))) {
        if self.sessions < sessions_max {
            push("begin a session", 0, &|world| {
                world.sessions += 1;
                let asked = world.copies.begin(world.directory.new_session(), NOW);
                (world.asked, world.is_asking, world.update) = (Some(asked), true, None);
            });
        }
        let Some(asked) = self.asked else { return };
        if self.is_asking {
            push("the leader hears the request", 0, &|world| {
                world.is_asking = false;
                world.directory.asked(cache(), asked, NOW);
            });
        }
        let mut directory = self.directory.clone();
        if NOW < self.lease
            && let Answer::Update(update) = directory.answer(cache(), asked.session, NOW, self.lease)
        {
            push("update", 0, &|world| {
                (world.directory, world.update) = (directory.clone(), Some(update.clone()));
            });
        }
        if let Some(update) = &self.update {
            push("take the update", 0, &|world| {
                world.update = None;
                if let Some(asked) = world.copies.update(update, NOW) {
                    (world.asked, world.is_asking) = (Some(asked), true);
                }
            });
        }
    }

    /// What can happen to a request for a copy.
    fn fetch(
        &self,
        mistake: Option<Mistake>,
        which: usize,
        fetch: Fetch,
        push: &mut impl FnMut(&'static str, usize, &dyn Fn(&mut Self)),
    ) {
        let enter = |phase| move |world: &mut Self| world.fetches[which].phase = phase;
        let lend = |directory: &mut Directory| match mistake {
            Some(Mistake::LentBesideClosing) => directory.lend_beside_closing(cache(), SLOT, NOW, self.lease),
            _ => directory.lend(cache(), Copies::session(fetch.stamp), SLOT, NOW, self.lease).is_some(),
        };
        match fetch.phase {
            Phase::Asked if mistake == Some(Mistake::ReadBeforeLent) => {
                push("read", which, &enter(Phase::Read(self.committed)));
            }
            Phase::Asked => {
                let mut directory = self.directory.clone();
                let phases = match lend(&mut directory) {
                    true => vec![Phase::Lent, Phase::AtReplica(self.committed)],
                    false => vec![Phase::Refused],
                };
                for phase in phases {
                    push("lend or refuse", which, &|world| {
                        world.directory = directory.clone();
                        world.fetches[which].phase = phase;
                    });
                }
            }
            Phase::Refused => push("take the refusal", which, &|world| {
                world.fetches.remove(which);
                world.copies.close(SLOT);
            }),
            Phase::Lent => push("read", which, &enter(Phase::Sent(self.committed))),
            Phase::Read(version) => push("lend", which, &|world| {
                let is_lent = lend(&mut world.directory);
                world.fetches[which].phase = if is_lent { Phase::Sent(version) } else { Phase::Refused };
            }),
            Phase::AtReplica(floor) => {
                if self.replica >= floor || mistake == Some(Mistake::FloorNotAwaited) {
                    push("the replica reads", which, &enter(Phase::Sent(self.replica)));
                }
            }
            Phase::Sent(version) => push("take the copy", which, &|world| {
                let current = world.copies.stamp(SLOT, Duration::ZERO);
                let own = if mistake == Some(Mistake::StampedOnArrival) { current } else { Some(fetch.stamp) };
                if own == current {
                    world.kept = own.map(|stamp| (stamp, version));
                }
                world.fetches.remove(which);
            }),
        }
    }
}

#[test]
fn no_copy_is_stale() {
    check::<World>(&Limits { mistake: None, sessions: 2 });
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn every_mistake_is_found() {
    use Mistake::*;
    for mistake in [ReadBeforeLent, StampedOnArrival, FloorNotAwaited, LentBesideClosing] {
        check_fails::<World>(&Limits { mistake: Some(mistake), sessions: 1 });
    }
}
