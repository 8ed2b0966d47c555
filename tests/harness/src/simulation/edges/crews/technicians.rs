//! What technicians do at their devices.

use std::time::Duration;

use futures::{TryStreamExt as _, stream};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use skerry_edge::replica::StrandedChange;
use skerry_edge::{Edge, Operation};
use skerry_model::document::View;
use skerry_model::engine::Write;
use skerry_model::request::DocumentChange;
use skerry_model::request::{Conditions, ETag, WriteRequest};
use skerry_model::transaction::{Action, Transaction};

use super::super::super::features::Feature;
use super::super::machine::EdgeMachine;
use super::company::{Company, FLEETING, HOURS, JOBS, TECHNICIANS, address, json_in, object, pick};
use super::edits::{Edit, about, fields_of_form};
use crate::checkers::jobs::files::{self, names_in};
use crate::checkers::jobs::rights::OFFICE;
use crate::checkers::jobs::writes::Intent;
use crate::checkers::jobs::{Mark, marker, marks_in};
use crate::checkers::ledger::Witness;

/// How long a form stays open at most.
const FORM_OPEN_MS_MAX: u64 = 2_500;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Task {
    Retry,
    Discard,
    Create,
    Edit,
    HandToOffice,
    HandToColleague,
    SetStatus,
    SetPrice,
    SetPriceAndRevert,
    BookHour,
    BookHourTwice,
    BreakSchema,
    Finish,
    SaveForm,
    Type,
    Sell,
    Answer,
    Attach,
    CopyFile,
    BorrowFile,
}

const TASKS: [(u32, Feature, Task); 20] = [
    (2, Feature::RefusedWork, Task::Retry),
    (1, Feature::RefusedWork, Task::Discard),
    (1, Feature::Rights, Task::Create),
    (3, Feature::Rights, Task::Edit),
    (1, Feature::Rights, Task::HandToOffice),
    (1, Feature::Rights, Task::HandToColleague),
    (1, Feature::Rule, Task::SetStatus),
    (1, Feature::Rule, Task::SetPrice),
    (1, Feature::Rule, Task::SetPriceAndRevert),
    (8, Feature::Transactions, Task::BookHour),
    (2, Feature::IdempotencyKeys, Task::BookHourTwice),
    (1, Feature::Schema, Task::BreakSchema),
    (2, Feature::Subscriptions, Task::Finish),
    (8, Feature::Forms, Task::SaveForm),
    (3, Feature::Texts, Task::Type),
    (4, Feature::Questions, Task::Sell),
    (1, Feature::Questions, Task::Answer),
    (3, Feature::Files, Task::Attach),
    (1, Feature::Files, Task::CopyFile),
    (1, Feature::Files, Task::BorrowFile),
];

/// One task of a technician.
struct Visit {
    edge: Edge,
    device: String,
    name: String,
    company: Company,
    random: StdRng,
}

/// A job as the device shows it.
#[derive(Clone)]
struct Shown {
    key: String,
    content: Value,
    etag: ETag,
}

/// Begins a random task, if the device runs.
pub(super) fn work(device: &EdgeMachine, company: &Company, seed: u64) {
    let Some(edge) = device.edge().cloned() else { return };
    let name = company.technician(device.replica.as_str()).name;
    let random = StdRng::seed_from_u64(seed);
    let visit = Visit { edge, device: device.replica.to_string(), name, company: company.clone(), random };
    device.spawn(visit.run());
}

impl Visit {
    async fn run(mut self) {
        self.retry_applied().await;
        let (feature, task) = self.company.draw(&mut self.random, &TASKS).expect("some tasks are in every world");
        if matches!(task, Task::Retry | Task::Discard) {
            return self.decide(task).await;
        }
        let own: Vec<_> = self.shown().into_iter().filter(|job| job.content["to"] == *self.name).collect();
        if own.is_empty() || task == Task::Create {
            let key = pick(&mut self.random, &FLEETING);
            let created = json!({ "to": self.name, "customer": marker(key) });
            self.write(key, self.company.patch(about(key), created, 0.into()), None).await;
            return;
        }
        let job = pick(&mut self.random, &own);
        if self.carry_out(task, &job).await {
            self.company.touch(&job.key, feature);
        }
    }

