//! Merge engines. An engine keeps documents that several replicas can change at the same time, and merges their changes
//! so that all replicas reach the same content.
//!
//! There are two engines: [`json`] keeps JSON documents in Automerge, [`state`] keeps states that a merge policy
//! defines. Both implement [`Engine`], which creates and loads documents, and [`MergeDocument`], one document in
//! memory:
//!
//! - [`apply`](MergeDocument::apply) makes a local write and returns a [`Delta`], the changes to send to other
//!   replicas.
//! - [`merge`](MergeDocument::merge) takes a delta from another replica.
//! - [`version`](MergeDocument::version) says which changes the document contains, as a [`Version`].
//! - [`view`](MergeDocument::view) computes the JSON document that readers see.
//!
//! Only the engine understands the bytes of deltas and versions. Storage, replication, sync and HTTP just pass them on.

pub mod json;
pub mod lineage;
pub mod rebase;
pub mod reissue;
pub mod state;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::document::{self, View};
use crate::ids::{Epoch, Incarnation, PluginDigest, Writer};
use crate::limits::CLIENT_AHEAD_MS_MAX;
use crate::policy::{Chooser, Conflict, ConflictCount, ConflictSet};

/// Why an engine rejected a write or a delta. The document is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The bytes are damaged, or this version of the engine cannot read them.
    #[error("{what} cannot be read: {reason}")]
    Malformed {
        /// The name of the data, such as `a saved document`.
        what: &'static str,
        /// What is wrong with the data.
        reason: String,
    },
    /// A change builds on another change that the document does not contain.
    #[error("the change builds on {change}, which this replica does not have")]
    MissingDependency {
        /// The missing change: its hash in hexadecimal, or its author and number.
        change: String,
    },
    /// A replica sent a change that another replica made.
    #[error("the change is by actor {actor}, but the actors of {origin} start with {expected}")]
    WrongActor {
        /// The Automerge actor of the change.
        actor: String,
        /// The replica that sent the change.
        origin: Writer,
        /// The first bytes of the sender's own actors, in hexadecimal.
        expected: String,
    },
    /// Two different changes have the same actor and sequence number.
    #[error("actor {actor} has already used sequence number {sequence} for another change")]
    SequenceReused {
        /// The Automerge actor of both changes.
        actor: String,
        /// The sequence number of both changes.
        sequence: u64,
    },
    /// A limit would be exceeded.
    #[error("{what} would be {found}, the limit is {max}")]
    Limit {
        /// The name of the limited quantity.
        what: &'static str,
        /// The value that the quantity would have.
        found: usize,
        /// The limit.
        max: usize,
    },
    /// The document has never been at the version that the caller named.
    #[error("the base version does not belong to this document")]
    UnknownBase,
    /// The delta belongs to a document that others have deleted, and the key has a new one.
    #[error("the document was deleted and created again meanwhile")]
    CreatedAgain,
    /// The policy refuses the write or the delta.
    #[error("{reason}")]
    Refused {
        /// The reason, in one sentence.
        reason: String,
    },
    /// The policy's plugin failed through its own fault. It fails in the same way on every replica.
    #[error("{reason}")]
    PluginFailed {
        /// What the plugin did wrong, in one sentence.
        reason: String,
    },
    /// The document would not be valid after the write.
    #[error(transparent)]
    Document(#[from] document::Error),
    /// This replica cannot run the policy's plugin at the moment. Try again later.
    #[error("{reason}")]
    Unavailable {
        /// Why the plugin cannot run.
        reason: String,
    },
}

/// The set of changes that a document contains, encoded by its engine. Documents with equal versions have equal
/// content.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Version(pub Bytes);

/// Changes that one replica sends to another, encoded by the engine. Merging a delta twice has no further effect.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Delta(pub Bytes);

