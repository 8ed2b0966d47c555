//! Keeps the texts of an export from becoming formulas in a spreadsheet, by an apostrophe that the import removes.
//!
//! A spreadsheet that expects semicolons or tabs splits a row at those, and then ignores the quotes around line breaks.
//! So the text after each of these characters is guarded like the start of a cell.

/// The first column of an export. Apostrophes and the types in the header have a meaning only in a table that has it.
pub(crate) const KEY_COLUMN: &str = "_key";
pub(super) const GUARD: char = '\'';

const BREAKS: [char; 4] = [';', '\t', '\r', '\n'];
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

fn is_invisible(c: char) -> bool {
    c.is_whitespace() || c.is_control() || c == '\u{feff}'
}

pub(super) fn escape(text: &str) -> String {
    let mut cell = String::with_capacity(text.len());
    for part in text.split_inclusive(BREAKS) {
        if part.starts_with(GUARD)
            || part.trim_start_matches(|c| is_invisible(c) || c == '"').starts_with(FORMULA_STARTS)
        {
            cell.push(GUARD);
        }
        cell.push_str(part);
    }
    // A blank cell would be a missing field.
    if text.chars().next().is_none_or(is_invisible) { guarded(cell) } else { cell }
}

/// Marks an escaped cell as text.
pub(super) fn guarded(mut cell: String) -> String {
    if !cell.starts_with(GUARD) {
        cell.insert(0, GUARD);
    }
    cell
}

pub(super) fn unescape(cell: &str) -> String {
    cell.split_inclusive(BREAKS).map(|part| part.strip_prefix(GUARD).unwrap_or(part)).collect()
}
