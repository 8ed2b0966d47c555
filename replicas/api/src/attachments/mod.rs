//! The transfer of attached files. Cores, edges and local folders all answer the same four requests, so an upload, a download, an
//! export and the copy to a linked cluster are one function, [`copy`].
//!
//! ```text
//! source                       target
//! List  -> the list of parts   Offer(list) -> the missing parts
//! Read  -> bytes               Write(part)                         for each missing part
//!                              Offer(list) -> none: the file is durable
//! ```
//!
//! Each request may be repeated, and the receiver of a part verifies it. So any process can continue a transfer.

pub mod bodies;
#[cfg(feature = "http")]
pub mod local;
#[cfg(feature = "http")]
pub mod routes;
#[cfg(feature = "http")]
mod upload;

use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesOrdered};
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use serde::{Deserialize, Serialize};
use skerry_model::Nonce;
use skerry_model::attachment::{Attachment, PART_BYTES, PartList};
use skerry_model::compat::reason::{FILE_DAMAGED, Reason};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{ClusterId, CollectionName, Scn, Timeline, cbor};

use crate::limits::{FILE_ROUND_PARTS_MAX, FILE_ROUND_QUICK};
use crate::tasks::Instant;

/// Takes a [`FileCall`], and responds with a result of a [`FileReply`], both in CBOR.
pub const TRANSFERS: &str = "/v1/attachments/transfers";
/// The longest encoded call or reply.
pub const FILE_FRAME_BYTES_MAX: usize = PART_BYTES + (4 << 10);

pub type Answer<T> = Result<T, Problem>;
pub type Parts<'a> = BoxStream<'a, Answer<Bytes>>;

/// A file belongs to one document, so its name grants nothing elsewhere.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FileId {
    pub at: Address,
    pub name: Attachment,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileRequest {
    List,
    /// At most `bytes` of a part, from a position in it.
    Read {
        part: usize,
        from: usize,
        bytes: usize,
    },
    Offer(PartList, Naming),
    Write(usize, Bytes),
}

