//! Messages that enrol or block an edge, or change an issuer.

use serde::{Deserialize, Serialize};
use skerry_channel::rights::Rights;
use skerry_channel::token::TokenId;
use skerry_model::{Origin, PublicKey};

use crate::shard::keys::edge::StoredEdge;
use crate::shard::keys::issuers::IssuerSettings;

/// A change to what the cluster knows of an edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeChange {
    pub name: Origin,
    pub action: EdgeAction,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EdgeAction {
    /// The edge shows an enrolment token.
    Enrol(PublicKey, TokenId),
    /// The edge was enrolled before, with these rights, but the cluster was restored to an earlier moment.
    Return(PublicKey, Rights),
    /// The edge is refused from now on, or admitted again.
    Block(bool),
}

/// The index of the log entry that contains the change, and what is stored of the edge now.
pub type EdgeChanged = (u64, StoredEdge);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum IssuerChange {
    Set(Box<IssuerSettings>),
    Remove,
    /// Fetch its keys, unless that was just done.
    Refresh,
}
