//! Answers the requests of a transfer, within the rights of their sender.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use skerry_api::access::{Needed, Principal, Proof, authorize};
use skerry_api::attachments::routes::{FileService, NamedFiles};
use skerry_api::attachments::{
    Answer, FileCall, FileId, FileReply, FileRequest, Naming, Parts, not_named, not_offered, unavailable,
};
use skerry_channel::authority::{Scope, Signature};
use skerry_model::attachment::{Attachment, PartList};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Consistency, Moment};
use skerry_model::{Scn, VersionId};

use super::limits::{BEGUN_PARTS_MAX, ROW_CHANGES_MAX};
use super::naming::{has_key, is_withheld, may_name, unproven_of};
use super::{AttachmentService, read_rows};
use crate::access::quota::Quota;
use crate::archive::files::{FileFolder, LocatedFile, PartCheck, UploadAt};
use crate::documents::requests::collection_at;
use crate::evaluate::attachments::NEWEST;
use crate::node::Shard;
use crate::node::steps::known;
use crate::shard::compat::unproven::WriterHash;
use crate::shard::format::Format;
use crate::shard::keys::attachment::{self, DocumentHash, FileChange, FileState, StoredFile, Upload};
use crate::shard::keys::erasure;
use crate::shard::{DocumentId, read};

/// The last part may be short enough to guess.
const PROOF_PART: usize = 0;

/// For whom a file is read or written.
#[derive(Clone, Copy)]
pub(super) enum FileUser<'a> {
    Client(&'a Principal),
    /// A job of this cluster, or a linked cluster, which has checked the rights of its own clients.
    Core,
}

impl FileUser<'_> {
    /// No route checks the key of a file for a reader.
    fn scope(self) -> Scope {
        match self {
            Self::Client(sender) => Scope::ByContent(Arc::clone(&sender.rights)),
            Self::Core => Scope::Core,
        }
    }
}

/// The document of a request, in a shard that is current.
pub(super) struct Holder<'a> {
    pub(super) service: &'a AttachmentService,
    pub(super) sender: FileUser<'a>,
    pub(super) at: Address,
    pub(super) shard: &'a Shard,
    pub(super) id: DocumentId,
    pub(super) as_of: VersionId,
    /// The SCN of the shard when the request began.
    pub(super) began_at: Scn,
    /// Of the user for whom files are stored.
    pub(super) quota: Option<Quota>,
}

/// What an offer proves about its sender.
#[derive(Clone, Copy)]
pub(super) enum Supply<'a> {
    /// The sender has the list of parts. The writer becomes a supplier if nobody else offers the file before it is complete.
    List(Option<&'a str>),
    /// This writer has shown all bytes, or may read them in another document.
    Bytes(&'a str),
}

impl FileService for AttachmentService {
    fn call<'a>(&'a self, sender: &'a Principal, call: FileCall) -> BoxFuture<'a, Answer<FileReply>> {
        Box::pin(async move {
            match call {
                FileCall::Linked { from, to, call } => {
                    if sender.proof != Proof::Cluster(from) && sender.proof != Proof::Operator {
                        return Err(Problem::new(
                            ProblemKind::NotAllowed,
                            format!("{sender} cannot send requests for cluster {from}"),
                        ));
                    }
                    if to != self.node.peers().founding().cluster {
                        return Err(unavailable(format!("this is not cluster {to}: check the URL")));
                    }
                    self.serve_link(from, call).await
                }
                FileCall::Copy { at, names, naming } => {
                    self.request_copies(sender, at, names, naming).await.map(|()| FileReply::Written)
                }
                FileCall::File { file, as_of, request } => {
                    self.serve(FileUser::Client(sender), file, as_of, request).await
                }
            }
        })
    }

    fn check_copies<'a>(&'a self, sender: &'a Principal, named: &'a [NamedFiles]) -> BoxFuture<'a, Answer<()>> {
        Box::pin(self.check_room_for_copies(sender, named))
    }

    fn attach<'a>(
        &'a self,
        sender: &'a Principal,
        at: Address,
        parts: Parts<'a>,
        bytes_min: u64,
    ) -> BoxFuture<'a, Answer<Attachment>> {
        Box::pin(self.upload_whole(sender, at, parts, bytes_min))
    }
}

