//! Sets, shows and verifies the store.

use futures::TryStreamExt as _;
use futures::future::{BoxFuture, join_all};
use skerry_api::attachments::bodies::{StoreChange, StoreStatus, Verified};
use skerry_api::attachments::{Answer, is_damaged, unavailable};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Conditions;
use skerry_model::{NodeId, Nonce};
use skerry_store::Direction;
use tokio::time::{Instant, timeout};

use super::limits::{PROBE_TIMEOUT, VERIFICATION_STEP};
use super::objects::failure;
use super::{AttachmentService, files_in};
use crate::consensus::network::call::PeerCall;
use crate::consensus::network::message::Lane;
use crate::shard::catalog::attachments::FileStore;
use crate::shard::catalog::change::SettingStep;
use crate::shard::format::Format;
use crate::shard::keys::attachment::{self, FileState};

const NO_STORE: &str =
    "a cluster needs a store for attachments that all nodes share: run `skerry attachments store URL`";

impl AttachmentService {
    pub(super) async fn setting(&self) -> Answer<FileStore> {
        let known = || self.node.catalog_shard().state.catalog().file_store().cloned();
        if let Some(setting) = known() {
            return Ok(setting);
        }
        let url = self.archive.own_file_folder().ok_or_else(|| unavailable(NO_STORE))?;
        let set = Box::pin(self.set_store(url, true)).await;
        // Another request may have been faster.
        self.node.newest_catalog().await?;
        known().ok_or_else(|| set.err().unwrap_or_else(|| unavailable(NO_STORE)))
    }

