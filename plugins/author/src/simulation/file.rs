//! A simulation file: the first document, the edits and the invariants (docs/develop/plugins.md, "Simulate it").

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};
use skerry_model::document;
use skerry_model::engine::{Settled, Settlement, Write};

use super::filter::Filter;
use super::history::REPLICAS;

/// The variables of every edit. Its parameters follow.
const EDIT_VARIABLES: [&str; 3] = ["first", "replica", "time"];
/// Variables, and fields of the record of an edit. A parameter with such a name would hide them.
const RESERVED: [&str; 8] = ["first", "replica", "time", "history", "name", "before", "after", "latest"];
const VERBS: [(&str, Verb); 5] = [
    ("put", Verb::Put),
    ("patch", Verb::Patch),
    ("create", Verb::Create),
    ("operation", Verb::Operation),
    ("answer", Verb::Answer),
];

/// The compiled content of a simulation file.
pub struct Simulation {
    pub(super) key: String,
    /// The document that all replicas have at the start, or null.
    pub(super) first: Value,
    pub(super) template: Option<Map<String, Value>>,
    /// The roles of the writer at each replica, for a write rule.
    pub(super) roles: BTreeMap<String, Vec<String>>,
    pub(super) edits: Vec<Edit>,
    pub(super) invariants: BTreeMap<String, Filter>,
}

pub(super) struct Edit {
    pub(super) name: String,
    pub(super) verb: Verb,
    /// The possible values of each parameter, at least one.
    pub(super) parameters: BTreeMap<String, Vec<Value>>,
    filter: Filter,
}

/// How a replica writes the result of an edit's filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Put,
    Patch,
    Create,
    Operation,
    Answer,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    key: Option<String>,
    first: Option<toml::Value>,
    template: Option<toml::Value>,
    #[serde(default)]
    roles: BTreeMap<String, Vec<String>>,
    edits: toml::Table,
    invariants: BTreeMap<String, String>,
}

impl Simulation {
    /// An error is a sentence for the author.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let content: Content = toml::from_str(text).map_err(|error| error.to_string().trim_end().to_owned())?;
        if content.edits.is_empty() || content.invariants.is_empty() {
            return Err("a simulation needs at least one edit and one invariant".to_owned());
        }
        if let Some(name) = content.roles.keys().find(|name| !REPLICAS.contains(&name.as_str())) {
            return Err(format!("`roles` names {name:?}, but the replicas are {}", REPLICAS.join(", ")));
        }
        let edit = |(name, value): (String, _)| {
            to_json(value)
                .and_then(|value| Edit::new(&name, value))
                .map_err(|reason| format!("edit {name:?}: {reason}"))
        };
        let invariant = |(name, code): (String, String)| {
            let filter = Filter::new(&code, &["first"]).map_err(|reason| format!("invariant {name:?}: {reason}"))?;
            Ok((name, filter))
        };
        let optional = |name: &str, value: Option<toml::Value>| {
            value.map(to_document).transpose().map_err(|reason| format!("`{name}`: {reason}"))
        };
        Ok(Self {
            key: content.key.unwrap_or_else(|| crate::examples::KEY.to_owned()),
            first: optional("first", content.first)?.into(),
            template: optional("template", content.template)?,
            roles: content.roles,
            edits: content.edits.into_iter().map(edit).collect::<Result<_, _>>()?,
            invariants: content.invariants.into_iter().map(invariant).collect::<Result<_, String>>()?,
        })
    }
}

impl Edit {
    fn new(name: &str, value: Value) -> Result<Self, String> {
        let mut fields = match value {
            Value::Object(fields) => fields,
            code => Map::from_iter([("put".to_owned(), code)]),
        };
        let verbs: Vec<_> = VERBS.iter().filter_map(|(word, verb)| Some((*verb, fields.remove(*word)?))).collect();
        let [(verb, Value::String(code))] = &verbs[..] else {
            return Err(
                "it needs one jq filter in quotes, as `put`, `patch`, `create`, `operation` or `answer`".to_owned()
            );
        };
        let parameter = |(name, values): (String, Value)| match values {
            _ if RESERVED.contains(&&*name) => Err(format!("the name `{name}` is reserved: rename the parameter")),
            Value::Array(values) if !values.is_empty() => Ok((name, values)),
            _ => Err(format!("the parameter `{name}` needs a list of values, such as [1, 2]")),
        };
        let parameters: BTreeMap<_, _> = fields.into_iter().map(parameter).collect::<Result<_, _>>()?;
        let variables: Vec<_> = EDIT_VARIABLES.into_iter().chain(parameters.keys().map(String::as_str)).collect();
        let filter = Filter::new(code, &variables)?;
        Ok(Self { name: name.to_owned(), verb: *verb, parameters, filter })
    }

    /// The write of a replica that shows `seen`; `None` if the edit does not apply there. `variables` are the values of
    /// [`EDIT_VARIABLES`] and of the parameters.
    pub(super) fn write(&self, seen: &Value, history: &Value, variables: &[&Value]) -> Result<Option<Write>, String> {
        let asked = || history["questions"].as_array().into_iter().flatten().map(|question| &question["path"]);
        let applies = match self.verb {
            Verb::Put | Verb::Patch => !seen.is_null(),
            Verb::Create => seen.is_null(),
            Verb::Operation => true,
            Verb::Answer => asked().next().is_some(),
        };
        let mut results = if applies { self.filter.run(seen, history, variables)? } else { Vec::new() };
        if results.len() > 1 {
            return Err(format!("it has {} results: join its parts with `|`, not with `,`", results.len()));
        }
        if let (Verb::Answer, [Value::Object(answers)]) = (self.verb, &mut results[..]) {
            answers.retain(|path, _| asked().any(|asked| asked == path));
            let conflicts: BTreeMap<_, _> =
                std::mem::take(answers).into_iter().map(|(path, value)| (path, Settled::Value(value))).collect();
            return Ok((!conflicts.is_empty()).then(|| Write::Settle(Settlement { conflicts, notes: BTreeMap::new() })));
        }
        let write = |result| match (self.verb, result) {
            (Verb::Operation, operation) => Ok(Write::Operation(operation)),
            (Verb::Put, Value::Null) => Ok(Write::Delete),
            (Verb::Put | Verb::Create, Value::Object(document)) => Ok(Write::Put(document)),
            (Verb::Patch, patch @ Value::Object(_)) => Ok(Write::Patch(patch)),
            (_, other) => Err(format!("its result {other} is no object")),
        };
        results.pop().map(write).transpose()
    }
}

/// A document is a table, or JSON in a string, because TOML has no null.
fn to_document(value: toml::Value) -> Result<Map<String, Value>, String> {
    let checked = match to_json(value)? {
        Value::String(text) => document::parse(text.as_bytes()),
        value => document::check(value),
    };
    checked.map_err(|error| error.to_string())
}

fn to_json(value: toml::Value) -> Result<Value, String> {
    match value {
        toml::Value::String(text) => Ok(text.into()),
        toml::Value::Integer(number) => Ok(number.into()),
        toml::Value::Float(number) if number.is_finite() => Ok(number.into()),
        toml::Value::Float(number) => Err(format!("{number} is no JSON value")),
        toml::Value::Boolean(truth) => Ok(truth.into()),
        toml::Value::Datetime(time) => Ok(time.to_string().into()),
        toml::Value::Array(items) => items.into_iter().map(to_json).collect(),
        toml::Value::Table(fields) => fields.into_iter().map(|(name, value)| Ok((name, to_json(value)?))).collect(),
    }
}
