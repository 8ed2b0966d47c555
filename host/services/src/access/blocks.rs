//! Blocks users, and the names of edges that have no key.

use skerry_api::access::{Principal, Principals as _};
use skerry_channel::user::User;
use skerry_model::TokenName;
use skerry_model::problem::{Problem, ProblemKind};

use super::AccessService;
use super::limits::CLAIM_BYTES_MAX;
use crate::documents::blocked::is_blocked;
use crate::evaluate::storage_problem;
use crate::node::Node;
use crate::shard::format::Format;
use crate::shard::keys::block::{self, Block, Subject};
use crate::shard::log_effect::RepeatableEffect;

fn refused(detail: String) -> Problem {
    Problem::new(ProblemKind::Refused, detail)
}

#[doc(hidden)]
impl AccessService {
    /// Refuses all tokens and tickets of the user with this name, such as `app:ann`.
    ///
    /// # Errors
    /// A problem if the name has no known issuer, or if the outcome is unknown.
    pub async fn block_user(&self, name: &str) -> Result<(), Problem> {
        let (issuer, user) = parse_user(name)?;
        if !self.issuers().await?.by_name.contains_key(&issuer) {
            return Err(refused(format!("there is no issuer {issuer}: `skerry issuer list` shows all")));
        }
        self.set_block(Subject::User(user), true).await.map(drop)
    }

    /// # Errors
    /// A problem if the user is not blocked, or if the outcome is unknown.
    pub async fn unblock_user(&self, name: &str) -> Result<(), Problem> {
        let (_, user) = parse_user(name)?;
        match self.set_block(Subject::User(user), false).await? {
            true => Ok(()),
            false => Err(refused(format!("the user {name} is not blocked: `skerry user list` shows who is"))),
        }
    }

    /// Blocks or unblocks a subject. Returns whether that was a change, once this node has applied it.
    ///
    /// # Errors
    /// A problem if the outcome is unknown.
    pub async fn set_block(&self, subject: Subject, is_blocked: bool) -> Result<bool, Problem> {
        let node = &self.0.node;
        node.read_index(node.catalog_shard()).await?;
        let mut has_logged = false;
        // Another administrator may take the same revision. Then this change follows theirs.
        loop {
            let known = stored(node, &subject)?;
            if known.as_ref().is_some_and(Block::is_in_force) == is_blocked {
                return Ok(has_logged);
            }
            node.await_format(Format::CUSTODY, "blocks of users, and of edges without a key,").await?;
            let revision = Block::next_revision(known.as_ref());
            let since_ms = is_blocked.then(|| node.clock().now_ms());
            let next = Block { subject: subject.clone(), revision, since_ms };
            node.log(node.catalog_shard(), RepeatableEffect::Block(next)).await?;
            has_logged = true;
        }
    }

    /// Whether a sender's user is blocked, its issuer is removed, or its token is revoked. A user whose JWT has merely expired may come
    /// back with a new one.
    #[must_use]
    pub fn is_locked_out(&self, sender: &Principal) -> bool {
        let is_refused = match sender.user() {
            Some(user) if !self.has_issuer_of(user) => Ok(true),
            Some(user) => is_blocked(&self.0.node, &Subject::User(user.clone())),
            None => self.is_revoked(sender),
        };
        is_refused.unwrap_or(false)
    }

    /// Whether the user with this name is blocked, as far as this node has applied.
    ///
    /// # Errors
    /// A problem if the block cannot be read.
    #[doc(hidden)]
    pub fn is_user_blocked(&self, name: &str) -> Result<bool, Problem> {
        parse_user(name).map_or(Ok(false), |(_, user)| is_blocked(&self.0.node, &Subject::User(user)))
    }

    /// All blocks that are in force.
    ///
    /// # Errors
    /// A problem if this node cannot reach the cluster.
    pub async fn blocks(&self) -> Result<Vec<Block>, Problem> {
        let shard = self.0.node.catalog_shard();
        self.0.node.read_index(shard).await?;
        block::in_force(&shard.state.store()).map_err(|error| storage_problem(&error))
    }
}

fn stored(node: &Node, subject: &Subject) -> Result<Option<Block>, Problem> {
    block::read(&node.catalog_shard().state.store(), subject).map_err(|error| storage_problem(&error))
}

pub(super) fn parse_user(name: &str) -> Result<(TokenName, User), Problem> {
    let parsed = name.split_once(':').and_then(|(issuer, subject)| {
        let issuer: TokenName = issuer.parse().ok()?;
        let user = User::new(&issuer, subject);
        let is_claim = (1..=CLAIM_BYTES_MAX).contains(&subject.len()) && !subject.contains(char::is_control);
        is_claim.then_some((issuer, user))
    });
    let detail = "name a user by the issuer and the claim sub, such as app:ann: `skerry replica list` shows such names";
    parsed.ok_or_else(|| Problem::new(ProblemKind::Malformed, detail))
}
