//! Makes the copies of late changes, one after the other.

use std::collections::{BTreeMap, BTreeSet};

use automerge::{ChangeHash, ChangeMetadata};

use super::edit::{Edit, Precedence};
use super::relation::Relation;
use super::{GONE, OriginalId};
use crate::engine::json::bytes::{Changes, SeenHeads};
use crate::engine::json::merge::ChangeSource;
use crate::engine::json::{JsonDocument, within};
use crate::engine::lineage::Copies;
use crate::engine::{Error, MergeDocument as _};
use crate::limits::LATE_BYTES_MAX;
use crate::policy::Chooser;

type Tips = BTreeSet<ChangeHash>;

pub(super) struct Copier<'a> {
    /// The document in the newer epoch, which gets the copies.
    newer: &'a mut JsonDocument,
    start: SeenHeads,
    relation: &'a Relation<'a>,
    chooser: Chooser<'a>,
    /// For each old change, the latest copies of it or of its past.
    tips: BTreeMap<ChangeHash, Tips>,
    /// The fork of the last copy. Most late changes follow each other.
    fork: Option<JsonDocument>,
    made: Changes,
    refusal: Option<String>,
}

impl<'a> Copier<'a> {
    pub(super) fn new(
        newer: &'a mut JsonDocument,
        start: SeenHeads,
        relation: &'a Relation<'a>,
        chooser: Chooser<'a>,
    ) -> Self {
        let made = Changes::default();
        Self { newer, start, relation, chooser, tips: BTreeMap::new(), fork: None, made, refusal: None }
    }

    /// Copies the late changes that have no copy yet, if there are at most this many.
    pub(super) fn run(mut self, most: usize) -> Result<Copies, Error> {
        let relation @ Relation { old, changes, late, continued, .. } = self.relation;
        let known = self.newer.copies();
        let mut missing = relation.without_copy(&known);
        within("the late changes of a document", missing.len(), most)?;
        missing.retain(|hash| !continued.contains(hash));
        self.refusal = (old.exists() && old.shows_any(&missing)).then(|| GONE.to_owned());
        let uncopied = BTreeSet::from_iter(late.values().filter(|original| !known.contains_key(original)));
        let pending = relation.pending(|original| !uncopied.contains(&original));
        for change in changes {
            let mut tips = self.tips_of(&change.deps);
            match late.get(&change.hash) {
                Some(original) if let Some(copy) = known.get(original) => tips = Tips::from([*copy]),
                Some(original) if pending.contains(&change.hash) && continued.contains(&change.hash) => {
                    tips = self.copy(change, *original, tips)?;
                }
                _ => {}
            }
            self.tips.insert(change.hash, tips);
        }
        if old.view(self.chooser)?.view.is_none() {
            self.delete()?;
        }
        Ok(Copies { deltas: self.made.into_delta().into_iter().collect(), refusal: self.refusal })
    }

    /// Copies a change onto the `tips` of its past, if it has an effect. Returns the new tips.
    fn copy(&mut self, change: &ChangeMetadata<'_>, original: OriginalId, tips: Tips) -> Result<Tips, Error> {
        let Some(edit) = self.edit(change, original)? else { return Ok(tips) };
        let mut fork = self.fork(&tips)?;
        // A merge by content would not notice the edits that this delete has missed.
        if edit.deletes_all_of(&fork, self.chooser)? && !self.relation.has_seen_start(&change.deps) {
            return Ok(tips);
        }
        let copy = match fork.rewrite(&edit, Precedence::ByTime, self.chooser) {
            Ok(copy) => copy,
            Err(error @ Error::Unavailable { .. }) => return Err(error),
            Err(error) => {
                self.refusal = Some(error.to_string());
                return Ok(tips);
            }
        };
        self.take(copy)?;
        let tips = fork.document.get_heads().into_iter().collect();
        self.fork = Some(fork).filter(|fork| !fork.deleted);
        Ok(tips)
    }

    fn edit(&self, change: &ChangeMetadata<'_>, original: OriginalId) -> Result<Option<Edit>, Error> {
        let old = self.relation.old;
        let from = if old.creates(change) { &[][..] } else { &change.deps };
        // Only a document resolver learns of a delete. Earlier releases copy none.
        let copies_deletes = matches!(self.chooser, Chooser::Document(..)) && self.newer.has_recorded_times();
        let edit = old.edit(from, &[change.hash], (change, original), self.chooser)?;
        Ok(edit.filter(|edit| edit.after.is_some() || copies_deletes))
    }

    /// Repeats the delete with which the old document ends. One that has not seen all edits is overruled.
    fn delete(&mut self) -> Result<(), Error> {
        let Relation { old, changes, late, continued, .. } = self.relation;
        let heads = old.document.get_heads();
        let is_copied_creation = |change: &ChangeMetadata<'_>| {
            old.creates(change) && late.contains_key(&change.hash) && continued.contains(&change.hash)
        };
        if self.relation.has_seen_start(&heads) {
            let mut fork = self.fork(&self.tips_of(&heads))?;
            // An open question keeps the edits that no delete has seen. A further delete would drop these edits.
            if old.questions(None, self.chooser)?.is_empty() && fork.view(self.chooser)?.view.is_some() {
                self.take(fork.delete().unwrap_or_default())?;
            }
        } else if self.newer.exists() && changes.iter().any(is_copied_creation) {
            self.refusal = Some("one of two creations of the document was deleted again".to_owned());
        }
        Ok(())
    }

    fn take(&mut self, copy: Changes) -> Result<(), Error> {
        self.made.add(self.newer.take(copy, ChangeSource::Trusted)?);
        within("the bytes of late changes", self.made.chunks.iter().map(Vec::len).sum(), LATE_BYTES_MAX)
    }

    fn tips_of(&self, old: &[ChangeHash]) -> Tips {
        old.iter().filter_map(|hash| self.tips.get(hash)).flatten().copied().collect()
    }

    fn fork(&mut self, tips: &Tips) -> Result<JsonDocument, Error> {
        match self.fork.take() {
            _ if tips.is_empty() => {
                Ok(JsonDocument { deleted: self.start.deleted, ..self.newer.fork(&self.start.heads)? })
            }
            Some(fork) if fork.document.get_heads().iter().eq(tips) => Ok(fork),
            _ => self.newer.fork(&Vec::from_iter(tips.iter().copied())),
        }
    }
}
