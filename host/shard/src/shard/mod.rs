//! Everything that is the same on all replicas of a shard: the log records, the rows, how a record changes the rows,
//! how the rows are read, and the catalog of collections, plugins and nodes.

pub mod ancestry;
pub mod apply;
pub mod catalog;
pub mod claims;
#[doc(hidden)]
pub mod compat;
pub mod conflicts;
pub mod effects;
pub mod finished;
pub mod format;
pub mod indexes;
pub mod intents;
pub mod keys;
pub mod limits;
pub mod live;
#[doc(hidden)]
pub mod log_effect;
pub mod migration;
pub mod mistake;
pub mod raft;
pub mod read;
pub mod record;
pub mod runtime;
#[doc(hidden)]
pub mod sizes;
pub mod transaction;

use skerry_model::{CollectionId, DocumentKey};

/// Identifies a document in the whole cluster.
pub type DocumentId = (CollectionId, DocumentKey);
