//! The writes to collections that merge: edges write locally, and clients of the core write too. Most of these writes
//! can be found again, because no other write undoes them: growing documents get fields and letters that nobody else
//! writes, sets get items that nobody else adds, and counters only rise. In the changing collection, writes overwrite
//! and delete each other. Sales lower the stock of an article, each by an amount of its own.
//!
//! The clients of linked clusters also write to a shared strict collection, and some of them wait for a majority of the
//! clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use skerry_api::bodies::Settle;
use skerry_api::documents::Documents;
use skerry_api::wait::LinkedClusters;
use skerry_edge::Operation;
use skerry_edge::replica::StrandedChange;
use skerry_model::document::View;
use skerry_model::engine::Write;
use skerry_model::policy::Choice;
use skerry_model::request::{Address, Conditions, Consistency, Match, VersionState, WriteRequest};
use skerry_model::{DocumentKey, Origin};

use super::super::machine::Machine;
use super::super::stock::{SHELVES, change_of_version};
use super::machine::EdgeMachine;
use crate::checkers::edge_writes_kept::{remaining, shows};
use crate::checkers::ledger::Listing;
use crate::checkers::{Added, COUNTER_BASE, Shown, StoredWrite};

/// Json documents that only grow: nobody removes a field or a letter.
pub(crate) const GROWING: &str = "tides";
/// Documents that everybody overwrites and deletes.
pub(crate) const CHANGING: &str = "marks";
pub(crate) const COUNTING: &str = "sums";
pub(crate) const COLLECTING: &str = "nets";
/// Json documents that are too small for everything that is written to them.
pub(crate) const LOADING: &str = "holds";
/// Strict documents that only grow. Only linked clusters have them.
pub(crate) const STRICT: &str = "berths";
/// The text field of the documents in [`GROWING`].
pub(crate) const TEXT: &str = "log";
/// The field that the resolver of `tests/resolver` asks about.
const UNSURE: &str = "unsure";
const KEYS: usize = 3;
const COUNTERS: usize = 6;
/// How many increments a counter takes from each linked cluster. Three times as many digits fit into a JSON number.
const DIGITS_OF_A_CITY: u32 = 11;
/// The size of one write to [`LOADING`], in bytes. Two of them exceed the limit of a document.
pub(crate) const LOAD_BYTES: usize = 600_000;
/// The share of writes that are based on an older version of the document.
const BASED: f64 = 0.4;
/// The chance that a write which may be a heavy one is one.
const LOADED: f64 = 0.3;
/// The share of the writes at a linked cluster that wait for a majority.
const WAITING: f64 = 0.3;
/// The chance that a writer begins a write in a tick.
const CHANCE: f64 = 0.009;
/// The chance that a resolver which asks gets another version in a tick.
const VERSION_CHANCE: f64 = 0.001;
/// Each linked cluster has this many numbers for its writes.
const WRITES_OF_A_CITY_MAX: u64 = 5_000;

/// All documents that edges write to.
pub(crate) fn documents() -> impl Iterator<Item = Address> {
    let keys = |collection| if collection == COUNTING { COUNTERS } else { KEYS };
    let collections = [GROWING, LOADING, CHANGING, COUNTING, COLLECTING, STRICT];
    collections
        .into_iter()
        .flat_map(move |collection| (0..keys(collection)).map(move |key| address(collection, key)))
        .chain(SHELVES.map(|(shelf, ..)| address(shelf, 0)))
}

/// Whether a name is that of an article, or of its collection.
pub(crate) fn is_shelf(name: &str) -> bool {
    SHELVES.iter().any(|(shelf, ..)| name.starts_with(shelf))
}

pub(crate) fn address(collection: &str, key: usize) -> Address {
    Address {
        collection: collection.parse().expect("it is a valid name"),
        key: format!("key-{key}").parse().expect("it is a valid key"),
    }
}

