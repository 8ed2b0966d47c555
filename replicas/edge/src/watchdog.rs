//! Finds out that a node hangs, long before a request to it times out.
//!
//! Silence alone proves nothing, because the line may be slow or the node busy. So the watchdog of an overdue request first asks its
//! node whether it is ready, and then the other nodes. The node hangs if another one has answered over the same line, and three times
//! as long has passed since without a byte from this one. An edge with one URL asks nothing.

use std::future::pending;
use std::time::Duration;

use skerry_api::tasks::{Instant, sleep, timeout};
use tokio::sync::watch;

use crate::core_client::Error;
use crate::limits::{LONG_POLL_OVERDUE, PROBE_GRACE, PROBE_TIMEOUT, REQUEST_OVERDUE};
use crate::wire::EnvelopeWire;

/// How much longer than another node the suspect may take for its answer.
const SLOWER_FACTOR: u32 = 3;

#[derive(Default)]
pub(crate) struct Watchdog {
    /// The URL that was last found to hang. All requests to it end then.
    hung: watch::Sender<String>,
}

impl Watchdog {
    /// Completes if the node at `url` hangs during a request that asks it to wait for `waiting`.
    pub(crate) async fn until_hung(
        &self,
        wire: Option<&dyn EnvelopeWire>,
        url: &str,
        all_urls: &[String],
        waiting: Duration,
    ) -> Error {
        let Some(wire) = wire.filter(|_| all_urls.len() > 1) else { return pending().await };
        let mut hung = self.hung.subscribe();
        let found_by_another_request = async { while hung.changed().await.is_ok() && *hung.borrow() != url {} };
        let found = async {
            sleep(if waiting.is_zero() { REQUEST_OVERDUE } else { waiting + LONG_POLL_OVERDUE }).await;
            // Boxed, because most requests end earlier.
            Box::pin(examine(wire, url, all_urls)).await;
            tracing::warn!(core = url, "this node hangs, and another one answers");
            self.hung.send_replace(url.to_owned());
        };
        tokio::select! {
            biased;
            () = found_by_another_request => {}
            () = found => {}
        }
        Error::Unreachable { url: url.to_owned(), source: "it does not answer, but another node does".into() }
    }
}

/// Returns once the node hangs.
async fn examine(wire: &dyn EnvelopeWire, url: &str, all_urls: &[String]) {
    loop {
        let silence = wire.silence(url);
        if silence < REQUEST_OVERDUE {
            sleep(REQUEST_OVERDUE.saturating_sub(silence)).await;
            continue;
        }
        tokio::select! {
            biased;
            () = until_ready(wire, url) => sleep(REQUEST_OVERDUE).await,
            () = until_overtaken(wire, url, all_urls) => {
                if wire.silence(url) >= REQUEST_OVERDUE {
                    return;
                }
            }
        }
    }
}

async fn until_ready(wire: &dyn EnvelopeWire, url: &str) {
    while !wire.is_ready(url).await {
        sleep(PROBE_GRACE).await;
    }
}

async fn until_overtaken(wire: &dyn EnvelopeWire, url: &str, all_urls: &[String]) {
    for other in all_urls.iter().filter(|other| *other != url).cycle() {
        sleep(PROBE_GRACE).await;
        let began = Instant::now();
        if timeout(PROBE_TIMEOUT, wire.is_ready(other)).await.is_ok_and(|is_ready| is_ready) {
            return sleep(PROBE_GRACE.max(SLOWER_FACTOR * began.elapsed())).await;
        }
    }
    pending().await
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::future::{BoxFuture, FutureExt as _};
    use skerry_channel::envelope::AnswerEnvelope;

    use super::*;
    use crate::limits::PULL_WAIT_MS;

    const NEVER: Duration = Duration::from_secs(1 << 20);
    const QUICK: Duration = Duration::from_millis(20);
    const LONG_POLL: Duration = Duration::from_millis(PULL_WAIT_MS as u64);

    /// The node `own` and two others. Each is ready after its delay.
    struct Nodes {
        own: Duration,
        others: Duration,
        /// Since when `own` has sent nothing.
        silence: Duration,
    }

    impl EnvelopeWire for Nodes {
        fn exchange_file<'a>(&'a self, _: &'a str, _: Bytes) -> BoxFuture<'a, Result<Bytes, Error>> {
            pending().boxed()
        }

        fn exchange_envelope<'a>(
            &'a self,
            _: &'a str,
            _: Bytes,
            _: Duration,
        ) -> BoxFuture<'a, Result<AnswerEnvelope, Error>> {
            pending().boxed()
        }

        fn is_ready<'a>(&'a self, url: &'a str) -> BoxFuture<'a, bool> {
            sleep(if url == "own" { self.own } else { self.others }).map(|()| true).boxed()
        }

        fn silence(&self, _: &str) -> Duration {
            self.silence
        }
    }

    /// After how many seconds each of some requests leaves its node. `None` if it stays for ten minutes.
    async fn seconds<const N: usize>(nodes: &Nodes, waits: [Duration; N]) -> Vec<Option<u64>> {
        let watchdog = Watchdog::default();
        let urls = ["own", "second", "third"].map(str::to_owned);
        let began = Instant::now();
        let request = async |waiting| {
            let hung = watchdog.until_hung(Some(nodes), "own", &urls, waiting);
            timeout(Duration::from_secs(600), hung).await.ok().map(|_| began.elapsed().as_secs())
        };
        futures::future::join_all(waits.map(request)).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_hung_node_is_left_and_a_push_takes_the_long_poll_along() {
        let nodes = Nodes { own: NEVER, others: QUICK, silence: NEVER };
        assert_eq!(seconds(&nodes, [LONG_POLL]).await, [Some(28)]);
        assert_eq!(seconds(&nodes, [LONG_POLL, Duration::ZERO]).await, [Some(9), Some(9)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_node_a_slow_line_and_a_slow_transfer_are_not_left() {
        for nodes in [
            Nodes { own: QUICK, others: QUICK, silence: NEVER },
            Nodes { own: Duration::from_secs(7), others: Duration::from_secs(2), silence: NEVER },
            Nodes { own: NEVER, others: NEVER, silence: NEVER },
            Nodes { own: NEVER, others: QUICK, silence: Duration::from_secs(5) },
        ] {
            assert_eq!(seconds(&nodes, [LONG_POLL, Duration::ZERO]).await, [None, None]);
        }
    }
}
