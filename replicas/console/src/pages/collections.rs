//! Lists, creates and deletes collections, and has the heading that all pages of a collection share.

use axum::http::Method;
use bytes::Bytes;
use maud::{Markup, html};
use skerry_api::bodies::{Collection, Collections};
use skerry_api::rules::AllPlugins;
use skerry_model::CollectionName;
use skerry_model::policy::{Policy, World};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::ETag;

use super::indexes;
use crate::api::{Api, json, malformed};
use crate::html::{Form, digest, done, joined, table, text};
use crate::links::{Action, Page, TableLink};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tab {
    Documents,
    Indexes,
    Schema,
    Rule,
    Settings,
}

pub(super) fn list(api: &Api) -> Result<Markup, Problem> {
    let content = match api.readable_parts() {
        None => match api.get::<Collections>("/v1/collections")?.collections {
            all if all.is_empty() => {
                html! { p { "There are none yet." } }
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
                    @let link = TableLink { prefix: part.prefix.clone(), ..TableLink::new(&part.collection) };
                    tr {
                        th scope="row" {
                            a href=(Page::Collection(link)) { (text(&part.to_string())) }
                        }
                    }
                }
            },
        ),
    };
    Ok(html! {
        h1 { "Collections" }
        section class="card" { (content) }
        @if api.may_change_catalog() { (creation_form(&api.get("/v1/plugins")?)) }
    })
}

fn creation_form(deployed: &AllPlugins) -> Markup {
    html! {
        section class="card" data-key="new-collection" {
            h2 { "New collection" }
            form class="row" action=(Action::CreateCollection) method="post" {
                label { "Name" input name="name" required autocomplete="off"; }
                label {
                    "Policy"
                    select name="policy" {
                        option value="strict" { "strict: only the core writes" }
                        option value="lww" { "lww: fields merge, the latest write wins" }
                        option value="json" { "json: fields merge as in Automerge" }
                        option value="counter" { "counter: increments add up" }
                        option value="set" { "set: additions win over removals" }
                        @for it in deployed.plugins.iter().filter(|it| it.exports.policy) {
                            option { "plugin:" (it.plugin.name) }
                        }
                    }
                }
                button class="primary" { "Create collection" }
            }
        }
    }
}

pub(super) fn create(api: &Api, form: &Form) -> Result<Markup, Problem> {
    let (name, policy): (CollectionName, Policy) = (form.parsed("name")?, form.parsed("policy")?);
    let created = api.send_if(None, Method::PUT, &path(&name), json(&serde_json::json!({ "policy": policy })));
    created.map_err(|problem| match problem.kind {
        ProblemKind::PreconditionFailed => malformed(format!("the collection {name} exists already")),
        _ => problem,
    })?;
    Ok(done(html! { strong data-next=(Page::collection(&name)) { "Created the collection " (name) "." } }))
}

pub(super) fn settings(api: &Api, name: &CollectionName) -> Result<Markup, Problem> {
    let found = api.send(Method::GET, &path(name), Bytes::new())?;
    let collection: Collection = found.json()?;
    let spec = &collection.spec;
    Ok(html! {
        (heading(api, &collection, Tab::Settings, html! {}))
        section class="card" data-key="settings" {
            dl {
                dt { "Policy" } dd { code { (spec.policy) } }
                @if let Some(home) = &collection.home { dt { "Home cluster" } dd { (home) } }
                @if spec.settle { dt { "Conflicts" } dd { "The core settles them by itself." } }
                @if !spec.text.is_empty() { dt { "Text fields" } dd { code { (text(&joined(&spec.text))) } } }
                @if let Some(template) = &spec.template {
                    dt { "Template" } dd { code { (text(&serde_json::json!(template).to_string())) } }
                }
            }
        }
        @if let Some(etag) = found.etag().filter(|_| api.may_change_catalog()) {
            section class="card" data-key="delete" {
                h2 { "Delete this collection" }
                p { "This deletes all its documents, also at edges and linked clusters. There is no undo." }
                form class="row" action=(Action::DeleteCollection { collection: name.clone(), etag }) method="post" {
                    label { "Type its name" input name="name" required autocomplete="off"; }
                    button class="danger" { "Delete collection" }
                }
            }
        }
    })
}

pub(super) fn delete(api: &Api, name: &CollectionName, seen: &ETag, form: &Form) -> Result<Markup, Problem> {
    if form.text("name") != name.as_str() {
        return Err(malformed(format!("type `{name}` to delete this collection")));
    }
    api.send_if(Some(seen), Method::DELETE, &path(name), Bytes::new()).map_err(|problem| match problem.kind {
        ProblemKind::PreconditionFailed => malformed("somebody else has changed the collection: reload the page"),
        _ => problem,
    })?;
    Ok(done(html! { strong data-next=(Page::Collections) { "Deleted the collection " (name) "." } }))
}

/// `action` stands beside the name.
pub(super) fn heading(api: &Api, collection: &Collection, current: Tab, action: Markup) -> Markup {
    let name = &collection.name;
    let tabs = [
        (Tab::Documents, "Documents", Page::collection(name)),
        (Tab::Indexes, "Indexes", Page::Indexes { collection: name.clone() }),
        (Tab::Schema, "Schema", Page::Schema { collection: name.clone() }),
        (Tab::Rule, "Rule", Page::Rule { collection: name.clone() }),
        (Tab::Settings, "Settings", Page::Settings { collection: name.clone() }),
    ];
    let is_shown = |tab| match tab {
        Tab::Indexes => api.may(Method::GET, &indexes::path(name)),
        Tab::Rule => api.core().is_some(),
        Tab::Documents | Tab::Schema | Tab::Settings => true,
    };
    html! {
        div class="row spread" data-key="heading" {
            div { h1 { (name) } p class="quiet" { (policy(collection)) } }
            (action)
        }
        div class="tabs" data-key="tabs" role="navigation" aria-label="Collection" {
            @for (tab, label, page) in tabs {
                @if is_shown(tab) {
                    a href=(page) aria-current=[(tab == current).then_some("page")] { (label) }
                }
            }
        }
    }
}

pub(super) fn read(api: &Api, name: &CollectionName) -> Result<Collection, Problem> {
    api.get(&path(name))
}

pub(super) fn path(name: &CollectionName) -> String {
    format!("/v1/collections/{name}")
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
