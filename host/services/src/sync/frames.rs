//! Decodes frames, and keeps those that need several HTTP requests, because a connection is slow or unstable, or a proxy rejects large
//! bodies. An edge or a linked cluster sends a long frame in parts, and asks for the rest of an answer that was cut off.

use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use serde::de::DeserializeOwned;
use skerry_api::limits::{LARGE_REQUEST_BYTES_MIN, MEMORY_TIMEOUT};
use skerry_api::spool::Spool;
use skerry_channel::frame;
use skerry_model::memory::Share;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_pool::{Claim, Pool, PoolName, Size};
use tokio::time::{Instant, timeout};

pub use super::compat::decode;
use crate::env::executor::compute;
use crate::messages::sync::{FrameAction, FrameCall, FrameSlice};
use crate::node::Node;
use crate::sync::limits::{
    FRAME_HELD_BYTES_MIN, FRAME_SLICE_BYTES_MAX, FRAME_UNUSED_MAX, FRAMES_HELD_BYTES_MAX, LARGE_FRAMES_MAX,
    SLOWEST_LINE_BYTES_PER_SECOND,
};

/// One unit for each frame that is large after decompression. Such a frame can arrive as a few compressed bytes.
static LARGE_FRAMES: LazyLock<Pool> = LazyLock::new(|| Pool::new(PoolName::Requests, Size::of(LARGE_FRAMES_MAX)));

/// Decodes a frame of at most `bytes_max` bytes. A large one comes with a claim, which the caller keeps while it needs the
/// memory.
#[doc(hidden)]
pub async fn decode_claiming<T: DeserializeOwned + Send + 'static>(
    node: &Node,
    body: Bytes,
    bytes_max: usize,
) -> Result<(T, Option<Claim>), Problem> {
    let (request, turn) = match frame::decode_within(&body, LARGE_REQUEST_BYTES_MIN) {
        // Decodes large frames on other threads, so that heartbeats are not delayed.
        Err(frame::Error::TooLarge { .. } | frame::Error::Bomb { .. }) => {
            let busy = |_elapsed| LARGE_FRAMES.refusal("this node is processing too many large frames: try again");
            let turn = timeout(MEMORY_TIMEOUT, LARGE_FRAMES.take(1)).await.map_err(busy)?;
            let decoded = compute(node.readers(), move || frame::decode_within(&body, bytes_max)).await;
            (decoded.ok_or_else(failed)?, Some(turn))
        }
        decoded => (decoded, None),
    };
    let request = request.map_err(|error| {
        let kind = match error {
            frame::Error::TooLarge { .. } | frame::Error::Bomb { .. } | frame::Error::Values => ProblemKind::TooLarge,
            _ => ProblemKind::Malformed,
        };
        Problem::new(kind, error.to_string())
    })?;
    Ok((request, turn))
}

pub fn failed() -> Problem {
    Problem::new(ProblemKind::Internal, "this node failed to process the frame, which is a bug")
}

/// Unfinished frames and recent answers, by their digest. Abandoned frames are dropped when a new frame is added. If
/// the memory is full, the least used frames are dropped too. The sender of a dropped frame starts again.
#[derive(Clone)]
pub struct Frames {
    /// Begins each key, so that the right for one route gives no access to the frames of another.
    route: &'static str,
    arriving: Arc<Mutex<HeldFrames<ArrivingFrame>>>,
    answers: Arc<Mutex<HeldFrames<Bytes>>>,
}

/// A frame of which only the beginning has arrived.
#[derive(Clone)]
struct ArrivingFrame {
    /// Length of the complete frame.
    length: usize,
    bytes: Arc<Mutex<ArrivedBytes>>,
}

/// A long frame comes in parts because its line is slow. So it waits in the spool, where it displaces no other frame.
enum ArrivedBytes {
    InMemory(Vec<u8>),
    Spooled(Spool),
}

impl ArrivedBytes {
    fn len(&self) -> usize {
        match self {
            Self::InMemory(bytes) => bytes.len(),
            Self::Spooled(spool) => spool.length(),
        }
    }

    /// If the disk fails, the frame stays in memory from then on, and its sender begins again.
    fn extend(&mut self, more: &[u8]) {
        match self {
            Self::InMemory(bytes) => bytes.extend_from_slice(more),
            Self::Spooled(spool) => {
                if let Err(problem) = spool.append(more) {
                    self.give_up(&problem);
                }
            }
        }
    }

