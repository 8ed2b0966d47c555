//! Adapts the size of messages to the speed of a connection. After a slow message the next one is smaller, so that a broken
//! connection loses little. After a fast one it may be larger.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::limits::{PACE_BYTES_FIRST, PACE_BYTES_MIN, PACE_QUICK, PACE_SLOW};

/// The target size of a message, within bounds.
#[derive(Debug)]
pub struct Pace {
    bytes: AtomicUsize,
    max: AtomicUsize,
}

impl Pace {
    #[must_use]
    pub fn new(max: usize) -> Self {
        Self { bytes: PACE_BYTES_FIRST.min(max).into(), max: max.into() }
    }

    /// How many bytes to send or to ask for.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Reports that a message of `bytes` took this long. `pace` is the target size with which it was made.
    pub fn went(&self, pace: usize, bytes: usize, took: Duration) {
        if took > PACE_SLOW {
            self.slow_down(pace);
        } else if took < PACE_QUICK && bytes >= pace / 2 {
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
