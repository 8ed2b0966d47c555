//! Finds the uploads of erased documents by their folders. So an erasure also reaches the objects that no row names: those of
//! broken uploads, those that a restore has left behind, and the copies in backups and former stores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skerry_api::attachments::Answer;
use skerry_model::Nonce;

use super::folder::{bucket_path, document_path};
use super::{FileFolder, UploadAt};
use crate::archive::ArchiveService;
use crate::archive::erasures::Marker;
use crate::consensus::state_machine::ShardState;
use crate::evaluate::storage_problem;
use crate::shard::keys::attachment::{self, DocumentHash};
use crate::shard::keys::erasure;
use crate::shard::read;

/// The uploads in the folder of an erased document that must stay.
struct Kept {
    /// A collection that was created again may have taken the key since this time.
    begun_after_ms: u64,
    named_by_rows: BTreeSet<u64>,
}

impl ArchiveService {
    pub(crate) async fn delete_erased_in(
        &self,
        folder: &FileFolder,
        replica: &Arc<ShardState>,
        markers: &[Marker],
    ) -> Answer<()> {
        let uploads = self.erased_in(folder, replica, markers).await?;
        if uploads.is_empty() {
            return Ok(());
        }
        let deleter = self.deleter(folder).await?;
        for at in uploads {
            deleter.delete(at).await?;
        }
        Ok(())
    }

    /// In the present store, this leaves out the uploads with a row. Their rows must say `Deleting` first.
    pub(crate) async fn erased_in(
        &self,
        folder: &FileFolder,
        replica: &Arc<ShardState>,
        markers: &[Marker],
    ) -> Answer<Vec<UploadAt>> {
        let now_ms = self.0.node.clock().now_ms();
        let mut by_bucket = BTreeMap::<_, Vec<_>>::new();
        for marker in markers {
            let document = DocumentHash::of(&marker.collection, &marker.key);
            by_bucket.entry(bucket_path(replica.id, document)).or_default().push((document, marker));
        }
        let has_rows =
            replica.catalog().file_store().is_some_and(|present| present.url == folder.url() && folder.is_store());
        let mut erased = Vec::new();
        for (bucket, mut documents) in by_bucket {
            if documents.len() > 1 {
                let names = folder.checked(folder.objects.folders(&bucket).await)?;
                let present = BTreeSet::from_iter(names.iter().filter_map(|name| name.parse::<Nonce>().ok()));
                documents.retain(|(document, _)| present.contains(&document.0));
            }
            for (document, marker) in documents {
                let names = folder.checked(folder.objects.folders(&document_path(replica.id, document)).await)?;
                if names.is_empty() {
                    continue;
                }
                let state = Arc::clone(replica);
                let marker = marker.clone();
                let kept = replica.store().read(move |_| kept(&state, &marker, has_rows, now_ms)).await;
                let kept = kept.map_err(|error| storage_problem(&error))?;
                let uploads = names.iter().filter_map(|name| UploadAt::named(replica.id, Some(document), name));
                erased.extend(uploads.filter(|UploadAt { upload, .. }| {
                    upload.began_ms <= kept.begun_after_ms && !kept.named_by_rows.contains(&upload.random)
                }));
            }
        }
        Ok(erased)
    }
}

/// `now_ms` is a time before the listing.
fn kept(replica: &ShardState, marker: &Marker, keeps_all_rows: bool, now_ms: u64) -> Result<Kept, read::Error> {
    let lives = replica.lives()?;
    let rows = replica.store();
    let mut kept = Kept { begun_after_ms: now_ms, named_by_rows: BTreeSet::new() };
    let mut has_successor = false;
    for life in lives.of(&marker.collection) {
        let is_erased = erasure::is_erased(&rows, life.id, &marker.key)?;
        has_successor |= !is_erased && life.born > marker.scn;
        if is_erased && life.deleted.is_none() {
            kept.begun_after_ms = u64::MAX;
        }
        if keeps_all_rows || !is_erased {
            let files = attachment::first(&rows, &attachment::of_document(&(life.id, marker.key.clone())), usize::MAX)?;
            kept.named_by_rows.extend(files.iter().map(|file| file.upload.random));
        }
    }
    if has_successor {
        kept.begun_after_ms = marker.scn.millis();
    }
    Ok(kept)
}
