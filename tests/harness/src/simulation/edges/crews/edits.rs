//! The edits that people make to a job that they see. Each one is entered in the ledger before it is sent.

use std::collections::BTreeSet;

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use skerry_api::bodies::Settle;
use skerry_model::engine::Write;
use skerry_model::policy::Choice;
use skerry_model::request::{Conflicts, OpenConflict};

use super::company::{Company, object, pick};
use crate::checkers::jobs::writes::Intent;
use crate::checkers::jobs::{LINES, Mark, NOTES, UNSURE, marks_in};

/// The plain fields of a form.
const FORM_FIELDS: [&str; 3] = ["to", "status", "stage"];

pub(super) struct Edit {
    pub(super) mark: Mark,
    pub(super) write: Write,
}

impl Company {
    /// A patch that gives new values to `fields`, and leaves its mark in a field with the value `beside`.
    pub(super) fn patch(&self, intent: Intent, mut fields: Value, beside: Value) -> Edit {
        let changed = fields.as_object().into_iter().flat_map(|fields| fields.keys().cloned()).collect();
        let (mark, text) = self.begin(Intent { changed, ..intent });
        fields[text] = beside;
        Edit { mark, write: Write::Patch(fields) }
    }

    /// Adds a line in a form, and perhaps changes the status. The form is saved as a PUT, or as a PATCH of all its fields.
    pub(super) fn save_form(&self, job: &str, seen: &Value, is_put: bool, random: &mut StdRng) -> Edit {
        let mut form = if is_put { seen.clone() } else { fields_of_form(seen) };
        if random.random_bool(0.15) {
            form["status"] = pick(random, &["open", "closed"]).into();
        }
        let (repeated, changed) = FORM_FIELDS.map(str::to_owned).into_iter().partition(|it| form[it] == seen[it]);
        let intent = Intent {
            changed,
            repeated: if is_put { Vec::new() } else { repeated },
            form: Some(BTreeSet::from_iter(marks_in(form.to_string().as_bytes()))),
            ..about(job)
        };
        let (mark, text) = self.begin(intent);
        let lines = seen[LINES].as_array().into_iter().flatten().cloned();
        form[LINES] = lines.chain([text.into()]).collect();
        Edit { mark, write: if is_put { Write::Put(object(form)) } else { Write::Patch(form) } }
    }

    /// Types a word between two others.
    pub(super) fn type_word(&self, job: &str, seen: &Value, random: &mut StdRng) -> Edit {
        let (mark, text) = self.begin(about(job));
        let ends = seen[NOTES].as_str().unwrap_or_default().match_indices(' ').map(|(at, _)| at + 1);
        let at = pick(random, &Vec::from_iter(ends.chain([0])));
        let splice = json!({ "path": format!("/{NOTES}"), "at": at, "insert": text + " " });
        Edit { mark, write: Write::Operation(json!({ "splice": [splice] })) }
    }

    /// Uses a part. Two concurrent sales make the resolver ask.
    pub(super) fn sell(&self, job: &str, seen: &Value) -> Edit {
        self.patch(about(job), json!({ "remaining": seen["remaining"].as_i64().unwrap_or_default() - 1 }), 0.into())
    }

    /// The answer to the question about a field, or with `may_choose` to a conflict of the whole job.
    pub(super) fn answer(&self, open: &Conflicts, may_choose: bool, random: &mut StdRng) -> Option<Settle> {
        let is_wanted = |path: &str| path.strip_prefix('/') == Some(UNSURE) || (may_choose && path.is_empty());
        let OpenConflict { conflict, .. } = open.conflicts.iter().find(|it| is_wanted(&it.conflict.path))?;
        let choice = if conflict.path.is_empty() {
            let seen = conflict.candidates.iter().flat_map(|it| marks_in(it.value.to_string().as_bytes()));
            self.books().ledger.allow_removal(seen);
            Choice::Candidate(random.random_range(0..conflict.candidates.len()).try_into().ok()?)
        } else {
            Choice::Remove
        };
        Some(Settle { settle: [(conflict.path.clone(), choice)].into() })
    }
}

pub(super) fn about(job: &str) -> Intent {
    Intent { job: job.to_owned(), ..Intent::default() }
}

/// What an application keeps of a job in its form.
pub(super) fn fields_of_form(job: &Value) -> Value {
    let names = FORM_FIELDS.into_iter().chain([LINES]).filter(|name| !job[name].is_null());
    names.map(|name| (name.to_owned(), job[name].clone())).collect()
}
