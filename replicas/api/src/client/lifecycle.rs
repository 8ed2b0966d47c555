//! Requests about undeletes, erasure, expiry and sizes.

use std::collections::BTreeSet;

use axum::http::Method;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, Moment};
use skerry_model::{CollectionName, DocumentKey};

use super::exchange::Request;
use super::transactions::is_unknown_route;
use super::{CATALOG_TIMEOUT, Client, Error, collection_path, document_path, escaped};
use crate::lifecycle::{
    CollectionSize, ErasedKeySet, ErasedKeys, ErasedPage, ErasureStatus, ExpiryRule, ExpiryStatus, Incarnation,
};
use crate::undelete::{UndeleteRequest, Undeleted};

#[doc(hidden)]
impl Client {
    pub async fn erase(
        &self,
        collection: &CollectionName,
        keys: Vec<DocumentKey>,
        history_only: bool,
    ) -> Result<(), Error> {
        let post =
            |path| Request::new(Method::POST, format!("{path}/erase{}", if history_only { "-history" } else { "" }));
        let request = match &keys[..] {
            // The audit log has the path, and so the key.
            [key] => post(document_path(&Address { collection: collection.clone(), key: key.clone() })),
            _ => post(collection_path(collection)).json(&ErasedKeys { keys }),
        };
        self.send(request.timeout(CATALOG_TIMEOUT)).await.map(drop)
    }

    /// `None` from a core that cannot undelete yet.
    pub async fn undelete(&self, at: &Address, request: &UndeleteRequest) -> Result<Option<Undeleted>, Error> {
        match self.send(Request::new(Method::POST, format!("{}/undelete", document_path(at))).json(request)).await {
            Err(error) if is_unknown_route(&error) => Ok(None),
            answer => answer?.json().map(Some),
        }
    }

    pub async fn erasure_status(&self, at: Option<&Address>) -> Result<ErasureStatus, Error> {
        let query = at.map(|at| format!("?collection={}&key={}", at.collection, escaped(at.key.as_str())));
        self.send(Request::get(format!("/v1/erasures{}", query.unwrap_or_default()))).await?.json()
    }

    /// The keys whose erasures apply to a collection. `None` from an older node, and if there never was such a collection.
    pub async fn erased_keys(
        &self,
        collection: &CollectionName,
        of: Incarnation<'_>,
    ) -> Result<Option<ErasedKeySet>, Error> {
        let mut query = match of {
            Incarnation::Present => String::new(),
            Incarnation::AsOf(Moment(moment)) => format!("as_of={}", escaped(moment)),
            Incarnation::Born(scn) => format!("born={}", escaped(scn)),
        };
        let mut keys = BTreeSet::new();
        loop {
            let page: ErasedPage =
                match self.send(Request::get(format!("{}/erased?{query}", collection_path(collection)))).await {
                    Err(error) if is_unknown_route(&error) => return Ok(None),
                    Err(error) if error.problem().is_some_and(|it| it.kind == ProblemKind::CollectionNotFound) => {
                        return Ok(None);
                    }
                    answer => answer?.json()?,
                };
            keys.extend(page.keys);
            let Some(after) = page.after else { return Ok(Some(ErasedKeySet { born: page.born, keys })) };
            query = format!("born={}&after={}", escaped(&page.born), escaped(&after));
        }
    }

    pub async fn expiry(&self, collection: &CollectionName) -> Result<ExpiryStatus, Error> {
        self.send(Request::get(format!("{}/expiry", collection_path(collection)))).await?.json()
    }

    pub async fn set_expiry(&self, collection: &CollectionName, rule: Option<&ExpiryRule>) -> Result<(), Error> {
        let request = |method| Request::new(method, format!("{}/expiry", collection_path(collection)));
        self.send(rule.map_or_else(|| request(Method::DELETE), |rule| request(Method::PUT).json(rule))).await.map(drop)
    }

    pub async fn size(&self, collection: &CollectionName) -> Result<CollectionSize, Error> {
        self.send(Request::get(format!("{}/size", collection_path(collection))).timeout(CATALOG_TIMEOUT)).await?.json()
    }
}
