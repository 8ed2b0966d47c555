//! Founds the company, and checks it once all faults have ended.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use skerry_api::attachments::bodies::StoreChange;
use skerry_api::client;
use skerry_channel::push::verdicts::CHECK_BEFORE_RETRY;
use skerry_edge::Operation;
use skerry_edge::replica::StrandedChange;
use skerry_host::node::Node;
use skerry_host::shard::keys::refused;
use skerry_model::Origin;
use skerry_model::problem::{ERASED, ProblemKind};
use skerry_model::request::Consistency;
use skerry_query::Find;
use tokio::time::{Instant, sleep};

use super::super::super::features::Feature;
use super::super::super::stock::{JOB_RESOLVER, RULE, asking_resolver};
use super::super::super::{COMPARE_EVERY, HEAL_US_MAX, World};
use super::super::machine::EdgeMachine;
use super::super::stranded_work;
use super::Crew;
use super::company::{Company, HOURS, JOBS, OPERATOR, TEAMS, address, collection, json_in};
use super::desk::{Desk, has_kind};
use super::technicians::marks_of;
use super::watch::{content, has_question};
use crate::checkers::excuse::Excuse;
use crate::checkers::jobs::files::names_in;
use crate::checkers::jobs::rights::OFFICE;
use crate::checkers::jobs::writes::Outcome;
use crate::checkers::jobs::{ENDS, Mark, marker, marks_in};
use crate::checkers::ledger::ListingCause;

/// How long the devices and the office get for each round at the end.
const ROUND: Duration = Duration::from_millis(500);
/// How long a file may take from a device or a linked cluster to the store, without faults.
const FILE_TIME_MAX: Duration = Duration::from_secs(90);
/// A job that ends within this time is awaited. The others end in weeks.
const SOON_MS: i64 = 3_600_000;

/// The stranded writes and transactions of each device, by its name.
type Stranded = Arc<Mutex<BTreeMap<String, Vec<Vec<StrandedChange>>>>>;

impl World {
    /// Creates the collections, their settings and the jobs.
    pub(in crate::simulation) fn found_company(&mut self) -> Result<(), String> {
        self.deploy(RULE)?;
        if self.company().is_some_and(|company| company.has(Feature::Questions)) {
            self.deploy((JOB_RESOLVER, asking_resolver()))?;
        }
        self.ask_own_cluster("founding the company", async |desk| {
            let client = desk.client(OPERATOR);
            desk.create_collections(&client).await.map_err(|error| error.to_string())?;
            desk.set_up(&client).await.map_err(|error| error.to_string())?;
            let lasting = desk.company.books().lasting.clone();
            for (place, key) in lasting.iter().enumerate() {
                desk.create_job(key, place).await.then_some(()).ok_or("a job was not created")?;
            }
            Ok::<_, String>(())
        })
    }

    pub(in crate::simulation) fn company(&self) -> Option<&Company> {
        self.edges.crew.as_ref().map(|crew| &crew.company)
    }

    fn crews(&self) -> impl Iterator<Item = &Crew> {
        self.cities().filter(|city| !city.is_lost()).flat_map(|city| &city.edges.crew)
    }

    /// The crew of each cluster, with a desk that knows only the nodes that are members by now.
    fn desks(&self) -> impl Iterator<Item = (&Crew, Desk)> {
        self.cities().filter(|city| !city.is_lost()).filter_map(|city| {
            let crew = city.edges.crew.as_ref()?;
            let members: Rc<[String]> = city.voters().into_iter().map(|at| crew.urls[at].clone()).collect();
            let urls = if members.is_empty() { Rc::clone(&crew.urls) } else { members };
            Some((crew, Desk::new(crew.company.clone(), crew.city, crew.terminal.line(), urls, self.now_us)))
        })
    }

    /// The node that leads each cluster.
    pub(super) fn leaders(&self) -> impl Iterator<Item = Node> {
        self.cities().filter_map(|city| city.machines[city.leader()?].node())
    }

    fn ask_own_cluster<E: Display>(
        &mut self,
        what: &str,
        ask: impl AsyncFn(&Desk) -> Result<(), E> + 'static,
    ) -> Result<(), String> {
        let own = self.number();
        self.ask_each_cluster(what, async move |desk| if desk.city == own { ask(desk).await } else { Ok(()) }).map(drop)
    }

