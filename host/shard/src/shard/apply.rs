//! Applies a log record: checks its preconditions, assigns its SCN and installs its rows. The result must be the same
//! on every node. So this code runs no engine and no plugin, and reads no clock. It looks into views only for
//! [`indexes`]. Every record has a result.

mod changes;
mod compat;
mod documents;
mod erasures;
mod links;
mod refused;
mod torn;

use std::collections::BTreeSet;

use bytes::Bytes;
use skerry_model::automerge_id::AutomergeId;
use skerry_model::ids::ScnExhausted;
use skerry_model::policy::EngineKind;
use skerry_model::{CatalogVersion, ClusterId, CollectionId, DocumentKey, Epoch, PluginDigest, Scn, VersionId};
use skerry_store::{Batch, Direction, KeyRange, Limit, OrderedStore};

use self::changes::{ChangeInstaller, forget_answers};
use super::catalog::change::CatalogChange;
use super::catalog::{Catalog, CatalogStep};
use super::finished::{FinishedChange, FinishedChanges};
use super::format::Format;
use super::intents::{Access, Intents, StandingIntents};
use super::keys::clock::RetentionClock;
use super::keys::ended::Ended;
use super::keys::head::Head;
use super::keys::header::Header;
use super::keys::horizon::Horizon;
use super::keys::{
    archived, attachment, audit, automerge, block, catalog, change, clock, decision, edge, ended, erasure, feed,
    file_notes, fold, head, horizon, issuers, lineage, plugin, token, tombstone, version,
};
use super::log_effect::{LogEffect, LogRecord, RepeatableEffect};
use super::record::{Applied, Effect};
use super::transaction::IntentId;
use super::{DocumentId, conflicts, indexes, read};
use crate::shard::limits::{DELTAS_STEP_BYTES, DOCUMENT_BYTES_FORGOTTEN, DOCUMENT_ROWS_FORGOTTEN, FEED_STEP};
use crate::shard::mistake::Mistake;

pub use self::compat::apply;

/// Why the node must stop: its rows are damaged, or the shard has no SCN left.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Read(#[from] read::Error),
    #[error(transparent)]
    Exhausted(#[from] ScnExhausted),
}

/// What a record does to a shard.
#[derive(Debug)]
pub struct Application {
    /// The rows to install, without the header row.
    pub batch: Batch,
    /// The result for the node that proposed the record.
    pub applied: Applied,
    pub scn: Scn,
    /// The new catalog, if the record changed it.
    pub catalog: Option<Catalog>,
    /// The cluster and its new timeline, if the record began one.
    pub founded: Option<(ClusterId, skerry_model::Timeline)>,
    pub conflicts: Conflicts,
    pub new_intents: Vec<(IntentId, StandingIntents)>,
    pub ended_intents: BTreeSet<IntentId>,
    /// The documents that got their new versions from intents.
    pub settled: Vec<DocumentId>,
}

impl Application {
    /// A record that has changed nothing so far.
    fn new(scn: Scn) -> Self {
        Self {
            batch: Batch::new(),
            applied: Applied::Stale,
            scn,
            catalog: None,
            founded: None,
            conflicts: Vec::new(),
            new_intents: Vec::new(),
            ended_intents: BTreeSet::new(),
            settled: Vec::new(),
        }
    }
}

/// A shard before a record.
#[derive(Clone, Copy)]
pub struct ShardView<'a> {
    pub header: &'a Header,
    pub catalog: &'a Catalog,
    pub intents: &'a Intents,
    pub rows: &'a dyn OrderedStore,
}

/// For each document, its collection and what happened to its conflicts. Documents without a change are missing.
pub type Conflicts = Vec<(CollectionId, ConflictCounts)>;

/// How many conflicts were opened and settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ConflictCounts {
    pub opened: u64,
    pub settled: u64,
    /// New versions in which the built-in order decided, because the resolver did not.
    pub fallbacks: u64,
}

