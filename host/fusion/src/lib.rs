//! Cache fusion: a core node answers linearizable reads from its own rows, without a message for each read.
//!
//! # Grants
//!
//! The leader of a shard gives each node that reads a **grant**: for a short time the node may read all documents of the
//! shard that are not closed. Before the leader proposes a record that changes a document, it **closes** the document:
//! every node with a grant confirms that it no longer reads the document under its grant, or its grant ends. Once the
//! leader has applied the record, the document **reopens**. A read of a closed document asks the leader for the read
//! index (`host/node/src/node/propose.rs`), and so does a read without a grant.
//!
//! Grants decide only who may read. The Raft log alone decides what is written, so a lost or late message costs time,
//! never a write.
//!
//! The leader does not close single documents but **slots** (`slots.rs`).
//!
//! # Messages
//!
//! A node opens a **session** with the leader, and then always has one request waiting there:
//!
//! | message | from, to | content |
//! |---|---|---|
//! | [`Asked`] | reader, leader | the session, and the number of the last update that the reader has carried out; 0 begins the session |
//! | [`Update`] | leader, reader | the next number, how long the grant lasts, the floor, the slots that close or reopen |
//!
//! The leader answers as soon as a slot must close, and otherwise within 100 ms. So at most one update
//! is on its way to each reader. When a request fails, the reader gives up its session and begins another one.
//!
//! The **floor** is the log index that a reader must have applied before it reads an open document. It rises with every
//! record that reopens documents.
//!
//! # Time
//!
//! A grant ends some time after the leader has sent the last heartbeat that a quorum answered. Until then no node of
//! that quorum votes for another leader, so no grant outlives the term of its leader. The leader tells a reader how long
//! the grant still lasts, and the reader counts this from the moment when it sent its request. It subtracts
//! 0.2 %, because the clocks of the two nodes may run at different speeds.
//!
//! # Cache nodes
//!
//! A **cache node** has no replica. It fetches a copy of each document that its clients read, and its grant covers only
//! the slots of these documents. So an update can close its slots but never reopens them: the node fetches the documents
//! again. The leader lends the copy first and reads it afterwards, so a write that comes between them waits until the
//! cache node has closed the slot. Another replica can send the copy instead, once it has applied the floor. The session
//! of a cache node ends with its grant: documents may be written after that, and no floor makes old copies current.
//!
//! This is the shared lock of Oracle RAC on a read-mostly object, with leases (Gray and Cheriton 1989).

#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a part of skerry-host, in which most names speak for themselves"
)]

pub mod copies;
pub mod directory;
#[cfg(test)]
mod explored;
pub mod hot;
pub mod limits;
mod readable;
pub mod reader;
pub mod slots;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skerry_model::{NodeId, Nonce, Term};

use crate::limits::GRANT_UPDATED_EVERY;
use slots::SlotChange;

/// A process that reads documents without asking the leader for each read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ReaderId {
    /// A core node. It has a replica of the shard.
    Node(NodeId),
    Cache(CacheId),
}

/// Names one process of a cache node. After a restart it has another id, because a process that still runs could have
/// the same address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CacheId {
    /// The address of its HTTP API.
    pub http: SocketAddr,
    pub run: Nonce,
}

impl fmt::Display for ReaderId {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Node(node) => node.fmt(formatter),
            Self::Cache(cache) => cache.http.fmt(formatter),
        }
    }
}

/// A session of one reader with one leader. Later sessions of the same term have higher numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Session {
    pub term: Term,
    pub number: u64,
}

/// A reader asks for the next update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Asked {
    pub session: Session,
    /// The last update that the reader has carried out. 0 begins the session: the reader has given up all older grants.
    pub number: u64,
}

/// What a reader must know to read.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Update {
    pub session: Session,
    /// Counted from 1 in each session.
    pub number: u64,
    /// How long the grant lasts, from the moment when the reader sent its request.
    pub left: Duration,
    /// The log index that the reader must have applied before it reads.
    pub floor: u64,
    pub slots: SlotChange,
}

/// A request of a reader to the leader of a shard.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum ReaderRequest {
    /// Asks for the number of a new session. Nothing changes yet.
    Session,
    Next(Asked),
    /// The reader has given up its grant.
    Leave(Session),
    /// Asks which nodes have grants.
    List,
}

/// The answer of the leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Reply {
    Session(Session),
    Update(Update),
    Readers(BTreeSet<ReaderId>),
    /// The reader has no session with this node.
    Over,
}

/// What a process knows about its grant for one shard.
pub trait Grantee: Send + Sync {
    /// Gives up the old grant and begins a session. Returns the request to send.
    fn begin(&mut self, session: Session, now: Duration) -> Asked;

    /// Carries out an update and returns the next request to send. `None` if the update is not the next one of the
    /// session.
    fn update(&mut self, update: &Update, now: Duration) -> Option<Asked>;

    /// Gives up the grant. Returns its session, if there was one.
    fn release(&mut self) -> Option<Session>;
}

/// The durations of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Timing {
    /// The longest time between two updates.
    pub update_every: Duration,
    /// How long an update waits that only reopens slots, so that more of them share it.
    pub(crate) reopen_within: Duration,
    /// A slot is hot if the next write arrives within this time after it reopened.
    pub(crate) hot_within: Duration,
    /// How long a hot slot stays closed after its last write.
    pub(crate) hot_rest: Duration,
    /// A reader is slow if it takes longer than this to close slots.
    pub(crate) slow_after: Duration,
    /// How long the grant of a slow reader is not extended.
    pub(crate) slow_rest: Duration,
    /// How much of its time a reader does not use, because clocks run at different speeds.
    pub(crate) drift_per_mille: u32,
}

/// The durations of a real cluster.
pub const TIMING: Timing = Timing {
    update_every: GRANT_UPDATED_EVERY,
    reopen_within: Duration::from_millis(5),
    hot_within: Duration::from_millis(100),
    hot_rest: Duration::from_secs(1),
    slow_after: Duration::from_millis(20),
    slow_rest: Duration::from_secs(5),
    drift_per_mille: 2,
};

impl Timing {
    /// The part of a grant that its reader can use.
    fn usable(&self, left: Duration) -> Duration {
        let nanos = left.as_nanos() * u128::from(1_000 - self.drift_per_mille) / 1_000;
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}
