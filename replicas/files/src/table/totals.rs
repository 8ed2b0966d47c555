//! Recognizes rows with totals. A label is not enough, because Total is also a company: the row must have the sum of a
//! column.

use super::rows::Row;
use super::types::Readings;

const LABELS: [&str; 18] = [
    "total",
    "totals",
    "subtotal",
    "sum",
    "summe",
    "zwischensumme",
    "gesamt",
    "gesamtsumme",
    "gesamtergebnis",
    "totale",
    "totaal",
    "somme",
    "suma",
    "razem",
    "итого",
    "合計",
    "合计",
    "합계",
];
/// A spreadsheet adds the values before it rounds them to cents.
const TOLERANCE: f64 = 0.011;

pub(super) enum RowKind {
    Data,
    Total,
    /// At the end of a table, the row may be what this text says. Elsewhere it is data.
    Suspect(&'static str),
}

/// The sums of each column, with each decimal mark.
pub(super) struct Totals {
    of_table: Vec<[f64; 2]>,
    /// Since the last total.
    of_group: Vec<[f64; 2]>,
    rows: u64,
    /// The fewest cells that a row has filled.
    filled_min: usize,
}

impl Totals {
    pub(super) fn new(columns: usize) -> Self {
        Self { of_table: vec![[0.0; 2]; columns], of_group: vec![[0.0; 2]; columns], rows: 0, filled_min: usize::MAX }
    }

    /// Classifies the next row, whose cells have these values.
    pub(super) fn add(&mut self, row: &Row, values: &[Readings]) -> RowKind {
        let (filled, numbers) = (row.filled().count(), values.iter().filter(|value| **value != [None; 2]).count());
        let label = row.filled().next().unwrap_or_default().to_lowercase();
        let words: Vec<_> = label.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).collect();
        let is_sparse = self.rows > 0 && filled < self.filled_min;
        let is_plain_label = matches!(words[..], [word] | ["grand", word] if LABELS.contains(&word));
        let has_label = is_plain_label || (is_sparse && words.iter().any(|word| LABELS.contains(word)));
        let has_sum = || has_sum(&self.of_table, values) || has_sum(&self.of_group, values);
        if has_label && filled == numbers + 1 && (self.rows > 1 || is_sparse) && has_sum() {
            self.of_group.fill([0.0; 2]);
            return RowKind::Total;
        }
        let may_be_total = match has_label {
            true => is_sparse || (numbers > 0 && filled == numbers + 1) || has_sum(),
            false => is_sparse && self.rows > 1 && filled <= numbers + 1 && has_sum(),
        };
        for sums in [&mut self.of_table, &mut self.of_group] {
            for (sum, value) in sums.as_flattened_mut().iter_mut().zip(values.as_flattened()) {
                *sum += value.unwrap_or_default();
            }
        }
        self.rows += 1;
        if may_be_total {
            RowKind::Suspect("a totals row")
        } else if is_sparse && filled == 1 && row.is_after_empty_row {
            RowKind::Suspect("a footnote")
        } else {
            self.filled_min = self.filled_min.min(filled);
            RowKind::Data
        }
    }
}

fn has_sum(sums: &[[f64; 2]], values: &[Readings]) -> bool {
    let mut pairs = sums.as_flattened().iter().zip(values.as_flattened());
    pairs.any(|(sum, value)| *sum != 0.0 && value.is_some_and(|value| (value - sum).abs() < TOLERANCE))
}
