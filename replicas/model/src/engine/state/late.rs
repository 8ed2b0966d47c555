//! Copies the late operations on a counter into a newer epoch. [`lineage`](crate::engine::lineage) has the rules.
//!
//! The copy of a writer's operations is the entry of another writer, `late-STREAM`, with the numbers of the originals and the
//! sums that the new epoch lacks. The engine cannot divide the states of other policies by writer, so shared documents of
//! these keep their epoch.

use std::collections::BTreeMap;

use super::delta::{CausalState, StateDelta};
use super::seen::{Dot, VersionVector};
use super::{Counter, StateDocument, counter};
use crate::engine::lineage::{
    Copies, EpochContent, EpochId, Lineage, OldEpoch, SharedDocument, Stream, StreamEnd, hash,
};
use crate::engine::{Delta, Error, MergeDocument, Renewed, Version, WriteContext};
use crate::ids::{ClusterId, Writer};
use crate::policy::{Chooser, MergePolicy as _};

const COPY_PREFIX: &str = "late-";
const COPY_SUFFIX: &str = "@link";

fn stream_of(writer: &Writer, epoch: EpochId) -> Stream {
    let digits = writer.as_str().strip_prefix(COPY_PREFIX).and_then(|rest| rest.strip_suffix(COPY_SUFFIX));
    let copied = digits.and_then(|digits| hex::FromHex::from_hex(digits).ok());
    copied.map_or_else(|| Stream::of(epoch, writer.as_str().as_bytes()), Stream)
}

fn writer_of(stream: Stream) -> Writer {
    Writer::new(format!("{COPY_PREFIX}{}{COPY_SUFFIX}", hex::encode(stream.0))).expect("it is a valid id")
}

fn content(held: &CausalState, id: EpochId) -> Result<EpochContent, Error> {
    let sums = if held.seen.is_empty() { BTreeMap::new() } else { counter::sums(&held.state)? };
    let end = |writer| {
        let (dot, sums) = (held.seen.of(writer)?, sums.get(writer).copied().unwrap_or_default());
        Some((stream_of(writer, id), StreamEnd((dot.incarnation, dot.sequence), sums)))
    };
    // The sums count from the last reset.
    let [covered, behind] = [&held.covered, &held.behind].map(|it| it.only(it.replicas()).version().0);
    let deletes = (!covered.is_empty()).then(|| u64::from_be_bytes(hash(&[&covered, &behind])));
    Ok(EpochContent { streams: held.seen.replicas().filter_map(end).collect(), deletes })
}

fn held_by(document: &dyn MergeDocument) -> Result<CausalState, Error> {
    let saved = document.save();
    if saved.is_empty() { Ok(CausalState::default()) } else { CausalState::decode("the document's state", &saved) }
}

fn minus(sums: [u64; 2], less: [u64; 2]) -> Option<[u64; 2]> {
    Some([sums[0].checked_sub(less[0])?, sums[1].checked_sub(less[1])?])
}

fn refused(reason: &str) -> Error {
    Error::Refused { reason: reason.to_owned() }
}

impl StateDocument {
    fn is_counter(&self) -> bool {
        self.policy.digest().is_none() && self.policy.empty().ok() == Counter.empty().ok()
    }

    fn merge_streams(&mut self, streams: &BTreeMap<Stream, StreamEnd>) -> Result<Vec<Delta>, Error> {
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
        let counter = self.held.as_ref().filter(|_| self.is_counter());
        content(counter.ok_or_else(|| refused("its merge policy cannot take operations apart"))?, id)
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
        let Some(recorded) = old.among(&ended).filter(|_| self.is_counter()) else { return Ok(Copies::unrelated()) };
        let (inherited, mut late) =
            (EpochContent::default().with(&ended), content(&held_by(old.document)?, recorded.id)?);
        late.streams.retain(|stream, end| !inherited.has(*stream, end.0));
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

    fn cancel(
        &mut self,
        before: &dyn MergeDocument,
        changes: &[Version],
        complete: &[ClusterId],
        _: Chooser<'_>,
    ) -> Result<Vec<Delta>, Error> {
        // A set has an item once, however often it is added.
        if self.policy.digest().is_none() && !self.is_counter() {
            return Ok(Vec::new());
        }
        let id = EpochId::default();
        let (after, before) = (self.content(id)?, content(&held_by(before)?, id)?);
        let join = |all: VersionVector, version| VersionVector::in_version(version).map(|one| all.join(&one));
        let repeated = changes.iter().try_fold(VersionVector::default(), join)?;
        let sums = |stream| before.streams.get(&stream).map_or([0; 2], |end| end.1);
        let inverse = |writer: &Writer| {
            let (stream, cancelling) = (stream_of(writer, id), Stream::cancelling(writer.as_str().as_bytes()));
            let is_exact = after.deletes == before.deletes
                && self.seen().of(writer) == repeated.of(writer)
                && complete.iter().any(|cluster| Writer::edge(&writer.name(), *cluster) == *writer);
            let StreamEnd(position, total) = *after.streams.get(&stream).filter(|_| is_exact)?;
            let ([added, taken], earlier) = (minus(total, sums(stream))?, sums(cancelling));
            Some((cancelling, StreamEnd(position, [earlier[0].checked_add(taken)?, earlier[1].checked_add(added)?])))
        };
        let streams = repeated.replicas().map(inverse).collect::<Option<_>>();
        self.merge_streams(&streams.ok_or_else(|| refused("it is not known how much they have counted"))?)
    }

    fn renewed_anyway(&mut self, context: &WriteContext<'_>, chooser: Chooser<'_>) -> Result<Option<Renewed>, Error> {
        self.renewed(context, chooser)
    }
}
