//! Linked cores of one shard. A test passes single documents from one to another, as the leader of a link would merge them.

use std::sync::Arc;

use skerry_channel::message::{LinkedRestore, Restored, Welcome};
use skerry_host::evaluate::{Resolvers, WorkingDocument, evaluate_linked_with_rows};
use skerry_host::links::whole_document;
use skerry_host::messages::link::MergeOutcome;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::catalog::links::{LinkStep, OwnCluster};
use skerry_host::shard::catalog::shared::{Description, Member};
use skerry_host::shard::format::{Format, Release};
use skerry_host::shard::keys::stranded::{self, StrandedDocument};
use skerry_host::shard::record::{Documents, Effect};
use skerry_model::engine::Version;
use skerry_model::request::Address;
use skerry_model::{ClusterId, Nonce, PublicKey, Secret, Timeline};
use skerry_store::{Batch, Direction, KeyRange, Limit};

use super::Core;

const WORKS: &str = "simulated storage works";

impl Core {
    /// A cluster that is ready to be linked. `number` gives its ids.
    #[must_use]
    pub fn city(number: u8, name: &str, resolvers: Arc<dyn Resolvers>) -> Self {
        let (cluster, timeline) = (ClusterId::from_bytes([number; 16]), Timeline::from_bytes([number; 16]));
        let mut core = Self { cluster, timeline, ..Self::new(1, resolvers) };
        let description = Description {
            revision: 0,
            name: name.parse().expect("test names are valid"),
            release: Release::own().announced(Format::newest()),
            shards: 1,
            key: PublicKey::from_bytes([number; 32]),
            urls: Vec::new(),
            authority: None,
            linked_ms: 0,
            routes: [].into(),
        };
        let own = OwnCluster { cluster, timeline, secret: Secret::new(Nonce::from_bytes([number; 16])) };
        core.step(&CatalogStep::RaiseFormat(Format::newest()));
        core.step(&CatalogStep::Links(LinkStep::Begin(own)));
        core.step(&CatalogStep::Links(LinkStep::Member(cluster, Box::new(Member { generation: 1, description }))));
        core
    }

    /// Takes the members and the collections of another cluster.
    pub fn follow(&mut self, other: &Self) {
        for step in self.shards[0].catalog.steps_to_follow(other.shards[0].catalog.for_clusters()) {
            self.step(&CatalogStep::Links(step));
        }
    }

    /// Begins to copy a cluster, as after that one has returned.
    pub fn begin_copy_of(&mut self, other: &Self) {
        self.step(&CatalogStep::Links(LinkStep::Pieces(other.cluster)));
    }

    /// Removes a cluster and links it again. Its copy has not begun yet.
    pub fn relink(&mut self, other: &Self) {
        for _ in 0..2 {
            let mut member = self.shards[0].catalog.links.members[&other.cluster].clone();
            member.generation += 1;
            self.step(&CatalogStep::Links(LinkStep::Member(other.cluster, Box::new(member))));
        }
    }

    /// Merges a document of another cluster, with its whole history. `None` if that cluster lacks it.
    pub fn merge_from(&mut self, other: &Self, at: &Address) -> Option<MergeOutcome> {
        let source = &other.shards[0];
        let document = whole_document(&*source.rows, &source.catalog, other.timeline, at.clone()).expect(WORKS)?;
        let (context, shard) = (self.context(), &mut self.shards[0]);
        let collection = context.catalog.collection(&at.collection).expect("the collection exists");
        let (working, _) = WorkingDocument::load(&*shard.rows, &context, collection, &at.key, None).expect(WORKS);
        let merged =
            evaluate_linked_with_rows(&context, collection, working, (other.timeline, &document), &*shard.rows);
        let (catalog, documents) = (context.catalog.version, Vec::from_iter(merged.effect));
        shard.propose(
            self.now_ms,
            Effect::Documents(vec![Documents { catalog, documents, push: None, notes: merged.notes }]),
        );
        Some(merged.outcome)
    }

    /// The welcome for an edge whose cluster is away.
    #[must_use]
    pub fn welcome_moving(&self) -> Welcome {
        let (replay, is_move, has_lineages, cancels_originals) = (true, true, true, true);
        let linked = Some(LinkedRestore { replay, is_move, is_name_removed: false, has_lineages, cancels_originals });
        Welcome { restored: Some(Restored { replay: false, confirmed: Vec::new(), linked }), ..self.welcome() }
    }

    /// For each change of an edge, in their order, whether the document has it.
    #[must_use]
    pub fn contains(&self, at: &Address, changes: &[Version]) -> Vec<bool> {
        let (context, rows) = (self.context(), &*self.shards[0].rows);
        let collection = context.catalog.collection(&at.collection).expect("the collection exists");
        WorkingDocument::load(rows, &context, collection, &at.key, None).expect(WORKS).0.contains(changes)
    }

    /// The stranded documents.
    #[must_use]
    pub fn listed(&self) -> Vec<StrandedDocument> {
        let next = |after: Option<Nonce>| stranded::next(&*self.shards[0].rows, after).expect(WORKS);
        std::iter::successors(next(None), |last| next(Some(last.id()))).collect()
    }

    /// The cluster that a restore makes of this backup.
    #[must_use]
    pub fn restored(&self) -> Self {
        Self { timeline: Timeline::from_bytes([0xee; 16]), now_ms: self.now_ms + 1, renews: self.renews, ..self.copy() }
    }

    /// The same cluster after its next start, on a copy of its folder.
    #[must_use]
    pub fn copy(&self) -> Self {
        let Self { now_ms, cluster, timeline, starts, .. } = *self;
        let mut copy =
            Self { now_ms, cluster, timeline, starts: starts + 1, ..Self::new(1, Arc::clone(&self.resolvers)) };
        let (own, shard, mut rows) = (&self.shards[0], &mut copy.shards[0], Batch::new());
        for (key, row) in own.rows.scan(&KeyRange::all(), Limit::rows(usize::MAX), Direction::Forward).expect(WORKS) {
            rows.put(key, row);
        }
        shard.rows.commit(rows).expect(WORKS);
        (shard.header, shard.catalog, shard.index) = (own.header.clone(), own.catalog.clone(), own.index);
        copy
    }
}
