//! The three-way merge of texts that were saved whole. Lines keep their identity when they are edited or moved (lines.rs).
//! A line that both sides have edited merges by words (words.rs). If both have changed the same word, the later side wins,
//! and the other one is reported. As in a list, an edit wins over a removal.

mod lines;
mod rebased;
mod words;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ops::Range;

use self::lines::{Added, Fate, Side};
pub(super) use self::rebased::with_edits;
pub(super) use self::words::new_words;
use super::difference::{Edit, edits, text_edits};
use super::limits::COLLISIONS_MAX;

#[derive(Debug, Default)]
pub(super) struct Merged {
    pub(super) text: String,
    pub(super) collisions: Vec<Collision>,
    /// Whether an edit has won over a removal.
    pub(super) revives: bool,
    /// Whether one side has moved or removed a line that the other one has edited.
    pub(super) displaces: bool,
    /// Whether lines have moved or repeat, so that their order matters beyond that of new lines.
    pub(super) is_intricate: bool,
}

/// Lines in which both sides have changed the same words.
#[derive(Debug)]
pub(super) struct Collision {
    pub(super) base: String,
    pub(super) shown: String,
    /// The same lines with the words of the earlier side.
    pub(super) lost: String,
}

/// The later side, unless only the earlier one has changed something.
fn changed<T: PartialEq>([base, earlier, later]: [T; 3]) -> T {
    if later == base { earlier } else { later }
}

pub(super) fn merge(base: &str, earlier: &str, later: &str) -> Merged {
    if earlier == base || later == base || earlier == later {
        return Merged { text: changed([base, earlier, later]).to_owned(), ..Merged::default() };
    }
    let common = if base.is_empty() { lines::common(earlier, later) } else { Vec::new() };
    let lines: Vec<_> = base.split_terminator('\n').chain(common.iter().map(|line| &**line)).collect();
    let mut sides = [earlier, later].map(|side| Side::new(&lines, side));
    // The lines that continue a paragraph which one side has wrapped anew.
    let joined: BTreeSet<_> = sides.iter().flat_map(|side| side.joined.iter().copied()).collect();
    sides.iter_mut().for_each(|side| side.forget_moves(&joined));
    let starts: Vec<_> = (0..=lines.len()).filter(|line| !joined.contains(line)).collect();
    let (mut merged, mut blocks) = (Merged::default(), vec![None; lines.len() + 1]);
    for pair in starts.windows(2) {
        blocks[pair[0]] = merged.block(&lines, &sides, pair[0]..pair[1]);
    }
    let mut result = arranged(&lines, &sides, &blocks, &starts);
    merged.is_intricate =
        sides.iter().any(|side| side.has_repeats || side.fates.iter().any(|fate| matches!(fate, Fate::Moved(_))));
    let ends_line = |text: &str| if text.is_empty() { base } else { text }.ends_with('\n');
    if result.last().is_some_and(|last| last.is_empty() || changed([base, earlier, later].map(ends_line))) {
        result.push("");
    }
    merged.text = result.join("\n");
    if merged.collisions.len() > COLLISIONS_MAX {
        let all = |part: fn(&Collision) -> &str| merged.collisions.iter().map(part).collect::<Vec<_>>().join("\n");
        merged.collisions =
            vec![Collision { base: all(|one| &one.base), shown: all(|one| &one.shown), lost: all(|one| &one.lost) }];
    }
    merged
}

/// The merged blocks and the new lines, in their order. Of two moves, the later one counts.
fn arranged<'t>(base: &[&str], sides: &[Side<'t>; 2], blocks: &'t [Option<String>], starts: &[usize]) -> Vec<&'t str> {
    let mover = |line: usize| sides.iter().rposition(|side| matches!(side.fates.get(line), Some(Fate::Moved(_))));
    let sections = sides.each_ref().map(|side| side.moved_sections(base));
    let is_carried = |number: usize, place: usize| {
        let is_taken =
            |line: usize| sections[1 - number].contains(&line) && matches!(sides[number].fates[line], Fate::Kept(_));
        place.checked_sub(1).is_some_and(is_taken)
            && sides[number].added[place].iter().all(|added| added.moved.is_none())
    };
    let added = |number: usize, place: usize| {
        let (mut lines, other) = (Vec::new(), &sides[1 - number]);
        for &Added { line, moved } in if is_carried(number, place) { &[][..] } else { &sides[number].added[place] } {
            match moved {
                None => lines.push(sides[number].lines[line]),
                Some(old) if mover(old) == Some(number) => {
                    let carried = if is_carried(1 - number, old + 1) { &other.added[old + 1][..] } else { &[] };
                    lines.extend(
                        blocks[old].as_deref().into_iter().chain(carried.iter().map(|added| other.lines[added.line])),
                    );
                }
                Some(_) => {}
            }
        }
        lines
    };
    let at = |start: &usize| {
        both(&added(0, *start), &added(1, *start))
            .into_iter()
            .chain(blocks[*start].as_deref().filter(|_| mover(*start).is_none()))
    };
    starts.iter().flat_map(at).collect()
}

