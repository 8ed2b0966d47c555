//! Creates, rewrites and deletes whole documents. Documents of the state engine take operations instead.

use axum::http::Method;
use bytes::Bytes;
use maud::{Markup, html};
use serde_json::Value;
use skerry_api::bodies::Collection;
use skerry_api::wire::headers;
use skerry_model::policy::{EngineKind, Policy};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{CollectionName, DocumentKey};

use super::{collections, edit};
use crate::api::{Answer, Api, document_path, if_found, json, malformed};
use crate::html::{Form, button, done, editable, text};
use crate::links::{Action, Page, SeenDocument};
use crate::values;

/// Whether the visitor can write a document at this server.
pub(super) fn is_allowed(api: &Api, collection: &Collection, at: &Address) -> bool {
    (collection.spec.policy.merges() || api.core().is_some()) && api.may_write(at)
}

fn takes_operations(collection: &Collection) -> bool {
    collection.spec.policy.engine(collection.world) == EngineKind::State
}

fn read(api: &Api, at: &Address) -> Result<Option<Answer>, Problem> {
    if_found(api.send(Method::GET, &document_path(at), Bytes::new()))
}

/// The ways to this page and to a delete, for the page of a document.
pub(super) fn controls(collection: &Collection, seen: &SeenDocument) -> Markup {
    let editor = Page::Editor { collection: collection.name.clone(), key: Some(seen.at.key.clone()) };
    html! {
        div class="row" data-key="controls" {
            @if takes_operations(collection) {
                a class="secondary" href=(editor) { "Apply an operation" }
                details { summary { "Delete" } (button(&Action::Delete(seen.clone()), "Yes, delete it for good", &[])) }
            } @else {
                a class="secondary" href=(editor) { "Open in the editor" }
                (button(&Action::Delete(seen.clone()), "Delete", &[]))
            }
        }
    }
}

/// Without a key, the page creates a document.
pub(super) fn page(api: &Api, name: &CollectionName, key: Option<DocumentKey>) -> Result<Markup, Problem> {
    let collection = collections::read(api, name)?;
    let at = key.clone().map(|key| Address { collection: name.clone(), key });
    let found = at.as_ref().map(|at| read(api, at)).transpose()?.flatten();
    let template = collection.spec.template.clone().map(Value::Object);
    let content = found.as_ref().map(Answer::json).transpose()?.or(template).filter(|_| !takes_operations(&collection));
    let (action, label) = match at.clone() {
        _ if takes_operations(&collection) => (Action::Operate { collection: name.clone(), key }, "The operation"),
        Some(at) => (Action::Save(SeenDocument { at, etag: found.as_ref().and_then(Answer::etag) }), "The document"),
        None => (Action::Create { collection: name.clone() }, "The document"),
    };
    let example = match collection.spec.policy {
        Policy::Counter => r#"{"inc": 1}"#,
        Policy::Set => r#"{"add": "rope"}"#,
        _ if takes_operations(&collection) => "",
        _ => r#"{"name": "Rope", "price": 12.5}"#,
    };
    Ok(html! {
        h1 {
            a href=(Page::collection(name)) { (name) } span class="quiet" { " / " }
            (text(at.as_ref().map_or("New document", |at| at.key.as_str())))
        }
        section class="card" data-key="editor" {
            form class="stack" action=(action) method="post" {
                @if at.is_none() { label { "Key" input name="key" required autocomplete="off"; } }
                label {
                    (label) ", as JSON"
                    textarea name="document" rows="18" required spellcheck="false" placeholder=(example) {
                        @if let Some(content) = &content { (editable(content)) }
                    }
                }
                @if found.is_some_and(|found| found.headers.contains_key(headers::CONFLICTS)) {
                    p { (edit::CLOSES_CONFLICTS) }
                }
                div class="row" {
                    button class="primary" { "Save" }
                    button type="reset" { "Discard my changes" }
                    a href=(at.as_ref().map_or_else(|| Page::collection(name), Page::document)) { "Back" }
                }
                div class="result" aria-live="polite" {}
            }
        }
    })
}

pub(super) fn create(api: &Api, collection: CollectionName, form: &Form) -> Result<Markup, Problem> {
    let seen = SeenDocument { at: Address { collection, key: form.parsed("key")? }, etag: None };
    put(api, &seen, &form.json("document", "the document")?).map_err(|problem| match problem.kind {
        ProblemKind::PreconditionFailed => malformed("a document with this key exists already: choose another key"),
        _ => problem,
    })
}

/// If somebody else has written meanwhile, the visitor sees what their own text would overwrite.
pub(super) fn save(api: &Api, seen: SeenDocument, form: &Form) -> Result<Markup, Problem> {
    let wanted = form.json("document", "the document")?;
    match put(api, &seen, &wanted) {
        Err(problem) if matches!(problem.kind, ProblemKind::PreconditionFailed | ProblemKind::DocumentNotFound) => {}
        saved => return saved,
    }
    let found = read(api, &seen.at)?;
    let theirs: Option<Value> = found.as_ref().map(Answer::json).transpose()?;
    let overwrite = Action::Save(SeenDocument { etag: found.as_ref().and_then(Answer::etag), ..seen });
    Ok(html! {
        div class="callout warning stack" {
            p {
                strong { "Nothing was saved: the document was " @if theirs.is_some() { "changed" } @else { "deleted" } }
                " since you began. Your text would change its present version like this:"
            }
            (values::differences(theirs.as_ref(), Some(&wanted)))
            div { button formaction=(overwrite) { "Overwrite that version" } }
        }
    })
}

fn put(api: &Api, seen: &SeenDocument, content: &Value) -> Result<Markup, Problem> {
    let undo = edit::write(api, seen, Method::PUT, &document_path(&seen.at), json(content))?;
    Ok(done(html! { div class="row" data-next=(Page::document(&seen.at)) { strong { "Saved." } (undo) } }))
}

/// An operation overwrites nothing, so it has no condition.
pub(super) fn operate(
    api: &Api,
    collection: CollectionName,
    key: Option<DocumentKey>,
    form: &Form,
) -> Result<Markup, Problem> {
    let at = Address { collection, key: key.map_or_else(|| form.parsed("key"), Ok)? };
    api.post(&format!("{}/operations", document_path(&at)), &form.json("document", "the operation")?)?;
    Ok(done(html! { strong data-next=(Page::document(&at)) { "Applied the operation." } }))
}

pub(super) fn delete(api: &Api, seen: &SeenDocument) -> Result<Markup, Problem> {
    let can_undo = !takes_operations(&collections::read(api, &seen.at.collection)?);
    let undo = edit::write(api, seen, Method::DELETE, &document_path(&seen.at), Bytes::new())?;
    Ok(done(html! { div class="row" { strong { "Deleted." } @if can_undo { (undo) } } }))
}
