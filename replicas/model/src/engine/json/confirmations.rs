//! A patch also writes the values that it leaves as its writer saw them. Such a *confirmation* beats an earlier write that the writer
//! has not seen. If a write rule forbids that, the core accepts the rest of the patch, and writes the overruled values again with their
//! own times.

use automerge::{Change, ChangeHash};
use serde_json::Value;

use super::JsonDocument;
use super::actor::ActorKind;
use super::bytes::{Changes, SeenHeads};
use super::chunk;
use super::marks::ChangeMark;
use super::replay::three_way::{differing, into_fields, lookup, same, set};
use crate::document::{self, View};
use crate::engine::{Author, Basis, Delta, Error, MergeDocument as _, Version, Write, WriteContext};
use crate::policy::Chooser;

/// A patch whose writer has not seen all changes of the document.
#[doc(hidden)]
pub struct ConcurrentPatch {
    change: Change,
    /// The heads of the document before the merge.
    before: Vec<ChangeHash>,
}

impl JsonDocument {
    /// The patch in a delta that was merged into the version `before`. This decodes no operation.
    #[doc(hidden)]
    #[must_use]
    pub fn concurrent_patch(&self, before: &Version, delta: &Delta) -> Option<ConcurrentPatch> {
        let before = self.at(before).ok()?.heads;
        let chunks = Changes::decode(delta).ok()?.chunks;
        let mut changes = chunks.iter().filter_map(|chunk| chunk::read(chunk).ok());
        let change = changes.rfind(|change| ChangeMark::of(change.actor_id(), change.message()) == ChangeMark::None)?;
        let is_concurrent = !before.iter().all(|head| change.deps().contains(head));
        (is_concurrent && ActorKind::of(change.actor_id()) == ActorKind::Patch)
            .then_some(ConcurrentPatch { change, before })
    }

    /// Gives the fields that a patch has only confirmed their `present` values again. `None` if there are none, if the patch consists
    /// only of confirmations, or if one of these fields had a conflict, which the write would end.
    ///
    /// # Errors
    /// The errors of a view and of a write. The document is unchanged.
    #[doc(hidden)]
    pub fn take_back_confirmations(
        &mut self,
        ConcurrentPatch { change, before }: &ConcurrentPatch,
        present: &View,
        author: &Author,
        chooser: Chooser<'_>,
    ) -> Result<Option<Delta>, Error> {
        let document_at = |heads: &[ChangeHash]| {
            let version = SeenHeads { heads: heads.to_vec(), ..SeenHeads::default() }.encode();
            Ok::<_, Error>(Value::from(self.view_at(&version, chooser)?.view.map(|view| view.object()).transpose()?))
        };
        let seen = document_at(change.deps())?;
        let patched = document_at(&[change.hash()])?;
        let viewed = self.view(chooser)?;
        let Some(merged) = viewed.view.filter(|_| seen != patched).map(|view| view.object()).transpose()? else {
            return Ok(None);
        };
        let present = Value::Object(present.object()?);
        let mut wanted = Value::Object(merged.clone());
        let are_objects =
            |_: &[String], values: [Option<&Value>; 2]| values.iter().all(|it| it.is_some_and(Value::is_object));
        let mut paths = differing([Some(&present), Some(&wanted)], &are_objects);
        paths.retain(|path| [&seen, &patched].iter().all(|own| same(lookup(own, path), lookup(&wanted, path))));
        if paths.is_empty() {
            return Ok(None);
        }
        let unmerged = self.fork(before)?;
        let conflicts = unmerged.open(chooser)?.conflicts;
        let is_restored = |inner: Vec<String>| paths.iter().any(|path| inner.starts_with(path));
        if conflicts.iter().any(|open| is_restored(document::steps(&open.conflict.path))) {
            return Ok(None);
        }
        let times = unmerged.last_writes(chooser);
        let time_ms = paths.iter().filter_map(|path| times.at(path)).map(|last| last.time_ms).max().unwrap_or_default();
        for path in &paths {
            set(&mut wanted, path, lookup(&present, path).cloned());
        }
        let write = Write::Put(into_fields(wanted).expect("only fields were set"));
        let context = WriteContext { author, time_ms, number: None, base: None, seen: Some(&merged) };
        self.apply_seen(&write, &context, Basis::new(chooser, viewed.fallback.is_none()))
    }
}
