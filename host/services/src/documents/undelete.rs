//! Takes back the last delete of a document, on the leader's ordinary write path.

use skerry_channel::authority::Authority;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::{DocumentChange, Written};

use super::DocumentService;
use super::latches::Latching;
use super::write_path::{Footprint, Loader, collection_deleted};
use crate::consensus::network::call::{PeerCall, Undelete};
use crate::consensus::network::message::Response;
use crate::evaluate::undelete::undelete;
use crate::messages::Lane;
use crate::node::Shard;
use crate::node::limits::{EVALUATIONS_MAX, PROPOSAL_TIMEOUT};
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::DocumentId;
use crate::shard::format::Format;
use crate::shard::record::DocumentEffect;

#[doc(hidden)]
impl DocumentService {
    /// Returns [`DocumentChange::Unchanged`] if the document is undeleted already.
    ///
    /// # Errors
    /// A problem of the kind `precondition-failed` after any other write, or the refusal of the write.
    pub async fn undelete(&self, authority: Authority, request: Undelete) -> Result<DocumentChange, Problem> {
        self.node.await_first_format().await;
        if self.node.catalog_shard().state.catalog().format < Format::CUSTODY {
            return Err(Problem::new(
                ProblemKind::RouteNotFound,
                "nothing can be undeleted until all nodes are upgraded",
            ));
        }
        let shard = self.node.shard_of(&request.at.collection, &request.at.key);
        let here = || self.undelete_here(shard, authority.clone(), request.clone());
        let call = || PeerCall::Undelete { authority: authority.clone(), request: Box::new(request.clone()) };
        let written = |response| if let Response::Written(written) = response { Some(*written) } else { None };
        Ok(self.node.call_at_leader(shard, (Lane::Bulk, PROPOSAL_TIMEOUT), here, call, written).await?.change)
    }

    /// # Errors
    /// The errors of [`Self::undelete`].
    pub async fn undelete_here(
        &self,
        shard: &Shard,
        authority: Authority,
        request: Undelete,
    ) -> Result<Written, Refused> {
        let id = (self.collection_here(shard, &request.at.collection).await?, request.at.key.clone());
        let footprint = Footprint::writing([id.clone()]);
        let write = self.begin_write(shard, &footprint, Latching::Plain).await?;
        for _ in 0..EVALUATIONS_MAX {
            let attempt = write.attempt().await?;
            let permit = attempt.permit([&id], attempt.stored_bytes([&id]).await?).await?;
            let job = UndeleteJob { id: id.clone(), authority: authority.clone(), request: request.clone() };
            match attempt.evaluate(permit, move |loader| job.run(loader)).await? {
                Ok(Some(effect)) if !request.is_dry_run => {
                    if let Proposed::Installed(_) = attempt.propose(attempt.record([effect]), []).await? {
                        return Ok(Written::new(DocumentChange::Created, None));
                    }
                }
                unproposed => {
                    self.node.local_read_index(shard).await?;
                    let change = unproposed?.map_or(DocumentChange::Unchanged, |_| DocumentChange::Created);
                    return Ok(Written::new(change, None));
                }
            }
        }
        Err(Problem::unavailable(Outcome::NotProposed, "the catalog keeps changing: try again").into())
    }
}

struct UndeleteJob {
    id: DocumentId,
    authority: Authority,
    request: Undelete,
}

impl UndeleteJob {
    fn run(&self, loader: &mut Loader) -> Result<Option<DocumentEffect>, Problem> {
        let working = loader.load(&self.id)?;
        let (_, collection) = loader.context.catalog.collection_by_id(self.id.0).ok_or_else(collection_deleted)?;
        let by = (&self.authority, &self.request.deleted);
        let mut effect = undelete((&loader.rows, &loader.context), collection, working, by)?;
        if let Some(effect) = &mut effect {
            effect.users = vec![self.authority.encoded_writer().cloned()];
        }
        Ok(effect)
    }
}