/// The replica that makes a write, in one of its incarnations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Author {
    /// The replica.
    pub origin: Writer,
    /// The number of the replica's incarnation.
    pub incarnation: u32,
    /// The first 16 bytes of the replica's Automerge actors; see [`Incarnation::actor`].
    pub actor: [u8; 16],
}

impl Author {
    /// The replica `origin` in this incarnation.
    #[must_use]
    pub fn new(origin: Writer, incarnation: &Incarnation) -> Self {
        let actor = incarnation.actor(&origin);
        Self { origin, incarnation: incarnation.number, actor }
    }
}

/// A write to a document.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Write {
    /// Makes the document read like this. Only the differences to the version that the writer saw are written, so
    /// conflicts in unchanged fields stay open.
    Put(Map<String, Value>),
    /// Applies a merge patch (RFC 7396). Every field in the patch is written, even if its value stays the same.
    Patch(Value),
    /// Deletes the document. It comes back if another replica changed it without knowing of the delete.
    Delete,
    /// Applies an operation: one of the merge policy in the state engine, or splices of text fields in the json engine.
    Operation(Value),
    /// Ends open conflicts.
    Settle(Settlement),
    /// Merges changes that Automerge clients made.
    Merge {
        /// The changes.
        delta: Delta,
        /// The epoch of the document to which the clients made them.
        epoch: Epoch,
    },
}

/// The values with which open conflicts of a document end.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Settlement {
    /// The result for each conflict, by the conflict's JSON Pointer. The write is refused if one of these conflicts is
    /// not open.
    pub conflicts: BTreeMap<String, Settled>,
    /// Fields to write at the top level of the document: the notes of the resolver that decided the conflicts.
    pub notes: BTreeMap<String, Value>,
}

/// The result of a settled conflict.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Settled {
    /// The field or item gets this value.
    Value(Value),
    /// The field or item is removed.
    Removed,
}

impl From<Option<Value>> for Settled {
    /// The result that keeps what the view shows; `None` if it leaves the field or item out.
    fn from(shown: Option<Value>) -> Self {
        shown.map_or(Self::Removed, Self::Value)
    }
}

/// An open conflict, and what the view shows for it.
#[derive(Debug, Clone, PartialEq)]
pub struct Open {
    /// The conflict.
    pub conflict: Conflict,
    /// The value in the view; `None` when the view leaves the field or item out.
    pub shown: Option<Value>,
    /// Whether the resolver decided this conflict. Otherwise the built-in order did.
    pub by_plugin: bool,
}

/// The open conflicts of a document, and what its view shows for them.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct OpenConflicts {
    /// The conflicts, ordered by path.
    pub conflicts: Vec<Open>,
    /// The notes that the resolver adds to the view.
    pub notes: BTreeMap<String, Value>,
}

/// The open conflicts of a document, and which of them wait for a person.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Default)]
pub struct AssessedConflicts {
    pub open: OpenConflicts,
    /// The reasons of the resolver's open questions, by their paths.
    pub questions: BTreeMap<String, String>,
    pub waiting: BTreeSet<String>,
    /// Whether the next write keeps the notes, as it does under a document resolver.
    pub notes_are_fields: bool,
}

/// A view, and whether one of its conflicts waits for a person. A deleted document can have an open question.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq)]
pub struct AssessedView {
    pub viewed: Viewed,
    pub waits: bool,
    /// How many of its conflicts are only questions.
    pub questions: u32,
}

impl AssessedView {
    #[must_use]
    pub fn count(&self) -> ConflictCount {
        ConflictCount::new(self.viewed.conflicts, self.waits).with_questions(self.questions)
    }
}

/// Without a resolver, every conflict waits.
impl From<Viewed> for AssessedView {
    fn from(viewed: Viewed) -> Self {
        Self { waits: viewed.conflicts > 0, questions: 0, viewed }
    }
}

/// Which decisions the core writes into a document.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default)]
pub struct Settling<'a> {
    /// Whether the collection has `settle`.
    pub is_on: bool,
    /// Versions of the resolver that were rolled back. Their settlements are decided again.
    pub revoked: &'a [PluginDigest],
}

