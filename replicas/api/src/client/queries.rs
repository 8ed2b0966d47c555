//! Queries, live queries and indexes.

use axum::http::Method;
use axum::http::header::{ACCEPT, HeaderValue};
use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_model::index::IndexDefinition;
use skerry_model::problem::Problem;
use skerry_model::request::{Consistency, Moment};
use skerry_model::{CollectionName, IndexName};
use skerry_query::{
    Answer, Explanation, Find, Found, GroupedFind, Groups, IndexList, IndexStatus, LiveResult, LiveUpdate,
};

use super::events::Events;
use super::exchange::Request;
use super::{Client, Error, collection_path, consistency_parameter, escaped};
use crate::bodies::IndexSpec;
use crate::limits::CATALOG_TIMEOUT;
use crate::reconnect::EVENTS;

impl Client {
    /// Runs a query. The answer is one page, unless `find` asks for a count or an explanation.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn find(
        &self,
        collection: &CollectionName,
        find: &Find,
        consistency: Consistency,
    ) -> Result<Answer, Error> {
        self.send(query(collection, &find.prefix, find, &consistency)).await?.json()
    }

    /// A live query, which keeps the first page of a query current. It connects at the first [`Watch::next`].
    #[must_use]
    pub fn watch(&self, collection: &CollectionName, find: &Find) -> Watch {
        let mut request = GroupedFind::default();
        request.find = find.clone();
        Watch { connection: self.watch_groups(collection, &request).0, result: LiveResult::default() }
    }

    /// Computes groups.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn group(
        &self,
        collection: &CollectionName,
        request: &GroupedFind,
        consistency: Consistency,
    ) -> Result<Groups, Error> {
        self.send(query(collection, &request.find.prefix, request, &consistency)).await?.json()
    }

    /// Tells how groups would be computed.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn explain_groups(
        &self,
        collection: &CollectionName,
        mut request: GroupedFind,
    ) -> Result<Explanation, Error> {
        request.find.explain = true;
        self.send(query(collection, &request.find.prefix, &request, &Consistency::Linearizable)).await?.json()
    }

    /// Keeps groups current. It connects at the first [`GroupWatch::next`].
    #[must_use]
    pub fn watch_groups(&self, collection: &CollectionName, request: &GroupedFind) -> GroupWatch {
        GroupWatch(LiveConnection {
            client: self.clone(),
            collection: collection.clone(),
            request: request.clone(),
            events: None,
        })
    }

    /// Lists the indexes of a collection.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn indexes(&self, collection: &CollectionName) -> Result<IndexList, Error> {
        self.send(Request::get(format!("{}/indexes", collection_path(collection)))).await?.json()
    }

    /// Lists the indexes that a collection had at a moment.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn indexes_as_of(&self, collection: &CollectionName, moment: &Moment) -> Result<IndexList, Error> {
        let consistency = consistency_parameter(&Consistency::AsOf(moment.clone()));
        self.send(Request::get(format!("{}/indexes?{consistency}", collection_path(collection)))).await?.json()
    }

    /// Creates an index. The core builds it in the background, and [`Self::indexes`] tells when it is ready.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn create_index(
        &self,
        collection: &CollectionName,
        index: &IndexDefinition,
    ) -> Result<IndexStatus, Error> {
        let request = index_request(Method::PUT, collection, &index.name);
        self.send(request.json(&IndexSpec { fields: index.fields.clone() })).await?.json()
    }

    /// Deletes an index.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn drop_index(&self, collection: &CollectionName, name: &IndexName) -> Result<(), Error> {
        self.send(index_request(Method::DELETE, collection, name)).await.map(drop)
    }
}

/// A live query at a server, from [`Client::watch`].
pub struct Watch {
    connection: LiveConnection,
    result: LiveResult,
}

/// Live groups at a server, from [`Client::watch_groups`].
pub struct GroupWatch(LiveConnection);

struct LiveConnection {
    client: Client,
    collection: CollectionName,
    request: GroupedFind,
    events: Option<Events>,
}

impl Watch {
    /// Waits until the result changes. The first update of each connection has all documents. Cancelling a call loses
    /// nothing.
    ///
    /// # Errors
    /// [`Error`]. The next call connects again, to another node if the client has several. That can help if the error
    /// [is temporary](Error::is_temporary).
    pub async fn next(&mut self) -> Result<LiveUpdate, Error> {
        self.connection.next(|update: &LiveUpdate| self.result.apply(update.clone())).await
    }

    /// The whole result after the last update.
    #[must_use]
    pub fn documents(&self) -> &[Found] {
        self.result.documents()
    }
}

impl GroupWatch {
    /// Waits until the groups change. The first call of each connection returns them at once.
    ///
    /// # Errors
    /// Those of [`Watch::next`].
    pub async fn next(&mut self) -> Result<Groups, Error> {
        self.0.next(|_| Ok(())).await
    }
}

impl LiveConnection {
    async fn next<T: DeserializeOwned>(&mut self, apply: impl FnOnce(&T) -> Result<(), Problem>) -> Result<T, Error> {
        let update = self.receive(apply).await;
        if update.is_err() {
            self.events = None;
            self.client.prefer_next_node();
        }
        update
    }

    async fn receive<T: DeserializeOwned>(
        &mut self,
        apply: impl FnOnce(&T) -> Result<(), Problem>,
    ) -> Result<T, Error> {
        let events = match &mut self.events {
            Some(events) => events,
            closed => {
                // Linearizable, so that another node never shows an older result.
                let request =
                    query(&self.collection, &self.request.find.prefix, &self.request, &Consistency::Linearizable);
                let request = request.header(ACCEPT, HeaderValue::from_static(EVENTS)).endless();
                closed.insert(self.client.send(request).await?.into_events()?)
            }
        };
        let update = events.next(&["result"]).await?;
        apply(&update).map_err(|problem| events.not_understood(problem))?;
        Ok(update)
    }
}

fn query(collection: &CollectionName, prefix: &str, find: &impl Serialize, consistency: &Consistency) -> Request {
    let (prefix, consistency) = (escaped(prefix), consistency_parameter(consistency));
    let path = format!("{}/query?prefix={prefix}&{consistency}", collection_path(collection));
    Request::new(Method::POST, path).json(find).only_reading()
}

fn index_request(method: Method, collection: &CollectionName, name: &IndexName) -> Request {
    Request::new(method, format!("{}/indexes/{name}", collection_path(collection))).timeout(CATALOG_TIMEOUT)
}
