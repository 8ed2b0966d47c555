//! An edge replica: it reads and writes documents offline, and syncs them with the core.
//!
//! # Provisional views
//!
//! The core decides whether it accepts a write, and how it merges the write with others. But an edge may be offline for
//! days, and its readers must see their own writes at once. So the edge stores two parts of each document:
//!
//! - the *published state*: the newest version that the core has sent, with the view that the core computed;
//! - the *pending changes*: writes of this edge that the published state may not contain yet.
//!
//! ```text
//! published state                    --> the core's own view      (committed)
//! published state + pending changes  --> a view computed here     (provisional)
//! ```
//!
//! As long as no pending change adds anything, readers see the core's view exactly as it came: it is *committed*.
//! Otherwise the edge merges the pending changes into the published state, computes the view with the collection's
//! policy, and stores it. This view is *provisional*: the core may still refuse a change, or merge it with writes that
//! the edge has not seen.
//!
//! # The life of a change
//!
//! ```text
//!          core accepts it          feed brings it
//! waiting -----------------> accepted -----------> covered
//!    |
//!    | core refuses it            a person retries it
//!    +----------------> stranded -------------------> waiting
//! ```
//!
//! - *waiting*: the change is in the outbox. The edge sends the outbox of each shard in order.
//! - *accepted*: the core has committed the change, but the feed has not brought it yet. Readers still see it.
//! - *covered*: the published state contains the change. If the feed is faster than the core's answer, the change stays
//!   in the outbox until the answer arrives, but no longer affects the view. For a day the edge remembers the
//!   operation, in case the core is restored from older data.
//! - *stranded*: the core refused the change, or it could not be reapplied. Readers no longer see it. It is kept until
//!   a person retries or discards it, here or at the core.
//!
//! The row of a change is written once (`keys/change.rs`). Its later states are bits in small rows that many changes share.
//!
//! # Installing a batch of the feed
//!
//! The edge ignores a batch that does not begin at its own cursor. It first evaluates all documents of the batch. If
//! one of them does not merge to the version that the core has, the edge installs nothing and copies the shard again;
//! if the document still differs then, it becomes read-only here. Otherwise it stages the new published states, marks
//! the pending changes that they contain as covered, computes the views with the other pending changes, and stages the
//! new cursor. The batches of all shards take these steps together, so that readers see whole transactions (`moment.rs`).
//!
//! # Rebasing
//!
//! The outbox stores each change together with its operation, such as a put or a patch. So the edge can *reapply* the
//! write: it evaluates the operation again, on newer content. It does so when a change no longer fits the core's history,
//! for example because this folder was copied or the core was restored. `rebase/mod.rs` lists all causes.
//!
//! Until a shard's content has arrived, the edge sends no changes of that shard. Local reads and writes continue.
//!
//! # Invariants
//!
//! - A change leaves the outbox only if the core has it, if it is stranded, or if reapplying it would change nothing.
//! - A transaction is stored, sent and stranded as a whole (`transaction.rs`).
//! - Documents and cursor of a batch are stored in one write, so the feed continues exactly where the documents end.
//! - Every step only stages rows. [`Replica::commit`] writes them in one batch with one fsync, and nobody may be told
//!   of a step before that. So a crash loses only steps that nobody knows of. If it loses the core's answer to a push,
//!   the edge sends the changes again, and the core recognizes them.
//!
//! This module is synchronous and knows nothing of tokio or HTTP. Time, randomness, storage and plugins come from
//! outside, so that a test can run many edges in one thread.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{RwLock, RwLockUpgradableReadGuard};
use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_channel::message::Catalog;
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::push::sender::{Acknowledged, Sender};
use skerry_channel::subscription::Subscription;
use skerry_model::document::View;
use skerry_model::engine::{self, Author, Engine};
use skerry_model::env::{Clock, Random};
use skerry_model::policy::{MergePolicy, Resolver};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{
    CatalogVersion, CollectionId, DocumentKey, Incarnation, Nonce, Origin, PluginDigest, Secret, ShardId, Timeline,
};
use skerry_store::LogDb;

use crate::keys::cursor::{CopyMode, CursorRole, FeedPosition};
use crate::keys::identity::{Identity, KnownCluster};
use crate::keys::outbox::OutboxEntry;
use crate::keys::subscription::Subscribed;
use crate::keys::tally::RowCounts;
use crate::keys::transaction::Positions;
use crate::keys::{self, DocumentId, KeyPart, OutboxSlot, Rows};
use crate::table::Table;

