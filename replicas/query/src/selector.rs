//! Selectors: equalities that say who has a document. Rights and subscriptions contain them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skerry_model::DocumentKey;
use skerry_model::document::{self, View};
use skerry_model::problem::Problem;

use crate::filter::{Filter, Test};
use crate::json::{self, Json, JsonType};
use crate::limits::{self, SELECTOR_PAIRS_MAX, SELECTOR_VALUE_BYTES_MAX};
use crate::path::{self, Path};
use crate::{malformed, quoted};

/// Pairs of a field and a value. A pair holds if the field is that value, or a list that contains it. Without pairs, all
/// documents match.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selector(BTreeSet<Pair>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pair {
    pub(crate) path: Path,
    /// Canonical JSON. A placeholder is a string, whatever its type is.
    pub(crate) value: Vec<u8>,
    kind: ValueType,
}

/// The type that the value of a pair has. Other types than a string are named with the field: `$number(shop)=7`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ValueType {
    /// `FIELD=VALUE`
    String,
    /// `$number(FIELD)=VALUE`
    Number,
    /// `$boolean(FIELD)=VALUE`
    Boolean,
}

impl ValueType {
    /// Splits the field of a pair into its type and its path.
    #[must_use]
    pub fn of_field(field: &str) -> (Self, &str) {
        let typed = |kind: Self| Some((kind, path::argument(field, kind.function()?)?));
        typed(Self::Number).or_else(|| typed(Self::Boolean)).unwrap_or((Self::String, field))
    }

    /// The inverse of [`Self::of_field`].
    #[must_use]
    pub fn field(self, path: &str) -> String {
        self.function().map_or_else(|| path.to_owned(), |function| format!("{function}({path})"))
    }

    /// The value that a text stands for, if it has this type.
    #[must_use]
    pub fn read(self, text: &str) -> Option<Value> {
        match self {
            Self::String => Some(text.into()),
            // A number that no document can have would be rounded to another one.
            Self::Number => document::parse_value(text.as_bytes()).ok().filter(|value| {
                value.is_number()
                    && document::check_value(value, &mut Vec::new()).is_ok()
                    && document::rounded_fraction(text.as_bytes()).is_none()
            }),
            Self::Boolean => text.parse().ok().map(Value::Bool),
        }
    }

    /// Such as `a number`.
    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::String => "a string",
            Self::Number => "a number",
            Self::Boolean => "true or false",
        }
    }

    const fn function(self) -> Option<&'static str> {
        match self {
            Self::String => None,
            Self::Number => Some("$number"),
            Self::Boolean => Some("$boolean"),
        }
    }
}

/// The name in a value such as `{sub}`. Only issuers put a claim in its place.
#[must_use]
pub fn placeholder(value: &str) -> Option<&str> {
    value.strip_prefix('{')?.strip_suffix('}').filter(|name| !name.is_empty() && !name.contains(['{', '}']))
}

impl Pair {
    fn parse((field, text): &(String, String)) -> Result<Self, Problem> {
        limits::check("a value", text.len(), SELECTOR_VALUE_BYTES_MAX, "bytes")?;
        let (kind, path) = ValueType::of_field(field);
        let path = Path::parse(path)?;
        if path == Path::Key {
            return Err(malformed("keys are selected by a prefix"));
        }
        if text.is_empty() {
            return Err(malformed(format!("the value of {field} is empty")));
        }
        let value = if placeholder(text).is_some() { Some(text.as_str().into()) } else { kind.read(text) };
        let wrong =
            || malformed(format!("the value of {field} must be {}, found {}", kind.description(), quoted(text)));
        Ok(Self { path, value: json::canonical(&value.ok_or_else(wrong)?), kind })
    }

    fn texts(&self) -> (String, String) {
        let value = Json(&self.value);
        let text = if value.kind() == JsonType::String { value.text() } else { String::from_utf8_lossy(value.0) };
        (self.kind.field(&self.path.to_string()), text.into_owned())
    }

    fn mistake(&self) -> Option<String> {
        let (field, value) = self.texts();
        let path = self.path.to_string();
        let advice = if path.trim() != path {
            "leave out the spaces around the field"
        } else if path.starts_with('(') && path.ends_with(')') {
            "put $number(FIELD) and $boolean(FIELD) in single quotes, so that the shell leaves them alone"
        } else if path.ends_with(':') {
            "for a number or a boolean, write $number(FIELD)=7 or $boolean(FIELD)=true"
        } else if path.ends_with(['!', '<', '>', '~', '^', '*']) || value.starts_with('=') {
            "its only operator is a single =, so store the condition in a field of its own"
        } else {
            return None;
        };
        Some(format!(
            "a selector reads {field}={value} as the field {} with the value {}: {advice}",
            quoted(&path),
            quoted(&value)
        ))
    }
}

