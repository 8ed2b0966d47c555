//! `skerry history`.

use clap::Args;
use skerry_api::bodies::PastVersion;
use skerry_api::cli::{Error, Output, Table, complete, patiently, plain, utc};
use skerry_api::client::Client;
use skerry_model::request::Address;
use skerry_model::{CollectionName, DocumentKey};

use crate::api::limits::{HISTORY_LIMIT_DEFAULT, HISTORY_LIMIT_MAX};

/// List the versions of a document, newest first
#[derive(Debug, Clone, Args)]
pub(super) struct History {
    /// The collection of the document
    #[arg(add = complete::collections())]
    collection: CollectionName,
    /// The key of the document
    #[arg(add = complete::keys())]
    key: DocumentKey,
    /// Print the document of each version too
    #[arg(long)]
    values: bool,
    /// List at most this many versions
    #[arg(long, default_value_t = HISTORY_LIMIT_DEFAULT, value_name = "N")]
    limit: usize,
}

impl History {
    /// Prints each page as soon as it has arrived, so that only one is in memory.
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let at = Address { collection: self.collection.clone(), key: self.key.clone() };
        let mut left = self.limit;
        let mut cursor = None;
        let mut table = Table::new(&["WRITTEN", "BY", "CONFLICTS", "SCN", "DOCUMENT"]);
        while left > 0 {
            let limit = left.min(HISTORY_LIMIT_MAX);
            let page =
                patiently("reading", client.history_with_users(&at, self.values, limit, cursor.as_deref())).await?;
            left -= page.versions.len().min(left);
            for version in &page.versions {
                if output.is_json() {
                    output.show(version, |_| String::new())?;
                } else {
                    let conflicts = if version.conflicts == 0 { String::new() } else { version.conflicts.to_string() };
                    let scn = version.scn.rsplit('.').next().unwrap_or_default();
                    table.row([&utc(version.time), &plain(&version.author()), &conflicts, &scn, &document(version)]);
                }
            }
            if !output.is_json() && !page.versions.is_empty() {
                output.line(&std::mem::take(&mut table).to_string())?;
            }
            cursor = page.cursor;
            if cursor.is_none() {
                return Ok(());
            }
        }
        output.note(&format!("there are more than {} versions: list more with --limit", self.limit));
        Ok(())
    }
}

fn document(version: &PastVersion) -> String {
    let document = match &version.value {
        Some(value) => serde_json::to_string(value).expect("JSON that was read can be written"),
        None if version.deleted => "deleted".to_owned(),
        None => String::new(),
    };
    match &version.fallback {
        Some(reason) => format!("{document}  (the plugin did not decide: {})", plain(reason)).trim_start().to_owned(),
        None => document,
    }
}