    pub fn change_store(&self, change: StoreChange) -> BoxFuture<'_, Answer<()>> {
        Box::pin(async move {
            match (change, self.node.newest_catalog().await?.file_store().cloned()) {
                (StoreChange::Empty(url), Some(present)) => self.replace_lost(url, present).await,
                (StoreChange::Url(url) | StoreChange::Empty(url), _) => self.set_store(url, false).await,
                (StoreChange::Resume(true), Some(present)) if present.owner.0 != self.node.timeline() => {
                    self.log_store(FileStore { owner: (self.node.timeline(), self.node.clock().now_ms()), ..present })
                        .await
                }
                (StoreChange::Resume(_), _) => Ok(()),
            }
        })
    }

    /// The rows stay. So edges and writers deliver the files again, and objects that turn up can be copied in.
    async fn replace_lost(&self, url: String, present: FileStore) -> Answer<()> {
        let refused = |detail| Problem::new(ProblemKind::Refused, detail);
        if self.probe(&FileStore { is_default: false, ..present.clone() }).await.is_ok()
            || self.probe(&present).await.is_ok()
        {
            return Err(refused(format!(
                "the store at {} is not lost: copy its content, and leave out --empty",
                present.url
            )));
        }
        let setting = FileStore { url, is_default: false, ..present };
        self.archive
            .prepare_file_store(&setting, true)
            .await
            .map_err(|error| refused(failure(&setting, &error).detail))?;
        self.probe_all(&setting).await.map_err(|problem| refused(problem.detail))?;
        self.log_store(setting).await
    }

    async fn set_store(&self, url: String, is_default: bool) -> Answer<()> {
        self.node.await_format(Format::SELECTORS, "attachments").await?;
        let refused = |detail| Problem::new(ProblemKind::Refused, detail);
        let setting = match self.node.newest_catalog().await?.file_store().cloned() {
            Some(_) if is_default => return Ok(()),
            Some(present) => {
                let setting = FileStore { url, is_default, ..present };
                let advice = |problem| {
                    refused(format!(
                        "{problem}. First copy all that is in {} there, or add --empty if that is lost",
                        present.url
                    ))
                };
                self.probe_all(&setting).await.map(|()| setting).map_err(advice)?
            }
            None => {
                let (id, owner) =
                    (Nonce::from_bytes(self.links.random.id()), (self.node.timeline(), self.node.clock().now_ms()));
                let setting = FileStore { url, id, is_default, owner };
                self.archive
                    .prepare_file_store(&setting, true)
                    .await
                    .map_err(|error| refused(failure(&setting, &error).detail))?;
                if let Err(problem) = self.probe_all(&setting).await {
                    drop(self.archive.prepare_file_store(&setting, false).await);
                    return Err(if is_default { unavailable(NO_STORE) } else { refused(problem.detail) });
                }
                setting
            }
        };
        self.log_store(setting).await
    }

    async fn log_store(&self, setting: FileStore) -> Answer<()> {
        self.node.take_step(SettingStep::SetFileStore(setting).into(), &Conditions::default()).await
    }

    /// Checks that this node can read a store.
    pub fn probe<'a>(&'a self, setting: &'a FileStore) -> BoxFuture<'a, Answer<()>> {
        Box::pin(async move {
            self.archive.find_file_store(setting).await.map(drop).map_err(|error| failure(setting, &error))
        })
    }

    /// Most nodes must read the store, and none may fail to. One that is down checks it before its first file.
    async fn probe_all(&self, setting: &FileStore) -> Answer<()> {
        let probe = |node: NodeId| async move {
            let found = if node == self.node.id() {
                self.probe(setting).await
            } else {
                let call = PeerCall::ProbeStore(Box::new(setting.clone()));
                let called =
                    self.node.peers().ask(node, Lane::Bulk, self.node.catalog_shard().id, call, PROBE_TIMEOUT).await;
                let Some(found) = called.ok().and_then(|reply| reply.into_released().into_probed()) else {
                    return Ok(0);
                };
                found
            };
            found.map(|()| 1).map_err(|problem| problem.about(format!("node {node}")))
        };
        let nodes = self.node.members_now();
        let readers: Answer<usize> = join_all(Vec::from_iter(nodes.keys().copied().map(probe))).await.into_iter().sum();
        (2 * readers? > nodes.len())
            .then_some(())
            .ok_or_else(|| unavailable("most nodes have not answered whether they can read the store"))
    }

    pub async fn status(&self) -> Answer<StoreStatus> {
        let Some(FileStore { url, is_default, owner, .. }) = self.node.newest_catalog().await?.file_store().cloned()
        else {
            return Ok(StoreStatus::default());
        };
        let checked = timeout(PROBE_TIMEOUT, async { self.objects(self.node.catalog_shard().id).await?.check().await });
        let mut status = StoreStatus {
            error: checked
                .await
                .unwrap_or_else(|_| Err(unavailable("the store does not answer")))
                .err()
                .map(|problem| problem.detail),
            url: Some(url),
            is_default,
            is_paused: owner.0 != self.node.timeline(),
            ..StoreStatus::default()
        };
        for shard in self.node.shards() {
            self.node.read_index(shard).await?;
            let mut files = files_in(shard, attachment::all());
            while let Some(file) = files.try_next().await? {
                status.files += 1;
                status.bytes += file.name.size();
                status.incomplete += u64::from(file.objects.is_empty());
                status.unnamed += u64::from(file.state != FileState::InUse);
            }
        }
        Ok(status)
    }

    /// Reads the next files that are in use.
    pub async fn verify(&self, after: Option<&str>) -> Answer<Verified> {
        let position = |text: &str| {
            text.split_once('-').and_then(|(shard, key)| shard.parse::<usize>().ok().zip(hex::decode(key).ok()))
        };
        let malformed = || Problem::new(ProblemKind::Malformed, "after must come from the last response");
        let (first, mut key) = after.map(|text| position(text).ok_or_else(malformed)).transpose()?.unzip();
        let (began, mut verified) = (Instant::now(), Verified::default());
        for shard in self.node.shards().iter().skip(first.unwrap_or(0)) {
            self.node.read_index(shard).await?;
            let mut files = files_in(
                shard,
                key.take().map_or_else(attachment::all, |key| attachment::all().behind(key.into(), Direction::Forward)),
            );
            while let Some(file) = files.try_next().await? {
                if file.is_complete() && file.state == FileState::InUse && !self.is_erased(shard, &file).await? {
                    let objects = self.objects(shard.id).await?;
                    for part in file.name.parts() {
                        let Err(problem) = objects.get(&file, part).await else { continue };
                        if !is_damaged(&problem) {
                            return Err(problem);
                        }
                        let collection =
                            shard.state.catalog().collection_by_id(file.document.0).map(|(name, _)| name.to_string());
                        verified.damaged.push(format!(
                            "{}/{}: {problem}",
                            collection.as_deref().unwrap_or("(deleted)"),
                            file.document.1
                        ));
                        break;
                    }
                    (verified.files, verified.bytes) = (verified.files + 1, verified.bytes + file.name.size());
                }
                if began.elapsed() > VERIFICATION_STEP {
                    return Ok(Verified {
                        after: Some(format!("{}-{}", shard.id, hex::encode(file.key()))),
                        ..verified
                    });
                }
            }
        }
        Ok(verified)
    }
}
