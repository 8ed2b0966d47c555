//! The json engine. It keeps each document in [Automerge](https://automerge.org), so that several replicas can change
//! the document at the same time and merge their changes.
//!
//! # How a document is kept
//!
//! An Automerge document is a history of *changes*. A change is the result of one write: a list of operations such as
//! "set the field `price` of this map to 5". It also names the changes that it builds on, which are the latest ones
//! that its writer had seen. The changes that no other change builds on are the *heads* of the document. They identify
//! the whole history, so a [`Version`] is mainly the list of heads. To merge two copies, each adds the changes that it
//! lacks. The result does not depend on the order in which replicas merge.
//!
//! A JSON object becomes an Automerge map and an array a list. A string is replaced as a whole, or is a Text if the
//! collection declares the field as text. The full table is in json/table.rs.
//!
//! Automerge is the history and the channel. What concurrent changes mean together is decided by the *tree*
//! (json/tree/mod.rs), and a *repair* (json/repair.rs) gives Automerge that result.
//!
//! # What a conflict is
//!
//! Two writers set `price` to 6 and to 7, and neither has seen the other's change. Automerge then keeps both values.
//! This is a *conflict*, and 6 and 7 are its *candidates*. It stays open until a writer who has seen all candidates
//! writes the field again. Changes to different fields, insertions into a list and edits of different words merge without
//! a conflict.
//!
//! # How a view is chosen
//!
//! Readers see one value for each field. The [`Chooser`] picks it: `Lww` takes the candidate with the latest time,
//! `Json` the one with the highest operation id, as Automerge does, and `Resolver` asks a plugin. The choice is
//! computed for each view. It is not written into the document unless somebody settles the conflict, so the candidates
//! stay available. Replicas with the same changes compute the same view.
//!
//! # What always holds
//!
//! - A write or delta that is rejected leaves the document unchanged.
//! - A document never contains a change without the changes that it builds on. A delta that would leave such a gap is
//!   rejected.
//! - A delete is not an Automerge change. It names the heads that it saw, and the document is deleted while deletes have
//!   seen all edits. A concurrent edit therefore brings the document back. Under a resolver, a delete also makes a change
//!   without content, so that the resolver can decide otherwise.
//! - Documents with equal versions have equal content, once their overruled deletes are recorded.
//!
//! | file | |
//! |---|---|
//! | json/local.rs, write/ | local writes: a PUT or patch becomes an Automerge change |
//! | json/settle.rs | settlements, by a person or by the core |
//! | json/splice.rs | splices of text fields |
//! | json/items.rs, difference.rs | which items of a list a writer changed, moved, added and removed |
//! | json/merge.rs, chunk.rs | merging changes of other replicas and clients, and checking them first |
//! | json/first.rs, first_write.rs | the first change, read and written without an Automerge document |
//! | json/actor.rs, marks.rs, provenance.rs | what a change says about its writer and its operations |
//! | json/lives.rs, undelete.rs | deletes, and documents that are created again or undeleted |
//! | json/shape.rs, graph/ | whether a document has concurrent changes, and their index |
//! | json/tree/, text/ | the merge of concurrent changes |
//! | json/repair.rs, original.rs, doubles.rs | writing its result into Automerge |
//! | json/twins.rs, confirmations.rs | what the core adds to a merge: conflicts about equal items, and values that a rule protects |
//! | json/walk.rs, sites.rs, choose.rs | views and conflicts |
//! | json/replay/ | what a resolver is asked, so that each write counts once |
//! | json/questions.rs, answers.rs, reliance.rs | what a resolver leaves to a person, and which of its versions a document builds on |
//! | json/runs.rs, transitions.rs, chain.rs | the versions and documents that the writers of changes saw |
//! | json/renew.rs | a new epoch: the same content with a short history |
//! | json/late/ | late changes of linked clusters, copied into a newer epoch |
//! | json/sync.rs | the sync protocol of Automerge clients |
//! | json/bytes.rs | the encoding of versions, deltas and saved documents |

