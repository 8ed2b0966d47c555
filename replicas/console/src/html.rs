//! Small parts that several pages use: text of strangers, times, numbers, tables, forms and notices.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use maud::{Markup, html};
use serde::Deserialize;
use serde_json::Value;
use skerry_model::env::{Clock as _, SystemClock};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{PluginDigest, document};

use crate::api::malformed;
use crate::limits::{INDENTED_BYTES_MAX, TEXT_CHARS_MAX};
use crate::links::{Action, Page};

/// Text that a client wrote. It cannot change the direction of the text around it.
pub(crate) fn text(untrusted: &str) -> Markup {
    shortened(untrusted, TEXT_CHARS_MAX)
}

/// Like [`text`], with at most `chars` characters.
pub(crate) fn shortened(untrusted: &str, chars: usize) -> Markup {
    let mut shown = String::new();
    let mut rest = untrusted.chars();
    for next in rest.by_ref().take(chars) {
        if is_invisible(next) { shown.extend(next.escape_default()) } else { shown.push(next) }
    }
    html! { bdi dir="ltr" { (shown) @if rest.next().is_some() { "…" } } }
}

/// JSON for a text area: indented unless it is long, and with escapes for invisible characters.
pub(crate) fn editable(value: &Value) -> String {
    let compact = value.to_string();
    let indented = (compact.len() <= INDENTED_BYTES_MAX).then(|| format!("{value:#}"));
    let mut shown = String::new();
    for next in indented.filter(|indented| indented.len() <= INDENTED_BYTES_MAX).unwrap_or(compact).chars() {
        if next != '\n' && is_invisible(next) {
            shown += &format!("\\u{:04x}", u32::from(next))
        } else {
            shown.push(next)
        }
    }
    shown
}

/// Control characters, spaces without width, and the marks that reverse text (Unicode Standard Annex 9).
fn is_invisible(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}')
        || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}')
}

/// A message of the API as a sentence, with commands in the font for code.
pub(crate) fn sentence(message: &str) -> Markup {
    let mut rest = message.chars().take(TEXT_CHARS_MAX);
    let message: String = rest.next().into_iter().flat_map(char::to_uppercase).chain(rest).collect();
    html! {
        @for (number, part) in message.trim_end_matches('.').split('`').enumerate() {
            @if number % 2 == 1 { code { (text(part)) } } @else { (text(&part.replace('\n', " "))) }
        }
        "."
    }
}

/// A time in UTC. The script adds the visitor's local time.
pub(crate) fn time(since_1970_ms: i64) -> Markup {
    match jiff::Timestamp::from_millisecond(since_1970_ms) {
        Ok(time) => html! { time datetime=(format!("{time:.3}")) { (time.strftime("%F %T UTC").to_string()) } },
        Err(_) => html! { (since_1970_ms) " ms after 1970" },
    }
}

/// Ages use the server's clock, because the visitor's clock may be wrong.
pub(crate) fn age_ms(since_1970_ms: i64) -> i64 {
    SystemClock.now_ms().cast_signed().saturating_sub(since_1970_ms)
}

/// An age in words. It changes at most once a minute, so that a page stays calm.
pub(crate) fn age(since_1970_ms: i64) -> String {
    match age_ms(since_1970_ms) {
        ..60_000 => "under a minute".to_owned(),
        ms => duration(ms.unsigned_abs()),
    }
}

pub(crate) fn duration(ms: u64) -> String {
    let units = [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1_000, "second")];
    let unit = units.into_iter().find(|(length, _)| ms >= *length);
    unit.map_or_else(|| format!("{ms} ms"), |(length, name)| count(ms / length, name))
}

/// `1 conflict` or `2 conflicts`.
pub(crate) fn count(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

pub(crate) fn size(bytes: u64) -> String {
    let units = [(1 << 40, "TiB"), (1 << 30, "GiB"), (1 << 20, "MiB")];
    let (length, name): (u64, _) = units.into_iter().find(|(length, _)| bytes >= *length).unwrap_or((1 << 10, "KiB"));
    format!("{:.1} {name}", bytes as f64 / length as f64)
}

pub(crate) fn joined(items: impl IntoIterator<Item: Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

pub(crate) fn digest(digest: &PluginDigest) -> Markup {
    html! { code title=(digest) { (format!("{digest:.12}")) } }
}

pub(crate) fn document_link(at: &Address) -> Markup {
    html! { a href=(Page::document(at)) { (at.collection) "/" (text(at.key.as_str())) } }
}

/// A table. On a narrow screen each row becomes a block, and the script repeats the names of the columns in it.
pub(crate) fn table(columns: &[&str], rows: Markup) -> Markup {
    html! { table { thead { tr { @for column in columns { th scope="col" { (column) } } } } tbody { (rows) } } }
}

/// A form that has only a button, and values that the visitor cannot change.
pub(crate) fn button(action: &Action, label: &str, values: &[(&str, &dyn Display)]) -> Markup {
    html! {
        form class="button" action=(action) method="post" {
            @for (name, value) in values { input type="hidden" name=(name) value=(value.to_string()); }
            button { (label) }
        }
    }
}

/// The notice after a form that has worked.
pub(crate) fn done(content: Markup) -> Markup {
    html! { div data-outcome="done" { (content) } }
}

/// The notice after a form that has failed. It always says whether something may have changed.
pub(crate) fn failed(problem: &Problem) -> Markup {
    let is_outdated = matches!(problem.kind, ProblemKind::PreconditionFailed | ProblemKind::DocumentNotFound);
    html! {
        div data-outcome=(if is_outdated { "outdated" } else { "failed" }) {
            @if is_outdated {
                p {
                    strong { "Somebody else wrote first, so nothing was changed." } " The page now shows their version."
                }
            } @else if problem.outcome == Some(Outcome::Unknown) || problem.kind == ProblemKind::Internal {
                p { strong { "This may or may not have happened." } " Look at the page before you try again." }
                p { (sentence(&problem.detail)) }
            } @else {
                p { strong { "Nothing was changed." } " " (sentence(&problem.detail)) }
            }
        }
    }
}

/// The fields of a form. The script sends them as a JSON object of strings, with files in Base64.
#[derive(Deserialize)]
pub(crate) struct Form(BTreeMap<String, String>);

impl Form {
    /// Empty if the form has no such field.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |text| text.trim())
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(crate) fn parsed<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, Problem> {
        self.text(name).parse().map_err(|error| malformed(format!("the {name} is not valid: {error}")))
    }

    /// A field with JSON. `what` names the field for the visitor.
    pub(crate) fn json(&self, name: &str, what: &str) -> Result<Value, Problem> {
        parse_json(self.text(name), what)
    }
}

/// `what` names the text for the visitor.
pub(crate) fn parse_json(text: &str, what: &str) -> Result<Value, Problem> {
    document::parse_value(text.as_bytes()).map_err(|error| match error {
        document::Error::Syntax(error) => malformed(format!("{what} is not JSON at {}", document::syntax(&error))),
        error => error.into(),
    })
}
