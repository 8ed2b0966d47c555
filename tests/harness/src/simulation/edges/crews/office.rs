//! What the office does at the core, and how it decides about refused work.

use std::time::Duration;

use futures::future::join_all;
use rand::RngExt as _;
use serde_json::{Map, Value, json};
use skerry_api::bodies::Wanted;
use skerry_api::claims::{Claim, ClaimedWrite};
use skerry_api::client::Client;
use skerry_api::transactions::{TransactionBody, WriteBody};
use skerry_host::evaluate::refused::IN_DOUBT;
use skerry_model::engine::Write;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Conditions, Consistency, ETag};
use skerry_query::Find;

use super::super::super::faults::FaultKind;
use super::super::super::features::Feature;
use super::company::{
    DISPATCHER, FLEETING, HIDDEN, HOURS, JOBS, OPERATOR, TEAMS, TECHNICIANS, address, collection, json_in, object,
    pick, token_of,
};
use super::desk::Desk;
use super::edits::{Edit, about};
use super::technicians::added_marks;
use crate::checkers::excuse::Excuse;
use crate::checkers::jobs::files::{self, INTERNAL, names_in};
use crate::checkers::jobs::rights::{OFFICE, Technician};
use crate::checkers::jobs::writes::Intent;
use crate::checkers::jobs::{ENDS, Mark, SECRET, marker, marks_in};

/// A job ends within this time, or after [`LONG_STAY_MS`].
const SHORT_STAY_MS_MAX: i64 = 2_500;
const LONG_STAY_MS: i64 = 30 * 24 * 3_600 * 1_000;
/// More than the refused work of a world.
const LISTED_MAX: usize = 1_000;

#[derive(Debug, Clone, Copy)]
enum Task {
    Decide,
    Assign,
    AssignTwo,
    Lend,
    SetTeam,
    SetStatus,
    SetPrice,
    CreateFleeting,
    DeleteFleeting,
    WriteSecret,
    BookHourTwice,
    BreakSchema,
    Reopen,
    SetEnd,
    SaveForm,
    Type,
    Sell,
    Answer,
    Attach,
    KeepInternalFile,
    RemoveFile,
    Search,
}

const TASKS: [(u32, Feature, Task); 22] = [
    (4, Feature::RefusedWork, Task::Decide),
    (2, Feature::Rights, Task::Assign),
    (2, Feature::Transactions, Task::AssignTwo),
    (2, Feature::Rights, Task::Lend),
    (2, Feature::Rights, Task::SetTeam),
    (3, Feature::Rule, Task::SetStatus),
    (2, Feature::Rule, Task::SetPrice),
    (1, Feature::Rights, Task::CreateFleeting),
    (1, Feature::Rights, Task::DeleteFleeting),
    (1, Feature::Rights, Task::WriteSecret),
    (1, Feature::IdempotencyKeys, Task::BookHourTwice),
    (1, Feature::Schema, Task::BreakSchema),
    (2, Feature::Subscriptions, Task::Reopen),
    (1, Feature::Expiry, Task::SetEnd),
    (3, Feature::Forms, Task::SaveForm),
    (1, Feature::Texts, Task::Type),
    (2, Feature::Questions, Task::Sell),
    (1, Feature::Questions, Task::Answer),
    (3, Feature::Files, Task::Attach),
    (1, Feature::Files, Task::KeepInternalFile),
    (1, Feature::Files, Task::RemoveFile),
    (1, Feature::Search, Task::Search),
];

impl Desk {
    /// Carries out a random task of the office.
    pub(super) async fn work(self) {
        let (feature, task) = self.company.draw(&mut self.random(), &TASKS).expect("some tasks are in every world");
        let key = match task {
            Task::CreateFleeting | Task::DeleteFleeting => self.pick(&FLEETING).to_owned(),
            Task::WriteSecret => self.pick(&HIDDEN).to_owned(),
            _ => self.pick_job(),
        };
        if self.carry_out(task, &key).await {
            self.company.touch(&key, feature);
        }
    }

    pub(super) fn pick<T: Clone>(&self, all: &[T]) -> T {
        pick(&mut self.random(), all)
    }

    pub(super) fn pick_job(&self) -> String {
        self.pick(&self.company.books().lasting)
    }

