//! Selectors: equalities that say who has a document. Rights and subscriptions contain them.

use std::collections::{BTreeMap, BTreeSet};

use skerry_model::DocumentKey;
use skerry_model::document::View;
use skerry_model::problem::Problem;

use crate::filter::{Filter, Test};
use crate::json::{self, Json};
use crate::limits::{self, SELECTOR_PAIRS_MAX, SELECTOR_VALUE_BYTES_MAX};
use crate::malformed;
use crate::path::Path;

/// Pairs of a field and a string. A pair holds if the field is that string, or a list that contains it. Without pairs, all
/// documents match.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selector(BTreeSet<Pair>);

/// The value is canonical JSON.
type Pair = (Path, Vec<u8>);

impl Selector {
    /// # Errors
    /// When a field is no path, a value is empty, or a limit is exceeded.
    pub fn new(pairs: &[(String, String)]) -> Result<Self, Problem> {
        limits::check("the selector", pairs.len(), SELECTOR_PAIRS_MAX, "fields")?;
        let pair = |(field, value): &(String, String)| {
            limits::check("a value", value.len(), SELECTOR_VALUE_BYTES_MAX, "bytes")?;
            match Path::parse(field)? {
                Path::Key => Err(malformed("keys are selected by a prefix")),
                _ if value.is_empty() => Err(malformed(format!("the value of {field} is empty"))),
                path => Ok((path, json::string(value))),
            }
        };
        pairs.iter().map(pair).collect::<Result<_, _>>().map(Self)
    }

    /// Each field with its value.
    pub fn pairs(&self) -> impl Iterator<Item = (String, String)> {
        self.0.iter().map(|(path, value)| (path.to_string(), Json(value).text().into_owned()))
    }

    /// Whether it has no pairs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all pairs hold.
    #[must_use]
    pub fn matches(&self, key: &DocumentKey, view: &View) -> bool {
        self.0.iter().all(|(path, wanted)| {
            let mut holds = false;
            path.for_each(key, Json(view.bytes()), &mut |value| holds |= value.0 == wanted);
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
            let (path, value) = others.remove(widest);
            merged.entry((path, others)).or_default().insert(value.clone());
        }
        let one_of = |path: &Path, values| Filter::Test(Some(path.clone()), Test::OneOf(values));
        let branches = merged.into_iter().map(|((path, others), values)| {
            let others = others.into_iter().map(|(path, value)| one_of(path, vec![value.clone()]));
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
            |(path, value): &&Pair| self.0.get(path).and_then(|values| values.get(value)).map_or(0, BTreeSet::len);
        // A whole tenant may share one of its pairs.
        if let Some((path, value)) = selector.0.iter().min_by_key(size) {
            self.0.entry(path.clone()).or_default().entry(value.clone()).or_default().insert((id, selector.clone()));
        }
    }

    /// Undoes [`Self::insert`].
    pub fn remove(&mut self, id: u64, selector: &Selector) {
        let entry = (id, selector.clone());
        for (path, value) in &selector.0 {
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
            path.for_each(key, Json(view.bytes()), &mut |value| {
                let entries = values.get(value.0).into_iter().flatten();
                ids.extend(entries.filter(|(_, selector)| selector.matches(key, view)).map(|(id, _)| *id));
            });
        }
        ids
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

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
