//! Evaluates requests on a shard's leader. The result is a record with its preconditions. Evaluations are pure: they
//! read rows and return a record. If one fails or panics, only its own request is affected.

#[doc(hidden)]
pub mod attachments;
mod authors;
mod base;
mod compat;
mod confirmations;
mod conflicts;
mod departed;
mod health;
pub mod limits;
mod link;
mod push;
pub mod query;
#[doc(hidden)]
pub mod refused;
mod reissue;
#[doc(hidden)]
pub mod removal;
mod renew;
mod review;
mod rights;
mod roster;
mod rule;
mod schema;
pub mod transaction;
#[doc(hidden)]
pub mod undelete;
mod working_document;
mod write;

use std::sync::{Arc, Weak};

use skerry_model::automerge_id::AutomergeId;
use skerry_model::document::View;
use skerry_model::engine::json::{JsonEngine, JsonSettings};
use skerry_model::engine::state::{Roster, StateEngine, built_in};
use skerry_model::engine::{self, Author, Engine};
use skerry_model::policy::{Chooser, EngineKind, MergePolicy, Policy, Resolver};
use skerry_model::problem::{Outcome, Problem};
use skerry_model::request::ETag;
use skerry_model::{ClusterId, DocumentKey, Epoch, PluginDigest, Timeline, VersionId};

use crate::shard::catalog::{Catalog, Collection};
use crate::shard::read;

#[expect(deprecated, reason = "it keeps its released path")]
pub use compat::evaluate_linked;
pub use compat::{evaluate_writes, judge_documents};
#[doc(hidden)]
pub use conflicts::{SuspectVersion, may_read_conflicts, report_conflicts};
pub use health::Health;
pub use link::{LinkEvaluation, evaluate_linked_with_rows};
#[doc(hidden)]
pub use push::judge_documents_within;
pub use push::{ByDocument, Judged, PushEvaluation, by_document, check_changes, evaluate_push};
pub use renew::{RenewalRule, purge_shared, renew_shared};
pub use review::{diverges, review};
#[doc(hidden)]
pub use rights::{may_read, may_read_newest};
pub use working_document::{WorkingDocument, load_merge};
#[doc(hidden)]
pub use write::evaluate_writes_within;
pub use write::{EvaluatedWrite, WriteEvaluation};

/// Provides compiled plugins, and the facts that they need.
pub trait Resolvers: Send + Sync {
    /// The resolver with this digest.
    ///
    /// # Errors
    /// A sentence that says why it cannot run on this node now.
    fn resolver(&self, digest: PluginDigest) -> Result<Arc<dyn Resolver>, String>;

    /// The merge policy with this digest.
    ///
    /// # Errors
    /// A sentence that says why it cannot run on this node now.
    fn merge_policy(&self, digest: PluginDigest) -> Result<Arc<dyn MergePolicy>, String>;

    /// The replicas that can hold shares of a merge policy. Only an evaluation that writes needs them.
    fn roster(&self) -> Option<Weak<dyn Roster>> {
        None
    }

    /// The same for a collection whose home is this cluster. It also counts the replicas of retired clusters as removed.
    #[doc(hidden)]
    fn home_roster(&self) -> Option<Weak<dyn Roster>> {
        self.roster()
    }
}

/// Everything that an evaluation needs to know besides the rows.
#[derive(Clone)]
pub struct Context {
    /// The catalog that the shard has reached.
    pub catalog: Arc<Catalog>,
    pub cluster: ClusterId,
    /// The number of shards in the cluster.
    pub shards: u16,
    pub timeline: Timeline,
    /// The core, as the author of changes.
    pub core: Author,
    /// The leader's clock, in milliseconds since 1970.
    pub now_ms: u64,
    pub resolvers: Arc<dyn Resolvers>,
    /// Counts the documents on which plugins fail.
    pub health: Arc<Health>,
    pub renewal: RenewalRule,
    /// Whether all linked clusters are in contact and up to date, so that a new epoch would make few changes late.
    pub has_current_links: bool,
}

