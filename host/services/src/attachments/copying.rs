//! Copies a file into a document when a writer copies its name there. A file belongs to one document, so the bytes are stored again.
//!
//! The writer *requests a copy*: a core node does that before each write, and an edge after the sync of its change. The core looks for
//! a document in which the writer may read the file. If there is none yet, or the copy takes long, the request is logged with the
//! writer's rights, and the leader of the shard goes on trying.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use skerry_api::access::Principal;
use skerry_api::attachments::routes::NamedFiles;
use skerry_api::attachments::{Answer, FileId, Naming, unavailable};
use skerry_channel::authority::Scope;
use skerry_model::attachment::Attachment;
use skerry_model::compat::reason::Reason;
use skerry_model::problem::ProblemKind;
use skerry_model::request::Address;
use skerry_store::{Direction, KeyRange};
use tokio::time::timeout;

use super::limits::{COPY_REQUEST_POLL, COPY_WAIT_MAX};
use super::naming::{history_of, is_withheld, unproven_of};
use super::transfer::{FileUser, Holder, Supply};
use super::{AttachmentService, read_rows};
use crate::access::quota::Quota;
use crate::archive::files::LocatedFile;
use crate::archive::limits::{COPIED_PARTS_MAX, FILES_STEP};
use crate::evaluate::attachments::{Depth, NEWEST, NameHistory, unproven_writers};
use crate::node::Shard;
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::shard::format::Format;
use crate::shard::keys::attachment::{self, StoredFile};
use crate::shard::keys::file_notes::{self, CopyRequest, FileNote, Requester};
use crate::shard::keys::uploaded;
use crate::shard::log_effect::RepeatableEffect;
use crate::shard::transaction::earlier;
use crate::shard::{DocumentId, read};

struct RequestedCopies {
    service: AttachmentService,
    shard: Arc<Shard>,
    /// The requests that are left in this pass.
    rest: KeyRange,
    /// The first request that has failed in this pass. It does not stop the others.
    failure: Option<Refused>,
}

impl Job for RequestedCopies {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let range = self.rest.clone();
            let requests = read_rows(&self.shard, move |rows| file_notes::requests(rows, &range, FILES_STEP)).await?;
            let Some(last) = requests.last() else {
                self.rest = file_notes::all_requests();
                return self.failure.take().map_or(Ok(Step::Done), Err);
            };
            self.rest = self.rest.clone().behind(last.key(), Direction::Forward);
            for request in requests {
                if let Err(problem) = self.service.pursue(&self.shard, request).await {
                    self.failure.get_or_insert(problem.into());
                }
            }
            Ok(Step::More)
        })
    }
}

impl AttachmentService {
    /// Gives a document the files among `names` that it lacks, as far as the sender may read them elsewhere.
    pub(super) async fn request_copies(
        &self,
        sender: &Principal,
        at: Address,
        names: Vec<Attachment>,
        naming: Naming,
    ) -> Answer<()> {
        let Some((holder, mut waiting)) = self.needed_copies(sender, at, names, naming).await? else { return Ok(()) };
        let shard = holder.shard;
        let requester = Requester {
            writer: sender.signature().name().to_owned(),
            rights: Arc::clone(&sender.rights),
            since: self.node.next_scn(shard),
        };
        let copy_all = async {
            for name in waiting.clone() {
                let copied = holder.copy_from_source(&requester, name).await;
                match holder.unless_removed(copied, naming, name).await {
                    Ok(true) => drop(waiting.remove(&name)),
                    Err(problem) if Reason::of(&problem) == Some(Reason::OverQuota) => return Err(problem),
                    Err(problem) if problem.kind == ProblemKind::DocumentNotFound => drop(waiting.remove(&name)),
                    // After a failure, the job tries again and reports it.
                    Ok(false) | Err(_) => {}
                }
            }
            Ok(())
        };
        timeout(COPY_WAIT_MAX, copy_all).await.unwrap_or(Ok(()))?;
        if waiting.is_empty() {
            return Ok(());
        }
        let note = FileNote::RequestCopies { requester, document: holder.id, names: Vec::from_iter(waiting) };
        self.node.log(shard, RepeatableEffect::NoteFiles(note)).await
    }

