//! The identity of a node: its id, the random id of its data folder, and its cluster. It is in the log database, and on
//! the disk before the node first contacts a peer. So peers can tell an emptied folder from the old one.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::{NodeId, Nonce, ShardId, Timeline};
use skerry_store::{Batch, KeyRange, Limit, LogDb, LogWriter};

use crate::consensus::network::hello::Founding;
use crate::consensus::promises::Promise;
use crate::shard::keys;
use crate::shard::raft::NodeAddress;

/// Key prefix of the rows that belong to no shard. No shard has this number.
const PREFIX: [u8; 2] = [0xff, 0xff];

/// Why the identity cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] skerry_store::Error),
    #[error(transparent)]
    Unreadable(#[from] keys::Unreadable),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub node: NodeId,
    /// Random id of the data folder.
    pub folder: Nonce,
    /// `None` until the node has founded or joined a cluster.
    pub founding: Option<Founding>,
    /// The last known members of the cluster, this node included. `founding` is not enough to find them, since all
    /// founders may have left.
    pub members: BTreeMap<NodeId, NodeAddress>,
    /// Whether this node founded the cluster. If so, it creates the first membership of each shard.
    pub founder: bool,
    /// The timeline that a recovery of this folder begins. Set while the recovery is unfinished; the node does not
    /// start until then.
    #[serde(default)]
    pub recovering: Option<Timeline>,
}

/// The rows of a log database about this node and its peers.
#[derive(Clone)]
pub struct Identities {
    db: Arc<dyn LogDb>,
    writer: Arc<LogWriter>,
}

impl Identities {
    /// `writer` must write to `db`.
    #[must_use]
    pub fn new(db: Arc<dyn LogDb>, writer: Arc<LogWriter>) -> Self {
        Self { db, writer }
    }

    /// The identity of this node, or `None` in a new folder.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn own(&self) -> Result<Option<Identity>, Error> {
        Ok(self.db.get(&own_key())?.map(|row| keys::decode("identity", &row)).transpose()?)
    }

    /// Stores the identity of this node. It is on the disk when this returns.
    ///
    /// # Errors
    /// The database failed.
    pub async fn set_own(&self, identity: &Identity) -> Result<(), Error> {
        self.write(own_key(), identity).await
    }

    /// The folder ids that this node knows of its peers.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn peers(&self) -> Result<BTreeMap<NodeId, Nonce>, Error> {
        let rows = self.db.scan(&peer_keys(), Limit::rows(usize::MAX), skerry_store::Direction::Forward)?;
        rows.iter().map(|(_, row)| Ok(keys::decode("peer", row)?)).collect()
    }

    /// Stores the folder id of a peer. It is on the disk when this returns.
    ///
    /// # Errors
    /// The database failed.
    pub async fn set_peer(&self, peer: NodeId, folder: Nonce) -> Result<(), Error> {
        let key = [&PREFIX[..], b"p", &peer.get().to_be_bytes()].concat();
        self.write(key.into(), &(peer, folder)).await
    }

    /// The last promises of each peer.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn promises(&self) -> Result<Vec<(NodeId, Vec<Promise>)>, Error> {
        let range = KeyRange::prefix([&PREFIX[..], b"a"].concat());
        let rows = self.db.scan(&range, Limit::rows(usize::MAX), skerry_store::Direction::Forward)?;
        rows.iter().map(|(_, row)| Ok(keys::decode("promises", row)?)).collect()
    }

    /// Stores the promises of a peer. They are on the disk when this returns.
    ///
    /// # Errors
    /// The database failed.
    pub async fn set_promises(&self, peer: NodeId, promises: &[Promise]) -> Result<(), Error> {
        self.write(promises_key(peer), &(peer, promises)).await
    }

    /// Deletes the promises of all peers. The deletion is on the disk when this returns.
    ///
    /// # Errors
    /// The database failed, or a row cannot be read.
    pub async fn forget_promises(&self) -> Result<(), Error> {
        let mut batch = Batch::new();
        for (peer, _) in self.promises()? {
            batch.delete(promises_key(peer));
        }
        Ok(self.writer.write(batch).await?)
    }

    /// The shard in which this node has diverged from the cluster on a timeline. A recovery begins another timeline.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn diverged(&self, timeline: Timeline) -> Result<Option<ShardId>, Error> {
        Ok(self.db.get(&diverged_key(timeline))?.map(|row| keys::decode("diverged", &row)).transpose()?)
    }

    /// Stores that this node has diverged. It is on the disk when this returns.
    ///
    /// # Errors
    /// The database failed.
    pub async fn set_diverged(&self, timeline: Timeline, shard: ShardId) -> Result<(), Error> {
        self.write(diverged_key(timeline), &shard).await
    }

    async fn write<T: Serialize>(&self, key: Bytes, value: &T) -> Result<(), Error> {
        let mut batch = Batch::new();
        batch.put(key, keys::encode(value));
        Ok(self.writer.write(batch).await?)
    }
}

fn promises_key(peer: NodeId) -> Bytes {
    [&PREFIX[..], b"a", &peer.get().to_be_bytes()].concat().into()
}

fn diverged_key(timeline: Timeline) -> Bytes {
    [&PREFIX[..], b"d", timeline.as_bytes()].concat().into()
}

pub(super) fn peer_keys() -> KeyRange {
    KeyRange::prefix([&PREFIX[..], b"p"].concat())
}

pub(super) fn own_key() -> Bytes {
    [&PREFIX[..], b"i"].concat().into()
}
