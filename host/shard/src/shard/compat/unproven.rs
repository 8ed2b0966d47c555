//! [Unproven names](crate::evaluate::attachments) travel among the [`Claims`] of a document, which every release stores and passes on.
//! Each is an empty claim, which awaits nothing. Hashes of the file's name and of the writer stand for its claimant.

use serde::{Deserialize, Serialize};
use skerry_model::attachment::Attachment;
use skerry_model::{ClusterId, Nonce};

use crate::shard::claims::Claims;

/// Stands for a writer, as a write rule names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WriterHash(pub Nonce);

impl WriterHash {
    #[must_use]
    pub fn of(writer: &str) -> Self {
        Self(Nonce::from_bytes(short_hash(writer)))
    }
}

#[doc(hidden)]
impl Claims {
    pub fn add_unproven(&mut self, name: &Attachment, writer: WriterHash) {
        self.add_empty((file_id(name), writer.0));
    }

    /// The writers who have named a file without a proof.
    pub fn unproven(&self, name: &Attachment) -> impl Iterator<Item = WriterHash> {
        let file = file_id(name);
        self.claimants().filter(move |(id, _)| *id == file).map(|(_, writer)| WriterHash(writer))
    }
}

fn file_id(name: &Attachment) -> ClusterId {
    ClusterId::from_bytes(short_hash(&name.to_string()))
}

fn short_hash(text: &str) -> [u8; 16] {
    *blake3::hash(text.as_bytes()).as_bytes().first_chunk().expect("a hash has 32 bytes")
}
