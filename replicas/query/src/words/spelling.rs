//! Gives one spelling to the characters that people type for each other. Only a search uses it, so `$folded` sorts as it always has.

use unicode_general_category::{GeneralCategory, get_general_category};
use unicode_normalization::UnicodeNormalization as _;

/// The keys that type each final consonant of Korean, from U+11A8 on.
const FINAL_CONSONANTS: [&str; 27] = [
    "ㄱ", "ㄲ", "ㄱㅅ", "ㄴ", "ㄴㅈ", "ㄴㅎ", "ㄷ", "ㄹ", "ㄹㄱ", "ㄹㅁ", "ㄹㅂ", "ㄹㅅ", "ㄹㅌ", "ㄹㅍ", "ㄹㅎ", "ㅁ",
    "ㅂ", "ㅂㅅ", "ㅅ", "ㅆ", "ㅇ", "ㅈ", "ㅊ", "ㅋ", "ㅌ", "ㅍ", "ㅎ",
];
const KATAKANA_TO_HIRAGANA: u32 = 0x60;

/// Respells a folded text. All digits become ASCII, a comma becomes a point, and katakana become hiragana. Korean becomes the keys
/// that type it, so each state of the keyboard is a prefix of the finished word. A space separates it from other scripts.
pub(super) fn respell(folded: String) -> String {
    if folded.is_ascii() {
        return if folded.contains(',') { folded.replace(',', ".") } else { folded };
    }
    let mut spelled = String::with_capacity(folded.len());
    let mut was_korean = false;
    for character in folded.chars() {
        if is_korean(character) != was_korean {
            was_korean = !was_korean;
            spelled.push(' ');
        }
        match korean_keys(character) {
            Some(keys) => spelled.extend(keys.nfkd()),
            None => spelled.push(plain(character)),
        }
    }
    spelled
}

pub(super) const fn is_korean(character: char) -> bool {
    matches!(character, '\u{1100}'..='\u{11ff}')
}

/// Whether a respelled Korean text is empty or begins with a whole syllable.
pub(super) fn begins_syllable(text: &str) -> bool {
    let is_vowel = |at| matches!(text.chars().nth(at), Some('\u{1161}'..='\u{1175}'));
    text.is_empty() || (!is_vowel(0) && is_vowel(1))
}

fn korean_keys(character: char) -> Option<&'static str> {
    Some(match character {
        '\u{116a}' => "ㅗㅏ",
        '\u{116b}' => "ㅗㅐ",
        '\u{116c}' => "ㅗㅣ",
        '\u{116f}' => "ㅜㅓ",
        '\u{1170}' => "ㅜㅔ",
        '\u{1171}' => "ㅜㅣ",
        '\u{1174}' => "ㅡㅣ",
        '\u{11a8}'..='\u{11c2}' => FINAL_CONSONANTS[character as usize - 0x11a8],
        _ => return None,
    })
}

fn plain(character: char) -> char {
    let code = u32::from(character);
    let other = match character {
        // The Arabic marks for decimals and thousands.
        ',' | '\u{66b}' | '\u{66c}' => Some('.'),
        'ァ'..='ヶ' | 'ヽ' | 'ヾ' => char::from_u32(code - KATAKANA_TO_HIRAGANA),
        // Unicode has the digits of each script in a run from 0 to 9, and some runs follow each other.
        _ if !character.is_ascii() && is_digit(code) => {
            char::from_digit((1..).take_while(|back| is_digit(code - back)).last().unwrap_or(0) % 10, 10)
        }
        _ => None,
    };
    other.unwrap_or(character)
}

fn is_digit(code: u32) -> bool {
    char::from_u32(code).is_some_and(|character| get_general_category(character) == GeneralCategory::DecimalNumber)
}
