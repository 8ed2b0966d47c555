//! The simulated wire between an edge and the core. It delays, loses and repeats requests, loses answers, and cuts the
//! edge off. When only the answer is lost, the node has still carried out the request.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skerry_api::problem::status;
use skerry_channel::envelope::AnswerEnvelope;
use skerry_channel::frame;
use skerry_channel::message::{Answer, Push, Request};
use skerry_edge::CoreError;
use skerry_edge::limits::CONNECT_TIMEOUT;
use skerry_edge::wire::{EnvelopeWire, Wire};
use skerry_model::problem::Problem;
use skerry_model::{PluginDigest, PluginName};
use tokio::sync::oneshot;

use super::super::faults::{Counts, FaultKind};

/// How much later a repeated request may arrive, in microseconds.
const REPEATED_US_MAX: u64 = 3_000_000;

/// What happens to requests and answers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Manners {
    /// The longest delay in each direction, in microseconds.
    pub(crate) delay_us_max: u64,
    /// The share of requests that are lost, from 0 to 1.
    pub(crate) requests_lost: f64,
    pub(crate) answers_lost: f64,
    /// The share of requests that arrive twice.
    pub(crate) repeated: f64,
    /// Bytes per second in each direction.
    pub(crate) rate: u32,
}

impl Manners {
    pub(crate) const GOOD: Self =
        Self { delay_us_max: 20_000, requests_lost: 0.0, answers_lost: 0.0, repeated: 0.0, rate: u32::MAX };
}

/// The wire of one edge. It outlives the edge's process. Clones share it.
#[derive(Clone)]
pub(crate) struct EdgeWire(Arc<Mutex<State>>);

struct State {
    now_us: u64,
    random: StdRng,
    manners: Manners,
    cut: bool,
    /// The whole core is lost.
    lost: bool,
    sent: u64,
    /// Requests with higher numbers are lost.
    last_delivered: u64,
    /// Requests under way, by the time of their arrival and their number.
    on_the_way: BTreeMap<(u64, u64), Letter>,
    /// Requests that nodes are working on, by their number.
    at_nodes: BTreeMap<u64, AtNode>,
    pushes: Vec<Push>,
    pushes_ahead: usize,
    counts: Counts,
    trace: blake3::Hasher,
}

type Told = oneshot::Sender<Result<Bytes, Problem>>;

/// A request that has arrived at the node with this URL.
pub(crate) struct Letter {
    pub(crate) number: u64,
    pub(crate) url: String,
    pub(crate) request: Bytes,
    /// Where the answer goes; `None` for a repeated request.
    told: Option<Told>,
}

struct AtNode {
    url: String,
    told: Option<Told>,
}

/// What will happen to one request and its answer.
struct Fate {
    there: Duration,
    back: Duration,
    request_lost: bool,
    answer_lost: bool,
    again_after_us: Option<u64>,
    rate: u32,
}

impl Fate {
    /// How long the line takes to carry a frame.
    fn carries(&self, frame: &Bytes) -> Duration {
        Duration::from_secs_f64(frame.len() as f64 / f64::from(self.rate))
    }
}

