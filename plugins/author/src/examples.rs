//! Example files: documents, conflicts of fields, operations or writes, with the expected result.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value, json};
use skerry_guest::laws::{Decision, decision, is_write};
use skerry_model::Writer;
use skerry_model::document::View;
use skerry_model::engine::json::merged;
use skerry_model::policy::{
    self, ConflictSet, DocumentConflict, FieldWrite, MergePolicy as _, OperationContext, PluginError, Question,
    Resolver as _, Side,
};
use skerry_model::rule::JudgedWrite;
use skerry_runtime::{CompiledPlugin, CompiledPolicy, CompiledResolver, EmbeddedExamples, handed, model_conflicts};

use crate::{Language, Project, javascript, project};

/// The key of a document whose file names none.
pub(crate) const KEY: &str = "example";
/// The writers and times of sides whose file names none. `incoming` is the later one.
const CURRENT: (&str, i64) = ("edge-1", 1_000);
const INCOMING: (&str, i64) = ("edge-2", 2_000);

/// The writer of a write whose file names none.
const WRITER: &str = "app:example";
/// The result of a write that a rule allows. Any other result is the rule's sentence.
const ALLOWED: &str = "allowed";

type Document = Option<Map<String, Value>>;

/// Why an example could not be run, or that its result is not the expected one.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Read(#[from] project::Error),
    /// The file is not a valid example for this plugin.
    #[error("{}: {reason}", path.display())]
    Form { path: PathBuf, reason: String },
    /// The plugin returned no result.
    #[error("{}: {source}", path.display())]
    Plugin { path: PathBuf, source: PluginError },
    #[error("{}: expected {expected}, got {found}", path.display())]
    Unexpected { path: PathBuf, expected: Value, found: Value },
}

/// The content of an example file.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Example {
    /// For a resolver.
    #[serde(default)]
    conflicts: Vec<policy::Conflict>,
    /// For a merge policy: the operations of each replica before the replicas sync.
    #[serde(default)]
    operations: std::collections::BTreeMap<Writer, Vec<Value>>,
    /// For a merge policy: a state in hexadecimal. A node saves such a file when replicas compute different views of a
    /// state.
    #[serde(default)]
    state: Option<String>,
    /// For a document resolver, like the next four fields: see [`DocumentConflict`].
    key: Option<String>,
    base: Document,
    current: Option<ExampleSide>,
    incoming: Option<ExampleSide>,
    #[serde(default, deserialize_with = "present")]
    merged: Option<Document>,
    /// Null expects that a document resolver deletes the document.
    #[serde(default, deserialize_with = "present")]
    expect: Option<Value>,
    /// The paths of the expected questions. With `expect`, the default is none.
    asks: Option<BTreeSet<String>>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExampleSide {
    /// Required, so that a forgotten value is not taken as a delete.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Document,
    origin: Option<String>,
    time: Option<i64>,
    #[serde(default)]
    fields: Vec<FieldWrite>,
}

/// The content of an example file for a write rule.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExampleWrite {
    key: Option<String>,
    /// Required, like `after`, so that a forgotten document is not taken for a creation or a delete.
    #[serde(deserialize_with = "Option::deserialize")]
    before: Document,
    #[serde(deserialize_with = "Option::deserialize")]
    after: Document,
    writer: Option<String>,
    #[serde(default)]
    roles: Vec<String>,
    #[serde(default, alias = "isMerge")]
    is_merge: bool,
    expect: Option<String>,
}

/// The result of an example.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ExampleResult {
    /// A resolver's decision with its notes, or the merged document of a document resolver or a merge policy.
    pub result: Value,
    /// For a merge policy: the view at each replica before the replicas sync.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub apart: Map<String, Value>,
    /// The fuel of all calls together.
    pub fuel: u64,
    /// The duration of all calls together.
    pub microseconds: u64,
    /// Whether the file has an expected result. If it has one, the result is equal to it.
    pub expected: bool,
}

