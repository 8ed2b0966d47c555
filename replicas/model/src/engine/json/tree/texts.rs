//! The content of a Text. Automerge merges splices by character. If two writers have saved the whole text, their edits are
//! [replayed](crate::engine::json::replay) with a [three-way merge](crate::engine::json::text) instead. The same is needed if
//! they have written into different copies, or if a saved text moves or removes a line that a splice edits.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Merger;
use crate::engine::Error;
use crate::engine::json::actor::ActorKind;
use crate::engine::json::graph::Members;
use crate::engine::json::graph::registers::Site;
use crate::engine::json::limits::TEXT_BYTE_STEPS;
use crate::engine::json::provenance::{ContestedLines, Loser};
use crate::engine::json::replay::plan::{Base, Lineage, Link, Role};
use crate::engine::json::text;
use crate::engine::json::walk::Reader;
use crate::policy::Candidate;

#[derive(Debug)]
pub(crate) struct MergedText {
    pub(crate) text: String,
    pub(crate) latest: Site,
    /// Whether Automerge has this text in the container of `latest`.
    pub(crate) is_stored: bool,
    /// The lines that have lost a conflict that is still open.
    pub(crate) losers: Vec<Loser>,
    /// Those that the next edit would forget, because no change names them yet.
    pub(crate) unrecorded: Vec<Loser>,
}

impl Loser {
    fn winner(&self) -> &str {
        self.lines.as_ref().and_then(|lines| lines.winner.value.as_str()).unwrap_or_default()
    }

    /// The text as it would be if these lines had won.
    fn applied(&self, text: &str) -> String {
        text::merge(self.winner(), text, self.candidate.value.as_str().unwrap_or_default()).text
    }

    /// Whether an edit has changed the contested words.
    pub(crate) fn is_settled_by(&self, before: &str, after: &str) -> bool {
        let merged = text::merge(before, after, &self.applied(before));
        merged.text == after || merged.revives || !merged.collisions.is_empty()
    }
}

impl MergedText {
    /// The text with the writer and the time of the last edit that has won.
    pub(crate) fn winner(&self) -> Option<Candidate> {
        Some(Candidate { value: self.text.as_str().into(), ..self.losers.last()?.lines.as_ref()?.winner.clone() })
    }

    /// The text with the contested lines as they were before.
    pub(crate) fn ancestor(&self) -> String {
        let lines = self.losers.iter().filter_map(|loser| Some((loser.winner(), &loser.lines.as_ref()?.ancestor)));
        lines.fold(self.text.clone(), |text, (winner, ancestor)| text::merge(winner, &text, ancestor).text)
    }

    /// The whole text for each edit that has lost.
    pub(crate) fn candidates(&self) -> Vec<Candidate> {
        let by_one_edit = |one: &Loser, other: &Loser| {
            (one.candidate.time, &one.candidate.origin) == (other.candidate.time, &other.candidate.origin)
                && !text::share_a_line(&one.applied(&self.text), &other.applied(&self.text), &self.text)
        };
        let candidate = |losers: &[Loser]| {
            let value = losers.iter().fold(self.text.clone(), |text, loser| loser.applied(&text));
            (value != self.text).then(|| Candidate { value: value.into(), ..losers[0].candidate.clone() })
        };
        self.losers.chunk_by(by_one_edit).filter_map(candidate).collect()
    }
}

/// The edits that count in a Text, in the order of their changes.
struct Edits<'m, 'a> {
    merger: &'m Merger<'a>,
    all: Vec<Site>,
    /// The changes of those that no other one builds on.
    tips: Vec<usize>,
    /// The changes of those whose writers did not have exactly the earlier edits in their texts.
    blind: BTreeSet<usize>,
    /// Those of them whose writers also saw lines of another creation or life.
    foreign: BTreeSet<usize>,
}

