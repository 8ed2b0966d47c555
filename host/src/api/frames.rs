//! Sync frames that need several HTTP requests, because a connection is slow or unstable, or a proxy rejects large
//! bodies. An edge sends a long frame in parts, and asks for the rest of an answer that was cut off.

use std::sync::Arc;

use axum::body::Bytes;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;

use crate::limits::{FRAME_HELD_BYTES_MIN, FRAMES_HELD_BYTES_MAX, FRAMES_HELD_ESTIMATE};

/// Unfinished frames and recent answers, by their digest. If they take too much memory, the least used ones are
/// dropped, and their edges start again.
#[derive(Clone)]
pub(super) struct Frames {
    arriving: Arc<Mutex<Cache<String, ArrivingFrame, BySize>>>,
    answers: Arc<Mutex<Cache<String, Bytes, BySize>>>,
}

/// A frame of which only the beginning has arrived.
#[derive(Clone)]
struct ArrivingFrame {
    /// Length of the complete frame.
    length: usize,
    bytes: Arc<Mutex<Vec<u8>>>,
}

#[derive(Clone)]
struct BySize;

impl Weighter<String, ArrivingFrame> for BySize {
    fn weight(&self, _digest: &String, arriving: &ArrivingFrame) -> u64 {
        arriving.length.max(FRAME_HELD_BYTES_MIN) as u64
    }
}

impl Weighter<String, Bytes> for BySize {
    fn weight(&self, _digest: &String, answer: &Bytes) -> u64 {
        answer.len() as u64
    }
}

impl Frames {
    pub(super) fn new() -> Self {
        Self {
            arriving: Arc::new(Mutex::new(Cache::with_weighter(FRAMES_HELD_ESTIMATE, FRAMES_HELD_BYTES_MAX, BySize))),
            answers: Arc::new(Mutex::new(Cache::with_weighter(FRAMES_HELD_ESTIMATE, FRAMES_HELD_BYTES_MAX, BySize))),
        }
    }

    /// The part of a frame that has arrived so far. `length` is the length of the complete frame.
    pub(super) fn arriving(&self, digest: &str, length: usize) -> FramePart {
        let mut arriving = self.arriving.lock();
        let known = arriving.get(digest).filter(|known| known.length == length).cloned();
        FramePart(known.unwrap_or_else(|| {
            let new = ArrivingFrame { length, bytes: Arc::default() };
            arriving.insert(digest.to_owned(), new.clone());
            new
        }))
    }

    /// Removes a complete frame that does not match its digest.
    pub(super) fn forget(&self, digest: &str) {
        self.arriving.lock().remove(digest);
    }

    /// Keeps an answer in case the edge does not receive all of it. Returns the digest by which the edge asks for the
    /// rest.
    pub(super) fn keep(&self, answer: Bytes) -> String {
        let digest = digest(&answer);
        self.answers.lock().insert(digest.clone(), answer);
        digest
    }

    pub(super) fn answer(&self, digest: &str) -> Option<Bytes> {
        self.answers.lock().get(digest).cloned()
    }
}

pub(super) fn digest(frame: &[u8]) -> String {
    blake3::hash(frame).to_string()
}

pub(super) struct FramePart(ArrivingFrame);

impl FramePart {
    /// Adds the new ones of `bytes`, which belong at offset `at`. Adds nothing if bytes before `at` are missing.
    pub(super) fn add(&self, at: usize, bytes: &[u8]) {
        let mut held = self.0.bytes.lock();
        let known = held.len().checked_sub(at).filter(|known| *known < bytes.len());
        if let Some(known) = known {
            let room = self.0.length - held.len();
            held.extend(bytes[known..].iter().take(room));
        }
    }

    pub(super) fn received(&self) -> usize {
        self.0.bytes.lock().len()
    }

    /// The complete frame; `None` while bytes are missing.
    pub(super) fn whole(&self) -> Option<Bytes> {
        let held = self.0.bytes.lock();
        (held.len() == self.0.length).then(|| Bytes::copy_from_slice(&held))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_may_repeat_and_overlap() {
        let frames = Frames::new();
        let part = frames.arriving("d", 6);
        part.add(0, b"abc");
        part.add(1, b"bcd");
        part.add(0, b"ab");
        part.add(5, b"f");
        assert_eq!((part.received(), part.whole()), (4, None));
        frames.arriving("d", 6).add(4, b"efgh");
        assert_eq!(part.whole().as_deref(), Some(&b"abcdef"[..]));
        assert_eq!(frames.arriving("d", 7).received(), 0);
    }

    #[test]
    fn the_largest_frame_fits() {
        let frames = Frames::new();
        let length = skerry_channel::limits::FRAME_BYTES_MAX;
        frames.arriving("d", length).add(0, b"abc");
        assert_eq!(frames.arriving("d", length).received(), 3);
        let digest = frames.keep(vec![0; length].into());
        assert_eq!(frames.answer(&digest).unwrap().len(), length);
    }
}
