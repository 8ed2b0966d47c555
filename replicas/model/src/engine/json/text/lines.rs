//! Finds what a writer has done to each line of a text.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use super::words::{weight, words};
use crate::engine::json::difference::{Edit, StepBudget, anchored_edits, edits, gaps, kept, longest_rising};
use crate::engine::json::limits::{ANCHOR_WORDS, CORRECTION_STEPS_MAX, DIFFERENCE_STEPS_MAX, PAIRING_STEPS_MAX};

/// The share of their letters, in percent, that two lines need in common words to be versions of one line.
const EDITED_PERCENT: usize = 50;
/// The same for lines at different places.
const MOVED_PERCENT: usize = 66;
/// The share of their words that changed lines keep if they are only wrapped anew, split or joined.
const WRAPPED_PERCENT: usize = 75;

/// What became of a line of the base. The numbers are lines of the side.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fate {
    Removed,
    /// It may be edited. The first line of a paragraph that was wrapped anew has all lines, and the others have none.
    Kept(Range<usize>),
    Moved(usize),
}

impl Fate {
    pub(super) fn lines(&self) -> Range<usize> {
        match self {
            Self::Removed => 0..0,
            Self::Kept(lines) => lines.clone(),
            Self::Moved(line) => *line..line + 1,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Added {
    pub(super) line: usize,
    /// The line of the base, if it has moved here.
    pub(super) moved: Option<usize>,
}

pub(super) struct Side<'t> {
    pub(super) lines: Vec<&'t str>,
    pub(super) fates: Vec<Fate>,
    /// The lines that were added before each line of the base, and at its end.
    pub(super) added: Vec<Vec<Added>>,
    /// The lines of the base that belong to the one before them.
    pub(super) joined: Vec<usize>,
    /// The lines of the base whose partners may be corrections, or other things. They take no edits of the other side.
    pub(super) doubtful: BTreeSet<usize>,
    pub(super) has_repeats: bool,
    /// Whether the text is a title or the like, to which a merge should add no line.
    is_one_line: bool,
}

/// A line in a changed part of the text.
struct Changed<'t> {
    number: usize,
    part: usize,
    words: BTreeSet<&'t str>,
    weight: usize,
}

impl<'t> Changed<'t> {
    fn new(line: &'t str, number: usize, part: usize) -> Self {
        let words: BTreeSet<_> = words(line).into_iter().map(|word| word.text).collect();
        Self { number, part, weight: words.iter().map(|word| weight(word)).sum(), words }
    }

    fn shared(&self, other: &Self) -> usize {
        self.words.intersection(&other.words).map(|word| weight(word)).sum()
    }

    fn has_replaced_words(&self, other: &Self) -> bool {
        self.shared(other) < self.weight.min(other.weight)
    }

    /// `None` for different lines.
    fn likeness(&self, other: &Self, may_move: bool) -> Option<usize> {
        let percent =
            (200 * self.shared(other)).checked_div(self.weight + other.weight).filter(|shared| *shared > 0)?;
        let is_edited = self.part == other.part && (percent >= EDITED_PERCENT || !self.has_replaced_words(other));
        (is_edited || (may_move && percent >= MOVED_PERCENT)).then_some(percent)
    }
}

/// Lines with equal keys are the same line.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LineKey<'t> {
    line: Cow<'t, str>,
    /// For a line that occurs several times, a number for the last line before it that does not.
    section: Option<usize>,
}

/// A line without the tick of a checklist.
fn unticked(line: &str) -> Cow<'_, str> {
    let tick = ["[x]", "[X]"].into_iter().find(|tick| line.contains(tick));
    tick.map_or(line.into(), |tick| line.replacen(tick, "[ ]", 1).into())
}

fn keys<'t>(texts: [&[&'t str]; 2]) -> [Vec<LineKey<'t>>; 2] {
    let mut known = BTreeMap::new();
    for (side, line) in (0..2).flat_map(|side| texts[side].iter().map(move |line| (side, line))) {
        let number = known.len() + 1;
        known.entry(unticked(line)).or_insert((number, [0, 0])).1[side] += 1;
    }
    texts.map(|lines| {
        let mut section = 0;
        let key = |line: Cow<'t, str>| {
            let (number, counts) = known[&line];
            let is_repeated = counts.iter().any(|count| *count > 1);
            section = if is_repeated { section } else { number };
            LineKey { line, section: is_repeated.then_some(section) }
        };
        lines.iter().copied().map(unticked).map(key).collect()
    })
}

/// The lines that two new texts share, such as the headings of a form.
pub(super) fn common<'t>(one: &'t str, other: &'t str) -> Vec<Cow<'t, str>> {
    let [one, other] = [one, other].map(|text| text.split_terminator('\n').map(unticked).collect::<Vec<_>>());
    let parts = anchored_edits(&one, &other, 1, DIFFERENCE_STEPS_MAX);
    let shared: Vec<_> = kept(&parts, one.len()).map(|(line, _)| one[line].clone()).collect();
    // Otherwise two different texts would alternate by paragraph.
    if shared.iter().any(|line| weight(line) > 0) { shared } else { Vec::new() }
}