impl Context {
    /// The time of a write that is made now.
    fn time_ms(&self) -> i64 {
        i64::try_from(self.now_ms).unwrap_or(i64::MAX)
    }

    /// The engine that merges the documents of a collection. `None` for a strict collection.
    ///
    /// # Errors
    /// A problem if its plugin cannot run here now.
    pub fn engine(&self, collection: &Collection) -> Result<Option<Arc<dyn Engine>>, Problem> {
        Ok(match self.catalog.engine(&collection.policy) {
            EngineKind::Strict => None,
            EngineKind::State => Some(Arc::new(StateEngine::new(self.merge_policy(&collection.policy)?))),
            EngineKind::Json => Some(Arc::new(json_engine(collection.template.as_ref(), &collection.text)?)),
        })
    }

    /// The id under which Automerge clients open a document. `None` if they cannot open it.
    #[must_use]
    pub fn automerge_id(&self, collection: &Collection, key: &DocumentKey, epoch: Epoch) -> Option<AutomergeId> {
        automerge_id(self.cluster, &self.catalog, collection, key, epoch)
    }

    fn merge_policy(&self, policy: &Policy) -> Result<Arc<dyn MergePolicy>, Problem> {
        if let Some(built_in) = built_in(policy) {
            return Ok(built_in);
        }
        let digest = self.catalog.digest(policy).ok_or_else(|| not_now(format!("{policy} has no version yet")))?;
        self.resolvers.merge_policy(digest).map_err(not_now)
    }

    /// The resolver that a policy needs. `None` if it needs none.
    fn resolver(&self, policy: &Policy) -> Result<Option<Arc<dyn Resolver>>, Problem> {
        if self.catalog.engine(policy) != EngineKind::Json {
            return Ok(None);
        }
        let Some(digest) = self.catalog.digest(policy) else { return Ok(None) };
        self.resolvers.resolver(digest).map(Some).map_err(not_now)
    }
}

/// The id under which Automerge clients open a document. `None` if they cannot open it.
#[must_use]
pub fn automerge_id(
    cluster: ClusterId,
    catalog: &Catalog,
    collection: &Collection,
    key: &DocumentKey,
    epoch: Epoch,
) -> Option<AutomergeId> {
    let is_theirs = catalog.engine(&collection.policy) == EngineKind::Json;
    let (cluster, id) = collection.birthplace(cluster);
    is_theirs.then(|| AutomergeId::of(cluster, id, collection.inbox.as_ref(), key, epoch))
}

fn not_now(why: String) -> Problem {
    Problem::unavailable(Outcome::NotProposed, why)
}

/// The json engine of a collection.
///
/// # Errors
/// When template and text fields do not fit each other. Such a collection cannot be created.
pub fn json_engine(template: Option<&View>, text: &[String]) -> Result<JsonEngine, engine::Error> {
    let template = template.map(View::object).transpose()?;
    JsonEngine::new(JsonSettings { template, text: text.to_vec() })
}

/// How a policy decides conflicts. `resolver` is the one that the policy names.
#[must_use]
pub fn chooser<'a>(policy: &Policy, resolver: Option<&'a Arc<dyn Resolver>>) -> Chooser<'a> {
    match (policy, resolver) {
        (Policy::Plugin { .. }, Some(resolver)) => Chooser::Resolver(&**resolver),
        (Policy::Json, _) => Chooser::Json,
        _ => Chooser::Lww,
    }
}

/// The ETag of a version: timeline, SCN and ordinal, and the plugin that computed the view.
#[must_use]
pub fn etag(timeline: Timeline, version: VersionId, plugin: Option<PluginDigest>) -> ETag {
    let policy = plugin.map_or_else(|| "0".to_owned(), |digest| hex::encode(&digest.as_bytes()[..8]));
    ETag(format!("{timeline}.{version}.{policy}"))
}

/// Logs an error of this node's storage, and returns the answer for the client.
#[must_use]
pub fn storage_problem(error: &read::Error) -> Problem {
    tracing::error!(%error, "rows cannot be read");
    Problem::new(
        skerry_model::problem::ProblemKind::Internal,
        "this node cannot read its storage; its log has the details",
    )
}
