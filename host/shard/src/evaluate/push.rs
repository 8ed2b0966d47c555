//! Evaluates an edge's push. Each change gets a verdict. The new versions, the verdicts and the new watermark go into
//! one record.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use skerry_channel::authority::Authority;
use skerry_channel::change::{ChainMark, Change, Original};
use skerry_channel::limits::REFUSAL_CHARS_MAX;
use skerry_channel::message::{Push, Refusal, Verdict};
use skerry_channel::push::reapplied;
use skerry_channel::push::receiver::Watermark;
use skerry_model::Epoch;
use skerry_model::engine::json::OwnChanges;
use skerry_model::engine::json::has_claims;
use skerry_model::engine::{self, Author, Delta, Engine, MergeDocument, effective_time};
use skerry_model::ids::shard_of;
use skerry_model::policy::{EngineKind, Resolver};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_store::OrderedStore;

use super::attachments::NamingWrite;
use super::authors::PushAuthors;
use super::departed::BlindSave;
use super::refused::consumptions;
use super::reissue::Deduplication;
use super::renew::renew_if_overgrown;
use super::rights::WriteRights;
use super::schema::NextVersion;
use super::write::{repair, repair_and_list_twins, settled_view};
use super::{Context, WorkingDocument, not_now};
use crate::shard::DocumentId;
use crate::shard::catalog::Collection;
use crate::shard::format::Format;
use crate::shard::record::{Documents, LinkNote, PushEffect};

/// The result of evaluating a push.
pub struct PushEvaluation {
    /// The change for the log.
    pub documents: Documents,
    /// The documents, for the next evaluation.
    pub working_documents: Vec<WorkingDocument>,
}

impl PushEvaluation {
    /// The new watermark, with its preconditions.
    #[must_use]
    pub const fn effect(&self) -> &PushEffect {
        self.documents.push.as_ref().expect("a push moves its watermark")
    }
}

/// Decodes the changes of a push. A change that is invalid whatever its document contains is refused.
///
/// # Errors
/// A problem of kind `unavailable` if a change names a collection that this shard does not know yet. Then no change is
/// judged.
pub fn check_changes(context: &Context, push: &Push) -> Result<Vec<Result<Change, Refusal>>, Problem> {
    let changes: Vec<_> = push.changes.iter().enumerate().map(|(at, bytes)| check(context, push, at, bytes)).collect();
    // The edge has its catalog from shard 0, which may be ahead of this shard. The id of a collection is the catalog
    // version that created it.
    let known = context.catalog.version.get();
    let is_ahead = |change: &Change| u64::from(change.collection.get()) > known;
    if changes.iter().flatten().any(is_ahead) {
        return Err(not_now("this shard does not know the collection yet: try again".to_owned()));
    }
    Ok(changes)
}

/// The changes of a push for each document, with their positions in the push.
pub type ByDocument = BTreeMap<DocumentId, Vec<(usize, Change)>>;

/// Verdicts on some changes of a push, with their positions in the push.
#[derive(Default)]
pub struct Judged {
    /// The position of the first change to an epoch that has ended. If there is one, these verdicts are not used: the push
    /// is cut before that change, and judged again.
    ended: Option<usize>,
    verdicts: Vec<(usize, Verdict)>,
    working_documents: Vec<WorkingDocument>,
    originals: Vec<(usize, Original)>,
    notes: Vec<LinkNote>,
}

impl Judged {
    /// Refuses a whole push. The originals of its `changes` count as judged, so no copy of the folder can bring them again.
    #[must_use]
    pub fn refusing(changes: Vec<Result<Change, Refusal>>, refusals: &[Refusal]) -> Self {
        let verdicts = refusals.iter().cloned().map(Verdict::Refused).enumerate().collect();
        Self { verdicts, ..by_document(changes).1 }
    }

    pub(super) fn refuse(&mut self, at: usize, refusal: Refusal) {
        self.verdicts.push((at, Verdict::Refused(refusal)));
    }
}