    /// Refuses the writes of one request before any file is copied for them, unless the sender's quota has room for all copies.
    pub(super) async fn check_room_for_copies(&self, sender: &Principal, named: &[NamedFiles]) -> Answer<()> {
        let Some(quota) = Quota::of(sender) else { return Ok(()) };
        let scope = Scope::ByContent(Arc::clone(&sender.rights));
        let mut bytes = 0;
        for (at, names) in named {
            let needed = self.needed_copies(sender, at.clone(), names.clone(), Naming::Later).await?;
            let Some((holder, names)) = needed else { continue };
            for name in names {
                if holder.row(name).await?.is_none() && self.find_source(&scope, name).await?.is_some() {
                    bytes += uploaded::weight(name.size());
                }
            }
        }
        if bytes == 0 { Ok(()) } else { quota.check(quota.used_now(&self.node).await?, bytes) }
    }

    /// The files among `names` that a document lacks. `None` if nothing is to be copied.
    async fn needed_copies<'a>(
        &'a self,
        sender: &'a Principal,
        at: Address,
        names: Vec<Attachment>,
        naming: Naming,
    ) -> Answer<Option<(Holder<'a>, BTreeSet<Attachment>)>> {
        let shard = self.node.shard_of(&at.collection, &at.key);
        let catalog = shard.state.catalog();
        if catalog.format < Format::CUSTODY {
            return Ok(None);
        }
        let names = BTreeSet::from_iter(names);
        // Most writes name only files that their document has, and they need no read barrier.
        if let Some(collection) = catalog.collection(&at.collection).filter(|_| naming == Naming::Later)
            && lacking(shard, (collection.id, at.key.clone()), names.clone(), naming).await?.is_empty()
        {
            return Ok(None);
        }
        let holder = self.holder(FileUser::Client(sender), at, None).await?;
        if shard.state.catalog().file_store().is_none() {
            return Ok(None);
        }
        holder.check_delivery(naming, &Vec::from_iter(names.iter().copied())).await?;
        let names = lacking(shard, holder.id.clone(), names, naming).await?;
        Ok(Some((holder, names)))
    }

    pub(super) fn copy_requested_files(&self, shard: &Arc<Shard>) -> BoxFuture<'static, ()> {
        let service = self.clone();
        let new_job = move |shard| RequestedCopies {
            service: service.clone(),
            shard,
            rest: file_notes::all_requests(),
            failure: None,
        };
        self.node.maintain_shard(Duty::CopyRequestedFiles, shard, COPY_REQUEST_POLL, new_job)
    }

    /// Ends a request once the document has the file or is gone, or once no offline edge can deliver a source any more.
    async fn pursue(&self, shard: &Shard, request: CopyRequest) -> Answer<()> {
        let id = request.document.clone();
        let head = read_rows(shard, move |rows| read::head(rows, id.0, &id.1)).await?;
        let is_open = request.requester.since
            >= earlier(self.node.retention_now()?, self.documents.retention.rejoin_window)
            && head.is_none_or(|head| !head.is_erased());
        if let Some(at) = shard.state.catalog().address_of(&request.document).filter(|_| is_open) {
            let holder = Holder {
                service: self,
                sender: FileUser::Core,
                at,
                shard,
                id: request.document.clone(),
                as_of: NEWEST,
                began_at: shard.state.progress().scn,
                quota: Quota::of_writer(&self.node, &request.requester.writer)?,
            };
            let has_file = match holder.row(request.name).await? {
                Some(row) => row.is_complete() && unproven_of(shard, &row).await?.is_empty(),
                None => false,
            };
            if !has_file {
                match holder.copy_from_source(&request.requester, request.name).await {
                    Ok(true) => {}
                    // A full quota concerns only its user, so the request waits and the job does not fail.
                    Err(problem) if Reason::of(&problem) != Some(Reason::OverQuota) => return Err(problem),
                    Ok(false) | Err(_) => return Ok(()),
                }
            }
        }
        self.node.log(shard, RepeatableEffect::NoteFiles(FileNote::EndRequest(Box::new(request)))).await
    }

    /// A complete file of this name that a scope may read.
    async fn find_source(&self, scope: &Scope, name: Attachment) -> Answer<Option<LocatedFile>> {
        for shard in self.node.shards() {
            let mut rest = attachment::sources_of(&name);
            loop {
                let range = rest.clone();
                let page = read_rows(shard, move |rows| attachment::sources(rows, &range, FILES_STEP)).await?;
                let Some((last, _)) = page.last() else { break };
                rest = rest.behind(last.clone(), Direction::Forward);
                for (_, id) in page {
                    if let Some(source) = self.source_in(shard, scope, id, name).await? {
                        return Ok(Some(source));
                    }
                }
            }
        }
        Ok(None)
    }

    async fn source_in(
        &self,
        shard: &Shard,
        scope: &Scope,
        id: DocumentId,
        name: Attachment,
    ) -> Answer<Option<LocatedFile>> {
        let Some(at) = shard.state.catalog().address_of(&id) else { return Ok(None) };
        self.node.be_current(shard, Some(&at)).await?;
        let document = id.clone();
        let row = read_rows(shard, move |rows| attachment::read(rows, &document, &name)).await?;
        let Some(row) = row.filter(StoredFile::is_complete) else { return Ok(None) };
        let file = FileId { at, name };
        // An edge may copy a name, and then delete the source or hand it over. So any retained version counts.
        let is_readable = history_of(shard, scope, &id, name).await?.is_readable(&name)
            || self.is_readable(shard, scope, &id, &file, NEWEST).await?;
        let is_source =
            is_readable && !self.is_erased(shard, &row).await? && !is_withheld(shard, scope, &file.at, &row).await?;
        Ok(is_source.then_some(LocatedFile { shard: shard.id, at: file.at, row }))
    }
}