fn is_list_item(line: &str) -> bool {
    ["- ", "* ", "+ ", "[ ]", "[x]"].iter().any(|marker| line.trim_start().starts_with(marker))
}

impl<'t> Side<'t> {
    pub(super) fn new(base: &[&str], text: &'t str) -> Self {
        let lines: Vec<_> = text.split_terminator('\n').collect();
        let keys = keys([base, &lines]);
        let mut parts = anchored_edits(&keys[0], &keys[1], 1, DIFFERENCE_STEPS_MAX);
        let mut side = Self {
            lines,
            fates: vec![Fate::Removed; base.len()],
            added: vec![Vec::new(); base.len() + 1],
            joined: Vec::new(),
            doubtful: BTreeSet::new(),
            has_repeats: keys.iter().flatten().any(|key| key.section.is_some() && weight(&key.line) > 0),
            is_one_line: base.len() == 1 && !text.contains('\n'),
        };
        let mut partners: BTreeMap<_, _> = kept(&parts, base.len()).map(|(old, new)| (new, old)).collect();
        let mut budget = StepBudget::default();
        let is_wrapped =
            |part: &mut Edit| is_wrapped(&base[part.old.clone()], &side.lines[part.new.clone()], &mut budget);
        let (mut between, mut rest) = (Vec::new(), Edit { old: 0..base.len(), new: 0..side.lines.len() });
        for Edit { old, new } in parts.extract_if(.., is_wrapped) {
            between.push(Edit { old: rest.old.start..old.start, new: rest.new.start..new.start });
            (rest.old.start, rest.new.start) = (old.end, new.end);
            side.fates[old.clone()].fill(Fate::Kept(0..0));
            side.fates[old.start] = Fate::Kept(new);
            side.joined.extend(old.skip(1));
        }
        partners.extend(changed_partners(&keys, &parts));
        partners.iter().for_each(|(new, old)| side.fates[*old] = Fate::Moved(*new));
        for part in between.into_iter().chain([rest]) {
            let near = partners.range(part.new.clone()).filter(|(_, old)| part.old.contains(old));
            let staying = longest_rising(near.map(|(new, old)| (*old, *new)).collect());
            staying.iter().for_each(|(old, new)| side.fates[*old] = Fate::Kept(*new..new + 1));
            gaps(&part, &staying).for_each(|gap| side.add_gap(base, gap, &partners));
        }
        let is_far = |old: usize, new: usize| {
            let part = parts.get(parts.partition_point(|part| part.new.end <= new));
            part.is_some_and(|part| part.new.contains(&new) && !part.old.contains(&old))
        };
        for (new, old) in partners.into_iter().filter(|(new, old)| is_far(*old, *new)) {
            let [before, after] = [&keys[0][old], &keys[1][new]].map(|key| Changed::new(&key.line, 0, 0));
            side.doubtful.extend(before.has_replaced_words(&after).then_some(old));
        }
        side
    }

    /// The lines that have moved as parts of sections. What the other side has added after them moves along.
    pub(super) fn moved_sections(&self, base: &[&str]) -> BTreeSet<usize> {
        let together = |one: &usize, next: &usize| matches!((&self.fates[*one], &self.fates[*next]), (Fate::Moved(one), Fate::Moved(next)) if one + 1 == *next);
        let all: Vec<_> = (0..base.len()).collect();
        all.chunk_by(together).filter(|run| run.len() > 1 && !is_list_item(base[run[0]])).flatten().copied().collect()
    }

    /// Lines without a partner may replace one another if there are equally many.
    fn add_gap(&mut self, base: &[&str], gap: Edit, partners: &BTreeMap<usize, usize>) {
        let old = gap.old.clone().filter(|old| self.fates[*old] == Fate::Removed && !base[*old].trim().is_empty());
        let new = gap.new.clone().filter(|new| !partners.contains_key(new) && !self.lines[*new].trim().is_empty());
        let (old, new): (Vec<_>, Vec<_>) = (old.collect(), new.collect());
        let mut pairs: Vec<_> = if old.len() == new.len() { old.into_iter().zip(new).collect() } else { Vec::new() };
        pairs.retain(|&(old, new)| {
            let is_edited =
                Changed::new(&unticked(base[old]), old, 0).shared(&Changed::new(self.lines[new], new, 0)) > 1;
            let is_kept = is_edited || self.is_one_line || is_correction(base[old], self.lines[new]);
            if is_kept {
                self.fates[old] = Fate::Kept(new..new + 1);
                self.doubtful.extend((!is_edited).then_some(old));
            }
            is_kept
        });
        for Edit { old, new } in gaps(&gap, &pairs) {
            self.added[old.end].extend(new.map(|line| Added { line, moved: partners.get(&line).copied() }));
        }
    }

