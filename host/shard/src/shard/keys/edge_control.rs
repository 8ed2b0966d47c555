//! What an operator has decided about an edge. Every shard has the row, because the decision is a step of the catalog.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::{Origin, Scn};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use super::RowKind;
use crate::shard::catalog::EdgeCommand;
use crate::shard::catalog::links::ClosedChains;
use crate::shard::limits::MOVED_NAMESAKES_MAX;
use crate::shard::read::Error;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EdgeControl {
    pub is_paused: bool,
    /// The name is never used again.
    pub is_removed: bool,
    /// If the edge has read the shard only up to an earlier SCN, it compares all its documents.
    pub recopy_before: Scn,
    /// The chains of edges with this name that have moved to a linked cluster, or wanted to. One entry for each owner.
    pub closed: Vec<ClosedChains>,
}

impl EdgeControl {
    /// The row after a command in the record with this SCN.
    #[must_use]
    pub fn after(self, command: EdgeCommand, scn: Scn) -> Self {
        match command {
            EdgeCommand::Pause => Self { is_paused: true, ..self },
            EdgeCommand::Resume => Self { is_paused: false, ..self },
            EdgeCommand::Recopy => Self { recopy_before: scn, ..self },
            EdgeCommand::Remove => Self { is_removed: true, ..self },
            EdgeCommand::Close(chains) if self.has_closed(chains) => self,
            EdgeCommand::Close(chains) => {
                let others = self.closed.into_iter().filter(|closed| closed.owner != chains.owner);
                Self { closed: [chains].into_iter().chain(others).take(MOVED_NAMESAKES_MAX).collect(), ..self }
            }
        }
    }

    #[must_use]
    pub fn has_closed(&self, chains: ClosedChains) -> bool {
        self.closed.iter().any(|closed| closed.include(chains))
    }
}

#[must_use]
pub fn key(edge: &Origin) -> Bytes {
    [&[RowKind::EdgeControl as u8], edge.as_str().as_bytes()].concat().into()
}

/// Reads the row of an edge. It is the default if no operator has decided anything.
///
/// # Errors
/// When the row cannot be read, or decoded.
pub fn read(rows: &dyn OrderedStore, edge: &Origin) -> Result<EdgeControl, Error> {
    Ok(rows.get_hot(&key(edge))?.map(|row| super::decode("edge control", &row)).transpose()?.unwrap_or_default())
}

/// Reads the rows of all edges about which an operator has decided something.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn all(rows: &dyn OrderedStore) -> Result<BTreeMap<Origin, EdgeControl>, Error> {
    let range = KeyRange::prefix(Bytes::from_static(&[RowKind::EdgeControl as u8]));
    let decode = |(key, row): (Bytes, Bytes)| {
        let name = str::from_utf8(&key[1..]).ok().and_then(|name| name.parse().ok());
        Ok((name.ok_or_else(|| super::malformed("edge control", &key))?, super::decode("edge control", &row)?))
    };
    rows.scan(&range, Limit::rows(usize::MAX), Direction::Forward)?.into_iter().map(decode).collect()
}
