//! Lets removed values fade. The history of a json document keeps them, and each new edge would get them. So the document begins a
//! new epoch once a removal is older than the history window and the rejoin window. Its epoch is at least as old.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use skerry_model::policy::{EngineKind, Policy};
use skerry_model::problem::ProblemKind;
use skerry_model::{CollectionId, DocumentKey, Scn};
use skerry_store::{Direction, KeyRange};

use super::LifecycleService;
use super::limits::{FADING_PAUSE_MAX, PAUSE_MIN};
use crate::documents::limits::SCAN_STEP;
use crate::documents::write_path::Loader;
use crate::evaluate::removal;
use crate::node::Shard;
use crate::node::maintenance::{Duty, Job, Round, Step};
use crate::node::refused::Refused;
use crate::shard::DocumentId;
use crate::shard::catalog::Collection;
use crate::shard::format::Format;
use crate::shard::keys::head;
use crate::shard::read::{self, Deleted, StoredHead};
use crate::shard::transaction::earlier;

struct Fading {
    service: LifecycleService,
    shard: Arc<Shard>,
    window: Duration,
    round: Round<FadeCursor>,
    /// For each collection, the SCN up to which no removal is left.
    faded: BTreeMap<CollectionId, Scn>,
}

struct FadeCursor {
    collection: Collection,
    heads: KeyRange,
    /// The removals up to this SCN are old enough.
    up_to: Scn,
    /// Whether all documents before `heads` have faded.
    is_complete: bool,
}

impl Job for Fading {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let node = &self.service.node;
            let catalog = self.shard.state.catalog();
            let up_to = earlier(node.retention_now()?, self.window);
            let may_fade = |known: &&Collection| {
                let may_renew = known.shared().is_none()
                    || (catalog.may_renew(known) && catalog.links.check_restored(node.timeline()).is_ok());
                let has_history = known.policy != Policy::Json && catalog.engine(&known.policy) == EngineKind::Json;
                may_renew && has_history && catalog.format >= Format::SELECTORS
            };
            let cursor = |known: &Collection| FadeCursor {
                collection: known.clone(),
                heads: head::range(known.id, ""),
                up_to,
                is_complete: true,
            };
            let all = || catalog.collections().map(|(_, known)| known).filter(may_fade).map(cursor);
            let Some(cursor) = self.round.next(all) else { return Ok(Step::Done) };
            let next = self.fade(cursor).await;
            self.round.advance(next)
        })
    }
}

impl Fading {
    async fn fade(&mut self, cursor: FadeCursor) -> Result<Option<FadeCursor>, Refused> {
        let FadeCursor { collection, heads, up_to, mut is_complete } = cursor;
        let span = (self.faded.get(&collection.id).copied().unwrap_or(Scn::ZERO), up_to);
        let shard = Arc::clone(&self.shard);
        let settings = collection.clone();
        let (keys, rest) =
            self.service.read_aside(move |service| service.with_removed_values(&shard, &settings, heads, span)).await?;
        let fade = Arc::new(move |loader: &mut Loader, id: &DocumentId, collection: &Collection| {
            let working = loader.load(id)?;
            removal::fade((&loader.rows, &loader.context), collection, working, up_to)
        });
        for key in keys {
            match self.service.documents.rewrite(&self.shard, &[(collection.id, key.clone())], fade.clone()).await {
                Err(Refused::Problem(problem)) if problem.kind != ProblemKind::Unavailable => {
                    tracing::warn!(%key, %problem, "a document keeps its removed values");
                    self.round.fail(Refused::Problem(problem));
                    is_complete = false;
                }
                faded => drop(faded?),
            }
        }
        if rest.is_none() && is_complete {
            self.faded.insert(collection.id, up_to);
        }
        Ok(rest.map(|heads| FadeCursor { collection, heads, up_to, is_complete }))
    }
}

impl LifecycleService {
    pub(super) fn fade_removed_values(&self, shard: &Arc<Shard>) -> BoxFuture<'static, ()> {
        let window = self.retention().history.max(self.retention().rejoin_window);
        let pause = window.clamp(PAUSE_MIN, FADING_PAUSE_MAX);
        let service = self.clone();
        self.node.maintain_shard(Duty::Fade, shard, pause, move |shard| Fading {
            service: service.clone(),
            shard,
            window,
            round: Round::default(),
            faded: BTreeMap::new(),
        })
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