    /// Returns whether the task has had an effect.
    async fn carry_out(&mut self, task: Task, job: &Shown) -> bool {
        let Shown { key, content, etag } = job;
        let company = self.company.clone();
        let set = |fields| company.patch(about(key), fields, 0.into());
        let forbidden = |fields| company.patch(Intent { is_forbidden: true, ..about(key) }, fields, 0.into());
        let edit = match task {
            Task::Retry | Task::Discard | Task::Create => unreachable!("these need no job"),
            Task::Edit => set(json!({})),
            Task::HandToOffice => set(json!({ "to": OFFICE })),
            Task::HandToColleague => set(json!({ "to": pick(&mut self.random, &TECHNICIANS) })),
            Task::SetStatus => set(json!({ "status": pick(&mut self.random, &["open", "closed"]) })),
            Task::Finish => set(json!({ "stage": "done" })),
            Task::SetPrice => forbidden(json!({ "price": self.random.random::<u32>().to_string() })),
            Task::SetPriceAndRevert => {
                let first = forbidden(json!({ "price": self.random.random::<u32>().to_string() }));
                self.write(key, first, None).await;
                set(json!({ "price": content["price"] }))
            }
            Task::BreakSchema => forbidden(json!({ "stage": self.random.random::<u32>() })),
            Task::Sell => return self.write(key, company.sell(key, content), Some(etag)).await,
            Task::Type => {
                let edit = company.type_word(key, content, &mut self.random);
                return self.write(key, edit, Some(etag)).await;
            }
            Task::BookHour | Task::BookHourTwice => return self.book_hour(key, task == Task::BookHourTwice).await,
            Task::SaveForm => return self.save_form(job).await,
            Task::Answer => return self.answer(key).await,
            Task::Attach => return self.attach(key).await,
            Task::CopyFile => return self.copy_file(key).await,
            Task::BorrowFile => return self.borrow_file(key).await,
        };
        self.write(key, edit, None).await
    }

    fn shown(&self) -> Vec<Shown> {
        let show = |key: String| {
            let read = self.edge.reader().get(&address(JOBS, &key)).ok()?;
            Some(Shown { key, content: json_in(Some(&read.view)), etag: read.stamp.etag })
        };
        self.company.keys().into_iter().filter_map(show).collect()
    }

    /// Whether the device shows no job, or one that it has created itself.
    fn lacks_job(&self, key: &str) -> bool {
        let Ok(shown) = self.edge.reader().get(&address(JOBS, key)) else { return true };
        self.company.books().ledger.has_unsent_creation(&marks_in(shown.view.bytes()))
    }

    async fn write(&self, key: &str, Edit { mark, write }: Edit, base: Option<&ETag>) -> bool {
        let request = WriteRequest { base: base.cloned(), ..write.into() };
        let lacks_job = self.lacks_job(key);
        let written = self.edge.write(address(JOBS, key), request.clone()).await.map(|written| written.change);
        self.company.books().ledger.write(mark).is_blind = lacks_job || written == Ok(DocumentChange::Created);
        tracing::info!(self.name, key, mark, ?request, ?written, "a technician writes");
        self.acknowledge(mark, written.is_ok())
    }

    fn acknowledge(&self, mark: Mark, is_stored: bool) -> bool {
        if is_stored {
            self.company.books().ledger.write(mark).witness = Some(Witness::Edge);
            self.note_collection(mark);
        }
        is_stored
    }

    fn note_collection(&self, mark: Mark) {
        let books = &mut *self.company.books();
        books.ledger.write(mark).collection = books.sent_collections.get(&self.device).copied().flatten();
    }

