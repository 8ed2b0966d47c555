//! Edits a document by a patch, and undoes any write of the console.

use axum::http::Method;
use bytes::Bytes;
use maud::{Markup, html};
use serde_json::Value;
use skerry_model::document;
use skerry_model::problem::Problem;
use skerry_model::request::Address;

use crate::api::{Api, document_path, json};
use crate::html::{Form, button, done};
use crate::links::{Action, SeenDocument};
use crate::values;

pub(super) fn form(at: &Address) -> Markup {
    html! {
        details class="edit" data-key="edit" {
            summary { "Edit" }
            form class="stack" action=(Action::Preview(at.clone())) method="post" {
                label {
                    "The fields to change, as JSON. A null removes a field."
                    textarea name="patch" rows="4" required spellcheck="false" placeholder=r#"{"price": 12.5}"# {}
                }
                div { button { "Preview" } }
                div class="result" aria-live="polite" {}
            }
        }
    }
}

pub(super) fn preview(api: &Api, at: Address, form: &Form) -> Result<Markup, Problem> {
    let patch = Value::Object(document::check(form.json("patch", "the patch")?)?);
    let read = api.send(Method::GET, &document_path(&at), Bytes::new())?;
    let before: Value = read.json()?;
    let mut after = before.clone();
    json_patch::merge(&mut after, &patch);
    Ok(html! {
        div class="stack" {
            (values::differences(Some(&before), Some(&after)))
            div { button class="primary" formaction=(Action::Patch(SeenDocument { at, etag: read.etag() })) { "Save" } }
        }
    })
}

pub(super) fn patch(api: &Api, seen: &SeenDocument, form: &Form) -> Result<Markup, Problem> {
    let undo = write(api, seen, Method::PATCH, &document_path(&seen.at), json(&form.json("patch", "the patch")?))?;
    Ok(done(html! { div class="row" { strong { "Saved." } (undo) } }))
}

/// Writes if the document is still as the visitor saw it. Returns a button that undoes the write until somebody else
/// writes. The button carries the old content, because edges keep no old versions.
pub(super) fn write(
    api: &Api,
    seen: &SeenDocument,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<Markup, Problem> {
    let before = match &seen.etag {
        Some(etag) => api.send_if(Some(etag), Method::GET, &document_path(&seen.at), Bytes::new())?.body,
        None => Bytes::new(),
    };
    let written =
        SeenDocument { at: seen.at.clone(), etag: api.send_if(seen.etag.as_ref(), method, path, body)?.etag() };
    Ok(html! {
        div data-while=(written.etag.as_ref().map_or("", |etag| &etag.0)) {
            (button(&Action::Undo(written), "Undo", &[("document", &String::from_utf8_lossy(&before))]))
        }
    })
}

pub(super) fn undo(api: &Api, seen: &SeenDocument, form: &Form) -> Result<Markup, Problem> {
    let before = form.text("document").to_owned();
    let method = if before.is_empty() { Method::DELETE } else { Method::PUT };
    api.send_if(seen.etag.as_ref(), method, &document_path(&seen.at), before.into())?;
    Ok(done(html! { p { strong { "Undone." } " The document reads as before. Settled conflicts stay closed." } }))
}
