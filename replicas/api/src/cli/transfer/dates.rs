//! Turns the cells of declared columns into dates or times whose texts sort in the order of time.

use jiff::fmt::strtime;
use jiff::tz::TimeZone;
use serde_json::Value;
use skerry_files::{Document, RecordError, spelling_among};

/// Each part of a time, with the letters of `strptime` that read it.
const PARTS: [(&str, &str); 6] =
    [("year", "YyFD"), ("month", "mbBhFD"), ("day", "deFD"), ("hour", "HkIlTR"), ("minute", "MTR"), ("second", "ST")];

#[derive(Default)]
pub(super) struct DateColumns {
    /// The name of each column, and its spelling for `strptime`.
    pub(super) spellings: Vec<(String, String)>,
    pub(super) zone: Option<TimeZone>,
}

/// Refuses the slips with which `strptime` would read another time than the cell has.
pub(super) fn check_spelling(spelling: &str) -> Result<(), String> {
    let count = |among: &str| count_letters(spelling, among);
    if let Some((part, _)) = PARTS.iter().find(|(_, among)| count(among) > 1) {
        return Err(format!("it has the {part} twice: %m is the month, and %M the minute"));
    }
    if count("Il") > 0 && count("pP") == 0 {
        return Err("%I counts 12 hours, so it needs %p for AM and PM: %H counts 24".to_owned());
    }
    Ok(())
}

/// How many directives of a spelling have one of these letters.
fn count_letters(spelling: &str, among: &str) -> usize {
    let without_literals = spelling.replace("%%", "");
    let letters = without_literals.split('%').skip(1).filter_map(|rest| rest.chars().find(char::is_ascii_alphabetic));
    letters.filter(|letter| among.contains(*letter)).count()
}

/// Writes the offset at the end of a cell as `+0200`, the only form that `%z` of the library reads.
fn with_plain_offset(cell: &str) -> String {
    if let Some(time) = cell.strip_suffix(['Z', 'z']).or_else(|| cell.strip_suffix("UTC")) {
        return format!("{time}+0000");
    }
    let (time, offset) = cell.split_at(cell.rfind(['+', '-']).unwrap_or(0));
    let minutes = if offset.len() == "+02".len() { "00" } else { "" };
    format!("{time}{}{minutes}", offset.replace(':', ""))
}

impl DateColumns {
    /// The columns that become dates without a time.
    pub(super) fn without_times(&self) -> impl Iterator<Item = &String> {
        let has_time = |spelling: &str| self.zone.is_some() || count_letters(spelling, "HkIlTRs") > 0;
        self.spellings.iter().filter(move |(_, spelling)| !has_time(spelling)).map(|(column, _)| column)
    }

    pub(super) fn convert(&self, document: &mut Document) -> Result<(), RecordError> {
        for (column, spelling) in &self.spellings {
            let Some(name) = spelling_among(column, document.keys()).cloned() else { continue };
            if let Some(Value::String(cell)) = document.get_mut(&name) {
                let refused = |expected| RecordError::Cell {
                    column: format!("{name:?}"),
                    cell: format!("{:.60}", format!("{cell:?}")),
                    expected,
                };
                *cell = self.read(cell.trim(), spelling).map_err(refused)?;
            }
        }
        Ok(())
    }

