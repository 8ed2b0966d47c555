//! The groups of the rows seen so far. It works on [encoded values](crate::order), which documents and index entries both give.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value};
use skerry_model::limits::INTEGER_MAX;
use skerry_model::problem::{Problem, ProblemKind};

use super::aggregation::{Column, Function, Input};
use super::sum::ExactSum;
use super::{Aggregation, Groups};
use crate::json::{self, Json, JsonType};
use crate::limits::{GROUP_VALUE_BYTES_MAX, GROUPS_BYTES_MAX, GROUPS_MAX, GROUPS_RETURNED_BYTES_MAX};
use crate::path::Path;
use crate::{FoundPage, order, quoted, words};

#[derive(Debug, Clone)]
pub(crate) struct GroupTable {
    aggregation: Arc<Aggregation>,
    /// The number of columns in `by`.
    by: usize,
    /// For the values of `by`, the cells of the other columns.
    groups: BTreeMap<Vec<u8>, Vec<Cell>>,
    /// For each column, the number of values of a wrong type.
    skipped: Vec<u64>,
    /// Buffers for the next row: its encoded columns, and its key in `groups`.
    row: Vec<Vec<u8>>,
    group: Vec<u8>,
    pub(crate) rows: u64,
    pub(crate) bytes: usize,
}

#[derive(Debug, Clone)]
enum Cell {
    Count(u64),
    Sum(ExactSum),
    /// Empty before the first value.
    Extreme(Vec<u8>),
}

impl GroupTable {
    pub(crate) fn new(aggregation: &Arc<Aggregation>) -> Self {
        let columns = &aggregation.columns;
        let by = columns.partition_point(|column| matches!(column.function, Function::By | Function::ByPeriod(_)));
        Self {
            aggregation: Arc::clone(aggregation),
            by,
            groups: BTreeMap::from_iter((by == 0).then(|| (Vec::new(), columns.iter().map(Cell::new).collect()))),
            skipped: vec![0; columns.len()],
            row: vec![Vec::new(); columns.len()],
            group: Vec::new(),
            rows: 0,
            bytes: 0,
        }
    }

    pub(crate) fn add_document(&mut self, key: &str, root: Json<'_>) -> Result<(), Problem> {
        let read =
            |path: &Path, from: Json<'_>, out: &mut Vec<u8>| order::push(out, Json(&path.value(key, from)), false);
        self.fill(false, |path, out| read(path, root, out))?;
        let aggregation = Arc::clone(&self.aggregation);
        let Some(list) = &aggregation.list else { return self.add_row() };
        let mut result = Ok(());
        list.any(key, root, &mut |value| {
            let value = value.unwrap_or(Json::NULL);
            let single = Some(value).filter(|value| !matches!(value.kind(), JsonType::Array | JsonType::Null));
            result = value.elements().chain(single).try_for_each(|element| {
                self.fill(true, |path, out| read(path, element, out))?;
                self.add_row()
            });
            result.is_err()
        });
        result
    }

