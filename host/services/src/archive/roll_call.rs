//! Finds out whether another timeline still uses a store. A store cannot tell an idle cluster from one that has ended, so the
//! timelines ask each other, through notes in the archive and in the store of attachments:
//!
//! ```text
//! timelines/bell                        changes with each new note, so that a poll reads only one object
//! timelines/calls/CALLER                asks who runs
//! timelines/replies/CALLER/REPLIER      says that this timeline has seen the call
//! timelines/owner                       the timeline that has last taken over
//! ```
//!
//! A restored timeline calls before it first stores an erasure. If an older timeline replies, the caller is a *fork*: a practice
//! restore, whose erasures no other restore repeats. A takeover calls again, and succeeds only if nobody replies in time.

use std::collections::BTreeMap;

use futures::future::{BoxFuture, join_all};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skerry_api::attachments::Answer;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Conditions;
use skerry_model::{ClusterId, Scn, Timeline};
use tokio::time::sleep;

use super::ArchiveService;
use super::files::FileFolder;
use super::limits::{CALL_POLL, CALL_WAIT, POLLED_BACKUPS_MAX};
use super::store::{self, Store};
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::shard::catalog::attachments::FileStore;
use crate::shard::catalog::change::SettingStep;
use crate::shard::catalog::custody::{CustodyStep, Place, Standing};
use crate::shard::format::Format;

const BELL: &str = "bell";
const OWNER: &str = "owner";

