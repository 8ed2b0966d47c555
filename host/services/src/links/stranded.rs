//! The list of this cluster's stranded documents. Each one is in the shard of its address.

use std::collections::BTreeMap;
use std::sync::Arc;

use skerry_model::Nonce;
use skerry_model::problem::Problem;
use skerry_store::OrderedStore;
use tokio::time::sleep;

use super::LinkService;
use super::limits::{LINK_POLL, STRANDED_PAGE_BYTES_MAX};
use crate::evaluate::storage_problem;
use crate::messages::link::LinkRequest;
use crate::node::Shard;
use crate::shard::catalog::Catalog;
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

    /// Lists the duplicates whose claimants are removed, and forgets those in deleted collections, while this node leads the shard.
    /// Runs until the node stops.
    pub async fn list_suspects(self, shard: Arc<Shard>) {
        self.until_linked().await;
        let mut progress = shard.state.watch();
        loop {
            sleep(LINK_POLL).await;
            progress.mark_unchanged();
            match self.end_suspects(&shard).await {
                // A new suspect, a removal, a deletion and a new leader each come with an entry of the log.
                Ok(()) => drop(progress.changed().await),
                Err(problem) => {
                    tracing::debug!(shard = %shard.id, %problem, "duplicates were not listed; trying again")
                }
            }
        }
    }

    async fn end_suspects(&self, shard: &Arc<Shard>) -> Result<(), Problem> {
        while shard.raft.is_leader() {
            let catalog = shard.state.catalog();
            let rows = shard.state.store();
            let notes = self.read_aside(move || notes_for_suspects(&rows, &catalog)).await?;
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

/// The notes that end the first suspects for which no cancellation will come.
fn notes_for_suspects(rows: &dyn OrderedStore, catalog: &Catalog) -> Result<Vec<LinkNote>, read::Error> {
    let deleted = suspect::of_deleted_collection(rows, catalog)?;
    if !deleted.is_empty() {
        return Ok(deleted.into_iter().map(|(claimant, id)| LinkNote::Suspect(claimant, id, None)).collect());
    }
    for (&claimant, _) in catalog.links.members.iter().filter(|(_, member)| !member.is_linked()) {
        let found = suspect::first(rows, claimant)?;
        if !found.is_empty() {
            let list = |(id, entry)| [LinkNote::Strand(entry), LinkNote::SuspectListed(claimant, id)];
            return Ok(found.into_iter().flat_map(list).collect());
        }
    }
    Ok(Vec::new())
}
