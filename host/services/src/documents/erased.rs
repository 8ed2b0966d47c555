//! Tells whether a copy has content that was erased or deleted since. The answers follow from this node's rows, so a caller that
//! needs the present takes the read index first.

use skerry_model::Scn;
use skerry_model::request::Address;

use crate::node::Node;
use crate::shard::keys::copies::Cause;
use crate::shard::keys::erasure::{self, Erasure, ErasureScope};
use crate::shard::read::Error;
use crate::shard::transaction::Answer;

/// `None` if a copy that shows the document as of this SCN may stay as it is.
pub(crate) fn cause(node: &Node, at: &Address, as_of: Scn) -> Result<Option<Cause>, Error> {
    let state = &node.shard_of(&at.collection, &at.key).state;
    let lives = state.lives()?;
    let rows = state.store();
    let mut cause = None;
    for (age, life) in lives.of(&at.collection).iter().rev().enumerate() {
        let was_deleted = life.deleted.is_some_and(|deleted| as_of < deleted);
        // A later copy belongs to the next collection of this name.
        if age > 0 && !was_deleted {
            break;
        }
        cause = cause.or(match erasure::of(&rows, life.id, &at.key)? {
            Some(last) if last.scope == ErasureScope::Document => return Ok(Some(Cause::Erased)),
            Some(last) if as_of <= last.version.scn => Some(Cause::HistoryErased),
            Some(_) | None => was_deleted.then_some(Cause::CollectionDeleted),
        });
    }
    Ok(cause)
}

/// Removes the erased views from an answer that was stored under an idempotency key.
pub(crate) fn hide_in(node: &Node, answer: &mut Answer) -> Result<(), Error> {
    for outcome in &mut answer.documents {
        if outcome.view.is_some() && cause(node, &outcome.at, answer.scn)?.is_some() {
            outcome.view = None;
        }
    }
    Ok(())
}

/// In any collection that has had this name.
pub(crate) fn last_erasure(node: &Node, at: &Address) -> Result<Option<Erasure>, Error> {
    let state = &node.shard_of(&at.collection, &at.key).state;
    let rows = state.store();
    let mut all = Vec::new();
    for life in state.lives()?.of(&at.collection) {
        all.extend(erasure::of(&rows, life.id, &at.key)?);
    }
    Ok(all.into_iter().max_by_key(|erasure| erasure.version))
}
