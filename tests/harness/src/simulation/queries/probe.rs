//! A random query, and its right answer. The oracle filters and sorts a plain list of the collection.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use skerry_api::documents::Documents;
use skerry_api::queries::{LiveQuery, Queries};
use skerry_model::document::View;
use skerry_model::index::IndexDefinition;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Consistency, Listed, SCAN_LIMIT_MAX, Scan};
use skerry_model::{CollectionName, DocumentKey};
use skerry_query::{Find, Found, Grouping, Groups, Query};
use tokio::time::{Instant, timeout};

use super::super::REGISTERS;
use super::super::edges::{CHANGING, COUNTING};
use super::super::stock::SHELVES;

/// Collections, and the fields of their index. All values are integers. The numbered fields are written by transactions.
pub(super) const SUBJECTS: [(&str, &[&str]); 6] = [
    (REGISTERS[0].0, &["value", "10", "20", "30", "40", "60", "80"]),
    (REGISTERS[1].0, &["value", "15", "25", "35", "50", "70", "90"]),
    (CHANGING, &["left", "right"]),
    (COUNTING, &["value"]),
    (SHELVES[0].0, &["remaining"]),
    (SHELVES[1].0, &["remaining"]),
];
const WATCHED_FOR: Duration = Duration::from_secs(2);
/// A live result without updates is compared this often, and may be outdated this many times in a row.
const LOOKED_EVERY: Duration = Duration::from_millis(100);
const OUTDATED_LOOKS_MAX: usize = 2;

pub(super) type Rows = Vec<(DocumentKey, View)>;

#[derive(Debug, Clone)]
pub(super) struct Probe {
    pub(super) collection: CollectionName,
    fields: &'static [&'static str],
    /// The lowest matching value of the first field.
    lowest: Option<i64>,
    is_descending: bool,
    page_size: u32,
}

#[derive(Debug)]
pub(super) enum ProbeError {
    Unanswered(Problem),
    /// The collection has changed between the reads.
    Overtaken,
    Wrong(String),
}

impl From<Problem> for ProbeError {
    fn from(problem: Problem) -> Self {
        Self::Unanswered(problem)
    }
}

impl Probe {
    pub(super) fn draw(random: &mut StdRng, subject: usize) -> Self {
        let (collection, fields) = SUBJECTS[subject];
        Self {
            collection: collection.parse().expect("it is a valid name"),
            fields,
            lowest: random.random_bool(0.4).then(|| random.random_range(0..100)),
            is_descending: random.random(),
            page_size: random.random_range(2..9),
        }
    }

    pub(super) fn index(&self) -> IndexDefinition {
        let fields = self.fields.iter().copied().map(str::to_owned).collect();
        IndexDefinition { name: "probed".parse().expect("it is a valid name"), fields }
    }

    /// Compares all pages with the oracle, with and without the index. Returns the answer.
    pub(super) async fn compare(
        &self,
        documents: &impl Documents,
        queries: &dyn Queries,
        consistency: Consistency,
    ) -> Result<Rows, ProbeError> {
        let scan =
            Scan { prefix: String::new(), limit: SCAN_LIMIT_MAX, cursor: None, consistency: consistency.clone() };
        let listed = documents.scan(self.collection.clone(), scan.clone()).await?.documents;
        let indexed = self.pages(queries, self.find(), &consistency).await?;
        let unindexed = self.pages(queries, self.without_index(), &consistency).await?;
        let request =
            Find::matching(self.find().filter).group(Grouping::default().count("count").sum("sum", self.fields[0]));
        let totals = queries.query(Query::grouped(&self.collection, &request)?, consistency.clone()).await;
        let totals = match totals.and_then(|answer| answer.into_page()) {
            Err(problem) if problem.kind == ProblemKind::Refused => Value::Null,
            page => json!(Groups::of(&page?)?.groups),
        };
        if listed != documents.scan(self.collection.clone(), scan).await?.documents {
            return Err(ProbeError::Overtaken);
        }
        let expected = self.oracle(listed);
        let rows: Rows = indexed.iter().map(|found| (found.key.clone(), found.view.clone())).collect();
        let sum: i64 = expected.iter().filter_map(|(_, view)| view.object().ok()?.get(self.fields[0])?.as_i64()).sum();
        // A sum that JSON cannot hold exactly must be refused.
        let expected_totals = json!((sum < 1 << 53).then(|| [json!({ "count": expected.len(), "sum": sum })]));
        if indexed == unindexed && rows == expected && totals == expected_totals {
            return Ok(rows);
        }
        Err(ProbeError::Wrong(format!(
            "a query is wrong: {self:?}, {consistency:?}, {totals}\nindexed: {indexed:?}\nunindexed: {unindexed:?}\noracle: {expected:?}"
        )))
    }