/// Groups the changes of a push by document. Changes that are refused already get their verdicts.
#[must_use]
pub fn by_document(changes: Vec<Result<Change, Refusal>>) -> (ByDocument, Judged) {
    let mut judged = Judged::default();
    let mut by_document = ByDocument::new();
    for (at, change) in changes.into_iter().enumerate() {
        match change {
            Ok(change) => {
                judged.originals.extend(change.original.clone().map(|original| (at, original)));
                by_document.entry((change.collection, change.key.clone())).or_default().push((at, change));
            }
            Err(refusal) => judged.verdicts.push((at, Verdict::Refused(refusal))),
        }
    }
    (by_document, judged)
}

/// Judges the changes to some documents. Changes to different documents do not affect each other, so several threads
/// can judge parts of one push.
///
/// # Errors
/// A problem of kind `unavailable` if a plugin cannot run here now. Then no change is judged.
pub fn judge_documents_within(
    rows: &dyn OrderedStore,
    context: &Context,
    push: &Push,
    authority: &Authority,
    documents: Vec<(WorkingDocument, Vec<(usize, Change)>)>,
) -> Result<Judged, Problem> {
    let authors = PushAuthors::new(context, push);
    let working_documents = Vec::with_capacity(documents.len());
    let mut judged = Judged { working_documents, ..Judged::default() };
    let mut engines = BTreeMap::new();
    for (mut working, changes) in documents {
        let (id, _) = working.place();
        let (_, collection) = context.catalog.collection_by_id(id).expect("check has found the collection");
        let rights = WriteRights::new(authority, context, collection);
        let refused = match working.epoch() {
            Epoch::ERASED => Some(Refusal::erased()),
            _ => rights.check_present(&working).err().map(|problem| refusal(problem.kind, problem.detail)),
        };
        if let Some(verdict) = refused.map(Verdict::Refused) {
            judged.verdicts.extend(changes.iter().map(|(at, _)| (*at, verdict.clone())));
            continue;
        }
        let (engine, resolver) = match engines.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert((context.engine(collection)?, context.resolver(&collection.policy)?)),
        };
        let engine = engine.as_deref().expect("check has refused changes to strict collections");
        let author = authors.of(context, collection, &changes);
        let deduplication = Deduplication::new(context, collection, &working);
        let mut document = DocumentPush {
            rows,
            context,
            push,
            collection,
            rights,
            engine,
            author,
            deduplication,
            resolver: resolver.as_ref(),
        };
        for (at, change) in &changes {
            if !can_take(context, collection, &working, change)? {
                judged.ended = Some(judged.ended.map_or(*at, |first| first.min(*at)));
            }
        }
        if judged.ended.is_some() {
            continue;
        }
        judged.verdicts.extend(document.judge(&mut working, &changes)?);
        judged.notes.extend(document.deduplication.into_notes(&mut working));
        renew_if_overgrown(context, collection, &mut working);
        if working.head().is_none() {
            // An edge that creates many documents rarely writes to one of them again soon. To load such a document,
            // only this change has to be read.
            working.merge = None;
        }
        judged.working_documents.push(working);
    }
    Ok(judged)
}

/// Whether a change can be merged into a document, as far as their epochs are concerned.
fn can_take(
    context: &Context,
    collection: &Collection,
    working: &WorkingDocument,
    change: &Change,
) -> Result<bool, Problem> {
    if working.head().is_none() || change.epoch == working.epoch() || working.stays_deleted(&change.delta) {
        return Ok(true);
    }
    // An edge does not learn the epoch of a deleted document before it creates a new one. The first change of a document
    // builds on no other.
    let first = || {
        Ok::<_, Problem>(
            context.engine(collection)?.and_then(|it| it.version_of(None, std::slice::from_ref(&change.delta))),
        )
    };
    Ok(!working.exists && first()?.is_some())
}