/// When the document names an offered file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Naming {
    /// It does already, on this timeline. Any writer in the collection may deliver the file.
    Earlier(Timeline),
    /// The sender is about to write the document, and needs the right to.
    Later,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileCall {
    /// `as_of` is the moment at which the document names a file that is read.
    File {
        file: FileId,
        as_of: Option<String>,
        request: FileRequest,
    },
    Linked {
        from: ClusterId,
        to: ClusterId,
        call: LinkedCall,
    },
    /// The sender copies these names into a document. The core copies each file that the sender may read in another document.
    Copy {
        at: Address,
        names: Vec<Attachment>,
        naming: Naming,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkedCall {
    File(FileId, FileRequest),
    /// Waits for the files after a cursor. Without one, it only asks for the round.
    Feed(Option<FileCursor>),
    /// Says why the files that go to the receiver, or come from it, are behind. `None` if they are not.
    Lag {
        is_incoming: bool,
        reason: Option<String>,
    },
    /// Asks for the hashes of the writers who have proved that they may name a file.
    Proofs(FileId),
    /// Passes these on to a cluster that has the file.
    TakeProofs(FileId, Vec<Nonce>),
    /// Asks which shared collection has this name now.
    Birth(CollectionName),
}

/// A position among the complete files of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileCursor {
    /// That cluster's round on the link.
    pub round: Option<(Timeline, u32)>,
    /// For each shard.
    pub after: Vec<Scn>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileReply {
    /// For `List` and `Read`.
    Bytes(Bytes),
    Missing(Vec<usize>),
    Written,
    Feed(Vec<FileId>, FileCursor),
    Proofs(Vec<Nonce>),
    /// The digest of the birth. `None` if there is no such shared collection.
    Birth(Option<Nonce>),
}

impl FileRequest {
    #[must_use]
    pub const fn part(part: usize) -> Self {
        Self::Read { part, from: 0, bytes: PART_BYTES }
    }

    #[must_use]
    pub fn about(self, file: &FileId) -> FileCall {
        FileCall::File { file: file.clone(), as_of: None, request: self }
    }
}

impl FileCall {
    #[must_use]
    pub fn encode(&self) -> Bytes {
        cbor::encode(self).into()
    }

    pub fn decode(frame: &[u8]) -> Answer<Self> {
        cbor::decode(frame).map_err(|error| {
            Problem::new(ProblemKind::Malformed, format!("the body is no request for a file: {error}"))
        })
    }
}

impl FileReply {
    /// The reply to a `Read` of this part.
    #[must_use]
    pub fn excerpt(part: &Bytes, from: usize, bytes: usize) -> Self {
        Self::Bytes(part.slice(from.min(part.len())..from.saturating_add(bytes).min(part.len())))
    }

    #[must_use]
    pub fn encode(reply: &Answer<Self>) -> Bytes {
        cbor::encode(reply).into()
    }

    pub fn decode(frame: &[u8]) -> Answer<Self> {
        cbor::decode(frame).map_err(|_| unfitting())?
    }

    pub fn bytes(self) -> Answer<Bytes> {
        if let Self::Bytes(bytes) = self { Ok(bytes) } else { Err(unfitting()) }
    }

    pub fn missing(self) -> Answer<Vec<usize>> {
        if let Self::Missing(parts) = self { Ok(parts) } else { Err(unfitting()) }
    }

    pub fn feed(self) -> Answer<(Vec<FileId>, FileCursor)> {
        if let Self::Feed(files, cursor) = self { Ok((files, cursor)) } else { Err(unfitting()) }
    }
}

fn unfitting() -> Problem {
    unavailable("the reply does not fit the request for a file")
}

pub fn unavailable(detail: impl ToString) -> Problem {
    Problem::unavailable(Outcome::NotProposed, detail.to_string())
}

/// The same for a document that the sender may not read.
#[must_use]
pub fn not_named(file: &FileId) -> Problem {
    Problem::new(ProblemKind::DocumentNotFound, format!("there is no document {} that names {}", file.at, file.name))
}

#[must_use]
pub fn not_offered() -> Problem {
    Problem::new(ProblemKind::PreconditionFailed, "the file has no upload: offer its list of parts first")
}

/// The stored bytes of a file are wrong or missing. `fault` ends where the last remedy can follow.
#[must_use]
pub fn damaged(fault: &str) -> Problem {
    Problem::new(ProblemKind::Refused, format!("{fault} {FILE_DAMAGED}"))
}

#[must_use]
pub fn is_damaged(problem: &Problem) -> bool {
    Reason::of(problem) == Some(Reason::FileDamaged)
}

/// One end of the transfer of one file.
pub trait FileEnd: Send + Sync {
    fn ask(&self, request: FileRequest) -> BoxFuture<'_, Answer<FileReply>>;

    /// How many parts may be on their way to this end. A broken connection repeats them all.
    fn parts_at_once(&self) -> usize {
        FILE_ROUND_PARTS_MAX
    }
}

/// Gives the target the parts that it lacks. `progress` gets the number of bytes that it has.
pub async fn copy(
    name: &Attachment,
    (source, target): (&dyn FileEnd, &dyn FileEnd),
    naming: Naming,
    progress: &(dyn Fn(u64) + Sync),
) -> Answer<()> {
    let list = list(name, source).await?;
    let offer = || target.ask(FileRequest::Offer(list.clone(), naming));
    let missing = offer().await?.missing()?;
    let bytes = |part: &usize| name.span(*part).len() as u64;
    let mut done = name.size().saturating_sub(missing.iter().map(bytes).sum());
    progress(done);
    let send = move |part| -> BoxFuture<'_, _> {
        Box::pin(async move {
            let content = source.ask(FileRequest::part(part)).await?.bytes()?;
            target.ask(FileRequest::Write(part, content)).await.map(|_| part)
        })
    };
    let mut sent = in_rounds(missing.clone(), target.parts_at_once(), send);
    while let Some(part) = sent.try_next().await? {
        done += bytes(&part);
        progress(done);
    }
    let is_complete = missing.is_empty() || offer().await?.missing()?.is_empty();
    is_complete.then_some(()).ok_or_else(|| unavailable("the receiver has lost parts of the file: try again"))
}

/// The verified list of parts.
pub async fn list(name: &Attachment, source: &dyn FileEnd) -> Answer<PartList> {
    let list = PartList(source.ask(FileRequest::List).await?.bytes()?);
    list.verify(name).map(|()| list)
}

/// A range of a file, from a source that verifies its parts. It yields at least once, and ends after an error.
pub fn read<'a>(source: impl FileEnd + 'a, range: Range<usize>) -> Parts<'a> {
    let source = Arc::new(source);
    let parts = range.start / PART_BYTES..=range.end.saturating_sub(1).max(range.start) / PART_BYTES;
    let fetch = move |part: usize| -> BoxFuture<'a, _> {
        let source = Arc::clone(&source);
        let at = range.start.max(part * PART_BYTES);
        let request = FileRequest::Read { part, from: at % PART_BYTES, bytes: range.end - at };
        Box::pin(async move { source.ask(request).await?.bytes() })
    };
    in_rounds(parts.collect(), FILE_ROUND_PARTS_MAX, fetch)
}