/// Computes what the record at `index` changes in a shard.
///
/// # Errors
/// [`Error`]: the node must stop.
#[doc(hidden)]
pub fn apply_record(shard: ShardView<'_>, index: u64, record: &LogRecord) -> Result<Application, Error> {
    let scn = Scn::assign(shard.header.scn, record.proposed)?;
    let catalog_scn = if record.is_migrated() { Scn::ZERO } else { scn };
    let application = match &record.effect {
        LogEffect::Base(effect) => apply_base(shard, effect, Position { index, scn, catalog_scn })?,
        LogEffect::Setting(version, step) => {
            change_catalog(shard, *version, step.clone().into(), Position { index, scn, catalog_scn })?
        }
        LogEffect::Repeatable(effect) => apply_repeatable(shard, effect, scn)?,
    };
    assert!(application.scn > shard.header.scn, "the SCNs of a shard increase strictly");
    assert!(
        application
            .catalog
            .as_ref()
            .is_none_or(|next| next.version == shard.catalog.version.next() && next.format >= shard.catalog.format),
        "a record takes the catalog one step further, and never to an older format"
    );
    Ok(application)
}

/// Where a record is in its log.
#[derive(Clone, Copy)]
struct Position {
    index: u64,
    scn: Scn,
    /// The SCN that a step of the catalog stores. Those of release 0.1.0 have none.
    catalog_scn: Scn,
}

fn change_catalog(
    ShardView { catalog: known, rows, .. }: ShardView<'_>,
    version: CatalogVersion,
    change: CatalogChange,
    Position { scn, catalog_scn, .. }: Position,
) -> Result<Application, Error> {
    if version != known.version.next() {
        return Ok(Application::new(scn));
    }
    let mut batch = Batch::new();
    let next = known.after_change(&change);
    for digest in next.gone_since(known) {
        forget_component(&mut batch, rows, digest)?;
    }
    if next.archive != known.archive {
        batch.delete(archived::key());
    }
    if known.format < Format::CONSOLE && next.format >= Format::CONSOLE {
        conflicts::build_step(&mut batch, rows, &head::all())?;
    }
    if known.format < Format::CUSTODY && next.format >= Format::CUSTODY {
        clock::write(&mut batch, RetentionClock::at(scn.millis()));
    }
    if let CatalogChange::Base(CatalogStep::Edge { name, command }) = &change {
        links::steer_edge(&mut batch, rows, (name, *command), scn)?;
    }
    indexes::follow_catalog(&mut batch, rows, known, &next)?;
    links::note_new_ids(&mut batch, known, &next, &change);
    catalog::write_change(&mut batch, &next, change, catalog_scn);
    Ok(Application { batch, applied: Applied::Installed { scn }, catalog: Some(next), ..Application::new(scn) })
}

fn apply_repeatable(shard: ShardView<'_>, effect: &RepeatableEffect, scn: Scn) -> Result<Application, Error> {
    let rows = shard.rows;
    let mut batch = Batch::new();
    match effect {
        RepeatableEffect::ListWork(offered) => refused::list(&mut batch, rows, offered)?,
        RepeatableEffect::DiscardWork(ids) => refused::discard(&mut batch, rows, ids)?,
        RepeatableEffect::DecideWork(decisions) => refused::decide(&mut batch, rows, decisions, scn)?,
        RepeatableEffect::HideHistory(all) => erasures::hide_history(&mut batch, rows, all)?,
        RepeatableEffect::RemoveViews(all) => erasures::remove_views(&mut batch, rows, all)?,
        RepeatableEffect::Scrubbed { node, timeline, up_to } => {
            erasure::write_scrub(&mut batch, (*node, *timeline), *up_to, scn);
        }
        RepeatableEffect::File(change) => attachment::apply(&mut batch, rows, change, scn, shard.catalog.format)?,
        RepeatableEffect::NoteFiles(note) => file_notes::write(&mut batch, note),
        RepeatableEffect::Clock(event) => {
            if let Some(before) = clock::read(rows)? {
                clock::write(&mut batch, before.after(*event));
            }
        }
        RepeatableEffect::Block(next) => block::apply(&mut batch, rows, next)?,
        RepeatableEffect::ListTorn(documents) => torn::list(&mut batch, shard, documents)?,
        RepeatableEffect::FileCursor { cluster, is_pull, position } => {
            batch.put(attachment::cursor_key(*cluster, *is_pull), position.clone());
        }
    }
    Ok(Application { batch, applied: Applied::Installed { scn }, ..Application::new(scn) })
}