impl Selector {
    /// # Errors
    /// When a field is no path, a value is empty or of another type than its field names, or a limit is exceeded.
    pub fn new(pairs: &[(String, String)]) -> Result<Self, Problem> {
        limits::check("the selector", pairs.len(), SELECTOR_PAIRS_MAX, "fields")?;
        pairs.iter().map(Pair::parse).collect::<Result<_, _>>().map(Self)
    }

    /// Each field with its value, as [`Self::new`] takes them.
    pub fn pairs(&self) -> impl Iterator<Item = (String, String)> {
        self.0.iter().map(Pair::texts)
    }

    /// Explains each pair that looks like an operator which selectors lack. Stored selectors can have such pairs.
    pub fn mistakes(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(Pair::mistake)
    }

    /// The pairs that release 0.4 can read.
    #[must_use]
    pub fn of_strings(&self) -> Self {
        Self(self.0.iter().filter(|pair| pair.kind == ValueType::String).cloned().collect())
    }

    /// Whether it has no pairs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all pairs hold.
    #[must_use]
    pub fn matches(&self, key: &DocumentKey, view: &View) -> bool {
        self.0.iter().all(|Pair { path, value: wanted, .. }| {
            let mut holds = false;
            path.for_each(key.as_str(), Json(view.bytes()), &mut |value| holds |= value.0 == wanted);
            holds
        })
    }

    /// Whether this selector matches every document that `other` matches.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.0.is_subset(&other.0)
    }

    /// The documents that both match. `None` if that takes too many pairs.
    #[must_use]
    pub fn both(&self, other: &Self) -> Option<Self> {
        Some(Self(&self.0 | &other.0)).filter(|both| both.0.len() <= SELECTOR_PAIRS_MAX)
    }

    pub(crate) fn encoded_pairs(&self) -> impl Iterator<Item = &Pair> {
        self.0.iter()
    }

    /// The filter for the documents that one of these selectors matches. They all have the same paths. Selectors that differ
    /// only in one value become one test, so that 200 teams cost as much as one.
    pub(crate) fn any_of(selectors: &[&Self]) -> Filter {
        let rows: Vec<Vec<&Pair>> = selectors.iter().map(|selector| selector.0.iter().collect()).collect();
        let distinct = |column: &usize| rows.iter().map(|row| row[*column]).collect::<BTreeSet<_>>().len();
        let Some(widest) = (0..rows.first().map_or(0, Vec::len)).max_by_key(distinct) else {
            return Filter::And(Vec::new());
        };
        let mut merged = BTreeMap::<_, BTreeSet<_>>::new();
        for mut others in rows {
            let Pair { path, value, .. } = others.remove(widest);
            merged.entry((path, others)).or_default().insert(value.clone());
        }
        let one_of = |path: &Path, values| Filter::Test(Some(path.clone()), Test::OneOf(values));
        let branches = merged.into_iter().map(|((path, others), values)| {
            let others = others.into_iter().map(|pair| one_of(&pair.path, vec![pair.value.clone()]));
            Filter::And(others.chain([one_of(path, values.into_iter().collect())]).collect())
        });
        Filter::Or(branches.collect())
    }
}

/// Finds the selectors that match a document, without testing all of them. Each has an id.
#[derive(Debug, Default)]
pub struct SelectorIndex(BTreeMap<Path, ByValue>);

type ByValue = BTreeMap<Vec<u8>, BTreeSet<(u64, Selector)>>;

impl SelectorIndex {
    /// A selector without pairs is never found.
    pub fn insert(&mut self, id: u64, selector: &Selector) {
        let size =
            |pair: &&Pair| self.0.get(&pair.path).and_then(|values| values.get(&pair.value)).map_or(0, BTreeSet::len);
        // A whole tenant may share one of its pairs.
        if let Some(Pair { path, value, .. }) = selector.0.iter().min_by_key(size) {
            self.0.entry(path.clone()).or_default().entry(value.clone()).or_default().insert((id, selector.clone()));
        }
    }

    /// Undoes [`Self::insert`].
    pub fn remove(&mut self, id: u64, selector: &Selector) {
        let entry = (id, selector.clone());
        for Pair { path, value, .. } in &selector.0 {
            let Some(values) = self.0.get_mut(path) else { continue };
            if values.get_mut(value).is_some_and(|entries| entries.remove(&entry) && entries.is_empty()) {
                values.remove(value);
            }
            if values.is_empty() {
                self.0.remove(path);
            }
        }
    }

