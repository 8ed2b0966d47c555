//! Sends a snapshot: asks the receiver which chunk it wants next and sends that chunk, until the snapshot is installed.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::outgoing::{Chunk, Next};
use super::{Error, Outgoing, Part, Reply};
use crate::consensus::limits::{
    SNAPSHOT_BYTES_PER_SECOND_MAX, SNAPSHOT_RESTARTS_MAX, SNAPSHOT_RETRY_PAUSE, SNAPSHOT_STALL_TIMEOUT,
};
use crate::env::executor::{Executor, compute};
use crate::shard::raft::Vote;

/// Why a snapshot could not be sent. `E` is the error of the network.
#[derive(Debug, thiserror::Error)]
pub enum Failure<E> {
    /// This node cannot read the snapshot.
    #[error(transparent)]
    Here(#[from] Error),
    #[error("the snapshot cannot be sent to the peer: {0}")]
    Peer(E),
    #[error("the peer answers, but does not accept the chunks of the snapshot")]
    NotTaken,
}

/// Sends a snapshot through `ask` and returns the receiver's vote. If a call of `ask` fails, the transfer continues
/// with the chunk that the receiver wants.
///
/// # Errors
/// - The receiver does not answer the first message: a snapshot is not held for a node that is down.
/// - The receiver accepts no new chunk for [`SNAPSHOT_STALL_TIMEOUT`].
/// - The receiver discards its chunks more than [`SNAPSHOT_RESTARTS_MAX`] times.
/// - This node cannot read the snapshot.
pub async fn send<E, F>(
    vote: Vote,
    mut outgoing: Outgoing,
    executor: &Arc<dyn Executor>,
    ask: impl Fn(Part) -> F,
) -> Result<Vote, Failure<E>>
where
    F: Future<Output = Result<Reply, E>>,
{
    let id = outgoing.id();
    let mut wanted = None;
    let (mut restarts, mut is_heard) = (0, false);
    let mut stalls_at = Instant::now() + SNAPSHOT_STALL_TIMEOUT;
    loop {
        let (part, paced) = match wanted {
            None => (Part::Begin { vote, id }, Duration::ZERO),
            Some(number) => {
                let read = compute(&**executor, move || (outgoing.chunk(number), outgoing)).await;
                let (next, back) = read.ok_or(Error::Aborted)?;
                outgoing = back;
                match next.map_err(Error::from)? {
                    Next::Chunk(Chunk { number, digest, rows }) => {
                        let paced = time_for(rows.len());
                        (Part::Chunk { id, number, digest, rows }, paced)
                    }
                    Next::End { digest, header } => (Part::End { vote, id, digest, header }, Duration::ZERO),
                }
            }
        };
        let not_before = Instant::now() + paced;
        let answer = ask(part).await;
        is_heard |= answer.is_ok();
        let failure = match answer {
            Ok(Reply::Installed(vote)) => return Ok(vote),
            Ok(Reply::Wanted(number)) => {
                let sent = wanted.replace(number);
                if sent.is_some_and(|sent| number > sent) {
                    stalls_at = Instant::now() + SNAPSHOT_STALL_TIMEOUT;
                }
                if sent.is_none_or(|sent| number > sent) {
                    sleep_until(not_before).await;
                    continue;
                }
                Failure::NotTaken
            }
            Ok(Reply::Unknown) if restarts == SNAPSHOT_RESTARTS_MAX => return Err(Failure::NotTaken),
            Ok(Reply::Unknown) => {
                restarts += 1;
                wanted = None;
                Failure::NotTaken
            }
            Err(error) if !is_heard => return Err(Failure::Peer(error)),
            Err(error) => {
                wanted = None;
                Failure::Peer(error)
            }
        };
        if Instant::now() >= stalls_at {
            return Err(failure);
        }
        sleep(SNAPSHOT_RETRY_PAUSE).await;
    }
}

/// The time after which the next chunk may be sent, so that a transfer stays below [`SNAPSHOT_BYTES_PER_SECOND_MAX`].
pub(super) fn time_for(bytes: usize) -> Duration {
    Duration::from_nanos((bytes as u64).saturating_mul(1_000_000_000) / SNAPSHOT_BYTES_PER_SECOND_MAX)
}
