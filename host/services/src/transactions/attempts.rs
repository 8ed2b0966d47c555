//! The parts of a two-phase commit that clients, edges and links have in common.

use skerry_model::Nonce;

use crate::consensus::network::message::{Lane, Request, Response};
use crate::documents::DocumentService;
use crate::messages::transaction::TransactionRequest;
use crate::node::Node;
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::shard::transaction::{IntentId, Participants, ShardChange};

/// Differs from all others in the cluster.
pub(crate) fn attempt_id(documents: &DocumentService) -> Nonce {
    let unique = documents.lock_owner(false);
    let hash = blake3::hash(format!("{} {} {}", unique.node, unique.began_ms, unique.number).as_bytes());
    Nonce::from_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

/// Has the intents of an aborted attempt deleted. If that fails, their leaders do it at the deadline.
pub(crate) fn drop_intents(node: &Node, prepared: Option<Participants>) {
    let Some(Participants { attempt, intents, .. }) = prepared else { return };
    for (shard, scn) in intents {
        let (node, id) = (node.clone(), IntentId { scn, attempt: attempt.id });
        tokio::spawn(async move {
            let shard = node.shard(shard).expect("this node has visited the shard");
            let here = || async {
                node.ensure_leads(shard).await?;
                node.propose_change(shard, ShardChange::Drop(id)).await.map(drop)
            };
            let asked = || Request::Transaction(TransactionRequest::Drop(id));
            let answer =
                |response| if let Response::Transaction(reply) = response { Some(reply.map(drop)) } else { None };
            if let Err(problem) = node.at_leader(shard, (Lane::Control, PROPOSAL_TIMEOUT), here, asked, answer).await {
                tracing::debug!(shard = %shard.id, %problem, "intents stay until their deadline");
            }
        });
    }
}
