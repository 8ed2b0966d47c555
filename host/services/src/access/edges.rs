//! Edges that have a key of their own: how they are enrolled and blocked, and which edge has signed a request.

use skerry_api::access::{EdgeProof, Principal, Proof};
use skerry_channel::edge_key::{claimed_name, verify};
use skerry_channel::rights::Rights;
use skerry_channel::token::{Token, TokenHash};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{Nonce, Origin, PublicKey, Secret};
use skerry_store::Direction;

use super::receipts::Receipt;
use super::{AccessService, row, rows, token_of};
use crate::consensus::network::message::{Lane, Request, Response};
use crate::messages::access::{EdgeAction, EdgeChange, EdgeChanged};
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::node::shard::Shard;
use crate::shard::keys::edge::{self, StoredEdge};
use crate::shard::keys::token::{Enrols, StoredToken};
use crate::shard::record::{Effect, TokenUse};

fn refused(detail: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Refused, detail)
}

fn unauthenticated(detail: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Unauthenticated, detail)
}

impl AccessService {
    /// Gives a name to an edge. `proof` is the secret of an enrolment token, or a receipt. Also returns a new receipt. The
    /// same key can repeat the request, because the answer may have been lost.
    ///
    /// # Errors
    /// A problem if the proof is not valid for this name, or if the outcome is unknown.
    pub async fn enrol(&self, name: Origin, key: PublicKey, proof: &str) -> Result<(StoredEdge, String), Problem> {
        if name == Origin::core() {
            return Err(refused("the name core is reserved: give the edge another one"));
        }
        let action = match proof.parse::<Token>() {
            Ok(token) => {
                self.valid_token(&token, TokenHash::of(proof)).await?.map(|_| EdgeAction::Enrol(key, token.id()))
            }
            Err(_) => {
                // A node that catches up may still have a secret that was replaced.
                self.catch_up().await?;
                self.read_receipt(proof, &name, key)?.map(|rights| EdgeAction::Return(key, rights))
            }
        };
        let unknown = "the enrolment token is unknown, revoked or expired: an administrator can create another one";
        let action = action.ok_or_else(|| unauthenticated(unknown))?;
        let edge = self.change_edge(EdgeChange { name: name.clone(), action }).await?;
        let secret = receipt_secret(self.0.node.catalog_shard())?.ok_or_else(|| {
            Problem::unavailable(Outcome::Unknown, "this node does not know the secret for receipts yet: try again")
        })?;
        tracing::info!(edge = %name, may = %edge.rights, "enrolled");
        let receipt = Receipt { name, key, rights: edge.rights.clone() };
        Ok((edge, receipt.sign(&secret)))
    }

    /// Refuses an edge from now on, or admits it again.
    ///
    /// # Errors
    /// A problem if the edge has never been enrolled, or if the outcome is unknown.
    pub async fn block(&self, name: Origin, blocked: bool) -> Result<StoredEdge, Problem> {
        let edges = self.edges().await?;
        let is_enrolled = edges.iter().any(|(enrolled, _)| *enrolled == name);
        if let Some((original, _)) = edges.iter().find(|(enrolled, _)| !is_enrolled && name.is_copy_of(enrolled)) {
            let verb = if blocked { "block" } else { "unblock" };
            let detail = format!("the edge {name} was enrolled as {original}: use `skerry replica {verb} {original}`");
            return Err(refused(detail));
        }
        self.change_edge(EdgeChange { name, action: EdgeAction::Block(blocked) }).await
    }

    /// All enrolled edges, in the order of their names.
    ///
    /// # Errors
    /// A problem if this node cannot reach the cluster.
    pub async fn edges(&self) -> Result<Vec<(Origin, StoredEdge)>, Problem> {
        let shard = self.0.node.catalog_shard();
        self.0.node.read_index(shard).await?;
        rows(shard, &edge::all(), (usize::MAX, Direction::Forward), edge::decode_key, edge::decode)
    }

    async fn change_edge(&self, change: EdgeChange) -> Result<StoredEdge, Problem> {
        let shard = self.0.node.catalog_shard();
        let here = || self.change_edge_here(shard, change.clone());
        let request = || Request::Edge(Box::new(change.clone()));
        let answer = |response| match response {
            Response::Edge(changed) => Some(*changed),
            _ => None,
        };
        let (index, edge) = self.0.node.at_leader(shard, (Lane::Bulk, PROPOSAL_TIMEOUT), here, request, answer).await?;
        self.0.node.await_applied(shard, index).await?;
        Ok(edge)
    }