/// Combines the verdicts on all changes of a push into one change for the log. The push ends at the mark `end`.
///
/// # Errors
/// The position of the first change that belongs to an ended epoch. Only the changes before it may be judged.
pub fn evaluate_push(
    context: &Context,
    known: Option<&Watermark>,
    push: &Push,
    end: ChainMark,
    parts: Vec<Judged>,
) -> Result<PushEvaluation, usize> {
    if let Some(ended) = parts.iter().filter_map(|part| part.ended).min() {
        return Err(ended);
    }
    let mut verdicts = vec![None; push.changes.len()];
    let (mut working_documents, mut originals, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    for part in parts {
        part.verdicts.into_iter().for_each(|(at, verdict)| verdicts[at] = Some(verdict));
        working_documents.extend(part.working_documents);
        originals.extend(part.originals);
        notes.extend(part.notes);
    }
    let verdicts = verdicts.into_iter().map(|verdict| verdict.expect("each change was judged")).collect();
    let follows = |known: &Watermark| match known.incarnation == push.incarnation {
        true => known.mark == push.start(),
        false => known.incarnation.number < push.incarnation.number,
    };
    assert!(known.is_none_or(follows), "a batch continues its watermark, so each change is judged once");
    let mut watermark = Watermark { judged_ms: context.now_ms, ..Watermark::after(known, push, end, verdicts) };
    notes.extend(consumptions(context, push, &watermark.verdicts));
    let mut reapplied = reapplied::spans(originals.iter().map(|(_, original)| original));
    if context.catalog.format < Format::QUERIES {
        watermark.clear_ranges();
    } else {
        for (at, original) in &originals {
            reapplied::add_verdict(&mut reapplied, original, &watermark.verdicts[*at]);
        }
    }
    let effect = PushEffect {
        replica: push.replica.clone(),
        expected: known.map(|known| (known.incarnation, known.mark)),
        watermark,
        reapplied,
    };
    let documents = working_documents.iter_mut().filter_map(WorkingDocument::effect).collect();
    let documents = Documents { catalog: context.catalog.version, documents, push: Some(effect), notes };
    Ok(PushEvaluation { documents, working_documents })
}

/// Decodes a change and checks everything that does not depend on its document.
fn check(context: &Context, push: &Push, at: usize, bytes: &[u8]) -> Result<Change, Refusal> {
    let change = Change::decode(bytes).map_err(|error| refusal(ProblemKind::Malformed, error.to_string()))?;
    let expected = push.first + at as u64;
    if change.sequence != expected {
        let detail = format!("the change has number {}, but its place in the batch is {expected}", change.sequence);
        return Err(refusal(ProblemKind::Malformed, detail));
    }
    match context.catalog.collection_by_id(change.collection) {
        None if u64::from(change.collection.get()) > context.catalog.version.get() => Ok(change),
        None => Err(refusal(ProblemKind::CollectionNotFound, "the collection was deleted".to_owned())),
        Some((name, collection)) if !collection.policy.merges() => {
            Err(refusal(ProblemKind::NotWritableHere, format!("collection {name} is strict: only the core writes it")))
        }
        Some((name, _)) if shard_of(name, &change.key, context.shards) != push.shard => {
            Err(refusal(ProblemKind::Malformed, format!("document {} is not in shard {}", change.key, push.shard)))
        }
        Some(_) => Ok(change),
    }
}

/// Why changes were not merged.
enum MergeFailure {
    /// The document has not changed.
    Refused(Refusal),
    /// The merge panicked. The document may be damaged and must not be used again.
    InDoubt,
    /// The changes cannot be merged here now, so no change of the push is judged.
    NotNow(Problem),
}

/// The result of merging changes.
struct MergedChanges {
    verdicts: Vec<(usize, Verdict)>,
    deltas: Vec<Delta>,
    time_ms: i64,
}

struct DocumentPush<'a> {
    rows: &'a dyn OrderedStore,
    context: &'a Context,
    push: &'a Push,
    collection: &'a Collection,
    rights: WriteRights<'a>,
    engine: &'a dyn Engine,
    author: &'a Author,
    deduplication: Deduplication<'a>,
    resolver: Option<&'a Arc<dyn Resolver>>,
}