fn apply_base(shard: ShardView<'_>, effect: &Effect, position: Position) -> Result<Application, Error> {
    let ShardView { header, catalog: known, rows, .. } = shard;
    let Position { index, scn, .. } = position;
    let mut batch = Batch::new();
    let mut founded = None;
    let installed = match effect {
        Effect::Found { cluster, timeline } => {
            let line = (*cluster, *timeline);
            let begins = header.cluster != Some(line);
            founded = begins.then_some(line);
            if begins {
                // The archive has a folder for each timeline.
                batch.delete(archived::key());
            }
            begins
        }
        Effect::Finished(changes) => return install_writes(shard, scn, index, changes),
        Effect::Documents(changes) => return install_writes(shard, scn, index, &changes.clone().into()),
        Effect::Changes(changes) => {
            let writes = changes.iter().map(|change| change.writes().cloned().map(FinishedChange::from));
            let writes: Vec<_> = writes.map(Option::unwrap_or_default).collect();
            let mut installer = ChangeInstaller::new(shard, scn, index);
            changes.iter().zip(&writes).try_for_each(|(change, writes)| installer.install(change, writes))?;
            return Ok(installer.finish());
        }
        Effect::ForgetDecisions(attempts) => {
            let old = attempts.iter().filter(|attempt| attempt.kept_until() <= scn);
            old.for_each(|attempt| batch.delete(decision::key(attempt)));
            true
        }
        Effect::ForgetAnswers { before } => {
            forget_answers(&mut batch, rows, *before)?;
            true
        }
        Effect::Catalog { version, step } => return change_catalog(shard, *version, step.clone().into(), position),
        Effect::ForgetFeed { up_to } => {
            let holds = *up_to > feed::floor::<read::Error>(rows)?;
            if holds {
                let stopped = forget_feed(&mut batch, shard, *up_to)?;
                batch.put(feed::floor_key(), feed::encode_floor(stopped.unwrap_or(*up_to)));
            }
            holds
        }
        Effect::Forget(to) => {
            let from = horizon::read::<read::Error>(rows)?;
            let holds = to.deleted > from.deleted;
            if holds {
                let stopped = forget_versions(&mut batch, shard, (from.deleted, to.deleted))?;
                let deleted = stopped.unwrap_or(to.deleted);
                batch.put(horizon::key(), horizon::encode(&Horizon { deleted, ..*to }));
            }
            holds
        }
        effect @ (Effect::ForgetCollection(collection) | Effect::ForgetCollectionFrom(collection, _)) => {
            let holds = known.collection_by_id(*collection).is_none();
            let first = if let Effect::ForgetCollectionFrom(_, key) = effect { Some(key) } else { None };
            if holds {
                forget_documents(&mut batch, shard, *collection, first)?;
            }
            holds
        }
        Effect::ForgetEpoch(end) => {
            let ended = rows.get(&ended::key(*end)).map_err(read::Error::from)?;
            if let Some(row) = &ended {
                forget_epoch(&mut batch, shard, *end, &ended::decode(row).map_err(read::Error::from)?)?;
            }
            ended.is_some()
        }
        Effect::IndexConflicts => {
            let unindexed = conflicts::unindexed(rows)?;
            unindexed.map(|heads| conflicts::build_step(&mut batch, rows, &heads)).transpose()?.is_some()
        }
        Effect::IndexAutomergeIds => links::index_ids(&mut batch, rows, known)?,
        Effect::AdvanceIndex(collection, id) => indexes::advance(&mut batch, shard, *collection, *id)?,
        Effect::Pulled(effect) => links::install_pull(&mut batch, rows, effect)?,
        Effect::PluginChunk { digest, chunk, chunks, bytes } => {
            batch.put(plugin::chunk_key(*digest, *chunk), bytes.clone());
            if chunk + 1 == *chunks {
                let size = u64::from(*chunk) * crate::shard::limits::PLUGIN_CHUNK_BYTES as u64 + bytes.len() as u64;
                batch.put(plugin::key(*digest), plugin::encode(&plugin::Plugin { bytes: size, chunks: *chunks }));
            }
            true
        }
        Effect::Token { id, token: new } => {
            let key = token::key(*id);
            let is_known = rows.get(&key).map_err(read::Error::from)?.is_some();
            match new {
                Some(new) if !is_known => batch.put(key, token::encode(new)),
                None if is_known => batch.delete(key),
                Some(_) | None => {}
            }
            is_known != new.is_some()
        }
        Effect::Edge { name, before, after, with } => {
            let has = |key: Bytes, row: Option<Bytes>| Ok::<_, read::Error>(rows.get(&key)? == row);
            let is_same = has(edge::key(name), before.as_deref().map(edge::encode))?;
            let holds = is_same
                && match with {
                    Some(used) => has(token::key(used.id), Some(token::encode(&used.before)))?,
                    None => true,
                };
            if holds {
                batch.put(edge::key(name), edge::encode(after));
                if let Some(used) = with {
                    batch.put(token::key(used.id), token::encode(&used.after));
                }
            }
            holds
        }
        Effect::Issuers(next) => {
            let row = rows.get(&issuers::key()).map_err(read::Error::from)?;
            let holds = issuers::decode(row.as_deref()).map_err(read::Error::from)?.revision + 1 == next.revision;
            if holds {
                batch.put(issuers::key(), issuers::encode(next));
            }
            holds
        }
        Effect::Audit { entry, forget } => {
            batch.put(audit::key(scn), audit::encode(entry));
            forget.iter().for_each(|old| batch.delete(audit::key(*old)));
            true
        }
        Effect::ReceiptSecret(secret) => {
            batch.put(edge::receipt_secret_key(), edge::encode_receipt_secret(secret));
            true
        }
        Effect::Archived { from, to } => {
            let holds = archived::read::<read::Error>(rows)?.map(|known| known.index) == *from;
            if holds {
                batch.put(archived::key(), archived::encode(to));
            }
            holds
        }
        Effect::Nothing => true,
    };
    let applied = if installed { Applied::Installed { scn } } else { Applied::Stale };
    Ok(Application { batch, applied, founded, ..Application::new(scn) })
}

