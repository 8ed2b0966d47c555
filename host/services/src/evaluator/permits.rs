//! Runs evaluations, and bounds how much of a node they take.
//!
//! Heavy evaluations share a budget of bytes and operations, and leave one thread to light ones. A plugin version runs
//! in at most three evaluations at once. After an evaluation in which the plugin failed, its permit stays taken for a
//! while, so that a failing plugin slows down only the collections that use it.

use std::collections::BTreeSet;
use std::sync::Arc;

use skerry_model::PluginDigest;
use skerry_model::memory::MemoryBudget;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

use super::NodePlugins;
use crate::env::executor::{Executor, compute};
use crate::env::slots::{HeldSlot, Slots};
use crate::evaluate::Health;
use crate::evaluator::limits::{
    BUDGET_BYTES_PER_EVALUATION, EVALUATIONS_OF_A_PLUGIN, HEAVY_EVALUATION_MIN, HEAVY_EVALUATIONS, HEAVY_WEIGHT_MAX,
    PLUGIN_REST_FACTOR, PLUGIN_REST_MAX,
};

/// The right to run one evaluation. It lasts until the evaluation has ended, even if nobody waits for it any more.
pub(crate) struct Permit {
    plugins: Vec<PluginPermit>,
    heavy: Option<OwnedSemaphorePermit>,
}

/// The permit of one plugin version.
struct PluginPermit {
    held: HeldSlot<PluginDigest>,
    digest: PluginDigest,
    began: Instant,
    failures: u64,
}

/// Runs the evaluations of a node, and the plugins in them. Cheap to clone.
#[derive(Clone)]
pub struct Evaluator(Arc<Inner>);

struct Inner {
    executor: Arc<dyn Executor>,
    plugins: Arc<NodePlugins>,
    health: Arc<Health>,
    /// Evaluations that one version of a plugin may run at once.
    plugin_permits: Slots<PluginDigest>,
    /// Bytes and operations of the heavy evaluations that may run at once.
    heavy_permits: Arc<Semaphore>,
}

/// How many of the wanted evaluations the memory budget allows at once.
fn affordable(wanted: usize) -> usize {
    let count = MemoryBudget::of_process().bytes() / BUDGET_BYTES_PER_EVALUATION;
    usize::try_from(count).unwrap_or(wanted).clamp(1, wanted)
}

impl Evaluator {
    /// Runs evaluations on the threads of `executor`.
    pub fn new(executor: Arc<dyn Executor>, plugins: NodePlugins) -> Self {
        Self(Arc::new(Inner {
            executor,
            plugins: Arc::new(plugins),
            health: Arc::default(),
            plugin_permits: Slots::new(EVALUATIONS_OF_A_PLUGIN),
            heavy_permits: Arc::new(Semaphore::new(HEAVY_WEIGHT_MAX)),
        }))
    }

    pub fn plugins(&self) -> &Arc<NodePlugins> {
        &self.0.plugins
    }

    pub(crate) fn health(&self) -> &Arc<Health> {
        &self.0.health
    }

    /// Runs an evaluation that may call these plugin versions. `weight` is the number of bytes and operations that it
    /// works on, including the documents that it loads. Returns `None` if it panicked.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        plugins: BTreeSet<PluginDigest>,
        weight: usize,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let permit = self.permit(plugins, weight).await;
        self.run_in(permit, job).await
    }

    /// Waits until one more evaluation of this kind may run.
    pub(crate) async fn permit(&self, plugins: BTreeSet<PluginDigest>, weight: usize) -> Permit {
        // The permits of the plugins come first. An evaluation that waits for a resting plugin must not block heavy
        // evaluations that do not use this plugin.
        let plugins = self.plugin_permits(plugins).await;
        Permit { plugins, heavy: self.heavy_permit(weight).await }
    }

    /// Runs an evaluation that has its permit. Returns `None` if it panicked.
    pub(crate) async fn run_in<T: Send + 'static>(
        &self,
        permit: Permit,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        if permit.plugins.is_empty() && permit.heavy.is_none() {
            return compute(&*self.0.executor, job).await;
        }
        let evaluator = self.clone();
        // If the client goes away, the evaluation still runs to its end and keeps its permit until then.
        let working = tokio::spawn(async move {
            let Permit { plugins, heavy } = permit;
            let computed = compute(&*evaluator.0.executor, job).await;
            drop(heavy);
            evaluator.end_permits(plugins);
            computed
        });
        working.await.ok().flatten()
    }

    async fn heavy_permit(&self, weight: usize) -> Option<OwnedSemaphorePermit> {
        if weight < HEAVY_EVALUATION_MIN {
            return None;
        }
        let share = weight.clamp(HEAVY_WEIGHT_MAX / affordable(HEAVY_EVALUATIONS), HEAVY_WEIGHT_MAX);
        let share = u32::try_from(share).expect("limits.rs keeps it small");
        let permits = Arc::clone(&self.0.heavy_permits);
        Some(permits.acquire_many_owned(share).await.expect("the semaphore is never closed"))
    }

    /// Takes the permits of all plugins together. While it waits for one of them it holds no other, so that a resting
    /// plugin does not block the others.
    async fn plugin_permits(&self, plugins: BTreeSet<PluginDigest>) -> Vec<PluginPermit> {
        let slots = &self.0.plugin_permits;
        let mut awaited: Option<(PluginDigest, HeldSlot<PluginDigest>)> = None;
        let held = loop {
            let mut hold = |digest: &PluginDigest| match awaited.take_if(|(had, _)| had == digest) {
                Some((_, held)) => Some(held),
                None => slots.try_hold(*digest),
            };
            let held: Vec<_> = plugins.iter().map_while(&mut hold).collect();
            let Some(missing) = plugins.iter().nth(held.len()) else { break held };
            drop((held, awaited.take()));
            // This permit is kept for the next try. Otherwise waiting evaluations could take permits from each other
            // forever.
            awaited = Some((*missing, slots.hold(*missing).await));
        };
        let began = Instant::now();
        let permit = |(held, digest)| PluginPermit { held, digest, began, failures: self.0.health.failures(digest) };
        held.into_iter().zip(plugins).map(permit).collect()
    }

    /// Ends permits. The permit of a version that failed in the meantime stays taken for a while.
    fn end_permits(&self, permits: Vec<PluginPermit>) {
        for PluginPermit { held, digest, began, failures } in permits {
            if self.0.health.failures(digest) == failures {
                continue;
            }
            let rest = (began.elapsed() * PLUGIN_REST_FACTOR).min(PLUGIN_REST_MAX);
            tokio::spawn(async move {
                sleep(rest).await;
                drop(held);
            });
        }
    }
}
