//! The write path for versions that the core makes by itself: new epochs, purges, erasures and the deletes of an expiry.

use std::sync::Arc;

use skerry_model::VersionId;
use skerry_model::problem::{Outcome, Problem};

use super::DocumentService;
use super::latches::Latching;
use super::write_path::{Footprint, Loader, behind, collection_deleted};
use crate::evaluate::limits::GROUP_BYTES_MAX;
use crate::node::Shard;
use crate::node::limits::EVALUATIONS_MAX;
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::DocumentId;
use crate::shard::catalog::Collection;
use crate::shard::record::DocumentEffect;

/// Makes at most one version of a document.
type Rewrite = dyn Fn(&mut Loader, &DocumentId, &Collection) -> Result<Option<DocumentEffect>, Problem> + Send + Sync;

impl DocumentService {
    /// Rewrites different documents on the leader of their shard, in as few records as possible. Returns the new versions.
    pub(crate) async fn rewrite(
        &self,
        shard: &Shard,
        mut ids: &[DocumentId],
        rewrite: Arc<Rewrite>,
    ) -> Result<Vec<(DocumentId, VersionId)>, Refused> {
        let footprint = Footprint::writing(ids.iter().cloned());
        let write = self.begin_write(shard, &footprint, Latching::Plain).await?;
        let (mut made, mut retries) = (Vec::new(), 1..EVALUATIONS_MAX);
        while !ids.is_empty() {
            let attempt = write.attempt().await?;
            let permit = attempt.permit(ids, attempt.stored_bytes(ids).await?).await?;
            let rest = ids.to_vec();
            let rewrite = Arc::clone(&rewrite);
            let (count, effects) =
                attempt.evaluate(permit, move |loader| fill_record(loader, &rest, &*rewrite)).await??;
            let written: Vec<_> = effects.iter().map(|effect| (effect.collection, effect.key.clone())).collect();
            if let Proposed::Installed(first) = attempt.propose(attempt.record(effects), []).await? {
                made.extend(written.into_iter().zip((0..).map(|position| behind(first, position))));
                ids = &ids[count..];
            } else if retries.next().is_none() {
                return Err(Problem::unavailable(Outcome::Unknown, "the catalog keeps changing: try again").into());
            }
        }
        Ok(made)
    }
}

/// Also returns how many of the documents it has passed.
fn fill_record(
    loader: &mut Loader,
    ids: &[DocumentId],
    rewrite: &Rewrite,
) -> Result<(usize, Vec<DocumentEffect>), Problem> {
    let (catalog, mut effects, mut bytes) = (Arc::clone(&loader.context.catalog), Vec::new(), 0);
    for (passed, id) in ids.iter().enumerate() {
        if bytes >= GROUP_BYTES_MAX {
            return Ok((passed, effects));
        }
        let (_, collection) = catalog.collection_by_id(id.0).ok_or_else(collection_deleted)?;
        effects.extend(rewrite(loader, id, collection)?.inspect(|effect| bytes += effect.approximate_bytes()));
    }
    Ok((ids.len(), effects))
}
