//! Edits a document by a patch, and undoes any write of the console.

use std::fmt::Display;

use axum::http::Method;
use bytes::Bytes;
use maud::{Markup, Render, html};
use serde_json::Value;
use skerry_api::wire::headers;
use skerry_model::document;
use skerry_model::problem::Problem;
use skerry_model::request::Address;

use crate::api::{Api, document_path, json, malformed};
use crate::html::{Form, button, done};
use crate::links::{Action, SeenDocument};
use crate::values;

/// The warning before a write to a document with open conflicts.
pub(super) const CLOSES_CONFLICTS: &str =
    "This closes the conflicts in the fields that it writes. Undo does not open them again.";

pub(super) fn form(at: &Address) -> Markup {
    html! {
        details class="edit" data-key="edit" {
            summary { "Edit single fields" }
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
            @if read.headers.contains_key(headers::CONFLICTS) { p { (CLOSES_CONFLICTS) } }
            div { button class="primary" formaction=(Action::Patch(SeenDocument { at, etag: read.etag() })) { "Save" } }
        }
    })
}

pub(super) fn patch(api: &Api, seen: &SeenDocument, form: &Form) -> Result<Markup, Problem> {
    let undo = write(api, seen, Method::PATCH, &document_path(&seen.at), json(&form.json("patch", "the patch")?))?;
    Ok(done(html! { div class="row" { strong { "Saved." } (undo) } }))
}

/// A write that can be undone until somebody else writes. In a template it stands for the button that does this. The
/// button carries the old content, because edges keep no old versions.
pub(super) struct Undoable {
    written: SeenDocument,
    /// Empty if there was no document.
    before: Bytes,
}

impl Undoable {
    /// A button that disappears at the next write.
    pub(super) fn button(
        &self,
        action: fn(SeenDocument) -> Action,
        label: &str,
        values: &[(&str, &dyn Display)],
    ) -> Markup {
        let etag = self.written.etag.as_ref().map_or("", |etag| &etag.0);
        html! { div data-while=(etag) { (button(&action(self.written.clone()), label, values)) } }
    }
}

impl Render for Undoable {
    fn render(&self) -> Markup {
        self.button(Action::Undo, "Undo", &[("document", &String::from_utf8_lossy(&self.before))])
    }
}

/// Writes if the document is still as the visitor saw it.
pub(super) fn write(
    api: &Api,
    seen: &SeenDocument,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<Undoable, Problem> {
    write_to((api, seen), true, method, path, body)
}

/// Like [`write()`]. A deleted document with an open question has a version, but no content.
pub(super) fn write_to(
    (api, seen): (&Api, &SeenDocument),
    has_content: bool,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<Undoable, Problem> {
    let before = match seen.etag.as_ref().filter(|_| has_content) {
        Some(etag) => api.send_if(Some(etag), Method::GET, &document_path(&seen.at), Bytes::new())?.body,
        None => Bytes::new(),
    };
    let etag = api.send_if(seen.etag.as_ref(), method, path, body)?.etag();
    Ok(Undoable { written: SeenDocument { at: seen.at.clone(), etag }, before })
}

/// Replaces one value, and removes the notes of a plugin whose decision this overrules. The JSON Pointer comes as JSON too,
/// because HTML cannot carry every character.
pub(super) fn replace(api: &Api, seen: &SeenDocument, form: &Form) -> Result<Markup, Problem> {
    let (path, pointer) = (document_path(&seen.at), form.json("pointer", "the pointer")?);
    // A candidate for the whole document needs no old content, and the document may be deleted by now.
    let mut content = match pointer == "" {
        true => Value::Null,
        false => api.send_if(seen.etag.as_ref(), Method::GET, &path, Bytes::new())?.json()?,
    };
    let place = pointer.as_str().and_then(|pointer| content.pointer_mut(pointer));
    *place.ok_or_else(|| malformed("the document has no such field"))? = form.json("value", "the value")?;
    let notes = form.json("notes", "the list of notes")?;
    if let Value::Object(fields) = &mut content {
        fields.retain(|name, value| notes.get(name) != Some(value));
    }
    let undo = match content {
        Value::Null => write(api, seen, Method::DELETE, &path, Bytes::new())?,
        _ => write(api, seen, Method::PUT, &path, json(&content))?,
    };
    Ok(done(html! { div class="row" { strong { "Replaced." } (undo) } }))
}

pub(super) fn undo(api: &Api, seen: &SeenDocument, form: &Form) -> Result<Markup, Problem> {
    let before = form.text("document").to_owned();
    let method = if before.is_empty() { Method::DELETE } else { Method::PUT };
    api.send_if(seen.etag.as_ref(), method, &document_path(&seen.at), before.into())?;
    Ok(done(html! { p { strong { "Undone." } " The document reads as before. Settled conflicts stay closed." } }))
}
