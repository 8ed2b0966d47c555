//! Says where copies of erased content may remain.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt as _;
use skerry_api::lifecycle::{ErasedDocument, ErasureStatus, Holder, RemainingCopy};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{Origin, Scn, ShardId, VersionId};
use skerry_store::{Direction, Limit};

use super::LifecycleService;
use super::copies::ErasedPart;
use super::limits::{EDGES_LISTED, ERASURES_LISTED};
use crate::documents::erased::last_erasure;
use crate::documents::limits::SCAN_STEP;
use crate::node::steps::known;
use crate::shard::catalog::Collection;
use crate::shard::keys::copies::{Cause, CopyKind, Removal};
use crate::shard::keys::erasure::{self, Erasure, ErasureScope};
use crate::shard::keys::{catalog, watermark};
use crate::shard::read::Error;
use crate::sync::SyncService;

/// The last erasure in question of each shard that has one. Whoever has it, has the earlier ones.
type Newest = BTreeMap<ShardId, (Address, VersionId)>;

impl LifecycleService {
    /// For one document, or for all.
    pub async fn erasure_status(&self, at: Option<Address>) -> Result<ErasureStatus, Problem> {
        for shard in self.node.shards() {
            self.node.read_index(shard).await?;
        }
        if let Some(at) = &at
            && self.last_life(&at.collection)?.is_none()
        {
            known(&*self.node.newest_catalog().await?, &at.collection)?;
        }
        let asked = at.clone();
        let all = self.read_aside(move |service| service.last_erasures(asked)).await?;
        let Some(last) = all.last().map(|(_, erasure)| erasure.version.scn) else {
            let unknown =
                |at| Err(Problem::new(ProblemKind::DocumentNotFound, format!("{at} was not erased in this cluster")));
            return at.map_or_else(|| Ok(ErasureStatus::default()), unknown);
        };
        let newest: Newest = all
            .iter()
            .map(|(at, it)| (self.node.shard_of(&at.collection, &at.key).id, (at.clone(), it.version)))
            .collect();
        let of_nodes = newest.clone();
        let (mut copies, clean_since) = self.read_aside(move |service| service.at_nodes(&of_nodes, last)).await?;
        copies.extend(self.in_backups(&all, clean_since).await?);
        for kind in CopyKind::ALL {
            copies.extend(self.of_kind(*kind, at.as_ref(), &all).await?);
        }
        let doubt = all.iter().find_map(|(at, erasure)| self.doubt_about(at, erasure));
        copies.extend(self.at_clusters(&newest, at.as_ref(), doubt));
        let edges = self.at_edges(&newest, doubt).await?;
        let further_edges = edges.len().saturating_sub(EDGES_LISTED);
        copies.extend(edges.into_iter().take(EDGES_LISTED));
        // An erasure has a row in each collection of its name.
        let mut seen = BTreeSet::new();
        let is_new = |(at, it): &(Address, Erasure)| it.scope == ErasureScope::History || seen.insert(at.clone());
        let describe = |(Address { collection, key }, erasure): (Address, Erasure)| ErasedDocument {
            collection,
            key,
            history_only: erasure.scope == ErasureScope::History,
            time: erasure.time_ms(),
        };
        let erased = all.into_iter().rev().filter(is_new).take(ERASURES_LISTED).map(describe).collect();
        Ok(ErasureStatus { erased, copies, further_edges })
    }

    /// The copies of one kind that outlast the erasures in the rows or in the store. `asked` is the only document in question.
    async fn of_kind(
        &self,
        kind: CopyKind,
        asked: Option<&Address>,
        listed: &[(Address, Erasure)],
    ) -> Result<Vec<RemainingCopy>, Problem> {
        let traits = kind.traits();
        let removals = [traits.on_erasure, traits.on_history_erasure, traits.on_collection_deleted];
        if removals.contains(&Removal::InStore) {
            return self.in_file_stores(asked, listed).await;
        }
        let is_in_question = |ErasedPart { at, cause }: &&ErasedPart| {
            listed.iter().any(|(erased, _)| erased == at) || (asked.is_none() && *cause == Cause::HistoryErased)
        };
        let may_stay = removals.iter().any(|removal| matches!(removal, Removal::Stays(_)));
        let mut reasons = BTreeSet::new();
        for shard in self.node.shards().iter().filter(|_| may_stay) {
            let mut pages = self.erased_copies(shard, kind);
            while let Some(page) = pages.try_next().await? {
                for part in page.iter().flat_map(|copy| &copy.documents).filter(is_in_question) {
                    if let Removal::Stays(reason) = traits.on(part.cause) {
                        reasons.insert(reason);
                    }
                }
            }
        }
        Ok(reasons.into_iter().map(|reason| RemainingCopy::new(Holder::Node, "all".to_owned(), reason)).collect())
    }

