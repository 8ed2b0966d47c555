//! Finds what names a file: its document, an open conflict, listed work, or an earlier version. Only the names within a
//! scope count.

use std::collections::BTreeSet;
use std::sync::Arc;

use skerry_api::attachments::{Answer, FileId};
use skerry_channel::authority::Scope;
use skerry_channel::rights::{Right, Rights};
use skerry_model::attachment::Attachment;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, Consistency};
use skerry_model::{DocumentKey, VersionId};

use super::collect::shared_address;
use super::{AttachmentService, read_rows};
use crate::documents::refused::catch_up_with_work;
use crate::evaluate::attachments::{
    Depth, NEWEST, NameHistory, NameVerdict, Searched, names_in_report, search_versions, unproven_writers,
};
use crate::evaluate::{may_read, may_read_newest};
use crate::node::Shard;
use crate::shard::compat::unproven::WriterHash;
use crate::shard::keys::attachment::{self, StoredFile};
use crate::shard::keys::copies::{self, Content, CopyKind, CopyPage};
use crate::shard::keys::{erasure, refused};
use crate::shard::read::VersionedView;
use crate::shard::{DocumentId, read};

impl AttachmentService {
    /// Whether the present names a file. The caller has made the shard current.
    pub(super) async fn is_named(
        &self,
        shard: &Shard,
        scope: &Scope,
        id: &DocumentId,
        name: Attachment,
    ) -> Answer<bool> {
        if self.is_in_document(shard, scope, id, name).await? {
            return Ok(true);
        }
        let Some(at) = shard.state.catalog().address_of(id) else { return Ok(false) };
        self.is_in_listed_work(shard, scope, id, FileId { at, name }).await
    }

    /// Whether the newest version or an open conflict names a file.
    pub(super) async fn is_in_document(
        &self,
        shard: &Shard,
        scope: &Scope,
        id: &DocumentId,
        name: Attachment,
    ) -> Answer<bool> {
        let catalog = shard.state.catalog();
        let document = id.clone();
        let Some(at) = catalog.address_of(id) else { return Ok(false) };
        if let Some((head, newest)) = read_rows(shard, move |rows| read::newest(rows, document.0, &document.1)).await? {
            if newest
                .view
                .is_some_and(|view| name.is_in(view.bytes()) && may_read(scope, &catalog, (id.0, &id.1), Some(&view)))
            {
                return Ok(true);
            }
            if head.conflicts > 0 {
                match Box::pin(self.documents.conflicts_within(scope, at, Consistency::Local)).await {
                    Ok(report) if scope.is_by_content() => return Ok(names_in_report(&report).any(|it| it == name)),
                    Ok(report) => return Ok(name.is_in(&serde_json::to_vec(&report).expect("a report is JSON"))),
                    Err(problem) if problem.kind != ProblemKind::DocumentNotFound => return Err(problem),
                    Err(_) => {}
                }
            }
        }
        Ok(false)
    }

    /// The names in all detached copies that keep their files, each with the key of its document. A copy may be of a deleted
    /// collection, so the collection does not count.
    pub(super) async fn names_in_copies(&self) -> Answer<BTreeSet<(DocumentKey, Attachment)>> {
        let mut names = BTreeSet::new();
        for shard in self.node.shards() {
            catch_up_with_work(&self.node, shard).await?;
            let kinds = CopyKind::ALL.iter().filter(|kind| kind.traits().keeps_files);
            let mut ranges = Vec::from_iter(kinds.flat_map(|kind| kind.detached_rows()));
            while let Some(range) = ranges.pop() {
                let CopyPage { copies, rest } = read_rows(shard, move |rows| copies::page(rows, range)).await?;
                ranges.extend(rest);
                for Content { at, json } in copies.iter().flat_map(|copy| &copy.contents) {
                    names.extend(Attachment::named_in(json).map(|name| (at.key.clone(), name)));
                }
            }
        }
        Ok(names)
    }

