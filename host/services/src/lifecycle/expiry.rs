//! Deletes the documents whose time has passed. An index proposes them, and each delete holds only for the version that was read.
//!
//! The index has the times as they are written, so an expired time east of UTC lies among those of the next day. A round looks that far
//! ahead only as often as [`LOOK_AHEAD_REST_MS`] allows, because most of these documents are not due.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use serde_json::Value;
use skerry_api::lifecycle::{ExpiryRule, ExpiryStatus};
use skerry_api::priority::PRIORITIES;
use skerry_api::queries::Queries as _;
use skerry_model::index::IndexDefinition;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Conditions, Consistency, Match};
use skerry_model::{CollectionId, CollectionName, Timeline};
use skerry_query::{ExpiryTimes, Find, FoundPage, Query};

use super::LifecycleService;
use super::limits::{EXPIRY_PAUSE_MAX, EXPIRY_SECONDS_MAX, EXPIRY_STEP, LOOK_AHEAD_REST_MS, PAUSE_MIN, PAUSES_LISTED};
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
use crate::shard::format::Format;

impl LifecycleService {
    pub async fn expiry(&self, name: &CollectionName) -> Result<ExpiryStatus, Problem> {
        let catalog = self.node.newest_catalog().await?;
        let paused =
            known(&catalog, name).map(|_| catalog.expiry_pause(name, self.node.timeline()).map(str::to_owned))?;
        let Some(expiry) = catalog.expiry(name) else { return Ok(ExpiryStatus::default()) };
        let rule = rule_of(expiry);
        let deadline = rule.at(self.node.clock().now_ms())?;
        let mut waiting = None;
        if !rule.even_with_questions && paused.is_none() {
            let mut filter = deadline.filter();
            filter["$waiting"] = true.into();
            waiting = self.count_if_any(name, filter).await?;
        }
        let skipped = match expiry.times {
            ExpiryTimes::OnlyUtc => self.count_if_any(name, deadline.filter_skipped()).await?,
            ExpiryTimes::AnyOffset => None,
        };
        Ok(ExpiryStatus { expiry: Some(rule), paused, waiting, skipped })
    }

    async fn count_if_any(&self, name: &CollectionName, filter: Value) -> Result<Option<u64>, Problem> {
        let query = Query::new(name, &Find::matching(filter).count())?;
        Ok(Some(self.queries.query(query, Consistency::Local).await?.into_count()?.count).filter(|count| *count > 0))
    }

    /// Also creates an index on the field, unless there is one.
    pub async fn set_expiry(&self, name: CollectionName, rule: Option<ExpiryRule>) -> Result<(), Problem> {
        let expiry = self.checked_expiry(rule).await?;
        let catalog = self.node.newest_catalog().await?;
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
    pub async fn checked_expiry(&self, rule: Option<ExpiryRule>) -> Result<Option<Expiry>, Problem> {
        let Some(rule) = rule else { return Ok(None) };
        rule.at(0)?;
        let ExpiryRule { field, after_seconds, even_with_questions } = rule;
        if after_seconds > EXPIRY_SECONDS_MAX {
            let detail = format!("after_seconds is {after_seconds}, the limit is {EXPIRY_SECONDS_MAX}");
            return Err(Problem::new(ProblemKind::Malformed, detail));
        }
        // A new cluster gets its format a moment after it has started.
        let is_upgraded = self.node.await_format(Format::CUSTODY, "times with offsets").await.is_ok();
        let times = if is_upgraded { ExpiryTimes::AnyOffset } else { ExpiryTimes::OnlyUtc };
        Ok(Some(Expiry {
            field,
            after_seconds,
            timeline: self.node.timeline(),
            is_restored: false,
            even_with_questions,
            times,
        }))
    }

    pub(super) fn delete_expired(&self, shard: &Arc<Shard>) -> BoxFuture<'static, ()> {
        let pause = self.retention().history.clamp(PAUSE_MIN, EXPIRY_PAUSE_MAX);
        let service = self.clone();
        let new_job = move |shard| Expiring {
            service: service.clone(),
            shard,
            round: Round::default(),
            looks_ahead_at_ms: BTreeMap::new(),
        };
        self.node.maintain_shard(Duty::Expire, shard, pause, new_job)
    }

    /// Deletes the expired documents of one page. Returns the cursor of the next page.
    async fn expire(&self, shard: &Arc<Shard>, cursor: ExpiryCursor) -> Result<Option<ExpiryCursor>, Refused> {
        let ExpiryCursor { name, id, expiry, now_ms, looks_ahead, page } = &cursor;
        let deadline = rule_of(expiry).at(*now_ms)?;
        let field = || [expiry.field.clone()];
        let filter = if *looks_ahead { deadline.filter_ahead() } else { deadline.filter() };
        let mut find = Find::matching(filter).sort(field()).fields(field()).limit(EXPIRY_STEP);
        find.cursor.clone_from(page);
        let page = self.find_in(shard, *id, Query::new(name, &find)?).await?;
        let expired =
            page.documents.into_iter().filter(|found| deadline.has_passed(&found.view, expiry.times) == Some(true));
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
        self.documents.rewrite(shard, &ids, Arc::new(delete)).await?;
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
    /// When a round may look ahead again in each collection.
    looks_ahead_at_ms: BTreeMap<CollectionId, u64>,
}

struct ExpiryCursor {
    name: CollectionName,
    id: CollectionId,
    expiry: Expiry,
    /// When the round began. All pages must have the same filter.
    now_ms: u64,
    looks_ahead: bool,
    page: Option<String>,
}

impl Job for Expiring {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let catalog = self.shard.state.catalog();
            let timeline = self.service.node.timeline();
            let now_ms = self.service.node.retention_now()?.millis();
            self.looks_ahead_at_ms.retain(|_, at_ms| *at_ms > now_ms);
            let all = || {
                catalog.collections().filter_map(|(name, known)| {
                    let expiry = catalog.active_expiry(name, timeline)?.clone();
                    let looks_ahead =
                        expiry.times == ExpiryTimes::AnyOffset && !self.looks_ahead_at_ms.contains_key(&known.id);
                    Some(ExpiryCursor { name: name.clone(), id: known.id, expiry, now_ms, looks_ahead, page: None })
                })
            };
            if let Some(cursor) = self.round.next(all) {
                if cursor.looks_ahead && cursor.page.is_some() {
                    *self.looks_ahead_at_ms.entry(cursor.id).or_insert(now_ms) += LOOK_AHEAD_REST_MS;
                }
                let is_current = catalog.active_expiry(&cursor.name, timeline) == Some(&cursor.expiry);
                let page = self.service.expire(&self.shard, cursor);
                let next = if is_current { PRIORITIES.in_background(page).await } else { Ok(None) };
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
    let Expiry { field, after_seconds, even_with_questions, timeline: _, is_restored: _, times: _ } = expiry.clone();
    ExpiryRule { field, after_seconds, even_with_questions }
}
