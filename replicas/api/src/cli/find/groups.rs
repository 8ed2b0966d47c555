//! The options of `find` that ask for groups, and their table.

use clap::Args;
use serde_json::Value;
use skerry_model::CollectionName;
use skerry_query::{Grouping, Groups};

use super::{INCOMPLETE, field};
use crate::cli::output::{Output, Table, plain};
use crate::client::Client;
use crate::sample::{FieldUse, Sample};

type AddValue = fn(Grouping, &str, &str) -> Grouping;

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
    /// The zone in which the days and hours of --group-by are counted, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "NAME", requires = "group_by", conflicts_with = "offset")]
    time_zone: Option<String>,
}

impl GroupOptions {
    /// The grouping, and the names of its columns. `None` if no option asks for one.
    pub(super) fn grouping(&self) -> Option<(Grouping, Vec<String>)> {
        let count = if self.group_by.iter().any(|field| field == "count") { "$count" } else { "count" };
        let grouping = Grouping::by(&self.group_by).count(count);
        let mut grouping = match (&self.offset, &self.time_zone) {
            (Some(offset), _) => grouping.offset(offset),
            (None, Some(name)) => grouping.time_zone(name),
            (None, None) => grouping,
        };
        let mut columns = [&self.group_by[..], &[count.to_owned()]].concat();
        for (name, path, add, _) in self.values() {
            grouping = add(grouping, &name, path);
            columns.push(name);
        }
        (columns.len() > 1).then_some((grouping, columns))
    }

    /// A column with only zeros or nulls may be the result of a wrong field.
    pub(super) async fn warn_of_empty_columns(
        &self,
        client: &Client,
        collection: &CollectionName,
        answer: &Groups,
        output: Output,
    ) {
        let by = self.group_by.iter().map(|field| (field.clone(), field, FieldUse::of_group(field)));
        let is_empty =
            |name: &String| answer.groups.iter().filter_map(|group| group.get(name)).all(|it| it.is_null() || it == 0);
        let columns = by.chain(self.values().map(|(name, path, _, purpose)| (name, path, purpose)));
        let empty = Vec::from_iter(columns.filter(|(name, ..)| is_empty(name)));
        if !empty.is_empty() {
            let sample = Sample::take(client, collection).await;
            empty.into_iter().for_each(|(_, field, purpose)| sample.warn(field, purpose, output));
        }
    }

    /// The name and the path of each computed column.
    fn values(&self) -> impl Iterator<Item = (String, &String, AddValue, FieldUse)> {
        let functions: [(_, _, AddValue, _); 4] = [
            ("sum", &self.sum, Grouping::sum, FieldUse::Sum),
            ("avg", &self.avg, Grouping::avg, FieldUse::Sum),
            ("min", &self.min, Grouping::min, FieldUse::Any),
            ("max", &self.max, Grouping::max, FieldUse::Any),
        ];
        functions.into_iter().flat_map(|(function, paths, add, purpose)| {
            paths.iter().map(move |path| (format!("{function}_{path}"), path, add, purpose))
        })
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
