//! Issuers: identity providers whose tokens the cluster accepts. The leader of shard 0 fetches their keys and logs them, so
//! every node checks tokens alone, also while a provider is down.

mod claims;
mod fetch;
mod keys;
mod throttle;
mod users;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use skerry_api::access::Principals as _;
use skerry_channel::user::User;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{Nonce, TokenName};

use self::throttle::Throttle;
use super::{AccessService, row};
use crate::access::limits::{ISSUER_TEXT_BYTES_MAX, ISSUERS_MAX, KEYS_FETCH_PAUSE, KEYS_REFRESH, KEYS_RETRY};
use crate::consensus::network::message::{Lane, Request, Response};
use crate::messages::access::IssuerChange;
use crate::node::Node;
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::format::Format;
use crate::shard::keys::issuers::{self, IssuerSettings, Issuers, StoredIssuer};
use crate::shard::record::Effect;

const NO_KEYS: &str =
    "the provider publishes no key for RS256 or PS256 (2048 to 8192 bits), ES256, ES384 or EdDSA (Ed25519)";
/// Claims that name the application for which a token was issued.
const CLIENT_CLAIMS: [&str; 4] = ["client_id", "azp", "cid", "appid"];

#[derive(Default)]
pub(super) struct IssuerState {
    /// The decoded row, with the number of changes of principals before it was read.
    cached: Mutex<Option<(u64, Arc<Issuers>)>>,
    /// This node's requests to the leader.
    asking: Throttle,
    /// The leader's requests to providers.
    fetching: Throttle,
}

fn refused(detail: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Refused, detail)
}

impl AccessService {
    /// All issuers.
    ///
    /// # Errors
    /// A problem if this node cannot reach the cluster.
    pub async fn issuers(&self) -> Result<Issuers, Problem> {
        self.0.node.read_index(self.0.node.catalog_shard()).await?;
        stored_issuers(&self.0.node)
    }

    /// `false` only if the issuer is known to be removed.
    pub(in crate::access) fn has_issuer_of(&self, user: &User) -> bool {
        let Some((name, _)) = user.as_str().split_once(':') else { return true };
        self.cached_issuers().map_or(true, |all| all.by_name.keys().any(|issuer| issuer.as_str() == name))
    }

    fn cached_issuers(&self) -> Result<Arc<Issuers>, Problem> {
        let changes = *self.changes().borrow();
        let cached = self.0.issuers.cached.lock().clone();
        if let Some((_, issuers)) = cached.filter(|(read_at, _)| *read_at == changes) {
            return Ok(issuers);
        }
        let issuers = Arc::new(stored_issuers(&self.0.node)?);
        *self.0.issuers.cached.lock() = Some((changes, Arc::clone(&issuers)));
        Ok(issuers)
    }

    /// Has the leader of shard 0 carry out a change. Returns once this node has applied it.
    ///
    /// # Errors
    /// A problem if the change is refused, or if its outcome is unknown.
    pub async fn change_issuer(&self, name: &TokenName, change: IssuerChange) -> Result<(), Problem> {
        self.0.node.await_format(Format::QUERIES, "issuers").await?;
        if let IssuerChange::Set(settings) = &change {
            self.await_format_for(&settings.may).await?;
        }
        let shard = self.0.node.catalog_shard();
        let here = || self.change_issuer_here(name.clone(), change.clone());
        let request = || Request::Issuer(name.clone(), change.clone());
        let answer = |response| match response {
            Response::Token(index) => Some(*index),
            _ => None,
        };
        let index = self.0.node.at_leader(shard, (Lane::Bulk, PROPOSAL_TIMEOUT), here, request, answer).await?;
        self.0.node.await_applied(shard, index).await
    }

