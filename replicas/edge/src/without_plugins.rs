//! Stands for the plugins in a program that is built without the feature `plugins`.

use std::sync::Arc;

use bytes::Bytes;
use skerry_model::PluginDigest;
use skerry_model::policy::{MergePolicy, Resolver};

use crate::builder::PluginBackend;
use crate::replica::Resolvers;

const REASON: &str = "does not run here, because this program was built without the feature `plugins` of skerry-edge";

struct WithoutPlugins;

impl Resolvers for WithoutPlugins {
    fn resolver(&self, _: PluginDigest, _: &dyn Fn() -> Option<Bytes>) -> Result<Arc<dyn Resolver>, String> {
        Err(REASON.to_owned())
    }

    fn merge_policy(&self, _: PluginDigest, _: &dyn Fn() -> Option<Bytes>) -> Result<Arc<dyn MergePolicy>, String> {
        Err(REASON.to_owned())
    }
}

pub(crate) fn start(_: PluginBackend) -> Arc<dyn Resolvers> {
    Arc::new(WithoutPlugins)
}
