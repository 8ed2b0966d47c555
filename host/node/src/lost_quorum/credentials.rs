//! Who has access to a cluster after its recovery. The folder may lack the latest changes: a token that was revoked, or a
//! user or an edge that was blocked, after its last record has access again, unless an archive knows of that.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use bytes::Bytes;
use serde::Serialize;
use skerry_channel::token::TokenId;
use skerry_model::{Origin, Secret, TokenName};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore, Row};

use super::Error;
use crate::shard::keys::block::{self, Block};
use crate::shard::keys::edge::{self, StoredEdge};
use crate::shard::keys::issuers::{self, Issuers};
use crate::shard::keys::token::{self, StoredToken};
use crate::shard::log_effect::{CredentialChange, LogEffect, RepeatableEffect};
use crate::shard::record::{Effect, TokenUse};

/// The tokens, edges, issuers and blocks of shard 0. Other shards have none.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    tokens: BTreeMap<TokenId, StoredToken>,
    edges: BTreeMap<Origin, StoredEdge>,
    issuers: Issuers,
    /// By the keys of their rows.
    blocks: BTreeMap<Bytes, Block>,
}

/// What one timeline of an archive says about access after the moment of a restore.
#[derive(Debug, Clone, Default)]
pub struct LaterAccess {
    /// At the beginning of a later timeline. `None` for the timeline of the moment.
    pub first: Option<Credentials>,
    /// In the newest base backup. `None` if that is not after the moment.
    pub base: Option<Credentials>,
    /// The effects after the base backup, or else after the moment.
    pub effects: Vec<LogEffect>,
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
        let mut credentials = Self::default();
        for range in [token::all(), edge::all(), KeyRange::prefix(issuers::key()), block::all()] {
            credentials.add_rows(&rows.scan(&range, Limit::rows(usize::MAX), Direction::Forward)?)?;
        }
        Ok(credentials)
    }

    /// Takes rows of shard 0. Those about other things are ignored.
    ///
    /// # Errors
    /// If a row cannot be decoded.
    pub fn add_rows(&mut self, rows: &[Row]) -> Result<(), Error> {
        let tokens = token::all();
        let edges = edge::all();
        let blocks = block::all();
        let is_in = |range: &KeyRange, key: &[u8]| RangeBounds::<[u8]>::contains(&range.bounds(), key);
        for (key, row) in rows {
            if is_in(&tokens, key) {
                self.tokens.insert(token::decode_key(key)?, token::decode(row)?);
            } else if is_in(&edges, key) {
                self.edges.insert(edge::decode_key(key)?, edge::decode(row)?);
            } else if *key == issuers::key() {
                self.issuers = issuers::decode(Some(row))?;
            } else if is_in(&blocks, key) {
                self.blocks.insert(key.clone(), block::decode(row)?);
            }
        }
        Ok(())
    }

    /// Whether an effect can change credentials.
    #[must_use]
    pub fn depend_on(effect: &LogEffect) -> bool {
        !matches!(effect.traits().credentials, CredentialChange::Unchanged)
    }

    /// Effects that take away the access that has ended later: revoked tokens, removed issuers, blocks, and replaced keys.
    pub(super) fn revoke_ended(
        &self,
        LaterAccess { first, base, effects }: &LaterAccess,
        restored: &Self,
    ) -> Vec<LogEffect> {
        let (first, mut last) = (first.as_ref().unwrap_or(restored), base.as_ref().unwrap_or(restored).clone());
        effects.iter().for_each(|effect| last.apply(effect));
        let revoked = self.tokens.keys().filter(|id| first.tokens.contains_key(id) && !last.tokens.contains_key(id));
        let revoked = revoked.map(|id| Effect::Token { id: *id, token: None });
        // An edge that is unknown here could return with its receipt.
        let blocked = last.edges.iter().filter_map(|(name, later)| {
            let known = self.edges.get(name);
            let has_ended = known.map_or(later.blocked, |known| {
                !known.blocked && (later.blocked || (later.key != known.key && later.enrolled_ms > known.enrolled_ms))
            });
            let (before, after) = (known.cloned().map(Box::new), Box::new(later.clone()));
            has_ended.then(|| Effect::Edge { name: name.clone(), before, after, with: None })
        });
        let mut kept = Issuers { revision: self.issuers.revision + 1, ..self.issuers.clone() };
        kept.by_name
            .retain(|name, _| !first.issuers.by_name.contains_key(name) || last.issuers.by_name.contains_key(name));
        let removed = (kept.by_name != self.issuers.by_name).then_some(Effect::Issuers(kept));
        let renewed = last.blocks.iter().filter(|(_, later)| later.is_in_force()).filter_map(|(key, later)| {
            let known = self.blocks.get(key);
            let block = Block { revision: Block::next_revision(known), ..later.clone() };
            (!known.is_some_and(Block::is_in_force)).then(|| RepeatableEffect::Block(block).into())
        });
        revoked.chain(blocked).chain(removed).map(LogEffect::from).chain(renewed).collect()
    }

    /// Applies an effect as `apply` does (`host/shard/src/shard/apply.rs`). Effects about other things change nothing.
    pub(super) fn apply(&mut self, effect: &LogEffect) {
        match effect {
            LogEffect::Base(effect) => self.apply_base(effect),
            LogEffect::Repeatable(RepeatableEffect::Block(next)) => {
                let key = block::key(&next.subject);
                if next.replaces(self.blocks.get(&key)) {
                    self.blocks.insert(key, next.clone());
                }
            }
            LogEffect::Repeatable(_) | LogEffect::Setting(..) => {}
        }
    }

    fn apply_base(&mut self, effect: &Effect) {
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
