//! The page of a document: its content, why it reads like this, and its versions.

use axum::http::Method;
use bytes::Bytes;
use maud::{Markup, html};
use serde_json::Value;
use skerry_api::wire::headers;
use skerry_model::policy::EngineKind;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, Conflicts};

use super::conflicts::Explanation;
use super::versions::Writable;
use super::{collections, conflicts, edit, editor, versions};
use crate::api::{Answer, Api, document_path, if_found};
use crate::html::{document_link, sentence, text};
use crate::links::{DocumentLink, Page, SeenDocument, ValueLink, ValueSource};
use crate::values;

pub(super) fn page(api: &Api, link: &DocumentLink) -> Result<Markup, Problem> {
    let (at, path) = (&link.at, document_path(&link.at));
    let collection = collections::read(api, &at.collection)?;
    let read = if_found(api.send(Method::GET, &path, Bytes::new()))?;
    let content: Option<Value> = read.as_ref().map(Answer::json).transpose()?;
    let header = |name| read.as_ref().and_then(|read| read.headers.get(name));
    // The document can still be read and edited if its conflicts cannot be listed.
    let may_be_open = read.is_none() || header(headers::CONFLICTS).is_some();
    let listed = may_be_open.then(|| if_found(conflicts::report(api, at))).and_then(Result::transpose);
    let report = listed.as_ref().and_then(|listed| listed.as_ref().ok()).filter(|report| !report.conflicts.is_empty());
    let open = report.cloned().map(Conflicts::from);
    let open = open.as_ref();
    let seen = SeenDocument { at: at.clone(), etag: read.as_ref().and_then(Answer::etag) };
    let engine = collection.spec.policy.engine(collection.world);
    let may_change = editor::is_allowed(api, &collection, at);
    let may_write = may_change && engine != EngineKind::State;
    let writable = may_write.then_some(Writable { seen: &seen, has_conflicts: listed.is_some() });
    let versions = api.core().map(|_| versions::section(api, link, writable)).transpose()?;
    Ok(html! {
        div class="row spread" data-key="title" {
            (heading(at))
            @if may_change && content.is_some() { (editor::controls(&collection, &seen)) }
        }
        div class="document" data-etag=(seen.etag.as_ref().map_or("", |etag| &etag.0)) {
            section class="card content" data-key="content" {
                h2 { "What readers see" }
                @match &content {
                    Some(content) => (values::tree(content, ValueLink::new(at, ValueSource::Document), open)),
                    None => p { "There is no such document. It was deleted, or it never existed." },
                }
                @if header(headers::STATE).is_some_and(|state| state == "provisional") {
                    p { span class="badge warning" { "provisional" } " The core has not accepted the last change yet." }
                }
                @if let Some(Err(problem)) = &listed {
                    p { "Its conflicts cannot be shown. " (sentence(&problem.detail)) }
                }
                @if engine == EngineKind::State {
                    p class="quiet" { "Under the policy " (collection.spec.policy) ", only operations change a document." }
                }
                @if may_write && content.is_some() { (edit::form(at)) }
            }
            @if let Some((open, report)) = open.zip(report) {
                (Explanation { api, at, open, reported: &report.conflicts, policy: &collection.spec.policy, may_write }.section())
            }
            (super::attachments::section(at, &crate::api::json(&(&content, report))))
            @if let Some(versions) = versions { (versions) }
        }
    })
}

/// The page of a value that is too large for the page of its document.
pub(super) fn value(api: &Api, link: ValueLink) -> Result<Markup, Problem> {
    let (source, whole): (_, Value) = match &link.source {
        ValueSource::Document => ("Part of ", api.get(&document_path(&link.at))?),
        ValueSource::Conflicts => ("Part of a conflict in ", api.get(&conflicts::path(&link.at))?),
        ValueSource::Past { version } => {
            ("Part of an older version of ", versions::read(api, &link.at, version)?.1.unwrap_or_default())
        }
    };
    Ok(html! {
        (heading(&link.at))
        section class="card" {
            h2 { (source) (document_link(&link.at)) " " code { (text(&link.pointer)) } }
            @match whole.pointer(&link.pointer) {
                Some(value) => (values::tree(value, link, None)),
                None => p { "There is no value here any more." },
            }
        }
    })
}

fn heading(at: &Address) -> Markup {
    html! {
        h1 {
            a href=(Page::collection(&at.collection)) { (at.collection) }
            span class="quiet" { " / " } (text(at.key.as_str()))
        }
    }
}
