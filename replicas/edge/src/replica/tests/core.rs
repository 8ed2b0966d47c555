//! A minimal core: one log for all shards, and no Raft.

use std::collections::BTreeMap;
use std::sync::Arc;

use skerry_channel::change::Change;
use skerry_channel::message::{
    Batch, Catalog, ChainProgress, Collection, Document, Hello, LinkedRestore, MergeState, Pull, Pulled, Push, Pushed,
    Refusal, Restored, SequenceRuns, Verdict, Welcome,
};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::push::joint::{self, Findings, JointPush, NextStep, Plan, RefusedChange};
use skerry_channel::push::reapplied::{self, Reapplied};
use skerry_channel::push::receiver::{Judgement, Watermark, judge};
use skerry_channel::push::sender::Confirmed;
use skerry_channel::rights::Rights;
use skerry_model::engine::json::{JsonEngine, JsonSettings};
use skerry_model::engine::state::{self, StateEngine};
use skerry_model::engine::{self, Author, Delta, Engine, MergeDocument, Version, Write, WriteContext};
use skerry_model::ids::shard_of;
use skerry_model::policy::{Chooser, Policy, Resolver};
use skerry_model::problem::ProblemKind;
use skerry_model::request::Address;
use skerry_model::{
    CatalogVersion, ClusterId, CollectionId, DocumentKey, Epoch, Incarnation, Nonce, Ordinal, Origin, PluginDigest,
    Scn, ShardId, Timeline, VersionId, Writer,
};

type Place = (CollectionId, DocumentKey);

pub(crate) struct Core {
    cluster: ClusterId,
    pub(crate) timeline: Timeline,
    /// Whether edges send changes again that this core has lost.
    replay: bool,
    pub(crate) now_ms: u64,
    /// Changes to documents whose keys begin with this prefix are refused.
    pub(crate) refuses: Option<&'static str>,
    /// The number of documents in one batch of a copy.
    pub(crate) copy_step: usize,
    /// The number of documents in one batch of the feed.
    pub(crate) feed_step: usize,
    pub(crate) catalog: Catalog,
    pub(crate) resolver: Option<Arc<dyn Resolver>>,
    /// The number of batches that were judged, without repeated ones.
    pub(crate) judged: usize,
    shards: u16,
    last: u64,
    /// The feed does not reach back further than this.
    floor: VersionId,
    watermarks: BTreeMap<(Origin, ShardId), Watermark>,
    reapplied: BTreeMap<(Origin, ShardId), Vec<Reapplied>>,
    documents: BTreeMap<Place, CoreDocument>,
    /// The versions in which a document is deleted.
    deletes: Vec<VersionId>,
}

struct CoreDocument {
    document: Box<dyn MergeDocument>,
    epoch: Epoch,
    version: VersionId,
    log: Vec<(VersionId, Delta)>,
}

fn author() -> Author {
    Author::new(Origin::core().into(), &Incarnation { number: 1, nonce: Nonce::from_bytes([0; 16]) })
}

/// The verdicts end before the first change of an ended epoch.
fn found(part: &Push, verdicts: &[Verdict]) -> Findings {
    let keys: Vec<_> = part.changes.iter().map(|change| Change::decode(change).unwrap().key).collect();
    let refused = verdicts.iter().enumerate().filter_map(|(position, verdict)| {
        let Verdict::Refused(refusal) = verdict.clone() else { return None };
        let builds_on = keys[..position].iter().rposition(|key| *key == keys[position]);
        Some(RefusedChange { position, document: keys[position].to_string(), builds_on, refusal })
    });
    Findings { ended: Some(verdicts.len()).filter(|judged| *judged < keys.len()), refused: refused.collect() }
}

impl Core {
    pub(crate) fn new(shards: u16) -> Self {
        let mut core = Self {
            cluster: ClusterId::from_bytes([1; 16]),
            timeline: Timeline::from_bytes([2; 16]),
            replay: false,
            now_ms: 1_000_000,
            refuses: None,
            copy_step: usize::MAX,
            feed_step: usize::MAX,
            catalog: Catalog { version: CatalogVersion::new(0), collections: Vec::new() },
            resolver: None,
            judged: 0,
            shards,
            last: 0,
            floor: VersionId::ZERO,
            watermarks: BTreeMap::new(),
            reapplied: BTreeMap::new(),
            documents: BTreeMap::new(),
            deletes: Vec::new(),
        };
        core.set_collection(1, "items", Policy::Lww, None);
        core.set_collection(2, "ledger", Policy::Strict, None);
        core
    }

