//! The list of [refused work](skerry_channel::refused), for those who may write its documents.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::try_join_all;
use skerry_channel::refused::WorkFate;
use skerry_channel::rights::Rights;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{Nonce, ShardId};

use super::DocumentService;
use super::limits::{EXAMINED_WORK_BYTES_MAX, EXAMINED_WORK_MAX};
use super::write_path::panicked;
use crate::env::executor::compute;
use crate::evaluate::refused::may_decide;
use crate::evaluate::storage_problem;
use crate::node::{Node, Shard};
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

    /// Consumes the id of an entry that this shard lists.
    ///
    /// # Errors
    /// A problem of the kind `stranded-not-found` if somebody has applied it meanwhile.
    #[doc(hidden)]
    pub async fn discard_work(&self, shard: ShardId, id: Nonce) -> Result<(), Problem> {
        let shard = self.node.shard(shard).expect("the shard has listed the work");
        self.node.log(shard, RepeatableEffect::DiscardWork(vec![id])).await?;
        match refused::consumed(&shard.state.store(), id).map_err(|error| storage_problem(&error))? {
            Some(WorkFate::Discarded) => Ok(()),
            _ => Err(not_listed(id)),
        }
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
