//! Names the documents whose provisional view was computed without its plugin, so that a start need not read all documents.

use super::{DocumentId, RowKind, Rows};

pub(crate) const ROWS: Rows<DocumentId, ()> = Rows::compact(RowKind::Unsettled, "unsettled");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::testing::{check_golden, place};

    #[test]
    fn golden() {
        check_golden(&ROWS.key(place()), "3600000007c3bc");
        check_golden(&ROWS.encode(&()), "02");
    }
}
