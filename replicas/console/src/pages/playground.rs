//! The playground: how the active version of a plugin, an uploaded component and `lww` decide the same conflicts.

mod documents;

use axum::http::Method;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use maud::{Markup, Render, html};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use skerry_api::bodies::{Deployed, DryRun, Plugin, Plugins, Rollback, RolledBack, Trial, TrialResult};
use skerry_channel::rights::Right;
use skerry_model::limits::PLUGIN_BYTES_MAX;
use skerry_model::policy::{Conflict, Policy};
use skerry_model::problem::Problem;
use skerry_model::request::Address;
use skerry_model::{PluginDigest, PluginName};

use super::{collections, conflicts};
use crate::api::{Api, if_found, malformed};
use crate::html::{Form, button, count, digest, document_link, done, joined, sentence, size, table};
use crate::limits::{CONFLICTS_MAX, PLAYGROUND_BYTES_MAX};
use crate::links::{Action, Page, PlaygroundInput};
use crate::values;

pub(super) fn is_allowed(api: &Api) -> bool {
    api.core().is_some() && api.may(Method::POST, "/v1/plugins/any/try")
}

fn check_allowed(api: &Api) -> Result<(), Problem> {
    if is_allowed(api) { Ok(()) } else { Err(api.visitor.lacks(&Right::Admin)) }
}

pub(super) fn page(
    api: &Api,
    plugin: Option<PluginName>,
    input: Option<PlaygroundInput>,
    at: Option<&Address>,
) -> Result<Markup, Problem> {
    check_allowed(api)?;
    let Plugins { plugins } = api.get("/v1/plugins")?;
    let plugin = match at.map(|at| collections::read(api, &at.collection)).transpose()?.map(|used| used.spec.policy) {
        Some(Policy::Plugin { name, .. }) => Some(name),
        _ => plugin.or_else(|| plugins.first().map(|first| first.name.clone())),
    };
    let asked = at.filter(|_| input != Some(PlaygroundInput::Fields));
    let last_merge = asked.map(|at| documents::last_merge(api, at)).transpose()?.flatten();
    let (live, example, other, other_label) = if last_merge.is_some() || input == Some(PlaygroundInput::Documents) {
        (last_merge, documents::example(), PlaygroundInput::Fields, "Switch to single fields")
    } else {
        let live = at.map(|at| live_conflicts(api, at)).transpose()?.flatten();
        (live, example(), PlaygroundInput::Documents, "Switch to whole documents")
    };
    Ok(html! {
        h1 { "Playground" }
        p class="quiet" {
            @match (at, &live) {
                (Some(at), Some(_)) => { "These are the conflicts of " (document_link(at)) ". " }
                (Some(at), None) => { (document_link(at)) " has no conflicts that fit here, so this is an example. " }
                (None, _) => "This is an example. Each document with a conflict has a link that brings it here. ",
            }
            "You can edit the conflicts here. Trying writes nothing. "
            a href=(Page::Playground { plugin: plugin.clone(), input: Some(other), at: at.cloned() }) { (other_label) }
        }
        form class="playground" action=(Action::Try) method="post" {
            div class="card stack" {
                label {
                    "Conflicts" textarea name="conflicts" rows="20" spellcheck="false" {
                        (live.unwrap_or(example))
                    }
                }
                @if other == PlaygroundInput::Fields { (documents::legend()) }
                div class="row" {
                    label { "Plugin" input name="plugin" list="plugins" required value=[&plugin]; }
                    label {
                        "New component (optional)" input name="component" type="file" data-bytes-max=(PLUGIN_BYTES_MAX);
                    }
                }
                datalist id="plugins" { @for known in &plugins { option value=(known.name) {} } }
                div { button class="primary" { "Try" } }
            }
            div class="result" aria-live="polite" data-empty="Press Try to see what each rule decides." {}
        }
        @for known in &plugins { (stored_versions(known)) }
    })
}

