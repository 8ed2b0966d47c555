//! Reads the rows and log records of release 0.1.0.
//!
//! [`rows`] converts the rows of a shard once. The log keeps its bytes, and a record is converted whenever it is decoded.
//! So versions, ETags, cursors and watermarks stay valid.
//!
//! Nodes stop at different log entries, and each migrates alone. Invariant: converting the rows at an entry gives the same
//! bytes as converting earlier rows and applying the entries between. Two things cannot be computed from the old rows, so
//! old records do not set them either: a catalog step has the SCN zero, and the hash of effects is a constant.

pub(super) mod record;
pub mod rows;

use serde::de::DeserializeOwned;
use skerry_model::engine::{Delta, Version as Seen};
use skerry_store::value;

use super::catalog::CatalogStep;
use super::keys::Unreadable;
use super::keys::change::StoredChanges;
use super::keys::head::StoredSize;
use super::record::MergeEffect;

/// The first byte of a value in release 0.1.0.
const ROW_FORMAT: u8 = 2;

/// Whether release 0.1.0 has written this value.
#[must_use]
pub fn is_old(row: &[u8]) -> bool {
    row.first() == Some(&ROW_FORMAT)
}

/// Decodes a value of release 0.1.0.
pub fn decode<T: DeserializeOwned>(kind: &'static str, row: &[u8]) -> Result<T, Unreadable> {
    value::decode(ROW_FORMAT, row).map_err(|error| Unreadable { key: kind.to_owned(), reason: error.to_string() })
}

/// The mark is in the step, because some shards may log the step only after the migration.
fn marked(step: CatalogStep) -> CatalogStep {
    match step {
        CatalogStep::CreateCollection { .. } => CatalogStep::Migrated(Box::new(step)),
        other => other,
    }
}

fn merge_effect(deltas: Vec<Delta>, seen: Seen) -> MergeEffect {
    // A whole state is a CBOR map of two fields. A delta of the json engine is an array.
    let state =
        deltas.last().filter(|delta| delta.0.starts_with(&[0xa2])).map(|delta| StoredSize::whole(delta.0.len()));
    let seen = if state.is_some() { Seen::default() } else { seen };
    MergeEffect {
        changes: StoredChanges::Deltas(deltas),
        seen,
        state,
        renewed: None,
        lineage: None,
        claims: Default::default(),
    }
}