pub(crate) struct Writers {
    random: StdRng,
    /// The number of the last write. It makes each written field unique.
    number: u64,
    stored: Arc<Mutex<Vec<StoredWrite>>>,
    /// The writes that a majority of the linked clusters has confirmed since the last loss of a cluster.
    confirmed: Arc<Mutex<BTreeSet<StoredWrite>>>,
    /// The digits of each counter and each article that no write has used yet.
    digits: [Range<u32>; COUNTERS + SHELVES.len()],
    first_shelf: usize,
    is_linked: bool,
    pub(super) has_questions: bool,
    /// Edges that were restarted on another folder. They may hide a write until the core has told apart what each
    /// folder wrote, so their writes are checked only at the end of the world.
    anew: BTreeSet<Origin>,
    /// Cloned by every write under way.
    busy: Arc<()>,
}

impl Writers {
    /// `city` is the number of the cluster among linked ones.
    pub(crate) fn new(seed: u64, city: Option<u32>, has_questions: bool) -> Self {
        let (first, end) = city.map_or((0, 3), |city| (city, city + 1));
        Self {
            random: StdRng::seed_from_u64(seed),
            number: u64::from(first) * WRITES_OF_A_CITY_MAX,
            stored: Arc::default(),
            confirmed: Arc::default(),
            digits: std::array::from_fn(|_| first * DIGITS_OF_A_CITY..end * DIGITS_OF_A_CITY),
            first_shelf: (seed % 4) as usize,
            is_linked: city.is_some(),
            has_questions,
            anew: BTreeSet::new(),
            busy: Arc::default(),
        }
    }

    /// The writes that were answered and that no later write undoes. An edge answers once it has stored a write, the
    /// core once it has committed it.
    pub(crate) fn stored(&self) -> Vec<StoredWrite> {
        self.stored.lock().clone()
    }

    /// After the loss of a cluster, forgets the writes of the core's clients that no remaining node shows. A write that a
    /// majority has confirmed must survive the loss, so it is still expected. Returns the forgotten writes.
    pub(crate) fn forget_at_core(&self, left: &[Shown]) -> Vec<StoredWrite> {
        let confirmed = self.confirmed.lock();
        let must_survive = |write: &StoredWrite| write.by.is_some() || confirmed.contains(write);
        let is_lost = |write: &mut StoredWrite| !must_survive(write) && !left.iter().any(|shown| shows(shown, write));
        self.stored.lock().extract_if(.., is_lost).collect()
    }

    /// Called after the loss of a cluster. A confirmed write need not survive a second loss, because two of three clusters are
    /// a majority.
    pub(crate) fn forget_confirmations(&self) {
        self.confirmed.lock().clear();
    }

    /// Notes that an edge was restarted on another folder. Its earlier writes come back from the core, so only the end
    /// of the world can tell whether they are kept.
    pub(crate) fn forget_author(&mut self, edge: &Origin) {
        self.anew.insert(edge.clone());
        let mut stored = self.stored.lock();
        stored.iter_mut().filter(|write| write.by.as_ref() == Some(edge)).for_each(|write| write.by = None);
    }

    /// A write that its cluster keeps for a person may leave its edge, so it is checked at the end of the world.
    pub(crate) fn note_listing(&self, listing: &Listing) {
        let mut stored = self.stored.lock();
        stored
            .iter_mut()
            .filter(|write| listing.keeps(&write.document, &write.added))
            .for_each(|write| write.by = None);
    }

