//! Explains the open conflicts of a document, and settles them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use axum::http::Method;
use maud::{Markup, html};
use serde_json::Value;
use skerry_api::bodies::Settle;
use skerry_model::policy::{Candidate, Choice, Conflict, Policy};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, ConflictReport, Conflicts, OpenConflict, ReportedConflict};

use super::edit::{self, Undoable};
use super::playground;
use crate::api::{Api, document_path, json, malformed};
use crate::html::{Form, count, done, duration, sentence, shortened, table, text, time};
use crate::limits::{CANDIDATES_TARGET, CANDIDATES_UNFOLDED, CONFLICTS_MAX, INLINE_CHARS_MAX, STRING_PAGE_CHARS};
use crate::links::{Action, Page, SeenDocument, ValueLink, ValueSource};
use crate::values;

pub(super) fn path(at: &Address) -> String {
    document_path(at) + "/conflicts"
}

pub(super) fn read(api: &Api, at: &Address) -> Result<Conflicts, Problem> {
    report(api, at).map(Into::into)
}

pub(super) fn report(api: &Api, at: &Address) -> Result<ConflictReport, Problem> {
    api.get(&path(at))
}

/// The indexes of the candidates in the order of the policy `lww`, the winner first.
pub(super) fn latest_first(conflict: &Conflict) -> Vec<usize> {
    let mut order: Vec<_> = (0..conflict.candidates.len()).collect();
    order.sort_by_key(|&index| Reverse((conflict.candidates[index].time, index)));
    order
}

pub(super) fn fallback_badge() -> Markup {
    html! { span class="badge danger" { "the plugin did not decide" } }
}

fn place(path: &str) -> Markup {
    html! { @if path.is_empty() { strong { "The whole document" } } @else { code { (values::name(path)) } } }
}

/// The fields that a candidate for the whole document has changed. Long documents would look alike without them.
fn changed_fields(conflict: &Conflict, value: &Value) -> Option<String> {
    let before = conflict.ancestor.as_ref().filter(|_| conflict.path.is_empty())?.as_object()?;
    let after = value.as_object()?;
    let names: BTreeSet<_> = before.keys().chain(after.keys()).map(String::as_str).collect();
    let changed: Vec<_> = names.into_iter().filter(|name| before.get(*name) != after.get(*name)).collect();
    (!changed.is_empty()).then(|| changed.join(", "))
}

/// The conflicts that fit on one page, with their indexes.
fn on_page(open: &Conflicts) -> impl Iterator<Item = (usize, &OpenConflict)> {
    let mut candidates = 0;
    open.conflicts.iter().enumerate().take(CONFLICTS_MAX).take_while(move |(_, next)| {
        let has_room = candidates < CANDIDATES_TARGET;
        candidates += next.conflict.candidates.len();
        has_room
    })
}

/// Why a document reads as it does. For a visitor who may write, this is also the form that settles its conflicts.
pub(super) struct Explanation<'a> {
    pub(super) api: &'a Api,
    pub(super) at: &'a Address,
    pub(super) open: &'a Conflicts,
    /// The same conflicts, with their questions and users.
    pub(super) reported: &'a [ReportedConflict],
    pub(super) policy: &'a Policy,
    pub(super) may_write: bool,
}

