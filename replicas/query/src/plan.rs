//! The planner: the ways to find all documents that can match a query, and the index that would fit best.
//!
//! An index serves equalities on its first columns, then bounds on the next column. Within each combination of equal values,
//! its entries are sorted by the remaining columns, and can be read in either direction.

mod words;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use skerry_model::index::IndexDefinition;
use skerry_model::limits::KEY_BYTES_MAX;

use self::words::WordPlan;
use crate::index::REGULAR;
use crate::json::Json;
use crate::limits::{ENTRIES_BYTES_MAX, INDEX_FIELDS_MAX, RANGES_MAX};
use crate::order::{self, SortField};
use crate::path::Path;
use crate::query::Compiled;
use crate::{Index, KeyRange};

#[derive(Debug, Clone, Default)]
pub(crate) struct Plan {
    /// The index with its position in the source. Without one, the plan scans documents by key.
    pub(crate) index: Option<(usize, Index)>,
    /// For each leading column, the position of its equality among the query's constraints.
    equalities: Vec<usize>,
    /// A bound on the column after those, by its position among the query's constraints.
    bound: Option<usize>,
    /// The number of leading sort fields in whose order each range is read.
    pub(crate) ordered: usize,
    reverse: bool,
    pub(crate) words: Option<WordPlan>,
    /// Whether the entries have all values that a count or group needs.
    pub(crate) covers: bool,
}

/// The scan, and a plan for each index that helps. The most promising plan comes first.
pub(crate) fn plans(query: &Compiled, indexes: &[Index]) -> Vec<Plan> {
    let mut plans = vec![Plan::scan(query)];
    // Nothing is better than a list of keys.
    if plans[0].equalities.is_empty() {
        plans.extend(indexes.iter().enumerate().filter_map(|(at, index)| Plan::with_index(query, at, index)));
        plans.extend(indexes.iter().enumerate().filter_map(|(at, index)| Plan::with_words(query, at, index)).flatten());
        plans.sort_by_key(|plan| {
            Reverse((
                plan.words.is_some(),
                plan.equalities.len(),
                plan.intersects(),
                plan.bound.is_some(),
                plan.ordered,
                plan.covers,
            ))
        });
    }
    plans
}

/// Whether the search of a query could use this index.
pub(crate) fn can_search_in(query: &Compiled, index: &Index) -> bool {
    Plan::with_words(query, 0, index).is_some()
}

impl Plan {
    fn scan(query: &Compiled) -> Self {
        let by_key = query.order.first().filter(|field| field.path == Path::Key);
        Self {
            index: None,
            equalities: Vec::from_iter(query.constraints.equalities.iter().position(|one| one.path == Path::Key)),
            bound: query.constraints.bounds.iter().position(|(path, _)| *path == Path::Key),
            ordered: usize::from(by_key.is_some()),
            reverse: by_key.is_some_and(|field| field.descending),
            ..Self::default()
        }
    }

    fn with_index(query: &Compiled, position: usize, index: &Index) -> Option<Self> {
        let equalities = equalities(query, index, 1);
        let fixed = equalities.len();
        // A document without a scalar in that column has no entry, so the query must ask for one.
        if index.multikey.is_some_and(|at| at >= fixed) {
            return None;
        }
        let bound = query.constraints.bounds.iter().position(|(path, _)| *path == index.columns[fixed].path);
        let (mut ordered, mut next, mut reverse) = (0, fixed, None);
        for field in &query.order {
            let Some(at) = index.column_of(&field.path) else { break };
            if at >= fixed {
                let opposite = field.descending != index.columns[at].descending;
                if at != next || *reverse.get_or_insert(opposite) != opposite {
                    break;
                }
                next += 1;
            }
            ordered += 1;
        }
        let has_all = |paths: &Vec<Path>| paths.iter().all(|path| index.column_of(path).is_some());
        let covers = query.read_paths.as_ref().is_some_and(has_all);
        let helps = fixed > 0 || bound.is_some() || ordered > 0 || covers;
        helps.then(|| Self {
            index: Some((position, index.clone())),
            equalities,
            bound,
            ordered,
            reverse: reverse == Some(true),
            words: None,
            covers,
        })
    }

