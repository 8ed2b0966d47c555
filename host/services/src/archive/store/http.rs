//! The HTTP client for S3 servers.

use async_trait::async_trait;
use http_body_util::{BodyExt, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use skerry_tls::Trust;

use crate::archive::limits::ARCHIVE_OBJECT_BYTES_MAX;

/// Connects with HTTP/1.1, with or without TLS. Trusts the authorities that the operating system trusts.
#[derive(Debug)]
pub(super) struct Connector;

#[derive(Debug)]
struct Service(legacy::Client<HttpsConnector<legacy::connect::HttpConnector>, HttpRequestBody>);

impl HttpConnector for Connector {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        let tls = skerry_tls::client(Trust::System).or_else(|_| {
            tracing::warn!(
                "without certificates of authorities, only http:// stores work: name a file in SSL_CERT_FILE"
            );
            skerry_tls::client(Trust::Nobody)
        });
        let mut tls = tls.map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })?;
        // The connector sets the protocols itself.
        tls.alpn_protocols.clear();
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
        Ok(HttpClient::new(Service(legacy::Client::builder(TokioExecutor::new()).build(connector))))
    }
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let failed = |error: legacy::Error| {
            let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request };
            HttpError::new(kind, error)
        };
        let interrupted = |error: Box<dyn std::error::Error + Send + Sync>| {
            HttpError::new(HttpErrorKind::Interrupted, std::io::Error::other(error))
        };
        let response = self.0.request(request).await.map_err(failed)?;
        // Listings and error pages are read whole too, and a server can send more than it has announced.
        let response = response.map(|body| Limited::new(body, ARCHIVE_OBJECT_BYTES_MAX));
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}
