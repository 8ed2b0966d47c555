//! What the crews of all clusters of a world share: the people with their rights, the jobs, and the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Map, Value};
use skerry_api::access::{Principal, Proof, UserProof};
use skerry_channel::rights::Rights;
use skerry_channel::user::User;
use skerry_host::membership::MembershipService;
use skerry_host::shard::format::Format;
use skerry_model::document::View;
use skerry_model::request::Address;
use skerry_model::{CollectionId, CollectionName, Nonce, Origin, Timeline};

use super::super::super::faults::Counts;
use super::super::super::features::{Feature, Features, Meetings, Touches};
use crate::checkers::excuse::Findings;
use crate::checkers::jobs::rights::{OFFICE, Technician};
use crate::checkers::jobs::writes::Intent;
pub(super) use crate::checkers::jobs::{HOURS, JOBS};
use crate::checkers::jobs::{JobLedger, Mark, mark_text};

/// The first keys of the jobs that all features act on. Each erased one is replaced.
const LASTING: [&str; 6] = ["a", "c", "e", "g", "i", "k"];
/// Jobs that are often deleted and created again, also by technicians.
pub(super) const FLEETING: [&str; 2] = ["d", "j"];
/// Jobs that no technician may read.
pub(super) const HIDDEN: [&str; 2] = ["b-secret", "h-secret"];
pub(super) const TECHNICIANS: [&str; 3] = ["ann", "bob", "cy"];
pub(super) const TEAMS: [&str; 3] = ["red", "green", "blue"];
/// The other users. A version tells by its user why it was made.
pub(super) const DISPATCHER: &str = "dispatcher";
pub(super) const CLEANER: &str = "cleaner";
/// Like [`CLEANER`], but only for the jobs of the first team.
pub(super) const FOREMAN: &str = "foreman";
pub(super) const OPERATOR: &str = "operator";

/// Clones share it.
#[derive(Debug, Clone)]
pub struct Company {
    features: Arc<Features>,
    pub(in crate::simulation) findings: Findings,
    books: Arc<Mutex<Books>>,
}

#[derive(Debug, Default)]
pub(in crate::simulation) struct Books {
    pub(in crate::simulation) ledger: JobLedger,
    touches: Touches,
    /// The true time, in milliseconds since 1970.
    pub(super) now_ms: i64,
    pub(in crate::simulation) lasting: Vec<String>,
    /// The keys of all jobs, also of erased ones.
    pub(super) keys: BTreeSet<String>,
    /// How often the operator has begun to delete the collection.
    pub(super) collection_deletions: u32,
    /// The collection of the jobs in the last catalog that was sent to each device.
    pub(super) sent_collections: BTreeMap<String, Option<CollectionId>>,
    /// Whether linking again could refuse because a collection was deleted.
    pub(in crate::simulation) keeps_collection: bool,
    /// Whether a core is lost, and the ledger does not know yet what has survived.
    pub(super) is_losing: bool,
    pub(super) is_format_held: bool,
    /// While the operator restores the deleted jobs: the number of losses before that.
    pub(super) restore_began: Option<u32>,
    /// The team of each device's user, by the name of the device.
    pub(super) teams: BTreeMap<String, &'static str>,
    /// For each device, the first write after it has caught up with the last loss or its last move. [`Mark::MAX`] from a loss until then.
    pub(super) caught_up: BTreeMap<String, Mark>,
    /// The devices that have got the URLs of another cluster, and have not arrived there.
    pub(super) sent_away: BTreeSet<String>,
    /// The devices that have said hello since the last loss. Only a hello makes a device follow a restored core.
    pub(super) greeted: BTreeSet<String>,
    /// The timeline of each device's last pull. A device with the URLs of another cluster syncs with its own until it may move.
    pub(super) timelines: BTreeMap<Origin, Timeline>,
    /// How many pulls of each device have offered a comparison since its last hello.
    pub(super) comparisons: BTreeMap<Origin, u32>,
    /// How many pulls of each device in a row have asked for whole documents.
    pub(super) whole_pulls: BTreeMap<Origin, u32>,
    pub(super) counts: Counts,
}

impl Company {
    #[must_use]
    pub fn new(features: Features, findings: Findings) -> Self {
        let mut books = Books::default();
        books.ledger.findings = findings.clone();
        books.lasting = LASTING.map(str::to_owned).into();
        books.keys = LASTING.into_iter().chain(FLEETING).chain(HIDDEN).map(str::to_owned).collect();
        Self { features: Arc::new(features), findings, books: Arc::new(Mutex::new(books)) }
    }

    pub(in crate::simulation) fn has(&self, feature: Feature) -> bool {
        self.features.has(feature)
    }

