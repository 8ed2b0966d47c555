//! The parameter `wait`: a write is answered only once more replicas have it than its own cluster or edge.

use std::sync::Arc;

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;

/// Waits for the clusters that are linked with this one.
#[async_trait]
pub trait LinkedClusters: Send + Sync + 'static {
    /// Checks, before a write to these documents, that a majority of the clusters can be expected to get it.
    async fn check_majority(&self, documents: &[Address]) -> Result<(), Problem>;

    /// Waits until a majority of the clusters has all writes to these documents that were answered before the call.
    async fn await_majority(&self, documents: &[Address]) -> Result<(), Problem>;
}

/// The values of the parameter `wait`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Wait {
    /// A majority of the linked clusters, this one included.
    Clusters,
    /// The verdict of the core on a write at an edge. A core node responds after its commit in any case.
    Core,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct WaitParameters {
    pub(crate) wait: Option<Wait>,
}

/// The linked clusters of a server. `None` at an edge.
#[derive(Clone)]
pub(crate) struct MaybeClusters(pub(crate) Option<Arc<dyn LinkedClusters>>);

impl MaybeClusters {
    /// Prepares the wait for a write to these documents. It must be called before the write.
    pub(crate) async fn prepare<'a>(
        &self,
        wait: Option<Wait>,
        documents: impl IntoIterator<Item = &'a Address>,
    ) -> Result<Waiter<'_>, Problem> {
        let Some(Wait::Clusters) = wait else { return Ok(Waiter(None)) };
        let at_edge = || {
            let detail = "an edge cannot wait for linked clusters: send the request to a core node";
            Problem::new(ProblemKind::NotWritableHere, detail)
        };
        let (clusters, documents) =
            (self.0.as_deref().ok_or_else(at_edge)?, Vec::from_iter(documents.into_iter().cloned()));
        clusters.check_majority(&documents).await?;
        Ok(Waiter(Some((clusters, documents))))
    }
}

/// Waits after a write, if its request says so.
pub(crate) struct Waiter<'a>(Option<(&'a dyn LinkedClusters, Vec<Address>)>);

impl Waiter<'_> {
    /// Adds documents that were not known before the write.
    pub(crate) fn with<'a>(mut self, more: impl IntoIterator<Item = &'a Address>) -> Self {
        if let Some((_, documents)) = &mut self.0 {
            documents.extend(more.into_iter().cloned());
        }
        self
    }

    pub(crate) async fn wait(self) -> Result<(), Problem> {
        match self.0 {
            Some((clusters, documents)) => clusters.await_majority(&documents).await,
            None => Ok(()),
        }
    }
}
