//! Tells the state engine which replicas can hold a share, such as the rights of a bounded counter.
//!
//! A removal is read from the evaluating shard. It is a step of the catalog, so a record that was evaluated before it is
//! stale after it. An edge that has only pulled leaves no row: only the nodes that served it remember the contact. An
//! evaluation cannot wait for them, so it uses the last known contacts. If it has checked a recipient, all nodes are
//! asked afterwards, and a difference makes the evaluation stale.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use skerry_model::engine::Error;
use skerry_model::engine::state::Roster;
use skerry_model::policy::{MergePolicy, Resolver};
use skerry_model::{Nonce, Origin, PluginDigest, ShardId, Writer};
use skerry_store::{Direction, KeyRange, Limit};
use tokio::sync::{Notify, oneshot};

use super::DocumentService;
use crate::evaluate::{Resolvers, storage_problem};
use crate::node::{Node, Shard};
use crate::shard::keys::{edge, edge_control, watermark};
use crate::shard::read;

/// The edges that any node had heard of when the nodes were last asked.
#[derive(Default)]
pub(super) struct ContactedEdges {
    names: Mutex<Arc<BTreeSet<Origin>>>,
    waiting: Mutex<Vec<oneshot::Sender<()>>>,
    wanted: Notify,
}

impl DocumentService {
    /// Waits until a write needs the names of the edges that any node has heard of. Only then awaits `names`.
    pub async fn provide_contacts(&self, names: impl Future<Output = BTreeSet<Origin>>) {
        self.contacted.wanted.notified().await;
        let waiting = std::mem::take(&mut *self.contacted.waiting.lock());
        let names = Arc::new(names.await);
        *self.contacted.names.lock() = names;
        drop(waiting);
    }
}

/// The roster for one evaluation.
pub(super) struct ShardRoster {
    node: Node,
    shard: ShardId,
    contacted: Arc<BTreeSet<Origin>>,
    /// The recipients that were judged by `contacted`.
    checked: Mutex<BTreeSet<Origin>>,
}

impl ShardRoster {
    pub(super) fn new(service: &DocumentService, shard: ShardId) -> Self {
        let contacted = Arc::clone(&service.contacted.names.lock());
        Self { node: service.node.clone(), shard, contacted, checked: Mutex::default() }
    }

    pub(super) async fn is_outdated(&self, contacted: &ContactedEdges) -> bool {
        let checked = std::mem::take(&mut *self.checked.lock());
        if checked.is_empty() {
            return false;
        }
        let (waiting, provided) = oneshot::channel();
        contacted.waiting.lock().push(waiting);
        contacted.wanted.notify_one();
        // The sender is dropped when the names are there. While the node stops, nobody provides them.
        self.node.ending().run_until_cancelled(provided).await;
        let names = Arc::clone(&contacted.names.lock());
        let matters = |name: &Origin| checked.iter().any(|checked| name == checked || name.is_copy_of(checked));
        names.symmetric_difference(&self.contacted).any(matters)
    }

    fn shard(&self) -> &Shard {
        self.node.shard(self.shard).expect("each node has every shard")
    }

    fn is_of_this_cluster(&self, replica: &Writer) -> bool {
        *replica == Writer::edge(&replica.name(), self.node.peers().founding().cluster)
    }

    fn was_removed(&self, name: &Origin) -> Result<bool, read::Error> {
        Ok(edge_control::read(&self.shard().state.store(), name)?.is_removed)
    }

    fn is_enrolled(&self, name: &Origin) -> Result<bool, read::Error> {
        Ok(self.node.catalog_shard().state.store().get(&edge::key(name))?.is_some())
    }

    /// Identifies the folder that has pushed under a name, and its copies.
    fn owner(&self, name: &Origin) -> Result<Option<Nonce>, read::Error> {
        let owner_in = |shard: &Arc<Shard>| Ok(read::watermark(&shard.state.store(), name)?.and_then(|row| row.owner));
        self.node.shards().iter().map(owner_in).find_map(Result::transpose).transpose()
    }

