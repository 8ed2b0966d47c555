//! Computes the view of a document again, after the plugin version or the policy of its collection has changed.

use skerry_model::engine::{Delta, Version as SeenVersion};
use skerry_model::problem::Problem;

use super::working_document::NewView;
use super::write::{new_view, note_failure, settled_view};
use super::{Context, WorkingDocument};
use crate::shard::catalog::Collection;
use crate::shard::record::DocumentEffect;

/// Returns a version with the same content and the new view. `None` if readers would see no difference.
///
/// # Errors
/// A problem if the plugin cannot run here now, or fails on the document.
pub fn review(
    context: &Context,
    collection: &Collection,
    mut working: WorkingDocument,
) -> Result<Option<DocumentEffect>, Problem> {
    let Some(merge) = working.merge.as_ref().filter(|_| working.exists) else { return Ok(None) };
    let state = merge.state();
    note_failure(context, collection, &working, state.as_ref().err());
    state?;
    let is_revoked = merge
        .json()
        .and(working.plugin())
        .is_some_and(|by| context.catalog.revoked(collection, context.cluster).contains(&by));
    let mut deltas = deltas_of_no_change(&mut working)?;
    let resolver = context.resolver(&collection.policy)?;
    let new: NewView = settled_view(context, collection, &mut working, resolver.as_ref(), &mut deltas)?;
    // A settlement that replaces one of a revoked version must be stored, even with the same result.
    if working.reads_like(&new) && (!is_revoked || deltas.is_empty()) {
        return Ok(None);
    }
    working.push(&context.core, context.time_ms(), new, Some(deltas));
    Ok(working.effect())
}

/// If each delta of the engine contains the whole document, a version with the same content needs such a delta too.
pub(super) fn deltas_of_no_change(working: &mut WorkingDocument) -> Result<Vec<Delta>, Problem> {
    let Some(merge) = &mut working.merge else { return Ok(Vec::new()) };
    Ok(if merge.as_json().is_some() { Vec::new() } else { vec![merge.delta(&SeenVersion::default())?] })
}

/// Whether the same plugin version computes another view than the one that is stored. Failure messages are not
/// compared, since two versions of the program may word them differently.
///
/// # Errors
/// As [`review`].
pub fn diverges(context: &Context, collection: &Collection, working: &WorkingDocument) -> Result<bool, Problem> {
    if !working.exists || working.merge.is_none() {
        return Ok(false);
    }
    let resolver = context.resolver(&collection.policy)?;
    let new = new_view(context, collection, working, resolver.as_ref())?;
    Ok(!working.reads_much_like(&new))
}
