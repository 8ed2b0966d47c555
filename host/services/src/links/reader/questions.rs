//! Builds the question that follows from the rows of a reader.

use std::collections::BTreeMap;
use std::time::Duration;

use skerry_model::problem::Problem;

use super::super::LinkService;
use super::super::holds::{held_parts, retry_wish};
use super::super::limits::{HELD_RETRIED_EVERY, HELD_WATCHED_MAX, LINK_POLL};
use super::super::message::{Question, Urgency, Wish};
use crate::evaluate::storage_problem;
use crate::shard::catalog::Catalog;
use crate::shard::keys::link::{self, LinkProgress, RemoteShard, Retry};
use crate::shard::read;

impl LinkService {
    /// The question with which a reader begins, or continues after a failure.
    pub(in crate::links) async fn first_question(&self, remote: RemoteShard) -> Result<Question, Problem> {
        self.node.read_index(self.cursor_shard(remote)).await?;
        self.question(remote, false)
    }

    /// The question that follows from the rows of this node. If it is time, and with `may_retry`, it asks for held documents.
    pub(super) fn question(&self, remote: RemoteShard, may_retry: bool) -> Result<Question, Problem> {
        let (catalog, reader) = (self.catalog(), self.round(remote.cluster)?);
        self.check_shard(remote)?;
        let (_, link) = catalog.links.other(remote.cluster)?;
        let LinkProgress { step, cursor, caught_up, held, clashes, retry, .. } = self.progress(remote)?;
        let (rows, is_merged) = (self.cursor_shard(remote).state.store(), catalog.merges_feeds_with(remote.cluster));
        let is_due = (held > 0 || !clashes.is_empty())
            && self.is_retry_due(remote, &retry, &catalog).map_err(|error| storage_problem(&error))?;
        let mut followed = cursor.as_ref().map(|cursor| cursor.catalog);
        let wish = match link.catch_up.as_ref().filter(|catch_up| catch_up.since > caught_up) {
            _ if is_due && may_retry => {
                followed.take_if(|_| !clashes.is_empty());
                retry_wish(&rows, remote, retry.after.as_ref()).map_err(|error| storage_problem(&error))?
            }
            Some(_) => Wish::Batch(Urgency::CatchUp(catalog.version)),
            None if link.is_torn && !link.is_in_pieces() && is_merged => Wish::Batch(Urgency::Whole),
            None if is_due => Wish::Batch(Urgency::AtOnce),
            None => Wish::Batch(Urgency::Patient),
        };
        let held = if held > 0 {
            held_parts(&rows, remote).map_err(|error| storage_problem(&error))?
        } else {
            BTreeMap::new()
        };
        // The source takes the cursor as a confirmation, except for the holds. So both must be from the same step.
        if self.progress(remote)?.step != step {
            return self.question(remote, may_retry);
        }
        let arriving = link.catch_up.as_ref().map(|catch_up| catch_up.arriving.clone()).unwrap_or_default();
        let removed = link.catch_up.iter().flat_map(|catch_up| &catch_up.removed).copied();
        // Some may have been linked again.
        let removed = removed.filter(|cluster| catalog.links.other(*cluster).is_err()).collect();
        Ok(Question {
            shard: remote.shard,
            reader,
            step,
            cursor,
            held,
            catalog: followed,
            arriving,
            removed,
            wish,
            ahead: None,
            is_merged,
        })
    }

    /// Whether it is time to try the holds again, or the catalog or one of the first held documents has changed here.
    fn is_retry_due(&self, remote: RemoteShard, retry: &Retry, catalog: &Catalog) -> Result<bool, read::Error> {
        let waited = Duration::from_millis(self.node.clock().now_ms().abs_diff(retry.at_ms));
        if retry.after.is_some() || retry.catalog != catalog.version || waited >= HELD_RETRIED_EVERY {
            return Ok(true);
        }
        if waited < LINK_POLL {
            return Ok(false);
        }
        let rows = self.cursor_shard(remote).state.store();
        for ((name, key), _) in link::holds(&rows, &link::all_holds(remote), HELD_WATCHED_MAX)? {
            let Some((collection, key)) = catalog.collection(&name).zip(key) else { continue };
            let head = read::head(&self.node.shard_of(&name, &key).state.store(), collection.id, &key)?;
            if head.is_some_and(|head| head.version.scn.millis() >= retry.at_ms) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
