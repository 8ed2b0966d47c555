//! Numbers as people and spreadsheets write them.

use serde_json::{Number, Value};
use skerry_model::document;

use crate::DecimalMark;
use crate::limits::INTEGER_DIGITS_MAX;

/// A text that can be read as a number.
pub(crate) struct Numeral {
    pub(crate) value: f64,
    /// Whether the number has all digits of the text, except for zeros at the end of a fraction.
    pub(crate) is_exact: bool,
    /// Whether it may be an identifier: `007`, `+4930123`, `12E3`, `123 456 789`, or a very long integer.
    pub(crate) is_code: bool,
}

impl Numeral {
    /// `None` also for a number that no document can have.
    pub(crate) fn parse(text: &str, mark: DecimalMark) -> Option<Self> {
        let (decimal, group) = if mark == DecimalMark::Point { ('.', ',') } else { (',', '.') };
        let unsigned = text.strip_prefix(['-', '−', '+']).unwrap_or(text);
        if !unsigned.starts_with(|c: char| c.is_ascii_digit() || c == decimal) {
            return None;
        }
        let (mantissa, exponent) = split(unsigned, &['e', 'E']);
        let (whole, fraction) = split(mantissa, &[decimal]);
        let mut plain = ungrouped(whole, group)?;
        let is_code = (plain.len() > 1 && plain.starts_with('0'))
            || (text.starts_with('+') && mantissa.len() > 6)
            || (fraction.is_none() && (whole.contains(' ') || plain.len() > INTEGER_DIGITS_MAX))
            || (fraction.is_none() && exponent.is_some_and(is_digits));
        if fraction.is_some_and(|fraction| !is_digits(fraction)) {
            return None;
        }
        plain.extend(fraction.into_iter().flat_map(|fraction| [".", fraction]));
        plain.extend(exponent.into_iter().flat_map(|exponent| ["e", exponent]));
        let size: f64 = plain.parse().ok()?;
        document::check_value(&Value::Number(Number::from_f64(size)?), &mut Vec::new()).ok()?;
        let is_exact = document::has_digits_of(size, &plain);
        Some(Self { value: if text.starts_with(['-', '−']) { -size } else { size }, is_exact, is_code })
    }

    #[expect(clippy::cast_possible_truncation, reason = "the result is compared with the value")]
    pub(crate) fn to_json(&self) -> Value {
        let integer = self.value as i64;
        if integer as f64 == self.value { integer.into() } else { self.value.into() }
    }
}

fn split<'a>(text: &'a str, marks: &[char]) -> (&'a str, Option<&'a str>) {
    text.split_once(marks).map_or((text, None), |(before, after)| (before, Some(after)))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The digits of an integer whose thousands may be grouped.
fn ungrouped(whole: &str, group: char) -> Option<String> {
    let Some(mark) = whole.chars().find(|c| !c.is_ascii_digit()) else { return Some(whole.to_owned()) };
    let (first, rest) = whole.split_once(mark)?;
    let is_grouped = [group, ' ', '\u{a0}', '\u{202f}', '\'', '’'].contains(&mark)
        && (1..=3).contains(&first.len())
        && !first.starts_with('0')
        && rest.split(mark).all(|digits| digits.len() == 3 && is_digits(digits));
    is_grouped.then(|| whole.replace(mark, ""))
}

/// Whether a text is like `4.00638E+12`, which is all that a spreadsheet saves of a long code.
pub(crate) fn is_shortened(text: &str) -> bool {
    let Some((mantissa, exponent)) = text.split_once("E+") else { return false };
    let (whole, fraction) = split(mantissa, &['.', ',']);
    whole.len() == 1 && exponent.len() == 2 && [whole, exponent].into_iter().chain(fraction).all(is_digits)
}
