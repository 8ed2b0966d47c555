//! The command `undo`. For each write in a journal, the last one first, it finds the version before it in the history, and writes
//! that again if the document is still as the write has left it. A delete is taken back by the core instead, which keeps the conflicts and
//! the history of the document.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, DocumentChange, ETag};

use super::Error;
use super::bulk::Run;
use super::journal::{self, Batches, Entry, Header, digest};
use super::limits::{SINGLE_WRITES_IN_FLIGHT_MAX, UNDO_VERSIONS_MAX, UNDONE_AT_ONCE_MAX};
use super::plan::{PlannedWrite, Seen};
use super::writer::is_about_the_document;
use crate::bodies::PastVersion;
use crate::cli::Output;
use crate::client::{self, Client};
use crate::undelete::{UndeleteRequest, Undeleted};

const CHANGED: &str = "it was changed since";
const FORGOTTEN: &str = "its earlier version is erased, older than the history window, or hidden from this token";
const CREATED_ANEW: &str = "the core cannot undelete some documents, so they are created anew: their open conflicts are gone, and \
                            unsent edits of edges will be listed as conflicts";
const UNKNOWN_ID: &str = "this user has no such id on this machine: `skerry undo` lists the ids";

/// Undo one import or bulk change, and keep all later writes
///
/// It needs the old versions, so it works within the history window of the core. It can be repeated. Without --url, it goes to the
/// nodes that got the change.
#[derive(Debug, Clone, Args)]
pub struct Undo {
    /// The id that the command has printed. Without one, list the ids on this machine
    id: Option<String>,
    /// Write nothing: count the documents, and show the first ones
    #[arg(long, requires = "id")]
    dry_run: bool,
}

/// The newest versions of a document, the newest first.
#[derive(Default)]
struct Past {
    versions: Vec<PastVersion>,
    /// Whether it had earlier ones.
    is_partial: bool,
}

impl Undo {
    /// The nodes that got the change. Empty if its journal does not say.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        let opened = self.id.as_ref().and_then(|id| Batches::open(&journal::folder().join(id)).ok());
        opened.map(|(header, _)| header.urls).unwrap_or_default()
    }

    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let Some(id) = &self.id else {
            let files = std::fs::read_dir(journal::folder()).into_iter().flatten().flatten();
            let is_id = |name: &String| !name.starts_with('.') && name.ends_with(|last: char| last.is_ascii_digit());
            let ids: BTreeSet<_> = files.filter_map(|file| file.file_name().into_string().ok()).filter(is_id).collect();
            return output.show(&Vec::from_iter(ids), |ids| ids.join("\n")).map_err(Error::Output);
        };
        let path = journal::folder().join(id);
        if matches!(path.try_exists(), Ok(false)) {
            let source = io::Error::new(io::ErrorKind::NotFound, UNKNOWN_ID);
            return Err(Error::Read { from: format!("the change {id:?}"), source });
        }
        undo(client, &path, self.dry_run, output).await
    }
}

/// Takes back the writes that the journal at `path` names.
pub async fn undo(client: &Client, path: &Path, is_dry_run: bool, output: Output) -> Result<(), Error> {
    let unreadable = |source| Error::Read { from: format!("the journal {}", path.display()), source };
    let (header, mut batches) = Batches::open(path).map_err(unreadable)?;
    let run = Run::new(client, &header.collection, is_dry_run, output).await?;
    let ended = async {
        while let Some(entries) = batches.take_last().map_err(unreadable)? {
            for entries in entries.chunks(UNDONE_AT_ONCE_MAX) {
                let plans =
                    stream::iter(entries).map(async |entry| match undelete(client, &header, entry, &run).await? {
                        true => Ok(None),
                        false => plan(client, &header, entry, &run).await,
                    });
                let writes: Vec<_> = plans.buffered(SINGLE_WRITES_IN_FLIGHT_MAX).try_collect().await?;
                run.write(writes.into_iter().flatten().collect()).await?;
            }
        }
        Ok(())
    };
    run.finish(["revert", "reverted"], ended.await)
}

/// Returns `false` if the entry is no delete, or if only the history can tell what to do about it.
async fn undelete(client: &Client, header: &Header, entry: &Entry, run: &Run<'_>) -> Result<bool, client::Error> {
    let Some(etag) = entry.before.clone().filter(|_| entry.digest.is_none()) else { return Ok(false) };
    let at = Address { collection: header.collection.clone(), key: entry.key.clone() };
    match client.undelete(&at, &UndeleteRequest { etag, dry_run: run.is_dry_run() }).await {
        Ok(Some(Undeleted { change: DocumentChange::Unchanged })) => {}
        Ok(Some(_)) => run.count(|| format!("{} is undeleted", entry.key)),
        Ok(None) => return Ok(false),
        Err(error) if error.problem().is_some_and(|it| it.kind == ProblemKind::PreconditionFailed) => return Ok(false),
        Err(error) if is_about_the_document(&error) => run.leave_out(&entry.key, &error.to_string()),
        Err(error) => return Err(error),
    }
    Ok(true)
}

