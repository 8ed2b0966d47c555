//! Requests with the [bodies](crate::selectors) that hold all kinds of rights.

use axum::http::Method;
use skerry_model::{Origin, TokenName};

use super::exchange::Request;
use super::{Client, Error};
use crate::bodies::{Replica, TokenCreated};
use crate::selectors::{
    AllIssuers, AllReplicas, AllTokens, IssuerRequest, TokenExplanation, TokenQuestion, TokenRequest, WithSelectors,
};

#[doc(hidden)]
impl Client {
    pub async fn all_tokens(&self) -> Result<AllTokens, Error> {
        self.send(Request::get("/v1/tokens".to_owned())).await?.json()
    }

    pub async fn request_token(&self, token: &TokenRequest) -> Result<WithSelectors<TokenCreated>, Error> {
        self.send(Request::new(Method::POST, "/v1/tokens".to_owned()).json(token)).await?.json()
    }

    pub async fn explain_token(&self, token: String) -> Result<TokenExplanation, Error> {
        let request = Request::new(Method::POST, "/v1/explain-token".to_owned()).json(&TokenQuestion { token });
        self.send(request.without_effect()).await?.json()
    }

    pub async fn all_issuers(&self) -> Result<AllIssuers, Error> {
        self.send(Request::get("/v1/issuers".to_owned())).await?.json()
    }

    pub async fn request_issuer(&self, name: &TokenName, issuer: &IssuerRequest) -> Result<(), Error> {
        self.send(Request::new(Method::PUT, format!("/v1/issuers/{name}")).json(issuer)).await.map(drop)
    }

    pub async fn all_replicas(&self) -> Result<AllReplicas, Error> {
        self.send(Request::get("/v1/replicas".to_owned())).await?.json()
    }

    pub async fn replica_with_selectors(&self, name: &Origin) -> Result<WithSelectors<Replica>, Error> {
        self.send(Request::get(format!("/v1/replicas/{name}"))).await?.json()
    }
}
