//! Tells an edge which of its changes the documents of a restored cluster contain. The watermarks cannot, because a change may
//! have come back through a linked cluster.

use std::collections::BTreeMap;

use skerry_channel::message::Lookup;
use skerry_channel::rights::{Right, Rights};
use skerry_model::engine::Version;
use skerry_model::ids::shard_of;
use skerry_model::problem::{Outcome, Problem};
use skerry_model::request::Address;

use super::SyncService;
use crate::documents::write_path::panicked;
use crate::evaluate::{WorkingDocument, storage_problem};
use crate::shard::keys::link::{self, RemoteShard};
use crate::shard::mistake::Mistake;
use crate::shard::read;

impl SyncService {
    /// For each change, whether its document contains it. An edge that moves here may still have the name of a removed edge, so
    /// only the rights limit the answer.
    pub(super) async fn look_up(
        &self,
        Lookup { timeline, changes, .. }: Lookup,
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
        let mut contained = vec![false; changes.len()];
        let mut by_document: BTreeMap<Address, (Vec<usize>, Vec<Version>)> = BTreeMap::new();
        for (position, (at, version)) in changes.into_iter().enumerate() {
            if rights.include(&Right::to_read(at.collection.clone(), &at.key)) {
                let (positions, versions) = by_document.entry(at).or_default();
                positions.push(position);
                versions.push(version);
            }
        }
        for (at, (positions, versions)) in by_document {
            if !Mistake::HeldLookedUp.is_made() {
                self.check_not_held(&at)?;
            }
            let included = self.included(at, versions).await?;
            positions.into_iter().zip(included).for_each(|(position, is_included)| contained[position] = is_included);
        }
        Ok(contained)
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
            let (working, _) = WorkingDocument::load(&rows, &context, &collection, &at.key, None)?;
            let includes = |version| working.document().is_some_and(|document| document.includes(version));
            Ok(versions.iter().map(includes).collect())
        };
        self.documents
            .evaluator()
            .run(plugins, head.stored.bytes as usize, job)
            .await
            .unwrap_or_else(|| Err(panicked()))
    }

    /// The changes that this cluster holds back may be those of the edge.
    fn check_not_held(&self, at: &Address) -> Result<(), Problem> {
        let catalog = self.node.catalog_shard().state.catalog();
        for (cluster, other, _) in catalog.links.others() {
            let remote = RemoteShard { cluster, shard: shard_of(&at.collection, &at.key, other.shards) };
            let rows = self.node.shards()[remote.local(self.node.shards().len())].state.store();
            for key in [None, Some(&at.key)] {
                if link::hold(&rows, remote, &at.collection, key).map_err(|error| storage_problem(&error))?.is_some() {
                    let name = catalog.links.name_of(cluster);
                    let detail =
                        format!("the restored core holds back {at} of {name}: see `skerry replica show {name}` there");
                    return Err(Problem::unavailable(Outcome::NotProposed, detail));
                }
            }
        }
        Ok(())
    }
}
