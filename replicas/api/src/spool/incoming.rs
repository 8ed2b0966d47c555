//! Collects a body, or a part of one. A large body takes memory from a pool while it arrives quickly, and otherwise only once it is
//! complete.

use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, Stream, TryStreamExt as _};
use hyper::body::SizeHint;
use skerry_model::problem::{Problem, ProblemKind};
use tokio::time::{Instant, sleep_until, timeout};

use super::Spool;
use crate::limits::{LARGE_REQUEST_BYTES_MIN, LARGE_REQUEST_SILENCE_MAX, SILENCE_MAX, SLOW_CLIENT_AFTER};
use crate::memory::{Memory, Reserved};

/// How long a body waits for its memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    Limited,
    /// For a later part of an upload, whose refusal would waste the earlier ones.
    Endless,
}

/// Reads all chunks. Their `length` must have been limited. The result keeps its memory reserved.
pub(crate) async fn collect<E: From<Problem>>(
    chunks: impl Stream<Item = Result<Bytes, E>>,
    length: SizeHint,
    memory: &'static Memory,
    patience: Patience,
) -> Result<Bytes, E> {
    let mut chunks = pin!(chunks);
    let [stated, bytes_max] = [length.exact(), length.upper()].map(|bytes| usize::try_from(bytes?).ok());
    let mut bytes = BytesMut::new();
    let mut room = LARGE_REQUEST_BYTES_MIN;
    let mut reserved: Option<Reserved> = None;
    let mut slow_at = None;
    loop {
        // Without a Content-Length, more memory is reserved as the body grows.
        let needed = stated.unwrap_or(bytes.len() + 1);
        if needed > room {
            let more = (needed - room).max(LARGE_REQUEST_BYTES_MIN);
            room += more;
            match &mut reserved {
                Some(reserved) => memory.grow(reserved, more).await?,
                None => {
                    reserved = Some(match patience {
                        Patience::Limited => memory.reserve(more).await?,
                        Patience::Endless => memory.reserve_patiently(more).await,
                    });
                    slow_at = Some(Instant::now() + SLOW_CLIENT_AFTER);
                }
            }
        }
        // Other requests may wait for the same memory.
        let silence = if reserved.is_some() { LARGE_REQUEST_SILENCE_MAX } else { SILENCE_MAX };
        // Data that has arrived needs no timer.
        let chunk = match (chunks.try_next().now_or_never(), slow_at) {
            (Some(chunk), _) => chunk?,
            (None, None) => within(silence, chunks.try_next()).await?,
            (None, Some(deadline)) => tokio::select! {
                biased;
                () = sleep_until(deadline) => {
                    if let Some(spool) = bytes_max.and_then(|bytes_max| Spool::beginning_with(&bytes, bytes_max)) {
                        drop((bytes, reserved));
                        return Box::pin(finish_in(spool, chunks, memory)).await;
                    }
                    slow_at = None;
                    continue;
                }
                chunk = chunks.try_next() => chunk?,
            },
        };
        let Some(chunk) = chunk else { break };
        bytes.extend_from_slice(&chunk);
    }
    Ok(match reserved {
        Some(reserved) => reserved.hold(bytes),
        None => bytes.freeze(),
    })
}

async fn finish_in<E: From<Problem>>(
    mut spool: Spool,
    mut chunks: impl Stream<Item = Result<Bytes, E>> + Unpin,
    memory: &'static Memory,
) -> Result<Bytes, E> {
    while let Some(chunk) = within(SILENCE_MAX, chunks.try_next()).await? {
        spool.append(&chunk)?;
    }
    let reserved = memory.reserve_patiently(spool.length()).await;
    Ok(reserved.hold(spool.read(0..spool.length())?))
}

async fn within<T, E: From<Problem>>(silence: Duration, next: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    let paused = |_| Problem::new(ProblemKind::Malformed, "the body did not arrive in time: send it again");
    timeout(silence, next).await.map_err(paused)?
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt as _, stream};
    use skerry_pool::PoolName;
    use tokio::time::sleep;

    use super::super::tests::{content, enable};
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_body_holds_memory_only_once_it_is_complete() {
        static MEMORY: Memory = Memory::new(PoolName::Requests, || 1 << 20, "busy");
        enable();
        let whole = Bytes::from(content(1_000_000));
        let mut unknown = SizeHint::new();
        unknown.set_upper(2_000_000);
        for length in [SizeHint::with_exact(1_000_000), unknown] {
            let chunks = stream::iter(whole.chunks(100_000)).then(async |chunk| {
                sleep(2 * LARGE_REQUEST_SILENCE_MAX).await;
                Ok::<_, Problem>(whole.slice_ref(chunk))
            });
            let meanwhile = async {
                sleep(15 * LARGE_REQUEST_SILENCE_MAX).await;
                MEMORY.pool().used()
            };
            let (collected, used) = tokio::join!(collect(chunks, length, &MEMORY, Patience::Limited), meanwhile);
            assert_eq!((used, MEMORY.pool().used()), (0, 977));
            assert!(collected.unwrap() == whole);
        }
    }
}
