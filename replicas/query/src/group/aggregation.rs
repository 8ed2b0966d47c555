//! A checked [`Grouping`].

use std::sync::Arc;

use jiff::fmt::temporal::Pieces;
use jiff::tz::{Offset, TimeZone};
use serde_json::Value;
use skerry_model::problem::Problem;

use super::Grouping;
use crate::limits::{self, GROUP_VALUES_MAX, GROUPS_RETURNED_MAX, PATH_BYTES_MAX, SORT_FIELDS_MAX};
use crate::path::{self, Path};
use crate::{Find, WrittenTime, malformed, quoted, time};

/// The length of `2026-03-01`.
const DATE_CHARS: usize = 10;
/// The periods of a time, each with the length of its text.
const PERIODS: [(&str, usize); 4] = [("$hour", 13), ("$day", DATE_CHARS), ("$month", 7), ("$year", 4)];

/// The default only counts.
#[derive(Debug, Default)]
pub(crate) struct Aggregation {
    /// First the fields of `by`, then the values.
    pub(super) columns: Vec<Column>,
    /// The list whose elements are the rows.
    pub(super) list: Option<Arc<Path>>,
    /// `None` for UTC.
    zone: Option<TimeZone>,
    pub(super) sort: Vec<SortColumn>,
    pub(super) limit: usize,
}

#[derive(Debug)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) function: Function,
    pub(super) input: Input,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Function {
    By,
    /// By so many characters of a local time.
    ByPeriod(usize),
    Count,
    Sum,
    Average,
    Min,
    Max,
}

#[derive(Debug)]
pub(super) enum Input {
    None,
    Document(Path),
    Element(Path),
}

#[derive(Debug)]
pub(super) struct SortColumn {
    pub(super) column: usize,
    pub(super) descending: bool,
    pub(super) is_folded: bool,
}

impl Aggregation {
    pub(crate) fn new(Grouping { by, values, offset, time_zone }: &Grouping, find: &Find) -> Result<Self, Problem> {
        if find.count || find.cursor.is_some() || find.fields.is_some() {
            return Err(malformed("groups take no count, cursor or fields"));
        }
        if by.is_empty() && values.is_empty() {
            return Err(malformed("name fields in by, or values"));
        }
        let limit = find.limit.map_or(GROUPS_RETURNED_MAX, |limit| limit as usize);
        if !(1..=GROUPS_RETURNED_MAX).contains(&limit) {
            return Err(malformed(format!("limit is {limit}, but must be 1 to {GROUPS_RETURNED_MAX}")));
        }
        limits::check("by", by.len(), SORT_FIELDS_MAX, "fields")?;
        limits::check("sort", find.sort.len(), SORT_FIELDS_MAX, "fields")?;
        limits::check("the query", values.len(), GROUP_VALUES_MAX, "values")?;
        let zone = match (offset, time_zone) {
            (None, None) => None,
            (Some(offset), None) => Some(TimeZone::fixed(parse_offset(offset)?)),
            (None, Some(name)) => Some(time::time_zone(name)?),
            (Some(_), Some(_)) => return Err(malformed("give offset or time_zone, not both")),
        };
        let mut all = Self { zone, limit, ..Self::default() };
        for text in by {
            all.add(text, parse_by(text)?)?;
        }
        for (name, value) in values {
            all.add(name, parse_value(value).map_err(|problem| problem.about(quoted(name)))?)?;
        }
        all.sort = find.sort.iter().map(|text| all.parse_sort(text)).collect::<Result<_, _>>()?;
        Ok(all)
    }

    /// The paths that it reads. `None` if it needs whole documents.
    pub(crate) fn paths(&self) -> Option<Vec<Path>> {
        let path = |column: &Column| if let Input::Document(path) = &column.input { Some(path.clone()) } else { None };
        self.list.is_none().then(|| self.columns.iter().filter_map(path).collect())
    }

