//! zstd, for frames and patches. WebAssembly uses ruzstd, because libzstd would need a C compiler for that target. Each reads the
//! output of the other.
//!
//! Both modules have the same functions. A decompression stops after `most` bytes. A *prefix* is data that both sides have, and
//! to which the compressed data can refer.
//!
//! The price of ruzstd is that browsers compress their pushes more slowly, and less.

#[cfg(not(target_family = "wasm"))]
pub(crate) use self::libzstd::{compress, compress_after, decompress, decompress_after};
#[cfg(target_family = "wasm")]
pub(crate) use self::portable::{compress, compress_after, decompress, decompress_after};

#[cfg(not(target_family = "wasm"))]
mod libzstd {
    use std::cell::RefCell;
    use std::io::{self, Read as _, Write as _};

    use zstd::stream::read::Decoder;
    use zstd::stream::write::Encoder;
    use zstd::{DEFAULT_COMPRESSION_LEVEL, bulk, zstd_safe};

    use crate::limits::FAST_COMPRESSION_BYTES_MIN;

    const FAST_COMPRESSION_LEVEL: i32 = 1;
    /// Window sizes that every build of zstd can read, as powers of 2.
    const WINDOW_LOGS: std::ops::RangeInclusive<u32> = 10..=27;

    /// Up to this length, making a context takes longer than using it. A longer message would leave a large one behind.
    const REUSE_BYTES_MAX: usize = 16 << 10;

    thread_local! {
    static COMPRESSOR: RefCell<bulk::Compressor<'static>> = RefCell::default();
    static DECOMPRESSOR: RefCell<bulk::Decompressor<'static>> = RefCell::default();
    }

    pub(crate) fn compress(plain: &[u8]) -> Vec<u8> {
        if plain.len() <= REUSE_BYTES_MAX {
            return COMPRESSOR.with_borrow_mut(|it| it.compress(plain)).expect("memory takes every write");
        }
        let is_small = plain.len() < FAST_COMPRESSION_BYTES_MIN;
        let level = if is_small { DEFAULT_COMPRESSION_LEVEL } else { FAST_COMPRESSION_LEVEL };
        // In one call zstd knows the length. With a stream, both sides would prepare megabytes of memory for a few bytes.
        bulk::compress(plain, level).expect("memory takes every write")
    }

    pub(crate) fn compress_after(prefix: &[u8], plain: &[u8]) -> Vec<u8> {
        let compressed = || {
            let mut encoder = Encoder::with_ref_prefix(Vec::new(), DEFAULT_COMPRESSION_LEVEL, prefix)?;
            // From the end of the data, the window must reach the start of the prefix.
            let reach = (prefix.len() + plain.len()).next_power_of_two().ilog2();
            encoder.window_log(reach.clamp(*WINDOW_LOGS.start(), *WINDOW_LOGS.end()))?;
            encoder.long_distance_matching(true)?;
            encoder.include_checksum(true)?;
            encoder.set_pledged_src_size(Some(plain.len() as u64))?;
            encoder.write_all(plain)?;
            encoder.finish()
        };
        compressed().expect("memory takes every write")
    }

    pub(crate) fn decompress(packed: &[u8], most: usize) -> io::Result<Vec<u8>> {
        // With a known length, zstd needs no window of its own, and no buffer grows.
        let declared = zstd_safe::get_frame_content_size(packed).ok().flatten();
        if let Some(length) = declared.and_then(|length| usize::try_from(length).ok()).filter(|length| *length < most)
            && zstd_safe::find_frame_compressed_size(packed) == Ok(packed.len())
        {
            return match length <= REUSE_BYTES_MAX {
                true => DECOMPRESSOR.with_borrow_mut(|it| it.decompress(packed, length)),
                false => bulk::decompress(packed, length),
            };
        }
        let mut plain = Vec::new();
        Decoder::with_buffer(packed)?.take(most as u64).read_to_end(&mut plain)?;
        Ok(plain)
    }

    pub(crate) fn decompress_after(prefix: &[u8], packed: &[u8], most: usize) -> io::Result<Vec<u8>> {
        let mut plain = Vec::with_capacity(prefix.len());
        Decoder::with_ref_prefix(packed, prefix)?.take(most as u64).read_to_end(&mut plain)?;
        Ok(plain)
    }
}

#[cfg(any(test, target_family = "wasm"))]
mod portable {
    use std::io::{self, Read as _};

