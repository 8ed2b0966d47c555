//! `skerry stranded`: the refused work of edges, and the documents that linked clusters could not merge.

use clap::Subcommand;
use serde_json::json;
use skerry_api::bodies::{StrandedDocument, Wanted};
use skerry_api::claims::{ClaimedWrite, StrandedWithClaim};
use skerry_api::cli::{Error, Output, Table, patiently, plain, utc};
use skerry_api::client::{self, Client};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Consistency};

use crate::api::limits::STRANDED_LIMIT_MAX;

/// Refused work and stranded documents. Each linked cluster has its own list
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
    /// Apply the refused work of edges as your own writes, merged with what others have written since. The write rule judges them
    #[command(after_help = "Example:\n  skerry stranded apply 5f0c1b7e9a2d4c6f8e3a7b1d0c9e2f41")]
    Apply {
        /// Ids of the entries, from `list`
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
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
            Self::Show { id } => {
                let entry = patiently("reading", client.stranded_with_claim(id)).await?;
                let overlaps = patiently("reading", overlaps(client, &entry)).await?;
                output.show(&entry, |entry| show(entry) + &overlaps)?;
            }
            Self::Apply { ids } => {
                for id in ids {
                    patiently("applying", client.apply_stranded_document(id)).await?;
                    output.show(&json!({ "applied": id }), |_| format!("applied {id}"))?;
                }
            }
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

/// A line for each document of an entry in which applying may replace newer values.
async fn overlaps(client: &Client, entry: &StrandedWithClaim) -> Result<String, client::Error> {
    let mut lines = String::new();
    for write in entry.claim.iter().flat_map(|claim| &claim.writes) {
        let at = Address { collection: write.collection.clone(), key: write.key.clone() };
        let is_gone =
            |problem: &Problem| matches!(problem.kind, ProblemKind::DocumentNotFound | ProblemKind::CollectionNotFound);
        let line = match client.get(&at, Consistency::Linearizable).await {
            Err(error) if error.problem().is_some_and(is_gone) => {
                write.base.as_ref().map(|_| format!("{at} does not exist now"))
            }
            read => Some(write.overlaps(&read?.view.object().unwrap_or_default()))
                .filter(|fields| !fields.is_empty())
                .map(|fields| format!("others have written to {at} since: {}", json!(fields))),
        };
        lines.extend(line.map(|line| format!("\n{}", plain(&line))));
    }
    Ok(lines)
}

async fn list(client: &Client, output: Output) -> Result<(), Error> {
    let mut table = Table::new(&["ID", "DOCUMENT", "TIME", "KIND", "CLAIMED BY"]);
    let (mut after, mut count) = (None::<String>, 0);
    loop {
        let page = patiently("reading", client.all_stranded(after.as_deref(), STRANDED_LIMIT_MAX)).await?;
        count += page.stranded.len();
        for whole @ StrandedWithClaim { document: entry, claim } in &page.stranded {
            if output.is_json() {
                output.show(whole, show)?;
            } else {
                let writer = claim.as_ref().map(|claim| plain(&claim.writer)).unwrap_or_default();
                table.row([&entry.id, &address(entry), &utc(entry.time), &entry.kind, &writer]);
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

fn show(StrandedWithClaim { document: entry, claim }: &StrandedWithClaim) -> String {
    let mut table = Table::default();
    table.row([&"id", &entry.id]);
    table.row([&"document", &address(entry)]);
    table.row([&"time", &utc(entry.time)]);
    table.row([&"reason", &format!("{} ({})", plain(&entry.detail), entry.kind)]);
    let Some(claim) = claim else {
        table.row([
            &"content",
            &entry.value.as_ref().map_or_else(|| "(deleted)".to_owned(), |value| json!(value).to_string()),
        ]);
        return table.to_string();
    };
    let claimant = format!("{} at {}; nothing else here is verified", plain(&claim.writer), claim.replica);
    table.row([&"claimed by", &claimant]);
    table.row([&"written", &utc(claim.time)]);
    for ClaimedWrite { collection, key, base, wanted, .. } in &claim.writes {
        let (verb, value) = match wanted {
            Wanted::Put(value) => ("put", Some(value)),
            Wanted::Patch(value) => ("patch", Some(value)),
            Wanted::Operation(value) | Wanted::Settle(value) => ("operate on", Some(value)),
            Wanted::Delete => ("delete", None),
        };
        table.row([
            &verb,
            &plain(&format!("{collection}/{key} {}", value.map(ToString::to_string).unwrap_or_default())),
        ]);
        if let Some(base) = base {
            table.row([&"  base", &plain(&json!(base).to_string())]);
        }
    }
    table.to_string()
}
