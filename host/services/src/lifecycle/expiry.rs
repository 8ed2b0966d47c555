//! Deletes the documents whose time has passed. An index proposes them, and each delete holds only for the version that was read.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use serde_json::json;
use skerry_api::lifecycle::{ExpiryRule, ExpiryStatus};
use skerry_api::priority::PRIORITIES;
use skerry_api::queries::Queries as _;
use skerry_model::index::IndexDefinition;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Conditions, Consistency, Match};
use skerry_model::{CollectionId, CollectionName, Timeline};
use skerry_query::{Find, FoundPage, Query};

use super::LifecycleService;
use super::limits::{EXPIRY_PAUSE_MAX, EXPIRY_SECONDS_MAX, EXPIRY_STEP, PAUSE_MIN, PAUSES_LISTED};
use crate::documents::write_path::Loader;
use crate::evaluate::query::{QueryReader, ShardMoment};
use crate::evaluate::removal;
use crate::node::Shard;
use crate::node::maintenance::{Duty, Job, Round, Step};
use crate::node::refused::Refused;
use crate::node::steps::known;
use crate::shard::DocumentId;
use crate::shard::catalog::Catalog;
use crate::shard::catalog::Collection;
use crate::shard::catalog::change::SettingStep;
use crate::shard::catalog::expiry::Expiry;

impl LifecycleService {
    pub async fn expiry(&self, name: &CollectionName) -> Result<ExpiryStatus, Problem> {
        let catalog = self.node.newest_catalog().await?;
        let paused =
            known(&catalog, name).map(|_| catalog.expiry_pause(name, self.node.timeline()).map(str::to_owned))?;
        let expiry = catalog.expiry(name).map(rule_of);
        let waiting = match expiry.as_ref().filter(|rule| !rule.even_with_questions && paused.is_none()) {
            Some(rule) => self.count_overdue(name, rule).await?,
            None => 0,
        };
        Ok(ExpiryStatus { expiry, paused, waiting: (waiting > 0).then_some(waiting) })
    }

    /// The documents that have passed their time, and wait for a person.
    async fn count_overdue(&self, name: &CollectionName, rule: &ExpiryRule) -> Result<u64, Problem> {
        let deadline = rule.at(self.node.clock().now_ms())?;
        let find = Find::matching(json!({ &rule.field: deadline.range(), "$waiting": true })).count();
        Ok(self.queries.query(Query::new(name, &find)?, Consistency::Local).await?.into_count()?.count)
    }