    /// A move out of joined lines, or between them, counts as a removal and a new line.
    pub(super) fn forget_moves(&mut self, joined: &BTreeSet<usize>) {
        for (place, added) in self.added.iter_mut().enumerate() {
            let is_joined = |line: &mut usize| [place, *line, *line + 1].iter().any(|line| joined.contains(line));
            for line in added.iter_mut().filter_map(|added| added.moved.take_if(is_joined)) {
                self.fates[line] = Fate::Removed;
            }
        }
    }

    /// The text that some lines of the base have become.
    pub(super) fn block(&self, block: Range<usize>) -> Option<String> {
        let mut lines = Vec::new();
        for old in block.clone() {
            lines.extend(self.added[old].iter().filter(|_| old > block.start).map(|added| self.lines[added.line]));
            lines.extend(&self.lines[self.fates[old].lines()]);
        }
        (!lines.is_empty()).then(|| lines.join("\n"))
    }
}

/// Whether a line has got other spaces, or is one word that was replaced. In a list, another word is another item, unless it
/// is spelled alike.
fn is_correction(old: &str, new: &str) -> bool {
    let sole = |line| {
        let mut all =
            words(line).into_iter().filter(|word| weight(word.text) > 1 || word.text.contains(char::is_numeric));
        all.next().filter(|_| all.next().is_none()).map(|word| word.text.to_lowercase().chars().collect::<Vec<_>>())
    };
    let is_bare = !is_list_item(old);
    let [one, other] = [old, new].map(|line| line.split_whitespace().collect::<String>());
    one == other
        || sole(old).zip(sole(new)).is_some_and(|(old, new)| {
            let are_numbers = [&old, &new].iter().all(|word| !word.iter().any(|character| character.is_alphabetic()));
            is_bare || are_numbers || 2 * kept(&edits(&old, &new, CORRECTION_STEPS_MAX), old.len()).count() > old.len()
        })
}

/// For changed lines of the side, the lines of the base that they are versions of.
fn changed_partners(keys: &[Vec<LineKey<'_>>; 2], parts: &[Edit]) -> BTreeMap<usize, usize> {
    let (mut old, mut new) = (Vec::new(), Vec::new());
    for (part, edit) in parts.iter().enumerate() {
        old.extend(edit.old.clone().map(|line| Changed::new(&keys[0][line].line, line, part)));
        new.extend(edit.new.clone().map(|line| Changed::new(&keys[1][line].line, line, part)));
    }
    let (mut partners, mut taken) = (BTreeMap::new(), BTreeSet::new());
    for by_section in [true, false] {
        let key = |side: usize, line: &Changed<'_>| {
            let LineKey { line: text, section } = &keys[side][line.number];
            (text, if by_section { Ok(section) } else { Err(line.part) })
        };
        let mut equal = BTreeMap::<_, VecDeque<_>>::new();
        old.iter().for_each(|line| equal.entry(key(0, line)).or_default().push_back(line.number));
        partners.extend(new.iter().filter_map(|line| Some((line.number, equal.get_mut(&key(1, line))?.pop_front()?))));
        taken.extend(partners.values().copied());
        old.retain(|line| !taken.contains(&line.number));
        new.retain(|line| !partners.contains_key(&line.number));
    }
    // Among very many lines, only those at about the same place are compared.
    let reach = PAIRING_STEPS_MAX / (1 + old.iter().chain(&new).map(|line| line.words.len()).sum::<usize>());
    let mut pairs = Vec::new();
    for (at, line) in new.iter().enumerate() {
        for (other_at, other) in old.iter().enumerate().take(at + reach + 1).skip(at.saturating_sub(reach)) {
            let rank = |percent| (Reverse(percent), other.part != line.part, at.abs_diff(other_at));
            pairs.extend(
                other
                    .likeness(line, keys[0][other.number].section.or(keys[1][line.number].section).is_none())
                    .map(|percent| (rank(percent), line.number, other.number)),
            );
        }
    }
    pairs.sort_unstable();
    for (_, new, old) in pairs {
        if !partners.contains_key(&new) && taken.insert(old) {
            partners.insert(new, old);
        }
    }
    partners
}

/// Whether words have flowed from one line into another.
fn is_wrapped(old: &[&str], new: &[&str], budget: &mut StepBudget) -> bool {
    fn numbered<'t>(lines: &[&'t str]) -> (Vec<&'t str>, Vec<usize>) {
        let all =
            lines.iter().enumerate().flat_map(|(at, line)| words(line).into_iter().map(move |word| (word.text, at)));
        all.filter(|(word, _)| weight(word) > 1 || !word.is_ascii()).unzip()
    }
    if old.len() * new.len() < 2 {
        return false;
    }
    let ((old, old_lines), (new, new_lines)) = (numbered(old), numbered(new));
    let edits = anchored_edits(&old, &new, ANCHOR_WORDS, budget.take(old.len() + new.len()));
    let lines: Vec<_> = kept(&edits, old.len()).map(|(old, new)| (old_lines[old], new_lines[new])).collect();
    100 * lines.len() >= WRAPPED_PERCENT * old.len()
        && lines.windows(2).any(|pair| (pair[0].0 == pair[1].0) != (pair[0].1 == pair[1].1))
}
