//! Filters, and the matcher that tests a document against one. The rules are those of MongoDB.

mod cases;
mod parse;

use std::cmp::Ordering;
use std::sync::Arc;

use regex_lite::Regex;

use crate::json::{Json, JsonType};
use crate::order;
use crate::path::Path;
use crate::search::Search;

#[derive(Debug, Clone)]
pub(crate) enum Filter {
    And(Vec<Filter>),
    Or(Vec<Filter>),
    Not(Box<Filter>),
    /// Holds if the key begins with this text.
    KeyPrefix(String),
    Search(Arc<Search>),
    /// Holds if a value at the path passes the test. Without a path, it tests the element that `$elemMatch` is at.
    Test(Option<Path>, Test),
}

#[derive(Debug, Clone)]
pub(crate) enum Test {
    /// Values as canonical JSON, sorted and distinct.
    OneOf(Vec<Vec<u8>>),
    Compare(Comparison),
    Exists,
    Size(u64),
    Regex(Pattern),
    /// `$elemMatch` with operators.
    Element(Box<Filter>),
    /// `$elemMatch` with fields.
    ElementFields(Box<Filter>),
}

/// `$gt`, `$gte`, `$lt` or `$lte`.
#[derive(Debug, Clone)]
pub(crate) struct Comparison {
    /// As canonical JSON.
    pub(crate) operand: Vec<u8>,
    encoded: Vec<u8>,
    pub(crate) greater: bool,
    pub(crate) inclusive: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    regex: Regex,
    work_per_byte: usize,
    /// Every matching string begins with it.
    pub(crate) prefix: String,
}

/// Tests documents within a budget of work. Many conditions or a regular expression can make one document expensive.
#[derive(Debug)]
pub(crate) struct Matcher {
    work: usize,
    work_max: usize,
    scratch: Vec<u8>,
}

impl Filter {
    /// Adds the tested paths. Returns whether an index entry with these paths is enough to evaluate the filter.
    pub(crate) fn collect_paths(&self, paths: &mut Vec<Path>) -> bool {
        match self {
            Self::And(parts) | Self::Or(parts) => parts.iter().all(|part| part.collect_paths(paths)),
            Self::Not(inner) => inner.collect_paths(paths),
            Self::KeyPrefix(_) => true,
            // An entry has null for a missing field.
            Self::Search(_) | Self::Test(None, _) | Self::Test(_, Test::Exists) => false,
            Self::Test(Some(path), _) => {
                paths.push(path.clone());
                true
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::And(parts) if parts.is_empty())
    }
}

impl Matcher {
    pub(crate) fn new(work_max: usize) -> Self {
        Self { work: 0, work_max, scratch: Vec::new() }
    }

    pub(crate) fn work(&self) -> usize {
        self.work
    }

    /// `None` once the budget is spent.
    pub(crate) fn matches(&mut self, filter: &Filter, key: &str, root: Json<'_>) -> Option<bool> {
        let holds = self.holds(filter, key, root);
        self.spend(0).then_some(holds)
    }

    /// The same for the encoded values of an entry, if [`Filter::collect_paths`] allows it.
    pub(crate) fn matches_entry<'e>(
        &mut self,
        filter: &Filter,
        key: &str,
        value_at: &dyn Fn(&Path) -> &'e [u8],
    ) -> Option<bool> {
        let mut holds = |part| self.matches_entry(part, key, value_at) == Some(true);
        let holds = match filter {
            Filter::And(parts) => parts.iter().all(holds),
            Filter::Or(parts) => parts.iter().any(holds),
            Filter::Not(inner) => !holds(inner),
            Filter::Test(Some(path), test) => {
                let value = value_at(path);
                self.spend(value.len()) && self.passes(test, key, Json(&order::decode(value)))
            }
            _ => self.holds(filter, key, Json::NULL),
        };
        self.spend(0).then_some(holds)
    }

    fn spend(&mut self, work: usize) -> bool {
        self.work = self.work.saturating_add(work);
        self.work <= self.work_max
    }

    fn holds(&mut self, filter: &Filter, key: &str, root: Json<'_>) -> bool {
        /// The work for a part of a filter, however small the value is.
        const PART_WORK: usize = 8;
        let bytes = if matches!(filter, Filter::Test(..)) { root.0.len() } else { 0 };
        if !self.spend(PART_WORK + bytes) {
            return false;
        }
        match filter {
            Filter::And(parts) => parts.iter().all(|part| self.holds(part, key, root)),
            Filter::Or(parts) => parts.iter().any(|part| self.holds(part, key, root)),
            Filter::Not(inner) => !self.holds(inner, key, root),
            Filter::KeyPrefix(prefix) => key.starts_with(prefix),
            Filter::Search(search) => {
                self.spend(root.0.len() * (search.terms.len() + 4 * search.fields.len()))
                    && search.relevance(key, root).is_some()
            }
            Filter::Test(None, test) => self.passes(test, key, root),
            Filter::Test(Some(path), test) => path.any(key, root, &mut |value| match (value, test) {
                (None, Test::OneOf(_)) => self.passes(test, key, Json::NULL),
                (None, _) => false,
                (Some(value), Test::OneOf(_) | Test::Compare(_) | Test::Regex(_)) => {
                    self.passes(test, key, value) || value.elements().any(|element| self.passes(test, key, element))
                }
                (Some(value), _) => self.passes(test, key, value),
            }),
        }
    }

    fn passes(&mut self, test: &Test, key: &str, value: Json<'_>) -> bool {
        match test {
            Test::OneOf(values) => values.binary_search_by(|one| one.as_slice().cmp(value.0)).is_ok(),
            Test::Compare(comparison) if value.kind() != Json(&comparison.operand).kind() => false,
            Test::Compare(comparison) => {
                self.scratch.clear();
                order::push(&mut self.scratch, value, false);
                match self.scratch.cmp(&comparison.encoded) {
                    Ordering::Equal => comparison.inclusive,
                    side => side.is_gt() == comparison.greater,
                }
            }
            Test::Exists => true,
            Test::Size(size) => value.kind() == JsonType::Array && value.elements().count() as u64 == *size,
            Test::Regex(pattern) => {
                value.kind() == JsonType::String
                    && self.spend(value.0.len().saturating_mul(pattern.work_per_byte))
                    && pattern.regex.is_match(&value.text())
            }
            Test::Element(filter) => value.elements().any(|element| self.holds(filter, key, element)),
            Test::ElementFields(filter) => value.elements().any(|element| match element.kind() {
                JsonType::Object => self.holds(filter, key, element),
                // MongoDB takes an inner array for an object whose only fields are its positions.
                JsonType::Array => self.holds(filter, key, Json(b"{}")),
                _ => false,
            }),
        }
    }
}
