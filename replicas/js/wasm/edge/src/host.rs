//! What JavaScript provides: a file, HTTP, the application's token, and the other modules.

use std::ops::Deref;
use std::sync::Arc;

use js_sys::Uint8Array;
use send_wrapper::SendWrapper;
use skerry_api::tasks::Instant;
use skerry_model::env::Clock;
use wasm_bindgen::prelude::{JsCast as _, JsValue, wasm_bindgen};

#[wasm_bindgen]
extern "C" {
    /// The interface `Host` of the TypeScript package.
    pub type Host;

    #[wasm_bindgen(method, catch)]
    pub(crate) fn size(this: &Host) -> Result<f64, JsValue>;
    #[wasm_bindgen(method, catch)]
    pub(crate) fn read(this: &Host, at: f64, into: &mut [u8]) -> Result<(), JsValue>;
    #[wasm_bindgen(method, catch)]
    pub(crate) fn write(this: &Host, at: f64, bytes: &[u8]) -> Result<(), JsValue>;
    #[wasm_bindgen(method, catch)]
    pub(crate) fn truncate(this: &Host, size: f64) -> Result<(), JsValue>;
    #[wasm_bindgen(method, catch)]
    pub(crate) fn flush(this: &Host) -> Result<(), JsValue>;

    #[wasm_bindgen(method, catch)]
    pub(crate) async fn token(this: &Host) -> Result<JsValue, JsValue>;
    #[wasm_bindgen(method, catch)]
    pub(crate) fn request(
        this: &Host,
        method: &str,
        url: &str,
        headers: &str,
        body: Option<Uint8Array>,
    ) -> Result<HttpExchange, JsValue>;

    #[wasm_bindgen(method, catch)]
    pub(crate) async fn load(this: &Host, module: &str) -> Result<JsValue, JsValue>;
    #[wasm_bindgen(method, catch, js_name = loadPlugin)]
    pub(crate) fn load_plugin(this: &Host, profile: &str, bytecode: &[u8]) -> Result<String, JsValue>;
    #[wasm_bindgen(method, catch, js_name = callPlugin)]
    pub(crate) fn call_plugin(this: &Host, request: &str) -> Result<String, JsValue>;
    #[wasm_bindgen(method, catch, js_name = checkWrite)]
    pub(crate) fn check_write(
        this: &Host,
        schema: &str,
        before: Option<String>,
        after: Option<String>,
    ) -> Result<String, JsValue>;

    #[wasm_bindgen(method, catch)]
    pub(crate) async fn blob(
        this: &Host,
        operation: &str,
        name: &str,
        at: usize,
        argument: JsValue,
    ) -> Result<JsValue, JsValue>;

    #[wasm_bindgen(method)]
    pub(crate) fn log(this: &Host, level: &str, message: &str);
    #[wasm_bindgen(method)]
    pub(crate) fn panicked(this: &Host, message: &str);

    /// One HTTP request and its response.
    pub(crate) type HttpExchange;

    #[wasm_bindgen(method, catch)]
    pub(crate) async fn status(this: &HttpExchange) -> Result<JsValue, JsValue>;
    #[wasm_bindgen(method)]
    pub(crate) fn etag(this: &HttpExchange) -> Option<String>;
    #[wasm_bindgen(method, catch)]
    pub(crate) async fn read(this: &HttpExchange) -> Result<JsValue, JsValue>;
    #[wasm_bindgen(method)]
    pub(crate) fn abort(this: &HttpExchange);
}

/// The edge's traits demand `Send`. The module has only one thread.
#[derive(Clone)]
pub(crate) struct SharedHost(Arc<SendWrapper<Host>>);

impl SharedHost {
    pub(crate) fn new(host: Host) -> Self {
        Self(Arc::new(SendWrapper::new(host)))
    }
}

impl Deref for SharedHost {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.0
    }
}

impl std::fmt::Debug for SharedHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Host")
    }
}

/// The text of an exception.
pub(crate) fn message(thrown: JsValue) -> String {
    let of_error = thrown.dyn_ref::<js_sys::Error>().and_then(|error| error.to_string().as_string());
    of_error.or_else(|| thrown.as_string()).unwrap_or_else(|| format!("{thrown:?}"))
}

pub(crate) struct JsClock(Instant);

impl JsClock {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }
}

impl Clock for JsClock {
    fn now_ms(&self) -> u64 {
        js_sys::Date::now() as u64
    }

    fn counted_ms(&self) -> u64 {
        u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}
