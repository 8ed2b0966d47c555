//! The sync protocol of Automerge clients (`automerge::sync`, automerge.org/docs).
//!
//! A message from a client is handled in this order:
//!
//! 1. [`ClientMessage::decode`] decodes the message and takes out its changes.
//! 2. [`JsonDocument::admit_from`] selects the changes that can be written now, and the caller writes them through the
//!    Raft log.
//! 3. [`JsonDocument::hear`] processes the rest of the message.
//! 4. [`JsonDocument::say`] creates the answer.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use automerge::sync::{ChunkList, Message, MessageVersion, State, SyncDoc};
use automerge::transaction::{CommitOptions, Transactable as _};
use automerge::{ActorId, Automerge, Change, ChangeHash, ROOT};
use flate2::read::DeflateDecoder;

use super::bytes::Changes;
use super::chunk::{self, Decoder, malformed};
use super::limits::{CLIENT_EARLY_BYTES_MAX, CLIENT_INFLATED_BYTES_MAX};
use super::merge::guarded;
use super::{JsonDocument, within};
use crate::automerge_id::AutomergeId;
use crate::engine::{Delta, Error};
use crate::limits::{CLIENT_DELTA_BYTES, CLIENT_DELTA_CHANGES};

/// The name of a message in errors.
const MESSAGE: &str = "a sync message";

/// The state of the sync of one document with one client. It lasts as long as the connection.
#[derive(Debug, Default)]
pub struct Peer {
    state: State,
    /// Changes that arrived before the changes that they build on. This happens because the summaries in Automerge's
    /// protocol are Bloom filters, which are sometimes wrong.
    early: BTreeMap<ChangeHash, Change>,
    /// Whether the client has sent changes and was not answered since.
    owes_answer: bool,
}

/// A decoded message of a client. Its changes are kept apart from the rest.
#[derive(Debug)]
pub struct ClientMessage {
    message: Message,
    changes: Vec<Change>,
    brought_changes: bool,
}

impl Peer {
    /// Whether changes of the client wait for other changes that they build on.
    #[must_use]
    pub fn awaits(&self) -> bool {
        !self.early.is_empty()
    }
}

impl ClientMessage {
    /// Decodes a message of a client.
    ///
    /// # Errors
    /// [`Error::Malformed`] when the message is damaged or invalid. [`Error::Limit`] when it would become too large.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        chunk::look_through_message(bytes)?;
        let decoded = guarded(MESSAGE, || Message::decode(bytes))?;
        let mut message = decoded.map_err(|error| Error::Malformed { what: MESSAGE, reason: error.to_string() })?;
        if message.version == MessageVersion::V2 {
            let reason = "it contains a whole document, but only changes are accepted".to_owned();
            return Err(Error::Malformed { what: MESSAGE, reason });
        }
        let chunks = std::mem::replace(&mut message.changes, ChunkList::empty());
        let (mut decoder, mut room) = (Decoder::default(), CLIENT_INFLATED_BYTES_MAX);
        let decode = |chunk: &[u8]| {
            let chunk = inflated(chunk, room)?;
            room = room.saturating_sub(chunk.len());
            decoder.decode(&chunk)
        };
        let changes: Vec<_> = chunks.iter().map(decode).collect::<Result<_, Error>>()?;
        let brought_changes = !changes.is_empty();
        Ok(Self { message, changes, brought_changes })
    }

    /// Removes the changes from the message and returns them.
    #[must_use]
    pub fn take_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }
}

impl JsonDocument {
    /// Selects the changes of a client that can be written now: the document lacks them and has everything that they
    /// build on. They are returned in parts, one for each write. The other changes are kept in `peer` until the changes
    /// that they build on arrive.
    ///
    /// # Errors
    /// [`Error::Limit`] when the kept changes are too large.
    pub fn admit_from(&self, peer: &mut Peer, changes: Vec<Change>) -> Result<Vec<Delta>, Error> {
        let mut waiting = std::mem::take(&mut peer.early);
        let new = changes.into_iter().filter(|change| !self.knows(&change.hash()));
        waiting.extend(new.map(|change| (change.hash(), change)));
        waiting.retain(|hash, _| !self.knows(hash));
        // `missing`: how many changes each change waits for. `awaited`: which changes wait for each change.
        let (mut missing, mut awaited) = (BTreeMap::new(), BTreeMap::<ChangeHash, Vec<ChangeHash>>::new());
        let mut next = Vec::new();
        for (hash, change) in &waiting {
            let deps: BTreeSet<_> = change.deps().iter().filter(|dep| !self.knows(dep)).collect();
            if deps.is_empty() {
                next.push(*hash);
            }
            missing.insert(*hash, deps.len());
            deps.into_iter().for_each(|dep| awaited.entry(*dep).or_default().push(*hash));
        }
        let mut ready = Vec::new();
        while let Some(hash) = next.pop() {
            ready.extend(waiting.remove(&hash));
            for waits in awaited.remove(&hash).into_iter().flatten() {
                let missing = missing.get_mut(&waits).expect("every change that waits is counted");
                *missing -= 1;
                if *missing == 0 {
                    next.push(waits);
                }
            }
        }
        let bytes: usize = waiting.values().map(|change| change.raw_bytes().len()).sum();
        within("the bytes of the changes that wait for others", bytes, CLIENT_EARLY_BYTES_MAX)?;
        peer.early = waiting;
        Ok(parts(&ready))
    }