mod advance;
pub(crate) mod attachments;
mod audit;
mod base;
mod change_log;
mod conversion;
mod decider;
mod departed;
mod derived;
mod document;
mod dry_run;
mod echo;
mod erasure;
mod feed;
mod history;
mod idempotency;
mod indexes;
mod install;
mod joint;
mod kept;
mod keystrokes;
pub(crate) mod known;
mod live;
mod migration;
mod moment;
mod nodes;
mod offers;
mod outbox;
mod progress;
mod push;
mod query;
mod read;
mod rebase;
mod rule;
mod schema;
mod shown;
mod stored;
mod stranded;
mod stubs;
mod subscribe;
mod time;
mod tombstones;
mod transaction;
mod upkeep;
mod verdict;
mod write;

#[cfg(test)]
pub(crate) mod tests;

use audit::Audit;
use change_log::ChangeLog;
pub use feed::{FeedDocument, FeedPage, FeedRequest, Since};
use idempotency::ResponseAges;
pub(crate) use idempotency::has_writes;
use indexes::Indexes;
pub use install::{Installed, Welcomed};
use kept::RunningTime;
use known::{ClusterView, SharedClusterView};
use live::LiveDocuments;
use offers::OfferSearch;
use outbox::{Outbox, PendingChange, PendingPhase};
pub use progress::Progress;
pub use push::PushOutcome;
pub(crate) use query::QueryStep;
pub use read::Reader;
pub use rebase::classify::ChangeId;
pub(crate) use rebase::classify::Findings;
pub use stranded::{BadId, Retried, StrandedChange, StrandedId};
use subscribe::UnwantedDocuments;
use time::LatestTime;
pub use transaction::Transacted;
pub use verdict::{CoreVerdict, Receipt};

/// The earlier name of [`PushOutcome`].
#[deprecated(note = "use `PushOutcome`")]
pub type Settled = PushOutcome;

/// Why an edge must stop or cannot open its folder.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The database failed.
    #[error("the edge's database failed")]
    Store(#[from] skerry_store::Error),
    /// A row cannot be read.
    #[error(transparent)]
    Row(#[from] keys::Error),
    /// A document's saved history cannot be read.
    #[error("the saved history of {key} in collection {collection} cannot be read")]
    History {
        /// The document's collection.
        collection: CollectionId,
        /// The document's key.
        key: DocumentKey,
        /// The cause.
        source: engine::Error,
    },
    /// The folder belongs to another replica.
    #[error("this data folder belongs to replica {stored}, not to {given}: name another folder")]
    OtherReplica {
        /// The replica that owns the folder.
        stored: Origin,
        /// The replica that was to open it.
        given: Origin,
    },
    /// [`Replica::enrol`] was called with the name that the folder already has.
    #[error("this data folder already belongs to replica {stored}: choose a name that no other edge has or had")]
    SameReplica {
        /// The folder's replica.
        stored: Origin,
    },
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        Self::new(ProblemKind::Internal, error.to_string())
    }
}