    /// Why an edge of this cluster cannot get a share. `None` if it can.
    fn objection(&self, name: &Origin) -> Result<Option<String>, read::Error> {
        if self.was_removed(name)? {
            return Ok(Some(format!("the edge {name} was removed: `skerry replica list` shows the others")));
        }
        self.checked.lock().insert(name.clone());
        let mut pushed = BTreeSet::new();
        for shard in self.node.shards() {
            let range = KeyRange::prefix(watermark::key(name));
            let rows = shard.state.store().scan(&range, Limit::rows(usize::MAX), Direction::Forward)?;
            pushed.extend(rows.iter().filter_map(|(key, _)| watermark::replica_of(key)));
        }
        if !(pushed.contains(name) || self.contacted.contains(name) || self.is_enrolled(name)?) {
            return Ok(Some(format!(
                "no node has heard of an edge {name}: check the name, or let the edge sync first"
            )));
        }
        // A new folder takes another name if its own has an owner. A copied folder has the same owner, and both may run.
        let Some(owner) = self.owner(name)? else { return Ok(None) };
        for new in pushed.union(&self.contacted).filter(|other| other.is_copy_of(name)) {
            if self.owner(new)? != Some(owner) && !self.was_removed(new)? && !self.is_enrolled(new)? {
                return Ok(Some(format!(
                    "the edge {name} was set up again as {new}: use that name, and remove the one that no longer runs"
                )));
            }
        }
        Ok(None)
    }
}

impl Roster for ShardRoster {
    fn is_removed(&self, replica: &Writer) -> Result<bool, Error> {
        Ok(self.is_of_this_cluster(replica) && self.was_removed(&replica.name()).map_err(unavailable)?)
    }

    fn check_recipient(&self, replica: &Writer) -> Result<(), Error> {
        let (name, catalog) = (replica.name(), self.shard().state.catalog());
        let has_plain_writers = || catalog.collections().any(|(_, collection)| catalog.has_plain_writers(collection));
        let is_own = self.is_of_this_cluster(replica) || (replica.as_str() == name.as_str() && has_plain_writers());
        let objection = if !is_own {
            // Only a linked cluster itself knows its edges.
            let mut linked = catalog.links.members.iter().filter(|(_, member)| member.is_linked());
            let is_linked = linked.any(|(cluster, _)| *replica == Writer::edge(&name, *cluster));
            (!is_linked).then(|| format!("{replica} belongs to no linked cluster: check the digits after the @"))
        } else if name == Origin::core() {
            None
        } else {
            self.objection(&name).map_err(unavailable)?
        };
        objection.map_or(Ok(()), |reason| Err(Error::Refused { reason }))
    }
}

/// The roster of a collection's home, which alone takes over the shares of retired clusters.
struct HomeRoster(Arc<ShardRoster>);

impl Roster for HomeRoster {
    fn is_removed(&self, replica: &Writer) -> Result<bool, Error> {
        let links = &self.0.shard().state.catalog().links;
        let mut retired = links.members.iter().filter(|(_, member)| member.is_retired());
        // Until then, another cluster may still bring an operation that has used the share.
        let is_gone =
            |cluster| *replica == Writer::edge(&replica.name(), cluster) && links.check_heard_of(cluster).is_ok();
        Ok(retired.any(|(cluster, _)| is_gone(*cluster)) || self.0.is_removed(replica)?)
    }

    fn check_recipient(&self, replica: &Writer) -> Result<(), Error> {
        self.0.check_recipient(replica)
    }
}

fn unavailable(error: read::Error) -> Error {
    Error::Unavailable { reason: storage_problem(&error).detail }
}

pub(super) struct WithRoster {
    plugins: Arc<dyn Resolvers>,
    roster: Arc<HomeRoster>,
}

impl WithRoster {
    pub(super) fn new(plugins: Arc<dyn Resolvers>, roster: &Arc<ShardRoster>) -> Self {
        Self { plugins, roster: Arc::new(HomeRoster(Arc::clone(roster))) }
    }
}

impl Resolvers for WithRoster {
    fn resolver(&self, digest: PluginDigest) -> Result<Arc<dyn Resolver>, String> {
        self.plugins.resolver(digest)
    }

    fn merge_policy(&self, digest: PluginDigest) -> Result<Arc<dyn MergePolicy>, String> {
        self.plugins.merge_policy(digest)
    }

    fn roster(&self) -> Option<Weak<dyn Roster>> {
        Some(Arc::downgrade(&self.roster.0) as _)
    }

    fn home_roster(&self) -> Option<Weak<dyn Roster>> {
        Some(Arc::downgrade(&self.roster) as _)
    }
}
