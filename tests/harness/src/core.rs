//! A core without network and without Raft: the real code for evaluation, records, applying and the feed over a
//! simulated disk, with one log per shard.

mod detours;
mod links;
mod pushes;
mod resolvers;

use std::sync::Arc;

use skerry_channel::authority::Authority;
use skerry_channel::envelope::Wholeness;
use skerry_channel::message::{Pull, Pulled, Welcome, newest_protocol};
use skerry_channel::pull::Cursor;
use skerry_channel::rights::Rights;
use skerry_host::consensus::state_machine::Progress;
use skerry_host::evaluate::{Context, RenewalRule, Resolvers, WorkingDocument, etag, evaluate_writes_within};
use skerry_host::shard::apply::{ShardView, apply};
use skerry_host::shard::catalog::{Catalog, CatalogStep};
use skerry_host::shard::intents::Intents;
use skerry_host::shard::keys::fold;
use skerry_host::shard::keys::head::Head;
use skerry_host::shard::keys::header::{self, Header};
use skerry_host::shard::keys::horizon::Horizon;
use skerry_host::shard::read;
use skerry_host::shard::record::{Applied, Documents, Effect, Record};
use skerry_host::sync::feed::Feed;
use skerry_host::sync::moment::CutReader;
use skerry_model::document::View;
use skerry_model::engine::{Author, Write};
use skerry_model::ids::shard_of;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, ETag, WriteRequest};
use skerry_model::{ClusterId, Epoch, Incarnation, Nonce, Scn, Timeline, Writer};
use skerry_store::simulated::Disk;
use skerry_store::{Batch, Direction, KeyRange, Keyspace, Limit, StateDb};

/// Documents begin a new epoch after a few dozen changes, or if most of their writers have been silent for a moment.
const RENEWAL: RenewalRule = RenewalRule { history_bytes: 3_000, writers: 2, silence_ms: 10 };

pub struct Core {
    /// Its clock, in milliseconds since 1970.
    pub now_ms: u64,
    /// With which it judges the pushes of edges.
    pub edges: Authority,
    /// Whether long histories begin new epochs by themselves.
    pub renews: bool,
    cluster: ClusterId,
    timeline: Timeline,
    /// How often it was started before.
    starts: u8,
    shards: Vec<Shard>,
    resolvers: Arc<dyn Resolvers>,
}

struct Shard {
    rows: Arc<dyn Keyspace>,
    header: Header,
    catalog: Catalog,
    index: u64,
    logged_bytes: usize,
}

impl Core {
    #[must_use]
    pub fn new(shards: u16, resolvers: Arc<dyn Resolvers>) -> Self {
        let disk = Disk::new(0);
        let shards = (0..shards).map(|number| Shard {
            rows: disk.state().keyspace(&number.to_string()).expect("simulated storage works"),
            header: Header::default(),
            catalog: Catalog::default(),
            index: 0,
            logged_bytes: 0,
        });
        let (cluster, timeline) = (ClusterId::from_bytes([1; 16]), Timeline::from_bytes([2; 16]));
        Self {
            now_ms: 1_700_000_000_000,
            edges: Authority::operator(),
            renews: true,
            cluster,
            timeline,
            starts: 0,
            shards: shards.collect(),
            resolvers,
        }
    }

    /// Applies a step of the catalog on every shard.
    pub fn step(&mut self, step: &CatalogStep) {
        let now_ms = self.now_ms;
        for shard in &mut self.shards {
            let version = shard.catalog.version.next();
            shard.propose(now_ms, Effect::Catalog { version, step: step.clone() });
        }
    }

    /// Deletes the old versions and feed entries up to an SCN, and the documents that were deleted until then, as happens
    /// after the rejoin window. The SCN must be higher than the last time.
    pub fn forget(&mut self, up_to: Scn) {
        let now_ms = self.now_ms;
        for shard in &mut self.shards {
            let up_to = up_to.min(shard.header.scn);
            shard.propose(now_ms, Effect::Forget(Horizon { readable: up_to, deleted: up_to }));
            shard.propose(now_ms, Effect::ForgetFeed { up_to });
        }
    }

    /// Deletes all replaced versions, as happens after the history window. Edges can still catch up from the feed.
    pub fn forget_versions(&mut self) {
        for shard in &mut self.shards {
            let up_to = shard.header.scn;
            shard.propose(self.now_ms, Effect::Forget(Horizon { readable: up_to, deleted: up_to }));
        }
    }

    /// A write of a client.
    ///
    /// # Errors
    /// The refusal that the client would get.
    pub fn write(&mut self, at: &Address, write: Write) -> Result<(), Problem> {
        self.write_on(at, write, None)
    }

