//! Requests to read and write documents, and their answers. Core nodes, edges and clients share these types. The crate
//! `skerry-api` translates them to and from HTTP.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::automerge_id::AutomergeId;
use crate::document::View;
use crate::engine::{AssessedConflicts, Open, OpenConflicts, Write};
use crate::policy::{Candidate, Conflict, present};
use crate::problem::{Problem, ProblemKind};
use crate::{CollectionName, DocumentKey, ids};

/// The address of a document. As text it is `COLLECTION/KEY`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Address {
    /// The document's collection.
    pub collection: CollectionName,
    /// The document's key within the collection.
    pub key: DocumentKey,
}

impl Address {
    /// The address of the document `key` in `collection`.
    ///
    /// # Errors
    /// [`ids::Error`] if one of the names is not valid.
    pub fn new(collection: &str, key: &str) -> Result<Self, ids::Error> {
        Ok(Self { collection: collection.parse()?, key: key.parse()? })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.collection, self.key)
    }
}

impl FromStr for Address {
    type Err = ids::Error;

    fn from_str(text: &str) -> Result<Self, ids::Error> {
        let form = || ids::Error::Form { field: "document", found: ids::shorten(text), form: "COLLECTION/KEY" };
        let (collection, key) = text.split_once('/').ok_or_else(form)?;
        Self::new(collection, key)
    }
}

/// Which state of the documents a read sees.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Consistency {
    /// The read sees every write that was answered before the read began. An edge always reads its local copy instead.
    #[default]
    Linearizable,
    /// The read sees what the asked node has applied so far, which may be out of date.
    Local,
    /// The read sees the documents as they were at this moment. Only core nodes keep old versions.
    AsOf(Moment),
    /// The read sees at least everything up to this moment, for example a client's own last write. Only for core nodes.
    AtLeast(Moment),
    /// The read sees every write that was answered longer ago than this, for example `2s`. Only for core nodes.
    MaxStaleness(String),
}

/// A moment in the past, as a request names it: a time in the form of RFC 3339, an SCN, or the ETag of a version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Moment(pub String);

/// The HTTP entity tag of a version, without its quotes. Clients must not interpret it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct ETag(pub String);

/// The conditions of a request: `If-Match` and `If-None-Match`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Conditions {
    /// The write is carried out only if the document's current version is one of these.
    pub if_match: Option<Match>,
    /// The request is carried out only if the document's current version is none of these.
    pub if_none_match: Option<Match>,
}

impl Conditions {
    /// Whether a document with the version `current` meets the conditions. `None` means that there is no document.
    #[must_use]
    pub fn hold(&self, current: Option<&ETag>) -> bool {
        let is_one_of = |tags: &Match| match (tags, current) {
            (_, None) => false,
            (Match::Any, Some(_)) => true,
            (Match::Tags(tags), Some(current)) => tags.contains(current),
        };
        self.if_match.as_ref().is_none_or(is_one_of) && !self.if_none_match.as_ref().is_some_and(is_one_of)
    }

    /// Like [`Self::hold`], with an error that explains a condition that is not met.
    ///
    /// # Errors
    /// A [`Problem`] of the kind `precondition-failed`.
    pub fn check(&self, current: Option<&ETag>) -> Result<(), Problem> {
        if self.hold(current) {
            return Ok(());
        }
        let detail = match current {
            None => "there is no document at this key, but the request names a version of it".to_owned(),
            Some(_) if self.if_none_match == Some(Match::Any) => "the document exists already".to_owned(),
            Some(current) => {
                format!("the document is at version {}, which the request does not allow: read it again", current.0)
            }
        };
        Err(Problem::new(ProblemKind::PreconditionFailed, detail))
    }
}

/// The versions that a condition names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Match {
    /// `*`: any version, as long as the document exists.
    Any,
    /// The versions with these tags.
    Tags(Vec<ETag>),
}

/// The answer to a read.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Read {
    /// The document as readers see it.
    pub view: View,
    /// The version of the document.
    pub stamp: Stamp,
    /// The number of open conflicts in the document.
    pub conflicts: u32,
    /// Why the policy's plugin did not decide the conflicts, so that the built-in order did; `None` when there was no
    /// such failure.
    pub fallback: Option<String>,
}

