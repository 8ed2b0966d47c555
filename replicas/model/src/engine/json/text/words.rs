//! Merges two versions of a line by words. A word ends at white space, so a price, a time or an address is one word.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{both, changed};
use crate::engine::json::difference::{Edit, anchored_edits, kept};
use crate::engine::json::limits::{ANCHOR_WORDS, DIFFERENCE_STEPS_MAX};

/// At the end of a word, each of these is a word of its own.
const PUNCTUATION: [char; 6] = ['.', ',', ';', ':', '!', '?'];

/// Two words are equal whatever space they have.
#[derive(Debug, Clone, Copy)]
pub(super) struct Word<'t> {
    /// The white space before it; `None` for the first word.
    space: Option<&'t str>,
    pub(super) text: &'t str,
}

impl PartialEq for Word<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

/// Thai, Lao, Burmese, Khmer, Chinese and Japanese have no spaces between words, so each character counts as one.
fn is_unspaced(character: char) -> bool {
    matches!(character, '\u{e00}'..='\u{eff}' | '\u{1000}'..='\u{109f}' | '\u{1780}'..='\u{17ff}'
        | '\u{2e80}'..='\u{9fff}' | '\u{ff01}'..='\u{ff0f}' | '\u{20000}'..='\u{323af}')
        && !character.is_numeric()
}

pub(super) fn words(text: &str) -> Vec<Word<'_>> {
    let (mut words, mut rest) = (Vec::new(), text);
    while let Some(first) = rest.trim_start().chars().next() {
        let (space, start) = rest.split_at(rest.len() - rest.trim_start().len());
        let end = start.find(|next: char| next.is_whitespace() || is_unspaced(next)).unwrap_or(start.len());
        let (run, after) = start.split_at(end.max(first.len_utf8()));
        let (text, marks) = run.split_at(run.trim_end_matches(PUNCTUATION).len().max(first.len_utf8()));
        words.push(Word { space: (!words.is_empty()).then_some(space), text });
        words.extend(marks.matches(PUNCTUATION).map(|text| Word { space: Some(""), text }));
        rest = after;
    }
    words
}

/// The letters and digits of a word.
pub(super) fn weight(word: &str) -> usize {
    word.chars().filter(|character| character.is_alphanumeric()).count()
}

/// The words that `after` has more often than `before`.
pub(crate) fn new_words<'t>(before: &'t str, after: &'t str) -> impl Iterator<Item = &'t str> {
    let mut counts = BTreeMap::<_, isize>::new();
    for (text, step) in [(before, -1), (after, 1)] {
        words(text).into_iter().for_each(|word| *counts.entry(word.text).or_default() += step);
    }
    counts.into_iter().filter(|(_, count)| *count > 0).map(|(word, _)| word)
}

/// One side's replacement of some words of the base.
struct Replacement<'w, 't> {
    side: usize,
    old: Range<usize>,
    new: &'w [Word<'t>],
}

impl Replacement<'_, '_> {
    /// Without spaces, only some distance shows that two edits are in different words. Two insertions both stay.
    fn may_share_a_word(&self, next: &Self) -> bool {
        let ends = [self.new.last(), next.new.first()];
        !(self.old.is_empty() && next.old.is_empty())
            && next.old.start <= self.old.end + 1
            && ends.iter().all(|word| word.is_some_and(|word| word.text.starts_with(is_unspaced)))
    }
}

/// Two numbers at one place are two answers to one question.
fn is_number(words: &[Word<'_>]) -> bool {
    words.first().is_some_and(|word| weight(word.text) > 0 && !word.text.contains(char::is_alphabetic))
}

/// Merges the base, the earlier and the later version. Returns the result if the earlier side wins its collisions, and if
/// the later one does. `None` if words would grow together.
pub(super) fn merge(texts: [&str; 3], revives: &mut bool) -> Option<[String; 2]> {
    let [original, sides @ ..] = texts.map(words);
    let (mut base, mut all) = (original.clone(), Vec::new());
    for (side, own) in sides.iter().enumerate() {
        let [old, new] = [&original, own].map(|words| words.iter().map(|word| word.text).collect::<Vec<_>>());
        let edits = anchored_edits(&old, &new, ANCHOR_WORDS, DIFFERENCE_STEPS_MAX);
        for (old, new) in kept(&edits, old.len()).filter(|(old, new)| own[*new].space != original[*old].space) {
            base[old].space = own[new].space.or(base[old].space);
        }
        for Edit { old, new } in edits {
            match old.len() == new.len() {
                true => all.extend(old.zip(new).map(|(old, new)| Replacement {
                    side,
                    old: old..old + 1,
                    new: &own[new..=new],
                })),
                false => all.push(Replacement { side, old, new: &own[new] }),
            }
        }
    }
    all.sort_by_key(|edit| (edit.old.start, edit.old.end));
    let (mut results, mut done, mut rest) = ([Vec::new(), Vec::new()], 0, &all[..]);
    while let [first, ..] = rest {
        let (mut old, mut count) = (first.old.clone(), 1);
        while let Some(next) = rest
            .get(count)
            .filter(|next| next.old.start < old.end || next.old == old || rest[count - 1].may_share_a_word(next))
        {
            (old.end, count) = (old.end.max(next.old.end), count + 1);
        }
        for (result, mut words) in results.iter_mut().zip(overlapping(&base, old.clone(), &rest[..count], revives)) {
            // A new word takes the line break that the other side has put before the old one.
            if let Some(first) =
                words.first_mut().filter(|first| !old.is_empty() && first.space == original[old.start].space)
            {
                first.space = base[old.start].space;
            }
            result.extend(base[done..old.start].iter().copied().chain(words));
        }
        (done, rest) = (old.end, &rest[count..]);
    }
    let before = changed(texts.map(|text| &text[..text.len() - text.trim_start().len()]));
    let after = changed(texts.map(|text| &text[text.trim_end().len()..]));
    let [lost, shown] =
        results.map(|result| Some([before, &line(&[&result, &base[done..]].concat())?, after].concat()));
    Some([lost?, shown?])
}

/// The words in place of `old` if the earlier side wins, and if the later one does.
fn overlapping<'t>(
    base: &[Word<'t>],
    old: Range<usize>,
    edits: &[Replacement<'_, 't>],
    revives: &mut bool,
) -> [Vec<Word<'t>>; 2] {
    let own = |side: usize| edits.iter().filter(move |edit| edit.side == side);
    let [earlier, later] = [0, 1].map(|side| {
        let (mut words, mut done) = (Vec::new(), old.start);
        for edit in own(side) {
            words.extend(base[done..edit.old.start].iter().chain(edit.new));
            done = edit.old.end;
        }
        [&words, &base[done..old.end]].concat()
    });
    let merged = match [0, 1].map(|side| own(side).any(|edit| !edit.new.is_empty())) {
        [false, false] => Vec::new(),
        [true, true] if old.is_empty() && !(is_number(&earlier) && is_number(&later)) => both(&earlier, &later),
        [true, true] if earlier != later => return [earlier, later],
        [is_earlier, is_later] => {
            *revives |= is_earlier != is_later && edits.iter().any(|edit| edit.side != edits[0].side);
            if is_later { later } else { earlier }
        }
    };
    [merged.clone(), merged]
}

fn line(wanted: &[Word<'_>]) -> Option<String> {
    let mut line = String::new();
    for Word { space, text } in wanted {
        if !line.is_empty() {
            line.push_str(space.unwrap_or(if text.starts_with(is_unspaced) { "" } else { " " }));
        }
        line.push_str(text);
    }
    (words(&line) == wanted).then_some(line)
}
