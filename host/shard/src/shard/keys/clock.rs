//! The retention clock: the time by which data is deleted. Shard 0 has its row.
//!
//! A cluster cannot tell a long outage from a wrong clock. So the time that passes without it is a *gap*, and the retention clock
//! stays behind by that gap until it is confirmed:
//!
//! | gap | it counts |
//! |---|---|
//! | up to three days, except for the age of a restored backup | at once |
//! | up to 60 days | after 24 running hours |
//! | longer | when an operator confirms it |
//!
//! Invariant: the trusted time never moves back, except to the moment of a restore. So a clock that was behind opens no gap when it
//! is corrected, and a clock that was ahead closes its gap.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::Scn;
use skerry_store::{Batch, OrderedStore};

use super::RowKind;
use crate::shard::limits::{CLOCK_GAP_PROBATION, CLOCK_GAP_TRUSTED, CLOCK_GAP_UNATTENDED_MAX, SCN_AHEAD_TOLERATED};
use crate::shard::read::Error;

/// All values are in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionClock {
    /// Its reading at the last event, since 1970.
    trusted_ms: u64,
    /// How far the wall clock was ahead of it.
    gap_ms: u64,
    /// How long the cluster has run with this gap.
    probation_ms: u64,
}

/// `now_ms` is the wall clock, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClockEvent {
    /// The cluster has run for at least `ran_ms` since the last event.
    Tick { now_ms: u64, ran_ms: u64 },
    /// An operator says that the wall clock is right.
    Confirmed { now_ms: u64 },
    /// The cluster continues from data whose last record has the time `last_ms`.
    Restored { now_ms: u64, last_ms: u64 },
}

/// What ends a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GapEnd {
    /// The cluster runs for this much longer.
    After(Duration),
    Confirmation,
}

impl RetentionClock {
    #[must_use]
    pub const fn at(now_ms: u64) -> Self {
        Self { trusted_ms: now_ms, gap_ms: 0, probation_ms: 0 }
    }

    /// The wall clock at the last event, unless that was behind the trusted time.
    #[must_use]
    pub const fn seen_ms(&self) -> u64 {
        self.trusted_ms.saturating_add(self.gap_ms)
    }

    /// The reading while the wall clock shows `now_ms`. After a jump, it stands still until the next event.
    #[must_use]
    pub fn reading_ms(&self, now_ms: u64) -> u64 {
        let advance_ms = now_ms.saturating_sub(self.seen_ms());
        let counted_ms = if is_short(advance_ms) { advance_ms } else { 0 };
        now_ms.min(self.trusted_ms.saturating_add(counted_ms))
    }

    /// `None` without a gap.
    #[must_use]
    pub fn gap(&self) -> Option<(Duration, GapEnd)> {
        let gap = Duration::from_millis(self.gap_ms);
        let rest = CLOCK_GAP_PROBATION.saturating_sub(Duration::from_millis(self.probation_ms));
        let end = if gap <= CLOCK_GAP_UNATTENDED_MAX { GapEnd::After(rest) } else { GapEnd::Confirmation };
        (!gap.is_zero()).then_some((gap, end))
    }

    #[must_use]
    pub fn after(self, event: ClockEvent) -> Self {
        match event {
            ClockEvent::Tick { now_ms, ran_ms } if now_ms >= self.seen_ms() => self.advanced(now_ms, ran_ms),
            ClockEvent::Tick { now_ms, .. } => self.set_back(now_ms),
            ClockEvent::Confirmed { now_ms } => Self::at(now_ms.max(self.trusted_ms)),
            ClockEvent::Restored { now_ms, last_ms } => {
                let trusted_ms = if self.gap_ms == 0 { last_ms.min(now_ms) } else { self.trusted_ms };
                Self { trusted_ms, gap_ms: now_ms.saturating_sub(trusted_ms), probation_ms: 0 }
            }
        }
    }

    fn advanced(self, now_ms: u64, ran_ms: u64) -> Self {
        let advance_ms = now_ms - self.seen_ms();
        // So an event that is logged twice counts once.
        let ran_ms = ran_ms.min(advance_ms);
        let jump_ms = advance_ms - ran_ms;
        let next = match is_short(jump_ms) {
            true => Self { trusted_ms: now_ms - self.gap_ms, probation_ms: self.probation_ms + ran_ms, ..self },
            false => Self { trusted_ms: self.trusted_ms + ran_ms, gap_ms: self.gap_ms + jump_ms, probation_ms: 0 },
        };
        match next.gap() {
            None | Some((_, GapEnd::After(Duration::ZERO))) => Self::at(now_ms),
            Some(_) => next,
        }
    }

    fn set_back(self, now_ms: u64) -> Self {
        let gap_ms = now_ms.saturating_sub(self.trusted_ms);
        if is_short(self.seen_ms() - now_ms) && gap_ms > 0 {
            Self { gap_ms, ..self }
        } else if is_short(gap_ms) {
            Self::at(now_ms.max(self.trusted_ms))
        } else {
            Self { gap_ms, probation_ms: 0, ..self }
        }
    }
}

