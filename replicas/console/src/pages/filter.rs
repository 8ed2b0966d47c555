//! The form above the table of a collection, and the query that it stands for.

use maud::{Markup, html};
use serde_json::{Map, Value, json};
use skerry_model::document;
use skerry_model::problem::Problem;
use skerry_query::Find;

use crate::api::malformed;
use crate::html::parse_json;
use crate::links::{Page, TableLink};

const OPERATORS: [(&str, &str); 8] = [
    ("eq", "is"),
    ("ne", "is not"),
    ("gt", "is above"),
    ("gte", "is at least"),
    ("lt", "is below"),
    ("lte", "is at most"),
    ("contains", "contains"),
    ("missing", "is missing"),
];

pub(super) fn form(link: &TableLink, columns: &[String]) -> Markup {
    html! {
        form class="filter" role="search" {
            input type="hidden" name="page" value="collection";
            input type="hidden" name="collection" value=(link.collection);
            label { "Field" input name="field" list="fields" value=(link.field) autocomplete="off"; }
            datalist id="fields" { @for name in columns { option value=(path_of(name)) {} } }
            label {
                "Condition"
                select name="operator" {
                    @for (name, label) in OPERATORS { option value=(name) selected[name == link.operator] { (label) } }
                }
            }
            label { "Value" input name="value" value=(link.value); }
            div class="row" { button { "Show" } a href=(Page::collection(&link.collection)) { "Reset" } }
            label class="json" { "Filter as JSON" input name="filter" value=(link.filter) spellcheck="false"; }
            label { "Sort by" input name="sort" value=(link.sort) spellcheck="false"; }
            label { "Keys that begin with" input name="prefix" value=(link.prefix); }
            label { "Search" input type="search" name="search" value=(link.search); }
            label { "Search in" input name="within" value=(link.within) placeholder="indexed words, or all fields"; }
            label { "Group by" input name="group" list="fields" value=(link.group) placeholder="shop, $day(at)"; }
            label { "Add up" input name="sum" list="fields" value=(link.sum); }
            label { "Time zone" input name="zone" value=(link.zone) placeholder="UTC, or Europe/Berlin"; }
        }
    }
}

/// The query of a link. Its new condition moves into its filter, so that the visitor can add a further one.
pub(super) fn read(link: &mut TableLink) -> Result<Find, Problem> {
    let mut filter = match link.filter.trim() {
        "" => Map::new(),
        text => parse_filter(text)?,
    };
    if !link.field.is_empty() {
        let (field, (operator, operand)) = (std::mem::take(&mut link.field), condition(&link.operator, &link.value));
        // Two bounds make a range. Any other condition replaces the earlier one of its field.
        let is_bound = |name: &String| name.starts_with("$gt") || name.starts_with("$lt");
        let mut all = filter.get(&field).and_then(Value::as_object).cloned().unwrap_or_default();
        all.retain(|known, _| is_bound(known) && is_bound(&operator) && known[..3] != operator[..3]);
        all.insert(operator, operand);
        filter.insert(field, all.into());
        (link.filter, link.operator, link.value) = (json!(filter).to_string(), String::new(), String::new());
    } else if !link.value.is_empty() {
        return Err(malformed("name the field in which to look for the value"));
    }
    let mut find = if filter.is_empty() { Find::all() } else { Find::matching(filter.into()) };
    find.sort = list(&link.sort)?;
    Ok(if link.search.trim().is_empty() { find } else { find.search(&link.search, list(&link.within)?) })
}

fn parse_filter(text: &str) -> Result<Map<String, Value>, Problem> {
    skerry_query::check_unique_fields(text.as_bytes()).map_err(|problem| problem.about("the filter"))?;
    document::check(parse_json(text, "the filter")?).map_err(|error| Problem::from(error).about("the filter"))
}

fn condition(operator: &str, typed: &str) -> (String, Value) {
    let value = document::parse_value(typed.as_bytes()).unwrap_or_else(|_| typed.into());
    let (operator, operand) = match operator {
        // The visitor need not know whether 1024 is stored as a number or as text.
        "eq" if !value.is_string() => ("in", json!([value, typed])),
        "ne" if !value.is_string() => ("nin", json!([value, typed])),
        "contains" => ("regex", format!("(?i){}", escaped(typed, r"\.+*?()|[]{}^$")).into()),
        "missing" => ("exists", false.into()),
        other => (other, value),
    };
    (format!("${operator}"), operand)
}

/// The path of a field at the top level.
pub(super) fn path_of(name: &str) -> String {
    format!("{}{}", if name.starts_with(['-', '$']) { "\\" } else { "" }, escaped(name, r"\.["))
}

fn escaped(text: &str, special: &str) -> String {
    text.chars().flat_map(|next| special.contains(next).then_some('\\').into_iter().chain([next])).collect()
}

/// Paths with commas between them, or a JSON array of paths.
pub(super) fn list(text: &str) -> Result<Vec<String>, Problem> {
    if text.starts_with('[') {
        return serde_json::from_str(text)
            .map_err(|error| malformed(format!("the list of fields is not valid: {error}")));
    }
    Ok(text.split(',').map(str::trim).filter(|path| !path.is_empty()).map(str::to_owned).collect())
}

/// The text from which [`list`] reads these paths.
pub(super) fn list_text(paths: &[String]) -> String {
    let plain = paths.join(", ");
    let is_enough = !plain.contains(char::is_control) && list(&plain).is_ok_and(|read| read == paths);
    if is_enough { plain } else { json!(paths).to_string() }
}
