//! Reads the batches of all shards as of one cut, so that an edge gets whole transactions.
//!
//! The versions of a transaction have one SCN. So the feeds are merged by SCN, and an answer takes whole SCNs: all up to the cut of
//! the node, or as many as fit. Each document is read as of the last one.
//!
//! An answer has [pieces](Wholeness::Pieces) if one SCN alone does not fit, if the versions of that moment are deleted, or if they
//! came in pieces from a linked cluster. After that, only an answer that reaches the present makes the edge whole again.

use std::collections::BTreeSet;

use skerry_channel::envelope::Wholeness;
use skerry_channel::limits::PULL_DOCUMENTS_MAX;
use skerry_channel::message::{Batch, Pull};
use skerry_channel::pull::{Cursor, Position};
use skerry_model::{Scn, VersionId};

use super::cut::Cut;
use super::feed::Feed;
use super::limits::PULL_STEPS_MAX;
use super::selected::Update;
use crate::shard::DocumentId;
use crate::shard::keys::feed::Tie;
use crate::shard::limits::FEED_STEP;
use crate::shard::mistake::SharedMistake;
use crate::shard::read::Error;

/// If the documents do not fit, the next attempt takes this many times fewer SCNs, and so fewer changes of each document.
const SHRINK_FACTOR: usize = 4;
/// Fewer documents say too little about the length of further ones.
const SAMPLE_DOCUMENTS_MIN: usize = 64;

/// A pull whose cursors are all in their feeds.
pub struct CutReader<'a> {
    /// One for each shard, in their order.
    feeds: &'a [Feed<'a>],
    pull: &'a Pull,
    after: Vec<VersionId>,
}

/// The feed entries after the cursors.
#[derive(Default)]
struct Backlog {
    entries: Vec<BacklogEntry>,
    /// Each SCN, with the number of entries up to it.
    scns: Vec<(Scn, usize)>,
    /// Whether these are all entries up to the cut.
    is_all: bool,
}

struct BacklogEntry {
    shard: usize,
    version: VersionId,
    /// Only in the first entry of a document that the edge holds.
    document: Option<DocumentId>,
    is_piece: bool,
}

/// The first entries of a backlog, each with its document if it has one.
struct Selection {
    documents: Vec<Option<Update>>,
    /// The SCN that the documents show. `None` for pieces.
    moment: Option<Scn>,
}

