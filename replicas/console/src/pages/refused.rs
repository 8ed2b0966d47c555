//! The refused work that edges have offered to the core.

use std::collections::BTreeMap;

use axum::http::Method;
use bytes::Bytes;
use maud::{Markup, html};
use serde_json::{Value, json};
use skerry_api::bodies::Wanted;
use skerry_api::claims::{
    AllStranded, Claim, ClaimedWrite, FieldChoice, PreviewedWrite, StrandedWithClaim, WorkEffect, WorkPreview,
};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;

use crate::api::{Api, encoded, malformed, parameter};
use crate::html::{Form, button, document_link, done, sentence, text, time};
use crate::limits::{LISTED_MAX, WORK_SHOWN_MAX};
use crate::links::{Action, Page};
use crate::values;

const PATH: &str = "/v1/stranded-documents";

pub(super) fn page(api: &Api, cursor: Option<String>) -> Result<Markup, Problem> {
    Ok(html! { h1 { "Waiting for a person" } (section(api, cursor)?) })
}

pub(super) fn section(api: &Api, cursor: Option<String>) -> Result<Markup, Problem> {
    let AllStranded { stranded, after } =
        api.get(&format!("{PATH}?limit={WORK_SHOWN_MAX}{}", parameter("after", cursor.as_deref())))?;
    Ok(html! {
        section class="card" data-key="refused" {
            h2 { "Refused work" }
            p class="quiet" {
                @if stranded.iter().any(|entry| entry.claim.is_some()) {
                    "The core refused these writes, and their devices have sent them here. Only the sender is verified: the rest \
                     is their claim. If you apply one, it is your own write."
                } @else if after.is_some() {
                    "There is none on this page."
                } @else {
                    "No refused work waits for you."
                }
            }
            @if after.is_some() { p { a href=(Page::Refused { cursor: after }) { "More work" } } }
        }
        @for entry in &stranded { @if let Some(claim) = &entry.claim { (work(api, entry, claim)?) } }
    })
}

/// Neither decision can be undone, so each takes two clicks.
fn work(
    api: &Api,
    StrandedWithClaim { document: entry, .. }: &StrandedWithClaim,
    claim: &Claim,
) -> Result<Markup, Problem> {
    let id = &entry.id;
    // Somebody may have decided since the list was read.
    let previews = match api.get(&format!("{PATH}/{}/preview", encoded(id))) {
        Err(problem) if problem.kind == ProblemKind::StrandedNotFound => return Ok(html! {}),
        preview => preview.map(|WorkPreview { writes }| writes)?,
    };
    let writes = || claim.writes.iter().zip(&previews).take(LISTED_MAX);
    Ok(html! {
        section class="card" data-key=(id) {
            h2 { "Claim of " (text(&claim.writer)) }
            dl {
                dt { "Device" } dd { (claim.replica) }
                dt { "Written" } dd { (time(claim.time)) }
                dt { "Why it waits" } dd { (text(&entry.detail)) }
            }
            @for (write, preview) in writes() { (change(write, preview)) }
            @if claim.writes.len() > LISTED_MAX {
                p { code { "skerry stranded show " (id) } " shows all " (claim.writes.len()) " writes of the transaction." }
            }
            details {
                summary { "Apply" }
                (button(&Action::ApplyWork { id: id.clone() }, "Merge it with the documents as they are now", &[]))
            }
            @if writes().any(|(write, preview)| !write.choices(preview.present.as_ref()).is_empty()) {
                details {
                    summary { "Choose fields" }
                    form action=(Action::ApplyFields { id: id.clone() }) method="post" {
                        @for (write, preview) in writes() { (choices(write, preview)) }
                        button { "Apply these fields, and discard the others" }
                    }
                }
            }
            details {
                summary { "Discard" }
                (button(&Action::DiscardWork { id: id.clone() }, "Delete this work for good, also on its device", &[]))
            }
        }
    })
}

fn change(write: &ClaimedWrite, PreviewedWrite { present, effect, .. }: &PreviewedWrite) -> Markup {
    let at = Address { collection: write.collection.clone(), key: write.key.clone() };
    let [base, value, present] = [&write.base, &write.value, present].map(|it| it.clone().map(Value::Object));
    html! {
        h3 { (document_link(&at)) }
        @match &write.wanted {
            Wanted::Put(_) | Wanted::Patch(_) => (values::differences(base.as_ref(), value.as_ref())),
            Wanted::Operation(operation) | Wanted::Settle(operation) => p { "Apply " (values::inline(operation)) },
            Wanted::Delete => p { "Delete the document." },
        }
        (super::attachments::section(&at, &crate::api::json(&write.wanted)))
        @if present.is_none() && base.is_some() { p { strong { "The document does not exist now." } } }
        @match effect {
            WorkEffect::Written { value } => {
                p { strong { "Applying it changes the present document like this:" } }
                (values::differences(present.as_ref(), Some(&value.clone().into())))
            }
            WorkEffect::Unchanged => p { strong { "Applying it leaves the present document as it is." } },
            WorkEffect::Deleted => p { strong { "Applying it deletes the present document." } },
            WorkEffect::Refused { detail } => p { strong { (sentence(detail)) } },
            WorkEffect::Operated { .. } => {}
        }
    }
}

/// The name of each input is a JSON array with a document and a field. The hidden one has no field: it says that the document has a
/// choice, so that none of its fields counts unless it is ticked.
fn choices(write: &ClaimedWrite, PreviewedWrite { present, .. }: &PreviewedWrite) -> Markup {
    let document = format!("{}/{}", write.collection, write.key);
    let choices = write.choices(present.as_ref());
    let [saved, present] = [&write.value, present].map(|it| Value::from(it.clone()));
    html! {
        @if !choices.is_empty() { input type="hidden" name=(json!([document])) value=""; }
        @for pointer in &choices {
            p { label {
                input type="checkbox" name=(json!([document, pointer])) value="";
                " " (text(&document)) " " code { (text(pointer)) } ": "
                (values::optional(present.pointer(pointer))) " becomes " (values::optional(saved.pointer(pointer)))
            } }
        }
    }
}

pub(super) fn apply_fields(api: &Api, id: &str, form: &Form) -> Result<Markup, Problem> {
    let mut fields = BTreeMap::<_, Vec<_>>::new();
    // The script of the console adds a field of its own to each form.
    for name in form.names().filter(|name| name.starts_with('[')) {
        let mut parts = serde_json::from_str::<Vec<String>>(name).map_err(malformed)?.into_iter();
        fields.entry(parts.next().unwrap_or_default()).or_default().extend(parts);
    }
    api.post(&format!("{PATH}/{}/apply-fields", encoded(id)), &FieldChoice { fields })?;
    Ok(done(html! { p { "The chosen fields are applied." } }))
}

pub(super) fn apply(api: &Api, id: &str) -> Result<Markup, Problem> {
    api.send(Method::POST, &format!("{PATH}/{}/apply", encoded(id)), Bytes::new())?;
    Ok(done(html! { p { "The work is applied." } }))
}

pub(super) fn discard(api: &Api, id: &str) -> Result<Markup, Problem> {
    api.send(Method::DELETE, &format!("{PATH}/{}", encoded(id)), Bytes::new())?;
    Ok(done(html! { p { "The work is discarded." } }))
}
