//! A query that is checked and ready to run.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use siphasher::sip::SipHasher24;
use skerry_model::document::View;
use skerry_model::limits::KEY_BYTES_MAX;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{SCAN_BYTES_TARGET, SCAN_LIMIT_DEFAULT, SCAN_LIMIT_MAX};
use skerry_model::{CollectionName, DocumentKey};

use crate::constraint::Constraints;
use crate::cursor::Cursor;
use crate::filter::{Filter, Matcher, Test};
use crate::group::Aggregation;
use crate::json::{self, Json};
use crate::order::{self, SortField};
use crate::path::Path;
use crate::projection::Projection;
use crate::selector::Pair;
use crate::{Find, FoundPage, GroupedFind, Selector, limits, malformed, quoted};

/// A checked query on a collection. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Query(pub(crate) Arc<Compiled>);

#[derive(Debug, Clone)]
pub(crate) struct Compiled {
    pub(crate) collection: CollectionName,
    pub(crate) prefix: String,
    pub(crate) filter: Filter,
    pub(crate) constraints: Constraints,
    /// Ends with the key, so no two documents have the same position. Empty for a count or groups.
    pub(crate) order: Vec<SortField>,
    pub(crate) projection: Option<Projection>,
    pub(crate) limit: usize,
    /// The document that reaches this size is the last one of a page.
    pub(crate) page_bytes: usize,
    /// For a count or groups.
    pub(crate) aggregation: Option<Arc<Aggregation>>,
    /// An index with these fields can take the place of the documents.
    pub(crate) read_paths: Option<Vec<Path>>,
    pub(crate) cursor: Option<Cursor>,
    pub(crate) fingerprint: u64,
    pub(crate) counts: bool,
    pub(crate) explains: bool,
    /// From `$waiting`: whether a conflict of the document must wait for a person, or must not.
    pub(crate) waiting: Option<bool>,
    /// The documents that the sender may read. `None` for all. It is also a part of `filter`.
    readable: Option<Filter>,
    /// Queries whose answers together are the answer of this one. Each can use another index.
    pub(crate) branches: Vec<Query>,
}

impl Query {
    /// Checks a request.
    ///
    /// # Errors
    /// When a part of it is invalid or exceeds a limit, or its cursor belongs to another query.
    pub fn new(collection: &CollectionName, find: &Find) -> Result<Self, Problem> {
        Self::compile(collection, find, find.count.then(Aggregation::default))
    }

    /// Checks a request that may ask for groups. [`crate::Groups::of`] reads them from the answer.
    ///
    /// # Errors
    /// Those of [`Self::new`].
    pub fn grouped(collection: &CollectionName, GroupedFind { find, group }: &GroupedFind) -> Result<Self, Problem> {
        let Some(group) = group else { return Self::new(collection, find) };
        let aggregation = Aggregation::new(group, find).map_err(|problem| problem.about("group"))?;
        Self::compile(collection, &Find { sort: Vec::new(), limit: None, ..find.clone() }, Some(aggregation))
    }

    fn compile(collection: &CollectionName, find: &Find, aggregation: Option<Aggregation>) -> Result<Self, Problem> {
        let limit = find.limit.unwrap_or(SCAN_LIMIT_DEFAULT);
        if !(1..=SCAN_LIMIT_MAX).contains(&limit) {
            return Err(malformed(format!("limit is {limit}, but must be 1 to {SCAN_LIMIT_MAX}")));
        }
        if find.count && find.cursor.is_some() {
            return Err(malformed("a count has no pages: leave the cursor out"));
        }
        limits::check("the prefix", find.prefix.len(), KEY_BYTES_MAX, "bytes")?;
        let mut identity = Vec::with_capacity(128);
        json::push(&mut identity, "", &find.filter);
        limits::check("the filter", identity.len(), limits::FILTER_BYTES_MAX, "bytes")?;
        json::push(&mut identity, "", &(collection.as_str(), &find.prefix, &find.sort));
        let fingerprint = SipHasher24::new().hash(&identity);
        let (filter, waiting) = parse_filter(&find.filter).map_err(|problem| problem.about("where"))?;
        let mut order = parse_order(&find.sort).map_err(|problem| problem.about("sort"))?;
        let constraints = Constraints::of(&filter, &find.prefix);
        if let Some(search) = constraints.search.clone().filter(|_| find.sort.is_empty()) {
            order.insert(0, SortField { path: Path::Relevance(search), descending: false });
        }
        let projection = find.fields.as_deref().map(Projection::parse).transpose();
        Ok(Self(Arc::new(Compiled {
            collection: collection.clone(),
            prefix: find.prefix.clone(),
            constraints,
            read_paths: read_paths(aggregation.as_ref(), &filter, waiting),
            filter,
            projection: projection.map_err(|problem| problem.about("fields"))?,
            limit: limit as usize,
            cursor: find.cursor.as_deref().map(|text| parse_cursor(text, fingerprint, &order)).transpose()?,
            order: if aggregation.is_some() { Vec::new() } else { order },
            page_bytes: SCAN_BYTES_TARGET,
            aggregation: aggregation.map(Arc::new),
            fingerprint,
            counts: find.count,
            explains: find.explain,
            waiting,
            readable: None,
            branches: Vec::new(),
        })))
    }

