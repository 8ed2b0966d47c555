//! Validates documents against the JSON Schema of their collection, in the same way at the core and at edges.
//!
//! A schema judges writes, and never merges. So a document can be invalid: two valid writes have merged, or the schema is
//! newer. **A write is refused only if it adds a violation to the document that its writer saw**, or moves a value further
//! beyond a bound. If the document is too large to compare its violations, the write must leave none.
//!
//! | file | |
//! |---|---|
//! | graph.rs | which subschema applies to which value; refuses cycles and references to other files |
//! | keywords.rs | the keywords and formats of each draft |
//! | cost.rs | bounds the work of a check before it begins, because the validator cannot be interrupted |
//! | findings.rs | the violations of a document, and whether a write has added one |
//! | merged.rs | judges changes that were merged with concurrent ones |

mod cost;
mod findings;
mod graph;
mod keywords;
pub mod limits;
mod merged;
#[cfg(test)]
mod tests;

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use jsonschema::{PatternOptions, ValidationError, Validator};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use serde_json::Value;
use skerry_model::document::{self, View};
use skerry_model::memory::Share;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::violation::Violation;

use self::findings::Findings;
use self::graph::Graph;
use self::limits::{MESSAGE_CHARS_MAX, PATTERN_BYTES_MAX, REPORT_STEPS_MAX, SCHEMA_BYTES_MAX};
pub use self::merged::MergedWrite;

/// Why a schema cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It is not a JSON object.
    #[error(transparent)]
    Document(#[from] document::Error),
    /// It breaks the rules of JSON Schema, or uses a part that is not supported.
    #[error("the schema is not valid at \"#{at}\": {reason}")]
    Invalid {
        /// A JSON Pointer into the schema.
        at: String,
        /// What is wrong there.
        reason: String,
    },
    /// It exceeds one of the [`limits`].
    #[error("the schema has more than {max} {what}, which is the limit")]
    Limit {
        /// The limited quantity.
        what: &'static str,
        /// The limit.
        max: u64,
    },
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        match error {
            Error::Document(error) => error.into(),
            Error::Invalid { .. } => Self::new(ProblemKind::Malformed, error.to_string()),
            Error::Limit { .. } => Self::new(ProblemKind::TooLarge, error.to_string()),
        }
    }
}

/// A compiled schema.
pub struct Schema {
    validator: Validator,
    graph: Graph,
}

static COMPILED: LazyLock<Cache<Bytes, Arc<Schema>, ByMemory>> =
    LazyLock::new(|| Cache::with_weighter(16, Share::Schemas.bytes() as u64, ByMemory));

#[derive(Clone)]
struct ByMemory;

impl Weighter<Bytes, Arc<Schema>> for ByMemory {
    /// An estimate. It has a ceiling, because a schema that the cache refuses would be compiled for each write.
    fn weight(&self, text: &Bytes, schema: &Arc<Schema>) -> u64 {
        (text.len() * 16 + schema.graph.pattern_count * (16 << 10)).min(Share::Schemas.bytes() / 8).max(1) as u64
    }
}

impl Schema {
    /// The schema with this text. A process compiles it once, and keeps it in a cache.
    ///
    /// # Errors
    /// [`Error`].
    pub fn compiled(text: &View) -> Result<Arc<Self>, Error> {
        if let Some(known) = COMPILED.get(text.bytes()) {
            return Ok(known);
        }
        let schema = Arc::new(Self::compile(text)?);
        COMPILED.insert(text.bytes().clone(), Arc::clone(&schema));
        Ok(schema)
    }

    fn compile(text: &View) -> Result<Self, Error> {
        if text.bytes().len() > SCHEMA_BYTES_MAX {
            return Err(Error::Limit { what: "bytes", max: SCHEMA_BYTES_MAX as u64 });
        }
        let root = Value::Object(text.object()?);
        let graph = Graph::of(&root)?;
        let patterns = PatternOptions::regex().size_limit(PATTERN_BYTES_MAX).dfa_size_limit(PATTERN_BYTES_MAX);
        let options = jsonschema::options().offline().with_pattern_options(patterns).should_validate_formats(true);
        let options = options.with_format("uuid", keywords::is_uuid);
        Ok(Self { validator: options.build(&root).map_err(|error| not_compiled(&error))?, graph })
    }

