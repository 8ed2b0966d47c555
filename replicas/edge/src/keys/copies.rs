//! The register of the places that hold the content of documents. `replica/erasure.rs` removes each kind, and its test holds every kind
//! of row to the table here.

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CopyKind {
    /// The published and the provisional version, with the history.
    Document,
    IndexEntry,
    /// A change of this edge that is pending or kept.
    Change,
    Stranded,
    /// A document that a transaction with an idempotency key has read.
    Response,
    /// The row names the blob of an attachment.
    File,
}

impl CopyKind {
    pub(crate) const ALL: [Self; 6] =
        [Self::Document, Self::IndexEntry, Self::Change, Self::Stranded, Self::Response, Self::File];

    /// What the row with this key holds. Keys, hashes and the sentences of refusals do not count as content.
    #[cfg(test)]
    pub(crate) fn of_row(key: &[u8]) -> Option<Self> {
        use super::RowKind as Row;
        match Row::from_repr(key[0]).expect("each row has a kind") {
            Row::Document | Row::History | Row::Deltas | Row::Departed | Row::LegacyHead | Row::LegacyProvisional => {
                Some(Self::Document)
            }
            Row::IndexEntry => Some(Self::IndexEntry),
            Row::Change | Row::LegacyWaiting | Row::LegacyAccepted | Row::LegacyKept => Some(Self::Change),
            Row::Stranded => Some(Self::Stranded),
            Row::ResponseView => Some(Self::Response),
            Row::Attachment => Some(Self::File),
            Row::Identity
            | Row::Time
            | Row::Catalog
            | Row::Tally
            | Row::Subscription
            | Row::Rules
            | Row::Nodes
            | Row::Plugin
            | Row::Cursor
            | Row::Heard
            | Row::Joining
            | Row::Withheld
            | Row::Unsettled
            | Row::Tombstone
            | Row::Recreation
            | Row::Erased
            | Row::Pending
            | Row::Kept
            | Row::Transaction
            | Row::Response
            | Row::ResponseAge
            | Row::Offer
            | Row::CopyRequest
            | Row::Indexes
            | Row::ChangeLog => None,
        }
    }
}