    /// The first characters of the local time, such as `2026-03-01` or `2026-03-01T14`. A date has no hour.
    pub(super) fn period(&self, time: &str, characters: usize) -> Option<String> {
        static UTC: TimeZone = TimeZone::UTC;
        let (date, time) = WrittenTime::parse(time)?.in_zone(self.zone.as_ref().unwrap_or(&UTC));
        let mut period = if characters > DATE_CHARS { format!("{date}T{:02}", time?.hour()) } else { date.to_string() };
        period.truncate(characters);
        Some(period)
    }

    fn add(&mut self, name: &str, (function, path): (Function, &str)) -> Result<(), Problem> {
        limits::check("a name", name.len(), PATH_BYTES_MAX, "bytes")?;
        if self.columns.iter().any(|column| column.name == name) {
            return Err(malformed(format!("a group would have the field {} twice", quoted(name))));
        }
        let input = if function == Function::Count { Input::None } else { self.parse_input(path)? };
        self.columns.push(Column { name: name.to_owned(), function, input });
        Ok(())
    }

    fn parse_input(&mut self, text: &str) -> Result<Input, Problem> {
        let Some((list, within)) = text.split_once("[]").filter(|(list, _)| !list.ends_with('\\')) else {
            return Path::parse(text).map(Input::Document);
        };
        let list = Path::parse(list)?;
        let is_only_list = **self.list.get_or_insert_with(|| list.clone().into()) == list && !within.contains("[]");
        match within.strip_prefix('.') {
            Some(path) if is_only_list => Path::parse(path).map(Input::Element),
            None if is_only_list && within.is_empty() => Ok(Input::Element(Path::ROOT)),
            _ => Err(malformed("a query can open one list, like lines[].sku and lines[].count").about(quoted(text))),
        }
    }

    fn parse_sort(&self, text: &str) -> Result<SortColumn, Problem> {
        let name = text.strip_prefix('-').unwrap_or(text);
        let folded = path::argument(name, "$folded");
        let column = self.columns.iter().position(|column| column.name == folded.unwrap_or(name)).ok_or_else(|| {
            let names = Vec::from_iter(self.columns.iter().map(|column| quoted(&column.name)));
            malformed(format!("cannot sort by {}: the groups have {}", quoted(name), names.join(", ")))
        })?;
        Ok(SortColumn { column, descending: text.starts_with('-'), is_folded: folded.is_some() })
    }
}

fn parse_by(text: &str) -> Result<(Function, &str), Problem> {
    for (name, characters) in PERIODS {
        if let Some(path) = path::argument(text, name) {
            return Ok((Function::ByPeriod(characters), path));
        }
    }
    if text.starts_with('$') && text != "$key" {
        return Err(malformed(format!(
            "cannot group by {}: name a path, $hour(PATH), $day(PATH), $month(PATH) or $year(PATH)",
            quoted(text)
        )));
    }
    Ok((Function::By, text))
}

fn parse_value(value: &Value) -> Result<(Function, &str), Problem> {
    let only = value.as_object().filter(|fields| fields.len() == 1).and_then(|fields| fields.iter().next());
    Ok(match only.and_then(|(operator, path)| Some((operator.as_str(), path.as_str()?))) {
        Some(("$sum", path)) => (Function::Sum, path),
        Some(("$avg", path)) => (Function::Average, path),
        Some(("$min", path)) => (Function::Min, path),
        Some(("$max", path)) => (Function::Max, path),
        _ if value == "$count" => (Function::Count, ""),
        _ => {
            return Err(malformed(
                r#"write "$count", or $sum, $avg, $min or $max with a path, like {"$sum": "price"}"#,
            ));
        }
    })
}

fn parse_offset(text: &str) -> Result<Offset, Problem> {
    let time = format!("2000-01-01T00:00{text:.7}");
    let offset = Pieces::parse(&time).ok().and_then(|pieces| pieces.to_numeric_offset());
    offset.filter(|offset| text.starts_with(['+', '-', 'Z']) && offset.seconds().abs() < 24 * 60 * 60).ok_or_else(
        || malformed(format!("offset must be like +01:00, found {}; time_zone takes the name of a zone", quoted(text))),
    )
}
