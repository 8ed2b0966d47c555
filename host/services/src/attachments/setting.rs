//! Sets the store, and begins a move to another one.

use futures::future::{BoxFuture, join_all};
use skerry_api::attachments::bodies::StoreChange;
use skerry_api::attachments::{Answer, unavailable};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Conditions;
use skerry_model::{NodeId, Nonce};

use super::AttachmentService;
use super::limits::PROBE_TIMEOUT;
use crate::archive::files::FileFolder;
use crate::consensus::network::call::PeerCall;
use crate::consensus::network::message::Lane;
use crate::shard::catalog::Catalog;
use crate::shard::catalog::attachments::{FileSource, FileStore};
use crate::shard::catalog::change::SettingStep;
use crate::shard::catalog::custody::{CustodyStep, Place, Standing};
use crate::shard::format::Format;

const NO_STORE: &str =
    "a cluster needs a store for attachments that all nodes share: run `skerry attachments store URL`";

/// What an operator knows about the present store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Present {
    Exists,
    IsLost,
}

fn refused(detail: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Refused, detail)
}

impl AttachmentService {
    /// The store. A cluster without one of its own gets the default store.
    pub(super) async fn store(&self) -> Answer<FileFolder> {
        let known = || self.node.catalog_shard().state.catalog().file_store().filter(|it| !it.is_foreign).cloned();
        if let Some(setting) = known() {
            return self.archive.file_store(&setting).await;
        }
        let url = self.archive.own_file_folder().ok_or_else(|| unavailable(NO_STORE))?;
        let set = Box::pin(self.set_default(url)).await;
        // Another request may have been faster.
        self.node.newest_catalog().await?;
        self.archive.file_store(&known().ok_or_else(|| set.err().unwrap_or_else(|| unavailable(NO_STORE)))?).await
    }

