//! Finds a small set of insertions and removals that turns one sequence into another. The algorithm is from Myers, "An
//! O(ND) difference algorithm and its variations" (1986), figure 2. It gives up after a number of steps, so its time is
//! bounded. Longer differences are found between anchors, as in Bram Cohen's patience diff.

use std::collections::BTreeMap;
use std::ops::Range;

use super::limits::{
    ANCHOR_CHARACTERS, ANCHOR_WORDS, CORRECTION_STEPS_MAX, DIFFERENCE_STEPS_MAX, KEPT_CHARACTERS_MIN,
    WORD_CHARACTERS_MAX,
};

/// One replacement. One of the ranges may be empty, but not both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Edit {
    /// The items of the old sequence that are removed.
    pub(super) old: Range<usize>,
    /// The items of the new sequence that are inserted instead.
    pub(super) new: Range<usize>,
}

impl Edit {
    /// The edit with its old range shifted by `old` items, and its new range by `new` items.
    pub(super) fn after(self, old: usize, new: usize) -> Self {
        Self { old: self.old.start + old..self.old.end + old, new: self.new.start + new..self.new.end + new }
    }
}

/// The work that all searches in the changed parts of one sequence share, since there can be thousands of them. A search
/// costs the square of its steps.
pub(super) struct StepBudget(usize);

impl Default for StepBudget {
    fn default() -> Self {
        Self(2 * DIFFERENCE_STEPS_MAX.pow(2))
    }
}

impl StepBudget {
    /// The steps that a search among this number of old and new items may take.
    pub(super) fn take(&mut self, items: usize) -> usize {
        let steps = DIFFERENCE_STEPS_MAX.min(self.0.isqrt()).min(items);
        self.0 -= steps.pow(2);
        steps
    }
}

/// The old and the new index of each item that the edits leave alone. `length` is that of the old sequence.
pub(super) fn kept(edits: &[Edit], length: usize) -> impl Iterator<Item = (usize, usize)> {
    let starts = std::iter::once((0, 0)).chain(edits.iter().map(|edit| (edit.old.end, edit.new.end)));
    let ends = edits.iter().map(|edit| edit.old.start).chain([length]);
    starts.zip(ends).flat_map(|((old, new), end)| (old..end).zip(new..))
}

/// The items of a part before each of these rising pairs, and after the last one. Both ranges may be empty.
pub(super) fn gaps(part: &Edit, pairs: &[(usize, usize)]) -> impl Iterator<Item = Edit> {
    let starts =
        std::iter::once((part.old.start, part.new.start)).chain(pairs.iter().map(|(old, new)| (old + 1, new + 1)));
    let ends = pairs.iter().copied().chain([(part.old.end, part.new.end)]);
    starts.zip(ends).map(|(start, end)| Edit { old: start.0..end.0, new: start.1..end.1 })
}

/// The edits that turn one text into another. Lines are compared first, then words, and then characters. Different lines
/// share words by chance, and different words letters. If those were kept, a concurrent edit would land in the wrong place.
pub(super) fn text_edits(old: &[char], new: &[char]) -> Vec<Edit> {
    let [old_lines, new_lines] = [old, new].map(|text| text.split_inclusive(|last| *last == '\n').collect::<Vec<_>>());
    let (old_starts, new_starts) = (starts(&old_lines), starts(&new_lines));
    let mut budgets = [StepBudget::default(), StepBudget::default()];
    let in_words = |changed: Edit| {
        let (from, to) = (old_starts[changed.old.start], new_starts[changed.new.start]);
        let found =
            word_edits(&old[from..old_starts[changed.old.end]], &new[to..new_starts[changed.new.end]], &mut budgets);
        found.into_iter().map(move |edit| edit.after(from, to))
    };
    let mut changed = anchored_edits(&old_lines, &new_lines, 1, DIFFERENCE_STEPS_MAX);
    // Empty lines are equal by chance.
    changed.dedup_by(|next, last| {
        let is_near =
            old_lines[last.old.end..next.old.start].iter().all(|line| line.iter().all(|any| any.is_whitespace()));
        if is_near {
            (last.old.end, last.new.end) = (next.old.end, next.new.end);
        }
        is_near
    });
    changed.into_iter().flat_map(in_words).collect()
}

fn word_edits(old: &[char], new: &[char], [for_words, budget]: &mut [StepBudget; 2]) -> Vec<Edit> {
    let (old_words, new_words) = (words(old), words(new));
    let (old_starts, new_starts) = (starts(&old_words), starts(&new_words));
    let steps_max = for_words.take(old_words.len() + new_words.len()).max(CORRECTION_STEPS_MAX);
    let in_characters = |changed: Edit| {
        let (from, to) = (old_starts[changed.old.start], new_starts[changed.new.start]);
        let (old, new) = (&old[from..old_starts[changed.old.end]], &new[to..new_starts[changed.new.end]]);
        let steps_max = budget.take(old.len() + new.len()).max(CORRECTION_STEPS_MAX);
        let found = without_chance_matches(old, anchored_edits(old, new, ANCHOR_CHARACTERS, steps_max));
        found.into_iter().map(move |edit| edit.after(from, to))
    };
    anchored_edits(&old_words, &new_words, ANCHOR_WORDS, steps_max).into_iter().flat_map(in_characters).collect()
}

