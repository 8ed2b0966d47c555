//! Fills a new store from its sources: after a move, after the loss of the store, and in a restored or copied cluster.
//!
//! The cluster writes to the new store from the first moment, and reads from the sources what it still lacks. One node copies: the
//! node whose data folder is a source, or else the leader of shard 0. After an interruption it skips the objects that have arrived.

use futures::future::BoxFuture;
use skerry_api::attachments::Answer;
use skerry_model::request::Conditions;
use tokio::time::Instant;

use super::AttachmentService;
use super::limits::POLL;
use crate::archive::files::{FilePages, Inventory};
use crate::archive::limits::FILE_PROGRESS_EVERY;
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::shard::catalog::attachments::{FileSource, FileStore};
use crate::shard::catalog::change::SettingStep;
use crate::shard::format::Format;
use crate::shard::keys::file_notes::{FileNote, MovedFiles};
use crate::shard::log_effect::RepeatableEffect;

struct Moving {
    service: AttachmentService,
    pass: Option<Pass>,
}

struct Pass {
    setting: FileStore,
    /// The number of the shard, and what is left of it.
    shard: usize,
    rest: Option<(FilePages, Inventory)>,
    bytes: u64,
    noted: Instant,
}

impl Job for Moving {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let service = &self.service;
            let catalog = service.node.catalog_shard().state.catalog();
            let Some(setting) = catalog.file_store().filter(|_| catalog.format >= Format::CUSTODY) else {
                return Ok(Step::Done);
            };
            service.note_holder(setting).await?;
            if !service.is_mover(setting) {
                return Ok(Step::Done);
            }
            if setting.is_foreign {
                return Ok(service.store().await.map(|_| Step::More)?);
            }
            let Some(first) = setting.sources.first() else { return Ok(Step::Done) };
            if setting.is_borrowing {
                let url = first.url();
                return Ok(Step::Waits(format!(
                    "attachments are still read from {url}: run `skerry attachments store URL`"
                )));
            }
            let new = || Pass { setting: setting.clone(), shard: 0, rest: None, bytes: 0, noted: Instant::now() };
            let pass = self.pass.take().filter(|pass| pass.setting == *setting).unwrap_or_else(new);
            self.pass = service.continue_move(pass).await?;
            Ok(Step::More)
        })
    }
}

impl AttachmentService {
    pub(super) fn move_files(&self) -> BoxFuture<'static, ()> {
        let service = self.clone();
        self.node.maintain(Duty::MoveFiles, POLL, move || Moving { service: service.clone(), pass: None })
    }

    /// A default store of format 16 does not say which node has it. Its URL is outdated once the data folder was renamed.
    async fn note_holder(&self, setting: &FileStore) -> Answer<()> {
        let node = self.node.id();
        let url = self.archive.own_file_folder().unwrap_or_else(|| setting.url.clone());
        let is_unknown = setting.holder.is_none_or(|holder| !self.node.members_now().contains_key(&holder));
        let is_renamed = setting.holder == Some(node) && setting.url != url;
        if setting.is_default && !setting.is_foreign && (is_unknown || is_renamed) && self.probe(setting).await.is_ok()
        {
            self.node.take_step(SettingStep::SetHolder { node, url }.into(), &Conditions::default()).await?;
        }
        Ok(())
    }

    fn is_mover(&self, setting: &FileStore) -> bool {
        let members = self.node.members_now();
        let holder = setting.as_sources().into_iter().find_map(|source| match source {
            FileSource::Store(store) if !store.is_foreign => store.holder.filter(|node| members.contains_key(node)),
            FileSource::Store(_) | FileSource::Backups { .. } => None,
        });
        holder.map_or_else(|| self.node.catalog_shard().raft.is_leader(), |node| node == self.node.id())
    }

    /// Copies the next files. Returns `None` once the move has ended.
    async fn continue_move(&self, mut pass: Pass) -> Answer<Option<Pass>> {
        let url = pass.setting.url.clone();
        let Some(shard) = self.node.shards().get(pass.shard) else {
            self.node.take_step(SettingStep::EndMove(url).into(), &Conditions::default()).await?;
            return Ok(None);
        };
        let target = self.archive.file_store(&pass.setting).await?;
        let (mut pages, present) = match pass.rest.take() {
            Some(rest) => rest,
            None => {
                // An upload that ends after this copies itself.
                self.node.await_catalog(self.node.catalog_shard().state.catalog().version).await?;
                self.node.read_index(shard).await?;
                (FilePages::of(&shard.state), Inventory::of_shard(&target, shard.id).await?)
            }
        };
        let Some(files) = pages.next().await? else { return Ok(Some(Pass { shard: pass.shard + 1, ..pass })) };
        let sources = self.archive.open_sources(&pass.setting.sources).await;
        for lost in self.archive.copy_files(&shard.state, &sources, (&target, &present), &files).await? {
            tracing::error!(reason = lost.describe(), "an attachment cannot be moved");
        }
        pass.bytes += files.iter().map(|file| file.row.name.size()).sum::<u64>();
        if pass.noted.elapsed() >= FILE_PROGRESS_EVERY {
            pass.noted = Instant::now();
            let note = FileNote::Moved(MovedFiles { url, bytes: pass.bytes });
            self.node.log(self.node.catalog_shard(), RepeatableEffect::NoteFiles(note)).await?;
        }
        Ok(Some(Pass { rest: Some((pages, present)), ..pass }))
    }
}