    /// Repeats a task at the terminal of each cluster until it succeeds. Returns the results by the numbers of the clusters.
    pub(super) fn ask_each_cluster<T: 'static, E: Display>(
        &mut self,
        what: &str,
        ask: impl AsyncFn(&Desk) -> Result<T, E> + 'static,
    ) -> Result<BTreeMap<usize, T>, String> {
        let ask = Rc::new(ask);
        let results = Rc::new(RefCell::new(BTreeMap::new()));
        let last_error = Rc::new(RefCell::new("no response".to_owned()));
        for (crew, desk) in self.desks() {
            let ask = Rc::clone(&ask);
            let results = Rc::clone(&results);
            let last_error = Rc::clone(&last_error);
            crew.terminal.spawn(async move {
                loop {
                    match ask(&desk).await {
                        Ok(result) => return drop(results.borrow_mut().insert(desk.city, result)),
                        Err(error) => *last_error.borrow_mut() = error.to_string(),
                    }
                    sleep(COMPARE_EVERY).await;
                }
            });
        }
        let end = self.now_us + 3 * HEAL_US_MAX;
        while Rc::strong_count(&results) > 1 {
            if self.now_us > end {
                return Err(format!("{what} keeps failing without any faults: {}", last_error.borrow()));
            }
            self.tick()?;
        }
        Ok(results.take())
    }

    /// Lets the offices decide about all listed work, and then applies all oracles. All faults must have ended.
    pub(in crate::simulation) fn check_company(&mut self) -> Result<(), String> {
        let Some(company) = self.company().cloned() else { return Ok(()) };
        self.await_terminals()?;
        self.ask_own_cluster("creating the jobs anew", async |desk| {
            desk.create_collections(&desk.client(OPERATOR)).await
        })?;
        self.ask_each_cluster("setting the jobs up", async |desk| desk.resume().await)?;
        let stranded = self.bring_to_rest(&company)?;
        let mut outcome = self.outcome(&company)?;
        outcome.listed.extend(stranded.lock().values().flatten().flatten().flat_map(marks_of));
        company.books().ledger.check_outcome(&outcome);
        self.ask_each_cluster("reading all files", async |desk| desk.check_files().await)?;
        if company.has(Feature::Search) {
            self.ask_each_cluster("searching", async |desk| desk.check_search().await)?;
        }
        self.check_erasures(&company)?;
        self.await_collected_files(&company)?;
        company.findings.check()
    }

    fn await_terminals(&mut self) -> Result<(), String> {
        let end = self.now_us + 2 * HEAL_US_MAX;
        while self.crews().any(|crew| crew.terminal.is_busy()) {
            if self.now_us > end {
                return Err("a task of the office or the operator does not end".to_owned());
            }
            self.tick()?;
        }
        Ok(())
    }

    fn bring_to_rest(&mut self, company: &Company) -> Result<Stranded, String> {
        // An expiry looks at least once a minute.
        let end = self.now_us + 3 * HEAL_US_MAX;
        let stranded = Stranded::default();
        let mut quiet_rounds = 0;
        let mut has_regrouped = false;
        while quiet_rounds < 3 {
            // Only now do the jobs that leave with a claim stay unchanged.
            if quiet_rounds > 0 && !std::mem::replace(&mut has_regrouped, true) {
                let next =
                    |team: &str| TEAMS.into_iter().cycle().skip_while(|it| *it != team).nth(1).expect("it is a team");
                company.books().teams.values_mut().for_each(|team| *team = next(team));
                quiet_rounds = 0;
            }
            self.begin_round(&stranded);
            self.pass(ROUND)?;
            match self.unrest(company, &stranded) {
                Some(unrest) if self.now_us > end => return Err(unrest),
                Some(_) => quiet_rounds = 0,
                None => quiet_rounds += 1,
            }
        }
        for (device, all) in stranded.lock().iter() {
            for work in all {
                let subject = format!("the change {} of {device}", work[0].id);
                company.findings.excuse(Excuse::WorkStaysOnDevice, subject, &work[0].refusal.detail);
            }
        }
        Ok(stranded)
    }

    /// Each task of a device holds a clone of `stranded` until it ends.
    fn begin_round(&self, stranded: &Stranded) {
        let are_devices_idle = Arc::strong_count(stranded) == 1;
        for (crew, desk) in self.desks() {
            for device in crew.devices.iter().filter(|_| are_devices_idle) {
                let Some(edge) = device.edge().cloned() else { continue };
                let stranded = Arc::clone(stranded);
                let company = crew.company.clone();
                let name = device.replica.to_string();
                device.spawn(async move {
                    drop(edge.sync_now().await);
                    let found = stranded_work(&edge).await.unwrap_or_default();
                    // A device goes on writing to a deleted collection until it hears of the delete.
                    let is_gone = |change: &&StrandedChange| {
                        matches!(&*change.refusal.kind, "collection-gone" | "collection-not-found")
                    };
                    for mark in found.iter().flatten().filter(is_gone).flat_map(marks_of) {
                        let books = &mut *company.books();
                        books.ledger.write(mark).is_of_deleted_collection |= books.collection_deletions > 0;
                    }
                    stranded.lock().insert(name, found);
                });
            }
            if !crew.terminal.is_busy() {
                crew.terminal.spawn(async move { desk.decide(None).await });
            }
        }
    }

    /// What keeps the crews from being at rest.
    fn unrest(&self, company: &Company, stranded: &Stranded) -> Option<String> {
        let mut all = Vec::new();
        for city in self.cities().filter(|city| !city.is_lost()) {
            let crew = city.edges.crew.as_ref()?;
            let Some(node) = city.leader().and_then(|at| city.machines[at].node()) else {
                return Some("nobody leads".to_owned());
            };
            let is_listed = |device: &EdgeMachine| stranded.lock().contains_key(&device.replica.to_string());
            let unlisted = crew.devices.iter().find(|device| !is_listed(device));
            let unrest = (crew.devices.iter().find_map(|device| difference(company, device, &node)))
                .or_else(|| unlisted.map(|device| format!("{} has not listed its stranded work", device.replica)))
                .or_else(|| listed_work(&node))
                .or_else(|| unexpired_job(company, &node))
                .or_else(|| crew.terminal.is_busy().then(|| "the office does not finish".to_owned()));
            if unrest.is_some() {
                return unrest;
            }
            let jobs = company.keys().into_iter().map(|key| address(JOBS, &key));
            let counters = Vec::from_iter(company.books().ledger.counters().map(|key| address(HOURS, key)));
            all.push(Vec::from_iter(jobs.chain(counters).map(|at| (content(&node, &at), at))));
        }
        let differing = all.windows(2).find_map(|pair| pair[0].iter().zip(&pair[1]).find(|(one, other)| one != other));
        differing.map(|pair| format!("the clusters differ: {pair:?}")).or_else(|| {
            stranded.lock().iter().find_map(|(device, all)| {
                let work = all.iter().find(|work| !may_stay(company, device, work))?;
                Some(format!("work stays stranded at {device}: {work:?}"))
            })
        })
    }

    fn outcome(&mut self, company: &Company) -> Result<Outcome, String> {
        let candidates = self.ask_each_cluster("reading the conflicts", async |desk| desk.candidates().await)?;
        let mut outcome = Outcome { candidates: candidates.into_values().flatten().collect(), ..Outcome::default() };
        for listing in self.listed()? {
            let key_in = |collection| listing.document.strip_prefix(collection)?.strip_prefix('/');
            if let Some(counter) = key_in(HOURS).filter(|_| listing.cause == ListingCause::Repeated) {
                outcome.reported_double_hours.insert(counter.to_owned());
            }
            let Some(key) = key_in(JOBS) else { continue };
            if listing.cause == ListingCause::Repeated {
                outcome.reported_doubles.insert(key.to_owned());
            } else {
                outcome.listed.extend(marks_in(&listing.content));
            }
        }
        let leader = self.await_leader()?;
        let node = self.machines[leader].node().expect("a leader runs");
        for key in company.keys() {
            for mark in marks_in(content(&node, &address(JOBS, &key)).to_string().as_bytes()) {
                *outcome.shown.entry(mark).or_default() += 1;
            }
        }
        let hours = |counter: &str| content(&node, &address(HOURS, counter))["value"].as_u64().unwrap_or_default();
        outcome.hours = company.books().ledger.counters().map(|counter| (counter.clone(), hours(counter))).collect();
        Ok(outcome)
    }

    /// Where the windows are short and no archive needs them, the files that have lost their names must leave the store.
    fn await_collected_files(&mut self, company: &Company) -> Result<(), String> {
        let is_short = company.books().ledger.unnamed_files_kept.is_some_and(|kept| kept < FILE_TIME_MAX);
        if self.city.is_some() || self.is_archived || self.setbacks() > 0 || !is_short {
            return Ok(());
        }
        let end = self.now_us + 2 * HEAL_US_MAX;
        while let Some(name) = self.unnamed_object(company) {
            if self.now_us > end {
                return Err(format!("the store still has {name}, although no job names its file"));
            }
            self.pass(ROUND)?;
        }
        Ok(())
    }

    fn unnamed_object(&self, company: &Company) -> Option<String> {
        let books = company.books();
        let is_unnamed = |mark: &Mark| {
            let mut files = books
                .ledger
                .files
                .values()
                .filter(|file| marks_in(&file.content[..file.content.len().min(64)]).contains(mark));
            files.all(|file| file.witness.is_some() && file.unnamed_since_ms.is_some())
        };
        let has_unnamed_file = |bytes: &[u8]| marks_in(&bytes[..bytes.len().min(64)]).first().is_some_and(is_unnamed);
        self.store.objects().into_iter().find(|(_, bytes)| has_unnamed_file(bytes)).map(|(name, _)| name)
    }
}