    /// The JSON Pointers of the keywords that no draft knows. They check nothing, and may be misspelled.
    #[must_use]
    pub fn unknown_keywords(&self) -> &[String] {
        &self.graph.unknown_keywords
    }

    /// A sentence for each keyword that checks nothing, or for the first ones.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let unknown = self
            .graph
            .unknown_keywords
            .iter()
            .map(|at| format!("the keyword at \"#{at}\" is unknown, and checks nothing"));
        let ignored = self.graph.ignored_keywords.iter();
        unknown
            .chain(ignored.map(|(at, reason)| format!("the keyword at \"#{at}\" checks nothing: {reason}")))
            .collect()
    }

    /// The violations of a document. Of a large document, only the first one.
    ///
    /// # Errors
    /// A problem if the view is damaged.
    pub fn violations(&self, document: &View) -> Result<Vec<Violation>, Problem> {
        Ok(self.examine(document)?.into_violations())
    }

    /// Checks a write by the document before and after it. `None` stands for no document.
    ///
    /// # Errors
    /// A problem of the kind `refused` with the first [`Violation`] that the write adds.
    pub fn check_write(&self, before: Option<&View>, after: Option<&View>) -> Result<(), Problem> {
        self.check_write_with(&|| Ok(before.cloned()), after)
    }

    /// Like [`Self::check_write`]. `before` is called only if the new document is invalid.
    ///
    /// # Errors
    /// Also the problem of `before`.
    pub fn check_write_with(
        &self,
        before: &dyn Fn() -> Result<Option<View>, Problem>,
        after: Option<&View>,
    ) -> Result<(), Problem> {
        let after = after.map(|after| self.examine(after)).transpose()?.unwrap_or_default();
        if after.is_empty() {
            return Ok(());
        }
        let before = before()?.map(|before| self.examine(&before)).transpose()?.unwrap_or_default();
        after.added_to(&before).map_or(Ok(()), |violation| Err(violation.into()))
    }

    fn examine(&self, document: &View) -> Result<Findings, Problem> {
        let document = Value::Object(document.object()?);
        Ok(match cost::estimate(&self.graph, &document) {
            None => Findings::whole("limit", "the document is too large or too deep to be checked against this schema"),
            Some(_) if self.validator.is_valid(&document) => Findings::default(),
            Some(cost) if cost.all <= REPORT_STEPS_MAX => {
                Findings::of(self.validator.iter_errors(&document), &document)
            }
            Some(cost) if cost.first <= REPORT_STEPS_MAX => {
                Findings::first(self.validator.validate(&document).err(), &document)
            }
            Some(_) => {
                Findings::whole("schema", "the document is not valid, and has too many alternatives to say where")
            }
        })
    }
}

/// Like [`Schema::check_write`], for the schema with this text. Returns `false` if it does not compile here: a newer core may
/// accept more schemas than this release, and then only the core checks.
///
/// # Errors
/// The same as [`Schema::check_write`].
pub fn check_at_edge(text: &View, before: Option<&View>, after: Option<&View>) -> Result<bool, Problem> {
    Schema::compiled(text).map_or(Ok(false), |schema| schema.check_write(before, after).map(|()| true))
}

fn not_compiled(error: &ValidationError<'_>) -> Error {
    let mut reason = shortened(&error.to_string());
    if matches!(error.kind(), jsonschema::error::ValidationErrorKind::Format { format } if format == "regex") {
        reason.push_str("; patterns have no look-around, no backreferences and a limited size");
    }
    Error::Invalid { at: error.instance_path().to_string(), reason }
}

fn shortened(message: &str) -> String {
    match message.char_indices().nth(MESSAGE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &message[..end]),
        None => message.to_owned(),
    }
}
