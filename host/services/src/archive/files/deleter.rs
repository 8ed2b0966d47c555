//! The one way to delete the objects of files. A timeline deletes only what it has uploaded or taken over.

use skerry_api::attachments::Answer;
use skerry_model::Timeline;

use super::folder::{FolderKind, document_path};
use super::{FileFolder, UploadAt};
use crate::archive::ArchiveService;
use crate::shard::catalog::custody::Standing;
use crate::shard::keys::attachment::Upload;

pub(crate) struct Deleter<'a> {
    pub(crate) folder: &'a FileFolder,
    pub(in crate::archive) reach: Reach,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::archive) enum Reach {
    /// Another timeline has taken over, or the folder is that of another cluster.
    Nothing,
    UploadsOf(Timeline),
    Everything,
}

impl ArchiveService {
    pub(crate) async fn deleter<'a>(&self, folder: &'a FileFolder) -> Answer<Deleter<'a>> {
        let own = self.line();
        let owns = match &folder.kind {
            FolderKind::Store(setting) if setting.is_foreign => return Ok(Deleter { folder, reach: Reach::Nothing }),
            FolderKind::Backups(cluster) if *cluster != own.cluster => {
                return Ok(Deleter { folder, reach: Reach::Nothing });
            }
            FolderKind::Store(setting) => setting.owner.0 == own.timeline,
            FolderKind::Backups(_) => {
                self.standing() == Standing::Owner || self.timelines_in(folder).await? == [own.timeline]
            }
        };
        let reach = match self.successor_in(folder).await? {
            Some(_) => Reach::Nothing,
            None if owns => Reach::Everything,
            None => Reach::UploadsOf(own.timeline),
        };
        Ok(Deleter { folder, reach })
    }

    /// The timelines with backups in a folder.
    pub(in crate::archive) async fn timelines_in(&self, folder: &FileFolder) -> Answer<Vec<Timeline>> {
        let names = folder.checked(folder.root.folders(&self.line().cluster.to_string()).await)?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }
}

impl Deleter<'_> {
    pub(crate) fn may_delete(&self, upload: &Upload) -> bool {
        self.reach == Reach::Everything || self.reach == Reach::UploadsOf(upload.timeline)
    }

    pub(crate) fn may_delete_all(&self) -> bool {
        self.reach == Reach::Everything
    }

    /// Returns whether this timeline may delete the upload. Then its objects are gone.
    pub(crate) async fn delete(&self, at: UploadAt) -> Answer<bool> {
        if !self.may_delete(&at.upload) {
            return Ok(false);
        }
        let Self { folder, .. } = self;
        folder.checked(folder.objects.delete_folder(&at.path()).await)?;
        if let Some(document) = at.upload.document {
            folder.objects.remove_if_empty(&document_path(at.shard, document)).await;
        }
        folder.check().await.map(|()| true)
    }
}
