//! Brings erasures to the places outside the nodes. Backups get the markers, and all places lose the files. A single backup or a
//! former place that cannot be reached stops nothing: the status of erasures lists it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use futures::{StreamExt as _, stream};
use skerry_api::attachments::Answer;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Conditions};
use skerry_model::{Scn, Timeline, VersionId};
use tokio::time::{Instant, timeout};

use super::ledger_after;
use super::objects::MarkerFolder;
use crate::archive::files::FileFolder;
use crate::archive::limits::{ARCHIVE_PAUSE, FILE_PASS_EVERY, PLACE_RETRY_PAUSE, PLACE_TIMEOUT, PLACES_AT_ONCE};
use crate::archive::names::Line;
use crate::archive::{ArchiveService, Error, base};
use crate::evaluate::storage_problem;
use crate::node::Shard;
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::shard::catalog::attachments::{FileSource, FileStore};
use crate::shard::catalog::change::SettingStep;
use crate::shard::catalog::custody::{Custody, CustodyStep, Place, Standing};
use crate::shard::keys::erasure::{Erasure, ErasureScope};

struct Delivering {
    service: ArchiveService,
    shard: Arc<Shard>,
    /// A move or a takeover delivers the whole ledger again.
    setting: Option<Setting>,
    began: Instant,
    cursors: BTreeMap<Destination, Cursor>,
}

#[derive(PartialEq, Eq)]
struct Setting {
    store: Option<FileStore>,
    standing: Standing,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Destination {
    Store,
    Archive(String),
    Backups(String),
    FormerStore(String, Timeline),
}

#[derive(Clone, Copy, Default)]
struct Cursor {
    delivered: VersionId,
    failed: Option<Instant>,
}

impl Job for Delivering {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let catalog = self.shard.state.catalog();
            let setting = Some(Setting { store: catalog.file_store().cloned(), standing: catalog.custody().standing });
            // A copier that was killed may have written a file after its erasure.
            if self.setting != setting || self.began.elapsed() >= FILE_PASS_EVERY {
                self.setting = setting;
                self.began = Instant::now();
                self.cursors.clear();
            }
            let store = catalog.file_store().filter(|store| !store.is_foreign);
            let store = store.map(|store| (Destination::Store, FileSource::Store(store.without_sources())));
            let archive =
                catalog.archive.iter().map(|url| (Destination::Archive(url.clone()), self.service.backups_at(url)));
            let mut outcome = Ok(false);
            for (destination, source) in Vec::from_iter(store.into_iter().chain(archive)) {
                let cursor = self.cursors.entry(destination).or_default();
                let opened = self.service.open_source(&source);
                match self.service.deliver(&self.shard, opened, cursor.delivered).await {
                    Ok(Some(delivered)) => {
                        cursor.delivered = delivered;
                        outcome = outcome.map(|_| true);
                    }
                    Ok(None) => {}
                    Err(problem) => outcome = Err(problem),
                }
            }
            let has_more = self.deliver_to_places(catalog.custody()).await;
            Ok(Step::more_if(outcome? || has_more))
        })
    }
}

impl Delivering {
    /// Returns whether any place has got something.
    async fn deliver_to_places(&mut self, custody: &Custody) -> bool {
        let Self { service, shard, cursors, .. } = self;
        let visits = custody.places.iter().filter_map(|place| {
            let destination = match place {
                Place::Backups(url) => Destination::Backups(url.clone()),
                Place::FormerStore(store) => Destination::FormerStore(store.url.clone(), store.owner.0),
            };
            let cursor = cursors.get(&destination).copied().unwrap_or_default();
            let delivery = service.deliver(shard, service.open_place(place), cursor.delivered);
            cursor
                .failed
                .is_none_or(|at| at.elapsed() >= PLACE_RETRY_PAUSE)
                .then_some(async { (destination, delivery.await) })
        });
        let outcomes: Vec<_> = stream::iter(Vec::from_iter(visits)).buffered(PLACES_AT_ONCE).collect().await;
        let mut has_more = false;
        for (destination, outcome) in outcomes {
            let cursor = cursors.entry(destination).or_default();
            cursor.failed = outcome.is_err().then(Instant::now);
            if let Ok(Some(delivered)) = outcome {
                cursor.delivered = delivered;
                has_more = true;
            }
        }
        has_more
    }
}

