//! Requests about all settings of a collection at once.

use axum::http::{HeaderValue, Method};
use skerry_model::index::IndexDefinition;
use skerry_model::request::Moment;
use skerry_model::{CollectionName, Nonce};

use super::exchange::Request;
use super::transactions::is_unknown_route;
use super::{CATALOG_TIMEOUT, Client, Error, collection_path, escaped};
use crate::lifecycle::ExpiryRule;
use crate::settings::{RESTORE_HEADER, Settings};

#[doc(hidden)]
impl Client {
    /// The settings of a collection: now, or at a moment.
    pub async fn settings(&self, name: &CollectionName, as_of: Option<&Moment>) -> Result<Settings, Error> {
        let query = as_of.map(|Moment(moment)| format!("?as_of={}", escaped(moment))).unwrap_or_default();
        match self.send(Request::get(format!("{}/settings{query}", collection_path(name)))).await {
            Err(error) if is_unknown_route(&error) => self.settings_one_by_one(name, as_of).await,
            answer => answer?.json(),
        }
    }

    /// Creates a collection with all its settings, and begins the restore with this id.
    /// It gets the erasures of its name since the SCN `born`.
    pub async fn restore_settings(
        &self,
        name: &CollectionName,
        settings: &Settings,
        id: Nonce,
        born: Option<&str>,
    ) -> Result<(), Error> {
        let born = born.map(|scn| format!("&born={}", escaped(scn))).unwrap_or_default();
        let request = Request::new(Method::PUT, format!("{}/settings?restore={id}{born}", collection_path(name)));
        self.send(request.json(settings).timeout(CATALOG_TIMEOUT)).await.map(drop)
    }

    /// Lets its writes belong to the restore with this id.
    #[must_use]
    pub fn restoring(mut self, id: Nonce) -> Self {
        let id = HeaderValue::from_str(&id.to_string()).expect("digits are a valid header");
        self.headers.insert(RESTORE_HEADER.clone(), id);
        self
    }

    /// A server of 0.4.0 or earlier has one route for each setting that it knows. It cannot show a past expiry.
    async fn settings_one_by_one(&self, name: &CollectionName, as_of: Option<&Moment>) -> Result<Settings, Error> {
        let (collection, schema, indexes) = match as_of {
            Some(moment) => (
                self.collection_as_of(name, moment).await?,
                self.schema_as_of(name, moment).await,
                self.indexes_as_of(name, moment).await,
            ),
            None => (self.collection(name).await?, self.schema(name).await, self.indexes(name).await),
        };
        let indexes = if_known(indexes.map(|list| list.indexes))?.into_iter();
        let expiry: Option<ExpiryRule> = match as_of {
            Some(_) => None,
            None => if_known(self.expiry(name).await)?.expiry,
        };
        Ok(Settings {
            options: collection.spec,
            schema: if_known(schema)?,
            indexes: indexes.map(|index| IndexDefinition { name: index.name, fields: index.fields }).collect(),
            rule: if_known(self.rule(name, as_of).await)?,
            expiry,
            reviewers: None,
        })
    }
}

fn if_known<T: Default>(answer: Result<T, Error>) -> Result<T, Error> {
    answer.or_else(|error| if is_unknown_route(&error) { Ok(T::default()) } else { Err(error) })
}