    /// Also creates an index on the field, unless there is one.
    pub async fn set_expiry(&self, name: CollectionName, rule: Option<ExpiryRule>) -> Result<(), Problem> {
        let catalog = self.node.newest_catalog().await?;
        let expiry = rule.map(|rule| self.checked_expiry(rule)).transpose()?;
        catalog.check_expiry(&name, expiry.as_ref())?;
        if let Some(Expiry { field, .. }) = &expiry {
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

    /// The form in which the catalog stores an expiry that is set now.
    pub fn checked_expiry(&self, rule: ExpiryRule) -> Result<Expiry, Problem> {
        rule.at(0)?;
        let ExpiryRule { field, after_seconds, even_with_questions } = rule;
        if after_seconds > EXPIRY_SECONDS_MAX {
            let detail = format!("after_seconds is {after_seconds}, the limit is {EXPIRY_SECONDS_MAX}");
            return Err(Problem::new(ProblemKind::Malformed, detail));
        }
        Ok(Expiry { field, after_seconds, timeline: self.node.timeline(), is_restored: false, even_with_questions })
    }

    pub(super) fn delete_expired(&self, shard: &Arc<Shard>) -> BoxFuture<'static, ()> {
        let pause = self.retention().history.clamp(PAUSE_MIN, EXPIRY_PAUSE_MAX);
        let service = self.clone();
        let new_job = move |shard| Expiring { service: service.clone(), shard, round: Round::default() };
        self.node.maintain_shard(Duty::Expire, shard, pause, new_job)
    }

    /// Deletes the expired documents of one page. Returns the cursor of the next page.
    async fn expire(&self, shard: &Arc<Shard>, cursor: ExpiryCursor) -> Result<Option<ExpiryCursor>, Refused> {
        let ExpiryCursor { name, id, expiry, now_ms, page } = &cursor;
        let deadline = rule_of(expiry).at(*now_ms)?;
        let field = || [expiry.field.clone()];
        let mut find =
            Find::matching(json!({ &expiry.field: deadline.range() })).sort(field()).fields(field()).limit(EXPIRY_STEP);
        find.cursor.clone_from(page);
        let page = self.find_in(shard, *id, Query::new(name, &find)?).await?;
        let expired = page.documents.into_iter().filter(|found| deadline.has_passed(&found.view) == Some(true));
        let etags: BTreeMap<_, _> = expired.map(|found| ((*id, found.key), found.etag)).collect();
        let ids = Vec::from_iter(etags.keys().cloned());
        let name = name.clone();
        let expiry = expiry.clone();
        let delete = move |loader: &mut Loader, id: &DocumentId, collection: &Collection| {
            if loader.context.catalog.active_expiry(&name, loader.context.timeline) != Some(&expiry) {
                // The next round follows the new expiry.
                return Ok(None);
            }
            let unchanged = Conditions { if_match: Some(Match::Tags(vec![etags[id].clone()])), if_none_match: None };
            let deleted = loader.load(id).and_then(|working| {
                match !expiry.even_with_questions && working.has_questions(&loader.context, collection)? {
                    true => Ok(None),
                    false => removal::expire((&loader.rows, &loader.context), collection, working, &unchanged),
                }
            });
            Ok(deleted
                .inspect_err(|problem| tracing::warn!(key = %id.1, %problem, "a document cannot expire"))
                .unwrap_or(None))
        };
        PRIORITIES.in_background(self.documents.rewrite(shard, &ids, Arc::new(delete))).await?;
        Ok(page.cursor.map(|next| ExpiryCursor { page: Some(next), ..cursor }))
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

struct Expiring {
    service: LifecycleService,
    shard: Arc<Shard>,
    round: Round<ExpiryCursor>,
}

struct ExpiryCursor {
    name: CollectionName,
    id: CollectionId,
    expiry: Expiry,
    /// When the round began. All pages must have the same filter.
    now_ms: u64,
    page: Option<String>,
}

impl Job for Expiring {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let catalog = self.shard.state.catalog();
            let timeline = self.service.node.timeline();
            let now_ms = self.service.node.retention_now()?.millis();
            let all = || {
                catalog.collections().filter_map(|(name, known)| {
                    let expiry = catalog.active_expiry(name, timeline)?.clone();
                    Some(ExpiryCursor { name: name.clone(), id: known.id, expiry, now_ms, page: None })
                })
            };
            if let Some(cursor) = self.round.next(all) {
                let is_current = catalog.active_expiry(&cursor.name, timeline) == Some(&cursor.expiry);
                let next = if is_current { self.service.expire(&self.shard, cursor).await } else { Ok(None) };
                if self.round.advance(next)? == Step::More {
                    return Ok(Step::More);
                }
            }
            Ok(describe_pauses(&catalog, timeline).map_or(Step::Done, Step::Waits))
        })
    }
}

fn describe_pauses(catalog: &Catalog, timeline: Timeline) -> Option<String> {
    let mut paused = catalog.collections().filter_map(|(name, _)| Some((name, catalog.expiry_pause(name, timeline)?)));
    let describe = |(name, why)| format!("the expiry of {name} is paused, because {why}");
    let mut sentences = Vec::from_iter(paused.by_ref().take(PAUSES_LISTED).map(describe));
    sentences.extend(Some(paused.count()).filter(|more| *more > 0).map(|more| format!("{more} more are paused")));
    (!sentences.is_empty()).then(|| sentences.join("; "))
}

#[must_use]
pub fn rule_of(expiry: &Expiry) -> ExpiryRule {
    let Expiry { field, after_seconds, even_with_questions, timeline: _, is_restored: _ } = expiry.clone();
    ExpiryRule { field, after_seconds, even_with_questions }
}
