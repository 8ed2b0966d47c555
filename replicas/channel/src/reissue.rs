//! The field `reissues` of a change frame: the [originals](skerry_model::engine::reissue) of the change, oldest first. It has
//! several if it was reissued more than once. An older core ignores the field.

use bytes::Bytes;
use ciborium::Value;
use serde::Deserialize;
use skerry_model::cbor;
use skerry_model::engine::reissue::ChangeName;

use crate::bounded;
use crate::change::{Error, with_field};
use crate::limits::ORIGINALS_MAX;

/// Empty if the change is no reissue.
#[must_use]
pub fn originals(frame: &[u8]) -> Vec<ChangeName> {
    #[derive(Deserialize)]
    struct Reissue {
        #[serde(default, deserialize_with = "bounded::list::<ORIGINALS_MAX, _, _>")]
        reissues: Vec<ChangeName>,
    }
    cbor::decode(frame).map(|frame: Reissue| frame.reissues).unwrap_or_default()
}

/// Adds the latest originals to a new change frame.
///
/// # Errors
/// [`Error`] if the frame is no change, or becomes too large.
pub fn with_originals(frame: Bytes, originals: &[ChangeName]) -> Result<Bytes, Error> {
    let Some(latest) = originals.rchunks(ORIGINALS_MAX).next() else { return Ok(frame) };
    with_field(&frame, "reissues", Value::serialized(latest).expect("a name has only plain values"))
}