mod actor;
mod answers;
mod bytes;
mod chain;
mod choose;
mod chunk;
mod confirmations;
mod difference;
mod doubles;
mod files;
mod first;
mod first_write;
mod graph;
mod headroom;
mod items;
mod late;
mod limits;
mod lives;
mod local;
mod marks;
mod merge;
mod original;
mod provenance;
mod questions;
mod rebased;
mod reliance;
mod renew;
mod repair;
mod replay;
mod restored;
mod runs;
mod settle;
mod shape;
mod sites;
mod splice;
pub mod sync;
mod table;
mod text;
mod times;
mod transitions;
mod tree;
mod twins;
mod undelete;
mod walk;
mod write;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};

use ::bytes::Bytes;
use automerge::transaction::{CommitOptions, Transactable};
use automerge::{ActorId, Automerge, ChangeHash, LoadOptions, ObjType, ROOT, ReadDoc, SaveOptions};
use serde_json::{Map, Value};

use self::bytes::{Changes, Corrections, Saved, SeenHeads};
use self::choose::Detail;
#[doc(hidden)]
pub use self::files::OwnChanges;
use self::graph::GraphCache;
pub(crate) use self::items::{UNIQUE_IDS, new_indices, token};
pub use self::late::is_other_copy;
use self::limits::{CORRECTION_BYTES, HISTORY_OPERATIONS_MAX, INFLATION_MAX, MEASURE_EVERY_BYTES};
use self::marks::ChangeMark;
use self::merge::{ChangeSource, UntrustedSender, guarded};
use self::original::{Original, Parts, Source};
pub(super) use self::questions::OpenQuestion;
pub(super) use self::reliance::Deciders;
#[doc(hidden)]
pub use self::reliance::Reliance;
pub use self::replay::three_way::merged;
pub(crate) use self::replay::three_way::{into_fields, lookup, set};
pub use self::runs::{ChangeRun, change_runs};
use self::shape::Shape;
pub(crate) use self::splice::{TypedEdits, adds_words, merged_by_context};
#[doc(hidden)]
pub use self::splice::{as_splices, spliced, spliced_lengths};
pub use self::splice::{merged_by_character, splices_between, texts};
pub(crate) use self::table::same;
pub(crate) use self::times::{LastWrite, LastWrites};
#[doc(hidden)]
pub use self::transitions::{Transition, has_claims};
use self::walk::Reader;
use super::lineage::SharedDocument;
use super::{
    AssessedConflicts, AssessedView, Author, Basis, Delta, Engine, Error, FirstVersion, MergeDocument, OpenConflicts,
    Renewed, Settling, Version, Viewed, Write, WriteContext,
};
use crate::document::View;
use crate::ids::Writer;
use crate::limits::{HISTORY_BYTES_MAX, TEMPLATE_BYTES_MAX, TEXT_FIELDS_MAX};
use crate::policy::{Chooser, ConflictSet};

/// The actor of every genesis change. The genesis is the change that writes a collection's template.
const GENESIS_ACTOR: [u8; 16] = *b"skerry genesis 0";
/// Length of a replica's actor, in bytes: the author's 16 bytes and a number. Actors of Automerge clients never have
/// such a length. They have 16 bytes, and for writes to a past version Automerge puts four bytes and a number in front
/// of these.
const REPLICA_ACTOR_BYTES: RangeInclusive<usize> = 17..=20;

/// The settings of a collection in the json engine. They are fixed when the collection is created.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct JsonSettings {
    /// The initial content of every document. All replicas create it with the same change, the genesis. So when two
    /// replicas create a document offline, both write into the same objects, arrays and Texts. Without a template,
    /// documents start empty.
    pub template: Option<Map<String, Value>>,
    /// JSON Pointers of the text fields. Their strings merge by character. Fields inside arrays cannot be text fields.
    pub text: Vec<String>,
}

/// Creates and loads the documents of one collection.
#[derive(Debug, Clone)]
pub struct JsonEngine {
    empty: JsonDocument,
}

