//! Folds text and splits it into words. Index entries consist of the results, so they must never change: all tables are those of
//! Unicode 16.0, and none is from the standard library.
//!
//! The word boundaries of UAX 29 would not do: they keep `l'eau` and `삼성TV` whole, so that neither `eau` nor `TV` finds them. Here,
//! each punctuation mark ends a word, and [`compounds`] adds the words that people write across one.

pub(crate) mod compounds;
mod spelling;

use std::ops::Range;

use caseless::Caseless as _;
use unicode_general_category::{GeneralCategory, get_general_category};
use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::{canonical_combining_class, compose};

use crate::limits::WORD_CHARS_MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WordKind {
    /// A word, or a pair of characters in a script without spaces.
    Whole,
    /// The second character of the last pair.
    Last,
    /// A character of a script without spaces that has no neighbour.
    Lone,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Separator,
    Spaced,
    Unspaced,
    /// Belongs to the character before it.
    Mark,
}

/// The text without case, accents and compatibility variants.
pub(crate) fn fold(text: &str) -> String {
    let (mut folded, mut rest) = (String::with_capacity(text.len()), text);
    while !rest.is_empty() {
        let ascii = rest.bytes().position(|byte| !byte.is_ascii()).unwrap_or(rest.len());
        folded.push_str(&rest[..ascii]);
        rest = &rest[ascii..];
        let (others, behind) = rest.split_at(rest.bytes().position(|byte| byte.is_ascii()).unwrap_or(rest.len()));
        let spaced = others.chars().flat_map(|character| {
            let space = stands_alone(character).then_some(' ');
            [space, Some(character), space]
        });
        // Case folding would make a letter of the Greek iota subscript.
        let decomposed = spaced.flatten().nfkd().filter(|character| *character != '\u{345}');
        decomposed.default_case_fold().nfkd().for_each(|character| push_plain(&mut folded, character));
        rest = behind;
    }
    folded.make_ascii_lowercase();
    folded
}

/// Whether a sign such as ™ or ½ decomposes into letters or digits that are no part of its neighbours.
fn stands_alone(character: char) -> bool {
    let is_sign =
        matches!(get_general_category(character), GeneralCategory::OtherSymbol | GeneralCategory::OtherNumber);
    character == 'ℹ' || (is_sign && character.nfkd().count() > 1)
}

fn push_plain(out: &mut String, character: char) {
    let plain = match character {
        'ø' => "o",
        'ł' => "l",
        'đ' | 'ð' => "d",
        'ħ' => "h",
        'ŧ' => "t",
        'ı' => "i",
        'æ' => "ae",
        'œ' => "oe",
        'þ' => "th",
        'ʼ' => "'",
        // Persian keyboards have another kaf and yeh, and Arabic and Persian have their own digits.
        '\u{6a9}' => "\u{643}",
        '\u{6cc}' => "\u{64a}",
        '\u{660}'..='\u{669}' | '\u{6f0}'..='\u{6f9}' => &"0123456789"[character as usize % 16..][..1],
        // A zero-width space ends a word. But in a script without spaces, users type across it.
        '\u{200b}' if !out.ends_with(has_no_spaces) => " ",
        // The okina, the grapheme joiner, the Arabic tatweel, and variation selectors.
        'ʻ' | '\u{34f}' | '\u{640}' | '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}' => "",
        // Apart from its voicing mark, か would be a prefix of が.
        '\u{3099}' | '\u{309a}'
            if let Some(voiced) = out.chars().next_back().and_then(|kana| compose(kana, character)) =>
        {
            out.pop();
            return out.push(voiced);
        }
        // Accents. The other combining classes are voicing marks, viramas and vowels, which tell words apart.
        _ if matches!(canonical_combining_class(character), 1..=7 | 10..=36 | 200..) => "",
        _ if get_general_category(character) == GeneralCategory::Format => "",
        _ => return out.push(character),
    };
    out.push_str(plain);
}

/// Visits the positions of the words in a folded text, in their order.
pub(crate) fn split(folded: &str, visit: &mut dyn FnMut(Range<usize>, WordKind)) {
    // The start of the word or character that is being read, and that of the unspaced character before it.
    let (mut class, mut start, mut before) = (Class::Separator, 0, None);
    for (at, character) in folded.char_indices().chain([(folded.len(), ' ')]) {
        let next = class_of(character);
        if next == Class::Mark || (next == class && class != Class::Unspaced) {
            continue;
        }
        let mut found = |from: usize, kind| visit(from..at, kind);
        if let Some(before) = before {
            found(before, WordKind::Whole);
        }
        match class {
            Class::Spaced => found(start, WordKind::Whole),
            Class::Unspaced if next != class => {
                found(start, if before.is_some() { WordKind::Last } else { WordKind::Lone })
            }
            _ => {}
        }
        (before, class, start) = ((next == class).then_some(start), next, at);
    }
}

/// The part of a word that counts.
pub(crate) fn shortened(word: &str) -> &str {
    let end = if word.len() > WORD_CHARS_MAX { word.char_indices().nth(WORD_CHARS_MAX) } else { None };
    end.map_or(word, |(end, _)| &word[..end])
}

fn class_of(character: char) -> Class {
    use GeneralCategory as Category;
    if character.is_ascii() {
        return if character.is_ascii_alphanumeric() { Class::Spaced } else { Class::Separator };
    }
    match get_general_category(character) {
        Category::NonspacingMark | Category::SpacingMark => Class::Mark,
        Category::OtherLetter | Category::ModifierLetter | Category::LetterNumber if has_no_spaces(character) => {
            Class::Unspaced
        }
        category if category.abbreviation().starts_with(['L', 'N']) => Class::Spaced,
        _ => Class::Separator,
    }
}

const fn has_no_spaces(character: char) -> bool {
    matches!(
        character,
        '\u{e00}'..='\u{eff}' // Thai, Lao
            | '\u{1000}'..='\u{109f}' // Myanmar
            | '\u{1780}'..='\u{17ff}' // Khmer
            | '\u{1950}'..='\u{1aaf}' // Tai scripts
            | '\u{1b00}'..='\u{1b7f}' // Balinese
            | '\u{3000}'..='\u{a4cf}' // kana, Han, Yi
            | '\u{a980}'..='\u{a9ff}' // Javanese, Myanmar
            | '\u{aa60}'..='\u{aadf}' // Myanmar, Tai Viet
            | '\u{f900}'..='\u{faff}' // Han
            | '\u{20000}'..='\u{3ffff}' // Han
    )
}