/// Why a request to a replica gave no result.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The request was refused and changed nothing.
    #[error(transparent)]
    Refused(#[from] Problem),
    /// The edge must stop.
    #[error(transparent)]
    Fatal(#[from] Error),
}

impl RequestError {
    fn about(self, subject: impl std::fmt::Display) -> Self {
        self.refusal().map_or_else(Self::Fatal, |problem| Self::Refused(problem.about(subject)))
    }

    /// The problem to return to the caller.
    ///
    /// # Errors
    /// The error that stops the edge, if it is one.
    pub fn refusal(self) -> Result<Problem, Error> {
        match self {
            Self::Refused(problem) => Ok(problem),
            Self::Fatal(error) => Err(error),
        }
    }
}

impl From<skerry_store::Error> for RequestError {
    fn from(error: skerry_store::Error) -> Self {
        Self::Fatal(error.into())
    }
}

impl From<keys::Error> for RequestError {
    fn from(error: keys::Error) -> Self {
        Self::Fatal(error.into())
    }
}

impl From<engine::Error> for RequestError {
    fn from(error: engine::Error) -> Self {
        Self::Refused(error.into())
    }
}

/// The answer to a caller: the outcome, or a problem that changed nothing.
pub type Answer<T> = Result<T, Problem>;

/// Provides compiled plugins, and the validator for schemas.
pub trait Resolvers: Send + Sync + 'static {
    /// The resolver with this digest. `component` reads the plugin's component from the edge's database, and returns
    /// `None` if it is not stored yet.
    ///
    /// # Errors
    /// Why there is no resolver, worded to follow the plugin's name: `has not been fetched yet`.
    fn resolver(
        &self,
        digest: PluginDigest,
        component: &dyn Fn() -> Option<Bytes>,
    ) -> Result<Arc<dyn Resolver>, String>;

    /// The merge policy with this digest. `component` is the same as for [`Resolvers::resolver`].
    ///
    /// # Errors
    /// Why there is no merge policy, worded in the same way.
    fn merge_policy(
        &self,
        digest: PluginDigest,
        component: &dyn Fn() -> Option<Bytes>,
    ) -> Result<Arc<dyn MergePolicy>, String>;

    /// The provider for plugins that were deployed under this runtime profile. `None` if this one serves all profiles.
    fn for_profile(&self, _profile: &str) -> Option<Arc<dyn Resolvers>> {
        None
    }

    /// Whether this provider can run these bytes as the plugin with this digest. The edge fetches the plugin again if not.
    fn accepts(&self, digest: PluginDigest, component: &[u8]) -> bool {
        PluginDigest::of(component) == digest
    }

    /// Checks a write against a JSON Schema, by the document before and after it. Returns `false` if only the core can check.
    ///
    /// # Errors
    /// The problem for a write that the schema refuses.
    fn check_write(&self, schema: &View, before: Option<&View>, after: Option<&View>) -> Answer<bool> {
        schema::check(schema, before, after)
    }
}

impl dyn Resolvers {
    pub(crate) fn under(self: &Arc<Self>, profile: &str) -> Arc<Self> {
        self.for_profile(profile).unwrap_or_else(|| Arc::clone(self))
    }
}

/// How to open a replica.
pub struct Options {
    /// The name of the replica: unique in the cluster, and the same at every start on this folder.
    pub replica: Origin,
    /// The base URL of the core, for messages to people.
    pub core: String,
    /// The documents to hold from now on. `None` keeps the subscription of the folder; a new folder holds everything.
    pub subscription: Option<Subscription>,
    /// The edge's database.
    pub database: Arc<dyn LogDb>,
    /// The wall clock, and a clock that only counts up.
    pub clock: Arc<dyn Clock>,
    /// The source of random bytes.
    pub random: Arc<dyn Random>,
    /// The compiled plugins.
    pub resolvers: Arc<dyn Resolvers>,
}

/// An edge replica. The [module](self) explains how it works.
pub struct Replica {
    table: Table,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    resolvers: Arc<dyn Resolvers>,
    identity: Identity,
    subscribed: Subscribed,
    /// The search for documents outside the subscription; `None` if there is nothing to search for.
    leaving: Option<UnwantedDocuments>,
    /// Whether the last pull asked for the documents that join the subscription. The two feeds take turns.
    joins_next: bool,
    /// The shards whose last batch had a patch for another state than the one here, or an echo of unknown changes.
    needs_whole_states: BTreeSet<ShardId>,
    known: Arc<ClusterView>,
    shared: SharedClusterView,
    engines: BTreeMap<CollectionId, Arc<dyn Engine>>,
    shards: BTreeMap<ShardId, Shard>,
    outbox: Outbox,
    live: LiveDocuments,
    /// Documents whose provisional view must be computed again.
    stale: BTreeSet<DocumentId>,
    /// Documents whose provisional view was computed without its plugin, which was missing or could not run.
    unsettled: BTreeSet<DocumentId>,
    /// Deleted collections that still have rows.
    vanished: BTreeMap<CollectionId, upkeep::RowsLeft>,
    /// Documents that can be read but not written here, with the reason.
    withheld: BTreeMap<DocumentId, String>,
    /// Plugins whose components are stored.
    components: BTreeSet<PluginDigest>,
    indexes: Indexes,
    /// `None` until the change feed gets its first reader.
    change_log: Option<ChangeLog>,
    /// Counts the commits that have written rows, since the start.
    commits: u64,
    /// The next outbox position at the last push. The identity gets it when the connection ends.
    unsent_from: u64,
    audit: Audit,
    tally: RowCounts,
    /// The tally as it is in the database.
    stored_tally: RowCounts,
    /// Documents whose view may change with the next commit.
    changed: BTreeSet<DocumentId>,
    /// Documents whose view may have changed with the last commit.
    committed: BTreeSet<DocumentId>,
    latest: LatestTime,
    running: RunningTime,
    copy_requests_made: u64,
    /// The running time at which the oldest kept change was acknowledged, in milliseconds; 0 if unknown, `None` if no
    /// change is kept.
    oldest_kept_ms: Option<u64>,
    /// No key in the queue of deleted documents has an earlier time. `None` if the queue is empty.
    oldest_tombstone_ms: Option<u64>,
    /// `None` if deleted documents keep their histories.
    stubs: Option<stubs::StubSearch>,
    scrub: erasure::ScrubSchedule,
    kept_bytes_max: u64,
    stranded: u64,
    /// The document and the position of each stranded change.
    stranded_places: Arc<BTreeSet<(DocumentId, u64)>>,
    offers: OfferSearch,
    /// The documents outside the selectors whose histories are kept for their unsent changes.
    departed: Arc<BTreeSet<DocumentId>>,
    /// Transactions of which the present step has stranded a member.
    broken: BTreeSet<Positions>,
    /// Set while a transaction is prepared. Operations that are reapplied for the view alone keep this incarnation, so that
    /// the transaction can take a later one.
    view_incarnation: Option<Incarnation>,
    responses: ResponseAges,
}

