//! Turns the JSON of a filter into a [`Filter`], within the limits.

use regex_lite::RegexBuilder;
use serde_json::{Map, Value};
use skerry_model::document;
use skerry_model::problem::Problem;

use super::cases::with_all_cases;
use super::{Comparison, Filter, Pattern, Test};
use crate::json::{self, Json};
use crate::path::Path;
use crate::search::Search;
use crate::{limits, malformed, order, quoted};

const OPERATORS: &str = "$eq, $ne, $gt, $gte, $lt, $lte, $in, $nin, $exists, $all, $size, $elemMatch, $regex or $not";

impl Filter {
    pub(crate) fn parse(filter: &Value) -> Result<Self, Problem> {
        document::check_value(filter, &mut Vec::new())?;
        match filter {
            Value::Null => Ok(Self::And(Vec::new())),
            filter => Parser::default().filter(filter, 0),
        }
    }

    fn negated(self) -> Self {
        Self::Not(Box::new(self))
    }
}

#[derive(Default)]
struct Parser {
    values: usize,
    regexes: usize,
}

impl Parser {
    fn filter(&mut self, filter: &Value, depth: usize) -> Result<Filter, Problem> {
        limits::check("the filter", depth, limits::FILTER_DEPTH_MAX, "levels")?;
        let fields =
            filter.as_object().ok_or_else(|| wrong("a filter", r#"an object like {"shop": "north"}"#, filter))?;
        let parts = fields.iter().map(|(name, operand)| match name.as_str() {
            "$and" => Ok(Filter::And(self.filters(name, operand, depth)?)),
            "$or" => Ok(Filter::Or(self.filters(name, operand, depth)?)),
            "$nor" => Ok(Filter::Or(self.filters(name, operand, depth)?).negated()),
            "$search" => self.count(limits::SEARCH_TERMS_MAX).and_then(|()| Search::parse(operand)),
            _ if is_operator(name) => {
                Err(malformed(format!("expected a field, $key, $search, $and, $or or $nor, found {}", quoted(name))))
            }
            _ => self.condition(&Path::parse(name)?, operand, depth).map_err(|problem| problem.about(quoted(name))),
        });
        parts.collect::<Result<_, _>>().map(Filter::And)
    }

    fn filters(&mut self, name: &str, operand: &Value, depth: usize) -> Result<Vec<Filter>, Problem> {
        let filters = operand.as_array().filter(|filters| !filters.is_empty());
        let filters = filters.ok_or_else(|| wrong(name, "an array of one or more filters", operand))?;
        filters.iter().map(|filter| self.filter(filter, depth + 1)).collect()
    }

    fn condition(&mut self, path: &Path, operand: &Value, depth: usize) -> Result<Filter, Problem> {
        match as_operators(operand) {
            Some(operators) => self.operators(Some(path), operators, depth),
            None => Ok(Filter::Test(Some(path.clone()), self.one_of(std::slice::from_ref(operand))?)),
        }
    }

    fn operators(&mut self, path: Option<&Path>, all: &Map<String, Value>, depth: usize) -> Result<Filter, Problem> {
        limits::check("the filter", depth, limits::FILTER_DEPTH_MAX, "levels")?;
        let test = |test| Filter::Test(path.cloned(), test);
        let mut parts = Vec::with_capacity(all.len());
        for (name, operand) in all {
            let wrong = |expected| wrong(name, expected, operand);
            parts.push(match name.as_str() {
                "$eq" => test(self.one_of(std::slice::from_ref(operand))?),
                "$ne" => test(self.one_of(std::slice::from_ref(operand))?).negated(),
                "$in" => test(self.one_of(list(name, operand)?)?),
                "$nin" => test(self.one_of(list(name, operand)?)?).negated(),
                "$all" => match list(name, operand)? {
                    [] => test(self.one_of(&[])?),
                    values => {
                        Filter::And(values.chunks(1).map(|one| self.one_of(one).map(test)).collect::<Result<_, _>>()?)
                    }
                },
                "$gt" | "$gte" | "$lt" | "$lte" => test(self.comparison(name, operand)?),
                "$exists" => {
                    self.count(1)?;
                    let exists = operand.as_bool().ok_or_else(|| wrong("true or false"))?;
                    if exists { test(Test::Exists) } else { test(Test::Exists).negated() }
                }
                "$size" => {
                    self.count(1)?;
                    test(Test::Size(operand.as_u64().ok_or_else(|| wrong("a whole number from 0 on"))?))
                }
                "$regex" => test(self.regex(operand, all.get("$options"))?),
                "$search" => {
                    return Err(malformed(
                        r#"$search stands in place of a field: {"$search": {"text": "oil", "fields": ["title"]}}"#,
                    ));
                }
                "$options" if all.contains_key("$regex") => continue,
                "$options" => return Err(malformed("$options needs $regex beside it")),
                "$not" => {
                    let inner = as_operators(operand).ok_or_else(|| wrong(r#"operators like {"$gt": 1}"#))?;
                    self.operators(path, inner, depth + 1)?.negated()
                }
                "$elemMatch" => test(match operand.as_object().ok_or_else(|| wrong("an object"))? {
                    inner if inner.keys().any(|name| is_operator(name)) => {
                        Test::Element(Box::new(self.operators(None, inner, depth + 1)?))
                    }
                    _ => Test::ElementFields(Box::new(self.filter(operand, depth + 1)?)),
                }),
                _ => return Err(malformed(format!("{} is not an operator here: use {OPERATORS}", quoted(name)))),
            });
        }
        Ok(Filter::And(parts))
    }

    fn count(&mut self, values: usize) -> Result<(), Problem> {
        self.values += values;
        limits::check("the filter", self.values, limits::FILTER_VALUES_MAX, "values")
    }

    fn one_of(&mut self, values: &[Value]) -> Result<Test, Problem> {
        self.count(values.len().max(1))?;
        let mut values: Vec<_> = values.iter().map(json::canonical).collect();
        values.sort_unstable();
        values.dedup();
        Ok(Test::OneOf(values))
    }

    fn comparison(&mut self, name: &str, value: &Value) -> Result<Test, Problem> {
        self.count(1)?;
        let operand = json::canonical(value);
        if !Json(&operand).is_scalar() {
            return Err(wrong(name, "a number, a string or a boolean", value));
        }
        let encoded = order::encode(Json(&operand), false);
        Ok(Test::Compare(Comparison {
            operand,
            encoded,
            greater: name.starts_with("$gt"),
            inclusive: name.ends_with('e'),
        }))
    }

    fn regex(&mut self, pattern: &Value, options: Option<&Value>) -> Result<Test, Problem> {
        self.regexes += 1;
        limits::check("the filter", self.regexes, limits::REGEXES_MAX, "regular expressions")?;
        let pattern = pattern.as_str().ok_or_else(|| wrong("$regex", "a string", pattern))?;
        let options = match options {
            None => "",
            Some(Value::String(letters)) if letters.chars().all(|letter| "imsx".contains(letter)) => letters,
            Some(other) => return Err(wrong("$options", "a string of the letters i, m, s and x", other)),
        };
        let mut builder = RegexBuilder::new(&with_all_cases(pattern, options));
        builder.case_insensitive(options.contains('i')).multi_line(options.contains('m'));
        builder.dot_matches_new_line(options.contains('s')).ignore_whitespace(options.contains('x'));
        let prefix = if options.is_empty() { literal_prefix(pattern) } else { String::new() };
        // The library does not tell the size of an expression, but it tells whether a size is enough.
        let mut reason = String::new();
        for (bytes, work_per_byte) in limits::REGEX_CLASSES {
            match builder.size_limit(bytes).build() {
                Ok(regex) => return Ok(Test::Regex(Pattern { regex, work_per_byte, prefix })),
                Err(error) => reason = error.to_string(),
            }
        }
        Err(malformed(format!("cannot use the regular expression {}: {reason}", quoted(pattern))))
    }
}

/// The plain characters after a leading `^`.
fn literal_prefix(pattern: &str) -> String {
    let Some(rest) = pattern.strip_prefix('^').filter(|rest| !rest.contains('|')) else { return String::new() };
    let mut prefix: String = rest.chars().take_while(|character| !r"\.+*?()[]{}^$".contains(*character)).collect();
    // A repetition can make the last character optional, also from behind a group of flags.
    if rest[prefix.len()..].starts_with(['*', '?', '+', '{', '(']) {
        prefix.pop();
    }
    prefix
}

/// Whether the name is meant as an operator on a value.
fn is_operator(name: &str) -> bool {
    name.starts_with('$') && !matches!(name, "$key" | "$search" | "$and" | "$or" | "$nor")
}

fn as_operators(operand: &Value) -> Option<&Map<String, Value>> {
    operand.as_object().filter(|fields| fields.keys().any(|name| name.starts_with('$')))
}

fn list<'v>(name: &str, operand: &'v Value) -> Result<&'v [Value], Problem> {
    let values = operand.as_array().filter(|values| values.iter().all(|value| as_operators(value).is_none()));
    values.map(Vec::as_slice).ok_or_else(|| wrong(name, "an array of values without operators", operand))
}

fn wrong(name: &str, expected: &str, found: &Value) -> Problem {
    let found = found.to_string();
    malformed(format!("{name} needs {expected}, found {found:.80}"))
}