impl AttachmentService {
    pub(super) fn serve<'a>(
        &'a self,
        sender: FileUser<'a>,
        FileId { at, name }: FileId,
        as_of: Option<String>,
        request: FileRequest,
    ) -> BoxFuture<'a, Answer<FileReply>> {
        Box::pin(async move {
            let is_read = matches!(request, FileRequest::List | FileRequest::Read { .. });
            let holder = self.holder(sender, at, as_of.filter(|_| is_read)).await?;
            match request {
                FileRequest::List => Ok(FileReply::Bytes(holder.readable(name).await?.list.0)),
                FileRequest::Read { part, from, bytes } => {
                    holder.read(&holder.readable(name).await?, part, (from, bytes)).await
                }
                FileRequest::Offer(list, naming) => {
                    list.verify(&name)?;
                    holder.check_delivery(naming, &[name]).await?;
                    if holder.needs_proof(name).await? {
                        return Ok(FileReply::Missing(vec![PROOF_PART]));
                    }
                    let objects = self.store().await?;
                    let new = holder.new_row(name, list, holder.new_upload()).await?;
                    let signature = match sender {
                        FileUser::Client(sender) => Some(sender.signature()),
                        FileUser::Core => None,
                    };
                    let supply = Supply::List(signature.as_ref().map(Signature::name));
                    let offered = holder.offer(&objects, &new, supply).await.map(|(_, missing)| missing);
                    holder.unless_removed(offered, naming, name).await.map(FileReply::Missing)
                }
                FileRequest::Write(part, bytes) => holder.write(name, part, &bytes).await.map(|()| FileReply::Written),
            }
        })
    }

    pub(super) async fn holder<'a>(
        &'a self,
        sender: FileUser<'a>,
        at: Address,
        as_of: Option<String>,
    ) -> Answer<Holder<'a>> {
        let shard = self.node.shard_of(&at.collection, &at.key);
        let wanted = as_of.map_or(Consistency::Linearizable, |moment| Consistency::AsOf(Moment(moment)));
        // The upload may have ended after that moment.
        self.node.be_current(shard, Some(&at)).await?;
        let (as_of, catalog) = (self.documents.be_as_fresh_as(shard, &wanted, Some(&at)).await?, shard.state.catalog());
        let collection = match as_of {
            Some(version) => collection_at(&shard.state.store(), &catalog, &at.collection, version)?.id,
            None => known(&catalog, &at.collection)?.id,
        };
        if matches!(sender, FileUser::Core) && known(&catalog, &at.collection)?.shared().is_none() {
            return Err(Problem::new(ProblemKind::NotAllowed, format!("{} is a local collection", at.collection)));
        }
        let as_of = as_of.map_or(NEWEST, |version| VersionId::last_of(version.scn));
        let quota = match sender {
            FileUser::Client(sender) => Quota::of(sender),
            FileUser::Core => None,
        };
        let began_at = shard.state.progress().scn;
        Ok(Holder { service: self, sender, shard, id: (collection, at.key.clone()), at, as_of, began_at, quota })
    }
}

impl Supply<'_> {
    fn record_in(self, row: &mut StoredFile, is_new: bool) {
        if is_new && let Self::Bytes(writer) | Self::List(Some(writer)) = self {
            row.uploader = Some(WriterHash::of(writer));
        }
        match self {
            Self::Bytes(writer) => {
                // Those who have only begun the upload have proved nothing.
                row.suppliers.retain(|_| !row.objects.is_empty());
                row.add_supplier(writer);
            }
            Self::List(Some(writer)) if is_new => row.add_supplier(writer),
            Self::List(writer) => row.suppliers.retain(|it| !row.objects.is_empty() || Some(it.as_str()) == writer),
        }
    }
}