    /// Processes a message after its changes were written to the document.
    ///
    /// # Errors
    /// [`Error::Malformed`] when Automerge fails on the message.
    pub fn hear(&mut self, peer: &mut Peer, incoming: ClientMessage) -> Result<(), Error> {
        peer.owes_answer |= incoming.brought_changes;
        let state = &mut peer.state;
        let heard = guarded(MESSAGE, || self.document_mut().receive_sync_message(state, incoming.message))?;
        heard.map_err(|error| Error::Malformed { what: MESSAGE, reason: error.to_string() })
    }

    /// The next message for a client. `None` when the client is up to date, or has not answered the last message yet.
    ///
    /// # Errors
    /// [`Error::Malformed`] when Automerge fails on data that the client sent before.
    pub fn say(&self, peer: &mut Peer) -> Result<Option<Vec<u8>>, Error> {
        let Peer { state, early, owes_answer } = peer;
        // The message came to Automerge without its changes. If both sides now agree, Automerge would not answer, and
        // the client would wait forever for a confirmation of its changes.
        if std::mem::take(owes_answer) {
            state.last_sent_heads.clear();
        }
        let said = guarded(MESSAGE, || self.document.generate_sync_message(state))?;
        let Some(mut message) = said else { return Ok(None) };
        // Request the changes that the early ones wait for, but not the early ones themselves.
        let missing = early.values().flat_map(|change| change.deps().iter().copied());
        let need: BTreeSet<ChangeHash> = message.need.iter().copied().chain(missing).collect();
        message.need = need.into_iter().filter(|hash| !early.contains_key(hash) && !self.knows(hash)).collect();
        let offered = state.their_heads.as_deref().unwrap_or_default();
        if !message.need.iter().all(|hash| offered.contains(hash)) {
            message.have.clear();
        }
        // Without the flags, clients send single changes, which can be checked, and never whole documents.
        message.flags = None;
        Ok(Some(message.encode()))
    }
}

/// The field in which an Automerge client finds the URL at which a document continues.
pub const CONTINUES_AT: &str = "skerry:continuesAt";

/// A sync message for a client whose copy belongs to an ended epoch. It has one change, which writes the document's next
/// URL into the field [`CONTINUES_AT`]. The change builds on no other, so every copy takes it.
///
/// # Panics
/// Never: an empty document takes any field.
#[must_use]
pub fn continues_at(next: &AutomergeId) -> Vec<u8> {
    // All nodes make the same change, since its actor is the id.
    let mut document = Automerge::new().with_actor(ActorId::from(next.as_bytes()));
    let mut transaction = document.transaction();
    transaction.put(ROOT, CONTINUES_AT, next.url()).expect("an empty document takes any field");
    transaction.commit_with(CommitOptions::default().with_time(0));
    let changes: Vec<_> = document.get_changes(&[]).iter().map(|change| change.raw_bytes().to_vec()).collect();
    let (heads, version) = (document.get_heads(), MessageVersion::V1);
    Message { heads, need: Vec::new(), have: Vec::new(), changes: changes.into(), flags: None, version }.encode()
}

/// Splits changes into parts that are small enough for one write each.
fn parts(changes: &[Change]) -> Vec<Delta> {
    let mut parts = Vec::new();
    let (mut chunks, mut bytes) = (Vec::new(), 0);
    for change in changes {
        let chunk = change.raw_bytes().to_vec();
        if !chunks.is_empty() && (chunks.len() >= CLIENT_DELTA_CHANGES || bytes + chunk.len() > CLIENT_DELTA_BYTES) {
            parts.push(Changes { chunks: std::mem::take(&mut chunks), ..Changes::default() }.encode());
            bytes = 0;
        }
        bytes += chunk.len();
        chunks.push(chunk);
    }
    if !chunks.is_empty() {
        parts.push(Changes { chunks, ..Changes::default() }.encode());
    }
    parts
}

