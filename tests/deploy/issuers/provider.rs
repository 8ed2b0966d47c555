//! A small identity provider on loopback.

use std::sync::Arc;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use skerry_model::env::{Clock as _, SystemClock};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

pub(super) struct Published {
    /// The numbers of the keys. `None` while the provider fails.
    pub(super) keys: Option<Vec<u8>>,
    pub(super) fetches: u64,
}

pub(crate) struct Provider {
    pub(crate) url: String,
    pub(super) published: Arc<Mutex<Published>>,
    _runtime: Runtime,
}

fn pair(key: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key; 32]).unwrap()
}

fn key_set(published: &mut Published) -> Result<String, StatusCode> {
    published.fetches += 1;
    let public = |key: &u8| {
        let x = BASE64_URL_SAFE_NO_PAD.encode(pair(*key).public_key());
        json!({ "kty": "OKP", "crv": "Ed25519", "kid": key.to_string(), "x": x })
    };
    let keys: Vec<_> = published.keys.as_ref().ok_or(StatusCode::BAD_GATEWAY)?.iter().map(public).collect();
    Ok(json!({ "keys": keys }).to_string())
}

pub(super) fn in_seconds(seconds: u64) -> u64 {
    SystemClock.now_ms() / 1_000 + seconds
}

impl Provider {
    /// Publishes key 1.
    pub(crate) fn start() -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let published = Arc::new(Mutex::new(Published { keys: Some(vec![1]), fetches: 0 }));
        let discovery = json!({ "issuer": url, "jwks_uri": format!("{url}/keys") }).to_string();
        let served = Arc::clone(&published);
        let router: Router = Router::new()
            .route("/.well-known/openid-configuration", get(discovery))
            .route("/long", get(" ".repeat(300_000)))
            .route("/keys", get(move || std::future::ready(key_set(&mut served.lock()))));
        runtime.spawn(async move { axum::serve(listener, router).await });
        Self { url, published, _runtime: runtime }
    }

    /// A token of `ann`, unless `claims` say otherwise.
    pub(crate) fn token(&self, claims: Value) -> String {
        self.sign(1, json!({}), claims)
    }

    /// `header` and `claims` replace fields of a valid token.
    pub(crate) fn sign(&self, key: u8, header: Value, claims: Value) -> String {
        let part = |mut valid: Value, mut changed: Value| {
            valid.as_object_mut().unwrap().append(changed.as_object_mut().unwrap());
            BASE64_URL_SAFE_NO_PAD.encode(valid.to_string())
        };
        let header = part(json!({ "alg": "EdDSA", "kid": key.to_string() }), header);
        let claims = part(json!({ "iss": self.url, "aud": "skerry", "sub": "ann", "exp": in_seconds(3_600) }), claims);
        let message = format!("{header}.{claims}");
        format!("{message}.{}", BASE64_URL_SAFE_NO_PAD.encode(pair(key).sign(message.as_bytes())))
    }
}
