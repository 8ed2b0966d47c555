//! Messages about the edges that sync with a node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_channel::message::{Push, Pushed, Refusal, Report};
use skerry_channel::push::joint::Findings;
use skerry_channel::rights::Rights;
use skerry_channel::user::User;
use skerry_model::{Scn, VersionId};

use super::transaction::Role;
use crate::shard::transaction::Attempt;

/// What a node last heard of an edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// In milliseconds since 1970.
    pub at_ms: u64,
    /// The last version that the edge had from each shard. `None` while it copies the shard.
    pub read: Vec<Option<VersionId>>,
    /// What the edge said about itself.
    pub report: Option<Report>,
}

/// Asks a node about a frame that it may hold in memory (`host/services/src/sync/shared_frames.rs`). Since format 17.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameCall {
    /// The path of the route that the frame belongs to.
    pub route: String,
    pub digest: String,
    pub action: FrameAction,
}

#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FrameAction {
    /// Reads from the beginning of a client's frame, which has this `length` once it is complete.
    ReadRequest {
        length: usize,
        from: usize,
    },
    ReadAnswer {
        from: usize,
    },
    /// Drops a client's frame, because it does not match its digest.
    ForgetRequest,
}

/// Some bytes of a frame.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameSlice {
    /// The length of the complete frame.
    pub length: usize,
    pub bytes: Bytes,
}

/// The changes of an edge's transactions in one shard (`host/services/src/sync/joint/mod.rs`).
#[derive(Debug, Serialize, Deserialize)]
pub struct JointPart {
    pub push: Arc<Push>,
    /// The rights of the edge.
    pub rights: Rights,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<User>,
    /// One for each change. `None` if all changes are to be accepted.
    pub refusals: Option<Vec<Refusal>>,
}

/// What the leader does with a part.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum PartStep {
    /// Evaluate it, and log nothing.
    Survey,
    Log {
        role: Role,
        /// The record must get a higher SCN than this.
        after: Scn,
        /// How far ahead the first participant sets the deadline.
        time: Duration,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum PartReply {
    /// The participant has left intents with this SCN.
    Prepared(Attempt, Scn),
    Committed(Pushed),
    /// The part does not continue the chain. Nothing was changed, as in all the following cases.
    Answered(Pushed),
    Found {
        findings: Findings,
        /// The last version that the shard has published.
        published: Option<VersionId>,
    },
    /// A document was locked, or a precondition no longer held.
    Busy,
    /// The deadline has passed. The shard has reached this SCN.
    Late(Scn),
}
