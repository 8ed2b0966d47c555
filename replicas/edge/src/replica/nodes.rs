//! Stores the nodes that the core has named, so that the edge finds the core after those in its options are replaced.

use super::{Error, Replica, stored_value};
use crate::keys::catalog::NODES;
use crate::placement::KnownNodes;

impl Replica {
    pub(crate) fn known_nodes(&self) -> Result<Option<KnownNodes>, Error> {
        stored_value(&self.table, &NODES, ())
    }

    pub(crate) fn take_nodes(&mut self, nodes: &KnownNodes) {
        self.table.put(NODES.key(()), NODES.encode(nodes));
    }
}