    pub(in crate::simulation) fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock()
    }

    pub(in crate::simulation) fn may_delete_collection(&self) -> bool {
        self.has(Feature::CollectionRestore) && !self.books().keeps_collection
    }

    /// Keeps all clusters of this world at a format. `None` lets it rise.
    pub(in crate::simulation) fn hold_format(&self, format: Option<Format>) {
        self.books().is_format_held = format.is_some();
        MembershipService::hold_format_on_this_thread(format);
    }

    pub(super) fn keys(&self) -> BTreeSet<String> {
        self.books().keys.clone()
    }

    /// Notes that a feature has had an effect on a job.
    pub(in crate::simulation) fn touch(&self, job: &str, feature: Feature) {
        self.books().touches.note(job, feature);
    }

    /// For a feature that acts on the whole cluster.
    pub(in crate::simulation) fn touch_all(&self, feature: Feature) {
        let books = &mut *self.books();
        books.lasting.iter().for_each(|job| books.touches.note(job, feature));
    }

    /// A lasting job that has expired at least once.
    pub(super) fn expired_job(&self) -> Option<String> {
        let books = self.books();
        books.lasting.iter().find(|job| books.touches.has(job, Feature::Expiry)).cloned()
    }

    pub(in crate::simulation) fn meetings(&self) -> Meetings {
        self.books().touches.meetings()
    }

    /// Enters a write in the ledger. Returns its mark, and the text to leave in the job.
    pub(super) fn begin(&self, intent: Intent) -> (Mark, String) {
        let job = intent.job.clone();
        let mark = self.books().ledger.begin(intent);
        (mark, mark_text(&job, mark))
    }

    /// Enters a file in the ledger. Returns its name.
    pub(super) fn begin_file(&self, job: &str, content: Bytes) -> String {
        let books = &mut *self.books();
        books.ledger.begin_file(job, content, books.now_ms)
    }

    /// The user of a device.
    pub(super) fn technician(&self, device: &str) -> Technician {
        let (name, _) = device.split_once('-').expect("a device is named after its user");
        Technician { name: name.to_owned(), team: self.books().teams[device] }
    }

    /// Draws one of the tasks whose feature the world has. Each has a weight.
    pub(super) fn draw<T: Copy>(&self, random: &mut StdRng, tasks: &[(u32, Feature, T)]) -> Option<(Feature, T)> {
        let weight = |(weight, feature, _): &(u32, Feature, T)| if self.has(*feature) { *weight } else { 0 };
        tasks.choose_weighted(random, weight).ok().map(|(_, feature, task)| (*feature, *task))
    }
}

/// With `may_assign`, the rights that a hostile device believes to have.
pub(super) fn principal_of(Technician { name, team }: &Technician, may_assign: bool) -> Principal {
    let own = format!("write:{JOBS}:to={name} read:{JOBS}:team={team} write:{HOURS}/{name}/ role:technician");
    let assignees = TECHNICIANS.into_iter().filter(|_| may_assign).chain([OFFICE]);
    principal(name, &assignees.fold(own, |rights, to| format!("{rights} assign:{JOBS}:to={to}")))
}

/// The token of a technician at the core. That of any other user is his name.
pub(super) fn token_of(Technician { name, team }: &Technician) -> String {
    format!("{name}.{team}")
}

pub(super) fn identify(token: &str) -> Principal {
    match token.split_once('.') {
        Some((name, team)) => {
            let team = TEAMS.into_iter().find(|known| *known == team).expect("a token names a team");
            principal_of(&Technician { name: name.to_owned(), team }, false)
        }
        None if token == OPERATOR => principal(token, "admin"),
        None if token == FOREMAN => principal(token, &format!("write:{JOBS}:team={} role:office", TEAMS[0])),
        None => principal(token, "write role:office"),
    }
}

fn principal(name: &str, rights: &str) -> Principal {
    let rights = rights.split(' ').map(|right| right.parse().expect("it is a right")).collect();
    let user = User::new(&"app".parse().expect("it is a valid name"), name);
    let proof = UserProof { user, issuer: Nonce::from_bytes([0; 16]), key: [0; 32], expires_ms: u64::MAX };
    let rights = Arc::new(Rights::of(rights).expect("there are few of them"));
    Principal { name: name.into(), proof: Proof::User(Arc::new(proof)), rights }
}

pub(super) fn collection(name: &str) -> CollectionName {
    name.parse().expect("it is a valid name")
}

pub(super) fn address(collection: &str, key: &str) -> Address {
    Address::new(collection, key).expect("it is a valid address")
}

pub(super) fn json_of(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).expect("documents and patches are JSON")
}

/// Null for no document.
pub(super) fn json_in(view: Option<&View>) -> Value {
    view.map_or(Value::Null, |view| json_of(view.bytes()))
}

pub(super) fn object(value: Value) -> Map<String, Value> {
    let Value::Object(fields) = value else { unreachable!("the workload writes only objects") };
    fields
}

pub(super) fn pick<T: Clone>(random: &mut StdRng, all: &[T]) -> T {
    all[random.random_range(0..all.len())].clone()
}