impl Explanation<'_> {
    pub(super) fn section(&self) -> Markup {
        let seen = SeenDocument { at: self.at.clone(), etag: Some(self.open.etag.clone()) };
        let (shown, all) = (on_page(self.open).count(), self.open.conflicts.len());
        html! {
            section class="card why" data-key="why" {
                h2 { "Why it reads like this" }
                @if let Some(reason) = &self.open.fallback {
                    p { (fallback_badge()) " " (sentence(reason)) }
                }
                form action=(Action::Settle(seen)) method="post" {
                    @for (number, open) in on_page(self.open) { (self.conflict(number, open)) }
                    @if shown < all { p { "These are the first " (shown) " of " (all) " conflicts." } }
                    (self.hint(0, "Keep these decisions or choose others, and every node and edge will follow."))
                    div class="row" {
                        @if self.may_write { button class="primary" { "Settle" } }
                        @if playground::is_allowed(self.api) {
                            a href=(Page::Playground { plugin: None, input: None, at: Some(self.at.clone()) }) {
                                "Try it in the playground"
                            }
                        }
                    }
                    p class="outdated" {
                        "The document has changed since you began. " button type="reset" { "Show it as it is now" }
                    }
                }
            }
        }
    }

    fn conflict(&self, number: usize, open: &OpenConflict) -> Markup {
        let Conflict { path, ancestor, candidates } = &open.conflict;
        let order = match self.policy {
            Policy::Json => (0..candidates.len()).rev().collect(),
            _ => latest_first(&open.conflict),
        };
        // Without its plugin, a document is merged field by field, and later writes change it. Then no candidate has won.
        let is_shown =
            |&first: &usize| self.open.fallback.is_none() || open.shown.as_ref() == Some(&candidates[first].value);
        let is_ordered = !open.by_plugin && self.reported[number].question.is_none();
        let winner = order.first().copied().filter(|first| is_ordered && is_shown(first));
        let candidate = |&index: &usize| self.candidate(number, open, index, winner);
        let (unfolded, folded) = order.split_at(order.len().min(CANDIDATES_UNFOLDED));
        html! {
            fieldset data-key=(path[..path.floor_char_boundary(INLINE_CHARS_MAX)]) {
                legend {
                    (place(path)) " "
                    span class="quiet" {
                        @match ancestor {
                            Some(before) => {
                                "was " (self.value(open, before, format!("{number}/ancestor"))) ", then got "
                            }
                            None => "got ",
                        }
                        (candidates.len()) " values from writers who did not know of each other"
                    }
                }
                @if let Some(question) = &self.reported[number].question {
                    p { span class="badge warning" { "The plugin asks" } " " (text(question)) }
                }
                (self.hint(number, "Two shops were offline, and each of them sold the last lantern."))
                @for index in unfolded { (candidate(index)) }
                @if !folded.is_empty() {
                    details {
                        summary { (count(folded.len(), "more value")) } @for index in folded { (candidate(index)) }
                    }
                }
                @if winner.is_none() {
                    (self.hint(number, "A plugin counted both sales, with the same result on every node and edge."))
                    (self.decision(number, open))
                }
                @if self.may_write {
                    div class="row other" {
                        div class="own" {
                            label { (self.radio(number, "value", false)) "Another value" }
                            input name={ "value-" (number) } aria-label="Another value as JSON" placeholder="JSON";
                        }
                        label { (self.radio(number, "remove", false)) (if path.is_empty() { "Delete" } else { "Remove" }) }
                        label { (self.radio(number, "", false)) "Leave open" }
                    }
                }
            }
        }
    }

    /// `winner` is the index of the candidate that the built-in order shows.
    fn candidate(&self, number: usize, open: &OpenConflict, index: usize, winner: Option<usize>) -> Markup {
        let (candidate, has_won) = (&open.conflict.candidates[index], winner == Some(index));
        let reason = match (self.policy, winner.map(|winner| &open.conflict.candidates[winner])) {
            (_, None) if self.reported[number].question.is_some() => "The plugin leaves the choice to you.".to_owned(),
            (_, None) if open.by_plugin => "The plugin took it into account.".to_owned(),
            (_, None) => "The plugin has not merged it.".to_owned(),
            (Policy::Json, _) if has_won => "Comes last in the order of Automerge, which ignores clocks.".to_owned(),
            (Policy::Json, _) => "Comes earlier in the order of Automerge.".to_owned(),
            (Policy::Plugin { .. }, _) if has_won => {
                "The latest write wins where the plugin does not decide.".to_owned()
            }
            _ if has_won => "The latest write wins.".to_owned(),
            (_, Some(winner)) if candidate.time == winner.time => {
                "Written at the same time, but earlier in the order of Automerge.".to_owned()
            }
            (_, Some(winner)) => format!("Written {} earlier.", duration(winner.time.abs_diff(candidate.time))),
        };
        html! {
            label.choice.shown[has_won] data-key={ (candidate.origin) " " (candidate.sequence) " " (candidate.time) } {
                (self.radio(number, &index.to_string(), has_won))
                span class="value" {
                    (self.value(open, &candidate.value, format!("{number}/candidates/{index}/value")))
                }
                span {
                    @match &self.reported[number].candidates[index].user {
                        Some(user) => { strong { (values::name(user)) } " on " (values::name(&candidate.origin)) }
                        None => strong { (values::name(&candidate.origin)) },
                    }
                    " " (time(candidate.time))
                    small {
                        @if has_won { span class="badge good" { "shown" } " " }
                        @if let Some(fields) = changed_fields(&open.conflict, &candidate.value) {
                            "Changed " code { (values::name(&fields)) } ". "
                        }
                        (reason)
                    }
                }
            }
        }
    }

    fn decision(&self, number: usize, open: &OpenConflict) -> Markup {
        let shown = open.shown.as_ref().map(|shown| self.value(open, shown, format!("{number}/shown")));
        html! {
            label class="choice shown" data-key="plugin" {
                (self.radio(number, "shown", true))
                span class="value" { (shown.unwrap_or_else(|| values::optional(None))) }
                span {
                    strong {
                        @match self.policy {
                            _ if self.reported[number].question.is_some() => "Until a person answers",
                            _ if !open.by_plugin => "The latest write to each field",
                            Policy::Plugin { name, .. } => { "Decision of the plugin " (name) }
                            _ => "Decision of the plugin",
                        }
                    }
                    small {
                        span class="badge good" { "shown" }
                        @if !self.open.notes.is_empty() && !open.conflict.path.is_empty() {
                            " It also adds " (values::inline(&Value::from_iter(self.open.notes.clone())))
                            ", unless you overrule it."
                        }
                    }
                }
            }
        }
    }

    fn radio(&self, number: usize, value: &str, is_checked: bool) -> Markup {
        html! {
            @if self.may_write { input type="radio" name={ "choice-" (number) } value=(value) checked[is_checked]; }
        }
    }

    /// `place` is the path of the value in the list of conflicts.
    fn value(&self, open: &OpenConflict, value: &Value, place: String) -> Markup {
        if open.conflict.path.is_empty() && value.is_null() {
            return html! { span class="badge warning" { "deleted" } };
        }
        let link =
            ValueLink { pointer: format!("/conflicts/{place}"), ..ValueLink::new(self.at, ValueSource::Conflicts) };
        html! { (values::inline(value)) @if values::is_long(value) { " " a href=(Page::Value(link)) { "Show all" } } }
    }

    /// A sentence for newcomers, which points at the element below it. Only the first conflict of the example has them,
    /// and only while the plugin notes that the lantern is oversold.
    fn hint(&self, number: usize, sentence: &str) -> Markup {
        let is_example = self.api.core().is_some_and(|core| core.example.as_ref() == Some(self.at));
        html! { @if is_example && number == 0 && !self.open.notes.is_empty() { p class="hint" { (sentence) } } }
    }
}