    /// Whether this plan uses every constraint and as much of the order as the other one.
    pub(crate) fn dominates(&self, other: &Self) -> bool {
        other.equalities.iter().all(|equality| self.equalities.contains(equality))
            && (other.bound.is_none() || other.bound == self.bound)
            && other.ordered <= self.ordered
            && other.intersects() <= self.intersects()
            && (self.covers || !other.covers)
    }

    /// `None` without a word index.
    pub(crate) fn intersects(&self) -> Option<bool> {
        self.words.as_ref().map(|words| words.intersects)
    }

    /// The ranges that remain after the query's cursor. Those of a scan are in the order of reading.
    pub(crate) fn ranges(&self, query: &Compiled) -> Vec<KeyRange> {
        match &self.index {
            Some(_) if self.words.is_some() => self.term_ranges(query).concat(),
            Some((_, index)) => self.index_ranges(query, index),
            None => self.key_ranges(query),
        }
    }

    fn key_ranges(&self, query: &Compiled) -> Vec<KeyRange> {
        let after =
            query.cursor.as_ref().filter(|_| self.ordered > 0).and_then(|cursor| order::last_key(&cursor.position));
        let mut ranges = query.constraints.key_ranges();
        if self.reverse {
            ranges.reverse();
        }
        let ranges = ranges.into_iter().filter_map(|mut range| {
            range.reverse = self.reverse;
            if let Some(key) = &after {
                range.resume_after(key.as_str().as_bytes());
            }
            range.shortened(KEY_BYTES_MAX)
        });
        ranges.collect()
    }

    /// The beginnings of the entries that meet the equalities.
    fn prefixes(&self, query: &Compiled, index: &Index) -> Vec<Vec<u8>> {
        let mut prefixes = vec![vec![REGULAR]];
        for (equality, column) in self.equalities.iter().zip(index.columns.iter()) {
            let mut longer = Vec::new();
            for value in &query.constraints.equalities[*equality].values {
                let value = order::encode(Json(value), column.descending);
                let fitting = prefixes.iter().filter(|prefix| prefix.len() + value.len() <= ENTRIES_BYTES_MAX);
                longer.extend(fitting.map(|prefix| [prefix.as_slice(), &value].concat()));
            }
            prefixes = longer;
        }
        prefixes
    }

    fn index_ranges(&self, query: &Compiled, index: &Index) -> Vec<KeyRange> {
        let prefixes = self.prefixes(query, index);
        let column = &index.columns[self.equalities.len()];
        let bounds =
            query.constraints.range(&column.path, column.descending).unwrap_or_else(|| KeyRange::with_prefix(&[]));
        let after: Vec<_> = query.cursor.iter().flat_map(|cursor| order::split(&cursor.position)).collect();
        let ranges = prefixes.iter().filter_map(|prefix| {
            let [start, end] = [&bounds.start, &bounds.end].map(|bound| [prefix.as_slice(), bound].concat());
            let mut range = KeyRange { start, end, reverse: self.reverse };
            if !after.is_empty() {
                let (at, inclusive) = self.resume_point(query, index, prefix, &after);
                range.cut(KeyRange::with_prefix(&at), !self.reverse, inclusive);
            }
            range.shortened(ENTRIES_BYTES_MAX)
        });
        ranges.collect()
    }

    /// Where the entries with `prefix` reach the sort values `after`, and whether entries at that point can lie behind them.
    fn resume_point(&self, query: &Compiled, index: &Index, prefix: &[u8], after: &[&[u8]]) -> (Vec<u8>, bool) {
        let mut point = prefix.to_vec();
        for (field, value) in query.order.iter().zip(after).take(self.ordered) {
            let at = index.column_of(&field.path).expect("an ordered field has a column");
            if let Some(fixed) = order::split(&prefix[1..]).nth(at) {
                let mut own = Vec::new();
                order::push_encoded(&mut own, fixed, field.descending);
                if own.as_slice() != *value {
                    return (point, own.as_slice() > *value);
                }
            } else {
                order::push_encoded(&mut point, value, index.columns[at].descending);
            }
        }
        (point, self.ordered < query.order.len())
    }
}

