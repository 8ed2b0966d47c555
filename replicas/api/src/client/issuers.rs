//! Requests about issuers.

use axum::http::Method;
use skerry_model::TokenName;

use super::exchange::Request;
use super::{Client, Error};
use crate::issuers::{IssuerList, IssuerSpec};

impl Client {
    /// All identity providers whose tokens the cluster accepts.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn issuers(&self) -> Result<IssuerList, Error> {
        self.send(Request::get("/v1/issuers".to_owned())).await?.json()
    }

    /// Adds or replaces an issuer. The cluster fetches its keys first.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn set_issuer(&self, name: &TokenName, spec: &IssuerSpec) -> Result<(), Error> {
        self.send(Request::new(Method::PUT, format!("/v1/issuers/{name}")).json(spec)).await.map(drop)
    }

    /// Removes an issuer, which ends the access of its users.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn remove_issuer(&self, name: &TokenName) -> Result<(), Error> {
        self.send(Request::new(Method::DELETE, format!("/v1/issuers/{name}"))).await.map(drop)
    }
}
