//! Merges changes of other replicas and of Automerge clients. Each change is decoded and checked first. Then all of
//! them are applied to a copy, which replaces the document if nothing fails.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use automerge::{ActorId, Automerge, AutomergeError, Change, ChangeHash, LoadOptions};

use super::bytes::{Changes, Corrections};
use super::chunk::{self, malformed};
use super::limits::{BATCH_OPERATIONS_MAX, COUNTER_GAP_MAX, COUNTER_MAX, DEPENDENCIES_MAX, GRAPH_BYTES_MAX, TIME_MAX};
use super::table::TEXT_ENCODING;
use super::walk::{milliseconds, within_json};
use super::{ActorProgress, GENESIS_ACTOR, JsonDocument, REPLICA_ACTOR_BYTES, marks, within};
use crate::engine::{Author, Delta, Error, effective_time};
use crate::limits::DELTA_CHANGES_MAX;
use crate::policy::Chooser;

/// Runs code of Automerge that may panic on crafted input, and returns an error instead. After a panic the caller must
/// discard the data that `work` changed.
pub(super) fn guarded<T>(what: &'static str, work: impl FnOnce() -> T) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(work))
        .map_err(|_| Error::Malformed { what, reason: "it makes Automerge panic".to_owned() })
}

/// Where changes come from, which decides how they are checked.
#[derive(Clone, Copy)]
pub(super) enum ChangeSource<'a> {
    /// This replica's own storage, or its core. No limit applies.
    Trusted,
    /// A linked cluster, which has checked the authors and the times. All limits apply.
    LinkedCluster,
    Untrusted(UntrustedSender<'a>),
}

impl ChangeSource<'_> {
    const fn is_outside(self) -> bool {
        !matches!(self, Self::Trusted)
    }
}

/// The sender of untrusted changes, and the core's time when they arrived.
#[derive(Clone, Copy)]
pub(super) struct UntrustedSender<'a> {
    /// The edge that must have made all the changes. `None` for an Automerge client, which may also pass on changes of
    /// other clients.
    pub(super) author: Option<&'a Author>,
    pub(super) now_ms: i64,
}

/// The new changes of a delta, after they have passed all checks.
pub(super) struct Admitted {
    pub(super) changes: Vec<Change>,
    /// The highest operation counter of each change.
    counters: BTreeMap<ChangeHash, u64>,
    actors: BTreeMap<ActorId, ActorProgress>,
    /// The highest operation counter of the document with these changes.
    counter: u64,
}

impl JsonDocument {
    /// Merges changes. Returns the new changes, the resulting delete if there is one, and the corrected times.
    ///
    /// # Errors
    /// [`Error`]; the document is unchanged.
    pub(super) fn take(&mut self, incoming: Changes, source: ChangeSource<'_>) -> Result<Changes, Error> {
        let admitted = self.admit(&incoming.chunks, source)?;
        let here = |hash: &ChangeHash| admitted.counters.contains_key(hash) || self.knows(hash);
        let named = incoming.deletes.iter().flatten().chain(incoming.corrections.keys());
        if let Some(missing) = named.into_iter().find(|hash| !here(hash)) {
            return Err(Error::MissingDependency { change: missing.to_string() });
        }
        let corrections = match source {
            ChangeSource::Trusted | ChangeSource::LinkedCluster => self.lower(incoming.corrections),
            ChangeSource::Untrusted(sender) => limited(&admitted.changes, &incoming.corrections, sender.now_ms),
        };
        let heads = self.document.get_heads();
        let deletes: Vec<_> = self.deleted.then(|| heads.clone()).into_iter().chain(incoming.deletes).collect();
        if !admitted.changes.is_empty() {
            let mut next = self.clone();
            next.apply_all(&admitted, &heads, source.is_outside())?;
            *self = next;
        }
        let heads_now = self.document.get_heads();
        let was_deleted = self.deleted && heads == heads_now;
        let overruled = self.overruled.clone();
        self.count_deletes(deletes.into_iter().flatten().collect());
        self.corrections.extend(corrections.iter().map(|(hash, time)| (*hash, *time)));
        let revealed = self.deleted && !was_deleted;
        let chunks = admitted.changes.iter().map(|change| change.raw_bytes().to_vec()).collect();
        let is_overruled = !self.overruled.is_empty() && self.overruled != overruled;
        let deletes = revealed.then_some(heads_now).or(is_overruled.then(|| self.overruled.clone()));
        Ok(Changes { chunks, deletes: deletes.into_iter().collect(), corrections })
    }