/// Two insertions at one place. If one contains the other, that counts once.
fn both<T: PartialEq + Clone>(earlier: &[T], later: &[T]) -> Vec<T> {
    match edits(earlier, later, 0).pop() {
        Some(Edit { new, .. }) if new.is_empty() => earlier.to_vec(),
        Some(Edit { old, .. }) if !old.is_empty() => [earlier, later].concat(),
        _ => later.to_vec(),
    }
}

impl Merged {
    /// Merges a line, or a paragraph that was wrapped anew. `None` if it is removed.
    fn block(&mut self, lines: &[&str], sides: &[Side<'_>; 2], block: Range<usize>) -> Option<String> {
        let base = lines[block.clone()].join("\n");
        let is_doubtful = block.len() == 1 && sides.iter().any(|side| side.doubtful.contains(&block.start));
        let texts = sides.each_ref().map(|side| side.block(block.clone()));
        let is_edited = |side: usize| texts[side].as_ref().is_some_and(|text| *text != base);
        self.displaces |=
            (0..2).any(|side| is_edited(side) && !matches!(sides[1 - side].fates[block.start], Fate::Kept(_)));
        match texts {
            [None, None] => None,
            [Some(kept), None] | [None, Some(kept)] => {
                let revives = new_words(&base, &kept).next().is_some();
                self.revives |= revives;
                revives.then_some(kept)
            }
            [Some(earlier), Some(later)] if earlier == base || later == base || earlier == later => {
                Some(changed([base, earlier, later]))
            }
            [Some(earlier), Some(later)] => {
                let by_words =
                    if is_doubtful { None } else { words::merge([&base, &earlier, &later], &mut self.revives) };
                let [lost, shown] = by_words.unwrap_or([earlier, later]);
                self.collisions.extend((lost != shown).then(|| Collision { base, shown: shown.clone(), lost }));
                Some(shown)
            }
        }
    }
}

/// A text before and after an edit, without the old lines that `present` lacks.
pub(super) fn without_other_lines([before, after]: &[String; 2], present: &str) -> [String; 2] {
    let lines: Vec<_> = before.split_terminator('\n').collect();
    let [edited, present] = [after.as_str(), present].map(|side| Side::new(&lines, side));
    let old: BTreeSet<_> = (0..lines.len()).filter(|line| present.fates[*line] == Fate::Removed).collect();
    let new: BTreeSet<_> = old.iter().flat_map(|line| edited.fates[*line].lines()).collect();
    [(before, old), (after, new)].map(|(text, others)| {
        text.split_inclusive('\n').enumerate().filter(|(at, _)| !others.contains(at)).map(|(_, line)| line).collect()
    })
}

/// Merges as Automerge would: all insertions stay, and all removals count.
pub(super) fn merge_characters(base: &str, earlier: &str, later: &str) -> String {
    let base = Vec::from_iter(base.chars());
    let sides = [earlier, later].map(|text| Vec::from_iter(text.chars()));
    let mut all = Vec::new();
    for side in &sides {
        all.extend(text_edits(&base, side).into_iter().map(|edit| (edit.old, &side[edit.new])));
    }
    all.sort_by_key(|(old, _)| (old.start, old.end));
    let mut text = String::new();
    let mut done = 0;
    for (old, new) in all {
        text.extend(&base[done..done.max(old.start)]);
        text.extend(new);
        done = done.max(old.end);
    }
    text.extend(&base[done..]);
    text
}

/// Whether two texts have the same lines with the same words, in any order.
pub(super) fn differ_in_order_only(one: &str, other: &str) -> bool {
    fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
        let mut items: Vec<_> = items.collect();
        items.sort_unstable();
        items
    }
    let [one, other] = [one, other].map(|text| sorted(text.split('\n').map(|line| sorted(line.split(' ')))));
    one == other
}

/// Whether two versions of a text have changed the same line.
pub(super) fn share_a_line(one: &str, other: &str, base: &str) -> bool {
    let kept: BTreeSet<_> = one.lines().chain(other.lines()).collect();
    base.lines().any(|line| !kept.contains(line))
}
