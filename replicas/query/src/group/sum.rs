//! Adds numbers exactly, as the decimals that JSON shows. So the order of the terms makes no difference, and prices add up to cents.

use skerry_model::limits::INTEGER_MAX;

/// More digits than a division by a count can add to a finite decimal.
const SPARE_DIGITS: i32 = 64;

#[derive(Debug, Clone, Default)]
pub(super) struct ExactSum {
    /// Powers of ten in ascending order, each with its factor. A term has at most 17 digits, so no factor overflows.
    parts: Vec<(i32, i128)>,
    terms: u64,
    has_floats: bool,
}

impl ExactSum {
    pub(super) fn add(&mut self, number: f64) {
        let (exponent, digits) = decimal(number);
        match self.parts.binary_search_by_key(&exponent, |(exponent, _)| *exponent) {
            Ok(at) => self.parts[at].1 += i128::from(digits),
            Err(at) => {
                self.parts.reserve_exact(1);
                self.parts.insert(at, (exponent, digits.into()));
            }
        }
        self.terms += 1;
        self.has_floats = self.has_floats || number.fract() != 0.0 || number.abs() > INTEGER_MAX as f64;
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(self.parts.as_slice())
    }

    /// `None` if it is beyond the doubles, or if integers would lose digits.
    pub(super) fn total(&self) -> Option<f64> {
        Some(self.divided_by(1))
            .filter(|total| total.abs() <= if self.has_floats { f64::MAX } else { INTEGER_MAX as f64 })
    }

    pub(super) fn mean(&self) -> Option<f64> {
        (self.terms > 0).then(|| self.divided_by(self.terms))
    }

    /// Long division. The parser of floats rounds once.
    fn divided_by(&self, divisor: u64) -> f64 {
        let Some((lowest, _)) = self.parts.first() else { return 0.0 };
        let (sign, digits) =
            self.digits(1).map_or_else(|| ("-", self.digits(-1).unwrap_or_default()), |digits| ("", digits));
        let (mut text, mut rest, mut exponent) = (String::new(), 0, *lowest);
        let mut push = |rest: u64| {
            text.extend(u32::try_from(rest / divisor).ok().and_then(|digit| char::from_digit(digit, 10)));
            rest % divisor
        };
        for digit in digits.into_iter().rev() {
            rest = push(10 * rest + digit);
        }
        while rest > 0 && exponent > lowest - SPARE_DIGITS {
            (rest, exponent) = (push(10 * rest), exponent - 1);
        }
        format!("{sign}{text}e{exponent}").parse().expect("it has the syntax of a float")
    }

    /// The digits of the sum times `sign`, the lowest first. `None` if that is negative.
    fn digits(&self, sign: i128) -> Option<Vec<u64>> {
        let (mut parts, mut digits, mut carry) = (self.parts.iter().peekable(), Vec::new(), 0_i128);
        let mut exponent = parts.peek()?.0;
        while parts.peek().is_some() || carry > 0 {
            carry += parts.next_if(|(own, _)| *own == exponent).map_or(0, |(_, factor)| sign * factor);
            digits.extend(u64::try_from(carry.rem_euclid(10)));
            (carry, exponent) = (carry.div_euclid(10), exponent + 1);
        }
        (carry == 0).then_some(digits)
    }
}

/// The power of ten and the digits of a number.
#[expect(clippy::cast_possible_truncation, reason = "the result is checked")]
fn decimal(number: f64) -> (i32, i64) {
    // No two decimals of up to 15 digits are the same double.
    let scaled = (number * 1e4 + 0.5_f64.copysign(number)) as i64;
    if number.abs() < 1e11 && scaled as f64 / 1e4 == number {
        return (-4, scaled);
    }
    let text = String::from_utf8(crate::json::canonical(&number.into())).unwrap_or_default();
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = [whole, fraction].concat();
    let digits = all.trim_end_matches('0');
    (exponent.parse().unwrap_or(0) + whole.len() as i32 - digits.len() as i32, digits.parse().unwrap_or(0))
}
