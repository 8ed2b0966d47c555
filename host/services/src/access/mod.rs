//! Tokens, issuers and edges: who may ask a guarded node for what. Shard 0 logs them, so every node knows them and checks
//! them alone.

mod audit;
mod blocks;
pub(crate) mod clusters;
pub mod edges;
mod issuers;
pub mod limits;
pub(crate) mod quota;
mod receipts;
mod tickets;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{self, BoxFuture};
use parking_lot::Mutex;
use skerry_api::access::{Freshness, Principal, Principals, Proof};
use skerry_channel::rights::{Right, Rights, Terms};
use skerry_channel::token::{Token, TokenHash, TokenId};
use skerry_model::env::Random;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{Secret, TokenName};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore as _};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

use crate::access::limits::{RECENT_TOKENS_MAX, TICKET_LIFETIME, TOKENS_MAX};
use crate::consensus::network::message::{Lane, Request, Response};
use crate::evaluate::storage_problem;
use crate::membership::limits::STEER_PAUSE;
use crate::node::Node;
use crate::node::limits::{ACCESS_STALENESS_MAX, PROPOSAL_TIMEOUT};
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::node::shard::Shard;
use crate::shard::format::Format;
use crate::shard::keys::Unreadable;
use crate::shard::keys::token::{self, Enrols, StoredToken};
use crate::shard::read;
use crate::shard::record::Effect;
pub use tickets::Purpose;
use tickets::Ticket;

/// How long a request with an unknown token waits for its turn to ask the leader of shard 0.
const CATCH_UP_PATIENCE: Duration = Duration::from_secs(2);

/// Creates, revokes and recognises tokens. Cheap to clone.
#[derive(Clone)]
pub struct AccessService(Arc<Inner>);

struct Inner {
    node: Node,
    random: Arc<dyn Random>,
    /// Held while this node, as the leader of shard 0, changes the tokens.
    turn: Semaphore,
    /// Held while this node asks the leader whether it has missed a token.
    asking: Semaphore,
    /// When this node sent the last question that the leader has answered.
    asked: Mutex<Option<Instant>>,
    recent: Mutex<Recent>,
    issuers: issuers::IssuerState,
}

/// The tokens that were used since the last change, so that not every request reads and decodes their rows.
#[derive(Default)]
struct Recent {
    /// The number of changes of tokens, as [`Principals::changes`] counts them.
    changes: u64,
    /// Only valid tokens, by the bytes of their hash, with the time at which they expire.
    tokens: BTreeMap<[u8; 32], (Principal, Option<u64>)>,
}

impl Recent {
    fn find(&self, changes: u64, hash: &TokenHash, now_ms: u64) -> Option<Principal> {
        let (principal, expires_ms) = self.tokens.get(hash.as_bytes()).filter(|_| self.changes == changes)?;
        expires_ms.is_none_or(|expires| now_ms < expires).then(|| principal.clone())
    }

    fn keep(&mut self, changes: u64, hash: &TokenHash, principal: &Principal, expires_ms: Option<u64>) {
        if self.changes != changes {
            *self = Self { changes, tokens: BTreeMap::new() };
        }
        // Each edge has a new JWT every few minutes.
        if self.tokens.len() >= RECENT_TOKENS_MAX {
            self.tokens.clear();
        }
        self.tokens.insert(*hash.as_bytes(), (principal.clone(), expires_ms));
    }
}

/// What a new token may do, and for how long.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    pub name: TokenName,
    pub rights: Rights,
    /// `None` if the token does not expire.
    pub lifetime: Option<Duration>,
    /// Only for a token that enrols edges.
    pub enrols: Option<Enrols>,
}

impl AccessService {
    pub fn new(node: Node, random: Arc<dyn Random>) -> Self {
        Self(Arc::new(Inner {
            node,
            random,
            turn: Semaphore::new(1),
            asking: Semaphore::new(1),
            asked: Mutex::default(),
            recent: Mutex::default(),
            issuers: issuers::IssuerState::default(),
        }))
    }

