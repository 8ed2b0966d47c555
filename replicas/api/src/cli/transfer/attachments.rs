//! The attachments of an export or an import. They are in a folder beside the file, named by their hashes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use clap::Args;
use futures::future::{BoxFuture, ready};
use serde_json::{Map, Value};
use skerry_model::attachment::{Attachment, FileHasher, PART_BYTES, PartList};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Listed};
use skerry_model::{CollectionName, DocumentKey};

use crate::attachments::local::LocalFile;
use crate::attachments::{Answer, FileEnd, FileReply, FileRequest, Naming, copy, disk_problem, not_offered};
use crate::cli::{Output, plain};
use crate::client::{Client, Error};

#[derive(Debug, Clone, Args)]
pub(super) struct FolderArguments {
    /// Folder with the attached files [default: FILE.attachments]
    #[arg(long, value_name = "FOLDER")]
    attachments: Option<PathBuf>,
    /// Leave out the attached files. The documents keep their names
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

    /// `Ok(false)` is a file that is not to be had.
    fn count(&self, at: &Address, carried: Answer<bool>) -> Result<(), Error> {
        let count = match carried {
            Ok(true) => &self.carried,
            Ok(false) => &self.lacking,
            Err(problem)
                if problem.is_attachment_pending()
                    || problem.is_erased()
                    || problem.kind == ProblemKind::DocumentNotFound =>
            {
                &self.lacking
            }
            Err(problem) => return Err(Error::Problem { problem: problem.about(at) }),
        };
        count.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    pub(super) async fn export(&self, Listed { key, view, .. }: &Listed, as_of: Option<&str>) -> Result<(), Error> {
        for name in BTreeSet::from_iter(Attachment::named_in(view.bytes()).filter(|_| self.is_wanted)) {
            let at = self.at(key);
            let saved = async {
                let Some(folder) = &self.folder else { return Ok(false) };
                std::fs::create_dir_all(folder).map_err(|error| disk_problem(folder.display(), &error))?;
                let target = LocalFile::target(&folder.join(name.hash()), name);
                copy(&name, (&self.client.file(&at, name, as_of), &target), Naming::Later, &drop).await.map(|()| true)
            };
            self.count(&at, saved.await)?;
        }
        Ok(())
    }

    /// Uploads the files of a document, and replaces CouchDB's inline ones with their names.
    pub(super) async fn import(
        &self,
        key: &DocumentKey,
        document: &mut Map<String, Value>,
        is_dry_run: bool,
    ) -> Result<(), Error> {
        if !self.is_wanted {
            return Ok(());
        }
        let entries =
            document.get_mut("_attachments").and_then(Value::as_object_mut).into_iter().flat_map(Map::values_mut);
        let (inline, mut names) = (Vec::from_iter(entries.filter_map(Inline::take)), BTreeSet::new());
        document.values().for_each(|value| collect_names(value, &mut names));
        for name in names {
            let at = self.at(key);
            let (target, path) =
                (self.client.file(&at, name, None), self.folder.as_ref().map(|folder| folder.join(name.hash())));
            let sent = async {
                let saved;
                let source: &dyn FileEnd =
                    match (inline.iter().find(|it| it.name == name), path.filter(|path| path.exists())) {
                        (Some(inline), _) => inline,
                        (None, Some(path)) => {
                            saved = LocalFile::source(&path).await?;
                            let damaged = || {
                                Problem::new(
                                    ProblemKind::Malformed,
                                    format!("{} does not match its name", path.display()),
                                )
                            };
                            (saved.name == name).then_some(&saved).ok_or_else(damaged)?
                        }
                        (None, None) => return Ok(target.ask(FileRequest::List).await.is_ok()),
                    };
                if is_dry_run {
                    Ok(true)
                } else {
                    copy(&name, (source, &target), Naming::Later, &drop).await.map(|()| true)
                }
            };
            self.count(&at, Box::pin(sent).await)?;
        }
        Ok(())
    }

    /// `reason` says why a file may lack in spite of a folder.
    pub(super) fn report(&self, output: Output, reason: &str) {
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
            let reason = if self.folder.is_some() { reason } else { "name a folder for them with --attachments" };
            output.warn(&format!("attachments that are named, but left out: {lacking}; {reason}"));
        }
    }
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
    fn take(entry: &mut Value) -> Option<Self> {
        let (content, mut hasher) = (BASE64_STANDARD.decode(entry["data"].as_str()?).ok()?, FileHasher::default());
        content.chunks(PART_BYTES).try_for_each(|part| hasher.add(part).map(drop)).ok()?;
        let (name, list) = hasher.finish();
        entry.as_object_mut()?.remove("data");
        entry["file"] = name.to_string().into();
        Some(Self { name, list, content: content.into() })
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