/// What this edge knows of one shard.
#[derive(Clone)]
struct Shard {
    sender: Sender,
    /// The position of the main feed.
    standing: FeedPosition,
    /// The position of the copy that brings documents which join the subscription.
    joining: Option<FeedPosition>,
    /// The sequence number of the next change under the present incarnation.
    next_sequence: u64,
    /// How many documents the present copy still has to bring, as the core counted them.
    to_copy: u64,
    /// Whether the last answer to a push was [`PushOutcome::WentBack`].
    went_back: bool,
}

impl Shard {
    /// Whether the changes in the outbox can be sent as they are. `false` while they wait to be reapplied.
    fn may_send(&self) -> bool {
        !self.standing.returning && self.standing.reapply_after.is_none()
    }
}

/// The state of an edge in numbers, for people.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// The number of the present incarnation.
    pub incarnation: u32,
    /// Documents that readers find.
    pub documents: u64,
    /// Changes in the outbox, on which there is no verdict yet.
    pub unsent: u64,
    /// The size of these changes, in bytes.
    pub unsent_bytes: usize,
    /// Stranded changes, which wait for a person. A transaction counts once.
    pub stranded: u64,
    /// Whether everything in the subscription has been copied. `false` again while the edge copies a shard anew or
    /// documents join the subscription.
    pub copied: bool,
    /// How many documents the present copies still have to bring, as the core counted them.
    pub to_copy: u64,
    /// Whether the edge copies documents that are to join the subscription.
    pub joining: bool,
    /// Whether unsent changes of a shard wait to be reapplied, because newer content of the core has not arrived yet.
    /// Until then the edge sends none of them.
    pub returning: bool,
    /// Whether this edge has ever reached its core.
    pub enrolled: bool,
    /// How often this edge computed a published view again and got another result than the core, since the start. More
    /// than 0 is an alarm.
    pub divergences: u64,
    /// Documents that can be read but not written here, because the core cannot send their history or it does not merge
    /// here.
    pub withheld: u64,
}

/// The value of a row, also if it is only staged.
fn stored_value<K: KeyPart, V: Serialize + DeserializeOwned>(
    table: &Table,
    rows: &Rows<K, V>,
    key: impl Borrow<K>,
) -> Result<Option<V>, Error> {
    Ok(table.get(&rows.key(key))?.map(|row| rows.decode(&row)).transpose()?)
}

/// The name of the edge in this database, and the latest time that it knew, in milliseconds since 1970; 0 if the database is new.
///
/// # Errors
/// [`Error`].
#[cfg(not(target_family = "wasm"))]
pub(crate) fn stored_name_and_time(database: Arc<dyn LogDb>) -> Result<(Option<Origin>, u64), Error> {
    let mut table = Table::new(database);
    migration::begin(&mut table)?;
    let stored = stored_value(&table, &keys::time::ROWS, ())?;
    let name = stored_value(&table, &keys::identity::ROWS, ())?.map(|identity| identity.replica);
    Ok((name, stored.and_then(|time| u64::try_from(time).ok()).unwrap_or_default()))
}

