//! A core and two edges without sockets, and the events between them.

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use skerry_edge::replica;
use skerry_host::evaluate;
use skerry_host::shard::catalog::{CatalogStep, PluginVersion};
use skerry_model::PluginDigest;
use skerry_model::policy::{self, MergePolicy, Resolver};
use skerry_runtime::{CompiledPlugin, Plugins, Runtime, RuntimeProfile, standard};
use skerry_tests::core::Core;
use skerry_tests::edge::Edge;
use skerry_tests::tills::RELEASED_STOCK;

/// An exchange between an edge and the core, or a restart of the edge. `who` is the edge.
#[derive(Debug, Clone)]
pub(super) enum Sync {
    Push { who: usize, lose: bool, repeat: bool },
    Pull { who: usize, lose: bool, repeat: bool },
    Crash { who: usize },
    Restart { who: usize },
}

pub(super) fn sync() -> impl Strategy<Value = Sync> {
    let way = || (0..2_usize, any::<bool>(), any::<bool>());
    prop_oneof![
        4 => way().prop_map(|(who, lose, repeat)| Sync::Push { who, lose, repeat }),
        4 => way().prop_map(|(who, lose, repeat)| Sync::Pull { who, lose, repeat }),
        1 => (0..2_usize).prop_map(|who| Sync::Crash { who }),
        1 => (0..2_usize).prop_map(|who| Sync::Restart { who }),
    ]
}

/// The bundled plugins, compiled once for all cases.
pub(super) struct Bundled(Plugins);

pub(super) fn bundled() -> Arc<Bundled> {
    static COMPILED: std::sync::LazyLock<Arc<Bundled>> = std::sync::LazyLock::new(|| {
        let runtime = Runtime::new(RuntimeProfile::newest()).unwrap();
        Arc::new(Bundled(Plugins::new(runtime)))
    });
    Arc::clone(&COMPILED)
}

impl Bundled {
    fn compiled(&self, digest: PluginDigest) -> Result<CompiledPlugin, String> {
        let all = || standard::ALL.iter().map(|bundled| bundled.component).chain([RELEASED_STOCK]);
        let component = || all().find(|component| PluginDigest::of(component) == digest).map(Bytes::from_static);
        self.0.get(digest, component).map_err(|error| error.to_string())
    }
}

impl evaluate::Resolvers for Bundled {
    fn resolver(&self, digest: PluginDigest) -> Result<Arc<dyn Resolver>, String> {
        self.compiled(digest)?.resolver()
    }

    fn merge_policy(&self, digest: PluginDigest) -> Result<Arc<dyn MergePolicy>, String> {
        self.compiled(digest)?.merge_policy()
    }
}

impl replica::Resolvers for Bundled {
    fn resolver(&self, digest: PluginDigest, _: &dyn Fn() -> Option<Bytes>) -> Result<Arc<dyn Resolver>, String> {
        self.compiled(digest)?.resolver()
    }

    fn merge_policy(
        &self,
        digest: PluginDigest,
        _: &dyn Fn() -> Option<Bytes>,
    ) -> Result<Arc<dyn MergePolicy>, String> {
        self.compiled(digest)?.merge_policy()
    }
}

/// The plugins of an edge that runs none.
pub(super) struct WithoutPlugins;

impl replica::Resolvers for WithoutPlugins {
    fn resolver(&self, _: PluginDigest, _: &dyn Fn() -> Option<Bytes>) -> Result<Arc<dyn Resolver>, String> {
        Err("does not run here".to_owned())
    }

    fn merge_policy(&self, _: PluginDigest, _: &dyn Fn() -> Option<Bytes>) -> Result<Arc<dyn MergePolicy>, String> {
        Err("does not run here".to_owned())
    }
}

pub(super) struct World {
    pub(super) core: Core,
    pub(super) edges: [Edge; 2],
}

impl World {
    /// `collections` are pairs of name and policy.
    pub(super) fn new(shards: u16, collections: &[(&str, &str)]) -> Self {
        Self::create(Core::new(shards, bundled()), collections, &[])
    }

    /// One shard, and collections with a text field.
    pub(super) fn with_text(collections: &[(&str, &str)], field: &str) -> Self {
        Self::create(Core::new(1, bundled()), collections, &[field.to_owned()])
    }

    /// `core` has no plugins and no collections yet.
    pub(super) fn create(mut core: Core, collections: &[(&str, &str)], text: &[String]) -> Self {
        for (bundled, world) in
            [(standard::STOCK, policy::World::Resolver), (standard::MAX_REGISTER, policy::World::MergePolicy)]
        {
            let (name, digest) = (bundled.name.parse().unwrap(), PluginDigest::of(bundled.component));
            let (bytes, state_version) =
                (bundled.component.len() as u64, u32::from(world == policy::World::MergePolicy));
            let version = PluginVersion { digest, bytes, state_version, profile: "1".to_owned(), failed: false };
            core.step(&CatalogStep::ActivatePlugin { name, world, version });
        }
        for (name, policy) in collections {
            let text = if *policy == "counter" { Vec::new() } else { text.to_vec() };
            let (name, policy) = (name.parse().unwrap(), policy.parse().unwrap());
            core.step(&CatalogStep::CreateCollection {
                name,
                policy,
                template: None,
                text,
                settle: false,
                inbox: None,
                local: false,
            });
        }
        // One clock is years behind, the other one years ahead.
        let clocks = [946_684_800_000, 4_070_908_800_000];
        let edge = |at: usize| Edge::new(&format!("shop-{at}"), at as u64 + 1, clocks[at], bundled());
        let mut world = Self { core, edges: [edge(0), edge(1)] };
        world.settle();
        world
    }

    pub(super) fn sync(&mut self, sync: &Sync) {
        match *sync {
            Sync::Push { who, lose, repeat } => self.edges[who].push(&mut self.core, lose, repeat),
            Sync::Pull { who, lose, repeat } => {
                self.edges[who].pull(&self.core, lose, repeat);
            }
            Sync::Crash { who } => self.edges[who].crash(),
            Sync::Restart { who } => self.edges[who].restart(),
        }
    }

    /// Syncs both edges twice, since the first one must also get the changes of the second.
    pub(super) fn settle(&mut self) {
        for _ in 0..2 {
            for edge in &mut self.edges {
                edge.settle(&mut self.core);
            }
        }
    }
}
