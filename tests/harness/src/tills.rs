//! Tills that sell articles over HTTP, under the resolver `stock` or the policy `counter`.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use crate::processes::http_client;

/// `stock` as a resolver of fields, which users have deployed.
pub const RELEASED_STOCK: &[u8] = include_bytes!("../../../plugins/runtime/tests/released/stock.wasm");

/// A client of one node or edge. Its methods panic if a request fails.
pub struct Till {
    server: String,
    /// The URL of the collection's documents.
    url: String,
    client: reqwest::Client,
    runtime: Runtime,
}

impl Till {
    #[must_use]
    pub fn new(url: &str, collection: &str) -> Self {
        Self {
            server: url.to_owned(),
            url: format!("{url}/v1/collections/{collection}/documents"),
            // The runtime runs only during requests, so the client does not notice when a server closes an idle connection.
            client: http_client()
                .pool_idle_timeout(Duration::from_secs(1))
                .build()
                .expect("the client needs no certificates"),
            runtime: Builder::new_current_thread().enable_all().build().expect("a runtime starts"),
        }
    }

    pub fn stock_up(&self, article: &str, remaining: i64) {
        let request = self.client.put(format!("{}/{article}", self.url)).json(&json!({ "remaining": remaining }));
        let answer = self.runtime.block_on(async { request.send().await?.error_for_status() });
        answer.expect("the article is stored");
    }

    /// Reads the stock and writes a lower one, until nothing has come in between.
    pub fn sell(&self, article: &str, count: i64) {
        loop {
            let (etag, item) = self.read(article);
            let sale = json!({ "remaining": number(&item, "remaining") - count });
            let request = self.client.patch(format!("{}/{article}", self.url)).header("if-match", etag).json(&sale);
            let status = self.runtime.block_on(async { request.send().await }).expect("the till answers").status();
            if status != 412 {
                return assert_eq!(status, 200);
            }
        }
    }

    /// Changes an article of the policy `counter`.
    pub fn increment(&self, article: &str, by: i64) {
        let request = self.client.post(format!("{}/{article}/operations", self.url)).json(&json!({ "inc": by }));
        let answer = self.runtime.block_on(async { request.send().await?.error_for_status() });
        answer.expect("the counter is changed");
    }

    #[must_use]
    pub fn counter(&self, article: &str) -> i64 {
        number(&self.read(article).1, "value")
    }

    /// What remains, less what was oversold.
    #[must_use]
    pub fn stock(&self, article: &str) -> i64 {
        let (_, item) = self.read(article);
        number(&item, "remaining") - number(&item, "oversold")
    }

    pub fn set_online(&self, is_online: bool) {
        self.post(if is_online { "/v1/sync/online" } else { "/v1/sync/offline" });
    }

    /// Waits until the edge has sent its changes and has those of the core.
    pub fn sync(&self) {
        self.post("/v1/sync");
    }

    fn post(&self, path: &str) {
        let request = self.client.post(format!("{}{path}", self.server));
        self.runtime.block_on(async { request.send().await?.error_for_status() }).expect("the edge answers");
    }

    fn read(&self, article: &str) -> (reqwest::header::HeaderValue, Value) {
        let read = self.runtime.block_on(async {
            let answer = self.client.get(format!("{}/{article}", self.url)).send().await?.error_for_status()?;
            Ok::<_, reqwest::Error>((answer.headers()["etag"].clone(), answer.json().await?))
        });
        read.expect("the article can be read")
    }
}

/// Brings tills online and syncs them twice, since the first one must also get the sales of the last.
pub fn sync_all(tills: &[Till]) {
    for till in tills.iter().chain(tills) {
        till.set_online(true);
        till.sync();
    }
}

fn number(item: &Value, field: &str) -> i64 {
    item[field].as_i64().unwrap_or_default()
}
