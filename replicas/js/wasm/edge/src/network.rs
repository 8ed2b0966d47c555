//! Requests to the core through the host's `fetch`, with the application's token.
//!
//! A database belongs to the first user whose token the core accepts, as the folder of a native edge does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};
use js_sys::Uint8Array;
use parking_lot::Mutex;
use send_wrapper::SendWrapper;
use skerry_api::tasks::timeout;
use skerry_channel::message::Answer;
use skerry_edge::limits::EXCHANGE_TIMEOUT;
use skerry_edge::wire::{EnvelopeWire, HttpClient, HttpRequest, HttpResponse, HttpWire, NetworkError, Wire};
use skerry_edge::{Account, CoreError};
use skerry_model::{PluginDigest, PluginName};
use wasm_bindgen::JsCast as _;

use crate::host::{Host, HttpExchange, SharedHost, message};
use crate::modules::Modules;
use crate::storage::{Setting, Storage};

#[derive(PartialEq)]
struct Token {
    text: String,
    /// `None` for a token of Skerry.
    account: Option<Account>,
}

pub(crate) struct Tokens {
    host: SharedHost,
    storage: Arc<Storage>,
    owner: Mutex<Option<Account>>,
    current: Mutex<Option<Arc<Token>>>,
    /// Concurrent requests share one call of the application: some providers allow a refresh only once.
    asking: futures::lock::Mutex<()>,
}

impl Tokens {
    pub(crate) fn open(host: SharedHost, storage: Arc<Storage>) -> Result<Self, skerry_store::Error> {
        let (owner, current) = (Mutex::new(storage.setting(Setting::Account)?), Mutex::default());
        Ok(Self { host, storage, owner, current, asking: Default::default() })
    }

    pub(crate) fn has_owner(&self) -> bool {
        self.owner.lock().is_some()
    }

    /// The next request asks the application again, which may have a token with other claims by then.
    pub(crate) fn forget(&self) {
        self.current.lock().take();
    }

    fn set(&self, token: &str) -> Result<(), CoreError> {
        let token = token.trim();
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(CoreError::Token);
        }
        let token = Token { text: token.to_owned(), account: Account::of(token) };
        self.check_user(&token)?;
        *self.current.lock() = Some(Arc::new(token));
        Ok(())
    }

    fn check_user(&self, token: &Token) -> Result<(), CoreError> {
        self.owner.lock().as_ref().zip(token.account.as_ref()).map_or(Ok(()), |(owner, user)| owner.check_is(user))
    }

    async fn get(&self) -> Result<Option<Arc<Token>>, CoreError> {
        let _turn = self.asking.lock().await;
        // The database may have got its owner since the token was set.
        self.current.lock().take_if(|token| self.check_user(token).is_err());
        if self.current.lock().is_none() {
            let asked = timeout(EXCHANGE_TIMEOUT, self.host.token()).await;
            let token = asked.unwrap_or_else(|_| Err("it did not return in time".into()));
            let token =
                token.map_err(|thrown| CoreError::Credential(format!("token() failed: {}", message(thrown))))?;
            token.as_string().map(|token| self.set(&token)).transpose()?;
        }
        Ok(self.current.lock().clone())
    }

    async fn send(&self, url: &str, request: &HttpRequest, silence: Duration) -> Result<HttpResponse, CoreError> {
        if request.path == skerry_edge::wire::READY {
            return HttpResponse::success(url, silence, fetch(&self.host, url, request, None)).await;
        }
        let mut refused = None;
        loop {
            let token = self.get().await?;
            let is_last_try = match refused.take() {
                Some((same, refusal)) if same == token => {
                    self.current.lock().take();
                    return Err(refusal);
                }
                earlier => earlier.is_some(),
            };
            match HttpResponse::success(url, silence, fetch(&self.host, url, request, token.as_deref())).await {
                Err(refusal @ CoreError::Status { status: 401, .. }) => {
                    self.current.lock().take_if(|current| Some(&*current) == token.as_ref());
                    if is_last_try {
                        return Err(refusal);
                    }
                    refused = Some((token, refusal));
                }
                Ok(response) => return token.map_or(Ok(()), |token| self.bind(&token)).map(|()| response),
                failed => return failed,
            }
        }
    }

    /// Gives the database to the user of a token, before any of their documents is stored.
    fn bind(&self, token: &Token) -> Result<(), CoreError> {
        if let Some(account) = token.account.as_ref().filter(|_| !self.has_owner()) {
            self.storage.set(Setting::Account, account).map_err(|error| CoreError::Credential(error.to_string()))?;
            *self.owner.lock() = Some(account.clone());
        }
        self.check_user(token)
    }
}

