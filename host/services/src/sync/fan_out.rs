//! Edges at the same position with the same subscription share one read, and one encoded frame.
//!
//! A read is shared only until the node applies its next entry. So no edge gets anything older than it would have read itself. Rights
//! need no comparison, because each edge's rights cover its subscription. An edge that has written one of the documents reads alone,
//! to get echoes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;
use skerry_api::limits::ANSWERS_BYTES_MAX;
use skerry_api::memory::Reserved;
use skerry_channel::envelope::{AnswerEnvelope, Wholeness};
use skerry_channel::frame;
use skerry_channel::message::{self, Answer, Document, Pulled};
use skerry_model::Origin;
use skerry_model::memory::Share;
use skerry_model::problem::{Problem, ProblemKind};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::SyncService;
use super::frames::failed;
use super::limits::{LARGE_ANSWER_BYTES_MIN, RESUMABLE_ANSWER_BYTES_MIN, SHARED_ANSWERS_ONE_IN, SHARED_OVERHEAD_BYTES};
use crate::env::executor::compute;
use crate::shard::DocumentId;

/// The result of one read of the feeds.
pub(super) struct Content {
    /// Its batches are empty, so that each edge can have a copy.
    pub(super) outline: Pulled,
    pub(super) shows: Wholeness,
    /// The documents of each batch, and those that are gone.
    batches: Vec<(Vec<Document>, Option<Vec<DocumentId>>)>,
    pub(super) bytes: usize,
    /// The edges that would get echoes.
    writers: BTreeSet<Origin>,
    /// The last answer around this content, and its frame.
    encoded: Mutex<Option<(AnswerEnvelope, Arc<OnceCell<EncodedAnswer>>)>>,
}

impl Content {
    pub(super) fn new(mut outline: Pulled, shows: Wholeness, writers: BTreeSet<Origin>) -> Self {
        let bytes = message::content_bytes(&outline.batches);
        let take = |batch: &mut message::Batch| {
            batch.documents.shrink_to_fit();
            (std::mem::take(&mut batch.documents), batch.gone.take())
        };
        Self {
            batches: outline.batches.iter_mut().map(take).collect(),
            outline,
            shows,
            bytes,
            writers,
            encoded: Mutex::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.iter().all(|(documents, gone)| documents.is_empty() && gone.is_none())
    }

    fn memory(&self) -> usize {
        let items = self.batches.iter().map(|(documents, gone)| documents.len() + gone.as_ref().map_or(0, Vec::len));
        self.bytes + items.sum::<usize>() * SHARED_OVERHEAD_BYTES
    }

    fn fill(&self, mut answer: AnswerEnvelope) -> AnswerEnvelope {
        let Answer::Pulled(pulled) = &mut answer.message else { unreachable!("only a pull reads the feeds") };
        assert!(pulled.batches.len() >= self.batches.len(), "an answer begins with the batches that were read");
        for (batch, content) in pulled.batches.iter_mut().zip(&self.batches) {
            (batch.documents, batch.gone) = content.clone();
        }
        answer
    }

    fn frame_of(&self, answer: &AnswerEnvelope) -> Arc<OnceCell<EncodedAnswer>> {
        let mut encoded = self.encoded.lock();
        encoded.take_if(|(known, _)| known != answer);
        Arc::clone(&encoded.get_or_insert_with(|| (answer.clone(), Arc::default())).1)
    }
}

/// Content as one pull has it. Only the pull that has read it has a reservation.
pub(super) type HeldContent = (Arc<Content>, Option<Reserved>);

/// An answer whose documents may be shared with other answers.
#[doc(hidden)]
pub struct Reply {
    /// Without the documents of a pull.
    pub outline: AnswerEnvelope,
    pub(super) content: Option<HeldContent>,
}

impl From<AnswerEnvelope> for Reply {
    fn from(outline: AnswerEnvelope) -> Self {
        Self { outline, content: None }
    }
}

impl Reply {
    #[must_use]
    pub fn into_whole(self) -> (AnswerEnvelope, Option<Reserved>) {
        match self.content {
            Some((content, reserved)) => (content.fill(self.outline), reserved),
            None => (self.outline, None),
        }
    }
}

#[doc(hidden)]
#[derive(Clone)]
pub struct EncodedAnswer {
    pub frame: Bytes,
    /// `None` for a short frame, which is not kept for a resumption.
    pub digest: Option<Arc<str>>,
}

impl EncodedAnswer {
    /// # Errors
    /// If the answer is too long for a frame.
    pub fn of(answer: &impl serde::Serialize) -> Result<Self, Problem> {
        let frame = frame::encode(answer).map_err(|error| Problem::new(ProblemKind::TooLarge, error.to_string()))?;
        let digest = (frame.len() >= RESUMABLE_ANSWER_BYTES_MIN).then(|| Arc::from(frame::digest(&frame)));
        Ok(Self { frame, digest })
    }
}

#[derive(Default)]
pub(super) struct SharedReads {
    recent: Mutex<KeptReads>,
    /// How often the feeds were read, and how often the result was encoded.
    pub(super) reads: AtomicU64,
    pub(super) encodings: AtomicU64,
}

#[derive(Default)]
struct KeptReads {
    /// The last entry of each shard when these reads were asked for.
    applied: Vec<u64>,
    by_question: BTreeMap<Vec<u8>, Arc<OnceCell<Arc<Content>>>>,
    bytes: usize,
}

impl KeptReads {
    fn grow(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes > Share::Answers.bytes().min(ANSWERS_BYTES_MAX) / SHARED_ANSWERS_ONE_IN {
            *self = Self::default();
        }
    }
}

impl SyncService {
    /// Calls `read` in its turn, unless another pull has asked the same `question`: all that the result depends on, except the name
    /// of the edge. A pull without a question reads alone.
    pub(super) async fn read_shared<F: Future<Output = Result<(Content, Reserved), Problem>>>(
        &self,
        (question, edge): (Option<Vec<u8>>, &Origin),
        read: impl Fn() -> F,
    ) -> Result<HeldContent, Problem> {
        let (arrived, cell) = (Instant::now(), question.map(|question| self.cell_of(question)).unwrap_or_default());
        let alone = || async {
            let (content, reserved) = self.admission.read(arrived, &read).await??;
            self.shared.reads.fetch_add(1, Relaxed);
            Ok((Arc::new(content), Some(reserved)))
        };
        let mut own: Option<Result<HeldContent, Problem>> = None;
        // After an error or with echoes, the next pull reads for the rest.
        let shared = cell.get_or_try_init(|| async {
            let (content, _) =
                own.insert(alone().await).as_ref().ok().filter(|(it, _)| !it.writers.contains(edge)).ok_or(())?;
            self.shared.recent.lock().grow(content.memory());
            Ok::<_, ()>(Arc::clone(content))
        });
        let shared = shared.await.ok().filter(|content| !content.writers.contains(edge));
        match (own, shared) {
            (Some(own), _) => own,
            (None, Some(content)) => Ok((Arc::clone(content), None)),
            (None, None) => alone().await,
        }
    }

