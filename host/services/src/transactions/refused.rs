//! Applies [refused work](skerry_channel::refused): one transaction of the applier, which consumes the id in all its shards.

use std::sync::Arc;

use skerry_api::access::Principal;
use skerry_api::documents::Documents as _;
use skerry_channel::refused::RefusedWrite;
use skerry_model::Nonce;
use skerry_model::policy::EngineKind;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::{Address, Conditions, Consistency, Match, WriteRequest};
use skerry_model::transaction::{Action, Transaction};

use super::TransactionService;
use super::plan::Plan;
use crate::documents::refused::not_listed;
use crate::documents::write_path::panicked;
use crate::evaluate::attachments::{AppliedWrite, check_applied_files};
use crate::evaluate::refused::{check_timeline, deleted_content, restate};
use crate::evaluate::storage_problem;
use crate::node::limits::EVALUATIONS_MAX;
use crate::shard::keys::refused::ListedWork;

impl TransactionService {
    /// Merges the work with its documents as they are now, and writes the results.
    ///
    /// # Errors
    /// A problem of the kind `stranded-not-found`, or the refusal of a write. Then the entry stays.
    #[doc(hidden)]
    pub async fn apply_work(&self, sender: &Principal, id: Nonce) -> Result<(), Problem> {
        let documents = &self.0.documents;
        for _ in 0..EVALUATIONS_MAX {
            let (shard, listed) =
                documents.find_work(Arc::clone(&sender.rights), id).await?.ok_or_else(|| not_listed(id))?;
            let listed = Arc::new(listed);
            let mut actions = Vec::with_capacity(listed.work.writes.len());
            for write in &listed.work.writes {
                actions.push(self.action(&listed, write).await.map_err(|problem| problem.about(&write.at))?);
            }
            let plan = Plan::of_request(documents, Transaction::new(actions)?, sender).consuming(id);
            if !plan.has_writes() {
                return documents.discard_work(shard, id).await;
            }
            let answer = self.commit_plan(&plan, None, None).await.result;
            self.count_result(&answer, plan.parts().len());
            match answer {
                Err(problem) if problem.kind == ProblemKind::PreconditionFailed => {}
                answer => return answer.map(drop),
            }
        }
        Err(Problem::unavailable(Outcome::NotProposed, "the documents change too fast: try again"))
    }

    async fn action(&self, listed: &Arc<ListedWork>, write: &RefusedWrite) -> Result<(Address, Action), Problem> {
        let (documents, at) = (&self.0.documents, &write.at);
        let present = match documents.get(at.clone(), Consistency::Linearizable).await {
            Err(problem) if problem.kind == ProblemKind::DocumentNotFound => None,
            read => Some(read?),
        };
        let shard = self.0.node.shard_of(&at.collection, &at.key);
        let (context, rows) = (documents.context(shard), shard.state.store());
        let gone = || Problem::new(ProblemKind::CollectionNotFound, "the collection of the work was deleted");
        let collection = listed.collection(&context.catalog, &at.collection).ok_or_else(gone)?.clone();
        check_timeline(&context, &collection, listed.timeline)?;
        let conditions = match &present {
            // An operation on a state does not depend on what was read.
            _ if context.catalog.engine(&collection.policy) == EngineKind::State && !write.is_create_only => {
                Conditions::default()
            }
            Some(read) => {
                Conditions { if_match: Some(Match::Tags(vec![read.stamp.etag.clone()])), if_none_match: None }
            }
            None => Conditions { if_match: None, if_none_match: Some(Match::Any) },
        };
        let (view, plugins) =
            (present.map(|read| read.view), context.catalog.digest(&collection.policy).into_iter().collect());
        let weight = listed.work.bytes() + view.as_ref().map_or(0, |view| view.bytes().len());
        let write = write.clone();
        let listed = Arc::clone(listed);
        let job = move || {
            let deleted =
                deleted_content(&rows, collection.id, &write.at.key).map_err(|error| storage_problem(&error))?;
            let result = restate(&context, &collection, (&write, &listed.replica), (view.as_ref(), deleted.as_ref()))?;
            if let Some(result) = &result {
                let known = [view.as_ref(), deleted.as_ref()];
                let applied = AppliedWrite { listed: &listed, refused: &write, result, known };
                check_applied_files(&rows, &context, &collection, applied)?;
            }
            Ok::<_, Problem>(result)
        };
        let action = match documents.evaluator().run(plugins, weight, job).await.ok_or_else(panicked)?? {
            Some(write) => Action::Write(WriteRequest { conditions, ..write.into() }),
            None => Action::Check(conditions),
        };
        Ok((at.clone(), action))
    }
}
