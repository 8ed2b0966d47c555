//! The core's latest catalog: its collections and active plugins. One row, and one each for its write rules and its nodes.

use skerry_channel::envelope::Rules;
use skerry_channel::message::Catalog;

use super::{RowKind, Rows};
use crate::placement::KnownNodes;

pub(crate) const ROWS: Rows<(), Catalog> = Rows::new(RowKind::Catalog, "catalog");
pub(crate) const RULES: Rows<(), Rules> = Rows::new(RowKind::Rules, "write rules");
pub(crate) const NODES: Rows<(), KnownNodes> = Rows::new(RowKind::Nodes, "core nodes");

#[cfg(test)]
mod tests {
    use skerry_channel::message::Collection;
    use skerry_model::policy::Policy;
    use skerry_model::{CatalogVersion, CollectionId};

    use super::*;
    use crate::keys::testing::check_golden;

    #[test]
    fn golden() {
        let collection = Collection {
            id: CollectionId::new(7),
            name: "tides".parse().unwrap(),
            policy: Policy::Lww,
            plugin: None,
            world: None,
            template: None,
            text: vec!["/body".to_owned()],
            schema: None,
            settle: false,
            inbox: None,
            birth: None,
            is_local: false,
            profile: None,
            plain_writers: false,
            indexes: Vec::new(),
        };
        let catalog = Catalog { version: CatalogVersion::new(2), collections: vec![collection] };
        check_golden(&ROWS.key(()), "03");
        check_golden(
            &ROWS.encode(&catalog),
            "01a26776657273696f6e026b636f6c6c656374696f6e7381a662696407646e616d6565746964657366706f6c696379636c777766706c7567696ef66874656d706c617465f6647465787481652f626f6479",
        );
        assert_eq!(ROWS.decode(&ROWS.encode(&catalog)).unwrap(), catalog);
    }
}
