//! V06: a node gets a document, and the leader notes who has it in a later step. A write between the two steps then does
//! not wait for the node, which keeps an old document.
//!
//! A write arrives at each moment while a cache node fetches a document. `host/fusion/src/explored/copies.rs` explores
//! the whole protocol in this way.

use std::time::Duration;

use skerry_host::fusion::directory::{Answer, Directory};
use skerry_host::fusion::slots::{Slot, Touched};
use skerry_host::fusion::{Asked, CacheId, ReaderId, TIMING};
use skerry_model::{Nonce, Term};

const NOW: Duration = Duration::from_secs(1);
const LEASE: Duration = Duration::from_secs(2);

/// What the leader does when a cache node fetches a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FetchStep {
    /// It notes that the cache node has the document.
    Lend,
    ReadRows,
}

/// Whether the copy is the newest version after a write that arrives before the step with this number.
fn is_current(steps: [FetchStep; 2], write_before: usize) -> bool {
    let (collection, key) = ("items".parse().unwrap(), "lantern".parse().unwrap());
    let (touched, slot) = (Touched::document(&collection, &key), Slot::of(&collection, &key));
    let mut directory = Directory::new(Term::new(1), 1, TIMING);
    let cache = ReaderId::Cache(CacheId { http: ([127, 0, 0, 1], 7400).into(), run: Nonce::from_bytes([0; 16]) });
    let session = directory.new_session();
    assert!(directory.asked(cache, Asked { session, number: 0 }, NOW));
    assert!(matches!(directory.answer(cache, session, NOW, LEASE), Answer::Update(_)));

    let (mut version, mut copy, mut may_keep) = (1, None, false);
    for (number, step) in steps.into_iter().map(Some).chain([None]).enumerate() {
        if number == write_before {
            directory.close(&touched, NOW);
            // Otherwise the write waits until the cache node has dropped its copy.
            if directory.is_free(&touched, NOW).is_ok() {
                version += 1;
                directory.reopen(&touched, Some(version), NOW);
            }
        }
        match step {
            Some(FetchStep::Lend) => may_keep = directory.lend(cache, session, slot, NOW, LEASE).is_some(),
            Some(FetchStep::ReadRows) => copy = Some(version),
            None => {}
        }
    }
    !may_keep || copy == Some(version)
}

#[test]
fn a_copy_is_lent_before_it_is_read() {
    let always_current = |steps| (0..=2).all(|write_before| is_current(steps, write_before));
    assert!(always_current([FetchStep::Lend, FetchStep::ReadRows]));
    assert!(!always_current([FetchStep::ReadRows, FetchStep::Lend]));
}
