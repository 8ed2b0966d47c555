//! Changes many documents as an ordinary client, so rights, schemas and write rules apply. Each write holds only for the version
//! that was read. A document that is done needs no write, so the same command continues an interrupted run.
//!
//! The journal names only versions, because content there would escape an erasure. The price is that an undo ends with the history window.

use std::cell::Cell;

use futures::{TryStreamExt as _, future};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use skerry_files::Document;
use skerry_model::policy::EngineKind;
use skerry_model::problem::ProblemKind;
use skerry_model::request::Address;
use skerry_model::{CollectionName, DocumentKey};
use skerry_query::Found;

use super::Error;
use super::journal::Journal;
pub use super::journal::JournalPlace;
use super::limits::{BATCH_BYTES_MAX, BATCHES_IN_FLIGHT_MAX, PREVIEW_CHARS_MAX, PREVIEW_DOCUMENTS};
use super::matches::Matches;
use super::plan::{PlannedWrite, Seen, complete, content};
use super::tally::documents;
use super::writer::{BatchWriter, is_about_the_document};
use crate::cli::attachments::copy_files;
use crate::cli::output::SPINNER_TICK;
use crate::cli::{Output, plain};
use crate::client::Client;

pub enum BulkChange<'a> {
    Delete,
    Patch(Document),
    /// Into an existing collection. `None` in a dry run, if that is still to be created.
    Copy(Option<&'a CollectionName>),
}

pub enum BulkMode {
    /// Counts the documents, and shows the first ones.
    DryRun,
    Write(JournalPlace),
}

impl BulkMode {
    /// For the command line, whose journals are in the user's folder.
    #[must_use]
    pub fn of_user(is_dry_run: bool) -> Self {
        if is_dry_run { Self::DryRun } else { Self::Write(JournalPlace::of_user()) }
    }
}

/// Writes the batches of one command, and counts them.
pub(super) struct Run<'a> {
    /// `None` in a dry run.
    writer: Option<BatchWriter<'a>>,
    template: Document,
    output: Output,
    bar: ProgressBar,
    left_out: Cell<u64>,
    has_warned: Cell<bool>,
}

impl BulkChange<'_> {
    pub async fn run(&self, source: Matches<'_>, filter: &Value, mode: BulkMode, output: Output) -> Result<(), Error> {
        let is_dry_run = matches!(mode, BulkMode::DryRun);
        let source = Matches { client: &source.client.clone().in_background(), ..source };
        let (target, verbs) = match self {
            Self::Delete => (source.collection, ["delete", "deleted"]),
            Self::Patch(_) => (source.collection, ["patch", "patched"]),
            Self::Copy(target) => (target.unwrap_or(source.collection), ["copy", "copied"]),
        };
        let mut run = Run::new(source.client, target, is_dry_run, output).await?;
        let known = source.client.collection(target).await?;
        if known.spec.policy.engine(known.world) == EngineKind::State {
            output.warn("no undo is possible: the policy changes documents only by operations");
        } else if let (Some(writer), BulkMode::Write(place)) = (&mut run.writer, &mode) {
            writer.journal = Some(begin_journal(source.client, target, place)?);
        }
        let fields = (matches!(self, Self::Delete) && !is_dry_run).then_some(&[][..]);
        let change = async |page| run.write(self.plan(source, page, &run).await?).await;
        let pages = source.pages(filter, fields).map_err(Error::from).map_ok(&change);
        let ended = pages.try_buffered(BATCHES_IN_FLIGHT_MAX).try_for_each(|()| future::ok(())).await;
        run.finish(verbs, ended)
    }

    async fn plan(
        &self,
        source @ Matches { client, .. }: Matches<'_>,
        page: Vec<Found>,
        run: &Run<'_>,
    ) -> Result<Vec<PlannedWrite>, Error> {
        let keys: Vec<_> = page.iter().map(|found| &found.key).collect();
        let copies = match self {
            Self::Copy(Some(collection)) => Matches { client, collection }.look_up(&keys).await?,
            _ => [].into(),
        };
        if let (Self::Copy(Some(target)), Some(_)) = (self, &run.writer) {
            for found in page.iter().filter(|found| !copies.contains_key(&found.key)) {
                let [from, to] =
                    [source.collection, target].map(|it| Address { collection: it.clone(), key: found.key.clone() });
                copy_files((client, &to), found.view.bytes(), (client, &from, None), run.output).await?;
            }
        }
        let plan = |found: &Found| match (self, copies.get(&found.key)) {
            (Self::Delete, _) => Some(PlannedWrite::new(found.key.clone(), Seen::Version(found.etag.clone()), None)),
            (Self::Patch(patch), _) => Some(PlannedWrite::patching(found.key.clone(), Some(found), patch.clone()))
                .filter(|it| it.changes(found)),
            (Self::Copy(_), None) => Some(PlannedWrite::new(found.key.clone(), Seen::NoDocument, Some(content(found)))),
            (Self::Copy(_), Some(copy)) => {
                if copy.view != found.view {
                    run.leave_out(&found.key, "the target has another document with this key");
                }
                None
            }
        };
        Ok(page.iter().filter_map(|found| plan(found).inspect(|write| run.preview(write, || content(found)))).collect())
    }
}

impl<'a> Run<'a> {
    pub(super) async fn new(
        client: &'a Client,
        collection: &'a CollectionName,
        is_dry_run: bool,
        output: Output,
    ) -> Result<Self, Error> {
        let template = client.collection(collection).await?.spec.template.unwrap_or_default();
        let writer = (!is_dry_run).then(|| BatchWriter::new(client, collection, None));
        Ok(Self { writer, template, output, bar: counter(), left_out: Cell::new(0), has_warned: Cell::new(false) })
    }