impl JsonEngine {
    /// The engine for a collection with these settings.
    ///
    /// # Errors
    /// [`Error::Document`] when the template is not a valid document. [`Error::Limit`] when the template is longer than
    /// [`TEMPLATE_BYTES_MAX`] or there are more than [`TEXT_FIELDS_MAX`] text fields. [`Error::Malformed`] when a text
    /// field is not a JSON Pointer.
    pub fn new(settings: JsonSettings) -> Result<Self, Error> {
        within("the text fields of a collection", settings.text.len(), TEXT_FIELDS_MAX)?;
        if let Some(field) = settings.text.iter().find(|field| !field.starts_with('/')) {
            let reason = format!("{field:?} does not start with a slash, as a JSON Pointer does");
            return Err(Error::Malformed { what: "a text field", reason });
        }
        let text: BTreeSet<_> = settings.text.into_iter().collect();
        let template = settings.template.unwrap_or_default();
        local::valid(&template)?;
        within("the bytes of a template", View::of(&template)?.bytes().len(), TEMPLATE_BYTES_MAX)?;
        let document = if template.is_empty() { Arc::clone(&BLANK) } else { genesis(&template, &text) };
        let genesis = document.get_heads().first().copied();
        let parts = Source { document: &*document, shown: &BTreeSet::new() }.parts(&ROOT, ObjType::Map, 0);
        let originals = if let Parts::Fields(fields) = parts { fields } else { Vec::new() };
        let settings = Arc::new(Settings { text, genesis, template, originals });
        let empty = JsonDocument::new(settings, document, false, Corrections::new(), 0);
        Ok(Self { empty })
    }
}

/// The document without any change, which all collections without a template share.
static BLANK: LazyLock<Arc<Automerge>> = LazyLock::new(|| genesis(&Map::new(), &BTreeSet::new()));

/// A document that contains only the template. The change that writes it is the same on every replica.
fn genesis(template: &Map<String, Value>, text: &BTreeSet<String>) -> Arc<Automerge> {
    let mut document = Automerge::new_with_encoding(table::TEXT_ENCODING).with_actor(ActorId::from(GENESIS_ACTOR));
    let mut transaction = document.transaction();
    let is_text = |path: &[String]| table::is_text_field(text, path);
    let ordered: BTreeMap<_, _> = template.iter().collect();
    for (name, field) in ordered {
        let value = table::to_automerge(field, &mut vec![name.clone()], &is_text);
        let written = match value {
            automerge::hydrate::Value::Scalar(scalar) => transaction.put(ROOT, name, scalar),
            value => transaction.batch_create_object(ROOT, name, &value, false).map(|_| ()),
        };
        written.expect("an empty document takes any field");
    }
    transaction.commit_with(CommitOptions::default().with_time(0));
    Arc::new(document)
}

impl Engine for JsonEngine {
    fn empty(&self) -> Box<dyn MergeDocument> {
        Box::new(JsonDocument { graph: GraphCache::default(), ..self.empty.clone() })
    }

    fn load(&self, saved: &Bytes) -> Result<Box<dyn MergeDocument>, Error> {
        let Saved { document: content, deleted, corrections } = Saved::decode(saved)?;
        let malformed = |reason: String| Error::Malformed { what: "a saved document", reason };
        let options = LoadOptions::new().text_encoding(table::TEXT_ENCODING);
        let loaded = guarded("a saved document", || Automerge::load_with_options(&content, options))?;
        let document = loaded.map_err(|error| malformed(error.to_string()))?;
        let settings = Arc::clone(&self.empty.settings);
        if let Some(missing) = document.get_missing_deps(&settings.genesis.into_iter().collect::<Vec<_>>()).first() {
            return Err(malformed(format!("it lacks the change {missing}")));
        }
        Ok(Box::new(JsonDocument::new(settings, Arc::new(document), deleted, corrections, content.len())))
    }

    fn first_version(&self, delta: &Delta, author: &Author, now_ms: i64) -> Option<FirstVersion> {
        let sender = UntrustedSender { author: Some(author), now_ms };
        self.empty.clone().first_version(delta, ChangeSource::Untrusted(sender))
    }

