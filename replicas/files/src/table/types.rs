//! Chooses one type for each column from all of its cells. A column stays text unless every cell converts without loss.

use crate::error::shown;
use crate::limits::ID_DIGITS_MAX;
use crate::number::Numeral;
use crate::{ColumnType, DecimalMark};

pub(super) const MARKS: [DecimalMark; 2] = [DecimalMark::Point, DecimalMark::Comma];

/// Such columns are text even if one file has only digits in them, because the next file may have `01067`.
const CODE_NAMES: [&str; 17] = [
    "zip",
    "zipcode",
    "postal",
    "postcode",
    "plz",
    "phone",
    "telephone",
    "tel",
    "fax",
    "ean",
    "gtin",
    "upc",
    "isbn",
    "barcode",
    "sku",
    "iban",
    "invoice",
];
const ID_SUFFIXES: [&str; 5] = ["id", "no", "nr", "number", "code"];

/// The values of a cell with each of [`MARKS`].
pub(super) type Readings = [Option<f64>; 2];

pub(super) fn readings(cell: &str) -> Readings {
    let read = |mark| Numeral::parse(cell, mark).filter(|n| n.is_exact && !n.is_code).map(|number| number.value);
    if cell.contains(['.', ',']) { MARKS.map(read) } else { [read(DecimalMark::Point); 2] }
}

pub(super) fn boolean(cell: &str) -> Option<bool> {
    [("true", true), ("false", false)].into_iter().find(|(word, _)| cell.eq_ignore_ascii_case(word)).map(|(_, is)| is)
}

/// For a column that is known to have booleans. Spreadsheets save them in the user's language.
pub(super) fn any_boolean(cell: &str) -> Option<bool> {
    const WORDS: [[&str; 2]; 8] = [
        ["1", "0"],
        ["yes", "no"],
        ["wahr", "falsch"],
        ["vrai", "faux"],
        ["verdadero", "falso"],
        ["verdadeiro", "falso"],
        ["vero", "falso"],
        ["waar", "onwaar"],
    ];
    let position = |words: &[&str; 2]| words.iter().position(|word| cell.eq_ignore_ascii_case(word));
    boolean(cell).or_else(|| Some(WORDS.iter().find_map(position)? == 0))
}

/// A summary of the cells of a column that are not empty.
#[derive(Clone, Default)]
pub(super) struct Profile {
    cells: u64,
    booleans: u64,
    /// The cells that are numbers, with each of [`MARKS`].
    numbers: [u64; 2],
    /// The cells that are numbers, perhaps with a unit.
    amounts: u64,
    bytes_max: usize,
    pub(super) has_comma: bool,
    /// The first cell that is no number, with each of [`MARKS`], and its line.
    first_text: [Option<(u64, String)>; 2],
    /// The first cell whose value depends on the mark.
    first_marked: Option<(u64, String)>,
}

impl Profile {
    /// Adds a trimmed cell.
    pub(super) fn add(&mut self, line: u64, cell: &str, readings: Readings) {
        self.cells += 1;
        self.has_comma |= cell.contains(',');
        self.booleans += u64::from(boolean(cell).is_some());
        self.bytes_max = self.bytes_max.max(cell.len());
        self.amounts += u64::from(readings != [None; 2] || has_unit(cell));
        for (at, reading) in readings.iter().enumerate() {
            match reading {
                Some(_) => self.numbers[at] += 1,
                None if self.first_text[at].is_none() => self.first_text[at] = Some((line, shown(cell))),
                None => {}
            }
        }
        if readings[0] != readings[1] {
            self.first_marked.get_or_insert_with(|| (line, shown(cell)));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.cells == 0
    }

    /// The mark with which most cells are numbers, if more are than with the other mark.
    pub(super) fn mark(&self) -> Option<DecimalMark> {
        let [point, comma] = self.numbers;
        (point != comma && point.max(comma) * 2 > self.cells).then_some(MARKS[usize::from(comma > point)])
    }

    pub(super) fn has_only_numbers(&self) -> bool {
        !self.is_empty() && self.numbers.contains(&self.cells)
    }

    /// Whether the cell in this line is the only one that is no number.
    pub(super) fn has_text_only_in(&self, line: u64) -> bool {
        let is_only = |at: usize| self.first_text[at].as_ref().is_some_and(|(first, _)| *first == line);
        (0..2).any(|at| self.cells > 1 && self.numbers[at] + 1 == self.cells && is_only(at))
    }

    /// The type, and an explanation if the user may expect numbers but gets text.
    pub(super) fn choose(&self, name: &str, mark: Option<DecimalMark>) -> (ColumnType, Option<String>) {
        if self.is_empty() || self.is_code(name) {
            return (ColumnType::Text, None);
        }
        if self.booleans == self.cells {
            return (ColumnType::Boolean, None);
        }
        let at = usize::from(mark.or(self.mark()) == Some(DecimalMark::Comma));
        let reason = match (&self.first_text[at], &self.first_marked) {
            (Some(_), _) if self.amounts * 2 < self.cells => return (ColumnType::Text, None),
            (Some((line, cell)), _) => {
                format!("line {line} has {cell}; correct such cells, or leave them out with --missing")
            }
            (None, Some((line, cell))) if mark.is_none() => {
                format!("the decimal mark of {cell} in line {line} is uncertain; give it with --decimal")
            }
            (None, _) => return (ColumnType::Number, None),
        };
        (ColumnType::Text, Some(format!("the column {} stays text, because {reason}", shown(name))))
    }

    fn is_code(&self, name: &str) -> bool {
        let mut words = words(name);
        let is_id = words.pop_if(|word| ID_SUFFIXES.contains(&word.as_str())).is_some();
        let last = words.last().map_or("", String::as_str);
        match self.first_marked {
            // 1.10 is not 1.1 there.
            Some(_) => last == "version" || (is_id && !words.is_empty()) || name.eq_ignore_ascii_case("id"),
            None => {
                let is_long_or_mixed = self.bytes_max > ID_DIGITS_MAX || self.numbers[0] < self.cells;
                (is_id && is_long_or_mixed) || (CODE_NAMES.contains(&last) && !words.iter().any(|word| word == "per"))
            }
        }
    }
}

/// Whether the name of a column says that it has codes or ids, whatever its cells are.
pub(super) fn names_codes(name: &str) -> bool {
    let words = words(name);
    let is_code =
        |last: &String| CODE_NAMES.contains(&&**last) || (ID_SUFFIXES.contains(&&**last) && words != ["number"]);
    words.last().is_some_and(is_code) && !words.iter().any(|word| word == "per")
}

/// Whether a cell is like `$3.50`, `12 kg` or `(7)`.
fn has_unit(cell: &str) -> bool {
    let digits = cell.trim_start_matches(['$', '€', '£', '¥', '(', '-', ' ']);
    let unit = digits.trim_start_matches(|c: char| c.is_ascii_digit() || ".,".contains(c));
    unit.len() < digits.len()
        && unit.len() <= 5
        && (digits.len() < cell.len() || unit.starts_with([' ', '%', '€', '\u{a0}']))
}

/// The words of a name such as `InvoiceNo` or `zip_code`, in lower case.
fn words(name: &str) -> Vec<String> {
    let (mut spaced, mut is_after_small) = (String::new(), false);
    for c in name.chars() {
        if c.is_uppercase() && is_after_small {
            spaced.push(' ');
        }
        spaced.push(if c.is_alphabetic() { c.to_ascii_lowercase() } else { ' ' });
        is_after_small = c.is_lowercase();
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}