    /// Whether it has no selectors.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The ids of all selectors.
    pub fn ids(&self) -> impl Iterator<Item = u64> {
        self.0.values().flat_map(BTreeMap::values).flatten().map(|(id, _)| *id)
    }

    /// The ids of the selectors that match.
    #[must_use]
    pub fn matching(&self, key: &DocumentKey, view: &View) -> BTreeSet<u64> {
        let mut ids = BTreeSet::new();
        for (path, values) in &self.0 {
            path.for_each(key.as_str(), Json(view.bytes()), &mut |value| {
                let entries = values.get(value.0).into_iter().flatten();
                ids.extend(entries.filter(|(_, selector)| selector.matches(key, view)).map(|(id, _)| *id));
            });
        }
        ids
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Find, Query};

    fn selector(text: &str) -> Selector {
        let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
        Selector::new(&pairs.map(|(field, value)| (field.to_owned(), value.to_owned())).collect::<Vec<_>>()).unwrap()
    }

    /// The selector, a query within it, and an index of it agree.
    #[track_caller]
    fn check(text: &str, document: &Value, expected: bool) {
        let (selector, key) = (selector(text), "k".parse().unwrap());
        let view = View::of(document.as_object().unwrap()).unwrap();
        let query = Query::new(&"c".parse().unwrap(), &Find::all()).unwrap().within(&[("", &selector)]);
        let mut index = SelectorIndex::default();
        index.insert(7, &selector);
        let found =
            [selector.matches(&key, &view), query.matches(&key, &view), index.matching(&key, &view).contains(&7)];
        assert_eq!(found, [expected; 3]);
        index.remove(7, &selector);
        assert!(index.is_empty());
    }

    #[test]
    fn a_field_is_the_string_or_a_list_with_it() {
        check("a=x", &json!({ "a": "x" }), true);
        check("a=x", &json!({ "a": ["y", "x"] }), true);
        check("a.b=\"ö\"", &json!({ "a": [{ "b": "\"ö\"" }] }), true);
        check("a=x,a=y,b=z", &json!({ "a": ["x", "y"], "b": "z" }), true);
        check("a=x,b=z", &json!({ "a": "x", "b": "y" }), false);
        check("a=x", &json!({ "a": [["x"]], "b": "x" }), false);
        check("a=1", &json!({ "a": 1 }), false);
        check("a=null", &json!({}), false);
    }

    #[test]
    fn a_number_or_a_boolean_matches_only_under_its_own_syntax() {
        check("$number(a)=7", &json!({ "a": 7 }), true);
        check("$number(a.b)=7.0,$boolean(c)=false", &json!({ "a": { "b": [1, 7] }, "c": false }), true);
        check("$number(a)=7", &json!({ "a": "7" }), false);
        check("$boolean(a)=false", &json!({}), false);
        check("a=false", &json!({ "a": false }), false);
        let pairs = Vec::from_iter(selector("$number(a)=7.50,$number(b)={shop}").pairs());
        assert_eq!(pairs, [("$number(a)", "7.5"), ("$number(b)", "{shop}")].map(|(a, b)| (a.to_owned(), b.to_owned())));
        for (field, value) in
            [("$number(a)", "07"), ("$number(a)", "9007199254740993"), ("$number(a)", "true"), ("$boolean(a)", "0")]
        {
            assert!(Selector::new(&[(field.to_owned(), value.to_owned())]).is_err(), "{field}={value}");
        }
    }

    #[test]
    fn an_operator_is_a_mistake() {
        for wrong in ["a!=x", "a==x", "a>=1", "a<=1", "a~=x", "a:=1", "a=x, b=y", "a =x", "(a)=7"] {
            assert_eq!(selector(wrong).mistakes().count(), 1, "{wrong}");
        }
        assert_eq!(selector("a b=x y,c=eA==,d=<none>,$number(e)=-1").mistakes().count(), 0);
    }

    #[test]
    fn selectors_do_not_complement_each_other() {
        let [one, other] = ["tenant=a,team=red", "tenant=b,team=blue"].map(selector);
        let query = Query::new(&"c".parse().unwrap(), &Find::all()).unwrap().within(&[("", &one), ("k", &other)]);
        let matches = |key: &str, tenant, team| {
            let view = View::of(json!({ "tenant": tenant, "team": team }).as_object().unwrap()).unwrap();
            query.matches(&key.parse().unwrap(), &view)
        };
        let found =
            [matches("k", "a", "red"), matches("k", "b", "blue"), matches("k", "a", "blue"), matches("j", "b", "blue")];
        assert_eq!(found, [true, true, false, false]);
    }
}