/// Transfers parts in their order, and ends after an error. While rounds are quick, each has twice as many parts in flight, which
/// hides the latency of a store. A slow line or a slow reader gets one part at a time.
fn in_rounds<'a, T: Send + 'a>(
    parts: Vec<usize>,
    width_max: usize,
    transfer: impl Fn(usize) -> BoxFuture<'a, Answer<T>> + Send + 'a,
) -> BoxStream<'a, Answer<T>> {
    let rounds = Rounds { rest: parts.into_iter(), in_flight: FuturesOrdered::new(), last: None, width_max };
    let next = |(mut rounds, transfer): (Rounds<'a, T>, _)| async move {
        rounds.begin_if_due(&transfer);
        Ok(rounds.in_flight.try_next().await?.map(|done| (done, (rounds, transfer))))
    };
    stream::try_unfold((rounds, transfer), next).boxed()
}

struct Rounds<'a, T> {
    rest: std::vec::IntoIter<usize>,
    in_flight: FuturesOrdered<BoxFuture<'a, Answer<T>>>,
    /// When the last round began, and how many parts it had.
    last: Option<(Instant, usize)>,
    width_max: usize,
}

impl<'a, T> Rounds<'a, T> {
    fn begin_if_due(&mut self, transfer: &impl Fn(usize) -> BoxFuture<'a, Answer<T>>) {
        if self.in_flight.is_empty() {
            let quick = self.last.filter(|(began, _)| began.elapsed() < FILE_ROUND_QUICK);
            let width = quick.map_or(1, |(_, width)| self.width_max.min(2 * width));
            self.last = Some((Instant::now(), width));
            self.in_flight.extend(self.rest.by_ref().take(width).map(transfer));
        }
    }
}

/// Cuts chunks of any size into the parts of a file.
pub fn parts_of<'a>(chunks: impl Stream<Item = Answer<Bytes>> + Send + 'a) -> Parts<'a> {
    let next = |(mut chunks, mut rest, is_first): (Parts<'a>, Bytes, bool)| async move {
        let mut part = BytesMut::new();
        loop {
            part.extend_from_slice(&rest.split_to(rest.len().min(PART_BYTES - part.len())));
            if part.len() == PART_BYTES {
                break;
            }
            let Some(chunk) = chunks.try_next().await? else { break };
            rest = chunk;
        }
        Ok((is_first || !part.is_empty()).then(|| (part.freeze(), (chunks, rest, false))))
    };
    stream::try_unfold((chunks.fuse().boxed(), Bytes::new(), true), next).boxed()
}

/// The problem for an error of a disk. `subject` names the file or the folder.
pub fn disk_problem(subject: impl std::fmt::Display, error: &std::io::Error) -> Problem {
    match error.kind() {
        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
            Problem::new(ProblemKind::DiskFull, format!("there is no room for {subject}: {error}"))
        }
        _ => Problem::new(ProblemKind::Refused, format!("cannot use {subject}: {error}")),
    }
}
