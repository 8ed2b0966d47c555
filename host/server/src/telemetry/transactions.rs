//! The metrics of transactions, intents, locks and idempotency keys.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::documents::DocumentService;
use crate::node::Shard;
use crate::transactions::TransactionService;
use crate::transactions::keys::stored_keys;

/// Reads the values each time the metrics are encoded.
pub(crate) struct TransactionMetrics {
    pub(crate) documents: DocumentService,
    pub(crate) transactions: TransactionService,
}

impl fmt::Debug for TransactionMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TransactionMetrics")
    }
}

impl Collector for TransactionMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.encode_counters(&mut encoder)?;
        self.encode_gauges(&mut encoder)
    }
}

impl TransactionMetrics {
    fn encode_counters(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let counts = self.transactions.counts();
        let help = "Transactions that this node has run, by outcome and number of shards.";
        let mut transactions = encoder.encode_descriptor("transactions", help, None, MetricType::Counter)?;
        let outcomes = counts.outcomes.lock().clone();
        for ((outcome, shards), count) in outcomes {
            let labels = [("outcome", outcome.to_owned()), ("shards", shards.to_string())];
            ConstCounter::new(count).encode(transactions.encode_family(&labels)?)?;
        }
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let sum = |count: &dyn Fn(&Shard) -> u64| self.documents.node().shards().iter().map(|shard| count(shard)).sum();
        let lock_waits = |shard: &Shard| &self.documents.locks(shard.id).waits;
        let intent_micros = sum(&|shard| load(&shard.intent_waits.micros));
        let lock_micros = sum(&|shard| load(&lock_waits(shard).micros));
        for (name, help, micros) in [
            ("intent_wait_seconds", "Time that requests waited for intents.", intent_micros),
            ("lock_wait_seconds", "Time that transactions and writes waited for locks.", lock_micros),
        ] {
            let seconds = Duration::from_micros(micros).as_secs_f64();
            ConstCounter::new(seconds).encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)?;
        }
        let counters: [(_, _, u64); 7] = [
            (
                "transaction_restarts",
                "Attempts that were late or got no answer, and were begun again.",
                load(&counts.restarts),
            ),
            ("intent_waits", "Requests that waited for intents.", sum(&|shard| load(&shard.intent_waits.waits))),
            ("intent_wait_micros", "Deprecated: use skerry_intent_wait_seconds_total", intent_micros),
            ("lock_waits", "Locks that were given after a wait.", sum(&|shard| load(&lock_waits(shard).waits))),
            ("lock_wait_micros", "Deprecated: use skerry_lock_wait_seconds_total", lock_micros),
            (
                "deadlocks",
                "Circles of waits that this node has found as the leader of shard 0.",
                load(&counts.deadlocks),
            ),
            (
                "deadlock_victims",
                "Transactions whose wait this node has ended because of a circle.",
                load(&counts.victims),
            ),
        ];
        counters.into_iter().try_for_each(|(name, help, count)| {
            ConstCounter::new(count).encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)
        })
    }

    fn encode_gauges(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let node = self.documents.node();
        let help = "Transactions of several requests that are open at this node.";
        let open = encoder.encode_descriptor("transactions_open", help, None, MetricType::Gauge)?;
        ConstGauge::new(self.transactions.open_count() as u64).encode(open)?;
        let help = "Collections that are being restored, or whose restore was interrupted. They take no transactions.";
        let restores = encoder.encode_descriptor("restores_open", help, None, MetricType::Gauge)?;
        ConstGauge::new(self.transactions.open_restores().len()).encode(restores)?;
        let intent_age_ms = |shard: &Shard| {
            let oldest = shard.state.intents().standing().keys().next().copied();
            oldest.map_or(0, |oldest| node.clock().now_ms().saturating_sub(oldest.scn.millis()))
        };
        let shards = node.shards();
        let ages_ms: Vec<_> = shards.iter().map(|shard| intent_age_ms(shard)).collect();
        let seconds = ages_ms.iter().map(|ms| Duration::from_millis(*ms).as_secs_f64());
        by_shard(encoder, "intent_age_seconds", "Age of the oldest standing intent.", seconds)?;
        by_shard(encoder, "intent_age_millis", "Deprecated: use skerry_intent_age_seconds", ages_ms.into_iter())?;
        let intents = shards.iter().map(|shard| {
            shard.state.intents().standing().values().map(|standing| standing.documents.len()).sum::<usize>()
        });
        by_shard(encoder, "intents", "Documents with a standing intent of a transaction.", intents)?;
        let waiting = shards.iter().map(|shard| self.documents.locks(shard.id).table.lock().waiting());
        by_shard(
            encoder,
            "lock_queue",
            "Transactions and writes that wait for a lock, at the shard's leader.",
            waiting,
        )?;
        // A failed read is logged where it happens.
        let keys = shards.iter().map(|shard| stored_keys(shard).unwrap_or_default());
        by_shard(encoder, "idempotency_keys", "Stored keys of the last 24 hours.", keys)
    }
}

/// Encodes a gauge that has one value for each shard, in the order of their numbers.
fn by_shard(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    values: impl Iterator<Item: EncodeGaugeValue>,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    values.enumerate().try_for_each(|(shard, value)| {
        ConstGauge::new(value).encode(family.encode_family(&[("shard", shard.to_string())])?)
    })
}
