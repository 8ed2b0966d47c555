//! The field `selected` of a change frame. An edge with a selector cannot tell a new document from one that has left it, and it
//! remembers no keys. So it says how far its feed had come when it saw no document, and the core decides. An older core ignores the field.

use bytes::Bytes;
use ciborium::Value;
use serde::{Deserialize, Serialize};
use skerry_model::engine::rebase::CreationMethod;
use skerry_model::{Scn, cbor};

use crate::change::{self, Error};

const FIELD: &str = "selected";

/// A write that has created its document at an edge with a selector, or a further save before the core has sent that document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelectedCreation {
    pub method: CreationMethod,
    /// A document that the core has got after this SCN was created concurrently. An older one was outside the selector.
    pub cursor: Scn,
}

impl SelectedCreation {
    /// The cursor of an edge that does not know its place in the feed, so that no document counts as concurrent.
    pub const UNKNOWN_CURSOR: Scn = Scn::from_bits(u64::MAX);

    #[must_use]
    pub fn in_frame(frame: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Marked {
            selected: SelectedCreation,
        }
        // Most frames lack the field, and a search is cheaper than decoding.
        frame.windows(FIELD.len()).rfind(|bytes| *bytes == FIELD.as_bytes())?;
        cbor::decode(frame).ok().map(|Marked { selected }| selected)
    }
}

/// Adds the field, if there is one, to a new change frame.
///
/// # Errors
/// [`Error`] if the frame is no change, or becomes too large.
pub fn with_creation(frame: Bytes, creation: Option<SelectedCreation>) -> Result<Bytes, Error> {
    let Some(creation) = creation else { return Ok(frame) };
    change::with_field(&frame, FIELD, Value::serialized(&creation).expect("it has only plain values"))
}