    /// Returns whether the task has had an effect on the job.
    async fn carry_out(&self, task: Task, key: &str) -> bool {
        let client = &self.client(OFFICE);
        let number = self.random().random::<u32>();
        let fields = match task {
            Task::Assign | Task::CreateFleeting => self.assignment(key),
            Task::SetTeam => json!({ "team": self.pick(&TEAMS) }),
            Task::SetStatus => json!({ "status": self.pick(&["open", "open", "closed"]) }),
            Task::SetPrice => json!({ "price": number }),
            Task::WriteSecret => json!({ SECRET: number }),
            Task::Reopen => json!({ "stage": "open" }),
            Task::SetEnd => {
                let stay_ms =
                    if number.is_multiple_of(2) { i64::from(number) % SHORT_STAY_MS_MAX } else { LONG_STAY_MS };
                let ends = jiff::Timestamp::from_millisecond(self.company.books().now_ms + stay_ms);
                self.set(client, key, json!({ ENDS: ends.expect("it is near").to_string() })).await;
                return false;
            }
            Task::BreakSchema => {
                let intent = Intent { is_forbidden: true, ..about(key) };
                let edit = self.company.patch(intent, json!({ "stage": number }), 0.into());
                return !self.write(client, key, edit, None).await;
            }
            Task::Decide => {
                self.decide(Some(number)).await;
                return false;
            }
            Task::DeleteFleeting => return client.delete(&address(JOBS, key), &Conditions::default()).await.is_ok(),
            Task::AssignTwo => return self.assign_two(client, key).await,
            Task::Lend => return self.lend(client, key, number).await,
            Task::BookHourTwice => return self.book_hour_twice(client, key, number).await,
            Task::Answer => return self.answer(client, key).await,
            Task::Attach => return self.attach(client, key, number.is_multiple_of(2)).await,
            Task::KeepInternalFile => return self.keep_internal_file(client, key).await,
            Task::Search => return self.search(key).await,
            Task::SaveForm | Task::Type | Task::Sell | Task::RemoveFile => {
                return self.edit_seen(client, key, task).await;
            }
        };
        self.set(client, key, fields).await
    }

    /// It also creates a job that does not exist.
    fn assignment(&self, key: &str) -> Value {
        json!({ "to": self.pick(&TECHNICIANS), "customer": marker(key) })
    }

    pub(super) async fn set(&self, client: &Client, key: &str, fields: Value) -> bool {
        self.write(client, key, self.company.patch(about(key), fields, 0.into()), None).await
    }

    /// Sends an edit, and confirms it at another node.
    async fn write(&self, client: &Client, key: &str, edit: Edit, base: Option<ETag>) -> bool {
        let mark = edit.mark;
        let is_stored = self.send(client, key, edit, base).await;
        if is_stored {
            self.confirm_write(client, key, mark).await;
        }
        is_stored
    }

    async fn send(&self, client: &Client, key: &str, Edit { mark, write }: Edit, base: Option<ETag>) -> bool {
        let is_plain = base.is_none() && self.random().random();
        let body = WriteBody { base: base.map(|etag| etag.0), ..body_of(key, write.clone()) };
        let sent = match write {
            // These pass the fence of a restore, unlike transactions.
            Write::Patch(patch) if is_plain => {
                client.patch(&address(JOBS, key), &object(patch), &Conditions::default()).await.map(drop)
            }
            _ => client.run(&TransactionBody { read: Vec::new(), write: vec![body.clone()] }, None).await.map(drop),
        };
        tracing::info!(key, mark, ?body.value, ?sent, "the office writes");
        sent.is_ok()
    }

    /// Edits the job as it was a moment ago.
    async fn edit_seen(&self, client: &Client, key: &str, task: Task) -> bool {
        let Some((seen, etag)) = self.read(client, key).await else { return false };
        let pause = Duration::from_millis(self.random().random_range(0..300));
        tokio::time::sleep(pause).await;
        let edit = match task {
            Task::SaveForm => {
                let is_put = self.random().random();
                self.company.save_form(key, &seen, is_put, &mut self.random())
            }
            Task::Type => self.company.type_word(key, &seen, &mut self.random()),
            Task::Sell => self.company.sell(key, &seen),
            _ => {
                let Some(name) = names_in(&seen).next() else { return false };
                let field = seen.as_object().and_then(|fields| fields.iter().find(|(_, value)| *value == name));
                let (field, _) = field.expect("the name is in a field");
                self.company.patch(about(key), json!({ field: 0 }), 0.into())
            }
        };
        self.write(client, key, edit, Some(etag)).await
    }

