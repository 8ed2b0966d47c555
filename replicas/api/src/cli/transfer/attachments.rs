//! The attachments of an export or an import. They are in a folder beside the file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use clap::Args;
use futures::future::{BoxFuture, ready};
use serde_json::{Map, Value};
use skerry_model::attachment::{Attachment, FileHasher, PART_BYTES, PartList};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Listed};
use skerry_model::{CollectionName, DocumentKey};

use crate::attachments::local::LocalFile;
use crate::attachments::{Answer, FileEnd, FileReply, FileRequest, Naming, copy, damaged, disk_problem, not_offered};
use crate::cli::attachments::{exported_name, is_lacking, warn_left_out};
use crate::cli::{Output, plain};
use crate::client::{Client, Error};

/// Further files that are left out are only counted.
const WARNINGS_MAX: u64 = 11;
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

#[derive(Debug, Clone, Args)]
pub(super) struct FolderArguments {
    /// Folder with the attached files [default: FILE.attachments]
    #[arg(long, value_name = "FOLDER")]
    attachments: Option<PathBuf>,
    /// Leave out the attached files. The documents stay as they are
    #[arg(long, conflicts_with = "attachments")]
    no_attachments: bool,
}

pub(super) struct Attachments<'a> {
    client: &'a Client,
    collection: &'a CollectionName,
    folder: Option<PathBuf>,
    is_wanted: bool,
    carried: AtomicU64,
    lacking: AtomicU64,
}

impl FolderArguments {
    pub(super) fn beside<'a>(
        &self,
        file: Option<&Path>,
        client: &'a Client,
        collection: &'a CollectionName,
    ) -> Attachments<'a> {
        let beside = file
            .filter(|file| *file != "-" && !file.starts_with("/dev"))
            .map(|file| file.with_added_extension("attachments"));
        let (carried, lacking) = Default::default();
        Attachments {
            client,
            collection,
            folder: self.attachments.clone().or(beside),
            is_wanted: !self.no_attachments,
            carried,
            lacking,
        }
    }
}

impl Attachments<'_> {
    fn at(&self, key: &DocumentKey) -> Address {
        Address { collection: self.collection.clone(), key: key.clone() }
    }

    fn count(&self, at: &Address, carried: Answer<()>) -> Result<(), Error> {
        match carried {
            Ok(()) => _ = self.carried.fetch_add(1, Ordering::Relaxed),
            Err(problem) if is_lacking(&problem) => self.leave_out(at, &problem),
            Err(problem) => {
                let detail = format!("{at}: {problem}; --no-attachments leaves out all files");
                return Err(Error::Problem { problem: Problem { detail, ..problem } });
            }
        }
        Ok(())
    }

    fn leave_out(&self, at: &Address, problem: &Problem) {
        if self.lacking.fetch_add(1, Ordering::Relaxed) < WARNINGS_MAX {
            warn_left_out(at, problem, Output::new(false));
        }
    }

    pub(super) async fn export(&self, Listed { key, view, .. }: &Listed, as_of: Option<&str>) -> Result<(), Error> {
        for name in BTreeSet::from_iter(Attachment::named_in(view.bytes()).filter(|_| self.is_wanted)) {
            let at = self.at(key);
            let saved = async {
                let folder = self.folder.as_ref().ok_or_else(lacks_folder)?;
                std::fs::create_dir_all(folder).map_err(|error| disk_problem(folder.display(), &error))?;
                let target = LocalFile::target(&folder.join(exported_name(&name, key.as_str())), name);
                copy(&name, (&self.client.file(&at, name, as_of), &target), Naming::Later, &drop).await
            };
            self.count(&at, saved.await)?;
        }
        Ok(())
    }

    /// Uploads the files of a document, and replaces CouchDB's inline ones with their names.
    pub(super) async fn import(
        &self,
        (key, key_prefix): (&DocumentKey, &str),
        document: &mut Map<String, Value>,
        is_dry_run: bool,
    ) -> Result<(), Error> {
        if !self.is_wanted {
            return Ok(());
        }
        let entries =
            document.get_mut("_attachments").and_then(Value::as_object_mut).into_iter().flat_map(Map::values_mut);
        let take = |entry| Inline::take(entry).map_err(|problem| self.leave_out(&self.at(key), &problem)).ok()?;
        let (inline, mut names) = (Vec::from_iter(entries.filter_map(take)), BTreeSet::new());
        document.values().for_each(|value| collect_names(value, &mut names));
        let exported_key = key.as_str().strip_prefix(key_prefix).unwrap_or(key.as_str());
        for name in names {
            let at = self.at(key);
            let (target, path) = (
                self.client.file(&at, name, None),
                self.folder.as_ref().map(|folder| folder.join(exported_name(&name, exported_key))),
            );
            let sent = async {
                let saved;
                let source: &dyn FileEnd =
                    match (inline.iter().find(|it| it.name == name), path.filter(|path| path.exists())) {
                        (Some(inline), _) => inline,
                        (None, Some(path)) => {
                            saved = LocalFile::source(&path).await?;
                            let fault = || {
                                damaged(&format!("{} does not match its name: export it once more, or", path.display()))
                            };
                            (saved.name == name).then_some(&saved).ok_or_else(fault)?
                        }
                        (None, None) => {
                            return target.ask(FileRequest::List).await.map(drop).map_err(|_| lacks_folder());
                        }
                    };
                if is_dry_run { Ok(()) } else { copy(&name, (source, &target), Naming::Later, &drop).await }
            };
            self.count(&at, Box::pin(sent).await)?;
        }
        Ok(())
    }

    pub(super) fn report(&self, output: Output) {
        let [carried, lacking] = [&self.carried, &self.lacking].map(|count| count.load(Ordering::Relaxed));
        if carried > 0 {
            let folder = self
                .folder
                .as_ref()
                .filter(|folder| folder.exists())
                .map(|folder| format!(", in {}", folder.display()));
            output.note(&plain(&format!("attachments: {carried}{}", folder.unwrap_or_default())));
        }
        if lacking > 0 {
            output.warn(&format!("attachments left out: {lacking}"));
        }
    }
}

