//! The ETags of collections, and conditions on them. The leader of shard 0 checks the conditions against the very catalog
//! that its step changes.

use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Conditions, ETag, Match};
use skerry_model::{CollectionName, Timeline, cbor};

use crate::shard::catalog::shared::Sharing;
use crate::shard::catalog::{Catalog, Collection};

const ETAG_BYTES: usize = 12;

/// Checks the conditions of a request for a collection.
///
/// # Errors
/// A problem of the kind `precondition-failed`.
pub fn check_conditions(
    timeline: Timeline,
    catalog: &Catalog,
    name: &CollectionName,
    conditions: &Conditions,
) -> Result<(), Problem> {
    let current = catalog.collection(name).map(|collection| collection_etag(timeline, catalog, collection));
    if conditions.hold(current.as_ref()) {
        return Ok(());
    }
    let detail = match current {
        None => format!("there is no collection {name}, but If-Match demands one"),
        Some(_) if conditions.if_none_match == Some(Match::Any) => format!("collection {name} exists already"),
        Some(ETag(tag)) => {
            format!("collection {name} is at version {tag}, which the request does not allow: read it again")
        }
    };
    Err(Problem::new(ProblemKind::PreconditionFailed, detail))
}

/// A digest of the collection's id and of all settings that can change. Its documents do not count.
#[must_use]
pub fn collection_etag(timeline: Timeline, catalog: &Catalog, collection: &Collection) -> ETag {
    let Collection { id, policy, settle, sharing, schema, template: _, text: _, inbox: _, indexes: _ } = collection;
    let home = collection.shared().map(|shared| catalog.links.name_of(shared.home));
    let settings = (timeline, id, policy, catalog.digest(policy), settle, *sharing == Sharing::Local, home);
    let mut hasher = blake3::Hasher::new();
    hasher.update(&cbor::encode(&settings));
    hasher.update(schema.text.as_ref().map_or(&[][..], |text| &text.bytes()[..]));
    ETag(hex::encode(&hasher.finalize().as_bytes()[..ETAG_BYTES]))
}
