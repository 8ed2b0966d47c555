//! Limits how often work for an issuer begins. Anybody can cause such work, with a token that names an unknown key.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use skerry_model::TokenName;
use tokio::time::Instant;

use crate::access::limits::KEYS_REFRESH;

type Run = Shared<BoxFuture<'static, ()>>;

#[derive(Default)]
pub(super) struct Throttle(Mutex<BTreeMap<TokenName, (Instant, Run)>>);

impl Throttle {
    /// Starts `work`, or joins the run that began less than `pause` ago. A run continues if its caller leaves.
    pub(super) fn run(&self, issuer: &TokenName, pause: Duration, work: BoxFuture<'static, ()>) -> Run {
        let mut runs = self.0.lock();
        runs.retain(|name, (began, _)| began.elapsed() < if name == issuer { pause } else { KEYS_REFRESH });
        let start = || (Instant::now(), tokio::spawn(work).map(drop).boxed().shared());
        runs.entry(issuer.clone()).or_insert_with(start).1.clone()
    }
}
