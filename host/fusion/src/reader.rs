//! The grant of a node that reads documents of a shard which another node leads.

use std::time::Duration;

use super::slots::{ClosedSlots, Touched};
use super::{Asked, Grantee, Session, Timing, Update};

/// The grant of this node, if it has one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Reader {
    timing: Timing,
    grant: Option<Grant>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Grant {
    session: Session,
    /// The number of the last update.
    number: u64,
    /// When the reader sent the request that the next update answers. `None` once the update is there.
    asked: Option<Duration>,
    /// The grant is valid before this time.
    until: Duration,
    floor: u64,
    closed: ClosedSlots,
}

impl Reader {
    pub const fn new(timing: Timing) -> Self {
        Self { timing, grant: None }
    }

    /// The session, while its grant is valid.
    pub(super) fn session(&self, now: Duration) -> Option<Session> {
        self.grant.as_ref().filter(|grant| now < grant.until).map(|grant| grant.session)
    }

    /// The log index that this node must have applied before it reads these documents from its own rows. `None` if it
    /// must ask the leader.
    pub fn may_read(&self, touched: &Touched, now: Duration) -> Option<u64> {
        let grant = self.grant.as_ref()?;
        (now < grant.until && !grant.closed.meets(touched)).then_some(grant.floor)
    }
}

impl Grantee for Reader {
    fn begin(&mut self, session: Session, now: Duration) -> Asked {
        let closed = ClosedSlots::all();
        self.grant = Some(Grant { session, number: 0, asked: Some(now), until: Duration::ZERO, floor: 0, closed });
        Asked { session, number: 0 }
    }

    fn update(&mut self, update: &Update, now: Duration) -> Option<Asked> {
        let grant = self.grant.as_mut().filter(|grant| grant.session == update.session)?;
        if update.number != grant.number + 1 {
            return None;
        }
        let asked = grant.asked.replace(now)?;
        grant.number = update.number;
        grant.until = grant.until.max(asked + self.timing.usable(update.left));
        grant.floor = grant.floor.max(update.floor);
        grant.closed.apply(&update.slots);
        Some(Asked { session: grant.session, number: grant.number })
    }

    fn release(&mut self) -> Option<Session> {
        self.grant.take().map(|grant| grant.session)
    }
}

#[cfg(test)]
impl Reader {
    /// For an exploration, in which the present is always the same moment and the past moves away.
    pub(super) fn age(&mut self, by: Duration, now: Duration) {
        let Some(grant) = &mut self.grant else { return };
        grant.until = grant.until.saturating_sub(by).max(now);
        grant.asked = grant.asked.map(|asked| asked.saturating_sub(by));
    }

    /// Also for an exploration: counts the updates of the session from the last one on. Returns how many are left out.
    pub(super) fn renumber(&mut self) -> u64 {
        let Some(grant) = &mut self.grant else { return 0 };
        let less = grant.number.saturating_sub(1);
        grant.number -= less;
        less
    }
}