/// Runs a plugin on an example file.
///
/// # Errors
/// [`Error`].
pub fn try_on(plugin: &CompiledPlugin, path: &Path) -> Result<ExampleResult, Error> {
    Ok(try_with_questions(plugin, path)?.0)
}

/// The same, with the questions of a document resolver.
///
/// # Errors
/// [`Error`].
#[doc(hidden)]
pub fn try_with_questions(plugin: &CompiledPlugin, path: &Path) -> Result<(ExampleResult, Vec<Question>), Error> {
    let mut questions = Vec::new();
    let (example, document, write) = read(path)?;
    let form = |reason: String| Error::Form { path: path.to_owned(), reason };
    let (fuel_before, began) = (plugin.calls().fuel(), Instant::now());
    let failed = |source| Error::Plugin { path: path.to_owned(), source };
    let (result, apart) = match plugin {
        _ if let Some(write) = &write => {
            let resolver = plugin.clone().resolver().ok();
            let rule = resolver.as_ref().and_then(|resolver| resolver.rule());
            match rule
                .ok_or_else(|| form("the file has a write, but the plugin has no write rule".to_owned()))?
                .check(write)
            {
                Ok(()) => (ALLOWED.into(), Map::new()),
                Err(PluginError::Refused { reason }) => (reason.into(), Map::new()),
                Err(error) => return Err(failed(error)),
            }
        }
        CompiledPlugin::Resolver(resolver) if !resolver.resolves_fields() && resolver.documents().is_none() => {
            return Err(form("the file has no `before` and `after` for the write rule to judge".to_owned()));
        }
        CompiledPlugin::Resolver(resolver) if let (Some(whole), Some(conflict)) = (resolver.documents(), &document) => {
            let decision = whole.decide(conflict).map_err(failed)?;
            questions = decision.questions;
            (decision.document.into(), Map::new())
        }
        CompiledPlugin::Resolver(resolver) if resolver.documents().is_some() && example.conflicts.is_empty() => {
            return Err(form("the file has no `current` and `incoming` for the document resolver to merge".to_owned()));
        }
        CompiledPlugin::Resolver(_) if example.conflicts.is_empty() => {
            return Err(form("the file has no `conflicts` for the resolver to decide".to_owned()));
        }
        CompiledPlugin::Resolver(resolver) => (resolve(resolver, &example).map_err(failed)?.map_err(form)?, Map::new()),
        CompiledPlugin::MergePolicy(policy) if let Some(state) = &example.state => {
            let state = hex::decode(state).map_err(|error| form(format!("`state` is not hexadecimal: {error}")))?;
            (Value::Object(policy.view(&state.into()).map_err(failed)?), Map::new())
        }
        CompiledPlugin::MergePolicy(_) if example.operations.is_empty() => {
            return Err(form("the file has neither `operations` nor a `state` for the merge policy".to_owned()));
        }
        CompiledPlugin::MergePolicy(policy) => merge(policy, &example).map_err(failed)?,
    };
    let (fuel, time) = (plugin.calls().fuel() - fuel_before, began.elapsed());
    let unexpected = |expected, found| Err(Error::Unexpected { path: path.to_owned(), expected, found });
    let asked: BTreeSet<_> = questions.iter().map(|question| question.path.clone()).collect();
    let expected = example.expect.is_some() || example.asks.is_some();
    match (example.expect, example.asks.unwrap_or_default()) {
        (Some(expected), _) if expected != result => unexpected(expected, result),
        (_, asks) if expected && asks != asked => unexpected(json!({ "asks": asks }), json!({ "asks": asked })),
        _ => Ok((ExampleResult { result, apart, fuel, microseconds: microseconds(time), expected }, questions)),
    }
}

