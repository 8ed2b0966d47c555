//! Writes the edits of a list. A moved item is removed and copied to its new place, and then edited there.

use std::collections::BTreeMap;

use automerge::transaction::Transactable;
use automerge::{AutomergeError, ObjId, Prop};
use serde_json::Value;

use super::{Writer, fits};
use crate::engine::json::items::{ItemEdit, item_edits};
use crate::engine::json::limits::ITEMS_CHANGED_MAX;
use crate::engine::json::original::Original;

impl Writer<'_, '_, '_> {
    pub(super) fn in_list<T>(&mut self, write: impl FnOnce(&mut Self) -> T) -> T {
        self.in_lists += 1;
        let result = write(self);
        self.in_lists -= 1;
        result
    }

    /// Returns `false` and changes nothing if too many items would have to be edited one by one.
    pub(super) fn put_items(&mut self, list: &ObjId, seen: &[Value], wanted: &[Value]) -> Result<bool, AutomergeError> {
        let edits = item_edits(seen, wanted, &|item| self.transfers.has(item, self.in_lists + 1));
        if !fits(&mut self.items, edits.len(), ITEMS_CHANGED_MAX) {
            return Ok(false);
        }
        let moved =
            edits.iter().filter_map(|edit| if let ItemEdit::Move { old, .. } = edit { Some(*old) } else { None });
        let moved = moved.map(|old| Some((old, self.draft.original(list, Prop::Seq(old))?)));
        let Some(moved) = moved.collect::<Option<BTreeMap<_, _>>>() else { return Ok(false) };
        for edit in edits {
            self.in_list(|writer| match edit {
                ItemEdit::Change { old, new } => writer.put(list, &Prop::Seq(old), Some(&seen[old]), &wanted[new]),
                ItemEdit::Replace { old, new } => writer.replace(list, &Prop::Seq(old), &wanted[new]),
                ItemEdit::Remove { old } if moved.contains_key(&old) => {
                    writer.draft.restate(0, |copier| copier.transaction.delete(list, old))
                }
                ItemEdit::Remove { old } => {
                    writer.transfers.depart(&seen[old], writer.in_lists, writer.draft.transaction.pending_ops());
                    writer.draft.transaction.delete(list, old)
                }
                ItemEdit::Move { before, old, new } => {
                    writer.place(list, before, &moved[&old], [&seen[old], &wanted[new]])
                }
                ItemEdit::Insert { before, new } => writer.insert(list, before, &wanted[new]),
            })?;
        }
        Ok(true)
    }

    fn place(
        &mut self,
        list: &ObjId,
        at: usize,
        item: &(ObjId, Original),
        [seen, wanted]: [&Value; 2],
    ) -> Result<(), AutomergeError> {
        self.draft.restate(0, |copier| copier.insert(list, at, item, true))?;
        self.put(list, &Prop::Seq(at), Some(seen), wanted)
    }

    pub(super) fn insert(&mut self, list: &ObjId, before: usize, items: &[Value]) -> Result<(), AutomergeError> {
        let (transfers, lists) = (&self.transfers, self.in_lists);
        if !items.iter().any(|item| transfers.has(item, lists) || transfers.arrive_in(item, lists)) {
            let added: Vec<_> = items.iter().map(|item| self.whole(item)).collect();
            return self.draft.transaction.splice(list, before, 0, added);
        }
        for (at, wanted) in (before..).zip(items) {
            match (self.transfers.arrive(wanted, lists), self.scalar(wanted)) {
                // A plain value has nothing inside that could win over a removal, so its arrival is a write.
                (Some((item, _)), Some(_)) => self.draft.copier().insert(list, at, &item, true)?,
                (Some((item, seen)), None) => self.place(list, at, &item, [seen, wanted])?,
                (None, Some(scalar)) => self.draft.transaction.insert(list, at, scalar)?,
                (None, None) => self.create(list, Prop::Seq(at), wanted, true)?,
            }
        }
        Ok(())
    }
}