/// The headers of every answer that contains or creates a version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// `ETag`: the version's entity tag.
    pub etag: ETag,
    /// `Skerry-Scn`: the version's timeline and SCN, as `TIMELINE.SCN`. `None` at an edge while the core has not
    /// published a version of the document.
    pub scn: Option<String>,
    /// `Skerry-Policy`: the collection's policy, with the digest of its plugin.
    pub policy: String,
    /// `Skerry-State`: whether the core has decided about the version.
    pub state: VersionState,
    /// `Skerry-Automerge-Url`: the URL under which Automerge clients open the document. `None` at an edge, and for
    /// documents that are not in the json engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub automerge: Option<AutomergeId>,
}

/// Whether the core has decided about a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VersionState {
    /// Committed by a quorum of the core.
    Committed,
    /// It contains changes that the core has not accepted or refused yet: writes at this edge, which are stored
    /// durably, or writes of a transaction that has not committed.
    Provisional,
}

/// A write to one document.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WriteRequest {
    /// The write itself.
    pub write: Write,
    /// The version that the writer saw, if that may not be the newest one. The write then merges with all changes since
    /// that version. `None` applies the write to the newest version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<ETag>,
    /// The conditions under which the write is carried out.
    pub conditions: Conditions,
}

impl WriteRequest {
    /// A write to the newest version, without conditions.
    #[must_use]
    pub fn new(write: Write) -> Self {
        Self { write, base: None, conditions: Conditions::default() }
    }
}

impl From<Write> for WriteRequest {
    fn from(write: Write) -> Self {
        Self::new(write)
    }
}

/// The answer to a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// What the write did to the document.
    pub change: DocumentChange,
    /// The document's version after the write; `None` when the document is deleted.
    pub stamp: Option<Stamp>,
    /// `Skerry-Scn` of a delete that the core has committed. `None` for all other writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<String>,
}

impl Written {
    /// The answer to a write, without [`Self::deleted_at`].
    #[must_use]
    pub const fn new(change: DocumentChange, stamp: Option<Stamp>) -> Self {
        Self { change, stamp, deleted_at: None }
    }
}

/// What a write did to its document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DocumentChange {
    /// The document did not exist before.
    Created,
    /// The document has a new version.
    Updated,
    /// The document already had the written content and keeps its version.
    Unchanged,
    /// The document was deleted.
    Deleted,
}

/// A request for a page of a collection's documents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan {
    /// Only documents whose keys start with this prefix are returned; an empty prefix returns all.
    pub prefix: String,
    /// The largest number of documents on the page, 1 to [`SCAN_LIMIT_MAX`].
    pub limit: u32,
    /// The `cursor` of the previous page; `None` for the first page.
    pub cursor: Option<String>,
    /// Which state of the documents the page shows.
    pub consistency: Consistency,
}

/// The largest number of documents on one page.
pub const SCAN_LIMIT_MAX: u32 = 1_000;
/// The largest number of documents on one page when the request names no limit.
pub const SCAN_LIMIT_DEFAULT: u32 = 100;
/// Content of one page, in bytes. The page ends with the document that reaches this size. It is small because the
/// server keeps the page in memory until a slow client has read it.
pub const SCAN_BYTES_TARGET: usize = 512 << 10;

/// A page of documents, in the order of their keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Page {
    /// The documents of this page.
    pub documents: Vec<Listed>,
    /// The cursor to request the next page with; `None` on the last page.
    pub cursor: Option<String>,
}

/// A document on a page.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Listed {
    /// The document's key.
    pub key: DocumentKey,
    /// The document's version.
    pub etag: ETag,
    /// The number of open conflicts in the document.
    pub conflicts: u32,
    /// The document as readers see it.
    pub view: View,
}

/// The open conflicts of a document, and what its view shows for each of them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Conflicts {
    /// The collection's policy, with the digest of its plugin.
    pub policy: String,
    /// Why the policy's plugin did not decide the conflicts; see [`Read::fallback`].
    pub fallback: Option<String>,
    /// The version of the document.
    pub etag: ETag,
    /// The open conflicts.
    pub conflicts: Vec<OpenConflict>,
    /// The fields that the resolver adds to the view, such as `oversold`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notes: BTreeMap<String, serde_json::Value>,
}