async fn plan(
    client: &Client,
    header: &Header,
    entry: &Entry,
    run: &Run<'_>,
) -> Result<Option<PlannedWrite>, client::Error> {
    let (at, mut past, mut cursor) =
        (Address { collection: header.collection.clone(), key: entry.key.clone() }, Past::default(), None);
    while past.own(entry, header.began).is_none_or(|own| own + 1 == past.versions.len()) {
        if past.versions.len() >= UNDO_VERSIONS_MAX {
            run.leave_out(&entry.key, CHANGED);
            return Ok(None);
        }
        let page = match client.history(&at, true, past.versions.len().max(2), cursor.as_deref()).await {
            Err(error) if error.problem().is_some_and(|it| it.kind == ProblemKind::DocumentNotFound) => break,
            page => page?,
        };
        // After an empty page, the earlier versions are deleted or not the reader's.
        past.is_partial = page.cursor.is_some() || page.versions.is_empty();
        cursor = page.cursor.filter(|_| !page.versions.is_empty());
        past.versions.extend(page.versions);
        if cursor.is_none() {
            break;
        }
    }
    let write =
        past.revert(entry, header.began).inspect_err(|reason| run.leave_out(&entry.key, reason)).unwrap_or(None);
    if write.as_ref().is_some_and(|write| write.seen == Seen::NoDocument) {
        run.warn_once(CREATED_ANEW);
    }
    Ok(write.inspect(|write| run.preview(write, || past.versions[0].value.clone().unwrap_or_default())))
}

/// The tag of a version is `TIMELINE.VERSION.POLICY`. A restore changes its first part, and a new plugin its last.
fn is_same_version(one: &ETag, other: &ETag) -> bool {
    fn version(ETag(tag): &ETag) -> Option<&str> {
        Some(tag.split_once('.')?.1.rsplit_once('.')?.0)
    }
    one == other || version(one).is_some_and(|it| version(other) == Some(it))
}

impl Past {
    /// The position of the version that a write has made. The run has begun at `began`.
    fn own(&self, entry: &Entry, began: i64) -> Option<usize> {
        let position = |etag| self.versions.iter().position(|version| is_same_version(&version.etag, etag));
        let has_result = |at: &usize| digest(self.versions[*at].value.as_ref()) == entry.digest;
        match (&entry.after, &entry.before) {
            (Some(after), _) => position(after),
            (None, Some(before)) => position(before)?.checked_sub(1).filter(has_result),
            (None, None) => {
                let since = self.versions.iter().take_while(|version| version.time >= began).count();
                // The oldest one: an undo of a later run may have written the same again.
                (0..since).rfind(has_result).filter(|_| since < self.versions.len() || !self.is_partial)
            }
        }
    }

    /// `None` if the write never happened, or is undone already.
    fn revert(&self, entry: &Entry, began: i64) -> Result<Option<PlannedWrite>, &'static str> {
        let Some(own) = self.own(entry, began) else {
            let is_before = |it: &PastVersion| {
                entry.before.as_ref().map_or(it.time < began, |before| is_same_version(&it.etag, before))
            };
            let sees_before = self.versions.iter().any(is_before) || (entry.before.is_none() && !self.is_partial);
            return if entry.after.is_none() && sees_before { Ok(None) } else { Err(FORGOTTEN) };
        };
        let earlier = match self.versions.get(own + 1) {
            None if self.is_partial || entry.before.is_some() || entry.replaces => return Err(FORGOTTEN),
            earlier => earlier.and_then(|earlier| earlier.value.as_ref()),
        };
        let newest = &self.versions[0];
        if newest.value.as_ref() == earlier {
            return Ok(None);
        }
        // A later delete is somebody's decision, although it leaves the same.
        if newest.value != self.versions[own].value || (newest.deleted && own > 0) {
            return Err(CHANGED);
        }
        let seen = if newest.deleted { Seen::NoDocument } else { Seen::Version(newest.etag.clone()) };
        Ok(Some(PlannedWrite::new(entry.key.clone(), seen, earlier.cloned())))
    }
}