/// Decompresses a change chunk if it is compressed. `room` is the largest size in bytes that its body may have
/// afterwards.
fn inflated(chunk: &[u8], room: usize) -> Result<Vec<u8>, Error> {
    let Some(compressed) = chunk::compressed(chunk)? else { return Ok(chunk.to_vec()) };
    let mut body = Vec::new();
    let limit = u64::try_from(room).unwrap_or(u64::MAX);
    let mut inflating = DeflateDecoder::new(compressed.body).take(limit.saturating_add(1));
    inflating.read_to_end(&mut body).map_err(|error| malformed(format!("it cannot be inflated: {error}")))?;
    within("the bytes of the changes in a sync message", body.len(), room)?;
    Ok(compressed.with(&body))
}

#[cfg(test)]
mod tests {
    use automerge::transaction::Transactable;
    use automerge::{AutoCommit, ROOT, ReadDoc};

    use super::super::{JsonEngine, JsonSettings};
    use super::*;
    use crate::engine::{Author, MergeDocument, Write, WriteContext};
    use crate::ids::{Epoch, Incarnation, Nonce};

    fn document() -> JsonDocument {
        JsonEngine::new(JsonSettings::default()).unwrap().empty
    }

    fn write(document: &mut JsonDocument, write: &Write) -> Result<Option<Delta>, Error> {
        let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([1; 16]) };
        let author = Author::new("core".parse().unwrap(), &incarnation);
        let context =
            WriteContext { author: &author, time_ms: 1_700_000_000_000, number: None, base: None, seen: None };
        MergeDocument::apply(document, write, &context)
    }

    fn merge(delta: Delta) -> Write {
        Write::Merge { delta, epoch: Epoch::default() }
    }

    /// A client with a long text. Automerge compresses its change.
    fn client() -> AutoCommit {
        let mut client = AutoCommit::new();
        client.put(ROOT, "title", "x".repeat(2_000)).unwrap();
        client.commit();
        client
    }

    /// Exchanges messages until both sides have nothing more to send.
    fn talk(document: &mut JsonDocument, peer: &mut Peer, client: &mut AutoCommit, state: &mut State) {
        for _ in 0..20 {
            let asked = client.sync().generate_sync_message(state);
            if let Some(message) = asked.clone() {
                let mut incoming = ClientMessage::decode(&message.encode()).unwrap();
                for delta in document.admit_from(peer, incoming.take_changes()).unwrap() {
                    write(document, &merge(delta)).unwrap();
                }
                document.hear(peer, incoming).unwrap();
            }
            let said = document.say(peer).unwrap();
            if let Some(message) = &said {
                client.sync().receive_sync_message(state, Message::decode(message).unwrap()).unwrap();
            }
            if asked.is_none() && said.is_none() {
                return;
            }
        }
        panic!("they never stop sending messages");
    }

    #[test]
    fn a_client_and_a_document_reach_the_same_heads() {
        let (mut document, mut client) = (document(), client());
        let fields = serde_json::json!({"body": "from the core"}).as_object().unwrap().clone();
        write(&mut document, &Write::Put(fields)).unwrap();
        let (mut peer, mut state) = (Peer::default(), State::new());
        talk(&mut document, &mut peer, &mut client, &mut state);
        assert_eq!(client.get_heads(), document.document.get_heads());
        assert_eq!(client.get(ROOT, "body").unwrap().unwrap().0.as_str(), Some("from the core"));
        client.put(ROOT, "more", 1).unwrap();
        client.commit();
        talk(&mut document, &mut peer, &mut client, &mut state);
        assert_eq!(client.get_heads(), document.document.get_heads());
    }

    #[test]
    fn a_client_of_an_ended_epoch_reads_where_the_document_continues() {
        let (mut client, mut empty, next) = (client(), AutoCommit::new(), AutomergeId::from_bytes([7; 16]));
        for copy in [&mut client, &mut empty] {
            let message = Message::decode(&continues_at(&next)).unwrap();
            copy.sync().receive_sync_message(&mut State::new(), message).unwrap();
            assert_eq!(copy.get(ROOT, CONTINUES_AT).unwrap().unwrap().0.as_str(), Some(&*next.url()));
        }
        assert!(client.get(ROOT, "title").unwrap().is_some());
    }

    #[test]
    fn each_change_of_a_client_is_answered_once() {
        let (mut document, mut client) = (document(), client());
        let (mut peer, mut state) = (Peer::default(), State::new());
        talk(&mut document, &mut peer, &mut client, &mut state);
        for number in 0..3 {
            client.put(ROOT, "number", number).unwrap();
            client.commit();
            let brings = client.sync().generate_sync_message(&mut state).expect("it sends its next change");
            let mut incoming = ClientMessage::decode(&brings.encode()).unwrap();
            for delta in document.admit_from(&mut peer, incoming.take_changes()).unwrap() {
                write(&mut document, &merge(delta)).unwrap();
            }
            document.hear(&mut peer, incoming).unwrap();
            let answer = document.say(&mut peer).unwrap().expect("changes are answered");
            client.sync().receive_sync_message(&mut state, Message::decode(&answer).unwrap()).unwrap();
            assert_eq!(state.shared_heads, client.get_heads());
            assert_eq!(document.say(&mut peer).unwrap(), None, "the second answer");
        }
    }

    #[test]
    fn early_changes_wait_and_the_missing_ones_are_requested() {
        let (mut document, mut client) = (document(), client());
        client.put(ROOT, "second", 2).unwrap();
        client.commit();
        let changes: Vec<_> = client.get_changes(&[]);
        let mut peer = Peer::default();
        let late = changes[1..].to_vec();
        assert!(document.admit_from(&mut peer, late).unwrap().is_empty());
        let mut state = State::new();
        let greeting = client.sync().generate_sync_message(&mut state).unwrap();
        document.hear(&mut peer, ClientMessage::decode(&greeting.encode()).unwrap()).unwrap();
        let said = Message::decode(&document.say(&mut peer).unwrap().unwrap()).unwrap();
        assert_eq!(said.need, [changes[0].hash()]);
        let ready = document.admit_from(&mut peer, changes[..1].to_vec()).unwrap();
        ready.iter().for_each(|delta| drop(write(&mut document, &merge(delta.clone())).unwrap()));
        assert_eq!(client.get_heads(), document.document.get_heads());
    }

    #[test]
    fn a_client_cannot_use_the_actor_of_a_replica() {
        let mut replica = document();
        let fields = serde_json::json!({"a": 1}).as_object().unwrap().clone();
        write(&mut replica, &Write::Put(fields)).unwrap();
        let actor = replica.document.get_changes(&[])[0].actor_id().clone();
        let mut forger = AutoCommit::new().with_actor(actor);
        forger.put(ROOT, "a", 2).unwrap();
        forger.commit();
        let ready = document().admit_from(&mut Peer::default(), forger.get_changes(&[])).unwrap();
        let refused = write(&mut document(), &merge(ready[0].clone())).unwrap_err();
        assert!(refused.to_string().contains("has 20 bytes"), "{refused}");
    }

    #[test]
    fn a_client_may_write_to_a_past_version() {
        let (mut document, mut client) = (document(), client());
        let heads = client.get_heads();
        client.put(ROOT, "later", 1).unwrap();
        client.commit();
        client.isolate(&heads);
        client.put(ROOT, "aside", 2).unwrap();
        client.integrate();
        talk(&mut document, &mut Peer::default(), &mut client, &mut State::new());
        assert_eq!(client.get_heads().len(), 2);
        assert_eq!(client.get_heads(), document.document.get_heads());
    }

    #[test]
    fn whole_documents_and_strange_bloom_filters_are_rejected() {
        let mut client = client();
        let mut whole =
            Message::decode(&client.sync().generate_sync_message(&mut State::new()).unwrap().encode()).unwrap();
        whole.version = MessageVersion::V2;
        assert!(ClientMessage::decode(&whole.encode()).unwrap_err().to_string().contains("whole document"));
        // One entry of ten bits, with four billion probes.
        let bloom = [&[1, 10][..], &[0xff, 0xff, 0xff, 0xff, 0x0f], &[0, 0]].concat();
        let message = [&[0x42, 0, 0, 1, 0, u8::try_from(bloom.len()).unwrap()][..], &bloom, &[0]].concat();
        let refused = ClientMessage::decode(&message).unwrap_err();
        assert!(refused.to_string().contains("4294967295"), "{refused}");
    }

    #[test]
    fn a_change_that_inflates_to_a_huge_size_is_rejected() {
        let bomb = {
            let mut deflating = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::best());
            std::io::Write::write_all(&mut deflating, &vec![0; CLIENT_INFLATED_BYTES_MAX + 1]).unwrap();
            deflating.finish().unwrap()
        };
        let chunk = chunk::tests::chunk_of(2, &bomb);
        let refused = inflated(&chunk, CLIENT_INFLATED_BYTES_MAX).unwrap_err();
        assert!(matches!(refused, Error::Limit { .. }), "{refused}");
    }
}