fn lacks_folder() -> Problem {
    Problem::new(ProblemKind::DocumentNotFound, "name its folder with --attachments")
}

fn collect_names(value: &Value, names: &mut BTreeSet<Attachment>) {
    match value {
        Value::String(text) => names.extend(Attachment::named_in(text.as_bytes())),
        Value::Array(items) => items.iter().for_each(|item| collect_names(item, names)),
        Value::Object(fields) => fields.iter().for_each(|(name, field)| {
            names.extend(Attachment::named_in(name.as_bytes()));
            collect_names(field, names);
        }),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// An attachment that CouchDB has exported inside its document.
struct Inline {
    name: Attachment,
    list: PartList,
    content: Bytes,
}

impl Inline {
    /// Replaces `data` in an entry of `_attachments` with `file`.
    fn take(entry: &mut Value) -> Answer<Option<Self>> {
        let Some(fields) = entry.as_object_mut() else { return Ok(None) };
        let Some(data) = fields.get("data").and_then(Value::as_str) else { return Ok(None) };
        let kept =
            |fault: &str| Problem::new(ProblemKind::Malformed, format!("its data {fault}, and stays in the document"));
        let content = BASE64
            .decode(data)
            .or_else(|_| BASE64.decode(data.replace(['\r', '\n'], "")))
            .map_err(|_| kept("is not Base64"))?;
        if fields.get("length").and_then(Value::as_u64).is_some_and(|length| length != content.len() as u64) {
            return Err(kept("does not have the stated length"));
        }
        let mut hasher = FileHasher::default();
        content.chunks(PART_BYTES).try_for_each(|part| hasher.add(part).map(drop))?;
        let (name, list) = hasher.finish();
        fields.retain(|name, _| !matches!(&**name, "data" | "stub"));
        fields.insert("file".to_owned(), name.to_string().into());
        Ok(Some(Self { name, list, content: content.into() }))
    }
}

impl FileEnd for Inline {
    fn ask(&self, request: FileRequest) -> BoxFuture<'_, Answer<FileReply>> {
        Box::pin(ready(match request {
            FileRequest::List => Ok(FileReply::Bytes(self.list.0.clone())),
            FileRequest::Read { part, from, bytes } => {
                Ok(FileReply::excerpt(&self.content.slice(self.name.span(part)), from, bytes))
            }
            FileRequest::Offer(..) | FileRequest::Write(..) => Err(not_offered()),
        }))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn inline_data_is_taken_only_if_it_is_whole() {
        let take = |mut entry| Inline::take(&mut entry).map(|inline| inline.unwrap().content);
        for data in ["cm9vZg==", "cm9vZg", "cm9v\r\nZg=="] {
            assert_eq!(take(json!({ "data": data, "length": 4 })).unwrap(), "roof");
        }
        take(json!({ "data": "", "length": 4 })).unwrap_err();
        take(json!({ "data": "?" })).unwrap_err();
    }
}
