//! Idempotency keys travel with their writes, so a request can be repeated in any cluster that has its write. The source reads the
//! stored answers in the order of their SCNs, beside its feed. A refusal stays in its cluster, because it has written nothing.
//!
//! Pieces can bring a write before its key. So the source first *announces* its keys. A request with such a key gets 503 until
//! the answer has arrived. The source may be lost before that, so an announcement is enough to list a request that ran twice.

use std::collections::BTreeMap;

use skerry_model::problem::{Outcome, Problem};
use skerry_model::request::Address;
use skerry_model::{Nonce, Scn};
use skerry_store::OrderedStore;

use super::LinkService;
use super::feed::LinkFeed;
use super::limits::{LINK_BATCH_BYTES_MAX, LINK_KEYS_STEP};
use super::message::{AnnouncedKey, LinkedKey};
use crate::documents::erased;
use crate::messages::link::LinkRequest;
use crate::node::Node;
use crate::shard::keys::answer::{self, StoredAnswer};
use crate::shard::keys::stranded::{Cause, StrandedDocument};
use crate::shard::mistake::Mistake;
use crate::shard::read::{self, Error};
use crate::shard::record::LinkNote;
use crate::shard::transaction::{Answer, RequestKey, earlier};
use crate::transactions::keys::hash;
use crate::transactions::limits::ANSWER_KEPT;

/// The keys that a source has stored after an SCN.
pub(super) struct StoredKeys {
    after: Scn,
    /// Also has the SCNs of the answers that do not travel, so that the cursor passes them.
    by_scn: Vec<(Scn, Vec<LinkedKey>)>,
    pub(super) complete_to: Scn,
    /// The keys that were only announced to the source itself. A batch that passes them must carry them, because their pieces follow.
    pub(super) announced: Vec<AnnouncedKey>,
}

impl StoredKeys {
    /// The keys up to an SCN, and the position of the reader after them.
    pub(super) fn up_to(mut self, last: Scn) -> (Vec<LinkedKey>, Scn) {
        self.by_scn.retain(|(scn, _)| *scn <= last);
        let reached = self.by_scn.last().map_or(self.after, |(scn, _)| *scn);
        (self.by_scn.into_iter().flat_map(|(_, keys)| keys).collect(), reached)
    }
}

impl LinkedKey {
    pub(super) fn note(&self) -> LinkNote {
        LinkNote::Key(self.key, self.answer.clone())
    }
}

impl LinkFeed<'_> {
    /// The first keys after one SCN and up to another. They stay within the budget if `is_paced`.
    pub(super) fn keys(&self, (after, up_to): (Scn, Scn), is_paced: bool) -> Result<StoredKeys, Error> {
        let [from, before] = [after, up_to].map(|scn| Scn::from_bits(scn.bits().saturating_add(1)));
        let decode = |key: &[u8], row: &[u8]| {
            Ok(answer::decode_age(key, row).map(|(scn, name, counted)| (scn, (name, counted)))?)
        };
        let mut ages = self.cut.by_scn(&answer::stored_between(from, before), decode);
        let (mut found, mut count, mut bytes) =
            (StoredKeys { after, by_scn: Vec::new(), complete_to: up_to, announced: Vec::new() }, 0, 0);
        while let Some((scn, names)) = ages.next()? {
            count += names.len();
            let mut keys = Vec::new();
            // Claims and the commits of open transactions are not counted.
            for (shard, (name, _)) in names.into_iter().filter(|(_, (_, counted))| *counted > 0) {
                let Some(stored) = answer::read::<Error>(self.cut.0[shard].1, name)? else { continue };
                let key = RequestKey { name, request: stored.request, is_counted: true };
                if stored.is_announcement() {
                    found.announced.push(AnnouncedKey { key, commit: announced_commit(self.cut.0[shard].1, &key)? });
                }
                keys.extend(
                    stored
                        .result
                        .ok()
                        .and_then(|answer| self.for_reader(answer, scn))
                        .map(|answer| LinkedKey { key, answer }),
                );
            }
            bytes += keys.iter().map(|key| key.answer.approximate_bytes()).sum::<usize>();
            found.by_scn.push((scn, keys));
            if count >= LINK_KEYS_STEP || bytes >= if is_paced { self.budget.send } else { LINK_BATCH_BYTES_MAX } {
                return Ok(StoredKeys { complete_to: scn, ..found });
            }
        }
        Ok(found)
    }

    /// The first keys after an SCN, also those that no batch could have yet. Returns the SCN up to which that is all.
    pub(super) fn announce(&mut self, after: Scn) -> Result<(Vec<AnnouncedKey>, Scn), Error> {
        self.compared = Scn::from_bits(u64::MAX);
        let StoredKeys { by_scn, mut announced, complete_to, .. } = self.keys((after, self.compared), false)?;
        announced.extend(
            by_scn
                .iter()
                .flat_map(|(_, keys)| keys)
                .map(|it| AnnouncedKey { key: it.key, commit: Some(it.answer.scn) }),
        );
        Ok((announced, complete_to.min(self.cut.end().scn)))
    }

    /// An answer without the documents of local collections. `None` if the reader does not need it.
    fn for_reader(&self, mut answer: Answer, stored: Scn) -> Option<Answer> {
        answer
            .documents
            .retain(|it| self.catalog.collection(&it.at.collection).is_some_and(|known| known.shared().is_some()));
        // Each cluster keeps a key for a day from its arrival, so an old one could circulate.
        let is_needed = (*answer.timeline.get_or_insert(self.timeline) != self.reader || stored <= self.compared)
            && answer.scn >= earlier(Scn::at_millis(self.now_ms), ANSWER_KEPT)
            && answer.documents.iter().any(|outcome| outcome.change.is_some());
        (is_needed && !Mistake::KeysStay.is_made()).then_some(answer)
    }
}

