//! The options of `find` that ask for groups, and their table.

use clap::Args;
use serde_json::Value;
use skerry_query::{Grouping, Groups};

use super::{INCOMPLETE, field};
use crate::cli::output::{Output, Table, plain};

#[derive(Debug, Clone, Args)]
#[group(conflicts_with_all = ["all", "fields"])]
pub(super) struct GroupOptions {
    /// Count the documents for each value of these fields, such as shop, '$day(at)' or 'lines[].sku'
    #[arg(long, value_name = "FIELDS", value_delimiter = ',', value_parser = field)]
    group_by: Vec<String>,
    /// Add up these fields, in the columns sum_FIELD
    #[arg(long, value_name = "FIELDS", value_delimiter = ',', value_parser = field)]
    sum: Vec<String>,
    /// Show the mean of these fields, in the columns avg_FIELD
    #[arg(long, value_name = "FIELDS", value_delimiter = ',', value_parser = field)]
    avg: Vec<String>,
    /// Show the lowest value of these fields, in the columns min_FIELD
    #[arg(long, value_name = "FIELDS", value_delimiter = ',', value_parser = field)]
    min: Vec<String>,
    /// Show the highest value of these fields, in the columns max_FIELD
    #[arg(long, value_name = "FIELDS", value_delimiter = ',', value_parser = field)]
    max: Vec<String>,
    /// The offset from UTC at which the days of --group-by begin, such as +01:00
    #[arg(long, allow_hyphen_values = true, requires = "group_by")]
    offset: Option<String>,
}

impl GroupOptions {
    /// The grouping, and the names of its columns. `None` if no option asks for one.
    pub(super) fn grouping(&self) -> Option<(Grouping, Vec<String>)> {
        let count = if self.group_by.iter().any(|field| field == "count") { "$count" } else { "count" };
        let mut grouping =
            self.offset.as_deref().into_iter().fold(Grouping::by(&self.group_by).count(count), Grouping::offset);
        let mut columns = [&self.group_by[..], &[count.to_owned()]].concat();
        let fields = [("sum", &self.sum), ("avg", &self.avg), ("min", &self.min), ("max", &self.max)];
        for ((function, paths), add) in
            fields.into_iter().zip([Grouping::sum, Grouping::avg, Grouping::min, Grouping::max])
        {
            for path in paths {
                let name = format!("{function}_{path}");
                grouping = add(grouping, &name, path);
                columns.push(name);
            }
        }
        (columns.len() > 1).then_some((grouping, columns))
    }
}

pub(super) fn show(answer: &Groups, columns: &[String], output: Output) -> std::io::Result<()> {
    output.show(answer, |answer| {
        let mut table = Table::default();
        table.push(columns.iter().cloned());
        for group in &answer.groups {
            table.push(columns.iter().map(|column| cell(group.get(column).unwrap_or(&Value::Null))));
        }
        table.to_string()
    })?;
    for (name, count) in &answer.skipped {
        output.warn(&format!(
            "values that {} leaves out for their type: {count}. For the elements of a list, write LIST[]",
            plain(name)
        ));
    }
    if answer.more {
        output.note("there are more groups than --limit");
    }
    if !answer.complete {
        output.warn(INCOMPLETE);
    }
    Ok(())
}

/// A text has quotes only if it would look like another value.
fn cell(value: &Value) -> String {
    let bare = value.as_str().filter(|text| !text.is_empty() && text.trim() == *text && text.parse::<Value>().is_err());
    bare.map_or_else(|| value.to_string(), str::to_owned)
}
