//! A change of this edge, with the operation that it came from. The rows of `change.rs` and `stranded.rs` contain it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;
use skerry_channel::change::{Change, Original};
use skerry_channel::checked::{SchemaDigest, with_digest};
use skerry_channel::creation::{SelectedCreation, with_creation};
use skerry_channel::push::sender::UnsentChange;
use skerry_channel::refused::{Ticket, with_ticket};
use skerry_channel::reissue::{originals, with_originals};
use skerry_model::Incarnation;
use skerry_model::document::View;

use super::transaction::Positions;
use super::{DocumentId, Error, OutboxSlot, change};

/// What a write was to do. An edge stores it with the change, so that it can reapply the write to newer content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Replace the document.
    Put {
        /// The new content.
        document: View,
        /// The view that the writer saw; `None` if there was no document.
        seen: Option<View>,
    },
    /// Apply a merge patch (RFC 7396).
    Patch {
        /// The patch as JSON.
        patch: Bytes,
        /// The fields that the patch names, as the writer saw them; `None` if there was no document.
        /// They allow a three-way merge without a copy of the whole document in the outbox.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seen: Option<View>,
    },
    /// Delete the document.
    Delete,
    /// Do nothing: the writer deleted a document that others had changed.
    Nothing,
    /// Apply an operation, such as an increment of a counter or an edit of a text.
    Operate {
        /// The operation as JSON.
        operation: Bytes,
        /// For edits of texts: a digest of the texts that the writer saw.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        texts: Option<ByteArray<32>>,
    },
    /// Settle open conflicts.
    Settle {
        /// The settlement as JSON.
        settlement: Bytes,
        /// A digest of the candidates that the writer saw. `None` if the settlement applies whatever the candidates are.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        candidates: Option<ByteArray<32>>,
    },
}

/// A change of this edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OutboxEntry {
    /// The incarnation under which the change was written.
    pub(crate) incarnation: Incarnation,
    /// The change frame: the bytes that are sent, and that the chain covers.
    pub(crate) change: Bytes,
    pub(crate) operation: Operation,
    /// The whole document that the writer saw, if the operation lacks it. It is saved if a resolver of whole documents may need it, or
    /// before the history is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) seen: Option<View>,
    /// Whether the published state contains the change already.
    pub(crate) covered: bool,
    /// Whether a core had acknowledged the change before it was restored. Then the frame may have no delta, and only
    /// the operation can be reapplied.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) replayed: bool,
    /// Whether the writer saw that the document was deleted, and the change belongs to a new one under the same key. If
    /// the core has forgotten the old document by now, the operation is applied to an empty one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) recreates: bool,
    /// Set after a fork, a restore or a move if the change must not be sent again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) withdrawn: Option<Withdrawal>,
    /// Whether the write had `If-None-Match: *`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) create_only: bool,
    /// The position of a stranded create-only write or transaction that created the document. This change may belong to that
    /// document, so it must not be merged by content into another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lost_creation: Option<u64>,
    /// Whether others have deleted the document that the writer saw, and have created another one under its key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) replaced: bool,
    /// The change that a restore had lost, if this is its retry. Another restore may bring it back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) retry_of: Option<Original>,
    /// Whether the operation is a PUT that stands for splices of texts, whose positions belong to an ended epoch. Only releases
    /// up to 0.4.0 have stored splices like that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) spliced: bool,
    #[serde(default, skip_serializing_if = "Ties::is_empty")]
    pub(crate) ties: Ties,
}

/// How transactions affect a change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ties {
    /// The transaction of which the change is a member.
    pub(crate) transaction: Option<Positions>,
    pub(crate) outdated: Option<Outdated>,
    /// Whether the member does not merge here, so that readers see its operation instead. It is still sent as it is.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "change::unless_at_end")]
    pub(crate) is_misfit: bool,
}

impl Ties {
    /// Without the notes on the present frame.
    pub(crate) fn membership(self) -> Self {
        Self { transaction: self.transaction, ..Self::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Why a change is not sent as it is. Its shard is rebased when it is the change's turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outdated {
    /// The change is stranded with its transaction. This copy only keeps the hash chain free of gaps.
    Placeholder,
    /// The change builds on a member of a stranded transaction, on a misfit, or on a stub.
    Dependent,
}

/// Why a change is not sent again after a fork, although the core does not have it under its number. Later changes to the
/// document name that number, and another copy of the folder may have used it too. So the change stays in the outbox until
/// the later changes are reapplied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Withdrawal {
    /// The core has the change under another number.
    Renumbered,
    /// The core no longer knows whether it has the change.
    Forgotten,
    /// A linked cluster that is away may have the change. So it is replaced by a reissue, which names it.
    #[serde(alias = "Cancelled")]
    Reissued,
}

impl OutboxEntry {
    pub(crate) fn new(incarnation: Incarnation, change: Bytes, operation: Operation) -> Self {
        Self {
            incarnation,
            change,
            operation,
            seen: None,
            covered: false,
            replayed: false,
            recreates: false,
            withdrawn: None,
            create_only: false,
            lost_creation: None,
            replaced: false,
            retry_of: None,
            spliced: false,
            ties: Ties::default(),
        }
    }

