//! Reads a collection as it was.

use futures::Stream;
use serde_json::{Map, Value};
use skerry_api::bodies::CollectionSpec;
use skerry_api::client::{self, Client};
use skerry_model::index::IndexDefinition;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Consistency, Listed, Moment};
use skerry_model::{CollectionName, PluginName};

use super::{Error, has_kind};

/// The documents of a collection at an earlier moment.
pub(in crate::cli::restore) struct Past<'a> {
    /// The cluster that shows them: the running one, or a copy from the archive.
    pub(in crate::cli::restore) client: &'a Client,
    /// `None` for the present moment of that cluster.
    pub(in crate::cli::restore) moment: Option<Moment>,
}

impl Past<'_> {
    pub(super) async fn spec(&self, name: &CollectionName) -> Result<CollectionSpec, Error> {
        let found = match &self.moment {
            Some(moment) => self.client.collection_as_of(name, moment).await,
            None => self.client.collection(name).await,
        };
        Ok(found?.spec)
    }

    pub(super) async fn schema(&self, name: &CollectionName) -> Result<Option<Map<String, Value>>, Error> {
        let found = match &self.moment {
            Some(moment) => self.client.schema_as_of(name, moment).await,
            None => self.client.schema(name).await,
        };
        match found {
            // An older server has no schemas.
            Err(error) if has_kind(&error, ProblemKind::RouteNotFound) => Ok(None),
            found => Ok(found?),
        }
    }

    pub(super) async fn rule(&self, name: &CollectionName) -> Result<Option<PluginName>, Error> {
        match self.client.rule(name, self.moment.as_ref()).await {
            // An older server has no rules.
            Err(error) if has_kind(&error, ProblemKind::RouteNotFound) => Ok(None),
            found => Ok(found?),
        }
    }

    /// A cluster of an older release has none.
    pub(super) async fn indexes(&self, name: &CollectionName) -> Result<Vec<IndexDefinition>, Error> {
        let found = match &self.moment {
            Some(moment) => self.client.indexes_as_of(name, moment).await,
            None => self.client.indexes(name).await,
        };
        match found {
            Err(error) if has_kind(&error, ProblemKind::RouteNotFound) => Ok(Vec::new()),
            found => {
                Ok(found?.indexes.into_iter().map(|it| IndexDefinition { name: it.name, fields: it.fields }).collect())
            }
        }
    }

    pub(super) fn documents(&self, name: &CollectionName) -> impl Stream<Item = Result<Listed, client::Error>> + use<> {
        let consistency = self.moment.clone().map_or(Consistency::Linearizable, Consistency::AsOf);
        self.client.scan_all(name, "", consistency)
    }
}
