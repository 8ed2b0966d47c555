//! A limit on the number of values in CBOR from untrusted senders. A value can be one byte long and still take many
//! bytes of memory once it is decoded, so values are counted before decoding.

use ciborium_ll::{Decoder, Header};

/// Whether `bytes` contain at most this number of values. Each key, item and end of a list counts as one value. Also
/// true for bytes that are not valid CBOR: the decoder rejects them later.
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
