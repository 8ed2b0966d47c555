//! The HTTP client of an edge on a real machine, with its token or key.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{StreamExt as _, TryStreamExt as _};
use reqwest::header::{AUTHORIZATION, ETAG};
use reqwest::{RequestBuilder, Url};
use skerry_api::bodies::{Enrol, Enrolled};
use skerry_api::proxy;
use skerry_tls::Trust;

use super::client::unreachable;
use super::{HttpClient, HttpRequest, HttpResponse, NetworkError};
use crate::core_client::Error;
use crate::core_token::CoreToken;
use crate::credential::{CoreTime, Signer};
use crate::{CoreTrust, limits};

#[derive(Debug)]
pub(crate) struct NativeClient {
    direct: reqwest::Client,
    /// Follows `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
    proxied: reqwest::Client,
    token: Arc<CoreToken>,
    /// Signs the requests while there is no token.
    signer: Option<Signer>,
    time: CoreTime,
}

impl NativeClient {
    /// `heard_ms` is the last time that the core has stated, in milliseconds since 1970; 0 if unknown.
    ///
    /// # Errors
    /// [`Error::Client`] and [`Error::Tls`].
    pub(crate) fn new(cores: &[String], trust: &CoreTrust, heard_ms: u64) -> Result<Self, Error> {
        let authorities = Trust::of(cores, trust.authority.as_deref());
        let time = CoreTime::new(heard_ms);
        let tls = skerry_tls::client_at(authorities, time.heard_ms())?;
        let builder = || {
            reqwest::Client::builder()
                .tls_backend_preconfigured(tls.clone())
                .connect_timeout(limits::CONNECT_TIMEOUT)
                .redirect(reqwest::redirect::Policy::none())
        };
        let direct = builder().no_proxy().build().map_err(Error::Client)?;
        let proxied = builder().build().map_err(Error::Client)?;
        Ok(Self { direct, proxied, token: Arc::default(), signer: None, time })
    }

    fn client(&self, url: &str) -> &reqwest::Client {
        let is_direct = Url::parse(url).is_ok_and(|url| proxy::is_direct(url.host_str().unwrap_or_default(), false));
        if is_direct { &self.direct } else { &self.proxied }
    }

    pub(crate) fn with_token(self, token: Arc<CoreToken>) -> Self {
        Self { token, ..self }
    }

    /// Signs all requests with the key of the edge.
    pub(crate) fn signed_by(self, signer: Signer) -> Self {
        Self { signer: Some(signer), ..self }
    }

    /// Asks the first core node that answers to accept the key of an edge.
    pub(crate) async fn enrol_at_any(&self, cores: &[String], request: &Enrol) -> Result<Enrolled, Error> {
        let mut failed = Error::Urls { found: cores.len(), max: limits::CORE_URLS_MAX };
        for url in cores {
            match self.enrol(url.trim_end_matches('/'), request).await {
                Err(error @ (Error::Unreachable { .. } | Error::Status { status: 429 | 500.., .. })) => failed = error,
                answered => return answered,
            }
        }
        Err(failed)
    }

    async fn enrol(&self, url: &str, request: &Enrol) -> Result<Enrolled, Error> {
        let request = self.client(url).post(format!("{url}/v1/enrol")).json(request);
        let response = self.ask(url, request, limits::EXCHANGE_TIMEOUT).await?.into_transport();
        response.json(limits::EXCHANGE_TIMEOUT).await.map_err(|source| unreachable(url, source))
    }

    /// Sends a request with the credential of the edge, and waits for the headers of the answer. An answer without success
    /// becomes an error.
    async fn answer(&self, url: &str, request: RequestBuilder, silence: Duration) -> Result<HttpResponse, Error> {
        if let Some(token) = self.token.get().await? {
            let answered = self.ask(url, request.header(AUTHORIZATION, &token.header), silence).await;
            if answered.is_ok() {
                self.token.note_acceptance(token).await?;
            }
            return answered;
        }
        let Some(signer) = &self.signer else { return self.ask(url, request, silence).await };
        let (again, signed) = (request.try_clone(), signer.sign(self.time.now_ms()));
        let answered = self.ask(url, request.header(AUTHORIZATION, signed.header), silence).await;
        let (Err(Error::Status { status: 401, .. }), Some(again)) = (&answered, again) else { return answered };
        // The answer contained the core's time. If that explains the refusal, a new JWT is enough.
        let was_late = self.time.now_ms().abs_diff(signed.at_ms) > limits::JWT_LATE_MS;
        if !was_late {
            // The core may have been restored to a moment before this edge was enrolled, or has just changed its rights. The
            // edge has to say hello in both cases, so the connection ends nevertheless.
            let (replica, proof) = (signer.name.clone(), signer.receipt.clone());
            self.enrol(url, &Enrol { replica, key: signer.key.public(), proof }).await?;
            return answered;
        }
        self.ask(url, again.header(AUTHORIZATION, signer.sign(self.time.now_ms()).header), silence).await
    }

    async fn ask(&self, url: &str, request: RequestBuilder, silence: Duration) -> Result<HttpResponse, Error> {
        let response = async {
            let response = request.send().await.map_err(without_url)?;
            self.time.hear(response.headers());
            let etag = response.headers().get(ETAG).and_then(|tag| Some(tag.to_str().ok()?.to_owned()));
            let status = response.status().as_u16();
            Ok(HttpResponse { status, etag, body: response.bytes_stream().map_err(without_url).boxed() })
        };
        HttpResponse::success(url, silence, response).await
    }
}

impl HttpClient for NativeClient {
    fn set_token(&self, token: &str) -> Result<(), Error> {
        self.token.set(token)
    }

    fn send<'a>(
        &'a self,
        url: &'a str,
        HttpRequest { method, path, headers, body }: &'a HttpRequest,
        silence: Duration,
    ) -> BoxFuture<'a, Result<HttpResponse, Error>> {
        let mut request = self.client(url).request(method.parse().expect("it is a method"), format!("{url}{path}"));
        request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        if let Some(body) = body {
            request = request.body(body.clone());
        }
        if path == super::READY {
            return Box::pin(self.ask(url, request, silence));
        }
        Box::pin(self.answer(url, request, silence))
    }
}

fn without_url(error: reqwest::Error) -> NetworkError {
    error.without_url().into()
}
