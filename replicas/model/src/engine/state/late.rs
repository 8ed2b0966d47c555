//! Copies the late operations on a counter into a newer epoch. [`lineage`](crate::engine::lineage) has the rules.
//!
//! The copy of a writer's operations is the entry of another writer, `late-STREAM`, with the numbers of the originals and the
//! sums that the new epoch lacks. The engine cannot divide the states of other policies by writer, so their late operations
//! are refused.

use std::collections::BTreeMap;

use super::delta::{CausalState, StateDelta};
use super::seen::{Dot, VersionVector};
use super::{Counter, StateDocument, counter};
use crate::engine::lineage::{
    Copies, EpochContent, EpochId, Lineage, OldEpoch, SharedDocument, Stream, StreamEnd, StreamPosition, hash,
};
use crate::engine::reissue::{ChangeName, Duplicate, NamedWriter, Presence};
use crate::engine::{Author, Delta, Error, MergeDocument, Renewed, Version, WriteContext};
use crate::ids::Writer;
use crate::policy::{Chooser, MergePolicy};

const COPY_PREFIX: &str = "late-";
const COPY_SUFFIX: &str = "@link";
pub(super) const INDIVISIBLE: &str = "its merge policy cannot take operations apart";

fn stream_of(writer: &Writer, epoch: EpochId) -> Stream {
    let digits = writer.as_str().strip_prefix(COPY_PREFIX).and_then(|rest| rest.strip_suffix(COPY_SUFFIX));
    let copied = digits.and_then(|digits| hex::FromHex::from_hex(digits).ok());
    copied.map_or_else(|| Stream::of(epoch, writer.as_str().as_bytes()), Stream)
}

fn writer_of(stream: Stream) -> Writer {
    Writer::new(format!("{COPY_PREFIX}{}{COPY_SUFFIX}", hex::encode(stream.0))).expect("it is a valid id")
}

pub(super) fn content(held: &CausalState, id: EpochId, is_counter: bool) -> Result<EpochContent, Error> {
    let sums = if !is_counter || held.seen.is_empty() { BTreeMap::new() } else { counter::sums(&held.state)? };
    let end = |writer| {
        let (dot, sums) = (held.seen.of(writer)?, sums.get(writer).copied().unwrap_or_default());
        Some((stream_of(writer, id), StreamEnd((dot.incarnation, dot.sequence), sums)))
    };
    // The sums count from the last reset.
    let [covered, behind] = [&held.covered, &held.behind].map(|it| it.only(it.replicas()).version().0);
    let deletes = (!covered.is_empty()).then(|| u64::from_be_bytes(hash(&[&covered, &behind])));
    Ok(EpochContent { streams: held.seen.replicas().filter_map(end).collect(), deletes, ..EpochContent::default() })
}

fn held_by(document: &dyn MergeDocument) -> Result<CausalState, Error> {
    let saved = document.save();
    if saved.is_empty() { Ok(CausalState::default()) } else { CausalState::decode("the document's state", &saved) }
}

/// Whether a whole state has no content left, see [`SharedDocument::purge`].
#[must_use]
pub fn is_purged(state: &Delta) -> bool {
    StateDelta::decode(state).is_ok_and(|state| state.held.writers().next().is_none())
}

fn minus(sums: [u64; 2], less: [u64; 2]) -> Option<[u64; 2]> {
    Some([sums[0].checked_sub(less[0])?, sums[1].checked_sub(less[1])?])
}

impl ChangeName {
    /// The name of an operation in the state engine. `until` is the last incarnation of its edge as that writer.
    #[must_use]
    pub fn of_operation(writer: Writer, (incarnation, sequence): (u32, u64), until: u32) -> Self {
        Self { version: Dot { incarnation, sequence }.version_of(&writer), by: NamedWriter::State { writer, until } }
    }

    pub(in crate::engine) fn position(&self) -> Option<StreamPosition> {
        let dot = VersionVector::in_version(&self.version).ok()?.of(self.writer()?)?;
        Some((dot.incarnation, dot.sequence))
    }
}

impl StateDocument {
    pub(super) fn has_built_in(&self, policy: &dyn MergePolicy) -> bool {
        self.policy.digest().is_none() && self.policy.empty().ok() == policy.empty().ok()
    }

    pub(super) fn merge_streams(&mut self, streams: &BTreeMap<Stream, StreamEnd>) -> Result<Vec<Delta>, Error> {
        let mut seen = VersionVector::default();
        for (stream, &StreamEnd((incarnation, sequence), _)) in streams {
            seen.add(&writer_of(*stream), Dot { incarnation, sequence });
        }
        let state = counter::with_sums(streams.iter().map(|(stream, end)| (writer_of(*stream), end.0.0, end.1)));
        let held = CausalState { state_version: self.policy.state_version(), state, seen, ..CausalState::default() };
        Ok(self.merge_linked(&[StateDelta { made: None, held }.encode()])?.into_iter().collect())
    }
}