/// Who makes a write, when, and on which version.
#[derive(Debug, Clone)]
pub struct WriteContext<'a> {
    /// The replica that makes the write.
    pub author: &'a Author,
    /// The time of the write, in milliseconds since 1970.
    pub time_ms: i64,
    /// The sequence number for the new change. The author never uses it for another change in the same incarnation, not
    /// even after it has deleted its copy of the document. `None` lets the engine count the author's changes to this
    /// document.
    pub number: Option<u64>,
    /// The version that the writer saw; `None` for the current one.
    pub base: Option<&'a Version>,
    /// The view that the writer saw at that version; `None` if there was no document.
    pub seen: Option<&'a Map<String, Value>>,
}

/// How the view that a writer saw was decided.
#[derive(Clone, Copy)]
pub struct Basis<'a> {
    /// `None` if the collection has a resolver that this replica cannot run.
    chooser: Option<Chooser<'a>>,
    is_decided: bool,
    has_legacy_core: bool,
    /// The version of the resolver that has computed the view, if that may not be the chooser.
    decided_by: Option<PluginDigest>,
    /// Set if the write is the result of a merge by content.
    late: Option<&'a rebase::LateMerge>,
    /// The paths of the questions that the write answers.
    answers: &'a [String],
    /// Has the values of these answers.
    settlement: Option<&'a Settlement>,
    /// Whether an answer records its value, so that concurrent answers are compared.
    compares_answers: bool,
    /// Whether the write makes a change even if the view stays the same.
    is_needed: bool,
}

impl<'a> Basis<'a> {
    /// `chooser` is the collection's. `is_decided` is `false` if the writer saw the built-in order in place of the
    /// resolver's decision.
    #[must_use]
    pub fn new(chooser: Chooser<'a>, is_decided: bool) -> Self {
        Self { chooser: Some(chooser), ..Self::without_resolver(is_decided) }
    }

    /// With `true`, the core shows Automerge's own merges, and the write follows the rules of such a core. Otherwise the
    /// document would change when the core is upgraded.
    #[must_use]
    pub fn with_legacy_core(self, has_legacy_core: bool) -> Self {
        Self { has_legacy_core, ..self }
    }

    /// Like [`Self::new`], for a replica that cannot run the collection's resolver. It may still show a decision of the core.
    #[must_use]
    pub fn without_resolver(is_decided: bool) -> Self {
        Self {
            chooser: None,
            is_decided,
            has_legacy_core: false,
            decided_by: None,
            late: None,
            answers: &[],
            settlement: None,
            compares_answers: false,
            is_needed: false,
        }
    }

    /// Names the version of the resolver that has computed the view which the writer saw.
    #[doc(hidden)]
    #[must_use]
    pub fn decided_by(self, decided_by: Option<PluginDigest>) -> Self {
        Self { decided_by, ..self }
    }

    /// Pass `true` only if all core nodes and linked clusters compare answers. An older one would compute another view.
    #[doc(hidden)]
    #[must_use]
    pub fn comparing_answers(self, compares_answers: bool) -> Self {
        Self { compares_answers, ..self }
    }

    /// Equal for two bases of one collection that give a write the same change, unless it is late.
    #[doc(hidden)]
    #[must_use]
    pub fn identity(&self) -> impl Serialize + use<> {
        (
            self.chooser.map(Chooser::version),
            self.is_decided,
            self.has_legacy_core,
            self.decided_by,
            self.compares_answers,
        )
    }

    /// Lets the write record the questions of the merge that has led to it.
    #[doc(hidden)]
    #[must_use]
    pub fn after(self, late: &'a rebase::LateMerge) -> Self {
        Self { late: Some(late).filter(|late| !late.deciders.is_empty() || late.has_questions()), ..self }
    }
}

