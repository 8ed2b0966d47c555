//! Turns the cells of declared columns into dates or times whose texts sort in the order of time.

use jiff::fmt::strtime;
use jiff::tz::TimeZone;
use serde_json::Value;
use skerry_files::{Document, RecordError};

#[derive(Default)]
pub(super) struct DateColumns {
    /// The name of each column, and its spelling for `strptime`.
    pub(super) spellings: Vec<(String, String)>,
    pub(super) zone: Option<TimeZone>,
}

impl DateColumns {
    pub(super) fn convert(&self, document: &mut Document) -> Result<(), RecordError> {
        for (column, spelling) in &self.spellings {
            let is_exact = document.contains_key(column);
            let found = document
                .iter_mut()
                .find(|(name, _)| *name == column || (!is_exact && name.eq_ignore_ascii_case(column)));
            if let Some((name, Value::String(cell))) = found {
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
        let parts = strtime::parse(spelling, cell).map_err(|_| MISSPELT)?;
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
            (&berlin, "3.4.2026 14:00", "%d.%m.%Y %H:%M", Some("2026-04-03T12:00:00.000Z")),
            (&berlin, "3.1.2026", "%d.%m.%Y", Some("2026-01-02T23:00:00.000Z")),
            (&plain, "3.4.2026 14:00", "%d.%m.%Y %H:%M", None),
            (&plain, "3.4.2026 14:00", "%d.%m.%Y", None),
            (&berlin, "29.3.2026 02:30", "%d.%m.%Y %H:%M", None),
            (&berlin, "25.10.2026 02:30", "%d.%m.%Y %H:%M", None),
            (&plain, "3.4.26", "%d.%m.%Y", None),
            (&plain, "30.2.2026", "%d.%m.%Y", None),
        ] {
            assert_eq!(columns.read(cell, spelling).ok().as_deref(), expected, "{cell} as {spelling}");
        }
    }
}