    pub(crate) fn set_collection(&mut self, id: u32, name: &str, policy: Policy, plugin: Option<PluginDigest>) {
        let id = CollectionId::new(id);
        let collection = Collection {
            id,
            name: name.parse().unwrap(),
            policy,
            plugin,
            world: None,
            template: None,
            text: Vec::new(),
            schema: None,
            settle: false,
            inbox: None,
            birth: None,
            is_local: false,
            profile: None,
            plain_writers: false,
            indexes: Vec::new(),
        };
        self.catalog.collections.retain(|other| other.name != collection.name);
        self.catalog.collections.push(collection);
        self.catalog.version = self.catalog.version.next();
    }

    pub(crate) fn delete_collection(&mut self, name: &str) {
        self.catalog.collections.retain(|collection| collection.name.as_str() != name);
        self.catalog.version = self.catalog.version.next();
        let kept: Vec<_> = self.catalog.collections.iter().map(|collection| collection.id).collect();
        self.documents.retain(|(id, _), _| kept.contains(id));
    }

    /// A copy of this core on another timeline, as a restore creates it.
    pub(crate) fn restored(&self, timeline: u8, replay: bool) -> Self {
        let held = |held: &CoreDocument| CoreDocument {
            document: held.document.scratch(),
            epoch: held.epoch,
            version: held.version,
            log: held.log.clone(),
        };
        Self {
            timeline: Timeline::from_bytes([timeline; 16]),
            replay,
            catalog: self.catalog.clone(),
            resolver: self.resolver.clone(),
            watermarks: self.watermarks.clone(),
            reapplied: self.reapplied.clone(),
            documents: self.documents.iter().map(|(place, document)| (place.clone(), held(document))).collect(),
            deletes: self.deletes.clone(),
            ..*self
        }
    }

    /// A linked cluster that has got all documents of this one.
    pub(crate) fn linked(&self) -> Self {
        let mut linked = Self { cluster: ClusterId::from_bytes([9; 16]), ..self.restored(99, false) };
        linked.watermarks.clear();
        linked.reapplied.clear();
        linked.catalog.collections.iter_mut().for_each(|shared| shared.birth = Some(Nonce::from_bytes([1; 16])));
        linked
    }

    pub(crate) fn includes(&self, at: &Address, version: &Version) -> bool {
        self.scratch(&(CollectionId::new(1), at.key.clone())).includes(version)
    }

    /// Replaces the history of a JSON document by one change.
    pub(crate) fn begin_epoch(&mut self, key: &str) {
        let (place, content) = ((CollectionId::new(1), key.parse().unwrap()), self.view(key).unwrap());
        // With the same time and content, the change would be the first one of the old history.
        self.now_ms += 1_000;
        // Only a long history is replaced.
        self.write(key, &super::put(serde_json::json!({ "padding": content.to_string().repeat(200) })));
        self.write(key, &super::put(content));
        let CoreDocument { mut document, epoch: ended, .. } = self.documents.remove(&place).unwrap();
        let time_ms = i64::try_from(self.now_ms).unwrap();
        let context = WriteContext { author: &author(), time_ms, number: None, base: None, seen: None };
        let (next, delta) = document.renewed(&context, Chooser::Lww).unwrap().unwrap();
        self.commit(place.clone(), next, delta);
        self.documents.get_mut(&place).unwrap().epoch = ended.next();
    }

    pub(crate) fn erase(&mut self, key: &str) {
        let place = (CollectionId::new(1), key.parse().unwrap());
        self.documents.remove(&place);
        self.commit(place.clone(), self.scratch(&place), Delta::default());
        let erased = self.documents.get_mut(&place).unwrap();
        erased.epoch = Epoch::ERASED;
        erased.log.clear();
    }

    pub(crate) fn welcome(&self, hello: &Hello) -> Welcome {
        let confirmed = |shard: u16| {
            let known = self.watermarks.get(&(hello.replica.clone(), ShardId::new(shard)));
            known.map(|known| ChainProgress {
                confirmed: Confirmed { incarnation: known.incarnation, mark: known.mark },
                batch_first: known.batch_first,
                verdicts: known.verdicts.clone(),
            })
        };
        let restored = hello.timeline.filter(|known| *known != self.timeline);
        let is_move = hello.cluster.is_some_and(|known| known != self.cluster);
        Welcome {
            protocol: hello.protocol,
            may: Rights::all(),
            restored: restored.map(|_| Restored {
                linked: is_move.then_some(LinkedRestore {
                    cancels_originals: false,
                    replay: true,
                    is_move,
                    is_name_removed: false,
                    has_lineages: false,
                }),
                replay: self.replay,
                confirmed: (0..self.shards).map(confirmed).collect(),
            }),
            cluster: self.cluster,
            timeline: self.timeline,
            shards: self.shards,
            now_ms: self.now_ms,
            catalog: self.catalog.clone(),
        }
    }