    /// Starts new writes, at random.
    pub(crate) fn ask(&mut self, edges: &[EdgeMachine], nodes: &[Machine]) {
        for machine in edges {
            let Some(edge) = machine.edge().filter(|_| self.random.random_bool(CHANCE)) else { continue };
            let planned = self.draw(machine.replica.as_str(), false);
            let (edge, all) = (edge.clone(), Arc::clone(&self.stored));
            let by = Some(machine.replica.clone()).filter(|edge| !machine.has_twin && !self.anew.contains(edge));
            let busy = Arc::clone(&self.busy);
            machine.spawn(async move {
                carry_out(&edge, planned, by, &all).await;
                drop(busy);
            });
        }
        if self.has_questions && self.random.random_bool(VERSION_CHANCE) {
            let machine = &nodes[self.random.random_range(0..nodes.len())];
            let step = change_of_version(self.random.random_range(0..2), self.random.random());
            if let Some(services) = machine.services().filter(|_| !machine.is_paused()) {
                machine.spawn(async move { drop(services.node.change_catalog(step).await) });
            }
        }
        if edges.is_empty() || !self.random.random_bool(CHANCE) {
            return;
        }
        let machine = &nodes[self.random.random_range(0..nodes.len())];
        let Some(services) = machine.services().filter(|_| !machine.is_paused()) else { return };
        let (planned, waits) = (self.draw("core", self.is_linked), self.is_linked && self.random.random_bool(WAITING));
        let (all, confirmed, busy) = (Arc::clone(&self.stored), Arc::clone(&self.confirmed), Arc::clone(&self.busy));
        machine.spawn(async move {
            let documents = [planned.at.clone()];
            let waits = waits && services.links.check_majority(&documents).await.is_ok();
            let stored = carry_out(&services.documents, planned, None, &all).await;
            if waits && services.links.await_majority(&documents).await.is_ok() {
                confirmed.lock().extend(stored);
            }
            drop(busy);
        });
    }

    /// Whether a write is under way.
    pub(crate) fn are_busy(&self) -> bool {
        Arc::strong_count(&self.busy) > 1
    }

    /// At random, tells edges to send a stranded change again, as a person would.
    pub(crate) fn try_again(&mut self, edges: &[EdgeMachine]) {
        for machine in edges {
            let refused = machine.edge().filter(|edge| edge.status().stranded > 0);
            let Some(edge) = refused.filter(|_| self.random.random_bool(CHANCE)).cloned() else { continue };
            machine.spawn(async move {
                let Ok(stranded) = edge.stranded(None, 1).await else { return };
                for change in stranded {
                    // A change that the core refuses again stays stranded.
                    drop(edge.retry_stranded(change.id).await);
                }
            });
        }
    }

    /// Draws a random write, and notes what it adds if no later write undoes that.
    fn draw(&mut self, who: &str, may_be_strict: bool) -> Planned {
        self.number += 1;
        let (number, key) = (self.number, self.random.random_range(0..KEYS));
        let part = format!("{who}-{number}");
        let based = self.random.random_bool(BASED).then(|| Duration::from_millis(self.random.random_range(0..3_000)));
        let (at, want, added) = match self.random.random_range(0..18) {
            10 | 11 if self.has_questions => {
                let shelf = (self.first_shelf + key / 2) % SHELVES.len();
                return Planned { at: address(SHELVES[shelf].0, 0), want: Want::Answer, based: None, added: None };
            }
            12.. if let Some((at, count)) = self.sale() => (at, Want::Sale(count), Added::Increment(count)),
            0 | 1 if may_be_strict => {
                let want = Want::Write(Write::Patch(json!({ &part: number })));
                return Planned { at: address(STRICT, key), want, based: None, added: Some(Added::Part(part)) };
            }
            0..4 => (address(GROWING, key), Want::Write(Write::Patch(json!({ &part: number }))), Added::Part(part)),
            4 | 5 => {
                let letter = letter(number);
                (address(GROWING, key), Want::Letter(letter, self.random.random()), Added::Letter(letter))
            }
            6 | 9 if let Some((at, by)) = self.increment() => {
                let want = Want::Write(Write::Operation(json!({ "inc": by })));
                return Planned { at, want, based: None, added: Some(Added::Increment(by)) };
            }
            7 => {
                let want = Want::Write(Write::Operation(json!({ "add": part })));
                return Planned { at: address(COLLECTING, key), want, based: None, added: Some(Added::Part(part)) };
            }
            // Linked clusters would hold a document with two loads back for good.
            8 if !self.is_linked && self.random.random_bool(LOADED) => {
                let load = Write::Patch(json!({ &part: "x".repeat(LOAD_BYTES) }));
                (address(LOADING, key), Want::Write(load), Added::Part(part))
            }
            _ => {
                let (at, write) = self.change(key, number);
                let based = based.filter(|_| at.collection.as_str() == CHANGING);
                return Planned { at, want: Want::Write(write), based, added: None };
            }
        };
        Planned { at, want, based, added: Some(added) }
    }