/// Whether a wrong clock has given out this SCN. SCNs never go back, so all later ones are ahead too, until the time catches up.
#[must_use]
pub fn is_ahead(scn: Scn, now_ms: u64) -> bool {
    Duration::from_millis(scn.millis().saturating_sub(now_ms)) > SCN_AHEAD_TOLERATED
}

/// Says why a time does not name a moment. `asked` is the SCN of that time, and `last` the newest one.
#[must_use]
pub fn misdated(asked: Scn, last: Scn) -> String {
    let days = (last.millis() - asked.millis()).div_ceil(24 * 60 * 60 * 1_000);
    format!(
        "a clock was ahead by up to {days} days, and the writes since then are not ordered by their time: name a restore point, or an SCN \
         or an ETag from `skerry history`. If the time is earlier than that wrong clock, name its SCN {asked}"
    )
}

fn is_short(ms: u64) -> bool {
    Duration::from_millis(ms) <= CLOCK_GAP_TRUSTED
}

const fn key() -> Bytes {
    Bytes::from_static(&[RowKind::RetentionClock as u8])
}

/// `None` before format 17.
pub fn read(rows: &dyn OrderedStore) -> Result<Option<RetentionClock>, Error> {
    Ok(rows.get(&key())?.map(|row| super::decode("retention clock", &row)).transpose()?)
}

pub(crate) fn write(batch: &mut Batch, clock: RetentionClock) {
    batch.put(key(), super::encode(&clock));
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 60 * 60 * 1_000;
    const DAY: u64 = 24 * HOUR;
    const START: u64 = 20_000 * DAY;

    fn boot(clock: RetentionClock, now_ms: u64) -> RetentionClock {
        clock.after(ClockEvent::Tick { now_ms, ran_ms: 0 })
    }

    /// Runs from the last event on.
    fn run(clock: RetentionClock, hours: u64) -> RetentionClock {
        (0..hours)
            .fold(clock, |clock, _| clock.after(ClockEvent::Tick { now_ms: clock.seen_ms() + HOUR, ran_ms: HOUR }))
    }

    fn delay(clock: RetentionClock) -> u64 {
        clock.seen_ms() - clock.reading_ms(clock.seen_ms())
    }

    #[test]
    fn a_weekend_counts_at_once() {
        let clock = RetentionClock::at(START);
        assert_eq!(clock.reading_ms(START + 3 * DAY), START + 3 * DAY);
        assert_eq!(boot(clock, START + 3 * DAY), RetentionClock::at(START + 3 * DAY));
    }

    #[test]
    fn a_jump_does_not_count_before_it_is_logged() {
        assert_eq!(RetentionClock::at(START).reading_ms(START + 365 * DAY), START);
    }

    #[test]
    fn a_holiday_counts_after_three_working_days() {
        let mut clock = boot(RetentionClock::at(START), START + 21 * DAY);
        for _ in 0..2 {
            clock = run(clock, 8);
            clock = boot(clock, clock.seen_ms() + 16 * HOUR);
        }
        assert_eq!(delay(run(clock, 7)), 21 * DAY);
        assert_eq!(run(clock, 8), RetentionClock::at(START + 23 * DAY + 8 * HOUR));
    }

    #[test]
    fn a_year_counts_only_when_it_is_confirmed() {
        let clock = run(boot(RetentionClock::at(START), START + 365 * DAY), 100);
        assert_eq!(clock.reading_ms(clock.seen_ms()), START + 100 * HOUR);
        assert_eq!(clock.gap().unwrap().1, GapEnd::Confirmation);
        assert_eq!(delay(clock.after(ClockEvent::Confirmed { now_ms: clock.seen_ms() })), 0);
    }

    #[test]
    fn a_correction_leaves_only_the_real_outage() {
        let wrong = boot(RetentionClock::at(START), START + 365 * DAY);
        assert_eq!(boot(wrong, START + HOUR), RetentionClock::at(START + HOUR));
        assert_eq!(delay(boot(run(wrong, 30), START + 10 * DAY + 30 * HOUR)), 10 * DAY);
    }

    #[test]
    fn a_clock_that_was_behind_opens_no_gap() {
        let reset = boot(RetentionClock::at(START), 0);
        assert_eq!(reset.reading_ms(0), 0);
        assert_eq!(boot(reset, START + HOUR), RetentionClock::at(START + HOUR));
    }

    #[test]
    fn the_age_of_a_backup_never_counts_at_once() {
        let restored = RetentionClock::at(START).after(ClockEvent::Restored { now_ms: START + DAY, last_ms: START });
        assert_eq!(delay(run(restored, 23)), DAY);
        assert_eq!(delay(boot(restored, START + DAY - 1)), DAY - 1);
        assert_eq!(delay(run(restored, 24)), 0);
    }

    #[test]
    fn a_repeated_tick_counts_once() {
        let tick = ClockEvent::Tick { now_ms: START + 10 * DAY + HOUR, ran_ms: HOUR };
        let once = boot(RetentionClock::at(START), START + 10 * DAY).after(tick);
        assert_eq!(once.after(tick), once);
    }
}
