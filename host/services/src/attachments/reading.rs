//! Reads the parts of files. A part that the store lacks or has damaged comes from the places from which the store is being filled,
//! from the archive, or from a former store.

use bytes::Bytes;
use skerry_api::attachments::{Answer, is_damaged};

use super::AttachmentService;
use crate::archive::files::{FileFolder, LocatedFile};
use crate::shard::catalog::attachments::FileSource;
use crate::shard::catalog::custody::Place;

pub(super) struct ReadPart {
    pub(super) bytes: Bytes,
    /// Whether the store lacks a sound object of the part, although it should have one.
    pub(super) needs_repair: bool,
}

impl AttachmentService {
    pub(super) async fn read_part(&self, store: &FileFolder, file: &LocatedFile, part: usize) -> Answer<ReadPart> {
        let damage = match store.get(file, part).await {
            Err(problem) if is_damaged(&problem) => problem,
            read => return read.map(|bytes| ReadPart { bytes, needs_repair: false }),
        };
        let catalog = self.node.catalog_shard().state.catalog();
        let sources = catalog.file_store().map_or(&[][..], |setting| &setting.sources);
        let failure = match self.archive.open_sources(sources).await.get(file, part).await {
            Ok(bytes) => return Ok(ReadPart { bytes, needs_repair: false }),
            Err(_) if sources.is_empty() => damage,
            Err(problem) => problem,
        };
        let former = catalog.custody().places.iter().rev().filter_map(|place| match place {
            Place::FormerStore(setting) => Some(FileSource::Store(setting.clone())),
            Place::Backups(_) => None,
        });
        let spares = Vec::from_iter(catalog.archive.iter().map(|url| self.archive.backups_at(url)).chain(former));
        let bytes = self.archive.open_sources(&spares).await.get(file, part).await.map_err(|_| failure)?;
        tracing::warn!(document = %file.at, "the store has lost a part of an attachment: `skerry attachments verify` repairs it");
        Ok(ReadPart { bytes, needs_repair: true })
    }
}
