//! Carries typed edits over to a text that others have edited. The edits of others are only a guess, made by a search for differences.
//!
//! That search cannot describe a move, and it matches some characters by chance. So an edit near a guessed removal goes to the
//! characters that its writer saw around it. In any case, an inserted word or tag stays out of the words and tags of others.

use std::cmp::Reverse;
use std::ops::{Range, RangeInclusive};

use crate::engine::json::difference::{Edit, kept, text_edits, words};
use crate::engine::json::limits::{CONTEXT_CHARACTERS_MIN, MOVE_CHARACTERS_MAX, WORD_CHARACTERS_MAX};

/// `present` with the edits that have turned `base` into `typed`. A search for differences finds them, unless they are `known`.
/// With `revives`, an edit brings its line back if others have removed that.
pub(in crate::engine::json) fn with_edits(
    [base, typed, present]: [&str; 3],
    known: Option<Vec<Edit>>,
    revives: bool,
) -> String {
    // If others have moved an edited line, the merge by lines follows it, as a direct sync does. But where both sides have changed
    // the same words, that merge drops the words of one side, and no conflict would list them here.
    let by_lines = super::merge(base, present, typed);
    if by_lines.displaces && by_lines.collisions.is_empty() && (revives || !by_lines.revives) {
        return by_lines.text;
    }
    let [base, typed, present] = [base, typed, present].map(|text| Vec::from_iter(text.chars()));
    let texts = Texts::new(&base, &present);
    // If both sides have removed one of two equal words, only their guesses agree on the word.
    let is_shared_removal = |edit: &Edit| edit.new.is_empty() && texts.is_replaced(&edit.old);
    let own = match known {
        Some(_) if typed.len() < base.len() && guessed_edits(&base, &typed).iter().all(is_shared_removal) => Vec::new(),
        Some(known) => known,
        None => guessed_edits(&base, &typed),
    };
    let mut is_removed = vec![false; present.len()];
    let mut insertions = Vec::new();
    for Edit { old, new } in own.into_iter().filter(|edit| !is_shared_removal(edit)) {
        let inserted = &typed[new];
        let place = texts.place_of(&old, inserted);
        // The removed characters may have moved together with their context.
        if texts.is_in_doubt(old.start) && present[place..].starts_with(&base[old.clone()]) {
            is_removed[place..place + old.len()].fill(true);
        } else {
            texts.remains_of(old).for_each(|at| is_removed[at] = true);
        }
        insertions.push((place, inserted));
    }
    insertions.sort_by_key(|(place, _)| *place);
    let remaining = |range: Range<usize>| range.filter(|at| !is_removed[*at]).map(|at| present[at]);
    let mut merged = String::new();
    let mut done = 0;
    for (place, inserted) in insertions {
        merged.extend(remaining(done..place));
        merged.extend(inserted);
        done = place;
    }
    merged.extend(remaining(done..present.len()));
    merged
}

/// A search finds `<b>` before `<i>` as `b><`, which has the same effect only until others edit `<i>`. Such insertions are moved back.
fn guessed_edits(old: &[char], new: &[char]) -> Vec<Edit> {
    let is_cut = |at: usize| Boundary::Symbols.is_at(new, at);
    let mut edits = text_edits(old, new);
    let mut kept_from = 0;
    for edit in &mut edits {
        let Range { start, end } = edit.new;
        let room = if edit.old.is_empty() { WORD_CHARACTERS_MAX.min(start.saturating_sub(kept_from)) } else { 0 };
        let mut steps = (0..=room).take_while(|step| *step == 0 || new[start - step] == new[end - step]);
        if let Some(step) = steps.find(|step| is_cut(start - step) && is_cut(end - step)) {
            *edit = Edit { old: edit.old.start - step..edit.old.end - step, new: start - step..end - step };
        }
        kept_from = edit.new.end + 1;
    }
    edits
}

/// The kind of position at which an insertion splits nothing.
#[derive(Clone, Copy)]
enum Boundary {
    /// For words that end with white space.
    WordStart,
    /// For words that begin with white space.
    WordEnd,
    /// Neither side is a letter, a digit or white space. In markup, this separates words.
    Symbols,
    Any,
}

impl Boundary {
    fn of(base: &[char], at: usize, inserted: &[char]) -> Self {
        let kind = match inserted {
            [.., last] if last.is_whitespace() => Self::WordStart,
            [first, ..] if first.is_whitespace() => Self::WordEnd,
            [] => Self::Any,
            _ => Self::Symbols,
        };
        let has_ends = kind.is_at(inserted, 0) && kind.is_at(inserted, inserted.len());
        if has_ends && kind.is_at(base, at) { kind } else { Self::Any }
    }

    fn is_at(self, text: &[char], at: usize) -> bool {
        let [left, right] = [text[..at].last(), text.get(at)];
        match self {
            Self::WordStart => left.is_none_or(|left| left.is_whitespace()),
            Self::WordEnd => right.is_none_or(|right| right.is_whitespace()),
            Self::Symbols => left.into_iter().chain(right).all(|it| !it.is_alphanumeric() && !it.is_whitespace()),
            Self::Any => true,
        }
    }
}