    /// With `has_key`, the transaction also reads another job, and is sent twice.
    async fn book_hour(&mut self, key: &str, has_key: bool) -> bool {
        let counter = format!("{}/{}", self.name, self.random.random::<u32>());
        let Edit { mark, write } =
            self.company.patch(Intent { hours: Some(counter.clone()), ..about(key) }, json!({}), 0.into());
        let hour = Write::Operation(json!({ "inc": 1 }));
        let mut actions = vec![
            (address(JOBS, key), Action::Write(write.into())),
            (address(HOURS, &counter), Action::Write(hour.into())),
        ];
        let other = self.shown().into_iter().find(|other| has_key && other.key != key);
        actions.extend(other.map(|other| (address(JOBS, &other.key), Action::Read)));
        let transaction = Transaction::new(actions).expect("its documents differ");
        let idempotency_key = has_key.then(|| mark.to_string().parse().expect("it is a valid key"));
        let mut is_stored = false;
        for _ in 0..=usize::from(has_key) {
            is_stored |= self.edge.transact(transaction.clone(), idempotency_key.clone()).await.is_ok();
        }
        tracing::info!(self.name, key, mark, counter, is_stored, "a technician books an hour");
        self.acknowledge(mark, is_stored)
    }

    /// The form stays open for a while. If its job has left the device by then, the application saves it all the same.
    async fn save_form(&mut self, Shown { key, content, etag }: &Shown) -> bool {
        if self.random.random_bool(0.5) {
            tokio::time::sleep(Duration::from_millis(self.random.random_range(0..FORM_OPEN_MS_MAX))).await;
        }
        let has_left = self.edge.reader().get(&address(JOBS, key)).is_err();
        if !has_left {
            let edit = self.company.save_form(key, content, self.random.random(), &mut self.random);
            return self.write(key, edit, Some(etag)).await;
        }
        let Edit { mark, write } = self.company.save_form(key, &fields_of_form(content), false, &mut self.random);
        let Write::Patch(form) = write else { unreachable!("a patch was asked for") };
        self.company.books().ledger.note_stale_save(mark, &marks_in(content.to_string().as_bytes()));
        self.write(key, Edit { mark, write: Write::Put(object(form)) }, None).await
    }

    async fn answer(&mut self, key: &str) -> bool {
        let at = address(JOBS, key);
        let Ok(open) = self.edge.conflicts(at.clone()).await else { return false };
        let Some(settle) = self.company.answer(&open, false, &mut self.random) else { return false };
        let request = settle.into_write(open, &Conditions::default()).expect("the conflict is open");
        self.edge.write(at, request).await.is_ok()
    }

    async fn attach(&self, key: &str) -> bool {
        let at = address(JOBS, key);
        let (mark, text) = self.company.begin(about(key));
        let content = files::content(key, mark);
        let name = self.company.begin_file(key, content.clone());
        if self.edge.attach(at.clone(), stream::iter([Ok(content.clone())])).await.is_err() {
            return false;
        }
        self.company.books().ledger.file(key, &name).witness = Some(Witness::Edge);
        if !self.write(key, Edit { mark, write: Write::Patch(json!({ text: name })) }, None).await {
            return false;
        }
        let found = self.read_file(key, &name).await;
        let is_shown = self.edge.reader().get(&at).is_ok_and(|read| read.view.to_string().contains(&name));
        if found.as_ref() != Some(&content.into()) && is_shown && !self.edge.has_stopped() {
            self.company.findings.fail(format!("{} cannot read his own file {name} of job {key}", self.name));
        }
        true
    }

    async fn read_file(&self, key: &str, name: &str) -> Option<Vec<u8>> {
        let parts = self.edge.attachment(address(JOBS, key), name.parse().expect("it is the name of a file"));
        Some(parts.try_collect::<Vec<_>>().await.ok()?.concat())
    }

    /// Reads a file of another job, and writes its name into this one.
    async fn copy_file(&self, key: &str) -> bool {
        let first_file = |job: Shown| Some((names_in(&job.content).next()?.to_owned(), job.key.clone()));
        let Some((name, from)) = self.shown().into_iter().filter(|job| job.key != key).find_map(first_file) else {
            return false;
        };
        let Some(content) = self.read_file(&from, &name).await else { return false };
        if files::name_of(&content) != name {
            self.company.findings.fail(format!("{} has got other bytes for {name} of job {from}", self.name));
        }
        if self.company.books().ledger.files.contains_key(&(key.to_owned(), name.clone())) {
            return false;
        }
        self.company.begin_file(key, content.into());
        self.company.books().ledger.file(key, &name).witness = Some(Witness::Edge);
        self.write(key, self.company.patch(about(key), json!({}), name.into()), None).await
    }

