//! Recognizes users by their tokens and tickets.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use futures::FutureExt as _;
use skerry_api::access::{Freshness, Principal, Principals as _, Proof, UserProof};
use skerry_api::selectors::TokenExplanation;
use skerry_channel::edge_key::claimed_name;
use skerry_channel::rights::Rights;
use skerry_channel::user::{User, UserJwt};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{Secret, TokenName};

use super::claims::{self, shown};
use super::{keys, stored_issuers};
use crate::access::edges::edge_of;
use crate::access::limits::KEYS_ASK_PAUSE;
use crate::access::quota::Quota;
use crate::access::{AccessService, fit_older_nodes, no_ticket_secret};
use crate::documents::blocked::{block_of, is_blocked};
use crate::messages::access::IssuerChange;
use crate::shard::format::Format;
use crate::shard::keys::block::{self, Subject};
use crate::shard::keys::issuers::{IssuerSettings, Issuers, StoredIssuer};

const TICKET_PREFIX: &str = "user.";

fn invalid(reason: String) -> Problem {
    Problem::new(ProblemKind::Unauthenticated, format!("the token is not accepted: {reason}"))
}

fn principal(proof: UserProof, rights: Rights) -> Principal {
    Principal {
        name: format!("the user {}", proof.user).into(),
        proof: Proof::User(proof.into()),
        rights: rights.into(),
    }
}

fn issuer_of<'a>(jwt: &UserJwt<'_>, all: &'a Issuers) -> Result<(&'a TokenName, &'a StoredIssuer), Problem> {
    let audience = &jwt.claims["aud"];
    let mut reason = format!("its issuer {} is not trusted; see `skerry issuer list`", shown(&jwt.claims["iss"]));
    for (name, issuer) in all.by_name.iter().filter(|(_, issuer)| issuer.settings.issuer == jwt.issuer) {
        let IssuerSettings { audience: wanted, may, .. } = &issuer.settings;
        if !wanted.is_empty() && !claims::values(audience).iter().any(|one| one == wanted) {
            reason = format!("its audience is {}, but must include {wanted:?}", shown(audience));
        } else if let Err(unmet) = claims::check_requirements(may, &jwt.claims) {
            reason = unmet;
        } else {
            return Ok((name, issuer));
        }
    }
    Err(invalid(reason))
}

/// The user of a token, and when it expires. `None` if its key is unknown.
fn verify(jwt: &UserJwt<'_>, all: &Issuers, format: Format, now_ms: u64) -> Result<Option<(Principal, u64)>, Problem> {
    let (name, issuer) = issuer_of(jwt, all)?;
    let expires_ms = claims::expiry(jwt, now_ms).map_err(invalid)?;
    let Some(key) = keys::signer(jwt, &issuer.keys).map_err(invalid)? else { return Ok(None) };
    let user = User::new(name, claims::text("sub", &jwt.claims["sub"]).map_err(invalid)?);
    let rights = claims::rights(&issuer.settings.may, &jwt.claims).map_err(invalid)?;
    if format < Format::SELECTORS && !fit_older_nodes(&rights) {
        let count = rights.list().len();
        return Err(invalid(format!(
            "its claims give {count} rights, but there must be 1 to 64 until all nodes are upgraded"
        )));
    }
    let rights = rights.with_terms(claims::terms(name, &issuer.settings.may, &jwt.claims));
    let proof = UserProof { user, issuer: issuer.id, key: keys::fingerprint(key), expires_ms };
    Ok(Some((principal(proof, rights), expires_ms)))
}

/// Hashes are compared in constant time.
fn ticket_signature(secret: &Secret, content: &str) -> blake3::Hash {
    blake3::hash(secret.prove("skerry sync, ticket of a user", &[content.as_bytes()]).as_bytes())
}

impl AccessService {
    /// The user or edge that sends a JWT, and when that expires. `None` if the text is no JWT.
    pub(in crate::access) async fn bearer(&self, text: &str, now_ms: u64) -> Result<Option<(Principal, u64)>, Problem> {
        let Some(jwt) = UserJwt::decode(text) else { return self.signer(text, now_ms).await };
        let mut all = self.cached_issuers()?;
        if issuer_of(&jwt, &all).is_err() {
            if !self.names_edge(text)? {
                // It may have just been added at another node.
                self.catch_up().await?;
                all = stored_issuers(&self.0.node)?.into();
            }
            // Other libraries may write `iss` into the JWT of an edge.
            if issuer_of(&jwt, &all).is_err() && self.names_edge(text)? {
                return self.signer(text, now_ms).await;
            }
        }
        let format = self.0.node.catalog_shard().state.catalog().format;
        if let Some(found) = verify(&jwt, &all, format, now_ms)? {
            return Ok(Some(found));
        }
        let (name, _) = issuer_of(&jwt, &all)?;
        self.ask_for_keys(name).await;
        let newer = self.cached_issuers()?;
        let note = if issuer_of(&jwt, &newer)?.1.error.is_some() { ", and new keys cannot be fetched" } else { "" };
        let unknown =
            || invalid(format!("its key {} is unknown for the issuer {name}{note}", shown(&jwt.header["kid"])));
        verify(&jwt, &newer, format, self.0.node.clock().now_ms())?.ok_or_else(unknown).map(Some)
    }

