//! `skerry schema`: the JSON Schemas of collections.

use std::io;

use clap::Subcommand;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Map, Value, json};
use skerry_api::cli::{Output, Source, complete, patiently, plain};
use skerry_api::client::{self, Client};
use skerry_api::limits::SCHEMA_BODY_BYTES_MAX;
use skerry_api::schemas::InvalidDocument;
use skerry_model::{CollectionName, document};

#[derive(Debug, Clone, Subcommand)]
pub(super) enum Schema {
    /// Set the schema for later writes. Existing documents stay as they are
    #[command(after_help = "Example:\n  skerry schema set stock '{\"required\": [\"name\"]}' --dry-run")]
    Set {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
        /// The JSON Schema: JSON, @FILE, or - for standard input
        schema: Source,
        /// Change nothing, and list the documents that break this schema. Fails if there are any
        #[arg(long)]
        dry_run: bool,
    },
    /// Print the schema of a collection
    #[command(after_help = "Example:\n  skerry schema show stock")]
    Show {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
    },
    /// Remove the schema of a collection
    #[command(after_help = "Example:\n  skerry schema remove stock")]
    Remove {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
    },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error("the schema: {0}")]
    Source(#[from] skerry_api::cli::Error),
    #[error("the schema: {0}")]
    Syntax(#[from] document::Error),
    #[error("{0} has no schema")]
    Missing(CollectionName),
    #[error("the schema would not take {invalid} of {checked} documents; nothing was changed")]
    Invalid { invalid: usize, checked: u64 },
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

impl Schema {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        match self {
            Self::Set { collection, schema, dry_run } => {
                let schema = document::parse(&schema.read_json(SCHEMA_BODY_BYTES_MAX)?)?;
                warn_of_idle_keywords(&schema, output);
                if *dry_run {
                    return list_invalid(client, collection, &schema, output).await;
                }
                patiently("changing", client.set_schema(collection, &schema)).await?;
                output.show(&json!({ "set": collection }), |_| format!("set the schema of {collection}"))?;
            }
            Self::Show { collection } => {
                let found = patiently("reading", client.schema(collection)).await?;
                let schema = Value::Object(found.ok_or_else(|| Error::Missing(collection.clone()))?);
                output.show(&schema, |schema| format!("{schema:#}"))?;
            }
            Self::Remove { collection } => {
                patiently("changing", client.remove_schema(collection)).await?;
                output.show(&json!({ "removed": collection }), |_| format!("removed the schema of {collection}"))?;
            }
        }
        Ok(())
    }
}

fn warn_of_idle_keywords(schema: &Map<String, Value>, output: Output) {
    // The core decides whether the schema is valid.
    if let Ok(text) = document::View::of(schema)
        && let Ok(schema) = skerry_schema::Schema::compiled(&text)
    {
        for warning in schema.warnings() {
            output.warn(&plain(&warning));
        }
    }
}

async fn list_invalid(
    client: &Client,
    collection: &CollectionName,
    schema: &Map<String, Value>,
    output: Output,
) -> Result<(), Error> {
    let style = ProgressStyle::with_template("{spinner} {pos} documents checked, {elapsed}").expect("it parses");
    let bar = ProgressBar::new_spinner().with_style(style);
    let (mut cursor, mut invalid) = (None::<String>, 0);
    loop {
        let page = client.try_schema(collection, schema, cursor.as_deref()).await?;
        bar.suspend(|| page.invalid.iter().try_for_each(|document| output.show(document, lines)))?;
        bar.inc(page.checked);
        invalid += page.invalid.len();
        cursor = page.cursor;
        if cursor.is_none() {
            break;
        }
    }
    let checked = bar.position();
    bar.finish_and_clear();
    if invalid > 0 {
        return Err(Error::Invalid { invalid, checked });
    }
    output.note(&format!("the schema would take all {checked} documents; nothing was changed"));
    Ok(())
}

fn lines(InvalidDocument { key, violations }: &InvalidDocument) -> String {
    violations.iter().map(|violation| plain(&format!("{key}: {violation}"))).collect::<Vec<_>>().join("\n")
}