/// Joins edits that have only a few characters between them, unless all of them together are a small correction.
fn without_chance_matches(old: &[char], mut edits: Vec<Edit>) -> Vec<Edit> {
    if edits.iter().map(|edit| edit.old.len() + edit.new.len()).sum::<usize>() > CORRECTION_STEPS_MAX {
        edits.dedup_by(|next, last| {
            let between = &old[last.old.end..next.old.start];
            // Insertions into different lines stay apart, so that a concurrent one stays in its line.
            let keeps_lines = last.old.is_empty() && next.old.is_empty() && between.contains(&'\n');
            let is_near = between.len() < KEPT_CHARACTERS_MIN && !keeps_lines;
            if is_near {
                (last.old.end, last.new.end) = (next.old.end, next.new.end);
            }
            is_near
        });
    }
    edits
}

/// The words of a text, each with the white space after it.
pub(super) fn words(text: &[char]) -> Vec<&[char]> {
    let whole = text.chunk_by(|last, next| next.is_whitespace() || !last.is_whitespace());
    whole.flat_map(|word| word.chunks(if word.len() > WORD_CHARACTERS_MAX { 1 } else { word.len() })).collect()
}

/// The position of each piece of a text, and of its end.
fn starts(pieces: &[&[char]]) -> Vec<usize> {
    let ends = pieces.iter().scan(0, |end, piece| {
        *end += piece.len();
        Some(*end)
    });
    std::iter::once(0).chain(ends).collect()
}

/// Like [`edits`], but also finds differences of more than `steps_max` steps. Then it keeps anchors: runs of
/// `width` items that occur once in each sequence. The items between two anchors are replaced, except for their common
/// start and end. The time is O(n log n).
pub(super) fn anchored_edits<T: Ord>(old: &[T], new: &[T], width: usize, steps_max: usize) -> Vec<Edit> {
    let found = edits(old, new, steps_max);
    let [middle] = &found[..] else { return found };
    let (old, new) = (&old[middle.old.clone()], &new[middle.new.clone()]);
    if old.len() + new.len() <= steps_max {
        return found;
    }
    let (mut between, mut old_start, mut new_start) = (Vec::new(), 0, 0);
    for (old_end, new_end) in anchors(old, new, width).into_iter().chain([(old.len(), new.len())]) {
        // Anchors can overlap in the new sequence.
        if new_end >= new_start {
            let gap = edits(&old[old_start..old_end], &new[new_start..new_end], 0).pop();
            between.extend(gap.map(|gap| gap.after(middle.old.start + old_start, middle.new.start + new_start)));
            (old_start, new_start) = (old_end + width, new_end + width);
        }
    }
    between
}

/// The start of each anchor in the old and in the new sequence. Both rise.
fn anchors<T: Ord>(old: &[T], new: &[T], width: usize) -> Vec<(usize, usize)> {
    let mut places = BTreeMap::<&[T], (Vec<usize>, Vec<usize>)>::new();
    for (number, run) in old.chunks_exact(width).enumerate() {
        places.entry(run).or_default().0.push(number * width);
    }
    for (at, run) in new.windows(width).enumerate() {
        if let Some((_, in_new)) = places.get_mut(run).filter(|(_, in_new)| in_new.len() < 2) {
            in_new.push(at);
        }
    }
    let unique =
        |(in_old, in_new): (Vec<_>, Vec<_>)| (in_old.len() == 1 && in_new.len() == 1).then(|| (in_old[0], in_new[0]));
    longest_rising(places.into_values().filter_map(unique).collect())
}

/// As many of the pairs as possible in which both numbers rise. The first numbers must all differ.
pub(super) fn longest_rising(mut pairs: Vec<(usize, usize)>) -> Vec<(usize, usize)> {
    pairs.sort_unstable();
    // Patience sorting. `tops` has the last pair of the best subsequence of each length.
    let (mut tops, mut previous) = (Vec::<usize>::new(), Vec::new());
    for (index, (_, in_new)) in pairs.iter().enumerate() {
        let length = tops.partition_point(|top| pairs[*top].1 < *in_new);
        previous.push(tops[..length].last().copied());
        match tops.get_mut(length) {
            Some(top) => *top = index,
            None => tops.push(index),
        }
    }
    let longest = std::iter::successors(tops.last().copied(), |index| previous[*index]);
    let mut rising: Vec<_> = longest.map(|index| pairs[index]).collect();
    rising.reverse();
    rising
}

