//! Runs evaluations, and bounds how much of a node they take.
//!
//! Evaluations without a plugin share the executor's threads. The heavy ones share a budget of bytes and operations, and
//! leave one thread to light ones.
//!
//! Plugins may be slow, so they get nothing of that. Each plugin version has one thread of its own, and all share a few
//! spare ones. After an evaluation in which the plugin failed, its permit stays taken for a while.
//!
//! All of these are pools, so tenants take turns, and one more thread serves the others while one tenant keeps all busy. A tenant
//! with a long queue gets a refusal for its further writes.

use std::collections::BTreeSet;
use std::sync::Arc;

use skerry_model::PluginDigest;
use skerry_model::memory::MemoryBudget;
use skerry_model::problem::Problem;
use skerry_pool::{Claim, Pool, PoolName, PoolsByKey, Size, Tenant};
use tokio::time::{Instant, sleep, timeout};

use super::NodePlugins;
use crate::env::executor::{Executor, compute, compute_apart};
use crate::evaluate::Health;
use crate::evaluator::limits::{
    BUDGET_BYTES_PER_EVALUATION, EVALUATIONS_OF_A_PLUGIN, FURTHER_WRITE_PATIENCE, HEAVY_EVALUATION_MIN,
    HEAVY_EVALUATIONS, HEAVY_WEIGHT_MAX, PATIENT_WRITES_MAX, PLUGIN_REST_FACTOR, PLUGIN_REST_MAX, SPARE_PLUGIN_THREADS,
};

const THREAD_WEIGHT: usize = HEAVY_WEIGHT_MAX / HEAVY_EVALUATIONS;

/// The right to run one evaluation. It lasts until the evaluation has ended, even if nobody waits for it any more.
pub(crate) struct Permit {
    /// With the claim on a thread.
    plugins: Option<(PluginPermit, Claim)>,
    heavy: Option<Claim>,
}

/// The permit to call some plugin versions. An evaluation with several of them takes no permit of a single one.
struct PluginPermit {
    held: Claim,
    digests: BTreeSet<PluginDigest>,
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
    plugin_permits: PoolsByKey<BTreeSet<PluginDigest>>,
    /// `None` is the thread for evaluations with several plugins.
    own_threads: PoolsByKey<Option<PluginDigest>>,
    spare_threads: Pool,
    /// Bytes and operations of the heavy evaluations that may run at once.
    heavy_permits: Pool,
    /// The same for evaluations with plugins. They need it only above the share of one thread.
    heavy_plugin_permits: Pool,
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
            plugin_permits: PoolsByKey::new(PoolName::Plugins, Size::of(EVALUATIONS_OF_A_PLUGIN)),
            own_threads: PoolsByKey::new(PoolName::Plugins, Size::without_reserve(1)),
            spare_threads: Pool::new(PoolName::Plugins, Size::of(affordable(SPARE_PLUGIN_THREADS))),
            heavy_plugin_permits: Pool::new(PoolName::Plugins, Size::without_reserve(HEAVY_WEIGHT_MAX)),
            heavy_permits: Pool::new(PoolName::Threads, Size::without_reserve(HEAVY_WEIGHT_MAX)),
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

    /// Waits until a write may be evaluated.
    ///
    /// # Errors
    /// A problem of the kind `overloaded` if the tenant has too many writes that wait.
    pub(crate) async fn permit_to_write(
        &self,
        plugins: BTreeSet<PluginDigest>,
        weight: usize,
    ) -> Result<Permit, Problem> {
        let first_pool = match plugins.is_empty() {
            true if weight < HEAVY_EVALUATION_MIN => return Ok(self.permit(plugins, weight).await),
            true => self.0.heavy_permits.clone(),
            false => self.0.plugin_permits.of(plugins.clone()),
        };
        unless_flooded(&first_pool, self.permit(plugins, weight)).await
    }