    async fn assign_two(&self, client: &Client, key: &str) -> bool {
        let other = self.pick_job();
        let keys = if other == key { vec![key] } else { vec![key, &other] };
        let edits =
            Vec::from_iter(keys.iter().map(|key| self.company.patch(about(key), self.assignment(key), 0.into())));
        let write = keys.iter().zip(&edits).map(|(key, edit)| body_of(key, edit.write.clone())).collect();
        let is_committed = client.run(&TransactionBody { read: Vec::new(), write }, None).await.is_ok();
        for (key, edit) in keys.iter().zip(&edits).filter(|_| is_committed) {
            self.confirm_write(client, key, edit.mark).await;
        }
        is_committed
    }

    /// Changes a job, gives it away and takes that back, each at once. So pulls meet heads that are later than their cuts.
    async fn lend(&self, client: &Client, key: &str, price: u32) -> bool {
        let Some((before, _)) = self.read(client, key).await else { return false };
        let patches = [
            json!({ "price": price }),
            json!({ "to": self.pick(&TECHNICIANS), "team": null }),
            json!({ "to": before["to"], "team": before["team"] }),
        ];
        let mut stored = Vec::new();
        for patch in patches {
            let edit = self.company.patch(about(key), patch, 0.into());
            let mark = edit.mark;
            stored.extend(self.send(client, key, edit, None).await.then_some(mark));
        }
        join_all(stored.iter().map(|mark| self.confirm_write(client, key, *mark))).await;
        !stored.is_empty()
    }

    /// The transaction also reads a job, so that its stored response has content.
    async fn book_hour_twice(&self, client: &Client, key: &str, number: u32) -> bool {
        let counter = format!("{OFFICE}/{number}");
        let intent = Intent { hours: Some(counter.clone()), ..about(key) };
        let Edit { mark, write } = self.company.patch(intent, json!({}), 0.into());
        let operate = Some(format!("{HOURS}/{counter}"));
        let hour = WriteBody { operate, value: Some(json!({ "inc": 1 })), ..WriteBody::default() };
        let read = Some(self.pick_job()).filter(|other| other != key).map(|other| format!("{JOBS}/{other}"));
        let transaction = TransactionBody { read: read.into_iter().collect(), write: vec![body_of(key, write), hour] };
        let idempotency_key = mark.to_string().parse().expect("it is a valid key");
        if client.run(&transaction, Some(&idempotency_key)).await.is_err() {
            return false;
        }
        self.confirm_write(client, key, mark).await;
        let repeated = self.elsewhere(client, OFFICE).run_marked(&transaction, Some(&idempotency_key)).await;
        match repeated {
            Ok(answer) if answer.is_repeated || self.has_met_loss() => {}
            Ok(_) => self.company.findings.fail(format!("another node does not know the idempotency key {mark}")),
            Err(_) => {}
        }
        true
    }

    async fn answer(&self, client: &Client, key: &str) -> bool {
        let at = address(JOBS, key);
        let Ok(open) = client.conflicts(&at, Consistency::Linearizable).await else { return false };
        let Some(settle) = self.company.answer(&open, true, &mut self.random()) else { return false };
        let settled = client.settle(&at, &settle, open.etag).await.map(drop);
        tracing::info!(key, ?settle, ?settled, "the office answers");
        settled.is_ok()
    }

    /// An application may write the name before the bytes, as an edge does.
    async fn attach(&self, client: &Client, key: &str, names_first: bool) -> bool {
        let (mark, text) = self.company.begin(about(key));
        let content = files::content(key, mark);
        let name = self.company.begin_file(key, content.clone());
        let naming = || self.write(client, key, Edit { mark, write: Write::Patch(json!({ &text: name })) }, None);
        if names_first && !naming().await {
            return false;
        }
        let Some(uploader) = self.upload(key, content).await else { return false };
        if !names_first && !naming().await {
            return false;
        }
        self.confirm_file(&uploader, key, &name, mark).await;
        true
    }

