//! The pages, each with the actions of its forms. This file chooses one and puts the navigation around it.

mod attachments;
mod collections;
mod conflicts;
mod document;
mod edges;
mod edit;
mod editor;
mod filter;
mod groups;
mod indexes;
mod on_edge;
mod overview;
mod playground;
mod refused;
mod rule;
mod schema;
mod table;
mod versions;
mod waiting;

use axum::http::Method;
use maud::{Markup, html};
use skerry_api::bodies::StrandedAction;
use skerry_api::problem::title;
use skerry_channel::rights::Right;
use skerry_model::problem::{Problem, ProblemKind};

use crate::api::{Api, malformed};
use crate::assets::RELEASE;
use crate::html::{Form, failed, sentence};
use crate::links::{Action, Page};

/// The page that a query names.
pub(crate) fn show(api: &Api, query: &str) -> Markup {
    let page = if query.is_empty() { Ok(first_page(api)) } else { serde_urlencoded::from_str(query) };
    let page = page.map_err(|error| malformed(format!("this link is not valid: {error}")));
    let content = page.clone().and_then(|page| content(api, page));
    let page = page.ok();
    let is_temporary = |problem: &&Problem| matches!(problem.kind, ProblemKind::Unavailable | ProblemKind::Overloaded);
    let outage = content.as_ref().err().filter(is_temporary).map(|problem| &problem.detail);
    // The other pages show state that changes without any write.
    let is_content =
        matches!(page, Some(Page::Collection(_) | Page::Editor { .. } | Page::Document(_) | Page::Value(_)));
    let current = page.as_ref().map(section);
    html! {
        div id="page" data-url=[&page] data-title=[current] data-outage=[outage]
            data-release=(RELEASE) data-polls[!is_content] {
            header {
                a class="brand" href="./" {
                    img src="console/assets/icon.svg" alt="" width="24" height="24";
                    "Skerry" @if api.core().is_none() { " edge" }
                }
                nav aria-label="Pages" {
                    @for linked in navigation(api) {
                        @let name = section(&linked);
                        a href=(linked) aria-current=[(current == Some(name)).then_some("page")] { (name) }
                    }
                }
                button id="sign-out" type="button" title=(api.visitor) { "Sign out" }
            }
            main tabindex="-1" {
                @match &content {
                    Ok(content) => (content),
                    Err(problem) => { h1 { (title(problem.kind)) } p { (sentence(&problem.detail)) } }
                }
            }
        }
    }
}

fn content(api: &Api, page: Page) -> Result<Markup, Problem> {
    match page {
        Page::Overview if api.core().is_none() => on_edge::overview(api),
        Page::Waiting { cursor } if api.core().is_none() => on_edge::stranded(api, cursor.as_deref()),
        Page::Playground { .. } | Page::Edges { .. } | Page::Rule { .. } | Page::Refused { .. }
            if api.core().is_none() =>
        {
            Err(Problem::new(ProblemKind::RouteNotFound, "this is an edge: open this page at a core node"))
        }
        Page::Overview => overview::page(api),
        Page::Waiting { cursor } => waiting::page(api, cursor.as_deref()),
        Page::Refused { cursor } => refused::page(api, cursor),
        Page::Rule { collection } => rule::page(api, &collection),
        Page::Collections => collections::list(api),
        Page::Collection(link) => table::page(api, link),
        Page::Indexes { collection } => indexes::page(api, &collection),
        Page::Schema { collection } => schema::page(api, &collection),
        Page::Settings { collection } => collections::settings(api, &collection),
        Page::Editor { collection, key } => editor::page(api, &collection, key),
        Page::Document(link) => document::page(api, &link),
        Page::Value(link) => document::value(api, link),
        Page::Playground { plugin, input, at } => playground::page(api, plugin, input, at.as_ref()),
        Page::Edges { prefix } => edges::page(api, &prefix.unwrap_or_default()),
    }
}

