//! The commands `attach` and `attachment`, the same for core and edge.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::path::PathBuf;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use json_patch::jsonptr::PointerBuf;
use serde_json::{Map, Value, json};
use skerry_model::attachment::Attachment;
use skerry_model::compat::reason::Reason;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Conditions, Consistency, Match};

use super::documents::At;
use super::{Error, Output, Past, plain};
use crate::attachments::bodies::Attached;
use crate::attachments::local::LocalFile;
use crate::attachments::{Answer, FileEnd, FileRequest, Naming, copy, list};
use crate::client::{self, Client};

/// How often a name is written again because others have changed the document meanwhile.
const WRITE_RETRIES_MAX: usize = 20;

/// Attach a file to a document. The same command continues an interrupted upload
#[derive(Debug, Clone, Args)]
pub struct Attach {
    #[command(flatten)]
    at: At,
    /// The field that gets the name of the file, such as /photo, or /photos/- for the end of a list
    #[arg(value_parser = pointer)]
    field: PointerBuf,
    /// The file, of at most 1 GiB
    file: PathBuf,
}

/// Read a file that is attached to a document. The same command continues an interrupted download
#[derive(Debug, Clone, Args)]
pub struct ReadAttachment {
    #[command(flatten)]
    at: At,
    /// The field that has the name of the file, such as /photo or /photos/0, or that name itself
    field: String,
    /// File to write [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    past: Past,
}

fn pointer(text: &str) -> Answer<PointerBuf> {
    let parsed = PointerBuf::parse(super::values::pointer(text)?).ok().filter(|parsed| !parsed.is_root());
    parsed.ok_or_else(|| malformed("name a field like photo, photos.0 or /photos/0"))
}

fn malformed(detail: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Malformed, detail)
}

fn failed(problem: Problem) -> Error {
    client::Error::Problem { problem }.into()
}

fn has_kind(error: &client::Error, kind: ProblemKind) -> bool {
    error.problem().is_some_and(|problem| problem.kind == kind)
}

/// The name of a file in the folder of an export. Without the key, an import would give the file to any document that names it.
#[must_use]
pub fn exported_name(name: &Attachment, key: &str) -> String {
    format!("{}-{:.32}", name.hash(), blake3::hash(key.as_bytes()).to_hex().as_str())
}

/// Disappears when it is dropped.
#[must_use]
pub fn progress_bar(bytes: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:30} {bytes} of {total_bytes}, {eta}");
    ProgressBar::new(bytes).with_style(style.expect("the template is a constant that parses"))
}

/// Gives a document the files that another one names in this JSON, before it gets that content.
pub async fn copy_files(
    (target, to): (&Client, &Address),
    json: &[u8],
    (source, from, as_of): (&Client, &Address, Option<&str>),
    output: Output,
) -> Result<(), client::Error> {
    for name in BTreeSet::from_iter(Attachment::named_in(json)) {
        match copy(&name, (&source.file(from, name, as_of), &target.file(to, name, None)), Naming::Later, &drop).await {
            Err(problem) if is_lacking(&problem) => warn_left_out(from, &problem, output),
            copied => copied.map_err(|problem| client::Error::Problem { problem: problem.about(from) })?,
        }
    }
    Ok(())
}

/// Whether one file is not to be had. Any other failure would hit all files, and stops a command.
pub(super) fn is_lacking(problem: &Problem) -> bool {
    matches!(Reason::of(problem), Some(Reason::FilePending | Reason::Erased | Reason::FileDamaged | Reason::NeedsCore))
        || problem.kind == ProblemKind::DocumentNotFound
}

pub(super) fn warn_left_out(at: &Address, problem: &Problem, output: Output) {
    output.warn(&plain(&format!("an attachment of {at} is left out: {problem}")));
}

