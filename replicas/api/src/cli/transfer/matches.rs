//! Finds the documents of a bulk change, a page at a time. Each page shows the present, so a run may take any time.

use std::collections::BTreeMap;

use futures::{Stream, stream};
use serde_json::{Value, json};
use skerry_model::problem::ProblemKind;
use skerry_model::request::Consistency;
use skerry_model::request::SCAN_LIMIT_MAX;
use skerry_model::{CollectionName, DocumentKey};
use skerry_query::{Find, Found, FoundPage, cursor_at_present};

use super::limits::LOOKED_UP_KEYS_MAX;
use crate::client::{Client, Error};

#[derive(Clone, Copy)]
pub struct Matches<'a> {
    pub client: &'a Client,
    pub collection: &'a CollectionName,
}

/// Where the next page begins.
#[derive(Default)]
struct Position {
    /// The last key that the pages so far have covered.
    after: Option<DocumentKey>,
    paging: Paging,
}

enum Paging {
    /// The server gets the filter unchanged, so every filter of `find` works. The first page has no cursor.
    Cursor(Option<String>),
    /// The server has refused to search so far for a match, so the filter gets one page of keys at a time.
    KeyRanges,
}

impl Default for Paging {
    fn default() -> Self {
        Self::Cursor(None)
    }
}

/// The matches of one request, and the position behind them unless they are the last ones.
type Step = (Vec<Found>, Option<Position>);

impl<'a> Matches<'a> {
    /// In the order of their keys, which no write changes. A page may be empty. `fields` are the ones to read, or `None` for all.
    pub fn pages(
        self,
        filter: &'a Value,
        fields: Option<&'a [String]>,
    ) -> impl Stream<Item = Result<Vec<Found>, Error>> + 'a {
        stream::try_unfold(Some(Position::default()), move |position| async move {
            let Some(Position { after, paging }) = position else { return Ok(None) };
            let find = by_key(filter.clone(), fields);
            let step = match paging {
                Paging::Cursor(cursor) => self.step_by_cursor(Find { cursor, ..find }, after).await,
                Paging::KeyRanges => self.step_in_key_range(find, after).await,
            };
            step.map(Some)
        })
    }

    async fn step_by_cursor(self, find: Find, after: Option<DocumentKey>) -> Result<Step, Error> {
        match self.page(&find).await {
            Err(error) if error.problem().is_some_and(|it| it.kind == ProblemKind::QueryTooCostly) => {
                Ok((Vec::new(), Some(Position { after, paging: Paging::KeyRanges })))
            }
            Err(error) => Err(error),
            Ok(page) => {
                // A cursor of an unknown form still works, as long as its moment is retained.
                let cursor = page.cursor.clone().map(|cursor| cursor_at_present(&cursor).unwrap_or(cursor));
                let after = last_key(&page).or(after);
                Ok((page.documents, cursor.map(|cursor| Position { after, paging: Paging::Cursor(Some(cursor)) })))
            }
        }
    }

    async fn step_in_key_range(self, mut find: Find, after: Option<DocumentKey>) -> Result<Step, Error> {
        let mut range = json!({ "$key": { "$gt": after.as_ref().map_or("", DocumentKey::as_str) } });
        let end = last_key(&self.page(&by_key(range.clone(), Some(&[]))).await?);
        if let Some(end) = &end {
            range["$key"]["$lte"] = end.as_str().into();
        }
        // The filter keeps its top level, because `$waiting` works only there.
        match find.filter["$and"].as_array_mut() {
            Some(conditions) => conditions.push(range),
            None => find.filter["$and"] = json!([range]),
        }
        let page = self.page(&find).await?;
        let next = last_key(&page).or(end).map(|last| Position { after: Some(last), paging: Paging::KeyRanges });
        Ok((page.documents, next))
    }

    /// The documents that exist among these.
    pub(super) async fn look_up(self, keys: &[&DocumentKey]) -> Result<BTreeMap<DocumentKey, Found>, Error> {
        let mut found = BTreeMap::new();
        for keys in keys.chunks(LOOKED_UP_KEYS_MAX) {
            let filter = json!({ "$key": { "$in": keys } });
            let documents: Vec<_> = futures::TryStreamExt::try_concat(self.pages(&filter, None)).await?;
            found.extend(documents.into_iter().map(|it| (it.key.clone(), it)));
        }
        Ok(found)
    }

    async fn page(self, find: &Find) -> Result<FoundPage, Error> {
        let answer = self.client.find(self.collection, find, Consistency::Linearizable).await?;
        answer.into_page().map_err(|problem| Error::Problem { problem })
    }
}

/// Without an explicit order, the pages of a `$search` would be in the order of relevance.
fn by_key(filter: Value, fields: Option<&[String]>) -> Find {
    Find { fields: fields.map(<[_]>::to_vec), ..Find::matching(filter).sort(["$key"]).limit(SCAN_LIMIT_MAX) }
}

/// `None` on the last page.
fn last_key(page: &FoundPage) -> Option<DocumentKey> {
    page.cursor.as_ref().and(page.documents.last()).map(|last| last.key.clone())
}