impl Desk {
    /// What an operator does after a restore. A cluster that is not the home only abandons a restore that it began as the home.
    async fn resume(&self) -> Result<(), client::Error> {
        let client = self.client(OPERATOR);
        client.change_attachment_store(&StoreChange::Resume(true)).await?;
        match self.set_up(&client).await {
            Err(error) if self.company.books().ledger.is_linked && has_kind(&error, ProblemKind::NotWritableHere) => {
                client.end_restore(&collection(JOBS), None).await
            }
            // The former home of the jobs is lost for good, so the operator follows the advice to retire it.
            Err(error) if let Some(lost) = cluster_to_retire(&error) => {
                client.retire_cluster(&lost).await?;
                self.set_up(&client).await
            }
            done => done,
        }
    }

    /// The marks in the candidates of all open conflicts.
    async fn candidates(&self) -> Result<Vec<Mark>, client::Error> {
        let client = self.client(OFFICE);
        let mut marks = Vec::new();
        for key in self.company.keys() {
            let open = match client.conflicts(&address(JOBS, &key), Consistency::Linearizable).await {
                Err(error) if has_kind(&error, ProblemKind::DocumentNotFound) => continue,
                open => open?,
            };
            let candidates = open.conflicts.iter().flat_map(|open| &open.conflict.candidates);
            marks.extend(candidates.flat_map(|candidate| marks_in(candidate.value.to_string().as_bytes())));
        }
        Ok(marks)
    }