    /// Carries out a change as the leader of shard 0. Returns a log index that includes it.
    pub fn change_issuer_here(&self, name: TokenName, change: IssuerChange) -> BoxFuture<'_, Result<u64, Refused>> {
        Box::pin(async move {
            let shard = self.0.node.catalog_shard();
            self.0.node.ensure_leads(shard).await?;
            match change {
                IssuerChange::Set(settings) => self.set_issuer(name, *settings).await,
                IssuerChange::Remove => {
                    let missing = refused(format!("there is no issuer {name}: `skerry issuer list` shows all"));
                    self.edit_issuers(move |all| all.by_name.remove(&name).map(drop).ok_or(missing)).await
                }
                IssuerChange::Refresh => {
                    self.refresh_after(&name, KEYS_FETCH_PAUSE).await;
                    self.0.node.local_read_index(shard).await
                }
            }
        })
    }

    async fn set_issuer(&self, name: TokenName, settings: IssuerSettings) -> Result<u64, Refused> {
        check_settings(&settings).map_err(refused)?;
        let keys = fetch::keys(&settings).await.map_err(refused)?;
        if keys.is_empty() {
            return Err(refused(NO_KEYS).into());
        }
        let new_id = Nonce::from_bytes(self.0.random.id());
        self.edit_issuers(move |all| {
            let id = all.by_name.remove(&name).filter(|old| old.settings == settings).map_or(new_id, |old| old.id);
            if all.by_name.len() >= ISSUERS_MAX {
                return Err(refused(format!("there are {ISSUERS_MAX} issuers, the limit: remove one first")));
            }
            let is_same = |it: &IssuerSettings| {
                (&it.issuer, &it.audience, it.may.requirements())
                    == (&settings.issuer, &settings.audience, settings.may.requirements())
            };
            if let Some((other, _)) = all.by_name.iter().find(|(_, other)| is_same(&other.settings)) {
                return Err(refused(format!("the issuer {other} already accepts these tokens: use that name")));
            }
            all.by_name.insert(name, StoredIssuer { id, settings, keys, error: None });
            Ok(())
        })
        .await
    }

    /// Logs the edited issuers, if they differ.
    async fn edit_issuers(&self, edit: impl FnOnce(&mut Issuers) -> Result<(), Problem>) -> Result<u64, Refused> {
        let shard = self.0.node.catalog_shard();
        let _turn = self.0.turn.acquire().await.expect("the semaphore is never closed");
        let index = self.0.node.local_read_index(shard).await?;
        let before = stored_issuers(&self.0.node)?;
        let mut after = before.clone();
        edit(&mut after)?;
        if after == before {
            return Ok(index);
        }
        after.revision += 1;
        match self.0.node.propose(shard, Effect::Issuers(after)).await? {
            Proposed::Installed(version) => Ok(version.ordinal.index),
            Proposed::Stale => {
                Err(Problem::unavailable(Outcome::NotProposed, "the issuers have changed meanwhile: try again").into())
            }
        }
    }

    /// Fetches all keys regularly while this node leads shard 0, so that withdrawn keys end.
    pub async fn refresh_issuers(self) {
        loop {
            tokio::time::sleep(KEYS_RETRY).await;
            if self.0.node.catalog_shard().raft.is_leader()
                && let Ok(all) = self.cached_issuers()
            {
                let mut refreshing = Vec::new();
                for (name, issuer) in &all.by_name {
                    let pause = if issuer.error.is_some() { KEYS_FETCH_PAUSE } else { KEYS_REFRESH };
                    refreshing.push(self.refresh_after(name, pause));
                }
                join_all(refreshing).await;
            }
        }
    }

    async fn refresh_after(&self, name: &TokenName, pause: Duration) {
        let (service, issuer) = (self.clone(), name.clone());
        let refresh = async move {
            if let Err(refused) = service.refresh(&issuer).await {
                tracing::warn!(%issuer, ?refused, "the keys of an issuer were not logged");
            }
        };
        self.0.issuers.fetching.run(name, pause, refresh.boxed()).await;
    }

    async fn refresh(&self, name: &TokenName) -> Result<(), Refused> {
        let Some(before) = stored_issuers(&self.0.node)?.by_name.remove(name) else { return Ok(()) };
        let (error, keys) = match fetch::keys(&before.settings).await {
            Ok(keys) => (keys.is_empty().then(|| NO_KEYS.to_owned()), keys),
            Err(error) => {
                tracing::warn!(issuer = %name, %error, "the old keys of an issuer stay in use");
                (Some(error), before.keys.clone())
            }
        };
        let logging = self.edit_issuers(move |all| {
            // Otherwise an operator has set newer keys meanwhile.
            if let Some(issuer) = all.by_name.get_mut(name).filter(|issuer| **issuer == before) {
                (issuer.keys, issuer.error) = (keys, error);
            }
            Ok(())
        });
        logging.await.map(drop)
    }
}

/// The issuers, as far as this node has applied its log.
pub(super) fn stored_issuers(node: &Node) -> Result<Issuers, Problem> {
    Ok(row(node.catalog_shard(), &issuers::key(), |row| issuers::decode(Some(row)))?.unwrap_or_default())
}

fn check_settings(IssuerSettings { issuer, jwks, audience, may }: &IssuerSettings) -> Result<(), String> {
    if audience.is_empty() && !may.requirements().iter().any(|required| CLIENT_CLAIMS.contains(&&*required.claim)) {
        let claims = CLIENT_CLAIMS.join(", ");
        return Err(format!(
            "the tokens of other applications would pass: name an audience, or require one of {claims}"
        ));
    }
    let audience = Some(audience).filter(|audience| !audience.is_empty());
    let texts = [
        ("issuer", Some(issuer.as_str())),
        ("audience", audience.map(String::as_str)),
        ("jwks", jwks.as_deref()),
        ("tenant_claim", may.terms().tenant_claim.as_deref()),
    ];
    for (field, text) in texts {
        if text.is_some_and(|text| text.is_empty() || text.len() > ISSUER_TEXT_BYTES_MAX) {
            return Err(format!("{field} must have 1 to {ISSUER_TEXT_BYTES_MAX} bytes"));
        }
    }
    if let Some(claim) = may.terms().tenant_claim.as_deref().filter(|claim| claim.contains(['{', '}'])) {
        return Err(format!("the tenant claim is {claim:?}, but must be the name of a claim without braces"));
    }
    claims::check_templates(may)
}