    /// The same query for a sender who may read only some parts of the collection: each has a key prefix and a selector.
    #[doc(hidden)]
    #[must_use]
    pub fn within(&self, parts: &[(&str, &Selector)]) -> Self {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (prefix, selector) in parts {
            let paths: Vec<_> = selector.encoded_pairs().map(|pair| &pair.path).collect();
            if prefix.starts_with(self.prefix()) || self.prefix().starts_with(prefix) {
                groups.entry((*prefix, paths)).or_default().push(*selector);
            }
        }
        let filter = |((prefix, _), selectors): ((&str, _), Vec<_>)| {
            Filter::And(vec![Filter::KeyPrefix(prefix.to_owned()), Selector::any_of(&selectors)])
        };
        let mut filters: Vec<_> = groups.into_iter().map(filter).collect();
        if filters.is_empty() {
            filters.push(Filter::Test(Some(Path::Key), Test::OneOf(Vec::new())));
        }
        let branches = filters.iter().map(|readable| self.0.narrowed(readable.clone(), Vec::new())).collect();
        self.0.narrowed(Filter::Or(filters), branches)
    }

    /// Whether the query was restricted by [`Self::within`].
    #[doc(hidden)]
    #[must_use]
    pub fn is_restricted(&self) -> bool {
        self.0.readable.is_some()
    }

    /// Whether the sender may read a document, whatever the query asks for.
    #[doc(hidden)]
    #[must_use]
    pub fn admits(&self, key: &DocumentKey, view: &View) -> bool {
        self.0.admits(key.as_str(), view)
    }

    /// Whether the filter lets only documents of a selector pass.
    #[doc(hidden)]
    #[must_use]
    pub fn is_within(&self, selector: &Selector) -> bool {
        let equalities = &self.0.constraints.equalities;
        selector.encoded_pairs().all(|Pair { path, value, .. }| {
            equalities.iter().any(|equality| equality.path == *path && equality.values.iter().all(|one| one == value))
        })
    }

    /// The collection that it reads.
    #[must_use]
    pub fn collection(&self) -> &CollectionName {
        &self.0.collection
    }

    /// The prefix of all keys that it can return.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.0.prefix
    }

    /// Whether a document has the prefix and matches the filter. The work for this has no limit.
    #[must_use]
    pub fn matches(&self, key: &DocumentKey, view: &View) -> bool {
        self.0.matches(&mut Matcher::new(usize::MAX), key.as_str(), view) == Some(true)
    }

    /// The moment that [`crate::Execution::finish`] put into the cursor.
    #[must_use]
    pub fn moment(&self) -> Option<&str> {
        self.0.cursor.as_ref().map(|cursor| cursor.moment.as_str()).filter(|moment| !moment.is_empty())
    }

    /// Whether the answer is the number of all documents in the collection.
    #[must_use]
    pub fn counts_all(&self) -> bool {
        self.0.counts && !self.0.explains && self.0.has_no_filter() && self.0.prefix.is_empty()
    }

    /// Whether the answer is a page with [`crate::Groups`].
    #[must_use]
    pub fn has_groups(&self) -> bool {
        self.aggregates() && !self.0.counts
    }

    /// Whether the answer is an explanation of the plan.
    #[doc(hidden)]
    #[must_use]
    pub fn explains(&self) -> bool {
        self.0.explains
    }

    /// Whether it counts or groups, and so reads all matching documents.
    #[doc(hidden)]
    #[must_use]
    pub fn aggregates(&self) -> bool {
        self.0.aggregation.is_some() && !self.0.explains
    }

    /// Whether the server must limit its time. A page without a search limits its rows instead, and nothing can make a plain
    /// count cheaper.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_deadline(&self) -> bool {
        self.0.constraints.search.is_some() || (self.aggregates() && !(self.0.counts && self.0.has_no_filter()))
    }

    /// The same query with a larger page, since a live query has no second page.
    #[doc(hidden)]
    #[must_use]
    pub fn live(&self) -> Self {
        Self(Arc::new(Compiled { page_bytes: limits::LIVE_BYTES_MAX, ..Compiled::clone(&self.0) }))
    }

    /// Checks that the result of a live query is not cut short.
    #[doc(hidden)]
    pub fn check_live_page(&self, page: &FoundPage) -> Result<(), Problem> {
        if page.cursor.is_some() && page.documents.len() < self.0.limit {
            let limit = limits::LIVE_BYTES_MAX >> 20;
            let detail =
                format!("the result of the live query exceeds the limit of {limit} MiB: lower limit, or name fields");
            return Err(Problem::new(ProblemKind::QueryTooCostly, detail));
        }
        Ok(())
    }

    /// Checks that this can be a live query.
    ///
    /// # Errors
    /// When it does not ask for a first page.
    pub fn check_live(&self) -> Result<(), Problem> {
        if self.0.counts || self.0.explains || self.0.cursor.is_some() {
            return Err(malformed("a live query keeps its first page current: leave out cursor, count and explain"));
        }
        Ok(())
    }
}