impl DocumentPush<'_> {
    /// Judges all changes of the push to one document.
    fn judge(
        &mut self,
        working: &mut WorkingDocument,
        changes: &[(usize, Change)],
    ) -> Result<Vec<(usize, Verdict)>, Problem> {
        if let [(at, change)] = changes
            && self.deduplication.originals(self.push, *at).is_empty()
            && self.create(working, change)
        {
            return Ok(vec![(*at, Verdict::Accepted)]);
        }
        working.merge.get_or_insert_with(|| self.engine.empty());
        // The condition of a create-only change sees the changes before it, which may have deleted the document.
        let is_create_only = |(at, _): &(usize, Change)| Change::is_create_only(&self.push.changes[*at]);
        let mut verdicts = Vec::with_capacity(changes.len());
        for mut run in changes.chunk_by(|_, next| !is_create_only(next)) {
            if working.exists && is_create_only(&run[0]) {
                verdicts.push((run[0].0, Verdict::Refused(Refusal::already_exists())));
                // The engine refuses the later changes that build on this one.
                run = &run[1..];
            }
            verdicts.extend(self.judge_merged(working, run)?);
        }
        Ok(verdicts)
    }

    /// Creates a document from its first change without a merge, if the engine can. Returns whether it did.
    fn create(&self, working: &mut WorkingDocument, change: &Change) -> bool {
        if working.head().is_some() || (self.rights.has_rule() && has_claims(&change.delta)) {
            return false;
        }
        let now_ms = self.context.time_ms();
        // After a panic or a refusal, the merge gives the verdict.
        let first = catch_unwind(AssertUnwindSafe(|| {
            let first = self.engine.first_version(&change.delta, self.author, now_ms);
            let first = first.filter(|first| !self.rights.may_add_unproven(&first.view));
            first.filter(|first| self.rights.check_creation(&change.key, &first.view).is_ok())
        }));
        let Ok(Some(first)) = first else { return false };
        let plugin = self.context.catalog.digest(&self.collection.policy);
        working.create(self.author, effective_time(change.time_ms, now_ms), plugin, first);
        true
    }

    /// Merges all changes to one document into one version. If the result is not a valid document, judges each half of
    /// the changes by itself. So only the invalid changes are refused, and a few of them cost little time.
    ///
    /// A version for each change would need a view for each, whose cost grows with the size of the document.
    fn judge_merged(
        &mut self,
        working: &mut WorkingDocument,
        changes: &[(usize, Change)],
    ) -> Result<Vec<(usize, Verdict)>, Problem> {
        let (before, deduplication) = (scratch(working), self.deduplication.clone());
        let refusal = match self.take(&*before, working, changes)? {
            Ok(verdicts) => return Ok(verdicts),
            Err(refusal) => refusal,
        };
        (working.merge, self.deduplication) = (Some(before), deduplication);
        if let [(at, _)] = changes {
            return Ok(vec![(*at, Verdict::Refused(refusal))]);
        }
        let (first, second) = changes.split_at(changes.len() / 2);
        let mut verdicts = self.judge_merged(working, first)?;
        verdicts.extend(self.judge_merged(working, second)?);
        Ok(verdicts)
    }

    /// Merges changes into one new version. The inner error says why the result is not a valid document.
    fn take(
        &mut self,
        unmerged: &dyn MergeDocument,
        working: &mut WorkingDocument,
        changes: &[(usize, Change)],
    ) -> Result<Result<Vec<(usize, Verdict)>, Refusal>, Problem> {
        // Earlier changes of the push may have handed the document over.
        if let Err(Problem { kind, detail, .. }) = self.rights.check_present(working) {
            return Ok(Err(refusal(kind, detail)));
        }
        let before = unmerged.version();
        if changes.first().is_some_and(|(_, change)| working.stays_deleted(&change.delta)) {
            let detail = "the core does not have the document any more: it was deleted long ago";
            return Ok(Err(refusal(ProblemKind::DocumentNotFound, detail.to_owned())));
        }
        let blind = match self.blind_save(working, changes) {
            Ok(blind) => blind,
            Err(problem) if problem.kind == ProblemKind::Unavailable => return Err(problem),
            Err(problem) => return Ok(Err(refusal(problem.kind, problem.detail))),
        };
        let merged = match self.context.catalog.engine(&self.collection.policy) {
            EngineKind::Json if changes.len() > 1 => self.merge_all(working, changes),
            EngineKind::State if changes.len() > 1 => match self.merge_all(working, changes) {
                Err(MergeFailure::Refused(_)) => self.merge_each(working, changes),
                merged => merged,
            },
            EngineKind::Json | EngineKind::State | EngineKind::Strict => self.merge_each(working, changes),
        };
        let MergedChanges { verdicts, mut deltas, time_ms } = match merged {
            Ok(merged) if merged.deltas.is_empty() => return Ok(Ok(merged.verdicts)),
            Ok(merged) => merged,
            Err(MergeFailure::Refused(refusal)) => return Ok(Err(refusal)),
            Err(MergeFailure::NotNow(problem)) => return Err(problem),
            Err(MergeFailure::InDoubt) => {
                return Ok(Err(refusal(ProblemKind::Malformed, "the change cannot be merged".to_owned())));
            }
        };
        let pushed = deltas.len();
        let viewed = catch_unwind(AssertUnwindSafe(|| {
            deltas.extend(self.deduplication.after_push(
                (unmerged, working),
                (self.push, self.author),
                changes,
                &verdicts,
            )?);
            // The equal items of a blind save are those that its form has shown.
            let conclude = if blind.is_some() { repair } else { repair_and_list_twins };
            conclude(self.context, self.collection, working, self.resolver, &before, &mut deltas);
            let mut new = settled_view(self.context, self.collection, working, self.resolver, &mut deltas)?;
            if changes.len() == 1 {
                new = self.rights.without_refused_confirmations(working, self.resolver, (&before, &mut deltas), new)?;
            }
            blind.iter().try_for_each(|blind| blind.check(new.view.as_ref()))?;
            self.rights.check_result(working.key(), new.view.as_ref())?;
            let naming = NamingWrite { rows: self.rows, working, own: Some(OwnChanges::Of(&self.author.origin)) };
            let unproven = self.rights.check_files(naming, new.view.as_ref(), new.conflicts.open())?;
            let next = NextVersion { rights: self.rights, working, new: &new };
            next.check_pushed(self.push, changes)?;
            self.rights.judge_merged(working, &deltas[..pushed], new.view.as_ref())?;
            Ok::<_, Problem>((new, unproven))
        }));
        let (new, unproven) = match viewed {
            Ok(Ok(checked)) => checked,
            Ok(Err(problem)) if problem.kind == ProblemKind::Unavailable => return Err(problem),
            Ok(Err(problem)) => return Ok(Err(refusal(problem.kind, problem.detail))),
            Err(_panic) => return Ok(Err(refusal(ProblemKind::Internal, "the document cannot be viewed".to_owned()))),
        };
        if !working.exists && working.head().is_some() && new.view.is_some() {
            let (collection, key) = working.place();
            tracing::info!(%collection, %key, by = %self.author.origin.name(), "an edge has brought a deleted document back");
        }
        unproven.note_in(working);
        working.push(self.author, time_ms, new, Some(deltas));
        Ok(Ok(verdicts))
    }

    /// A blind save is judged by itself. So beside other changes it is refused, and the halves of the changes are judged again.
    fn blind_save(&self, working: &WorkingDocument, changes: &[(usize, Change)]) -> Result<Option<BlindSave>, Problem> {
        for (at, change) in changes {
            let sent = (&self.push.changes[*at][..], &change.delta);
            match BlindSave::of(self.rows, (self.collection, self.engine), working, sent)? {
                Some(_) if changes.len() > 1 => return Err(BlindSave::refusal()),
                Some(blind) => return Ok(Some(blind)),
                None => {}
            }
        }
        Ok(None)
    }

    /// Merges changes in one step, all of them or none. Merging each change by itself would cost as much as the
    /// document is large.
    fn merge_all(
        &self,
        working: &mut WorkingDocument,
        changes: &[(usize, Change)],
    ) -> Result<MergedChanges, MergeFailure> {
        let document = working.merge.as_mut().expect("a collection that merges has a merge document");
        let sent: Vec<_> = changes.iter().map(|(_, change)| &change.delta).collect();
        let now_ms = self.context.time_ms();
        let merged = catch_unwind(AssertUnwindSafe(|| document.merge_all_from(&sent, self.author, now_ms)));
        let deltas = merged.map_err(|_panic| MergeFailure::InDoubt)?;
        let deltas = deltas
            .ok_or_else(|| MergeFailure::Refused(refusal(ProblemKind::Refused, "not all of them fit".to_owned())))?;
        let verdict = if deltas.is_empty() { Verdict::Repeated } else { Verdict::Accepted };
        let verdicts = changes.iter().map(|(at, _)| (*at, verdict.clone())).collect();
        let time_ms = changes.last().map_or(0, |(_, change)| effective_time(change.time_ms, now_ms));
        Ok(MergedChanges { verdicts, deltas, time_ms })
    }

    /// Merges one change after the other.
    fn merge_each(
        &self,
        working: &mut WorkingDocument,
        changes: &[(usize, Change)],
    ) -> Result<MergedChanges, MergeFailure> {
        let mut merged = MergedChanges { verdicts: Vec::with_capacity(changes.len()), deltas: Vec::new(), time_ms: 0 };
        for (at, change) in changes {
            let verdict = match self.merge(working, change) {
                Ok(Some(delta)) => {
                    // The last state contains all earlier ones.
                    merged.deltas = vec![delta];
                    merged.time_ms = effective_time(change.time_ms, self.context.time_ms());
                    Verdict::Accepted
                }
                Ok(None) => Verdict::Repeated,
                Err(MergeFailure::Refused(refusal)) => Verdict::Refused(refusal),
                Err(failed) => return Err(failed),
            };
            merged.verdicts.push((*at, verdict));
        }
        Ok(merged)
    }

    /// Merges one change. Returns `None` if the document already had it.
    fn merge(&self, working: &mut WorkingDocument, change: &Change) -> Result<Option<Delta>, MergeFailure> {
        let document = working.merge.as_mut().expect("a collection that merges has a merge document");
        let before = document.version();
        let merged =
            catch_unwind(AssertUnwindSafe(|| document.merge_from(&change.delta, self.author, self.context.time_ms())));
        match merged {
            Ok(Ok(delta)) => Ok((document.version() != before || document.has_overruled_delete()).then_some(delta)),
            Ok(Err(error @ engine::Error::MissingDependency { .. })) if working.head().is_none() => {
                let detail = format!("the core does not have the document any more, or never had it: {error}");
                Err(MergeFailure::Refused(refusal(ProblemKind::DocumentNotFound, detail)))
            }
            Ok(Err(error @ engine::Error::MissingDependency { .. })) => {
                let detail = format!("it follows an edit of the document that the core has refused or lost: {error}");
                Err(MergeFailure::Refused(refusal(Problem::from(error).kind, detail)))
            }
            Ok(Err(error)) => {
                let problem = Problem::from(error);
                Err(match problem.kind {
                    ProblemKind::Unavailable => MergeFailure::NotNow(problem),
                    kind => MergeFailure::Refused(refusal(kind, problem.detail)),
                })
            }
            Err(_panic) => Err(MergeFailure::InDoubt),
        }
    }
}

