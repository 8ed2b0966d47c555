//! Knowing the name of a file grants nothing. A file can be read by all readers of a document that names it, so a writer under
//! selectors may add a name only if that opens no file which was hidden from this writer.
//!
//! A right to a key covers all versions, and so all files of a document. Such a writer needs no check.
//!
//! # Unproven names
//!
//! A cluster cannot tell a new file from one that a linked cluster hides, and of which it has not heard. An edge also names its file
//! before the upload. So a shared document takes such a name, and keeps a note of its writer that travels with it. Each cluster hides the
//! file from readers under selectors until that writer, or somebody after that write, has supplied the bytes. Links pass these proofs
//! on with the files.

use std::collections::BTreeSet;
use std::sync::Arc;

use skerry_channel::authority::{Authority, RuleUse, Scope, Signature};
use skerry_channel::refused::{Edit, RefusedWrite};
use skerry_channel::rights::{Right, Rights};
use skerry_model::attachment::Attachment;
use skerry_model::document::View;
use skerry_model::engine::json::{OwnChanges, spliced};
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
use crate::shard::compat::unproven::WriterHash;
use crate::shard::format::Format;
use crate::shard::keys::attachment::{self, StoredFile};
use crate::shard::keys::erasure;
use crate::shard::keys::refused::ListedWork;
use crate::shard::limits::UNPROVEN_NAMES_MAX;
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameVerdict {
    /// The writer can read the file, has supplied it, or is the first to name it.
    Allowed,
    /// Only a linked cluster may know the file.
    Unproven,
    /// The document has had the file, and the writer could not read it.
    Hidden,
}

/// The unproven names that one write adds.
#[derive(Debug, Default)]
#[must_use]
pub(super) struct UnprovenNames(Vec<(Attachment, WriterHash)>);

impl UnprovenNames {
    /// Call it before the version of the write is added.
    pub(super) fn note_in(self, working: &mut WorkingDocument) {
        for (name, writer) in self.0 {
            working.change_claims(|claims| claims.add_unproven(&name, writer));
        }
    }

    /// For a write that cannot note them.
    pub(super) fn refuse(self) -> Result<(), Problem> {
        self.0.first().map_or(Ok(()), |(name, _)| {
            let detail =
                format!("this cluster does not have the file {name} from you: attach it before you write its name");
            Err(Problem::new(ProblemKind::NotAllowed, detail))
        })
    }
}