/// The conflicts of example files, for the law check.
///
/// # Errors
/// [`Error`].
pub fn conflicts(paths: &[PathBuf]) -> Result<Vec<ConflictSet>, Error> {
    let conflicts =
        |(example, _, write): Content| write.is_none().then_some(ConflictSet { conflicts: example.conflicts });
    paths.iter().filter_map(|path| read(path).map(conflicts).transpose()).collect()
}

/// The concurrent documents of example files, for the law check.
///
/// # Errors
/// [`Error`].
pub fn documents(paths: &[PathBuf]) -> Result<Vec<DocumentConflict>, Error> {
    paths.iter().filter_map(|path| read(path).map(|(_, document, _)| document).transpose()).collect()
}

/// Leaves out the files that are no examples, which `skerry plugin test` reports.
pub(crate) fn embedded(paths: &[PathBuf]) -> EmbeddedExamples {
    let mut all = EmbeddedExamples::default();
    for (Example { conflicts, .. }, document, write) in paths.iter().filter_map(|path| read(path).ok()) {
        all.conflicts.push(ConflictSet { conflicts });
        all.documents.extend(document);
        all.writes.extend(write);
    }
    all
}

/// What a plugin in JavaScript writes to `console` for an example file. A component has no output, so Node runs the
/// sources from which `plugin` was built. Empty for a plugin in Rust.
///
/// # Errors
/// [`Error`].
pub fn log(project: &Project, plugin: &CompiledPlugin, path: &Path) -> Result<String, Error> {
    if project.language() != Language::JavaScript {
        return Ok(String::new());
    }
    let (Example { conflicts, operations, state, .. }, document, write) = read(path)?;
    let input = match plugin {
        _ if let Some(JudgedWrite { key, before, after, writer, roles, is_merge }) = write => {
            let [before, after] = [before, after].map(|view| view.and_then(|view| view.object().ok()));
            let judged = json!({ "key": key, "before": before, "after": after, "writer": writer, "roles": roles, "isMerge": is_merge });
            json!({ "judged": judged })
        }
        CompiledPlugin::Resolver(_) if document.is_some() => json!({ "document": document }),
        CompiledPlugin::Resolver(resolver) => {
            json!(model_conflicts(&handed(resolver.wants(), &ConflictSet { conflicts })))
        }
        CompiledPlugin::MergePolicy(_) => json!({ "operations": operations, "state": state }),
    };
    Ok(javascript::log(project.folder(), &input)?)
}

/// A file, with the argument for a document resolver or a write rule. Omitted parts are filled in.
type Content = (Example, Option<DocumentConflict>, Option<JudgedWrite>);

fn read(path: &Path) -> Result<Content, Error> {
    let form = |reason: String| Error::Form { path: path.to_owned(), reason };
    let text = project::read_text(path)?;
    if serde_json::from_str(&text).is_ok_and(|file| is_write(&file)) {
        let ExampleWrite { key, before, after, writer, roles, is_merge, expect } =
            serde_json::from_str(&text).map_err(|error| form(error.to_string()))?;
        let view =
            |document: Document| document.as_ref().map(View::of).transpose().map_err(|error| form(error.to_string()));
        let (key, writer) = (key.unwrap_or_else(|| KEY.to_owned()), writer.unwrap_or_else(|| WRITER.to_owned()));
        let write = JudgedWrite { key, before: view(before)?, after: view(after)?, writer, roles, is_merge };
        return Ok((Example { expect: expect.map(Value::from), ..Example::default() }, None, Some(write)));
    }
    let mut example: Example = serde_json::from_str(&text).map_err(|error| form(error.to_string()))?;
    let side = |side: ExampleSide, (origin, time): (&str, i64)| Side {
        value: side.value,
        origin: side.origin.unwrap_or_else(|| origin.to_owned()),
        time: side.time.unwrap_or(time),
        fields: side.fields,
    };
    let (current, incoming) = match (example.current.take(), example.incoming.take()) {
        (Some(current), Some(incoming)) => (side(current, CURRENT), side(incoming, INCOMING)),
        (None, None) => {
            // Other plugins cannot delete, so null expects nothing of them.
            example.expect.take_if(|expected| expected.is_null());
            return Ok((example, None, None));
        }
        _ => return Err(form("the file needs both `current` and `incoming`".to_owned())),
    };
    let (key, base) = (example.key.take().unwrap_or_else(|| KEY.to_owned()), example.base.take());
    let merged = match example.merged.take() {
        Some(given) => given,
        None => merged(base.as_ref(), &current, &incoming).map_err(|error| form(error.to_string()))?,
    };
    Ok((example, Some(DocumentConflict { key, base, current, incoming, merged }), None))
}

