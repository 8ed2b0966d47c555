//! `skerry stranded`: the refused work of edges, and the documents that linked clusters could not merge.

use std::collections::{BTreeMap, BTreeSet};

use clap::Subcommand;
use serde::Serialize;
use serde_json::{Map, Value, json};
use skerry_api::bodies::{StrandedDocument, Wanted};
use skerry_api::claims::{ClaimedWrite, FieldChoice, PreviewedWrite, StrandedWithClaim, WorkDecision, WorkEffect};
use skerry_api::cli::{Error, Output, Table, patiently, plain, utc, values};
use skerry_api::client::{self, Client};
use skerry_model::document;
use skerry_model::problem::Problem;

use crate::api::limits::STRANDED_LIMIT_MAX;

/// Refused work and stranded documents. Each linked cluster has its own list
#[derive(Debug, Clone, Subcommand)]
pub(super) enum Stranded {
    /// List the stranded documents of this cluster. With --json, each is one line that includes its content
    #[command(visible_alias = "ls", after_help = "Example:\n  skerry stranded list --json > stranded.ndjson")]
    List {
        /// List who has applied, retried or discarded refused work. With --json, recently discarded work has its content
        #[arg(long)]
        decided: bool,
    },
    /// Show the content of a stranded document, why it is stranded, and what applying it would change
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
        /// Apply only this field of each entry, and discard the others: such as notes or /notes. Repeat the option for each field.
        /// For another document of a transaction, write COLLECTION/KEY:/notes
        #[arg(long, value_name = "POINTER", value_parser = chosen_field)]
        field: Vec<String>,
    },
    /// Remove entries from the list without applying them. The documents in the collections do not change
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
            Self::List { decided: false } => list(client, output).await?,
            Self::List { decided: true } => list_decided(client, output).await?,
            Self::Show { id } => {
                let entry = patiently("reading", client.stranded_with_claim(id)).await?;
                let preview = match entry.claim {
                    Some(_) => patiently("reading", client.preview_work(id)).await?.map(|preview| preview.writes),
                    None => None,
                };
                let shown = Shown { entry, preview: preview.unwrap_or_default() };
                output.show(&shown, |shown| show(&shown.entry) + &show_preview(shown))?;
            }
            Self::Apply { ids, field } => {
                for id in ids {
                    match &field[..] {
                        [] => patiently("applying", client.apply_stranded_document(id)).await?,
                        fields => patiently("applying", apply_fields(client, id, fields)).await?,
                    }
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

#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    entry: StrandedWithClaim,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    preview: Vec<PreviewedWrite>,
}

fn chosen_field(text: &str) -> Result<String, Problem> {
    if text.contains(":/") { Ok(text.to_owned()) } else { values::pointer(text) }
}

async fn apply_fields(client: &Client, id: &str, chosen: &[String]) -> Result<(), client::Error> {
    let StrandedDocument { collection, key, .. } = client.stranded_with_claim(id).await?.document;
    let listed = format!("{collection}/{key}");
    let mut fields = BTreeMap::<_, Vec<_>>::new();
    for field in chosen {
        let (document, pointer) = match field.find(":/").filter(|_| !field.starts_with('/')) {
            Some(colon) => (&field[..colon], &field[colon + 1..]),
            None => (&listed[..], &field[..]),
        };
        fields.entry(document.to_owned()).or_default().push(pointer.to_owned());
    }
    client.apply_fields(id, &FieldChoice { fields }).await
}

fn show_preview(Shown { entry, preview }: &Shown) -> String {
    let mut lines = Vec::new();
    for (claimed, write) in entry.claim.iter().flat_map(|claim| &claim.writes).zip(preview) {
        let PreviewedWrite { collection, key, present, effect } = write;
        let at = format!("{collection}/{key}");
        match effect {
            WorkEffect::Unchanged => lines.push(format!("applying leaves {at} as it is")),
            WorkEffect::Deleted => lines.push(format!("applying deletes {at}")),
            WorkEffect::Operated { operation } => lines.push(format!("applying operates on {at}: {operation}")),
            WorkEffect::Written { value } => {
                lines.push(format!("applying {} {at}:", if present.is_some() { "changes" } else { "creates" }));
                lines.extend(changed_fields(present.as_ref(), value, |_| true));
            }
            WorkEffect::Refused { detail } => {
                lines.push(format!("{at}: {detail}"));
                let choices = claimed.choices(present.as_ref());
                let is_choice = |pointer: &String| choices.contains(pointer);
                lines.extend(claimed.value.iter().flat_map(|value| changed_fields(present.as_ref(), value, is_choice)));
            }
        }
    }
    lines.iter().flat_map(|line| ["\n".to_owned(), plain(line)]).collect()
}

/// A line with both values for each field at the top that differs.
fn changed_fields(
    before: Option<&Map<String, Value>>,
    after: &Map<String, Value>,
    is_shown: impl Fn(&String) -> bool,
) -> Vec<String> {
    let names: BTreeSet<_> = before.into_iter().flat_map(Map::keys).chain(after.keys()).collect();
    let text = |value: Option<&Value>| value.map_or_else(|| "(none)".to_owned(), Value::to_string);
    let line = |name: &String| {
        let pointer = document::pointer(std::slice::from_ref(name));
        let old = before.and_then(|before| before.get(name));
        let is_listed = old != after.get(name) && is_shown(&pointer);
        is_listed.then(|| format!("  {pointer}: {} -> {}", text(old), text(after.get(name))))
    };
    names.into_iter().filter_map(line).collect()
}

async fn list_decided(client: &Client, output: Output) -> Result<(), Error> {
    let mut table = Table::new(&["ID", "DOCUMENT", "TIME", "OUTCOME", "BY", "CLAIMED BY"]);
    let mut after = None::<String>;
    loop {
        let page = patiently("reading", client.decided_work(after.as_deref(), STRANDED_LIMIT_MAX)).await?.decided;
        for decision @ WorkDecision { id, outcome, by, time, writer, documents, .. } in &page {
            if output.is_json() {
                output.show(decision, |_| String::new())?;
            } else {
                let document = documents.first().map(|first| plain(first)).unwrap_or_default();
                table.row([id, &document, &utc(*time), outcome, &plain(by), &plain(writer)]);
            }
        }
        let Some(last) = page.last() else { break };
        after = Some(last.id.clone());
    }
    if after.is_none() {
        output.note("nobody has decided about refused work in this cluster");
    } else if !output.is_json() {
        output.line(&table.to_string())?;
    }
    Ok(())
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