    /// A random counter, and an amount that nobody else adds to it. `None` if none is left.
    fn increment(&mut self) -> Option<(Address, u64)> {
        let key = self.random.random_range(0..COUNTERS);
        Some((address(COUNTING, key), COUNTER_BASE.pow(self.digits[key].next()?)))
    }

    /// An article, and an amount that nobody else sells of it. One article is sold after the other, so that sales meet.
    fn sale(&mut self) -> Option<(Address, u64)> {
        let mut shelves = (0..SHELVES.len()).map(|turn| (self.first_shelf + turn) % SHELVES.len());
        shelves.find_map(|shelf| {
            Some((address(SHELVES[shelf].0, 0), COUNTER_BASE.pow(self.digits[COUNTERS + shelf].next()?)))
        })
    }

    /// A random write that later writes may undo.
    fn change(&mut self, key: usize, number: u64) -> (Address, Write) {
        if self.random.random_bool(0.2) {
            let doing = ["add", "remove"][self.random.random_range(0..2)];
            return (address(COLLECTING, key), Write::Operation(json!({ doing: "weed" })));
        }
        let field = ["left", "right"][self.random.random_range(0..2)];
        let write = match self.random.random_range(0..8) {
            0 => Write::Delete,
            1 => Write::Patch(json!({ field: null })),
            2..4 => Write::Put(object(json!({ field: number }))),
            _ => Write::Patch(json!({ field: number })),
        };
        (address(CHANGING, key), write)
    }
}

struct Planned {
    at: Address,
    want: Want,
    /// How long before the write the writer has read the document. The write is based on the version of that time.
    based: Option<Duration>,
    /// What the write adds, if no later write undoes that.
    added: Option<Added>,
}

enum Want {
    Write(Write),
    /// A letter to insert, and a random number that decides its place in the text.
    Letter(char, u32),
    Sale(u64),
    /// Answers the question about an article, if it has one.
    Answer,
}

/// Makes a write and records it once it is answered. A write that was refused or not answered may have happened or not.
async fn carry_out(
    replica: &impl Documents,
    planned: Planned,
    by: Option<Origin>,
    all: &Mutex<Vec<StoredWrite>>,
) -> Option<StoredWrite> {
    let Planned { at, want, based, added } = planned;
    let read = match (&want, based) {
        (Want::Write(_), None) => None,
        _ => replica.get(at.clone(), Consistency::Local).await.ok(),
    };
    if let Some(read) = read.as_ref().filter(|read| read.stamp.state == VersionState::Committed) {
        // The resolver sets this field with each question, and only an answer removes it.
        let is_unsure = read.view.object().is_ok_and(|article| article.contains_key(UNSURE));
        assert!(
            !is_unsure || read.conflicts > 0,
            "a question about {at:?} is neither open nor answered: {}",
            read.view
        );
    }
    let mut conditions = Conditions::default();
    let write = match want {
        Want::Sale(count) => {
            let read = read.as_ref()?;
            conditions.if_match = based.is_none().then(|| Match::Tags(vec![read.stamp.etag.clone()]));
            Write::Patch(json!({ "remaining": remaining(read.view.bytes())? - count }))
        }
        Want::Answer => {
            let (open, path) = (replica.conflicts(at.clone(), Consistency::Local).await.ok()?, format!("/{UNSURE}"));
            let answer = Settle { settle: [(path, Choice::Remove)].into() }.into_write(open, &conditions).ok()?;
            conditions = answer.conditions;
            answer.write
        }
        Want::Write(write) => write,
        Want::Letter(letter, place) => {
            let view = read.as_ref().and_then(|read| read.view.object().ok()).unwrap_or_default();
            let letters = view.get(TEXT).and_then(Value::as_str).map_or(0, |text| text.chars().count());
            let place = place as usize % (letters + 1);
            Write::Operation(json!({ "splice": [{ "path": format!("/{TEXT}"), "at": place, "insert": letter }] }))
        }
    };
    if let Some(pause) = based {
        tokio::time::sleep(pause).await;
    }
    let base = based.and(read).map(|read| read.stamp.etag);
    let request = WriteRequest { write, base, conditions };
    tracing::debug!(?by, %at, ?request, "a writer writes");
    replica.write(at.clone(), request).await.ok()?;
    let stored = StoredWrite { by, document: super::name(&at), added: added? };
    all.lock().push(stored.clone());
    Some(stored)
}

