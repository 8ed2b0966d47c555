//! The catalog that a shard has reached. Each step is a row. From time to time the whole catalog is written as a row
//! too.

use bytes::Bytes;
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::{CatalogVersion, CollectionId, CollectionName, Scn};
use skerry_store::{Batch, Direction, KeyRange, Limit, OrderedStore};

use super::{RowKind, Unreadable};
use crate::shard::catalog::change::{CatalogChange, SettingStep};
use crate::shard::catalog::links::LinkStep;
use crate::shard::catalog::lives::Lives;
use crate::shard::catalog::shared::Birth;
use crate::shard::catalog::{Catalog, CatalogStep, Collection};
use crate::shard::compat::log::StoredChange;
use crate::shard::format::Format;

/// The key of the whole catalog.
#[must_use]
pub const fn key() -> Bytes {
    Bytes::from_static(&[RowKind::Catalog as u8])
}

#[must_use]
pub fn encode(catalog: &Catalog) -> Bytes {
    super::encode(catalog)
}

/// Decodes the whole catalog.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<Catalog, Unreadable> {
    super::decode("catalog", value)
}

/// Steps after which the whole catalog is written again. With thousands of collections, this takes longer than
/// everything else that a step does.
const WRITTEN_EVERY: u64 = 64;
/// Steps that are read at once.
const STEPS_READ: usize = 1_024;

/// The row of a step.
#[derive(Serialize_tuple, Deserialize_tuple)]
struct StoredStep {
    scn: Scn,
    step: CatalogStep,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    addition: Option<SettingStep>,
}

/// Adds the rows for the step that led to `catalog`.
pub fn write(batch: &mut Batch, catalog: &Catalog, step: &CatalogStep, scn: Scn) {
    write_change(batch, catalog, step.clone().into(), scn);
}

pub(crate) fn write_change(batch: &mut Batch, catalog: &Catalog, change: CatalogChange, scn: Scn) {
    let StoredChange { step, addition } = change.into();
    batch.put(step_key(catalog.version), super::encode(&StoredStep { scn, step, addition }));
    if catalog.version.get().is_multiple_of(WRITTEN_EVERY) {
        batch.put(key(), encode(catalog));
    }
}

/// Reads the catalog that a shard has reached: the last one that was written whole, and the steps after it.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn read<E>(rows: &(impl OrderedStore + ?Sized)) -> Result<Catalog, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    let mut catalog = rows.get(&key())?.map(|row| decode(&row)).transpose()?.unwrap_or_default();
    for (_, row) in rows.scan(&steps_after(catalog.version), Limit::rows(usize::MAX), Direction::Forward)? {
        catalog = catalog.after_change(&decode_change(&row)?.1);
    }
    Ok(catalog)
}

/// The key of the step that led to a catalog version.
#[must_use]
pub fn step_key(version: CatalogVersion) -> Bytes {
    [&[RowKind::CatalogStep as u8][..], &version.get().to_be_bytes()].concat().into()
}

/// The keys of all steps after a catalog version.
#[must_use]
pub fn steps_after(version: CatalogVersion) -> KeyRange {
    let kind = Bytes::from_static(&[RowKind::CatalogStep as u8]);
    KeyRange::prefix(kind).behind(step_key(version), Direction::Forward)
}

/// Reads all steps of a shard, each with the catalog version that it led to.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn steps<E>(rows: &(impl OrderedStore + ?Sized)) -> Result<Vec<(CatalogVersion, CatalogStep)>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    Ok(changes::<E>(rows)?.into_iter().map(|(version, change)| (version, StoredChange::from(change).step)).collect())
}

/// Reads all changes of a shard's catalog, each with the version that it led to.
///
/// # Errors
/// When a row cannot be read, or decoded.
#[doc(hidden)]
pub fn changes<E>(rows: &(impl OrderedStore + ?Sized)) -> Result<Vec<(CatalogVersion, CatalogChange)>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    let range = KeyRange::prefix(Bytes::from_static(&[RowKind::CatalogStep as u8]));
    let mut steps = Vec::new();
    for (key, row) in rows.scan(&range, Limit::rows(usize::MAX), Direction::Forward)? {
        let version = key.get(1..).and_then(|version| version.try_into().ok()).map(u64::from_be_bytes);
        let version = version.ok_or_else(|| super::malformed("catalog step", &key))?;
        steps.push((CatalogVersion::new(version), decode_change(&row)?.1));
    }
    Ok(steps)
}