impl Holder<'_> {
    /// Returns `false` if the requester may read the file nowhere.
    async fn copy_from_source(&self, requester: &Requester, name: Attachment) -> Answer<bool> {
        let service = self.service;
        let scope = Scope::ByContent(Arc::clone(&requester.rights));
        let Some(source) = service.find_source(&scope, name).await? else { return Ok(false) };
        let objects = service.store().await?;
        let new = self.new_row(name, source.row.list.clone(), self.new_upload()).await?;
        let supply = Supply::Bytes(&requester.writer);
        let (upload, missing) = self.offer(&objects, &new, supply).await?;
        let copy_part = async |part| {
            let _permit = service.archive.files().uploaded.take(1).await;
            self.put(&objects, upload, part, &service.read_part(&objects, &source, part).await?.bytes).await
        };
        stream::iter(missing).map(Ok).try_for_each_concurrent(COPIED_PARTS_MAX, copy_part).await?;
        let (_, missing) = self.offer(&objects, &new, supply).await?;
        missing.is_empty().then_some(true).ok_or_else(|| unavailable("the store has lost parts of a copied file"))
    }
}

/// The files that a document does not have complete, or whose names lack a proof.
///
/// Before a write, a name that the document has had already does not count. Its writer may only be saving a form, into which somebody
/// without the right to the file has put that name.
async fn lacking(
    shard: &Shard,
    id: DocumentId,
    names: BTreeSet<Attachment>,
    naming: Naming,
) -> Answer<BTreeSet<Attachment>> {
    let catalog = shard.state.catalog();
    read_rows(shard, move |rows| {
        let mut lacking = BTreeSet::new();
        for name in names {
            let row = attachment::read(rows, &id, &name)?.filter(StoredFile::is_complete);
            if row.map(|row| unproven_writers(rows, &row)).transpose()?.is_none_or(|writers| !writers.is_empty()) {
                lacking.insert(name);
            }
        }
        if naming == Naming::Later && !lacking.is_empty() {
            let history = NameHistory::read(rows, &Scope::Core, &catalog, &id, &lacking, Depth::Recent)?;
            lacking.retain(|name| !history.has_named(name));
        }
        Ok(lacking)
    })
    .await
}