    /// Takes a job away from the technicians, keeps a file in it for a moment, and gives it back without the file.
    async fn keep_internal_file(&self, client: &Client, key: &str) -> bool {
        let (mark, text) = self.company.begin(about(key));
        let content = files::content(key, mark);
        let name = self.company.begin_file(key, content.clone());
        self.company.books().ledger.file(key, &name).is_internal = true;
        let write = Write::Patch(json!({ "to": OFFICE, "team": null, INTERNAL: name, text: 0 }));
        self.upload(key, content).await.is_some()
            && self.write(client, key, Edit { mark, write }, None).await
            && self.set(client, key, json!({ INTERNAL: null })).await
            && self.set(client, key, json!({ "to": self.pick(&TECHNICIANS), "team": self.pick(&TEAMS) })).await
    }

    /// A technician searches at the core for a word that all customers begin with. Returns whether he has found the job.
    async fn search(&self, key: &str) -> bool {
        let technician = Technician { name: self.pick(&TECHNICIANS).to_owned(), team: self.pick(&TEAMS) };
        let find = Find::all().search("of", ["customer"]);
        let answer =
            self.client(&token_of(&technician)).find(&collection(JOBS), &find, Consistency::Linearizable).await;
        let Some(page) = answer.ok().and_then(|answer| answer.into_page().ok()) else { return false };
        if let Some(found) = page.documents.iter().find(|found| !technician.may_read(&json_in(Some(&found.view)))) {
            self.company.findings.fail(format!("{technician:?} has found job {}, which is {}", found.key, found.view));
        }
        page.documents.iter().any(|found| found.key.as_str() == key)
    }

    /// Decides about one listed entry, or about all. Only the forbidden ones and a few others are discarded.
    pub(super) async fn decide(&self, choice: Option<u32>) {
        // Only an administrator sees the entries of a deleted collection.
        let lister = self.client(if choice.is_some() { DISPATCHER } else { OPERATOR });
        let Ok(page) = lister.all_stranded(None, LISTED_MAX).await else { return };
        let entries = page.stranded.into_iter().filter_map(|entry| Some((entry.document.id, entry.claim?)));
        // Other edges offer their stranded work too.
        let mut entries = Vec::from_iter(entries.filter(|(_, claim)| claim.writer.starts_with("app:")));
        if choice.is_some() && !entries.is_empty() {
            entries = vec![self.pick(&entries)];
        }
        for (id, claim) in entries {
            let marks = Vec::from_iter(claim.writes.iter().flat_map(marks_of));
            let is_forbidden = |mark: &Mark| self.company.books().ledger.write(*mark).intent.is_forbidden;
            let is_wanted = !marks.iter().any(is_forbidden) && choice.is_none_or(|choice| choice % 7 > 0);
            // Two dispatchers can click at the same moment.
            let clicks = if is_wanted { 1 + choice.unwrap_or(1) % 2 } else { 0 };
            if clicks == 0 || self.apply(&id, &claim, &marks, clicks).await {
                tracing::info!(?marks, "the office discards");
                self.company.books().ledger.allow_discard(marks);
                if lister.discard_stranded_document(&id).await.is_ok() {
                    self.confirm_decision(&lister, &id).await;
                }
            }
        }
    }

    /// Returns whether the core says that the work can only be discarded.
    async fn apply(&self, id: &str, claim: &Claim, marks: &[Mark], clicks: u32) -> bool {
        marks.iter().for_each(|mark| self.company.books().ledger.note_apply(*mark, self.city));
        let client = &self.client(DISPATCHER);
        let answers = join_all((0..clicks).map(|_| client.apply_stranded_document(id))).await;
        tracing::info!(?marks, ?claim, ?answers, "the office applies");
        let job = claim.writes.iter().find(|write| write.collection.as_str() == JOBS);
        if answers.iter().all(Result::is_err) {
            let mut problems = answers.iter().filter_map(|answer| answer.as_ref().err()?.problem());
            let found = problems.find_map(|problem| Some((self.excuse_for_refusal(problem, job, marks)?, problem)));
            let Some((excuse, problem)) = found else { return false };
            self.company.findings.excuse(excuse, format!("the refused work {id}"), problem);
            return true;
        }
        self.company.books().counts.add(FaultKind::WorkApplied);
        self.confirm_decision(client, id).await;
        // Then its device can retry the work before it hears of this.
        if let Some(key) = job.map(|write| write.key.as_str()) {
            self.company.touch(key, Feature::RefusedWork);
            let back = json!({ "to": claim.writer.trim_start_matches("app:"), "status": "open" });
            self.set(&self.client(OFFICE), key, back).await;
        }
        false
    }