/// Takes all later steps into `lives`.
///
/// # Errors
/// When a row cannot be read, or decoded.
#[doc(hidden)]
pub fn advance<E>(rows: &(impl OrderedStore + ?Sized), lives: &mut Lives) -> Result<(), E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    loop {
        let steps = rows.scan(&steps_after(lives.version()), Limit::rows(STEPS_READ), Direction::Forward)?;
        for (_, row) in &steps {
            let (scn, change) = decode_change(row)?;
            lives.take(scn, &change);
        }
        if steps.len() < STEPS_READ {
            return Ok(());
        }
    }
}

/// The SCN at which the shard reached a format. `None` if it has not reached it yet.
pub fn format_reached_at<E>(rows: &(impl OrderedStore + ?Sized), format: Format) -> Result<Option<Scn>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    first_step_at(rows, &|step| matches!(step, CatalogStep::RaiseFormat(raised) if *raised >= format))
}

/// The SCN of the first step of a kind. `None` if there is none.
///
/// # Errors
/// If rows cannot be read.
#[doc(hidden)]
pub fn first_step_at<E>(
    rows: &(impl OrderedStore + ?Sized),
    is_wanted: &dyn Fn(&CatalogStep) -> bool,
) -> Result<Option<Scn>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    let mut range = steps_after(CatalogVersion::default());
    loop {
        let steps = rows.scan(&range, Limit::rows(STEPS_READ), Direction::Forward)?;
        for (_, row) in &steps {
            if let (scn, CatalogChange::Base(step)) = decode_change(row)?
                && is_wanted(&step)
            {
                return Ok(Some(scn));
            }
        }
        let Some((last, _)) = steps.last() else { return Ok(None) };
        range = range.behind(last.clone(), Direction::Forward);
    }
}

/// The collection that had this name at an SCN. `None` if there was none. If the collection still exists in `present`,
/// the newest catalog, it has its present settings.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn collection_at<E>(
    rows: &(impl OrderedStore + ?Sized),
    present: &Catalog,
    name: &CollectionName,
    scn: Scn,
) -> Result<Option<Collection>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    if let Some(known) = present.collection(name) {
        let created = rows.get(&step_key(CatalogVersion::new(known.id.get().into())))?;
        if created.map(|row| decode_change(&row)).transpose()?.is_some_and(|(created, _)| created <= scn) {
            return Ok(Some(known.clone()));
        }
    }
    settings_at(rows, name, scn)
}

/// Like [`collection_at`], but always with the settings of that moment. This reads all steps up to the SCN.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn settings_at<E>(
    rows: &(impl OrderedStore + ?Sized),
    name: &CollectionName,
    scn: Scn,
) -> Result<Option<Collection>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    Ok(of_collection_at::<E>(rows, name, scn)?.collection(name).cloned())
}

/// A catalog that has followed only the steps of one collection up to an SCN, since a whole catalog takes long to change.
///
/// # Errors
/// When a row cannot be read, or decoded.
#[doc(hidden)]
pub fn of_collection_at<E>(rows: &(impl OrderedStore + ?Sized), name: &CollectionName, scn: Scn) -> Result<Catalog, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    let mut catalog = Catalog::default();
    loop {
        let step = rows.scan(&steps_after(catalog.version), Limit::rows(STEPS_READ), Direction::Forward)?;
        for (_, row) in &step {
            let (at, step) = decode_change(row)?;
            if at > scn {
                return Ok(catalog);
            }
            if step.collection() == Some(name) || step.steps().any(is_needed_for_rules) {
                catalog = catalog.after_change(&step);
            } else {
                catalog.version = catalog.version.next();
            }
        }
        if step.len() < STEPS_READ {
            return Ok(catalog);
        }
    }
}

