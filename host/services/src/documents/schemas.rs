//! Sets the schemas of collections, and tries a schema on the documents that exist.

use std::collections::BTreeSet;

use skerry_api::documents::Documents;
use skerry_api::limits::TRIAL_VIOLATIONS_MAX;
use skerry_api::schemas::{InvalidDocument, SchemaTrial};
use skerry_model::CollectionName;
use skerry_model::document::View;
use skerry_model::limits::DOCUMENT_BYTES_MAX;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Conditions, Consistency, Page, SCAN_LIMIT_MAX, Scan};
use skerry_schema::Schema;

use super::DocumentService;
use crate::shard::catalog::CatalogStep;
use crate::shard::format::Format;

impl DocumentService {
    /// Sets or removes a schema, if the collection meets the conditions. Existing documents are not checked.
    ///
    /// # Errors
    /// A problem if the schema cannot be used, or the catalog refuses the step.
    pub async fn set_schema(
        &self,
        name: CollectionName,
        schema: Option<View>,
        conditions: &Conditions,
    ) -> Result<(), Problem> {
        self.check_schema(schema.as_ref()).await?;
        self.node().await_format(Format::QUERIES, "schemas").await?;
        self.node().change_catalog_if(CatalogStep::SetSchema { name, schema }, conditions).await
    }

    /// Checks that a schema can be used.
    #[doc(hidden)]
    pub async fn check_schema(&self, schema: Option<&View>) -> Result<(), Problem> {
        let Some(text) = schema else { return Ok(()) };
        self.check_page(text.clone(), Page { documents: Vec::new(), cursor: None }).await.map(drop)
    }

    /// Checks one page of a collection against a schema.
    ///
    /// # Errors
    /// A problem if the schema cannot be used, or the page cannot be read.
    pub async fn try_schema(
        &self,
        name: CollectionName,
        text: View,
        cursor: Option<String>,
    ) -> Result<SchemaTrial, Problem> {
        let scan =
            Scan { prefix: String::new(), limit: SCAN_LIMIT_MAX, cursor, consistency: Consistency::Linearizable };
        self.check_page(text, Documents::scan(self, name, scan).await?).await
    }

    async fn check_page(&self, text: View, Page { documents, cursor }: Page) -> Result<SchemaTrial, Problem> {
        let job = move || {
            let schema = Schema::compiled(&text)?;
            let mut trial = SchemaTrial { checked: documents.len() as u64, invalid: Vec::new(), cursor };
            for listed in documents {
                let violations: Vec<_> =
                    schema.violations(&listed.view)?.into_iter().take(TRIAL_VIOLATIONS_MAX).collect();
                if !violations.is_empty() {
                    trial.invalid.push(InvalidDocument { key: listed.key, violations });
                }
            }
            Ok(trial)
        };
        let done = self.evaluator().run(BTreeSet::new(), DOCUMENT_BYTES_MAX, job).await;
        done.unwrap_or_else(|| Err(Problem::new(ProblemKind::Internal, "checking the schema failed because of a bug")))
    }
}