    /// The same, based on an earlier version.
    ///
    /// # Errors
    /// The refusal that the client would get.
    pub fn write_on(&mut self, at: &Address, write: Write, base: Option<ETag>) -> Result<(), Problem> {
        self.write_as(&Authority::operator(), at, &WriteRequest { base, ..WriteRequest::new(write) })
    }

    fn write_as(&mut self, authority: &Authority, at: &Address, request: &WriteRequest) -> Result<(), Problem> {
        let context = self.context();
        let number = shard_of(&at.collection, &at.key, self.count());
        let shard = &mut self.shards[usize::from(number.get())];
        let collection = context.catalog.collection(&at.collection).expect("the collection exists");
        let (subject, fold) = WorkingDocument::load(&*shard.rows, &context, collection, &at.key, None)?;
        if let Some(fold) = fold {
            let mut batch = Batch::new();
            batch.put(fold::key(collection.id, &at.key), fold::encode(&fold));
            shard.rows.commit(batch).expect("simulated storage works");
        }
        let mut evaluated =
            evaluate_writes_within(&*shard.rows, &context, collection, subject, &[(request, authority)]);
        if let Some(effect) = evaluated.effect {
            let documents =
                Documents { catalog: context.catalog.version, documents: vec![effect], push: None, notes: Vec::new() };
            shard.propose(self.now_ms, Effect::Documents(vec![documents]));
        }
        evaluated.answers.remove(0).map(|_| ())
    }

    /// The answer to an edge's hello.
    #[must_use]
    pub fn welcome(&self) -> Welcome {
        Welcome {
            protocol: newest_protocol(),
            cluster: self.cluster,
            timeline: self.timeline,
            shards: self.count(),
            now_ms: self.now_ms,
            catalog: self.shards[0].catalog.for_edges(),
            restored: None,
            may: Rights::all(),
        }
    }

    /// The length of all log records so far, in bytes.
    #[must_use]
    pub fn logged_bytes(&self) -> usize {
        self.shards.iter().map(|shard| shard.logged_bytes).sum()
    }

    #[must_use]
    pub fn scn(&self) -> Scn {
        self.shards.iter().map(|shard| shard.header.scn).max().unwrap_or(Scn::ZERO)
    }

    /// The answer to the pull of an edge that takes no cuts.
    #[must_use]
    pub fn pull(&self, pull: &Pull) -> Pulled {
        self.answer(pull, None).0
    }

    /// The answer to an edge that has `shown` a whole cut or pieces, and what it shows afterwards.
    #[must_use]
    pub fn pull_cut(&self, pull: &Pull, shown: Wholeness) -> (Pulled, Wholeness) {
        self.answer(pull, Some(shown))
    }

    fn answer(&self, pull: &Pull, shown: Option<Wholeness>) -> (Pulled, Wholeness) {
        let is_cut = shown.is_some() && pull.cursors.iter().all(|cursor| cursor.in_feed().is_some());
        let feed = |shard| self.feed(shard, pull, is_cut);
        let (feeds, mut too_old): (Vec<_>, _) = (self.shards.iter().map(feed).collect(), pull.cursors.clone());
        too_old
            .retain(|cursor| !feeds[usize::from(cursor.shard.get())].reaches(cursor).expect("simulated storage works"));
        let read = match shown.zip(CutReader::new(&feeds, pull)).filter(|_| too_old.is_empty()) {
            Some((shown, reader)) => reader.read(shown, true),
            None => {
                let batch = |(feed, cursor): (&Feed<'_>, &Cursor)| {
                    let manifest = pull.manifests.iter().find(|manifest| manifest.shard == cursor.shard);
                    feed.batch(cursor, &pull.subscription, manifest).transpose()
                };
                let reached = feeds.iter().zip(&pull.cursors).filter(|(_, cursor)| !too_old.contains(cursor));
                reached.filter_map(batch).collect::<Result<_, _>>().map(|batches| (batches, Wholeness::Pieces))
            }
        };
        let (batches, shows) = read.expect("simulated storage works");
        let catalog = &self.shards[0].catalog;
        let catalog = (catalog.version > pull.catalog).then(|| catalog.for_edges());
        (Pulled { batches, too_old, catalog, timeline: self.timeline, went_back: false }, shows)
    }

    /// For a cut, idle shards count as having logged an empty record.
    fn feed<'a>(&self, shard: &'a Shard, pull: &'a Pull, is_cut: bool) -> Feed<'a> {
        let (index, catalog, effects) = (shard.index, shard.catalog.version, shard.header.effects);
        let scn = if is_cut { self.scn() } else { shard.header.scn };
        let progress = Progress { index, scn, resolved: scn, content: scn, catalog, effects };
        let mut feed = Feed::new(&*shard.rows, &shard.catalog, progress).for_pull(pull).telling_waiting(is_cut);
        feed.takes_saved = false;
        feed
    }