    fn first_write(&self, write: &Write, context: &WriteContext<'_>, basis: Basis<'_>) -> Option<FirstVersion> {
        let Write::Put(fields) = write else { return None };
        self.empty.first_put(fields, context, basis)
    }

    fn first_linked_version(&self, delta: &Delta) -> Option<FirstVersion> {
        self.empty.clone().first_version(delta, ChangeSource::LinkedCluster)
    }

    fn version_of(&self, before: Option<&Version>, deltas: &[Delta]) -> Option<Version> {
        let before = match before {
            Some(before) => SeenHeads::decode(before).ok()?,
            None => self.empty.seen(),
        };
        seen_after(before, deltas).map(|seen| seen.encode())
    }

    fn version_with(&self, delta: &Delta, _: &Writer, _: (u32, u64)) -> Option<Version> {
        let Changes { chunks, mut deletes, .. } = Changes::decode(delta).ok()?;
        let seen = match deletes.pop() {
            Some(heads) => SeenHeads { heads, deleted: true, corrections: None },
            None => SeenHeads { heads: vec![late::last_write(&chunks)?], ..SeenHeads::default() },
        };
        Some(seen.encode())
    }
}

/// The number of operations in a delta, which determines the cost of merging it. 0 for a delta that this engine cannot
/// read.
#[must_use]
pub fn operations(delta: &Delta) -> usize {
    let chunks = Changes::decode(delta).map(|changes| changes.chunks).unwrap_or_default();
    chunks.iter().map(|chunk| chunk::operations(chunk).unwrap_or_default()).sum()
}

/// The heads of a document at `before` after merging these deltas, found without decoding the changes: only their
/// hashes and dependencies are read. `None` when that is not enough, for example when a change builds on an older
/// change than the heads.
fn seen_after(before: SeenHeads, deltas: &[Delta]) -> Option<SeenHeads> {
    if before.deleted && !deltas.is_empty() {
        return None;
    }
    let mut heads: BTreeSet<_> = before.heads.iter().copied().collect();
    let mut known = heads.clone();
    for delta in deltas {
        let Changes { chunks, deletes, corrections } = Changes::decode(delta).ok()?;
        if !deletes.is_empty() || !corrections.is_empty() {
            return None;
        }
        for chunk in chunks {
            let chunk::Named { hash, dependencies } = chunk::named(&chunk).ok()?;
            for dependency in dependencies {
                heads.remove(&dependency);
                if !known.contains(&dependency) {
                    return None;
                }
            }
            if known.insert(hash) {
                heads.insert(hash);
            }
        }
    }
    Some(SeenHeads { heads: heads.into_iter().collect(), ..before })
}

#[derive(Debug)]
pub(crate) struct Settings {
    text: BTreeSet<String>,
    /// The change that writes the template; `None` without a template.
    genesis: Option<ChangeHash>,
    template: Map<String, Value>,
    /// The same fields, to be copied into a document that is created again.
    originals: Vec<(String, Original)>,
}

/// The last change of an actor to a document.
#[derive(Debug, Clone, Copy, Default)]
struct ActorProgress {
    sequence: u64,
    /// The highest operation counter of the change. For a change without operations, that of the change before it.
    counter: u64,
}

/// An estimate of the size of a document's history, so that it need not be encoded each time.
#[derive(Debug, Clone, Copy, Default)]
struct HistorySize {
    /// Size of the history when it was last encoded, in bytes.
    measured: usize,
    /// Whether `measured` is the size after compression.
    is_compressed: bool,
    /// Size of all changes since then, in bytes before compression.
    added: usize,
}

/// A document in the json engine.
#[derive(Debug, Clone)]
pub struct JsonDocument {
    settings: Arc<Settings>,
    /// Clones share it until one of them is changed.
    document: Arc<Automerge>,
    /// Whether the document is deleted: deletes have seen all its edits.
    deleted: bool,
    /// The latest edits that deletes have seen, if other edits keep the document alive. The next repair records them.
    overruled: Vec<ChangeHash>,
    corrections: Corrections,
    actors: BTreeMap<ActorId, ActorProgress>,
    /// The highest operation counter of all changes.
    counter: u64,
    history: HistorySize,
    /// The size of the history from which a new epoch is tried, in bytes. 0 until an attempt was in vain.
    renewed_from: usize,
    graph: GraphCache,
    shape: Shape,
}

