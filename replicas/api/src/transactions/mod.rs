//! The HTTP contract of transactions: their bodies, their routes, and the traits behind the routes. An edge runs only
//! transactions in one request.

pub(crate) mod bodies;
pub(crate) mod parse;
#[cfg(feature = "http")]
pub(crate) mod routes;
#[cfg(feature = "http")]
mod services;

use std::collections::BTreeSet;
use std::time::Duration;

use skerry_model::request::Address;

pub use self::bodies::{BeginBody, BegunBody, CommittedBody, DocumentBody, TransactionBody, WriteBody};
#[cfg(feature = "http")]
pub(crate) use self::services::MaybeTransactions;
#[cfg(feature = "http")]
pub use self::services::{EdgeTransactions, Marked, Transactions};

/// How a transaction takes locks. Others wait to write the documents that it has used, until it ends.
#[derive(Debug, Clone, Default)]
pub struct Locking {
    /// These are locked together with the first document that the transaction uses.
    pub documents: BTreeSet<Address>,
    /// The time that earlier runs of the transaction have taken. Without it, every new run would be the youngest
    /// transaction, and could lose deadlocks for ever.
    pub age: Duration,
}