/// The equalities for the first columns of an index. Each combination of their values needs so many `ranges`.
fn equalities(query: &Compiled, index: &Index, mut ranges: usize) -> Vec<usize> {
    let mut equalities = Vec::new();
    for (at, column) in index.columns.iter().enumerate().filter(|(_, column)| column.path != Path::Key) {
        let Some(equality) = query.constraints.equalities.iter().position(|equality| {
            equality.path == column.path
                && ranges * equality.values.len() <= RANGES_MAX
                && (index.multikey != Some(at) || equality.has_only_scalars())
        }) else {
            break;
        };
        ranges *= query.constraints.equalities[equality].values.len();
        equalities.push(equality);
    }
    equalities
}

/// An index that would serve the query better than the given ones: equalities, then `order` or else a bounded field.
/// `arrays` are the paths at which documents are known to have arrays.
pub(crate) fn suggest(
    query: &Compiled,
    order: &[SortField],
    indexes: &[Index],
    arrays: &BTreeSet<Path>,
) -> Option<IndexDefinition> {
    let constraints = &query.constraints;
    if constraints.equality(&Path::Key).is_some() {
        return None;
    }
    if let Some(search) = constraints.search.as_ref().filter(|search| search.fields != [Path::ROOT])
        && plans(query, indexes).iter().all(|plan| plan.words.is_none())
    {
        let fields: Vec<_> = search.fields.iter().map(|field| format!("$words({field})")).collect();
        return Some(IndexDefinition { name: free_name(&fields, indexes).parse().ok()?, fields });
    }
    let mut arrays = arrays.clone();
    arrays.extend(indexes.iter().filter_map(|index| Some(index.columns[index.multikey?].path.clone())));
    let ascending = |path: &Path| SortField { path: path.clone(), descending: false };
    let equal = constraints.equalities.iter().filter(|one| !one.values.iter().any(|value| Json(value).is_container()));
    let multikey = equal.clone().find(|one| arrays.contains(&one.path) && one.has_only_scalars()).map(|one| &one.path);
    let mut columns = Vec::<SortField>::new();
    let mut add = |field: SortField| {
        let fits = !matches!(field.path, Path::Key | Path::Relevance(_))
            && (!arrays.contains(&field.path) || multikey == Some(&field.path));
        let is_added =
            fits && columns.len() < INDEX_FIELDS_MAX && columns.iter().all(|column| column.path != field.path);
        columns.extend(is_added.then_some(field));
        is_added
    };
    for equality in equal {
        add(ascending(&equality.path));
    }
    let mut is_complete = false;
    for field in order {
        is_complete |= add(field.clone());
    }
    for (path, _) in &constraints.bounds {
        is_complete = is_complete || add(ascending(path));
    }
    let field = |column: &SortField| format!("{column}{}", if multikey == Some(&column.path) { "[]" } else { "" });
    let fields: Vec<_> = columns.iter().map(field).collect();
    let definition = IndexDefinition { name: free_name(&fields, indexes).parse().ok()?, fields };
    let ideal = Plan::with_index(query, 0, &Index::new(&definition).ok()?)?;
    let usable: Vec<_> =
        indexes.iter().filter(|index| arrays.iter().all(|path| index.column_of(path).is_none())).cloned().collect();
    (!plans(query, &usable).iter().any(|plan| plan.dominates(&ideal))).then_some(definition)
}

fn free_name(fields: &[String], indexes: &[Index]) -> String {
    let words = fields.iter().flat_map(|field| field.split(|character: char| !character.is_ascii_alphanumeric()));
    let words = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-").to_ascii_lowercase();
    let (mut name, mut number) = (format!("by-{words:.56}"), 1);
    while indexes.iter().any(|index| index.definition().name.as_str() == name) {
        number += 1;
        name = format!("by-{words:.56}-{number}");
    }
    name
}

/// The command that creates an index, quoted for a shell.
pub(crate) fn command(query: &Compiled, index: &IndexDefinition) -> String {
    let mut fields = index.fields.join(",");
    let separator = if fields.starts_with('-') { '=' } else { ' ' };
    if !fields.chars().all(|character| character.is_alphanumeric() || "-_.,".contains(character)) {
        fields = format!("'{}'", fields.replace('\'', r"'\''"));
    }
    format!("skerry index create {} {} --fields{separator}{fields}", query.collection, index.name)
}
