//! What technicians and the office write, and how they decide about refused work.

use rand::RngExt as _;
use serde_json::{Value, json};
use skerry_api::documents::Documents as _;
use skerry_api::transactions::Transactions as _;
use skerry_channel::refused::Edit;
use skerry_edge::{Edge, Operation};
use skerry_host::api::Services;
use skerry_host::evaluate::refused::IN_DOUBT;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::envelope::FurtherStep;
use skerry_host::shard::keys::refused::ListedWork;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::request::{Address, Conditions, Consistency, WriteRequest};
use skerry_model::transaction::{Action, Transaction};

use super::super::super::World;
use super::super::super::faults::FaultKind;
use super::super::super::machine::Machine;
use super::super::super::stock::RULE;
use super::checks::{json_of, shown_by};
use super::{Company, Crew, FLEETING, HIDDEN, HOURS, JOBS, LASTING, TEAMS, TECHNICIANS, address, office};
use crate::checkers::jobs::{FORBIDDEN, OFFICE, SECRET, marks};

/// The chances that a device and the office begin something in a tick.
const DEVICE_CHANCE: f64 = 0.012;
const OFFICE_CHANCE: f64 = 0.02;

impl Crew {
    pub(super) fn work_at_device(&mut self, at: usize) {
        let Some(edge) = self.devices[at].edge().cloned() else { return };
        if !self.random.random_bool(DEVICE_CHANCE / self.rarity) {
            return;
        }
        let (company, name) = (self.company.clone(), self.company.technician(self.devices[at].replica.as_str()).name);
        let own = LASTING.into_iter().chain(FLEETING).map(|key| (key, shown_by(&edge, &address(JOBS, key))));
        let own: Vec<_> = own.filter(|(_, job)| job["to"] == *name).collect();
        let (choice, number) = (self.random.random_range(0..20), company.next_mark());
        self.devices[at].spawn(retry_applied(edge.clone(), company.clone()));
        if choice < 3 {
            return self.devices[at].spawn(decide_at_device(edge, company, number, choice == 0));
        }
        let mark = format!("mark-{number}");
        let (key, job) = match own.len() {
            count @ 1.. if choice > 3 => own[self.random.random_range(0..count)].clone(),
            _ => {
                let created = json!({ "to": name, mark: 0 }).as_object().cloned().expect("it is an object");
                let job = address(JOBS, self.pick(&FLEETING));
                return self.devices[at]
                    .spawn(async move { drop(edge.write(job, WriteRequest::new(Write::Put(created))).await) });
            }
        };
        let patches = match choice {
            4 => vec![json!({ "to": OFFICE, &mark: 0 })],
            5 => vec![json!({ "to": self.pick(&TECHNICIANS), &mark: 0 })],
            6 => vec![json!({ "status": self.pick(&["open", "closed"]), &mark: 0 })],
            7 | 8 => {
                let forbidden = json!({ "price": format!("{number}"), format!("{FORBIDDEN}{number}"): 0 });
                [forbidden].into_iter().chain((choice == 8).then(|| json!({ "price": job["price"] }))).collect()
            }
            _ => vec![json!({ &mark: 0 })],
        };
        let is_counted = LASTING.contains(&key) && !matches!(choice, 7 | 8);
        let hours = (is_counted && choice >= 12).then(|| format!("{name}/{number}"));
        company.0.lock().ledger.hours.extend(hours.clone().map(|counter| (mark.clone(), counter)));
        self.devices[at].spawn(async move {
            for patch in patches {
                tracing::info!(name, key, %patch, hours, "a technician writes");
                let (job, patch) = (address(JOBS, key), Write::Patch(patch));
                let is_stored = match &hours {
                    Some(counter) => {
                        let hour = (address(HOURS, counter), Write::Operation(json!({ "inc": 1 })));
                        edge.transact(transaction([(job, patch), hour]), None).await.is_ok()
                    }
                    None => edge.write(job, WriteRequest::new(patch)).await.is_ok(),
                };
                company.0.lock().ledger.stored.extend((is_stored && is_counted).then(|| mark.clone()));
            }
        });
    }

