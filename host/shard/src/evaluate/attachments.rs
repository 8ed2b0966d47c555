//! Knowing the name of a file grants nothing. A file can be read by all readers of a document that names it, so a writer under
//! selectors may add a name only if that opens no file which was hidden from this writer.
//!
//! A right to a key covers all versions, and so all files of a document. Such a writer needs no check.

use std::collections::BTreeSet;
use std::sync::Arc;

use skerry_channel::authority::{Authority, RuleUse, Scope, Signature};
use skerry_channel::refused::RefusedWrite;
use skerry_model::attachment::Attachment;
use skerry_model::document::View;
use skerry_model::engine::json::OwnChanges;
use skerry_model::engine::{self, MergeDocument, Write};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::ConflictReport;
use skerry_model::{Scn, VersionId, Writer};
use skerry_store::{Limit, OrderedStore};

use super::limits::{NAMING_BYTES_MAX, NAMING_VERSIONS_MAX, PROOF_BYTES_MAX, PROOF_VERSIONS_MAX};
use super::rights::{WriteRights, may_read};
use super::{Context, WorkingDocument, chooser, report_conflicts, storage_problem};
use crate::shard::DocumentId;
use crate::shard::catalog::{Catalog, Collection};
use crate::shard::format::Format;
use crate::shard::keys::attachment::{self, StoredFile};
use crate::shard::keys::erasure;
use crate::shard::keys::refused::ListedWork;
use crate::shard::read::{self, VersionedView};

pub const NEWEST: VersionId = VersionId::last_of(Scn::from_bits(u64::MAX));

/// How many versions a search may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    Recent,
    /// Before a write is refused.
    Thorough,
}

impl Depth {
    const fn limit(self) -> Limit {
        match self {
            Self::Recent => Limit { rows: NAMING_VERSIONS_MAX, bytes: NAMING_BYTES_MAX },
            Self::Thorough => Limit { rows: PROOF_VERSIONS_MAX, bytes: PROOF_BYTES_MAX },
        }
    }
}

/// How far a search through the versions of a document has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Searched {
    /// The visitor has ended the search.
    Found,
    /// The visitor has seen all versions.
    All,
    /// The earlier versions are deleted or too many. The visitor has seen each content since this SCN.
    Since(Scn),
}

/// Shows the versions after one and up to another to `is_found`, the newest first. Erased versions do not count.
///
/// # Errors
/// If rows cannot be read.
pub fn search_versions(
    rows: &dyn OrderedStore,
    (collection, key): &DocumentId,
    (after, mut up_to): (VersionId, VersionId),
    depth: Depth,
    mut is_found: impl FnMut(&VersionedView) -> bool,
) -> Result<Searched, read::Error> {
    let floor = erasure::floor(rows, *collection, key)?;
    let mut bytes = 0;
    let mut searched = Searched::All;
    for _ in 0..depth.limit().rows {
        let Some(found) = read::version_at(rows, *collection, key, up_to)?.filter(|_| bytes < depth.limit().bytes)
        else {
            break;
        };
        if found.id > after && is_found(&found) {
            return Ok(Searched::Found);
        }
        let Some(previous) = found.version.previous.filter(|previous| *previous > after && *previous >= floor) else {
            return Ok(Searched::All);
        };
        bytes += found.view.as_ref().map_or(0, |view| view.bytes().len());
        searched = Searched::Since(found.id.scn);
        up_to = previous;
    }
    Ok(searched)
}

/// What the versions of a document say about some files.
pub struct NameHistory {
    named: BTreeSet<Attachment>,
    /// The files that a version within the scope has named.
    readable: BTreeSet<Attachment>,
    searched: Searched,
}

impl NameHistory {
    /// # Errors
    /// If rows cannot be read.
    pub fn read(
        rows: &dyn OrderedStore,
        scope: &Scope,
        catalog: &Catalog,
        id: &DocumentId,
        wanted: &BTreeSet<Attachment>,
        depth: Depth,
    ) -> Result<Self, read::Error> {
        let mut named = BTreeSet::new();
        let mut readable = BTreeSet::new();
        let searched = search_versions(rows, id, (VersionId::ZERO, NEWEST), depth, |found| {
            let names = Vec::from_iter(names_in(found.view.as_ref()).filter(|name| wanted.contains(name)));
            if !names.is_empty() && may_read(scope, catalog, (id.0, &id.1), found.view.as_ref()) {
                readable.extend(names.iter().copied());
            }
            named.extend(names);
            readable.len() == wanted.len()
        })?;
        Ok(Self { named, readable, searched })
    }