/// One open conflict.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OpenConflict {
    /// The conflict: its path, its common ancestor and the concurrent values.
    #[serde(flatten)]
    pub conflict: Conflict,
    /// The value that the view shows at this path; `None` when the view leaves the field or item out.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub shown: Option<serde_json::Value>,
    /// Whether the policy's plugin decided this conflict. Otherwise the built-in order did.
    #[serde(default)]
    pub by_plugin: bool,
}

/// Like [`Conflicts`], with the resolver's questions and the users who wrote the candidates.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Conflicts")]
#[non_exhaustive]
pub struct ConflictReport {
    /// The collection's policy, with the digest of its plugin.
    pub policy: String,
    /// Why the policy's plugin did not decide the conflicts; see [`Read::fallback`].
    pub fallback: Option<String>,
    /// The version of the document.
    pub etag: ETag,
    /// The open conflicts and questions.
    pub conflicts: Vec<ReportedConflict>,
    /// The fields that the resolver adds to the view, such as `oversold`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notes: BTreeMap<String, serde_json::Value>,
    /// Whether the next write keeps the notes, as it does under a document resolver.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub notes_are_fields: bool,
}

/// One open conflict or question.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "OpenConflict")]
#[non_exhaustive]
pub struct ReportedConflict {
    /// The JSON Pointer of the field or item; empty for the whole document.
    pub path: String,
    /// The value before the concurrent writes, if there is exactly one.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub ancestor: Option<serde_json::Value>,
    /// The concurrent values.
    pub candidates: Vec<ReportedCandidate>,
    /// The value that the view shows at this path; `None` when the view leaves it out.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub shown: Option<serde_json::Value>,
    /// Whether the policy's plugin decided this conflict.
    #[serde(default)]
    pub by_plugin: bool,
    /// Whether it waits for a person.
    #[serde(default)]
    pub waiting: bool,
    /// Why the resolver asks a person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub question: Option<String>,
}

/// One of the concurrent values, with its user.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ReportedCandidate {
    /// The value, its replica and its time.
    #[serde(flatten)]
    pub candidate: Candidate,
    /// `ISSUER:SUBJECT`, if a signed-in user wrote the value and the core's history still says so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

impl ConflictReport {
    /// The report about the version `etag`, without users.
    #[doc(hidden)]
    #[must_use]
    pub fn new(policy: String, fallback: Option<String>, etag: ETag, assessed: AssessedConflicts) -> Self {
        let AssessedConflicts { open, mut questions, waiting, notes_are_fields } = assessed;
        let reported =
            |Open { conflict: Conflict { path, ancestor, candidates }, shown, by_plugin }| ReportedConflict {
                candidates: candidates
                    .into_iter()
                    .map(|candidate| ReportedCandidate { candidate, user: None })
                    .collect(),
                waiting: waiting.contains(&path),
                question: questions.remove(&path),
                path,
                ancestor,
                shown,
                by_plugin,
            };
        let notes_are_fields = notes_are_fields && !open.notes.is_empty();
        let conflicts = open.conflicts.into_iter().map(reported).collect();
        Self { policy, fallback, etag, conflicts, notes: open.notes, notes_are_fields }
    }
}

impl From<Conflicts> for ConflictReport {
    fn from(Conflicts { policy, fallback, etag, conflicts, notes }: Conflicts) -> Self {
        let waiting = conflicts.iter().filter(|open| !open.by_plugin).map(|open| open.conflict.path.clone()).collect();
        let open = |OpenConflict { conflict, shown, by_plugin }| Open { conflict, shown, by_plugin };
        let open = OpenConflicts { conflicts: conflicts.into_iter().map(open).collect(), notes };
        Self::new(policy, fallback, etag, AssessedConflicts { open, waiting, ..AssessedConflicts::default() })
    }
}

impl From<ConflictReport> for Conflicts {
    fn from(ConflictReport { policy, fallback, etag, conflicts, notes, .. }: ConflictReport) -> Self {
        let open = |ReportedConflict { path, ancestor, candidates, shown, by_plugin, .. }| {
            let candidates = candidates.into_iter().map(|reported| reported.candidate).collect();
            OpenConflict { conflict: Conflict { path, ancestor, candidates }, shown, by_plugin }
        };
        Self { policy, fallback, etag, conflicts: conflicts.into_iter().map(open).collect(), notes }
    }
}

impl From<Open> for OpenConflict {
    fn from(Open { conflict, shown, by_plugin }: Open) -> Self {
        Self { conflict, shown, by_plugin }
    }
}