struct Texts<'t> {
    base: &'t [char],
    present: &'t [char],
    /// The edits that turn `base` into `present`.
    others: Vec<Edit>,
    /// The present position of each character of the base that these edits leave alone.
    kept: Vec<Option<usize>>,
}

impl<'t> Texts<'t> {
    fn new(base: &'t [char], present: &'t [char]) -> Self {
        let others = guessed_edits(base, present);
        let mut positions = vec![None; base.len()];
        kept(&others, base.len()).for_each(|(old, new)| positions[old] = Some(new));
        Self { base, present, others, kept: positions }
    }

    /// Whether one edit of others has removed exactly this range of the base.
    fn is_replaced(&self, old: &Range<usize>) -> bool {
        self.others.binary_search_by_key(&(old.start, old.end), |edit| (edit.old.start, edit.old.end)).is_ok()
    }

    /// The present positions of a removed range of the base. A whole word in which others have typed is left out: they may have
    /// replaced it by a word that shares some characters by chance.
    fn remains_of(&self, old: Range<usize>) -> impl Iterator<Item = usize> {
        let mut end = old.start;
        let pieces = words(&self.base[old]).into_iter().map(move |piece| {
            end += piece.len();
            end - piece.len()..end
        });
        let removed = pieces.filter(|piece| !(self.is_whole_word(piece) && self.is_retyped(piece)));
        removed.flatten().filter_map(|at| self.kept[at])
    }

    fn is_whole_word(&self, range: &Range<usize>) -> bool {
        let is_cut = |at| Boundary::WordStart.is_at(self.base, at) || Boundary::WordEnd.is_at(self.base, at);
        is_cut(range.start) && is_cut(range.end)
    }

    /// Whether others have inserted characters into a range of the base, or in place of some of its characters.
    fn is_retyped(&self, range: &Range<usize>) -> bool {
        let first = self.others.partition_point(|edit| edit.old.end <= range.start);
        self.others[first..].iter().take_while(|edit| edit.old.start < range.end).any(|edit| !edit.new.is_empty())
    }

    /// Whether others seem to have removed characters near a position of the base. They may only have moved them.
    fn is_in_doubt(&self, at: usize) -> bool {
        let first_near = self.others.partition_point(|edit| edit.old.end + WORD_CHARACTERS_MAX < at);
        let mut near = self.others[first_near..].iter().take_while(|edit| edit.old.start <= at + WORD_CHARACTERS_MAX);
        near.any(|edit| !edit.old.is_empty())
    }

    /// The position in the present text for the characters that replace a range of the base.
    fn place_of(&self, old: &Range<usize>, inserted: &[char]) -> usize {
        let at = old.start;
        let earlier = self.others.partition_point(|edit| (edit.old.start, edit.old.end) <= (at, old.end));
        let guess = self.others[..earlier].last().map_or(at, |last| last.new.end + at.saturating_sub(last.old.end));
        let boundary = Boundary::of(self.base, at, inserted);
        let fits = |place: &usize| boundary.is_at(self.present, *place);
        if fits(&guess) && !self.is_in_doubt(at) {
            return guess;
        }
        let by_context = self.place_by_context(at, around(self.present, guess).filter(fits));
        by_context.or_else(|| (guess.saturating_sub(WORD_CHARACTERS_MAX)..=guess).rev().find(fits)).unwrap_or(guess)
    }

    /// The one of these present positions that has the most of the characters around a position of the base. `None` if these
    /// characters are too few, or also occur elsewhere.
    fn place_by_context(&self, at: usize, places: impl Iterator<Item = usize>) -> Option<usize> {
        let Self { base, present, .. } = *self;
        let shared_with = |text: &[char], place: usize| {
            let before = base[..at].iter().rev().zip(text[..place].iter().rev());
            let after = base[at..].iter().zip(&text[place..]);
            [equal_pairs(before), equal_pairs(after)]
        };
        let mut places = Vec::from_iter(places.map(|place| (shared_with(present, place), place)));
        places.sort_by_key(|([before, after], _)| Reverse(before + after));
        let (&([before, after], place), others) = places.split_first()?;
        let in_base = around(base, at).filter(|other| *other != at).map(|other| shared_with(base, other));
        let mut rivals = others.iter().map(|(shared, _)| *shared).chain(in_base);
        let is_unique = rivals.all(|[rival_before, rival_after]| rival_before < before || rival_after < after);
        (is_unique && before + after >= CONTEXT_CHARACTERS_MIN).then_some(place)
    }
}

fn around(text: &[char], centre: usize) -> RangeInclusive<usize> {
    centre.saturating_sub(MOVE_CHARACTERS_MAX)..=text.len().min(centre + MOVE_CHARACTERS_MAX)
}

/// How many of the first pairs are equal, up to the length of a long word.
fn equal_pairs<'t>(pairs: impl Iterator<Item = (&'t char, &'t char)>) -> usize {
    pairs.take(WORD_CHARACTERS_MAX).take_while(|(one, other)| one == other).count()
}