/// The edits that turn `old` into `new`, in the order of the sequences. Between two edits there is always an equal
/// item. If more than `steps_max` insertions and removals are needed, everything between the common start and the
/// common end is replaced. Time and memory grow with `steps_max` squared.
pub(super) fn edits<T: PartialEq>(old: &[T], new: &[T], steps_max: usize) -> Vec<Edit> {
    let prefix = old.iter().zip(new).take_while(|(a, b)| a == b).count();
    let (old, new) = (&old[prefix..], &new[prefix..]);
    let suffix = old.iter().rev().zip(new.iter().rev()).take_while(|(a, b)| a == b).count();
    let (old, new) = (&old[..old.len() - suffix], &new[..new.len() - suffix]);
    if old.is_empty() && new.is_empty() {
        return Vec::new();
    }
    let whole = Edit { old: 0..old.len(), new: 0..new.len() };
    let found = if old.is_empty() || new.is_empty() {
        vec![whole]
    } else {
        search(old, new, steps_max).unwrap_or_else(|| vec![whole])
    };
    found.into_iter().map(|edit| edit.after(prefix, prefix)).collect()
}

/// The furthest point on each diagonal. A diagonal is the number of old items used minus the number of new items used,
/// and a point on it is the number of old items used. `None` for a diagonal that was not reached.
struct Reach {
    steps_max: usize,
    furthest: Vec<Option<usize>>,
}

impl Reach {
    fn at(&self, diagonal: isize) -> Option<usize> {
        let index = diagonal.checked_add_unsigned(self.steps_max + 1)?;
        *self.furthest.get(usize::try_from(index).ok()?)?
    }

    fn set(&mut self, diagonal: isize, reach: Option<usize>) {
        let index = diagonal.checked_add_unsigned(self.steps_max + 1).and_then(|index| usize::try_from(index).ok());
        self.furthest[index.expect("diagonals stay within the steps")] = reach;
    }
}

/// The furthest point on a diagonal after one more step, and whether the step is an insertion. An insertion comes from
/// the diagonal above, a removal from the one below.
fn step(reach: &Reach, diagonal: isize, old_length: usize, new_length: usize) -> Option<(usize, bool)> {
    let insertion =
        reach.at(diagonal + 1).filter(|&used| used.checked_add_signed(-diagonal).is_some_and(|new| new <= new_length));
    let removal = reach.at(diagonal - 1).map(|used| used + 1).filter(|&used| used <= old_length);
    match (insertion, removal) {
        (Some(inserted), Some(removed)) if inserted >= removed => Some((inserted, true)),
        (_, Some(removed)) => Some((removed, false)),
        (Some(inserted), None) => Some((inserted, true)),
        (None, None) => None,
    }
}

fn search<T: PartialEq>(old: &[T], new: &[T], steps_max: usize) -> Option<Vec<Edit>> {
    let steps_max = steps_max.min(old.len() + new.len());
    let last = isize::try_from(old.len()).ok()?.checked_sub_unsigned(new.len())?;
    let mut reach = Reach { steps_max, furthest: vec![None; 2 * steps_max + 3] };
    // The first items differ and the last ones too, so at least one step is needed.
    reach.set(0, Some(0));
    let mut rounds = Vec::new();
    for steps in 1..=isize::try_from(steps_max).ok()? {
        let before = Reach { steps_max, furthest: reach.furthest.clone() };
        for diagonal in (-steps..=steps).step_by(2) {
            let reached =
                step(&before, diagonal, old.len(), new.len()).map(|(used, _)| follow(old, new, used, diagonal));
            reach.set(diagonal, reached);
        }
        rounds.push(before.furthest);
        if reach.at(last) == Some(old.len()) {
            return Some(trace_back(old.len(), new.len(), steps_max, rounds, last));
        }
    }
    None
}

/// Moves along a diagonal over all items that are equal in both sequences.
fn follow<T: PartialEq>(old: &[T], new: &[T], used: usize, diagonal: isize) -> usize {
    let new_used = used.checked_add_signed(-diagonal).expect("a step onto a diagonal stays within the new items");
    used + old[used..].iter().zip(&new[new_used..]).take_while(|(a, b)| a == b).count()
}