struct Client(Arc<Tokens>);

impl HttpClient for Client {
    fn set_token(&self, token: &str) -> Result<(), CoreError> {
        self.0.set(token)
    }

    fn send<'a>(
        &'a self,
        url: &'a str,
        request: &'a HttpRequest,
        silence: Duration,
    ) -> BoxFuture<'a, Result<HttpResponse, CoreError>> {
        Box::pin(SendWrapper::new(self.0.send(url, request, silence)))
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Client")
    }
}

/// A browser has only a few connections to each host, so a forgotten long poll would block other requests.
struct AbortOnDrop(HttpExchange);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn fetch(
    host: &Host,
    url: &str,
    request: &HttpRequest,
    token: Option<&Token>,
) -> Result<HttpResponse, NetworkError> {
    let bearer = token.map(|token| format!("Bearer {}", token.text));
    let authorization = bearer.as_deref().map(|bearer| ("authorization", bearer));
    let headers: BTreeMap<_, _> = request.headers.iter().copied().chain(authorization).collect();
    let (url, body) = (format!("{url}{}", request.path), request.body.as_deref().map(Uint8Array::from));
    let exchange =
        AbortOnDrop(host.request(request.method, &url, &serde_json::to_string(&headers)?, body).map_err(message)?);
    let status = exchange.0.status().await.map_err(message)?.as_f64().unwrap_or_default() as u16;
    let etag = exchange.0.etag();
    let body = stream::try_unfold(exchange, |exchange| async {
        let chunk = exchange.0.read().await.map_err(message)?;
        Ok((!chunk.is_undefined()).then(|| (chunk.unchecked_into::<Uint8Array>().to_vec().into(), exchange)))
    });
    Ok(HttpResponse { status, etag, body: SendWrapper::new(body).boxed() })
}

/// Like the wire of a native edge, but plugins arrive as byte code, together with the module that runs them.
pub(crate) struct JsWire {
    http: HttpWire<Client>,
    modules: Modules,
}

impl JsWire {
    pub(crate) fn new(tokens: Arc<Tokens>, modules: Modules) -> Self {
        Self { http: HttpWire::new(Client(tokens)), modules }
    }
}

impl std::fmt::Debug for JsWire {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.http.fmt(f)
    }
}

impl Wire for JsWire {
    fn set_token(&self, token: &str) -> Result<(), CoreError> {
        self.http.set_token(token)
    }

    fn exchange<'a>(
        &'a self,
        url: &'a str,
        frame: Bytes,
        silence: Duration,
    ) -> BoxFuture<'a, Result<Answer, CoreError>> {
        self.http.exchange(url, frame, silence)
    }

    fn envelopes(&self) -> Option<&dyn EnvelopeWire> {
        self.http.envelopes()
    }

    fn component<'a>(
        &'a self,
        url: &'a str,
        name: &'a PluginName,
        digest: &'a PluginDigest,
    ) -> BoxFuture<'a, Result<Bytes, CoreError>> {
        Box::pin(SendWrapper::new(async move {
            let unreachable = |reason: String| CoreError::Unreachable { url: url.to_owned(), source: reason.into() };
            self.modules.load_sandbox().await.map_err(unreachable)?;
            self.http.bytecode(url, name, digest).await
        }))
    }
}
