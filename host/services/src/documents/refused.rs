//! The list of [refused work](skerry_channel::refused), for those who may write its documents.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::try_join_all;
use skerry_api::access::Principal;
use skerry_channel::refused::WorkFate;
use skerry_channel::rights::Rights;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Conditions};
use skerry_model::{CollectionName, Nonce, ShardId};

use super::DocumentService;
use super::erased;
use super::limits::{EXAMINED_WORK_BYTES_MAX, EXAMINED_WORK_MAX};
use super::write_path::panicked;
use crate::env::executor::compute;
use crate::evaluate::refused::may_decide;
use crate::evaluate::storage_problem;
use crate::node::{Node, Shard};
use crate::shard::catalog::change::SettingStep;
use crate::shard::format::Format;
use crate::shard::keys::copies::listed_at;
use crate::shard::keys::decided::{self, DecidedWork, Decider, WorkOutcome};
use crate::shard::keys::refused::{self, ListedWork};
use crate::shard::log_effect::RepeatableEffect;
use crate::shard::read;

/// In the order of the ids.
pub struct WorkPage {
    pub entries: Vec<ListedWork>,
    /// The last id that was examined. `None` if there are no further ones.
    pub after: Option<Nonce>,
}

impl DocumentService {
    /// At most `limit` entries about which these rights may decide.
    #[doc(hidden)]
    pub async fn refused_work(
        &self,
        rights: Arc<Rights>,
        after: Option<Nonce>,
        limit: usize,
    ) -> Result<WorkPage, Problem> {
        self.read_everywhere(move |node| {
            let next = |shard: usize, after| {
                Ok::<_, read::Error>(
                    refused::next(&node.shards()[shard].state.store(), after)?.map(|it| (it.id, (shard, it))),
                )
            };
            let firsts = (0..node.shards().len()).filter_map(|shard| next(shard, after).transpose());
            let mut firsts: BTreeMap<_, _> = firsts.collect::<Result<_, _>>()?;
            let (mut entries, mut last, mut examined, mut bytes) = (Vec::new(), None, 0, 0);
            while entries.len() < limit
                && examined < EXAMINED_WORK_MAX
                && bytes < EXAMINED_WORK_BYTES_MAX
                && let Some((id, (shard, listed))) = firsts.pop_first()
            {
                firsts.extend(next(shard, Some(id))?);
                (last, examined, bytes) = (Some(id), examined + 1, bytes + listed.work.bytes());
                if is_visible(node, &rights, &listed)? {
                    entries.push(listed);
                }
            }
            Ok(WorkPage { entries, after: last.filter(|_| !firsts.is_empty()) })
        })
        .await
    }

    /// An entry about which these rights may decide, and the shard that lists it.
    #[doc(hidden)]
    pub async fn find_work(&self, rights: Arc<Rights>, id: Nonce) -> Result<Option<(ShardId, ListedWork)>, Problem> {
        self.read_everywhere(move |node| {
            for shard in node.shards() {
                if let Some(listed) = refused::read(&shard.state.store(), id)? {
                    return Ok(is_visible(node, &rights, &listed)?.then_some((shard.id, listed)));
                }
            }
            Ok(None)
        })
        .await
    }

    /// The first entry that the same edge has offered for a document before the `later` one.
    pub(crate) async fn earlier_work(&self, later: Arc<ListedWork>, at: Address) -> Result<Option<Nonce>, Problem> {
        self.read_everywhere(move |node| {
            let in_shard = |shard: &Arc<Shard>| refused::earlier_for(&shard.state.store(), &later, &at);
            let found: Vec<_> = node.shards().iter().map(in_shard).collect::<Result<_, _>>()?;
            Ok(found.into_iter().flatten().min())
        })
        .await
    }

    /// Consumes the id of an entry that this shard lists, without a write.
    ///
    /// # Errors
    /// A problem of the kind `stranded-not-found` if somebody has decided otherwise meanwhile.
    #[doc(hidden)]
    pub async fn close_work(&self, shard: ShardId, id: Nonce, decider: Option<Decider>) -> Result<(), Problem> {
        let shard = self.node.shard(shard).expect("the shard has listed the work");
        let fate = decider.as_ref().map_or(WorkFate::Discarded, Decider::fate);
        let effect = match decider {
            Some(decider) => RepeatableEffect::DecideWork(vec![(id, decider)]),
            None => RepeatableEffect::DiscardWork(vec![id]),
        };
        self.node.log(shard, effect).await?;
        let consumed = refused::consumed(&shard.state.store(), id).map_err(|error| storage_problem(&error))?;
        if consumed == Some(fate) { Ok(()) } else { Err(not_listed(id)) }
    }

    /// Checks that the sender may decide so, and says what to record. `None` before format 17, which has no such records.
    ///
    /// # Errors
    /// A problem of the kind `not-allowed` if the decision drops work, and the sender is none of its reviewers.
    #[doc(hidden)]
    pub async fn decider(
        &self,
        sender: &Principal,
        listed: &Arc<ListedWork>,
        outcome: WorkOutcome,
    ) -> Result<Option<Decider>, Problem> {
        let catalog = self.node.newest_catalog().await?;
        let name = sender.signature().name().to_owned();
        if outcome.drops_work() && !sender.rights.are_all() && name != listed.writer {
            let roles = sender.rights.roles();
            let mut needed = listed.work.writes.iter().filter_map(|write| catalog.reviewers(&write.at.collection));
            if let Some(role) = needed.find(|role| !roles.contains(role)) {
                let detail = format!(
                    "only the role {role}, administrators and its writer may discard this work, or apply only some of its fields"
                );
                return Err(Problem::new(ProblemKind::NotAllowed, detail));
            }
        }
        let node = self.node.clone();
        let listed = Arc::clone(listed);
        let decider = compute(self.node.readers(), move || decider_of(&node, &listed, name, outcome)).await;
        decider.ok_or_else(panicked)?.map_err(|error| storage_problem(&error))
    }

