//! The subscription of this edge. One row.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use skerry_channel::selection::Selection;
use skerry_channel::subscription::{Digest, Subscription};

use super::{RowKind, Rows};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Subscribed {
    /// What was asked for.
    pub(crate) wanted: Subscription,
    /// The subscription of the main cursors: everything that is wanted, except for documents that have yet to join.
    pub(crate) held: Subscription,
    /// Documents that are being copied, and join the main feed afterwards.
    pub(crate) joining: Option<Subscription>,
    /// Whether documents may be stored that are no longer wanted.
    pub(crate) leaving: bool,
    /// Only with selectors. Then `wanted` and `held` are its keys, and nothing is joining.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) selected: Option<Arc<Selection>>,
}

impl Subscribed {
    /// A subscription in which no documents are joining or leaving.
    pub(crate) fn to(wanted: Subscription) -> Self {
        Self { held: wanted.clone(), wanted, joining: None, leaving: false, selected: None }
    }

    pub(crate) fn selection(&self) -> Selection {
        self.selected.as_deref().cloned().unwrap_or_else(|| self.wanted.clone().into())
    }

    /// What the main cursors are for.
    pub(crate) fn digest(&self) -> Digest {
        self.selected.as_deref().map_or_else(|| self.held.digest(), Selection::digest)
    }
}

pub(crate) const ROWS: Rows<(), Subscribed> = Rows::new(RowKind::Subscription, "subscription");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::testing::check_golden;

    #[test]
    fn golden() {
        let subscribed = Subscribed { joining: Some(Subscription::All), ..Subscribed::to(Subscription::All) };
        check_golden(&ROWS.key(()), "05");
        check_golden(
            &ROWS.encode(&subscribed),
            "01a46677616e74656463416c6c6468656c6463416c6c676a6f696e696e6763416c6c676c656176696e67f4",
        );
        assert_eq!(ROWS.decode(&ROWS.encode(&subscribed)).unwrap(), subscribed);
    }
}
