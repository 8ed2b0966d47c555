//! The rows with which the edge responds to a repeated request. They expire in the order of [`AGES`].

use serde::{Deserialize, Serialize};
use skerry_model::Nonce;
use skerry_model::document::View;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, DocumentChange, Stamp};

use super::transaction::Positions;
use super::{RowKind, Rows};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Remembered {
    /// Under an idempotency key. `request` is a hash of the transaction.
    Response { request: Nonce, result: Result<StoredResponse, Problem> },
    /// Under the positions of a stranded write or transaction.
    Discarded,
    /// Likewise, with its new positions.
    Retried(Positions),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredResponse {
    /// In the order of the transaction's addresses. Only 0.4.0 and earlier releases have stored a view here.
    pub(crate) documents: Vec<(Option<Stamp>, Option<DocumentChange>, Option<View>)>,
    pub(crate) receipt: Vec<Positions>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_incomplete: bool,
    /// The documents that had a row in [`VIEWS`], by the hashes of their addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) viewed: Vec<Nonce>,
}

/// A document that a response shows. It has a row of its own, so that an erasure finds it.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ResponseView {
    pub(crate) at: Address,
    pub(crate) view: View,
}

/// By a hash of the name.
pub(crate) const ROWS: Rows<Nonce, Remembered> = Rows::new(RowKind::Response, "response");
/// By the hash of the address, and then by the key of the response.
pub(crate) const VIEWS: Rows<(Nonce, Nonce), ResponseView> = Rows::new(RowKind::ResponseView, "view of a response");
/// Keys begin with how long the edge had run when it stored the row, in milliseconds.
pub(crate) const AGES: Rows<(u64, Nonce), ()> = Rows::compact(RowKind::ResponseAge, "response age");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::testing::check_golden;

    #[test]
    fn golden() {
        let (name, digits) = (Nonce::from_bytes([9; 16]), "09".repeat(16));
        check_golden(&ROWS.key(name), &format!("48{digits}"));
        check_golden(&AGES.key((1000, name)), &format!("4900000000000003e8{digits}"));
        check_golden(&VIEWS.key((name, name)), &format!("4b{digits}{digits}"));
        let documents = vec![(None, Some(DocumentChange::Deleted), None)];
        let result = Ok(StoredResponse {
            documents,
            receipt: vec![Positions { first: 1, last: 2 }],
            is_incomplete: false,
            viewed: Vec::new(),
        });
        let row = Remembered::Response { request: name, result };
        check_golden(
            &ROWS.encode(&row),
            "01a168526573706f6e7365a26772657175657374500909090909090909090909090909090966726573756c74a1624f6ba269646f63756d656e74738183f66764656c65746564f6677265636569707481a265666972737401646c61737402",
        );
        assert_eq!(ROWS.decode(&ROWS.encode(&row)).unwrap(), row);
    }
}