/// The conflicts of a document as JSON. `None` if there are none, or if they are too large to edit.
fn live_conflicts(api: &Api, at: &Address) -> Result<Option<String>, Problem> {
    let open = if_found(conflicts::read(api, at))?.into_iter().flat_map(|open| open.conflicts);
    let open: Vec<_> = open.map(|open| open.conflict).filter(|conflict| !conflict.path.is_empty()).collect();
    let fits = !open.is_empty() && crate::api::json(&open).len() <= PLAYGROUND_BYTES_MAX;
    Ok(fits.then(|| serde_json::to_string_pretty(&open).expect("plain data serializes")))
}

fn example() -> String {
    let candidate = |value, origin, time| json!({ "value": value, "origin": origin, "sequence": 1, "time": time });
    let candidates = [candidate(4, "shop-1", 1_000), candidate(3, "shop-2", 2_000)];
    format!("{:#}", json!([{ "path": "/remaining", "ancestor": 5, "candidates": candidates }]))
}

fn stored_versions(plugin: &Plugin) -> Markup {
    let active = plugin.versions.iter().position(|version| version.digest == plugin.active);
    html! {
        section class="card" data-key=(plugin.name) {
            @let link = Page::Playground { plugin: Some(plugin.name.clone()), input: None, at: None };
            h2 { "Plugin " a href=(link) { (plugin.name) } }
            @if !plugin.collections.is_empty() { p class="quiet" { "Used by " (joined(&plugin.collections)) "." } }
            (table(&["Version", "Size", "Calls", "Failed calls", "State"], html! {
                @for (index, version) in plugin.versions.iter().enumerate().rev() {
                    tr data-key=(version.digest) {
                        th scope="row" { (digest(&version.digest)) }
                        td { (size(version.bytes)) } td { (version.calls.answered) } td { (version.calls.failed) }
                        td {
                            @if active == Some(index) { span class="badge good" { "active" } } @else {
                                @let label = if Some(index) < active { "Roll back to it" } else { "Activate" };
                                (activation(&plugin.name, &version.digest, label))
                            }
                        }
                    }
                }
            }))
        }
    }
}

fn activation(plugin: &PluginName, version: &PluginDigest, label: &str) -> Markup {
    button(&Action::Activate { plugin: plugin.clone() }, label, &[("version", version)])
}

