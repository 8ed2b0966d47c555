//! Says which stores and backups may still have erased content.

use futures::{StreamExt as _, stream};
use skerry_api::attachments::unavailable;
use skerry_api::lifecycle::{Holder, RemainingCopy};
use skerry_model::Scn;
use skerry_model::problem::Problem;
use skerry_model::request::Address;
use tokio::time::timeout;

use super::LifecycleService;
use super::limits::PLACE_STATUS_TIMEOUT;
use super::status::utc;
use crate::archive::erasures::Marker;
use crate::archive::files::FileFolder;
use crate::archive::limits::PLACES_AT_ONCE;
use crate::attachments::AttachmentService;
use crate::evaluate::storage_problem;
use crate::shard::catalog::attachments::FileStore;
use crate::shard::catalog::custody::Place;
use crate::shard::keys::erasure::Erasure;
use crate::shard::keys::file_notes;

type Listed = [(Address, Erasure)];

const VERSIONED: &str = "the bucket keeps old versions of deleted objects, until a lifecycle rule removes them";
const UNTIL_TAKEOVER: &str = "attachments from before the restore, until `skerry attachments resume`";
const SOON: &str = "attachments: they are deleted within seconds, if the store can be reached";

fn unreachable(problem: &Problem) -> String {
    format!("it cannot be read, so run `skerry backup forget` if it no longer exists: {problem}")
}

/// A store that hangs must not keep the status from naming the other places.
async fn in_time<T>(judged: impl Future<Output = Result<T, Problem>>) -> Result<T, Problem> {
    let late = || unavailable(format!("it has not answered within {} seconds", PLACE_STATUS_TIMEOUT.as_secs()));
    timeout(PLACE_STATUS_TIMEOUT, judged).await.unwrap_or_else(|_| Err(late()))
}

impl LifecycleService {
    /// The archive, former archives and single backups. From `clean_since` on, new backups lack the content.
    pub(super) async fn in_backups(
        &self,
        listed: &Listed,
        clean_since: Option<Scn>,
    ) -> Result<Vec<RemainingCopy>, Problem> {
        let catalog = self.node.catalog_shard().state.catalog();
        let custody = catalog.custody();
        let is_other = |place: &&Place| {
            matches!(place, Place::Backups(_)) && !catalog.archive.as_ref().is_some_and(|url| place.is_at(url))
        };
        let places = catalog
            .archive
            .clone()
            .map(Place::Backups)
            .into_iter()
            .chain(custody.places.iter().filter(is_other).cloned());
        let judge = async |place: Place| {
            let is_archive = catalog.archive.as_deref() == Some(place.url());
            let judged = async {
                let folder = self.archive.open_place(&place).await?;
                self.reason_in_backups(&folder, listed, clean_since, is_archive).await
            };
            let failed = |problem| {
                Some(if is_archive { format!("it cannot be read: {problem}") } else { unreachable(&problem) })
            };
            in_time(judged)
                .await
                .unwrap_or_else(failed)
                .map(|reason| RemainingCopy::new(Holder::Archive, place.url().to_owned(), &reason))
        };
        let copies: Vec<_> =
            stream::iter(Vec::from_iter(places)).map(judge).buffered(PLACES_AT_ONCE).boxed().collect().await;
        let unlisted = custody.has_unlisted_places.then(|| {
            RemainingCopy::new(
                Holder::Archive,
                "older".to_owned(),
                "the cluster has made more backups than it can remember",
            )
        });
        Ok(copies.into_iter().flatten().chain(unlisted).collect())
    }

    async fn reason_in_backups(
        &self,
        folder: &FileFolder,
        listed: &Listed,
        clean_since: Option<Scn>,
        is_archive: bool,
    ) -> Result<Option<String>, Problem> {
        let oldest = self.archive.oldest_backup_in(folder).await?;
        let mut reasons = Vec::new();
        match clean_since {
            Some(since) if oldest.map_or(!is_archive, |oldest| oldest > since) => {}
            None if is_archive => {
                reasons.push("in all backups, also in new ones until a node has rewritten its files".to_owned())
            }
            Some(since) if is_archive => {
                reasons.push(format!(
                    "in the backups up to {}, until `skerry backup prune` deletes them",
                    utc(since.millis())
                ));
            }
            Some(_) | None => {
                reasons.push(format!("in its backups, until you delete them. {}", self.fate_in(folder, listed).await?))
            }
        }
        reasons.extend(self.files_left_in(folder, listed).await?.map(str::to_owned));
        reasons.extend(folder.is_versioned().await?.then(|| VERSIONED.to_owned()));
        Ok((!reasons.is_empty()).then(|| reasons.join("; ")))
    }

