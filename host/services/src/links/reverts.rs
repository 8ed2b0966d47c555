//! Notices that this cluster runs on an older copy of its folders: a linked cluster has a cursor that does not belong to its past.
//! Each start of a node is another writer, so the lost writes and the new ones merge. The two clusters compare all documents.

use skerry_channel::pull::Position;
use skerry_model::ClusterId;
use skerry_model::problem::Problem;

use super::{LinkService, count};
use crate::shard::catalog::links::LinkStep;
use crate::shard::keys::link::{LinkCursor, MergedCursor};
use crate::shard::keys::{self, feed, landmark};
use crate::shard::mistake::Mistake;
use crate::shard::read::Error;
use crate::sync::cut::Cut;

/// A hash of the landmarks that the shards have at these indexes of their logs.
pub(super) fn landmarks(cut: Cut<'_>, indexes: &[u64]) -> Result<u64, Error> {
    let all = cut.rows().zip(indexes).map(|(rows, index)| landmark::up_to::<Error>(rows, *index));
    let hash = blake3::hash(&keys::encode(&all.collect::<Result<Vec<_>, _>>()?));
    Ok(u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")))
}

fn is_own_past(cut: Cut<'_>, position: &Position, merged: &MergedCursor) -> Result<bool, Error> {
    let is_reached = cut.0.iter().zip(&merged.indexes).all(|((progress, _), index)| progress.index >= *index);
    if !is_reached || landmarks(cut, &merged.indexes)? != merged.landmarks {
        return Ok(false);
    }
    // A leader can resume its term, which leaves no landmark. But the id of a version contains its time.
    let Position::Feed { after } = position else { return Ok(true) };
    let entries = cut.rows().map(|rows| rows.get(&feed::key(*after))).collect::<Result<Vec<_>, _>>()?;
    let names_entry = after.ordinal.position != u32::MAX;
    Ok(!names_entry || entries.iter().any(Option::is_some) || after.scn <= cut.horizon()?)
}

impl LinkService {
    /// Waits until this node has everything up to a cursor of the merged feed. If the cluster has lost that, begins a new round.
    pub(super) async fn check_past(&self, cluster: ClusterId, cursor: &LinkCursor) -> Result<(), Problem> {
        let Some(merged) = cursor.merged.clone().filter(|_| cursor.source.timeline == self.node.timeline()) else {
            return Ok(());
        };
        for (shard, index) in self.node.shards().iter().zip(&merged.indexes) {
            if shard.state.progress().index < *index {
                self.node.read_index(shard).await?;
            }
        }
        let position = cursor.position.clone();
        let (_, is_own) = self.read_cut(self.node.shards(), move |cut, _| is_own_past(cut, &position, &merged)).await?;
        let catalog = self.catalog();
        let (_, link) = catalog.links.other(cluster)?;
        let is_noticed = link.round != cursor.source.number && link.catch_up.as_ref().is_some_and(|it| it.is_restore);
        if is_own || is_noticed || Mistake::RevertsUnnoticed.is_made() {
            return Ok(());
        }
        let name = catalog.links.name_of(cluster);
        tracing::warn!(
            cluster = %name,
            "this cluster runs on an older copy of its folders; getting its lost writes back; if an edge has ever synced with \
             it, run `skerry recover`, or a write of that edge can count twice"
        );
        count(&self.counts.reverts, 1);
        // The older copy may be one round behind the cursor.
        for _ in 0..=u8::from(link.round.wrapping_add(1) == cursor.source.number) {
            self.step(LinkStep::Reverted(cluster)).await?;
        }
        Ok(())
    }
}
