//! Records the inputs that a resolver gets while a view is computed. They are steps of a replay, so they can differ from the
//! conflicts that the document lists.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Map, Value};
use skerry_model::PluginDigest;
use skerry_model::policy::{
    ConflictSet, DocumentConflict, DocumentDecision, DocumentResolver, MergePolicy, PluginError, Resolution, Resolver,
    Wants,
};

use crate::evaluate::{Context, Resolvers};
use crate::plugins::limits::RECORDED_CALLS_MAX;

/// The input of one call. As JSON, it is a file for `skerry plugin try`.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum ResolverInput {
    Fields(ConflictSet),
    Document(Box<DocumentConflict>),
}

#[derive(Clone, Default)]
pub(super) struct Recorder(Arc<Mutex<VecDeque<ResolverInput>>>);

impl Recorder {
    /// A context whose resolvers are recorded. Their failures do not count towards a rollback.
    pub(super) fn attach(context: Context) -> (Context, Self) {
        let recorder = Self::default();
        let resolvers = Arc::new(Recorded { inner: context.resolvers, recorder: recorder.clone() });
        (Context { resolvers, health: Arc::default(), ..context }, recorder)
    }

    /// The inputs of the last [`RECORDED_CALLS_MAX`] calls, in their order.
    pub(super) fn take(&self) -> Vec<ResolverInput> {
        self.0.lock().drain(..).collect()
    }

    fn record(&self, input: ResolverInput) {
        let mut inputs = self.0.lock();
        if inputs.len() == RECORDED_CALLS_MAX {
            inputs.pop_front();
        }
        inputs.push_back(input);
    }
}

struct Recorded<T: ?Sized> {
    inner: Arc<T>,
    recorder: Recorder,
}

impl Resolvers for Recorded<dyn Resolvers> {
    fn resolver(&self, digest: PluginDigest) -> Result<Arc<dyn Resolver>, String> {
        Ok(Arc::new(Recorded { inner: self.inner.resolver(digest)?, recorder: self.recorder.clone() }))
    }

    fn merge_policy(&self, digest: PluginDigest) -> Result<Arc<dyn MergePolicy>, String> {
        self.inner.merge_policy(digest)
    }
}

impl Resolver for Recorded<dyn Resolver> {
    fn digest(&self) -> PluginDigest {
        self.inner.digest()
    }

    fn wants(&self) -> &Wants {
        self.inner.wants()
    }

    fn resolve(&self, conflicts: &ConflictSet) -> Result<Resolution, PluginError> {
        self.recorder.record(ResolverInput::Fields(conflicts.clone()));
        self.inner.resolve(conflicts)
    }

    fn documents(&self) -> Option<&dyn DocumentResolver> {
        self.inner.documents().and(Some(self))
    }
}

impl DocumentResolver for Recorded<dyn Resolver> {
    fn version(&self) -> PluginDigest {
        self.inner.digest()
    }

    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Map<String, Value>>, PluginError> {
        Ok(self.decide(conflict)?.document)
    }

    fn asks(&self) -> bool {
        self.inner.documents().is_some_and(DocumentResolver::asks)
    }

    fn decide(&self, conflict: &DocumentConflict) -> Result<DocumentDecision, PluginError> {
        self.recorder.record(ResolverInput::Document(Box::new(conflict.clone())));
        self.inner.documents().expect("`documents` hands out only a document resolver").decide(conflict)
    }
}