    /// What a restore from single backups does with the erased documents.
    async fn fate_in(&self, backups: &FileFolder, listed: &Listed) -> Result<&'static str, Problem> {
        for shard in self.node.shards() {
            let is_here = |(at, _): &&(Address, Erasure)| self.node.shard_of(&at.collection, &at.key).id == shard.id;
            let of_shard = Vec::from_iter(listed.iter().filter(is_here));
            if let Some((_, last)) = of_shard.last()
                && !self.archive.has_markers(backups, shard, last.version).await?
                && !self.archive.has_inherited_markers(backups, shard, &of_shard).await?
            {
                return Ok(match self.archive.gives_markers_to(backups).await? {
                    true => "They have no marker yet, so a restore brings it back",
                    false => "A restore brings it back, until you run `skerry attachments resume`",
                });
            }
        }
        Ok("A restore erases whole documents again")
    }

    /// Why a folder still has objects of the listed documents that no row names.
    async fn files_left_in(&self, folder: &FileFolder, listed: &Listed) -> Result<Option<&'static str>, Problem> {
        for shard in self.node.shards().iter().filter(|shard| shard.state.catalog().file_store().is_some()) {
            let lives = shard.state.lives().map_err(|error| storage_problem(&error))?;
            let here = listed.iter().filter(|(at, _)| self.node.shard_of(&at.collection, &at.key).id == shard.id);
            let markers = Vec::from_iter(here.filter_map(|(_, erasure)| Marker::of(erasure.clone(), &lives)));
            if !self.archive.erased_in(folder, &shard.state, &markers).await?.is_empty() {
                return Ok(Some(if self.archive.deleter(folder).await?.may_delete_all() {
                    SOON
                } else {
                    UNTIL_TAKEOVER
                }));
            }
        }
        Ok(None)
    }

    /// The store of attachments, the places from which it reads, and the former stores.
    pub(super) async fn in_file_stores(
        &self,
        asked: Option<&Address>,
        listed: &Listed,
    ) -> Result<Vec<RemainingCopy>, Problem> {
        let catalog = self.node.catalog_shard().state.catalog();
        let Some(store) = catalog.file_store() else { return Ok(Vec::new()) };
        let reason = in_time(self.reason_in_store(store, asked, listed))
            .await
            .unwrap_or_else(|problem| Some(format!("it cannot be read: {problem}")));
        let mut copies =
            Vec::from_iter(reason.map(|reason| RemainingCopy::new(Holder::Store, store.url.clone(), &reason)));
        for place in catalog.custody().places.iter().filter(|place| matches!(place, Place::FormerStore(_))) {
            let judged = async { self.reason_in_former(&self.archive.open_place(place).await?, listed).await };
            let reason = in_time(judged)
                .await
                .map_or_else(|problem| Some(unreachable(&problem)), |reason| reason.map(str::to_owned));
            copies.extend(reason.map(|reason| RemainingCopy::new(Holder::Store, place.url().to_owned(), &reason)));
        }
        Ok(copies)
    }

    async fn reason_in_store(
        &self,
        store: &FileStore,
        asked: Option<&Address>,
        listed: &Listed,
    ) -> Result<Option<String>, Problem> {
        let Self { node, documents, archive, links, .. } = self.clone();
        let folder = self.archive.file_store(store).await?;
        if !self.archive.deleter(&folder).await?.may_delete_all() {
            return Ok(Some(UNTIL_TAKEOVER.to_owned()));
        }
        let probe = self.archive.probe_file_store(store).await?;
        let mut reasons = Vec::new();
        let has_rows = AttachmentService { node, documents, archive, links }.has_erased(asked).await?;
        if has_rows || self.files_left_in(&folder, listed).await?.is_some() {
            reasons.push(
                probe
                    .refusal
                    .map_or_else(|| SOON.to_owned(), |refusal| format!("attachments cannot be deleted: {refusal}")),
            );
        }
        for shard in self.node.shards() {
            let noted = file_notes::has_unattributed(&shard.state.store()).map_err(|error| storage_problem(&error))?;
            // Until the first listing after the upgrade, any upload of format 16 may lack its row.
            if noted == Some(true) || (noted.is_none() && folder.has_old_uploads(shard.id).await?) {
                reasons.push(
                    "uploads of release 0.4.0 that no document is known for, until they count as unused".to_owned(),
                );
                break;
            }
        }
        // A bucket keeps its old versions after its versioning was suspended.
        let is_versioned = probe.is_versioned || folder.is_versioned().await?;
        reasons.extend(is_versioned.then(|| VERSIONED.to_owned()));
        Ok((!reasons.is_empty()).then(|| reasons.join("; ")))
    }

    async fn reason_in_former(&self, folder: &FileFolder, listed: &Listed) -> Result<Option<&'static str>, Problem> {
        if let Some(reason) = self.files_left_in(folder, listed).await? {
            return Ok(Some(reason));
        }
        for shard in self.node.shards() {
            if folder.has_old_uploads(shard.id).await? {
                return Ok(Some(
                    "a former store with uploads of release 0.4.0: delete it, and run `skerry backup forget`",
                ));
            }
        }
        Ok(folder.is_versioned().await?.then_some(VERSIONED))
    }
}
