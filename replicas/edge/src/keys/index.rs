//! The indexes of each collection in one row, and their entries. An entry is a key without a value.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::index::IndexDefinition;
use skerry_model::{CollectionId, DocumentKey};
use skerry_query::Index;

use super::{Error, RowKind, Rows};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredIndex {
    /// Chosen by this edge, and unique within the collection.
    pub(crate) number: u32,
    pub(crate) definition: IndexDefinition,
    pub(crate) phase: IndexPhase,
    /// False for a word index that release 0.4 has stored, and for every other kind of index.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_current_words: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum IndexPhase {
    /// The backfill has read `indexed` documents, up to the key `last`.
    Building {
        last: Option<DocumentKey>,
        indexed: u64,
    },
    Ready,
    /// The entries are deleted up to the row `last`.
    Dropping {
        last: Option<Bytes>,
    },
}

impl StoredIndex {
    pub(crate) fn compile(&self) -> Result<Index, Error> {
        let index = Index::new(&self.definition).map_err(|problem| ROWS.error(problem.detail))?;
        Ok(if self.has_current_words { index } else { index.with_outdated_words() })
    }

    pub(crate) fn is_dropped(&self) -> bool {
        matches!(self.phase, IndexPhase::Dropping { .. })
    }

    /// The beginning of the keys of its entries.
    pub(crate) fn prefix(&self, collection: CollectionId) -> Vec<u8> {
        [&[RowKind::IndexEntry as u8][..], &collection.get().to_be_bytes(), &self.number.to_be_bytes()].concat()
    }
}

pub(crate) const ROWS: Rows<CollectionId, Vec<StoredIndex>> = Rows::new(RowKind::Indexes, "indexes");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::testing::{check_golden, place};

    #[test]
    fn golden() {
        let definition = IndexDefinition { name: "i".parse().unwrap(), fields: vec!["n".to_owned()] };
        let index = StoredIndex { number: 2, definition, phase: IndexPhase::Ready, has_current_words: false };
        check_golden(&ROWS.key(place().collection), "5000000007");
        check_golden(&index.prefix(place().collection).into(), "510000000700000002");
        check_golden(
            &ROWS.encode(&vec![index]),
            "0181a3666e756d626572026a646566696e6974696f6ea2646e616d656169666669656c647381616e657068617365655265616479",
        );
    }
}
