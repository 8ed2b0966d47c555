//! Groups as a table with a bar chart.

use maud::{Markup, html};
use serde_json::{Map, Value};
use skerry_api::sample::FieldUse;
use skerry_model::problem::Problem;
use skerry_query::{Find, GroupedFind, Grouping, Groups};

use super::filter::{list, list_text};
use super::table::{cell, field_warnings};
use crate::api::Api;
use crate::html::{count, text};
use crate::limits::GROUPS_SHOWN_MAX;
use crate::links::{Page, TableLink};

pub(super) struct Report<'a> {
    link: &'a TableLink,
    grouping: Grouping,
    by: Vec<String>,
    summed: Vec<String>,
    /// The count, then the sum and the other values of each field.
    values: Vec<String>,
}

impl<'a> Report<'a> {
    /// `None` if the link asks for documents.
    pub(super) fn of(link: &'a TableLink) -> Result<Option<Self>, Problem> {
        let by = list(&link.group)?;
        let count = if by.iter().any(|field| field == "Count") { "$count" } else { "Count" };
        let (mut grouping, mut values) = (Grouping::by(&by).count(count), vec![count.to_owned()]);
        if !link.zone.trim().is_empty() {
            grouping = grouping.time_zone(link.zone.trim());
        }
        let summed = list(&link.sum)?;
        for path in &summed {
            let [sum, mean, min, max] = ["Sum of", "Mean", "Lowest", "Highest"].map(|name| format!("{name} {path}"));
            grouping = grouping.sum(&sum, path).avg(&mean, path).min(&min, path).max(&max, path);
            values.extend([sum, mean, min, max]);
        }
        Ok((by.len() + values.len() > 1).then_some(Self { link, grouping, by, summed, values }))
    }

    /// The form may still have a sort order of documents.
    pub(super) fn request(&self, mut find: Find) -> GroupedFind {
        find.sort.retain(|field| self.by.iter().chain(&self.values).any(|name| name == field.trim_start_matches('-')));
        find.limit(GROUPS_SHOWN_MAX).group(self.grouping.clone())
    }

    /// The fields whose column is empty in all groups.
    fn empty_fields(&self, answer: &Groups) -> Vec<(&str, FieldUse)> {
        let is_empty = |column: &str| answer.groups.iter().all(|group| group.get(column).is_none_or(Value::is_null));
        let by =
            self.by.iter().filter(|field| is_empty(field)).map(|field| (field.as_str(), FieldUse::of_group(field)));
        let summed = self.summed.iter().filter(|field| is_empty(&format!("Mean {field}")));
        by.chain(summed.map(|field| (field.as_str(), FieldUse::Sum))).collect()
    }

    pub(super) fn show(&self, api: &Api, answer: &Groups) -> Markup {
        let charted = self.values.get(1).unwrap_or(&self.values[0]);
        // Halved, so that the distance between any two is finite.
        let size = |group: &Map<String, Value>| group.get(charted).and_then(Value::as_f64).unwrap_or(0.0) / 2.0;
        let (low, high) =
            (answer.groups.iter().map(size).fold(0.0, f64::min), answer.groups.iter().map(size).fold(0.0, f64::max));
        let percent = |part: f64| format!("{:.1}%", part / (high - low).max(f64::MIN_POSITIVE) * 100.0);
        html! {
            h2 { @if answer.more { "The first " } (count(answer.groups.len(), "group")) }
            @if !answer.complete { p class="callout warning" { "This edge holds only a part of these documents." } }
            (field_warnings(api, &self.link.collection, &self.empty_fields(answer)))
            @for (name, skipped) in &answer.skipped {
                p class="callout warning" { (text(name)) " leaves out " (count(*skipped, "value")) " of another type." }
            }
            div class="grid" data-key="groups" { table {
                thead { tr {
                    @for name in &self.by { th scope="col" { (self.heading(name)) } }
                    @for name in &self.values { th class="number" scope="col" { (self.heading(name)) } }
                    th class="chart" scope="col" { (text(charted)) }
                } }
                tbody { @for group in &answer.groups { tr {
                    @for name in &self.by { td { (cell(group.get(name))) } }
                    @for name in &self.values { td class="number" { (cell(group.get(name))) } }
                    td class="chart" { svg aria-hidden="true" {
                        rect x=(percent(size(group).min(0.0) - low)) width=(percent(size(group).abs())) height="100%" {}
                    } }
                } } }
            } }
        }
    }

    fn heading(&self, name: &str) -> Markup {
        let descending = list_text(&[format!("-{name}")]);
        let sort = if self.link.sort == descending { list_text(&[name.to_owned()]) } else { descending };
        html! { a href=(Page::Collection(TableLink { sort, ..self.link.clone() })) { (text(name)) } }
    }
}
