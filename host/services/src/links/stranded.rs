//! The list of this cluster's stranded documents. Each one is in the shard of its address.

use std::collections::BTreeMap;
use std::sync::Arc;

use skerry_model::problem::Problem;
use skerry_model::{ClusterId, Nonce};
use tokio::time::sleep;

use super::LinkService;
use super::limits::{LINK_POLL, STRANDED_PAGE_BYTES_MAX};
use crate::evaluate::storage_problem;
use crate::messages::link::LinkRequest;
use crate::node::Shard;
use crate::shard::keys::stranded::{self, StrandedDocument};
use crate::shard::keys::suspect;
use crate::shard::read;
use crate::shard::record::LinkNote;

impl LinkService {
    /// At most `limit` stranded documents, in the order of their ids. Only an empty page is the last one.
    ///
    /// # Errors
    /// A problem if a shard has no leader.
    pub async fn stranded(
        &self,
        after: Option<Nonce>,
        limit: usize,
    ) -> Result<Vec<(Nonce, StrandedDocument)>, Problem> {
        self.be_complete(self.node.shards()).await?;
        let stores: Vec<_> = self.node.shards().iter().map(|shard| shard.state.store()).collect();
        self.read_aside(move || {
            let next = |shard: usize, after| {
                Ok::<_, read::Error>(stranded::next(&stores[shard], after)?.map(|it| (it.id(), (shard, it))))
            };
            let firsts = (0..stores.len()).filter_map(|shard| next(shard, after).transpose());
            let mut firsts: BTreeMap<_, _> = firsts.collect::<Result<_, _>>()?;
            let (mut page, mut bytes) = (Vec::new(), 0);
            while page.len() < limit
                && bytes < STRANDED_PAGE_BYTES_MAX
                && let Some((id, (shard, document))) = firsts.pop_first()
            {
                firsts.extend(next(shard, Some(id))?);
                bytes += document.approximate_bytes();
                page.push((id, document));
            }
            Ok(page)
        })
        .await
    }

    /// # Errors
    /// A problem if a shard has no leader.
    pub async fn stranded_document(&self, id: Nonce) -> Result<Option<StrandedDocument>, Problem> {
        Ok(self.find_stranded(id).await?.map(|(_, document)| document))
    }

    /// Takes a document off the list. Returns whether it was there.
    ///
    /// # Errors
    /// A problem if a shard has no leader.
    pub async fn discard_stranded(&self, id: Nonce) -> Result<bool, Problem> {
        let Some((shard, _)) = self.find_stranded(id).await? else { return Ok(false) };
        self.log_at_leader(shard, LinkRequest::Note(vec![LinkNote::Discard(id)])).await.map(|()| true)
    }

    /// Has the leader of a shard log changes to its lists.
    pub(crate) async fn log_notes(&self, shard: &Arc<Shard>, notes: Vec<LinkNote>) -> Result<(), Problem> {
        self.log_at_leader(shard, LinkRequest::Note(notes)).await
    }

    /// The number of stranded documents in the rows of this node.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn stranded_count(&self) -> Result<u64, read::Error> {
        self.node.shards().iter().map(|shard| stranded::tally(&shard.state.store())).sum()
    }

    /// Lists the duplicates whose claimants are removed, while this node leads the shard. Runs until the node stops.
    pub async fn list_suspects(self, shard: Arc<Shard>) {
        self.until_linked().await;
        let mut progress = shard.state.watch();
        loop {
            sleep(LINK_POLL).await;
            progress.mark_unchanged();
            let (catalog, mut is_done) = (shard.state.catalog(), true);
            for (claimant, _) in catalog.links.members.iter().filter(|(_, member)| !member.is_linked()) {
                if let Err(problem) = self.list_suspects_of(&shard, *claimant).await {
                    tracing::debug!(shard = %shard.id, %problem, "duplicates were not listed; trying again");
                    is_done = false;
                }
            }
            // A new suspect, a removal and a new leader each come with an entry of the log.
            if is_done {
                drop(progress.changed().await);
            }
        }
    }

    async fn list_suspects_of(&self, shard: &Arc<Shard>, claimant: ClusterId) -> Result<(), Problem> {
        while shard.raft.is_leader() {
            let (rows, catalog, mut notes) = (shard.state.store(), shard.state.catalog(), Vec::new());
            for (id, entry) in self.read_aside(move || suspect::first(&rows, claimant)).await? {
                match catalog.collection_by_id(id.0) {
                    Some(_) => notes.extend([LinkNote::Strand(entry), LinkNote::SuspectListed(claimant, id)]),
                    None => notes.push(LinkNote::Suspect(claimant, id, None)),
                }
            }
            if notes.is_empty() {
                break;
            }
            self.log_at_leader(shard, LinkRequest::Note(notes)).await?;
        }
        Ok(())
    }

    async fn find_stranded(&self, id: Nonce) -> Result<Option<(&Arc<Shard>, StrandedDocument)>, Problem> {
        self.be_complete(self.node.shards()).await?;
        for shard in self.node.shards() {
            let found = shard.state.store().read(move |rows| stranded::read(rows, id)).await;
            if let Some(document) = found.map_err(|error| storage_problem(&error))? {
                return Ok(Some((shard, document)));
            }
        }
        Ok(None)
    }
}
