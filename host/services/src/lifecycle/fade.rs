//! Lets removed values fade. The history of a json document keeps them, and each new edge would get them. So the document begins a
//! new epoch once a removal is older than the history window and the rejoin window. Its epoch is at least as old.

use std::collections::BTreeMap;
use std::sync::Arc;

use skerry_model::policy::{EngineKind, Policy};
use skerry_model::problem::ProblemKind;
use skerry_model::{DocumentKey, Scn};
use skerry_store::{Direction, KeyRange};
use tokio::time::sleep;

use super::LifecycleService;
use super::limits::{FADING_PAUSE_MAX, PAUSE_MIN};
use crate::documents::limits::SCAN_STEP;
use crate::documents::write_path::Loader;
use crate::evaluate::removal;
use crate::node::Shard;
use crate::node::refused::Refused;
use crate::shard::DocumentId;
use crate::shard::catalog::Collection;
use crate::shard::format::Format;
use crate::shard::keys::head;
use crate::shard::read::{self, Deleted, StoredHead};
use crate::shard::transaction::earlier;

impl LifecycleService {
    pub(super) async fn fade_removed_values(self, shard: Arc<Shard>) {
        let window = self.retention().history.max(self.retention().rejoin_window);
        // For each collection, the SCN up to which no removal is left.
        let mut faded = BTreeMap::new();
        loop {
            sleep(window.clamp(PAUSE_MIN, FADING_PAUSE_MAX)).await;
            let (catalog, up_to) = (shard.state.catalog(), earlier(Scn::at_millis(self.node.clock().now_ms()), window));
            let may_fade = shard.raft.is_leader() && !self.node.must_not_lead() && catalog.format >= Format::SELECTORS;
            for (name, known) in catalog.collections().filter(|_| may_fade) {
                let may_renew = known.shared().is_none()
                    || (catalog.may_renew(known) && catalog.links.check_restored(self.node.timeline()).is_ok());
                if !may_renew || known.policy == Policy::Json || catalog.engine(&known.policy) != EngineKind::Json {
                    continue;
                }
                let after = faded.entry(known.id).or_insert(Scn::ZERO);
                match self.fade(&shard, known, (*after, up_to)).await {
                    Ok(()) => *after = up_to,
                    Err(refused) => {
                        tracing::debug!(collection = %name, ?refused, "removed values remain; trying again later")
                    }
                }
            }
        }
    }

    async fn fade(
        &self,
        shard: &Arc<Shard>,
        collection: &Collection,
        span @ (_, up_to): (Scn, Scn),
    ) -> Result<(), Refused> {
        let fade = Arc::new(move |loader: &mut Loader, id: &DocumentId, collection: &Collection| {
            let working = loader.load(id)?;
            removal::fade((&loader.rows, &loader.context), collection, working, up_to)
        });
        let (mut rest, mut result) = (Some(head::range(collection.id, "")), Ok(()));
        while let Some(range) = rest {
            let (own, settings) = (Arc::clone(shard), collection.clone());
            let (keys, next) =
                self.read_aside(move |service| service.with_removed_values(&own, &settings, range, span)).await?;
            rest = next;
            for key in keys {
                match self.documents.rewrite(shard, &[(collection.id, key.clone())], fade.clone()).await {
                    Err(Refused::Problem(problem)) if problem.kind != ProblemKind::Unavailable => {
                        tracing::warn!(%key, %problem, "a document keeps its removed values");
                        result = Err(Refused::Problem(problem));
                    }
                    faded => drop(faded?),
                }
            }
        }
        result
    }

    /// Looks at the first heads of a range whose documents have changed between two SCNs. Also returns the rest of the range.
    fn with_removed_values(
        &self,
        shard: &Shard,
        collection: &Collection,
        range: KeyRange,
        (after, up_to): (Scn, Scn),
    ) -> Result<(Vec<DocumentKey>, Option<KeyRange>), read::Error> {
        let (rows, context, mut keys) = (shard.state.store(), self.documents.context(shard), Vec::new());
        let heads = read::documents(&rows, &range, Deleted::None, SCAN_STEP)?;
        for StoredHead { key, head, .. } in heads.iter().filter(|stored| stored.head.version.scn > after) {
            let document = (collection, key, head);
            // If its history cannot be read, the attempt to renew it says so.
            if let Some(span) = removal::epoch_up_to(&rows, document, up_to)?.filter(|(_, last)| last.scn > after)
                && removal::has_removed_values((&rows, &context), document, span).unwrap_or(true)
            {
                keys.push(key.clone());
            }
        }
        Ok((
            keys,
            heads.get(SCAN_STEP - 1).map(|last| range.behind(head::key(collection.id, &last.key), Direction::Forward)),
        ))
    }
}
