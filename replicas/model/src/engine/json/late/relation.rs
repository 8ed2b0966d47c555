//! Finds the changes of an old epoch that are late for a newer one.

use std::collections::{BTreeMap, BTreeSet};

use automerge::{ChangeHash, ChangeMetadata};

use super::{OriginalId, with_changes};
use crate::engine::Error;
use crate::engine::json::JsonDocument;
use crate::engine::lineage::{EndedEpoch, EpochContent, EpochId, Lineage, OldEpoch, SharedDocument as _};

/// How an old epoch relates to a newer one.
pub(super) struct Relation<'a> {
    pub(super) old: &'a JsonDocument,
    pub(super) id: EpochId,
    /// The old changes that may be late, each after its dependencies.
    pub(super) changes: Vec<ChangeMetadata<'a>>,
    /// The changes that the newer epoch did not have at its start.
    pub(super) late: BTreeMap<ChangeHash, OriginalId>,
    /// The changes that belong to the document of the newer epoch, and not to another one with the same key.
    pub(super) continued: BTreeSet<ChangeHash>,
    /// The writes with which the newer epoch began, beyond those with which the old one did. `None` if the lineages do not tell.
    start: Option<EpochContent>,
}

impl<'a> Relation<'a> {
    /// `None` if it is not known which changes of the old epoch are late.
    pub(super) fn of(newer: &JsonDocument, lineage: &Lineage, epoch: OldEpoch<'a>) -> Result<Option<Self>, Error> {
        let ended = lineage.ended()?;
        let past = epoch.lineage.ended()?;
        let id = epoch.id_among(&ended);
        let is_ancestor = epoch.among(&ended).is_some();
        let Some(old) = epoch.document.as_json().map(|old| &*old) else { return Ok(None) };
        let mut old_start = Vec::new();
        if !is_ancestor {
            // Another home has begun the old epoch. That does no harm if the newer document has all that it began with.
            let known = newer.content(lineage.id())?.with(&ended);
            let mut recorded =
                past.iter().filter(|it| ended.first().is_some_and(|first| first.number <= it.number)).peekable();
            if recorded.peek().is_none() || !recorded.all(|it| it.content.is_in(&known)) {
                return Ok(None);
            }
            old_start = old.at(epoch.lineage.start())?.heads;
        }
        let inherited = EpochContent::default().with(&ended);
        let changes = old.document.get_changes_meta(&old_start);
        let start = newer.at(lineage.start())?;
        let is_purged =
            start.deleted || ended.iter().any(|it| it.number >= epoch.number && it.content.deletes.is_some());
        let recreated_ms = newer.fork(&start.heads)?.recreated_ms();
        let originals = changes.iter().filter_map(|change| Some((change.hash, OriginalId::of(change, id)?)));
        let late = BTreeMap::from_iter(originals.filter(|(_, original)| !original.is_in(&inherited)));
        let continued =
            old.continued_changes(&late.keys().copied().collect(), |began_ms| !is_purged && began_ms == recreated_ms);
        let is_common = |it: &EndedEpoch| {
            (it.number, it.id) == (epoch.number, id)
                || past.iter().any(|own| (own.number, own.id) == (it.number, it.id))
        };
        let start = ended.iter().rposition(is_common).map(|common| EpochContent::written(&ended[common..], &past));
        Ok(Some(Self { old, id, changes, late, continued, start }))
    }

    /// Whether the old document at these heads has all writes with which the newer epoch began.
    pub(super) fn has_seen_start(&self, heads: &[ChangeHash]) -> bool {
        let later = self.unseen_by(heads);
        let past = Vec::from_iter(self.changes.iter().filter(|change| !later.contains(&change.hash)).cloned());
        self.start.as_ref().is_some_and(|start| start.is_in(&with_changes(EpochContent::default(), &past, self.id)))
    }

    pub(super) fn without_copy(&self, copies: &BTreeMap<OriginalId, ChangeHash>) -> Vec<ChangeHash> {
        self.late.iter().filter(|(_, original)| !copies.contains_key(original)).map(|(hash, _)| *hash).collect()
    }

    /// The changes that are not in the past of one that has arrived. A change without a copy in that past needed none. Copying it
    /// now would undo the later one, as it would then be concurrent with it.
    pub(super) fn pending(&self, has_arrived: impl Fn(OriginalId) -> bool) -> BTreeSet<ChangeHash> {
        let arrived = self.changes.iter().filter(|change| OriginalId::of(change, self.id).is_some_and(&has_arrived));
        self.unseen_by(&Vec::from_iter(arrived.map(|change| change.hash)))
    }

    fn unseen_by(&self, heads: &[ChangeHash]) -> BTreeSet<ChangeHash> {
        self.old.document.get_changes_meta(heads).iter().map(|change| change.hash).collect()
    }
}
