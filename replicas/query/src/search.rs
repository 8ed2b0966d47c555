//! The condition `$search`, and the relevance of a document for it.
//!
//! A *tagged word* is the digit of a field followed by a word. A word index has the tagged words of each document. The relevance
//! is a tagged word too: the last field that the search needs, and the lowest word that completes its last term. So each matching
//! document has an entry that sorts no later than its relevance, and a page can end before the entries do.

use serde::Deserialize;
use serde_json::Value;
use skerry_model::attachment::Attachment;
use skerry_model::problem::Problem;

use crate::filter::{Filter, Test};
use crate::json::{Json, JsonType};
use crate::limits::{self, INDEX_FIELDS_MAX, SEARCH_BYTES_MAX, SEARCH_TERMS_MAX};
use crate::path::Path;
use crate::words::compounds::{self, Term};
use crate::{compat, malformed};

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Search {
    /// At least one.
    pub(crate) terms: Vec<Term>,
    pub(crate) fields: Vec<Path>,
}

/// How texts become the words of an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WordRules {
    Current,
    /// The rules of release 0.4. No search can use such an index.
    Outdated,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
struct Operand {
    text: String,
    fields: Option<Vec<String>>,
}

impl Search {
    pub(crate) fn parse(operand: &Value) -> Result<Filter, Problem> {
        let Operand { text, fields } = Operand::deserialize(operand).map_err(|error| {
            malformed(format!(
                r#"write $search like {{"text": "oil pump", "fields": ["title"]}}: {:.200}"#,
                error.to_string()
            ))
        })?;
        limits::check("the text of $search", text.len(), SEARCH_BYTES_MAX, "bytes")?;
        let fields = match fields {
            None => vec![Path::ROOT],
            Some(fields) if fields.is_empty() => {
                return Err(malformed("$search needs a field: leave fields out to search all"));
            }
            Some(fields) => fields.iter().map(|field| Path::parse(field)).collect::<Result<_, _>>()?,
        };
        limits::check("$search", fields.len(), INDEX_FIELDS_MAX, "fields")?;
        let terms = compounds::terms(&text);
        limits::check("the text of $search", terms.len(), SEARCH_TERMS_MAX, "words")?;
        Ok(match terms[..] {
            [] if text.trim().is_empty() => Filter::And(Vec::new()),
            [] => Filter::Test(Some(Path::Key), Test::OneOf(Vec::new())),
            _ => Filter::Search(Self { terms, fields }.into()),
        })
    }

    /// Lower is better. `None` if the document does not match.
    pub(crate) fn relevance(&self, key: &str, root: Json<'_>) -> Option<String> {
        const _: () = assert!(SEARCH_TERMS_MAX <= u64::BITS as usize);
        let (mut found, mut completion) = (0_u64, String::new());
        for (number, field) in self.fields.iter().enumerate() {
            WordRules::Current.for_each_word(field, key, root, &mut |word| {
                for (at, _) in self.terms.iter().enumerate().filter(|(_, term)| term.matches(word)) {
                    found |= 1 << at;
                    if at + 1 == self.terms.len() && (completion.is_empty() || word < completion.as_str()) {
                        word.clone_into(&mut completion);
                    }
                }
            });
            if found.count_ones() as usize == self.terms.len() {
                return Some(tagged(number, &completion));
            }
        }
        None
    }
}

pub(crate) fn tagged(field: usize, word: &str) -> String {
    const DIGITS: [&str; INDEX_FIELDS_MAX] = ["0", "1", "2", "3", "4", "5", "6", "7"];
    [DIGITS[field], word].concat()
}

impl WordRules {
    pub(crate) fn for_each_word(self, field: &Path, key: &str, root: Json<'_>, visit: &mut dyn FnMut(&str)) {
        field.any(key, root, &mut |value| {
            self.split_value(value.unwrap_or(Json::NULL), visit);
            false
        });
    }

    fn split_value(self, value: Json<'_>, visit: &mut dyn FnMut(&str)) {
        match value.kind() {
            JsonType::String => self.split_text(&value.text(), visit),
            JsonType::Number => self.split_text(str::from_utf8(value.0).unwrap_or_default(), visit),
            JsonType::Array => value.elements().for_each(|element| self.split_value(element, visit)),
            JsonType::Object => value.fields().for_each(|(_, field)| self.split_value(field, visit)),
            JsonType::Null | JsonType::Boolean => {}
        }
    }

    fn split_text(self, text: &str, visit: &mut dyn FnMut(&str)) {
        match self {
            Self::Outdated => compat::for_each_word(text, visit),
            Self::Current if Attachment::is_name(text) => {}
            Self::Current => compounds::for_each_word(text, visit),
        }
    }
}