/// A document as a reader sees it.
#[derive(Debug, Clone, PartialEq)]
pub struct Viewed {
    /// The view; `None` when the document is deleted or was never written.
    pub view: Option<View>,
    /// The number of open conflicts.
    pub conflicts: u32,
    /// Why the built-in order decided the conflicts instead of the policy's plugin; `None` when there was no such
    /// failure.
    pub fallback: Option<String>,
    /// Whether the fallback is the plugin's own fault: it trapped, exceeded a limit or broke the contract.
    pub failed: bool,
}

/// The effective time of a change from an edge or an Automerge client, which decides conflicts. It is the time that the
/// writer claims. If that is more than [`CLIENT_AHEAD_MS_MAX`] ahead of the core's time, the time at which the change
/// reached the core is used instead. Otherwise a writer with a fast clock would win against later writes.
#[must_use]
pub fn effective_time(claimed_ms: i64, now_ms: i64) -> i64 {
    if claimed_ms > now_ms.saturating_add(CLIENT_AHEAD_MS_MAX) { now_ms } else { claimed_ms }
}

/// One document in memory, with the changes of all replicas that it has merged.
pub trait MergeDocument: Send {
    /// The changes that the document contains.
    fn version(&self) -> Version;

    /// The version of the plugin that merges the document; `None` if a built-in policy does.
    fn plugin(&self) -> Option<PluginDigest> {
        None
    }