    /// Merges changes that an Automerge client sent.
    ///
    /// # Errors
    /// [`Error`]; the document is unchanged.
    pub(super) fn take_from_client(&mut self, delta: &Delta, now_ms: i64) -> Result<Option<Changes>, Error> {
        let sender = UntrustedSender { author: None, now_ms };
        let Changes { chunks, .. } = Changes::decode(delta)?;
        let taken = self.take(Changes { chunks, ..Changes::default() }, ChangeSource::Untrusted(sender))?;
        Ok((!taken.is_empty()).then_some(taken))
    }

    /// The corrected times that are earlier than the known ones. Of two corrections for a change, all replicas use the
    /// earlier.
    fn lower(&self, corrections: Corrections) -> Corrections {
        let lower = |hash: &ChangeHash, time: &i64| self.corrections.get(hash).is_none_or(|known| time < known);
        corrections.into_iter().filter(|(hash, time)| lower(hash, time)).collect()
    }

    /// Decodes the new changes and checks that they can be applied.
    pub(super) fn admit(&mut self, chunks: &[Vec<u8>], source: ChangeSource<'_>) -> Result<Admitted, Error> {
        if matches!(source, ChangeSource::Untrusted(_)) && chunks.len() > DELTA_CHANGES_MAX {
            let (found, max) = (chunks.len(), DELTA_CHANGES_MAX);
            return Err(Error::Limit { what: "the changes of a delta", found, max });
        }
        let mut admitted =
            Admitted { changes: Vec::new(), counters: BTreeMap::new(), actors: BTreeMap::new(), counter: self.counter };
        let (mut extent, mut decoder) = (self.extent(), chunk::Decoder::default());
        for chunk in chunks {
            let change = if source.is_outside() { decoder.decode(chunk)? } else { chunk::read(chunk)? };
            if admitted.counters.contains_key(&change.hash()) || self.knows(&change.hash()) {
                continue;
            }
            if let ChangeSource::Untrusted(sender) = source {
                super::headroom::check_merge(change.len())?;
                match sender.author {
                    Some(author) => check_sender(&change, author)?,
                    None => check_client(&change)?,
                }
                if let Some(reason) = self.other_life(&change) {
                    return Err(Error::Refused { reason: reason.to_owned() });
                }
            }
            if source.is_outside() {
                extent = extent.plus(0, change.len());
                extent.check()?;
            }
            let counter = self.check(&change, &admitted, source.is_outside())?;
            let last = ActorProgress { sequence: change.seq(), counter };
            admitted.actors.insert(change.actor_id().clone(), last);
            admitted.counters.insert(change.hash(), counter);
            admitted.counter = admitted.counter.max(counter);
            admitted.changes.push(change);
        }
        Ok(admitted)
    }

    /// Checks the dependencies and numbers of a change against the changes before it. Returns its highest operation
    /// counter.
    fn check(&self, change: &Change, admitted: &Admitted, outside: bool) -> Result<u64, Error> {
        let mut dependencies = 0;
        for hash in change.deps() {
            let counter = admitted.counters.get(hash).copied().or_else(|| self.counter_of(hash));
            let missing = || Error::MissingDependency { change: hash.to_string() };
            dependencies = dependencies.max(counter.ok_or_else(missing)?);
        }
        let last = admitted.actors.get(change.actor_id()).or_else(|| self.actors.get(change.actor_id()));
        let last = last.copied().unwrap_or_default();
        if change.seq() <= last.sequence {
            let actor = change.actor_id().to_hex_string();
            return Err(Error::SequenceReused { actor, sequence: change.seq() });
        }
        if change.seq() != last.sequence + 1 {
            let (found, expected) = (change.seq(), last.sequence + 1);
            return Err(malformed(format!("its sequence number is {found}, its actor's next is {expected}")));
        }
        if outside && change.timestamp().unsigned_abs() > TIME_MAX {
            return Err(malformed(format!("its time {} is beyond the limit of {TIME_MAX}", change.timestamp())));
        }
        let (start, below) = (change.start_op().get(), dependencies.max(last.counter));
        let ahead = outside && start > admitted.counter + 1 + COUNTER_GAP_MAX;
        if start <= below || ahead || start > COUNTER_MAX {
            return Err(malformed(format!("its operations start at {start}, after {below}")));
        }
        // When Automerge loads a saved document, it numbers an empty change after its dependencies. If the change had
        // another number, the document could not be loaded.
        if outside && change.is_empty() && start != dependencies + 1 {
            return Err(malformed(format!("it has no operations and starts at {start}, after {dependencies}")));
        }
        Ok(change.max_op())
    }

