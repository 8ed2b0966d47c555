//! What reads need besides the rows: the edge's name, its cluster, and the collections. It is replaced as a whole and
//! never changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use skerry_channel::message::{Catalog, Collection};
use skerry_channel::rights::{Right, Rights};
use skerry_channel::subscription::Subscription;
use skerry_model::policy::Policy;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{CatalogVersion, CollectionId, CollectionName, Origin, PluginDigest};

use crate::keys::identity::KnownCluster;

#[derive(Debug, Clone)]
pub(crate) struct ClusterView {
    pub(crate) replica: Origin,
    /// The core's base URL, for messages to people.
    pub(crate) core: String,
    pub(crate) subscription: Subscription,
    /// The part of the subscription that has been copied. `None` unless the edge shows it at one moment.
    pub(super) complete: Option<Subscription>,
    pub(crate) home: Option<KnownCluster>,
    /// What the core lets this edge do. `None` if that is everything.
    may: Option<Rights>,
    pub(crate) catalog: CatalogVersion,
    by_name: BTreeMap<CollectionName, Arc<Collection>>,
    by_id: BTreeMap<CollectionId, Arc<Collection>>,
}

/// The newest [`ClusterView`] that is committed.
pub(crate) type SharedClusterView = Arc<RwLock<Arc<ClusterView>>>;

impl ClusterView {
    pub(crate) fn new(replica: Origin, core: String, subscription: Subscription, home: Option<KnownCluster>) -> Self {
        let (by_name, by_id) = (BTreeMap::new(), BTreeMap::new());
        Self {
            replica,
            core,
            subscription,
            complete: None,
            home,
            may: None,
            catalog: CatalogVersion::default(),
            by_name,
            by_id,
        }
    }

    pub(crate) fn with_catalog(self, catalog: &Catalog) -> Self {
        let collections = || catalog.collections.iter().cloned().map(Arc::new);
        Self {
            catalog: catalog.version,
            by_name: collections().map(|collection| (collection.name.clone(), collection)).collect(),
            by_id: collections().map(|collection| (collection.id, collection)).collect(),
            ..self
        }
    }

    pub(crate) fn with_subscription(self, subscription: Subscription) -> Self {
        Self { subscription, ..self }
    }

    pub(crate) fn with_replica(self, replica: Origin) -> Self {
        Self { replica, ..self }
    }

    pub(crate) fn with_home(self, home: KnownCluster) -> Self {
        Self { home: Some(home), ..self }
    }

    pub(crate) fn with_rights(self, may: Option<Rights>) -> Self {
        Self { may, ..self }
    }

    /// Checks that the core would take a change to this document from this edge.
    pub(crate) fn check_right_to_write(&self, at: &Address) -> Result<(), Problem> {
        let needed = Right::to_write(at.collection.clone(), &at.key);
        let Some(may) = self.may.as_ref().filter(|may| !may.include(&needed)) else { return Ok(()) };
        let detail = format!("this needs the right {needed}, but the core lets this edge only: {may}");
        Err(Problem::new(ProblemKind::NotAllowed, detail))
    }

    /// Whether this edge shows all documents of a collection whose keys begin with `prefix`, at one moment of the core.
    pub(super) fn has_all(&self, collection: &CollectionName, prefix: &str) -> bool {
        match &self.complete {
            None => false,
            Some(Subscription::All) => true,
            Some(Subscription::Only(entries)) => {
                entries.iter().any(|entry| entry.collection == *collection && prefix.starts_with(&entry.prefix))
            }
        }
    }

    pub(crate) fn by_id(&self, id: CollectionId) -> Option<&Arc<Collection>> {
        self.by_id.get(&id)
    }

    /// In the order of their names.
    pub(crate) fn collections(&self) -> impl Iterator<Item = &Arc<Collection>> {
        self.by_name.values()
    }

    /// The collection with this name, or a problem to return to the client.
    pub(crate) fn collection(&self, name: &CollectionName) -> Result<&Arc<Collection>, Problem> {
        self.home()?;
        let missing = || {
            let detail = format!("this edge knows no collection {name}: create it at {}", self.core);
            Problem::new(ProblemKind::CollectionNotFound, detail)
        };
        self.by_name.get(name).ok_or_else(missing)
    }

    /// The cluster, or a problem if this edge has never reached its core.
    pub(crate) fn home(&self) -> Result<KnownCluster, Problem> {
        self.home.ok_or_else(|| {
            let detail = format!(
                "this edge has not reached its core at {} yet: connect it once, then it works offline",
                self.core
            );
            Problem::unavailable(Outcome::NotProposed, detail)
        })
    }
}

/// The policy as responses name it, with the digest of the plugin that computed the view.
pub(crate) fn policy_text(policy: &Policy, plugin: Option<PluginDigest>) -> String {
    match (policy, plugin) {
        (Policy::Plugin { name, .. }, Some(digest)) => format!("plugin:{name}@{digest}"),
        _ => policy.to_string(),
    }
}
