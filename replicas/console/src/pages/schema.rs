//! Shows, tries and changes the JSON Schema of a collection.

use axum::http::Method;
use bytes::Bytes;
use maud::{Markup, html};
use serde_json::Value;
use skerry_api::schemas::{CollectionSchema, SchemaTrial};
use skerry_model::CollectionName;
use skerry_model::problem::Problem;
use skerry_model::request::Address;

use super::collections::{self, Tab};
use crate::api::{Api, json, malformed, parameter};
use crate::html::{Form, button, count, done, editable, table, text};
use crate::limits::{LISTED_MAX, TRIED_DOCUMENTS_TARGET};
use crate::links::{Action, Page};
use crate::values;

const EXAMPLE: &str = r#"{"required": ["name"], "properties": {"price": {"type": "number", "minimum": 0}}}"#;

fn path(collection: &CollectionName) -> String {
    format!("/v1/collections/{collection}/schema")
}

/// Null if there is no schema.
fn read(api: &Api, collection: &CollectionName) -> Result<Value, Problem> {
    Ok(api.get::<CollectionSchema>(&path(collection))?.schema.into())
}

pub(super) fn page(api: &Api, name: &CollectionName) -> Result<Markup, Problem> {
    let (collection, schema) = (collections::read(api, name)?, read(api, name)?);
    let content = if schema.is_null() { String::new() } else { editable(&schema) };
    Ok(html! {
        (collections::heading(api, &collection, Tab::Schema, html! {}))
        section class="card" data-key="schema" {
            @if schema.is_null() { p { "There is no schema, so the collection takes any document." } }
            @if api.may_change_catalog() {
                form class="stack" action=(Action::SetSchema { collection: name.clone() }) method="post" {
                    input type="hidden" name="seen" value=(schema.to_string());
                    label {
                        "The JSON Schema for later writes. Save an empty text to remove it."
                        textarea name="schema" rows="16" spellcheck="false" placeholder=(EXAMPLE) { (content) }
                    }
                    div class="row" {
                        button class="primary" { "Save" }
                        button formaction=(Action::TrySchema { collection: name.clone(), cursor: None }) {
                            "Check the documents"
                        }
                    }
                    div class="result" aria-live="polite" {}
                }
            } @else {
                @if !schema.is_null() { pre { (content) } }
                p class="quiet" { "An administrator sets the schema at the core." }
            }
        }
    })
}

pub(super) fn set(api: &Api, collection: CollectionName, form: &Form) -> Result<Markup, Problem> {
    let wanted = if form.text("schema").is_empty() { Value::Null } else { form.json("schema", "the schema")? };
    let version = api.send(Method::GET, &collections::path(&collection), Bytes::new())?.etag();
    let present = read(api, &collection)?;
    if present != form.json("seen", "the earlier schema")? {
        if !form.text("undo").is_empty() {
            return Err(malformed("somebody else has changed the schema meanwhile"));
        }
        return Ok(html! {
            div class="callout warning stack" {
                p { strong { "Somebody else has changed the schema." } " Your text would change theirs like this:" }
                (values::differences(Some(&present), Some(&wanted)))
                // Of two fields with one name, the script sends the last.
                input type="hidden" name="seen" value=(present.to_string());
                div { button { "Overwrite their version" } }
            }
        });
    }
    let (method, body, result) = match wanted {
        Value::Null => (Method::DELETE, Bytes::new(), "Removed the schema."),
        _ => (Method::PUT, json(&wanted), "Saved the schema."),
    };
    api.send_if(version.as_ref(), method, &path(&collection), body)?;
    let saved = read(api, &collection).unwrap_or(wanted);
    let undo =
        button(&Action::SetSchema { collection }, "Undo", &[("schema", &present), ("seen", &saved), ("undo", &true)]);
    Ok(done(html! { div class="row" { strong { (result) } (undo) } }))
}

pub(super) fn dry_run(
    api: &Api,
    collection: CollectionName,
    mut cursor: Option<String>,
    form: &Form,
) -> Result<Markup, Problem> {
    let (schema, noun) =
        (form.json("schema", "the schema")?, if cursor.is_some() { "further document" } else { "document" });
    let (mut checked, mut invalid) = (0, Vec::new());
    loop {
        let route = format!("{}/dry-run?{}", path(&collection), parameter("cursor", cursor.as_deref()));
        let page: SchemaTrial = api.post(&route, &schema)?.json()?;
        (checked, cursor) = (checked + page.checked, page.cursor);
        invalid.extend(page.invalid);
        if cursor.is_none() || invalid.len() >= LISTED_MAX || checked >= TRIED_DOCUMENTS_TARGET {
            break;
        }
    }
    Ok(html! {
        div class="stack" {
            h2 { "Checked " (count(checked, noun)) ": " (invalid.len()) " invalid" }
            @if !invalid.is_empty() {
                (table(&["Document", "Field", "Rule", "Cause"], html! {
                    @for document in invalid.iter().take(LISTED_MAX) { @for violation in &document.violations {
                        @let at = Address { collection: collection.clone(), key: document.key.clone() };
                        tr {
                            th scope="row" { a href=(Page::document(&at)) { (text(at.key.as_str())) } }
                            td { code { (values::name(&violation.path)) } }
                            td { code { (violation.rule) } }
                            td { (text(&violation.message)) }
                        }
                    } }
                }))
            }
            @if invalid.len() > LISTED_MAX {
                p { "These are the first " (LISTED_MAX) ". " code { "skerry schema set --dry-run" } " lists all." }
            }
            @if cursor.is_some() {
                div { button formaction=(Action::TrySchema { collection, cursor }) { "Check the next documents" } }
            }
        }
    })
}