/// The names of the limits on a document's history, for error messages.
const HISTORY_BYTES: &str = "the bytes of a document's history";
const HISTORY_OPERATIONS: &str = "the operations of a document's history";

fn within(what: &'static str, found: usize, max: usize) -> Result<(), Error> {
    if found > max { Err(Error::Limit { what, found, max }) } else { Ok(()) }
}

/// The size of a document's history.
#[derive(Clone, Copy)]
struct Extent {
    bytes: usize,
    operations: usize,
}

impl Extent {
    /// Checks that the history is within its limits.
    fn check(self) -> Result<(), Error> {
        within(HISTORY_BYTES, self.bytes, HISTORY_BYTES_MAX)?;
        within(HISTORY_OPERATIONS, self.operations, HISTORY_OPERATIONS_MAX)
    }

    fn plus(self, bytes: usize, operations: usize) -> Self {
        Self { bytes: self.bytes.saturating_add(bytes), operations: self.operations.saturating_add(operations) }
    }
}

impl JsonDocument {
    fn new(
        settings: Arc<Settings>,
        document: Arc<Automerge>,
        deleted: bool,
        corrections: Corrections,
        saved_bytes: usize,
    ) -> Self {
        let (mut actors, mut counter) = (BTreeMap::<ActorId, ActorProgress>::new(), 0);
        let mut shape = Shape::default();
        for change in document.get_changes_meta(&[]) {
            shape.add(&change, &document);
            counter = counter.max(change.max_op);
            actors.insert(change.actor.into_owned(), ActorProgress { sequence: change.seq, counter: change.max_op });
        }
        let history = HistorySize { measured: saved_bytes, is_compressed: saved_bytes > 0, added: 0 };
        Self {
            settings,
            document,
            deleted,
            corrections,
            actors,
            counter,
            history,
            renewed_from: 0,
            overruled: Vec::new(),
            graph: GraphCache::default(),
            shape,
        }
    }

    /// A copy for another thread. It does not share the index of the history, so neither copy outdates that of the other.
    #[doc(hidden)]
    #[must_use]
    pub fn detached(&self) -> Self {
        Self { graph: self.graph.detached(), ..self.clone() }
    }

    /// The Automerge document, to be changed. It is copied first if a clone shares it.
    fn document_mut(&mut self) -> &mut Automerge {
        Arc::make_mut(&mut self.document)
    }

    fn add_to_shape(&mut self, hash: &ChangeHash) {
        if let Some(change) = self.document.get_change_meta_by_hash(hash) {
            self.shape.add(&change, &self.document);
        }
    }

    fn knows(&self, hash: &ChangeHash) -> bool {
        self.counter_of(hash).is_some()
    }

    /// The highest operation counter of a change; `None` if the document does not contain the change.
    fn counter_of(&self, hash: &ChangeHash) -> Option<u64> {
        self.document.get_change_meta_by_hash(hash).map(|change| change.max_op)
    }

    /// Whether a document with these heads was never written to. It may contain the genesis.
    fn is_unwritten(&self, heads: &[ChangeHash]) -> bool {
        heads.iter().all(|head| Some(*head) == self.settings.genesis)
    }

    /// Whether readers see a document: somebody has written to it, and it is not deleted.
    fn exists(&self) -> bool {
        !self.deleted && !self.is_unwritten(&self.document.get_heads())
    }

    fn reader<'a>(&'a self, heads: Option<&'a [ChangeHash]>) -> Reader<'a> {
        Reader { document: &self.document, heads, corrections: &self.corrections }
    }

    /// Decodes a version and checks that this document contains it.
    fn at(&self, version: &Version) -> Result<SeenHeads, Error> {
        let seen = SeenHeads::decode(version)?;
        if seen.heads.iter().all(|head| self.knows(head)) { Ok(seen) } else { Err(Error::UnknownBase) }
    }

