//! The links of a cluster in its catalog, and the steps that change them. `host/services/src/links/mod.rs` explains the protocol.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skerry_channel::limits::SHARDS_MAX;
use skerry_model::limits::COLLECTIONS_MAX;
use skerry_model::policy::Policy;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{
    CatalogVersion, ClusterId, CollectionId, CollectionName, Nonce, Origin, PluginDigest, PluginName, Secret, Timeline,
};

use super::deletions::{DeletionReceipt, Deletions};
use super::indexes::SharedIndexes;
use super::schemas::SharedSchema;
use super::shared::{Birth, Description, End, Member, Members, Shared, SharedCollection, Sharing};
use super::{Catalog, Collection, PLUGINS_MAX, Plugin};
use crate::shard::format::{Format, Release, is_default};
use crate::shard::limits::{
    ARRIVING_EDGES_MAX, AUTHORITY_BYTES_MAX, ENDED_COLLECTIONS_MAX, LINK_URL_BYTES_MAX, LINK_URLS_MAX,
    LINKED_CLUSTERS_MAX, LISTED_CLUSTERS_MAX, VERSION_CHARS_MAX,
};
use crate::shard::mistake::Mistake;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Links {
    /// The name of this cluster, for people.
    pub name: Option<Origin>,
    /// `None` until this cluster is linked for the first time.
    pub own: Option<OwnCluster>,
    /// All clusters, also this one and those that were removed.
    pub members: Members,
    /// The collections that were deleted, so that no cluster brings them back.
    pub ended: BTreeMap<Birth, End>,
    /// This cluster's own settings for each of the other members.
    links: BTreeMap<ClusterId, Link>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub deletions: Deletions,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnCluster {
    pub cluster: ClusterId,
    pub timeline: Timeline,
    /// The key of this cluster is derived from it.
    pub secret: Secret,
}

/// What only this cluster knows about its link with another one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Link {
    /// `None` if this cluster has only heard of the other one.
    pub route: Option<Route>,
    pub is_paused: bool,
    /// When it rises, both clusters compare all documents.
    pub round: u32,
    pub catch_up: Option<CatchUp>,
    /// The edges of the last [`CatchUp`] that had any. They may move here now.
    pub arrived: BTreeSet<MovingEdge>,
    /// Whether this cluster may have only parts of transactions from the other one. Transactions that read several documents wait.
    /// It outlasts [`CatchUp::is_in_pieces`] while the other cluster gets pieces of a third one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_torn: bool,
}

/// An edge that moves from one linked cluster to another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MovingEdge {
    pub name: Origin,
    pub chains: ClosedChains,
}

/// The chains of an edge from which its old cluster takes no more changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClosedChains {
    /// The proof of the edge's secret. So nobody can close the chains of another edge.
    pub owner: Option<Nonce>,
    /// The number of the last incarnation.
    pub up_to: u32,
}

impl ClosedChains {
    /// Whether all of the `other` chains are among these.
    #[must_use]
    pub fn include(self, other: Self) -> bool {
        self.owner == other.owner && self.up_to >= other.up_to
    }
}

/// How an operator has told this cluster to reach another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    pub urls: Vec<String>,
    /// As PEM text. `None` for the public authorities.
    pub authority: Option<String>,
    /// When the operator did, in milliseconds since 1970.
    pub given_ms: u64,
}

/// This cluster must get everything that another one has, before it serves certain requests.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CatchUp {
    /// Only pulls count that began at this version of the catalog or later.
    pub since: CatalogVersion,
    /// After a restore, all edges and all shared strict collections wait.
    pub is_restore: bool,
    /// Strict collections that wait because this cluster has become their home.
    pub collections: BTreeSet<CollectionName>,
    /// Edges of the other cluster that wait to move here. It must first close their chains.
    pub arriving: BTreeSet<MovingEdge>,
    /// Removed clusters whose edges wait to move here. The other cluster may have their last changes.
    pub removed: BTreeSet<ClusterId>,
    /// A backlog arrives in pieces that may divide transactions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_in_pieces: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LinkStep {
    Name(Origin),
    /// This cluster is about to be linked. All its collections are shared from now on, except the local ones.
    Begin(OwnCluster),
    /// Takes what is newer of a cluster's generation and description.
    Member(ClusterId, Box<Member>),
    /// An operator has linked these clusters. The cluster that got the command also has a route to one of them.
    Join {
        members: Members,
        route: Option<(ClusterId, Route)>,
    },
    /// Pauses the link with a cluster, or resumes it if `false`.
    Pause(ClusterId, bool),
    Recopy(ClusterId),
    /// An edge of a linked cluster wants to move here.
    Arrive(ClusterId, MovingEdge),
    /// Removes a cluster, and gives its collections a new home.
    Remove {
        cluster: ClusterId,
        home: Option<ClusterId>,
    },
    SetHome {
        name: CollectionName,
        home: ClusterId,
    },
    /// This cluster has got everything that another one had at the version `since` of this catalog.
    CaughtUp {
        cluster: ClusterId,
        since: CatalogVersion,
    },
    /// This cluster was restored or recovered. With another id it is a copy, and loses all links.
    Restored {
        cluster: ClusterId,
        timeline: Timeline,
        pauses: bool,
    },
    /// Takes the ends of collections from another cluster.
    Ended(BTreeMap<Birth, End>),
    /// Deletes a collection that its home has deleted.
    Delete {
        name: CollectionName,
        birth: Birth,
    },
    /// Takes a newer revision of a plugin from another cluster. Its components are staged.
    Plugin {
        name: PluginName,
        plugin: Plugin,
    },
    /// Takes a collection, or a newer revision of it, from another cluster.
    Collection {
        name: CollectionName,
        settings: Box<SharedCollection>,
    },
    /// Takes the newer schema of another cluster.
    Schema {
        name: CollectionName,
        schema: SharedSchema,
    },
    /// Takes newer definitions of a collection's indexes from another cluster.
    Indexes(CollectionName, SharedIndexes),
    /// Sets [`CatchUp::is_in_pieces`] and [`Link::is_torn`]. Since format 15, like the further steps.
    Pieces(ClusterId),
    /// Ends [`Link::is_torn`].
    Whole(ClusterId),
    /// This cluster runs on an older copy of its folders, and another one has read what it has lost.
    Reverted(ClusterId),
    Receipt(DeletionReceipt),
    /// The unseen writes to a deleted collection are listed.
    Salvaged(CollectionId),
}

