//! Metrics for which many rows must be read: the open conflicts, and the sizes of collections, of indexes and of the rows
//! by which a shard recognises repeated changes.
//!
//! A node counts only while somebody asks for its metrics, and only in the shards that it leads. After
//! each count it rests [`CENSUS_REST_FACTOR`] times as long, so the values of a large shard can be some minutes old.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use skerry_model::policy::ConflictCount;
use skerry_model::{CollectionId, ShardId};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use crate::env::executor::compute_apart;
use crate::node::Node;
use crate::shard::catalog::Catalog;
use crate::shard::conflicts::ConflictSource;
use crate::shard::keys::{head, reapplied, watermark};
use crate::shard::read;
use crate::shard::sizes::{self, Sizes};
use crate::telemetry::limits::{CENSUS_REST_FACTOR, CENSUS_STEP_ROWS};

/// Counts until all rows of a shard are read, or the node is stopping.
type Counter<T> = fn(&dyn OrderedStore, &Catalog, &dyn Fn() -> bool) -> Result<T, read::Error>;

struct Survey<T> {
    /// Held during a count and the rest after it.
    turn: Arc<Semaphore>,
    counted: Arc<Mutex<BTreeMap<ShardId, T>>>,
}

type SizeGauge = Family<Vec<(&'static str, String)>, Gauge>;

pub(crate) struct Census {
    counts: Survey<ShardCounts>,
    /// Apart, because it takes much longer.
    sizes: Survey<Sizes>,
    /// The count and the bytes, of collections and of indexes.
    size_gauges: [[SizeGauge; 2]; 2],
    conflicts: Family<[(&'static str, String); 2], Gauge>,
    waiting: Family<[(&'static str, String); 1], Gauge>,
    duplicate_bytes: Gauge,
}

#[derive(Default)]
struct ShardCounts {
    conflicts: BTreeMap<CollectionId, i64>,
    /// Documents that wait for a person.
    waiting: BTreeMap<CollectionId, i64>,
    duplicate_bytes: usize,
}

impl Census {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let (conflicts, duplicate_bytes) = (Family::default(), Gauge::default());
        registry.register("conflicts_open", "Open conflicts in the shards that this node leads", conflicts.clone());
        let waiting = Family::default();
        let help = "Documents with a question or an undecided conflict, in the shards that this node leads";
        registry.register("documents_waiting", help, waiting.clone());
        let help = "Size of the rows that detect repeated changes of edges, in the shards that this node leads";
        registry.register("duplicate_detection_bytes", help, duplicate_bytes.clone());
        let mut gauge = |name, what| {
            let gauge = SizeGauge::default();
            registry.register(name, format!("{what}, in the shards that this node leads"), gauge.clone());
            gauge
        };
        let size_gauges = [
            [gauge("collection_documents", "Documents"), gauge("collection_bytes", "Size of the documents as JSON")],
            [gauge("index_entries", "Entries of an index"), gauge("index_bytes", "Size of the entries of an index")],
        ];
        Self { counts: Survey::new(), sizes: Survey::new(), size_gauges, conflicts, waiting, duplicate_bytes }
    }

    pub(crate) fn refresh(&self, node: &Node) {
        self.counts.refresh(node, count);
        self.sizes.refresh(node, count_sizes);
    }

    fn show_sizes(&self, node: &Node) {
        self.size_gauges.iter().flatten().for_each(Family::clear);
        for (shard, sizes) in &*self.sizes.counted.lock() {
            let Some(catalog) = node.shard(*shard).filter(|it| it.raft.is_leader()).map(|it| it.state.catalog()) else {
                continue;
            };
            for ((id, index), size) in sizes {
                let collection = catalog.collection_by_id(*id).map(|(name, _)| ("collection", name.to_string()));
                let named =
                    index.map(|index| Some(("index", catalog.index(*id, index)?.definition().name.to_string())));
                let Some(labels) = [collection].into_iter().chain(named).collect::<Option<Vec<_>>>() else { continue };
                for (gauge, value) in
                    self.size_gauges[usize::from(index.is_some())].iter().zip([size.count, size.bytes])
                {
                    gauge.get_or_create(&labels).inc_by(i64::try_from(value).unwrap_or(i64::MAX));
                }
            }
        }
    }

    /// Sets the gauges to the result of the last count.
    pub(super) fn show(&self, node: &Node) {
        self.show_sizes(node);
        self.conflicts.clear();
        self.waiting.clear();
        self.duplicate_bytes.set(0);
        for (shard, counts) in &*self.counts.counted.lock() {
            let Some(shard) = node.shard(*shard).filter(|shard| shard.raft.is_leader()) else { continue };
            self.duplicate_bytes.inc_by(i64::try_from(counts.duplicate_bytes).unwrap_or(i64::MAX));
            let catalog = shard.state.catalog();
            for (id, open) in &counts.conflicts {
                let Some((name, collection)) = catalog.collection_by_id(*id) else { continue };
                let labels = [("collection", name.to_string()), ("policy", collection.policy.to_string())];
                self.conflicts.get_or_create(&labels).inc_by(*open);
                let waiting = counts.waiting.get(id).copied().unwrap_or_default();
                self.waiting.get_or_create(&[("collection", name.to_string())]).inc_by(waiting);
            }
        }
    }
}

impl<T: Send + 'static> Survey<T> {
    fn new() -> Self {
        Self { turn: Arc::new(Semaphore::new(1)), counted: Arc::default() }
    }

    /// Begins a new count in the background, unless the last one or its rest is not over.
    fn refresh(&self, node: &Node, count: Counter<T>) {
        let Ok(turn) = Arc::clone(&self.turn).try_acquire_owned() else { return };
        let (node, counted) = (node.clone(), Arc::clone(&self.counted));
        tokio::spawn(async move {
            let (began, mut all) = (Instant::now(), BTreeMap::new());
            for shard in node.shards().iter().filter(|shard| shard.raft.is_leader()) {
                let catalog = shard.state.catalog();
                let (rows, ending) = (shard.state.store(), node.ending().clone());
                match compute_apart(node.readers(), move || count(&rows, &catalog, &|| ending.is_cancelled())).await {
                    Some(Ok(counts)) => drop(all.insert(shard.id, counts)),
                    Some(Err(error)) => tracing::warn!(shard = %shard.id, %error, "cannot count the rows for metrics"),
                    // The executor has logged the panic.
                    None => {}
                }
            }
            *counted.lock() = all;
            // The node must be able to close its databases during the rest.
            drop(node);
            sleep(began.elapsed() * CENSUS_REST_FACTOR).await;
            drop(turn);
        });
    }
}

fn count_sizes(
    rows: &dyn OrderedStore,
    catalog: &Catalog,
    is_stopping: &dyn Fn() -> bool,
) -> Result<Sizes, read::Error> {
    let mut all = Sizes::new();
    catalog.collections().try_for_each(|(_, known)| sizes::add(&mut all, (rows, catalog), known.id, is_stopping))?;
    Ok(all)
}

fn count(
    rows: &dyn OrderedStore,
    catalog: &Catalog,
    is_stopping: &dyn Fn() -> bool,
) -> Result<ShardCounts, read::Error> {
    let mut counts = ShardCounts::default();
    // A collection with documents has a gauge even without conflicts.
    let mut heads = head::all();
    while let Some((collection, ..)) = read::heads(rows, &heads, 1)?.pop() {
        counts.conflicts.insert(collection, 0);
        heads = head::after(collection);
    }
    let source = ConflictSource::of(catalog.format, rows)?;
    let mut rest = Some(source.range(None));
    while let Some(range) = rest.filter(|_| !is_stopping()) {
        let step = source.search_counts(rows, range, CENSUS_STEP_ROWS)?;
        for (position, count) in step.documents.into_iter().map(|(at, count)| (at, ConflictCount(count))) {
            *counts.conflicts.entry(position.collection).or_default() += i64::from(count.open());
            *counts.waiting.entry(position.collection).or_default() += i64::from(count.waits());
        }
        rest = step.rest;
    }
    for range in [watermark::all(), reapplied::all()] {
        for_each_row(rows, range, is_stopping, |key, value| {
            counts.duplicate_bytes += key.len() + value.len();
            Ok(())
        })?;
    }
    Ok(counts)
}

fn for_each_row(
    rows: &dyn OrderedStore,
    mut range: KeyRange,
    is_stopping: &dyn Fn() -> bool,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), read::Error>,
) -> Result<(), read::Error> {
    while !is_stopping() {
        let page = rows.scan(&range, Limit::rows(CENSUS_STEP_ROWS), Direction::Forward)?;
        page.iter().try_for_each(|(key, value)| visit(key, value))?;
        let Some((last, _)) = page.last() else { break };
        range = range.behind(last.clone(), Direction::Forward);
    }
    Ok(())
}
