//! Finds what a writer has done to each line of a text.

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
    /// Its place has a line without any of its words. That may be a correction or another thing, so it takes no edits.
    Replaced(usize),
    Moved(usize),
}

impl Fate {
    pub(super) fn lines(&self) -> Range<usize> {
        match self {
            Self::Removed => 0..0,
            Self::Kept(lines) => lines.clone(),
            Self::Replaced(line) | Self::Moved(line) => *line..line + 1,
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
    fn new(lines: &[&'t str], number: usize, part: usize) -> Self {
        let words: BTreeSet<_> = words(lines[number]).into_iter().map(|word| word.text).collect();
        Self { number, part, weight: words.iter().map(|word| weight(word)).sum(), words }
    }

    fn shared(&self, other: &Self) -> usize {
        self.words.intersection(&other.words).map(|word| weight(word)).sum()
    }

    /// `None` for different lines.
    fn likeness(&self, other: &Self) -> Option<usize> {
        let shared = self.shared(other);
        let percent = 200 * shared / (self.weight + other.weight);
        let is_edited = percent >= EDITED_PERCENT || shared == self.weight.min(other.weight);
        (percent >= MOVED_PERCENT || (is_edited && self.part == other.part)).then_some(percent)
    }
}

impl<'t> Side<'t> {
    pub(super) fn new(base: &[&str], text: &'t str) -> Self {
        let lines: Vec<_> = text.split_terminator('\n').collect();
        let mut parts = anchored_edits(base, &lines, 1, DIFFERENCE_STEPS_MAX);
        let (fates, added) = (vec![Fate::Removed; base.len()], vec![Vec::new(); base.len() + 1]);
        let mut side =
            Self { lines, fates, added, joined: Vec::new(), is_one_line: base.len() == 1 && !text.contains('\n') };
        kept(&parts, base.len()).for_each(|(old, new)| side.fates[old] = Fate::Kept(new..new + 1));
        let mut budget = StepBudget::default();
        let is_wrapped =
            |part: &mut Edit| is_wrapped(&base[part.old.clone()], &side.lines[part.new.clone()], &mut budget);
        for Edit { old, new } in parts.extract_if(.., is_wrapped) {
            side.fates[old.clone()].fill(Fate::Kept(0..0));
            side.fates[old.start] = Fate::Kept(new);
            side.joined.extend(old.skip(1));
        }
        let partners = partners(base, &side.lines, &parts);
        partners.iter().for_each(|(new, old)| side.fates[*old] = Fate::Moved(*new));
        for part in parts {
            let near = partners.range(part.new.clone()).filter(|(_, old)| part.old.contains(old));
            let edited = longest_rising(near.map(|(new, old)| (*old, *new)).collect());
            edited.iter().for_each(|(old, new)| side.fates[*old] = Fate::Kept(*new..new + 1));
            gaps(&part, &edited).for_each(|gap| side.add_gap(base, gap, &partners));
        }
        side
    }

    /// Lines without a partner may replace one another if there are equally many.
    fn add_gap(&mut self, base: &[&str], gap: Edit, partners: &BTreeMap<usize, usize>) {
        let old = gap.old.clone().filter(|old| self.fates[*old] == Fate::Removed && !base[*old].trim().is_empty());
        let new = gap.new.clone().filter(|new| !partners.contains_key(new) && !self.lines[*new].trim().is_empty());
        let (old, new): (Vec<_>, Vec<_>) = (old.collect(), new.collect());
        let mut pairs: Vec<_> = if old.len() == new.len() { old.into_iter().zip(new).collect() } else { Vec::new() };
        pairs.retain(|&(old, new)| {
            // One letter can be the tick of a checklist.
            if Changed::new(base, old, 0).shared(&Changed::new(&self.lines, new, 0)) > 1 {
                self.fates[old] = Fate::Kept(new..new + 1);
            } else if self.is_one_line || is_correction(base[old], self.lines[new]) {
                self.fates[old] = Fate::Replaced(new);
            }
            self.fates[old] != Fate::Removed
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

/// Whether a line is one number or word, and has got another number or spelling. Otherwise it is a new line.
fn is_correction(old: &str, new: &str) -> bool {
    let sole = |line| {
        let mut all =
            words(line).into_iter().filter(|word| weight(word.text) > 1 || word.text.contains(char::is_numeric));
        all.next().filter(|_| all.next().is_none()).map(|word| word.text.to_lowercase().chars().collect::<Vec<_>>())
    };
    sole(old).zip(sole(new)).is_some_and(|(old, new)| {
        let are_numbers = [&old, &new].iter().all(|word| !word.iter().any(|character| character.is_alphabetic()));
        are_numbers || 2 * kept(&edits(&old, &new, CORRECTION_STEPS_MAX), old.len()).count() > old.len()
    })
}

/// For changed lines of the side, the lines of the base that they are versions of.
fn partners(base: &[&str], lines: &[&str], parts: &[Edit]) -> BTreeMap<usize, usize> {
    let (mut old, mut new) = (Vec::new(), Vec::new());
    for (part, edit) in parts.iter().enumerate() {
        old.extend(edit.old.clone().map(|line| Changed::new(base, line, part)).filter(|line| line.weight > 0));
        new.extend(edit.new.clone().map(|line| Changed::new(lines, line, part)).filter(|line| line.weight > 0));
    }
    let mut equal = BTreeMap::<_, VecDeque<_>>::new();
    old.iter().for_each(|line| equal.entry(base[line.number]).or_default().push_back(line.number));
    let partner = |line: &Changed<'_>| Some((line.number, equal.get_mut(lines[line.number])?.pop_front()?));
    let mut partners: BTreeMap<_, _> = new.iter().filter_map(partner).collect();
    let mut taken: BTreeSet<_> = partners.values().copied().collect();
    old.retain(|line| !taken.contains(&line.number));
    new.retain(|line| !partners.contains_key(&line.number));
    // Among very many lines, only those at about the same place are compared.
    let reach = PAIRING_STEPS_MAX / (1 + old.iter().chain(&new).map(|line| line.words.len()).sum::<usize>());
    let mut pairs = Vec::new();
    for (at, line) in new.iter().enumerate() {
        for (other_at, other) in old.iter().enumerate().take(at + reach + 1).skip(at.saturating_sub(reach)) {
            let rank = |percent| (Reverse(percent), other.part != line.part, at.abs_diff(other_at));
            pairs.extend(other.likeness(line).map(|percent| (rank(percent), line.number, other.number)));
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