    /// The bytes in a range, as far as there are any. `None` if the disk fails.
    fn read(&mut self, range: Range<usize>) -> Option<Bytes> {
        match self {
            Self::InMemory(bytes) => bytes.get(range.start..range.end.min(bytes.len())).map(Bytes::copy_from_slice),
            Self::Spooled(spool) => {
                spool.read(range).inspect_err(|problem| self.give_up(problem)).ok().map(Bytes::from)
            }
        }
    }

    fn give_up(&mut self, problem: &Problem) {
        tracing::warn!(%problem, "the beginning of a long frame is lost");
        *self = Self::InMemory(Vec::new());
    }
}

struct HeldFrames<F> {
    cache: Cache<String, Held<F>, BySize>,
    /// When abandoned frames were last dropped.
    swept: Instant,
}

struct Held<F> {
    frame: F,
    length: usize,
    used: Instant,
}

impl<F> Held<F> {
    /// A client may still be receiving a long answer that it asked for long ago.
    fn is_abandoned(&self, now: Instant) -> bool {
        let transfer = Duration::from_secs(self.length as u64 / SLOWEST_LINE_BYTES_PER_SECOND);
        now >= self.used + transfer + FRAME_UNUSED_MAX
    }
}

/// No frame weighs more than half of the cache, so that the largest one fits.
struct BySize {
    weight_max: u64,
}

impl<F> Weighter<String, Held<F>> for BySize {
    fn weight(&self, _digest: &String, held: &Held<F>) -> u64 {
        self.weight_max.min(held.length.max(FRAME_HELD_BYTES_MIN) as u64)
    }
}

impl<F: Clone> HeldFrames<F> {
    fn shared() -> Arc<Mutex<Self>> {
        let bytes = FRAMES_HELD_BYTES_MAX.min(Share::Frames.bytes() as u64 / 2);
        let cache = Cache::with_weighter(bytes, BySize { weight_max: bytes / 2 });
        Arc::new(Mutex::new(Self { cache, swept: Instant::now() }))
    }

    fn get(&mut self, digest: &str) -> Option<F> {
        let mut held = self.cache.get_mut(digest)?;
        held.used = Instant::now();
        Some(held.frame.clone())
    }

    fn insert(&mut self, digest: String, frame: F, length: usize) {
        let now = Instant::now();
        if now >= self.swept + FRAME_UNUSED_MAX / 4 {
            self.cache.retain(|_, held| !held.is_abandoned(now));
            self.swept = now;
        }
        self.cache.insert(digest, Held { frame, length, used: now });
    }
}

impl Default for Frames {
    fn default() -> Self {
        Self { route: "", arriving: HeldFrames::shared(), answers: HeldFrames::shared() }
    }
}

impl Frames {
    /// The frames of one route. All routes share the memory.
    #[must_use]
    pub fn of_route(&self, route: &'static str) -> Self {
        Self { route, ..self.clone() }
    }

    fn key(&self, digest: &str) -> String {
        [self.route, digest].concat()
    }

    /// The part of a frame that has arrived so far. `length` is the length of the complete frame.
    pub fn arriving(&self, digest: &str, length: usize) -> FramePart {
        let (key, mut arriving) = (self.key(digest), self.arriving.lock());
        let known = arriving.get(&key).filter(|known| known.length == length);
        FramePart(known.unwrap_or_else(|| {
            let (bytes, weight) = match (length > LARGE_REQUEST_BYTES_MIN).then(|| Spool::new(length)).flatten() {
                Some(spool) => (ArrivedBytes::Spooled(spool), LARGE_REQUEST_BYTES_MIN),
                None => (ArrivedBytes::InMemory(Vec::new()), length),
            };
            let new = ArrivingFrame { length, bytes: Arc::new(Mutex::new(bytes)) };
            arriving.insert(key, new.clone(), weight);
            new
        }))
    }

    /// Frees the spool of a complete frame. Its sender may repeat the last part, so it stays in memory while there is room.
    #[doc(hidden)]
    pub fn keep_complete(&self, digest: &str, frame: &[u8]) {
        let length = frame.len();
        let bytes = Arc::new(Mutex::new(ArrivedBytes::InMemory(frame.to_vec())));
        self.arriving.lock().insert(self.key(digest), ArrivingFrame { length, bytes }, length);
    }

    /// Removes a complete frame that does not match its digest.
    pub fn forget(&self, digest: &str) {
        self.arriving.lock().cache.remove(&self.key(digest));
    }

