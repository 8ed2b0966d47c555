//! Adapts the size of messages to the speed of a connection. After a slow message the next one is smaller, so that a broken
//! connection loses little. After a fast one it may be larger.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use crate::limits::{BACKGROUND_DELAY_MAX, PACE_BYTES_FIRST, PACE_BYTES_MIN, PACE_QUICK, PACE_SLOW};

/// The target size of a message, within bounds.
#[derive(Debug)]
pub struct Pace {
    bytes: AtomicUsize,
    max: AtomicUsize,
    /// For traffic in the background: the shortest time of a message, in microseconds.
    round_trip_us: Option<AtomicU64>,
}

impl Pace {
    #[must_use]
    pub fn new(max: usize) -> Self {
        Self { bytes: PACE_BYTES_FIRST.min(max).into(), max: max.into(), round_trip_us: None }
    }

    /// Keeps the time short that a message adds to the queues of a line, as LEDBAT does (RFC 6817).
    #[doc(hidden)]
    #[must_use]
    pub fn in_background(max: usize) -> Self {
        Self { round_trip_us: Some(u64::MAX.into()), ..Self::new(max) }
    }

    /// How many bytes to send or to ask for.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Reports that a message of `bytes` took this long. `pace` is the target size with which it was made.
    pub fn went(&self, pace: usize, bytes: usize, took: Duration) {
        let (quick, slow) = self.round_trip_us.as_ref().map_or((PACE_QUICK, PACE_SLOW), |round_trip_us| {
            let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
            // The device may be on another line by now.
            if pace == PACE_BYTES_MIN {
                round_trip_us.store(took_us, Ordering::Relaxed);
            }
            let round_trip = Duration::from_micros(round_trip_us.fetch_min(took_us, Ordering::Relaxed).min(took_us));
            (round_trip + BACKGROUND_DELAY_MAX / 2, round_trip + BACKGROUND_DELAY_MAX)
        });
        if took > slow {
            self.slow_down(pace);
        } else if took < quick && bytes >= pace / 2 {
            self.change(pace, (pace * 2).min(self.max.load(Ordering::Relaxed)));
        }
    }

    /// Reports that a message failed.
    pub fn slow_down(&self, pace: usize) {
        self.change(pace, (pace / 2).max(PACE_BYTES_MIN));
    }

    /// Reports that a message of this size was rejected as too long, for instance by a proxy. `false` when the size
    /// cannot be reduced further.
    pub fn refused(&self, pace: usize) -> bool {
        let less = (pace / 2).max(PACE_BYTES_MIN);
        self.max.fetch_min(less, Ordering::Relaxed);
        self.bytes.fetch_min(less, Ordering::Relaxed);
        less < pace
    }

    /// Changes the size at most once for all messages that were sent with the same one.
    fn change(&self, from: usize, to: usize) {
        // If another message has changed the size meanwhile, its value is kept.
        let _ = self.bytes.compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_follows_the_speed_of_the_connection() {
        let pace = Pace::new(1 << 20);
        let first = pace.bytes();
        pace.went(first, first, PACE_QUICK / 2);
        pace.went(first, first, PACE_QUICK / 2);
        assert_eq!(pace.bytes(), 2 * first);
        pace.went(2 * first, 10, PACE_QUICK / 2);
        assert_eq!(pace.bytes(), 2 * first);
        pace.went(2 * first, first, PACE_SLOW * 2);
        assert_eq!(pace.bytes(), first);
        (0..20).for_each(|_| pace.slow_down(pace.bytes()));
        assert_eq!(pace.bytes(), PACE_BYTES_MIN);
    }

    #[test]
    fn a_rejected_size_is_not_tried_again() {
        let pace = Pace::new(1 << 20);
        let first = pace.bytes();
        assert!(pace.refused(first));
        (0..20).for_each(|_| pace.went(pace.bytes(), pace.bytes(), Duration::ZERO));
        assert_eq!(pace.bytes(), first / 2);
        assert!(!pace.refused(PACE_BYTES_MIN));
    }
}
