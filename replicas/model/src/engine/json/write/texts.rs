//! Writes the edits of text fields.

use std::collections::BTreeSet;

use automerge::transaction::{Transactable, Transaction};
use automerge::{AutomergeError, ObjId, ObjType, ROOT, ReadDoc};
use serde_json::{Value, json};

use super::{Writer, fits};
use crate::engine::json::difference::{Edit, text_edits};
use crate::engine::json::limits::{CHARACTERS_REMOVED_MAX, ITEMS_CHANGED_MAX};
use crate::engine::json::provenance::Loser;
use crate::engine::json::splice::{TextSplice, text_at};

pub(crate) fn edit_text(
    transaction: &mut Transaction<'_>,
    text: &ObjId,
    edits: Vec<Edit>,
    wanted: &[char],
) -> Result<(), AutomergeError> {
    edits.into_iter().rev().try_for_each(|edit| {
        let removed = edit.old.len().try_into().expect("a Text that was read has fewer characters than isize::MAX");
        transaction.splice_text(text, edit.old.start, removed, &String::from_iter(&wanted[edit.new]))
    })
}

impl Writer<'_, '_, '_> {
    /// Returns `false` and changes nothing if a new Text is cheaper.
    pub(super) fn put_text(
        &mut self,
        text: &ObjId,
        seen: Option<&Value>,
        wanted: &str,
    ) -> Result<bool, AutomergeError> {
        let held = self.draft.transaction.text(text)?;
        let [before, after] = [&held, wanted].map(|text| text.chars().collect::<Vec<_>>());
        let edits = text_edits(&before, &after);
        let removed = edits.iter().map(|edit| edit.old.len()).sum();
        if !fits(&mut self.characters, removed, CHARACTERS_REMOVED_MAX)
            || !fits(&mut self.items, edits.len(), ITEMS_CHANGED_MAX)
        {
            return Ok(false);
        }
        self.settle_words(&self.path.clone(), seen.and_then(Value::as_str).filter(|seen| *seen == held), wanted);
        edit_text(self.draft.transaction, text, edits, &after).map(|()| true)
    }

    /// Ends the conflicts about the words that an edit changes. Without `before`, the writer saw the text of a
    /// resolver, and accepts all its decisions.
    fn settle_words(&mut self, path: &[String], before: Option<&str>, after: &str) {
        let losers = self.draft.guide.losers.get(path).into_iter().flatten();
        self.draft.provenance.settled.extend(
            losers.filter(|loser| before.is_none_or(|before| loser.is_settled_by(before, after))).map(Loser::id),
        );
    }

    /// Splices each Text whose content is what the writer saw. Other texts are written as a whole, for example when a
    /// resolver computed them.
    pub(super) fn splice(&mut self) -> Result<(), AutomergeError> {
        let task = self.task;
        for path in task.splices.iter().map(TextSplice::steps).collect::<BTreeSet<_>>() {
            let (Some(seen), Some(wanted)) = (text_at(task.seen, &path), text_at(task.wanted, &path)) else { continue };
            match self.draft.locate(&path).and_then(|(map, name)| self.held(&map, &name)) {
                Some((ObjType::Text, text)) if self.draft.transaction.text(&text)? == seen => {
                    self.settle_words(&path, Some(seen), wanted);
                    for splice in task.splices.iter().filter(|splice| splice.steps() == path) {
                        let removed = splice.remove.try_into().expect("it fits a Text that was read");
                        self.draft.transaction.splice_text(&text, splice.at, removed, &splice.insert)?;
                    }
                }
                _ => {
                    let patch = path.iter().rev().fold(Value::from(wanted), |inner, step| json!({ step: inner }));
                    patch
                        .as_object()
                        .into_iter()
                        .try_for_each(|patch| self.patch_fields(&ROOT, task.seen, patch, false))?;
                }
            }
        }
        Ok(())
    }
}
