//! The list of collections, and the documents of one.

use maud::{Markup, html};
use skerry_api::bodies::{Collection, Collections};
use skerry_api::wire::PageBody;
use skerry_model::CollectionName;
use skerry_model::policy::{Policy, World};
use skerry_model::problem::Problem;
use skerry_model::request::Address;

use crate::api::{Api, encoded, parameter};
use crate::html::{count, digest, joined, table, text};
use crate::limits::LISTED_MAX;
use crate::links::Page;
use crate::values;

pub(super) fn list(api: &Api) -> Result<Markup, Problem> {
    let content = match api.readable_parts() {
        None => match api.get::<Collections>("/v1/collections")?.collections {
            all if all.is_empty() => {
                html! { p { "There are none yet. " code { "skerry collection create" } " makes one." } }
            }
            all => table(
                &["Collection", "Concurrent writes"],
                html! {
                    @for collection in &all {
                        tr data-key=(collection.name) {
                            th scope="row" { a href=(Page::collection(&collection.name)) { (collection.name) } }
                            td { (policy(collection)) }
                        }
                    }
                },
            ),
        },
        Some(parts) => table(
            &["You may read"],
            html! {
                @for part in parts {
                    @let (collection, prefix) = (part.collection.clone(), Some(part.prefix.clone()));
                    tr {
                        th scope="row" {
                            a href=(Page::Collection { collection, prefix, cursor: None }) { (text(&part.to_string())) }
                        }
                    }
                }
            },
        ),
    };
    Ok(html! { h1 { "Collections" } section class="card" { (content) } })
}

pub(super) fn page(
    api: &Api,
    name: CollectionName,
    prefix: Option<String>,
    cursor: Option<&str>,
) -> Result<Markup, Problem> {
    let collection = read(api, &name)?;
    let prefix = readable_prefix(api, &name, prefix.unwrap_or_default());
    let query = format!("limit={LISTED_MAX}&prefix={}{}", encoded(&prefix), parameter("cursor", cursor));
    let PageBody { documents, cursor } = api.get(&format!("/v1/collections/{name}/documents?{query}"))?;
    Ok(html! {
        h1 { (name) }
        p class="quiet" {
            (policy(&collection))
            @if collection.spec.settle { " The core settles conflicts by itself." }
            @if !collection.spec.text.is_empty() {
                " Text that merges by character: " code { (text(&joined(&collection.spec.text))) } "."
            }
        }
        section class="card" {
            form class="row" role="search" {
                input type="hidden" name="page" value="collection";
                input type="hidden" name="collection" value=(name);
                label { "Keys that begin with" input name="prefix" type="search" value=(prefix); }
                button { "Show" }
            }
            @if documents.is_empty() {
                p class="quiet" { "No documents." }
            } @else {
                (table(&["Key", "Content"], html! {
                    @for listed in documents {
                        @let at = Address { collection: name.clone(), key: listed.key };
                        tr data-key=(at.key) {
                            th scope="row" {
                                a href=(Page::document(&at)) { (text(at.key.as_str())) }
                                @if listed.conflicts > 0 {
                                    " " span class="badge warning" { (count(listed.conflicts, "conflict")) }
                                }
                            }
                            td { (values::inline(&listed.value.into())) }
                        }
                    }
                }))
            }
            @if cursor.is_some() {
                @let next = Page::Collection { collection: name, prefix: Some(prefix), cursor };
                p { a href=(next) { "Next page" } }
            }
        }
    })
}

pub(super) fn read(api: &Api, name: &CollectionName) -> Result<Collection, Problem> {
    api.get(&format!("/v1/collections/{name}"))
}

/// Lengthens a prefix that is shorter than the visitor's rights allow.
fn readable_prefix(api: &Api, name: &CollectionName, wanted: String) -> String {
    let Some(parts) = api.readable_parts() else { return wanted };
    let inside = parts.iter().find(|part| part.collection == *name && part.prefix.starts_with(&wanted));
    inside.map_or(wanted, |part| part.prefix.clone())
}

/// What a collection does with concurrent writes, in one sentence.
fn policy(collection: &Collection) -> Markup {
    let built_in = |meaning| html! { "Policy " strong { (collection.spec.policy) } ": " (meaning) };
    match &collection.spec.policy {
        Policy::Strict => built_in("only the core writes, one write after another."),
        Policy::Lww => built_in("fields merge, and the latest write wins a conflict."),
        Policy::Json => built_in("fields merge, and the order of Automerge decides a conflict."),
        Policy::Counter => built_in("all increments are added up."),
        Policy::Set => built_in("an addition wins over a concurrent removal."),
        Policy::Plugin { name, .. } => html! {
            "The plugin " strong { (name) }
            @if let Some(version) = &collection.plugin { " (version " (digest(version)) ")" }
            @if collection.world == Some(World::MergePolicy) { " merges all writes." } @else { " decides conflicts." }
        },
    }
}
