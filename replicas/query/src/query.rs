//! A query that is checked and ready to run.

use std::sync::Arc;

use siphasher::sip::SipHasher24;
use skerry_model::document::View;
use skerry_model::limits::KEY_BYTES_MAX;
use skerry_model::problem::Problem;
use skerry_model::request::{SCAN_LIMIT_DEFAULT, SCAN_LIMIT_MAX};
use skerry_model::{CollectionName, DocumentKey};

use crate::constraint::Constraints;
use crate::cursor::Cursor;
use crate::filter::{Filter, Matcher};
use crate::json::{self, Json};
use crate::order::{self, SortField};
use crate::path::Path;
use crate::projection::Projection;
use crate::{Find, limits, malformed, quoted};

/// A checked query on a collection. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Query(pub(crate) Arc<Compiled>);

#[derive(Debug)]
pub(crate) struct Compiled {
    pub(crate) collection: CollectionName,
    pub(crate) prefix: String,
    pub(crate) filter: Filter,
    pub(crate) constraints: Constraints,
    /// Ends with the key, so no two documents have the same position. Empty for a count.
    pub(crate) order: Vec<SortField>,
    pub(crate) projection: Option<Projection>,
    pub(crate) limit: usize,
    pub(crate) cursor: Option<Cursor>,
    pub(crate) fingerprint: u64,
    pub(crate) counts: bool,
    pub(crate) explains: bool,
}

impl Query {
    /// Checks a request.
    ///
    /// # Errors
    /// When a part of it is invalid or exceeds a limit, or its cursor belongs to another query.
    pub fn new(collection: &CollectionName, find: &Find) -> Result<Self, Problem> {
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
        let filter = Filter::parse(&find.filter).map_err(|problem| problem.about("where"))?;
        let order = parse_order(&find.sort).map_err(|problem| problem.about("sort"))?;
        let projection = find.fields.as_deref().map(Projection::parse).transpose();
        Ok(Self(Arc::new(Compiled {
            collection: collection.clone(),
            prefix: find.prefix.clone(),
            constraints: Constraints::of(&filter, &find.prefix),
            filter,
            projection: projection.map_err(|problem| problem.about("fields"))?,
            limit: limit as usize,
            cursor: find.cursor.as_deref().map(|text| parse_cursor(text, fingerprint, &order)).transpose()?,
            order: if find.count { Vec::new() } else { order },
            fingerprint,
            counts: find.count,
            explains: find.explain,
        })))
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
        self.0.matches(&mut Matcher::new(usize::MAX), key, view) == Some(true)
    }

    /// The moment that [`crate::Execution::finish`] put into the cursor.
    #[must_use]
    pub fn moment(&self) -> Option<&str> {
        self.0.cursor.as_ref().map(|cursor| cursor.moment.as_str()).filter(|moment| !moment.is_empty())
    }

    /// Whether the answer is the number of all documents in the collection.
    #[must_use]
    pub fn counts_all(&self) -> bool {
        self.0.counts && !self.0.explains && self.0.filter.is_empty() && self.0.prefix.is_empty()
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
    /// `None` once the budget of the matcher is spent.
    pub(crate) fn matches(&self, matcher: &mut Matcher, key: &DocumentKey, view: &View) -> Option<bool> {
        Some(key.as_str().starts_with(&self.prefix) && matcher.matches(&self.filter, key, Json(view.bytes()))?)
    }

    pub(crate) fn position(&self, key: &DocumentKey, view: &View) -> Vec<u8> {
        order::position(&self.order, key, Json(view.bytes()))
    }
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