    /// Reads each acknowledged file that a job names.
    async fn check_files(&self) -> Result<(), client::Error> {
        let client = self.client(OFFICE);
        let end = Instant::now() + FILE_TIME_MAX;
        for key in &self.company.keys() {
            let job = match client.get(&address(JOBS, key), Consistency::Linearizable).await {
                Err(error) if has_kind(&error, ProblemKind::DocumentNotFound) => continue,
                read => json_in(Some(&read?.view)),
            };
            for name in names_in(&job).filter(|name| self.company.books().ledger.file(key, name).witness.is_some()) {
                while let Err(problem) = self.download(&client, key, name).await {
                    if Instant::now() > end || self.company.books().ledger.excuse_for_file(key, name).is_some() {
                        self.company.books().ledger.judge_unreadable(key, name, &problem.to_string());
                        break;
                    }
                    sleep(ROUND).await;
                }
            }
        }
        Ok(())
    }

    /// The word index must find exactly the jobs that have a customer.
    async fn check_search(&self) -> Result<(), String> {
        let client = self.client(OFFICE);
        for key in &self.company.keys() {
            let find = Find::all().search(&marker(key), ["customer"]);
            let answer = client.find(&collection(JOBS), &find, Consistency::Linearizable).await;
            let page = answer.map_err(|error| error.to_string())?.into_page().map_err(|problem| problem.to_string())?;
            let found = Vec::from_iter(page.documents.iter().map(|found| found.key.as_str()));
            let has_customer = self.read(&client, key).await.is_some_and(|(job, _)| !job["customer"].is_null());
            if found != Vec::from_iter(has_customer.then_some(key.as_str())) {
                return Err(format!("a search for the customer of job {key} finds {found:?}"));
            }
        }
        Ok(())
    }
}

