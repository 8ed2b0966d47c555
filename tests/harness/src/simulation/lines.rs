//! The simulated lines between linked clusters. They replace HTTP, and pass each request to the code that answers
//! `POST /v1/link` on a node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skerry_api::access::Principal;
use skerry_channel::frame;
use skerry_host::api::Services;
use skerry_host::limits::{LINK_FRAME_BYTES_MAX, LINK_SILENCE_MAX};
use skerry_host::links::wire::{Dialer, Target, Wire};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::faults::{Counts, FaultKind};
use crate::cities::CITIES;

/// The average time between two faults, in microseconds.
const EVERY_US: u64 = 1_500_000;

/// The lines of one world. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct Lines(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    random: StdRng,
    cities: usize,
    /// When the next fault begins. `None` while the weather is fair.
    next_us: Option<u64>,
    /// The fault of the line between two clusters, the lower number first, and when it ends.
    faults: BTreeMap<(usize, usize), (FaultKind, u64)>,
    /// Lines that are cut whatever the weather is, and until when.
    cuts: BTreeMap<(usize, usize), u64>,
    /// The requests that have arrived at each cluster.
    arrived: BTreeMap<usize, Vec<Letter>>,
    /// A second sender for each [`Letter`], which keeps the connection open until the next tick. A killed node drops its letters
    /// in an order that the seed does not decide. The tick then resets their connections in the order of the requests.
    open: Vec<Told>,
    counts: Counts,
}

/// Sends the reply to a request back to the caller.
type Told = mpsc::Sender<Result<Bytes, Problem>>;

/// A request for the node with this URL. Dropping it resets the connection at the next tick.
#[derive(Debug)]
pub(super) struct Letter {
    pub(super) url: String,
    request: Bytes,
    told: Told,
}

impl Letter {
    pub(super) async fn answer(self, services: Services) {
        let malformed = |error: frame::Error| Problem::new(ProblemKind::Malformed, error.to_string());
        let reply = async {
            if let Some(reply) = super::edges::answer_transfer(&services, &self.request).await {
                return Ok(reply);
            }
            let request = frame::decode_within(&self.request, LINK_FRAME_BYTES_MAX).map_err(malformed)?;
            frame::encode(&services.links.serve(request, &Principal::local_operator()).await?).map_err(malformed)
        };
        // The sender may have stopped waiting.
        drop(self.told.try_send(reply.await));
    }
}

impl Lines {
    pub(super) fn new(seed: u64, cities: usize) -> Self {
        let (random, counts) = (StdRng::seed_from_u64(seed), Counts::default());
        let state = State {
            random,
            cities,
            next_us: None,
            faults: BTreeMap::new(),
            cuts: BTreeMap::new(),
            arrived: BTreeMap::new(),
            open: Vec::new(),
            counts,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// The end of the lines at one cluster.
    pub(super) fn end_at(&self, city: usize) -> Arc<dyn Dialer> {
        Arc::new(LineEnd { lines: self.clone(), city })
    }

    /// Begins the faults, or ends them all.
    pub(super) fn set_stormy(&self, is_stormy: bool) {
        let state = &mut *self.0.lock();
        state.next_us = is_stormy.then_some(0);
        state.faults.clear();
    }

    /// Ends all faults except cuts, and begins no new one before a moment.
    pub(super) fn pause(&self, until_us: u64) {
        let state = &mut *self.0.lock();
        state.next_us = state.next_us.map(|next_us| next_us.max(until_us));
        state.faults.clear();
    }

    /// Cuts the line between two clusters until a moment.
    pub(super) fn cut(&self, one: usize, other: usize, until_us: u64) {
        self.0.lock().cuts.insert((one.min(other), one.max(other)), until_us);
    }

    /// Cuts all lines of a cluster until a moment.
    pub(super) fn cut_off(&self, city: usize, until_us: u64) {
        let cities = self.0.lock().cities;
        (0..cities).for_each(|other| self.cut(city, other, until_us));
    }

    /// Ends all cuts.
    pub(super) fn mend(&self) {
        self.0.lock().cuts.clear();
    }

    /// Resets the connections of dropped letters, ends the faults whose time is over, and perhaps begins a new one.
    pub(super) fn blow(&self, now_us: u64) {
        let State { random, cities, next_us, faults, cuts, open, counts, .. } = &mut *self.0.lock();
        open.retain(|told| told.strong_count() > 1);
        cuts.retain(|_, until_us| *until_us > now_us);
        faults.retain(|_, (_, until_us)| *until_us > now_us);
        let Some(next_us) = next_us.as_mut().filter(|next_us| **next_us <= now_us) else { return };
        *next_us = now_us + random.random_range(0..2 * EVERY_US);
        let later = random.random_range(1..*cities);
        let kind = [FaultKind::LinkCut, FaultKind::LinkLossy, FaultKind::LinkOneWay][random.random_range(0..3)];
        faults.insert((random.random_range(0..later), later), (kind, now_us + random.random_range(100_000..5_000_000)));
        counts.add(kind);
    }

    pub(super) fn take_arrived(&self, city: usize) -> Vec<Letter> {
        self.0.lock().arrived.remove(&city).unwrap_or_default()
    }

    pub(super) fn counts(&self) -> Counts {
        self.0.lock().counts.clone()
    }

    /// How long a frame between two clusters takes, and whether it arrives then.
    fn fate(&self, one: usize, other: usize, is_reply: bool) -> (Duration, bool) {
        let State { random, faults, cuts, .. } = &mut *self.0.lock();
        let line = (one.min(other), one.max(other));
        let (delay_ms_max, arrives) = match faults.get(&line) {
            _ if cuts.contains_key(&line) => (40, false),
            Some((FaultKind::LinkLossy, _)) => (500, random.random_bool(0.7)),
            Some((FaultKind::LinkOneWay, _)) => (40, !is_reply),
            Some(_) => (40, false),
            None => (40, true),
        };
        (Duration::from_millis(random.random_range(0..delay_ms_max)), arrives)
    }
}

#[derive(Clone)]
struct LineEnd {
    lines: Lines,
    city: usize,
}

impl LineEnd {
    /// `None` if the connection breaks.
    async fn travel(&self, url: &str, request: Bytes) -> Option<Result<Bytes, Problem>> {
        let to = CITIES.iter().position(|name| url.ends_with(name))?;
        let cross = async |is_reply| {
            let (delay, arrives) = self.lines.fate(self.city, to, is_reply);
            sleep(delay).await;
            arrives.then_some(())
        };
        cross(false).await?;
        let (told, mut hears) = mpsc::channel(1);
        {
            let State { open, arrived, .. } = &mut *self.lines.0.lock();
            open.push(told.clone());
            arrived.entry(to).or_default().push(Letter { url: url.to_owned(), request, told });
        }
        let reply = hears.recv().await?;
        cross(true).await.map(|()| reply)
    }
}

impl Dialer for LineEnd {
    fn dial(&self, _: &Target) -> Result<Box<dyn Wire>, Problem> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl Wire for LineEnd {
    async fn post(&self, url: &str, frame: Bytes) -> Result<Bytes, Problem> {
        let reply = timeout(LINK_SILENCE_MAX, self.travel(url, frame)).await.ok().flatten();
        reply.unwrap_or_else(|| Err(Problem::unavailable(Outcome::NotProposed, format!("no answer from {url}"))))
    }
}
