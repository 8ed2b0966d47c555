//! The command `watch`, the same for core and edge.

use clap::Args;
use serde_json::Value;
use skerry_model::CollectionName;
use tokio::time::sleep;

use super::output::{Output, patiently, plain};
use super::{Error, complete};
use crate::client::Client;
use crate::limits::RECONNECT_PAUSE;

/// Print documents as they change
#[derive(Debug, Clone, Args)]
pub struct Watch {
    /// The collection to watch [default: all]
    #[arg(add = complete::collections())]
    collection: Option<CollectionName>,
    /// Watch only documents whose keys begin with this text
    #[arg(long, default_value = "")]
    prefix: String,
    /// Continue at a cursor that --json has printed, or begin with all documents at `start` [default: now]
    #[arg(long, value_name = "CURSOR")]
    since: Option<String>,
}

impl Watch {
    /// Runs until an error. After the first line, it reconnects at temporary errors.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let mut lines = client.changes(self.collection.as_ref(), &self.prefix, self.since.clone());
        let mut line = patiently("connecting", lines.next()).await?;
        output.note("watching for changes, until Ctrl-C");
        loop {
            if output.is_json() || line["key"].is_string() {
                output.show(&line, for_people)?;
            }
            let mut next = lines.next().await;
            if let Some(error) = next.as_ref().err().filter(|error| error.is_temporary()) {
                output.warn(&format!("reconnecting: {error}"));
            }
            while next.as_ref().is_err_and(|error| error.is_temporary()) {
                sleep(RECONNECT_PAUSE).await;
                next = lines.next().await;
            }
            line = next?;
        }
    }
}

fn for_people(change: &Value) -> String {
    let content = match &change["value"] {
        Value::Null if change["unsubscribed"] == true => "unsubscribed".to_owned(),
        Value::Null => "deleted".to_owned(),
        value => value.to_string(),
    };
    let state = if change["state"] == "provisional" { "  (provisional)" } else { "" };
    let [collection, key] = ["collection", "key"].map(|field| change[field].as_str().unwrap_or_default());
    plain(&format!("{collection}/{key}  {content}{state}"))
}