impl EdgeWire {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            now_us: 0,
            random: StdRng::seed_from_u64(seed),
            manners: Manners::GOOD,
            cut: false,
            lost: false,
            sent: 0,
            last_delivered: u64::MAX,
            on_the_way: BTreeMap::new(),
            at_nodes: BTreeMap::new(),
            pushes: Vec::new(),
            pushes_ahead: 0,
            counts: Counts::default(),
            trace: blake3::Hasher::new(),
        })))
    }

    pub(crate) fn set_manners(&self, manners: Manners) {
        self.0.lock().manners = manners;
    }

    /// Cuts the edge off from every node, or connects it again.
    pub(crate) fn set_cut(&self, cut: bool) {
        self.0.lock().cut = cut;
    }

    /// Loses all requests after the next `requests`.
    pub(crate) fn break_after(&self, requests: u64) {
        let state = &mut *self.0.lock();
        state.last_delivered = state.sent.saturating_add(requests);
    }

    /// Sets whether the whole core is lost.
    pub(crate) fn set_lost(&self, lost: bool) {
        self.0.lock().lost = lost;
    }

    pub(crate) fn counts(&self) -> Counts {
        self.0.lock().counts.clone()
    }

    /// Returns the pushes that were sent since the last call, including lost ones.
    pub(crate) fn take_pushes(&self) -> Vec<Push> {
        std::mem::take(&mut self.0.lock().pushes)
    }

    pub(crate) fn pushes_ahead(&self) -> usize {
        self.0.lock().pushes_ahead
    }

    /// A digest of all requests that arrived and all answers that nodes gave.
    pub(crate) fn trace(&self) -> blake3::Hash {
        self.0.lock().trace.finalize()
    }

    /// Moves time on to `now_us` and returns the requests that have arrived.
    pub(crate) fn advance_to(&self, now_us: u64) -> Vec<Letter> {
        let state = &mut *self.0.lock();
        state.now_us = now_us;
        let late = state.on_the_way.split_off(&(now_us + 1, 0));
        let mut arrived = std::mem::replace(&mut state.on_the_way, late);
        arrived.retain(|_, letter| letter.number <= state.last_delivered);
        if state.cut || state.lost {
            return Vec::new();
        }
        for letter in arrived.values() {
            state.trace.update(&now_us.to_le_bytes()).update(letter.url.as_bytes()).update(&letter.request);
        }
        arrived.into_values().collect()
    }

    /// Records that a node has begun to work on a request.
    pub(crate) fn taken(&self, letter: Letter) {
        let Letter { number, url, told, .. } = letter;
        self.0.lock().at_nodes.insert(number, AtNode { url, told });
    }

    /// Passes a node's answer on to the edge.
    pub(crate) fn answered(&self, number: u64, answer: Result<Bytes, Problem>) {
        let at_node = {
            let state = &mut *self.0.lock();
            let frame = answer.as_ref().map_or(&b"problem"[..], |frame| frame);
            state.trace.update(&number.to_le_bytes()).update(frame);
            state.at_nodes.remove(&number)
        };
        if let Some(told) = at_node.and_then(|at_node| at_node.told) {
            // The edge may have stopped waiting.
            drop(told.send(answer));
        }
    }

    /// Resets all connections to a node that has stopped, in the order of their requests.
    pub(crate) fn reset(&self, url: &str) {
        let gone: Vec<AtNode> = {
            let state = &mut *self.0.lock();
            state.at_nodes.extract_if(.., |_, at_node| at_node.url == url).map(|(_, at_node)| at_node).collect()
        };
        // The lock is released here, because dropping these wakes the tasks that wait for an answer.
        drop(gone);
    }

    fn fate(&self) -> Fate {
        let state = &mut *self.0.lock();
        let Manners { delay_us_max, requests_lost, answers_lost, repeated, rate } = state.manners;
        let random = &mut state.random;
        let mut delay = || Duration::from_micros(random.random_range(100..delay_us_max));
        let (there, back) = (delay(), delay());
        Fate {
            there,
            back,
            request_lost: random.random_bool(requests_lost),
            answer_lost: random.random_bool(answers_lost),
            again_after_us: random.random_bool(repeated).then(|| random.random_range(0..REPEATED_US_MAX)),
            rate,
        }
    }

    fn send(&self, url: &str, request: &Bytes, again_after_us: Option<u64>, told: Told) {
        let state = &mut *self.0.lock();
        match frame::decode(request) {
            Ok(Request::Push(push)) => {
                state.pushes_ahead += usize::from(push.is_ahead);
                state.pushes.push(push);
            }
            Ok(Request::JointPush(joint)) => state.pushes.extend(joint.parts),
            _ => {}
        }
        let now_us = state.now_us;
        let mut post = |at_us: u64, told: Option<Told>| {
            state.sent += 1;
            let (number, url, request) = (state.sent, url.to_owned(), request.clone());
            state.on_the_way.insert((at_us, number), Letter { number, url, request, told });
        };
        post(now_us, Some(told));
        if let Some(after_us) = again_after_us {
            post(now_us + after_us, None);
            state.counts.add(FaultKind::RequestRepeated);
        }
    }

    /// Whether a request or answer is lost: by the choice in `lost`, or because the edge is cut off.
    fn loses(&self, lost: bool, kind: FaultKind) -> bool {
        let state = &mut *self.0.lock();
        if lost {
            state.counts.add(kind);
        }
        lost || state.cut || state.lost
    }

    async fn travel_within(&self, url: &str, request: Bytes, most: Duration) -> Result<Bytes, CoreError> {
        let travelled = tokio::time::timeout(most, self.travel(url, request)).await;
        travelled
            .unwrap_or_else(|elapsed| Err(CoreError::Unreachable { url: url.to_owned(), source: Box::new(elapsed) }))
    }

    async fn travel(&self, url: &str, request: Bytes) -> Result<Bytes, CoreError> {
        let unreachable = |kind: std::io::ErrorKind| CoreError::Unreachable {
            url: url.to_owned(),
            source: Box::new(std::io::Error::from(kind)),
        };
        let fate = self.fate();
        tokio::time::sleep(fate.there + fate.carries(&request)).await;
        if self.loses(fate.request_lost, FaultKind::RequestLost) {
            tokio::time::sleep(CONNECT_TIMEOUT).await;
            return Err(unreachable(std::io::ErrorKind::TimedOut));
        }
        let (told, hears) = oneshot::channel();
        self.send(url, &request, fate.again_after_us, told);
        let answer = hears.await.map_err(|_| unreachable(std::io::ErrorKind::ConnectionReset))?;
        tokio::time::sleep(fate.back + answer.as_ref().map_or(Duration::ZERO, |answer| fate.carries(answer))).await;
        if self.loses(fate.answer_lost, FaultKind::AnswerLost) {
            return Err(unreachable(std::io::ErrorKind::ConnectionReset));
        }
        answer.map_err(|problem| CoreError::Status {
            url: url.to_owned(),
            status: status(problem.kind),
            detail: problem.detail,
        })
    }
}

