//! The stranded work that a core may list, by its id. The row is stored before the work is sent, and stays until that core has
//! said that it no longer lists it.

use serde::{Deserialize, Serialize};
use skerry_channel::refused::Ticket;
use skerry_model::Nonce;

use super::transaction::Positions;
use super::{RowKind, Rows};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Offer {
    pub(crate) ticket: Ticket,
    /// Where the work was last stranded. `None` once it is discarded here.
    pub(crate) stranded: Option<Positions>,
}

pub(crate) const ROWS: Rows<Nonce, Offer> = Rows::new(RowKind::Offer, "offer");