    /// `None` lets every writer discard refused work.
    #[doc(hidden)]
    pub async fn set_reviewers(&self, name: CollectionName, role: Option<String>) -> Result<(), Problem> {
        self.node.take_step(SettingStep::SetReviewers { name, role }.into(), &Conditions::default()).await
    }

    /// Deletes the content of discarded work before its time. The record of the decision stays.
    ///
    /// # Errors
    /// A problem of the kind `stranded-not-found` if nobody has decided about this work.
    #[doc(hidden)]
    pub async fn delete_decided_content(&self, id: Nonce) -> Result<(), Problem> {
        let recording = move |node: &Node| {
            for shard in node.shards() {
                if decided::read(&shard.state.store(), id)?.is_some() {
                    return Ok(Some(shard.id));
                }
            }
            Ok(None)
        };
        let shard = self.read_everywhere(recording).await?.ok_or_else(|| not_listed(id))?;
        let shard = self.node.shard(shard).expect("the shard has the record");
        self.node.log(shard, RepeatableEffect::DiscardWork(vec![id])).await.map(drop)
    }

    /// The next records of decisions after an id, each with its content if that is still kept. Empty at the end.
    #[doc(hidden)]
    pub async fn decided_work(
        &self,
        after: Option<Nonce>,
        limit: usize,
    ) -> Result<Vec<(DecidedWork, Option<ListedWork>)>, Problem> {
        self.read_everywhere(move |node| {
            let rows = |shard: usize| node.shards()[shard].state.store();
            let next = |shard: usize, after| {
                Ok::<_, read::Error>(decided::next(&rows(shard), after)?.map(|it| (it.id, (shard, it))))
            };
            let firsts = (0..node.shards().len()).filter_map(|shard| next(shard, after).transpose());
            let mut firsts: BTreeMap<_, _> = firsts.collect::<Result<_, _>>()?;
            let mut page = Vec::new();
            let mut bytes = 0;
            while page.len() < limit
                && bytes < EXAMINED_WORK_BYTES_MAX
                && let Some((id, (shard, decided))) = firsts.pop_first()
            {
                firsts.extend(next(shard, Some(id))?);
                let content = decided.content(&rows(shard))?;
                bytes += content.as_ref().map_or(0, |listed| listed.work.bytes());
                page.push((decided, content));
            }
            Ok(page)
        })
        .await
    }

    /// Runs `read` aside, once this node has all writes that were answered. No read lease covers the lists.
    async fn read_everywhere<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Node) -> Result<T, read::Error> + Send + 'static,
    ) -> Result<T, Problem> {
        let node = self.node.clone();
        try_join_all(node.shards().iter().map(|shard| catch_up_with_work(&node, shard))).await?;
        let read = compute(self.node.readers(), move || read(&node)).await;
        read.ok_or_else(panicked)?.map_err(|error| storage_problem(&error))
    }
}

/// The record of a decision. `None` before format 17. An erasure of old values waits for the discard of work that has them, so that
/// content is not kept.
pub(crate) fn decider_of(
    node: &Node,
    listed: &ListedWork,
    name: String,
    outcome: WorkOutcome,
) -> Result<Option<Decider>, read::Error> {
    let mut keeps_content = outcome.drops_work();
    for write in &listed.work.writes {
        keeps_content &= erased::cause(node, &write.at, listed_at(listed.time_ms))?.is_none();
    }
    let is_upgraded = node.shards().iter().all(|shard| shard.state.catalog().format >= Format::CUSTODY);
    Ok(is_upgraded.then_some(Decider { outcome, name, keeps_content }))
}

/// Waits until this node has the list of refused work with every decision that was answered before the call.
pub(crate) async fn catch_up_with_work(node: &Node, shard: &Shard) -> Result<(), Problem> {
    node.read_index(shard).await?;
    // An apply consumes its work when its intents are resolved.
    shard.await_all_writers().await
}

/// A transaction stays whole, so it needs the rights for all its documents.
fn is_visible(node: &Node, rights: &Rights, listed: &ListedWork) -> Result<bool, read::Error> {
    for write in listed.work.writes.iter().filter(|_| !rights.are_all()) {
        let shard = &node.shard_of(&write.at.collection, &write.at.key).state;
        if !may_decide(rights, (&shard.catalog(), &shard.store()), (listed, write))? {
            return Ok(false);
        }
    }
    Ok(true)
}

#[must_use]
pub fn not_listed(id: Nonce) -> Problem {
    let detail = format!(
        "this cluster has no stranded document {id}: somebody has applied or discarded it, or you may not write it; each linked \
         cluster has its own list"
    );
    Problem::new(ProblemKind::StrandedNotFound, detail)
}