/// A letter that no other write inserts and that occurs in no name.
fn letter(number: u64) -> char {
    let of = |number: u32| char::from_u32(0x4e00 + number);
    u32::try_from(number).ok().and_then(of).expect("a world has some thousand writes")
}

fn object(value: Value) -> serde_json::Map<String, Value> {
    match value {
        Value::Object(object) => object,
        _ => serde_json::Map::new(),
    }
}

/// The sale that a stranded change would have made.
pub(crate) fn sold(change: &StrandedChange) -> Option<(String, Added)> {
    let (seen, written) = match &change.operation {
        Operation::Put { document, seen } => (seen.as_ref()?, document.bytes()),
        Operation::Patch { patch, seen } => (seen.as_ref()?, patch),
        _ => return None,
    };
    let count = remaining(seen.bytes())?.checked_sub(remaining(written)?)?;
    Some((format!("{}/{}", change.collection.as_ref()?, change.key), Added::Increment(count)))
}

/// The letters that a stranded PUT would have added to a text.
pub(crate) fn added_letters(key: &DocumentKey, document: &View, seen: Option<&View>) -> Vec<(String, Added)> {
    let text = |view: &View| Some(view.object().ok()?.get(TEXT)?.as_str()?.to_owned());
    let before = seen.and_then(text).unwrap_or_default();
    let after = text(document).unwrap_or_default();
    let new = after.chars().filter(|letter| !before.contains(*letter));
    new.map(|letter| (format!("{GROWING}/{key}"), Added::Letter(letter))).collect()
}

/// What a stranded change would have added: the document, and the field, item, letter or increment.
pub(crate) fn added(key: &DocumentKey, fields: &[u8]) -> Vec<(String, Added)> {
    let fields = serde_json::from_slice::<BTreeMap<String, Value>>(fields).unwrap_or_default();
    if let Some(Value::Array(splices)) = fields.get("splice") {
        // A run of keystrokes is one stranded change.
        let letters = splices.iter().filter_map(|splice| splice["insert"].as_str()).flat_map(str::chars);
        return letters.map(|letter| (format!("{GROWING}/{key}"), Added::Letter(letter))).collect();
    }
    let added = fields.into_iter().map(|(name, value)| match (&*name, value) {
        ("inc", by) => (format!("{COUNTING}/{key}"), Added::Increment(by.as_u64().unwrap_or_default())),
        ("add", Value::String(item)) => (format!("{COLLECTING}/{key}"), Added::Part(item)),
        (_, Value::String(_)) => (format!("{LOADING}/{key}"), Added::Part(name)),
        _ => (format!("{GROWING}/{key}"), Added::Part(name)),
    });
    added.collect()
}
