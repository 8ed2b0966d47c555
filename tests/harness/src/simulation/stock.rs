//! The articles that tills sell under the resolver `stock`: with the bundled component and with the released one, each
//! with and without `settle`. In some worlds, both names stand for a resolver that asks a person. All worlds share the compiled
//! components, since a node would compile them at each start.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use serde_json::json;
use skerry_api::documents::Documents as _;
use skerry_edge::replica::Resolvers;
use skerry_host::shard::catalog::{CatalogStep, PluginVersion};
use skerry_host::shard::format::Format;
use skerry_host::shard::record::{Effect, Record};
use skerry_model::engine::Write;
use skerry_model::policy::{self, MergePolicy, Resolver};
use skerry_model::{PluginDigest, Scn};
use skerry_runtime::{Plugins, Runtime, RuntimeProfile, standard};

use super::World;
use super::edges::address;
use crate::ASKING_RESOLVER;
use crate::checkers::FIRST_STOCK;
use crate::tills::RELEASED_STOCK;

/// Name, plugin and `settle` of each collection. It has one article.
pub(super) const SHELVES: [(&str, &str, bool); 4] = [
    ("shelf-a", "stock", false),
    ("shelf-b", "stock", true),
    ("shelf-c", "released-stock", false),
    ("shelf-d", "released-stock", true),
];
const COMPONENTS: [(&str, &[u8]); 2] = [("stock", standard::STOCK.component), ("released-stock", RELEASED_STOCK)];

/// Two versions of the resolver that asks. The second has a custom section more.
static ASKING: LazyLock<[Vec<u8>; 2]> =
    LazyLock::new(|| [ASKING_RESOLVER.to_vec(), [ASKING_RESOLVER, b"\0\x02\x012"].concat()]);

pub(super) const RULE: (&str, &[u8]) = ("rule", crate::RULE);

/// The name under which the jobs have the resolver that asks.
pub(super) const JOB_RESOLVER: &str = "job-resolver";

pub(super) fn asking_resolver() -> &'static [u8] {
    &ASKING[0]
}

pub(super) static PLUGINS: LazyLock<Arc<Plugins>> =
    LazyLock::new(|| Arc::new(Plugins::new(Runtime::new(RuntimeProfile::newest()).expect("the runtime starts"))));

pub(super) fn component(digest: &PluginDigest) -> Option<Bytes> {
    let mut all = COMPONENTS
        .into_iter()
        .chain([RULE])
        .map(|(_, bytes)| bytes)
        .chain(ASKING.iter().map(Vec::as_slice))
        .map(Bytes::from_static);
    all.find(|bytes| PluginDigest::of(bytes) == *digest)
}

/// Rolls a resolver that asks back to its first version, or deploys the second one again.
pub(super) fn change_of_version(plugin: usize, is_rollback: bool) -> CatalogStep {
    let (name, [first, second]) = (COMPONENTS[plugin].0.parse().expect("it is a valid name"), &*ASKING);
    match is_rollback {
        true => CatalogStep::RollBackPlugin {
            name,
            from: PluginDigest::of(second),
            to: PluginDigest::of(first),
            reason: None,
        },
        false => CatalogStep::ActivatePlugin { name, world: policy::World::Resolver, version: version_of(second) },
    }
}

fn version_of(component: &[u8]) -> PluginVersion {
    let (digest, bytes) = (PluginDigest::of(component), component.len() as u64);
    PluginVersion { digest, bytes, state_version: 0, profile: "1".to_owned(), failed: false }
}

/// The plugins of an edge.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum EdgePlugins {
    Stock,
    None,
}

impl Resolvers for EdgePlugins {
    fn resolver(&self, digest: PluginDigest, _: &dyn Fn() -> Option<Bytes>) -> Result<Arc<dyn Resolver>, String> {
        match self {
            Self::Stock => PLUGINS.get(digest, || component(&digest)).map_err(|error| error.to_string())?.resolver(),
            Self::None => Err("does not run at this edge".to_owned()),
        }
    }

    fn merge_policy(&self, _: PluginDigest, _: &dyn Fn() -> Option<Bytes>) -> Result<Arc<dyn MergePolicy>, String> {
        Err("is no merge policy".to_owned())
    }
}

impl World {
    /// Stores a component without a law check, which takes longer than a world lives.
    pub(super) fn deploy(&mut self, (name, component): (&'static str, &'static [u8])) -> Result<(), String> {
        let digest = PluginDigest::of(component);
        // The first world must find the same cache as later ones.
        EdgePlugins::Stock.resolver(digest, &|| None)?;
        self.ask_until_done("deploying a plugin", move |services| async move {
            let chunk = Effect::PluginChunk { digest, chunk: 0, chunks: 1, bytes: Bytes::from_static(component) };
            let record = Record::new(Format::OLDEST, Scn::ZERO, chunk).encode();
            let version = version_of(component);
            let name = name.parse().expect("it is a valid name");
            let step = CatalogStep::ActivatePlugin { name, world: policy::World::Resolver, version };
            services.node.shards()[0].raft.client_write(record).await.is_ok()
                && services.node.change_catalog(step).await.is_ok()
        })
    }

    /// Creates the articles.
    pub(super) fn stock_up(&mut self) -> Result<(), String> {
        for plugin in COMPONENTS {
            match self.edges.has_questions() {
                true => ASKING.iter().try_for_each(|version| self.deploy((plugin.0, version)))?,
                false => self.deploy(plugin)?,
            }
        }
        for (shelf, plugin, settle) in SHELVES {
            self.ask_until_done("stocking up", move |services| async move {
                let (at, text) = (address(shelf, 0), Vec::new());
                let (name, policy) =
                    (at.collection.clone(), format!("plugin:{plugin}").parse().expect("it is a policy"));
                let step = CatalogStep::CreateCollection {
                    name,
                    policy,
                    template: None,
                    text,
                    settle,
                    inbox: None,
                    local: false,
                };
                let first = Write::Patch(json!({ "remaining": FIRST_STOCK }));
                services.node.change_catalog(step).await.is_ok()
                    && services.documents.write(at, first.into()).await.is_ok()
            })?;
        }
        Ok(())
    }
}