fn trace_back(
    old_length: usize,
    new_length: usize,
    steps_max: usize,
    rounds: Vec<Vec<Option<usize>>>,
    last: isize,
) -> Vec<Edit> {
    let (mut diagonal, mut edits) = (last, Vec::<Edit>::new());
    for furthest in rounds.into_iter().rev() {
        let before = Reach { steps_max, furthest };
        let (used, inserted) =
            step(&before, diagonal, old_length, new_length).expect("this step was taken on the way here");
        let new_used = used.checked_add_signed(-diagonal).expect("this step was taken on the way here");
        let edit = if inserted {
            diagonal += 1;
            Edit { old: used..used, new: new_used - 1..new_used }
        } else {
            diagonal -= 1;
            Edit { old: used - 1..used, new: new_used..new_used }
        };
        match edits.last_mut() {
            Some(next) if next.old.start == edit.old.end && next.new.start == edit.new.end => {
                next.old.start = edit.old.start;
                next.new.start = edit.new.start;
            }
            _ => edits.push(edit),
        }
    }
    edits.reverse();
    edits
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn applied(old: &[u8], new: &[u8], edits: &[Edit]) -> Vec<u8> {
        let mut result = old.to_vec();
        for edit in edits.iter().rev() {
            result.splice(edit.old.clone(), new[edit.new.clone()].iter().copied());
        }
        result
    }

    #[track_caller]
    fn check(old: &str, new: &str, expected: &[(Range<usize>, Range<usize>)]) {
        let found = edits(old.as_bytes(), new.as_bytes(), 100);
        let found: Vec<_> = found.into_iter().map(|edit| (edit.old, edit.new)).collect();
        assert_eq!(found, expected, "{old} to {new}");
    }

    #[test]
    fn edits_are_small() {
        check("abc", "abc", &[]);
        check("", "ab", &[(0..0, 0..2)]);
        check("ab", "", &[(0..2, 0..0)]);
        check("abcde", "abXde", &[(2..3, 2..3)]);
        check("abcdefg", "XbcdefY", &[(0..1, 0..1), (6..7, 6..7)]);
        check("abcdef", "bcdXef", &[(0..1, 0..0), (4..4, 3..4)]);
    }

    #[test]
    fn texts_keep_long_parts_of_changed_words_but_no_single_letters() {
        let removed = |old: &str, new: &str| {
            let found = text_edits(&old.chars().collect::<Vec<_>>(), &new.chars().collect::<Vec<_>>());
            found.into_iter().map(|edit| &old[edit.old]).collect::<String>()
        };
        assert_eq!(removed("tea. End", "three dark rolls. End"), "ea");
        assert_eq!(removed("see example.org now", "see https://example.org/docs.html now"), "");
        assert_eq!(removed("tea\nham\n", "tea, green\nham, sliced\n"), "");
        let lines = |end: &str| (0..300).map(|line| format!("this is line {line}{end}\n")).collect::<String>();
        assert_eq!(removed(&lines(""), &lines(";")), "");
    }

    #[test]
    fn with_too_many_steps_the_whole_middle_is_replaced() {
        let found = edits(b"-abcd-", b"-wabcdz-", 1);
        assert_eq!(found, [Edit { old: 1..5, new: 1..7 }]);
    }

    #[test]
    fn a_long_difference_keeps_the_items_between_its_parts() {
        let old: Vec<_> = (0..1_000).collect();
        let new: Vec<_> = (2_000..2_400).chain(0..500).chain(501..1_000).chain(3_000..3_400).collect();
        for width in [1, 16] {
            let found: Vec<_> = anchored_edits(&old, &new, width, DIFFERENCE_STEPS_MAX)
                .into_iter()
                .map(|edit| (edit.old, edit.new))
                .collect();
            assert_eq!(found, [(0..0, 0..400), (500..501, 900..900), (1_000..1_000, 1_399..1_799)]);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn anchored_edits_turn_the_old_sequence_into_the_new_one(
            old in proptest::collection::vec(0u8..12, 400..700),
            new in proptest::collection::vec(0u8..12, 400..700),
            width in 1usize..5,
        ) {
            prop_assert_eq!(applied(&old, &new, &anchored_edits(&old, &new, width, DIFFERENCE_STEPS_MAX)), new);
        }
    }

    proptest! {
        #[test]
        fn text_edits_turn_the_old_text_into_the_new_one(old in "( |a|b{1,40}){0,30}", new in "( |a|b{1,40}){0,30}") {
            let found = text_edits(&old.chars().collect::<Vec<_>>(), &new.chars().collect::<Vec<_>>());
            prop_assert_eq!(applied(old.as_bytes(), new.as_bytes(), &found), new.as_bytes());
        }

        #[test]
        fn edits_turn_the_old_sequence_into_the_new_one(
            old in proptest::collection::vec(0u8..4, 0..40),
            new in proptest::collection::vec(0u8..4, 0..40),
            steps in 0usize..90,
        ) {
            let found = edits(&old, &new, steps);
            prop_assert_eq!(applied(&old, &new, &found), new.clone());
            for pair in found.windows(2) {
                prop_assert!(pair[0].old.end < pair[1].old.start && pair[0].new.end < pair[1].new.start);
            }
        }
    }
}
