//! Tells an edge which of its changes the documents of a restored cluster contain. The watermarks cannot, because a change may
//! have come back through a linked cluster.

use std::collections::BTreeMap;

use skerry_channel::message::Lookup;
use skerry_channel::rights::{Right, Rights};
use skerry_model::Epoch;
use skerry_model::engine::Version;
use skerry_model::problem::{Outcome, Problem};
use skerry_model::request::Address;
use skerry_store::ShardStore;

use super::{SyncService, reissue};
use crate::documents::held;
use crate::documents::write_path::panicked;
use crate::evaluate::{WorkingDocument, storage_problem};
use crate::shard::keys::lineage;
use crate::shard::mistake::Mistake;
use crate::shard::read;

impl SyncService {
    /// For each change, whether its document contains it. An edge that moves here may still have the name of a removed edge, so
    /// only the rights limit the answer.
    pub(super) async fn look_up(
        &self,
        Lookup { timeline, changes, ended, names_originals, .. }: Lookup,
        rights: &Rights,
    ) -> Result<Vec<bool>, Problem> {
        self.check_restored()?;
        if timeline != self.node.timeline() {
            return Err(Problem::unavailable(Outcome::NotProposed, "the core was restored once more: try again"));
        }
        for shard in self.node.shards() {
            self.node.read_index(shard).await?;
            shard.await_all_writers().await?;
        }
        let (mut contained, ended) = (vec![false; changes.len()], BTreeMap::from_iter(ended));
        let mut by_document: BTreeMap<Address, (Vec<usize>, Vec<Version>)> = BTreeMap::new();
        for (position, (at, version)) in changes.into_iter().enumerate() {
            // The present content of the document does not count, because a false "no" would repeat a change.
            if !rights.may_include(&Right::to_read(at.collection.clone(), &at.key)) {
                continue;
            }
            if let Some(epoch) = ended.get(&position)
                && self.has_forgotten(&at, *epoch).await?
            {
                contained[position] = true;
            } else {
                let (positions, versions) = by_document.entry(at).or_default();
                positions.push(position);
                versions.push(version);
            }
        }
        for (at, (positions, versions)) in by_document {
            if !Mistake::HeldLookedUp.is_made() {
                self.check_not_held(&at)?;
            }
            let may_write = rights.may_include(&Right::to_write(at.collection.clone(), &at.key));
            let included = match may_write && !names_originals && reissue::is_needed(&self.node, &at) {
                true => reissue::ask(&self.documents, at, versions).await?,
                false => self.included(at, versions).await?,
            };
            positions.into_iter().zip(included).for_each(|(position, is_included)| contained[position] = is_included);
        }
        Ok(contained)
    }

    /// Whether an epoch of a shared document has ended without a record of its changes. A local document never has such a record,
    /// and may have ended the epoch after the restore.
    async fn has_forgotten(&self, at: &Address, epoch: Epoch) -> Result<bool, Problem> {
        let (state, key) = (&self.node.shard_of(&at.collection, &at.key).state, at.key.clone());
        let shared =
            state.catalog().collection(&at.collection).filter(|known| known.shared().is_some()).map(|it| it.id);
        let Some(id) = shared else { return Ok(false) };
        let read = move |rows: &ShardStore| {
            let Some(head) = read::head(rows, id, &key)? else { return Ok(false) };
            Ok(epoch < lineage::read(rows, id, &key, head.epoch)?.earliest().unwrap_or(head.epoch))
        };
        state.store().read(read).await.map_err(|error| storage_problem(&error))
    }

    /// Whether a document includes each of the versions. Empty if there is no such merge document.
    async fn included(&self, at: Address, versions: Vec<Version>) -> Result<Vec<bool>, Problem> {
        let shard = self.node.shard_of(&at.collection, &at.key);
        let (context, rows) = (self.documents.context(shard), shard.state.store());
        let Some(collection) = context.catalog.collection(&at.collection).cloned() else { return Ok(Vec::new()) };
        let head = read::head(&rows, collection.id, &at.key).map_err(|error| storage_problem(&error))?;
        let Some(head) = head else { return Ok(Vec::new()) };
        let plugins = context.catalog.digest(&collection.policy).into_iter().collect();
        let job = move || {
            let (mut working, _) = WorkingDocument::load(&rows, &context, &collection, &at.key, None)?;
            Ok(working.contains(&versions))
        };
        self.documents
            .evaluator()
            .run(plugins, head.stored.bytes as usize, job)
            .await
            .unwrap_or_else(|| Err(panicked()))
    }

    /// The changes that this cluster holds back may be those of the edge.
    fn check_not_held(&self, at: &Address) -> Result<(), Problem> {
        let Some((_, name)) = held::first_among(&self.node, std::slice::from_ref(at))? else { return Ok(()) };
        let detail = format!("the restored core holds back {at} of {name}: see `skerry replica show {name}` there");
        Err(Problem::unavailable(Outcome::NotProposed, detail))
    }
}
