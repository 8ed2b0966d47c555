//! Metrics in the Prometheus text format. Values that other modules count are read each time the page is requested.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::{Method, StatusCode};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use skerry_channel::message::{Pushed, Verdict};
use skerry_model::policy::World;
use skerry_model::{Origin, Scn};
use skerry_store::{LATENCY_BUCKETS, LogWriterCounters};

use super::census::Census;
use super::links::LinkMetrics;
use crate::archive::ArchiveService;
use crate::documents::DocumentService;
use crate::links::LinkService;
use crate::messages::sync::Contact;
use crate::node::Node;
use crate::node::grants::GrantCounts;
use crate::node::propose::ProposalCounts;
use crate::node::shard::Shard;
use crate::plugins::PluginService;
use crate::shard::keys::horizon;
use crate::shard::read;
use crate::sync::SyncService;
use crate::telemetry::limits::EDGES_SHOWN_MAX;

/// Thresholds of `replicas_behind`, which counts all edges. Only [`EDGES_SHOWN_MAX`] edges have metrics of their own.
const BEHIND_SECONDS: [u64; 4] = [60, 600, 3_600, 86_400];
const METHODS: [&str; 6] = ["GET", "PUT", "PATCH", "POST", "DELETE", "HEAD"];

/// The metrics of a node. Cheap to clone.
#[derive(Clone)]
pub struct Metrics(Arc<Inner>);

struct Inner {
    registry: Mutex<Registry>,
    requests: Family<RouteLabels, Counter>,
    latency: Family<PathLabels, Histogram>,
    shard: ShardGauges,
    live_bytes: Gauge,
    refusals: Family<ReasonLabels, Gauge>,
    reads: ReadCounters,
    log: LogGauges,
    proposals: Family<OutcomeLabels, Counter>,
    conflicts: Family<ConflictLabels, Counter>,
    disk: DiskGauges,
    archive: ArchiveGauges,
    plugins: PluginCounters,
    sync: SyncCounters,
    edges: EdgeGauges,
    links: LinkMetrics,
    census: Census,
}