    pub(super) fn work_in_office(&mut self, nodes: &[Machine]) {
        let node = &nodes[self.random.random_range(0..nodes.len())];
        let Some(services) = node.services().filter(|_| self.random.random_bool(OFFICE_CHANCE / self.rarity)) else {
            return;
        };
        let (company, first) = (self.company.clone(), self.random.random_range(0..LASTING.len()));
        let (job, number) = (LASTING[first], company.next_mark());
        let [to, other] = [(); 2].map(|()| Write::Patch(json!({ "to": self.pick(&TECHNICIANS) })));
        let writes = match self.random.random_range(0..20) {
            0..4 => return node.spawn(decide_in_office(services, company, Some(number))),
            4 | 5 => vec![(job, to)],
            6 | 18 => return node.spawn(lend(services, address(JOBS, job), self.pick(&TECHNICIANS), number)),
            7 | 8 => vec![(job, to), (LASTING[(first + 1) % LASTING.len()], other)],
            9 | 10 => vec![(job, Write::Patch(json!({ "team": self.pick(&TEAMS) })))],
            11..14 => vec![(job, Write::Patch(json!({ "status": self.pick(&["open", "closed"]) })))],
            14..16 => vec![(job, Write::Patch(json!({ "price": number })))],
            16 => vec![(self.pick(&FLEETING), to)],
            17 => vec![(self.pick(&FLEETING), Write::Delete)],
            _ => vec![(self.pick(&HIDDEN), Write::Patch(json!({ SECRET: number })))],
        };
        node.spawn(async move {
            tracing::info!(?writes, "the office writes");
            let writes = writes.into_iter().map(|(key, write)| (address(JOBS, key), write));
            drop(services.transactions.run(&office(), transaction(writes), None).await);
        });
    }
}

impl Company {
    fn next_mark(&self) -> u32 {
        let books = &mut *self.0.lock();
        books.next_mark += 1;
        books.next_mark
    }
}

fn transaction(writes: impl IntoIterator<Item = (Address, Write)>) -> Transaction {
    let actions = writes.into_iter().map(|(at, write)| (at, Action::Write(write.into())));
    Transaction::new(actions.collect()).expect("its documents differ")
}

/// The marks that a stranded change would add.
pub(super) fn marks_of(operation: &Operation) -> Vec<String> {
    match operation {
        Operation::Patch { patch, .. } => added(patch, None),
        Operation::Put { document, seen } => added(document.bytes(), seen.as_ref().map(|seen| &**seen.bytes())),
        _ => Vec::new(),
    }
}

/// Other edges offer their stranded work too.
pub(super) fn is_of_crew(listed: &ListedWork) -> bool {
    listed.writer.starts_with("app:")
}

/// The marks that listed work would add.
pub(super) fn marks_in(listed: &ListedWork) -> Vec<String> {
    let marks = listed.work.writes.iter().flat_map(|write| match &write.edit {
        Edit::Patch(patch) => added(patch, None),
        Edit::Put(document) => added(document.bytes(), write.base.view().map(|base| &**base.bytes())),
        Edit::Delete | Edit::Operation(..) => Vec::new(),
    });
    marks.collect()
}

fn added(after: &[u8], before: Option<&[u8]>) -> Vec<String> {
    let before = before.map_or(Value::Null, json_of);
    marks(&json_of(after)).filter(|mark| before.get(mark).is_none()).cloned().collect()
}

/// Changes a job, gives it away and takes that back, each at once. So pulls meet heads that are later than their cuts.
async fn lend(Services { documents, .. }: Services, job: Address, to: &str, number: u32) {
    let Ok(read) = documents.get(job.clone(), Consistency::Linearizable).await else { return };
    let before = json_of(read.view.bytes());
    let patches = [
        json!({ "price": number }),
        json!({ "to": to, "team": null }),
        json!({ "to": before["to"], "team": before["team"] }),
    ];
    for patch in patches {
        drop(documents.write(job.clone(), Write::Patch(patch).into()).await);
    }
}

/// Retries the work that the office has applied, of which the device has not heard yet.
async fn retry_applied(edge: Edge, company: Company) {
    for entry in edge.stranded(None, usize::MAX).await.unwrap_or_default() {
        if marks_of(&entry.operation).iter().any(|mark| company.0.lock().applied.contains(mark)) {
            drop(edge.retry_stranded(entry.id).await);
        }
    }
}

