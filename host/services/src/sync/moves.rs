//! An edge moves from one linked cluster to another.
//!
//! The edge asks its new cluster which of its changes the documents contain, and writes the others again
//! (`replicas/edge/src/replica/rebase/moving.rs`). That answer must stay true, or a change would count twice. So the edge
//! waits until
//!
//! 1. the old cluster has closed its chains, so that it takes no push that is still on its way;
//! 2. the new cluster has got everything that the old one had then.
//!
//! If the old cluster was removed, the new one must instead get everything that the other clusters have once they
//! know of the removal. From then on they merge nothing of the removed cluster, not even a batch that has already arrived.
//!
//! An edge also says hello to its spare URLs while its own cluster is down. That begins no move, unless its cluster was removed.
//!
//! A copy of the edge's folder may stay at the old cluster, with the same unsent changes. The answers to its pulls tell it of the
//! move, and it strands them.

use skerry_api::access::Principal;
use skerry_channel::envelope::RequestAdditions;
use skerry_channel::message::{Hello, Push, owner};
use skerry_model::problem::Problem;
use skerry_model::{Incarnation, Origin, Secret};
use tokio::time::timeout;

use super::SyncService;
use super::control::control;
use super::service::may_leave_rows;
use crate::node::Shard;
use crate::shard::catalog::CatalogStep;
use crate::shard::catalog::links::{self, ClosedChains, LinkStep, MovingEdge};
use crate::shard::mistake::Mistake;
use crate::sync::limits::ARRIVAL_TIMEOUT;

/// Where the edge of a hello comes from.
#[derive(PartialEq, Eq)]
pub(super) enum Arrival {
    /// From this cluster, or from an unknown one.
    NoMove,
    Moves,
    /// From a linked cluster, but it cannot move here yet.
    Waits(links::Error),
    /// From this linked cluster, which it does not want to leave.
    Stays(Origin),
}

impl SyncService {
    pub(super) async fn await_move(
        &self,
        hello: &Hello,
        with: &RequestAdditions,
        sender: &Principal,
    ) -> Result<Arrival, Problem> {
        let own = self.node.peers().founding().cluster;
        let Some(from) = hello.cluster.filter(|from| *from != own) else { return Ok(Arrival::NoMove) };
        self.check_restored()?;
        let catalog = self.node.newest_catalog().await?;
        match catalog.links.members.get(&from) {
            None => return Ok(Arrival::NoMove),
            Some(member) if !member.is_linked() => {
                return Ok(catalog.links.check_heard_of(from).map_or_else(Arrival::Waits, |()| Arrival::Moves));
            }
            Some(_) if with.is_spare => return Ok(Arrival::Stays(catalog.links.name_of(from))),
            Some(_) if Mistake::MovesAtOnce.is_made() => return Ok(Arrival::Moves),
            Some(_) if !may_leave_rows(sender) => return Err(sender.lacks(&"write")),
            Some(_) => {}
        }
        let chains = chains_up_to(hello.incarnation, hello.secret.as_ref());
        let edge = MovingEdge { name: hello.replica.clone(), chains };
        self.node.change_catalog(CatalogStep::Links(LinkStep::Arrive(from, edge.clone()))).await?;
        let state = &self.node.catalog_shard().state;
        let has_arrived = || state.catalog().links.other(from).is_ok_and(|(_, link)| link.arrived.contains(&edge));
        let mut progress = state.watch();
        if matches!(timeout(ARRIVAL_TIMEOUT, progress.wait_for(|_| has_arrived())).await, Ok(Ok(_))) {
            return Ok(Arrival::Moves);
        }
        Ok(Arrival::Waits(links::Error::MoveWaits(catalog.links.name_of(from))))
    }
}

/// Whether a push continues a chain that was closed because its edge wanted to move to a linked cluster.
pub(super) fn is_closed(shard: &Shard, push: &Push) -> Result<bool, Problem> {
    Ok(control(shard, &push.replica)?.has_closed(chains_up_to(push.incarnation, push.secret.as_ref())))
}

fn chains_up_to(incarnation: Incarnation, secret: Option<&Secret>) -> ClosedChains {
    ClosedChains { owner: secret.map(owner), up_to: incarnation.number }
}