/// The writers whose unproven names keep a file from readers under selectors.
///
/// # Errors
/// If rows cannot be read.
pub fn unproven_writers(rows: &dyn OrderedStore, file: &StoredFile) -> Result<Vec<WriterHash>, read::Error> {
    let (collection, key) = &file.document;
    let Some((_, newest)) = read::newest(rows, *collection, key)? else { return Ok(Vec::new()) };
    let proven = file.proven_writers();
    Ok(newest.version.claims.unproven(&file.name).filter(|writer| !proven.contains(writer)).collect())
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

    /// What `writer` would open by naming a file. `row` is that of the file in this document.
    #[must_use]
    pub fn judge(&self, writer: &str, name: &Attachment, row: Option<&StoredFile>, is_shared: bool) -> NameVerdict {
        if self.is_readable(name) || row.is_some_and(|row| row.is_supplied_by(writer)) {
            return NameVerdict::Allowed;
        }
        let is_new = !self.has_named(name)
            && row.is_none_or(|row| row.last_named.is_none())
            && match (row, self.searched) {
                (Some(row), Searched::Since(since)) => row.began_after(since),
                (None, Searched::Since(_)) | (_, Searched::Found | Searched::All) => true,
            };
        // One party may upload a file, and another one write its name for the first time.
        let is_uploaded_here = row.is_some_and(|row| row.is_complete() && !row.suppliers.is_empty());
        match is_new {
            false => NameVerdict::Hidden,
            true if is_shared && !is_uploaded_here => NameVerdict::Unproven,
            true => NameVerdict::Allowed,
        }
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
    fn checks_files(self) -> bool {
        let catalog = &self.context.catalog;
        // A cluster gets its default store with the first upload, but a linked cluster may have files already.
        let may_have_files = catalog.file_store().is_some() || self.collection.shared().is_some();
        self.checks.scope.is_by_content() && catalog.format >= Format::CUSTODY && may_have_files
    }

    /// Whether a first version has names that only [`Self::check_files`] can judge. A linked cluster may have the document already.
    pub(super) fn may_add_unproven(self, first: &View) -> bool {
        self.checks_files() && self.collection.shared().is_some() && names_in(Some(first)).next().is_some()
    }

    /// Checks the names that a write adds to the view or to the conflicts.
    pub(super) fn check_files(
        self,
        write: NamingWrite<'_>,
        view: Option<&View>,
        conflicts: u32,
    ) -> Result<UnprovenNames, Problem> {
        let working = write.working;
        if !self.checks_files() {
            return Ok(UnprovenNames::default());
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

    fn check_added_files(self, write: NamingWrite<'_>, added: BTreeSet<Attachment>) -> Result<UnprovenNames, Problem> {
        let NamingWrite { rows, working, own } = write;
        let RuleUse::Judge(signature) = self.checks.rule else { return Ok(UnprovenNames::default()) };
        let mut hidden = added;
        // A link brings changes without the versions that they have made, also this cluster's own changes after a loss.
        let shared = working.document().and_then(MergeDocument::json).filter(|_| self.collection.shared().is_some());
        let named_elsewhere = match shared.zip(own) {
            Some((json, own)) if !hidden.is_empty() => json.files_named_by_others(own, &hidden)?,
            Some(_) | None => BTreeSet::new(),
        };
        let mut unproven = Vec::new();
        for depth in [Depth::Recent, Depth::Thorough] {
            if hidden.is_empty() {
                break;
            }
            let history =
                NameHistory::read(rows, self.checks.scope, &self.context.catalog, &working.place(), &hidden, depth);
            let mut history = history.map_err(|error| storage_problem(&error))?;
            history.named.extend(&named_elsewhere);
            for name in std::mem::take(&mut hidden) {
                match self.judge_name(write, signature.name(), &history, &name)? {
                    NameVerdict::Allowed => {}
                    NameVerdict::Unproven => unproven.push((name, WriterHash::of(signature.name()))),
                    NameVerdict::Hidden => drop(hidden.insert(name)),
                }
            }
        }
        if !hidden.is_empty() {
            hidden = &hidden - &self.names_in_stored_conflicts(rows, &working.place())?;
        }
        if let Some(name) = hidden.first() {
            let detail = format!(
                "the document has had the file {name}, but no retained version that you may read names it: leave its name out, or attach the \
                 file again"
            );
            return Err(Problem::new(ProblemKind::NotAllowed, detail));
        }
        let has_room = working.claims().claimants().len() + unproven.len() <= UNPROVEN_NAMES_MAX;
        let unproven = UnprovenNames(unproven);
        if has_room { Ok(unproven) } else { unproven.refuse().map(|()| UnprovenNames::default()) }
    }

    fn judge_name(
        self,
        NamingWrite { rows, working, .. }: NamingWrite<'_>,
        writer: &str,
        history: &NameHistory,
        name: &Attachment,
    ) -> Result<NameVerdict, Problem> {
        let row = attachment::read(rows, &working.place(), name).map_err(|error| storage_problem(&error))?;
        let verdict = history.judge(writer, name, row.as_ref(), self.collection.shared().is_some());
        let last_named = row.as_ref().and_then(|row| row.last_named.as_ref());
        Ok(if verdict == NameVerdict::Hidden && self.could_read(working, last_named)? {
            NameVerdict::Allowed
        } else {
            verdict
        })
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
    // Work from before format 17 has no rights, so nothing proves that its writer could read a removed file.
    let rights = &listed.writer_rights.clone().unwrap_or_else(|| Arc::new(Rights::none()));
    let to_read = Right::to_read(refused.at.collection.clone(), &refused.at.key);
    if context.catalog.format < Format::CUSTODY || rights.include(&to_read) {
        return Ok(());
    }
    let present = known[0].map(View::object).transpose()?;
    let named = match (result, &present) {
        // Each splice may have only a part of a name.
        (Write::Operation(operation), Some(present))
            if let Ok(typed) = spliced(operation, &collection.text, present) =>
        {
            Attachment::named_in_value(&typed.into()).into_iter().collect()
        }
        _ if matches!(refused.edit, Edit::Operation(..)) => Attachment::named_in_write(result).into_iter().collect(),
        _ => {
            let of_work = BTreeSet::from_iter(Attachment::named_in(refused.edit.json()));
            &BTreeSet::from_iter(Attachment::named_in_write(result)) & &of_work
        }
    };
    let added = &named - &BTreeSet::from_iter(known.into_iter().flat_map(names_in));
    if added.is_empty() {
        return Ok(());
    }
    let (working, _) = WorkingDocument::load(rows, context, collection, &refused.at.key, None)?;
    let scope = Scope::ByContent(Arc::clone(rights));
    let authority = Authority::Client { signature: Signature::new(&listed.writer, rights), scope };
    let edge = Writer::edge(&listed.replica, context.cluster);
    let write = NamingWrite { rows, working: &working, own: Some(OwnChanges::Of(&edge)) };
    let checked = WriteRights::new(&authority, context, collection).check_added_files(write, added);
    let reason = match checked {
        Ok(UnprovenNames(names)) if names.is_empty() => return Ok(()),
        // The applier's write would open the file, whoever supplies it. Uploads from before format 17 name no supplier.
        Ok(_) => format!(
            "it names a file that {} has not uploaded to this cluster yet, or only before the upgrade from 0.4.0",
            listed.writer
        ),
        Err(problem) if problem.kind == ProblemKind::NotAllowed => {
            let could = if listed.writer_rights.is_some() { "could not" } else { "may not have been able to" };
            format!("it names a removed file that {} {could} read", listed.writer)
        }
        Err(problem) => return Err(problem),
    };
    Err(Problem::new(ProblemKind::Refused, format!("the work cannot be applied, because {reason}")))
}

/// The names in the candidates of all conflicts. Ancestors do not count, because a writer can start a conflict on any earlier version.
pub fn names_in_report(report: &ConflictReport) -> impl Iterator<Item = Attachment> {
    let candidates = report.conflicts.iter().flat_map(|conflict| &conflict.candidates);
    candidates.flat_map(|reported| Attachment::named_in_value(&reported.candidate.value))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use skerry_model::attachment::PartList;
    use skerry_model::{CollectionId, Timeline};

    use super::*;
    use crate::shard::keys::attachment::{FileState, Upload};

    /// The deleted versions may have named the file for other readers.
    #[test]
    fn a_file_is_new_only_if_all_versions_since_its_upload_are_known() {
        let list = PartList(Bytes::from_static(&[10; 32]));
        let row = StoredFile {
            document: (CollectionId::new(1), "order".parse().unwrap()),
            name: list.name(300).unwrap(),
            list,
            // The clock of the uploading node is ahead.
            upload: Upload { timeline: Timeline::from_bytes([1; 16]), began_ms: u64::MAX, random: 0, document: None },
            objects: vec![0],
            state: FileState::InUse,
            floor: VersionId::ZERO,
            revision: Scn::from_bits(21),
            suppliers: vec!["office".to_owned()],
            last_named: None,
            vouched: BTreeSet::new(),
            uploader: None,
            began_at: Some(Scn::from_bits(20)),
            is_only_listed: false,
        };
        let verdicts = [20, 22].map(|oldest| {
            let searched = Searched::Since(Scn::from_bits(oldest));
            let history = NameHistory { named: BTreeSet::new(), readable: BTreeSet::new(), searched };
            history.judge("technician", &row.name, Some(&row), false)
        });
        assert_eq!(verdicts, [NameVerdict::Allowed, NameVerdict::Hidden]);
    }
}