/// The notes in one place.
pub(super) struct Notes(Store);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Call {
    /// When the timeline of the caller began.
    began: Scn,
    /// Tells the calls of one timeline apart.
    made: Scn,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Reply {
    to: Scn,
    /// Whether the timeline that replies began before that of the caller.
    is_older: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Owner {
    timeline: Timeline,
    since: Scn,
}

impl Notes {
    pub(super) fn in_store(objects: &Store) -> Self {
        Self(objects.clone().below("timelines"))
    }

    pub(super) fn in_backups(root: &Store, cluster: ClusterId) -> Self {
        Self(root.clone().below(&format!("{cluster}/timelines")))
    }

    /// A torn note counts as missing. Its writer has seen the failure.
    async fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, store::Error> {
        match self.0.get(name).await {
            Ok(content) => Ok(serde_json::from_slice(&content).ok()),
            Err(store::Error::Missing { .. } | store::Error::Encryption(_) | store::Error::TooLarge { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn write(&self, name: &str, note: &(impl Serialize + Sync)) -> Result<(), store::Error> {
        self.0.put(name, serde_json::to_vec(note).expect("it has no maps").into()).await
    }

    /// The notes in a folder, each by the timeline in its name.
    async fn all<T: DeserializeOwned>(&self, folder: &str) -> Result<BTreeMap<Timeline, T>, store::Error> {
        let mut notes = BTreeMap::new();
        for object in self.0.list(folder).await? {
            if let Some(Ok(timeline)) = object.name.rsplit('/').next().map(str::parse) {
                notes.extend(self.read(&object.name).await?.map(|note| (timeline, note)));
            }
        }
        Ok(notes)
    }

    async fn call(&self, caller: Timeline, call: Call) -> Result<(), store::Error> {
        self.write(&format!("calls/{caller}"), &call).await?;
        self.write(BELL, &(caller, call.made)).await
    }

    async fn replies(&self, caller: Timeline) -> Result<BTreeMap<Timeline, Reply>, store::Error> {
        self.all(&format!("replies/{caller}")).await
    }

    /// Whether an older timeline has run beside this one, which has not taken over since.
    pub(super) async fn is_fork(&self, timeline: Timeline) -> Result<bool, store::Error> {
        Ok(self.replies(timeline).await?.values().any(|reply| reply.is_older))
    }

    async fn reply_to_all(&self, own: Timeline, began: Scn) -> Result<(), store::Error> {
        for (caller, call) in self.all::<Call>("calls").await?.into_iter().filter(|(caller, _)| *caller != own) {
            let name = format!("replies/{caller}/{own}");
            let reply = Reply { to: call.made, is_older: began < call.began };
            if self.read(&name).await? != Some(reply) {
                self.write(&name, &reply).await?;
            }
        }
        Ok(())
    }

    /// Without its call, the new owner cannot become a fork of a timeline that returns.
    async fn take_over(&self, owner: Owner) -> Result<(), store::Error> {
        self.write(OWNER, &owner).await?;
        self.0.delete(&format!("calls/{}", owner.timeline)).await?;
        self.0.delete_folder(&format!("replies/{}", owner.timeline)).await?;
        self.write(BELL, &(owner.timeline, owner.since)).await
    }
}

/// Polls the notes while this node leads shard 0.
struct Answering {
    service: ArchiveService,
    /// By the URL, and by whether it is that of a store of attachments.
    heard: BTreeMap<(String, bool), Heard>,
}

struct Heard {
    bell: Option<(Timeline, Scn)>,
    successor: Option<Timeline>,
}

impl Job for Answering {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let mut step = self.look_at_store().await;
            // The archive reports its own failures, and single backups may be unplugged.
            for folder in self.service.polled_folders().await.into_iter().flatten() {
                if let Ok(Some(successor)) = self.answer(&folder).await {
                    step = Step::Waits(format!(
                        "timeline {successor} has taken over {}, so this cluster deletes nothing there: stop this cluster, or stop the \
                         other one and run `skerry attachments resume`",
                        folder.url()
                    ));
                }
            }
            Ok(step)
        })
    }
}

impl Answering {
    /// No other job would notice soon that a shared store of attachments is gone.
    async fn look_at_store(&self) -> Step {
        let catalog = self.service.0.node.catalog_shard().state.catalog();
        let is_shared =
            |store: &&FileStore| !store.is_default && !store.is_foreign && catalog.format >= Format::CUSTODY;
        let Some(store) = catalog.file_store().filter(is_shared) else { return Step::Done };
        let checked = async { self.service.file_store(store).await?.check().await };
        checked
            .await
            .map_or_else(|problem| Step::Waits(format!("attachments cannot be read: {problem}")), |()| Step::Done)
    }

    async fn answer(&mut self, folder: &FileFolder) -> Answer<Option<Timeline>> {
        let id = (folder.url().to_owned(), folder.is_store());
        let bell = folder.checked(folder.notes().read(BELL).await)?;
        if let Some(heard) = self.heard.get(&id).filter(|heard| heard.bell == bell) {
            return Ok(heard.successor);
        }
        self.service.introduce(folder).await?;
        let successor = self.service.successor_in(folder).await?;
        self.heard.insert(id, Heard { bell, successor });
        Ok(successor)
    }
}

impl ArchiveService {
    pub(super) fn answer_calls(&self) -> BoxFuture<'static, ()> {
        let service = self.clone();
        let new_job = move |_| Answering { service: service.clone(), heard: BTreeMap::new() };
        self.0.node.maintain_shard(Duty::AnswerCalls, self.0.node.catalog_shard(), CALL_POLL, new_job)
    }

    pub(crate) fn standing(&self) -> Standing {
        self.0.node.catalog_shard().state.catalog().custody().standing
    }

    fn began(&self) -> Scn {
        self.0.node.catalog_shard().state.catalog().custody().began()
    }

    fn now(&self) -> Scn {
        Scn::at_millis(self.0.node.clock().now_ms()).max(self.0.node.catalog_shard().state.progress().scn)
    }

    /// The archive and the store of attachments.
    async fn present_folders(&self) -> Vec<Answer<FileFolder>> {
        let catalog = self.0.node.catalog_shard().state.catalog();
        let mut folders = Vec::new();
        if let Some(url) = &catalog.archive {
            folders.push(self.open_source(&self.backups_at(url)).await);
        }
        if let Some(store) = catalog.file_store().filter(|store| !store.is_foreign) {
            folders.push(self.file_store(store).await);
        }
        folders
    }

    /// Without an archive, the latest single backups may be all that two timelines have in common.
    async fn polled_folders(&self) -> Vec<Answer<FileFolder>> {
        let catalog = self.0.node.catalog_shard().state.catalog();
        if catalog.format < Format::CUSTODY {
            return Vec::new();
        }
        let is_polled = |place: &&Place| matches!(place, Place::Backups(_)) && catalog.archive.is_none();
        let places = catalog.custody().places.iter().rev().filter(is_polled).take(POLLED_BACKUPS_MAX);
        let mut folders = self.present_folders().await;
        folders.extend(join_all(Vec::from_iter(places.map(|place| self.open_place(place)))).await);
        folders
    }

    /// Replies to all calls. A restored timeline also calls, unless it has already.
    pub(super) async fn introduce(&self, folder: &FileFolder) -> Answer<()> {
        let own = self.line().timeline;
        let notes = folder.notes();
        let introduced = async {
            // A takeover writes its note before its step.
            let has_taken_over = || async {
                Ok::<_, store::Error>(notes.read(OWNER).await?.is_some_and(|it: Owner| it.timeline == own))
            };
            if self.standing() == Standing::Restored
                && notes.read::<Call>(&format!("calls/{own}")).await?.is_none()
                && !has_taken_over().await?
            {
                notes.call(own, Call { began: self.began(), made: self.now() }).await?;
            }
            notes.reply_to_all(own, self.began()).await
        };
        folder.checked(introduced.await)
    }

    /// The timeline that has taken over a folder since this one began.
    pub(super) async fn successor_in(&self, folder: &FileFolder) -> Answer<Option<Timeline>> {
        let owner: Option<Owner> = folder.checked(folder.notes().read(OWNER).await)?;
        let is_later = |owner: &Owner| owner.timeline != self.line().timeline && owner.since > self.began();
        Ok(owner.filter(is_later).map(|owner| owner.timeline))
    }

    /// The timeline that has created a store, or has last taken it over.
    pub(crate) async fn owner_of(&self, folder: &FileFolder) -> Answer<Option<Timeline>> {
        Ok(folder.checked(folder.notes().read::<Owner>(OWNER).await)?.map(|owner| owner.timeline))
    }

    /// Marks a new store as one of this timeline.
    pub(crate) async fn own(&self, folder: &FileFolder) -> Answer<()> {
        let owner = Owner { timeline: self.line().timeline, since: self.now() };
        folder.checked(folder.notes().write(OWNER, &owner).await)
    }

    /// Calls in each folder, and waits. Says which other timeline has replied.
    async fn roll_call(&self, folders: &[FileFolder]) -> Answer<Option<String>> {
        let own = self.line().timeline;
        // Another call may have come in the same millisecond, or on a clock that was ahead.
        let mut made = self.now();
        for folder in folders {
            let last: Option<Call> = folder.checked(folder.notes().read(&format!("calls/{own}")).await)?;
            made = last.map_or(made, |last| made.max(Scn::from_bits(last.made.bits().saturating_add(1))));
        }
        for folder in folders {
            folder.checked(folder.notes().call(own, Call { began: self.began(), made }).await)?;
        }
        if !folders.is_empty() {
            sleep(CALL_WAIT).await;
        }
        for folder in folders {
            let replies = folder.checked(folder.notes().replies(own).await)?;
            if let Some((timeline, _)) = replies.into_iter().find(|(_, reply)| reply.to >= made) {
                return Ok(Some(format!("a cluster on timeline {timeline} is running, and uses {}", folder.url())));
            }
        }
        Ok(None)
    }

    /// Why this cluster must leave the other timelines of its archive alone. `None` if it may prune them.
    #[doc(hidden)]
    pub async fn rival_in_archive(&self) -> Result<Option<String>, Problem> {
        let Some(url) = self.url().await? else { return Ok(None) };
        let folder = self.open_source(&self.backups_at(&url)).await?;
        if let Some(successor) = self.successor_in(&folder).await? {
            return Ok(Some(format!("timeline {successor} has taken over")));
        }
        if self.standing() == Standing::Restored
            && folder.checked(folder.notes().is_fork(self.line().timeline).await)?
        {
            return Ok(Some(
                "the original has run beside this restored cluster: see `skerry attachments resume --help`".to_owned(),
            ));
        }
        self.roll_call(&[folder]).await
    }

    /// Lets this timeline delete all that it has inherited, unless another one is running.
    pub(crate) async fn take_over(&self) -> Answer<()> {
        let catalog = self.0.node.newest_catalog().await?;
        let own = self.line().timeline;
        let mut folders = self.present_folders().await.into_iter().collect::<Answer<Vec<_>>>()?;
        let mut owns_all = catalog.custody().standing == Standing::Owner
            && catalog.file_store().is_none_or(|store| store.owner.0 == own || store.is_foreign);
        for folder in &folders {
            owns_all &= self.successor_in(folder).await?.is_none();
        }
        if owns_all {
            return Ok(());
        }
        let places = catalog.custody().places.iter().rev().take(2 * POLLED_BACKUPS_MAX);
        folders
            .extend(join_all(Vec::from_iter(places.map(|place| self.open_place(place)))).await.into_iter().flatten());
        if let Some(rival) = self.roll_call(&folders).await? {
            let detail = format!("{rival}: this cluster can take over only once that one is stopped for good");
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        for folder in &folders {
            folder.checked(folder.notes().take_over(Owner { timeline: own, since: self.now() }).await)?;
        }
        let step = CustodyStep::TakeOver { timeline: own, now_ms: self.0.node.clock().now_ms() };
        self.0.node.take_step(SettingStep::Custody(step).into(), &Conditions::default()).await
    }
}