impl Replica {
    /// Opens the database, and creates the replica if the database is empty. Each start takes a new incarnation.
    /// Commits.
    ///
    /// # Errors
    /// [`Error`].
    pub fn open(options: Options) -> Result<Self, Error> {
        Self::open_as(options, false)
    }

    /// Opens a copy of another replica's folder as a new replica, and reapplies the unsent changes under the new name.
    /// Commits.
    ///
    /// # Errors
    /// [`Error`].
    pub fn enrol(options: Options) -> Result<Self, Error> {
        let mut enrolled = Self::open_as(options, true)?;
        enrolled.reapply_all_unsent()?;
        enrolled.commit()?;
        Ok(enrolled)
    }

    fn open_as(options: Options, anew: bool) -> Result<Self, Error> {
        let Options { replica, core, subscription, database, clock, random, resolvers } = options;
        let mut table = Table::new(database);
        let old = migration::begin(&mut table)?;
        let stored = stored_value(&table, &keys::identity::ROWS, ())?;
        if let Some(stored) = stored.as_ref().filter(|stored| !stored.is_of(&replica) && !anew) {
            return Err(Error::OtherReplica { stored: stored.replica.clone(), given: replica });
        }
        if let Some(stored) = stored.as_ref().filter(|stored| stored.is_of(&replica) && anew) {
            return Err(Error::SameReplica { stored: stored.replica.clone() });
        }
        conversion::convert(table.database())?;
        let new_incarnation = |number| Incarnation { number, nonce: Nonce::from_bytes(random.id()) };
        let mut identity = match stored {
            None => Identity {
                replica,
                incarnation: new_incarnation(1),
                home: None,
                clock_offset_ms: 0,
                left: Vec::new(),
                forked_ms: None,
                copy_of: None,
                former: Vec::new(),
                moved_from: Vec::new(),
                secret: None,
                may: None,
                asked: None,
                protocol: None,
                deleted: BTreeMap::new(),
                migrated: None,
                unsent_from: None,
                asked_to_move: None,
                has_first_copy: false,
            },
            Some(stored) if anew => {
                let incarnation = new_incarnation(stored.incarnation.number.saturating_add(1));
                stored.anew(replica, incarnation)
            }
            // Each start takes a new incarnation, because another copy of this folder may be started too.
            Some(stored) => {
                Identity { incarnation: new_incarnation(stored.incarnation.number.saturating_add(1)), ..stored }
            }
        };
        identity.secret.get_or_insert_with(|| Secret::new(Nonce::from_bytes(random.id())));
        let catalog = stored_value(&table, &keys::catalog::ROWS, ())?;
        let catalog = catalog.unwrap_or(Catalog { version: CatalogVersion::default(), collections: Vec::new() });
        let subscribed = stored_value(&table, &keys::subscription::ROWS, ())?;
        let first = || Subscribed::to(subscription.clone().unwrap_or(Subscription::All));
        let subscribed = subscribed.unwrap_or_else(first);
        let known = ClusterView::new(identity.replica.clone(), core, &subscribed, identity.home);
        let mut known = known.with_catalog(&catalog).with_rights(identity.may.clone());
        known.rules = stored_value(&table, &keys::catalog::RULES, ())?.map(Arc::new);
        let time = stored_value(&table, &keys::time::ROWS, ())?;
        let latest = LatestTime::stored(time.unwrap_or_default(), clock.counted_ms());
        let running = RunningTime::load(&table, &keys::kept::ROWS, clock.as_ref())?;
        let responses = ResponseAges::load(&table, clock.as_ref())?;
        let tally = stored_value(&table, &keys::tally::ROWS, ())?;
        let tally = tally.unwrap_or(RowCounts { next_position: 1, ..RowCounts::default() });
        let unsent_from = *identity.unsent_from.get_or_insert(tally.next_position);
        let known = Arc::new(known);
        let (mut indexes, change_log) = (Indexes::load(&table)?, ChangeLog::load(&table)?);
        indexes.follow_catalog(&mut table, &known);
        let mut opened = Self {
            table,
            clock,
            random,
            resolvers,
            identity,
            subscribed,
            leaving: None,
            joins_next: false,
            needs_whole_states: BTreeSet::new(),
            shared: Arc::new(RwLock::new(known.clone())),
            known,
            engines: BTreeMap::new(),
            shards: BTreeMap::new(),
            outbox: Outbox::default(),
            live: LiveDocuments::new(),
            stale: BTreeSet::new(),
            unsettled: BTreeSet::new(),
            vanished: BTreeMap::new(),
            withheld: BTreeMap::new(),
            components: BTreeSet::new(),
            indexes,
            change_log,
            commits: 0,
            unsent_from,
            audit: Audit::default(),
            tally,
            stored_tally: tally,
            changed: BTreeSet::new(),
            committed: BTreeSet::new(),
            latest,
            running,
            copy_requests_made: 0,
            oldest_kept_ms: Some(0),
            oldest_tombstone_ms: Some(0),
            stubs: None,
            scrub: erasure::ScrubSchedule::AT_START,
            kept_bytes_max: crate::limits::KEPT_BYTES_MAX,
            stranded: 0,
            stranded_places: Arc::default(),
            offers: OfferSearch::FROM_START,
            departed: Arc::default(),
            broken: BTreeSet::new(),
            view_incarnation: None,
            responses,
        };
        opened.make_engines();
        if anew {
            opened.delete_core_marks()?;
        }
        opened.load()?;
        if let Some(old) = old {
            opened.finish_migration(&old)?;
        }
        opened.table.put(keys::identity::ROWS.key(()), keys::identity::ROWS.encode(&opened.identity));
        opened.table.put(keys::subscription::ROWS.key(()), keys::subscription::ROWS.encode(&opened.subscribed));
        if let Some(wanted) = subscription {
            opened.subscribe(wanted)?;
        }
        // A copied folder becomes the new replica in one commit, after its unsent changes have been reapplied.
        if !anew {
            opened.commit()?;
        }
        Ok(opened)
    }