impl LinkStep {
    /// The components that must be stored before the step.
    #[must_use]
    pub fn components(&self) -> Vec<PluginDigest> {
        match self {
            Self::Plugin { plugin, .. } => plugin.versions.iter().map(|version| version.digest).collect(),
            Self::Collection { settings, .. } => settings.pinned.iter().map(|version| version.digest).collect(),
            _ => Vec::new(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{home} is the home of collection {name}: send the request to {url}")]
    NotHome { name: CollectionName, home: Origin, url: String },
    #[error(
        "this cluster must first get the latest writes from {0}: try again, or run `skerry replica pause {0}` if that \
         cluster is away"
    )]
    CatchingUp(Origin),
    #[error(
        "the edge moves here once this cluster has the latest writes from {0}: resume that link if it is paused, or run \
         `skerry replica remove {0}` if that cluster is lost"
    )]
    MoveWaits(Origin),
    #[error("this cluster was restored and is still starting: try again")]
    Restoring,
    #[error("cluster {0} is not linked with this one: `skerry replica list` shows those that are")]
    NotLinked(String),
    #[error("collection {0} is not shared with linked clusters, so it has no home")]
    NotShared(CollectionName),
    #[error("{cluster} is the home of {count} of the collections, such as {first}: name their new home with --home")]
    StillHome { cluster: Origin, count: usize, first: CollectionName },
    #[error("{ARRIVING_EDGES_MAX} edges are already waiting to move here: try again")]
    TooManyArrivals,
    #[error("at most {LINKED_CLUSTERS_MAX} clusters can be linked: remove one first")]
    TooManyClusters,
    #[error("{LISTED_CLUSTERS_MAX} clusters have been linked with this one over time, which is the limit")]
    TooManyListed,
    #[error(
        "{ENDED_COLLECTIONS_MAX} shared collections have existed, which is the limit: create this one with --local"
    )]
    TooManyEnded,
    #[error("the clusters together would have more than {COLLECTIONS_MAX} collections or {PLUGINS_MAX} plugins")]
    TooMuchTogether,
    #[error("two clusters would be called {0}: rename one with `skerry cluster name`, or remove one that is lost")]
    NameTaken(Origin),
    #[error("collection {name} exists in both clusters, with {differing}: delete one of the two")]
    OtherCollection { name: CollectionName, differing: &'static str },
    #[error("collection {0} is local in one cluster and shared in the other: delete one of the two")]
    LocalCollection(CollectionName),
    #[error("collection {0} was deleted and created again, and the old one is not gone here yet: wait a moment")]
    NotYetDeleted(CollectionName),
    #[error("collection {0} is strict, and both clusters have written to it: delete one of the two")]
    TwoStrict(CollectionName),
    #[error("collection {0} is strict, and has documents only here: delete it in the other cluster, then link again")]
    EmptyStrict(CollectionName),
    #[error("the collections {own} and {theirs} both have an inbox, but linked clusters can have only one: delete one")]
    TwoInboxes { own: CollectionName, theirs: CollectionName },
    #[error("plugin {0} has another version in each cluster: deploy the same one to both")]
    OtherPlugin(PluginName),
    #[error("another cluster has sent {0} that is not valid")]
    Malformed(&'static str),
}

impl Link {
    /// See [`CatchUp::is_in_pieces`].
    #[must_use]
    pub fn is_in_pieces(&self) -> bool {
        self.catch_up.as_ref().is_some_and(|catch_up| catch_up.is_in_pieces)
    }

    /// Lets this cluster wait for everything that the other one has at this version of the catalog.
    fn catch_up_from(&mut self, version: CatalogVersion) -> &mut CatchUp {
        let catch_up = self.catch_up.get_or_insert_default();
        catch_up.since = version;
        catch_up
    }

    fn end_catch_up(&mut self, since: CatalogVersion) {
        let ended = self.catch_up.take_if(|catch_up| catch_up.since <= since);
        if let Some(ended) = ended.filter(|ended| !ended.arriving.is_empty()) {
            self.arrived = ended.arriving;
        }
    }
}

impl Links {
    /// The other clusters that are linked with this one.
    pub fn others(&self) -> impl Iterator<Item = (ClusterId, &Description, &Link)> {
        self.links.keys().filter_map(|id| self.other(*id).ok().map(|(description, link)| (*id, description, link)))
    }

    /// Another cluster that is linked with this one.
    ///
    /// # Errors
    /// [`Error::NotLinked`].
    pub fn other(&self, cluster: ClusterId) -> Result<(&Description, &Link), Error> {
        let member = self.members.get(&cluster).filter(|member| member.is_linked());
        let found = member.map(|member| &member.description).zip(self.links.get(&cluster));
        found.ok_or_else(|| Error::NotLinked(self.name_of(cluster).into()))
    }

    /// The cluster with this name: this one, a linked one, or else one that was removed.
    #[must_use]
    pub fn named(&self, name: &Origin) -> Option<ClusterId> {
        let named = self.members.iter().filter(|(id, _)| self.name_of(**id) == *name);
        named.max_by_key(|(_, member)| member.is_linked()).map(|(id, _)| *id)
    }

    /// The name of a cluster. One without a name is called after its id. So are other clusters that have the same name, which
    /// can happen if they were named or linked at the same time.
    #[must_use]
    pub fn name_of(&self, cluster: ClusterId) -> Origin {
        let is_own = self.own.is_some_and(|own| own.cluster == cluster);
        let has_namesake = |of: &Member| {
            let is_namesake = |other: &Member| other.is_linked() && other.description.name == of.description.name;
            of.is_linked() && self.members.iter().any(|(id, other)| *id != cluster && is_namesake(other))
        };
        let described = || Some(self.members.get(&cluster).filter(|it| !has_namesake(it))?.description.name.clone());
        let name = if is_own { self.name.clone() } else { described() };
        name.unwrap_or_else(|| Origin::new(format!("cluster-{cluster:.8}")).expect("hexadecimal digits are allowed"))
    }

    /// The URLs of another cluster. If its operator has named one of its nodes, the other nodes count too. A proxy does not.
    #[must_use]
    pub fn urls_of(&self, cluster: ClusterId) -> Vec<String> {
        let of_nodes = self.members.get(&cluster).map_or(&[][..], |member| &member.description.urls);
        let route = self.links.get(&cluster).and_then(|link| link.route.as_ref());
        let mut urls = route.map_or_else(Vec::new, |route| route.urls.clone());
        if route.is_none() || urls.iter().any(|url| of_nodes.contains(url)) {
            let more: Vec<_> = of_nodes.iter().filter(|url| !urls.contains(url)).cloned().collect();
            urls.extend(more);
        }
        urls
    }

    /// Whether this cluster opens the connections to another one. Of two clusters, that is the one whose operator has last
    /// named the other's URL, or else the one that was linked later.
    #[must_use]
    pub fn connects_to(&self, cluster: ClusterId) -> bool {
        let (Some(own), Ok((other, link))) = (self.own, self.other(cluster)) else { return false };
        let linked_ms = self.members.get(&own.cluster).map_or(0, |member| member.description.linked_ms);
        let given_ms = link.route.as_ref().map(|route| route.given_ms);
        (given_ms, linked_ms, own.cluster) > (other.routes.get(&own.cluster).copied(), other.linked_ms, cluster)
    }

    /// Checks that this cluster, which runs on `timeline`, does not wait for the writes that a restore has lost.
    ///
    /// # Errors
    /// [`Error::CatchingUp`] and [`Error::Restoring`].
    pub fn check_restored(&self, timeline: Timeline) -> Result<(), Error> {
        if self.own.is_some_and(|own| own.timeline != timeline) {
            return Err(Error::Restoring);
        }
        self.check_caught_up(|catch_up| catch_up.is_restore)
    }

    /// Whether a linked cluster may still bring writes that a restore has lost. Unlike in [`Self::check_restored`], a paused
    /// link counts.
    #[doc(hidden)]
    #[must_use]
    pub fn may_bring_lost_writes(&self) -> bool {
        self.awaited(|_, catch_up| catch_up.is_restore).is_some()
    }

    /// Checks that no transaction of a linked cluster is in a collection only in part.
    ///
    /// # Errors
    /// [`Error::CatchingUp`].
    pub fn check_whole(&self, collection: &Collection) -> Result<(), Error> {
        let is_only_writer = !collection.policy.merges() && self.own.is_some_and(|own| collection.is_home(own.cluster));
        let torn = self.others().find(|(.., link)| link.is_torn && !link.is_paused);
        let torn = torn.filter(|_| collection.shared().is_some() && !is_only_writer);
        torn.map_or(Ok(()), |(id, ..)| Err(Error::CatchingUp(self.name_of(id))))
    }

    /// Whether a cluster was removed, and is linked again.
    #[doc(hidden)]
    #[must_use]
    pub fn has_returned(&self, cluster: ClusterId) -> bool {
        self.members.get(&cluster).is_some_and(|member| member.is_linked() && member.generation > 1)
    }

    /// The removed and the paused clusters. They may have changes that this one has stopped waiting for.
    pub fn away(&self) -> impl Iterator<Item = ClusterId> {
        let is_own = |id: &ClusterId| self.own.is_some_and(|own| own.cluster == *id);
        self.members
            .keys()
            .copied()
            .filter(move |id| !is_own(id) && !self.other(*id).is_ok_and(|(_, link)| !link.is_paused))
    }

    /// Checks that this cluster has all changes that the edges of a removed cluster have brought to any other one.
    /// Paused links count too. They would bring the changes a second time when they are resumed.
    ///
    /// # Errors
    /// [`Error::MoveWaits`].
    pub fn check_heard_of(&self, removed: ClusterId) -> Result<(), Error> {
        let awaited = self.awaited(|_, catch_up| catch_up.removed.contains(&removed));
        awaited.map(Error::MoveWaits).map_or(Ok(()), Err)
    }

    fn check_arrival(&self, cluster: ClusterId, edge: &MovingEdge) -> Result<bool, Error> {
        let (_, link) = self.other(cluster)?;
        match link.catch_up.as_ref().map(|catch_up| &catch_up.arriving) {
            _ if link.arrived.contains(edge) => Ok(false),
            Some(arriving) if arriving.contains(edge) => Ok(false),
            Some(arriving) if arriving.len() >= ARRIVING_EDGES_MAX => Err(Error::TooManyArrivals),
            _ => Ok(true),
        }
    }

    fn check_caught_up(&self, matters: impl Fn(&CatchUp) -> bool) -> Result<(), Error> {
        let awaited = self.awaited(|link, catch_up| !link.is_paused && matters(catch_up));
        awaited.map(Error::CatchingUp).map_or(Ok(()), Err)
    }

    /// The name of the first cluster with which this one must still catch up, for a reason that `matters`.
    fn awaited(&self, matters: impl Fn(&Link, &CatchUp) -> bool) -> Option<Origin> {
        let is_awaited = |link: &Link| link.catch_up.as_ref().is_some_and(|catch_up| matters(link, catch_up));
        self.others().find(|(.., link)| is_awaited(link)).map(|(id, ..)| self.name_of(id))
    }

    /// Checks that this cluster may decide about a collection now.
    pub(super) fn check_home(&self, name: &CollectionName, collection: &Collection) -> Result<(), Error> {
        let (Some(own), Some(Shared { home, .. })) = (self.own, collection.shared()) else { return Ok(()) };
        if *home != own.cluster {
            let url = self.urls_of(*home).into_iter().next().unwrap_or_else(|| "one of its nodes".to_owned());
            return Err(Error::NotHome { name: name.clone(), home: self.name_of(*home), url });
        }
        self.check_caught_up(|catch_up| catch_up.is_restore || catch_up.collections.contains(name))
    }

    /// Checks that this cluster, which runs on `timeline`, may write to a collection now.
    ///
    /// # Errors
    /// [`Error`], only for a shared strict collection.
    pub fn check_write(&self, name: &CollectionName, collection: &Collection, timeline: Timeline) -> Result<(), Error> {
        if collection.policy.merges() || collection.shared().is_none() {
            return Ok(());
        }
        if Mistake::StrictFirst.is_made() && self.own.is_some_and(|own| collection.is_home(own.cluster)) {
            return Ok(());
        }
        self.check_sole_writer(name, collection, timeline)
    }

    fn check_sole_writer(
        &self,
        name: &CollectionName,
        collection: &Collection,
        timeline: Timeline,
    ) -> Result<(), Error> {
        self.check_home(name, collection)?;
        self.check_restored(timeline)
    }

    /// Like [`Self::check_write`], for the restore of a collection. A restore writes differences. If two clusters did that, counters
    /// and lists would change twice.
    ///
    /// # Errors
    /// A problem, only for a shared collection.
    #[doc(hidden)]
    pub fn check_restore(
        &self,
        name: &CollectionName,
        collection: &Collection,
        timeline: Timeline,
    ) -> Result<(), Problem> {
        let Some(shared) = collection.shared() else { return Ok(()) };
        self.check_sole_writer(name, collection, timeline)?;
        let previous = shared.previous_home.and_then(|id| self.members.get(&id)).filter(|_| collection.policy.merges());
        let Some(removed) = previous.filter(|member| !member.is_linked() && !member.is_retired()) else {
            return Ok(());
        };
        let removed = &removed.description.name;
        let detail = format!(
            "the removed cluster {removed} may still take itself for the home of {name}, and restore it too: link it again, run \
             `skerry replica retire {removed}`, or restore --into a new collection"
        );
        Err(Problem::new(ProblemKind::Refused, detail))
    }

    /// Like [`Self::check_write`], for a read. Away from its home, a strict collection can be read, but may be out of date.
    ///
    /// # Errors
    /// [`Error::CatchingUp`] and [`Error::Restoring`].
    pub fn check_read(&self, name: &CollectionName, collection: &Collection, timeline: Timeline) -> Result<(), Error> {
        if collection.policy.merges() || collection.shared().is_none() {
            return Ok(());
        }
        self.check_caught_up(|catch_up| catch_up.collections.contains(name))?;
        self.check_restored(timeline)
    }

    /// How a collection that is created here is shared.
    pub(super) fn sharing_of_new(&self, collection: &Collection) -> Sharing {
        match (collection.sharing, self.own) {
            (Sharing::Unlinked, Some(OwnCluster { cluster, timeline, .. })) => {
                let birth = Birth { cluster, timeline, id: collection.id };
                Sharing::Shared(Shared { birth, revision: 0, home: cluster, previous_home: None })
            }
            (sharing, _) => sharing,
        }
    }

    fn is_own_or_linked(&self, cluster: ClusterId) -> bool {
        self.own.is_some_and(|own| own.cluster == cluster) || self.other(cluster).is_ok()
    }

    fn check_member(&self, cluster: ClusterId, member: &Member) -> Result<bool, Error> {
        let Description { release, shards, urls, authority, routes, .. } = &member.description;
        let is_valid = (1..=SHARDS_MAX).contains(&usize::from(*shards))
            && release.len() <= VERSION_CHARS_MAX
            && routes.len() <= LISTED_CLUSTERS_MAX
            && fits(urls, authority.as_deref());
        let known = self.members.get(&cluster);
        let merged = known.map_or_else(|| member.clone(), |known| known.merged(member));
        if !is_valid || self.own.is_none() {
            Err(Error::Malformed("a description of a cluster"))
        } else if known.is_none() && self.members.len() >= LISTED_CLUSTERS_MAX {
            Err(Error::TooManyListed)
        } else if merged.is_linked()
            && !self.is_own_or_linked(cluster)
            && self.others().count() + 1 >= LINKED_CLUSTERS_MAX
        {
            Err(Error::TooManyClusters)
        } else {
            Ok(known != Some(&merged))
        }
    }

    fn check_join(&self, members: &Members, version: CatalogVersion) -> Result<(), Error> {
        let mut joined = self.clone();
        for (cluster, member) in members {
            joined.check_member(*cluster, member)?;
            joined.take_member(*cluster, member, version);
            // It may have been removed in the meantime.
            joined.other(*cluster)?;
        }
        Ok(())
    }

    fn take_member(&mut self, cluster: ClusterId, member: &Member, version: CatalogVersion) {
        let was_linked = self.other(cluster).is_ok();
        let is_restoring = self.others().any(|(.., link)| link.catch_up.as_ref().is_some_and(|it| it.is_restore));
        let known = self.members.entry(cluster).or_insert_with(|| member.clone());
        *known = known.merged(member);
        let is_linked = known.is_linked();
        if self.own.is_none_or(|own| own.cluster == cluster) || was_linked == is_linked {
            return;
        }
        let link = self.links.entry(cluster).or_default();
        let before = std::mem::take(link);
        link.round = before.round.wrapping_add(1);
        if is_linked && is_restoring {
            link.catch_up_from(version).is_restore = true;
        }
        if is_linked {
            return;
        }
        // Any other cluster may have the last writes of the removed one.
        for other in self.others().map(|(id, ..)| id).collect::<Vec<_>>() {
            self.change(other, |link| link.catch_up_from(version).removed.extend([cluster]));
        }
        before
            .catch_up
            .into_iter()
            .flat_map(|it| it.collections)
            .for_each(|name| self.await_writes(&name, cluster, version));
    }

    /// Lets a route that names nodes follow them when they are replaced.
    fn follow_nodes(&mut self, cluster: ClusterId, new: &Description) {
        let old = self.members.get(&cluster).map(|member| &member.description).filter(|old| *old < new);
        let route = self.links.get_mut(&cluster).and_then(|link| link.route.as_mut());
        let (Some(old), Some(Route { urls, .. }), Some(first)) = (old, route, new.urls.first()) else { return };
        let named = urls.len();
        urls.retain(|url| new.urls.contains(url) || !old.urls.contains(url));
        if urls.len() < named && !urls.iter().any(|url| new.urls.contains(url)) {
            urls.push(first.clone());
        }
    }

    /// Lets a strict collection wait for the writes of its previous home.
    fn await_writes(&mut self, name: &CollectionName, previous: ClusterId, version: CatalogVersion) {
        let awaited = match self.other(previous) {
            Ok(_) => vec![previous],
            Err(_) => self.others().map(|(id, ..)| id).collect(),
        };
        for (_, link) in self.links.iter_mut().filter(|(id, _)| awaited.contains(id)) {
            link.catch_up_from(version).collections.insert(name.clone());
        }
    }

    fn change(&mut self, cluster: ClusterId, change: impl FnOnce(&mut Link)) {
        if let Some(link) = self.links.get_mut(&cluster) {
            change(link);
        }
    }
}

/// Whether the URLs and the authority of a cluster are within their limits.
#[must_use]
pub fn fits(urls: &[String], authority: Option<&str>) -> bool {
    urls.len() <= LINK_URLS_MAX
        && urls.iter().all(|url| url.len() <= LINK_URL_BYTES_MAX)
        && authority.is_none_or(|authority| authority.len() <= AUTHORITY_BYTES_MAX)
}

impl Catalog {
    /// Whether this cluster was ever linked, and keeps the facts with which links carry whole transactions.
    #[must_use]
    pub fn links_transactions(&self) -> bool {
        self.format >= Format::LINKED_TRANSACTIONS && self.links.own.is_some()
    }

    /// Whether this cluster and another one pull each other's shards as one merged feed. Older releases pull each shard apart.
    #[must_use]
    pub fn merges_feeds_with(&self, cluster: ClusterId) -> bool {
        let format = self.links.members.get(&cluster).map(|it| Release::read_announced(&it.description.release).reads);
        self.links_transactions() && format >= Some(Format::LINKED_TRANSACTIONS)
    }

    /// Whether all nodes and linked clusters compare concurrent answers to a question.
    #[doc(hidden)]
    #[must_use]
    pub fn compares_answers(&self) -> bool {
        let is_upgraded = |other: &Description| Release::read_announced(&other.release).reads >= Format::CUSTODY;
        self.format >= Format::CUSTODY && self.links.others().all(|(_, other, _)| is_upgraded(other))
    }

    /// How many feeds this cluster pulls from another one.
    #[must_use]
    pub fn feeds_of(&self, cluster: ClusterId) -> u16 {
        let shards = self.links.members.get(&cluster).map_or(0, |member| member.description.shards);
        if self.merges_feeds_with(cluster) { 1 } else { shards }
    }

    /// Whether this cluster may begin epochs of a shared collection's documents now.
    #[must_use]
    pub fn may_renew(&self, collection: &Collection) -> bool {
        // Another cluster may have an epoch that this one has lost, or that the previous home has begun.
        let previous = collection.shared().and_then(|shared| shared.previous_home);
        let is_awaited = |id, link: &Link| {
            !link.is_paused && link.catch_up.as_ref().is_some_and(|it| it.is_restore || previous == Some(id))
        };
        self.links_transactions()
            && self.links.own.is_some_and(|own| collection.is_home(own.cluster))
            && self.links.others().all(|(id, _, link)| self.merges_feeds_with(id) && !is_awaited(id, link))
    }

    /// Like [`Catalog::check`].
    pub fn check_link_step(&self, step: &LinkStep) -> Result<bool, super::Error> {
        let links = &self.links;
        Ok(match step {
            LinkStep::Name(name) if links.others().any(|(_, other, _)| other.name == *name) => {
                return Err(Error::NameTaken(name.clone()).into());
            }
            LinkStep::Name(name) => links.name.as_ref() != Some(name),
            LinkStep::Schema { name, schema } => self.check_shared_schema(name, schema)?,
            LinkStep::Begin(_) => links.own.is_none(),
            LinkStep::Member(cluster, member) => links.check_member(*cluster, member)?,
            LinkStep::Join { members, .. } => links.check_join(members, self.version).map(|()| true)?,
            LinkStep::Pause(cluster, is_paused) => links.other(*cluster)?.1.is_paused != *is_paused,
            LinkStep::Recopy(cluster) | LinkStep::Reverted(cluster) => links.other(*cluster).map(|_| true)?,
            LinkStep::Pieces(cluster) => !links.other(*cluster)?.1.is_in_pieces(),
            LinkStep::Whole(cluster) => links.other(*cluster).map(|(_, link)| link.is_torn && !link.is_in_pieces())?,
            LinkStep::Receipt(receipt) => self.links_transactions() && links.deletions.is_new(receipt),
            LinkStep::Salvaged(id) => links.deletions.unsalvaged.contains_key(id),
            LinkStep::Arrive(cluster, edge) => links.check_arrival(*cluster, edge)?,
            LinkStep::Remove { cluster, home } => self.check_removal(*cluster, *home).map(|()| true)?,
            LinkStep::SetHome { name, home } => {
                let known = self.collections.get(name).ok_or_else(|| super::Error::NoCollection(name.clone()))?;
                let shared = known.shared().ok_or_else(|| Error::NotShared(name.clone()))?;
                if !links.is_own_or_linked(*home) {
                    return Err(Error::NotLinked(links.name_of(*home).into()).into());
                }
                // Any cluster can give a collection a new home if the old one was removed.
                if shared.home != *home && links.is_own_or_linked(shared.home) {
                    links.check_home(name, known)?;
                }
                shared.home != *home
            }
            LinkStep::CaughtUp { cluster, since } => {
                links.other(*cluster)?.1.catch_up.as_ref().is_some_and(|catch_up| catch_up.since <= *since)
            }
            LinkStep::Restored { .. } => links.own.is_some(),
            // Clusters that are cut off from each other can exceed the limit together.
            LinkStep::Ended(ended) if links.ended.len() + ended.len() > 2 * ENDED_COLLECTIONS_MAX => {
                return Err(Error::TooManyEnded.into());
            }
            LinkStep::Ended(ended) => ended.iter().any(|(birth, end)| links.ended.get(birth) < Some(end)),
            LinkStep::Delete { name, birth } => self.has_birth(name, birth),
            LinkStep::Plugin { name, plugin } => self.check_shared_plugin(name, plugin)?,
            LinkStep::Collection { name, settings } => self.check_shared_collection(name, settings)?,
            LinkStep::Indexes(name, indexes) => self.check_shared_indexes(name, indexes)?,
        })
    }

    /// Whether the collection with this name has this birth.
    #[must_use]
    pub fn has_birth(&self, name: &CollectionName, birth: &Birth) -> bool {
        self.collections.get(name).and_then(Collection::shared).is_some_and(|shared| shared.birth == *birth)
    }

    /// The shared collections whose home is this cluster.
    pub fn at_home_in(&self, cluster: ClusterId) -> impl Iterator<Item = &CollectionName> {
        let is_there = move |collection: &Collection| collection.shared().is_some_and(|shared| shared.home == cluster);
        self.collections.iter().filter(move |(_, collection)| is_there(collection)).map(|(name, _)| name)
    }

    fn check_removal(&self, cluster: ClusterId, home: Option<ClusterId>) -> Result<(), Error> {
        self.links.other(cluster)?;
        match (home, self.at_home_in(cluster).next()) {
            (Some(home), _) if !self.links.is_own_or_linked(home) => {
                Err(Error::NotLinked(self.links.name_of(home).into()))
            }
            (_, Some(first)) if home.is_none_or(|home| home == cluster) => {
                let (count, first) = (self.at_home_in(cluster).count(), first.clone());
                Err(Error::StillHome { cluster: self.links.name_of(cluster), count, first })
            }
            _ => Ok(()),
        }
    }

    /// Checks that this cluster may change a plugin: it is the home of a shared collection that uses the plugin, or there is
    /// no such collection.
    ///
    /// # Errors
    /// [`Error::NotHome`] and [`Error::CatchingUp`].
    pub fn check_plugin_home(&self, plugin: &PluginName) -> Result<(), Error> {
        let users = self.users(plugin).filter_map(|name| self.collections.get_key_value(name));
        let shared = users.filter(|(_, collection)| collection.shared().is_some());
        shared.map(|(name, collection)| self.links.check_home(name, collection)).reduce(Result::or).unwrap_or(Ok(()))
    }

    fn check_shared_plugin(&self, name: &PluginName, plugin: &Plugin) -> Result<bool, super::Error> {
        if plugin.version(plugin.active).is_none() || plugin.versions.len() > COLLECTIONS_MAX {
            return Err(Error::Malformed("a plugin").into());
        }
        // No version can read the states of a later one.
        let order = |it: &Plugin| (it.version(it.active).map(|active| active.state_version), it.revision, it.active);
        match self.plugins.get(name) {
            Some(known) if known.world != plugin.world => Err(super::Error::OtherWorld(name.clone())),
            Some(known) => Ok(order(known) < order(plugin)),
            None if self.plugins.len() >= PLUGINS_MAX => Err(super::Error::TooManyPlugins),
            None => Ok(true),
        }
    }

    fn check_shared_collection(&self, name: &CollectionName, theirs: &SharedCollection) -> Result<bool, super::Error> {
        let SharedCollection { shared, policy, template, text, settle, inbox, pinned } = theirs;
        let end = |birth: Birth| (self.links.ended.get(&birth).copied(), birth);
        let known = self.collections.get(name);
        let is_newer = known.and_then(|known| Some((known, known.shared()?))).is_none_or(|(known, own)| {
            match own.birth == shared.birth {
                true => {
                    (own.revision, own.home, &known.policy, known.settle)
                        < (shared.revision, shared.home, policy, *settle)
                }
                // Of two collections with one name, the one without an end stays, or else the one with the lower birth.
                false => end(shared.birth) < end(own.birth),
            }
        });
        if end(shared.birth).0 == Some(End::Deleted) || (!is_newer && self.has_birth(name, &shared.birth)) {
            return Ok(false);
        }
        let brings_version = matches!((policy, pinned), (Policy::Plugin { name, pinned: Some(digest) }, Some(version))
            if version.digest == *digest && self.plugins.contains_key(name));
        if !brings_version {
            self.check_policy(policy)?;
        }
        match known {
            Some(known) if known.shared().is_some_and(|own| end(own.birth).0 == Some(End::Deleted)) => {
                return Err(Error::NotYetDeleted(name.clone()).into());
            }
            Some(known) => self.check_alike(name, known, theirs)?,
            None => self.check_new(name, policy, (template.as_ref(), text), inbox.as_ref())?,
        }
        self.check_settle(name, policy, *settle)?;
        Ok(is_newer)
    }

    /// Like [`Catalog::after`], in a catalog that has the new version number already.
    fn take_member(&mut self, cluster: ClusterId, member: &Member) {
        let was_linked = self.links.other(cluster).is_ok();
        self.links.take_member(cluster, member, self.version);
        let is_back = !was_linked && self.links.other(cluster).is_ok() && self.links.has_returned(cluster);
        // A third cluster can bring its changes before its own copy has begun. Until the catch-up ends, they may be duplicates.
        if is_back && self.format >= Format::CUSTODY {
            self.links.change(cluster, |link| {
                link.catch_up_from(self.version);
            });
        }
    }

    pub(super) fn take_link_step(&mut self, step: &LinkStep) {
        let (links, version) = (&mut self.links, self.version);
        match step.clone() {
            LinkStep::Name(name) => links.name = Some(name),
            LinkStep::Schema { name, schema } => self.take_shared_schema(&name, schema),
            LinkStep::Begin(own) => {
                links.own.get_or_insert(own);
                self.collections.values_mut().for_each(|known| known.sharing = links.sharing_of_new(known));
            }
            LinkStep::Member(cluster, member) => {
                if self.format >= Format::LINKED_TRANSACTIONS {
                    links.follow_nodes(cluster, &member.description);
                }
                self.take_member(cluster, &member);
            }
            LinkStep::Pieces(cluster) => links.change(cluster, |link| {
                link.catch_up_from(version).is_in_pieces = true;
                link.is_torn = true;
            }),
            LinkStep::Whole(cluster) => links.change(cluster, |link| link.is_torn = false),
            LinkStep::Reverted(cluster) => links.change(cluster, |link| {
                link.round = link.round.wrapping_add(1);
                link.catch_up_from(version).is_restore = true;
            }),
            LinkStep::Receipt(receipt) => links.deletions.take(receipt),
            LinkStep::Salvaged(id) => drop(links.deletions.unsalvaged.remove(&id)),
            LinkStep::Join { members, route } => {
                members.iter().for_each(|(cluster, member)| self.take_member(*cluster, member));
                if let Some((cluster, route)) = route {
                    self.links.change(cluster, |link| link.route = Some(route));
                }
            }
            LinkStep::Pause(cluster, is_paused) => links.change(cluster, |link| link.is_paused = is_paused),
            LinkStep::Recopy(cluster) => links.change(cluster, |link| link.round = link.round.wrapping_add(1)),
            LinkStep::Remove { cluster, home } => self.remove_cluster(cluster, home),
            LinkStep::SetHome { name, home } => self.move_home(&name, home),
            LinkStep::CaughtUp { cluster, since } => links.change(cluster, |link| link.end_catch_up(since)),
            LinkStep::Arrive(cluster, edge) => {
                links.change(cluster, |link| link.catch_up_from(version).arriving.extend([edge]))
            }
            LinkStep::Restored { cluster, timeline, pauses } => self.begin_timeline(cluster, timeline, pauses),
            LinkStep::Ended(ended) => {
                for (birth, end) in ended {
                    let known = links.ended.entry(birth).or_insert(end);
                    *known = end.max(*known);
                }
            }
            LinkStep::Delete { name, .. } => {
                if let Some((own, known)) = links.own.zip(self.collections.get(&name))
                    && let Some(shared) = known.shared()
                {
                    links.deletions.follow(own.cluster, (known.id, &name), shared);
                }
                self.delete_collection(&name);
            }
            LinkStep::Plugin { name, mut plugin } => {
                // A local collection may name an older version. The others are dropped after the step.
                let before = self.plugins.remove(&name).into_iter().flat_map(|known| known.versions);
                let older: Vec<_> = before.filter(|version| plugin.version(version.digest).is_none()).collect();
                plugin.versions.splice(..0, older);
                self.plugins.insert(name, plugin);
            }
            LinkStep::Collection { name, settings } => self.take_collection(name, *settings),
            LinkStep::Indexes(name, indexes) => self.take_shared_indexes(&name, &indexes),
        }
    }

    fn remove_cluster(&mut self, cluster: ClusterId, home: Option<ClusterId>) {
        let Some(member) = self.links.members.get(&cluster).filter(|member| member.is_linked()) else { return };
        let removed = Member { generation: member.generation.wrapping_add(1), ..member.clone() };
        self.links.take_member(cluster, &removed, self.version);
        let Some(home) = home else { return };
        let orphans: Vec<_> = self.at_home_in(cluster).cloned().collect();
        orphans.iter().for_each(|name| self.move_home(name, home));
    }

    fn move_home(&mut self, name: &CollectionName, home: ClusterId) {
        let Some(Collection { sharing: Sharing::Shared(shared), .. }) = self.collections.get_mut(name) else { return };
        *shared =
            Shared { revision: shared.revision.saturating_add(1), home, previous_home: Some(shared.home), ..*shared };
        self.take_over(name);
    }

    /// If this cluster has just become the home of a collection, lets it wait for the writes of the previous home.
    fn take_over(&mut self, name: &CollectionName) {
        let Some(collection) = self.collections.get(name) else { return };
        let Some(&Shared { home, previous_home: Some(previous), .. }) = collection.shared() else { return };
        match self.links.own {
            Some(own) if own.cluster == home && !collection.policy.merges() => {
                self.links.await_writes(name, previous, self.version)
            }
            // The previous home may just have begun an epoch.
            Some(own) if own.cluster == home && self.links_transactions() => {
                self.links.change(previous, |link| _ = link.catch_up_from(self.version))
            }
            _ => {}
        }
    }

    fn take_collection(&mut self, name: CollectionName, settings: SharedCollection) {
        let SharedCollection { shared, policy, template, text, settle, inbox, pinned } = settings;
        if let (Policy::Plugin { name, .. }, Some(version)) = (&policy, pinned)
            && let Some(plugin) = self.plugins.get_mut(name).filter(|plugin| plugin.version(version.digest).is_none())
        {
            plugin.versions.insert(0, version);
        }
        let id = self.collections.get(&name).map_or_else(|| self.new_id(), |known| known.id);
        let schema = self.collections.get(&name).map(|known| known.schema.clone()).unwrap_or_default();
        let indexes = self.collections.get(&name).map(|known| known.indexes_under(shared.birth)).unwrap_or_default();
        let collection =
            Collection { id, policy, template, text, settle, inbox, sharing: Sharing::Shared(shared), indexes, schema };
        self.collections.insert(name.clone(), collection);
        self.take_over(&name);
    }

    fn begin_timeline(&mut self, cluster: ClusterId, timeline: Timeline, pauses: bool) {
        let Some(own) = &mut self.links.own else { return };
        if own.cluster != cluster {
            self.links = Links::default();
            let shared = self.collections.values_mut().filter(|collection| collection.shared().is_some());
            shared.for_each(|collection| collection.sharing = Sharing::Unlinked);
            return;
        }
        own.timeline = timeline;
        for link in self.links.links.values_mut() {
            let catch_up = link.catch_up_from(self.version);
            catch_up.is_restore = true;
            // A cluster confirms moves only after its own restore. Two restored clusters would wait for each other.
            catch_up.arriving.clear();
            link.arrived.clear();
            link.is_paused |= pauses;
        }
    }
}
