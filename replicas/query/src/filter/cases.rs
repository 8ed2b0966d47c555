//! Lets a regular expression ignore the case of all letters. regex-lite knows only ASCII, and the full library is too large for
//! browsers. So the other cases are written into the pattern: `ö` becomes `[Öö]`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use caseless::Caseless as _;
use unicode_general_category::{GeneralCategory, get_general_category};

use crate::limits::FILTER_BYTES_MAX;

/// All pairs of letters beyond ASCII that differ only in case, sorted.
static CASES: LazyLock<Vec<(char, char)>> = LazyLock::new(|| {
    use GeneralCategory::{LowercaseLetter, TitlecaseLetter, UppercaseLetter};
    let mut by_folding = BTreeMap::<String, Vec<char>>::new();
    for letter in '\u{80}'..'\u{20000}' {
        if matches!(get_general_category(letter), LowercaseLetter | TitlecaseLetter | UppercaseLetter) {
            by_folding.entry([letter].into_iter().default_case_fold().collect()).or_default().push(letter);
        }
    }
    let pairs = by_folding.values().flat_map(|all| all.iter().flat_map(|one| all.iter().map(|other| (*one, *other))));
    let mut pairs: Vec<_> = pairs.filter(|(one, other)| one != other).collect();
    pairs.sort_unstable();
    pairs
});

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    ignores_space: bool,
}

struct Rewriter<'a> {
    rest: &'a str,
    flags: Flags,
    out: String,
}

pub(super) fn with_all_cases(pattern: &str, options: &str) -> String {
    let mut rewriter = Rewriter { rest: pattern, flags: Flags::default().with(options), out: String::new() };
    rewriter.expression();
    rewriter.out
}

impl Flags {
    fn with(self, letters: &str) -> Self {
        let (on, off) = letters.split_once('-').unwrap_or((letters, ""));
        let flag = |old: bool, letter| (old || on.contains(letter)) && !off.contains(letter);
        Self { ignores_case: flag(self.ignores_case, 'i'), ignores_space: flag(self.ignores_space, 'x') }
    }
}

impl<'a> Rewriter<'a> {
    fn expression(&mut self) {
        let mut outer = Vec::new();
        while let Some(next) = self.peek() {
            let start = self.out.len();
            let literal = self.literal();
            match next {
                '[' => self.class(),
                '(' => {
                    outer.push(self.flags);
                    if self.peek() == Some('?') {
                        let head = self.copy_through(&[':', ')', '>']);
                        if !head.ends_with('>') {
                            self.flags = self.flags.with(head);
                        }
                        outer.pop_if(|_| head.ends_with(')'));
                    }
                }
                ')' => self.flags = outer.pop().unwrap_or(self.flags),
                _ if self.insert_cases(start, literal, literal) => {
                    self.out.insert(start, '[');
                    self.out.push(']');
                }
                _ => {}
            }
        }
    }

    fn class(&mut self) {
        self.copy_if('^');
        self.copy_if(']');
        while !self.copy_if(']') && !self.rest.is_empty() {
            if self.rest.starts_with("[:") {
                self.copy_through(&[']']);
                continue;
            }
            let start = self.out.len();
            let first = self.literal();
            let last =
                if first != '-' && self.copy_if('-') && self.peek() != Some(']') { self.literal() } else { first };
            self.insert_cases(start, first, last);
        }
    }

    /// Inserts the other cases of a range of letters. Returns whether there are any.
    fn insert_cases(&mut self, at: usize, first: char, last: char) -> bool {
        // A longer pattern is too large to compile anyway.
        if !self.flags.ignores_case || last.is_ascii() || self.out.len() > 2 * FILTER_BYTES_MAX {
            return false;
        }
        let pairs = CASES[CASES.partition_point(|(one, _)| *one < first)..].iter().take_while(|(one, _)| *one <= last);
        let others: String = pairs.map(|(_, other)| *other).filter(|other| !(first..=last).contains(other)).collect();
        self.out.insert_str(at, &others);
        !others.is_empty()
    }

    /// Copies a character or an escape, and returns its value. That is 0 for an escape without digits.
    fn literal(&mut self) -> char {
        let first = self.copy(1).chars().next().unwrap_or_default();
        if first != '\\' {
            return first;
        }
        let digits = match self.copy(1) {
            "x" | "u" | "U" if self.rest.starts_with('{') => self.copy_through(&['}']).trim_matches(['{', '}']),
            "x" => self.copy(2),
            "u" => self.copy(4),
            "U" => self.copy(8),
            _ => "",
        };
        u32::from_str_radix(digits, 16).ok().and_then(char::from_u32).unwrap_or_default()
    }

    /// Passes the spaces and comments that the pattern ignores.
    fn peek(&mut self) -> Option<char> {
        loop {
            match self.rest.chars().next()? {
                '#' if self.flags.ignores_space => self.copy_through(&['\n']),
                space if self.flags.ignores_space && space.is_whitespace() => self.copy(1),
                next => return Some(next),
            };
        }
    }

    fn copy_if(&mut self, wanted: char) -> bool {
        self.peek() == Some(wanted) && !self.copy(1).is_empty()
    }

    fn copy_through(&mut self, ends: &[char]) -> &'a str {
        self.copy(self.rest.chars().take_while(|next| !ends.contains(next)).count() + 1)
    }

    fn copy(&mut self, characters: usize) -> &'a str {
        let (copied, rest) = self.rest.split_at(self.rest.chars().take(characters).map(char::len_utf8).sum());
        self.out.push_str(copied);
        self.rest = rest;
        copied
    }
}