impl ArchiveService {
    pub(in crate::archive) fn erase_in_stores(&self, shard: &Arc<Shard>) -> BoxFuture<'static, ()> {
        let service = self.clone();
        let new_job = move |shard| Delivering {
            service: service.clone(),
            shard,
            setting: None,
            began: Instant::now(),
            cursors: BTreeMap::new(),
        };
        self.0.node.maintain_shard(Duty::EraseInStores, shard, ARCHIVE_PAUSE, new_job)
    }

    /// Delivers the next page of the ledger, and returns its last version. The folder is opened only if there is one.
    async fn deliver(
        &self,
        shard: &Shard,
        folder: impl Future<Output = Answer<FileFolder>>,
        after: VersionId,
    ) -> Answer<Option<VersionId>> {
        let Some(page) = ledger_after(&shard.state, after).await? else { return Ok(None) };
        let folder = folder.await?;
        if self.gives_markers_to(&folder).await? {
            self.store_markers_at(folder.url(), shard).await?;
        }
        if shard.state.catalog().file_store().is_some() {
            self.delete_erased_in(&folder, &shard.state, &page.markers).await?;
        }
        Ok(Some(page.last))
    }

    /// A restored timeline leaves the backups of its ancestors alone until it takes over.
    pub(crate) async fn gives_markers_to(&self, folder: &FileFolder) -> Answer<bool> {
        if folder.is_store() {
            return Ok(false);
        }
        let is_archive = self.0.node.catalog_shard().state.catalog().archive.as_deref() == Some(folder.url());
        Ok(is_archive
            || self.standing() == Standing::Owner
            || self.timelines_in(folder).await?.contains(&self.line().timeline))
    }

    /// Gives the latest single backups and former archives their markers, if they answer soon. The others follow in the background.
    pub(crate) async fn mark_places(&self) {
        let catalog = self.0.node.catalog_shard().state.catalog();
        let mark = async |place: &Place| {
            let folder = self.open_place(place).await?;
            if self.gives_markers_to(&folder).await? {
                for shard in self.0.node.shards() {
                    self.store_markers_at(place.url(), shard).await?;
                }
            }
            Ok::<_, Problem>(())
        };
        let latest = catalog.custody().places.iter().rev().take(PLACES_AT_ONCE);
        drop(timeout(PLACE_TIMEOUT, join_all(Vec::from_iter(latest.map(mark)))).await);
    }

    /// Whether the backups at this URL have the markers of a shard up to a version.
    pub(crate) async fn has_markers(&self, backups: &FileFolder, shard: &Shard, version: VersionId) -> Answer<bool> {
        let folder = MarkerFolder { store: &backups.root, line: self.line(), shard: shard.id };
        Ok(backups.checked(folder.stored_up_to().await)? >= version)
    }

    /// Whether the ancestors of this timeline have left the markers of these erasures in the backups.
    pub(crate) async fn has_inherited_markers(
        &self,
        backups: &FileFolder,
        shard: &Shard,
        erasures: &[&(Address, Erasure)],
    ) -> Answer<bool> {
        let lives = shard.state.lives().map_err(|error| storage_problem(&error))?;
        let born = |erasure: &Erasure| lives.by_id(erasure.collection).map(|(_, life)| life.born);
        let whole = erasures.iter().filter(|(_, erasure)| erasure.scope == ErasureScope::Document);
        let mut unmarked = Vec::from_iter(whole.filter_map(|(at, erasure)| Some((at, born(erasure)?))));
        let catalog = self.0.node.catalog_shard().state.catalog();
        for folder in backups.checked(MarkerFolder::all(&backups.root, self.line().cluster, shard.id).await)? {
            let timeline = folder.line.timeline;
            if !catalog.custody().descends_from(timeline) || backups.checked(backups.notes().is_fork(timeline).await)? {
                continue;
            }
            let mut reader = backups.checked(folder.reader().await)?;
            while !unmarked.is_empty()
                && let Some(markers) = backups.checked(reader.next().await)?
            {
                let times = BTreeMap::from_iter(markers.iter().map(|it| ((&it.collection, &it.key), it.scn)));
                unmarked.retain(|(at, born)| times.get(&(&at.collection, &at.key)).is_none_or(|scn| scn < born));
            }
        }
        Ok(unmarked.is_empty())
    }

    /// The SCN of the oldest base backup of any timeline in a folder.
    pub(crate) async fn oldest_backup_in(&self, backups: &FileFolder) -> Answer<Option<Scn>> {
        let mut oldest = Vec::new();
        for timeline in self.timelines_in(backups).await? {
            let line = Line { timeline, ..self.line() };
            let bases = base::all(&backups.root, line).await.map_err(Error::from)?;
            oldest.extend(bases.first().map(|base| base.scn));
        }
        Ok(oldest.into_iter().min())
    }

    /// The single backups, former archives and former stores that erasures must reach.
    #[doc(hidden)]
    pub async fn places(&self) -> Result<Vec<Place>, Problem> {
        Ok(self.0.node.newest_catalog().await?.custody().places.clone())
    }

    /// Takes the backups and former stores at a URL off the list of the places that erasures must reach.
    #[doc(hidden)]
    pub async fn forget_place(&self, url: String) -> Result<(), Problem> {
        if self.places().await?.iter().all(|place| !place.is_at(&url)) {
            let detail =
                format!("the cluster knows no backup and no former store at {url}: see `skerry backup places`");
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        let catalog = self.0.node.catalog_shard().state.catalog();
        if catalog.file_store().is_some_and(|store| store.sources.iter().any(|source| source.url() == url)) {
            let detail = format!("attachments are still read from {url}: see `skerry attachments status`");
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        self.0.node.take_step(SettingStep::Custody(CustodyStep::Forget(url)).into(), &Conditions::default()).await
    }
}
