//! An edge's own change returns through the feed, because the edge needs its version. The edge still has the content, so
//! the core sends only digests of it: an *echo*.
//!
//! The core merely guesses from the writer's name what the edge has. If the edge finds no content for a digest, it pulls the
//! batch again without echoes.

use serde::{Deserialize, Serialize};
use skerry_model::document::View;

use crate::bounded;
use crate::limits::PUSH_CHANGES_MAX;
use crate::message::Document;

/// The content that is left out of a document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Echo {
    /// The [`digest`] of each delta that follows the document's own deltas, in order.
    #[serde(deserialize_with = "bounded::list::<PUSH_CHANGES_MAX, _, _>")]
    pub deltas: Vec<u64>,
    /// The digest of the view. `None` if the document has its view.
    pub view: Option<u64>,
    /// The size of all this content. It counts towards the size of the batch, since the edge needs the memory.
    pub bytes: u32,
}

/// The first 8 bytes of the BLAKE3 hash, little-endian. It only chooses among an edge's own changes to one document.
#[must_use]
pub fn digest(content: &[u8]) -> u64 {
    u64::from_le_bytes(*blake3::hash(content).as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

impl Document {
    /// Replaces the last `count` deltas with an echo. If one delta has created the document, the view is left out too.
    pub fn leave_out(&mut self, count: usize, is_creation: bool) {
        let whole_bytes = self.content_bytes();
        let Some(merge) = &mut self.merge else { return };
        if !(1..=merge.deltas.len().min(PUSH_CHANGES_MAX)).contains(&count) {
            return;
        }
        let kept = merge.deltas.len() - count;
        let deltas = merge.deltas.drain(kept..).map(|delta| digest(&delta.0)).collect();
        let view = self.view.take_if(|_| is_creation && count == 1).map(|view: View| digest(view.bytes()));
        let bytes = u32::try_from(whole_bytes - self.content_bytes()).unwrap_or(u32::MAX);
        self.echo = Some(Echo { deltas, view, bytes });
    }
}
