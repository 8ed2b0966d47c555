//! The documents of a collection as a table, with count, filter, sort and paging.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use maud::{Markup, html};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use skerry_api::sample::{FieldUse, Sample};
use skerry_model::CollectionName;
use skerry_model::compat::reason::suggests_items_of;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, VersionState};
use skerry_query::{Count, Explanation, Find, Found, FoundPage};

use super::collections::{self, Tab};
use super::groups::Report;
use super::{editor, filter, indexes};
use crate::api::{Api, encoded};
use crate::html::{count, sentence, shortened, text};
use crate::limits::{CELL_CHARS_MAX, COLUMNS_MAX, INLINE_CHARS_MAX, LISTED_MAX};
use crate::links::{Page, TableLink};

type Row<'a> = (&'a Found, Map<String, Value>);

pub(super) fn page(api: &Api, mut link: TableLink) -> Result<Markup, Problem> {
    let collection = collections::read(api, &link.collection)?;
    link.prefix = readable_prefix(api, &link.collection, link.prefix);
    if !link.search.is_empty() && link.within.is_empty() {
        link.within = indexes::word_fields(api, &link.collection)?;
    }
    let shown = filter::read(&mut link).and_then(|find| Table { api, link: &link, find }.show());
    let (columns, content) = match shown {
        // The form stays, so that the visitor can correct it.
        Err(problem)
            if matches!(
                problem.kind,
                ProblemKind::Malformed
                    | ProblemKind::TooLarge
                    | ProblemKind::CursorGone
                    | ProblemKind::QueryTooCostly
                    | ProblemKind::Refused
            ) =>
        {
            (Vec::new(), html! { p class="callout danger" { (sentence(&problem.detail)) } })
        }
        shown => shown?,
    };
    let some_key = format!("{}new", link.prefix).parse().ok();
    let may_create = some_key
        .is_some_and(|key| editor::is_allowed(api, &collection, &Address { collection: link.collection.clone(), key }));
    let new = Page::Editor { collection: link.collection.clone(), key: None };
    Ok(html! {
        (collections::heading(api, &collection, Tab::Documents, html! { @if may_create { a class="primary" href=(new) { "New document" } } }))
        section class="card" data-key="filter" { (filter::form(&link, &columns)) }
        section class="card" data-key="documents" data-costly { (content) }
    })
}

/// Warns of the fields in which no sampled document has a usable value.
pub(super) fn field_warnings(api: &Api, collection: &CollectionName, fields: &[(&str, FieldUse)]) -> Markup {
    if fields.is_empty() {
        return html! {};
    }
    let ask = |find: Find| api.post(&format!("/v1/collections/{collection}/query"), &find).ok()?.json().ok();
    let mut pages = Vec::new();
    while let Some(page) = Sample::next_query(&pages).and_then(ask) {
        pages.push(page);
    }
    let sample = Sample::of(collection, pages);
    html! {
        @for warning in fields.iter().filter_map(|(field, purpose)| sample.warning(field, *purpose)) {
            p class="callout warning" { (sentence(&warning)) }
        }
    }
}

struct Table<'a> {
    api: &'a Api,
    link: &'a TableLink,
    /// Filter and sort.
    find: Find,
}

