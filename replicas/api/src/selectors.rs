//! Bodies with rights that have selectors. The released bodies cannot hold them, and older clients could not read them in `may`.
//! So a request has a body with the same fields, and an answer lists them in the further field `selected`.

use std::ops::Deref;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_channel::enrolment::EdgeNames;
use skerry_channel::limits::RIGHTS_MAX;
use skerry_channel::rights::{AnyRight, Requirement, Right, Rights};
use skerry_channel::selection::placeholder;
use skerry_channel::token::{self, BadToken};
use skerry_model::TokenName;
use skerry_model::problem::{Problem, ProblemKind};

use crate::bodies::{NewToken, Replica, TOKEN_DAYS_MAX, Token};
use crate::issuers::Issuer;

/// A token, an issuer or an edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}WithSelectors")]
pub struct WithSelectors<T> {
    #[serde(flatten)]
    pub plain: T,
    /// The rights that depend on the content of documents. They are not in `may`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub selected: Vec<AnyRight>,
    /// The roles that write rules see. They are not in `may` either.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// Only for an issuer: the claims that its tokens must have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub require: Vec<Requirement>,
    /// Only for an issuer: the claim that names a user's tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_claim: Option<String>,
    /// Only for an issuer: the bytes of attachments that each user may store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attachment_quota: Option<u64>,
    /// Only for an edge: the name and version of its application.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// Only for an edge: the user who has signed in there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

impl<T> WithSelectors<T> {
    pub fn new(plain: T, rights: &Rights) -> Self {
        let selected = rights.list().iter().filter(|right| right.is_selected()).cloned().collect();
        let roles = rights.list().iter().filter_map(AnyRight::role).map(str::to_owned).collect();
        let require = rights.requirements().to_vec();
        let tenant_claim = rights.terms().tenant_claim.as_deref().map(str::to_owned);
        let attachment_quota = rights.terms().attachment_quota;
        Self { app: None, user: None, plain, selected, roles, require, tenant_claim, attachment_quota }
    }

    /// All rights, for people.
    pub fn words(&self, may: &[Right]) -> String {
        let words = may.iter().map(ToString::to_string).chain(self.selected.iter().map(ToString::to_string));
        words.chain(self.roles.iter().map(|role| format!("role:{role}"))).collect::<Vec<_>>().join(" ")
    }
}

impl<T> Deref for WithSelectors<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.plain
    }
}

/// Answer of `GET /v1/tokens`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Tokens")]
pub struct AllTokens {
    /// All tokens, in the order of their names.
    pub tokens: Vec<WithSelectors<Token>>,
}

/// Answer of `GET /v1/issuers`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "IssuerList")]
pub struct AllIssuers {
    /// In the order of their names.
    pub issuers: Vec<WithSelectors<Issuer>>,
}

/// Answer of `GET /v1/replicas`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Replicas")]
pub struct AllReplicas {
    /// The nodes, the linked clusters, and the edges that were enrolled or that a node has heard of since its start.
    pub replicas: Vec<WithSelectors<Replica>>,
}

/// Body of `POST /v1/tokens`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "NewToken")]
pub struct TokenRequest {
    /// The name of the token.
    pub name: TokenName,
    /// What its owner may do.
    #[schemars(length(min = 1, max = RIGHTS_MAX))]
    pub may: Vec<AnyRight>,
    /// The number of days after which the token expires. Without it, the token does not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = TOKEN_DAYS_MAX))]
    pub days: Option<u32>,
    /// The token itself, for automated set-ups. Without it, the core makes one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// For a token that only enrols edges: their names, such as `shop-1` or `shop-*`. They get the rights in `may`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enrol: Option<EdgeNames>,
    /// How many edges the token can enrol. Without it, one.
    #[schemars(range(min = 1))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uses: Option<u32>,
    /// Whether an edge may take a name that belongs to the key of another device.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replace_key: bool,
}

impl From<NewToken> for TokenRequest {
    fn from(NewToken { name, may, days, secret, enrol, uses, replace_key }: NewToken) -> Self {
        Self { name, may: may.into_iter().map(AnyRight::from).collect(), days, secret, enrol, uses, replace_key }
    }
}

impl TokenRequest {
    /// Checks the request. Returns the rights, and the token itself if the request contains it.
    ///
    /// # Errors
    /// A problem that names the field and its limit.
    pub fn check(&self) -> Result<(Rights, Option<token::Token>), Problem> {
        let malformed = |detail: String| Problem::new(ProblemKind::Malformed, detail);
        if let Some(days) = self.days.filter(|days| !(1..=TOKEN_DAYS_MAX).contains(days)) {
            return Err(malformed(format!("days is {days}, it must be 1 to {TOKEN_DAYS_MAX}")));
        }
        if self.uses == Some(0) {
            return Err(malformed("uses is 0, it must be at least 1".to_owned()));
        }
        let names_claim = |right: &&AnyRight| {
            right.role().and_then(placeholder).is_some()
                || right
                    .scope()
                    .is_some_and(|scope| scope.selector.pairs().any(|(_, value)| placeholder(&value).is_some()))
        };
        if let Some(right) = self.may.iter().find(names_claim) {
            return Err(malformed(format!("{right} names a claim, but only the tokens of an issuer have claims")));
        }
        let rights = Rights::of(self.may.clone()).map_err(|error| malformed(error.to_string()))?;
        rights.check_selectors().map_err(|error| malformed(error.to_string()))?;
        let secret = self.secret.as_deref().map(str::parse).transpose();
        Ok((rights, secret.map_err(|error: BadToken| malformed(format!("secret: {error}")))?))
    }
}

/// An identity provider whose tokens the cluster accepts.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IssuerRequest {
    /// The claim `iss` of its tokens.
    pub issuer: String,
    /// The URL of its keys. Without it, OpenID discovery finds them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwks: Option<String>,
    /// The claim `aud` must contain this. It may be left out if `require` names the application.
    #[serde(default)]
    pub audience: String,
    /// The rights of each user. Prefixes and selectors can contain claims: `write:orders:assignee={sub}`.
    pub may: Vec<AnyRight>,
    /// The claims that each token must have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub require: Vec<Requirement>,
    /// Users who have the same value of this claim share one part of each node's pools. Without it, each user has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_claim: Option<String>,
    /// The bytes of attachments that each user may store. Without it, there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attachment_quota: Option<u64>,
}

/// Body of `POST /v1/explain-token`.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenQuestion {
    /// A token of Skerry or of an identity provider.
    pub token: String,
}

/// Answer of `POST /v1/explain-token`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TokenExplanation {
    /// Who sends requests with the token. Null if it is refused.
    pub sender: Option<String>,
    /// Why the token is refused. Null if it is accepted.
    pub refusal: Option<String>,
    /// What the sender may do.
    pub may: Vec<AnyRight>,
    /// What the claims make of each right of the issuer, also if the token is refused.
    pub reasons: Vec<String>,
}