    /// Keeps an answer in case the client does not receive all of it. Returns the digest by which it asks for the
    /// rest.
    pub fn keep(&self, answer: &[u8]) -> String {
        let digest = frame::digest(answer);
        self.keep_encoded(&digest, &Bytes::copy_from_slice(answer));
        digest
    }

    #[doc(hidden)]
    pub fn keep_encoded(&self, digest: &str, frame: &Bytes) {
        self.answers.lock().insert(self.key(digest), frame.clone(), frame.len());
    }

    pub fn answer(&self, digest: &str) -> Option<Bytes> {
        self.answers.lock().get(&self.key(digest))
    }

    /// Answers another node, for any route that shares this memory.
    pub(super) fn answer_call(&self, FrameCall { route, digest, action }: &FrameCall) -> Option<FrameSlice> {
        let key = [route.as_str(), digest].concat();
        let slice = |bytes: Bytes, length| (!bytes.is_empty()).then_some(FrameSlice { length, bytes });
        let end = |from: usize| from.saturating_add(FRAME_SLICE_BYTES_MAX);
        match *action {
            FrameAction::ReadRequest { length, from } => {
                let known = self.arriving.lock().get(&key).filter(|known| known.length == length)?;
                slice(known.bytes.lock().read(from..end(from))?, length)
            }
            FrameAction::ReadAnswer { from } => {
                let answer = self.answers.lock().get(&key)?;
                slice(answer.slice_ref(answer.get(from..end(from).min(answer.len()))?), answer.len())
            }
            FrameAction::ForgetRequest => {
                self.arriving.lock().cache.remove(&key);
                None
            }
        }
    }
}

pub struct FramePart(ArrivingFrame);

impl FramePart {
    /// Adds the new ones of `bytes`, which belong at offset `at`. Adds nothing if bytes before `at` are missing.
    pub fn add(&self, at: usize, bytes: &[u8]) {
        let mut held = self.0.bytes.lock();
        let known = held.len().checked_sub(at).filter(|known| *known < bytes.len());
        if let Some(known) = known {
            let room = self.0.length - held.len();
            held.extend(&bytes[known..bytes.len().min(known + room)]);
        }
    }

    pub fn received(&self) -> usize {
        self.0.bytes.lock().len()
    }

    /// The complete frame; `None` while bytes are missing.
    pub fn whole(&self) -> Option<Bytes> {
        let mut held = self.0.bytes.lock();
        if held.len() == self.0.length { held.read(0..self.0.length) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_may_repeat_and_overlap() {
        let frames = Frames::default();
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

    #[tokio::test(start_paused = true)]
    async fn a_frame_stays_only_while_it_is_used() {
        let frames = Frames::default();
        let (used, unused) = (frames.keep(b"used"), frames.keep(b"unused"));
        frames.arriving("unused", 6).add(0, b"abc");
        tokio::time::advance(FRAME_UNUSED_MAX / 2).await;
        assert!(frames.answer(&used).is_some());
        tokio::time::advance(FRAME_UNUSED_MAX / 2).await;
        frames.keep(b"new");
        frames.arriving("new", 6);
        assert!(frames.answer(&used).is_some());
        assert_eq!((frames.answer(&unused), frames.arriving("unused", 6).received()), (None, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_answer_stays_while_a_slow_line_carries_it() {
        let frames = Frames::default();
        let long = frames.keep(&vec![0; 1 << 20]);
        tokio::time::advance(2 * FRAME_UNUSED_MAX).await;
        frames.keep(b"new");
        assert!(frames.answer(&long).is_some());
    }

    #[test]
    fn a_route_sees_only_its_own_frames() {
        let frames = Frames::default();
        let routes = ["/v1/link", "/v1/sync"].map(|route| frames.of_route(route));
        let digest = routes[0].keep(b"reply");
        routes[0].arriving("d", 6).add(0, b"abc");
        let seen = routes.map(|route| (route.answer(&digest).is_some(), route.arriving("d", 6).received()));
        assert_eq!(seen, [(true, 3), (false, 0)]);
    }

    #[test]
    fn the_largest_frame_fits() {
        let frames = Frames::default();
        let length = skerry_channel::limits::FRAME_BYTES_MAX;
        frames.arriving("d", length).add(0, b"abc");
        assert_eq!(frames.arriving("d", length).received(), 3);
        let digest = frames.keep(&vec![0; length]);
        assert_eq!(frames.answer(&digest).unwrap().len(), length);
    }
}
