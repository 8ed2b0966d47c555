//! Brings back a field or item that one writer removed while another one, who did not know of that, changed something
//! inside it. It comes back with the change. If the first writer replaced it with another value, the two become a
//! conflict. So no change is lost unnoticed.

use std::collections::{BTreeMap, BTreeSet};

use automerge::legacy::{ObjectId, OpId};
use automerge::{Change, ChangeHash, ChangeMetadata, ObjId, ObjType, Prop, ROOT, Value as Found, ValueRef};
use serde_json::Value;

use super::bytes::{Changes, SeenHeads};
use super::items::is_same;
use super::limits::REMOVED_STEPS_MAX;
use super::marks::ChangeMark;
use super::replay::three_way::lookup;
use super::walk::{Order, Reader, milliseconds};
use super::write::{ConflictEnd, Task, WriteMode};
use super::{JsonDocument, within};
use crate::engine::{Author, Error, WriteContext};
use crate::limits::DOCUMENT_DEPTH_MAX;

impl JsonDocument {
    /// Brings back fields and items that one side of a merge removed while the other one changed something inside them.
    /// `before` has the heads before the merge.
    ///
    /// # Errors
    /// [`Error::Limit`] when the document would become too large, or the search too long; it is unchanged.
    pub(super) fn bring_back(&mut self, before: &SeenHeads, author: &Author) -> Result<Option<Changes>, Error> {
        let tips = tips(&self.document.get_changes_meta(&before.heads));
        if self.deleted || tips.is_empty() || self.document.get_changes_meta(&tips).is_empty() {
            return Ok(None);
        }
        let (arrived, beside) = (self.document.get_changes(&before.heads), self.document.get_changes(&tips));
        // Both sides are searched before anything is written. Otherwise a write for the first side would look like a
        // removal to the second.
        let mut sides = Vec::new();
        for (heads, changes) in [(&tips, &arrived), (&before.heads, &beside)] {
            let (moved, gone) = self.removed_elsewhere(heads, changes)?;
            let time_ms = changes.iter().map(|change| milliseconds(change.timestamp())).max().unwrap_or_default();
            sides.push((heads, time_ms, moved, gone));
        }
        let context = |time_ms| WriteContext { author, time_ms, number: None, base: None, seen: None };
        if sides.iter().all(|(.., moved, gone)| moved.is_empty() && gone.is_empty()) {
            return Ok(None);
        }
        let (mut next, mut kept) = (self.clone(), Changes::default());
        // Moved items come first, since writing them does not change the indices of others.
        for (_, time_ms, moved, _) in &sides {
            kept.add(next.write_back(moved, None, &context(*time_ms))?);
        }
        for (heads, time_ms, _, gone) in &sides {
            // The write also builds on earlier changes that brought something back. So it replaces their values instead
            // of adding further candidates.
            let heads = [heads.as_slice(), &next.brought_back(heads)].concat();
            kept.add(next.write_back(gone, Some(&heads), &context(*time_ms))?);
        }
        *self = next;
        Ok((!kept.is_empty()).then_some(kept))
    }

    fn write_back(
        &mut self,
        ends: &[ConflictEnd],
        heads: Option<&[ChangeHash]>,
        context: &WriteContext<'_>,
    ) -> Result<Changes, Error> {
        if ends.is_empty() {
            return Ok(Changes::default());
        }
        let length = ends.iter().filter_map(|end| end.value.as_ref()).map(|value| value.to_string().len()).sum();
        let settings = self.settings.clone();
        let task = Task { kind: WriteMode::BringBack, ..Task::ending(ends, &settings.text) };
        Ok(self.commit(&task, length, heads, context)?.unwrap_or_default())
    }

    /// The changes that brought something back and that a writer at `heads` does not know.
    fn brought_back(&self, heads: &[ChangeHash]) -> Vec<ChangeHash> {
        let unheard_of = self.document.get_changes_meta(heads);
        let is_known = |hash: &ChangeHash| unheard_of.iter().all(|change| change.hash != *hash);
        let mut brought_back = Vec::new();
        for change in unheard_of.iter().filter(|change| ChangeMark::BringsBack.is_in(change.message.as_deref())) {
            if change.deps.iter().all(|hash| brought_back.contains(hash) || is_known(hash)) {
                brought_back.push(change.hash);
            }
        }
        brought_back
    }

