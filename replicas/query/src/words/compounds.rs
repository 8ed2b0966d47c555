//! The words under which a text is found, and the terms that a typed text asks for.
//!
//! A *compound* is a run of words with a hyphen or an apostrophe between them. People type it with or without these, so it counts both
//! as its words and as one joined word. A decimal number counts as its parts too, but only the whole number is asked for.
//! The joined word of a number lacks the separators of its thousands.

use std::ops::Range;

use super::spelling::{begins_syllable, is_korean, respell};
use super::{WordKind, fold, has_no_spaces, shortened, split};

/// A document must have a word that matches one of the patterns.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Term {
    pub(crate) own: Pattern,
    /// The joined word of its compound.
    joined: Option<Pattern>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pattern {
    pub(crate) word: String,
    pub(crate) extent: Extent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    Whole,
    /// Further syllables may follow, because Korean attaches particles and endings to its words.
    Stem,
    Prefix,
}

struct Word {
    range: Range<usize>,
    kind: WordKind,
}

/// A respelled text with its words. A decimal number is one word.
struct Text {
    spelled: String,
    words: Vec<Word>,
}

/// Visits the words under which a text is found.
pub(crate) fn for_each_word(text: &str, visit: &mut dyn FnMut(&str)) {
    let text = Text::new(text);
    let mut found = |word: &str| visit(shortened(word));
    for compound in text.compounds() {
        for word in compound.iter().map(|word| text.of(word)) {
            found(word);
            if word.contains('.') {
                word.split('.').for_each(&mut found);
                // The number and the unit of 3.5mm.
                let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
                let runs = word.split(is_numeric).chain(word.split(|character| !is_numeric(character)));
                runs.filter(|run| !run.is_empty() && run.len() < word.len()).for_each(&mut found);
            }
        }
        // The article AB-1234-X is also asked for as ab1234.
        let beginning = compound.get(..2).filter(|_| compound.len() > 2);
        beginning
            .into_iter()
            .chain([compound])
            .filter_map(|words| text.joined(words))
            .for_each(|joined| found(&joined));
    }
    text.words.windows(2).filter_map(|two| text.pair_across_space(&two[0], &two[1])).for_each(|pair| found(&pair));
}

/// The terms of a typed text. The last one may be incomplete.
pub(crate) fn terms(text: &str) -> Vec<Term> {
    let text = Text::new(text);
    let pattern = |word: &str, extent| Pattern { word: shortened(word).to_owned(), extent };
    let last = text.words.iter().rfind(|word| word.kind != WordKind::Last).map(|word| &word.range);
    let mut terms = Vec::new();
    for compound in text.compounds() {
        let joined = text.joined(compound);
        let is_last = compound.iter().any(|word| Some(&word.range) == last);
        for word in compound.iter().filter(|word| word.kind != WordKind::Last) {
            let extent = match text.of(word) {
                _ if word.kind == WordKind::Lone || Some(&word.range) == last => Extent::Prefix,
                word if word.starts_with(is_korean) => Extent::Stem,
                _ => Extent::Whole,
            };
            let joined = joined.as_ref().map(|it| pattern(it, if is_last { Extent::Prefix } else { Extent::Whole }));
            terms.push(Term { own: pattern(text.of(word), extent), joined });
        }
    }
    terms
}

impl Term {
    pub(crate) fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        [&self.own].into_iter().chain(&self.joined)
    }

    pub(crate) fn matches(&self, word: &str) -> bool {
        self.patterns().any(|pattern| match pattern.extent {
            Extent::Whole => word == pattern.word,
            Extent::Stem => word.strip_prefix(&pattern.word).is_some_and(begins_syllable),
            Extent::Prefix => word.starts_with(&pattern.word),
        })
    }
}

impl Text {
    fn new(text: &str) -> Self {
        let spelled = respell(fold(text));
        let continues_number =
            |end: usize| matches!(spelled.as_bytes()[end - 1..], [b'0'..=b'9', b'.', b'0'..=b'9', ..]);
        let mut words = Vec::<Word>::with_capacity(spelled.len() / 4 + 1);
        split(&spelled, &mut |range, kind| match words.last_mut() {
            Some(last) if continues_number(last.range.end) => last.range.end = range.end,
            _ => words.push(Word { range, kind }),
        });
        Self { spelled, words }
    }

    fn of(&self, word: &Word) -> &str {
        &self.spelled[word.range.clone()]
    }

    /// `None` for pairs of characters that overlap.
    fn between(&self, one: &Word, next: &Word) -> Option<&str> {
        self.spelled.get(one.range.end..next.range.start)
    }

    /// Any other word is a compound by itself.
    fn compounds(&self) -> impl Iterator<Item = &[Word]> {
        self.words.chunk_by(|one, next| {
            matches!(self.between(one, next), Some("-" | "‐" | "'" | "’"))
                && ![one, next].iter().any(|word| self.of(word).starts_with(has_no_spaces))
        })
    }

    fn joined(&self, compound: &[Word]) -> Option<String> {
        // 3-5 is a range, and not 35.
        let is_range = |from: &str, to: &str| {
            (from.contains('.') || from.len() <= 2)
                && from.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
                && to.starts_with(|first: char| first.is_ascii_digit())
        };
        match compound {
            [word] => ungrouped(self.of(word)),
            [from, to] if is_range(self.of(from), self.of(to)) => None,
            words => Some(words.iter().map(|word| self.of(word)).collect()),
        }
    }

    /// Japanese and Chinese names are stored with a space or a middle dot, and typed without.
    fn pair_across_space(&self, one: &Word, next: &Word) -> Option<String> {
        if one.kind == WordKind::Whole || !matches!(self.between(one, next), Some(" " | "・")) {
            return None;
        }
        let first = self.of(next).chars().next().filter(|first| *first >= '\u{3000}' && has_no_spaces(*first))?;
        Some(format!("{}{first}", self.of(one)))
    }
}

/// Makes `12500.75` of `12.500.75`. `None` unless the word begins with digits in groups of three.
fn ungrouped(word: &str) -> Option<String> {
    let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
    let (first, rest) = word.split_once('.')?;
    let begins_number = first.len() <= 3 && digits(first) == first.len() && !first.starts_with('0');
    let groups = rest.split('.').take_while(|group| digits(group) == 3).count();
    (begins_number && groups > 0).then(|| word.replacen('.', "", groups))
}