impl Table<'_> {
    fn ask<T: DeserializeOwned>(&self, find: &impl Serialize) -> Result<T, Problem> {
        let path = format!("/v1/collections/{}/query?prefix={}", self.link.collection, encoded(&self.link.prefix));
        self.api.post(&path, find)?.json()
    }

    /// The names of the columns, and the table.
    fn show(&self) -> Result<(Vec<String>, Markup), Problem> {
        if let Some(report) = Report::of(self.link)? {
            return Ok((Vec::new(), report.show(self.api, &self.ask(&report.request(self.find.clone()))?)));
        }
        let mut listing = self.find.clone();
        (listing.limit, listing.cursor) = (u32::try_from(LISTED_MAX).ok(), self.link.cursor.clone());
        let page: FoundPage = match self.ask(&listing) {
            Ok(page) => page,
            Err(problem) => return Ok((Vec::new(), self.too_costly(problem, "This query would read too much.")?)),
        };
        let total = match (&self.link.cursor, &page.cursor) {
            (None, None) => Ok(page.documents.len() as u64),
            _ => self.ask::<Count>(&Find::matching(self.find.filter.clone()).count()).map(|counted| counted.count),
        };
        let rows = page.documents.iter().map(|found| Ok((found, found.view.object()?)));
        let rows = rows.collect::<Result<Vec<Row<'_>>, Problem>>()?;
        let (columns, hidden) = self.columns(&rows);
        let at = |cursor| Page::Collection(TableLink { cursor, ..self.link.clone() });
        let table = html! {
            @match total {
                Ok(0) => h2 { "No documents" },
                Ok(total) => h2 { (count(total, "document")) },
                Err(problem) => (self.too_costly(problem, "Counting would read too much.")?),
            }
            @if !page.complete { p class="callout warning" { "This edge holds only a part of these documents." } }
            @if !rows.is_empty() { (self.grid(&columns, &rows)) }
            @if hidden > 0 { p class="quiet" { "Not shown: " (count(hidden, "further field")) ". Open a document to see all." } }
            div class="row" {
                @if self.link.cursor.is_some() { a href=(at(None)) { "First page" } }
                @if page.cursor.is_some() { a href=(at(page.cursor.clone())) { "Next page" } }
            }
        };
        Ok((columns, table))
    }

    /// Offers an index if the problem is the cost of the query. Passes any other problem on.
    fn too_costly(&self, problem: Problem, reason: &str) -> Result<Markup, Problem> {
        if problem.kind != ProblemKind::QueryTooCostly {
            return Err(problem);
        }
        let mut suggested = self.ask::<Explanation>(&self.find.clone().explain())?.suggested_index;
        // An explanation samples only the first documents. The refusal may have found arrays in later ones.
        for field in suggested.iter_mut().flatten() {
            if suggests_items_of(&problem, field) {
                field.push_str("[]");
            }
        }
        Ok(html! {
            div class="callout warning stack" {
                strong { (reason) }
                @match suggested {
                    Some(fields) => (indexes::offer(self.api, &self.link.collection, &fields)?),
                    None => p { "Add a condition, or a prefix of the keys." },
                }
            }
        })
    }

    /// The sorted and the most frequent fields, and the number of the others.
    fn columns(&self, rows: &[Row<'_>]) -> (Vec<String>, usize) {
        let mut uses = BTreeMap::<&String, usize>::new();
        rows.iter().flat_map(|(_, fields)| fields.keys()).for_each(|name| *uses.entry(name).or_default() += 1);
        let mut names: Vec<_> = uses.keys().copied().filter(|name| name.len() <= INLINE_CHARS_MAX).collect();
        names.sort_by_cached_key(|name| (self.order_of(&filter::path_of(name)).is_none(), Reverse(uses[name])));
        names.truncate(COLUMNS_MAX);
        names.sort();
        let hidden = uses.len() - names.len();
        (names.into_iter().cloned().collect(), hidden)
    }

    /// The value of `aria-sort` for a column.
    fn order_of(&self, path: &str) -> Option<&'static str> {
        let default = self.link.search.trim().is_empty().then_some("$key");
        match self.find.sort.first().map(String::as_str).or(default)?.strip_suffix(path)? {
            "" => Some("ascending"),
            "-" => Some("descending"),
            _ => None,
        }
    }

    fn column(&self, name: &str, path: &str, is_numeric: bool) -> Markup {
        let order = self.order_of(path);
        let sort = filter::list_text(&[format!("{}{path}", if order == Some("ascending") { "-" } else { "" })]);
        let sorted = Page::Collection(TableLink { sort, cursor: None, ..self.link.clone() });
        let name = if name.is_empty() { "\"\"" } else { name };
        html! { th.number[is_numeric] scope="col" aria-sort=[order] { a href=(sorted) { (shortened(name, CELL_CHARS_MAX)) } } }
    }

    fn grid(&self, columns: &[String], rows: &[Row<'_>]) -> Markup {
        let is_numeric = |name: &String| rows.iter().filter_map(|(_, fields)| fields.get(name)).all(Value::is_number);
        let columns: Vec<_> = columns.iter().map(|name| (name, is_numeric(name))).collect();
        html! {
            div class="grid" data-key="grid" { table {
                thead { tr {
                    (self.column("Key", "$key", false))
                    @for (name, is_numeric) in &columns { (self.column(name, &filter::path_of(name), *is_numeric)) }
                } }
                tbody { @for (found, fields) in rows {
                    @let at = Address { collection: self.link.collection.clone(), key: found.key.clone() };
                    tr data-key=(at.key) {
                        th scope="row" {
                            a href=(Page::document(&at)) { (text(at.key.as_str())) }
                            @if found.conflicts > 0 {
                                " " span class="badge warning" { (count(found.conflicts, "conflict")) }
                            }
                            @if found.state != VersionState::Committed { " " span class="badge" { "provisional" } }
                        }
                        @for (name, is_numeric) in &columns { td.number[*is_numeric] { (cell(fields.get(*name))) } }
                    }
                } }
            } }
        }
    }
}

pub(super) fn cell(value: Option<&Value>) -> Markup {
    match value {
        None => html! {},
        Some(Value::String(string)) if !string.trim().is_empty() => shortened(string, CELL_CHARS_MAX),
        Some(value) => html! { code class="scalar" { (shortened(&value.to_string(), CELL_CHARS_MAX)) } },
    }
}

/// Lengthens a prefix that is shorter than the visitor's rights allow.
fn readable_prefix(api: &Api, name: &CollectionName, wanted: String) -> String {
    let Some(parts) = api.readable_parts() else { return wanted };
    let inside = parts.iter().find(|part| part.collection == *name && part.prefix.starts_with(&wanted));
    inside.map_or(wanted, |part| part.prefix.clone())
}