    /// Compares a live result with fresh answers for a while. `may_lag` says whether intents hold changes back.
    pub(super) async fn watch(&self, queries: Arc<dyn Queries>, may_lag: impl Fn() -> bool) -> Result<(), ProbeError> {
        let query = Query::new(&self.collection, &self.find())?;
        let mut live = LiveQuery::open(Arc::clone(&queries), query.clone(), Consistency::Local).await?;
        let (end, mut outdated) = (Instant::now() + WATCHED_FOR, 0);
        while Instant::now() < end {
            if let Ok(update) = timeout(LOOKED_EVERY, live.next()).await {
                outdated = update.map(|_| 0)?;
                continue;
            }
            let fresh = queries.query(query.clone(), Consistency::Local).await?.into_page()?.documents;
            let shown = &live.page().documents;
            outdated = if *shown == fresh || may_lag() { 0 } else { outdated + 1 };
            if outdated > OUTDATED_LOOKS_MAX {
                return Err(ProbeError::Wrong(format!(
                    "a live query is outdated: {self:?}\nlive: {shown:?}\nfresh: {fresh:?}"
                )));
            }
        }
        Ok(())
    }

    fn find(&self) -> Find {
        let (first, sign) = (self.fields[0], if self.is_descending { "-" } else { "" });
        let filter = self.lowest.map_or_else(|| json!({}), |lowest| json!({ first: { "$gte": lowest } }));
        let sort = self.fields.iter().map(|field| format!("{sign}{field}")).collect();
        Find { filter, sort, limit: Some(self.page_size), ..Find::default() }
    }

    /// The same query, in a form that no index serves.
    fn without_index(&self) -> Find {
        let mut find = self.find();
        find.filter = json!({ "$nor": [{ "$nor": [find.filter] }] });
        find.sort.insert(0, "absent".to_owned());
        find
    }

    async fn pages(
        &self,
        queries: &dyn Queries,
        mut find: Find,
        consistency: &Consistency,
    ) -> Result<Vec<Found>, Problem> {
        let mut all = Vec::new();
        loop {
            let page = queries.query(Query::new(&self.collection, &find)?, consistency.clone()).await?.into_page()?;
            all.extend(page.documents);
            find.cursor = page.cursor;
            if find.cursor.is_none() {
                return Ok(all);
            }
        }
    }

    fn oracle(&self, listed: Vec<Listed>) -> Rows {
        let values = |view: &View| -> Vec<Option<i64>> {
            let document: Value = serde_json::from_slice(view.bytes()).expect("a view is JSON");
            self.fields.iter().map(|field| document[*field].as_i64()).collect()
        };
        let mut rows: Rows = listed.into_iter().map(|listed| (listed.key, listed.view)).collect();
        rows.retain(|(_, view)| values(view)[0] >= self.lowest);
        rows.sort_by_cached_key(|(key, view)| (values(view), key.clone()));
        if self.is_descending {
            rows.reverse();
        }
        rows
    }
}
