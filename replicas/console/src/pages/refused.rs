//! The refused work that edges have offered to the core.

use axum::http::Method;
use bytes::Bytes;
use maud::{Markup, html};
use serde_json::Value;
use skerry_api::bodies::Wanted;
use skerry_api::claims::{AllStranded, Claim, ClaimedWrite, StrandedWithClaim};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;

use crate::api::{Api, document_path, encoded, if_found, parameter};
use crate::html::{button, document_link, done, text, time};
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
    Ok(html! {
        section class="card" data-key=(id) {
            h2 { "Claim of " (text(&claim.writer)) }
            dl {
                dt { "Device" } dd { (claim.replica) }
                dt { "Written" } dd { (time(claim.time)) }
                dt { "Why it waits" } dd { (text(&entry.detail)) }
            }
            @for write in claim.writes.iter().take(LISTED_MAX) { (change(api, write)?) }
            @if claim.writes.len() > LISTED_MAX {
                p { code { "skerry stranded show " (id) } " shows all " (claim.writes.len()) " writes of the transaction." }
            }
            details {
                summary { "Apply" }
                (button(&Action::ApplyWork { id: id.clone() }, "Merge it with the documents as they are now", &[]))
            }
            details {
                summary { "Discard" }
                (button(&Action::DiscardWork { id: id.clone() }, "Delete this work for good, also on its device", &[]))
            }
        }
    })
}

fn change(
    api: &Api,
    write @ ClaimedWrite { collection, key, base, value, wanted }: &ClaimedWrite,
) -> Result<Markup, Problem> {
    let at = Address { collection: collection.clone(), key: key.clone() };
    let present = match api.get(&document_path(&at)) {
        Err(problem) if problem.kind == ProblemKind::CollectionNotFound => None,
        found => if_found(found)?,
    };
    let overlaps = present.as_ref().map(|present| write.overlaps(present)).filter(|fields| !fields.is_empty());
    let [base, value] = [base, value].map(|document| document.clone().map(Value::Object));
    Ok(html! {
        h3 { (document_link(&at)) }
        @match wanted {
            Wanted::Put(_) | Wanted::Patch(_) => (values::differences(base.as_ref(), value.as_ref())),
            Wanted::Operation(operation) | Wanted::Settle(operation) => p { "Apply " (values::inline(operation)) },
            Wanted::Delete => p { "Delete the document." },
        }
        (super::attachments::section(&at, &crate::api::json(wanted)))
        @if let Some(fields) = overlaps {
            p { strong { "Others have written these values since: " } (values::inline(&Value::Object(fields))) }
        } @else if present.is_none() && base.is_some() {
            p { strong { "The document does not exist now." } }
        }
    })
}

pub(super) fn apply(api: &Api, id: &str) -> Result<Markup, Problem> {
    api.send(Method::POST, &format!("{PATH}/{}/apply", encoded(id)), Bytes::new())?;
    Ok(done(html! { p { "The work is applied." } }))
}

pub(super) fn discard(api: &Api, id: &str) -> Result<Markup, Problem> {
    api.send(Method::DELETE, &format!("{PATH}/{}", encoded(id)), Bytes::new())?;
    Ok(done(html! { p { "The work is discarded." } }))
}
