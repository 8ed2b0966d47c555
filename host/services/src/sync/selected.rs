//! Pulls of edges that hold documents by their content. Nothing is stored about who has a document: the versions tell.
//!
//! - A copy takes the keys from a query, and checks each head again. So no cursor names the key of somebody else.
//! - A feed entry concerns an edge if the selection covers its version or the previous one.
//! - A version is sent only if the selection covers both it and the head. Otherwise the document is *gone*, so losing it acts at once.
//! - A document comes with its whole history unless the selection covers the version at the cursor.
//! - Once garbage collection has passed an entry after the cursor, the edge must compare its documents.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use skerry_channel::message::Document;
use skerry_channel::pull::Cursor;
use skerry_channel::selection::{Coverage, Selection};
use skerry_channel::subscription::Subscription;
use skerry_model::document::View;
use skerry_model::problem::{Outcome, Problem};
use skerry_model::{CollectionId, CollectionName, DocumentKey, Scn, Timeline, VersionId};
use skerry_query::{Find, FoundPage, Query, Selector};
use skerry_store::{Direction, Limit};

use super::SyncService;
use super::feed::Feed;
use super::frames::failed;
use super::limits::BACKLOG_COUNTED_MAX;
use crate::documents::limits::SCAN_STEP;
use crate::env::executor::compute;
use crate::evaluate::query::{QueryReader, ShardMoment};
use crate::evaluate::storage_problem;
use crate::node::Shard;
use crate::shard::DocumentId;
use crate::shard::keys::{feed, horizon};
use crate::shard::mistake::SharedMistake;
use crate::shard::read::{self, Error, StoredHead, VersionedView};

/// What a batch says about a document.
#[expect(clippy::large_enum_variant, reason = "nearly all updates are documents")]
pub(super) enum Update {
    Document(Document),
    /// The version at this SCN has taken it out of the selection.
    Gone(DocumentId, Scn),
}

impl Update {
    pub(super) fn scn(&self) -> Scn {
        match self {
            Self::Document(document) => document.version.scn,
            Self::Gone(_, scn) => *scn,
        }
    }

    pub(super) fn content_bytes(&self) -> usize {
        match self {
            Self::Document(document) => document.content_bytes(),
            Self::Gone((_, key), _) => key.as_str().len(),
        }
    }

    pub(super) fn add_to(self, documents: &mut Vec<Document>, gone: &mut Vec<DocumentId>) {
        match self {
            Self::Document(document) => documents.push(document),
            Self::Gone(id, _) => gone.push(id),
        }
    }
}

/// Rows cannot be read, or the query for a selector has failed.
pub(super) struct BatchError(pub(super) Problem);

impl From<Error> for BatchError {
    fn from(error: Error) -> Self {
        Self(storage_problem(&error))
    }
}