    /// Any writer can get a name into listed work. So under selectors, that work counts only if its writer could have added the name.
    async fn is_in_listed_work(&self, holder: &Shard, scope: &Scope, id: &DocumentId, file: FileId) -> Answer<bool> {
        let rights = match scope {
            Scope::ByContent(rights) => Arc::clone(rights),
            Scope::KeyChecked | Scope::Core => Arc::new(Rights::all()),
        };
        let needs_proof = !rights.include(&Right::to_read(file.at.collection.clone(), &file.at.key));
        for shard in self.node.shards() {
            catch_up_with_work(&self.node, shard).await?;
            let at = file.at.clone();
            for work in read_rows(shard, move |rows| refused::with_files(rows, &at)).await? {
                if let Some((_, listed)) = self.documents.find_work(Arc::clone(&rights), work).await?
                    && listed.work.writes.iter().any(|write| write.at == file.at && file.name.is_in(write.edit.json()))
                    && (!needs_proof || may_name(holder, scope, id, file.name, &listed.writer).await?)
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether a scope may read a file of a document, by the versions up to `as_of`. No route has checked the key.
    pub(super) async fn is_readable(
        &self,
        shard: &Shard,
        scope: &Scope,
        id: &DocumentId,
        file: &FileId,
        as_of: VersionId,
    ) -> Answer<bool> {
        // The right to a key also covers the past of a deleted collection.
        let has_key = scope
            .check_content(false, |rights| rights.include(&Right::to_read(file.at.collection.clone(), &file.at.key)));
        let of_past = if has_key { Scope::KeyChecked } else { scope.clone() };
        Ok(self.is_named(shard, scope, id, file.name).await?
            || was_named(shard, of_past, id, file.name, (VersionId::ZERO, as_of)).await? == Some(true))
    }

    /// Whether an erasure of the document, or of its history, has taken the file.
    pub(super) async fn is_erased(&self, shard: &Shard, file: &StoredFile) -> Answer<bool> {
        let (collection, key) = file.document.clone();
        match read_rows(shard, move |rows| erasure::of(rows, collection, &key)).await? {
            Some(last) if last.scope == erasure::ErasureScope::Document => Ok(true),
            Some(last) if last.version > file.floor => {
                Ok(!self.is_named(shard, &Scope::Core, &file.document, file.name).await?
                    && was_named(shard, Scope::Core, &file.document, file.name, (VersionId::ZERO, NEWEST)).await?
                        != Some(true))
            }
            Some(_) | None => Ok(false),
        }
    }
}

pub(super) async fn history_of(shard: &Shard, scope: &Scope, id: &DocumentId, name: Attachment) -> Answer<NameHistory> {
    let catalog = shard.state.catalog();
    let scope = scope.clone();
    let id = id.clone();
    read_rows(shard, move |rows| NameHistory::read(rows, &scope, &catalog, &id, &BTreeSet::from([name]), Depth::Recent))
        .await
}

/// Whether a writer could add the name of a file to its document without opening anything.
pub(super) async fn may_name(
    shard: &Shard,
    scope: &Scope,
    id: &DocumentId,
    name: Attachment,
    writer: &str,
) -> Answer<bool> {
    let document = id.clone();
    let row = read_rows(shard, move |rows| attachment::read(rows, &document, &name)).await?;
    let is_shared = shared_address(shard, id).is_some();
    Ok(history_of(shard, scope, id, name).await?.judge(writer, &name, row.as_ref(), is_shared) == NameVerdict::Allowed)
}

/// Whether an unproven name keeps a file from a scope. The right to a key covers all files.
pub(super) async fn is_withheld(shard: &Shard, scope: &Scope, at: &Address, file: &StoredFile) -> Answer<bool> {
    Ok(!has_key(scope, at) && !unproven_of(shard, file).await?.is_empty())
}

pub(super) async fn unproven_of(shard: &Shard, file: &StoredFile) -> Answer<Vec<WriterHash>> {
    if shared_address(shard, &file.document).is_none() {
        return Ok(Vec::new());
    }
    let file = file.clone();
    read_rows(shard, move |rows| unproven_writers(rows, &file)).await
}

pub(super) fn has_key(scope: &Scope, at: &Address) -> bool {
    scope.check_content(true, |rights| rights.include(&Right::to_read(at.collection.clone(), &at.key)))
}

/// Whether a version after one and up to another names a file. `None` if not all of them could be searched.
pub(super) async fn was_named(
    shard: &Shard,
    scope: Scope,
    id: &DocumentId,
    name: Attachment,
    span: (VersionId, VersionId),
) -> Answer<Option<bool>> {
    let catalog = shard.state.catalog();
    let id = id.clone();
    read_rows(shard, move |rows| {
        let place = (id.0, &id.1);
        if !may_read_newest(&scope, &catalog, place, rows)? {
            return Ok(Some(false));
        }
        let is_found =
            |found: &VersionedView| names(found, name) && may_read(&scope, &catalog, place, found.view.as_ref());
        Ok(match search_versions(rows, &id, span, Depth::Recent, is_found)? {
            Searched::Found => Some(true),
            Searched::All => Some(false),
            Searched::Since(_) => None,
        })
    })
    .await
}

/// The newest version that names a file, if the history still has one.
pub(super) async fn last_naming(shard: &Shard, id: &DocumentId, name: Attachment) -> Answer<Option<VersionedView>> {
    let id = id.clone();
    read_rows(shard, move |rows| {
        let mut last = None;
        search_versions(rows, &id, (VersionId::ZERO, NEWEST), Depth::Recent, |found| {
            last = names(found, name).then(|| found.clone());
            last.is_some()
        })?;
        Ok(last)
    })
    .await
}

fn names(version: &VersionedView, name: Attachment) -> bool {
    version.view.as_ref().is_some_and(|view| name.is_in(view.bytes()))
}
