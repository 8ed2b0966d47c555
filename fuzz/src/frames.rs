//! Frames and changes of the sync protocol. The first byte of an input says what follows: 0 for a frame, 1 for the
//! content of a frame, 2 for a change, 3 for the content of a frame with a repeated part (see [`repeated`]).

use std::fmt::Debug;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_channel::call::SyncCall;
use skerry_channel::change::Change;
use skerry_channel::envelope::{AnswerAdditions, Envelope, RequestAdditions};
use skerry_channel::frame;
use skerry_channel::limits::FRAME_BYTES_MAX;
use skerry_channel::message::{Answer, Request};

use crate::within_memory;

const FORMAT: u8 = 1;
/// The memory for decoding a frame, for each byte of its inflated content. The buffer for the content doubles as it
/// fills, and so do the lists of the message. Items with at least one named field need less than this factor.
const MEMORY_FACTOR_MAX: usize = 16;
/// Additional memory for decoding a frame, for the buffer of zstd.
const MEMORY_BYTES_MAX: usize = 1 << 20;
/// The total length of all repetitions, which is enough to measure their memory.
const REPEATED_BYTES: usize = 1 << 18;

/// Decodes a frame as a request and as an answer, or decodes a change.
///
/// # Panics
/// If a decoded message changes when it is encoded and decoded again, or if decoding uses too much memory.
pub fn check(data: &[u8]) {
    match data.split_first() {
        Some((0, frame)) => check_frame(frame, FRAME_BYTES_MAX),
        Some((1, plain)) => check_frame(&packed(plain), plain.len()),
        Some((2, change)) => check_change(change),
        Some((3, parts)) => {
            let plain = repeated(parts);
            check_frame(&packed(&plain), plain.len());
        }
        _ => {}
    }
}

/// Checks a frame whose content has `inflated` bytes.
fn check_frame(frame: &[u8], inflated: usize) {
    let pushes = match check_message::<Request, RequestAdditions>(frame, inflated) {
        Some(Request::Push(push)) => vec![push],
        Some(Request::JointPush(joint)) if joint.check().is_ok() => joint.prefix(joint.first_plan().count()),
        _ => Vec::new(),
    };
    pushes.iter().flat_map(|push| &push.changes).for_each(|change| check_change(change));
    check_message::<Answer, AnswerAdditions>(frame, inflated);
    let call = within_memory(MEMORY_BYTES_MAX + MEMORY_FACTOR_MAX * inflated, || frame::decode::<SyncCall>(frame));
    let Ok(SyncCall::Offer { report, .. }) = call else { return };
    for (_, work) in report.offers.iter().filter(|(_, work)| work.check().is_ok()) {
        assert!(work.writes.iter().all(|write| write.result().is_ok()), "checked work can be listed");
        assert!(skerry_model::cbor::encode(work).len() <= work.bytes(), "its size is not underestimated");
    }
}

fn check_message<M: PartialEq + Debug, A>(frame: &[u8], inflated: usize) -> Option<M>
where
    Envelope<M, A>: Serialize + DeserializeOwned,
{
    let memory = MEMORY_BYTES_MAX + MEMORY_FACTOR_MAX * inflated;
    let decode = |frame: &[u8]| within_memory(memory, || frame::decode::<Envelope<M, A>>(frame));
    let message = decode(frame).ok()?;
    let again: Bytes = match frame::encode(&message) {
        Ok(again) => again,
        // Encoding may add fields that were left out in the input, so the frame can become larger.
        Err(frame::Error::TooLarge { .. }) => return Some(message.message),
        Err(error) => panic!("what was decoded is not encoded: {error}"),
    };
    // Encoding drops the additions of a message that has none in the protocol.
    assert_eq!(decode(&again).expect("it was encoded here").message, message.message);
    Some(message.message)
}

fn check_change(bytes: &[u8]) {
    if let Ok(change) = Change::decode(bytes) {
        let again = change.encode().expect("no change here is near the limit");
        assert_eq!(Change::decode(&again).expect("it was encoded here"), change);
    }
}

/// The frame with the content `plain`.
fn packed(plain: &[u8]) -> Vec<u8> {
    let mut frame = vec![FORMAT];
    zstd::stream::copy_encode(plain, &mut frame, 1).expect("memory takes every write");
    frame
}

/// Long content from a short input, as a few bytes of zstd can produce it. The first two bytes are the lengths of the
/// beginning and of the repeated part. The beginning, the repeated part and the end follow.
fn repeated(parts: &[u8]) -> Vec<u8> {
    let Some((&[before, unit], rest)) = parts.split_first_chunk() else { return Vec::new() };
    let (before, rest) = rest.split_at(rest.len().min(before.into()));
    let (unit, after) = rest.split_at(rest.len().min(unit.into()));
    [before, &unit.repeat(REPEATED_BYTES / unit.len().max(1)), after].concat()
}