    /// Writes the name of a file that the office has removed, and asks for its bytes. A device gets such names with the history.
    async fn borrow_file(&self, key: &str) -> bool {
        let borrowed = {
            let files = &self.company.books().ledger.files;
            let internal = files.iter().find(|((job, _), file)| job == key && file.is_internal && file.was_named);
            internal.map(|((_, name), _)| name.clone())
        };
        let Some(name) = borrowed else { return false };
        let edit = self.company.patch(about(key), json!({}), name.clone().into());
        self.company.books().ledger.file(key, &name).borrowed_in.push(edit.mark);
        let is_stored = self.write(key, edit, None).await;
        drop(self.edge.sync_now().await);
        self.read_file(key, &name).await;
        is_stored
    }

    /// Retries the work that the office has applied, of which the device has not heard yet.
    async fn retry_applied(&self) {
        if self.edge.status().stranded == 0 {
            return;
        }
        for entry in self.edge.stranded(None, usize::MAX).await.unwrap_or_default() {
            if marks_of(&entry).iter().any(|mark| self.company.books().ledger.write(*mark).applied_in.is_some()) {
                self.retry(&entry).await;
            }
        }
    }

    /// Retries or discards one of the stranded entries.
    async fn decide(&mut self, task: Task) {
        let all = self.edge.stranded(None, usize::MAX).await.unwrap_or_default();
        if all.is_empty() {
            return;
        }
        let entry = pick(&mut self.random, &all);
        if task == Task::Retry {
            return self.retry(&entry).await;
        }
        let marks = self.marks_with_members(&entry).await;
        tracing::info!(self.name, ?marks, ?entry, "a technician discards");
        self.company.books().ledger.allow_discard(marks);
        drop(self.edge.discard_stranded(entry.id).await);
    }

    async fn retry(&self, entry: &StrandedChange) {
        for mark in self.marks_with_members(entry).await {
            let job = self.company.books().ledger.write(mark).intent.job.clone();
            let lacks_job = self.lacks_job(&job);
            self.note_collection(mark);
            let ledger = &mut self.company.books().ledger;
            let has_met_loss = ledger.has_met_loss(mark);
            let write = ledger.write(mark);
            write.has_detour = true;
            write.is_retried_after_loss |= has_met_loss;
            write.is_blind |= lacks_job;
        }
        let retried = self.edge.retry_stranded(entry.id).await;
        tracing::info!(self.name, ?entry, ?retried, "a technician retries");
        if retried.is_ok() {
            self.company.touch(entry.key.as_str(), Feature::RefusedWork);
        }
    }

    async fn marks_with_members(&self, entry: &StrandedChange) -> Vec<Mark> {
        let members = self.edge.stranded_transaction(entry.id).await.unwrap_or_default();
        members.iter().chain([entry]).flat_map(marks_of).collect()
    }
}

/// The marks that a stranded change would add.
pub(super) fn marks_of(change: &StrandedChange) -> Vec<Mark> {
    let added = |after: &[u8], seen: &Option<View>| added_marks(after, seen.as_ref().map(|seen| &**seen.bytes()));
    match &change.operation {
        Operation::Patch { patch, seen } => added(patch, seen),
        Operation::Put { document, seen } => added(document.bytes(), seen),
        Operation::Operate { operation, .. } => marks_in(operation),
        Operation::Delete | Operation::Nothing | Operation::Settle { .. } => Vec::new(),
    }
}

/// Without a base, the write's own mark is the newest one.
pub(super) fn added_marks(after: &[u8], before: Option<&[u8]>) -> Vec<Mark> {
    let mut marks = marks_in(after);
    let Some(before) = before.map(marks_in) else { return marks.into_iter().max().into_iter().collect() };
    marks.retain(|mark| !before.contains(mark));
    marks
}
