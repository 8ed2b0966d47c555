//! Reports the changes of all shards to the live queries of this node. Each change is read once, however many they are.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::{BoxFuture, select_all};
use skerry_api::queries::{ChangeListener, Watchers};
use skerry_model::VersionId;
use skerry_model::problem::Problem;
use skerry_store::{Direction, Limit};

use super::limits::{LIVE_CHANGES_BYTES_MAX, LIVE_CHANGES_MAX};
use crate::consensus::state_machine::{Progress, ShardState};
use crate::evaluate::storage_problem;
use crate::node::Node;
use crate::shard::catalog::Catalog;
use crate::shard::keys::feed;
use crate::shard::mistake::Mistake;
use crate::shard::read;

struct FeedReader {
    shard: Arc<ShardState>,
    reported: Progress,
}

/// Reports all changes after this call, until rows cannot be read.
pub(super) fn report(node: &Node, listener: ChangeListener) -> BoxFuture<'static, Problem> {
    let shards = node.shards().iter().map(|shard| Arc::clone(&shard.state));
    let mut readers: Vec<_> = shards.map(|shard| FeedReader { reported: shard.progress(), shard }).collect();
    Box::pin(async move {
        loop {
            let news: Vec<_> = readers.iter().map(FeedReader::news).collect();
            select_all(news).await;
            let mut watchers = listener.lock().await;
            let rows = readers[0].shard.store();
            let round = rows.read(move |_| {
                readers.iter_mut().try_for_each(|reader| reader.report(&mut watchers)).map(|()| readers)
            });
            match round.await {
                Ok(advanced) => readers = advanced,
                Err(error) => return storage_problem(&error),
            }
        }
    })
}

impl FeedReader {
    fn news(&self) -> BoxFuture<'static, ()> {
        let (mut progress, Progress { resolved, catalog, .. }) = (self.shard.watch(), self.reported);
        // The wait cannot fail, because the reader holds the sender.
        Box::pin(async move { drop(progress.wait_for(|now| (now.resolved, now.catalog) != (resolved, catalog)).await) })
    }

    fn report(&mut self, watchers: &mut Watchers) -> Result<(), read::Error> {
        let (now, catalog) = (self.shard.progress(), self.shard.catalog());
        let is_complete = catalog.version == self.reported.catalog
            && (now.resolved == self.reported.resolved || self.report_changes(watchers, &catalog, now)?);
        if !is_complete {
            watchers.rerun_all();
        }
        self.reported = now;
        Ok(())
    }

    /// Returns `false` if it has left out changes. It reports only newest views: an earlier one matters only to a query
    /// that shows the document, and then any view wakes that query.
    fn report_changes(&self, watchers: &mut Watchers, catalog: &Catalog, now: Progress) -> Result<bool, read::Error> {
        let (rows, from) = (self.shard.store(), self.reported.resolved);
        let end = feed::key(VersionId::last_of(now.resolved));
        let range = feed::after(VersionId::last_of(from)).behind(end, Direction::Backward);
        let entries = rows.scan(&range, Limit::rows(LIVE_CHANGES_MAX), Direction::Forward)?;
        if entries.len() == LIVE_CHANGES_MAX || feed::floor::<read::Error>(&rows)? > from {
            return Ok(false);
        }
        let document = |(_, row): &skerry_store::Row| feed::decode(row).map(|entry| (entry.collection, entry.key));
        let mut bytes = 0;
        for (id, key) in entries.iter().map(document).collect::<Result<BTreeSet<_>, _>>()? {
            let Some((name, _)) = catalog.collection_by_id(id).filter(|(name, _)| watchers.watches(name)) else {
                continue;
            };
            let view = read::stored_head(&rows, id, &key)?.map(|stored| stored.view(&rows)).transpose()?.flatten();
            bytes += view.as_ref().map_or(0, |view| view.bytes().len());
            if bytes > LIVE_CHANGES_BYTES_MAX {
                return Ok(false);
            }
            if view.is_some() || !Mistake::DeletesUnreported.is_made() {
                watchers.changed(name, &key, view.as_ref());
            }
        }
        Ok(true)
    }
}
