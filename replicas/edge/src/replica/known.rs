//! What reads need besides the rows: the edge's name, its cluster, and the collections. It is replaced as a whole and
//! never changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use skerry_channel::envelope::{Rule, Rules};
use skerry_channel::message::{Catalog, Collection};
use skerry_channel::rights::{Right, Rights};
use skerry_channel::selection::{Coverage, Selection};
use skerry_channel::subscription::{Entry, Subscription};
use skerry_model::document::View;
use skerry_model::policy::Policy;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{CatalogVersion, CollectionId, CollectionName, DocumentKey, Origin, PluginDigest, PluginName};
use skerry_query::Query;

use crate::keys::identity::KnownCluster;
use crate::keys::subscription::Subscribed;

#[derive(Debug, Clone)]
pub(crate) struct ClusterView {
    pub(crate) replica: Origin,
    /// The core's base URL, for messages to people.
    pub(crate) core: String,
    pub(crate) subscription: Subscription,
    /// See [`Subscribed::selected`].
    selected: Option<Arc<Selection>>,
    /// The part of the subscription that has been copied. `None` unless the edge shows it at one moment.
    pub(super) complete: Option<Subscription>,
    pub(crate) has_first_copy: bool,
    pub(crate) home: Option<KnownCluster>,
    /// What the core lets this edge do. `None` if that is everything.
    may: Option<Rights>,
    pub(crate) catalog: CatalogVersion,
    by_name: BTreeMap<CollectionName, Arc<Collection>>,
    by_id: BTreeMap<CollectionId, Arc<Collection>>,
    pub(super) rules: Option<Arc<Rules>>,
}

/// The newest [`ClusterView`] that is committed.
pub(crate) type SharedClusterView = Arc<RwLock<Arc<ClusterView>>>;

impl ClusterView {
    pub(crate) fn new(replica: Origin, core: String, subscribed: &Subscribed, home: Option<KnownCluster>) -> Self {
        let (by_name, by_id) = (BTreeMap::new(), BTreeMap::new());
        Self {
            replica,
            core,
            subscription: subscribed.wanted.clone(),
            selected: subscribed.selected.clone(),
            complete: None,
            has_first_copy: false,
            home,
            may: None,
            catalog: CatalogVersion::default(),
            by_name,
            by_id,
            rules: None,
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

    pub(crate) fn with_subscription(self, subscribed: &Subscribed) -> Self {
        Self { subscription: subscribed.wanted.clone(), selected: subscribed.selected.clone(), ..self }
    }

    pub(crate) fn selection(&self) -> Selection {
        self.selected.as_deref().cloned().unwrap_or_else(|| self.subscription.clone().into())
    }

    /// Whether the content of a document decides if this edge holds it. Then a missing document may exist at the core.
    pub(super) fn is_selected_by_content(&self, collection: &CollectionName, key: &DocumentKey) -> bool {
        self.selected.as_ref().is_some_and(|selected| selected.coverage(collection, key) == Coverage::ByContent)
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

    pub(crate) fn rules(&self) -> &[Rule] {
        self.rules.as_ref().map_or(&[], |rules| &rules.all)
    }

    pub(crate) fn rule(&self, collection: &CollectionName) -> Option<&Rule> {
        self.rules().iter().find(|rule| rule.collection == *collection)
    }

    /// The versions that policies and write rules name.
    pub(crate) fn plugins(&self) -> impl Iterator<Item = (&PluginName, PluginDigest)> {
        let of_policies = self.collections().filter_map(|collection| match &collection.policy {
            Policy::Plugin { name, .. } => Some((name, collection.plugin?)),
            Policy::Strict | Policy::Lww | Policy::Json | Policy::Counter | Policy::Set => None,
        });
        of_policies.chain(self.rules().iter().map(|rule| (&rule.plugin, rule.digest)))
    }

    /// Whether a collection of the subscription has this plugin as its policy or its write rule.
    pub(crate) fn runs(&self, digest: PluginDigest) -> bool {
        let selection = self.selection();
        let is_held = |name: &CollectionName| {
            selection.scopes().is_none_or(|scopes| scopes.iter().any(|scope| scope.entry.collection == *name))
        };
        self.collections().any(|collection| collection.plugin == Some(digest) && is_held(&collection.name))
            || self.rules().iter().any(|rule| rule.digest == digest && is_held(&rule.collection))
    }

    pub(super) fn may_write_in(&self, collection: &CollectionName) -> bool {
        self.may.as_ref().is_none_or(|may| may.allow_writes_in(collection))
    }

    /// Checks that the core would take a change to this document from this edge.
    pub(crate) fn check_right_to_write(&self, at: &Address) -> Result<(), Problem> {
        let needed = Right::to_write(at.collection.clone(), &at.key);
        let Some(may) = self.may.as_ref().filter(|may| !may.may_include(&needed)) else {
            return Ok(());
        };
        let detail = format!("this needs the right {needed}, but the core lets this edge only: {may}");
        Err(Problem::new(ProblemKind::NotAllowed, detail))
    }

    /// Checks that rights with selectors cover the document before and after a change.
    pub(super) fn check_selectors(
        &self,
        collection: &Collection,
        key: &DocumentKey,
        before: Option<&View>,
        after: Option<&View>,
    ) -> Result<(), Problem> {
        let Some(may) = self.may.as_ref().filter(|may| may.have_selectors()) else { return Ok(()) };
        let rights = may.to(&collection.name, key, collection.policy.engine(collection.world));
        rights.check_present(before).and_then(|()| rights.check_result(after))
    }

    /// Whether this edge shows all documents that a query can match, at one moment of the core.
    pub(super) fn has_all(&self, query: &Query) -> bool {
        let has_keys =
            |entry: &Entry| entry.collection == *query.collection() && query.prefix().starts_with(&entry.prefix);
        match (&self.complete, self.selected.as_deref().and_then(Selection::scopes)) {
            (None, _) => false,
            (Some(_), Some(scopes)) => {
                let collection = self.by_name.get(query.collection());
                let takes_selectors = collection.is_none_or(|it| it.policy.engine(it.world).takes_selectors());
                let mut scopes = scopes.iter().filter(|scope| takes_selectors || scope.selector.is_empty());
                scopes.any(|scope| has_keys(&scope.entry) && query.is_within(&scope.selector))
            }
            (Some(Subscription::All), None) => true,
            (Some(Subscription::Only(entries)), None) => entries.iter().any(has_keys),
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
