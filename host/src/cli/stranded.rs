//! `skerry stranded`: the documents that linked clusters could not merge.

use clap::Subcommand;
use serde_json::json;
use skerry_api::bodies::StrandedDocument;
use skerry_api::cli::{Error, Output, Table, patiently, plain, utc};
use skerry_api::client::Client;

use crate::api::limits::STRANDED_LIMIT_MAX;

/// Stranded documents. Each linked cluster has its own list
#[derive(Debug, Clone, Subcommand)]
pub(super) enum Stranded {
    /// List the stranded documents of this cluster. With --json, each is one line that includes its content
    #[command(visible_alias = "ls", after_help = "Example:\n  skerry stranded list --json > stranded.ndjson")]
    List,
    /// Show the content of a stranded document, and why it is stranded
    #[command(after_help = "Example:\n  skerry stranded show 5f0c1b7e9a2d4c6f8e3a7b1d0c9e2f41")]
    Show {
        /// Id of the entry, from `list`
        id: String,
    },
    /// Delete entries from the list for good. The documents in the collections do not change
    #[command(after_help = "Example:\n  skerry stranded discard 5f0c1b7e9a2d4c6f8e3a7b1d0c9e2f41")]
    Discard {
        /// Ids of the entries, from `list`
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
}

impl Stranded {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        match self {
            Self::List => list(client, output).await?,
            Self::Show { id } => output.show(&patiently("reading", client.stranded_document(id)).await?, show)?,
            Self::Discard { ids } => {
                for id in ids {
                    patiently("discarding", client.discard_stranded_document(id)).await?;
                    output.show(&json!({ "discarded": id }), |_| format!("discarded {id}"))?;
                }
            }
        }
        Ok(())
    }
}

async fn list(client: &Client, output: Output) -> Result<(), Error> {
    let mut table = Table::new(&["ID", "DOCUMENT", "TIME", "KIND"]);
    let (mut after, mut count) = (None::<String>, 0);
    loop {
        let page = patiently("reading", client.stranded_documents(after.as_deref(), STRANDED_LIMIT_MAX)).await?;
        count += page.stranded.len();
        for entry in &page.stranded {
            if output.is_json() {
                output.show(entry, show)?;
            } else {
                table.row([&entry.id, &address(entry), &utc(entry.time), &entry.kind]);
            }
        }
        after = page.after;
        if after.is_none() {
            break;
        }
    }
    if count == 0 {
        output.note("this cluster has no stranded documents");
    } else if !output.is_json() {
        output.line(&table.to_string())?;
    }
    Ok(())
}

fn address(entry: &StrandedDocument) -> String {
    plain(&format!("{}/{}", entry.collection, entry.key))
}

fn show(entry: &StrandedDocument) -> String {
    let content = entry.value.as_ref().map_or_else(|| "(deleted)".to_owned(), |value| json!(value).to_string());
    let mut table = Table::default();
    table.row([&"id", &entry.id]);
    table.row([&"document", &address(entry)]);
    table.row([&"time", &utc(entry.time)]);
    table.row([&"reason", &format!("{} ({})", plain(&entry.detail), entry.kind)]);
    table.row([&"content", &content]);
    table.to_string()
}
