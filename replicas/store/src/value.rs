//! The stored form of a row's value: one byte for the format version, then CBOR. Reader and writer have the same types as in
//! `skerry_model::cbor`, so that a type has one compiled codec.

use std::io;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Why a value cannot be read: the database is damaged, or another version has written the row.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("it is empty")]
    Empty,
    #[error("it has format {found}, this version reads format {known}")]
    Format { found: u8, known: u8 },
    #[error("it cannot be decoded: {0}")]
    Decode(#[from] ciborium::de::Error<io::Error>),
    #[error("{bytes} bytes follow the value")]
    Trailing { bytes: usize },
}

/// Appends the stored form of a value to `buffer`.
pub fn encode_into<T: Serialize>(format: u8, value: &T, buffer: &mut Vec<u8>) {
    buffer.push(format);
    ciborium::into_writer(value, buffer).expect("memory takes every write, and rows have string keys");
}

/// The stored form of a value that takes about `bytes` bytes. Rows wait in memory until they are written, so the result holds no
/// unused memory.
#[must_use]
pub fn encode<T: Serialize>(format: u8, value: &T, bytes: usize) -> Bytes {
    let mut buffer = Vec::with_capacity(bytes);
    encode_into(format, value, &mut buffer);
    buffer.shrink_to_fit();
    buffer.into()
}

/// # Errors
/// [`Error`].
pub fn decode<T: DeserializeOwned>(format: u8, stored: &[u8]) -> Result<T, Error> {
    let mut rest = strip_format(format, stored)?;
    let value = ciborium::from_reader(&mut rest)?;
    if rest.is_empty() { Ok(value) } else { Err(Error::Trailing { bytes: rest.len() }) }
}

/// The bytes behind the format byte, for values that are not CBOR.
///
/// # Errors
/// [`Error::Empty`] and [`Error::Format`].
pub fn strip_format(format: u8, stored: &[u8]) -> Result<&[u8], Error> {
    match stored.split_first() {
        Some((found, rest)) if *found == format => Ok(rest),
        Some((&found, _)) => Err(Error::Format { found, known: format }),
        None => Err(Error::Empty),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_refused(stored: &[u8], expected: &str) {
        let error = decode::<u8>(1, stored).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }

    #[test]
    fn golden() {
        let stored = encode(1, &("key", 7), 0);
        assert_eq!(stored, [&[1, 0x82, 0x63][..], b"key", &[7]].concat());
        assert_eq!(decode::<(String, u8)>(1, &stored).unwrap(), ("key".to_owned(), 7));
    }

    #[test]
    fn damaged_values_are_refused() {
        check_refused(&[], "it is empty");
        check_refused(&[2, 7], "it has format 2, this version reads format 1");
        check_refused(&[1, 0x61, b'a'], "it cannot be decoded: ");
        check_refused(&[1, 7, 7], "1 bytes follow the value");
    }
}