    /// Creates a token, or accepts the secret `given`. Returns once this node accepts it.
    ///
    /// # Errors
    /// A problem if the name or the token is in use, or if the outcome is unknown.
    pub async fn create(&self, grant: Grant, given: Option<Token>) -> Result<(Token, StoredToken), Problem> {
        if Vec::from(grant.rights.clone()).contains(&Right::Peer) {
            self.0.node.await_format(Format::LINKS, "tokens with the right peer").await?;
        }
        self.await_format_for(&grant.rights).await?;
        let token = given.unwrap_or_else(|| Token::new(&*self.0.random));
        let created_ms = self.0.node.clock().now_ms();
        let lifetime = grant.lifetime.map(|lifetime| u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX));
        let stored = StoredToken {
            name: grant.name,
            hash: token.hash(),
            rights: grant.rights,
            created_ms,
            expires_ms: lifetime.map(|lifetime| created_ms.saturating_add(lifetime)),
            enrols: grant.enrols,
        };
        self.change(token.id(), Some(stored.clone())).await?;
        Ok((token, stored))
    }

    /// Older nodes cannot read all rights.
    async fn await_format_for(&self, rights: &Rights) -> Result<(), Problem> {
        if *rights.terms() != Terms::NONE {
            self.0.node.await_format(Format::CUSTODY, "tenant claims and quotas").await?;
        }
        if !fit_older_nodes(rights) {
            self.0.node.await_format(Format::SELECTORS, "selectors, required claims and more than 64 rights").await?;
        }
        if rights.have_typed_selectors() {
            self.0.node.await_format(Format::CUSTODY, "selectors for numbers and booleans").await?;
        }
        Ok(())
    }

    /// Revokes a token. Every node refuses it as soon as it has applied this.
    ///
    /// # Errors
    /// A problem if there is no such token, or if the outcome is unknown.
    pub async fn revoke(&self, name: &TokenName) -> Result<(), Problem> {
        let all = self.all().await?;
        let found = all.into_iter().find(|(_, token)| token.name == *name);
        let (id, _) = found.ok_or_else(|| {
            Problem::new(ProblemKind::Refused, format!("there is no token {name}: `skerry token list` shows all"))
        })?;
        self.change(id, None).await
    }

    /// All tokens, without their secrets.
    ///
    /// # Errors
    /// A problem if this node cannot reach the cluster.
    pub async fn all(&self) -> Result<Vec<(TokenId, StoredToken)>, Problem> {
        let shard = self.0.node.catalog_shard();
        self.0.node.read_index(shard).await?;
        stored(shard)
    }

    async fn change(&self, id: TokenId, token: Option<StoredToken>) -> Result<(), Problem> {
        let shard = self.0.node.catalog_shard();
        let here = || self.change_here(shard, id, token.clone());
        let request = || Request::Token(id, token.clone().map(Box::new));
        let answer = |response| match response {
            Response::Token(index) => Some(*index),
            _ => None,
        };
        let index = self.0.node.at_leader(shard, (Lane::Bulk, PROPOSAL_TIMEOUT), here, request, answer).await?;
        self.0.node.await_applied(shard, index).await
    }

    /// Logs a new token, or the end of one, as the leader of shard 0. Returns the index of the log entry.
    pub async fn change_here(&self, shard: &Shard, id: TokenId, token: Option<StoredToken>) -> Result<u64, Refused> {
        let node = &self.0.node;
        let _turn = self.0.turn.acquire().await.expect("the semaphore is never closed");
        node.ensure_leads(shard).await?;
        self.ensure_receipt_secret(shard).await?;
        let known = stored(shard)?;
        let refused = |detail: String| Err(Problem::new(ProblemKind::Refused, detail).into());
        if let Some(token) = &token {
            let now = node.clock().now_ms();
            let mut known = known;
            // Enrolment tokens expire soon, and nobody revokes them.
            for (id, _) in known.extract_if(.., |(_, other)| other.enrols.is_some() && !other.is_valid_at(now)) {
                node.propose(shard, Effect::Token { id, token: None }).await?;
            }
            if known.len() >= TOKENS_MAX {
                return refused(format!("there are {TOKENS_MAX} tokens, the limit: revoke some first"));
            }
            if known.iter().any(|(_, other)| other.name == token.name) {
                return refused(format!(
                    "there is already a token {}: revoke it first, or use another name",
                    token.name
                ));
            }
            if known.iter().any(|(other, _)| *other == id) {
                return refused("this secret belongs to another token already".to_owned());
            }
        }
        match node.propose(shard, Effect::Token { id, token: token.map(Box::new) }).await? {
            Proposed::Installed(version) => Ok(version.ordinal.index),
            Proposed::Stale => {
                let detail = "the tokens have changed meanwhile: list them and try again";
                Err(Problem::unavailable(Outcome::NotProposed, detail).into())
            }
        }
    }

    /// A ticket with which a web page acts in the sender's name. A session gets none, because it could prolong itself.
    pub fn ticket(&self, purpose: Purpose, sender: &Principal) -> Result<String, Problem> {
        self.sign_ticket(purpose, sender, purpose.lifetime_ms())
    }

    /// A ticket for streams, and its lifetime in milliseconds: `seconds`, or less if the sender's token expires earlier.
    pub fn stream_ticket(&self, sender: &Principal, seconds: u64) -> Result<(String, u64), Problem> {
        let (purpose, token_expires_ms) = match &sender.proof {
            Proof::User(proof) => return self.user_ticket(proof, &sender.rights, seconds),
            Proof::Token(id) => (Purpose::WebSocket, self.find_here(*id)?.and_then(|stored| stored.expires_ms)),
            _ if seconds <= TICKET_LIFETIME.as_secs() => (Purpose::WebSocket, None),
            // Nobody could revoke this ticket, so a node that asks for tokens must not accept it.
            _ if *sender == Principal::local_operator() => (Purpose::OpenNode, None),
            _ => {
                let detail = format!(
                    "a ticket for more than {} seconds needs a token that can be revoked: run `skerry token create`",
                    TICKET_LIFETIME.as_secs()
                );
                return Err(Problem::new(ProblemKind::Refused, detail));
            }
        };
        let left_ms = token_expires_ms.map_or(u64::MAX, |end| end.saturating_sub(self.0.node.clock().now_ms()));
        let lifetime_ms = left_ms.min(seconds.saturating_mul(1_000));
        Ok((self.sign_ticket(purpose, sender, lifetime_ms)?, lifetime_ms))
    }

    /// Whether a ticket from [`Self::stream_ticket`] is valid now. This says nothing about rights.
    pub fn is_stream_ticket(&self, ticket: &str) -> Result<bool, Problem> {
        Ok(self.redeem(ticket)?.is_some() || self.owner(Purpose::OpenNode, ticket)?.is_some())
    }

    fn sign_ticket(&self, purpose: Purpose, sender: &Principal, lifetime_ms: u64) -> Result<String, Problem> {
        let refused = |detail| Problem::new(ProblemKind::Refused, detail);
        let token = match &sender.proof {
            Proof::Token(id) => Some(*id),
            // The session would outlive a change of that secret.
            Proof::Operator if purpose == Purpose::SignIn && *sender != Principal::local_operator() => {
                return Err(refused(
                    "the secret in --admin-token-file gets no ticket: paste it into the console instead",
                ));
            }
            Proof::Operator => None,
            Proof::User(_) => return Err(refused("a user gets no link: paste the token into the console instead")),
            Proof::Nothing | Proof::Edge(_) | Proof::Cluster(_) | Proof::Session { .. } => {
                return Err(refused("edges and sessions of the console get no tickets: use a token"));
            }
        };
        let expires_ms = self.0.node.clock().now_ms().saturating_add(lifetime_ms);
        let secret = self.ticket_secret()?.ok_or_else(no_ticket_secret)?;
        Ok(Ticket { purpose, token, expires_ms }.sign(&secret))
    }

    /// The nodes of a cluster from release 0.1.0 have no common secret in their folders, so they use the one in the log.
    fn ticket_secret(&self) -> Result<Option<Secret>, Problem> {
        match self.0.node.peers().founding().secret {
            None => edges::receipt_secret(self.0.node.catalog_shard()),
            secret => Ok(secret),
        }
    }

    /// Runs until the cluster has a secret for tickets.
    pub async fn provide_ticket_secret(self) {
        let shard = self.0.node.catalog_shard();
        while matches!(self.ticket_secret(), Ok(None)) {
            if shard.raft.is_leader()
                && self.0.node.read_index(shard).await.is_ok()
                && let Err(refused) = self.ensure_receipt_secret(shard).await
            {
                tracing::debug!(?refused, "the secret for tickets was not logged; trying again");
            }
            tokio::time::sleep(STEER_PAUSE).await;
        }
    }

    /// Exchanges the ticket in a link to the console for a session.
    pub fn begin_session(&self, ticket: &str) -> Result<String, Problem> {
        let detail = "the link has expired or is incomplete: run `skerry console` again";
        let found = self.owner(Purpose::SignIn, ticket)?;
        let (owner, _) = found.ok_or_else(|| Problem::new(ProblemKind::Unauthenticated, detail))?;
        self.ticket(Purpose::Session, &owner)
    }

    /// Reads a ticket, and finds out who asked for it. `None` if the ticket or its token is not valid now.
    fn owner(&self, purpose: Purpose, text: &str) -> Result<Option<(Principal, Ticket)>, Problem> {
        let ticket = self.ticket_secret()?.and_then(|secret| Ticket::read(purpose, text, &secret));
        let now = self.0.node.clock().now_ms();
        let Some(ticket) = ticket.filter(|ticket| now < ticket.expires_ms) else { return Ok(None) };
        let owner = match ticket.token {
            Some(id) => {
                self.find_here(id)?.filter(|stored| stored.is_valid_at(now)).map(|stored| principal(id, stored))
            }
            None => Some(Principal::local_operator()),
        };
        Ok(owner.map(|owner| (owner, ticket)))
    }

    /// Catches up with the tokens that were created before the call. Anybody can send unknown tokens, so all requests that
    /// wait together share one question to the leader.
    async fn catch_up(&self) -> Result<(), Problem> {
        let arrived = Instant::now();
        let busy =
            |_elapsed| Problem::new(ProblemKind::Overloaded, "too many requests have an unknown token: try again");
        let _turn = timeout(CATCH_UP_PATIENCE, self.0.asking.acquire()).await.map_err(busy)?;
        let is_missed = self.0.asked.lock().is_none_or(|asked| asked < arrived);
        if is_missed {
            let began = Instant::now();
            self.0.node.read_index(self.0.node.catalog_shard()).await?;
            *self.0.asked.lock() = Some(began);
        }
        Ok(())
    }

    /// What is stored of a token. `None` if it is unknown or has expired.
    async fn valid_token(&self, token: &Token, hash: TokenHash) -> Result<Option<StoredToken>, Problem> {
        let shard = self.0.node.catalog_shard();
        let mut found = token_of(shard, token.id())?;
        if found.is_none() {
            // It may have just been created at another node.
            self.catch_up().await?;
            found = token_of(shard, token.id())?;
        }
        let now = self.0.node.clock().now_ms();
        Ok(found.filter(|stored| stored.hash == hash && stored.is_valid_at(now)))
    }

    fn find_here(&self, id: TokenId) -> Result<Option<StoredToken>, Problem> {
        token_of(self.0.node.catalog_shard(), id)
    }
}