    /// Decides on a change as the leader of shard 0, and logs it.
    pub async fn change_edge_here(&self, shard: &Shard, change: EdgeChange) -> Result<EdgeChanged, Refused> {
        let EdgeChange { name, action } = change;
        let _turn = self.0.turn.acquire().await.expect("the semaphore is never closed");
        self.0.node.ensure_leads(shard).await?;
        self.ensure_receipt_secret(shard).await?;
        let known = edge_of(shard, &name)?;
        let before = known.clone().map(Box::new);
        let token = match &action {
            EdgeAction::Enrol(_, id) => token_of(shard, *id)?,
            EdgeAction::Return(..) | EdgeAction::Block(_) => None,
        };
        // A new device can take the place of a blocked one.
        let replaces = token.as_ref().and_then(|token| token.enrols.as_ref()).is_some_and(|enrols| enrols.replaces_key);
        let stays_blocked = |known: &StoredEdge| match action {
            EdgeAction::Block(_) => false,
            EdgeAction::Enrol(key, _) | EdgeAction::Return(key, _) => known.blocked && (known.key == key || !replaces),
        };
        if known.as_ref().is_some_and(stays_blocked) {
            let detail =
                format!("the edge {name} is blocked: an administrator can admit it with `skerry replica unblock`");
            return Err(refused(detail).into());
        }
        let done = |known| Ok((shard.state.progress().index, known));
        let enrolled_ms = self.0.node.clock().now_ms();
        let (edge, with) = match action {
            EdgeAction::Block(blocked) => {
                let missing = || refused(format!("there is no enrolled edge {name}: `skerry replica list` shows all"));
                (StoredEdge { blocked, ..known.ok_or_else(missing)? }, None)
            }
            EdgeAction::Return(key, rights) => match known {
                Some(known) if known.key == key => return done(known),
                Some(_) => return Err(taken(&name).into()),
                None => (StoredEdge { key, rights, enrolled_ms, blocked: false }, None),
            },
            EdgeAction::Enrol(key, id) => {
                let token = token.ok_or_else(|| unauthenticated("the enrolment token was just revoked"))?;
                let Some(enrols) = token.enrols.clone() else {
                    return Err(
                        refused("this token is not for new edges: use one from `skerry token create --enrol`").into()
                    );
                };
                if !enrols.names.include(&name) {
                    let detail = format!("this token only enrols {}, not {name}", enrols.names);
                    return Err(refused(detail).into());
                }
                match known {
                    // The edge repeats its request.
                    Some(known) if known.key == key && (enrols.left == 0 || known.rights == token.rights) => {
                        return done(known);
                    }
                    Some(known) if known.key != key && !enrols.replaces_key => return Err(taken(&name).into()),
                    _ => {}
                }
                let used = "this enrolment token has been used: an administrator can create another one";
                let left = enrols.left.checked_sub(1).ok_or_else(|| refused(used))?;
                let edge = StoredEdge { key, rights: token.rights.clone(), enrolled_ms, blocked: false };
                let after = StoredToken { enrols: Some(Enrols { left, ..enrols }), ..token.clone() };
                (edge, Some(TokenUse { id, before: Box::new(token), after: Box::new(after) }))
            }
        };
        match self.0.node.propose(shard, Effect::Edge { name, before, after: Box::new(edge.clone()), with }).await? {
            Proposed::Installed(version) => Ok((version.ordinal.index, edge)),
            Proposed::Stale => {
                let detail = "the edge or its enrolment token has changed meanwhile: try again";
                Err(Problem::unavailable(Outcome::NotProposed, detail).into())
            }
        }
    }

    /// Logs the secret for receipts, if there is none. A cluster that is restored to any later moment has it.
    pub(super) async fn ensure_receipt_secret(&self, shard: &Shard) -> Result<(), Refused> {
        if receipt_secret(shard)?.is_none() {
            let secret = Secret::new(Nonce::from_bytes(self.0.random.id()));
            self.0.node.propose(shard, Effect::ReceiptSecret(secret)).await?;
        }
        Ok(())
    }

    /// The rights in a receipt. `None` if it is not valid for this edge.
    fn read_receipt(&self, text: &str, name: &Origin, key: PublicKey) -> Result<Option<Rights>, Problem> {
        let secret = receipt_secret(self.0.node.catalog_shard())?;
        let receipt = secret.and_then(|secret| Receipt::read(text, &secret));
        Ok(receipt.filter(|receipt| receipt.name == *name && receipt.key == key).map(|receipt| receipt.rights))
    }

    /// The edge that has signed a request with this JWT, and when the JWT expires. `None` if it is no JWT.
    pub(super) async fn signer(&self, jwt: &str, now_ms: u64) -> Result<Option<(Principal, u64)>, Problem> {
        let Some(name) = claimed_name(jwt) else { return Ok(None) };
        let shard = self.0.node.catalog_shard();
        shard.state.store().prefetch(vec![edge::key(&name)]).await;
        let mut known = edge_of(shard, &name)?;
        if known.is_none() {
            // It may have just been enrolled at another node.
            self.catch_up().await?;
            known = edge_of(shard, &name)?;
        }
        let known = known.filter(|known| !known.blocked);
        let known =
            known.ok_or_else(|| unauthenticated(format!("the edge {name} is blocked or was never enrolled")))?;
        let expires_ms = verify(jwt, &known.key, self.0.node.peers().founding().cluster, now_ms)
            .map_err(|error| unauthenticated(format!("the JWT of the edge {name} is not valid: {error}")))?;
        let proof = EdgeProof { name, key: known.key, expires_ms };
        Ok(Some((principal(proof, known.rights), expires_ms)))
    }

    /// Whether an edge has been blocked, has other rights or another key than before, or has to sign again.
    pub(super) fn has_lost_rights(&self, proof: &EdgeProof, rights: &Rights) -> Result<bool, Problem> {
        let known = edge_of(self.0.node.catalog_shard(), &proof.name)?;
        let is_same = |known: StoredEdge| !known.blocked && known.rights == *rights && known.key == proof.key;
        Ok(!known.is_some_and(is_same) || self.0.node.clock().now_ms() >= proof.expires_ms)
    }
}

fn taken(name: &Origin) -> Problem {
    refused(format!(
        "the name {name} belongs to the key of another device: choose another name, or create the token with --replace-key"
    ))
}

fn principal(proof: EdgeProof, rights: Rights) -> Principal {
    Principal { name: format!("the edge {}", proof.name).into(), proof: Proof::Edge(proof), rights: rights.into() }
}

pub(super) fn edge_of(shard: &Shard, name: &Origin) -> Result<Option<StoredEdge>, Problem> {
    row(shard, &edge::key(name), edge::decode)
}

pub(super) fn receipt_secret(shard: &Shard) -> Result<Option<Secret>, Problem> {
    row(shard, &edge::receipt_secret_key(), edge::decode_receipt_secret)
}