fn install_writes(shard: ShardView<'_>, scn: Scn, index: u64, changes: &FinishedChanges) -> Result<Application, Error> {
    let mut installer = ChangeInstaller::new(shard, scn, index);
    changes.0.iter().try_for_each(|change| installer.install_writes(change))?;
    Ok(installer.finish())
}

/// Deletes the feed entries up to an SCN. Entries of versions that can still be read are deleted together with these
/// versions, see [`forget_versions`]. Returns where it stopped, as [`for_each_entry`] does.
fn forget_feed(batch: &mut Batch, shard: ShardView<'_>, up_to: Scn) -> Result<Option<Scn>, Error> {
    let rows = shard.rows;
    let from = feed::floor::<read::Error>(rows)?;
    let up_to = up_to.min(horizon::read::<read::Error>(rows)?.deleted);
    for_each_entry(rows, (from, up_to), |version, row| forget_entry(batch, shard, version, &feed::decode(row)?))
}

/// Deletes a feed entry that nobody reads any more. If it says that a document was deleted, also deletes all that was
/// left of the document. Returns the number of deleted rows.
///
/// Something stays of six kinds of documents:
/// - An erased key takes no write again.
///
/// - A linked cluster may come back after any time, and must then hear of the delete.
/// - A state shows which operations it contains only by their numbers, so a new document under the same key must go on
///   from the old one.
/// - An Automerge client that created a document may send its whole copy again.
/// - Nodes before format 13 keep a document with a long history.
/// - The intent of a transaction continues from the deleted version.
fn forget_entry(
    batch: &mut Batch,
    shard @ ShardView { header, catalog: known, intents, rows }: ShardView<'_>,
    version: VersionId,
    entry: &feed::Entry,
) -> Result<usize, read::Error> {
    batch.delete(feed::key(version));
    let feed::Entry { collection: id, key, .. } = entry;
    let Some((_, collection)) = known.collection_by_id(*id) else { return Ok(1) };
    let is_of_client = || collection.inbox.as_ref().is_some_and(|inbox| inbox.id_of(key).is_some());
    let has_intent = || intents.in_the_way(*id, key, Access::Read).next().is_some();
    let is_state = known.engine(&collection.policy) == EngineKind::State;
    let is_shared = collection.shared().is_some() && !Mistake::DeletesForgotten.is_made();
    if is_shared || is_state || is_of_client() || has_intent() {
        return Ok(1);
    }
    // A question about the delete keeps the document until a person answers it.
    let head = read::head(rows, *id, key)?.filter(|head| head.version == version && !head.live && head.conflicts == 0);
    let Some(head) = head.filter(|head| !head.is_erased()) else { return Ok(1) };
    let most = Limit { rows: DOCUMENT_ROWS_FORGOTTEN, bytes: DOCUMENT_BYTES_FORGOTTEN };
    let changes = change::of_all_epochs(*id, key);
    let is_long = most.is_reached_by(&rows.scan(&changes, most, Direction::Forward)?);
    if is_long && known.format < Format::LIGHT {
        return Ok(DOCUMENT_ROWS_FORGOTTEN);
    }
    let birthplace = header.cluster.map(|(cluster, _)| (cluster, *id));
    let deleted = 1 + forget_document(batch, birthplace, shard, (*id, key, &head), usize::MAX)?;
    // A long history is all the work of its record, even if it has few rows.
    Ok(if is_long { deleted.max(DOCUMENT_ROWS_FORGOTTEN) } else { deleted })
}

