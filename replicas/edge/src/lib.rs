//! An edge replica of Skerry: a library that applications embed, and the program `skerry-edge`. An edge reads and
//! writes documents offline, and syncs them with its core over HTTP.
//!
//! Applications open an [`Edge`], or a [`blocking::Edge`] if they have no tokio runtime:
//!
//! ```no_run
//! use skerry_edge::{Address, CoreTrust, Edge, EdgeOptions, Write};
//!
//! # async fn sell() -> Result<(), Box<dyn std::error::Error>> {
//! let edge = Edge::open(EdgeOptions {
//!     replica: "till-9".parse()?, // no other edge of the cluster may have this name
//!     cores: vec!["http://127.0.0.1:7401".to_owned()],
//!     data: "./till-data".into(),
//!     subscription: None, // hold all documents
//!     trust: CoreTrust::default(),
//! })
//! .await?;
//! let lantern = Address::new("goods", "lantern")?;
//! edge.write(lantern.clone(), Write::Patch(serde_json::json!({ "remaining": 2 }))).await?;
//! let view = edge.get(lantern).await?.view;
//! # Ok(())
//! # }
//! ```
//!
//! # Features
//!
//! An application needs none of them. All are on by default, for the program `skerry-edge`.
//!
//! - `plugins` runs the resolvers and merge policies of the cluster. It brings a compiler for WebAssembly. Without it,
//!   a document with a conflict reads as the core has decided, or in the built-in order until the core has decided, and
//!   documents with a merge policy can neither be read nor written.
//! - `http` is the HTTP API of an edge.
//! - `cli` is the command line.
//!
//! For WebAssembly the crate has no threads, files or sockets. The caller provides the [`Parts`], as `replicas/js` does.
//!
//! # Design
//!
//! [`replica`] is the edge as a pure state machine. Around it are one thread that owns the replica (owner.rs), the
//! queues of steps that call plugins (scheduler.rs), the
//! requests to the core (sync.rs, sync_loop.rs, core_client.rs, wire.rs), and [`Edge`], the handle for applications and
//! for the HTTP API.

#![forbid(unsafe_code)]

mod account;
#[doc(hidden)]
pub mod attachments;
#[cfg(not(target_family = "wasm"))]
pub mod blocking;
#[cfg(not(target_family = "wasm"))]
mod builder;
mod changes;
#[cfg(feature = "cli")]
pub mod cli;
mod core_client;
#[cfg(not(target_family = "wasm"))]
mod core_token;
#[cfg(not(target_family = "wasm"))]
mod credential;
mod edge;
#[cfg(not(target_family = "wasm"))]
mod enrolment;
#[cfg(feature = "http")]
pub mod http;
mod keys;
pub mod limits;
mod owner;
mod pace;
mod placement;
#[cfg(not(target_family = "wasm"))]
#[cfg_attr(not(feature = "plugins"), path = "without_plugins.rs")]
mod plugins;
pub mod replica;
#[doc(hidden)]
pub mod requests;
mod scheduler;
mod sync;
mod sync_loop;
mod table;
mod watchdog;
pub mod wire;

pub use account::Account;
#[cfg(not(target_family = "wasm"))]
pub use builder::{EdgeBuilder, PluginBackend};
pub use changes::{ChangeEvent, Changes};
pub use core_client::Error as CoreError;
#[cfg(not(target_family = "wasm"))]
pub use edge::folder::{CoreTrust, EdgeOptions, enrol};
pub use edge::{Edge, Feed, OpenError, Parts};
#[cfg(not(target_family = "wasm"))]
pub use enrolment::{Enrolment, Error as EnrolmentError};
pub use keys::Error as RowError;
pub use keys::outbox::Operation;
pub use owner::{RunsOn, Stopped};
pub use replica::{CoreVerdict, FeedDocument, FeedPage, FeedRequest, Receipt, Since, Transacted};
pub use sync::Error as SyncError;

pub use skerry_api::attachments::bodies::AttachmentStatus;
pub use skerry_api::bodies::SyncStatus;
pub use skerry_channel::selection::{BadSelection, Selection};
pub use skerry_channel::subscription::Subscription;
pub use skerry_model::attachment::Attachment;
pub use skerry_model::document::View;
pub use skerry_model::engine::{Settled, Settlement, Write};
pub use skerry_model::memory::{MemoryBudget, TooLittleMemory};
pub use skerry_model::problem::{Problem, ProblemKind};
pub use skerry_model::request::{
    Address, Conditions, Conflicts, Consistency, ETag, Listed, Match, OpenConflict, Page, Read, Scan, Stamp,
    VersionState, WriteRequest, Written,
};
pub use skerry_model::transaction::{Action, CommittedDocument, IdempotencyKey, Transaction};
pub use skerry_model::{CollectionName, DocumentKey, Origin};
pub use skerry_query::{
    Count, Explanation, Find, Found, FoundPage, GroupedFind, Grouping, Groups, IndexList, IndexState, IndexStatus,
    Query,
};

/// The earlier name of [`ChangeEvent`].
#[deprecated(note = "use `ChangeEvent`")]
pub type Heard = ChangeEvent;

/// The earlier name of [`RunsOn`].
#[deprecated(note = "use `RunsOn`")]
pub type Runs = RunsOn;
