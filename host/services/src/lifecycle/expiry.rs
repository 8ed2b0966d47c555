//! Deletes the documents whose time has passed. An index proposes them, and each delete holds only for the version that was read.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use skerry_api::lifecycle::{ExpiryRule, ExpiryStatus};
use skerry_api::priority::PRIORITIES;
use skerry_model::index::IndexDefinition;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Conditions, Match};
use skerry_model::{CollectionId, CollectionName};
use skerry_query::{Find, FoundPage, Query};
use tokio::time::sleep;

use super::LifecycleService;
use super::limits::{EXPIRY_PAUSE_MAX, EXPIRY_SECONDS_MAX, EXPIRY_STEP, PAUSE_MIN};
use crate::documents::write_path::Loader;
use crate::evaluate::query::{QueryReader, ShardMoment};
use crate::evaluate::removal;
use crate::node::Shard;
use crate::node::refused::Refused;
use crate::node::steps::known;
use crate::shard::DocumentId;
use crate::shard::catalog::Collection;
use crate::shard::catalog::change::SettingStep;
use crate::shard::catalog::expiry::Expiry;

impl LifecycleService {
    pub async fn expiry(&self, name: &CollectionName) -> Result<ExpiryStatus, Problem> {
        let catalog = self.node.newest_catalog().await?;
        let paused =
            known(&catalog, name).map(|_| catalog.expiry_pause(name, self.node.timeline()).map(str::to_owned))?;
        Ok(ExpiryStatus { expiry: catalog.expiry(name).map(rule_of), paused })
    }

    /// Also creates an index on the field, unless there is one.
    pub async fn set_expiry(&self, name: CollectionName, rule: Option<ExpiryRule>) -> Result<(), Problem> {
        let (catalog, timeline) = (self.node.newest_catalog().await?, self.node.timeline());
        let expiry = rule.map(|ExpiryRule { field, after_seconds }| Expiry { field, after_seconds, timeline });
        catalog.check_expiry(&name, expiry.as_ref())?;
        if let Some(expiry @ Expiry { field, after_seconds, .. }) = &expiry {
            if *after_seconds > EXPIRY_SECONDS_MAX {
                let detail = format!("after_seconds is {after_seconds}, the limit is {EXPIRY_SECONDS_MAX}");
                return Err(Problem::new(ProblemKind::Malformed, detail));
            }
            rule_of(expiry).at(0)?;
            let indexes = || {
                catalog.collection(&name).into_iter().flat_map(|it| it.indexes.all()).map(|it| it.index.definition())
            };
            let fields = vec![field.clone()];
            if indexes().all(|index| index.fields != fields) {
                let mut names = ["expiry".to_owned()].into_iter().chain((2..).map(|number| format!("expiry-{number}")));
                let free = names.find(|name| indexes().all(|index| index.name.as_str() != name)).unwrap_or_default();
                self.queries.create_index(&name, IndexDefinition { name: free.parse()?, fields }).await?;
            }
        }
        self.node.take_step(SettingStep::SetExpiry { name, expiry }.into(), &Conditions::default()).await
    }

    pub(super) async fn delete_expired(self, shard: Arc<Shard>) {
        loop {
            sleep(self.retention().history.clamp(PAUSE_MIN, EXPIRY_PAUSE_MAX)).await;
            let catalog = shard.state.catalog();
            for (name, known) in catalog.collections() {
                if let Some(expiry) = catalog.active_expiry(name, self.node.timeline())
                    && let Err(Refused::Problem(problem)) = self.expire(&shard, (name, known.id), expiry).await
                {
                    tracing::warn!(collection = %name, %problem, "not all expired documents were deleted; trying again later");
                }
            }
        }
    }

    async fn expire(
        &self,
        shard: &Arc<Shard>,
        (name, id): (&CollectionName, CollectionId),
        expiry: &Expiry,
    ) -> Result<(), Refused> {
        let deadline = rule_of(expiry).at(self.node.clock().now_ms())?;
        let field = || [expiry.field.clone()];
        let mut find =
            Find::matching(json!({ &expiry.field: deadline.range() })).sort(field()).fields(field()).limit(EXPIRY_STEP);
        // A wrong clock is among the reasons not to lead.
        while shard.raft.is_leader() && !self.node.must_not_lead() {
            let page = self.find_in(shard, id, Query::new(name, &find)?).await?;
            let expired = page.documents.into_iter().filter(|found| deadline.has_passed(&found.view) == Some(true));
            let etags: BTreeMap<_, _> = expired.map(|found| ((id, found.key), found.etag)).collect();
            let (ids, name, expiry) = (Vec::from_iter(etags.keys().cloned()), name.clone(), expiry.clone());
            let delete = move |loader: &mut Loader, id: &DocumentId, collection: &Collection| {
                if loader.context.catalog.active_expiry(&name, loader.context.timeline) != Some(&expiry) {
                    return Err(Problem::new(ProblemKind::PreconditionFailed, "the expiry has changed"));
                }
                let unchanged =
                    Conditions { if_match: Some(Match::Tags(vec![etags[id].clone()])), if_none_match: None };
                let deleted = loader
                    .load(id)
                    .and_then(|it| removal::expire((&loader.rows, &loader.context), collection, it, &unchanged));
                Ok(deleted
                    .inspect_err(|problem| tracing::warn!(key = %id.1, %problem, "a document cannot expire"))
                    .unwrap_or(None))
            };
            PRIORITIES.in_background(self.documents.rewrite(shard, &ids, Arc::new(delete))).await?;
            let Some(cursor) = page.cursor else { break };
            find.cursor = Some(cursor);
        }
        Ok(())
    }

    async fn find_in(&self, shard: &Shard, id: CollectionId, query: Query) -> Result<FoundPage, Problem> {
        let (state, timeline) = (Arc::clone(&shard.state), self.node.timeline());
        let find = move || {
            let moment =
                ShardMoment::new(timeline, id, state.progress().scn, &state.intents(), Arc::new(state.store()));
            let mut reader = QueryReader::new(query, state.catalog().indexes(id), vec![moment])?;
            while !reader.step()? {}
            reader.finish(None).into_page()
        };
        self.read_aside(|_| Ok(find())).await?
    }
}

fn rule_of(expiry: &Expiry) -> ExpiryRule {
    ExpiryRule { field: expiry.field.clone(), after_seconds: expiry.after_seconds }
}