    /// Counts a write of a dry run, and shows the first ones. A delete shows the `present` document.
    pub(super) fn preview(&self, write: &PlannedWrite, present: impl FnOnce() -> Document) {
        if self.is_dry_run() {
            let verb = if write.result.is_some() { "becomes" } else { "is deleted:" };
            count_example(&self.bar, self.output, || {
                format!("{} {verb} {}", write.key, Value::Object(write.result.clone().unwrap_or_else(present)))
            });
        }
    }

    pub(super) const fn is_dry_run(&self) -> bool {
        self.writer.is_none()
    }

    /// Counts a write that needs no batch. A dry run shows the first ones.
    pub(super) fn count(&self, example: impl FnOnce() -> String) {
        if self.is_dry_run() { count_example(&self.bar, self.output, example) } else { self.bar.inc(1) }
    }

    pub(super) fn warn_once(&self, warning: &str) {
        if !self.has_warned.replace(true) {
            self.bar.suspend(|| self.output.warn(warning));
        }
    }

    pub(super) fn leave_out(&self, key: &DocumentKey, reason: &str) {
        self.left_out.set(self.left_out.get() + 1);
        self.bar.suspend(|| self.output.warn(&plain(&format!("{key}: {reason}"))));
    }

    pub(super) async fn write(&self, mut writes: Vec<PlannedWrite>) -> Result<(), Error> {
        let Some(writer) = &self.writer else { return Ok(()) };
        while !writes.is_empty() {
            let batch: Vec<_> = writes.drain(..batch_length(&writes)).collect();
            let keys: Vec<_> = batch.iter().map(|write| (write.key.clone(), self.without_template(write))).collect();
            for ((key, exact), result) in keys.into_iter().zip(writer.write(batch).await?) {
                match result {
                    Some(Ok(written)) => match written.etag.filter(|_| exact.is_some()) {
                        Some(etag) => writes.push(PlannedWrite::new(key, Seen::Version(etag), exact)),
                        None => self.bar.inc(1),
                    },
                    Some(Err(error))
                        if error.problem().is_some_and(|it| it.kind == ProblemKind::PreconditionFailed) =>
                    {
                        self.leave_out(&key, "it was changed meanwhile");
                    }
                    Some(Err(error)) if is_about_the_document(&error) => self.leave_out(&key, &error.to_string()),
                    Some(Err(error)) => return Err(error.into()),
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// The document of a creation that gets unwanted fields from the template, so that a second write must remove them.
    fn without_template(&self, write: &PlannedWrite) -> Option<Document> {
        let created = write.result.as_ref().filter(|_| write.seen == Seen::NoDocument && !self.template.is_empty())?;
        complete(&mut created.clone(), &self.template).then(|| created.clone())
    }

    /// Reports what was done, also after an error.
    pub(super) fn finish(&self, [verb, done]: [&str; 2], ended: Result<(), Error>) -> Result<(), Error> {
        let (count, left_out) = (self.bar.position(), self.left_out.get());
        self.bar.finish_and_clear();
        let done = if self.writer.is_some() { done.to_owned() } else { format!("would {verb}") };
        let mut report = json!({ done.replace(' ', "_"): count, "left_out": left_out });
        if let Some(undo) = self.writer.as_ref().and_then(|writer| finish_journal(writer, self.output)) {
            report["undo"] = undo.into();
        }
        if ended.is_ok() || count > 0 {
            self.output.show(&report, |_| format!("{done} {}", documents(count))).map_err(Error::Output)?;
        }
        ended.and(if left_out == 0 { Ok(()) } else { Err(Error::LeftOut { count: left_out }) })
    }
}

/// At least one.
fn batch_length(writes: &[PlannedWrite]) -> usize {
    let mut bytes = 0;
    let has_room = |write: &&PlannedWrite| {
        let sent = serde_json::to_vec(&write.patch.as_ref().or(write.result.as_ref())).map_or(0, |json| json.len());
        bytes += write.key.as_str().len() + sent;
        bytes <= BATCH_BYTES_MAX
    };
    writes.iter().take_while(has_room).count().max(1)
}

/// Shows how many documents are done.
#[must_use]
pub fn counter() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {human_pos} documents, {elapsed}")
        .expect("the template is a constant that parses");
    let bar = ProgressBar::new_spinner().with_style(style);
    bar.enable_steady_tick(SPINNER_TICK);
    bar
}

/// Counts a document of a dry run, and shows the first ones.
pub fn count_example(counter: &ProgressBar, output: Output, example: impl FnOnce() -> String) {
    if counter.position() < PREVIEW_DOCUMENTS {
        counter.suspend(|| output.note(&plain(&format!("  {:.PREVIEW_CHARS_MAX$}", example()))));
    }
    counter.inc(1);
}

pub(super) fn begin_journal(
    client: &Client,
    collection: &CollectionName,
    place: &JournalPlace,
) -> Result<Journal, Error> {
    Journal::create(client.given_urls(), collection, place)
        .map_err(|source| Error::Write { path: place.folder.clone(), source })
}

pub(super) fn finish_journal(writer: &BatchWriter<'_>, output: Output) -> Option<String> {
    writer.journal.as_ref()?.finish().inspect(|undo| output.note(&format!("to undo this: {undo}")))
}
