//! Lets a client send its requests without a network, so that a simulation can run the commands.

use std::fmt;
use std::sync::Arc;

use axum::http::{HeaderMap, Method, Request, Response};
use bytes::Bytes;
use futures::future::BoxFuture;

use super::Client;

/// Takes a whole request to the node that its URI names, and brings the whole response back.
pub trait Carrier: fmt::Debug + Send + Sync {
    /// If the node does not answer, the response is a problem document with the status 503.
    fn exchange(&self, request: Request<Bytes>) -> BoxFuture<'static, Response<Bytes>>;
}

#[derive(Debug, Clone)]
pub(super) enum Connection {
    Network(reqwest::Client),
    Carried(Arc<dyn Carrier>),
}

impl Connection {
    pub(super) async fn send(
        &self,
        method: Method,
        url: String,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<reqwest::Response, reqwest::Error> {
        match self {
            Self::Network(http) => http.request(method, url).headers(headers).body(body).send().await,
            Self::Carried(carrier) => {
                let request = Request::builder().method(method).uri(url).body(body);
                let mut request = request.expect("the URL of the node was checked, and the path is percent-encoded");
                *request.headers_mut() = headers;
                Ok(carrier.exchange(request).await.into())
            }
        }
    }
}

impl Client {
    /// Sends all requests through `carrier`.
    #[doc(hidden)]
    #[must_use]
    pub fn through(self, carrier: Arc<dyn Carrier>) -> Self {
        Self { connection: Connection::Carried(carrier), ..self }
    }
}
