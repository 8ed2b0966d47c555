//! Requests about write rules.

use axum::http::Method;
use bytes::Bytes;
use skerry_model::request::Moment;
use skerry_model::{CollectionName, PluginName};

use super::exchange::Request;
use super::{CATALOG_TIMEOUT, Client, Error, collection_path, escaped, media, plugin_path};
use crate::rules::{AllPlugins, CollectionRule, DeploymentTrial, NewRule, PluginWithExports, RuleCandidate, RuleTrial};

impl Client {
    /// The plugin that judges the writes to a collection: now, or at a moment.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn rule(&self, collection: &CollectionName, as_of: Option<&Moment>) -> Result<Option<PluginName>, Error> {
        let query = as_of.map(|Moment(moment)| format!("?as_of={}", escaped(moment))).unwrap_or_default();
        Ok(self.send(Request::get(format!("{}{query}", path(collection)))).await?.json::<CollectionRule>()?.plugin)
    }

    /// Lets a deployed plugin judge later writes. Existing documents are not judged.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn set_rule(&self, collection: &CollectionName, plugin: &PluginName) -> Result<(), Error> {
        self.send(Request::new(Method::PUT, path(collection)).json(&NewRule { plugin: plugin.clone() })).await.map(drop)
    }

    /// Removes the rule, if there is one.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn remove_rule(&self, collection: &CollectionName) -> Result<(), Error> {
        self.send(Request::new(Method::DELETE, path(collection))).await.map(drop)
    }
}

#[doc(hidden)]
impl Client {
    pub async fn try_rule(&self, collection: &CollectionName, rule: &RuleCandidate) -> Result<RuleTrial, Error> {
        let request = Request::new(Method::POST, format!("{}/dry-run", path(collection))).timeout(CATALOG_TIMEOUT);
        self.send(request.json(rule).without_effect()).await?.json()
    }

    pub async fn try_deploy_with_rule(&self, name: &PluginName, component: Bytes) -> Result<DeploymentTrial, Error> {
        let path = format!("{}?dry_run=true", plugin_path(name));
        let request = Request::new(Method::PUT, path).timeout(CATALOG_TIMEOUT).without_effect();
        self.send(request.body(media::WASM, component)).await?.json()
    }

    pub async fn all_plugins(&self) -> Result<AllPlugins, Error> {
        self.send(Request::get("/v1/plugins".to_owned())).await?.json()
    }

    pub async fn plugin_with_exports(&self, name: &PluginName) -> Result<PluginWithExports, Error> {
        self.send(Request::get(plugin_path(name))).await?.json()
    }
}

fn path(collection: &CollectionName) -> String {
    format!("{}/rule", collection_path(collection))
}