    use ruzstd::decoding::{Dictionary, StreamingDecoder};
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    /// At the start of a frame (RFC 8878, section 3.1.1.5).
    const REPEATED_OFFSETS: [u32; 3] = [1, 4, 8];
    const PREFIX_ID: u32 = 0;

    pub(crate) fn compress(plain: &[u8]) -> Vec<u8> {
        compress_to_vec(plain, CompressionLevel::Fastest)
    }

    /// The result does not refer to the prefix. Only the core needs small patches.
    pub(crate) fn compress_after(_prefix: &[u8], plain: &[u8]) -> Vec<u8> {
        compress(plain)
    }

    pub(crate) fn decompress(packed: &[u8], most: usize) -> io::Result<Vec<u8>> {
        decompress_after(&[], packed, most)
    }

    pub(crate) fn decompress_after(prefix: &[u8], mut packed: &[u8], most: usize) -> io::Result<Vec<u8>> {
        let mut stream = StreamingDecoder::new(&mut packed).map_err(io::Error::other)?;
        let (fse, huf, dict_content) = (Default::default(), Default::default(), prefix.to_vec());
        let dictionary = Dictionary { id: PREFIX_ID, fse, huf, dict_content, offset_hist: REPEATED_OFFSETS };
        stream.decoder.add_dict(dictionary).map_err(io::Error::other)?;
        stream.decoder.force_dict(PREFIX_ID).map_err(io::Error::other)?;
        let mut plain = Vec::new();
        if (&mut stream).take(most as u64).read_to_end(&mut plain)? == most {
            return Ok(plain);
        }
        // ruzstd leaves these checks to its caller.
        let frame = stream.into_frame_decoder();
        if frame.get_checksum_from_data().is_some_and(|stored| Some(stored) != frame.get_calculated_checksum()) {
            return Err(io::Error::other("the checksum is wrong"));
        }
        if ![0, plain.len() as u64].contains(&frame.content_size()) || !packed.is_empty() {
            return Err(io::Error::other("the length is wrong"));
        }
        Ok(plain)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::{libzstd, portable};

    const MOST: usize = 8 << 20;

    /// Random words in a random order, up to several blocks of zstd.
    fn text() -> impl Strategy<Value = Vec<u8>> {
        let lengths = prop_oneof![9 => 0..200_usize, 1 => 0..12_000_usize];
        (vec(vec(any::<u8>(), 0..60), 1..50), lengths, any::<u64>()).prop_map(|(words, length, seed)| {
            let mut order = vec![0; length];
            blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut order);
            order.into_iter().flat_map(|word| words[usize::from(word) % words.len()].clone()).collect()
        })
    }

    proptest! {
        #[test]
        fn each_library_reads_the_other(plain in text()) {
            prop_assert_eq!(&portable::decompress(&libzstd::compress(&plain), MOST).unwrap(), &plain);
            prop_assert_eq!(&libzstd::decompress(&portable::compress(&plain), MOST).unwrap(), &plain);
        }

        #[test]
        fn each_library_applies_the_patches_of_the_other(old in text(), inserted in text(), place: prop::sample::Index) {
            let (before, after) = old.split_at(place.index(old.len() + 1));
            let new = [after, &inserted, before].concat();
            prop_assert_eq!(&portable::decompress_after(&old, &libzstd::compress_after(&old, &new), MOST).unwrap(), &new);
            prop_assert_eq!(&libzstd::decompress_after(&old, &portable::compress_after(&old, &new), MOST).unwrap(), &new);
        }

        #[test]
        fn a_damaged_patch_gives_no_other_state(old in text(), place: prop::sample::Index, bit in 0..8) {
            let new = [&old[..], b"new"].concat();
            let mut patch = libzstd::compress_after(&old, &new);
            *place.get_mut(&mut patch) ^= 1_u8 << bit;
            prop_assert!(portable::decompress_after(&old, &patch, MOST).ok().is_none_or(|state| state == new));
        }
    }

    #[test]
    fn ruzstd_stops_at_the_limit_and_refuses_another_prefix_or_further_bytes() {
        assert_eq!(portable::decompress(&libzstd::compress(&vec![0; 4 << 20]), 1_000).unwrap().len(), 1_000);
        let mut old = vec![0; 10_000];
        blake3::Hasher::new().finalize_xof().fill(&mut old);
        let patch = libzstd::compress_after(&old, &old);
        assert!(portable::decompress_after(&old, &[&patch[..], &[0]].concat(), MOST).is_err());
        old[5_000] ^= 1;
        assert!(portable::decompress_after(&old, &patch, MOST).is_err());
    }
}
