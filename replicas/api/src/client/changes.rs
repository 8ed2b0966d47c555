//! Follows the change feed of a core node or an edge.

use axum::http::header::{ACCEPT, HeaderValue};
use serde_json::Value;
use skerry_model::CollectionName;

use super::events::Events;
use super::exchange::Request;
use super::{Client, Error, escaped};
use crate::access::CHANGES;
use crate::reconnect::EVENTS;

/// A change feed, from [`Client::changes`].
pub struct ChangeLines {
    client: Client,
    /// Without `since`.
    path: String,
    since: Option<String>,
    events: Option<Events>,
}

impl Client {
    /// The change feed. `since` is `start`, a cursor, or `None` for the moment of the first [`ChangeLines::next`].
    #[must_use]
    pub fn changes(&self, collection: Option<&CollectionName>, prefix: &str, since: Option<String>) -> ChangeLines {
        let collection = collection.map(|name| format!("&collection={name}")).unwrap_or_default();
        let path = format!("{CHANGES}?prefix={}{collection}", escaped(prefix));
        ChangeLines { client: self.clone(), path, since, events: None }
    }
}

impl ChangeLines {
    /// Waits for the next line: a changed document, or a `cursor`.
    ///
    /// # Errors
    /// [`Error`]. The next call connects again, and continues at the last cursor.
    pub async fn next(&mut self) -> Result<Value, Error> {
        let line = self.receive().await.inspect_err(|_| {
            self.events = None;
            self.client.prefer_next_node();
        })?;
        if let Some(cursor) = line["cursor"].as_str() {
            self.since = Some(cursor.to_owned());
        }
        Ok(line)
    }

    async fn receive(&mut self) -> Result<Value, Error> {
        let events = match &mut self.events {
            Some(events) => events,
            closed => {
                let since = self.since.as_ref().map(|since| format!("&since={}", escaped(since))).unwrap_or_default();
                let request = Request::get(format!("{}{since}", self.path));
                let request = request.header(ACCEPT, HeaderValue::from_static(EVENTS)).endless();
                closed.insert(self.client.send(request).await?.into_events()?)
            }
        };
        events.next(&["change", "position"]).await
    }
}
