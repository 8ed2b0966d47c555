//! Computes the view of a document again, after the plugin version or the policy of its collection has changed.

use skerry_model::engine::Version as SeenVersion;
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
    // If each delta of the engine contains the whole document, the new version needs such a delta too.
    let state = merge.state();
    note_failure(context, collection, &working, state.as_ref().err());
    let is_state = state?.is_some();
    let mut deltas = if is_state { vec![merge.delta(&SeenVersion::default())?] } else { Vec::new() };
    let resolver = context.resolver(&collection.policy)?;
    let new: NewView = settled_view(context, collection, &mut working, resolver.as_ref(), &mut deltas)?;
    if working.reads_like(&new) {
        return Ok(None);
    }
    working.push(&context.core, context.time_ms(), new, Some(deltas));
    Ok(working.effect())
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