    pub fn change_store(&self, change: StoreChange) -> BoxFuture<'_, Answer<()>> {
        Box::pin(async move {
            self.node.await_format(Format::SELECTORS, "attachments").await?;
            let catalog = self.node.newest_catalog().await?;
            match (change, catalog.file_store()) {
                (StoreChange::Resume(false), _) => Ok(()),
                (StoreChange::Resume(true), _) if catalog.format >= Format::CUSTODY => self.archive.take_over().await,
                (StoreChange::Resume(true), None) => Ok(()),
                (StoreChange::Resume(true), Some(present)) if present.owner.0 == self.node.timeline() => Ok(()),
                (StoreChange::Resume(true), Some(_)) => self.node.await_format(Format::CUSTODY, "takeovers").await,
                (StoreChange::Url(url) | StoreChange::Empty(url), None) => {
                    self.begin(self.new_setting(&catalog, url)).await
                }
                (StoreChange::Url(url), Some(present)) => self.move_to(&catalog, url, present, Present::Exists).await,
                (StoreChange::Empty(url), Some(present)) => self.move_to(&catalog, url, present, Present::IsLost).await,
            }
        })
    }

    /// A store with a folder that no other cluster has. A copy of a cluster fills it from the store of the original.
    fn new_setting(&self, catalog: &Catalog, url: String) -> FileStore {
        let owner = (self.node.timeline(), self.node.clock().now_ms());
        let sources = catalog.file_store().map(FileStore::as_sources).unwrap_or_default();
        FileStore { sources, ..FileStore::new(url, Nonce::from_bytes(self.links.random.id()), false, owner) }
    }

    async fn set_default(&self, url: String) -> Answer<()> {
        self.node.await_format(Format::SELECTORS, "attachments").await?;
        let catalog = self.node.newest_catalog().await?;
        if let Some(present) = catalog.file_store().filter(|present| present.is_default || !present.is_foreign) {
            if !present.is_foreign {
                return Ok(());
            }
            // A copy of a data folder has its own copy of the files.
            if self.probe(present).await.is_ok() {
                let own =
                    FileStore { url: url.clone(), is_foreign: false, holder: Some(self.node.id()), ..present.clone() };
                let owner = (self.node.timeline(), self.node.clock().now_ms());
                return self.log_store(FileStore { owner, ..own }).await;
            }
        }
        let holder = (catalog.format >= Format::CUSTODY).then(|| self.node.id());
        let setting = FileStore { is_default: true, holder, ..self.new_setting(&catalog, url) };
        self.begin(setting).await.map_err(|problem| match problem.kind {
            ProblemKind::Refused if self.node.members_now().len() > 1 => unavailable(NO_STORE),
            _ => problem,
        })
    }

    /// Creates the folder of a store, and makes it the cluster's store.
    async fn begin(&self, setting: FileStore) -> Answer<()> {
        let folder = self.archive.unchecked_file_store(&setting).await.map_err(|problem| refused(problem.detail))?;
        folder.create().await.map_err(|problem| refused(problem.detail))?;
        if let Err(problem) = self.probe_all(&setting).await {
            drop(folder.abandon().await);
            return Err(refused(problem.detail));
        }
        if self.node.catalog_shard().state.catalog().format >= Format::CUSTODY {
            self.archive.own(&folder).await?;
        }
        self.log_store(setting).await
    }

    /// The cluster uses the new store at once, and `moving.rs` fills it. The rows stay, so lost files can be delivered again.
    async fn move_to(&self, catalog: &Catalog, url: String, present: &FileStore, state: Present) -> Answer<()> {
        let sources = self.sources_of_move(catalog, &url, present, state).await?;
        if present.is_foreign {
            return self.begin(FileStore { sources, ..self.new_setting(catalog, url) }).await;
        }
        let own = (self.node.timeline(), self.node.clock().now_ms());
        let setting = FileStore { sources, ..FileStore::new(url, present.id, false, present.owner) };
        let folder = self.archive.unchecked_file_store(&setting).await.map_err(|problem| refused(problem.detail))?;
        if !folder.exists().await.map_err(|problem| refused(problem.detail))? {
            if state == Present::Exists {
                self.node.await_format(Format::CUSTODY, "moves of attachments").await?;
            }
            return self.begin(FileStore { owner: own, ..setting }).await;
        }
        self.probe_all(&setting).await.map_err(|problem| refused(problem.detail))?;
        let custody = catalog.custody();
        let owner = match self.archive.owner_of(&folder).await? {
            _ if present.is_same_folder(&setting) => present.owner,
            Some(timeline) if timeline == own.0 => own,
            // The folder may be the store of a cluster that is running.
            Some(timeline) if timeline != present.owner.0 => (timeline, present.owner.1),
            _ => match custody.ancestors.last() {
                Some(parent)
                    if custody.standing == Standing::Restored || parent.cluster != self.archive.line().cluster =>
                {
                    (parent.timeline, present.owner.1)
                }
                Some(_) | None => present.owner,
            },
        };
        self.log_store(FileStore { owner, ..setting }).await?;
        self.forget_aliases(&folder).await
    }

    /// Takes other URLs of the present store off the list of former stores, which an operator would delete.
    async fn forget_aliases(&self, present: &FileFolder) -> Answer<()> {
        for place in self.archive.places().await?.iter().filter(|place| matches!(place, Place::FormerStore(_))) {
            if let Ok(former) = self.archive.open_place(place).await
                && present.is_alias_of(&former, self.random()).await?
            {
                let step = SettingStep::Custody(CustodyStep::Forget(place.url().to_owned()));
                self.node.take_step(step.into(), &Conditions::default()).await?;
            }
        }
        Ok(())
    }

    async fn sources_of_move(
        &self,
        catalog: &Catalog,
        url: &str,
        present: &FileStore,
        state: Present,
    ) -> Answer<Vec<FileSource>> {
        let is_target = |source: &FileSource| matches!(source, FileSource::Store(it) if it.url == url && it.id == present.id && !it.is_foreign);
        let mut sources = Vec::new();
        let mut lost = None;
        for source in present.as_sources() {
            match self.archive.open_source(&source).await {
                Ok(_) if is_target(&source) => {}
                Ok(_) => sources.push(source),
                // Another node may be able to read its own data folder.
                Err(_)
                    if state == Present::Exists
                        && matches!(&source, FileSource::Store(it) if self.is_held_elsewhere(it)) =>
                {
                    sources.push(source);
                }
                Err(problem) => match self.found_at(url, &source).await {
                    Some(moved) => sources.extend((!is_target(&moved)).then_some(moved)),
                    None => lost = lost.or(Some(problem)),
                },
            }
        }
        match (state, lost) {
            (Present::IsLost, None) => {
                return Err(refused(format!("the store at {} is not lost: leave out --empty", present.url)));
            }
            (Present::Exists, Some(problem))
                if self.probe(&FileStore::new(url.to_owned(), present.id, false, present.owner)).await.is_err() =>
            {
                return Err(refused(format!("{}. Add --empty if that store is lost", problem.detail)));
            }
            (_, Some(_)) => sources.extend(catalog.archive.iter().map(|url| self.archive.backups_at(url))),
            (Present::Exists, None) => {}
        }
        sources.dedup();
        Ok(if catalog.format >= Format::CUSTODY { sources } else { Vec::new() })
    }

    /// A source that an operator has moved to a URL by hand.
    async fn found_at(&self, url: &str, source: &FileSource) -> Option<FileSource> {
        let FileSource::Store(store) = source else { return None };
        let moved = FileStore { url: url.to_owned(), is_default: false, holder: None, ..store.clone() };
        self.probe(&moved).await.is_ok().then_some(FileSource::Store(moved))
    }

    pub(super) fn is_held_elsewhere(&self, store: &FileStore) -> bool {
        !store.is_foreign
            && store.holder.is_some_and(|node| node != self.node.id() && self.node.members_now().contains_key(&node))
    }

    async fn log_store(&self, setting: FileStore) -> Answer<()> {
        self.node.take_step(SettingStep::SetFileStore(setting).into(), &Conditions::default()).await
    }

    /// Checks that this node can read a store.
    pub fn probe<'a>(&'a self, setting: &'a FileStore) -> BoxFuture<'a, Answer<()>> {
        Box::pin(async move { self.archive.find_file_store(setting).await.map(drop) })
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
}