/// Reads a field that is present as `Some`, even if it is null.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

fn resolve(resolver: &CompiledResolver, example: &Example) -> Result<Result<Value, String>, PluginError> {
    // As in a cluster, the resolver gets only the conflicts that it has asked for.
    let set = model_conflicts(&handed(resolver.wants(), &ConflictSet { conflicts: example.conflicts.clone() }));
    let resolution = resolver.call(&set)?.resolution;
    let conflicts = skerry_runtime::guest_conflicts(&set);
    let decided = decision(&conflicts, &skerry_runtime::guest_resolution(resolution));
    Ok(decided.map(|decided: Decision| serde_json::to_value(decided).expect("a decision has a JSON form")))
}

fn merge(policy: &CompiledPolicy, example: &Example) -> Result<(Value, Map<String, Value>), PluginError> {
    let mut merged = policy.empty()?;
    let mut apart = Map::new();
    for (origin, operations) in &example.operations {
        let mut state: Bytes = policy.empty()?;
        for (at, operation) in operations.iter().enumerate() {
            let sequence = at as u64 + 1;
            let context = OperationContext { origin, incarnation: 1, sequence, time_ms: 0 };
            state = policy.apply(&state, operation, &context)?;
        }
        apart.insert(origin.to_string(), Value::Object(policy.view(&state)?));
        merged = policy.merge(&merged, &state)?;
    }
    Ok((Value::Object(policy.view(&merged)?), apart))
}

fn microseconds(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use skerry_runtime::{Runtime, RuntimeProfile, standard};

    use super::*;

    fn file(content: &Value) -> tempfile::TempPath {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        std::fs::write(&path, format!("\u{feff}{content}")).unwrap();
        path
    }

    #[test]
    fn omitted_parts_of_a_conflict_are_filled_in() {
        let mut example = json!({
            "base": { "a": 0, "b": 0 },
            "current": { "value": { "a": 1, "b": 1 } },
            "incoming": { "value": { "a": 2, "b": 0 } },
        });
        let conflict = |example: &Value| read(&file(example)).unwrap().1.unwrap();
        assert_eq!(json!(conflict(&example).merged), json!({ "a": 2, "b": 1 }));
        example["current"]["time"] = json!(9_000);
        assert_eq!(json!(conflict(&example).merged), json!({ "a": 1, "b": 1 }));
        example["merged"] = Value::Null;
        let whole = conflict(&example);
        assert_eq!(whole.merged, None);
        assert_eq!(conflict(&json!(whole)), whole);
        example["current"] = json!({});
        assert!(read(&file(&example)).unwrap_err().to_string().contains("missing field `value`"));
    }

    #[test]
    fn an_expected_delete_is_checked() {
        let stock = Runtime::new(RuntimeProfile::newest()).unwrap().compile(standard::STOCK.component).unwrap();
        let sold = json!({ "value": { "remaining": 4 } });
        let example = json!({ "base": { "remaining": 5 }, "current": sold, "incoming": sold, "expect": null });
        let error = try_on(&stock, &file(&example)).unwrap_err().to_string();
        assert!(error.ends_with(r#"expected null, got {"remaining":3}"#), "{error}");
    }
}
