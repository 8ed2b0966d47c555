//! Limits of transactions.

use std::time::Duration;

use crate::documents::limits::{LOCK_WAIT_STEP, TRANSACTION_PATIENCE};
use crate::node::limits::PROPOSAL_TIMEOUT;

/// How long after its first intent an attempt of a transaction can still commit.
pub const ATTEMPT_DEADLINE: Duration = Duration::from_secs(3);
/// After each late attempt of an edge or a link, that time triples up to this.
pub(crate) const ATTEMPT_DEADLINE_MAX: Duration = Duration::from_secs(27);
/// Decisions that one record deletes.
pub const DECISIONS_FORGOTTEN: usize = 1_024;
/// How long a leader lets a transaction wait for its documents. After that the transaction begins a new attempt.
pub const VISIT_PATIENCE: Duration = Duration::from_secs(6);
/// How long a transaction that only reads waits for the rest of a linked cluster's backlog.
pub const PIECES_PATIENCE: Duration = Duration::from_secs(5);
/// The pause before a new attempt.
pub const ATTEMPT_PAUSE: Duration = Duration::from_millis(20);
/// Bytes of the transactions over several shards that one node commits at once. Above that, the answer is 429.
pub const ATTEMPTS_BYTES_MAX: usize = 256 << 20;
/// Bytes that even the smallest of them counts for, so that their number is bounded too.
pub const ATTEMPT_BYTES_MIN: usize = 64 << 10;
/// Bytes that even the smallest document of a transaction counts for.
pub const DOCUMENT_WEIGHT_MIN: usize = 1 << 10;
/// A transaction reads this many documents of a shard in a batch with other reads, and more like a scan.
pub const DOCUMENTS_READ_INLINE_MAX: usize = 16;
/// How often writers may spoil what a transaction reads, before it makes them wait.
pub const UNQUEUED_READS_MAX: usize = 3;
/// How often a node looks at standing intents while nothing else happens.
pub const SETTLE_PAUSE: Duration = Duration::from_millis(100);
/// How long the answer to a repeatable request is kept.
pub const ANSWER_KEPT: Duration = Duration::from_secs(24 * 60 * 60);
/// Transactions of several requests that are open at one node. Above that, the answer is 429.
pub const OPEN_TRANSACTIONS_MAX: usize = 1_000;
/// Memory of all these transactions, in bytes. Above that, the answer is 429.
pub const OPEN_BYTES_MAX: usize = 256 << 20;
/// Requests that are queued for one such transaction. Further ones wait to be queued.
pub const OPEN_REQUESTS_MAX: usize = 8;
/// How long such a transaction waits for its next request.
pub const OPEN_IDLE_MAX: Duration = Duration::from_secs(60);
/// How long such a transaction can be open.
pub const OPEN_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// How long a node waits for the answer of the node that keeps a transaction.
pub const OPEN_FORWARD_TIMEOUT: Duration = Duration::from_secs(25);
/// How long a transaction keeps its locks without a request.
pub const LOCK_IDLE_MAX: Duration = Duration::from_secs(10);
/// How long a leader keeps the locks of a node that no longer renews them.
pub const LOCK_LEASE: Duration = Duration::from_secs(3);
pub const LOCK_RENEWED_EVERY: Duration = Duration::from_secs(1);
/// Waits for a lock that last this long are searched for deadlocks.
pub const LOCK_WAIT_REPORTED: Duration = Duration::from_millis(50);
/// How often a leader reports these waits.
pub const WAITS_REPORTED_EVERY: Duration = Duration::from_millis(25);
/// How long such a report is believed.
pub const WAITS_VALID: Duration = Duration::from_secs(1);
/// Owners of locks in one search for deadlocks. The search is recursive.
pub const DEADLOCK_OWNERS_MAX: usize = 2_048;

const _: () = assert!(VISIT_PATIENCE.as_secs() < PROPOSAL_TIMEOUT.as_secs());
const _: () = assert!(LOCK_WAIT_STEP.as_secs() < LOCK_LEASE.as_secs());
const _: () = assert!(OPEN_FORWARD_TIMEOUT.as_secs() > TRANSACTION_PATIENCE.as_secs() + LOCK_WAIT_STEP.as_secs());
