//! Who has access to a cluster after its recovery. The folder may lack the latest changes: a token that was revoked, or an
//! edge that was blocked, after its last record has access again.

use std::collections::BTreeMap;

use serde::Serialize;
use skerry_channel::token::TokenId;
use skerry_model::{Origin, Secret, TokenName};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use super::Error;
use crate::shard::keys::edge::{self, StoredEdge};
use crate::shard::keys::issuers::{self, Issuers};
use crate::shard::keys::token::{self, StoredToken};
use crate::shard::record::{Effect, TokenUse};

/// The tokens, edges and issuers of shard 0. Other shards have none.
#[derive(Debug, Clone, Default)]
pub(super) struct Credentials {
    tokens: BTreeMap<TokenId, StoredToken>,
    edges: BTreeMap<Origin, StoredEdge>,
    issuers: Issuers,
}

/// The tokens, edges and issuers with access. Those who run the nodes always have it too.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct AccessList {
    pub tokens: Vec<TokenName>,
    pub edges: Vec<Origin>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub issuers: Vec<TokenName>,
}

impl Credentials {
    pub(super) fn read(rows: &dyn OrderedStore) -> Result<Self, Error> {
        let all = |range: &KeyRange| rows.scan(range, Limit::rows(usize::MAX), Direction::Forward);
        let tokens =
            all(&token::all())?.into_iter().map(|(key, row)| Ok((token::decode_key(&key)?, token::decode(&row)?)));
        let edges = all(&edge::all())?.into_iter().map(|(key, row)| Ok((edge::decode_key(&key)?, edge::decode(&row)?)));
        let issuers = issuers::decode(rows.get(&issuers::key())?.as_deref())?;
        Ok(Self { issuers, tokens: tokens.collect::<Result<_, Error>>()?, edges: edges.collect::<Result<_, Error>>()? })
    }

    /// Applies an effect as `apply` does (`host/shard/src/shard/apply.rs`). Effects about other things change nothing.
    pub(super) fn apply(&mut self, effect: &Effect) {
        match effect {
            Effect::Token { id, token: Some(new) } => {
                self.tokens.entry(*id).or_insert_with(|| (**new).clone());
            }
            Effect::Token { id, token: None } => {
                self.tokens.remove(id);
            }
            Effect::Edge { name, before, after, with } => {
                let is_same = self.edges.get(name) == before.as_deref();
                let is_usable = |used: &TokenUse| self.tokens.get(&used.id) == Some(&*used.before);
                if is_same && with.as_ref().is_none_or(is_usable) {
                    self.edges.insert(name.clone(), (**after).clone());
                    if let Some(used) = with {
                        self.tokens.insert(used.id, (*used.after).clone());
                    }
                }
            }
            Effect::Issuers(next) if next.revision == self.issuers.revision + 1 => self.issuers = next.clone(),
            _ => {}
        }
    }

    pub(super) fn access(&self, now_ms: u64) -> AccessList {
        let tokens = self.tokens.values().filter(|token| token.is_valid_at(now_ms));
        let edges = self.edges.iter().filter(|(_, edge)| !edge.blocked);
        AccessList {
            tokens: tokens.map(|token| token.name.clone()).collect(),
            edges: edges.map(|(name, _)| name.clone()).collect(),
            issuers: self.issuers.by_name.keys().cloned().collect(),
        }
    }

    /// Effects that revoke all enrolment tokens. They may have been used after the folder's last record.
    pub(super) fn revoke_enrolment_tokens(&self) -> Vec<Effect> {
        let enrolling = self.tokens.iter().filter(|(_, token)| token.enrols.is_some());
        enrolling.map(|(id, _)| Effect::Token { id: *id, token: None }).collect()
    }

    /// Effects that revoke all tokens without the right `admin`, block all edges, remove all issuers and replace the
    /// secret for receipts.
    pub(super) fn revoke_non_admins(&self, secret: Secret) -> Vec<Effect> {
        let others = self.tokens.iter().filter(|(_, token)| !token.rights.are_all() || token.enrols.is_some());
        let revoked = others.map(|(id, _)| Effect::Token { id: *id, token: None });
        let blocked = self.edges.iter().filter(|(_, edge)| !edge.blocked).map(|(name, edge)| Effect::Edge {
            name: name.clone(),
            before: Some(Box::new(edge.clone())),
            after: Box::new(StoredEdge { blocked: true, ..edge.clone() }),
            with: None,
        });
        let none = Issuers { revision: self.issuers.revision + 1, by_name: BTreeMap::new() };
        let removed = (!self.issuers.by_name.is_empty()).then_some(Effect::Issuers(none));
        revoked.chain(blocked).chain(removed).chain([Effect::ReceiptSecret(secret)]).collect()
    }
}
