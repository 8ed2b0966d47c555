//! Lists the documents that a rollback cannot repair, because something has built on a decision of the wrong version.

use std::sync::Arc;

use skerry_api::resolvers::{AffectedDocument, AffectedPage};
use skerry_model::engine::json::Reliance;
use skerry_model::policy::{Policy, World};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{PluginDigest, PluginName, Scn};
use skerry_store::{Direction, KeyRange, OrderedStore};

use super::PluginService;
use crate::evaluate::{Context, SuspectVersion, storage_problem};
use crate::plugins::limits::{AFFECTED_HEADS_STEP, AFFECTED_LOADED_STEP};
use crate::shard::catalog::{self, CatalogStep};
use crate::shard::format::Format;
use crate::shard::keys::catalog::{first_step_at, format_reached_at};
use crate::shard::keys::head;
use crate::shard::read::{self, Deleted};

impl PluginService {
    /// One page of the documents that depend on a decision of `version`, by default of the last one that was rolled back.
    #[doc(hidden)]
    pub async fn affected(
        &self,
        name: PluginName,
        version: Option<PluginDigest>,
        cursor: Option<&str>,
    ) -> Result<AffectedPage, Problem> {
        let catalog = self.node.newest_catalog().await?;
        let plugin = catalog.plugin(&name).ok_or_else(|| catalog::Error::UnknownPlugin(name.clone()))?;
        let refused = |detail: &str| Problem::new(ProblemKind::Refused, format!("plugin {name} {detail}"));
        if plugin.world != World::Resolver {
            return Err(refused("is a merge policy, which decides no conflicts"));
        }
        let revoked = plugin.versions.iter().rfind(|known| known.failed).map(|known| known.digest);
        let digest = version.or(revoked).ok_or_else(|| refused("has no version that was rolled back: name one"))?;
        let (suspect, since) = self.suspect(digest).map_err(|error| storage_problem(&error))?;
        let (number, after) = cursor.map_or(Ok((0, None)), position)?;
        let shard = Arc::clone(self.node.shards().get(number).ok_or_else(invalid_cursor)?);
        self.node.read_index(&shard).await?;
        let search = Search { context: self.documents.context(&shard), name, suspect, since };
        let rows = shard.state.store();
        let job = move || search.page(&rows, after.as_deref());
        let failed = || Problem::new(ProblemKind::Internal, "the documents could not be read; the log has the details");
        let (mut page, last) =
            self.documents.evaluator().run([plugin.active].into(), 0, job).await.ok_or_else(failed)??;
        page.cursor = match last {
            Some(last) => Some(format!("{number}.{}", hex::encode(last))),
            None => (number + 1 < self.node.shards().len()).then(|| format!("{}.", number + 1)),
        };
        Ok(page)
    }

    /// Also returns the SCN before which the version has decided nothing.
    fn suspect(&self, digest: PluginDigest) -> Result<(SuspectVersion, Scn), read::Error> {
        let rows = self.node.catalog_shard().state.store();
        let activates = |step: &CatalogStep| matches!(step, CatalogStep::ActivatePlugin { version, .. } if version.digest == digest);
        let deployed = first_step_at::<read::Error>(&rows, &activates)?;
        let named_since = format_reached_at::<read::Error>(&rows, Format::SELECTORS)?;
        let deployed_ms = deployed.filter(|at| named_since.is_some_and(|since| since <= *at));
        let suspect = SuspectVersion { digest, deployed_ms: deployed_ms.map(|at| at.millis().cast_signed()) };
        Ok((suspect, deployed.unwrap_or(Scn::ZERO)))
    }
}

fn invalid_cursor() -> Problem {
    Problem::new(ProblemKind::Malformed, "the cursor is invalid: use the last page's cursor")
}

/// The number of a shard, and the key of the last head that was read there.
fn position(cursor: &str) -> Result<(usize, Option<Vec<u8>>), Problem> {
    let parts = cursor.split_once('.').and_then(|(shard, key)| Some((shard.parse().ok()?, hex::decode(key).ok()?)));
    let (shard, key): (_, Vec<u8>) =
        parts.filter(|(_, key)| key.is_empty() || head::decode_key(key).is_ok()).ok_or_else(invalid_cursor)?;
    Ok((shard, Some(key).filter(|key| !key.is_empty())))
}

struct Search {
    context: Context,
    name: PluginName,
    suspect: SuspectVersion,
    since: Scn,
}

impl Search {
    /// Also returns the key of the last head that it has read, unless the shard has no more.
    fn page(&self, rows: &dyn OrderedStore, after: Option<&[u8]>) -> Result<(AffectedPage, Option<Vec<u8>>), Problem> {
        let mut page = AffectedPage { version: self.suspect.digest, documents: Vec::new(), examined: 0, cursor: None };
        let catalog = &self.context.catalog;
        let uses_plugin = |policy: &Policy| matches!(policy, Policy::Plugin { name, .. } if *name == self.name);
        let mut collections: Vec<_> = catalog.collections().filter(|(_, known)| uses_plugin(&known.policy)).collect();
        collections.sort_by_key(|(_, collection)| collection.id);
        let mut loaded = 0;
        for (name, collection) in collections {
            let all = head::range(collection.id, "");
            let range: KeyRange =
                after.map_or(all.clone(), |after| all.behind(after.to_vec().into(), Direction::Forward));
            if range.is_empty() {
                continue;
            }
            let heads = read::documents(rows, &range, Deleted::All, AFFECTED_HEADS_STEP)
                .map_err(|error| storage_problem(&error))?;
            for (at, read::StoredHead { key, head, .. }) in heads.into_iter().enumerate() {
                page.examined += 1;
                if head.version.scn >= self.since {
                    loaded += 1;
                    let found = self.suspect.reliance_of(rows, &self.context, (collection, &key), &head)?;
                    page.documents.extend(found.map(|reliance| AffectedDocument {
                        collection: name.clone(),
                        key: key.clone(),
                        certain: reliance == Reliance::Certain,
                        deleted: !head.live,
                    }));
                }
                if loaded == AFFECTED_LOADED_STEP || at + 1 == AFFECTED_HEADS_STEP {
                    return Ok((page, Some(head::key(collection.id, &key).to_vec())));
                }
            }
        }
        Ok((page, None))
    }
}
