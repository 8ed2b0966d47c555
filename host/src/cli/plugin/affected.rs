//! `skerry plugin affected`: the documents that a person must check after a rollback.

use skerry_api::bodies::RolledBack;
use skerry_api::cli::{Output, Table, patiently};
use skerry_api::client::Client;
use skerry_model::problem::ProblemKind;
use skerry_model::{PluginDigest, PluginName};

use super::Error;

/// Prints while it reads, because every document that has changed since the deployment must be loaded.
pub(super) async fn list(
    client: &Client,
    name: &PluginName,
    mut version: Option<PluginDigest>,
    output: Output,
) -> Result<(), Error> {
    let mut table = Table::new(&["DOCUMENT", "BUILDS ON A DECISION"]);
    let (mut cursor, mut examined, mut found) = (None, 0, 0);
    loop {
        let progress = format!("looking for affected documents, {examined} examined");
        let page = patiently(progress, client.affected(name, version, cursor.as_deref())).await?;
        for document in &page.documents {
            if output.is_json() {
                output.show(document, |_| String::new())?;
            } else {
                let (how, deleted) = (if document.certain { "yes" } else { "possibly" }, document.deleted);
                let how = format!("{how}{}", if deleted { ", and is deleted" } else { "" });
                table.row([&format!("{}/{}", document.collection, document.key), &how]);
            }
        }
        if !output.is_json() && !page.documents.is_empty() {
            output.line(&std::mem::take(&mut table).to_string())?;
        }
        (version, cursor) = (Some(page.version), page.cursor);
        (examined, found) = (examined + page.examined, found + page.documents.len());
        if cursor.is_none() {
            break;
        }
    }
    output.note(&match found {
        0 => format!("none of {examined} documents builds on a decision of that version"),
        _ => format!("check these {found} of {examined} documents by hand: `skerry history` shows their versions"),
    });
    Ok(())
}

/// The rollback has succeeded, so a failure here is only a warning.
pub(super) async fn after_rollback(client: &Client, done: &RolledBack, output: Output) {
    let later = format!(
        "`skerry plugin affected {} --by {}` lists the documents that a rollback cannot repair",
        done.name, done.replaced
    );
    if output.is_json() {
        return output.note(&later);
    }
    match list(client, &done.name, Some(done.replaced), output).await {
        Ok(()) => output.note(&format!("edges that are offline may add more: {later}")),
        // A merge policy makes no decisions.
        Err(error) if error.problem().is_some_and(|problem| problem.kind == ProblemKind::Refused) => {}
        Err(error) => output.warn(&format!("warning: {error}; {later}")),
    }
}