impl fmt::Debug for EdgeWire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EdgeWire")
    }
}

impl EnvelopeWire for EdgeWire {
    fn exchange_file<'a>(&'a self, url: &'a str, request: Bytes) -> BoxFuture<'a, Result<Bytes, CoreError>> {
        Box::pin(self.travel_within(url, request, skerry_edge::limits::EXCHANGE_TIMEOUT))
    }

    fn exchange_envelope<'a>(
        &'a self,
        url: &'a str,
        request: Bytes,
        most: Duration,
    ) -> BoxFuture<'a, Result<AnswerEnvelope, CoreError>> {
        Box::pin(async move { Ok(frame::decode(&self.travel_within(url, request, most).await?)?) })
    }
}

impl Wire for EdgeWire {
    fn exchange<'a>(
        &'a self,
        url: &'a str,
        request: Bytes,
        most: Duration,
    ) -> BoxFuture<'a, Result<Answer, CoreError>> {
        Box::pin(async move { Ok(self.exchange_envelope(url, request, most).await?.message) })
    }

    fn envelopes(&self) -> Option<&dyn EnvelopeWire> {
        Some(self)
    }

    fn component<'a>(
        &'a self,
        url: &'a str,
        _: &'a PluginName,
        digest: &'a PluginDigest,
    ) -> BoxFuture<'a, Result<Bytes, CoreError>> {
        let missing = || CoreError::Status { url: url.to_owned(), status: 404, detail: String::new() };
        Box::pin(async move { super::super::stock::component(digest).ok_or_else(missing) })
    }
}