    /// The size of the history before compression, which counts in memory and when a sync frame is inflated. If the
    /// estimate is close to the limit, the history is encoded to measure its real size.
    fn extent(&mut self) -> Extent {
        let HistorySize { measured, is_compressed, added } = self.history;
        let most = if is_compressed { measured.saturating_mul(INFLATION_MAX) } else { measured };
        let is_estimate = is_compressed || added > MEASURE_EVERY_BYTES;
        if most.saturating_add(added) > HISTORY_BYTES_MAX - MEASURE_EVERY_BYTES && is_estimate {
            let options = SaveOptions { deflate: false, retain_orphans: false };
            let measured = self.document.save_with_options(options).len();
            self.history = HistorySize { measured, is_compressed: false, added: 0 };
        }
        let operations = usize::try_from(self.document.stats().num_ops).unwrap_or(usize::MAX);
        let corrections = self.corrections.len() * CORRECTION_BYTES;
        Extent { bytes: self.history.measured + self.history.added + corrections, operations }
    }

    fn saved_document(&self) -> Vec<u8> {
        self.document.save_with_options(SaveOptions { deflate: true, retain_orphans: false })
    }

    fn seen(&self) -> SeenHeads {
        let corrections = bytes::digest(&self.corrections);
        SeenHeads { heads: self.document.get_heads(), deleted: self.deleted, corrections }
    }
}

/// The view of a document that does not exist.
const NOTHING: Viewed = Viewed { view: None, conflicts: 0, fallback: None, failed: false };

impl MergeDocument for JsonDocument {
    fn version(&self) -> Version {
        self.seen().encode()
    }

    fn apply(&mut self, write: &Write, context: &WriteContext<'_>) -> Result<Option<Delta>, Error> {
        self.apply_seen(write, context, Basis::new(Chooser::Lww, true))
    }