    #[must_use]
    pub fn has_named(&self, name: &Attachment) -> bool {
        self.named.contains(name)
    }

    #[must_use]
    pub fn is_readable(&self, name: &Attachment) -> bool {
        self.readable.contains(name)
    }

    /// Whether `writer` opens nothing by naming a file. `row` is that of the file in this document.
    #[must_use]
    pub fn allows(&self, writer: &str, name: &Attachment, row: Option<&StoredFile>) -> bool {
        // One party may upload a file, and another one write its name for the first time.
        let is_new = !self.has_named(name)
            && row.is_none_or(|row| row.last_named.is_none())
            && match (row, self.searched) {
                (Some(row), Searched::Since(since)) => since.millis() <= row.upload.began_ms,
                (None, Searched::Since(_)) | (_, Searched::Found | Searched::All) => true,
            };
        is_new || self.is_readable(name) || row.is_some_and(|row| row.is_supplied_by(writer))
    }
}

fn names_in(view: Option<&View>) -> impl Iterator<Item = Attachment> {
    view.into_iter().flat_map(|view| Attachment::named_in(view.bytes()))
}

/// A write whose names of files are checked.
#[derive(Clone, Copy)]
pub(super) struct NamingWrite<'a> {
    pub(super) rows: &'a dyn OrderedStore,
    /// It has merged the write, and has the view from before.
    pub(super) working: &'a WorkingDocument,
    /// `None` for a strict document, which has no changes.
    pub(super) own: Option<OwnChanges<'a>>,
}

impl WriteRights<'_> {
    /// Checks the names that a write adds to the view or to the conflicts.
    pub(super) fn check_files(
        self,
        write: NamingWrite<'_>,
        view: Option<&View>,
        conflicts: u32,
    ) -> Result<(), Problem> {
        let working = write.working;
        let catalog = &self.context.catalog;
        if !self.checks.scope.is_by_content() || catalog.format < Format::CUSTODY || catalog.file_store().is_none() {
            return Ok(());
        }
        let mut added = BTreeSet::from_iter(names_in(view));
        if conflicts > 0 {
            let open = working.open(self.context, self.collection)?.unwrap_or_default();
            let candidates = open.conflicts.iter().flat_map(|open| &open.conflict.candidates);
            added.extend(candidates.flat_map(|candidate| Attachment::named_in_value(&candidate.value)));
        }
        for name in names_in(working.view.as_ref()) {
            added.remove(&name);
        }
        self.check_added_files(write, added)
    }

    fn check_added_files(self, write: NamingWrite<'_>, added: BTreeSet<Attachment>) -> Result<(), Problem> {
        let NamingWrite { rows, working, own } = write;
        let RuleUse::Judge(signature) = self.checks.rule else { return Ok(()) };
        let mut hidden = added;
        // A link brings changes without the versions that they have made, also this cluster's own changes after a loss.
        let shared = working.document().and_then(MergeDocument::json).filter(|_| self.collection.shared().is_some());
        let named_elsewhere = match shared.zip(own) {
            Some((json, own)) if !hidden.is_empty() => json.files_named_by_others(own, &hidden)?,
            Some(_) | None => BTreeSet::new(),
        };
        for depth in [Depth::Recent, Depth::Thorough] {
            if hidden.is_empty() {
                return Ok(());
            }
            let history =
                NameHistory::read(rows, self.checks.scope, &self.context.catalog, &working.place(), &hidden, depth);
            let mut history = history.map_err(|error| storage_problem(&error))?;
            history.named.extend(&named_elsewhere);
            hidden = self.without_proof(rows, working, signature.name(), &history, hidden)?;
        }
        if !hidden.is_empty() {
            hidden = &hidden - &self.names_in_stored_conflicts(rows, &working.place())?;
        }
        hidden.first().map_or(Ok(()), |name| {
            let detail = format!(
                "the document has had the file {name}, but no retained version that you may read names it: leave its name out, or attach the \
                 file again"
            );
            Err(Problem::new(ProblemKind::NotAllowed, detail))
        })
    }

    /// The names for which the history and the rows of the files give `writer` no proof.
    fn without_proof(
        self,
        rows: &dyn OrderedStore,
        working: &WorkingDocument,
        writer: &str,
        history: &NameHistory,
        names: BTreeSet<Attachment>,
    ) -> Result<BTreeSet<Attachment>, Problem> {
        let id = working.place();
        let mut hidden = BTreeSet::new();
        for name in names {
            let row = attachment::read(rows, &id, &name).map_err(|error| storage_problem(&error))?;
            let last_named = row.as_ref().and_then(|row| row.last_named.as_ref());
            if !history.allows(writer, &name, row.as_ref()) && !self.could_read(working, last_named)? {
                hidden.insert(name);
            }
        }
        Ok(hidden)
    }

    /// Whether the scope covers an earlier version of a merge document. An offline edit may be older than the history.
    fn could_read(self, working: &WorkingDocument, version: Option<&engine::Version>) -> Result<bool, Problem> {
        let Some((document, version)) = working.document().zip(version) else { return Ok(false) };
        let resolver = self.context.resolver(&self.collection.policy)?;
        let chooser = chooser(&self.collection.policy, resolver.as_ref()).for_key(working.key().as_str());
        // A later epoch does not have that version.
        let view = document.includes(version).then(|| document.view_at(version, chooser)).transpose()?;
        let place = (self.collection.id, working.key());
        Ok(view.is_some_and(|viewed| may_read(self.checks.scope, &self.context.catalog, place, viewed.view.as_ref())))
    }

    fn names_in_stored_conflicts(
        self,
        rows: &dyn OrderedStore,
        (collection, key): &DocumentId,
    ) -> Result<BTreeSet<Attachment>, Problem> {
        let newest = read::newest(rows, *collection, key).map_err(|error| storage_problem(&error))?;
        let Some((head, seen)) = newest.filter(|(head, _)| head.conflicts > 0) else { return Ok(BTreeSet::new()) };
        let report = report_conflicts(rows, self.context, (self.collection, key), (&head, &seen))?;
        Ok(names_in_report(&report).collect())
    }
}