/// What this node has stored of a token.
fn token_of(shard: &Shard, id: TokenId) -> Result<Option<StoredToken>, Problem> {
    row(shard, &token::key(id), token::decode)
}

type Decode<T> = fn(&[u8]) -> Result<T, Unreadable>;

/// Reads a row of a shard, as this node has applied it.
fn row<T>(shard: &Shard, key: &Bytes, decode: Decode<T>) -> Result<Option<T>, Problem> {
    let row = shard.state.store().get_hot(key).map_err(read::Error::from);
    let decoded = row.and_then(|row| Ok(row.map(|row| decode(&row)).transpose()?));
    decoded.map_err(|error| storage_problem(&error))
}

/// Reads up to `most` rows of a shard, each with the id in its key.
fn rows<K, T>(
    shard: &Shard,
    range: &KeyRange,
    (most, direction): (usize, Direction),
    decode_key: Decode<K>,
    decode: Decode<T>,
) -> Result<Vec<(K, T)>, Problem> {
    let limit = Limit { rows: most, bytes: usize::MAX };
    let rows = shard.state.store().scan(range, limit, direction).map_err(read::Error::from);
    let rows = rows.map_err(|error| storage_problem(&error))?;
    let decoded = rows.into_iter().map(|(key, row)| Ok((decode_key(&key)?, decode(&row)?)));
    decoded.collect::<Result<_, read::Error>>().map_err(|error| storage_problem(&error))
}

