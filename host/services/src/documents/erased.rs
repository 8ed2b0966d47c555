//! Tells whether a copy has content that was erased or deleted since. The answers follow from this node's rows, so a caller that
//! needs the present takes the read index first.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use skerry_model::request::Address;
use skerry_model::{CollectionName, Scn};

use crate::node::Node;
use crate::shard::keys::catalog;
use crate::shard::keys::copies::Cause;
use crate::shard::keys::erasure::{self, Erasure, ErasureScope};
use crate::shard::read::Error;
use crate::shard::transaction::Answer;

pub(crate) struct ErasedContent {
    node: Node,
    /// No copy in question is older.
    since: Scn,
    /// When a collection of each name was last deleted. Its erasures are out of reach since then. It is read for the first copy.
    deletions: OnceLock<BTreeMap<CollectionName, Scn>>,
}

impl ErasedContent {
    pub(crate) fn since(node: &Node, since: Scn) -> Self {
        Self { node: node.clone(), since, deletions: OnceLock::new() }
    }

    fn deletions(&self) -> Result<&BTreeMap<CollectionName, Scn>, Error> {
        if let Some(known) = self.deletions.get() {
            return Ok(known);
        }
        let state = &self.node.catalog_shard().state;
        let progress = state.progress();
        let rows = state.store();
        let mut deletions = BTreeMap::new();
        let mut after = self.since;
        while let Some((scn, name)) = catalog::next_deletion::<Error>(&rows, progress.catalog, (after, progress.scn))? {
            deletions.insert(name, scn);
            after = scn;
        }
        Ok(self.deletions.get_or_init(|| deletions))
    }

    /// `None` if a copy that shows the document as of this SCN may stay as it is.
    pub(crate) fn cause(&self, at: &Address, as_of: Scn) -> Result<Option<Cause>, Error> {
        Ok(match last_erasure(&self.node, at)? {
            Some(last) if last.scope == ErasureScope::Document => Some(Cause::Erased),
            Some(last) if as_of <= last.version.scn => Some(Cause::HistoryErased),
            _ if self.deletions()?.get(&at.collection).is_some_and(|deleted| as_of < *deleted) => {
                Some(Cause::CollectionDeleted)
            }
            Some(_) | None => None,
        })
    }

    /// Removes the erased views from an answer that was stored under an idempotency key.
    pub(crate) fn hide_in(node: &Node, answer: &mut Answer) -> Result<(), Error> {
        let erased = Self::since(node, answer.scn);
        for outcome in &mut answer.documents {
            if outcome.view.is_some() && erased.cause(&outcome.at, answer.scn)?.is_some() {
                outcome.view = None;
            }
        }
        Ok(())
    }
}

pub(crate) fn last_erasure(node: &Node, at: &Address) -> Result<Option<Erasure>, Error> {
    let state = &node.shard_of(&at.collection, &at.key).state;
    let Some(id) = state.catalog().collection(&at.collection).map(|known| known.id) else { return Ok(None) };
    erasure::of(&state.store(), id, &at.key)
}