impl LinkService {
    /// Stores the announced keys that this cluster does not have.
    pub(super) async fn take_announced(&self, keys: Vec<AnnouncedKey>) -> Result<(), Problem> {
        if keys.is_empty() {
            return Ok(());
        }
        let node = self.node.clone();
        let (new, repeated) = self.read_aside(move || sort_announced(&node, keys)).await?;
        self.list_all_repeated(repeated).await?;
        let detail = "a linked cluster has run this request, and its answer has not arrived here yet: try again";
        let note = LinkNote::Announce(new, Problem::unavailable(Outcome::Unknown, detail));
        self.log_at_leader(self.node.catalog_shard(), LinkRequest::Note(vec![note])).await
    }

    /// The keys that this cluster does not have yet. If it has run one of the requests too, lists the documents of that request.
    pub(super) async fn new_keys(&self, keys: Vec<LinkedKey>) -> Result<Vec<LinkedKey>, Problem> {
        if keys.is_empty() {
            return Ok(keys);
        }
        let node = self.node.clone();
        let (new, repeated) = self.read_aside(move || sort_keys(&node, keys)).await?;
        self.list_all_repeated(repeated).await.map(|()| new)
    }

    async fn list_all_repeated(&self, repeated: Vec<RepeatedKey>) -> Result<(), Problem> {
        for (key, own) in repeated {
            for at in key.answer.written() {
                self.list_repeated(at.clone(), [own, key.answer.scn]).await?;
            }
            let listed = LinkNote::Key(listing_key(&key, own), Answer { documents: Vec::new(), ..key.answer });
            self.log_at_leader(self.node.catalog_shard(), LinkRequest::Note(vec![listed])).await?;
        }
        Ok(())
    }

    async fn list_repeated(&self, at: Address, mut commits: [Scn; 2]) -> Result<(), Problem> {
        let shard = self.node.shard_of(&at.collection, &at.key);
        let Some(id) = shard.state.catalog().collection(&at.collection).map(|known| known.id) else { return Ok(()) };
        let (rows, key) = (shard.state.store(), at.key.clone());
        let content = self.read_aside(move || read::live(&rows, id, &key)).await?.and_then(|found| found.view);
        commits.sort_unstable();
        let reason = format!(
            "two clusters have run a request with one Idempotency-Key before they heard of each other, at the SCNs {} and {}: \
             if the document has both writes, undo one, in one cluster",
            commits[0], commits[1]
        );
        let time_ms = i64::try_from(self.node.clock().now_ms()).unwrap_or(i64::MAX);
        let stranded = StrandedDocument { at, cause: Cause::Repeated, reason, time_ms, content };
        self.log_at_leader(shard, LinkRequest::Note(vec![LinkNote::Strand(stranded)])).await
    }
}

/// A key whose request was run twice, with the SCN of the other commit.
type RepeatedKey = (LinkedKey, Scn);

/// A key that is stored once a repeated request is listed. A comparison must not list it again after a person has undone it.
fn listing_key(LinkedKey { key, answer }: &LinkedKey, other: Scn) -> RequestKey {
    RequestKey {
        name: hash(&("listed", key.name, answer.scn.min(other), answer.scn.max(other))),
        is_counted: false,
        ..*key
    }
}

fn stored_under(node: &Node, key: &RequestKey) -> Result<Vec<StoredAnswer>, Error> {
    node.shards().iter().filter_map(|shard| answer::read(&shard.state.store(), key.name).transpose()).collect()
}

/// The key that is stored beside an announcement. It has the SCN of the commit in place of the hash of a request.
fn commit_key(key: &RequestKey, commit: Scn) -> RequestKey {
    let request = Nonce::from_bytes(u128::from(commit.bits()).to_le_bytes());
    RequestKey { name: hash(&("announced", key.name, key.request)), request, is_counted: false }
}

