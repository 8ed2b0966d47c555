//! Applies [refused work](skerry_channel::refused): one transaction of the applier, which consumes the id in all its shards.

use std::collections::BTreeMap;
use std::sync::Arc;

use skerry_api::access::Principal;
use skerry_api::claims::{PreviewedWrite, WorkEffect};
use skerry_api::documents::Documents as _;
use skerry_channel::refused::{Base, Edit, RefusedWrite};
use skerry_model::Nonce;
use skerry_model::policy::EngineKind;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::{Address, Conditions, Consistency, Match, Read, WriteRequest};
use skerry_model::transaction::{Action, Transaction};

use super::TransactionService;
use super::plan::Plan;
use crate::documents::refused::not_listed;
use crate::documents::write_path::panicked;
use crate::evaluate::attachments::{AppliedWrite, check_applied_files};
use crate::evaluate::refused::{Applied, check_timeline, deleted_content, restate};
use crate::evaluate::storage_problem;
use crate::node::limits::EVALUATIONS_MAX;
use crate::shard::keys::decided::WorkOutcome;
use crate::shard::keys::refused::ListedWork;

/// The JSON Pointers of the fields that count, for each document of which not all do.
pub type ChosenFields = BTreeMap<Address, Vec<String>>;

impl TransactionService {
    /// Merges the work with its documents as they are now, and writes the results.
    ///
    /// # Errors
    /// A problem of the kind `stranded-not-found`, or the refusal of a write. Then the entry stays.
    #[doc(hidden)]
    pub async fn apply_work(&self, sender: &Principal, id: Nonce, chosen: &ChosenFields) -> Result<(), Problem> {
        let documents = &self.0.documents;
        let outcome = if chosen.is_empty() { WorkOutcome::Applied } else { WorkOutcome::AppliedInPart };
        for _ in 0..EVALUATIONS_MAX {
            let (shard, listed) =
                documents.find_work(Arc::clone(&sender.rights), id).await?.ok_or_else(|| not_listed(id))?;
            let listed = Arc::new(listed);
            if let Some(other) = chosen.keys().find(|at| listed.work.writes.iter().all(|write| write.at != **at)) {
                return Err(Problem::new(ProblemKind::Malformed, format!("the work has no write to {other}")));
            }
            let decider = documents.decider(sender, &listed, outcome).await?;
            let mut actions = Vec::with_capacity(listed.work.writes.len());
            for write in &listed.work.writes {
                let present = self.present(&write.at).await?;
                let action = self.action(&listed, write, present, chosen.get(&write.at).cloned()).await;
                actions.push((write.at.clone(), action.map_err(|problem| problem.about(&write.at))?));
            }
            let plan = Plan::of_request(documents, Transaction::new(actions)?, sender).consuming(id, decider.as_ref());
            if !plan.has_writes() {
                return documents.close_work(shard, id, decider).await;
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

    /// What applying would write to each document now. Neither the schema nor the write rule is asked.
    ///
    /// # Errors
    /// A problem of the kind `stranded-not-found`.
    #[doc(hidden)]
    pub async fn preview_work(&self, sender: &Principal, id: Nonce) -> Result<Vec<PreviewedWrite>, Problem> {
        let found = self.0.documents.find_work(Arc::clone(&sender.rights), id).await?;
        let listed = Arc::new(found.ok_or_else(|| not_listed(id))?.1);
        let mut previews = Vec::with_capacity(listed.work.writes.len());
        for write @ RefusedWrite { at, .. } in &listed.work.writes {
            let read = self.present(at).await?;
            let present = read.as_ref().map(|read| read.view.object()).transpose()?;
            let catalog = self.0.node.shard_of(&at.collection, &at.key).state.catalog();
            let text = catalog.collection(&at.collection).map_or(&[][..], |known| &known.text);
            let effect = match self.action(&listed, write, read, None).await {
                Ok(Action::Write(request)) => WorkEffect::of(request.write, present.as_ref(), text),
                Ok(_) => WorkEffect::Unchanged,
                Err(problem) if problem.kind == ProblemKind::Unavailable => return Err(problem),
                Err(problem) => WorkEffect::Refused { detail: problem.detail },
            };
            previews.push(PreviewedWrite { collection: at.collection.clone(), key: at.key.clone(), present, effect });
        }
        Ok(previews)
    }

    async fn present(&self, at: &Address) -> Result<Option<Read>, Problem> {
        match self.0.documents.get(at.clone(), Consistency::Linearizable).await {
            Err(Problem { kind: ProblemKind::DocumentNotFound | ProblemKind::CollectionNotFound, .. }) => Ok(None),
            read => read.map(Some),
        }
    }

    async fn action(
        &self,
        listed: &Arc<ListedWork>,
        write: &RefusedWrite,
        present: Option<Read>,
        fields: Option<Vec<String>>,
    ) -> Result<Action, Problem> {
        let documents = &self.0.documents;
        let at = &write.at;
        let shard = self.0.node.shard_of(&at.collection, &at.key);
        let (context, rows) = (documents.context(shard), shard.state.store());
        let gone = || Problem::new(ProblemKind::CollectionNotFound, "the collection of the work was deleted");
        let collection = listed.collection(&context.catalog, &at.collection).ok_or_else(gone)?.clone();
        check_timeline(&context, &collection, listed.timeline)?;
        // The document would get the content of the earlier entry, and applying that entry would add it again.
        if present.is_none()
            && matches!((&write.edit, &write.base), (Edit::Put(_), Base::Whole(_)))
            && let Some(earlier) = documents.earlier_work(Arc::clone(listed), at.clone()).await?
        {
            let detail = format!("the document does not exist: first apply or discard the earlier entry {earlier}");
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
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
            let applied = Applied { refused: &write, replica: &listed.replica, fields: fields.as_deref() };
            let result = restate((&rows, &context), &collection, applied, (view.as_ref(), deleted.as_ref()))?;
            if let Some(result) = &result {
                let known = [view.as_ref(), deleted.as_ref()];
                let applied = AppliedWrite { listed: &listed, refused: &write, result, known };
                check_applied_files(&rows, &context, &collection, applied)?;
            }
            Ok::<_, Problem>(result)
        };
        Ok(match documents.evaluator().run(plugins, weight, job).await.ok_or_else(panicked)?? {
            Some(write) => Action::Write(WriteRequest { conditions, ..write.into() }),
            None => Action::Check(conditions),
        })
    }
}