    /// Why work can never be applied. After any other problem the office tries again, so that the world fails if the problem stays.
    fn excuse_for_refusal(&self, problem: &Problem, write: Option<&ClaimedWrite>, marks: &[Mark]) -> Option<Excuse> {
        let books = self.company.books();
        let ledger = &books.ledger;
        let write = write?;
        let job = write.key.as_str();
        // These refusals have one kind and no `Reason`, so only their words tell them apart.
        let says = |words| problem.kind == ProblemKind::Refused && problem.detail.contains(words);
        if matches!(problem.kind, ProblemKind::CollectionNotFound | ProblemKind::StrandedNotFound) {
            ledger.is_of_deleted_collection(job, marks).then_some(Excuse::WorkOfDeletedCollection)
        } else if problem.is_erased() {
            Some(Excuse::WorkOfErasedJob)
        } else if says("choose its fields") {
            // The base of a further save has the blind one. A blind save gets a base when its device retries it.
            let is_further =
                |base: &Map<String, Value>| ledger.has_blind_write(&marks_in(json!(base).to_string().as_bytes()));
            (write.base.as_ref().is_none_or(is_further) || ledger.has_blind_write(marks))
                .then_some(Excuse::BlindSaveNeedsChoice)
        } else if says("it edits a text that has changed since") {
            let is_sent_again = marks.iter().any(|mark| ledger.has_met_loss(*mark));
            (write.base.is_none() && is_sent_again).then_some(Excuse::SpliceLostItsBase)
        } else if says("the resolver cannot decide") || says("the resolver leaves a decision") {
            self.company.has(Feature::Questions).then_some(Excuse::ResolverRefusesWork)
        } else if says("has got an equal item") || says("has got the same words") {
            // A save without a base also adds the items that its form has shown.
            let shown =
                if write.base.is_none() { marks_in(json!(write.value).to_string().as_bytes()) } else { Vec::new() };
            (ledger.has_any_arrived(marks) || ledger.has_any_arrived(&shown)).then_some(Excuse::ItemHasArrived)
        } else if says("it names a removed file") {
            // Only work from before the upgrade gets these words. Its upload does not prove who has supplied the bytes.
            let is_unproven = says("may not have been able to") && ledger.has_old_file(job, marks, books.now_ms);
            (is_unproven || ledger.has_hidden_name(job, marks, books.now_ms)).then_some(Excuse::WorkNamesHiddenFile)
        } else if says("has not uploaded to this cluster yet") {
            (ledger.is_linked && ledger.has_file_in(job, marks)).then_some(Excuse::WorkNamesUnsentFile)
        } else if says("it changes a document that does not exist") {
            Some(Excuse::PatchNeedsDocument)
        } else {
            (says(IN_DOUBT) && ledger.is_linked && ledger.losses > 0).then_some(Excuse::WorkInDoubt)
        }
    }
}

fn body_of(key: &str, write: Write) -> WriteBody {
    let at = Some(format!("{JOBS}/{key}"));
    match write {
        Write::Put(document) => WriteBody { put: at, value: Some(document.into()), ..WriteBody::default() },
        Write::Patch(patch) => WriteBody { patch: at, value: Some(patch), ..WriteBody::default() },
        Write::Operation(operation) => WriteBody { operate: at, value: Some(operation), ..WriteBody::default() },
        _ => unreachable!("no edit is such a write"),
    }
}

/// The marks that refused work would add.
fn marks_of(write: &ClaimedWrite) -> Vec<Mark> {
    let base = write.base.clone().map(|base| Value::from(base).to_string());
    match &write.wanted {
        Wanted::Put(value) | Wanted::Patch(value) | Wanted::Operation(value) => {
            added_marks(value.to_string().as_bytes(), base.as_deref().map(str::as_bytes))
        }
        Wanted::Delete | Wanted::Settle(_) => Vec::new(),
    }
}
