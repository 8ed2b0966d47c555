//! Lists, creates and drops the indexes of a collection, and shows the sizes of both.

use axum::http::Method;
use bytes::Bytes;
use maud::{Markup, html};
use skerry_api::lifecycle::CollectionSize;
use skerry_api::sample::FieldUse;
use skerry_model::limits::NAME_CHARS_MAX;
use skerry_model::problem::Problem;
use skerry_model::{CollectionName, IndexName};
use skerry_query::{IndexList, IndexState, IndexStatus};

use super::collections::{self, Tab};
use super::filter::{list, list_text};
use super::table::field_warnings;
use crate::api::{Api, json};
use crate::html::{Form, button, count, done, size, table, text};
use crate::links::Action;

pub(super) fn path(collection: &CollectionName) -> String {
    format!("/v1/collections/{collection}/indexes")
}

pub(super) fn page(api: &Api, name: &CollectionName) -> Result<Markup, Problem> {
    let collection = collections::read(api, name)?;
    let indexes = api.get::<IndexList>(&path(name))?.indexes;
    let may_change = api.may_change_catalog();
    let columns = ["Index", "Fields", "State", "Action"];
    Ok(html! {
        (collections::heading(api, &collection, Tab::Indexes, html! {}))
        section class="card" data-key="indexes" {
            @if indexes.is_empty() {
                p { "There are no indexes. Without one, a filter or a sort reads the whole collection." }
            } @else {
                (table(&columns[..3 + usize::from(may_change)], html! {
                    @for index in &indexes {
                        tr data-key=(index.name) {
                            th scope="row" { (index.name) }
                            td { code { (text(&list_text(&index.fields))) } }
                            td { (state(index)) }
                            @if may_change {
                                @let drop = Action::DropIndex { collection: name.clone(), index: index.name.clone() };
                                td { (button(&drop, "Drop", &[("fields", &list_text(&index.fields))])) }
                            }
                        }
                    }
                }))
            }
            @if api.core().is_none() { p class="quiet" { "Create and drop indexes at the core." } }
        }
        @if api.core().is_some() && api.may(Method::GET, &size_path(name)) {
            section class="card" data-key="sizes" {
                h2 { "Sizes" }
                (button(&Action::CountSize { collection: name.clone() }, "Count documents and bytes", &[]))
            }
        }
        @if may_change {
            section class="card" data-key="new-index" {
                h2 { "New index" }
                form class="row" action=(Action::CreateIndex { collection: name.clone() }) method="post" {
                    label { "Name" input name="name" required; }
                    label { "Fields" input name="fields" size="40" required spellcheck="false"; }
                    button class="primary" { "Create index" }
                }
                small {
                    "For example " code { "shop, -total" } ". A minus sorts in descending order, and " code { "tags[]" }
                    " indexes each item of a list. " code { "$words(title), $words(notes)" } " serves searches."
                }
            }
        }
    })
}

/// Empty if the visitor may not list indexes.
fn visible(api: &Api, collection: &CollectionName) -> Result<Vec<IndexStatus>, Problem> {
    Ok(api.get_if_allowed::<IndexList>(&path(collection))?.map(|list| list.indexes).unwrap_or_default())
}

/// The fields of the first index that has only words, as a list.
pub(super) fn word_fields(api: &Api, collection: &CollectionName) -> Result<String, Problem> {
    let known = visible(api, collection)?;
    let of_words = |field: &String| Some(field.strip_prefix("$words(")?.strip_suffix(')')?.to_owned());
    let fields = known.iter().find_map(|index| index.fields.iter().map(of_words).collect::<Option<Vec<_>>>());
    Ok(list_text(&fields.unwrap_or_default()))
}

fn size_path(collection: &CollectionName) -> String {
    format!("/v1/collections/{collection}/size")
}

/// Only on request, because it reads the whole collection.
pub(super) fn count_size(api: &Api, collection: &CollectionName) -> Result<Markup, Problem> {
    let CollectionSize { documents, bytes, indexes, .. } = api.get(&size_path(collection))?;
    Ok(done(table(
        &["Part", "Count", "Size"],
        html! {
            tr { th scope="row" { "Documents" } td { (documents) } td { (size(bytes)) } }
            @for index in &indexes {
                tr { th scope="row" { "Index " (index.name) } td { (index.entries) } td { (size(index.bytes)) } }
            }
        },
    )))
}

fn state(index: &IndexStatus) -> Markup {
    html! {
        @if index.state == IndexState::Ready {
            span class="badge good" { "ready" }
        } @else {
            span class="badge warning" { "building" } " " (count(index.indexed.unwrap_or(0), "document")) " so far"
        }
        @if index.overflow > 0 { small { "Each query also reads " (count(index.overflow, "overflow document")) "." } }
    }
}

/// Offers the index that a query needs, or shows its progress.
pub(super) fn offer(api: &Api, collection: &CollectionName, fields: &[String]) -> Result<Markup, Problem> {
    let known = visible(api, collection)?;
    let words = fields.iter().flat_map(|field| field.split(|next: char| !next.is_ascii_alphanumeric()));
    let mut stem =
        ["by"].into_iter().chain(words.filter(|word| !word.is_empty())).collect::<Vec<_>>().join("-").to_lowercase();
    stem.truncate(NAME_CHARS_MAX - "-99".len());
    let mut names = [stem.clone()].into_iter().chain((2..).map(|number| format!("{stem}-{number}")));
    let name = names.find(|name| known.iter().all(|index| index.name.as_str() != name)).unwrap_or_default();
    let listed = list_text(fields);
    Ok(html! {
        p { "An index on " code { (text(&listed)) } " would help." }
        @if let Some(index) = known.iter().find(|index| index.fields == fields) {
            p { (state(index)) }
        } @else if api.may_change_catalog() {
            @let create = Action::CreateIndex { collection: collection.clone() };
            (button(&create, "Create this index", &[("name", &name), ("fields", &listed)]))
        } @else {
            p { "An administrator can create it at the core." }
        }
    })
}

pub(super) fn create(api: &Api, collection: &CollectionName, form: &Form) -> Result<Markup, Problem> {
    let (name, fields): (IndexName, _) = (form.parsed("name")?, list(form.text("fields"))?);
    api.send(Method::PUT, &format!("{}/{name}", path(collection)), json(&serde_json::json!({ "fields": fields })))?;
    let uses = Vec::from_iter(fields.iter().map(|field| (field.as_str(), FieldUse::Any)));
    Ok(done(html! {
        p { strong { "Created the index " (name) "." } " Queries use it once it is ready." }
        (field_warnings(api, collection, &uses))
    }))
}

pub(super) fn remove(api: &Api, collection: CollectionName, name: &IndexName, form: &Form) -> Result<Markup, Problem> {
    api.send(Method::DELETE, &format!("{}/{name}", path(&collection)), Bytes::new())?;
    let undo = button(&Action::CreateIndex { collection }, "Undo", &[("name", name), ("fields", &form.text("fields"))]);
    Ok(done(html! { div class="row" { strong { "Dropped the index " (name) "." } (undo) } }))
}
