//! The field `schema` of a change frame: the schema against which the edge has checked the write. The core needs it
//! where it cannot compute the document that the writer saw. An older core ignores it.

use bytes::Bytes;
use ciborium::Value;
use serde::Deserialize;
use skerry_model::cbor;
use skerry_model::document::View;

use crate::change::{self, Error};

/// The first 8 bytes of the BLAKE3 of a schema's canonical JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct SchemaDigest(#[serde(with = "serde_bytes")] [u8; 8]);

impl SchemaDigest {
    #[must_use]
    pub fn of(schema: &View) -> Self {
        Self(*blake3::hash(schema.bytes()).as_bytes().first_chunk().expect("a hash has 32 bytes"))
    }

    /// `None` if the edge has not checked the write.
    #[must_use]
    pub fn in_frame(frame: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Checked {
            schema: Option<SchemaDigest>,
        }
        cbor::decode::<Checked>(frame).ok()?.schema
    }
}

/// Adds the digest, if there is one, to a new change frame.
///
/// # Errors
/// [`Error`] if the frame is no change, or becomes too large.
pub fn with_digest(frame: Bytes, digest: Option<SchemaDigest>) -> Result<Bytes, Error> {
    let Some(SchemaDigest(digest)) = digest else { return Ok(frame) };
    change::with_field(&frame, "schema", Value::Bytes(digest.to_vec()))
}
