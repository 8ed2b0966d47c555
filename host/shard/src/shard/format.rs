//! The format of what the nodes of a cluster write for each other: log records, rows, and requests.
//!
//! The nodes are upgraded one after another, so for a while some of them run an older release. A release can read the format
//! of the release before it, and writes that format until all nodes can read the next one. Then the leader of shard 0 logs the
//! next format as a step of the catalog. Each shard writes the format of the catalog that it has reached.
//!
//! So whatever a new release adds, such as an effect of a record or a field of a row, must only be written if
//! [`Catalog::format`](super::catalog::Catalog::format) has reached the format of that release.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

/// A format. Each release that changes what nodes write has the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Format(u16);

static NEXT_RELEASE: AtomicBool = AtomicBool::new(false);

impl Format {
    /// The log records of release 0.1.0, which only the [migration](super::migration) reads.
    pub(super) const FIRST_RELEASE: Self = Self(5);

    /// The oldest format that this program can read. New clusters begin with it.
    pub const OLDEST: Self = Self(8);
    /// Shards have an index of open conflicts, and nodes tell each other their health.
    pub const CONSOLE: Self = Self(9);
    /// Logs and rows have transactions and idempotency keys. The deletion of a collection names the key where it continues.
    pub const TRANSACTIONS: Self = Self(10);
    /// Clusters can be linked, and operators can pause and remove edges.
    pub const LINKS: Self = Self(11);
    /// Each term of a log leaves landmarks in the rows.
    pub const LANDMARKS: Self = Self(12);
    /// All nodes run document resolvers, and compute views by a replay of the writes. The state engine stores concurrent
    /// creations apart.
    pub const RESOLVERS: Self = Self(12);
    /// A write takes fewer rows, and files are compressed.
    pub const LIGHT: Self = Self(13);
    /// Collections have indexes and schemas, edges push transactions, and users sign in.
    pub const QUERIES: Self = Self(14);
    /// Links carry whole transactions with their idempotency keys, and shared documents have epochs.
    pub const LINKED_TRANSACTIONS: Self = Self(15);
    /// Rights have selectors, and travel with writes. Issuers require claims. Collections have write rules, writes
    /// have signatures, and shards list the refused work of edges. Documents can be erased, can expire, and have attachments.
    pub const SELECTORS: Self = Self(16);
    /// One step creates a collection with all its settings, and the writes of a restore name it. Responses under idempotency
    /// keys lose erased content. Backups have the attachments, erasures outlast their collections, and a retention clock decides
    /// what is old.
    #[doc(hidden)]
    pub const CUSTODY: Self = Self(17);

    /// The newest format that this program can read.
    #[must_use]
    pub fn newest() -> Self {
        Self(Self::CUSTODY.0 + u16::from(cfg!(debug_assertions) && NEXT_RELEASE.load(Ordering::Relaxed)))
    }

    /// Whether this program can read the format.
    #[must_use]
    pub fn is_readable(self) -> bool {
        (Self::OLDEST..=Self::newest()).contains(&self)
    }

    /// Lets this process behave like the next release, for tests of upgrades. Has no effect in a release build.
    pub fn imitate_next_release() {
        NEXT_RELEASE.store(true, Ordering::Relaxed);
    }
}

impl Default for Format {
    fn default() -> Self {
        Self::OLDEST
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Whether a new field may be left out. A row without it has the same bytes as in older formats.
pub(crate) fn is_default<T: Default + PartialEq>(field: &T) -> bool {
    *field == T::default()
}

/// The release that a node runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub version: String,
    /// The newest format that it can read.
    pub reads: Format,
}

impl Release {
    /// The release of this program.
    #[must_use]
    pub fn own() -> Self {
        Self { version: env!("CARGO_PKG_VERSION").to_owned(), reads: Format::newest() }
    }

    /// The version that a cluster tells linked clusters, with its format as build metadata: `0.2.0+12`. Older clusters pass
    /// this text on, whereas they would drop a new field.
    #[must_use]
    pub fn announced(self, format: Format) -> String {
        if format < Format::RESOLVERS { self.version } else { format!("{}+{format}", self.version) }
    }

    /// Reads a text of [`Self::announced`].
    #[must_use]
    pub fn read_announced(text: &str) -> Self {
        let (version, format) = text.split_once('+').unwrap_or((text, ""));
        Self { version: version.to_owned(), reads: format.parse().map_or(Format::LINKS, Format) }
    }
}