/// The results of the active version, and of the uploaded component if there is one.
struct Trials<T>(Vec<(&'static str, Result<T, Problem>)>);

impl<T: DeserializeOwned> Trials<T> {
    /// `body` makes the request for a component, or for the active version.
    fn run<B: Serialize>(api: &Api, form: &Form, body: impl Fn(Option<String>) -> B) -> Result<Self, Problem> {
        let name: PluginName = form.parsed("plugin")?;
        let decide = |component| api.post(&format!("/v1/plugins/{name}/try"), &body(component))?.json::<T>();
        let mut trials = vec![("Active version", decide(None))];
        trials.extend(uploaded(form).map(|component| ("New component", decide(Some(component.to_owned())))));
        Ok(Self(trials))
    }

    fn row(&self, label: impl Render, cell: impl Fn(&T) -> Markup, lww: Option<Markup>) -> Markup {
        html! {
            tr {
                th scope="row" { (label) }
                @for (_, trial) in &self.0 { td { @match trial { Ok(result) => (cell(result)), Err(_) => "–" } } }
                td { @match lww { Some(lww) => (lww), None => "–" } }
            }
        }
    }

    fn table(&self, rows: &Markup, fuel: fn(&T) -> u64, time_us: fn(&T) -> u64) -> Markup {
        let columns: Vec<_> =
            ["Field"].into_iter().chain(self.0.iter().map(|(name, _)| *name)).chain(["lww"]).collect();
        html! {
            (table(&columns, html! {
                (rows)
                (self.row("Fuel", |result| html! { (fuel(result)) }, None))
                (self.row("Time", |result| html! { (time_us(result)) " µs" }, None))
            }))
            small { "With lww, the latest write wins. Fuel counts the instructions of a plugin." }
            @for (name, trial) in &self.0 {
                @if let Err(problem) = trial {
                    p { span class="badge danger" { (name) } " " (sentence(&problem.detail)) }
                }
            }
        }
    }
}

fn uploaded(form: &Form) -> Option<&str> {
    Some(form.text("component")).filter(|component| !component.is_empty())
}

fn input<T: DeserializeOwned>(form: &Form) -> Result<T, Problem> {
    serde_json::from_str(form.text("conflicts"))
        .map_err(|error| malformed(format!("the conflicts are not valid: {error}")))
}

pub(super) fn compare(api: &Api, form: &Form) -> Result<Markup, Problem> {
    check_allowed(api)?;
    let is_document = form.text("conflicts").trim_start().starts_with('{');
    let decisions = if is_document { documents::decisions(api, form)? } else { decisions(api, form)? };
    Ok(html! {
        div class="card stack" {
            h2 { "Decisions" }
            (decisions)
            @if uploaded(form).is_some() {
                h2 { "If you deploy it" }
                @match upload(api, form, "?dry_run=true") {
                    Ok(run) => (consequences(&run)),
                    Err(problem) => p { span class="badge danger" { "refused" } " " (sentence(&problem.detail)) },
                }
            }
        }
    })
}

fn decisions(api: &Api, form: &Form) -> Result<Markup, Problem> {
    let conflicts: Vec<Conflict> = input(form)?;
    let trials = Trials::<TrialResult>::run(api, form, |component| Trial { conflicts: conflicts.clone(), component })?;
    let rows = html! {
        @for conflict in conflicts.iter().take(CONFLICTS_MAX) {
            @let latest = conflicts::latest_first(conflict).first().map(|&index| &conflict.candidates[index].value);
            @let label = html! { code { (values::name(&conflict.path)) } };
            (trials.row(label, |result| decision(conflict, result), Some(values::optional(latest))))
        }
        (trials.row("Added fields", |result| values::inline(&Value::from_iter(result.notes.clone())), None))
    };
    Ok(trials.table(&rows, |result| result.fuel, |result| result.time_us))
}

fn decision(conflict: &Conflict, result: &TrialResult) -> Markup {
    match result.choices.get(&conflict.path) {
        Some(choice) => values::optional(conflicts::chosen(conflict, choice)),
        None => html! { span class="quiet" { "leaves it to lww" } },
    }
}

fn consequences(run: &DryRun) -> Markup {
    html! {
        p {
            "It passed the law check with " (count(run.laws.cases, "case")) ". "
            strong { (run.changed) " of " (count(run.documents, "document")) " would read differently." }
            @if !run.complete { " Not all documents were tried." }
            @if run.undecided > 0 { " It would not decide " (count(run.undecided, "document")) "." }
        }
        @for advice in &run.laws.advice { p class="quiet" { (sentence(advice)) } }
        @for change in &run.examples {
            h3 { (document_link(&Address { collection: change.collection.clone(), key: change.key.clone() })) }
            (values::differences(Some(&change.before), Some(&change.after)))
        }
        div { button class="primary" formaction=(Action::Deploy) { "Deploy as " (run.name) } }
    }
}

fn upload<T: DeserializeOwned>(api: &Api, form: &Form, query: &str) -> Result<T, Problem> {
    let name: PluginName = form.parsed("plugin")?;
    let component = BASE64_STANDARD.decode(form.text("component")).map_err(malformed)?;
    api.send(Method::PUT, &format!("/v1/plugins/{name}{query}"), component.into())?.json()
}

pub(super) fn deploy(api: &Api, form: &Form) -> Result<Markup, Problem> {
    let Deployed { name, digest, replaced, .. } = upload(api, form, "")?;
    Ok(activated(&name, &digest, replaced))
}

pub(super) fn activate(api: &Api, plugin: &PluginName, form: &Form) -> Result<Markup, Problem> {
    let rollback = Rollback { to: Some(form.parsed("version")?) };
    let RolledBack { digest, replaced, .. } = api.post(&format!("/v1/plugins/{plugin}/rollback"), &rollback)?.json()?;
    Ok(activated(plugin, &digest, Some(replaced)))
}

fn activated(plugin: &PluginName, version: &PluginDigest, replaced: Option<PluginDigest>) -> Markup {
    done(html! {
        div class="row" {
            strong { "Version " (digest(version)) " of " (plugin) " is active." }
            @if let Some(replaced) = replaced { (activation(plugin, &replaced, "Undo")) }
        }
    })
}