/// A cluster takes the rule of a linked cluster only if it has the format and the plugin.
const fn is_needed_for_rules(step: &CatalogStep) -> bool {
    matches!(
        step,
        CatalogStep::RaiseFormat(_) | CatalogStep::ActivatePlugin { .. } | CatalogStep::Links(LinkStep::Plugin { .. })
    )
}

/// The name of a collection, also of a deleted one. `None` if the shard has not created it.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn name_of<E>(rows: &(impl OrderedStore + ?Sized), collection: CollectionId) -> Result<Option<CollectionName>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    let Some(row) = rows.get(&step_key(CatalogVersion::new(collection.get().into())))? else { return Ok(None) };
    Ok(decode_change(&row)?.1.collection().cloned())
}

/// The birth of a collection that came from a linked cluster, also of a deleted one.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn foreign_birth<E>(rows: &(impl OrderedStore + ?Sized), collection: CollectionId) -> Result<Option<Birth>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    let Some(row) = rows.get(&step_key(CatalogVersion::new(collection.get().into())))? else { return Ok(None) };
    let (_, creation) = decode_change(&row)?;
    Ok(match creation.steps().next() {
        Some(CatalogStep::Links(LinkStep::Collection { settings, .. })) => Some(settings.shared.birth),
        _ => None,
    })
}

/// When a collection was deleted. `None` if it was not.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn deleted_at<E>(rows: &(impl OrderedStore + ?Sized), collection: CollectionId) -> Result<Option<Scn>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    let created = CatalogVersion::new(collection.get().into());
    let Some(row) = rows.get(&step_key(created))? else { return Ok(None) };
    let (_, creation) = decode_change(&row)?;
    let mut range = steps_after(created);
    loop {
        let steps = rows.scan(&range, Limit::rows(STEPS_READ), Direction::Forward)?;
        let Some((last, _)) = steps.last() else { return Ok(None) };
        range = range.behind(last.clone(), Direction::Forward);
        for (_, row) in &steps {
            let (scn, step) = decode_change(row)?;
            if deletes(&step) && step.collection() == creation.collection() {
                return Ok(Some(scn));
            }
        }
    }
}

const fn deletes(change: &CatalogChange) -> bool {
    matches!(change, CatalogChange::Base(step) if step.deletes())
}

/// The first deletion of a collection after one SCN and up to another. `newest` is the shard's catalog version.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn next_deletion<E>(
    rows: &(impl OrderedStore + ?Sized),
    newest: CatalogVersion,
    (after, up_to): (Scn, Scn),
) -> Result<Option<(Scn, CollectionName)>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    let step = |version| -> Result<_, E> {
        Ok(rows.get(&step_key(CatalogVersion::new(version)))?.map(|row| decode_change(&row)).transpose()?)
    };
    // A binary search for the first later step. It begins with the newest one, because usually there is none.
    let (mut first, mut end, mut probe) = (1, newest.get() + 1, newest.get());
    while first < end {
        if step(probe)?.is_some_and(|(scn, _)| scn > after) {
            end = probe;
        } else {
            first = probe + 1;
        }
        probe = u64::midpoint(first, end);
    }
    for version in first..=newest.get() {
        let Some((scn, step)) = step(version)?.filter(|(scn, _)| *scn <= up_to) else { break };
        if deletes(&step) {
            return Ok(step.collection().map(|name| (scn, name.clone())));
        }
    }
    Ok(None)
}

/// Decodes a step and the SCN of its record.
///
/// # Errors
/// [`Unreadable`].
pub fn decode_step(value: &[u8]) -> Result<(Scn, CatalogStep), Unreadable> {
    decode_change(value).map(|(scn, change)| (scn, StoredChange::from(change).step))
}

/// Decodes a change and the SCN of its record.
///
/// # Errors
/// [`Unreadable`].
#[doc(hidden)]
pub fn decode_change(value: &[u8]) -> Result<(Scn, CatalogChange), Unreadable> {
    let StoredStep { scn, step, addition } = super::decode("catalog step", value)?;
    Ok((scn, StoredChange { step, addition }.into()))
}
