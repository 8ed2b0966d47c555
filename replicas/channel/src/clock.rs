//! Estimates the offset of a remote clock from one round trip, for edges and for linked clusters. After: RFC 5905, section 8.

/// Bounds for how far a remote clock is ahead of the local one, in milliseconds. Negative values mean that it is behind.
/// A slow connection only widens the bounds, so it never looks like a wrong clock.
#[derive(Debug, Clone, Copy)]
pub struct ClockOffset {
    min_ms: i64,
    max_ms: i64,
}

impl ClockOffset {
    /// By the remote clock, a request arrived at `received_ms` and its response left at `sent_ms`. By the local clock, the
    /// response arrived at `answered_ms`. All three count from 1970.
    #[must_use]
    pub fn estimate(received_ms: u64, sent_ms: u64, answered_ms: u64, round_trip_ms: u64) -> Self {
        let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        Self {
            min_ms: signed(sent_ms) - signed(answered_ms),
            max_ms: (signed(received_ms) - signed(answered_ms)).saturating_add_unsigned(round_trip_ms),
        }
    }

    /// The offset if both directions took equally long.
    #[must_use]
    pub const fn likely_ms(self) -> i64 {
        self.min_ms.midpoint(self.max_ms)
    }

    /// The smallest correction that an assumed offset needs. It is 0 if that offset may be right.
    #[must_use]
    pub fn correction_ms(self, assumed_ms: i64) -> i64 {
        // `clamp` would panic if a clock has jumped, because the bounds can then cross.
        let nearest_ms = if assumed_ms < self.min_ms { self.min_ms } else { assumed_ms.min(self.max_ms) };
        nearest_ms.saturating_sub(assumed_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The request leaves at 10,000, and the remote side works for 500 ms.
    fn measured(ahead_ms: i64, out_ms: u64, back_ms: u64) -> (i64, i64) {
        let (received_ms, round_trip_ms) = ((10_000 + out_ms).saturating_add_signed(ahead_ms), out_ms + 500 + back_ms);
        let offset = ClockOffset::estimate(received_ms, received_ms + 500, 10_000 + round_trip_ms, round_trip_ms);
        (offset.likely_ms(), offset.correction_ms(0))
    }

    #[test]
    fn only_a_wrong_clock_needs_a_correction() {
        assert_eq!(measured(0, 4_000, 0), (2_000, 0));
        assert_eq!(measured(0, 0, 4_000), (-2_000, 0));
        assert_eq!(measured(3_000, 100, 100), (3_000, 2_900));
        assert_eq!(measured(-3_000, 100, 100), (-3_000, -2_900));
    }

    #[test]
    fn impossible_times_do_not_overflow() {
        assert_eq!(ClockOffset::estimate(0, u64::MAX, 0, 0).correction_ms(-1), i64::MAX);
        assert_eq!(ClockOffset::estimate(u64::MAX, u64::MAX, 0, u64::MAX).likely_ms(), i64::MAX);
    }
}