    /// Deletes the changes of epochs that have ended.
    pub fn forget_epochs(&mut self) {
        for shard in &mut self.shards {
            while let Some(end) = read::ended_epoch(&*shard.rows).expect("simulated storage works") {
                shard.propose(self.now_ms, Effect::ForgetEpoch(end));
            }
        }
    }

    /// The epoch of a document.
    #[must_use]
    pub fn epoch(&self, at: &Address) -> Epoch {
        self.head(at).map_or(Epoch::default(), |head| head.epoch)
    }

    #[must_use]
    pub fn head(&self, at: &Address) -> Option<Head> {
        let shard = &self.shards[usize::from(shard_of(&at.collection, &at.key, self.count()).get())];
        let collection = shard.catalog.collection(&at.collection).expect("the collection exists");
        read::head(&*shard.rows, collection.id, &at.key).expect("simulated storage works")
    }

    /// The number of rows of all shards.
    #[must_use]
    pub fn rows(&self) -> usize {
        let all = KeyRange::prefix(Vec::new());
        let count = |shard: &Shard| shard.rows.scan(&all, Limit::rows(usize::MAX), Direction::Forward);
        self.shards.iter().map(|shard| count(shard).expect("simulated storage works").len()).sum()
    }

    /// The ETag of a document.
    #[must_use]
    pub fn etag(&self, at: &Address) -> Option<ETag> {
        let shard = &self.shards[usize::from(shard_of(&at.collection, &at.key, self.count()).get())];
        let collection = shard.catalog.collection(&at.collection).expect("the collection exists");
        let newest = read::newest(&*shard.rows, collection.id, &at.key).expect("simulated storage works");
        newest.map(|(_, seen)| etag(self.timeline, seen.id, seen.version.plugin))
    }

    /// The document as readers see it, and its number of open conflicts.
    #[must_use]
    pub fn view(&self, at: &Address) -> Option<(View, u32)> {
        let shard = &self.shards[usize::from(shard_of(&at.collection, &at.key, self.count()).get())];
        let collection = shard.catalog.collection(&at.collection).expect("the collection exists");
        let newest = read::newest(&*shard.rows, collection.id, &at.key).expect("simulated storage works");
        newest.and_then(|(head, seen)| seen.view.map(|view| (view, head.conflicts)))
    }

    /// A function that reads a document at any time, also while the core writes.
    pub fn reader(&self, at: &Address) -> impl Fn() -> Option<View> + Send + use<> {
        let shard = &self.shards[usize::from(shard_of(&at.collection, &at.key, self.count()).get())];
        let collection = shard.catalog.collection(&at.collection).expect("the collection exists").id;
        let (rows, key) = (Arc::clone(&shard.rows), at.key.clone());
        move || {
            let newest = read::newest(&*rows, collection, &key).expect("simulated storage works");
            newest.and_then(|(_, seen)| seen.view)
        }
    }

    fn context(&self) -> Context {
        let nonce = Nonce::from_bytes(self.timeline.as_bytes().map(|byte| byte + 16 * self.starts));
        let incarnation = Incarnation { number: 1 + u32::from(self.starts), nonce };
        Context {
            catalog: Arc::new(self.shards[0].catalog.clone()),
            cluster: self.cluster,
            shards: self.count(),
            timeline: self.timeline,
            core: Author::new(Writer::core(self.cluster, self.timeline), &incarnation),
            now_ms: self.now_ms,
            resolvers: Arc::clone(&self.resolvers),
            health: Arc::default(),
            renewal: if self.renews { RENEWAL } else { RenewalRule { history_bytes: usize::MAX, ..RENEWAL } },
            has_current_links: true,
        }
    }

    fn count(&self) -> u16 {
        u16::try_from(self.shards.len()).expect("a core has few shards")
    }
}

impl Shard {
    /// Encodes, decodes and applies a record, as the log and the state machine do.
    fn propose(&mut self, now_ms: u64, effect: Effect) {
        self.index += 1;
        let command = Record::new(self.catalog.format, Scn::at_millis(now_ms), effect).encode();
        self.logged_bytes += command.bytes().len();
        let record = Record::decode(&command).expect("it was just encoded");
        let applied = apply(
            ShardView { header: &self.header, catalog: &self.catalog, intents: &Intents::default(), rows: &*self.rows },
            self.index,
            &record,
        );
        let application = applied.expect("simulated storage works");
        let is_installed = match &application.applied {
            Applied::Documents { first, .. } => first.iter().all(Option::is_some),
            applied => matches!(applied, Applied::Installed { .. }),
        };
        assert!(is_installed, "no other record comes between evaluation and apply");
        self.header.scn = application.scn;
        if let Some(catalog) = application.catalog {
            self.catalog = catalog;
        }
        let mut batch = application.batch;
        batch.put(header::key(), header::encode(&self.header));
        self.rows.commit(batch).expect("simulated storage works");
    }
}