impl Merger<'_> {
    pub(super) fn text(&self, register: usize, creations: &Members) -> Result<MergedText, Error> {
        let (graph, details) = (self.graph, self.graph.registers[register].details());
        let all: Vec<_> = details.text_edits.iter().copied().filter(|edit| self.counts_in(*edit, creations)).collect();
        let (mut firsts, mut blind, mut foreign) = (Vec::<Site>::new(), BTreeSet::new(), BTreeSet::new());
        for &edit in details.text_edits.iter().filter(|edit| graph.is_in(edit.change, &self.past)) {
            let mut follows = false;
            for &first in firsts.iter().filter(|first| graph.saw(edit.change, first.change)) {
                let (counts, is_seen) = (self.counts_in(first, creations), graph.sees(edit, first, register));
                blind.extend((counts != is_seen && self.counts_in(edit, creations)).then_some(edit.change));
                foreign.extend((!counts && is_seen).then_some(edit.change));
                follows |= graph.are_alike(first, edit);
            }
            firsts.extend((!follows).then_some(edit));
        }
        let tips = graph.latest(all.iter().map(|edit| edit.change));
        self.spend(details.text_edits.len() * (firsts.len() + tips.len()))?;
        let edits = Edits { merger: self, all, tips, blind, foreign };
        let mut merged = edits.merged(Site { container: creations[0], ..graph.containers[creations[0]].made })?;
        let recorded =
            details.losers.iter().filter(|(site, loser)| loser.lines.is_some() && self.counts_in(*site, creations));
        let earlier =
            recorded.clone().filter(|(site, _)| edits.continue_from(site.change)).map(|(_, loser)| loser.clone());
        let losers = merged.losers.drain(..).chain(earlier).map(|loser| (loser.id(), loser));
        let is_settled = |id| graph.settled.range((id, 0)..=(id, usize::MAX)).any(|(_, by)| self.counts(*by));
        let open = losers.filter(|(id, _)| !is_settled(*id));
        let open: BTreeMap<_, _> =
            open.map(|(id, loser)| ((loser.candidate.time, id, loser.winner().to_owned()), loser)).collect();
        merged.losers = open.into_values().collect();
        self.spend(merged.losers.len() * merged.text.len())?;
        let is_recorded = |loser: &Loser| {
            recorded.clone().any(|(site, known)| {
                known == loser
                    && (edits.tips.iter().all(|tip| graph.saw(site.change, *tip)) || edits.continue_from(site.change))
            })
        };
        merged.unrecorded = merged.losers.iter().filter(|loser| !is_recorded(loser)).cloned().collect();
        Ok(merged)
    }

    /// Whether `edits` have left words in a text.
    pub(super) fn has_new_words(&self, now: &MergedText, creations: &Members, edits: &BTreeSet<usize>) -> bool {
        let all =
            self.graph.registers[self.graph.containers[creations[0]].register].details().text_edits.iter().copied();
        let all = all.filter(|edit| self.counts_in(*edit, creations));
        // A settlement is no edit, so it takes none back.
        let is_settled = all.clone().any(|site| {
            !self.graph.changes[site.change].is_edit && edits.iter().any(|edit| self.graph.saw(site.change, *edit))
        });
        let all = all.filter(|edit| edits.contains(&edit.change)).collect();
        let own = Edits { merger: self, all, tips: Vec::new(), blind: BTreeSet::new(), foreign: BTreeSet::new() };
        let losers = now.losers.iter().filter_map(|loser| loser.candidate.value.as_str());
        let present: BTreeSet<_> = losers.chain([&*now.text]).flat_map(|text| text::new_words("", text)).collect();
        own.all.iter().rev().any(|edit| match [Base::Before, Base::After].map(|base| own.value(base(edit.change))) {
            [Ok(before), Ok(after)] => {
                // Other lines have the same bullets and punctuation.
                let is_mark = |word: &&str| word.chars().all(|any| any.is_ascii_punctuation());
                let (marks, words): (Vec<_>, Vec<_>) = text::new_words(&before, &after).partition(is_mark);
                let written = if words.is_empty() { marks } else { words };
                written.into_iter().any(|word| is_settled || present.contains(word))
            }
            _ => true,
        })
    }
}

impl Edits<'_, '_> {
    fn site(&self, change: usize) -> Site {
        self.all[self.all.partition_point(|edit| edit.change < change)]
    }

    fn is_seen(&self, change: usize) -> bool {
        self.tips.iter().any(|tip| self.merger.graph.saw(*tip, change))
    }

    /// Whether somebody has edited the text as it was at a change. Until then, the replay finds the losers that this change
    /// has recorded, or better ones.
    fn continue_from(&self, change: usize) -> bool {
        let graph = self.merger.graph;
        let later = self.all.iter().map(|edit| edit.change).filter(|edit| *edit == change || !graph.saw(change, *edit));
        let later: Vec<_> = later.collect();
        let is_first = |at: usize| !later[..at].iter().any(|other| graph.saw(later[at], *other));
        (0..later.len()).any(|at| graph.saw(later[at], change) && is_first(at))
    }

    fn merged(&self, creation: Site) -> Result<MergedText, Error> {
        let (merger, graph) = (self.merger, self.merger.graph);
        let latest =
            self.tips.iter().copied().max_by_key(|tip| merger.time(*tip)).map_or(creation, |tip| self.site(tip));
        let container = &graph.containers[latest.container];
        let (losers, unrecorded) = (Vec::new(), Vec::new());
        let mut merged = MergedText { text: String::new(), latest, is_stored: false, losers, unrecorded };
        let is_saved = |edit: &&Site| {
            matches!(graph.changes[edit.change].writer, ActorKind::Put | ActorKind::Patch)
                || graph.containers[edit.container].made.change == edit.change
        };
        let one_saw_all =
            |changes: Vec<usize>| self.tips.iter().any(|tip| changes.iter().all(|change| graph.saw(*tip, *change)));
        let by_character = one_saw_all(self.all.iter().filter(is_saved).map(|edit| edit.change).collect());
        // Concurrent repairs insert the same characters twice.
        let is_in_one_text =
            self.tips.iter().all(|tip| self.site(*tip).container == latest.container && !self.blind.contains(tip))
                && one_saw_all(container.repairs.iter().copied().filter(|repair| self.is_seen(*repair)).collect());
        let is_common = |edit: &Site| self.tips.iter().all(|tip| graph.saw(*tip, edit.change));
        if is_in_one_text && self.all.iter().filter(is_saved).all(is_common) {
            let edits = graph.registers[container.register].details().text_edits.iter();
            let edits = edits.filter(|edit| edit.container == latest.container).map(|edit| &edit.change);
            merged.is_stored = edits.chain(&container.repairs).all(|change| self.is_seen(*change));
            merged.text = self.read(latest.container, (!merged.is_stored).then_some(&self.tips))?;
            return Ok(merged);
        }
        let needs_lines = self.replay(&mut merged, by_character && self.blind.is_empty())?;
        // Automerge knows where each splice was, and keeps the order of concurrent insertions when more of them arrive.
        if is_in_one_text && !needs_lines && merged.losers.is_empty() {
            let stored = self.read(latest.container, Some(&self.tips))?;
            if by_character || text::differ_in_order_only(&stored, &merged.text) {
                merged.text = stored;
            }
        }
        Ok(merged)
    }

