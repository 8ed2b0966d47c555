//! The equalities and bounds that every document in a query's answer meets. The planner and the registry of live queries
//! use them to rule documents out without the matcher.

use std::sync::Arc;

use crate::filter::{Comparison, Filter, Test};
use crate::json::{Json, JsonType};
use crate::order;
use crate::path::Path;
use crate::search::Search;
use crate::source::KeyRange;

#[derive(Debug, Clone, Default)]
pub(crate) struct Constraints {
    /// The shortest list comes first.
    pub(crate) equalities: Vec<Equality>,
    pub(crate) bounds: Vec<(Path, Bound)>,
    /// The first `$search` that every matching document meets.
    pub(crate) search: Option<Arc<Search>>,
}

/// A value at the path, or one of its elements, is among `values`.
#[derive(Debug, Clone)]
pub(crate) struct Equality {
    pub(crate) path: Path,
    /// As canonical JSON, distinct.
    pub(crate) values: Vec<Vec<u8>>,
}

#[derive(Debug, Clone)]
pub(crate) enum Bound {
    Compare(Comparison),
    Prefix(String),
}

impl Equality {
    /// Whether an index field with `[]` can serve it.
    pub(crate) fn has_only_scalars(&self) -> bool {
        self.values.iter().all(|value| Json(value).is_scalar())
    }
}

impl Constraints {
    pub(crate) fn of(filter: &Filter, key_prefix: &str) -> Self {
        let mut constraints = Self::default();
        constraints.collect(filter);
        constraints.add_prefix(&Path::Key, key_prefix);
        constraints.equalities.sort_by_key(|equality| equality.values.len());
        constraints
    }

    fn add_prefix(&mut self, path: &Path, prefix: &str) {
        if !prefix.is_empty() {
            self.bounds.push((path.clone(), Bound::Prefix(prefix.to_owned())));
        }
    }

    fn collect(&mut self, filter: &Filter) {
        match filter {
            Filter::And(parts) => parts.iter().for_each(|part| self.collect(part)),
            Filter::Or(branches) => self.collect_common(branches),
            Filter::Test(Some(path), Test::OneOf(values)) => {
                self.equalities.push(Equality { path: path.clone(), values: values.clone() });
            }
            Filter::Test(Some(path), Test::Compare(comparison)) => {
                self.bounds.push((path.clone(), Bound::Compare(comparison.clone())));
            }
            Filter::Test(Some(path), Test::Regex(pattern)) => self.add_prefix(path, &pattern.prefix),
            Filter::Test(Some(Path::Fields(outer)), Test::ElementFields(inner)) => {
                for Equality { path, values } in
                    Self::of(inner, "").equalities.into_iter().filter(Equality::has_only_scalars)
                {
                    if let Path::Fields(names) = path {
                        self.equalities.push(Equality { path: Path::Fields([outer.clone(), names].concat()), values });
                    }
                }
            }
            Filter::KeyPrefix(prefix) => self.add_prefix(&Path::Key, prefix),
            Filter::Search(search) => _ = self.search.get_or_insert_with(|| Arc::clone(search)),
            Filter::Test(..) | Filter::Not(_) => {}
        }
    }

    /// If each branch of an `$or` has an equality on a path, the path has one of all their values.
    fn collect_common(&mut self, branches: &[Filter]) {
        let branches: Vec<_> = branches.iter().map(|branch| Self::of(branch, "")).collect();
        for Equality { path, .. } in branches.iter().take(1).flat_map(|first| &first.equalities) {
            if self.equality(path).is_some() {
                continue;
            }
            if let Some(all) = branches.iter().map(|branch| branch.equality(path)).collect::<Option<Vec<_>>>() {
                let mut values: Vec<_> = all.iter().flat_map(|equality| equality.values.iter().cloned()).collect();
                values.sort_unstable();
                values.dedup();
                self.equalities.push(Equality { path: path.clone(), values });
            }
        }
    }

    pub(crate) fn equality(&self, path: &Path) -> Option<&Equality> {
        self.equalities.iter().find(|equality| equality.path == *path)
    }

    fn bounds_of(&self, path: &Path) -> impl Iterator<Item = &Bound> {
        self.bounds.iter().filter(move |(bounded, _)| bounded == path).map(|(_, bound)| bound)
    }

    /// The encoded values that meet all bounds of a path. `None` if it has no bounds.
    pub(crate) fn range(&self, path: &Path, descending: bool) -> Option<KeyRange> {
        let ranges = self.bounds_of(path).map(|bound| match bound {
            Bound::Prefix(prefix) => {
                let mut encoded = Vec::new();
                order::push_text(&mut encoded, prefix, descending);
                KeyRange::with_prefix(&encoded[..encoded.len() - 1])
            }
            Bound::Compare(comparison) => {
                let encoded = order::encode(Json(&comparison.operand), descending);
                let mut same_type = KeyRange::with_prefix(&encoded[..1]);
                same_type.cut(KeyRange::with_prefix(&encoded), comparison.greater != descending, comparison.inclusive);
                same_type
            }
        });
        ranges.reduce(KeyRange::intersection)
    }

    /// The document keys that meet all constraints on `$key`, in ascending order. Ranges can be empty.
    pub(crate) fn key_ranges(&self) -> Vec<KeyRange> {
        let only = |value| (Json::kind(value) == JsonType::String).then(|| KeyRange::only(value.text().as_bytes()));
        let mut range = KeyRange::with_prefix(&[]);
        for bound in self.bounds_of(&Path::Key) {
            match bound {
                Bound::Prefix(prefix) => range = range.intersection(KeyRange::with_prefix(prefix.as_bytes())),
                Bound::Compare(comparison) => {
                    let Some(key) = only(Json(&comparison.operand)) else { return Vec::new() };
                    range.cut(key, comparison.greater, comparison.inclusive);
                }
            }
        }
        let Some(equality) = self.equality(&Path::Key) else { return vec![range] };
        let keys = equality.values.iter().filter_map(|value| only(Json(value)));
        let mut ranges: Vec<_> = keys.filter(|key| range.start <= key.start && key.start < range.end).collect();
        ranges.sort_by(|one, other| one.start.cmp(&other.start));
        ranges
    }
}
