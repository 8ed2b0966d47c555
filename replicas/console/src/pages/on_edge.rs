//! The pages that only an edge has: its sync, and its stranded changes.

use axum::http::Method;
use bytes::Bytes;
use maud::{Markup, html};
use skerry_api::bodies::{
    Holds, StrandedAction, StrandedDone, StrandedEntries, StrandedEntry, StrandedOutcome, SubscriptionBody, SyncStatus,
    Wanted,
};
use skerry_model::problem::Problem;
use skerry_model::request::Address;

use super::overview::Findings;
use super::overview::Severity::{Danger, Warning};
use crate::api::{Api, parameter};
use crate::html::{button, count, document_link, done, joined, sentence, text, time};
use crate::limits::{LISTED_MAX, TEXT_CHARS_MAX};
use crate::links::{Action, Page};

pub(super) fn overview(api: &Api) -> Result<Markup, Problem> {
    let status: SyncStatus = api.get("/v1/sync/status")?;
    let SubscriptionBody { subscription } = api.get("/v1/sync/subscription")?;
    Ok(html! {
        (check(&status).show(&format!("This is the edge {}. It is connected to the core.", status.replica)))
        section class="card" {
            h2 { "Sync of " (status.replica) }
            dl {
                dt { "Core" } dd { (text(&status.core)) }
                dt { "Holds" }
                dd {
                    @match &subscription {
                        Holds::All(_) => "all collections", Holds::Only(parts) => (text(&joined(parts)))
                    }
                }
                dt { "Documents" } dd { (status.documents) }
                dt { "Unsent changes" } dd { (status.unsent) }
                dt { "Stranded changes" } dd { (status.stranded) }
            }
            @if api.may(Method::POST, "/v1/sync") { (button(&Action::Sync, "Sync now", &[])) }
        }
    })
}

fn check(status: &SyncStatus) -> Findings {
    let mut findings = Findings::default();
    if status.divergences > 0 {
        findings.add(Danger, "A plugin decides differently here than at the core", "See the log of this edge");
    }
    if status.stranded > 0 {
        let fact = format!("This edge has {}", count(status.stranded, "stranded change"));
        findings.add(Warning, fact, "Decide about each on the page Waiting");
    }
    if !status.connected {
        let cause = status.error.as_deref().unwrap_or("If it was taken offline, run `skerry-edge online`");
        findings.add(Warning, "This edge is offline", format!("{cause}. Reads and writes still work here"));
    } else if let Some(delay) = &status.error {
        findings.add(Warning, "This edge may show older documents", format!("The core says: {delay}"));
    }
    if status.withheld > 0 {
        let fact = format!("This edge cannot write {}", count(status.withheld, "document"));
        findings.add(Warning, fact, "Its log names them. Write them at the core");
    }
    if !status.copied {
        findings.add(Warning, "This edge is still copying documents", "Keep it connected");
    }
    findings
}

pub(super) fn sync(api: &Api) -> Result<Markup, Problem> {
    api.send(Method::POST, "/v1/sync", Bytes::new())?;
    Ok(done(html! { p { "The edge is in sync with the core." } }))
}

pub(super) fn stranded(api: &Api, after: Option<&str>) -> Result<Markup, Problem> {
    let read =
        |limit, after| api.get::<StrandedEntries>(&format!("/v1/stranded?limit={limit}{}", parameter("after", after)));
    let StrandedEntries { mut stranded, after } = read(LISTED_MAX, after)?;
    let has_more = after.is_some() && !read(1, after.as_deref())?.stranded.is_empty();
    stranded.sort_by_key(|entry| entry.change.time);
    Ok(html! {
        h1 { "Waiting for a person" }
        p class="quiet" {
            @if stranded.is_empty() { "No change is stranded at this edge." }
            @else { "The core refused or lost these changes. This edge keeps them until you decide." }
        }
        @for work in &stranded { (change(work)) }
        @if has_more { p { a href=(Page::Waiting { cursor: after.clone() }) { "More changes" } } }
    })
}

/// Neither decision can be undone, so each takes two clicks.
fn change(StrandedEntry { change: work, transaction }: &StrandedEntry) -> Markup {
    let (verb, value) = match &work.wanted {
        Wanted::Put(value) => ("Replace the document with", Some(value)),
        Wanted::Patch(value) => ("Set the fields", Some(value)),
        Wanted::Operation(value) => ("Apply the operation", Some(value)),
        Wanted::Settle(value) => ("Settle conflicts with", Some(value)),
        Wanted::Delete => ("Delete the document", None),
    };
    let at = work.collection.clone().map(|collection| Address { collection, key: work.key.clone() });
    html! {
        section class="card" data-key=(work.id) {
            h2 { @match &at { Some(at) => (document_link(at)), None => (text(work.key.as_str())) } }
            dl {
                dt { "Change" } dd {
                    (verb)
                    @if let Some(value) = value.map(ToString::to_string) {
                        " " code { (text(&value)) }
                        @if value.chars().count() > TEXT_CHARS_MAX {
                            p { code { "skerry-edge stranded show " (work.id) } " shows the whole change." }
                        }
                    }
                }
                @if !transaction.is_empty() {
                    dt { "Transaction" } dd {
                        "Your decision applies to all its " (transaction.len()) " changes. "
                        code { "skerry-edge stranded show " (work.id) } " shows them."
                    }
                }
                dt { "Written" } dd { (time(work.time)) }
                dt { "Why it waits" } dd { (sentence(&work.detail)) }
            }
            @if at.is_some() {
                details {
                    summary { "Retry" }
                    (button(&Action::Retry { id: work.id.clone() }, "Apply it to the document as it is now", &[]))
                }
            }
            details {
                summary { "Discard" }
                (button(&Action::Discard { id: work.id.clone() }, "Delete this change for good", &[]))
            }
        }
    }
}

pub(super) fn decide(api: &Api, action: &StrandedAction) -> Result<Markup, Problem> {
    let result = match api.post("/v1/stranded", action)?.json::<StrandedDone>()?.outcome {
        StrandedOutcome::MadeAgain => "The change is applied again, and will be sent to the core.",
        StrandedOutcome::Moot => "The document already has this change.",
        StrandedOutcome::Discarded => "The change is discarded.",
    };
    Ok(done(html! { p { (result) } }))
}