    fn read(&self, cell: &str, spelling: &str) -> Result<String, &'static str> {
        const MISSPELT: &str = "date: it is spelt otherwise than --date says, or is no day of the calendar";
        // 2026111 may be in January or in November.
        let is_compact = spelling.contains("%m%d") || spelling.contains("%d%m");
        if is_compact && cell.bytes().take_while(u8::is_ascii_digit).count() % 2 == 1 {
            return Err(MISSPELT);
        }
        // Spreadsheets put a no-break space before AM and PM.
        let spaced = |text: &str| text.replace(['\u{a0}', '\u{202f}'], " ");
        let parts = strtime::parse(spelling, cell)
            .or_else(|_| match spaced(spelling).replace("%:z", "%z") {
                spelling if spelling.ends_with("%z") => strtime::parse(spelling, with_plain_offset(&spaced(cell))),
                spelling => strtime::parse(spelling, spaced(cell)),
            })
            .map_err(|_| MISSPELT)?;
        let time = match (parts.to_timestamp(), &self.zone) {
            _ if parts.year().is_some_and(|year| year < 1_000) => {
                return Err("date with a year of four digits: %y reads two");
            }
            (Ok(time), _) => time,
            (Err(_), Some(zone)) => {
                let local = zone.to_ambiguous_timestamp(parts.to_datetime().map_err(|_| MISSPELT)?);
                if local.is_ambiguous() && parts.hour().is_some() {
                    return Err("time, because the clocks of its zone skip or repeat that hour: %z reads an offset");
                }
                local.compatible().map_err(|_| MISSPELT)?
            }
            (Err(_), None) if parts.hour().is_some() => return Err("time, unless --time-zone gives its zone"),
            (Err(_), None) => return parts.to_date().map(|date| date.to_string()).map_err(|_| MISSPELT),
        };
        // All cells of a column get the same number of decimals.
        Ok(if spelling.contains(['f', 'N']) { format!("{time:.9}") } else { format!("{time:.3}") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_is_read_as_it_is_spelt_or_refused() {
        let berlin = DateColumns { zone: TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").ok(), ..DateColumns::default() };
        let plain = DateColumns::default();
        for (columns, cell, spelling, expected) in [
            (&plain, "3.4.2026", "%d.%m.%Y", Some("2026-04-03")),
            (&plain, "03/04/26", "%m/%d/%y", Some("2026-03-04")),
            (&plain, "2026-04-03 00:30 +0200", "%Y-%m-%d %H:%M %z", Some("2026-04-02T22:30:00.000Z")),
            (&plain, "2026-04-03T10:00:00Z", "%FT%T%z", Some("2026-04-03T10:00:00.000Z")),
            (&plain, "2026-04-03T10:00:00+02:00", "%FT%T%z", Some("2026-04-03T08:00:00.000Z")),
            (&plain, "2026-04-03 10:00:00-05", "%F %T%:z", Some("2026-04-03T15:00:00.000Z")),
            (&plain, "2026-04-03T10:00:00", "%FT%T%z", None),
            (&plain, "2026-04-03T10:00:00+2", "%FT%T%z", None),
            (&berlin, "4/3/26 2:00\u{202f}PM", "%m/%d/%y %I:%M %p", Some("2026-04-03T12:00:00.000Z")),
            (&berlin, "3.4.2026 14:00", "%d.%m.%Y %H:%M", Some("2026-04-03T12:00:00.000Z")),
            (&berlin, "3.1.2026", "%d.%m.%Y", Some("2026-01-02T23:00:00.000Z")),
            (&plain, "3.4.2026 14:00", "%d.%m.%Y %H:%M", None),
            (&plain, "3.4.2026 14:00", "%d.%m.%Y", None),
            (&berlin, "29.3.2026 02:30", "%d.%m.%Y %H:%M", None),
            (&berlin, "25.10.2026 02:30", "%d.%m.%Y %H:%M", None),
            (&plain, "20260111", "%Y%m%d", Some("2026-01-11")),
            (&plain, "2026111", "%Y%m%d", None),
            (&plain, "3.4.26", "%d.%m.%Y", None),
            (&plain, "30.2.2026", "%d.%m.%Y", None),
        ] {
            assert_eq!(columns.read(cell, spelling).ok().as_deref(), expected, "{cell} as {spelling}");
        }
    }

    #[test]
    fn a_spelling_with_a_slip_is_refused() {
        for wrong in ["%d.%m.%Y %H:%m", "%Y-%M-%d %H:%M", "%F %-d", "%D %I:%M"] {
            assert!(check_spelling(wrong).is_err(), "{wrong}");
        }
        for right in ["%-d.%-m.%Y %H:%M:%S%.f", "%a, %d %b %Y %T %:z", "%D %I:%M %p", "%F %%d"] {
            assert_eq!(check_spelling(right), Ok(()), "{right}");
        }
    }
}
