//! Requests about the JSON Schema of a collection.

use axum::http::Method;
use serde_json::{Map, Value};
use skerry_model::CollectionName;
use skerry_model::request::Moment;

use super::exchange::Request;
use super::{Client, Error, collection_path, escaped};
use crate::schemas::{CollectionSchema, SchemaTrial};

impl Client {
    /// The schema of a collection, if it has one.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn schema(&self, collection: &CollectionName) -> Result<Option<Map<String, Value>>, Error> {
        let CollectionSchema { schema } = self.send(Request::get(path(collection))).await?.json()?;
        Ok(schema)
    }

    /// The schema that a collection had at a moment, also if the collection was deleted since.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn schema_as_of(
        &self,
        collection: &CollectionName,
        Moment(moment): &Moment,
    ) -> Result<Option<Map<String, Value>>, Error> {
        let request = Request::get(format!("{}?as_of={}", path(collection), escaped(moment)));
        Ok(self.send(request).await?.json::<CollectionSchema>()?.schema)
    }

    /// Sets the schema for later writes. Existing documents are not checked.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn set_schema(&self, collection: &CollectionName, schema: &Map<String, Value>) -> Result<(), Error> {
        self.send(Request::new(Method::PUT, path(collection)).json(schema)).await.map(drop)
    }

    /// Removes the schema, if there is one.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn remove_schema(&self, collection: &CollectionName) -> Result<(), Error> {
        self.send(Request::new(Method::DELETE, path(collection))).await.map(drop)
    }

    /// Checks one page of documents against a schema, and changes nothing. `cursor` is that of the previous page.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn try_schema(
        &self,
        collection: &CollectionName,
        schema: &Map<String, Value>,
        cursor: Option<&str>,
    ) -> Result<SchemaTrial, Error> {
        let query = cursor.map(|cursor| format!("?cursor={}", escaped(cursor))).unwrap_or_default();
        self.send(Request::new(Method::POST, format!("{}/dry-run{query}", path(collection))).json(schema)).await?.json()
    }
}

fn path(collection: &CollectionName) -> String {
    format!("{}/schema", collection_path(collection))
}
