//! `skerry bulk`, and the copy of a collection. `skerry_api::cli::transfer::bulk` changes the documents.

use std::io;

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};
use skerry_api::bodies::{Collection, CollectionSpec};
use skerry_api::cli::transfer::bulk::{BulkChange, BulkMode};
use skerry_api::cli::transfer::matches::Matches;
use skerry_api::cli::{Output, Source, complete, transfer};
use skerry_api::client::{self, Client};
use skerry_model::index::IndexDefinition;
use skerry_model::limits::DOCUMENT_BYTES_MAX;
use skerry_model::policy::EngineKind;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{CollectionName, document};

#[derive(Debug, Clone, Subcommand)]
pub(super) enum Bulk {
    /// Delete the documents that match a filter
    #[command(after_help = "Example:\n  skerry bulk delete orders '{\"status\": \"draft\"}'")]
    Delete(Selected),
    /// Change some fields of the documents that match a filter
    #[command(after_help = "Example:\n  skerry bulk patch orders '{\"team\": \"north\"}' '{\"team\": \"coast\"}'")]
    Patch {
        #[command(flatten)]
        selected: Selected,
        /// The new fields as JSON or @FILE; null removes a field (JSON merge patch, RFC 7396)
        patch: Source,
    },
}

#[derive(Debug, Clone, Args)]
pub(super) struct Selected {
    /// Name of the collection
    #[arg(add = complete::collections())]
    collection: CollectionName,
    /// A filter as for `find`: JSON, @FILE, or - for standard input. '{}' matches all documents
    filter: Source,
    /// May stand before the filter, as in `erase`
    #[arg(long = "where", hide = true)]
    _where: bool,
    /// Write nothing: count the documents, and show the first ones
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error(transparent)]
    Transfer(#[from] transfer::Error),
    #[error(transparent)]
    Source(#[from] skerry_api::cli::Error),
    #[error(transparent)]
    Invalid(#[from] Problem),
    #[error("the filter is not valid: it must be a JSON object, and '{{}}' matches all documents")]
    FilterIsNoObject,
    #[error("the patch is not valid: {0}")]
    Patch(#[source] document::Error),
    #[error("the patch is not valid: {0}")]
    RepeatedField(String),
    #[error("{name} cannot be {verb}, because its policy changes documents only by operations")]
    OnlyOperations { name: CollectionName, verb: &'static str },
    #[error("the collection {0} already exists with other settings: choose another name")]
    OtherSettings(CollectionName),
    #[error("a patch has no operators such as {0:?}: give the new fields themselves")]
    Operator(String),
    #[error("the copy needs another name than {0}")]
    SameName(CollectionName),
    #[error("nothing was erased, because nobody has answered yes: a script can pass --yes")]
    NotConfirmed,
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

impl Bulk {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let (Selected { collection, filter, dry_run, .. }, change) = match self {
            Self::Delete(selected) => (selected, BulkChange::Delete),
            Self::Patch { selected, patch } => (selected, BulkChange::Patch(merge_patch(patch, output)?)),
        };
        let filter = read_filter(filter)?;
        if matches!(change, BulkChange::Patch(_)) {
            check_takes_documents(&client.collection(collection).await?, "patched")?;
        }
        Ok(change.run(Matches { client, collection }, &filter, BulkMode::of_user(*dry_run), output).await?)
    }
}

fn check_takes_documents(collection: &Collection, verb: &'static str) -> Result<(), Error> {
    match collection.spec.policy.engine(collection.world) {
        EngineKind::State => Err(Error::OnlyOperations { name: collection.name.clone(), verb }),
        _ => Ok(()),
    }
}

/// Other databases read operators and paths here, which would become fields of every document.
fn merge_patch(source: &Source, output: Output) -> Result<Map<String, Value>, Error> {
    let text = source.read_json(DOCUMENT_BYTES_MAX)?;
    if let Some(found) = skerry_query::repeated_field(&text) {
        return Err(Error::RepeatedField(found));
    }
    let patch = document::parse(&text).map_err(Error::Patch)?;
    for (name, value) in &patch {
        if name.starts_with('$') && value.is_object() {
            return Err(Error::Operator(name.clone()));
        }
        let mut names = value.as_object().into_iter().flat_map(Map::keys).chain([name]);
        if let Some(operator) = names.find(|name| name.starts_with('$')) {
            output.warn(&format!("{operator:?} becomes the name of a field: a patch has no operators"));
        }
        if name.contains('.') {
            output
                .warn(&format!("{name:?} is the name of one field: a patch reaches an inner field by nested objects"));
        }
    }
    Ok(patch)
}

/// `find` also takes `null` for all documents. Here that is refused, because a failed step of a script prints it.
pub(super) fn read_filter(source: &Source) -> Result<Value, Error> {
    Some(source.read_filter()?).filter(Value::is_object).ok_or(Error::FilterIsNoObject)
}

/// The schema and the write rule come last, because old documents need not meet them. A setting that the target has stays.
pub(super) async fn copy(
    source: Matches<'_>,
    to: &CollectionName,
    is_dry_run: bool,
    output: Output,
) -> Result<(), Error> {
    let Matches { client, collection: from } = source;
    if from == to {
        return Err(Error::SameName(to.clone()));
    }
    let original = client.collection(from).await?;
    check_takes_documents(&original, "copied")?;
    // The new documents of Automerge clients must still go to the original.
    let spec = CollectionSpec { inbox: None, ..original.spec };
    let target = match client.collection(to).await {
        Ok(found) if found.spec == spec => Some(to),
        Ok(found) => return Err(Error::OtherSettings(found.name)),
        Err(error) if error.problem().is_none_or(|it| it.kind != ProblemKind::CollectionNotFound) => {
            return Err(error.into());
        }
        Err(_) if is_dry_run => None,
        Err(_) => client.put_collection(to, &spec).await.map(|_| Some(to))?,
    };
    let copied = BulkChange::Copy(target).run(source, &json!({}), BulkMode::of_user(is_dry_run), output).await;
    if !is_dry_run && matches!(copied, Ok(()) | Err(transfer::Error::LeftOut { .. })) {
        copy_settings(client, from, to).await?;
    }
    Ok(copied?)
}

async fn copy_settings(client: &Client, from: &CollectionName, to: &CollectionName) -> Result<(), client::Error> {
    if let (Some(rule), None) = (client.rule(from, None).await?, client.rule(to, None).await?) {
        client.set_rule(to, &rule).await?;
    }
    if let (Some(schema), None) = (client.schema(from).await?, client.schema(to).await?) {
        client.set_schema(to, &schema).await?;
    }
    for index in client.indexes(from).await?.indexes {
        client.create_index(to, &IndexDefinition { name: index.name, fields: index.fields }).await?;
    }
    if let (Some(role), None) =
        (client.settings(from, None).await?.reviewers, client.settings(to, None).await?.reviewers)
    {
        client.set_reviewers(to, Some(&role)).await?;
    }
    let status = client.expiry(from).await?;
    if let (Some(expiry), None, None) = (status.expiry, status.paused, client.expiry(to).await?.expiry) {
        client.set_expiry(to, Some(&expiry)).await?;
    }
    Ok(())
}