    /// A write by a client of the core.
    pub(crate) fn write(&mut self, key: &str, write: &Write) {
        let place = (CollectionId::new(1), key.parse().unwrap());
        let (author, mut document) = (author(), self.scratch(&place));
        let seen = document.view(Chooser::Lww).unwrap().view.map(|view| view.object().unwrap());
        let time_ms = i64::try_from(self.now_ms).unwrap();
        let context = WriteContext { author: &author, time_ms, number: None, base: None, seen: seen.as_ref() };
        let delta = document.apply(write, &context).unwrap().unwrap();
        self.commit(place, document, delta);
    }

    /// Deletes the last trace of a deleted document, as at the end of the rejoin window.
    pub(crate) fn forget(&mut self, key: &str) {
        self.floor = self.last_version();
        self.documents.remove(&(CollectionId::new(1), key.parse().unwrap()));
    }

    pub(crate) fn view(&self, key: &str) -> Option<serde_json::Value> {
        let held = self.documents.get(&(CollectionId::new(1), key.parse().unwrap()))?;
        let view = held.document.view(Chooser::Lww).unwrap().view?;
        Some(serde_json::Value::Object(view.object().unwrap()))
    }

    fn scratch(&self, place: &Place) -> Box<dyn MergeDocument> {
        let collection = self.catalog.collections.iter().find(|collection| collection.id == place.0);
        let empty = || match collection.and_then(|collection| state::built_in(&collection.policy)) {
            Some(policy) => StateEngine::new(policy).empty(),
            None => JsonEngine::new(JsonSettings::default()).unwrap().empty(),
        };
        self.documents.get(place).map_or_else(empty, |held| held.document.scratch())
    }

    fn commit(&mut self, place: Place, document: Box<dyn MergeDocument>, delta: Delta) {
        self.last += 1;
        let scn = Scn::from_bits((self.now_ms << 16) + self.last);
        let version = VersionId { scn, ordinal: Ordinal { index: self.last, position: 0 } };
        let (epoch, mut log) = self.documents.remove(&place).map(|held| (held.epoch, held.log)).unwrap_or_default();
        log.push((version, delta));
        self.deletes.extend(document.view(Chooser::Lww).unwrap().view.is_none().then_some(version));
        self.documents.insert(place, CoreDocument { document, epoch, version, log });
    }

    pub(crate) fn push(&mut self, push: &Push) -> Pushed {
        self.judge(push, None)
    }

    /// Tries each plan on a copy of this core.
    pub(crate) fn joint_push(&mut self, joint: &JointPush) -> Vec<Option<Pushed>> {
        joint.check().unwrap();
        let mut plan = joint.first_plan();
        loop {
            let mut copy = Self { timeline: self.timeline, ..self.restored(0, self.replay) };
            let (mut taken, mut others, mut findings) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
            for part in joint.prefix(plan.count()) {
                let refusals =
                    if let Plan::Refuse(causes) = &plan { Some(joint.refusals(part.shard, causes)) } else { None };
                let (before, answer) = (copy.judged, copy.judge(&part, refusals));
                match &answer {
                    Pushed::Judged { verdicts, .. } if copy.judged > before => {
                        findings.push((part.shard, found(&part, verdicts)))
                    }
                    Pushed::EpochEnded { .. } => findings.push((part.shard, found(&part, &[]))),
                    _ => drop(others.insert(part.shard, answer.clone())),
                }
                taken.insert(part.shard, answer);
            }
            let mut answers = match joint::decide(joint, plan.count(), &findings) {
                _ if !others.is_empty() => others,
                NextStep::Rebase(shards) => {
                    shards.into_iter().map(|id| (id, Pushed::EpochEnded { published: self.newest(id) })).collect()
                }
                NextStep::Commit(next) if next != plan && matches!(plan, Plan::Accept(_)) => {
                    plan = next;
                    continue;
                }
                NextStep::Commit(_) => {
                    *self = copy;
                    taken
                }
            };
            return joint.parts.iter().map(|part| answers.remove(&part.shard)).collect();
        }
    }