impl<'a> CutReader<'a> {
    /// `None` while a shard is copied.
    #[must_use]
    pub fn new(feeds: &'a [Feed<'a>], pull: &'a Pull) -> Option<Self> {
        let after = pull.cursors.iter().map(Cursor::in_feed).collect::<Option<_>>()?;
        Some(Self { feeds, pull, after })
    }

    /// Returns the batches, and what the edge shows after them. Pieces are mended only if `may_mend`: the cut includes every version
    /// that the edge can have.
    ///
    /// # Errors
    /// If rows cannot be read.
    pub fn read(&self, shown: Wholeness, may_mend: bool) -> Result<(Vec<Batch>, Wholeness), Error> {
        let shards: Vec<_> = self.feeds.iter().map(|feed| (feed.progress, feed.rows)).collect();
        let cut = Cut(&shards);
        let (end, horizon) = (cut.end().scn, cut.horizon()?);
        let backlog = self.backlog(cut, end)?;
        let mut selection = self.select(&backlog, end, Some(horizon));
        // Garbage collection may have deleted versions meanwhile.
        let swept = cut.horizon()?;
        if swept > horizon && !selection.as_ref().is_ok_and(|it| it.moment >= Some(swept)) {
            selection = self.select(&backlog, end, None);
        }
        let Selection { documents, moment } = selection?;
        if let Some(moment) = moment {
            let (taken, left) = backlog.entries.split_at(documents.len());
            assert!(moment <= end, "an answer shows no moment after the cut");
            assert!(
                taken.last().is_none_or(|last| last.version.scn <= moment)
                    && left.first().is_none_or(|next| next.version.scn > moment),
                "an answer has whole SCNs: all up to its moment"
            );
        }
        let is_all = backlog.is_all && documents.len() == backlog.entries.len();
        let is_whole = moment.is_some()
            && !backlog.entries[..documents.len()].iter().any(|entry| entry.is_piece)
            && (shown == Wholeness::Whole || (is_all && may_mend));
        // A deleted entry may have been replaced by one behind the cut.
        let more_up_to = (!is_all || swept > end).then(|| end.max(swept));
        let batches = self.batches(&backlog, documents, more_up_to)?;
        Ok((batches, if is_whole { Wholeness::Whole } else { Wholeness::Pieces }))
    }

    /// Ends with the SCN that has more documents than an answer can take.
    fn backlog(&self, cut: Cut<'_>, end: Scn) -> Result<Backlog, Error> {
        let (mut feed, mut backlog, mut seen) = (cut.entries_after(&self.after), Backlog::default(), BTreeSet::new());
        while feed.peek()?.is_some_and(|scn| scn <= end) {
            if seen.len() >= PULL_DOCUMENTS_MAX || backlog.entries.len() >= PULL_STEPS_MAX * FEED_STEP {
                return Ok(backlog);
            }
            let (scn, entries) = feed.next()?.expect("there is a next SCN");
            for (shard, (version, entry)) in entries {
                let is_held = self.feeds[shard].concerns(&self.pull.subscription, version, &entry)?;
                let counts = is_held || SharedMistake::SeenTooEarly.is_made();
                let document =
                    counts.then_some((entry.collection, entry.key)).filter(|id| seen.insert(id.clone()) && is_held);
                let is_piece = is_held && entry.tie == Some(Tie::Piece);
                backlog.entries.push(BacklogEntry { shard, version, document, is_piece });
            }
            backlog.scns.push((scn, backlog.entries.len()));
        }
        Ok(Backlog { is_all: true, ..backlog })
    }

    /// Reads as many SCNs as fit. Versions can be read from the `horizon` on. Without one, this reads the newest versions.
    fn select(&self, backlog: &Backlog, end: Scn, horizon: Option<Scn>) -> Result<Selection, Error> {
        let (mut scns, mut documents) = (&backlog.scns[..], Vec::new());
        loop {
            let (last, count) = scns.last().copied().unwrap_or((end, 0));
            let scn = if backlog.is_all && count == backlog.entries.len() { end } else { last };
            let moment = Some(scn).filter(|scn| horizon.is_some_and(|horizon| *scn >= horizon));
            let as_of = moment.filter(|_| !SharedMistake::EdgesGetHeads.is_made());
            documents = self.documents(&backlog.entries[..count], as_of, documents)?;
            if documents.len() == count {
                let is_later = |update: &Update| as_of.is_some_and(|scn| update.scn() > scn);
                return Ok(Selection {
                    moment: moment.filter(|_| !documents.iter().flatten().any(is_later)),
                    documents,
                });
            }
            if scns.len() == 1 {
                return Ok(Selection { documents, moment: None });
            }
            let fitting = scns.partition_point(|(_, count)| *count <= documents.len());
            // If no document has changed again, fewer SCNs make none of them shorter.
            let reached = scns[fitting.saturating_sub(1)].0;
            let may_shrink = as_of.is_some() && documents.iter().flatten().any(|it| it.scn() > reached);
            scns = &scns[..fitting.max(if may_shrink { scns.len() / SHRINK_FACTOR } else { 0 }).max(1)];
        }
    }

    /// Reads the documents of the first entries, until the answer is full. Keeps those of an `earlier` attempt that are old enough.
    fn documents(
        &self,
        entries: &[BacklogEntry],
        as_of: Option<Scn>,
        earlier: Vec<Option<Update>>,
    ) -> Result<Vec<Option<Update>>, Error> {
        let (mut documents, mut earlier, mut count, mut bytes) = (Vec::new(), earlier.into_iter(), 0, 0);
        let is_full = |count, bytes| count >= PULL_DOCUMENTS_MAX || bytes >= self.pull.bytes_target();
        for same_scn in entries.chunk_by(|one, next| one.version.scn == next.version.scn) {
            // The part of an SCN that fits would be read in vain. Its documents are likely as long as the earlier ones.
            let before_last = same_scn.iter().filter(|entry| entry.document.is_some()).count().saturating_sub(1);
            if count >= SAMPLE_DOCUMENTS_MIN
                && before_last > 0
                && is_full(count + before_last, bytes + bytes / count * before_last)
            {
                break;
            }
            for BacklogEntry { shard, document, .. } in same_scn {
                let kept = earlier.next().flatten().filter(|it| as_of.is_none_or(|scn| it.scn() <= scn));
                let document = match (document, kept) {
                    (Some(_), _) if is_full(count, bytes) => return Ok(documents),
                    (Some(id), None) => {
                        self.feeds[*shard].changed(&self.pull.subscription, id, self.after[*shard], as_of)?
                    }
                    (_, kept) => kept,
                };
                count += usize::from(document.is_some());
                bytes += document.as_ref().map_or(0, Update::content_bytes);
                documents.push(document);
            }
        }
        Ok(documents)
    }

    /// A shard with further entries up to the SCN `more_up_to` always gets a batch, which says so.
    fn batches(
        &self,
        backlog: &Backlog,
        documents: Vec<Option<Update>>,
        more_up_to: Option<Scn>,
    ) -> Result<Vec<Batch>, Error> {
        let mut shards: Vec<_> = self.after.iter().map(|after| (*after, Vec::new(), Vec::new())).collect();
        for (entry, document) in backlog.entries.iter().zip(documents) {
            let (to, documents, gone) = &mut shards[entry.shard];
            assert!(*to < entry.version, "a cursor passes the entries of its shard in their order");
            *to = entry.version;
            document.into_iter().for_each(|update| update.add_to(documents, gone));
        }
        let mut batches = Vec::new();
        for ((feed, from), (after, documents, gone)) in self.feeds.iter().zip(&self.pull.cursors).zip(shards) {
            let more = more_up_to.map_or(Ok(false), |scn| feed.has_more_between(after, scn))?;
            let to = Cursor { position: Position::Feed { after }, ..from.clone() };
            if more || to != *from {
                let (from, is_compact) = (from.clone(), feed.takes_compact);
                let gone = Some(gone).filter(|gone| !gone.is_empty());
                batches.push(Batch { from, to, documents, gone, more, counted: None, is_compact });
            }
        }
        Ok(batches)
    }
}
