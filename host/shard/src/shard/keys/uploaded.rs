//! For each writer, the sizes of all files in a shard whose rows name that writer as their uploader. Since format 17.

use bytes::Bytes;
use skerry_store::{Batch, OrderedStore};

use super::RowKind;
use super::attachment::StoredFile;
use crate::shard::compat::unproven::WriterHash;
use crate::shard::read::Error;

/// Each file costs a row and an object, even an empty one.
const FILE_BYTES_MIN: u64 = 4 << 10;

/// How much a file of this size counts.
#[must_use]
pub fn weight(size: u64) -> u64 {
    size.max(FILE_BYTES_MIN)
}

fn key(uploader: WriterHash) -> Bytes {
    [&[RowKind::UploadedBytes as u8][..], uploader.0.as_bytes()].concat().into()
}

pub fn bytes(rows: &dyn OrderedStore, uploader: WriterHash) -> Result<u64, Error> {
    Ok(rows.get(&key(uploader))?.map(|row| super::decode("uploaded bytes", &row)).transpose()?.unwrap_or(0))
}

/// Follows a change of the row of one file.
pub(super) fn update(
    batch: &mut Batch,
    rows: &dyn OrderedStore,
    before: Option<&StoredFile>,
    after: Option<&StoredFile>,
) -> Result<(), Error> {
    let [before, after] = [before, after].map(|file| Some((file?.uploader?, weight(file?.name.size()))));
    if before == after {
        return Ok(());
    }
    if let Some((uploader, size)) = before {
        match bytes(rows, uploader)?.saturating_sub(size) {
            0 => batch.delete(key(uploader)),
            left => batch.put(key(uploader), super::encode(&left)),
        }
    }
    if let Some((uploader, size)) = after {
        batch.put(key(uploader), super::encode(&(bytes(rows, uploader)? + size)));
    }
    Ok(())
}