    /// Refuses a sender who is a blocked user.
    pub(in crate::access) async fn unless_blocked(&self, sender: Principal) -> Result<Principal, Problem> {
        let Some(user) = sender.user() else { return Ok(sender) };
        self.0.node.catalog_shard().state.store().prefetch(vec![block::key(&Subject::User(user.clone()))]).await;
        self.check_user(user).map(|()| sender)
    }

    /// Fails if the user is blocked.
    pub(in crate::access) fn check_user(&self, user: &User) -> Result<(), Problem> {
        block_of(&self.0.node, user)?.map_or(Ok(()), |reason| Err(invalid(reason)))
    }

    /// Says which rights a token gets, and why.
    ///
    /// # Errors
    /// A problem if this node cannot reach the cluster.
    #[doc(hidden)]
    pub async fn explain(&self, token: &str) -> Result<TokenExplanation, Problem> {
        let (all, mut explanation) = (self.issuers().await?, TokenExplanation::default());
        if let Some(jwt) = UserJwt::decode(token)
            && let Ok((name, StoredIssuer { settings: IssuerSettings { may, .. }, .. })) = issuer_of(&jwt, &all)
        {
            explanation.reasons = claims::reasons(may, &jwt.claims);
            if let Some(claim) = &may.terms().tenant_claim {
                explanation.reasons.push(match claims::terms(name, may, &jwt.claims).tenant {
                    Some(tenant) => format!("its claim {claim} gives {tenant}"),
                    None => format!("its claim {claim} names no tenant, so the user is a tenant alone"),
                });
            }
        }
        let sender = match self.find(token, Freshness::Any).await {
            Ok(Some(sender)) => {
                explanation.sender = Some(sender.to_string());
                explanation.may = sender.rights.list().to_vec();
                Some(sender)
            }
            Ok(None) => {
                explanation.refusal = Some("the token is unknown, revoked or expired".to_owned());
                None
            }
            Err(problem) if problem.kind == ProblemKind::Unauthenticated => {
                explanation.refusal = Some(problem.detail);
                // A blocked user has a valid token, and may have files.
                self.bearer(token, self.0.node.clock().now_ms()).await.ok().flatten().map(|(user, _)| user)
            }
            Err(problem) => return Err(problem),
        };
        if let Some(quota) = sender.as_ref().and_then(Quota::of) {
            explanation.reasons.push(quota.describe(&self.0.node).await?);
        }
        Ok(explanation)
    }

    fn names_edge(&self, jwt: &str) -> Result<bool, Problem> {
        claimed_name(jwt).map_or(Ok(false), |name| Ok(edge_of(self.0.node.catalog_shard(), &name)?.is_some()))
    }

    async fn ask_for_keys(&self, name: &TokenName) {
        let (service, issuer) = (self.clone(), name.clone());
        let ask = async move {
            if let Err(problem) = service.change_issuer(&issuer, IssuerChange::Refresh).await {
                tracing::debug!(%issuer, %problem, "the leader has not fetched the keys");
            }
        };
        self.0.issuers.asking.run(name, KEYS_ASK_PAUSE, ask.boxed()).await;
    }

    /// Whether the token is unexpired, its issuer unchanged, its key still published, and its user not blocked.
    pub(in crate::access) fn is_signed_in(&self, proof: &UserProof) -> Result<bool, Problem> {
        let all = self.cached_issuers()?;
        let issuer = all.by_name.values().find(|issuer| issuer.id == proof.issuer);
        let has_key = issuer.is_some_and(|issuer| issuer.keys.iter().any(|key| keys::fingerprint(key) == proof.key));
        let is_valid = has_key && self.0.node.clock().now_ms() < proof.expires_ms;
        Ok(is_valid && !is_blocked(&self.0.node, &Subject::User(proof.user.clone()))?)
    }

    /// A ticket for streams, and its lifetime in milliseconds. It contains the rights, because no row has them.
    pub(in crate::access) fn user_ticket(
        &self,
        proof: &UserProof,
        rights: &Rights,
        seconds: u64,
    ) -> Result<(String, u64), Problem> {
        let (secret, now_ms) = (self.ticket_secret()?.ok_or_else(no_ticket_secret)?, self.0.node.clock().now_ms());
        let lifetime_ms = proof.expires_ms.saturating_sub(now_ms).min(seconds.saturating_mul(1_000));
        let content = serde_json::to_vec(&(proof, rights, now_ms + lifetime_ms)).expect("plain data serializes");
        let content = BASE64_URL_SAFE_NO_PAD.encode(content);
        Ok((format!("{TICKET_PREFIX}{content}.{}", ticket_signature(&secret, &content)), lifetime_ms))
    }

    /// `None` unless this is a user's ticket that is valid now.
    pub(in crate::access) fn ticket_user(&self, ticket: &str) -> Result<Option<Principal>, Problem> {
        let read = |secret: Secret| -> Option<(UserProof, Rights, u64)> {
            let (content, signature) = ticket.strip_prefix(TICKET_PREFIX)?.split_once('.')?;
            blake3::Hash::from_hex(signature).ok().filter(|given| *given == ticket_signature(&secret, content))?;
            serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(content).ok()?).ok()
        };
        let Some((proof, rights, expires_ms)) = self.ticket_secret()?.and_then(read) else { return Ok(None) };
        let is_valid = self.0.node.clock().now_ms() < expires_ms && self.is_signed_in(&proof)?;
        Ok(is_valid.then(|| principal(proof, rights)))
    }
}
