//! Restores collections of a running cluster: compares their documents with those of an earlier moment, and writes the old
//! values of all that differ.
//!
//! 1. **Examine** all collections, and refuse the whole restore if anything would stop one.
//! 2. **Fence** them. No transaction may be undone in part, so the cluster commits none on them meanwhile. A deleted collection
//!    returns in the same step, with all its settings.
//! 3. **Write** each document that differs, even if a plain write has changed it since the comparison. These writes name the fence, so
//!    an administrator's restore passes the rule and the schema that stop other writers.
//! 4. **End** the fences, once all collections are restored.
//!
//! Each step can be repeated, so the same command continues an interrupted restore.

mod compat;
mod differences;
mod erased;
mod past;
mod report;
mod target;
mod writer;

use serde::Serialize;
use skerry_api::cli::{Output, patiently};
use skerry_api::client::{self, Client};
use skerry_model::env::Random;
use skerry_model::policy::Policy;
use skerry_model::problem::ProblemKind;
use skerry_model::request::Address;
use skerry_model::{CollectionName, document};

pub use self::past::Past;
use self::report::Report;
use self::target::Target;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error(transparent)]
    Document(#[from] document::Error),
    #[error(
        "documents of policy {policy} cannot go back, because only its plugin knows how to write a value: read the old values \
         with skerry scan --as-of"
    )]
    NoWayBack { policy: Policy },
    #[error("collection {name} has policy {policy}, but it had {old}: restore it with --into a new collection")]
    OtherPolicy { name: CollectionName, policy: String, old: String },
    #[error(transparent)]
    Schema(#[from] skerry_schema::Error),
    #[error(
        "collection {name} had policy {policy}, but the cluster no longer has that version: deploy it, or create the \
         collection with another policy"
    )]
    NoVersion { name: CollectionName, policy: Policy },
    #[error("nothing was restored, because creating {name} with its old settings needs the right admin")]
    NeedsAdmin { name: CollectionName },
    #[error("document {at}: {reason}")]
    Unwritten { at: Address, reason: Box<Error> },
    #[error("collection {name} had the inbox, which {other} has now: restore it with --into a new collection")]
    Inbox { name: CollectionName, other: CollectionName },
    #[error(
        "nothing was restored, because the schema of {name} refuses old documents: {documents}. The first: {first}. Save the \
         schema with skerry schema show {name}, remove it with skerry schema remove {name}, restore, and set it again"
    )]
    Invalid { name: CollectionName, documents: String, first: String },
    #[error(
        "{reason}. The restore may be done in part, and keep transactions out: run this command again, or keep the \
         documents as they are with skerry restore --collection {names} --abandon"
    )]
    Unfinished { names: String, reason: Box<Error> },
    #[error("cannot write the output: {0}")]
    Output(#[from] std::io::Error),
}

/// What to restore, and where.
#[derive(Debug, Clone)]
pub struct Wanted {
    pub names: Vec<CollectionName>,
    /// Another collection that gets the old documents, and keeps its present ones. `names` must then have a single name.
    pub into: Option<CollectionName>,
    pub is_preview: bool,
}

/// The surroundings of a restore, which a simulation replaces.
#[derive(Clone, Copy)]
pub struct Surroundings<'a> {
    /// The cluster that gets the old documents.
    pub client: &'a Client,
    pub output: Output,
    /// Draws the ids of fences.
    pub random: &'a dyn Random,
}

#[derive(Serialize)]
struct NamedReport<'a> {
    collection: &'a CollectionName,
    #[serde(flatten)]
    report: &'a Report,
}

/// Restores collections. Creates them with their old settings if they do not exist.
///
/// # Errors
/// If the old documents cannot be read or written. Running it again continues an open restore.
pub async fn restore(surroundings: Surroundings<'_>, wanted: &Wanted, past: Past<'_>) -> Result<(), Error> {
    let Surroundings { client, output, .. } = surroundings;
    let (mut targets, into, is_preview) = (Vec::new(), wanted.into.as_ref(), wanted.is_preview);
    for name in &wanted.names {
        targets.push(patiently("checking", Target::examine(surroundings, &past, name, wanted)).await?);
    }
    let reports = if is_preview {
        patiently("comparing", restore_all(&targets, true)).await?
    } else {
        patiently("waiting for transactions", fence_existing(&targets)).await?;
        let names = listed(targets.iter().map(|target| target.written));
        let restored = patiently("restoring", carry_out(&targets)).await;
        restored.map_err(|reason| Error::Unfinished { names, reason: Box::new(reason) })?
    };
    // Versions do not name their transactions, so the cluster cannot tell which other collections belong to these.
    let undoes = into.is_none() && reports.iter().any(Report::has_changes);
    let has_others =
        |all: skerry_api::bodies::Collections| all.collections.iter().any(|it| !wanted.names.contains(&it.name));
    if undoes && client.collections().await.is_ok_and(has_others) {
        output.warn(&format!(
            "only {} {} back: if transactions have written other collections too, name them all in one restore",
            listed(&wanted.names),
            if wanted.names.len() == 1 { "goes" } else { "go" }
        ));
    }
    for (Target { name: collection, .. }, report) in targets.iter().zip(&reports) {
        let prefix = if targets.len() > 1 { format!("{collection}: ") } else { String::new() };
        let lines: Vec<_> =
            report.lines(collection, into, is_preview).iter().map(|line| format!("{prefix}{line}")).collect();
        output.show(&NamedReport { collection, report }, |_| lines.join("\n"))?;
    }
    Ok(())
}

/// Ends the interrupted restore of a collection.
pub(super) async fn abandon(client: &Client, name: &CollectionName, output: Output) -> Result<(), Error> {
    // A restore can also be abandoned where none can begin.
    let lacks_schema = client.restore_of(name).await.is_ok_and(|open| open.is_some_and(compat::needs_settings));
    client.end_restore(name, None).await?;
    if lacks_schema {
        output.warn(&format!("the restore has created {name}, and may not have set its schema and indexes"));
    }
    let abandoned = serde_json::json!({ "abandoned": name });
    Ok(output.show(&abandoned, |_| format!("{name} has no open restore now, and takes transactions"))?)
}

/// Fences all collections that exist, or none. The sender may lack the right to write one.
async fn fence_existing(targets: &[Target<'_>]) -> Result<(), Error> {
    let existing: Vec<_> = targets.iter().filter(|target| !target.is_missing).collect();
    for (at, target) in existing.iter().enumerate() {
        let Err(error) = target.fence().await else { continue };
        // The failed request may have had an effect too. A fence that stays shows in `skerry status`.
        for target in &existing[..=at] {
            drop(target.give_up().await);
        }
        return Err(error);
    }
    Ok(())
}

async fn carry_out(targets: &[Target<'_>]) -> Result<Vec<Report>, Error> {
    for target in targets {
        target.prepare().await?;
    }
    let reports = restore_all(targets, false).await?;
    for target in targets {
        target.finish().await?;
    }
    Ok(reports)
}

async fn restore_all(targets: &[Target<'_>], is_preview: bool) -> Result<Vec<Report>, Error> {
    let mut reports = Vec::new();
    for target in targets {
        reports.push(target.restore(is_preview).await?);
    }
    Ok(reports)
}

/// As `--collection` takes them.
fn listed<'a>(names: impl IntoIterator<Item = &'a CollectionName>) -> String {
    names.into_iter().map(CollectionName::as_str).collect::<Vec<_>>().join(",")
}

fn has_kind(error: &client::Error, kind: ProblemKind) -> bool {
    error.problem().is_some_and(|problem| problem.kind == kind)
}
