//! `/v1/tokens`: the tokens of a guarded edge. They are in a file of their own, so they are valid while the edge cannot
//! reach the core.
//!
//! A ticket is `EXPIRY.TOKEN_ID.SIGNATURE`. The stored hash of its token signs it, so it outlives a restart and ends with
//! the token.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{delete, get};
use futures::FutureExt as _;
use futures::future::{self, BoxFuture};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use skerry_api::access::{Freshness, Principal, Principals, Proof};
use skerry_api::bodies::{self, NewToken, TokenCreated};
use skerry_api::extract::Named;
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_api::tickets;
use skerry_channel::rights::Rights;
use skerry_channel::token::{Token, TokenHash, TokenId};
use skerry_model::TokenName;
use skerry_model::env::{Clock as _, SystemClock, SystemRandom};
use skerry_model::problem::{Problem, ProblemKind};
use tokio::sync::{Semaphore, watch};

use crate::enrolment::{self, read_json, write};
use crate::limits::TOKENS_MAX;

const FILE: &str = "tokens.json";
const DAY_MS: i64 = 24 * 60 * 60 * 1000;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct StoredToken {
    id: TokenId,
    hash: TokenHash,
    description: bodies::Token,
}

impl StoredToken {
    fn ticket(&self, expires_ms: i64) -> String {
        let key = blake3::derive_key("skerry edge, ticket for a web page", self.hash.as_bytes());
        let signature = blake3::keyed_hash(&key, &expires_ms.to_be_bytes());
        format!("{expires_ms}.{}.{signature}", hex::encode(self.id.as_bytes()))
    }

    fn principal(&self) -> Option<Principal> {
        let is_valid = self.description.expires.is_none_or(|expires| now_ms() < expires);
        let rights = Rights::try_from(self.description.may.clone()).ok().filter(|_| is_valid)?;
        let name = format!("the token {}", self.description.name).into();
        Some(Principal { name, proof: Proof::Token(self.id), rights: rights.into() })
    }
}

/// The tokens of an edge. Cheap to clone.
#[derive(Clone)]
pub struct TokenStore(Arc<Inner>);

struct Inner {
    path: PathBuf,
    /// Held while the file changes.
    turn: Arc<Semaphore>,
    stored: Mutex<Vec<StoredToken>>,
    changes: watch::Sender<u64>,
}

impl TokenStore {
    /// The tokens in the data folder of an edge.
    ///
    /// # Errors
    /// If their file cannot be read.
    pub fn of(data: &Path) -> Result<Self, enrolment::Error> {
        let path = data.join(FILE);
        let stored = Mutex::new(read_json(&path)?.unwrap_or_default());
        Ok(Self(Arc::new(Inner { path, turn: Arc::new(Semaphore::new(1)), stored, changes: watch::Sender::default() })))
    }

    /// Changes the tokens, first in their file.
    async fn change(
        &self,
        change: impl FnOnce(&mut Vec<StoredToken>) -> Result<(), Problem> + Send,
    ) -> Result<(), Problem> {
        let turn = Arc::clone(&self.0.turn).acquire_owned().await.expect("the semaphore is never closed");
        let mut next = self.0.stored.lock().clone();
        change(&mut next)?;
        let inner = Arc::clone(&self.0);
        // File and memory change in one task, which also finishes if the client leaves.
        let written = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            write(&inner.path, &serde_json::to_vec_pretty(&next).expect("plain data serializes")).map(|()| {
                *inner.stored.lock() = next;
                inner.changes.send_modify(|changes| *changes += 1);
            })
        });
        let failed = |error: String| Problem::new(ProblemKind::Internal, error);
        written.await.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))
    }

    fn sign_ticket(&self, sender: &Principal, seconds: u64) -> Result<(String, u64), Problem> {
        // An open edge ignores tickets, so the same page works with both kinds.
        if *sender == Principal::local_operator() {
            return Ok(("open".to_owned(), seconds * 1_000));
        }
        let stored = self.0.stored.lock().iter().find(|stored| Proof::Token(stored.id) == sender.proof).cloned();
        let detail = "a ticket needs a token that can be revoked: run `skerry-edge token create`";
        let stored = stored.ok_or_else(|| Problem::new(ProblemKind::Refused, detail))?;
        let now = now_ms();
        let expires = now.saturating_add_unsigned(seconds * 1_000).min(stored.description.expires.unwrap_or(i64::MAX));
        Ok((stored.ticket(expires), u64::try_from(expires - now).unwrap_or(0)))
    }

    fn ticket_owner(&self, ticket: &str) -> Option<Principal> {
        let mut parts = ticket.split('.');
        let expires = parts.next()?.parse().ok().filter(|expires: &i64| now_ms() < *expires)?;
        let id = TokenId::from_bytes(hex::decode(parts.next()?).ok()?.try_into().ok()?);
        // Hashes are compared in constant time.
        self.find_here(|stored| stored.id == id && TokenHash::of(&stored.ticket(expires)) == TokenHash::of(ticket))
    }

    fn find_here(&self, is_it: impl Fn(&StoredToken) -> bool) -> Option<Principal> {
        self.0.stored.lock().iter().find(|stored| is_it(stored)).and_then(StoredToken::principal)
    }
}