/// Deletes the versions that were replaced between two SCNs. Nobody can see them any more: a reader sees the version
/// that replaced them, or a newer one. Returns where it stopped, as [`for_each_entry`] does.
fn forget_versions(batch: &mut Batch, shard: ShardView<'_>, between: (Scn, Scn)) -> Result<Option<Scn>, Error> {
    let rows = shard.rows;
    let floor = feed::floor::<read::Error>(rows)?;
    for_each_entry(rows, between, |version, row| {
        let entry = feed::decode(row)?;
        let forgotten = if version.scn <= floor { forget_entry(batch, shard, version, &entry)? } else { 0 };
        let feed::Entry { collection, key, epoch, previous, replaced, replaced_changes, .. } = entry;
        let Some(previous) = previous else { return Ok(forgotten) };
        // A reader of the feed needs only the newest change of each document.
        batch.delete(feed::key(previous));
        let versions = version::from(collection, &key, previous);
        delete_first(batch, rows, replaced, (version::key(collection, &key, previous), &versions))?;
        let changes = change::between(collection, &key, epoch, VersionId::ZERO, previous);
        delete_first(batch, rows, replaced_changes, (change::key(collection, &key, epoch, previous), &changes))?;
        Ok(forgotten + usize::from(replaced_changes))
    })
}

/// Deletes the first `count` rows of a range. `first` is the key of the first one.
fn delete_first(
    batch: &mut Batch,
    rows: &dyn OrderedStore,
    count: u16,
    (first, range): (Bytes, &KeyRange),
) -> Result<(), read::Error> {
    match count {
        0 => {}
        1 => batch.delete(first),
        _ => {
            let found = rows.scan(range, Limit::rows(count.into()), Direction::Forward)?;
            found.into_iter().for_each(|(key, _)| batch.delete(key));
        }
    }
    Ok(())
}

/// Deletes the rows of some documents of a deleted collection. If a document has more rows than fit in one record, the next
/// record deletes the others, and its head at last.
fn forget_documents(
    batch: &mut Batch,
    shard @ ShardView { header, rows, .. }: ShardView<'_>,
    collection: CollectionId,
    first: Option<&DocumentKey>,
) -> Result<(), Error> {
    let mut left = DOCUMENT_ROWS_FORGOTTEN;
    let mut heads = head::range(collection, "");
    if let Some(first) = first {
        heads = heads.starting_at(head::key(collection, first));
    }
    let heads = read::heads(rows, &heads, left)?;
    let foreign = catalog::foreign_birth::<read::Error>(rows, collection)?.map(|birth| (birth.cluster, birth.id));
    let birthplace = foreign.or(header.cluster.map(|(cluster, _)| (cluster, collection)));
    for (_, key, head) in heads {
        left -= forget_document(batch, birthplace, shard, (collection, &key, &head), left)?;
        if left == 0 {
            return Ok(());
        }
    }
    Ok(())
}