    fn cell_of(&self, question: Vec<u8>) -> Arc<OnceCell<Arc<Content>>> {
        let mut recent = self.shared.recent.lock();
        let applied: Vec<_> = self.node.shards().iter().map(|shard| shard.state.progress().index).collect();
        if recent.applied != applied {
            *recent = KeptReads { applied, ..KeptReads::default() };
        }
        let bytes = if recent.by_question.contains_key(&question) { 0 } else { question.len() + SHARED_OVERHEAD_BYTES };
        let cell = Arc::clone(recent.by_question.entry(question).or_default());
        recent.grow(bytes);
        cell
    }

    /// The frame of a reply, and the memory that it takes until it is sent.
    ///
    /// # Errors
    /// If the answer is too long, or gets no memory in time.
    #[doc(hidden)]
    pub async fn encode(
        &self,
        Reply { outline, content }: Reply,
    ) -> Result<(EncodedAnswer, Option<Reserved>), Problem> {
        let Some((content, mut reserved)) = content else { return Ok((EncodedAnswer::of(&outline)?, None)) };
        let (cell, is_large) = (content.frame_of(&outline), content.memory() >= LARGE_ANSWER_BYTES_MIN);
        if is_large && reserved.is_none() {
            // In a turn, so that the large answers of other clients do not wait behind a whole fleet.
            let reserve = || self.answers.reserve(cell.get().map_or(content.bytes, |encoded| encoded.frame.len()));
            reserved = Some(self.admission.read(Instant::now(), reserve).await??);
        }
        let encoded = cell.get_or_try_init(|| async {
            self.shared.encodings.fetch_add(1, Relaxed);
            let encode = move || EncodedAnswer::of(&content.fill(outline));
            if is_large { compute(self.node.readers(), encode).await.ok_or_else(failed)? } else { encode() }
        });
        let encoded = encoded.await?.clone();
        reserved.iter_mut().for_each(|reserved| reserved.shrink_to(encoded.frame.len()));
        self.admission.wake().await;
        Ok((encoded, reserved))
    }
}
