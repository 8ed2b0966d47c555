//! Reads a collection as it was.

use futures::Stream;
use serde_json::{Map, Value};
use skerry_api::bodies::CollectionSpec;
use skerry_api::client::{self, Client};
use skerry_model::document::View;
use skerry_model::index::IndexDefinition;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, Consistency, Listed, Moment};
use skerry_model::{CollectionName, PluginName};

use super::{Error, has_kind};

/// The documents of a collection at an earlier moment.
pub struct Past<'a> {
    /// The cluster that shows them: the running one, or a copy from the archive.
    pub client: &'a Client,
    /// `None` for the present moment of that cluster.
    pub moment: Option<Moment>,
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
        self.client.scan_all(name, "", self.consistency())
    }

    /// The value without the notes of a field resolver, which a write would turn into lasting fields.
    pub(super) async fn without_notes(&self, name: &CollectionName, old: &Listed) -> Result<View, Error> {
        if old.conflicts == 0 {
            return Ok(old.view.clone());
        }
        let at = Address { collection: name.clone(), key: old.key.clone() };
        let report = match self.client.conflict_report(&at, self.consistency()).await {
            // An older server has no past conflicts, and an epoch has made the notes of its predecessor fields.
            Err(error) if has_kind(&error, ProblemKind::Malformed) || has_kind(&error, ProblemKind::PastHorizon) => {
                return Ok(old.view.clone());
            }
            report => report?,
        };
        let mut fields = old.view.object()?;
        fields.retain(|name, value| report.notes_are_fields || report.notes.get(name) != Some(value));
        Ok(View::of(&fields)?)
    }

    fn consistency(&self) -> Consistency {
        self.moment.clone().map_or(Consistency::Linearizable, Consistency::AsOf)
    }
}