impl Attach {
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let at = self.at.address();
        // A wrong field is refused before the upload.
        self.patch(client, &at, "").await?;
        let bar = progress_bar(self.file.metadata().map_or(0, |file| file.len()));
        let name =
            client.attach(&at, &self.file, move |done| bar.set_position(done)).await.map_err(failed)?.to_string();
        for retries in 0.. {
            let (patch, conditions) = self.patch(client, &at, &name).await?;
            match client.patch(&at, &patch, &conditions).await {
                Ok(_) => break,
                Err(error) if has_kind(&error, ProblemKind::PreconditionFailed) && retries < WRITE_RETRIES_MAX => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(output
            .show(&Attached { attachment: name }, |_| plain(&format!("attached {} to {at}", self.file.display())))?)
    }

    async fn patch(
        &self,
        client: &Client,
        at: &Address,
        name: &str,
    ) -> Result<(Map<String, Value>, Conditions), Error> {
        let (document, if_match) = match client.get(at, Consistency::Linearizable).await {
            Ok(read) => (read.view.object()?, Some(Match::Tags(vec![read.stamp.etag]))),
            Err(error) if has_kind(&error, ProblemKind::DocumentNotFound) => (Map::new(), None),
            Err(error) => return Err(error.into()),
        };
        let path = Vec::from_iter(self.field.tokens().map(|token| token.decoded().into_owned()));
        let Some(Value::Object(patch)) = with_name(&document.into(), &path, name, false) else {
            let detail = format!("{at} has no place for a file at {}: name a text, a new field, or LIST/-", self.field);
            return Err(failed(malformed(detail)));
        };
        Ok((patch, Conditions { if_match, if_none_match: None }))
    }
}

/// The merge patch that puts a name at a path. It has a list as a whole. `None` if it would replace anything but a text.
fn with_name(present: &Value, path: &[String], name: &str, is_in_list: bool) -> Option<Value> {
    let Some((step, rest)) = path.split_first() else {
        return (present.is_null() || present.is_string()).then(|| name.into());
    };
    match present {
        Value::Null if step == "-" => with_name(&json!([]), path, name, true),
        Value::Array(items) => {
            let mut items = items.clone();
            let item = if step == "-" {
                items.push(Value::Null);
                items.last_mut()
            } else {
                items.get_mut(step.parse::<usize>().ok()?)
            }?;
            *item = with_name(item, rest, name, true)?;
            Some(items.into())
        }
        Value::Null | Value::Object(_) => {
            let mut fields = if is_in_list { present.clone() } else { Value::Null };
            fields[step] = with_name(&present[step], rest, name, is_in_list)?;
            Some(fields)
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    }
}

impl ReadAttachment {
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let at = self.at.address();
        let name = self.name(client, &at).await?;
        let (source, bar) = (client.file(&at, name, self.past.as_of.as_deref()), progress_bar(name.size()));
        if let Some(path) = self.out.as_deref().filter(|path| *path != "-") {
            // The finished file is renamed to its path, which would replace a symbolic link.
            let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
            return copy(&name, (&source, &LocalFile::target(&path, name)), Naming::Later, &|done| {
                bar.set_position(done)
            })
            .await
            .map_err(failed);
        }
        if std::io::stdout().is_terminal() {
            return Err(failed(malformed("a file is not printed to a terminal: add --out FILE")));
        }
        let list = list(&name, &source).await.map_err(failed)?;
        for part in name.parts() {
            let bytes = source.ask(FileRequest::part(part)).await.and_then(|reply| reply.bytes()).map_err(failed)?;
            list.verify_part(&name, part, &bytes).map_err(failed)?;
            output.bytes(&bytes)?;
            bar.inc(bytes.len() as u64);
        }
        Ok(())
    }

    async fn name(&self, client: &Client, at: &Address) -> Result<Attachment, Error> {
        if let Ok(name) = self.field.parse() {
            return Ok(name);
        }
        let field = pointer(&self.field).map_err(failed)?;
        let document = Value::Object(client.get(at, self.past.consistency()).await?.view.object()?);
        let name = document.pointer(field.as_str()).and_then(|value| value.as_str()?.parse().ok());
        name.ok_or_else(|| failed(malformed(format!("{at} has no name of a file at {field}"))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_replaces_only_a_text() {
        let document = json!({ "n": 1, "o": { "a": "x", "b": 2 }, "l": [{ "a": null, "b": 2 }] });
        let patch = |path: &str| with_name(&document, &Vec::from_iter(path.split('/').map(str::to_owned)), "F", false);
        assert_eq!(patch("o/a"), Some(json!({ "o": { "a": "F" } })));
        assert_eq!(patch("l/0/a"), Some(json!({ "l": [{ "a": "F", "b": 2 }] })));
        assert_eq!(patch("l/-"), Some(json!({ "l": [{ "a": null, "b": 2 }, "F"] })));
        assert_eq!(patch("new/-/file"), Some(json!({ "new": [{ "file": "F" }] })));
        assert_eq!(["n", "n/a", "o", "l", "l/1", "l/x"].map(patch), [const { None }; 6]);
    }
}