/// Retries or discards one of the stranded entries.
async fn decide_at_device(edge: Edge, company: Company, choice: u32, discards: bool) {
    let all = edge.stranded(None, usize::MAX).await.unwrap_or_default();
    let Some(entry) = all.get(choice as usize % all.len().max(1)) else { return };
    tracing::info!(?entry, discards, "a technician decides");
    if discards {
        let members = edge.stranded_transaction(entry.id).await.unwrap_or_default();
        company.0.lock().ledger.discarded.extend(members.iter().chain([entry]).flat_map(|it| marks_of(&it.operation)));
        drop(edge.discard_stranded(entry.id).await);
    } else {
        drop(edge.retry_stranded(entry.id).await);
    }
}

/// Decides about one listed entry, or about all. Only the forbidden ones and a few others are discarded.
pub(super) async fn decide_in_office(services: Services, company: Company, choice: Option<u32>) {
    let (office, documents) = (office(), &services.documents);
    let Ok(mut page) = documents.refused_work(office.rights.clone(), None, usize::MAX).await else { return };
    page.entries.retain(is_of_crew);
    let count = page.entries.len();
    for (_, listed) in
        page.entries.iter().enumerate().filter(|(at, _)| choice.is_none_or(|it| it as usize % count == *at))
    {
        let marks = marks_in(listed);
        let is_wanted = !marks.iter().any(|mark| mark.starts_with(FORBIDDEN)) && choice.is_none_or(|it| it % 7 > 0);
        tracing::info!(?marks, is_wanted, "the office decides");
        // Two dispatchers can click at the same moment.
        let clicks = (0..1 + choice.unwrap_or(1) % 2).map(|_| services.transactions.apply_work(&office, listed.id));
        let answers = futures::future::join_all(clicks.filter(|_| is_wanted)).await;
        let is_in_doubt =
            answers.iter().any(|answer| answer.as_ref().is_err_and(|problem| problem.detail.contains(IN_DOUBT)));
        if answers.iter().any(Result::is_ok) {
            company.0.lock().counts.add(FaultKind::WorkApplied);
            company.0.lock().applied.extend(marks);
            // Then its device can retry the work before it hears of this.
            if let Some(write) = listed.work.writes.iter().find(|write| write.at.collection.as_str() == JOBS) {
                let back = json!({ "to": listed.writer.trim_start_matches("app:"), "status": "open" });
                drop(documents.write(write.at.clone(), Write::Patch(back).into()).await);
            }
        } else if (!is_wanted
            || is_in_doubt
            || listed.work.writes.iter().any(|write| FLEETING.contains(&write.at.key.as_str())))
            && let Ok(Some((shard, _))) = documents.find_work(office.rights.clone(), listed.id).await
        {
            company.0.lock().ledger.discarded.extend(marks);
            drop(documents.discard_work(shard, listed.id).await);
        }
    }
}

impl World {
    /// Creates the collections, the rule and the jobs.
    pub(in crate::simulation) fn found_company(&mut self) -> Result<(), String> {
        self.deploy(RULE)?;
        for (name, policy) in [(JOBS, Policy::Lww), (HOURS, Policy::Counter)] {
            let (name, text) = (address(name, "any").collection, Vec::new());
            let step = CatalogStep::CreateCollection {
                name,
                policy,
                template: None,
                text,
                settle: false,
                inbox: None,
                local: false,
            };
            self.ask_until_done("creating the collections of the crews", move |services| {
                let step = step.clone();
                async move { services.node.change_catalog(step).await.is_ok() }
            })?;
        }
        self.ask_until_done("setting the rule", |services| async move {
            let step = FurtherStep::SetRule { name: address(JOBS, "any").collection, plugin: RULE.0.parse().ok() };
            services.node.take_step(step.into(), &Conditions::default()).await.is_ok()
        })?;
        self.ask_until_done("creating the jobs", |services| async move {
            for (at, key) in LASTING.into_iter().enumerate() {
                let job = json!({ "to": TECHNICIANS[at % 3], "team": TEAMS[at / 2], "status": "open", "price": 0 });
                if services.documents.write(address(JOBS, key), Write::Patch(job).into()).await.is_err() {
                    return false;
                }
            }
            true
        })
    }
}
