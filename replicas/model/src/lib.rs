//! The types that core nodes, edges and clients of Skerry share: ids, documents and their views, policies, merge
//! engines, requests, answers and errors. Two small traits provide time and randomness.
//!
//! This crate depends on Automerge and on no other crate of Skerry.
//!
//! | to learn | read |
//! |---|---|
//! | what clients can ask and what they are answered | [`request`], [`transaction`], [`problem`] |
//! | how a collection treats concurrent writes | [`policy`] |
//! | how documents merge | [`engine`], then [`engine::json`] or [`engine::state`] |

pub mod archive;
pub mod attachment;
pub mod automerge_id;
pub mod bytecode;
pub mod causes;
pub mod cbor;
#[doc(hidden)]
pub mod compat;
pub mod document;
pub mod engine;
pub mod env;
pub mod ids;
pub mod index;
pub mod limits;
pub mod memory;
pub mod plugin;
pub mod policy;
pub mod problem;
pub mod request;
#[doc(hidden)]
pub mod rule;
pub mod testing;
pub mod transaction;
pub mod violation;

pub use ids::{
    CatalogVersion, ClusterId, CollectionId, CollectionName, DocumentKey, Epoch, Incarnation, IndexName, NodeId, Nonce,
    Ordinal, Origin, PluginDigest, PluginName, PublicKey, RestorePointName, Scn, Secret, ShardId, Term, Timeline,
    TokenName, VersionId, Writer,
};
