//! A commit notice is an append without entries: it only tells a follower how far the log is committed. A client that sends
//! one write after the other causes a notice after each write, just before the entries of the next write. An append with
//! entries carries the commit index too. So a busy leader holds a notice back, and drops it when entries arrive.
//!
//! Invariant: a held notice is due after at most [`COMMIT_NOTICE_DELAY_MAX`].

use tokio::time::Instant;

use crate::consensus::limits::{COMMIT_NOTICE_DELAY_MAX, COMMIT_NOTICES_BEFORE_DELAY};

/// The commit notices for one follower.
pub(super) struct Notices<T> {
    /// When the first notice since the last entries was made.
    since: Option<Instant>,
    held: Option<T>,
    /// How many notices in a row were followed by entries in time.
    followed: u32,
}

impl<T> Notices<T> {
    pub(super) fn new() -> Self {
        Self { since: None, held: None, followed: 0 }
    }

    /// Returns the notice if it must be sent now.
    pub(super) fn notice(&mut self, notice: T, now: Instant) -> Option<T> {
        self.since.get_or_insert(now);
        if self.followed < COMMIT_NOTICES_BEFORE_DELAY {
            return Some(notice);
        }
        self.held = Some(notice);
        None
    }

    /// Notes that an append with entries is sent. It replaces the held notice.
    pub(super) fn entries(&mut self, now: Instant) {
        self.held = None;
        if let Some(since) = self.since.take() {
            self.followed = if now <= since + COMMIT_NOTICE_DELAY_MAX { self.followed.saturating_add(1) } else { 0 };
        }
    }

    /// When the held notice must be released. `None` if none is held.
    pub(super) fn due(&self) -> Option<Instant> {
        self.held.as_ref().and(self.since).map(|since| since + COMMIT_NOTICE_DELAY_MAX)
    }

    /// Returns the held notice. The next ones are not held, because a client may have waited for this one.
    pub(super) fn release(&mut self) -> Option<T> {
        std::mem::replace(self, Self::new()).held
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Notices after this many writes, each of which was followed by the next one at once.
    fn after(writes: u32, now: Instant) -> Notices<&'static str> {
        let mut notices = Notices::new();
        for _ in 0..writes {
            assert_eq!(notices.notice("early", now), Some("early"));
            assert_eq!(notices.due(), None);
            notices.entries(now);
        }
        notices
    }

    #[test]
    fn entries_replace_a_held_notice() {
        let now = Instant::now();
        let mut notices = after(COMMIT_NOTICES_BEFORE_DELAY, now);
        assert_eq!(notices.notice("held", now), None);
        notices.entries(now + COMMIT_NOTICE_DELAY_MAX);
        assert_eq!((notices.due(), notices.release()), (None, None));
    }

    #[test]
    fn the_newest_notice_is_due_when_the_first_one_was() {
        let now = Instant::now();
        let mut notices = after(COMMIT_NOTICES_BEFORE_DELAY, now);
        assert_eq!(notices.notice("first", now), None);
        assert_eq!(notices.notice("newest", now + COMMIT_NOTICE_DELAY_MAX / 2), None);
        assert_eq!((notices.due(), notices.release()), (Some(now + COMMIT_NOTICE_DELAY_MAX), Some("newest")));
        assert_eq!(notices.notice("next", now + COMMIT_NOTICE_DELAY_MAX), Some("next"));
    }

    #[test]
    fn after_a_pause_between_writes_notices_are_not_held() {
        let now = Instant::now();
        let mut notices = after(COMMIT_NOTICES_BEFORE_DELAY - 1, now);
        assert_eq!(notices.notice("before", now), Some("before"));
        let later = now + COMMIT_NOTICE_DELAY_MAX * 2;
        notices.entries(later);
        assert_eq!(notices.notice("after", later), Some("after"));
    }
}