    fn judge(&mut self, push: &Push, refusals: Option<Vec<Refusal>>) -> Pushed {
        if push.timeline != self.timeline {
            return Pushed::OtherTimeline { timeline: self.timeline };
        }
        let who = (push.replica.clone(), push.shard);
        match judge(self.watermarks.get(&who), push) {
            Judgement::Answer(mut answer) => {
                if let Pushed::Fork { runs, .. } | Pushed::Elsewhere { runs, .. } = &mut answer {
                    *runs = self.runs(&push.replica, push.shard);
                }
                answer
            }
            Judgement::Take(mark) => {
                let changes: Vec<_> = push.changes.iter().map(|change| Change::decode(change).unwrap()).collect();
                match changes.iter().position(|change| refusals.is_none() && self.has_ended(change)) {
                    Some(0) => return Pushed::EpochEnded { published: self.newest(push.shard) },
                    Some(ended) => return self.push(&Push { changes: push.changes[..ended].to_vec(), ..push.clone() }),
                    None => {}
                }
                let mut spans = reapplied::spans(changes.iter().filter_map(|change| change.original.as_ref()));
                let firsts = spans.iter().map(|span| (&span.replica, span.incarnation, span.first));
                for (replica, incarnation, first) in firsts.chain([(&push.replica, push.incarnation, push.first)]) {
                    let runs = self.runs(replica, push.shard);
                    if runs.has(&incarnation, first) {
                        return Pushed::Fork { incarnation: push.incarnation, runs };
                    }
                }
                self.judged += 1;
                let verdicts: Vec<_> = match refusals {
                    Some(refusals) => refusals.into_iter().map(Verdict::Refused).collect(),
                    None => push.changes.iter().map(|change| self.verdict(push, change)).collect(),
                };
                for (change, verdict) in changes.iter().zip(&verdicts) {
                    if let Some(original) = &change.original {
                        reapplied::add_verdict(&mut spans, original, verdict);
                    }
                }
                for span in spans {
                    let known = self.reapplied.entry((span.replica.clone(), push.shard)).or_default();
                    *known = reapplied::after(known.clone(), &span);
                }
                let watermark = Watermark::after(self.watermarks.get(&who), push, mark, verdicts.clone());
                self.watermarks.insert(who, watermark);
                Pushed::Judged { mark, verdicts, published: self.newest(push.shard), takes_ahead: false }
            }
        }
    }

    fn runs(&self, replica: &Origin, shard: ShardId) -> SequenceRuns {
        let who = (replica.clone(), shard);
        let reapplied = self.reapplied.get(&who).cloned().unwrap_or_default();
        SequenceRuns { reapplied, ..self.watermarks.get(&who).map(Watermark::runs).unwrap_or_default() }
    }

    fn has_ended(&self, change: &Change) -> bool {
        self.documents.get(&(change.collection, change.key.clone())).is_some_and(|held| held.epoch != change.epoch)
    }

    fn last_version(&self) -> VersionId {
        self.documents.values().map(|held| held.version).fold(self.floor, VersionId::max)
    }

    /// The newest version in a shard.
    fn newest(&self, shard: ShardId) -> Option<VersionId> {
        let is_of = |(id, key): &Place| {
            let collection = self.catalog.collections.iter().find(|collection| collection.id == *id);
            collection.is_some_and(|collection| shard_of(&collection.name, key, self.shards) == shard)
        };
        self.documents.iter().filter(|(place, _)| is_of(place)).map(|(_, held)| held.version).max()
    }

    fn verdict(&mut self, push: &Push, frame: &[u8]) -> Verdict {
        let refused = |kind: &str, detail: String| Verdict::Refused(Refusal { kind: kind.to_owned(), detail });
        let change = Change::decode(frame).unwrap();
        let place = (change.collection, change.key.clone());
        if !self.catalog.collections.iter().any(|collection| collection.id == change.collection) {
            return refused("collection-gone", "The collection is gone.".to_owned());
        }
        if self.refuses.is_some_and(|prefix| change.key.as_str().starts_with(prefix)) {
            return refused("refused", "Not this one.".to_owned());
        }
        let author = Author::new(Writer::edge(&push.replica, self.cluster), &push.incarnation);
        let mut document = self.scratch(&place);
        if Change::is_create_only(frame) && document.view(Chooser::Lww).unwrap().view.is_some() {
            return Verdict::Refused(Refusal::already_exists());
        }
        let before = document.version();
        let now_ms = i64::try_from(self.now_ms).unwrap();
        match document.merge_from(&change.delta, &author, now_ms) {
            Ok(_) if document.version() == before => Verdict::Repeated,
            Ok(delta) => {
                self.commit(place, document, delta);
                Verdict::Accepted
            }
            Err(error @ engine::Error::MissingDependency { .. }) if !self.documents.contains_key(&place) => {
                refused(ProblemKind::DocumentNotFound.name(), error.to_string())
            }
            Err(error) => refused("refused", error.to_string()),
        }
    }

