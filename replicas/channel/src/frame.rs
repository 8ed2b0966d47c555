//! The bytes of a message: one format byte, and then CBOR compressed with zstd. Decompression stops at a limit, so a
//! small frame cannot fill the memory.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_model::cbor;

use crate::{compression, limits};

/// The `Content-Type` of a frame over HTTP.
pub const MEDIA_TYPE: &str = "application/vnd.skerry.sync";

const FORMAT: u8 = 1;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the frame has {bytes} bytes, the limit is {max}")]
    TooLarge { bytes: usize, max: usize },
    #[error("the frame has more than the allowed {max} bytes when decompressed")]
    Bomb { max: usize },
    #[error("the frame has more than the allowed {} CBOR values", limits::FRAME_VALUES_MAX)]
    Values,
    #[error("the frame has format {found}, but this replica reads only format {FORMAT}")]
    Format { found: u8 },
    #[error("the frame is empty")]
    Empty,
    #[error("the frame cannot be decompressed: {0}")]
    Inflate(#[source] std::io::Error),
    #[error("the frame cannot be decoded: {0}")]
    Decode(String),
}

/// Encodes a message as a frame.
///
/// # Errors
/// [`Error::TooLarge`] if the message is larger than a receiver would decompress.
pub fn encode<T: Serialize>(message: &T) -> Result<Bytes, Error> {
    let plain = cbor::encode(message);
    let (bytes, max) = (plain.len(), limits::FRAME_BYTES_MAX);
    if bytes > max {
        return Err(Error::TooLarge { bytes, max });
    }
    Ok([&[FORMAT], compression::compress(&plain).as_slice()].concat().into())
}

/// Decodes a frame of at most [`limits::FRAME_BYTES_MAX`] bytes.
///
/// # Errors
/// [`Error`], also if the frame is larger.
pub fn decode<T: DeserializeOwned>(frame: &[u8]) -> Result<T, Error> {
    decode_within(frame, limits::FRAME_BYTES_MAX)
}

/// Decodes a frame of at most `max` bytes, both compressed and decompressed.
///
/// # Errors
/// [`Error`]. A frame that is too large is rejected after at most `max` bytes of work.
pub fn decode_within<T: DeserializeOwned>(frame: &[u8], max: usize) -> Result<T, Error> {
    // Data that cannot be compressed makes the frame a little longer than the message.
    if frame.len() > max + max / 64 {
        return Err(Error::TooLarge { bytes: frame.len(), max });
    }
    let (&format, packed) = frame.split_first().ok_or(Error::Empty)?;
    if format != FORMAT {
        return Err(Error::Format { found: format });
    }
    let plain = compression::decompress(packed, max + 1).map_err(Error::Inflate)?;
    if plain.len() > max {
        return Err(Error::Bomb { max });
    }
    if !cbor::has_at_most(limits::FRAME_VALUES_MAX, &plain) {
        return Err(Error::Values);
    }
    let mut rest = plain.as_slice();
    let message = cbor::take(&mut rest).map_err(|error| Error::Decode(error.to_string()))?;
    if !rest.is_empty() {
        return Err(Error::Decode(format!("{} bytes follow the message", rest.len())));
    }
    Ok(message)
}

/// The name of a frame whose transfer takes several requests: its BLAKE3 hash in hexadecimal.
#[must_use]
pub fn digest(frame: &[u8]) -> String {
    blake3::hash(frame).to_string()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use proptest::prelude::*;
    use skerry_model::{Incarnation, Nonce, Origin, ShardId, Timeline};

    use super::*;
    use crate::change::Chain;
    use crate::message::Push;

    #[test]
    fn frames_round_trip() {
        let message = vec!["tide".to_owned(); 1_000];
        let frame = encode(&message).unwrap();
        assert!(frame.len() < 200);
        assert_eq!(decode::<Vec<String>>(&frame).unwrap(), message);
    }

    #[test]
    fn a_decompression_bomb_is_rejected() {
        let mut frame = vec![FORMAT];
        let zeros = std::io::repeat(0).take(limits::FRAME_BYTES_MAX as u64 + 1);
        zstd::stream::copy_encode(zeros, &mut frame, zstd::DEFAULT_COMPRESSION_LEVEL).unwrap();
        assert!(frame.len() < 100_000);
        assert!(matches!(decode::<Vec<u8>>(&frame), Err(Error::Bomb { .. })));
    }

    /// Fewer than 10 kB that would decode to tens of millions of values.
    #[test]
    fn too_many_unknown_values_are_rejected() {
        let mut message = vec![0xa1, 0x61, b'x', 0x9f];
        message.resize(limits::FRAME_BYTES_MAX - 1, 0xf6);
        message.push(0xff);
        let mut frame = vec![FORMAT];
        zstd::stream::copy_encode(message.as_slice(), &mut frame, zstd::DEFAULT_COMPRESSION_LEVEL).unwrap();
        assert!(frame.len() < 10_000);
        assert!(matches!(decode::<Push>(&frame), Err(Error::Values)));
    }

    #[test]
    fn bytes_after_the_message_are_rejected() {
        let mut frame = vec![FORMAT];
        zstd::stream::copy_encode([0x01_u8, 0x02].as_slice(), &mut frame, zstd::DEFAULT_COMPRESSION_LEVEL).unwrap();
        assert!(matches!(decode::<u8>(&frame), Err(Error::Decode(_))));
    }

    /// Each empty item is one byte in the frame, but many bytes in memory.
    #[test]
    fn a_list_of_many_empty_items_is_rejected() {
        let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([1; 16]) };
        let (replica, shard): (Origin, _) = ("shop".parse().unwrap(), ShardId::new(0));
        let one = Push {
            before: Chain::start(&replica, &incarnation, shard),
            after: None,
            secret: None,
            is_ahead: false,
            replica,
            incarnation,
            timeline: Timeline::from_bytes([1; 16]),
            shard,
            first: 1,
            changes: Vec::new(),
        };
        let push = |changes| Push { changes, ..one.clone() };
        let most = push(vec![Bytes::new(); limits::PUSH_CHANGES_MAX]);
        assert_eq!(decode::<Push>(&encode(&most).unwrap()).unwrap(), most);
        let frame = encode(&push(vec![Bytes::new(); 1_000_000])).unwrap();
        assert!(frame.len() < 1_000, "{}", frame.len());
        let refused = decode::<Push>(&frame).unwrap_err().to_string();
        assert!(refused.contains("a list has more than 1000 items, the limit"), "{refused}");
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(mut frame: Vec<u8>) {
            let _ = decode::<Vec<String>>(&frame);
            frame.insert(0, FORMAT);
            let _ = decode::<Vec<String>>(&frame);
        }
    }
}
