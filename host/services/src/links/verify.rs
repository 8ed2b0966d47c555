//! Anti-entropy in the background. Between two batches, the reader sends a digest of its next documents. If the source has another
//! one, it names those of its documents that have not changed since the reader's cursor. The reader must have all their changes,
//! so this finds a difference also while both clusters write.

use std::time::Duration;

use skerry_model::problem::Problem;
use skerry_model::{CollectionName, DocumentKey, VersionId};
use skerry_store::Direction;

use super::LinkService;
use super::limits::{LINK_READ_BYTES_MAX, VERIFICATION_PAUSE, VERIFIED_DOCUMENTS_STEP, VERIFIED_EVERY};
use super::message::{Question, RangeDigest, Reach, Urgency, Wish};
use super::stored::StoredDocument;
use crate::messages::link::LinkedDocument;
use crate::shard::catalog::Catalog;
use crate::shard::keys::link::{RemoteShard, Verification};
use crate::shard::keys::{self, head};
use crate::shard::mistake::Mistake;
use crate::shard::read::Error;
use crate::sync::cut::Cut;

/// Names the first documents of a range, each with its newest version. Shortens the range to them, and sets its digest.
fn summarize(
    cut: Cut<'_>,
    catalog: &Catalog,
    range: &mut RangeDigest,
) -> Result<Vec<(VersionId, LinkedDocument)>, Error> {
    let Some(collection) = catalog.collection(&range.collection).filter(|known| known.shared().is_some()) else {
        return Ok(Vec::new());
    };
    let (mut after, mut named, mut bytes, mut hasher) = (range.after.clone(), Vec::new(), 0, blake3::Hasher::new());
    'steps: loop {
        let all = head::range(collection.id, "");
        let heads = cut
            .heads(&after.iter().fold(all, |all, key| all.behind(head::key(collection.id, key), Direction::Forward)))?;
        if heads.is_empty() {
            break;
        }
        for (_, key, head) in heads {
            if range.last.as_ref().is_some_and(|last| key > *last) {
                break 'steps;
            }
            if named.len() == VERIFIED_DOCUMENTS_STEP || bytes >= LINK_READ_BYTES_MAX / 4 {
                range.last = after;
                break 'steps;
            }
            let rows = cut.rows_of(&range.collection, &key);
            let stored = StoredDocument::new(rows, catalog, (&range.collection, collection), key, head);
            let document = stored.named()?;
            hasher.update(&keys::encode(&document));
            named.push((head.version, document));
            bytes += stored.read_bytes();
            after = Some(stored.key);
        }
    }
    range.digest = u64::from_be_bytes(*hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes"));
    Ok(named)
}

/// The source's answer to a digest. The reader has its feed up to `read`.
pub(super) fn compare(
    cut: Cut<'_>,
    catalog: &Catalog,
    theirs: &RangeDigest,
    read: Option<VersionId>,
) -> Result<(Vec<LinkedDocument>, Reach), Error> {
    let mut own = theirs.clone();
    let named = summarize(cut, catalog, &mut own)?;
    let (count, differs) = (named.len(), own != *theirs);
    let known =
        named.into_iter().filter(|(version, _)| differs && Some(*version) <= read).map(|(_, document)| document);
    Ok((known.collect(), Reach::Verified(count, own.last)))
}

/// The first shared collection after a name.
fn next_collection(catalog: &Catalog, after: Option<&CollectionName>) -> Option<(CollectionName, Option<DocumentKey>)> {
    let next = catalog.collections().find(|(name, known)| Some(*name) > after && known.shared().is_some());
    next.map(|(name, _)| (name.clone(), None))
}

/// Notes that a collection is compared up to a key, or to its end.
pub(super) fn advance(
    verification: &mut Verification,
    catalog: &Catalog,
    (name, last): (CollectionName, Option<DocumentKey>),
    now_ms: u64,
) {
    verification.at_ms = now_ms;
    verification.next = if last.is_some() { Some((name, last)) } else { next_collection(catalog, Some(&name)) };
    if verification.next.is_none() {
        verification.differed = verification.differing.take();
    }
}

impl LinkService {
    /// A time, in milliseconds since 1970, up to which this cluster has read the writes of all linked ones. It is the time of the
    /// oldest verification. A cluster sends its digest only at the end of its feed, and also if it writes nothing.
    pub(crate) fn read_up_to_ms(&self) -> Result<u64, Problem> {
        self.remote_shards()
            .into_iter()
            .try_fold(u64::MAX, |ms, remote| Ok(ms.min(self.progress(remote)?.verification.at_ms)))
    }

    /// Replaces a question for news by the next digest, if that is due.
    pub(super) async fn perhaps_verify(&self, remote: RemoteShard, question: Question) -> Result<Question, Problem> {
        let Verification { at_ms, next, .. } = self.progress(remote)?.verification;
        let pause = if next.is_some() { VERIFICATION_PAUSE } else { VERIFIED_EVERY };
        let is_due = question.is_merged
            && question.wish == Wish::Batch(Urgency::Patient)
            && question.cursor.as_ref().is_some_and(|cursor| cursor.in_feed().is_some())
            && Duration::from_millis(self.node.clock().now_ms().abs_diff(at_ms)) >= pause
            && !Mistake::RevertsUnnoticed.is_made();
        let Some((collection, after)) =
            is_due.then(|| next.or_else(|| next_collection(&self.catalog(), None))).flatten()
        else {
            return Ok(question);
        };
        let mut range = RangeDigest { collection, after, last: None, digest: 0 };
        let read =
            self.read_cut(self.node.shards(), move |cut, catalog| summarize(cut, catalog, &mut range).map(|_| range));
        Ok(Question { wish: Wish::Verify(read.await?.1), ..question })
    }
}
