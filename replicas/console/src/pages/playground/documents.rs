//! The playground for resolvers that merge whole documents.

use std::collections::BTreeSet;

use maud::{Markup, html};
use serde_json::{Map, Value};
use skerry_api::bodies::{DocumentTrial, LastMerge};
use skerry_api::resolvers::TrialWithQuestions;
use skerry_model::document::pointer;
use skerry_model::policy::{DocumentConflict, Side};
use skerry_model::problem::Problem;
use skerry_model::request::Address;

use super::{Trials, input};
use crate::api::{Api, document_path};
use crate::html::Form;
use crate::limits::{DIFFERENCES_MAX, PLAYGROUND_BYTES_MAX};
use crate::values;

/// `None` for a deleted document.
type Document = Option<Map<String, Value>>;

/// The last input of a document's resolver as JSON. `None` if there is none, or if it is too large to edit.
pub(super) fn last_merge(api: &Api, at: &Address) -> Result<Option<String>, Problem> {
    let LastMerge { document } = api.get(&(document_path(at) + "/last-merge"))?;
    Ok(document.as_ref().map(text).filter(|text| text.len() <= PLAYGROUND_BYTES_MAX))
}

pub(super) fn example() -> String {
    let stock = |remaining: u32| Some(Map::from_iter([("remaining".to_owned(), remaining.into())]));
    let side = |remaining, origin: &str, time| Side {
        value: stock(remaining),
        origin: origin.to_owned(),
        time,
        fields: Vec::new(),
    };
    let (current, incoming) = (side(4, "shop-1", 1_000), side(3, "shop-2", 2_000));
    text(&DocumentConflict { key: "rope".to_owned(), base: stock(5), current, incoming, merged: stock(3) })
}

fn text(conflict: &DocumentConflict) -> String {
    serde_json::to_string_pretty(conflict).expect("plain data serializes")
}

pub(super) fn legend() -> Markup {
    html! {
        small {
            "One writer has changed " code { "base" } " into " code { "incoming" } ", while the others have made "
            code { "current" } ". " code { "merged" } " is the result of lww: keep it in step when you edit."
        }
    }
}

/// A row for each field in which the inputs or the results differ.
pub(super) fn decisions(api: &Api, form: &Form) -> Result<Markup, Problem> {
    let conflict: DocumentConflict = input(form)?;
    let body = |component| DocumentTrial { document: conflict.clone(), component };
    let trials = Trials::<TrialWithQuestions>::run(api, form, body)?;
    let inputs = [&conflict.base, &conflict.current.value, &conflict.incoming.value, &conflict.merged];
    let results = trials.0.iter().filter_map(|(_, result)| Some(&result.as_ref().ok()?.result.document));
    let all: Vec<_> = inputs.into_iter().chain(results).collect();
    let names: BTreeSet<_> = inputs.into_iter().flatten().flat_map(Map::keys).map(String::as_str).collect();
    let differs = |name: &&str| all.iter().any(|document| field(document, name) != field(&conflict.base, name));
    let fate = |document: &Document| html! { @if document.is_some() { "kept" } @else { "deleted" } };
    let added = |trial: &TrialWithQuestions| {
        let fields = trial.result.document.clone().into_iter().flatten();
        values::inline(&fields.filter(|(name, _)| !names.contains(name.as_str())).collect())
    };
    let asked = |trial: &TrialWithQuestions| {
        html! {
            @for question in &trial.questions { p { code { (values::name(&question.path)) } " " (values::name(&question.reason)) } }
        }
    };
    let rows = html! {
        @if all.iter().any(|document| document.is_none()) {
            (trials.row("The whole document", |it| fate(&it.result.document), Some(fate(&conflict.merged))))
        }
        @for name in names.iter().copied().filter(differs).take(DIFFERENCES_MAX) {
            @let label = html! { code { (values::name(&pointer(&[name]))) } };
            @let lww = values::optional(field(&conflict.merged, name));
            (trials.row(label, |it| values::optional(field(&it.result.document, name)), Some(lww)))
        }
        (trials.row("Added fields", added, None))
        @if trials.0.iter().any(|(_, trial)| trial.as_ref().is_ok_and(|trial| !trial.questions.is_empty())) {
            (trials.row("Questions", asked, None))
        }
    };
    Ok(trials.table(&rows, |it| it.result.fuel, |it| it.result.time_us))
}

fn field<'a>(document: &'a Document, name: &str) -> Option<&'a Value> {
    document.as_ref()?.get(name)
}