fn scratch(working: &WorkingDocument) -> Box<dyn MergeDocument> {
    working.merge.as_ref().expect("a collection that merges has a merge document").scratch()
}

fn refusal(kind: ProblemKind, detail: String) -> Refusal {
    Refusal { kind: kind.name().to_owned(), detail: detail.chars().take(REFUSAL_CHARS_MAX).collect() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use skerry_channel::change::Chain;
    use skerry_model::ids::Nonce;
    use skerry_model::policy::{MergePolicy, Policy};
    use skerry_model::problem::Outcome;
    use skerry_model::{ClusterId, CollectionId, DocumentKey, Incarnation, Origin, PluginDigest, ShardId, Timeline};

    use super::*;
    use crate::evaluate::Health;
    use crate::evaluate::{RenewalRule, Resolvers};
    use crate::shard::catalog::{Catalog, CatalogStep};

    struct NoPlugins;

    impl Resolvers for NoPlugins {
        fn resolver(&self, _: PluginDigest) -> Result<Arc<dyn Resolver>, String> {
            Err("none".to_owned())
        }

        fn merge_policy(&self, _: PluginDigest) -> Result<Arc<dyn MergePolicy>, String> {
            Err("none".to_owned())
        }
    }

    fn create(name: &str) -> CatalogStep {
        let name = name.parse().unwrap();
        CatalogStep::CreateCollection {
            name,
            policy: Policy::Lww,
            template: None,
            text: Vec::new(),
            settle: false,
            inbox: None,
            local: false,
        }
    }

    /// Checks a change to this collection on a shard that has reached `catalog`.
    fn said(catalog: &Catalog, collection: u32) -> Result<Vec<Result<Change, Refusal>>, Problem> {
        let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([1; 16]) };
        let context = Context {
            catalog: Arc::new(catalog.clone()),
            cluster: ClusterId::from_bytes([1; 16]),
            shards: 1,
            timeline: Timeline::from_bytes([1; 16]),
            core: Author::new(Origin::core().into(), &incarnation),
            now_ms: 0,
            resolvers: Arc::new(NoPlugins),
            health: Arc::new(Health::default()),
            renewal: RenewalRule { history_bytes: usize::MAX, writers: usize::MAX, silence_ms: 0 },
            has_current_links: false,
        };
        let change = Change {
            sequence: 1,
            collection: CollectionId::new(collection),
            key: DocumentKey::new("d").unwrap(),
            epoch: Epoch::default(),
            time_ms: 0,
            delta: Delta::default(),
            original: None,
        };
        let push = Push {
            replica: Origin::new("shop").unwrap(),
            incarnation,
            timeline: context.timeline,
            shard: ShardId::new(0),
            first: 1,
            before: Chain::start(&Origin::new("shop").unwrap(), &incarnation, ShardId::new(0)),
            after: None,
            secret: None,
            is_ahead: false,
            changes: vec![change.encode().unwrap()],
        };
        check_changes(&context, &push)
    }

    #[test]
    fn a_change_waits_for_a_new_collection_and_is_refused_for_a_deleted_one() {
        let first = Catalog::default().after(&create("one"));
        let gone = first.after(&CatalogStep::DeleteCollection { name: "one".parse().unwrap() });
        let problem = said(&first, 3).unwrap_err();
        assert_eq!((problem.kind, problem.outcome), (ProblemKind::Unavailable, Some(Outcome::NotProposed)));
        assert!(said(&first, 1).unwrap()[0].is_ok());
        let refused = said(&gone, 1).unwrap();
        let kinds: BTreeSet<_> = refused.iter().map(|change| change.as_ref().unwrap_err().kind.as_str()).collect();
        assert_eq!(kinds, BTreeSet::from([ProblemKind::CollectionNotFound.name()]));
    }
}