    /// Waits until one more evaluation of this kind may run.
    async fn permit(&self, plugins: BTreeSet<PluginDigest>, weight: usize) -> Permit {
        if plugins.is_empty() {
            return Permit {
                plugins: None,
                heavy: heavy_permit(&self.0.heavy_permits, weight, HEAVY_EVALUATION_MIN).await,
            };
        }
        // An evaluation that waits for a resting plugin must hold nothing that other plugins need.
        let held = self.0.plugin_permits.of(plugins.clone()).take(1).await;
        let heavy = heavy_permit(&self.0.heavy_plugin_permits, weight, THREAD_WEIGHT).await;
        let own_thread = self.0.own_threads.of(plugins.first().copied().filter(|_| plugins.len() == 1));
        let thread = tokio::select! {
            biased;
            own = own_thread.take(1) => own,
            spare = self.0.spare_threads.take(1) => spare,
        };
        let permit = PluginPermit { held, began: Instant::now(), failures: self.failures(&plugins), digests: plugins };
        Permit { plugins: Some((permit, thread)), heavy }
    }

    /// Runs an evaluation that has its permit. Returns `None` if it panicked.
    pub(crate) async fn run_in<T: Send + 'static>(
        &self,
        permit: Permit,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        if permit.plugins.is_none() && permit.heavy.is_none() {
            return compute(&*self.0.executor, job).await;
        }
        let evaluator = self.clone();
        // If the client goes away, the evaluation still runs to its end and keeps its permit until then.
        let working = tokio::spawn(Tenant::carry(async move {
            let Permit { plugins, heavy: _heavy } = permit;
            let Some((plugins, _thread)) = plugins else { return compute(&*evaluator.0.executor, job).await };
            let computed = compute_apart(&*evaluator.0.executor, job).await;
            evaluator.end_permit(plugins);
            computed
        }));
        working.await.ok().flatten()
    }

    fn failures(&self, digests: &BTreeSet<PluginDigest>) -> u64 {
        digests.iter().map(|digest| self.0.health.failures(*digest)).sum()
    }

    /// The permit of a version that failed in the meantime stays taken for a while.
    fn end_permit(&self, permit: PluginPermit) {
        let PluginPermit { held, digests, began, failures } = permit;
        if self.failures(&digests) != failures {
            let rest = (began.elapsed() * PLUGIN_REST_FACTOR).min(PLUGIN_REST_MAX);
            tokio::spawn(async move {
                sleep(rest).await;
                drop(held);
            });
        }
    }
}

/// Awaits a permit whose queue forms at `pool`. A few writes wait as long as it takes, because a single evaluation may be slow.
async fn unless_flooded<T>(pool: &Pool, permit: impl Future<Output = T>) -> Result<T, Problem> {
    if pool.waiting() < PATIENT_WRITES_MAX {
        return Ok(permit.await);
    }
    let detail = "too many of your writes wait for a plugin or a thread: nothing was written, try again";
    timeout(FURTHER_WRITE_PATIENCE, permit).await.map_err(|_| pool.refusal(detail))
}

async fn heavy_permit(permits: &Pool, weight: usize, weight_min: usize) -> Option<Claim> {
    if weight < weight_min {
        return None;
    }
    let share = weight.clamp(HEAVY_WEIGHT_MAX / affordable(HEAVY_EVALUATIONS), HEAVY_WEIGHT_MAX);
    Some(permits.take(share).await)
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use skerry_model::problem::ProblemKind;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_tenant_with_a_long_queue_gets_refusals() {
        let pool = Pool::new(PoolName::Plugins, Size::without_reserve(1));
        let write = |tenant: &str| {
            Tenant::named(tenant.into()).scope(async {
                let _running = unless_flooded(&pool, pool.take(1)).await.map_err(|problem| problem.kind)?;
                sleep(2 * FURTHER_WRITE_PATIENCE).await;
                Ok(())
            })
        };
        let served = 1 + PATIENT_WRITES_MAX;
        let writes = std::iter::repeat_n("greedy", served + 2).chain(["modest"]).map(write);
        let mut expected = vec![Ok(()); served];
        expected.extend([Err(ProblemKind::Overloaded), Err(ProblemKind::Overloaded), Ok(())]);
        assert_eq!(join_all(writes).await, expected);
    }
}
