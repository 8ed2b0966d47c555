//! The stored form of a document of a torn transaction. [`Cause`] is released, and cannot get further variants. So such an entry has
//! the cause `NotMerged`, and its reason begins with a fixed sentence.

use skerry_model::document::View;
use skerry_model::request::Address;

use crate::shard::keys::stranded::{Cause, StrandedDocument, TornDocuments};

const TORN: &str = "a recovery may have kept only a part of a transaction: ";

#[doc(hidden)]
impl StrandedDocument {
    pub(in crate::shard) fn torn(transaction: &TornDocuments, at: Address, content: Option<View>) -> Self {
        let reason = format!("{TORN}{}", transaction.description);
        Self { at, cause: Cause::NotMerged, reason, time_ms: transaction.time_ms, content }
    }

    #[must_use]
    pub fn is_torn(&self) -> bool {
        self.cause == Cause::NotMerged && self.reason.starts_with(TORN)
    }

    /// The kind of entry, as the HTTP API names it.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        if self.is_torn() { "torn-transaction" } else { self.cause.name() }
    }
}