    /// The fields and items that existed at `heads`, no longer exist, and were changed inside by one of `changes`. The
    /// first list has the items that were moved within their list, with their new indices. The second list has all
    /// others.
    fn removed_elsewhere(
        &self,
        heads: &[ChangeHash],
        changes: &[Change],
    ) -> Result<(Vec<ConflictEnd>, Vec<ConflictEnd>), Error> {
        let touched: BTreeSet<ObjId> = changes.iter().flat_map(touched).collect();
        let (mut moved, mut gone) = (Vec::new(), Vec::new());
        if touched.is_empty() {
            return Ok((moved, gone));
        }
        let present = self.objects(None);
        let missing: Vec<_> = touched.iter().filter(|object| !present.0.contains_key(object)).collect();
        if missing.is_empty() {
            return Ok((moved, gone));
        }
        let past = self.objects(Some(heads));
        let outermost = |object| past.outwards(object).take_while(|(id, _)| !present.0.contains_key(id)).last();
        let mut steps = 0;
        let mut spend = |more: usize| {
            steps += more;
            within("the steps to bring back removed values", steps, REMOVED_STEPS_MAX)
        };
        let mut removed = BTreeMap::new();
        for (object, place) in missing.into_iter().filter_map(outermost).collect::<BTreeMap<_, _>>() {
            let path = past.path(object);
            spend(path.iter().map(String::len).sum())?;
            removed.insert(path, place.clone());
        }
        if removed.is_empty() {
            return Ok((moved, gone));
        }
        let read = |heads| Ok::<_, Error>(Value::Object(self.reader(heads).walk(Order::Lww)?.settle(&|_| None)));
        let (then, now) = (read(Some(heads))?, read(None)?);
        for (path, (container, property)) in removed {
            let Some(value) = lookup(&then, &path).cloned() else { continue };
            // The item was moved if its list has another one that describes the same thing.
            let list = present.path(&container);
            let items = lookup(&now, &list).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
            spend(items.len())?;
            match items.iter().position(|other| is_same(other, &value)) {
                Some(at) => {
                    let path = [list, vec![at.to_string()]].concat();
                    moved.push(ConflictEnd { container, property: Prop::Seq(at), path, value: Some(value) });
                }
                None => gone.push(ConflictEnd { container, property, path, value: Some(value) }),
            }
        }
        Ok((moved, gone))
    }

    /// The objects at `heads`, or the present ones. Of the present ones, every candidate of a conflict counts, also one that
    /// the view does not show. Automerge can find the parents of an object too, but reads a whole list for each item.
    fn objects(&self, heads: Option<&[ChangeHash]>) -> Objects {
        let reader = self.reader(heads);
        let (mut objects, mut unread) = (BTreeMap::new(), vec![(ROOT, ObjType::Map)]);
        while let Some((container, kind)) = unread.pop() {
            for (property, has_conflict, shown) in nested(reader, &container, kind) {
                let values =
                    if has_conflict && heads.is_none() { reader.all(&container, &property) } else { vec![shown] };
                for (value, id) in values {
                    let Found::Object(kind) = value else { continue };
                    unread.push((id.clone(), kind));
                    objects.insert(id, (container.clone(), property.clone()));
                }
            }
        }
        Objects(objects)
    }
}

/// The fields or items of a container that hold an object or a conflict. Each comes with whether it has a conflict, and
/// with the value that Automerge shows.
fn nested(reader: Reader<'_>, container: &ObjId, kind: ObjType) -> Vec<(Prop, bool, (Found<'static>, ObjId))> {
    let may_nest = |has_conflict: bool, value: &ValueRef<'_>| has_conflict || matches!(value, ValueRef::Object(_));
    match kind {
        ObjType::Text => Vec::new(),
        ObjType::List => reader
            .items(container)
            .filter(|item| may_nest(item.conflict, &item.value))
            .map(|item| (Prop::Seq(item.index), item.conflict, (item.value.clone().into_value(), item.id())))
            .collect(),
        ObjType::Map | ObjType::Table => reader
            .fields(container)
            .filter(|field| may_nest(field.conflict, &field.value))
            .map(|field| (Prop::from(&*field.key), field.conflict, (field.value.clone().into_value(), field.id())))
            .collect(),
    }
}

/// The objects of a document without the root, each with its container and its field or index there.
struct Objects(BTreeMap<ObjId, (ObjId, Prop)>);

impl Objects {
    /// An object and those around it, from the inside out.
    fn outwards<'a>(&'a self, object: &ObjId) -> impl Iterator<Item = (&'a ObjId, &'a (ObjId, Prop))> + use<'a> {
        let around = |(_, (container, _)): &(&ObjId, &(ObjId, Prop))| self.0.get_key_value(container);
        std::iter::successors(self.0.get_key_value(object), around).take(DOCUMENT_DEPTH_MAX)
    }

    fn path(&self, object: &ObjId) -> Vec<String> {
        let mut path: Vec<_> = self.outwards(object).map(|(_, (_, property))| property.to_string()).collect();
        path.reverse();
        path
    }
}

/// The changes that none of the others builds on.
fn tips(changes: &[ChangeMetadata<'_>]) -> Vec<ChangeHash> {
    let built_on: BTreeSet<_> = changes.iter().flat_map(|change| &change.deps).collect();
    changes.iter().map(|change| change.hash).filter(|hash| !built_on.contains(hash)).collect()
}

/// The objects that a change writes into, without the root.
fn touched(change: &Change) -> Vec<ObjId> {
    let object = |object| match object {
        ObjectId::Root => None,
        ObjectId::Id(OpId(counter, actor)) => Some(ObjId::Id(counter, actor, 0)),
    };
    change.decode().operations.into_iter().filter_map(|operation| object(operation.obj)).collect()
}
