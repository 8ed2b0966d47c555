//! Finds the version that a writer saw before its write. The request names it in `?base=`, by its ETag.

use skerry_model::document::View;
use skerry_model::engine::rebase::{LateWrite, Mode, Present, Rebased, rebase};
use skerry_model::engine::{MergeDocument, Version, Write};
use skerry_model::policy::EngineKind;
use skerry_model::problem::{NO_BASE, Problem, ProblemKind};
use skerry_model::request::ETag;
use skerry_model::{PluginDigest, Timeline, VersionId};
use skerry_store::OrderedStore;

use super::rights::{WriteRights, may_read};
use super::{WorkingDocument, chooser, storage_problem};
use crate::shard::keys::erasure;
use crate::shard::read::{self, Error};

/// An earlier version of a document, on which a write is based.
pub(super) struct PastVersion {
    /// The version as the merge engine encodes it.
    pub(super) seen: Version,
    /// The view at that version. `None` if the document was deleted.
    pub(super) view: Option<View>,
    pub(super) has_fallback: bool,
    pub(super) plugin: Option<PluginDigest>,
}

/// How a write relates to the present version.
pub(super) enum Based {
    Present,
    Past(PastVersion),
    /// Its base belongs to an earlier epoch. It was checked against the schema and the rule before it was rebased.
    Rebased(Option<Rebased>),
}

/// Finds the version that an ETag names. If it belongs to an earlier epoch of the document, also rebases the write.
///
/// # Errors
/// A problem of kind `unknown-base` if the document has no such version, or of kind `refused` if the collection does
/// not merge.
pub(super) fn find(
    rows: &dyn OrderedStore,
    rights @ WriteRights { context, collection, .. }: WriteRights<'_>,
    working: &WorkingDocument,
    (write, named): (&Write, &ETag),
) -> Result<Based, Problem> {
    let engine = match context.catalog.engine(&collection.policy) {
        EngineKind::Json => context.engine(collection)?,
        EngineKind::State | EngineKind::Strict => None,
    };
    let engine = engine.ok_or_else(|| Problem::new(ProblemKind::Refused, NO_BASE))?;
    let unknown = || {
        let detail = format!("{} is not a version of this document on the present timeline: read it again", named.0);
        Problem::new(ProblemKind::UnknownBase, detail)
    };
    let (_, id) = version_in(named).filter(|(timeline, _)| *timeline == context.timeline).ok_or_else(unknown)?;
    let found = read::version(rows, collection.id, working.key(), id).map_err(|error| match error {
        Error::Missing { .. } => unknown(),
        error => storage_problem(&error),
    })?;
    let floor = erasure::floor(rows, collection.id, working.key()).map_err(|error| storage_problem(&error))?;
    if id < floor
        || !may_read(rights.checks.scope, &context.catalog, (collection.id, working.key()), found.view.as_ref())
    {
        return Err(unknown());
    }
    let past = PastVersion {
        seen: found.version.seen.ok_or_else(unknown)?,
        view: found.view,
        has_fallback: found.version.fallback.is_some(),
        plugin: found.version.plugin,
    };
    if found.version.epoch == working.epoch() {
        return Ok(Based::Past(past));
    }
    if let Write::Settle(_) = write {
        return Err(unknown());
    }
    // Changes of two epochs cannot be merged, so what the writer has changed is merged with the present content.
    let object = |view: &Option<View>| view.as_ref().map(View::object).transpose().map(Option::unwrap_or_default);
    let late =
        LateWrite { write, seen: &object(&past.view)?, writer: &context.core.origin, time_ms: context.time_ms() };
    let alone = late.forced_on(late.seen, &*engine)?.view;
    rights.check_schema(past.view.as_ref(), alone.as_ref())?;
    rights.judge(working.key(), past.view.as_ref(), alone.as_ref())?;
    let resolver = context.resolver(&collection.policy)?;
    // A save that is sent twice counts once, as it does within one epoch. A resolver would get both.
    if matches!(write, Write::Put(_) | Write::Patch(_))
        && resolver.is_none()
        && alone == working.view
        && alone != past.view
        && is_last_writer(rows, rights, working)?
    {
        return Ok(Based::Rebased(None));
    }
    let chooser = chooser(&collection.policy, resolver.as_ref()).for_key(working.key().as_str());
    let content = working.view.as_ref().map(View::object).transpose()?;
    let history = working.document().and_then(MergeDocument::json);
    let deleted =
        history.and_then(|history| history.before_deletes(chooser)).map(|(_, view)| view.object()).transpose()?;
    let present = Present {
        content: content.as_ref(),
        deleted: deleted.as_ref(),
        history,
        engine: &*engine,
        chooser,
        text: &collection.text,
        has_had_base: true,
    };
    Ok(Based::Rebased(rebase(&late, &present, Mode::Automatic)?))
}

/// Whether a client of the core has written the newest version. An edge's equal items are other ones.
fn is_last_writer(
    rows: &dyn OrderedStore,
    WriteRights { context, collection, .. }: WriteRights<'_>,
    working: &WorkingDocument,
) -> Result<bool, Problem> {
    let origin = match working.versions.last() {
        Some(unlogged) => Some(unlogged.origin.clone()),
        None => {
            let newest = read::newest(rows, collection.id, working.key()).map_err(|error| storage_problem(&error))?;
            newest.map(|(_, newest)| newest.version.origin)
        }
    };
    Ok(origin == Some(context.core.origin.name()))
}

/// An ETag consists of the timeline, the version and the plugin.
pub(super) fn version_in(ETag(named): &ETag) -> Option<(Timeline, VersionId)> {
    let (timeline, rest) = named.split_once('.')?;
    timeline.parse().ok().zip(rest.rsplit_once('.')?.0.parse().ok())
}