fn principal(id: TokenId, stored: StoredToken) -> Principal {
    Principal {
        name: format!("the token {}", stored.name).into(),
        proof: Proof::Token(id),
        rights: stored.rights.into(),
    }
}

/// All tokens that this node has applied.
fn stored(shard: &Shard) -> Result<Vec<(TokenId, StoredToken)>, Problem> {
    rows(shard, &token::all(), (usize::MAX, Direction::Forward), token::decode_key, token::decode)
}

fn fit_older_nodes(rights: &Rights) -> bool {
    rights.for_older_releases().as_ref() == Some(rights)
}

fn no_ticket_secret() -> Problem {
    Problem::unavailable(Outcome::NotProposed, "the cluster has no secret for tickets yet: try again")
}

fn only_enrols() -> Problem {
    let detail = "this token only enrols edges: use it with `skerry-edge enrol`";
    Problem::new(ProblemKind::Unauthenticated, detail)
}

impl Principals for AccessService {
    fn find<'a>(&'a self, text: &'a str, freshness: Freshness) -> BoxFuture<'a, Result<Option<Principal>, Problem>> {
        let shard = self.0.node.catalog_shard();
        if freshness == Freshness::Recent && !shard.grants.was_current_within(ACCESS_STALENESS_MAX) {
            return Box::pin(async move {
                // Checks the token first, so that strangers cannot make this node ask the leader.
                let Some(_) = self.find(text, Freshness::Any).await? else { return Ok(None) };
                self.be_recent().await?;
                self.find(text, Freshness::Any).await
            });
        }
        let (hash, now) = (TokenHash::of(text), self.0.node.clock().now_ms());
        // Noted before the row is read, so that no later change is missed.
        let changes = *self.changes().borrow();
        if let Some(known) = self.0.recent.lock().find(changes, &hash, now) {
            return future::ready(Ok(Some(known))).boxed();
        }
        async move {
            if let Some((owner, Ticket { token, expires_ms, .. })) = self.owner(Purpose::Session, text)? {
                let name = format!("{owner} in the console").into();
                return Ok(Some(Principal { name, proof: Proof::Session { token, expires_ms }, ..owner }));
            }
            if let Some(cluster) = self.linked_sender(text).await? {
                return Ok(Some(cluster));
            }
            let (expires_ms, principal) = match text.parse::<Token>() {
                Ok(token) => match self.valid_token(&token, hash).await? {
                    Some(stored) if stored.enrols.is_some() => return Err(only_enrols()),
                    Some(stored) => (stored.expires_ms, principal(token.id(), stored)),
                    None => return Ok(None),
                },
                Err(_) => match self.bearer(text, now).await? {
                    Some((principal, expires_ms)) => (Some(expires_ms), self.unless_blocked(principal).await?),
                    None => return Ok(None),
                },
            };
            self.0.recent.lock().keep(changes, &hash, &principal, expires_ms);
            Ok(Some(principal))
        }
        .boxed()
    }