    fn apply_seen(
        &mut self,
        write: &Write,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Option<Delta>, Error> {
        Ok(self.write(write, context, basis)?.map(Changes::encode))
    }

    fn conclude(&mut self, author: &Author, chooser: Chooser<'_>, settle: bool) -> Result<(Viewed, Vec<Delta>), Error> {
        let (assessed, deltas) = self.conclude(author, chooser, Settling { is_on: settle, revoked: &[] })?;
        Ok((assessed.viewed, deltas))
    }

    fn conclude_and_assess(
        &mut self,
        author: &Author,
        chooser: Chooser<'_>,
        settling: Settling<'_>,
    ) -> Result<(AssessedView, Vec<Delta>), Error> {
        self.conclude(author, chooser, settling)
    }

    fn merge(&mut self, delta: &Delta) -> Result<bool, Error> {
        Ok(!self.take(Changes::decode(delta)?, ChangeSource::Trusted)?.is_empty())
    }

    fn merge_all(&mut self, deltas: &[Delta]) -> Result<bool, Error> {
        // The time of one merge grows with the size of the document, so all deltas are merged at once.
        Ok(!self.take(Changes::decode_all(deltas)?, ChangeSource::Trusted)?.is_empty())
    }

    fn merge_linked(&mut self, deltas: &[Delta]) -> Result<Option<Delta>, Error> {
        let taken = self.take(Changes::decode_all(deltas)?, ChangeSource::LinkedCluster)?;
        Ok((!taken.is_empty()).then(|| taken.encode()))
    }

    fn includes(&self, version: &Version) -> bool {
        let (Ok(theirs), own) = (self.at(version), self.seen()) else { return false };
        // A digest does not show which document has more corrections. Unless it is the same, some may be missing.
        let has_corrections = theirs.corrections.is_none() || theirs.corrections == own.corrections;
        theirs.heads != own.heads || ((own.deleted || !theirs.deleted) && has_corrections)
    }

    fn merge_from(&mut self, delta: &Delta, author: &Author, now_ms: i64) -> Result<Delta, Error> {
        let sender = UntrustedSender { author: Some(author), now_ms };
        Ok(self.take(Changes::decode(delta)?, ChangeSource::Untrusted(sender))?.encode())
    }

    fn reconcile(&mut self, before: &Version, author: &Author) -> Result<Option<Delta>, Error> {
        self.repair(before, author, Chooser::Lww)
    }

    fn repair(&mut self, before: &Version, author: &Author, chooser: Chooser<'_>) -> Result<Option<Delta>, Error> {
        Ok(self.repair_merge(&self.at(before)?, author, chooser)?.into_delta())
    }

    fn clear_deleted(&mut self, before: &Version, author: &Author) -> Result<Option<Delta>, Error> {
        Ok(self.record_merge(&self.at(before)?, author)?.into_delta())
    }

    fn has_overruled_delete(&self) -> bool {
        !self.overruled.is_empty()
    }

    fn join(&mut self, author: &Author, time_ms: i64) -> Option<Delta> {
        self.join(author, time_ms).map(Changes::encode)
    }

    fn is_known_deleted_to(&self, delta: &Delta) -> bool {
        let knows = |change: automerge::Change| {
            self.is_unwritten(change.deps())
                || ChangeMark::of(change.actor_id(), change.message()) == ChangeMark::Begins
        };
        let first = Changes::decode(delta).ok().and_then(|changes| changes.chunks.into_iter().next());
        first.and_then(|first| chunk::decode(&first).ok()).is_none_or(knows)
    }

    fn built_on(&self, delta: &Delta, reapplied: &BTreeMap<Version, Version>) -> Option<Version> {
        let Changes { chunks, deletes, .. } = Changes::decode(delta).ok()?;
        let changes = chunks.iter().map(|chunk| chunk::named(chunk).ok()).collect::<Option<Vec<_>>>()?;
        let named = changes.iter().flat_map(|change| &change.dependencies).chain(deletes.iter().flatten());
        let named: BTreeSet<_> = named.copied().filter(|hash| changes.iter().all(|own| own.hash != *hash)).collect();
        if changes.is_empty() && deletes.is_empty() {
            return None;
        }
        let present = |head: ChangeHash| {
            let version = |heads| SeenHeads { heads, ..SeenHeads::default() }.encode();
            match reapplied.get(&version(vec![head])) {
                Some(now) => SeenHeads::decode(now).ok()?.heads.first().copied(),
                None => Some(head),
            }
        };
        let mut heads = named.into_iter().map(present).collect::<Option<Vec<_>>>()?;
        heads.sort_unstable();
        let is_here = (self.exists() || !self.is_unwritten(&heads)) && heads.iter().all(|head| self.knows(head));
        is_here.then(|| SeenHeads { heads, ..SeenHeads::default() }.encode())
    }

    fn left_by(&self, delta: &Delta) -> Option<Version> {
        let chunks = Changes::decode(delta).ok()?.chunks;
        let heads = vec![chunk::named(chunks.last()?).ok()?.hash];
        Some(SeenHeads { heads, ..SeenHeads::default() }.encode())
    }

    fn merge_all_from(&mut self, deltas: &[&Delta], author: &Author, now_ms: i64) -> Option<Vec<Delta>> {
        let all = Changes::decode_all(deltas.iter().copied()).ok()?;
        // Whether a delete covers the whole document depends on the changes that follow it.
        if !all.deletes.is_empty() {
            return None;
        }
        let (sent, claimed) = (all.chunks.len(), all.corrections.clone());
        let taken = self.take(all, ChangeSource::Untrusted(UntrustedSender { author: Some(author), now_ms })).ok()?;
        if taken.is_empty() {
            return Some(Vec::new());
        }
        let as_sent = taken.chunks.len() == sent && taken.deletes.is_empty() && taken.corrections == claimed;
        Some(if as_sent { deltas.iter().map(|delta| (*delta).clone()).collect() } else { vec![taken.encode()] })
    }

    fn delta(&self, since: &Version) -> Result<Delta, Error> {
        let (then, now) = (self.at(since)?, self.seen());
        let changes = self.document.get_changes(&then.heads);
        let new: BTreeSet<_> = changes.iter().map(automerge::Change::hash).collect();
        let mut corrections = self.corrections.clone();
        if then.corrections == now.corrections {
            corrections.retain(|hash, _| new.contains(hash));
        }
        let deleted_since = now.deleted && (&then.heads, then.deleted) != (&now.heads, now.deleted);
        let overruled = (!self.overruled.is_empty()).then(|| self.overruled.clone());
        let deletes = deleted_since.then_some(now.heads).or(overruled).into_iter().collect();
        let chunks = changes.iter().map(|change| change.raw_bytes().to_vec()).collect();
        Ok(Changes { chunks, deletes, corrections }.encode())
    }

    fn view(&self, chooser: Chooser<'_>) -> Result<Viewed, Error> {
        Ok(self.decide_now(chooser, Detail::View)?.viewed())
    }

    fn assess(&self, chooser: Chooser<'_>) -> Result<AssessedView, Error> {
        Ok(self.decide_now(chooser, Detail::View)?.assessed())
    }

    fn assess_conflicts(&self, chooser: Chooser<'_>) -> Result<AssessedConflicts, Error> {
        Ok(self.decide_now(chooser, Detail::Conflicts)?.into_conflicts())
    }

    fn view_at(&self, version: &Version, chooser: Chooser<'_>) -> Result<Viewed, Error> {
        let seen = self.at(version)?;
        if seen.deleted || self.is_unwritten(&seen.heads) {
            return Ok(NOTHING);
        }
        Ok(self.decide(Some(&seen.heads), chooser, Detail::View)?.viewed())
    }

    fn conflicts(&self) -> Result<ConflictSet, Error> {
        if self.exists() { self.all_conflicts() } else { Ok(ConflictSet::default()) }
    }

    fn open(&self, chooser: Chooser<'_>) -> Result<OpenConflicts, Error> {
        Ok(self.assess_conflicts(chooser)?.open)
    }

    fn renewed(&mut self, context: &WriteContext<'_>, chooser: Chooser<'_>) -> Result<Option<Renewed>, Error> {
        let renewed = self.renewed(context, chooser)?;
        Ok(renewed.map(|(next, created)| (Box::new(next) as _, created)))
    }

    fn as_json(&mut self) -> Option<&mut JsonDocument> {
        Some(self)
    }

    fn json(&self) -> Option<&JsonDocument> {
        Some(self)
    }

    fn as_shared(&mut self) -> Option<&mut dyn SharedDocument> {
        Some(self)
    }

    fn save(&self) -> Bytes {
        let document = self.saved_document();
        Saved { document, deleted: self.deleted, corrections: self.corrections.clone() }.encode()
    }

    fn memory_bytes(&self) -> usize {
        let stats = self.document.stats();
        let count = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let (changes, operations) = (count(stats.num_changes), count(stats.num_ops));
        let content = self.history.measured + self.history.added;
        let content = content.saturating_sub(changes.saturating_mul(CHANGE_OVERHEAD_BYTES));
        let history = changes.saturating_mul(CHANGE_MEMORY_BYTES) + operations.saturating_mul(OPERATION_MEMORY_BYTES);
        EMPTY_MEMORY_BYTES + history + content + self.graph.last().map_or(0, |graph| graph.memory_bytes)
    }

    fn scratch(&self) -> Box<dyn MergeDocument> {
        Box::new(self.clone())
    }
}

/// Constants to estimate the memory of a document, in bytes: the memory for a change, the memory for an operation, and
/// the part of an encoded change that is neither values nor names. For counters, texts, lists and maps with up to
/// 10,000 changes, the estimate is within a third of what a counting allocator measures.
const CHANGE_MEMORY_BYTES: usize = 190;
const OPERATION_MEMORY_BYTES: usize = 40;
const CHANGE_OVERHEAD_BYTES: usize = 120;
/// The memory of even the smallest document, in bytes. Automerge allocates each of its columns.
const EMPTY_MEMORY_BYTES: usize = 12 << 10;
