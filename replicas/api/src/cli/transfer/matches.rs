//! Finds the documents of a bulk change, a page at a time. Each page shows the present, so a run may take any time.

use std::collections::BTreeMap;

use futures::{Stream, stream};
use serde_json::{Value, json};
use skerry_model::problem::ProblemKind;
use skerry_model::request::Consistency;
use skerry_model::request::SCAN_LIMIT_MAX;
use skerry_model::{CollectionName, DocumentKey};
use skerry_query::{Find, Found, FoundPage};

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
    after: Option<DocumentKey>,
    /// The server has refused to search so far for a match, so the filter gets one page of keys at a time.
    is_sparse: bool,
}

impl<'a> Matches<'a> {
    /// In the order of their keys. A page may be empty. `fields` are the ones to read, or `None` for all.
    pub fn pages(
        self,
        filter: &'a Value,
        fields: Option<&'a [String]>,
    ) -> impl Stream<Item = Result<Vec<Found>, Error>> + 'a {
        stream::try_unfold(Some(Position::default()), move |position| async move {
            let Some(Position { after, is_sparse }) = position else { return Ok(None) };
            let mut parts = vec![json!({ "$key": { "$gt": after.as_ref().map_or("", DocumentKey::as_str) } })];
            let end = if is_sparse { last_key(&self.page(parts[0].clone(), Some(&[])).await?) } else { None };
            parts.extend(end.as_ref().map(|end| json!({ "$key": { "$lte": end } })));
            parts.push(filter.clone());
            match self.page(json!({ "$and": parts }), fields).await {
                Err(error)
                    if !is_sparse && error.problem().is_some_and(|it| it.kind == ProblemKind::QueryTooCostly) =>
                {
                    Ok(Some((Vec::new(), Some(Position { after, is_sparse: true }))))
                }
                page => page.map(|page| {
                    let next = last_key(&page).or(end).map(|last| Position { after: Some(last), is_sparse });
                    Some((page.documents, next))
                }),
            }
        })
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

    async fn page(self, filter: Value, fields: Option<&[String]>) -> Result<FoundPage, Error> {
        let find = Find { fields: fields.map(<[_]>::to_vec), ..Find::matching(filter).limit(SCAN_LIMIT_MAX) };
        self.client
            .find(self.collection, &find, Consistency::Linearizable)
            .await?
            .into_page()
            .map_err(|problem| Error::Problem { problem })
    }
}

/// `None` on the last page.
fn last_key(page: &FoundPage) -> Option<DocumentKey> {
    page.cursor.as_ref().and(page.documents.last()).map(|last| last.key.clone())
}