#[derive(Default)]
struct EdgeGauges {
    known: Gauge,
    behind: Family<BehindLabels, Gauge>,
    lag: Family<EdgeLabels, Gauge>,
    silent: Family<EdgeLabels, Gauge>,
    unsent: Family<EdgeLabels, Gauge>,
    stranded: Family<EdgeLabels, Gauge>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct BehindLabels {
    seconds: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EdgeLabels {
    replica: String,
}

#[derive(Default)]
struct ArchiveGauges {
    lag: Family<ShardLabels, Gauge>,
    waiting: Family<ShardLabels, Gauge>,
    base: Gauge,
    proof: Gauge,
    gaps: Gauge,
    gaps_logged: Counter,
    refused: Gauge,
}

#[derive(Default)]
struct ReadCounters {
    reads: Family<ReadLabels, Counter>,
    waited_seconds: Counter<f64, AtomicU64>,
    waited_micros: Counter,
    revoked: Counter,
    silent: Counter,
    closed: Gauge,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct ReadLabels {
    pub(crate) how: &'static str,
}

#[derive(Default)]
struct SyncCounters {
    changes: Family<VerdictLabels, Counter>,
    refused: Family<KindLabels, Counter>,
    forks: Counter,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct VerdictLabels {
    verdict: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabels {
    kind: String,
}

#[derive(Default)]
struct PluginCounters {
    calls: Family<OutcomeLabels, Counter>,
    fuel: Counter,
    fallbacks: Family<[(&'static str, String); 1], Counter>,
    audited: Counter,
    divergences: Counter,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabels {
    outcome: &'static str,
}

#[derive(Default)]
struct DiskGauges {
    free: Gauge,
    low: Gauge,
}

#[derive(Default)]
struct LogGauges {
    syncs: Gauge,
    sync_micros: Gauge,
    rows: Gauge,
    bytes: Gauge,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ConflictLabels {
    collection: String,
    policy: String,
    change: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabels {
    reason: &'static str,
}

#[derive(Default)]
struct ShardGauges {
    term: Family<ShardLabels, Gauge>,
    leads: Family<ShardLabels, Gauge>,
    last: Family<ShardLabels, Gauge>,
    applied: Family<ShardLabels, Gauge>,
    purged: Family<ShardLabels, Gauge>,
    generation: Family<ShardLabels, Gauge>,
    differing: Family<ShardLabels, Gauge>,
    history: Family<ShardLabels, Gauge>,
    bytes: Family<ShardLabels, Gauge>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RouteLabels {
    method: &'static str,
    route: String,
    status: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PathLabels {
    method: &'static str,
    route: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ShardLabels {
    shard: u32,
}

impl Metrics {
    /// `log` counts what the node writes to its log.
    #[must_use]
    pub fn new(log: &LogWriterCounters) -> Self {
        let requests = Family::default();
        let latency = Family::new_with_constructor((|| Histogram::new(LATENCY_BUCKETS)) as fn() -> Histogram);
        let shard = ShardGauges::default();
        let live_bytes = Gauge::default();
        let mut registry = Registry::with_prefix("skerry");
        registry.register("http_requests", "HTTP requests answered", requests.clone());
        registry.register("http_request_seconds", "Time to answer an HTTP request", latency.clone());
        registry.register(
            "raft_term",
            "Raft term of the shard at this node: each election raises it",
            shard.term.clone(),
        );
        registry.register("raft_leads", "1 if this node leads the shard and a quorum answers it", shard.leads.clone());
        registry.register("raft_last_index", "Last record in this node's log", shard.last.clone());
        registry.register("raft_applied_index", "Last record applied by this node", shard.applied.clone());
        registry.register("raft_purged_index", "Last record purged from this node's log", shard.purged.clone());
        let generation = "Generation of the shard's state: each installed snapshot begins a new one";
        registry.register("state_generation", generation, shard.generation.clone());
        let differing = "Nodes that hold other data than this one at the same index: more than 0 is an alarm";
        registry.register("differing_nodes", differing, shard.differing.clone());
        registry.register("live_documents_bytes", "Size of the merge documents in memory", live_bytes.clone());
        let refusals = Family::default();
        registry.register("node_refusals", "Refused connections from other nodes", refusals.clone());
        let reads = ReadCounters::default();
        let how = "Linearizable reads that this node answered alone (grant), or after it had asked the leader (quorum)";
        registry.register("reads", how, reads.reads.clone());
        let waited = "Time that writes waited until other nodes no longer read their documents alone";
        registry.register("read_grant_wait_seconds", waited, reads.waited_seconds.clone());
        let revoked = "Writes that waited until other nodes no longer read their documents alone";
        registry.register("read_grant_revoked", revoked, reads.revoked.clone());
        let silent = "Writes that waited for the end of a grant, because its node did not answer";
        registry.register("read_grant_silent", silent, reads.silent.clone());
        let closed = "Sets of documents that other nodes cannot read alone now, at the leader";
        registry.register("closed_slots", closed, reads.closed.clone());
        let syncs = "Time to write to the log database and sync it to the disk";
        registry.register("log_sync_seconds", syncs, log.sync_seconds.clone());
        let log = LogGauges::default();
        registry.register("log_rows", "Rows written to the log database", log.rows.clone());
        registry.register("log_bytes", "Bytes written to the log database", log.bytes.clone());
        let proposals = Family::default();
        let outcomes = "Changes that this node proposed, by outcome: unknown ones may be committed or not";
        registry.register("proposals", outcomes, proposals.clone());
        let conflicts = Family::default();
        let changes = "Conflicts opened and settled by changes that this node proposed";
        registry.register("conflicts", changes, conflicts.clone());
        let disk = DiskGauges::default();
        registry.register("disk_free_bytes", "Free disk space for the data folder", disk.free.clone());
        registry.register("disk_low", "1 while there is too little disk space for writes", disk.low.clone());
        let archive = ArchiveGauges::default();
        let lag = "How long the oldest write of the shard has been waiting for the archive, at the shard's leader";
        registry.register("archive_lag_seconds", lag, archive.lag.clone());
        let waiting = "Log entries of the shard that wait for the archive, at the shard's leader";
        registry.register("archive_waiting_bytes", waiting, archive.waiting.clone());
        let base = "Age of the last base backup, at the leader of shard 0";
        registry.register("archive_base_age_seconds", base, archive.base.clone());
        let proof = "Time since the archive was restored for a test, at the leader of shard 0; 0 if it never was";
        registry.register("archive_proof_age_seconds", proof, archive.proof.clone());
        let gaps = "Gaps in the archive that this node has logged";
        registry.register("archive_gaps_logged", gaps, archive.gaps_logged.clone());
        let gaps = "Deprecated: use skerry_archive_gaps_logged_total";
        registry.register("archive_gaps", gaps, archive.gaps.clone());
        let refused = "1 if the last restore refused an object of the archive as damaged: an alarm";
        registry.register("archive_refused", refused, archive.refused.clone());
        let history = "How far back old versions of the shard can be read; 0 while none was deleted";
        registry.register("history_seconds", history, shard.history.clone());
        let bytes = "Disk space of the shard's documents and of their old versions";
        registry.register("state_bytes", bytes, shard.bytes.clone());
        let plugins = PluginCounters::default();
        registry.register("plugin_calls", "Calls to plugins, by outcome", plugins.calls.clone());
        registry.register("plugin_fuel", "Fuel used by successful calls to plugins", plugins.fuel.clone());
        let fallbacks = "Versions that this node proposed whose resolver failed, refused or exceeded a limit";
        registry.register("plugin_fallbacks", fallbacks, plugins.fallbacks.clone());
        registry.register("plugin_audited", "Views that this node recomputed as a follower", plugins.audited.clone());
        let divergence = "Recomputed views that differ from the leader's: more than 0 is an alarm";
        registry.register("plugin_divergence", divergence, plugins.divergences.clone());
        let sync = SyncCounters::default();
        registry.register("sync_changes", "Changes received from edges, by verdict", sync.changes.clone());
        registry.register("sync_refused", "Refused changes and requests of edges, by kind", sync.refused.clone());
        registry.register("sync_forks", "Pushes from edges whose folder has another copy in use", sync.forks.clone());
        let edges = EdgeGauges::default();
        registry.register("replicas", "Edges that asked a running node for changes", edges.known.clone());
        let behind = "Edges that lack a change which is older than this number of seconds";
        registry.register("replicas_behind", behind, edges.behind.clone());
        let lag =
            "Age of the oldest change that a replica lacks, for linked clusters and the edges that are furthest behind";
        registry.register("replica_behind_seconds", lag, edges.lag.clone());
        let silent = "Time since an edge last asked for changes, for the edges that are furthest behind";
        registry.register("replica_silent_seconds", silent, edges.silent.clone());
        let unsent = "Changes that an edge had not sent yet at its last contact, for the edges with most of them";
        registry.register("replica_unsent", unsent, edges.unsent.clone());
        let stranded = "Refused changes that waited for a decision at an edge at its last contact, for the edges with most of them";
        registry.register("replica_stranded", stranded, edges.stranded.clone());
        let deprecated = |successor| format!("Deprecated: use skerry_{successor}");
        registry.register("effect_divergences", deprecated("differing_nodes"), shard.differing.clone());
        registry.register("log_syncs", deprecated("log_sync_seconds_count"), log.syncs.clone());
        registry.register("log_sync_micros", deprecated("log_sync_seconds_sum"), log.sync_micros.clone());
        let successor = deprecated("read_grant_wait_seconds_total");
        registry.register("read_grant_wait_micros", successor, reads.waited_micros.clone());
        registry.register("replica_lag_seconds", deprecated("replica_behind_seconds"), edges.lag.clone());
        let links = LinkMetrics::new(&mut registry);
        let census = Census::new(&mut registry);
        let registry = Mutex::new(registry);
        let inner = Inner {
            registry,
            requests,
            latency,
            shard,
            live_bytes,
            refusals,
            reads,
            log,
            proposals,
            conflicts,
            disk,
            archive,
            plugins,
            sync,
            edges,
            links,
            census,
        };
        Self(Arc::new(inner))
    }

    /// Counts one request. Unknown routes count as `none` and unknown methods as `other`, so that callers cannot add new
    /// labels.
    pub fn observe(&self, method: &Method, route: Option<&str>, status: StatusCode, took: Duration) {
        let method = METHODS.into_iter().find(|known| method == known).unwrap_or("other");
        let route = route.unwrap_or("none").to_owned();
        let status = u32::from(status.as_u16());
        let labels = PathLabels { method, route };
        self.0.latency.get_or_create(&labels).observe(took.as_secs_f64());
        self.0.requests.get_or_create(&RouteLabels { method, route: labels.route, status }).inc();
    }

    /// Counts the verdicts on an edge's changes. Callers cannot add new labels, because the kinds of refusals come from
    /// the core.
    pub fn pushed(&self, pushed: &Pushed) {
        let verdicts = match pushed {
            Pushed::Judged { verdicts, .. } => verdicts,
            Pushed::Fork { .. } => {
                self.0.sync.forks.inc();
                return;
            }
            Pushed::Elsewhere { .. } | Pushed::EpochEnded { .. } | Pushed::OtherTimeline { .. } => return,
        };
        for verdict in verdicts {
            let verdict = match verdict {
                Verdict::Accepted => "accepted",
                Verdict::Repeated => "repeated",
                Verdict::Refused(refusal) => {
                    self.refused(&refusal.kind);
                    "refused"
                }
            };
            self.0.sync.changes.get_or_create(&VerdictLabels { verdict }).inc();
        }
    }

    /// Counts a refused change or request of an edge or an Automerge client, by the kind of problem.
    pub fn refused(&self, kind: &str) {
        self.0.sync.refused.get_or_create(&KindLabels { kind: kind.to_owned() }).inc();
    }

    /// Adds metrics that read their own values.
    pub fn include(&self, collector: impl Collector) {
        self.0.registry.lock().register_collector(Box::new(collector));
    }

    pub(crate) fn census(&self) -> &Census {
        &self.0.census
    }

    /// Returns the text of the metrics page. `edges` are the last contacts of all edges.
    ///
    /// # Panics
    /// Never: writing to memory does not fail.
    #[must_use]
    pub fn render(
        &self,
        node: &Node,
        documents: &DocumentService,
        plugins: &PluginService,
        archive: &ArchiveService,
        (sync, edges): (&SyncService, &[(Origin, Contact)]),
        links: &LinkService,
    ) -> String {
        let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        for shard in node.shards() {
            let labels = ShardLabels { shard: u32::from(shard.id.get()) };
            let gauges = &self.0.shard;
            gauges.term.get_or_create(&labels).set(number(shard.term().get()));
            gauges.leads.get_or_create(&labels).set(i64::from(shard.leads_a_quorum()));
            let raft = shard.raft.metrics().borrow_watched().clone();
            gauges.last.get_or_create(&labels).set(number(raft.last_log_index.unwrap_or_default()));
            gauges.purged.get_or_create(&labels).set(number(raft.purged.map_or(0, |purged| purged.index)));
            gauges.generation.get_or_create(&labels).set(number(shard.state.generation()));
            gauges.differing.get_or_create(&labels).set(number(node.differing(shard).len() as u64));
            gauges.applied.get_or_create(&labels).set(number(shard.state.progress().index));
            let horizon = horizon::read::<read::Error>(&shard.state.store()).unwrap_or_default().readable;
            let history_ms =
                if horizon == Scn::ZERO { 0 } else { node.clock().now_ms().saturating_sub(horizon.millis()) };
            gauges.history.get_or_create(&labels).set(number(history_ms / 1_000));
            gauges.bytes.get_or_create(&labels).set(number(shard.state.store().disk_bytes()));
            let lag = archive.lag(shard).unwrap_or_default();
            self.0.archive.lag.get_or_create(&labels).set(number(lag.time.as_secs()));
            self.0.archive.waiting.get_or_create(&labels).set(number(lag.bytes));
        }
        let (log, gauges) = (node.log_counters(), &self.0.log);
        gauges.syncs.set(number(log.syncs.load(Ordering::Relaxed)));
        gauges.sync_micros.set(number(log.sync_nanos_sum.load(Ordering::Relaxed) / 1_000));
        gauges.rows.set(number(log.entries.load(Ordering::Relaxed)));
        gauges.bytes.set(number(log.bytes.load(Ordering::Relaxed)));
        for (reason, count) in node.refusals().counts() {
            self.0.refusals.get_or_create(&ReasonLabels { reason: reason.name() }).set(number(count));
        }
        self.0.archive.base.set(number(archive.age_of_last_base().unwrap_or_default().as_secs()));
        self.0.archive.proof.set(number(archive.age_of_last_proof().unwrap_or_default().as_secs()));
        self.0.archive.gaps.set(number(archive.gaps()));
        self.0.archive.refused.set(i64::from(archive.is_refused()));
        self.0.live_bytes.set(number(documents.live_bytes()));
        self.0.disk.free.set(number(node.disk().space().map_or(0, |space| space.free)));
        self.0.disk.low.set(i64::from(node.disk().is_low()));
        // Locked before `count`, so that two concurrent requests do not add the same difference twice.
        let registry = self.0.registry.lock();
        up_to(&self.0.archive.gaps_logged, archive.gaps());
        self.0.edges.show(sync, edges, node.clock().now_ms());
        // A failed read is logged where it happens.
        let clusters = links.describe_all().unwrap_or_default();
        for (name, lag_ms) in clusters.iter().filter_map(|cluster| Some((&cluster.name, cluster.lag_ms?))) {
            self.0.edges.lag.get_or_create(&EdgeLabels { replica: name.to_string() }).set(number(lag_ms / 1_000));
        }
        self.0.links.show(links, &clusters);
        self.0.plugins.count(plugins);
        self.0.reads.count(node);
        self.count_proposals(node);
        self.count_conflicts(node);
        self.0.census.show(node);
        let mut page = String::new();
        encode(&mut page, &registry).expect("memory takes every write");
        page
    }

    fn count_proposals(&self, node: &Node) {
        let sum = |count: fn(&ProposalCounts) -> &AtomicU64| total(node, |shard| count(&shard.proposals));
        let outcome = |outcome| self.0.proposals.get_or_create(&OutcomeLabels { outcome });
        up_to(&outcome("committed"), sum(|counts| &counts.committed));
        up_to(&outcome("unknown"), sum(|counts| &counts.unknown));
    }

    fn count_conflicts(&self, node: &Node) {
        // Collections that were deleted disappear.
        self.0.conflicts.clear();
        self.0.plugins.fallbacks.clear();
        for shard in node.shards() {
            let catalog = shard.state.catalog();
            let conflicts = shard.state.conflicts();
            // The series begins with 0, or Prometheus would see no increase at the first fallback.
            for (name, collection) in catalog.collections() {
                if catalog.world(&collection.policy) == Some(World::Resolver) {
                    let count = conflicts.get(&collection.id).map_or(0, |counts| counts.fallbacks);
                    self.0.plugins.fallbacks.get_or_create(&[("collection", name.to_string())]).inc_by(count);
                }
            }
            for (id, counts) in conflicts {
                let Some((name, collection)) = catalog.collection_by_id(id) else { continue };
                for (change, count) in [("opened", counts.opened), ("settled", counts.settled)] {
                    let (collection, policy) = (name.to_string(), collection.policy.to_string());
                    self.0.conflicts.get_or_create(&ConflictLabels { collection, policy, change }).inc_by(count);
                }
            }
        }
    }
}

impl EdgeGauges {
    fn show(&self, sync: &SyncService, edges: &[(Origin, Contact)], now_ms: u64) {
        self.known.set(i64::try_from(edges.len()).unwrap_or(i64::MAX));
        // A failed read is logged where it happens.
        let lag = |contact: &Contact| sync.lag(contact).ok().flatten().unwrap_or_default().as_secs();
        let lags: Vec<_> = edges.iter().map(|(name, contact)| (lag(contact), name)).collect();
        for seconds in BEHIND_SECONDS {
            let count = lags.iter().filter(|(lag, _)| *lag > seconds).count();
            self.behind.get_or_create(&BehindLabels { seconds }).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
        let shown = show_largest(&self.lag, lags);
        self.silent.clear();
        for (name, contact) in edges.iter().filter(|(name, _)| shown.contains(name)) {
            let silent = now_ms.saturating_sub(contact.at_ms) / 1_000;
            let labels = EdgeLabels { replica: name.to_string() };
            self.silent.get_or_create(&labels).set(i64::try_from(silent).unwrap_or(i64::MAX));
        }
        let reports = || edges.iter().filter_map(|(name, contact)| Some((name, contact.report.as_ref()?)));
        show_largest(&self.unsent, reports().map(|(name, report)| (report.unsent, name)).collect());
        show_largest(&self.stranded, reports().map(|(name, report)| (report.stranded, name)).collect());
    }
}

/// Shows the [`EDGES_SHOWN_MAX`] edges with the largest values, and returns their names.
fn show_largest<'a>(gauges: &Family<EdgeLabels, Gauge>, mut values: Vec<(u64, &'a Origin)>) -> BTreeSet<&'a Origin> {
    values.sort_unstable_by_key(|(value, name)| (std::cmp::Reverse(*value), *name));
    values.truncate(EDGES_SHOWN_MAX);
    gauges.clear();
    for (value, name) in &values {
        let labels = EdgeLabels { replica: name.to_string() };
        gauges.get_or_create(&labels).set(i64::try_from(*value).unwrap_or(i64::MAX));
    }
    values.into_iter().map(|(_, name)| name).collect()
}

/// The sum of a count over all shards.
fn total(node: &Node, count: impl Fn(&Shard) -> &AtomicU64) -> u64 {
    node.shards().iter().map(|shard| count(shard).load(Ordering::Relaxed)).sum()
}

/// Raises a counter to a value that another module has counted.
fn up_to(counter: &Counter, count: u64) {
    counter.inc_by(count.saturating_sub(counter.get()));
}

impl ReadCounters {
    fn count(&self, node: &Node) {
        let sum = |count: fn(&GrantCounts) -> &AtomicU64| total(node, |shard| count(shard.grants.counts()));
        up_to(&self.reads.get_or_create(&ReadLabels { how: "grant" }), sum(|counts| &counts.own_rows));
        up_to(&self.reads.get_or_create(&ReadLabels { how: "quorum" }), sum(|counts| &counts.read_index));
        let waited_micros = sum(|counts| &counts.waited_micros);
        self.waited_seconds.inc_by(waited_micros.saturating_sub(self.waited_micros.get()) as f64 / 1e6);
        up_to(&self.waited_micros, waited_micros);
        up_to(&self.revoked, sum(|counts| &counts.revoked));
        up_to(&self.silent, sum(|counts| &counts.silent));
        let closed: usize = node.shards().iter().map(|shard| shard.grants.closed_slots()).sum();
        self.closed.set(i64::try_from(closed).unwrap_or(i64::MAX));
    }
}

impl PluginCounters {
    /// Raises the counters to the values that the plugin service has counted.
    fn count(&self, plugins: &PluginService) {
        let calls = plugins.calls_here();
        for (outcome, count) in [("answered", calls.answered), ("failed", calls.failed), ("not_run", calls.not_run)] {
            up_to(&self.calls.get_or_create(&OutcomeLabels { outcome }), count);
        }
        up_to(&self.fuel, calls.fuel);
        let (audited, divergences) = plugins.audited();
        up_to(&self.audited, audited);
        up_to(&self.divergences, divergences);
    }
}
