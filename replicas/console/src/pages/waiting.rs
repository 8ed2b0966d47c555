//! What waits for a person in a cluster: open conflicts, refused work, and stranded changes at edges.

use maud::{Markup, html};
use skerry_api::bodies::{ConflictPage, Replicas};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;

use super::{edges, refused};
use crate::api::{Api, encoded, parameter};
use crate::html::{age, document_link, sentence, table, time};
use crate::limits::LISTED_MAX;
use crate::links::Page;

/// What to do about stranded changes.
pub(super) const STRANDED: &str = "The core refused or lost such a change. Decide about it under Refused work if the edge has sent it \
                                   there, in the console of the edge, or with `skerry-edge stranded`";

pub(super) fn page(api: &Api, cursor: Option<&str>) -> Result<Markup, Problem> {
    let page = conflicts(api, cursor)?;
    let mut edges = api.get_if_allowed("/v1/replicas")?.map(|all: Replicas| all.replicas);
    if let Some(edges) = &mut edges {
        edges.retain(|edge| edges::stranded(edge) > 0);
        edges.sort_by_key(|edge| edge.last_contact);
    }
    Ok(html! {
        h1 { "Waiting for a person" }
        @if api.visitor.rights.concern(None) {
            section class="card" {
                h2 { "Open conflicts" }
                @if page.documents.is_empty() { p class="quiet" { "No conflict waits." } } @else { (list(&page)) }
            }
        }
        @if api.visitor.rights.allow_some_writes() { (refused::section(api, None)?) }
        @if let Some(edges) = edges {
            section class="card" {
                h2 { "Stranded changes" }
                @if edges.is_empty() {
                    p class="quiet" { "No edge reports a stranded change." }
                } @else {
                    p class="quiet" { (sentence(STRANDED)) }
                    (table(&["Edge", "Changes", "Last contact"], html! {
                        @for edge in edges.iter().take(LISTED_MAX) {
                            tr data-key=(edge.name) {
                                th scope="row" { (edge.name) } td { (edges::stranded(edge)) } td {
                                    (edges::contact(edge))
                                }
                            }
                        }
                    }))
                    @if edges.len() > LISTED_MAX {
                        p { "These are the first " (LISTED_MAX) " of " (edges.len()) " edges." }
                    }
                }
            }
        }
    })
}

fn list(page: &ConflictPage) -> Markup {
    html! {
        p class="quiet" {
            "A resolver has asked about these, or none has decided. Readers already see one value for each. "
            "A person can confirm it or choose another."
        }
        (table(&["Document", "Conflicts", "Waiting for", "Since"], html! {
            @for open in &page.documents {
                tr data-key={ (open.collection) "/" (open.key) } {
                    th scope="row" {
                        (document_link(&Address { collection: open.collection.clone(), key: open.key.clone() }))
                    }
                    td { (open.conflicts) } td { (age(open.since)) } td { (time(open.since)) }
                }
            }
        }))
        @if page.cursor.is_some() { p { a href=(Page::Waiting { cursor: page.cursor.clone() }) { "Newer conflicts" } } }
    }
}

/// The oldest questions and undecided conflicts in all parts that the visitor may read.
pub(super) fn conflicts(api: &Api, cursor: Option<&str>) -> Result<ConflictPage, Problem> {
    let path = format!("/v1/conflicts?waiting=true&limit={LISTED_MAX}{}", parameter("cursor", cursor));
    let Some(parts) = api.readable_parts() else { return api.get(&path) };
    let mut pages: Vec<ConflictPage> = Vec::new();
    for part in parts {
        match api.get(&format!("{path}&collection={}&prefix={}", part.collection, encoded(&part.prefix))) {
            Err(problem) if problem.kind == ProblemKind::CollectionNotFound => {}
            page => pages.push(page?),
        }
    }
    // Cursors of this route sort like their positions, and are valid for every part. All parts are complete up to the
    // first one.
    let first = pages.iter().filter_map(|page| Some((page.cursor.clone()?, page.documents.last()?.since))).min();
    let (cursor, until) = first.unzip();
    let mut documents: Vec<_> = pages.into_iter().flat_map(|page| page.documents).collect();
    documents.retain(|open| until.is_none_or(|until| open.since <= until));
    documents.sort_by_key(|open| open.since);
    Ok(ConflictPage { documents, cursor })
}
