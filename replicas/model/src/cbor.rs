//! Encodes and decodes CBOR, and limits the number of values from untrusted senders.
//!
//! ciborium compiles the codec of a type again for each type of reader and writer. So all crates use these functions, or
//! `skerry_store::value`, which has the same reader and writer.

use std::io;

use ciborium_ll::{Decoder, Header};
use serde::Serialize;
use serde::de::DeserializeOwned;

#[doc(hidden)]
pub type Error = ciborium::de::Error<io::Error>;

/// # Panics
/// If the `Serialize` implementation of the value fails. None of Skerry's does.
#[doc(hidden)]
pub fn append<T: Serialize + ?Sized>(bytes: &mut Vec<u8>, value: &T) {
    ciborium::into_writer(value, bytes).expect("the value serializes, and memory takes every write");
}

#[doc(hidden)]
#[must_use]
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    append(&mut bytes, value);
    bytes
}

/// Decodes the first value, and removes its bytes from `rest`.
///
/// # Errors
/// The bytes do not begin with a `T`.
#[doc(hidden)]
pub fn take<T: DeserializeOwned>(rest: &mut &[u8]) -> Result<T, Error> {
    ciborium::from_reader(rest)
}

/// Decodes the first value, and ignores any bytes after it.
///
/// # Errors
/// The bytes do not begin with a `T`.
#[doc(hidden)]
pub fn decode<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, Error> {
    take(&mut bytes)
}

/// Whether `bytes` contain at most this number of values. A value can be one byte long and still take many bytes of
/// memory once it is decoded. Each key, item and end of a list counts as one value. Also true for bytes that are not
/// valid CBOR: the decoder rejects them later.
#[must_use]
pub fn has_at_most(values: usize, bytes: &[u8]) -> bool {
    // Each value has at least one byte.
    if bytes.len() <= values {
        return true;
    }
    let mut rest = bytes;
    for _ in 0..values {
        if rest.is_empty() {
            return true;
        }
        let mut decoder = Decoder::from(rest);
        let content = match decoder.pull() {
            Ok(Header::Bytes(Some(length)) | Header::Text(Some(length))) => length,
            Ok(_) => 0,
            Err(_) => return true,
        };
        rest = decoder.offset().checked_add(content).and_then(|end| rest.get(end..)).unwrap_or_default();
    }
    rest.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_counted_without_their_content() {
        // {"a": [1, "bc", h'00']}, then a list without a stated length.
        let value = [0xa1, 0x61, b'a', 0x83, 1, 0x62, b'b', b'c', 0x41, 0, 0x9f, 0xf6, 0xff];
        assert!(has_at_most(9, &value) && !has_at_most(8, &value));
        assert!(
            has_at_most(1, &[])
                && has_at_most(1, &[0x1c])
                && has_at_most(1, &[0x7b, 255, 255, 255, 255, 255, 255, 255, 255])
        );
        assert!(!has_at_most(1_000_000, &[0xf6; 1_000_001]));
    }
}