pub(super) fn settle(api: &Api, seen: &SeenDocument, form: &Form) -> Result<Markup, Problem> {
    // The form names conflicts and candidates by their indexes, which mean something else in another version.
    let open = read(api, &seen.at)?;
    if seen.etag.as_ref() != Some(&open.etag) {
        return Err(Problem::new(ProblemKind::PreconditionFailed, "the document has changed"));
    }
    let mut settle = BTreeMap::new();
    for (number, OpenConflict { conflict, shown, .. }) in on_page(&open) {
        let field = format!("choice-{number}");
        let choice = match form.text(&field) {
            "" => continue,
            "shown" => shown.clone().map_or(Choice::Remove, Choice::Value),
            "remove" => Choice::Remove,
            "value" => {
                let place = if conflict.path.is_empty() { "the whole document" } else { &conflict.path };
                Choice::Value(form.json(&format!("value-{number}"), &format!("the value for {place}"))?)
            }
            _ => Choice::Candidate(form.parsed(&field)?),
        };
        settle.insert(conflict.path.clone(), choice);
    }
    if settle.is_empty() {
        return Err(malformed("all conflicts are left open: choose a value for at least one"));
    }
    let body = Settle { settle };
    let is_deleted = open.conflicts.iter().any(|open| open.conflict.path.is_empty() && open.shown.is_none());
    let undo = edit::write_to((api, seen), !is_deleted, Method::POST, &path(&seen.at), json(&body))?;
    Ok(settled(&open, &body.settle, &undo))
}

/// The notice after settling. A conflict cannot be opened again, so the notice offers its candidates once more.
fn settled(open: &Conflicts, choices: &BTreeMap<String, Choice>, undo: &Undoable) -> Markup {
    let closed = open
        .conflicts
        .iter()
        .filter_map(|open| Some((open, chosen(&open.conflict, choices.get(&open.conflict.path)?))));
    let closed: Vec<_> = closed.collect();
    // Behind a removed item of a list, the paths of conflicts lead to other items.
    let paths_hold =
        closed.iter().all(|(_, value)| value.is_some()) && open.conflicts.iter().all(|open| open.shown.is_some());
    let notes = Value::from_iter(open.notes.clone());
    let row = |OpenConflict { conflict, by_plugin, .. }: &OpenConflict,
               candidate: &Candidate,
               chosen: Option<&Value>| {
        let (path, value) = (conflict.path.as_str(), candidate.value.to_string());
        let notes = if *by_plugin && !path.is_empty() { &notes } else { &Value::Null };
        html! {
            tr {
                th scope="row" { (place(path)) }
                td { (values::name(&candidate.origin)) }
                td {
                    @if path.is_empty() && candidate.value.is_null() { "deleted" } @else {
                        code { (shortened(&value, STRING_PAGE_CHARS)) }
                    }
                    @if paths_hold && chosen != Some(&candidate.value) && path.len() + value.len() <= STRING_PAGE_CHARS {
                        @let pointer = Value::from(path);
                        (undo.button(
                            Action::Replace,
                            "Use this instead",
                            &[("pointer", &pointer), ("value", &value), ("notes", notes)],
                        ))
                    }
                }
            }
        }
    };
    done(html! {
        div class="row" {
            strong { "Settled " (count(closed.len(), "conflict")) "." }
            @if closed.iter().any(|(open, value)| open.shown.as_ref() != *value) { (undo) }
        }
        details data-kept {
            summary { "Changed your mind? These were the candidates" }
            (table(&["Field", "Writer", "Value"], html! {
                @for (open, chosen) in closed {
                    @for candidate in &open.conflict.candidates { (row(open, candidate, chosen)) }
                }
            }))
        }
    })
}

/// The value that a choice stands for. `None` if it removes the field or item.
pub(super) fn chosen<'a>(conflict: &'a Conflict, choice: &'a Choice) -> Option<&'a Value> {
    match choice {
        Choice::Candidate(index) => conflict.candidates.get(*index as usize).map(|candidate| &candidate.value),
        Choice::Value(value) => Some(value),
        Choice::Remove => None,
    }
}