impl Feed<'_> {
    /// Whether a feed entry is news for the receiver.
    pub(super) fn concerns(
        &self,
        subscription: &Subscription,
        version: VersionId,
        entry: &feed::Entry,
    ) -> Result<bool, Error> {
        let selects = |version| self.selects_at(entry.collection, &entry.key, version);
        Ok(match self.coverage(subscription, entry.collection, &entry.key) {
            Coverage::Outside => false,
            Coverage::ByContent if SharedMistake::GoneForAll.is_made() => true,
            Coverage::ByContent => selects(version)? || entry.previous.map_or(Ok(false), selects)?,
            Coverage::Inside => true,
        })
    }

    /// Whether the shard still has the versions that tell which documents have left the selection after a position.
    pub(super) fn knows_who_had(&self, after: VersionId) -> Result<bool, Error> {
        let needs_versions = self.selection.is_some() && !SharedMistake::IgnoresHorizon.is_made();
        Ok(!needs_versions || !self.has_more_between(after, horizon::read::<Error>(self.rows)?.deleted)?)
    }

    /// The version `seen` of a document that is selected by its content, for a receiver at `after`.
    pub(super) fn selected_update(
        &self,
        stored: &StoredHead,
        seen: VersionedView,
        after: VersionId,
    ) -> Result<Update, Error> {
        let StoredHead { collection, key, head, .. } = stored;
        if head.is_erased() {
            return self.document(stored, seen, VersionId::ZERO, None).map(Update::Document);
        }
        let gone = |version: VersionId| Ok(Update::Gone((*collection, key.clone()), version.scn));
        if !self.selects(*collection, key, seen.view.as_ref()) && !SharedMistake::EntryDecides.is_made() {
            return gone(seen.id);
        }
        if seen.id != head.version
            && !SharedMistake::HeadUnchecked.is_made()
            && !self.selects(*collection, key, stored.view(self.rows)?.as_ref())
        {
            return gone(head.version);
        }
        // An edge that takes no patches has found that it lacks a document, because it has heard of a later head.
        let is_held =
            (self.takes_patches && self.selects_at(*collection, key, after)?) || SharedMistake::NeverEnters.is_made();
        let (after, echoes_to) = if is_held { (after, self.echoes_to) } else { (VersionId::ZERO, None) };
        self.document(stored, seen, after, echoes_to).map(Update::Document)
    }

    fn selects_at(&self, id: CollectionId, key: &DocumentKey, version: VersionId) -> Result<bool, Error> {
        let view = read::stored_version_at(self.rows, id, key, version)?.and_then(|found| found.view);
        Ok(self.selects(id, key, view.as_ref()))
    }

    fn selects(&self, id: CollectionId, key: &DocumentKey, view: Option<&View>) -> bool {
        match (self.selection, self.catalog.collection_by_id(id), view) {
            (Some(selection), Some((name, _)), Some(view)) => selection.covers(name, key, view),
            _ => false,
        }
    }

    /// Adds the documents that selectors match to the next [`SCAN_STEP`] heads of a copy, and keeps as many.
    pub(super) fn add_selected(
        &self,
        (shard, timeline): (&Shard, Timeline),
        after: Option<&DocumentId>,
        heads: Vec<StoredHead>,
    ) -> Result<Vec<StoredHead>, BatchError> {
        let mut selectors = BTreeMap::<_, Vec<_>>::new();
        for scope in self.selection.and_then(Selection::scopes).unwrap_or_default() {
            let collection = self.catalog.collection(&scope.entry.collection).filter(|_| !scope.selector.is_empty());
            if let Some(collection) = collection.filter(|it| self.takes_selectors(it.id)) {
                let parts = selectors.entry((collection.id, &scope.entry.collection)).or_default();
                parts.push((&*scope.entry.prefix, &scope.selector));
            }
        }
        if selectors.is_empty() {
            return Ok(heads);
        }
        let mut merged: BTreeMap<_, _> = heads.into_iter().map(|it| ((it.collection, it.key.clone()), it)).collect();
        for ((id, name), parts) in selectors {
            if after.is_some_and(|(passed, _)| id < *passed)
                || merged.keys().nth(SCAN_STEP - 1).is_some_and(|(last, _)| *last < id)
            {
                continue;
            }
            let (mut last, mut added) = (after.filter(|(of, _)| *of == id).map(|(_, key)| key.clone()), 0);
            while added < SCAN_STEP {
                let page = matches((shard, timeline), (id, name), &parts, last.as_ref()).map_err(BatchError)?;
                for found in &page.documents {
                    if let Some(stored) = read::stored_head(self.rows, id, &found.key)?
                        && self.selects(id, &found.key, stored.view(self.rows)?.as_ref())
                    {
                        merged.insert((id, found.key.clone()), stored);
                        added += 1;
                    }
                }
                let Some(found) = page.documents.last().filter(|_| page.cursor.is_some()) else { break };
                last = Some(found.key.clone());
            }
        }
        Ok(merged.into_values().take(SCAN_STEP).collect())
    }
}

/// The next documents of a shard that selectors match, in the order of their keys.
fn matches(
    (shard, timeline): (&Shard, Timeline),
    (id, name): (CollectionId, &CollectionName),
    parts: &[(&str, &Selector)],
    after: Option<&DocumentKey>,
) -> Result<FoundPage, Problem> {
    let find = after.map_or_else(Find::all, |key| Find::matching(json!({ "$key": { "$gt": key } })));
    let query = Query::new(name, &find.limit(u32::try_from(SCAN_STEP).expect("a step is short")))?.within(parts);
    let (state, scn) = (&shard.state, shard.state.progress().scn);
    let moment = ShardMoment::new(timeline, id, scn, &state.intents(), Arc::new(state.store()));
    let mut reader = QueryReader::new(query, state.catalog().indexes(id), vec![moment])?;
    while !reader.step().map_err(|problem| problem.about(format_args!("the selectors for {name}")))? {}
    if reader.used_indexes().any(|index| state.catalog().index(id, index).is_none()) {
        return Err(Problem::unavailable(Outcome::NotProposed, "an index was deleted during the copy: try again"));
    }
    reader.finish(None).into_page()
}

impl SyncService {
    /// Whether the feeds have more than `most` entries after the cursors. `false` during a copy.
    pub(super) async fn has_backlog_beyond(&self, cursors: &[Cursor], most: u32) -> Result<bool, Problem> {
        let Some(positions) = cursors.iter().map(Cursor::in_feed).collect::<Option<Vec<_>>>() else { return Ok(false) };
        let (node, mut left) = (self.node.clone(), BACKLOG_COUNTED_MAX.min(most as usize));
        let count = move || {
            for (shard, after) in node.shards().iter().zip(positions) {
                let entries =
                    shard.state.store().scan(&feed::after(after), Limit::rows(left + 1), Direction::Forward)?;
                let Some(rest) = left.checked_sub(entries.len()) else { return Ok::<_, Error>(true) };
                left = rest;
            }
            Ok(false)
        };
        compute(self.node.readers(), count).await.ok_or_else(failed)?.map_err(|error| storage_problem(&error))
    }
}