    /// Applies the changes to this document, which is a copy.
    fn apply_all(&mut self, admitted: &Admitted, heads: &[ChangeHash], outside: bool) -> Result<(), Error> {
        let mut rest = &admitted.changes[..];
        while !rest.is_empty() {
            let mut operations = 0;
            let fits = rest.iter().take_while(|change| {
                operations += change.len();
                operations <= BATCH_OPERATIONS_MAX
            });
            let (batch, after) = rest.split_at(fits.count().max(1));
            guarded("a change", || self.document_mut().apply_changes(batch.to_vec()))?.map_err(refused)?;
            rest = after;
        }
        self.actors.extend(admitted.actors.iter().map(|(actor, last)| (actor.clone(), *last)));
        self.counter = admitted.counter;
        admitted.changes.iter().for_each(|change| self.add_to_shape(&change.hash()));
        self.graph.note(&admitted.changes);
        self.history.added += admitted.changes.iter().map(|change| change.raw_bytes().len()).sum::<usize>();
        // Trusted changes were accepted by another replica, so no limit applies to them here.
        if outside {
            self.prove(admitted, heads)?;
            self.extent().check()?;
        }
        Ok(())
    }

    /// Checks that the document can still be saved, loaded and viewed after untrusted changes.
    fn prove(&self, admitted: &Admitted, heads: &[ChangeHash]) -> Result<(), Error> {
        // The next write must name all heads.
        within("the branches of a document", self.document.get_heads().len(), DEPENDENCIES_MAX)?;
        guarded("a change", || {
            let written = self.document.get_changes(heads);
            let as_sent = |change: &Change| admitted.counters.contains_key(&change.hash());
            if written.len() != admitted.changes.len() || !written.iter().all(as_sent) {
                return Err(malformed("Automerge does not keep it as it was sent"));
            }
            // Automerge accepts text formatting (a mark) that ends before it begins, and then cannot load the document
            // that it saved. So a document with new marks is saved and loaded once.
            let mut marked = false;
            for change in &admitted.changes {
                marked = marked || chunk::has_marks(change.raw_bytes())?;
            }
            if marked {
                let options = LoadOptions::new().text_encoding(TEXT_ENCODING);
                let read = Automerge::load_with_options(&self.document.save_nocompress(), options);
                read.map_err(|error| malformed(error.to_string()))?;
            }
            if self.needs_tree() {
                self.graph.within(&self.document, GRAPH_BYTES_MAX)?;
            }
            // A repair and Automerge clients read Automerge's own content.
            let stored = if self.needs_tree() { self.reader(None).plain().map(drop) } else { Ok(()) };
            match self.walk(None, Chooser::Lww.into()).and(stored) {
                // The document is too large or too deep. Reads report this error until somebody writes a smaller
                // version.
                Ok(()) | Err(Error::Document(_)) => Ok(()),
                Err(error) => Err(error),
            }
        })?
    }
}

fn refused(error: AutomergeError) -> Error {
    match error {
        AutomergeError::DuplicateSeqNumber(sequence, actor) => {
            Error::SequenceReused { actor: actor.to_hex_string(), sequence }
        }
        error => malformed(error.to_string()),
    }
}

/// Checks that an Automerge client may have made this change. Only replicas may use actors of replicas.
fn check_client(change: &Change) -> Result<(), Error> {
    let actor = change.actor_id();
    let found = actor.to_bytes().len();
    if found < GENESIS_ACTOR.len() || REPLICA_ACTOR_BYTES.contains(&found) {
        let actor = actor.to_hex_string();
        let reason = format!("its actor {actor} has {found} bytes, a client's actor has 16 or more than 20");
        return Err(malformed(reason));
    }
    if actor.to_bytes() == GENESIS_ACTOR {
        return Err(malformed("its actor is reserved for the templates of collections"));
    }
    Ok(())
}

/// Checks that the sender itself made this change.
fn check_sender(change: &Change, author: &Author) -> Result<(), Error> {
    if !change.actor_id().to_bytes().starts_with(&author.actor) {
        return Err(Error::WrongActor {
            actor: change.actor_id().to_hex_string(),
            origin: author.origin.clone(),
            expected: hex::encode(author.actor),
        });
    }
    match change.message() {
        Some(message) if marks::author(message) == author.origin.as_str() => Ok(()),
        message => {
            let found: String = message.unwrap_or_default().chars().take(80).collect();
            Err(malformed(format!("it says that {found:?} wrote it, but {} sent it", author.origin)))
        }
    }
}

/// The effective times of untrusted changes, for those changes where it differs from the change's own time.
pub(super) fn limited(changes: &[Change], claimed: &Corrections, now_ms: i64) -> Corrections {
    let effective = |change: &Change| {
        let written = milliseconds(change.timestamp());
        let claimed = claimed.get(&change.hash()).copied().unwrap_or(written);
        let time = within_json(effective_time(claimed, now_ms));
        (time != written).then_some((change.hash(), time))
    };
    changes.iter().filter_map(effective).collect()
}