impl Holder<'_> {
    pub(super) fn new_upload(&self) -> Upload {
        let node = &self.service.node;
        let is_by_document = self.shard.state.catalog().format >= Format::CUSTODY;
        let document = is_by_document.then(|| DocumentHash::of(&self.at.collection, &self.at.key));
        Upload { timeline: node.timeline(), began_ms: node.clock().now_ms(), random: self.service.random(), document }
    }

    pub(super) fn located(&self, row: StoredFile) -> LocatedFile {
        LocatedFile { shard: self.shard.id, at: self.at.clone(), row }
    }

    pub(super) async fn discard(&self, objects: &FileFolder, upload: Upload) {
        self.service.discard(objects, UploadAt { shard: self.shard.id, upload }).await;
    }

    pub(super) async fn row(&self, name: Attachment) -> Answer<Option<StoredFile>> {
        let id = self.id.clone();
        read_rows(self.shard, move |rows| attachment::read(rows, &id, &name)).await
    }

    pub(super) async fn new_row(&self, name: Attachment, list: PartList, upload: Upload) -> Answer<StoredFile> {
        let (collection, key) = self.id.clone();
        let floor = read_rows(self.shard, move |rows| erasure::floor(rows, collection, &key)).await?;
        Ok(StoredFile {
            document: self.id.clone(),
            name,
            list,
            upload,
            objects: Vec::new(),
            state: FileState::InUse,
            floor,
            revision: Scn::ZERO,
            suppliers: Vec::new(),
            last_named: None,
            vouched: BTreeSet::new(),
            uploader: None,
            began_at: (self.shard.state.catalog().format >= Format::CUSTODY).then_some(self.began_at),
            is_only_listed: false,
        })
    }

    /// The hash fixes the bytes of a named file. So a writer who has handed the document over may still deliver them.
    pub(super) async fn check_writer(&self, will_name: bool) -> Answer<()> {
        let (Self { at, shard, .. }, (collection, key)) = (self, self.id.clone());
        let (head, newest) = read_rows(shard, move |rows| read::newest(rows, collection, &key)).await?.unzip();
        if let FileUser::Client(sender) = self.sender {
            authorize(sender.clone(), Needed::SomeWrite(at.collection.clone()))?;
            if will_name {
                let catalog = shard.state.catalog();
                let rights =
                    sender.rights.to(&at.collection, &at.key, catalog.engine(&known(&catalog, &at.collection)?.policy));
                rights.check_present(newest.and_then(|newest| newest.view).as_ref())?;
            }
        }
        if head.is_some_and(|head| head.is_erased()) { Err(Problem::erased()) } else { Ok(()) }
    }

    /// Checks that the sender may give these files to the document.
    pub(super) async fn check_delivery(&self, naming: Naming, names: &[Attachment]) -> Answer<()> {
        self.check_writer(naming == Naming::Later).await?;
        let Naming::Earlier(timeline) = naming else { return Ok(()) };
        if timeline != self.service.node.timeline() {
            return Err(unavailable("the core is on another timeline"));
        }
        for name in names {
            self.check_named(FileUser::Core, *name).await?;
        }
        Ok(())
    }

    /// Whether a complete file is hidden from the sender. Then one verified part proves that the sender has the bytes.
    async fn needs_proof(&self, name: Attachment) -> Answer<bool> {
        let FileUser::Client(sender) = self.sender else { return Ok(false) };
        let is_checked = sender.rights.have_selectors() && self.shard.state.catalog().format >= Format::CUSTODY;
        let Some(row) = self.row(name).await?.filter(|row| is_checked && row.is_complete()) else { return Ok(false) };
        let scope = self.sender.scope();
        let writer = sender.signature();
        Ok(!may_name(self.shard, &scope, &self.id, name, writer.name()).await?
            || (!row.is_supplied_by(writer.name()) && is_withheld(self.shard, &scope, &self.at, &row).await?))
    }

    async fn check_named(&self, reader: FileUser<'_>, name: Attachment) -> Answer<()> {
        let file = FileId { at: self.at.clone(), name };
        let is_named = self.service.is_readable(self.shard, &reader.scope(), &self.id, &file, self.as_of).await?;
        is_named.then_some(()).ok_or_else(|| not_named(&file))
    }

    async fn readable(&self, name: Attachment) -> Answer<StoredFile> {
        let row = match self.row(name).await? {
            Some(row) if !row.is_complete() => None,
            Some(row) if !self.service.is_erased(self.shard, &row).await? => Some(row),
            // A restored cluster may keep the row, because the objects belong to another timeline. A link must pass it by.
            Some(_) if matches!(self.sender, FileUser::Core) => return Err(Problem::erased()),
            Some(_) | None => None,
        };
        // Administrators also read the files of documents that linked clusters could not merge.
        if row.is_none() || matches!(self.sender, FileUser::Client(sender) if !sender.rights.are_all()) {
            self.check_named(self.sender, name).await?;
        }
        match row {
            Some(row) if !is_withheld(self.shard, &self.sender.scope(), &self.at, &row).await? => Ok(row),
            Some(_) | None => Err(Problem::attachment_pending()),
        }
    }

    async fn read(&self, file: &StoredFile, part: usize, (from, bytes): (usize, usize)) -> Answer<FileReply> {
        let suffix = file
            .objects
            .get(part)
            .ok_or_else(|| Problem::new(ProblemKind::Malformed, format!("the file has no part {part}")))?;
        let objects = self.service.store().await?;
        let begun = &self.service.archive.files().begun;
        let located = self.located(file.clone());
        let object = objects.locate(&located).object(part, *suffix);
        let kept = {
            let mut begun = begun.lock();
            begun.iter().position(|(name, _)| *name == object).and_then(|at| begun.remove(at))
        };
        let content = if let Some((_, content)) = kept {
            content
        } else {
            self.service.read_part(&objects, &located, part).await?.bytes
        };
        if from.saturating_add(bytes) < content.len() {
            let mut begun = begun.lock();
            begun.push_front((object, content.clone()));
            begun.truncate(BEGUN_PARTS_MAX);
        }
        Ok(FileReply::excerpt(&content, from, bytes))
    }

    /// Begins, continues or completes the upload. Returns it, and its missing parts.
    pub(super) async fn offer(
        &self,
        objects: &FileFolder,
        new: &StoredFile,
        supply: Supply<'_>,
    ) -> Answer<(Upload, Vec<usize>)> {
        let mut stored = self.row(new.name).await?;
        for _ in 0..ROW_CHANGES_MAX {
            let mut wanted = match &stored {
                Some(row) if row.state == FileState::Deleting => {
                    // The row goes even if the store forbids the deletion, so that the file can be stored again.
                    self.discard(objects, row.upload).await;
                    stored = self.service.change(self.shard, FileChange::Remove(row.clone())).await?;
                    continue;
                }
                // Otherwise linked clusters would keep each other's garbage alive.
                Some(row) if matches!(self.sender, FileUser::Core) => row.clone(),
                Some(row) => StoredFile { state: FileState::InUse, floor: row.floor.max(new.floor), ..row.clone() },
                None => new.clone(),
            };
            if self.shard.state.catalog().format >= Format::CUSTODY {
                supply.record_in(&mut wanted, stored.is_none());
            }
            if let Some(quota) = &self.quota {
                match &stored {
                    None => {
                        stored = self.begin_within(quota, wanted).await?;
                        continue;
                    }
                    Some(row) => self.confirm_within(quota, objects, row).await?,
                }
            }
            // A writer who attaches a file again repairs it.
            let is_repeat = matches!(self.sender, FileUser::Client(_)) && !wanted.objects.is_empty();
            let check = if is_repeat { PartCheck::Hash } else { PartCheck::Size };
            let present = objects.present(&self.located(wanted.clone()), check).await?;
            wanted.objects = present.iter().copied().collect::<Option<_>>().unwrap_or(wanted.objects);
            if self.may_vouch(supply, &wanted) {
                wanted.vouch_for(unproven_of(self.shard, &wanted).await?);
            }
            if stored.as_ref() != Some(&wanted) {
                stored = self.service.change(self.shard, FileChange::Put(wanted.clone())).await?;
            }
            if stored.as_ref().is_some_and(|row| StoredFile { revision: wanted.revision, ..row.clone() } == wanted) {
                let missing = Vec::from_iter(new.name.parts().filter(|part| present[*part].is_none()));
                if missing.is_empty() {
                    self.follow_move(objects, &wanted).await?;
                }
                return Ok((wanted.upload, missing));
            }
        }
        Err(unavailable("other requests keep changing the file: try again"))
    }

    /// A supplier of the file, or a client with the right to its document's key, could write the name itself.
    fn may_vouch(&self, supply: Supply<'_>, row: &StoredFile) -> bool {
        let (Supply::Bytes(writer) | Supply::List(Some(writer))) = supply else { return false };
        let is_privileged = matches!(self.sender, FileUser::Client(_)) && has_key(&self.sender.scope(), &self.at);
        row.is_supplied_by(writer) || (is_privileged && row.is_complete())
    }

    /// Notes the writers that have proved a file in a linked cluster.
    pub(super) async fn take_proofs(&self, name: Attachment, writers: &[WriterHash]) -> Answer<()> {
        let mut stored = self.row(name).await?;
        for _ in 0..ROW_CHANGES_MAX {
            let Some(row) = stored.filter(StoredFile::is_complete) else { return Ok(()) };
            let mut wanted = row.clone();
            wanted.vouch_for(writers.iter().copied());
            if wanted == row || self.shard.state.catalog().format < Format::CUSTODY {
                return Ok(());
            }
            stored = self.service.change(self.shard, FileChange::Put(wanted)).await?;
        }
        Err(unavailable("other requests keep changing the file: try again"))
    }

    /// Copies a complete file into the new store, if a move has begun during its upload. The move may have passed its row.
    async fn follow_move(&self, objects: &FileFolder, row: &StoredFile) -> Answer<()> {
        let catalog = self.shard.state.catalog();
        let Some(moved) = catalog.file_store().filter(|present| present.url != objects.url()) else { return Ok(()) };
        let target = self.service.archive.file_store(moved).await?;
        let file = self.located(row.clone());
        for part in row.name.parts() {
            target.put_copy(&file, part, &objects.get(&file, part).await?).await?;
        }
        Ok(())
    }

    /// Completes the file from an upload that has all parts, and no row yet.
    pub(super) async fn adopt(&self, objects: &FileFolder, new: StoredFile, supply: Supply<'_>) -> Answer<()> {
        let lost = || unavailable("the store has lost parts of the file: try again");
        let (upload, mut missing) = self.offer(objects, &new, supply).await?;
        if upload != new.upload {
            let present = objects.present(&self.located(new.clone()), PartCheck::Size).await?;
            let own = self.located(StoredFile {
                objects: present.into_iter().collect::<Option<_>>().ok_or_else(lost)?,
                ..new.clone()
            });
            for part in missing {
                self.put(objects, upload, part, &objects.get(&own, part).await?).await?;
            }
            self.discard(objects, new.upload).await;
            (_, missing) = self.offer(objects, &new, supply).await?;
        }
        missing.is_empty().then_some(()).ok_or_else(lost)
    }

    async fn write(&self, name: Attachment, part: usize, bytes: &[u8]) -> Answer<()> {
        self.check_writer(false).await?;
        let is_open = |row: &StoredFile| row.state != FileState::Deleting;
        let row = self.row(name).await?.filter(is_open).ok_or_else(not_offered)?;
        row.list.verify_part(&name, part, bytes)?;
        if let FileUser::Client(sender) = self.sender
            && part == PROOF_PART
            && self.needs_proof(name).await?
        {
            let mut proven = row;
            proven.add_supplier(sender.signature().name());
            return self.service.change(self.shard, FileChange::Put(proven)).await.map(drop);
        }
        let objects = self.service.store().await?;
        self.put_unless_stored(&objects, &row, part, bytes).await?;
        // An erasure may have deleted the other objects meanwhile.
        if self.row(name).await?.filter(is_open).is_none_or(|now| now.upload != row.upload) {
            self.discard(&objects, row.upload).await;
            return Err(not_offered());
        }
        Ok(())
    }

    pub(super) async fn put(&self, objects: &FileFolder, upload: Upload, part: usize, bytes: &[u8]) -> Answer<()> {
        let is_default = self.shard.state.catalog().file_store().is_some_and(|setting| setting.is_default);
        if is_default && self.service.node.health().disk_low {
            return Err(Problem::new(ProblemKind::DiskFull, "the disk of this node has no room for attachments"));
        }
        objects.put_fresh(UploadAt { shard: self.shard.id, upload }, part, self.service.random(), bytes).await
    }
}
