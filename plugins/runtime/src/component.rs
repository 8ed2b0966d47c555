//! Finds out which kind of plugin a compiled component is.

use std::sync::Arc;

use skerry_model::PluginDigest;
use skerry_model::policy::{MergePolicy, Resolver, World};
use wasmtime::component::{Component, Linker};

use crate::calls::Calls;
use crate::engine::Runtime;
use crate::error::Error;
use crate::instance::Limiter;
use crate::policy::CompiledPolicy;
use crate::resolver::CompiledResolver;

/// The function that only a field resolver exports.
pub(crate) const OF_A_RESOLVER: &str = "resolve";
/// The function that only a document resolver exports.
pub(crate) const OF_A_DOCUMENT_RESOLVER: &str = "resolve-document";
/// The function of a document resolver that can ask a person.
pub(crate) const OF_AN_ASKING_RESOLVER: &str = "decide-document";
/// The function that only a write rule exports.
pub(crate) const OF_A_RULE: &str = "check-write";
/// The function that only a merge policy exports.
pub(crate) const OF_A_POLICY: &str = "merge";

/// A plugin that is ready to be called. Clones share the compiled code and the counters.
#[derive(Debug, Clone)]
pub enum CompiledPlugin {
    /// Decides conflicts in JSON documents, field by field or as whole documents. Or it has a write rule, or both.
    Resolver(Arc<CompiledResolver>),
    /// Defines a kind of document.
    MergePolicy(Arc<CompiledPolicy>),
}

impl CompiledPlugin {
    /// The digest that names this version of the plugin.
    #[must_use]
    pub fn digest(&self) -> PluginDigest {
        match self {
            Self::Resolver(resolver) => resolver.digest(),
            Self::MergePolicy(policy) => policy.plugin(),
        }
    }

    #[must_use]
    pub fn world(&self) -> World {
        match self {
            Self::Resolver(_) => World::Resolver,
            Self::MergePolicy(_) => World::MergePolicy,
        }
    }

    #[must_use]
    pub fn calls(&self) -> &Calls {
        match self {
            Self::Resolver(resolver) => resolver.calls(),
            Self::MergePolicy(policy) => policy.calls(),
        }
    }

    /// The version of a merge policy's state encoding; `None` for a resolver.
    #[must_use]
    pub fn state_version(&self) -> Option<u32> {
        match self {
            Self::Resolver(_) => None,
            Self::MergePolicy(policy) => Some(policy.state_version()),
        }
    }

    /// # Errors
    /// A sentence, if the plugin is a merge policy.
    pub fn resolver(self) -> Result<Arc<dyn Resolver>, String> {
        match self {
            Self::Resolver(resolver) => Ok(resolver),
            Self::MergePolicy(_) => Err("is a merge policy, not a resolver".to_owned()),
        }
    }

    /// # Errors
    /// A sentence, if the plugin is a resolver.
    pub fn merge_policy(self) -> Result<Arc<dyn MergePolicy>, String> {
        match self {
            Self::Resolver(_) => Err("is a resolver, not a merge policy".to_owned()),
            Self::MergePolicy(policy) => Ok(policy),
        }
    }
}

impl Runtime {
    /// Finds out which world a compiled component exports, and asks the plugin to describe itself.
    ///
    /// # Errors
    /// [`Error`], for example if the component exports none of the worlds.
    pub fn plugin_of(&self, digest: PluginDigest, compiled: &Component) -> Result<CompiledPlugin, Error> {
        let exports = |name| compiled.component_type().get_export(compiled.engine(), name).is_some();
        let resolves = [OF_A_RESOLVER, OF_A_DOCUMENT_RESOLVER, OF_A_RULE].into_iter().find(|name| exports(*name));
        match (resolves, exports(OF_A_POLICY)) {
            (Some(_), false) => Ok(CompiledPlugin::Resolver(Arc::new(self.resolver_of(digest, compiled)?))),
            (None, true) => Ok(CompiledPlugin::MergePolicy(Arc::new(self.policy_of(digest, compiled)?))),
            (Some(name), true) => Err(Error::World { reason: format!("it exports `{name}` and `{OF_A_POLICY}`") }),
            (None, false) => Err(Error::World {
                reason: format!(
                    "it exports neither `{OF_A_RESOLVER}` nor `{OF_A_POLICY}` nor `{OF_A_DOCUMENT_RESOLVER}` nor `{OF_A_RULE}`"
                ),
            }),
        }
    }

    /// A linker without any functions: a plugin imports only types.
    #[cfg_attr(not(feature = "noise"), allow(clippy::let_and_return, unused_mut, reason = "the feature adds to it"))]
    pub(crate) fn linker(&self) -> Linker<Limiter> {
        let mut linker = Linker::new(&self.engine);
        #[cfg(feature = "noise")]
        crate::noise::link(&mut linker).expect("nothing else is linked");
        linker
    }
}