    pub(crate) fn add_entry<'e>(&mut self, value_at: impl Fn(&Path) -> &'e [u8]) -> Result<(), Problem> {
        self.fill(false, |path, out| order::push_encoded(out, value_at(path), false))?;
        self.add_row()
    }

    /// Sets the columns of the row that come from the element, or else those that come from the document.
    fn fill(&mut self, is_element: bool, read: impl Fn(&Path, &mut Vec<u8>)) -> Result<(), Problem> {
        for (column, value) in self.aggregation.columns.iter().zip(&mut self.row) {
            let ((Input::Document(path), false) | (Input::Element(path), true)) = (&column.input, is_element) else {
                continue;
            };
            value.clear();
            read(path, value);
            let is_kept = match column.function {
                Function::ByPeriod(characters) => {
                    let period = order::text(value).and_then(|time| self.aggregation.period(&time, characters));
                    value.clear();
                    match period {
                        Some(period) => order::push_text(value, &period, false),
                        None => order::push(value, Json::NULL, false),
                    }
                    true
                }
                Function::By => true,
                Function::Min | Function::Max => order::kind(value) == JsonType::String,
                Function::Count | Function::Sum | Function::Average => false,
            };
            // The encoding adds two bytes.
            if is_kept && value.len() > GROUP_VALUE_BYTES_MAX + 2 {
                return Err(too_costly(format!(
                    "a value of {} exceeds the limit of {GROUP_VALUE_BYTES_MAX} bytes",
                    quoted(&path.to_string())
                )));
            }
        }
        Ok(())
    }

    fn add_row(&mut self) -> Result<(), Problem> {
        /// A group's share of the map.
        const OVERHEAD_BYTES: usize = 80;
        let columns = &self.aggregation.columns;
        self.rows += 1;
        self.group.clear();
        self.row[..self.by].iter().for_each(|value| self.group.extend_from_slice(value));
        let cells = match self.groups.get_mut(&self.group) {
            Some(cells) => cells,
            None => {
                let cells: Vec<_> = columns[self.by..].iter().map(Cell::new).collect();
                self.bytes += OVERHEAD_BYTES + self.group.len() + size_of_val(cells.as_slice());
                self.groups.entry(self.group.clone()).or_insert(cells)
            }
        };
        for (at, cell) in (self.by..).zip(cells) {
            self.bytes -= cell.bytes();
            self.skipped[at] += u64::from(!cell.add(columns[at].function, &self.row[at]));
            self.bytes += cell.bytes();
        }
        if self.groups.len() > GROUPS_MAX || self.bytes > GROUPS_BYTES_MAX {
            let limit = format!("{GROUPS_MAX} groups or {} MiB", GROUPS_BYTES_MAX >> 20);
            return Err(too_costly(format!("the query exceeds the limit of {limit}: narrow it, or group by less")));
        }
        Ok(())
    }

    /// Sorts the groups, and writes the first ones as a JSON array.
    pub(crate) fn first_groups(&self) -> Result<Vec<u8>, Problem> {
        let Aggregation { columns, sort, limit, .. } = &*self.aggregation;
        let value = |(by, cells): (&Vec<u8>, &Vec<Cell>), at: usize| match order::split(by).nth(at) {
            Some(value) => Ok(order::decode(value)),
            None => cells[at - self.by].json(&columns[at]),
        };
        let mut first = BTreeMap::new();
        for group in &self.groups {
            let mut position = Vec::new();
            for field in sort {
                match Json(&value(group, field.column)?) {
                    text if field.is_folded && text.kind() == JsonType::String => {
                        order::push_text(&mut position, &words::fold(&text.text()), field.descending);
                    }
                    value => order::push(&mut position, value, field.descending),
                }
            }
            position.extend_from_slice(group.0);
            first.insert(position, group);
            if first.len() > *limit {
                first.pop_last();
            }
        }
        let mut out = vec![b'['];
        for group in first.into_values() {
            let mut fields = Map::new();
            for (at, column) in columns.iter().enumerate() {
                fields.insert(column.name.clone(), serde_json::from_slice(&value(group, at)?).unwrap_or_default());
            }
            json::separate(&mut out);
            out.extend(json::canonical(&fields.into()));
            if out.len() > GROUPS_RETURNED_BYTES_MAX {
                return Err(too_costly(format!(
                    "the groups exceed the limit of {} MiB: lower limit",
                    GROUPS_RETURNED_BYTES_MAX >> 20
                )));
            }
        }
        out.push(b']');
        Ok(out)
    }

    pub(crate) fn finish(&self, first_groups: &[u8], complete: bool) -> FoundPage {
        let skipped = self.aggregation.columns.iter().zip(&self.skipped).filter(|(_, count)| **count > 0);
        let skipped: Value = skipped.map(|(column, count)| (column.name.clone(), *count)).collect();
        let before = format!(r#"{{"complete":{complete},"groups":"#);
        let behind = format!(r#","more":{},"skipped":"#, self.groups.len() > self.aggregation.limit);
        Groups::page(
            [before.as_bytes(), first_groups, behind.as_bytes(), &json::canonical(&skipped), b"}"].concat(),
            complete,
        )
    }
}

impl Cell {
    fn new(column: &Column) -> Self {
        match column.function {
            Function::Count => Self::Count(0),
            Function::Sum | Function::Average => Self::Sum(ExactSum::default()),
            _ => Self::Extreme(Vec::new()),
        }
    }

    /// Returns `false` if the value has the wrong type.
    fn add(&mut self, function: Function, value: &[u8]) -> bool {
        match (self, order::kind(value)) {
            (Self::Count(count), _) => *count += 1,
            (_, JsonType::Null) => {}
            (Self::Sum(sum), JsonType::Number) => sum.add(order::number(value)),
            (Self::Sum(_), _) | (_, JsonType::Array | JsonType::Object) => return false,
            (Self::Extreme(best), _) if best.is_empty() || (value > best.as_slice()) == (function == Function::Max) => {
                value.clone_into(best)
            }
            (Self::Extreme(_), _) => {}
        }
        true
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Count(_) => 0,
            Self::Sum(sum) => sum.bytes(),
            Self::Extreme(best) => best.capacity(),
        }
    }

    fn json(&self, column: &Column) -> Result<Vec<u8>, Problem> {
        let too_large = || {
            let detail = format!(
                "the sum {} exceeds the limit of {INTEGER_MAX} for integers, or the largest double",
                quoted(&column.name)
            );
            Problem::new(ProblemKind::Refused, detail)
        };
        Ok(match self {
            Self::Count(count) => json::canonical(&(*count).into()),
            Self::Sum(sum) if column.function == Function::Average => json::canonical(&sum.mean().into()),
            Self::Sum(sum) => json::canonical(&sum.total().ok_or_else(too_large)?.into()),
            Self::Extreme(best) => order::decode(best),
        })
    }
}

fn too_costly(detail: String) -> Problem {
    Problem::new(ProblemKind::QueryTooCostly, detail)
}
