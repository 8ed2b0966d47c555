//! Queries and secondary indexes, the same for core and edge. This crate does no I/O and reads no clock.
//!
//! A request ([`Find`]) is checked and becomes a [`Query`]. An [`Execution`] plans it and reads a [`Source`] in bounded
//! steps until it has the [`Answer`]. Writers store the entries that an [`Index`] computes. A [`Registry`] says which live
//! queries must run again after a change, and a [`LiveResult`] says what their readers have not seen yet.
//!
//! Invariant: an index changes the cost of a query, never its answer. Indexes only propose documents. Each document is
//! matched and ordered by its own view.
//!
//! A scan filters, sorts and groups the bytes of stored rows, and decodes only the documents that enter a page (`candidate.rs`).
//!
//! The best indexes and the scan take turns, so a bad plan cannot fail a query. A word index has an entry for each word. The entries of a
//! search's last word are in the order of relevance, so a page of common words ends early. A rival plan intersects the entries of all
//! words before it reads a document (`execution/intersection.rs`). [`Answer`] is a released enum, so groups travel as the only document
//! of a page (`group/mod.rs`).

mod answer;
#[doc(hidden)]
mod candidate;
mod compat;
mod constraint;
mod cursor;
mod execution;
mod filter;
mod find;
mod group;
mod index;
mod json;
pub mod limits;
mod live;
mod order;
mod page;
mod path;
mod plan;
mod projection;
mod query;
mod registry;
mod search;
mod selector;
mod source;
pub mod testing;
#[cfg(test)]
mod tests;
mod time;
mod unique;
mod words;

pub use answer::{Answer, Count, Explanation, Found, FoundPage, IndexList, IndexState, IndexStatus};
#[doc(hidden)]
pub use candidate::{Candidate, Candidates, RowDecoder, StoredDocument};
#[doc(hidden)]
pub use cursor::cursor_at_present;
pub use execution::Execution;
pub use find::Find;
pub use group::{GroupedFind, Grouping, Groups};
pub use index::Index;
pub use live::{LiveResult, LiveUpdate};
#[doc(hidden)]
pub use path::{field_names, field_path};
pub use query::Query;
pub use registry::{LiveId, Registry};
#[doc(hidden)]
pub use selector::{Selector, SelectorIndex, ValueType, placeholder};
use skerry_model::problem::{Problem, ProblemKind};
pub use source::{KeyRange, Scanned, Source};
#[doc(hidden)]
pub use time::{ExpiryTimes, WrittenTime, time_zone};
#[doc(hidden)]
pub use unique::{check_unique_fields, repeated_field};

fn malformed(detail: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Malformed, detail)
}

/// The start of a rejected text, in quotes.
fn quoted(text: &str) -> String {
    format!("\"{text:.80}\"")
}