/// Carries out a form. The answer is a notice, or a preview that the script puts into the form.
pub(crate) fn carry_out(api: &Api, action: Action, form: &[u8]) -> Markup {
    let answer = serde_json::from_slice(form).map_err(malformed).and_then(|form: Form| match action {
        Action::Settle(seen) => conflicts::settle(api, &seen, &form),
        Action::Preview(at) => edit::preview(api, at, &form),
        Action::Patch(seen) => edit::patch(api, &seen, &form),
        Action::Restore(seen) => versions::restore(api, &seen, &form),
        Action::Replace(seen) => edit::replace(api, &seen, &form),
        Action::Undo(seen) => edit::undo(api, &seen, &form),
        Action::Create { collection } => editor::create(api, collection, &form),
        Action::Save(seen) => editor::save(api, seen, &form),
        Action::Operate { collection, key } => editor::operate(api, collection, key, &form),
        Action::Delete(seen) => editor::delete(api, &seen),
        Action::CreateCollection => collections::create(api, &form),
        Action::DeleteCollection { collection, etag } => collections::delete(api, &collection, &etag, &form),
        Action::CreateIndex { collection } => indexes::create(api, &collection, &form),
        Action::DropIndex { collection, index } => indexes::remove(api, collection, &index, &form),
        Action::CountSize { collection } => indexes::count_size(api, &collection),
        Action::SetSchema { collection } => schema::set(api, collection, &form),
        Action::TrySchema { collection, cursor } => schema::dry_run(api, collection, cursor, &form),
        Action::SetRule { collection, etag } => rule::set(api, &collection, &etag, &form),
        Action::TryRule { collection } => rule::dry_run(api, &collection, &form),
        Action::ApplyWork { id } => refused::apply(api, &id),
        Action::ApplyFields { id } => refused::apply_fields(api, &id, &form),
        Action::DiscardWork { id } => refused::discard(api, &id),
        Action::Drain => overview::drain(api, &form),
        Action::Transfer => overview::transfer(api, &form),
        Action::Block { edge } => edges::block(api, edge),
        Action::Unblock { edge } => edges::unblock(api, &edge),
        Action::Enrol => edges::enrol(api, &form),
        Action::Try => playground::compare(api, &form),
        Action::Deploy => playground::deploy(api, &form),
        Action::Activate { plugin } => playground::activate(api, &plugin, &form),
        Action::Sync => on_edge::sync(api),
        Action::Retry { id } => on_edge::decide(api, &StrandedAction::Retry(id)),
        Action::Discard { id } => on_edge::decide(api, &StrandedAction::Discard(id)),
    });
    answer.unwrap_or_else(|problem| failed(&problem))
}

fn first_page(api: &Api) -> Page {
    let is_open = |at: &&_| conflicts::read(api, at).is_ok_and(|open| !open.conflicts.is_empty());
    match api.core().and_then(|core| core.example.as_ref()).filter(is_open) {
        Some(example) => Page::document(example),
        None if api.visitor.rights.include(&Right::Monitor) => Page::Overview,
        None => Page::Collections,
    }
}

/// The pages that this server has and the visitor may see.
fn navigation(api: &Api) -> impl Iterator<Item = Page> {
    let (rights, is_core) = (&api.visitor.rights, api.core().is_some());
    let pages = [
        (Page::Overview, rights.include(&Right::Monitor)),
        (Page::Waiting { cursor: None }, is_core || api.may(Method::GET, "/v1/stranded")),
        (Page::Collections, rights.concern(None)),
        (Page::Playground { plugin: None, input: None, at: None }, playground::is_allowed(api)),
        (Page::Edges { prefix: None }, is_core && api.may(Method::GET, "/v1/replicas")),
    ];
    pages.into_iter().filter_map(|(page, is_shown)| is_shown.then_some(page))
}

/// The entry of the navigation to which a page belongs.
fn section(page: &Page) -> &'static str {
    match page {
        Page::Overview => "Overview",
        Page::Waiting { .. } | Page::Refused { .. } => "Waiting",
        Page::Collections
        | Page::Collection(_)
        | Page::Indexes { .. }
        | Page::Schema { .. }
        | Page::Rule { .. }
        | Page::Settings { .. }
        | Page::Editor { .. }
        | Page::Document(_)
        | Page::Value(_) => "Collections",
        Page::Playground { .. } => "Playground",
        Page::Edges { .. } => "Edges",
    }
}