    fn be_recent(&self) -> BoxFuture<'_, Result<(), Problem>> {
        self.0.node.be_recent(self.0.node.catalog_shard(), ACCESS_STALENESS_MAX).boxed()
    }

    fn check_unblocked(&self, principal: &Principal) -> Result<(), Problem> {
        principal.user().map_or(Ok(()), |user| self.check_user(user))
    }

    fn is_revoked(&self, principal: &Principal) -> Result<bool, Problem> {
        let now = self.0.node.clock().now_ms();
        match &principal.proof {
            Proof::Session { expires_ms, .. } if *expires_ms <= now => Ok(true),
            Proof::Token(id) | Proof::Session { token: Some(id), .. } => {
                let stored = self.find_here(*id)?;
                Ok(!stored.is_some_and(|stored| stored.is_valid_at(now) && stored.rights == *principal.rights))
            }
            Proof::Cluster(cluster) => Ok(self.0.node.catalog_shard().state.catalog().links.other(*cluster).is_err()),
            Proof::User(proof) => Ok(!self.is_signed_in(proof)?),
            Proof::Edge(proof) => self.has_lost_rights(proof, &principal.rights),
            Proof::Operator | Proof::Session { token: None, .. } | Proof::Nothing => Ok(false),
        }
    }

    fn redeem(&self, ticket: &str) -> Result<Option<Principal>, Problem> {
        self.owner(Purpose::WebSocket, ticket)?.map_or_else(|| self.ticket_user(ticket), |(owner, _)| Ok(Some(owner)))
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.0.node.catalog_shard().state.tokens()
    }
}