    /// Why an edge or a cluster may keep content although it has read past an erasure.
    fn doubt_about(&self, at: &Address, erasure: &Erasure) -> Option<&'static str> {
        let catalog = self.node.catalog_shard().state.catalog();
        let is_repeated = |known: &Collection| {
            let rows = self.node.shard_of(&at.collection, &at.key).state.store();
            known.id == erasure.collection || erasure::is_erased(&rows, known.id, &at.key).unwrap_or(false)
        };
        if !catalog.collection(&at.collection).is_some_and(is_repeated) {
            return Some("the collection was deleted, perhaps before the erasure arrived there");
        }
        (erasure.scope == ErasureScope::History).then_some("an erasure of history leaves old values in its files")
    }

    /// The oldest first.
    fn last_erasures(&self, at: Option<Address>) -> Result<Vec<(Address, Erasure)>, Error> {
        if let Some(at) = at {
            return Ok(Vec::from_iter(last_erasure(&self.node, &at)?.map(|erasure| (at, erasure))));
        }
        let mut all = Vec::new();
        for shard in self.node.shards() {
            let (rows, span) = (shard.state.store(), (VersionId::ZERO, VersionId::last_of(shard.state.progress().scn)));
            for erasure in erasure::between(&rows, span, ERASURES_LISTED, Direction::Backward)? {
                let name = catalog::name_of::<Error>(&rows, erasure.collection)?;
                all.extend(name.map(|collection| (Address { collection, key: erasure.key.clone() }, erasure)));
            }
        }
        all.sort_by_key(|(_, erasure)| erasure.version);
        Ok(all)
    }

    /// Also returns an SCN from which on the rows, and so the base backups, lack the content.
    fn at_nodes(&self, newest: &Newest, last: Scn) -> Result<(Vec<RemainingCopy>, Option<Scn>), Error> {
        let (retention, mut copies, mut clean) = (self.retention(), Vec::new(), Vec::new());
        let kept_ms = u64::try_from(retention.history.saturating_add(retention.read).as_millis()).unwrap_or(u64::MAX);
        let reason = format!(
            "in its files: it rewrites them within a day after {}, if it runs and has room",
            utc(last.millis().saturating_add(kept_ms))
        );
        for node in self.node.members_now().into_keys() {
            let mut since = Some(Scn::ZERO);
            for shard in self.node.shards() {
                let Some((_, version)) = newest.get(&shard.id) else { continue };
                let scrubbed = erasure::first_scrub(&shard.state.store(), (node, self.node.timeline()), *version)?;
                since = since.zip(scrubbed).map(|(one, other)| one.max(other));
            }
            clean.extend(since);
            copies.extend(since.is_none().then(|| RemainingCopy::new(Holder::Node, format!("node-{node}"), &reason)));
        }
        Ok((copies, clean.into_iter().min()))
    }

    fn at_clusters(&self, newest: &Newest, asked: Option<&Address>, doubt: Option<&str>) -> Vec<RemainingCopy> {
        let (catalog, own) = (self.node.catalog_shard().state.catalog(), self.node.peers().founding().cluster);
        let is_shared = |at: &Address| catalog.collection(&at.collection).is_none_or(|known| known.shared().is_some());
        let others = catalog.links.members.iter().filter(|(id, _)| **id != own && asked.is_none_or(is_shared));
        let copies = others.map(|(id, member)| {
            let reason = if !member.is_linked() {
                "it is no longer linked"
            } else if let Some(doubt) = doubt {
                doubt
            } else if newest.values().all(|(at, version)| self.links.is_confirmed_by(*id, at, *version)) {
                "it has the erasure: ask it about its own nodes, edges and archive"
            } else {
                "it has not confirmed the erasure"
            };
            RemainingCopy::new(Holder::Cluster, member.description.name.to_string(), reason)
        });
        copies.collect()
    }

    /// Nothing is stored about who has a document, so this names every edge that is not known to have heard of the erasure.
    async fn at_edges(&self, newest: &Newest, doubt: Option<&str>) -> Result<Vec<RemainingCopy>, Problem> {
        const NOT_SYNCED: &str = "it is not known to have synced since";
        let enrolled = self.access.edges().await?.into_iter().map(|(name, _)| name);
        let known = self
            .read_aside(Self::writing_edges)
            .await?
            .into_iter()
            .chain(enrolled)
            .chain(self.sync.controls()?.into_keys());
        let mut reasons: BTreeMap<_, _> = known.map(|name| (name, NOT_SYNCED)).collect();
        for (name, mut contact) in self.sync.contacts_of_all().await {
            let read = |shard: &ShardId| contact.read.get(usize::from(shard.get())).copied().flatten();
            if newest.iter().any(|(shard, (_, version))| read(shard) < Some(*version)) {
                reasons.insert(name, NOT_SYNCED);
            } else if SyncService::take_app(&mut contact).is_none() {
                reasons.insert(name, "its release is older, and keeps content in its files and its stranded changes");
            } else if let Some(doubt) = doubt {
                reasons.insert(name, doubt);
            } else {
                reasons.remove(&name);
            }
        }
        Ok(reasons
            .into_iter()
            .map(|(name, reason)| RemainingCopy::new(Holder::Edge, name.to_string(), reason))
            .collect())
    }

    fn writing_edges(&self) -> Result<Vec<Origin>, Error> {
        let mut names = Vec::new();
        for shard in self.node.shards() {
            let (rows, mut rest) = (shard.state.store(), Some(watermark::all()));
            while let Some(range) = rest {
                let page = rows.scan(&range, Limit::rows(SCAN_STEP), Direction::Forward)?;
                names.extend(page.iter().filter_map(|(key, _)| watermark::replica_of(key)));
                rest = page.last().map(|(last, _)| range.behind(last.clone(), Direction::Forward));
            }
        }
        Ok(names)
    }
}

pub(super) fn utc(millis: u64) -> String {
    let time = i64::try_from(millis).ok().and_then(|millis| jiff::Timestamp::from_millisecond(millis).ok());
    format!("{:.0}", time.unwrap_or(jiff::Timestamp::MAX))
}
