//! The validator for JSON Schemas. It is a module of its own, because it is large and only some applications need it.

#![forbid(unsafe_code)]

use skerry_model::document::{self, View};
use skerry_model::problem::Problem;
use wasm_bindgen::prelude::wasm_bindgen;

/// Checks a write by the document before and after it. Returns the result of [`skerry_schema::check_at_edge`] as JSON.
///
/// # Panics
/// Never: the result is plain data.
#[wasm_bindgen(js_name = checkWrite)]
#[must_use]
pub fn check_write(schema: String, before: Option<String>, after: Option<String>) -> String {
    serde_json::to_string(&check(schema, before, after)).expect("plain data serializes")
}

fn check(schema: String, before: Option<String>, after: Option<String>) -> Result<bool, Problem> {
    let view = |text: String| View::of(&document::parse(text.as_bytes())?);
    let (before, after) = (before.map(view).transpose()?, after.map(view).transpose()?);
    skerry_schema::check_at_edge(&view(schema)?, before.as_ref(), after.as_ref())
}