    /// Makes a write of this replica. Returns the changes for other replicas, or `None` if the write changes nothing.
    ///
    /// # Errors
    /// [`Error`]; the document is unchanged.
    fn apply(&mut self, write: &Write, context: &WriteContext<'_>) -> Result<Option<Delta>, Error>;

    /// Like [`Self::apply`]. Under a resolver, the change also says what its writer saw, so that it counts exactly once.
    ///
    /// # Errors
    /// [`Error`]; the document is unchanged.
    fn apply_seen(
        &mut self,
        write: &Write,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Option<Delta>, Error> {
        let _ = basis;
        self.apply(write, context)
    }

    /// The view for a new version at the core, and the changes that `author`, the core, has made for it. With `settle`,
    /// they end the decided conflicts.
    ///
    /// # Errors
    /// The same as [`MergeDocument::view`].
    fn conclude(&mut self, author: &Author, chooser: Chooser<'_>, settle: bool) -> Result<(Viewed, Vec<Delta>), Error> {
        let _ = (author, settle);
        Ok((self.view(chooser)?, Vec::new()))
    }

    /// Like [`Self::conclude`].
    ///
    /// # Errors
    /// The same as [`MergeDocument::view`].
    #[doc(hidden)]
    fn conclude_and_assess(
        &mut self,
        author: &Author,
        chooser: Chooser<'_>,
        settling: Settling<'_>,
    ) -> Result<(AssessedView, Vec<Delta>), Error> {
        self.conclude(author, chooser, settling.is_on).map(|(viewed, deltas)| (viewed.into(), deltas))
    }

    /// Like [`Self::view`].
    ///
    /// # Errors
    /// The errors of [`Self::view`].
    #[doc(hidden)]
    fn assess(&self, chooser: Chooser<'_>) -> Result<AssessedView, Error> {
        self.view(chooser).map(Into::into)
    }

    /// Like [`Self::open`].
    ///
    /// # Errors
    /// The errors of [`Self::open`].
    #[doc(hidden)]
    fn assess_conflicts(&self, chooser: Chooser<'_>) -> Result<AssessedConflicts, Error> {
        Ok(AssessedConflicts { open: self.open(chooser)?, ..AssessedConflicts::default() })
    }

    /// Merges a delta from a trusted replica. Returns whether it contained anything new.
    ///
    /// # Errors
    /// [`Error`]; the document is unchanged.
    fn merge(&mut self, delta: &Delta) -> Result<bool, Error>;

    /// Merges several deltas, with the same result as one [`Self::merge`] for each. Returns whether they contained
    /// anything new.
    ///
    /// # Errors
    /// [`Error`]; some of the deltas may have been merged.
    fn merge_all(&mut self, deltas: &[Delta]) -> Result<bool, Error> {
        deltas.iter().try_fold(false, |new, delta| Ok(self.merge(delta)? || new))
    }

    /// Merges a delta that `author` sent and that is not trusted. Its new changes must stay within the limits, be made
    /// by `author` and build only on changes that the document contains. `now_ms` is the core's time, for
    /// [`effective_time`]. Returns the delta for other replicas: the new changes with their corrected times.
    ///
    /// # Errors
    /// [`Error`]; the document is unchanged.
    fn merge_from(&mut self, delta: &Delta, author: &Author, now_ms: i64) -> Result<Delta, Error>;

    /// Merges several deltas of one author at once, with the same result as one [`Self::merge_from`] for each. Returns
    /// the deltas for other replicas, an empty list if nothing was new. Returns `None` and leaves the document
    /// unchanged if the deltas must be merged one by one.
    fn merge_all_from(&mut self, _deltas: &[&Delta], _author: &Author, _now_ms: i64) -> Option<Vec<Delta>> {
        None
    }

    /// Merges deltas that a linked cluster has accepted. They may be of any authors, and are not refused because of a
    /// delete. Returns the delta for other replicas, or `None` if nothing was new.
    ///
    /// # Errors
    /// [`Error`], for example if the result would exceed a limit. The document is unchanged then.
    fn merge_linked(&mut self, deltas: &[Delta]) -> Result<Option<Delta>, Error>;

    /// Whether a replica at this version has no change that this document lacks. `false` if the version cannot be read.
    fn includes(&self, version: &Version) -> bool;

    /// Like [`Self::repair`], for the policy `lww`.
    ///
    /// # Errors
    /// [`Error`]; the document is unchanged.
    fn reconcile(&mut self, before: &Version, author: &Author) -> Result<Option<Delta>, Error> {
        let _ = (before, author);
        Ok(None)
    }

    /// Writes the result of a merge where Automerge's own differs, so that Automerge clients see it too. Call it after the
    /// merge, with the version from `before` it. `author` is the core. Returns the changes for other replicas.
    ///
    /// # Errors
    /// [`Error`]; the document is unchanged.
    fn repair(&mut self, before: &Version, author: &Author, chooser: Chooser<'_>) -> Result<Option<Delta>, Error> {
        let _ = chooser;
        self.reconcile(before, author)
    }

    /// The part of [`Self::repair`] that keeps deleted content deleted. Several linked clusters can do this to the same
    /// document without harm.
    ///
    /// # Errors
    /// [`Error`]; the document is unchanged.
    fn clear_deleted(&mut self, before: &Version, author: &Author) -> Result<Option<Delta>, Error> {
        let _ = (before, author);
        Ok(None)
    }

    /// Whether a merged delete has left the version as it was, and waits for [`Self::clear_deleted`]. Until then the
    /// version does not identify the view. So the core records the delete at once, and an edge's ETag also covers the view.
    fn has_overruled_delete(&self) -> bool {
        false
    }

    /// Joins all branches of the history with one change by `author`, if there are so many that they slow down every
    /// later write. Returns that change for other replicas.
    fn join(&mut self, author: &Author, time_ms: i64) -> Option<Delta> {
        let (_, _) = (author, time_ms);
        None
    }

    /// Whether the author of a delta knew that this deleted document is deleted, or knew nothing of it at all. Also `true`
    /// if the delta cannot be read.
    fn is_known_deleted_to(&self, delta: &Delta) -> bool;

    /// The version on which the first change of a delta was made. `reapplied` says for changes that were written again
    /// under another hash which version each has left, before and now (see [`Self::left_by`]). `None` if that was the
    /// first write and there is no document now, if this document does not contain that version, or if the engine does not
    /// support writes to past versions.
    fn built_on(&self, delta: &Delta, reapplied: &BTreeMap<Version, Version>) -> Option<Version> {
        let (_, _) = (delta, reapplied);
        None
    }

    /// The version that contains the last change of a delta and everything that this change builds on, but nothing
    /// else. `None` if the engine does not support writes to past versions.
    fn left_by(&self, delta: &Delta) -> Option<Version> {
        let _ = delta;
        None
    }

    /// Makes an unsent change of this replica again under the number in `context`, with the effect that it had for its
    /// writer. `earlier` belongs to this document: give it to each call, in the order of the changes. The delta must be of
    /// this document's epoch.
    ///
    /// # Errors
    /// [`Error::CreatedAgain`] when others have deleted the document and created it again.
    fn repeat(
        &mut self,
        delta: &Delta,
        context: &WriteContext<'_>,
        earlier: &mut state::Renumbering,
    ) -> Result<Repeated, Error> {
        let (_, _, _) = (delta, context, earlier);
        Ok(Repeated::Impossible)
    }

    /// The incarnation and sequence number of a replica's last operation on the document. `None` if there is none, or
    /// if the engine does not identify changes by these numbers.
    fn last_operation(&self, replica: &Writer) -> Option<(u32, u64)> {
        let _ = replica;
        None
    }

    /// The changes that a replica at version `since` lacks. For the default version these are all changes.
    ///
    /// # Errors
    /// [`Error::UnknownBase`] when the document was never at that version.
    fn delta(&self, since: &Version) -> Result<Delta, Error>;

    /// The document that readers see. `chooser` decides conflicts.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when the plugin cannot run at the moment. [`Error::Document`] when the document has
    /// become too large or too deep.
    fn view(&self, chooser: Chooser<'_>) -> Result<Viewed, Error>;

    /// The document that readers saw at a past version.
    ///
    /// # Errors
    /// The same as [`MergeDocument::view`], and [`Error::UnknownBase`] when the document was never at that version.
    fn view_at(&self, version: &Version, chooser: Chooser<'_>) -> Result<Viewed, Error>;

    /// The open conflicts with their ancestors, at most [`CONFLICTS_MAX`](crate::limits::CONFLICTS_MAX) of them.
    ///
    /// # Errors
    /// [`Error::Document`] when the document has become too large or too deep.
    fn conflicts(&self) -> Result<ConflictSet, Error>;

    /// The open conflicts and what [`MergeDocument::view`] shows for them, at most
    /// [`CONFLICTS_MAX`](crate::limits::CONFLICTS_MAX) of them.
    ///
    /// # Errors
    /// The same as [`MergeDocument::view`].
    fn open(&self, chooser: Chooser<'_>) -> Result<OpenConflicts, Error> {
        let _ = chooser;
        Ok(OpenConflicts::default())
    }

    /// Tells a document of the state engine about its cluster. The core calls this before each evaluation.
    fn set_cluster(&mut self, cluster: state::ClusterFacts) {
        let _ = cluster;
    }

    /// The replicas that have written to the document in this epoch. Empty in the json engine.
    fn writers(&self) -> Vec<Writer> {
        Vec::new()
    }

    /// The document in a new epoch, and the delta that creates it there: the same content without its past. `None` if this
    /// would save little, or if something would be lost. `context` names the core, and `chooser` is the one of the
    /// collection.
    ///
    /// # Errors
    /// The same as [`MergeDocument::view`].
    fn renewed(&mut self, context: &WriteContext<'_>, chooser: Chooser<'_>) -> Result<Option<Renewed>, Error>;

    /// The document as a [`json::JsonDocument`], for the sync protocol of Automerge clients. `None` in the state
    /// engine.
    fn as_json(&mut self) -> Option<&mut json::JsonDocument> {
        None
    }

    /// The same, for reading.
    #[doc(hidden)]
    fn json(&self) -> Option<&json::JsonDocument> {
        None
    }

    /// Whether the restore of a collection has created the json document that readers see.
    #[doc(hidden)]
    fn is_restored(&self) -> bool {
        self.json().is_some_and(json::JsonDocument::is_restored)
    }

    /// The document as linked clusters use it. `None` if its engine does not support them.
    fn as_shared(&mut self) -> Option<&mut dyn lineage::SharedDocument> {
        None
    }

    /// The whole document, for storage. Equal documents may have different bytes: compare their versions instead.
    fn save(&self) -> Bytes;

    /// The document's state, in the merge policy's current encoding. `None` in the json engine, and for a document that
    /// nobody has written to.
    ///
    /// # Errors
    /// [`Error`] when the state is in another encoding and cannot be migrated.
    fn state(&self) -> Result<Option<Bytes>, Error> {
        Ok(None)
    }

    /// An estimate of the memory that the document uses, in bytes.
    fn memory_bytes(&self) -> usize;

    /// A copy on which changes can be tried without changing this document.
    fn scratch(&self) -> Box<dyn MergeDocument>;
}

/// The result of [`MergeDocument::repeat`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Repeated {
    /// The document contains the change now, unless it was deleted and created again. Other replicas get this delta.
    Made(Delta),
    /// The change has no effect.
    Moot,
    /// The document is unchanged. The operation of the change can only be applied to the present content.
    Impossible,
}

/// A document in a new epoch, and the delta that creates it there.
pub type Renewed = (Box<dyn MergeDocument>, Delta);

/// A new document, as [`Engine::first_version`] finds it. It has no conflicts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirstVersion {
    /// What readers see, under every policy.
    pub view: View,
    /// The result of [`MergeDocument::version`].
    pub seen: Version,
    /// The delta for other replicas.
    pub delta: Delta,
}

/// Creates and loads the documents of one collection.
pub trait Engine: Send + Sync {
    /// A document that nobody has written to.
    fn empty(&self) -> Box<dyn MergeDocument>;

    /// Loads a document from the bytes that [`MergeDocument::save`] returned.
    ///
    /// # Errors
    /// [`Error::Malformed`] when the bytes are damaged.
    fn load(&self, saved: &Bytes) -> Result<Box<dyn MergeDocument>, Error>;

    /// The version of the plugin that merges the documents; `None` if a built-in policy does.
    fn plugin(&self) -> Option<PluginDigest> {
        None
    }

    /// The result of [`MergeDocument::merge_from`] on an empty document, computed without a merge. `None` when the delta must
    /// be merged, also to find out why it is refused.
    fn first_version(&self, delta: &Delta, author: &Author, now_ms: i64) -> Option<FirstVersion> {
        let (_, _, _) = (delta, author, now_ms);
        None
    }

    /// Like [`Self::first_version`], for [`MergeDocument::apply_seen`].
    fn first_write(&self, write: &Write, context: &WriteContext<'_>, basis: Basis<'_>) -> Option<FirstVersion> {
        let (_, _, _) = (write, context, basis);
        None
    }

    /// Like [`Self::first_version`], for [`MergeDocument::merge_linked`].
    fn first_linked_version(&self, delta: &Delta) -> Option<FirstVersion> {
        let _ = delta;
        None
    }

    /// The version that a document at `before` has after merging these deltas. Without `before`, the document starts
    /// empty. `None` when the version can only be found by merging.
    fn version_of(&self, before: Option<&Version>, deltas: &[Delta]) -> Option<Version> {
        let (_, _) = (before, deltas);
        None
    }

    /// A version that a document [includes](MergeDocument::includes) exactly if it contains a change of an edge. `number`
    /// is the incarnation and the sequence number of the change. `None` if the change has no effect.
    fn version_with(&self, delta: &Delta, writer: &Writer, number: (u32, u64)) -> Option<Version>;

    /// Whether each delta in the core's log contains the whole document, so that replicas do not need earlier deltas.
    fn delta_is_everything(&self) -> bool {
        false
    }
}
