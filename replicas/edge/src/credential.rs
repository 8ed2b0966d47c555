//! How an edge proves to the core who it is: not at all, with a token, or with JWTs that its own key signs.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::header::{DATE, HeaderMap, HeaderValue, InvalidHeaderValue};
use skerry_channel::edge_key::EdgeKey;
use skerry_model::env::{Clock, SystemClock};
use skerry_model::{ClusterId, Origin};

use crate::limits::JWT_LATE_MS;

/// How long a JWT is used. The core accepts it for about nine minutes.
const JWT_USED_FOR: Duration = Duration::from_secs(5 * 60);
/// A JWT expires this much earlier than the core allows, because the clock of the edge may be a little ahead.
const JWT_MARGIN_MS: u64 = JWT_LATE_MS + DATE_TOLERANCE_MS;
/// The `Date` header has only seconds, and may be some seconds old.
const DATE_TOLERANCE_MS: u64 = 5_000;

/// The time of the core, as its answers state it. The edge's own clock may be wrong.
#[derive(Debug)]
pub(crate) struct CoreTime {
    /// The last time that the core has stated, in milliseconds since 1970; 0 if there was none yet.
    heard_ms: Arc<AtomicU64>,
    /// How far the core's clock is ahead of this machine's, in milliseconds.
    ahead_ms: AtomicI64,
}

impl CoreTime {
    pub(crate) fn new(heard_ms: u64) -> Self {
        Self { heard_ms: Arc::new(AtomicU64::new(heard_ms)), ahead_ms: AtomicI64::default() }
    }

    pub(crate) fn heard_ms(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.heard_ms)
    }

    pub(crate) fn now_ms(&self) -> u64 {
        SystemClock.now_ms().saturating_add_signed(self.ahead_ms.load(Ordering::Relaxed))
    }

    /// Takes the time from an answer.
    pub(crate) fn hear(&self, headers: &HeaderMap) {
        let date = headers.get(DATE).and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
        let Some(since_1970) = date.and_then(|date| date.duration_since(std::time::UNIX_EPOCH).ok()) else { return };
        let core_ms = u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX);
        self.heard_ms.store(core_ms, Ordering::Relaxed);
        if self.now_ms().abs_diff(core_ms) > DATE_TOLERANCE_MS {
            let ahead = core_ms.checked_signed_diff(SystemClock.now_ms()).unwrap_or_default();
            self.ahead_ms.store(ahead, Ordering::Relaxed);
        }
    }
}

/// Signs JWTs with the key of the edge.
#[derive(Debug)]
pub(crate) struct Signer {
    pub(crate) name: Origin,
    pub(crate) key: EdgeKey,
    pub(crate) cluster: ClusterId,
    /// Proves the enrolment to a core that was restored to an earlier moment.
    pub(crate) receipt: String,
    last: Mutex<Option<Signed>>,
}

/// A JWT as a header, with the time at which it was signed, in milliseconds since 1970.
#[derive(Debug, Clone)]
pub(crate) struct Signed {
    pub(crate) header: HeaderValue,
    pub(crate) at_ms: u64,
}

impl Signer {
    pub(crate) fn new(name: Origin, key: EdgeKey, cluster: ClusterId, receipt: String) -> Self {
        Self { name, key, cluster, receipt, last: Mutex::default() }
    }

    /// The present JWT, or a new one.
    pub(crate) fn sign(&self, now_ms: u64) -> Signed {
        let mut last = self.last.lock();
        let used_for = u64::try_from(JWT_USED_FOR.as_millis()).unwrap_or(u64::MAX);
        let fresh =
            last.as_ref().filter(|signed| (signed.at_ms..signed.at_ms.saturating_add(used_for)).contains(&now_ms));
        if let Some(signed) = fresh {
            return signed.clone();
        }
        let jwt = self.key.sign(&self.name, self.cluster, now_ms.saturating_sub(JWT_MARGIN_MS));
        let header = bearer(&jwt).expect("a JWT is plain text");
        let signed = Signed { header, at_ms: now_ms };
        *last = Some(signed.clone());
        signed
    }
}

/// The `Authorization` header with a token or a JWT (RFC 6750).
pub(crate) fn bearer(token: &str) -> Result<HeaderValue, InvalidHeaderValue> {
    let mut value = HeaderValue::from_str(&format!("Bearer {token}"))?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_core_tells_the_time() {
        let time = CoreTime::new(0);
        let date = "Sun, 06 Nov 1994 08:49:37 GMT";
        time.hear(&HeaderMap::from_iter([(DATE, HeaderValue::from_static(date))]));
        assert!(time.now_ms().abs_diff(784_111_777_000) < 5_000, "{}", time.now_ms());
        assert_eq!(time.heard_ms().load(Ordering::Relaxed), 784_111_777_000);
    }

    #[test]
    fn the_clock_of_an_edge_may_be_some_seconds_ahead() {
        let (key, cluster) = (EdgeKey::generate().unwrap(), ClusterId::from_bytes([1; 16]));
        let signer = Signer::new("shop-1".parse().unwrap(), key, cluster, String::new());
        let header = signer.sign(1_004_000).header;
        let jwt = header.to_str().unwrap().trim_start_matches("Bearer ");
        skerry_channel::edge_key::verify(jwt, &signer.key.public(), cluster, 1_000_000).unwrap();
    }

    #[test]
    fn a_jwt_is_used_for_some_minutes() {
        let key = EdgeKey::generate().unwrap();
        let signer = Signer::new("shop-1".parse().unwrap(), key, ClusterId::from_bytes([1; 16]), String::new());
        let at = |now_ms| signer.sign(now_ms).at_ms;
        assert_eq!(
            (at(1_000_000), at(1_299_999), at(1_300_000), at(1_000_000)),
            (1_000_000, 1_000_000, 1_300_000, 1_000_000)
        );
    }
}
