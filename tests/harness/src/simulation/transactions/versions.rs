//! Watches the new versions of the lists after every tick, on the node that has applied most of each shard. Two rules
//! must hold:
//!
//! - No version appears at or below an SCN that was resolved before. Otherwise a feed would miss it.
//! - All versions of a transaction have the SCN of its answer. So a cut at any SCN has all of them or none, and a
//!   repeated request has had no second effect.

use std::collections::BTreeMap;

use skerry_host::node::{Node, Shard};
use skerry_host::shard::read::{self, VersionedView};
use skerry_model::request::Address;
use skerry_model::{Scn, ShardId, VersionId};

use super::history::ListHistory;
use super::{Items, items, lists};

#[derive(Default)]
pub(crate) struct Versions {
    /// The highest index that was seen of each shard, and its resolved SCN.
    reached: BTreeMap<ShardId, (u64, Scn)>,
    newest: BTreeMap<Address, (VersionId, Items)>,
    /// The SCN under which each transaction was first seen.
    scns: BTreeMap<usize, Scn>,
}

impl Versions {
    /// Follows the versions after those that a node has now.
    pub(super) fn after(node: &Node) -> Result<Self, String> {
        let mut versions = Self::default();
        for at in lists() {
            let state = &node.shard_of(&at.collection, &at.key).state;
            let Some(id) = state.catalog().collection(&at.collection).map(|it| it.id) else { continue };
            if let Some((_, newest)) = read::newest(&state.store(), id, &at.key).map_err(|error| error.to_string())? {
                versions.newest.insert(at, (newest.id, items(newest.view.as_ref())));
            }
        }
        Ok(versions)
    }

    pub(super) fn lists(&self) -> Vec<Items> {
        lists().map(|at| self.newest.get(&at).map(|(_, items)| items.clone()).unwrap_or_default()).collect()
    }

    pub(crate) fn look(&mut self, node: &Node) -> Result<(), String> {
        for shard in node.shards() {
            let progress = shard.state.progress();
            let (index, resolved) = self.reached.get(&shard.id).copied().unwrap_or((0, Scn::ZERO));
            if progress.index > index {
                self.reached.insert(shard.id, (progress.index, progress.resolved));
                for at in lists().filter(|at| node.shard_of(&at.collection, &at.key).id == shard.id) {
                    self.look_at(shard, at, resolved)?;
                }
            }
        }
        Ok(())
    }

    fn look_at(&mut self, shard: &Shard, at: Address, resolved: Scn) -> Result<(), String> {
        let (known, mut before) = self.newest.remove(&at).unwrap_or((VersionId::ZERO, Items::new()));
        let new = versions_after(shard, &at, known)?;
        let newest = new.first().map_or(known, |newest| newest.id);
        for VersionedView { id, view, .. } in new.into_iter().rev() {
            if id.scn <= resolved {
                return Err(format!("{at} got a version at SCN {}, although {resolved} was resolved", id.scn));
            }
            let after = items(view.as_ref());
            if let Some(lost) = before.difference(&after).next() {
                return Err(format!("{at} has lost transaction {lost} at SCN {}", id.scn));
            }
            for number in after.difference(&before) {
                let first = *self.scns.entry(*number).or_insert(id.scn);
                if first != id.scn {
                    return Err(format!("transaction {number} has versions at the SCNs {first} and {}", id.scn));
                }
            }
            before = after;
        }
        self.newest.insert(at, (newest, before));
        Ok(())
    }

    /// Checks the SCNs in the answers.
    pub(crate) fn check(&self, history: &ListHistory) -> Result<(), String> {
        for (number, scn) in &self.scns {
            let answers = &history.entries()[*number].scns;
            if answers.iter().any(|answer| !answer.ends_with(&format!(".{scn}"))) {
                return Err(format!("transaction {number} has versions at SCN {scn}, but its answers say {answers:?}"));
            }
        }
        Ok(())
    }
}

/// The versions of a document after `known`, the newest first.
pub(crate) fn versions_after(shard: &Shard, at: &Address, known: VersionId) -> Result<Vec<VersionedView>, String> {
    let (catalog, rows, mut found) = (shard.state.catalog(), shard.state.store(), Vec::new());
    let Some(collection) = catalog.collection(&at.collection) else { return Ok(found) };
    let head = read::head(&rows, collection.id, &at.key).map_err(|error| error.to_string())?;
    let mut next = head.map(|head| head.version);
    while let Some(id) = next.filter(|id| *id > known) {
        let version = read::version(&rows, collection.id, &at.key, id).map_err(|error| error.to_string())?;
        next = version.version.previous;
        found.push(version);
    }
    Ok(found)
}