    /// Reads the rows that are also kept in memory.
    fn load(&mut self) -> Result<(), Error> {
        if let Some(home) = self.identity.home {
            self.load_shards(home)?;
        }
        self.outbox = Outbox::load(&self.table)?;
        self.load_stranded()?;
        self.load_departed()?;
        let mut withheld = BTreeMap::new();
        self.table.for_each(keys::withheld::ROWS.all(), |key, value| {
            withheld.insert(keys::withheld::ROWS.decode_key(&key)?, keys::withheld::ROWS.decode(&value)?);
            Ok::<_, Error>(())
        })?;
        self.withheld = withheld;
        self.load_upkeep()
    }

    /// Deletes what the core has confirmed, because that was for chains under another name.
    fn delete_core_marks(&mut self) -> Result<(), Error> {
        let mut rows = Vec::new();
        self.table.for_each(keys::heard::ROWS.all(), |key, _| {
            rows.push(key);
            Ok::<_, Error>(())
        })?;
        rows.into_iter().for_each(|key| self.table.delete(key));
        Ok(())
    }

    fn load_shards(&mut self, home: KnownCluster) -> Result<(), Error> {
        self.shards = (0..home.shards).map(ShardId::new).map(|id| (id, self.new_shard(id, home.timeline))).collect();
        let (incarnation, replica) = (self.identity.incarnation, self.identity.replica.clone());
        let shards = &mut self.shards;
        self.table.for_each(keys::heard::ROWS.all(), |key, value| {
            let (id, heard) = (keys::heard::ROWS.decode_key(&key)?, keys::heard::ROWS.decode(&value)?);
            if let Some(shard) = shards.get_mut(&id) {
                shard.sender = Sender::new(replica.clone(), id, heard);
                if let Some(confirmed) = heard.confirmed.filter(|confirmed| confirmed.incarnation == incarnation) {
                    shard.next_sequence = confirmed.mark.sequence + 1;
                }
            }
            Ok::<_, Error>(())
        })?;
        for role in [CursorRole::Main, CursorRole::Joining] {
            self.table.for_each(role.rows().all(), |key, value| {
                let (id, standing) = (role.rows().decode_key(&key)?, role.rows().decode(&value)?);
                if let Some(shard) = shards.get_mut(&id) {
                    shard.set_position(role, standing);
                }
                Ok::<_, Error>(())
            })?;
        }
        self.leaving = self.subscribed.leaving.then(UnwantedDocuments::default);
        Ok(())
    }

    /// The state of a shard of which nothing is stored yet.
    fn new_shard(&self, id: ShardId, timeline: Timeline) -> Shard {
        let subscription = self.subscribed.digest();
        let cursor = Cursor { timeline, shard: id, subscription, position: Position::Start };
        Shard {
            sender: Sender::new(self.identity.replica.clone(), id, Acknowledged::default()),
            standing: FeedPosition::new(cursor, CopyMode::First),
            joining: None,
            next_sequence: 1,
            to_copy: 0,
            went_back: false,
        }
    }