/// Deletes changes of an epoch that ended with the version `end`. If there are more than fit in one record, the next record
/// deletes the others.
fn forget_epoch(
    batch: &mut Batch,
    ShardView { catalog: known, rows, .. }: ShardView<'_>,
    end: VersionId,
    ended: &Ended,
) -> Result<(), read::Error> {
    let changes = change::between(ended.collection, &ended.key, ended.epoch, VersionId::ZERO, end);
    let limit = Limit { rows: DOCUMENT_ROWS_FORGOTTEN, bytes: DELTAS_STEP_BYTES };
    let found = rows.scan(&changes, limit, Direction::Forward)?;
    if !limit.is_reached_by(&found) {
        batch.delete(ended::key(end));
        if known.format >= Format::LINKED_TRANSACTIONS {
            batch.delete(lineage::key(ended.collection, &ended.key, ended.epoch));
            // It may have content that only the ended epoch had.
            batch.delete(fold::key(ended.collection, &ended.key));
        }
    }
    found.into_iter().for_each(|(key, _)| batch.delete(key));
    Ok(())
}

/// Deletes at most `most` rows of a document, the head last. Returns their number. If it is less than `most`, nothing is
/// left of the document. Its Automerge ids follow from `birthplace`.
fn forget_document(
    batch: &mut Batch,
    birthplace: Option<(ClusterId, CollectionId)>,
    ShardView { catalog: known, rows, .. }: ShardView<'_>,
    (collection, key, head): (CollectionId, &DocumentKey, &Head),
    most: usize,
) -> Result<usize, read::Error> {
    let mut deleted = 0;
    let versions = version::from(collection, key, head.version);
    let changes = change::of_all_epochs(collection, key);
    for mut range in [versions, changes] {
        loop {
            let limit = Limit { rows: most - deleted, bytes: DELTAS_STEP_BYTES };
            let found = rows.scan(&range, limit, Direction::Forward)?;
            deleted += found.len();
            let last = found.last().map(|(key, _)| key.clone()).filter(|_| limit.is_reached_by(&found));
            found.into_iter().for_each(|(key, _)| batch.delete(key));
            if deleted == most {
                return Ok(deleted);
            }
            let Some(last) = last else { break };
            range = range.behind(last, Direction::Forward);
        }
    }
    let erasure = erasure::of(rows, collection, key)?;
    // An erased key stays known after its collection.
    if erasure.is_some() && !(head.is_erased() && known.format >= Format::CUSTODY) {
        batch.delete(erasure::floor_key(collection, key));
    }
    if let Some((cluster, born_as)) = birthplace {
        let last = erasure.filter(|_| head.is_erased()).map_or(head.epoch, |erasure| erasure.epoch);
        for epoch in (0..=last.get()).map(Epoch::new) {
            batch.delete(automerge::key(&AutomergeId::of(cluster, born_as, None, key, epoch)));
        }
    }
    if head.conflicts > 0 {
        conflicts::update(batch, rows, (collection, key), head.version.scn, 0)?;
    }
    batch.delete(fold::key(collection, key));
    let head_key = head::key(collection, key);
    if known.format >= Format::LIGHT {
        batch.delete(tombstone::key(&head_key));
    }
    // A delete of a missing row would also slow down scans, until the next compaction.
    if head.live || rows.get(&head_key)?.is_some() {
        batch.delete(head_key);
    }
    Ok(deleted + 1)
}

/// Calls `act` for the feed entries after the first SCN, up to the second one. The leader has chosen the SCNs so that
/// there are only a few. `act` returns how many rows of deleted documents it has deleted. After
/// [`DOCUMENT_ROWS_FORGOTTEN`] rows, this stops behind the last entry of an SCN and returns that SCN.
fn for_each_entry(
    rows: &dyn OrderedStore,
    (after, up_to): (Scn, Scn),
    mut act: impl FnMut(VersionId, &[u8]) -> Result<usize, read::Error>,
) -> Result<Option<Scn>, Error> {
    let mut range = feed::after(VersionId::last_of(after));
    let (mut last_scn, mut forgotten) = (after, 0);
    loop {
        let step = rows.scan(&range, Limit::rows(FEED_STEP), Direction::Forward).map_err(read::Error::from)?;
        let Some((last, _)) = step.last() else { return Ok(None) };
        range = range.behind(last.clone(), Direction::Forward);
        for (key, row) in step {
            let version = feed::decode_key(&key).map_err(read::Error::from)?;
            if version.scn > up_to {
                return Ok(None);
            }
            if version.scn > last_scn && forgotten >= DOCUMENT_ROWS_FORGOTTEN {
                return Ok(Some(last_scn));
            }
            last_scn = version.scn;
            forgotten += act(version, &row)?;
        }
    }
}