/// Only the advice in the refusal names the cluster, so the operator copies it from there.
fn cluster_to_retire(error: &client::Error) -> Option<Origin> {
    let refusal = error.problem().filter(|problem| problem.kind == ProblemKind::Refused)?;
    let (_, rest) = refusal.detail.split_once("`skerry replica retire ")?;
    rest.split_once('`')?.0.parse().ok()
}

/// Why a device does not hold exactly the jobs of its user, if it does not.
fn difference(company: &Company, device: &EdgeMachine, node: &Node) -> Option<String> {
    let Some(edge) = device.edge() else { return Some(format!("{} does not run", device.replica)) };
    let technician = company.technician(device.replica.as_str());
    let status = edge.status();
    if !status.connected || !status.copied || status.unsent > 0 {
        return Some(format!("a device does not come to rest: {status:?}"));
    }
    company.keys().into_iter().find_map(|key| {
        let at = address(JOBS, &key);
        let held = json_in(edge.reader().get(&at).ok().map(|read| read.view).as_ref());
        let job = content(node, &at);
        let is_wanted = technician.may_read(&job) && (device.selection.is_none() || job["stage"] == "open");
        let is_right = if is_wanted { held == job } else { held.is_null() };
        (!is_right).then(|| format!("{} of {technician:?} shows {at} as {held}, the core has {job}", device.replica))
    })
}

fn listed_work(node: &Node) -> Option<String> {
    let listed = node.shards().iter().find_map(|shard| {
        let next = |after| refused::next(&shard.state.store(), after).ok()?;
        let mut all = std::iter::successors(next(None), |listed| next(Some(listed.id)));
        all.find(|listed| listed.writer.starts_with("app:"))
    });
    listed.map(|listed| format!("the office cannot decide about {listed:?}"))
}

fn unexpired_job(company: &Company, node: &Node) -> Option<String> {
    node.catalog_shard().state.catalog().active_expiry(&collection(JOBS), node.timeline())?;
    let soon_ms = company.books().now_ms + SOON_MS;
    let ends_soon = |job: &Value| {
        job[ENDS]
            .as_str()
            .and_then(|text| text.parse::<jiff::Timestamp>().ok())
            .is_some_and(|it| it.as_millisecond() < soon_ms)
    };
    let all = company.keys().into_iter().map(|key| address(JOBS, &key));
    let may_expire = all.filter(|at| !(company.has(Feature::Questions) && has_question(node, at)));
    let job = may_expire.map(|at| content(node, &at)).find(ends_soon)?;
    Some(format!("a job does not expire: {job}"))
}

/// Whether the manual lets a write or transaction stay stranded on its device. All other work must reach the office.
fn may_stay(company: &Company, device: &str, work: &[StrandedChange]) -> bool {
    let books = &*company.books();
    let is_never_offered = |change: &StrandedChange| {
        let key = change.key.as_str();
        let marks = marks_of(change);
        // After a loss or a move, another cluster may list a write or bring it back, whatever has stranded it.
        let is_elsewhere = books.ledger.is_linked && marks.iter().any(|mark| Some(mark) < books.caught_up.get(device));
        let is_in_doubt = change.refusal.kind == "restored" || change.refusal.detail.contains(CHECK_BEFORE_RETRY);
        matches!(change.operation, Operation::Settle { .. })
            || books.ledger.may_be_erased(key)
            || change.refusal.kind == ERASED
            || books.ledger.is_of_deleted_collection(key, &marks)
            || books.ledger.is_of_lost_collection(&marks)
            || is_elsewhere
            || (books.ledger.losses > 0 && is_in_doubt)
            // A device that has got no answer to its request for a move cannot tell that request from one of a copy.
            || (books.sent_away.contains(device) && change.refusal.detail.starts_with("the core no longer knows"))
    };
    work.iter().any(is_never_offered)
}