    /// Writes all staged rows in one batch with one fsync. Readers then also see a new catalog.
    ///
    /// # Errors
    /// [`Error::Store`]. The replica must not be used any more. After a restart the staged rows may be stored or not.
    pub fn commit(&mut self) -> Result<(), Error> {
        // Any step that computes a view can strand a member.
        if !self.broken.is_empty() {
            self.keep_transactions_whole()?;
        }
        self.forget_unneeded_departed();
        if std::mem::replace(&mut self.stored_tally, self.tally) != self.tally {
            self.table.put(keys::tally::ROWS.key(()), keys::tally::ROWS.encode(&self.tally));
        }
        self.note_first_copy();
        self.store_time(false);
        let complete = self.shows_one_moment().then_some(&self.subscribed.held);
        if self.known.complete.as_ref() != complete {
            Arc::make_mut(&mut self.known).complete = complete.cloned();
        }
        let before = self.shared.read().clone();
        // In another cluster, or on another timeline, the ids of collections can have another meaning.
        let has_other_ids = before.home != self.known.home;
        self.stage_derived_rows(has_other_ids)?;
        self.commits += u64::from(self.table.staged_bytes() > 0);
        if has_other_ids {
            // No reader may use the old ids with the new rows.
            let mut shared = self.shared.write();
            self.table.commit()?;
            *shared = self.known.clone();
        } else if !Arc::ptr_eq(&before, &self.known) {
            // Only `Reader::snapshot` waits for this lock.
            let shared = self.shared.upgradable_read();
            self.table.commit()?;
            *RwLockUpgradableReadGuard::upgrade(shared) = self.known.clone();
        } else {
            self.table.commit()?;
        }
        self.committed = std::mem::take(&mut self.changed);
        Ok(())
    }

    /// Documents whose view may have changed with the last commit, in the order of collection ids and keys. Documents
    /// of deleted collections are left out.
    pub fn take_changed(&mut self) -> Vec<Address> {
        let changed = std::mem::take(&mut self.committed).into_iter();
        let address = |DocumentId { collection, key }| {
            Some(Address { collection: self.known.by_id(collection)?.name.clone(), key })
        };
        changed.filter_map(address).collect()
    }

    /// The size of the rows that are staged for the next commit, in bytes.
    #[must_use]
    pub fn staged_bytes(&self) -> usize {
        self.table.staged_bytes()
    }

    /// Stores the present time and commits.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn close(mut self) -> Result<(), Error> {
        self.store_time(true);
        self.commit()
    }

    /// A reader for the committed documents.
    #[must_use]
    pub fn reader(&self) -> Reader {
        Reader::new(self.table.database().clone(), self.shared.clone())
    }

    /// The state of this edge in numbers. Staged changes are included.
    #[must_use]
    pub fn counts(&self) -> Counts {
        Counts {
            incarnation: self.identity.incarnation.number,
            documents: self.tally.documents,
            unsent: self.shards.keys().map(|id| self.outbox.waiting_count(*id)).sum(),
            unsent_bytes: self.outbox.waiting_bytes(),
            stranded: self.stranded,
            copied: self.has_copied_all_shards() && self.subscribed.joining.is_none(),
            to_copy: self.shards.values().map(|shard| shard.to_copy).sum(),
            joining: self.subscribed.joining.is_some(),
            returning: self.shards.values().any(|shard| !shard.may_send()),
            enrolled: self.identity.home.is_some(),
            divergences: self.audit.divergences,
            withheld: self.withheld.len() as u64,
        }
    }

    pub(crate) fn commits(&self) -> u64 {
        self.commits
    }

    fn author(&self, collection: CollectionId) -> Author {
        self.author_in(collection, self.identity.incarnation)
    }

    fn author_in(&self, collection: CollectionId, incarnation: Incarnation) -> Author {
        let is_plain = self.known.by_id(collection).is_some_and(|collection| collection.plain_writers);
        let writer = if is_plain { self.identity.replica.clone().into() } else { self.identity.author() };
        Author::new(writer, &incarnation)
    }

    fn put_waiting(&mut self, place: &DocumentId, slot: OutboxSlot, entry: &OutboxEntry) {
        self.outbox.put(&mut self.table, place, PendingChange::waiting(slot), entry);
    }
}