    /// The positions of the change's transaction, or else its own.
    pub(crate) fn positions(&self, slot: OutboxSlot) -> Positions {
        self.ties.transaction.unwrap_or(Positions { first: slot.position, last: slot.position })
    }

    pub(crate) fn is_placeholder(&self) -> bool {
        self.ties.outdated == Some(Outdated::Placeholder)
    }

    /// Whether the change creates a document that later changes must not create in its place.
    pub(crate) fn is_sole_creation(&self) -> bool {
        self.create_only || (self.saw_no_document() && self.ties.transaction.is_some())
    }

    pub(crate) const fn saw_no_document(&self) -> bool {
        matches!(self.operation, Operation::Put { seen: None, .. } | Operation::Patch { seen: None, .. })
    }

    pub(crate) fn change(&self) -> Result<Change, Error> {
        Change::decode(&self.change).map_err(|error| change::ROWS.error(error.to_string()))
    }

    pub(crate) fn with_change(self, change: &Change) -> Result<Self, Error> {
        let change = change.encode().and_then(|frame| with_creation(frame, SelectedCreation::in_frame(&self.change)));
        let change = change.and_then(|frame| with_digest(frame, SchemaDigest::in_frame(&self.change)));
        let change = change.and_then(|frame| with_originals(frame, &originals(&self.change)));
        let change = change.and_then(|frame| with_ticket(frame, Ticket::in_frame(&self.change)));
        let change = change.map_err(|error| change::ROWS.error(error.to_string()))?;
        Ok(Self { change, ..self })
    }

    /// The same entry, with a ticket in its change.
    pub(crate) fn with_ticket(self, ticket: Ticket) -> Result<Self, Error> {
        let change = with_ticket(self.change, Some(ticket)).map_err(|error| change::ROWS.error(error.to_string()))?;
        Ok(Self { change, ..self })
    }

    /// The change in the form that the channel sends.
    pub(crate) fn waiting(&self) -> Result<UnsentChange, Error> {
        let Change { sequence, original, .. } = self.change()?;
        Ok(UnsentChange { incarnation: self.incarnation, sequence, change: self.change.clone(), original })
    }

    pub(crate) fn place(&self) -> Result<DocumentId, Error> {
        let change = self.change()?;
        Ok(DocumentId { collection: change.collection, key: change.key })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::legacy::WAITING as ROWS;
    use crate::keys::testing::{check_golden, incarnation, slot};

    #[track_caller]
    fn check(operation: Operation, expected: &str) {
        let entry = OutboxEntry::new(incarnation(), "frame".into(), operation);
        check_golden(&ROWS.encode(&entry), expected);
        assert_eq!(ROWS.decode(&ROWS.encode(&entry)).unwrap(), entry);
    }

    #[test]
    fn golden() {
        check_golden(&ROWS.key(slot()), "4000020000000000000102");
        assert_eq!(ROWS.decode_key(&ROWS.key(slot())).unwrap(), slot());
        let view = || View::from_canonical(r#"{"a":1}"#.into());
        check(
            Operation::Put { document: view(), seen: Some(view()) },
            "01a46b696e6361726e6174696f6ea2666e756d62657203656e6f6e63655009090909090909090909090909090909666368616e6765456672616d65696f7065726174696f6ea163507574a268646f63756d656e74477b2261223a317d647365656e477b2261223a317d67636f7665726564f4",
        );
        check(
            Operation::Patch { patch: r#"{"a":null}"#.into(), seen: None },
            "01a46b696e6361726e6174696f6ea2666e756d62657203656e6f6e63655009090909090909090909090909090909666368616e6765456672616d65696f7065726174696f6ea1655061746368a16570617463684a7b2261223a6e756c6c7d67636f7665726564f4",
        );
        check(
            Operation::Delete,
            "01a46b696e6361726e6174696f6ea2666e756d62657203656e6f6e63655009090909090909090909090909090909666368616e6765456672616d65696f7065726174696f6e6644656c65746567636f7665726564f4",
        );
    }
}