impl Principals for TokenStore {
    fn find<'a>(&'a self, token: &'a str, _: Freshness) -> BoxFuture<'a, Result<Option<Principal>, Problem>> {
        let hash = TokenHash::of(token);
        future::ready(Ok(self.find_here(|stored| stored.hash == hash))).boxed()
    }

    fn redeem(&self, ticket: &str) -> Result<Option<Principal>, Problem> {
        Ok(self.ticket_owner(ticket))
    }

    fn is_revoked(&self, principal: &Principal) -> Result<bool, Problem> {
        Ok(self.find_here(|stored| Proof::Token(stored.id) == principal.proof).is_none())
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }
}

pub(super) fn routes(tokens: TokenStore) -> Router {
    Router::new()
        .route("/v1/tokens", get(list).post(create))
        .route("/v1/tokens/{name}", delete(revoke))
        .with_state(tokens.clone())
        .merge(tickets::routes(Arc::new(move |sender, seconds| tokens.sign_ticket(sender, seconds))))
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    api.get("/v1/tokens", "Lists the tokens of this edge").answers::<bodies::Tokens>(200);
    api.post("/v1/tokens", "Creates a token for this edge").takes::<NewToken>().answers::<TokenCreated>(201);
    api.delete("/v1/tokens/{name}", "Revokes a token of this edge").answers_empty(204);
    tickets::describe_routes(api);
}

async fn list(State(tokens): State<TokenStore>) -> Json<bodies::Tokens> {
    let mut tokens: Vec<_> = tokens.0.stored.lock().iter().map(|stored| stored.description.clone()).collect();
    tokens.sort_by(|one, other| one.name.cmp(&other.name));
    Json(bodies::Tokens { tokens })
}

async fn create(
    State(tokens): State<TokenStore>,
    JsonBody(wanted): JsonBody<NewToken>,
) -> Result<(StatusCode, Json<TokenCreated>), ProblemResponse> {
    let (rights, given) = wanted.check()?;
    let NewToken { name, days, enrol, .. } = wanted;
    let refused = |detail: String| Problem::new(ProblemKind::Refused, detail);
    if enrol.is_some() {
        return Err(refused("only the core enrols edges: create this token there".to_owned()).into());
    }
    let (secret, created) = (given.unwrap_or_else(|| Token::new(&SystemRandom)), now_ms());
    let expires = days.map(|days| created.saturating_add(i64::from(days) * DAY_MS));
    let description = bodies::Token { name, may: rights.into(), created, expires, enrol: None, uses: None };
    let stored_token = StoredToken { id: secret.id(), hash: secret.hash(), description: description.clone() };
    let change = move |stored: &mut Vec<StoredToken>| {
        if stored.len() >= TOKENS_MAX {
            return Err(refused(format!("there are {TOKENS_MAX} tokens, the limit: revoke some first")));
        }
        if stored.iter().any(|other| other.description.name == stored_token.description.name) {
            return Err(refused(format!(
                "there is already a token {}: revoke it first, or use another name",
                stored_token.description.name
            )));
        }
        if stored.iter().any(|other| other.id == stored_token.id) {
            return Err(refused("this secret belongs to another token already".to_owned()));
        }
        stored.push(stored_token);
        Ok(())
    };
    tokens.change(change).await?;
    Ok((StatusCode::CREATED, Json(TokenCreated { secret: secret.reveal(), token: description })))
}

async fn revoke(
    State(tokens): State<TokenStore>,
    Named(name): Named<TokenName>,
) -> Result<StatusCode, ProblemResponse> {
    let change = move |stored: &mut Vec<StoredToken>| {
        let at = stored.iter().position(|stored| stored.description.name == name);
        let none = || Problem::new(ProblemKind::Refused, format!("there is no token {name}"));
        stored.remove(at.ok_or_else(none)?);
        Ok(())
    };
    tokens.change(change).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn now_ms() -> i64 {
    i64::try_from(SystemClock.now_ms()).unwrap_or(i64::MAX)
}