impl Compiled {
    fn narrowed(&self, readable: Filter, branches: Vec<Query>) -> Query {
        let filter = Filter::And(vec![readable.clone(), self.filter.clone()]);
        Query(Arc::new(Self {
            collection: self.collection.clone(),
            prefix: self.prefix.clone(),
            constraints: Constraints::of(&filter, &self.prefix),
            read_paths: read_paths(self.aggregation.as_deref(), &filter, self.waiting),
            aggregation: self.aggregation.clone(),
            filter,
            order: self.order.clone(),
            projection: self.projection.clone(),
            cursor: self.cursor.clone(),
            readable: Some(readable),
            branches,
            ..*self
        }))
    }

    pub(crate) fn has_no_filter(&self) -> bool {
        self.filter.is_empty() && self.waiting.is_none()
    }

    /// `None` once the budget of the matcher is spent.
    pub(crate) fn admits(&self, key: &str, view: &View) -> bool {
        let holds = |readable| Matcher::new(usize::MAX).matches(readable, key, Json(view.bytes())) == Some(true);
        self.readable.as_ref().is_none_or(holds)
    }

    pub(crate) fn matches(&self, matcher: &mut Matcher, key: &str, view: &View) -> Option<bool> {
        Some(key.starts_with(&self.prefix) && matcher.matches(&self.filter, key, Json(view.bytes()))?)
    }

    pub(crate) fn position(&self, key: &str, view: &View) -> Vec<u8> {
        order::position(&self.order, key, Json(view.bytes()))
    }
}

fn read_paths(aggregation: Option<&Aggregation>, filter: &Filter, waiting: Option<bool>) -> Option<Vec<Path>> {
    let mut paths = aggregation?.paths()?;
    (waiting.is_none() && filter.collect_paths(&mut paths) && paths.iter().any(|path| *path != Path::Key))
        .then_some(paths)
}

/// `$waiting` is about a version and not about its content, so it stands only at the top of a filter.
fn parse_filter(filter: &Value) -> Result<(Filter, Option<bool>), Problem> {
    let Some(waiting) = filter.get("$waiting") else { return Ok((Filter::parse(filter)?, None)) };
    let waiting = waiting.as_bool().ok_or_else(|| malformed("$waiting must be true or false"))?;
    let mut others = filter.as_object().cloned().unwrap_or_default();
    others.remove("$waiting");
    Ok((Filter::parse(&others.into())?, Some(waiting)))
}

fn parse_order(sort: &[String]) -> Result<Vec<SortField>, Problem> {
    limits::check("the list", sort.len(), limits::SORT_FIELDS_MAX, "fields")?;
    let mut order = Vec::<SortField>::new();
    for text in sort {
        let field = SortField::parse(text)?;
        if order.iter().any(|earlier| earlier.path == field.path) {
            return Err(malformed(format!("the list has the field {} twice", quoted(text))));
        }
        order.push(field);
    }
    match order.iter().position(|field| field.path == Path::Key) {
        Some(at) => order.truncate(at + 1),
        None => order.push(SortField::key_after(&order)),
    }
    Ok(order)
}

fn parse_cursor(text: &str, fingerprint: u64, order: &[SortField]) -> Result<Cursor, Problem> {
    match Cursor::decode(text) {
        Some(cursor) if cursor.fingerprint != fingerprint => {
            Err(malformed("the cursor belongs to another query: keep prefix, where and sort the same for all pages"))
        }
        Some(cursor) if order::split(&cursor.position).count() == order.len() => Ok(cursor),
        _ => Err(malformed("the cursor is not valid: send the cursor of the previous page unchanged")),
    }
}
