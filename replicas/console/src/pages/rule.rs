//! Shows, tries and changes the write rule of a collection.

use axum::http::Method;
use bytes::Bytes;
use maud::{Markup, html};
use skerry_api::bodies::Collection;
use skerry_api::rules::{AllPlugins, CollectionRule, NewRule, RuleCandidate, RuleTrial};
use skerry_model::CollectionName;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, ETag};

use super::collections::{self, Tab};
use crate::api::{Api, json, malformed};
use crate::html::{Form, count, document_link, done, joined, table, text, time};
use crate::links::Action;

fn path(collection: &CollectionName) -> String {
    format!("/v1/collections/{collection}/rule")
}

pub(super) fn page(api: &Api, name: &CollectionName) -> Result<Markup, Problem> {
    let found = api.send(Method::GET, &collections::path(name), Bytes::new())?;
    let (collection, CollectionRule { plugin }): (Collection, _) = (found.json()?, api.get(&path(name))?);
    let etag = found.etag().filter(|_| api.may_change_catalog());
    let deployed = if etag.is_some() { api.get::<AllPlugins>("/v1/plugins")?.plugins } else { Vec::new() };
    let rules: Vec<_> = deployed.into_iter().filter(|it| it.exports.rule).map(|it| it.plugin.name).collect();
    Ok(html! {
        (collections::heading(api, &collection, Tab::Rule, html! {}))
        section class="card" data-key="rule" {
            @match &plugin {
                Some(plugin) => p { "The plugin " strong { (plugin) } " judges each write." },
                None => p { "There is no write rule, so rights alone decide who may write what." },
            }
            @match etag {
                Some(_) if rules.is_empty() => p class="quiet" {
                    "Create one with " code { "skerry plugin new NAME --kind write-rule" } ", and deploy it."
                },
                Some(etag) => form class="stack" action=(Action::SetRule { collection: name.clone(), etag }) method="post" {
                    div class="row" {
                        label {
                            "Rule for later writes"
                            select name="plugin" {
                                option value="" { "none" }
                                @for rule in &rules { option selected[plugin.as_ref() == Some(rule)] { (rule) } }
                            }
                        }
                        button class="primary" { "Save" }
                        button formaction=(Action::TryRule { collection: name.clone() }) { "Judge recent writes" }
                    }
                    div class="result" aria-live="polite" {}
                },
                None => p class="quiet" { "An administrator sets the rule." },
            }
        }
    })
}

pub(super) fn set(api: &Api, collection: &CollectionName, seen: &ETag, form: &Form) -> Result<Markup, Problem> {
    let (method, body, result) = match form.text("plugin") {
        "" => (Method::DELETE, Bytes::new(), "Removed the rule."),
        _ => (Method::PUT, json(&NewRule { plugin: form.parsed("plugin")? }), "Saved the rule."),
    };
    api.send_if(Some(seen), method, &path(collection), body).map_err(|problem| match problem.kind {
        ProblemKind::PreconditionFailed => malformed("somebody else has changed the collection: reload the page"),
        _ => problem,
    })?;
    Ok(done(html! { strong { (result) } }))
}

pub(super) fn dry_run(api: &Api, collection: &CollectionName, form: &Form) -> Result<Markup, Problem> {
    if form.text("plugin").is_empty() {
        return Err(malformed("choose a rule first"));
    }
    let candidate = RuleCandidate { plugin: form.parsed("plugin")?, component: None };
    let trial: RuleTrial = api.post(&format!("{}/dry-run", path(collection)), &candidate)?.json()?;
    Ok(html! {
        div class="stack" {
            h2 { "Judged " (count(trial.checked, "recent write")) ": " (trial.refused) " would be refused" }
            @if !trial.examples.is_empty() {
                (table(&["Document", "Written", "Writer", "Roles", "Reason"], html! {
                    @for write in &trial.examples {
                        @let at = Address { collection: collection.clone(), key: write.key.clone() };
                        tr {
                            th scope="row" { (document_link(&at)) }
                            td { (time(write.time)) }
                            td { (text(&write.writer)) }
                            td { (text(&joined(&write.roles))) }
                            td { (text(&write.reason)) }
                        }
                    }
                }))
            }
        }
    })
}
