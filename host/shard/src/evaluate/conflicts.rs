//! What a stored version says about its conflicts: who wrote the candidates, and which decisions it builds on.

use skerry_channel::authority::Scope;
use skerry_model::engine::json::Reliance;
use skerry_model::engine::{AssessedConflicts, MergeDocument};
use skerry_model::policy::Candidate;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::ConflictReport;
use skerry_model::{CollectionId, DocumentKey, Origin, PluginDigest};
use skerry_store::{Limit, OrderedStore};

use super::limits::{USER_SEARCH_BYTES_MAX, USER_SEARCH_VERSIONS_MAX};
use super::working_document::last_content;
use super::{Context, chooser, etag, load_merge, may_read, storage_problem};
use crate::shard::catalog::{Catalog, Collection};
use crate::shard::keys::head::Head;
use crate::shard::keys::version;
use crate::shard::read::{self, VersionedView};

/// Whether a scope covers the conflicts of a document. A deleted one counts with its last content.
///
/// # Errors
/// If rows cannot be read.
pub fn may_read_conflicts(
    scope: &Scope,
    catalog: &Catalog,
    (id, key): (CollectionId, &DocumentKey),
    rows: &dyn OrderedStore,
) -> Result<bool, read::Error> {
    if may_read(scope, catalog, (id, key), None) {
        return Ok(true);
    }
    let view =
        read::newest(rows, id, key)?.and_then(|(_, it)| it.view.clone().or_else(|| last_content(rows, id, key, &it)));
    Ok(may_read(scope, catalog, (id, key), view.as_ref()))
}

/// The open conflicts of the version `seen`, as the collection's policy decides them now.
///
/// # Errors
/// A problem if the plugin cannot run here now, or if the changes of a past version are deleted.
pub fn report_conflicts(
    rows: &dyn OrderedStore,
    context: &Context,
    (collection, key): (&Collection, &DocumentKey),
    (newest, seen): (&Head, &VersionedView),
) -> Result<ConflictReport, Problem> {
    let head = Head { version: seen.id, epoch: seen.version.epoch, live: seen.view.is_some(), ..*newest };
    let assessed = match context.engine(collection)?.filter(|engine| !engine.delta_is_everything()) {
        Some(engine) => {
            let is_past = head.version != newest.version;
            let head = if is_past { &head } else { newest };
            let loaded = load_merge(rows, &*engine, collection, key, Some(head), None).map(|(document, _)| document);
            if is_past && loaded.as_ref().ok().map(|document| document.version()) != seen.version.seen {
                return Err(Problem::new(ProblemKind::PastHorizon, "the changes of that version are deleted by now"));
            }
            let resolver = context.resolver(&collection.policy)?;
            loaded?.assess_conflicts(chooser(&collection.policy, resolver.as_ref()).for_key(key.as_str()))?
        }
        None => AssessedConflicts::default(),
    };
    let (policy, etag) =
        (context.catalog.describe(&collection.policy), etag(context.timeline, seen.id, seen.version.plugin));
    let mut report = ConflictReport::new(policy, seen.version.fallback.clone(), etag, assessed);
    if !report.conflicts.is_empty() {
        let writes = signed_writes(rows, (collection.id, key), seen).map_err(|error| storage_problem(&error))?;
        for reported in report.conflicts.iter_mut().flat_map(|conflict| &mut conflict.candidates) {
            reported.user = user_of(&reported.candidate, &writes);
        }
    }
    Ok(report)
}

/// The replica, the time and the user of a version.
type SignedWrite = (Origin, i64, Option<String>);

fn signed_writes(
    rows: &dyn OrderedStore,
    (id, key): (CollectionId, &DocumentKey),
    newest: &VersionedView,
) -> Result<Vec<SignedWrite>, read::Error> {
    let limit = Limit { rows: USER_SEARCH_VERSIONS_MAX, bytes: USER_SEARCH_BYTES_MAX };
    let mut writes = Vec::new();
    for (_, row) in read::version_rows(rows, id, key, newest.id, limit)? {
        let version::Version { origin, time_ms, user, .. } = version::decode(&row)?;
        writes.push((origin, time_ms, user.and_then(|writer| writer.signed_in()).map(|user| user.to_string())));
    }
    Ok(writes)
}

/// An edge has one user, and one version can have several of its changes. Many users write at the core, so the time must match
/// there. If the versions disagree, nobody is named.
fn user_of(candidate: &Candidate, writes: &[SignedWrite]) -> Option<String> {
    let replica = candidate.origin.split('@').next()?;
    let is_core = replica == Origin::core().as_str();
    let own = writes
        .iter()
        .filter(|(origin, time_ms, _)| origin.as_str() == replica && (!is_core || *time_ms == candidate.time));
    let mut users = own.map(|(.., user)| user);
    let first = users.next()?;
    first.clone().filter(|_| users.all(|other| other == first))
}

/// A version of a resolver that may have decided wrongly.
#[derive(Debug, Clone, Copy)]
pub struct SuspectVersion {
    pub digest: PluginDigest,
    /// When it was first deployed, in milliseconds since 1970. `None` if that was under an earlier release, whose settlements and
    /// epochs name no version.
    pub deployed_ms: Option<i64>,
}

impl SuspectVersion {
    /// How a document depends on a decision of this version. `None` if it does not.
    ///
    /// # Errors
    /// A problem if rows cannot be read, or the plugin cannot run here now.
    pub fn reliance_of(
        self,
        rows: &dyn OrderedStore,
        context: &Context,
        (collection, key): (&Collection, &DocumentKey),
        head: &Head,
    ) -> Result<Option<Reliance>, Problem> {
        let Some(engine) = context.engine(collection)? else { return Ok(None) };
        let (document, _) = load_merge(rows, &*engine, collection, key, Some(head), None)?;
        let resolver = context.resolver(&collection.policy)?;
        let chooser = chooser(&collection.policy, resolver.as_ref()).for_key(key.as_str());
        let since_ms = self.deployed_ms.unwrap_or(i64::MIN);
        let found = MergeDocument::json(&*document).and_then(|json| json.reliance_on(self.digest, since_ms, chooser));
        Ok(found.or((self.deployed_ms.is_none() && head.epoch.get() > 0).then_some(Reliance::Possible)))
    }
}