/// One write of refused work that is being applied.
pub struct AppliedWrite<'a> {
    pub listed: &'a ListedWork,
    pub refused: &'a RefusedWrite,
    /// The write that applies it.
    pub result: &'a Write,
    /// The present and the deleted content of the document.
    pub known: [Option<&'a View>; 2],
}

/// Checks the names that refused work would add, under the rights of its writer. Its applier may have more.
///
/// # Errors
/// A problem of the kind `refused` if the work would open a file for its writer.
pub fn check_applied_files(
    rows: &dyn OrderedStore,
    context: &Context,
    collection: &Collection,
    AppliedWrite { listed, refused, result, known }: AppliedWrite<'_>,
) -> Result<(), Problem> {
    let Some(rights) = &listed.writer_rights else { return Ok(()) };
    let of_work = BTreeSet::from_iter(Attachment::named_in(refused.edit.json()));
    let known = BTreeSet::from_iter(known.into_iter().flat_map(names_in));
    let added = &(&BTreeSet::from_iter(Attachment::named_in_write(result)) & &of_work) - &known;
    if added.is_empty() {
        return Ok(());
    }
    let (working, _) = WorkingDocument::load(rows, context, collection, &refused.at.key, None)?;
    let scope = Scope::ByContent(Arc::clone(rights));
    let authority = Authority::Client { signature: Signature::new(&listed.writer, rights), scope };
    let edge = Writer::edge(&listed.replica, context.cluster);
    let write = NamingWrite { rows, working: &working, own: Some(OwnChanges::Of(&edge)) };
    let checked = WriteRights::new(&authority, context, collection).check_added_files(write, added);
    checked.map_err(|problem| match problem.kind {
        ProblemKind::NotAllowed => Problem::new(
            ProblemKind::Refused,
            format!(
                "the work cannot be applied, because it names a removed file that {} could not read",
                listed.writer
            ),
        ),
        _ => problem,
    })
}

/// The names in the candidates of all conflicts. Ancestors do not count, because a writer can start a conflict on any earlier version.
pub fn names_in_report(report: &ConflictReport) -> impl Iterator<Item = Attachment> {
    let candidates = report.conflicts.iter().flat_map(|conflict| &conflict.candidates);
    candidates.flat_map(|reported| Attachment::named_in_value(&reported.candidate.value))
}
