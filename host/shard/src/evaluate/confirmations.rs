//! A form that is saved as a patch repeats values that its user has not touched. If others have changed such a value, the merge gives it
//! the old value again, and a write rule may forbid that. Then the patch counts without these confirmations.

use std::sync::Arc;

use skerry_model::engine::{Delta, Version};
use skerry_model::policy::Resolver;
use skerry_model::problem::{Problem, ProblemKind};

use super::rights::WriteRights;
use super::working_document::NewView;
use super::write::settled_view;
use super::{WorkingDocument, chooser};

impl WriteRights<'_> {
    /// Returns the view that is to be judged. The first of the `deltas` is the writer's, and was merged into the version `before`.
    pub(super) fn without_refused_confirmations(
        self,
        working: &mut WorkingDocument,
        resolver: Option<&Arc<dyn Resolver>>,
        (before, deltas): (&Version, &mut Vec<Delta>),
        merged: NewView,
    ) -> Result<NewView, Problem> {
        let document = working.document().and_then(|merge| merge.json()).filter(|_| self.has_rule());
        let patch = document.and_then(|document| document.concurrent_patch(before, &deltas[0]));
        let Some((patch, present)) = patch.zip(working.view.clone()) else { return Ok(merged) };
        match self.judge_result(working, merged.view.as_ref()) {
            Err(problem) if problem.kind == ProblemKind::Refused => {}
            verdict => return verdict.map(|()| merged),
        }
        let chooser = chooser(&self.collection.policy, resolver).for_key(working.key.as_str());
        let document = working.merge.as_mut().and_then(|merge| merge.as_json()).expect("it has merged the patch");
        let Some(restored) = document.take_back_confirmations(&patch, &present, &self.context.core, chooser)? else {
            return Ok(merged);
        };
        deltas.push(restored);
        settled_view(self.context, self.collection, working, resolver, deltas)
    }
}