    pub(crate) fn pull(&self, pull: &Pull) -> Pulled {
        let catalog = (pull.catalog != self.catalog.version).then(|| self.catalog.clone());
        let cursors = pull.cursors.iter().filter(|cursor| cursor.timeline == self.timeline).cloned();
        let (too_old, cursors): (Vec<_>, Vec<_>) = cursors.partition(|cursor| match cursor.position {
            Position::Feed { after } => after < self.floor,
            Position::Start | Position::Copy { .. } => false,
        });
        let batches = cursors.iter().filter_map(|cursor| self.batch(pull, cursor)).collect();
        Pulled { batches, too_old, catalog, timeline: self.timeline, went_back: false }
    }

    fn batch(&self, pull: &Pull, from: &Cursor) -> Option<Batch> {
        let name = |id: CollectionId| {
            self.catalog.collections.iter().find(|collection| collection.id == id).map(|found| found.name.clone())
        };
        let mine = |place: &Place| {
            name(place.0).is_some_and(|name| {
                shard_of(&name, &place.1, self.shards) == from.shard && pull.subscription.covers(&name, &place.1)
            })
        };
        let newest = self.last_version();
        let (documents, position, more) = match &from.position {
            Position::Feed { after } => {
                let changed = self.documents.iter().filter(|(place, held)| held.version > *after && mine(place));
                let mut changed: Vec<_> = changed.collect();
                changed.sort_by_key(|(_, held)| held.version);
                let more = changed.len() > self.feed_step;
                changed.truncate(self.feed_step);
                let to = if more { changed.last()?.1.version } else { newest };
                let documents: Vec<_> =
                    changed.into_iter().map(|(place, held)| self.published(place, held, *after)).collect();
                if documents.is_empty() {
                    return None;
                }
                (documents, Position::Feed { after: to }, more)
            }
            Position::Start | Position::Copy { .. } => {
                let (feed_after, after) = match &from.position {
                    Position::Copy { feed_after, after } => (*feed_after, Some(after.clone())),
                    Position::Start | Position::Feed { .. } => (newest, None),
                };
                let rest = self.documents.iter().filter(|(place, held)| {
                    let live = held.document.view(Chooser::Lww).unwrap().view.is_some();
                    (live || held.version > feed_after)
                        && mine(place)
                        && after.as_ref().is_none_or(|after| *place > after)
                });
                let rest: Vec<_> = rest.collect();
                let more = rest.len() > self.copy_step;
                let step: Vec<_> = rest.into_iter().take(self.copy_step).collect();
                let position = match step.last() {
                    Some((place, _)) if more => Position::Copy { feed_after, after: (*place).clone() },
                    _ => Position::Feed { after: feed_after },
                };
                let documents =
                    step.into_iter().map(|(place, held)| self.published(place, held, VersionId::ZERO)).collect();
                (documents, position, more)
            }
        };
        Some(Batch {
            from: from.clone(),
            to: Cursor { position, ..from.clone() },
            documents,
            gone: None,
            more,
            counted: None,
            is_compact: false,
        })
    }

    fn published(&self, place: &Place, held: &CoreDocument, after: VersionId) -> Document {
        let collection = self.catalog.collections.iter().find(|collection| collection.id == place.0).unwrap();
        let chooser = match &self.resolver {
            Some(resolver) if collection.plugin.is_some() => Chooser::Resolver(resolver.as_ref()),
            _ => Chooser::Lww,
        };
        let viewed = held.document.view(chooser).unwrap();
        // An edge may lack a document that was deleted at its cursor.
        let before = held.log.iter().rfind(|(version, _)| *version <= after);
        let was_deleted = before.is_some_and(|(version, _)| self.deletes.contains(version));
        let after = if was_deleted { VersionId::ZERO } else { after };
        let deltas = held.log.iter().filter(|(version, _)| *version > after).map(|(_, delta)| delta.clone()).collect();
        Document {
            collection: place.0,
            key: place.1.clone(),
            epoch: held.epoch,
            version: held.version,
            view: viewed.view,
            plugin: collection.plugin,
            conflicts: viewed.conflicts,
            fallback: viewed.fallback,
            merge: Some(MergeState { saved: None, patches: Vec::new(), deltas, seen: Some(held.document.version()) }),
            withheld: None,
            echo: None,
        }
    }
}