impl SharedDocument for StateDocument {
    fn content(&self, id: EpochId) -> Result<EpochContent, Error> {
        content(self.held.as_ref().unwrap_or(&CausalState::default()), id, self.has_built_in(&Counter))
    }

    fn inherits(&self, lineage: &Lineage, versions: &[Version]) -> Vec<bool> {
        let ended = lineage.ended().unwrap_or_default();
        let known = self.content(lineage.id()).unwrap_or_default().with(&ended);
        // Only edges keep counting in a new epoch, so only their numbers identify an operation.
        let has = |theirs: &VersionVector, writer: &Writer| {
            let dot = theirs.of(writer).filter(|_| writer.name() != crate::Origin::core());
            dot.is_some_and(|dot| {
                ended.iter().any(|it| known.has(stream_of(writer, it.id), (dot.incarnation, dot.sequence)))
            })
        };
        let is_known = |theirs: VersionVector| theirs.replicas().all(|writer| has(&theirs, writer));
        versions.iter().map(|version| VersionVector::in_version(version).is_ok_and(is_known)).collect()
    }

    fn copy_late(&mut self, lineage: &Lineage, old: OldEpoch<'_>, _: usize, _: Chooser<'_>) -> Result<Copies, Error> {
        let ended = lineage.ended()?;
        let Some(recorded) = old.among(&ended) else { return Ok(Copies::unrelated()) };
        let (inherited, mut late) = (
            EpochContent::default().with(&ended),
            content(&held_by(old.document)?, recorded.id, self.has_built_in(&Counter))?,
        );
        late.streams.retain(|stream, end| !inherited.has(*stream, end.0));
        if !self.has_built_in(&Counter) {
            return Ok(if late.streams.is_empty() { Copies::default() } else { Copies::refused(INDIVISIBLE) });
        }
        let mut is_reset = late.deletes != recorded.content.deletes && !late.streams.is_empty();
        for (stream, StreamEnd(_, sums)) in &mut late.streams {
            for epoch in ended.iter().filter(|epoch| epoch.number >= old.number) {
                let Some(StreamEnd(_, counted)) = epoch.content.streams.get(stream) else { continue };
                match minus(*sums, *counted).filter(|_| epoch.number == old.number || epoch.content.deletes.is_none()) {
                    Some(rest) => *sums = rest,
                    None => is_reset = true,
                }
            }
        }
        if is_reset {
            return Ok(Copies::refused("one cluster has reset the counter while another one counted"));
        }
        Ok(Copies { deltas: self.merge_streams(&late.streams)?, refusal: None })
    }

    fn find(&self, lineage: &Lineage, names: &[&ChangeName]) -> Vec<Presence> {
        let ended = lineage.ended().unwrap_or_default();
        let known = self.content(lineage.id()).unwrap_or_default().with(&ended);
        let seen = self.seen();
        let find = |name: &ChangeName| {
            let NamedWriter::State { writer, until } = &name.by else { return None };
            let earlier = ended.iter().filter_map(|epoch| Some(known.streams.get(&stream_of(writer, epoch.id))?.0));
            let (position, present) = (name.position()?, seen.of(writer).map(|it| (it.incarnation, it.sequence)));
            let (incarnation, _) = earlier.chain(present).filter(|end| *end >= position).min()?;
            Some(if incarnation <= *until { Presence::Present } else { Presence::Hidden })
        };
        names.iter().map(|name| find(name).unwrap_or(Presence::Absent)).collect()
    }

    fn duplicate(&self, before: &dyn MergeDocument, name: ChangeName) -> Result<Duplicate, Error> {
        self.effect_since(&held_by(before)?, name)
    }

    fn cancel(
        &mut self,
        before: &dyn MergeDocument,
        duplicates: &[Duplicate],
        context: &WriteContext<'_>,
        _: Chooser<'_>,
    ) -> Result<Copies, Error> {
        self.cancel_since(&held_by(before)?, duplicates, context)
    }

    fn purge(&mut self, author: &Author) -> Result<Option<Delta>, Error> {
        let Some(held) = self.held.as_ref().filter(|held| held.is_deleted()) else { return Ok(None) };
        let mut seen = held.seen.clone();
        seen.add(&author.origin, Dot::after(seen.of(&author.origin), author.incarnation));
        let (state_version, state, offset) =
            (self.policy.state_version(), self.policy.empty()?, self.offset_up_to(&seen));
        let (covered, behind) = (seen.clone(), seen.clone());
        self.held = Some(
            CausalState { state_version, state, seen, covered, behind, offset, ..CausalState::default() }.bounded()?,
        );
        self.delta(&Version::default()).map(Some)
    }

    fn renewed_anyway(&mut self, context: &WriteContext<'_>, chooser: Chooser<'_>) -> Result<Option<Renewed>, Error> {
        self.renewed(context, chooser)
    }
}
