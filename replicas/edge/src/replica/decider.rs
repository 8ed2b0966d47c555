//! Who decides the conflicts of a collection at this edge: the built-in order, or a resolver that may be missing here.

use std::sync::Arc;

use skerry_channel::envelope::ANSWERS_PROTOCOL;
use skerry_channel::message::Collection;
use skerry_channel::message::TREE_PROTOCOL;
use skerry_model::DocumentKey;
use skerry_model::engine::Basis;
use skerry_model::policy::{Chooser, EngineKind, Policy, Resolver};

use super::Replica;

pub(super) enum Decider {
    BuiltIn(Chooser<'static>),
    Resolver(Arc<dyn Resolver>),
    /// The resolver cannot run here, for this reason.
    Missing(String),
}

impl Decider {
    pub(super) fn chooser<'a>(&'a self, key: &'a DocumentKey) -> Chooser<'a> {
        match self {
            Self::BuiltIn(order) => *order,
            Self::Resolver(resolver) => Chooser::Resolver(&**resolver).for_key(key.as_str()),
            Self::Missing(_) => Chooser::Lww,
        }
    }

    /// The basis of a write for a core that speaks this `protocol`. `is_decided` says whether the writer saw the decision of a resolver.
    pub(super) fn basis<'a>(&'a self, key: &'a DocumentKey, is_decided: bool, protocol: Option<u16>) -> Basis<'a> {
        let basis = match self {
            Self::Missing(_) => Basis::without_resolver(is_decided),
            Self::BuiltIn(_) | Self::Resolver(_) => Basis::new(self.chooser(key), is_decided),
        };
        basis.with_legacy_core(protocol < Some(TREE_PROTOCOL)).comparing_answers(protocol >= Some(ANSWERS_PROTOCOL))
    }
}

impl Replica {
    pub(super) fn decider(&self, collection: &Collection) -> Decider {
        let is_json = collection.policy.engine(collection.world) == EngineKind::Json;
        match (&collection.policy, collection.plugin) {
            (Policy::Json, _) => Decider::BuiltIn(Chooser::Json),
            (Policy::Plugin { name, .. }, None) if is_json => {
                Decider::Missing(format!("plugin {name} is not active yet"))
            }
            (Policy::Plugin { name, .. }, Some(digest)) if is_json => {
                let resolvers = self.resolvers.under(collection.profile());
                match resolvers.resolver(digest, &|| self.stored_component(&digest).ok().flatten()) {
                    Ok(resolver) => Decider::Resolver(resolver),
                    Err(reason) => Decider::Missing(format!("plugin {name} {reason}")),
                }
            }
            _ => Decider::BuiltIn(Chooser::Lww),
        }
    }
}