fn announced_commit(rows: &dyn OrderedStore, key: &RequestKey) -> Result<Option<Scn>, Error> {
    let stored = answer::read::<Error>(rows, commit_key(key, Scn::ZERO).name)?;
    Ok(stored.and_then(|it| Some(Scn::from_bits(u64::from_le_bytes(*it.request.as_bytes().first_chunk()?)))))
}

/// `None` unless the request was also committed at an `other` SCN, and that is not listed yet.
fn unlisted(node: &Node, key: &LinkedKey, other: Option<Scn>) -> Result<Option<RepeatedKey>, Error> {
    let Some(other) = other else { return Ok(None) };
    Ok(stored_under(node, &listing_key(key, other))?.is_empty().then(|| (key.clone(), other)))
}

fn sort_announced(node: &Node, keys: Vec<AnnouncedKey>) -> Result<(Vec<RequestKey>, Vec<RepeatedKey>), Error> {
    let (mut new, mut repeated) = (Vec::new(), Vec::new());
    for AnnouncedKey { key, commit } in keys {
        let stored = stored_under(node, &key)?;
        if stored.is_empty() {
            new.push(key);
            new.extend(commit.map(|commit| commit_key(&key, commit)));
        }
        for answer in stored.into_iter().filter(|it| it.request == key.request).filter_map(|it| it.result.ok()) {
            let other = commit.filter(|commit| *commit != answer.scn);
            repeated.extend(unlisted(node, &LinkedKey { key, answer }, other)?);
        }
    }
    Ok((new, repeated))
}

fn sort_keys(node: &Node, keys: Vec<LinkedKey>) -> Result<(Vec<LinkedKey>, Vec<RepeatedKey>), Error> {
    let (mut new, mut repeated) = (Vec::new(), Vec::new());
    for mut key in keys {
        // This cluster may have scrubbed its files of an erasure that the source has not heard of.
        erased::hide_in(node, &mut key.answer)?;
        let stored = stored_under(node, &key.key)?;
        let mut same =
            stored.iter().filter(|it| it.request == key.key.request).filter_map(|it| it.result.as_ref().ok());
        let mut other = same.find(|own| is_other_commit(own, &key.answer)).map(|own| own.scn);
        let is_new = stored.iter().all(StoredAnswer::is_announcement);
        if is_new && !stored.is_empty() {
            other = announced_commit(&node.catalog_shard().state.store(), &key.key)?.filter(|it| *it != key.answer.scn);
        }
        repeated.extend(unlisted(node, &key, other)?);
        new.extend(is_new.then_some(key));
    }
    Ok((new, repeated))
}

/// A restore changes the timeline under which a cluster passes its own answers on, so only the versions identify a commit.
fn is_other_commit(own: &Answer, theirs: &Answer) -> bool {
    let versions: BTreeMap<_, _> = own.documents.iter().map(|outcome| (&outcome.at, &outcome.version)).collect();
    own.scn != theirs.scn
        || theirs.documents.iter().any(|it| versions.get(&it.at).is_some_and(|own| **own != it.version))
}

#[cfg(test)]
mod tests {
    use skerry_channel::pull::Position;
    use skerry_model::{Origin, Timeline, VersionId};
    use skerry_store::simulated::Disk;
    use skerry_store::{Batch, Durability, LogDb as _};

    use super::*;
    use crate::consensus::state_machine::Progress;
    use crate::links::feed::Budget;
    use crate::shard::catalog::Catalog;
    use crate::sync::cut::Cut;

    /// A third cluster pulls after the relay has heard an announcement, and before the relay has the pieces.
    #[test]
    fn a_batch_carries_the_announcements_that_it_passes() {
        let (rows, mut batch, name, scn) = (Disk::new(1).log(), Batch::new(), hash(&"payment"), Scn::at_millis(5));
        batch.put(
            answer::key(name),
            answer::encode(&StoredAnswer { request: name, result: Err(Problem::unavailable(Outcome::Unknown, "")) }),
        );
        batch.put(answer::age_key(scn, name), answer::encode_age(1));
        rows.commit(batch, Durability::Synced).unwrap();
        let shards = [(Progress { scn, resolved: scn, ..Progress::default() }, &rows as &dyn OrderedStore)];
        let (catalog, [timeline, reader]) = (&Catalog::default(), [[1; 16], [2; 16]].map(Timeline::from_bytes));
        let (own_name, budget) = (Origin::core(), Budget::new(LINK_BATCH_BYTES_MAX));
        let mut feed =
            LinkFeed { cut: Cut(&shards), catalog, own_name, timeline, reader, now_ms: 0, compared: Scn::ZERO, budget };
        let batch = feed.batch(&Position::Feed { after: VersionId::ZERO }, Some(Scn::ZERO)).unwrap();
        assert_eq!((batch.keys, batch.delivery.is_piece), (Some(scn), false));
        assert_eq!(Vec::from_iter(batch.delivery.announced.iter().map(|it| it.key.name)), [name]);
    }
}