/// Deletes the rows of a component. Only shard 0 has any.
fn forget_component(batch: &mut Batch, rows: &dyn OrderedStore, digest: PluginDigest) -> Result<(), Error> {
    let Some(row) = rows.get(&plugin::key(digest)).map_err(read::Error::from)? else { return Ok(()) };
    let plugin::Plugin { chunks, .. } = plugin::decode(&row).map_err(read::Error::from)?;
    batch.delete(plugin::key(digest));
    (0..chunks).for_each(|chunk| batch.delete(plugin::chunk_key(digest, chunk)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use skerry_model::Origin;
    use skerry_store::StateDb;
    use skerry_store::simulated::Disk;

    use super::*;
    use crate::shard::keys::head::StoredSize;
    use crate::shard::keys::version::StoredView;
    use crate::shard::record::{DocumentEffect, Documents, Record, SharedVersion, VersionEffect};

    fn version() -> VersionEffect {
        VersionEffect {
            shared: SharedVersion::default(),
            origin: Origin::core(),
            time_ms: 0,
            body: StoredView::Deleted,
            stored: StoredSize::default(),
            plugin: None,
            conflicts: 0,
            fallback: None,
            merge: None,
            ancestry: Default::default(),
        }
    }

    /// A change that creates a document with this number of versions.
    fn change(key: &str, versions: usize) -> Documents {
        let effect = DocumentEffect {
            users: Vec::new(),
            collection: CollectionId::new(1),
            key: DocumentKey::new(key).unwrap(),
            epoch: Epoch::new(0),
            expected: None,
            automerge: None,
            versions: (0..versions).map(|_| version()).collect(),
        };
        Documents { catalog: Catalog::default().version, documents: vec![effect], push: None, notes: Vec::new() }
    }

    fn first(changes: Vec<Documents>) -> Vec<Option<u32>> {
        let rows = Disk::new(0).state().keyspace("0").unwrap();
        let record = Record::new(Format::OLDEST, Scn::at_millis(1), Effect::Documents(changes));
        let (header, catalog, intents) = Default::default();
        let application =
            apply(ShardView { header: &header, catalog: &catalog, intents: &intents, rows: &*rows }, 7, &record)
                .unwrap();
        match application.applied {
            Applied::Documents { first, .. } => first,
            applied => panic!("{applied:?}"),
        }
    }

    #[test]
    fn the_versions_of_a_record_are_numbered_across_its_changes() {
        assert_eq!(first(vec![change("a", 2), change("b", 1), change("c", 1)]), [Some(0), Some(2), Some(3)]);
    }

    #[test]
    fn a_stale_change_does_not_make_others_stale() {
        let mut stale = change("b", 3);
        stale.documents[0].expected = Some(VersionId::ZERO);
        assert_eq!(first(vec![change("a", 1), stale, change("c", 1)]), [Some(0), None, Some(1)]);
    }

    #[test]
    fn the_deletion_of_a_collection_continues_at_the_named_key() {
        let rows = Disk::new(0).state().keyspace("0").unwrap();
        let heads_after = |index, effect| {
            let (header, catalog, intents) = Default::default();
            let shard = ShardView { header: &header, catalog: &catalog, intents: &intents, rows: &*rows };
            let record = Record::new(Format::TRANSACTIONS, Scn::at_millis(index), effect);
            rows.commit(apply(shard, index, &record).unwrap().batch).unwrap();
            rows.scan(&head::all(), Limit::rows(10), Direction::Forward).unwrap().len()
        };
        assert_eq!(heads_after(1, Effect::Documents(vec![change("a", 1), change("b", 1), change("c", 1)])), 3);
        let collection = CollectionId::new(1);
        assert_eq!(heads_after(2, Effect::ForgetCollectionFrom(collection, DocumentKey::new("b").unwrap())), 1);
        assert_eq!(heads_after(3, Effect::ForgetCollection(collection)), 0);
    }

    #[test]
    fn the_second_change_of_a_document_is_stale() {
        assert_eq!(first(vec![change("a", 1), change("a", 1)]), [Some(0), None]);
    }
}
