//! Finds the documents of linked clusters that this cluster holds back.

use skerry_model::Origin;
use skerry_model::ids::shard_of;
use skerry_model::problem::Problem;
use skerry_model::request::Address;

use crate::evaluate::storage_problem;
use crate::node::Node;
use crate::shard::keys::link::{self, RemoteShard};

/// The first of these documents that is held, alone or with its collection, and the name of the cluster that it comes from.
pub(crate) fn first_among<'a>(node: &Node, documents: &'a [Address]) -> Result<Option<(&'a Address, Origin)>, Problem> {
    let catalog = node.catalog_shard().state.catalog();
    for at in documents {
        for (cluster, ..) in catalog.links.others() {
            let remote = RemoteShard { cluster, shard: shard_of(&at.collection, &at.key, catalog.feeds_of(cluster)) };
            let rows = node.shards()[remote.local(node.shards().len())].state.store();
            for key in [None, Some(&at.key)] {
                if link::hold(&rows, remote, &at.collection, key).map_err(|error| storage_problem(&error))?.is_some() {
                    return Ok(Some((at, catalog.links.name_of(cluster))));
                }
            }
        }
    }
    Ok(None)
}
