//! Finds what names a file: its document, an open conflict, listed work, or an earlier version. Only the names within a
//! scope count.

use std::collections::BTreeSet;
use std::sync::Arc;

use skerry_api::access::Principal;
use skerry_api::attachments::{Answer, FileId};
use skerry_channel::authority::Scope;
use skerry_channel::rights::Rights;
use skerry_model::attachment::Attachment;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, Consistency};
use skerry_model::{DocumentKey, Scn, VersionId};

use super::limits::{SEARCHED_BYTES_MAX, SEARCHED_VERSIONS_MAX};
use super::{AttachmentService, read_rows};
use crate::documents::refused::catch_up_with_work;
use crate::evaluate::{may_read, may_read_newest};
use crate::node::Shard;
use crate::shard::keys::attachment::StoredFile;
use crate::shard::keys::copies::{self, Content, CopyKind, CopyPage};
use crate::shard::keys::{erasure, refused};
use crate::shard::{DocumentId, read};

pub(super) const NEWEST: VersionId = VersionId::last_of(Scn::from_bits(u64::MAX));

/// For whom a file is read or written.
#[derive(Clone, Copy)]
pub(super) enum FileUser<'a> {
    Client(&'a Principal),
    /// Garbage collection, or a linked cluster, which has checked the rights of its own clients.
    Core,
}

impl FileUser<'_> {
    /// No route checks the key of a file for a reader.
    pub(super) fn scope(self) -> Scope {
        match self {
            Self::Client(sender) => Scope::ByContent(Arc::clone(&sender.rights)),
            Self::Core => Scope::Core,
        }
    }
}

impl AttachmentService {
    /// Whether the present names a file. The caller has made the shard current.
    pub(super) async fn is_named(
        &self,
        shard: &Shard,
        reader: FileUser<'_>,
        id: &DocumentId,
        name: Attachment,
    ) -> Answer<bool> {
        if self.is_in_document(shard, reader, id, name).await? {
            return Ok(true);
        }
        let collection = shard.state.catalog().collection_by_id(id.0).map(|(collection, _)| collection.clone());
        let Some(collection) = collection else { return Ok(false) };
        self.is_in_listed_work(reader, FileId { at: Address { collection, key: id.1.clone() }, name }).await
    }

    /// Whether the newest version or an open conflict names a file.
    pub(super) async fn is_in_document(
        &self,
        shard: &Shard,
        reader: FileUser<'_>,
        id: &DocumentId,
        name: Attachment,
    ) -> Answer<bool> {
        let catalog = shard.state.catalog();
        let document = id.clone();
        let Some((collection, _)) = catalog.collection_by_id(id.0) else { return Ok(false) };
        let at = Address { collection: collection.clone(), key: id.1.clone() };
        let scope = reader.scope();
        if let Some((head, newest)) = read_rows(shard, move |rows| read::newest(rows, document.0, &document.1)).await? {
            if newest
                .view
                .is_some_and(|view| name.is_in(view.bytes()) && may_read(&scope, &catalog, (id.0, &id.1), Some(&view)))
            {
                return Ok(true);
            }
            if head.conflicts > 0 {
                match Box::pin(self.documents.conflicts_within(&scope, at, Consistency::Local)).await {
                    Ok(report) if name.is_in(&serde_json::to_vec(&report).expect("a report is JSON")) => {
                        return Ok(true);
                    }
                    Err(problem) if problem.kind != ProblemKind::DocumentNotFound => return Err(problem),
                    Ok(_) | Err(_) => {}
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

    async fn is_in_listed_work(&self, reader: FileUser<'_>, file: FileId) -> Answer<bool> {
        let rights = match reader {
            FileUser::Client(sender) => Arc::clone(&sender.rights),
            FileUser::Core => Arc::new(Rights::all()),
        };
        for shard in self.node.shards() {
            catch_up_with_work(&self.node, shard).await?;
            let at = file.at.clone();
            for id in read_rows(shard, move |rows| refused::with_files(rows, &at)).await? {
                if let Some((_, listed)) = self.documents.find_work(Arc::clone(&rights), id).await?
                    && listed.work.writes.iter().any(|write| write.at == file.at && file.name.is_in(write.edit.json()))
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether an erasure of the document, or of its history, has taken the file.
    pub(super) async fn is_erased(&self, shard: &Shard, file: &StoredFile) -> Answer<bool> {
        let (collection, key) = file.document.clone();
        match read_rows(shard, move |rows| erasure::of(rows, collection, &key)).await? {
            Some(last) if last.scope == erasure::ErasureScope::Document => Ok(true),
            Some(last) if last.version > file.floor => {
                Ok(!self.is_named(shard, FileUser::Core, &file.document, file.name).await?
                    && was_named(shard, Scope::Core, &file.document, file.name, (VersionId::ZERO, NEWEST)).await?
                        != Some(true))
            }
            Some(_) | None => Ok(false),
        }
    }
}

/// Whether a version after one and up to another names a file. `None` if not all of them could be searched.
pub(super) async fn was_named(
    shard: &Shard,
    scope: Scope,
    id: &DocumentId,
    name: Attachment,
    (after, mut up_to): (VersionId, VersionId),
) -> Answer<Option<bool>> {
    let catalog = shard.state.catalog();
    let (collection, key) = id.clone();
    read_rows(shard, move |rows| {
        let mut bytes = 0;
        if !may_read_newest(&scope, &catalog, (collection, &key), rows)? {
            return Ok(Some(false));
        }
        let floor = erasure::floor(rows, collection, &key)?;
        for _ in 0..SEARCHED_VERSIONS_MAX {
            let Some(found) = read::version_at(rows, collection, &key, up_to)?.filter(|_| bytes < SEARCHED_BYTES_MAX)
            else {
                break;
            };
            if let Some(view) = found.view.as_ref().filter(|_| found.id > after) {
                if name.is_in(view.bytes()) && may_read(&scope, &catalog, (collection, &key), Some(view)) {
                    return Ok(Some(true));
                }
                bytes += view.bytes().len();
            }
            let Some(previous) = found.version.previous.filter(|previous| *previous > after && *previous >= floor)
            else {
                return Ok(Some(false));
            };
            up_to = previous;
        }
        Ok(None)
    })
    .await
}