    /// The base of a step. That of a new text is its first content, if a merged text began the same.
    fn base(&self, base: Base, merged: &[usize]) -> Result<String, Error> {
        let graph = self.merger.graph;
        let found = self.value(base)?;
        let Base::Before(change) = base else { return Ok(found) };
        let creates = |edit: &&Site| graph.containers[edit.container].made.change == edit.change;
        if found.is_empty() && creates(&&self.site(change)) {
            let own = self.value(Base::After(change))?;
            for other in
                self.all.iter().filter(creates).filter(|other| merged.iter().any(|last| graph.saw(*last, other.change)))
            {
                if self.value(Base::After(other.change))? == own {
                    return Ok(own);
                }
            }
        }
        Ok(found)
    }

    /// Returns whether the result depends on the identity of lines.
    fn replay(&self, merged: &mut MergedText, by_character: bool) -> Result<bool, Error> {
        let merger = self.merger;
        let link = |&Site { change, .. }: &Site| {
            let role = if self.blind.contains(&change) { Role::Blind } else { Role::Edit };
            Link { change, role, shown: None, continues: false }
        };
        let plan = Lineage::new(&merger.pasts, self.all.iter().map(link)).plan(merger.scope());
        let Some(mut latest) = plan.start.or(plan.steps.first().map(|step| step.last)) else { return Ok(false) };
        let (mut included, mut needs_lines) = (Vec::from_iter(plan.start), false);
        merged.text = plan.start.map(|start| self.value(Base::After(start))).transpose()?.unwrap_or_default();
        for step in plan.steps {
            let mut edit = [self.base(step.base, &included)?, self.value(Base::After(step.last))?];
            if self.foreign.contains(&step.last) {
                edit = text::without_other_lines(&edit, &merged.text);
            }
            let [base, incoming] = edit;
            let mut sides = [(latest, std::mem::take(&mut merged.text)), (step.last, incoming)];
            sides.sort_by_key(|(change, _)| merger.time(*change));
            let [(loser, earlier), (winner, later)] = sides;
            let mut result = text::merge(&base, &earlier, &later);
            if by_character && !result.displaces {
                result =
                    text::Merged { text: text::merge_characters(&base, &earlier, &later), ..text::Merged::default() };
            }
            needs_lines |= result.displaces || result.is_intricate;
            included.push(step.last);
            merged.losers.extend(result.collisions.into_iter().map(|collision| Loser {
                is_own: false,
                candidate: merger.candidate(loser, Value::String(collision.lost)),
                lines: Some(ContestedLines {
                    ancestor: collision.base,
                    winner: merger.candidate(winner, collision.shown.into()),
                }),
            }));
            (merged.text, latest) = (result.text, winner);
        }
        Ok(needs_lines)
    }

    /// A writer repairs a text before it edits it. So Automerge has what the writer saw, before and after the edit.
    fn value(&self, base: Base) -> Result<String, Error> {
        let (Base::Before(change) | Base::After(change)) = base;
        let (graph, number) = (self.merger.graph, self.site(change).container);
        let (container, creation) = (&graph.containers[number], graph.containers[number].creations[0]);
        match base {
            Base::After(_) => self.read(number, Some(&[change])),
            Base::Before(_) if container.made.change != change => {
                self.read(number, Some(&graph.changes[change].parents))
            }
            Base::Before(_) if creation == number => Ok(String::new()),
            // The change has copied the template.
            Base::Before(_) => self.read(creation, Some(&[graph.containers[creation].made.change])),
        }
    }

    fn read(&self, container: usize, heads: Option<&[usize]>) -> Result<String, Error> {
        let (graph, heads) = (self.merger.graph, heads.map(|heads| self.merger.graph.hashes(heads)));
        let text =
            Reader { heads: heads.as_deref(), ..self.merger.reader }.text(&graph.containers[container].operation);
        self.merger.spend(text.len() * TEXT_BYTE_STEPS)?;
        Ok(text)
    }
}
