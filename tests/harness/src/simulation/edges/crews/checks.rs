//! Shows `checkers/jobs.rs` each answer to a device, each version of a job, and the devices at rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Value;
use skerry_channel::envelope::RequestEnvelope;
use skerry_channel::frame;
use skerry_channel::message::{Answer, Request};
use skerry_edge::Edge;
use skerry_host::api::Services;
use skerry_host::node::Node;
use skerry_host::shard::keys::refused;
use skerry_host::shard::read;
use skerry_model::document::View;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{ShardId, VersionId};

use super::super::super::transactions::versions_after;
use super::super::super::{HEAL_US_MAX, World};
use super::super::all_stranded;
use super::super::machine::EdgeMachine;
use super::work::{decide_in_office, is_of_crew, marks_in, marks_of};
use super::{Company, Crew, HOURS, TEAMS, TECHNICIANS, address, all_jobs, principal_of};
use crate::checkers::jobs::{JobVersions, SECRET, Technician, check_marks, marks};

/// How long the devices and the office get for each round at the end.
const ROUND: Duration = Duration::from_millis(500);
/// A device offers one comparison after a hello, but the line repeats and delays frames.
const COMPARISONS_MAX: u32 = 16;
/// A device asks for whole documents until one answer arrives.
const WHOLE_PULLS_MAX: u32 = 200;

#[derive(Default)]
pub(super) struct VersionWatch {
    /// The highest log index that was seen of each shard.
    reached: BTreeMap<ShardId, u64>,
    jobs: BTreeMap<Address, (VersionId, JobVersions)>,
}

pub(super) fn json_of(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).expect("documents and patches are JSON")
}

fn json_in(view: Option<&View>) -> Value {
    view.map_or(Value::Null, |view| json_of(view.bytes()))
}

pub(super) fn shown_by(edge: &Edge, at: &Address) -> Value {
    json_in(edge.reader().get(at).ok().map(|read| read.view).as_ref())
}

/// The newest version of a document, and its content.
fn newest(node: &Node, at: &Address) -> Option<(VersionId, Value)> {
    let state = &node.shard_of(&at.collection, &at.key).state;
    let (_, newest) = read::newest(&state.store(), state.catalog().collection(&at.collection)?.id, &at.key).ok()??;
    Some((newest.id, json_in(newest.view.as_ref())))
}

fn content(node: &Node, at: &Address) -> Value {
    newest(node, at).map_or(Value::Null, |(_, content)| content)
}

/// A node's answer to a frame of a device.
pub(super) async fn answer(
    Services { sync, node, .. }: Services,
    request: Bytes,
    (technician, is_hostile): (Technician, bool),
    company: Company,
) -> Result<Bytes, Problem> {
    let mut request: RequestEnvelope = frame::decode(&request).expect("a device sends valid frames");
    let (real, believed) = (principal_of(&technician, false), principal_of(&technician, is_hostile));
    if request.with.rights == Some(believed.rights.digest()) {
        request.with.rights = Some(real.rights.digest());
    }
    count_comparisons(&request, &company);
    count_whole_pulls(&request.message, &company);
    let sender = if matches!(request.message, Request::Hello(_)) { believed } else { real };
    // A simulated node reads and answers without a pause, unless it stores a fold.
    let (answer, _) = tokio::task::unconstrained(sync.reply(Box::new(request), &sender)).await?.into_whole();
    let mut wrong = format!("{answer:?}").contains(SECRET).then(|| "heard of a secret job".to_owned());
    if let Answer::Pulled(pulled) = &answer.message {
        let documents = || pulled.batches.iter().flat_map(|batch| &batch.documents);
        let has_fold = documents().filter_map(|document| document.merge.as_ref()).any(|merge| merge.saved.is_some());
        for document in documents() {
            let Some(at) = all_jobs().find(|at| at.key == document.key) else { continue };
            let sent = document.echo.is_none().then(|| json_in(document.view.as_ref()));
            let hidden =
                sent.into_iter().chain((!has_fold).then(|| content(&node, &at))).find(|job| !technician.may_read(job));
            wrong = wrong.or(hidden.map(|job| format!("got {at}, which is {job}")));
        }
    }
    if let Some(wrong) = wrong {
        company.0.lock().wrong.get_or_insert(format!("{technician:?} has {wrong}"));
    }
    frame::encode(&answer).map_err(|error| Problem::new(ProblemKind::TooLarge, error.to_string()))
}

/// A device that gets only the latest changes of a document that it lacks would ask for ever.
fn count_whole_pulls(request: &Request, company: &Company) {
    let (Request::Pull(pull), books) = (request, &mut *company.0.lock()) else { return };
    let count = books.whole_pulls.entry(pull.replica.clone()).or_default();
    *count = if pull.takes_patches { 0 } else { *count + u32::from(!pull.cursors.is_empty()) };
    if *count > WHOLE_PULLS_MAX {
        books.wrong.get_or_insert(format!("{} does not get a document whole", pull.replica));
    }
}

/// A device that offers a comparison in each pull would never catch up with a busy core.
fn count_comparisons(request: &RequestEnvelope, company: &Company) {
    let books = &mut *company.0.lock();
    match &request.message {
        Request::Hello(hello) => drop(books.comparisons.remove(&hello.replica)),
        Request::Pull(pull) if request.with.compare_beyond.is_some() => {
            let count = books.comparisons.entry(pull.replica.clone()).or_default();
            *count += 1;
            if *count > COMPARISONS_MAX {
                books.wrong.get_or_insert(format!("{} offers a comparison in each pull", pull.replica));
            }
        }
        _ => {}
    }
}

impl Crew {
    /// Checks the versions that no node had before.
    pub(in crate::simulation) fn look(&mut self, node: &Node) -> Result<(), String> {
        self.company.0.lock().wrong.take().map_or(Ok(()), Err)?;
        let Some(VersionWatch { reached, jobs }) = &mut self.watch else { return Ok(()) };
        for shard in node.shards() {
            let index = shard.state.progress().index;
            let earlier = reached.get(&shard.id).copied();
            if earlier >= Some(index) {
                continue;
            }
            reached.insert(shard.id, index);
            for at in all_jobs().filter(|at| node.shard_of(&at.collection, &at.key).id == shard.id) {
                let (known, versions) =
                    jobs.entry(at.clone()).or_insert_with(|| (VersionId::ZERO, JobVersions::default()));
                // A restored core has lost the earlier versions.
                if let (None, Some((id, job))) = (earlier, newest(node, &at)) {
                    *known = id;
                    versions.next(None, job)?;
                }
                for found in versions_after(shard, &at, *known)?.into_iter().rev() {
                    *known = found.id;
                    let user = found.version.user.as_ref().and_then(|user| user.as_str().strip_prefix("app:"));
                    let writer = user.filter(|user| TECHNICIANS.contains(user));
                    versions.next(writer, json_in(found.view.as_ref())).map_err(|wrong| format!("{at}: {wrong}"))?;
                }
            }
        }
        Ok(())
    }

    /// Why a device does not hold exactly the jobs of its user, if it does not.
    fn difference(&self, device: &EdgeMachine, node: &Node) -> Option<String> {
        let Some(edge) = device.edge() else { return Some(format!("{} does not run", device.replica)) };
        let (technician, status) = (self.company.technician(device.replica.as_str()), edge.status());
        if !status.connected || !status.copied || status.unsent > 0 {
            return Some(format!("a device does not come to rest: {status:?}"));
        }
        all_jobs().find_map(|at| {
            let (held, job) = (shown_by(edge, &at), content(node, &at));
            let is_right = if technician.may_read(&job) { held == job } else { held.is_null() };
            (!is_right)
                .then(|| format!("{} of {technician:?} shows {at} as {held}, the core has {job}", device.replica))
        })
    }
}

impl World {
    /// Lets the offices decide about all listed work, and checks the devices and the ledger. All faults must have ended.
    pub(in crate::simulation) fn check_crews(&mut self, is_exact: bool) -> Result<(), String> {
        let Some(company) = self.edges.crew.as_ref().map(|crew| crew.company.clone()) else { return Ok(()) };
        let (end, stranded) = (self.now_us + 2 * HEAL_US_MAX, Arc::new(Mutex::new(BTreeMap::new())));
        let (mut quiet_rounds, mut has_regrouped) = (0, false);
        while quiet_rounds < 3 {
            // Only now do the jobs that leave with a claim stay unchanged.
            if quiet_rounds > 0 && !std::mem::replace(&mut has_regrouped, true) {
                let next =
                    |team: &str| TEAMS.into_iter().cycle().skip_while(|it| *it != team).nth(1).expect("it is a team");
                company.0.lock().teams.values_mut().for_each(|team| *team = next(team));
                quiet_rounds = 0;
            }
            if Arc::strong_count(&stranded) == 1 {
                self.begin_round(&company, &stranded);
            }
            self.pass(ROUND)?;
            let unrest = self.unrest(is_exact);
            if let Some(unrest) = unrest.clone().filter(|_| self.now_us > end) {
                return Err(format!("{unrest}; stranded: {:?}", stranded.lock()));
            }
            quiet_rounds = if unrest.is_none() { quiet_rounds + 1 } else { 0 };
        }
        let mut listed: BTreeSet<_> =
            stranded.lock().values().flatten().flat_map(|it| marks_of(&it.operation)).collect();
        for listing in self.listed()?.iter().filter(|listing| !listing.content.is_empty()) {
            listed.extend(marks(&json_of(&listing.content)).cloned());
        }
        let leader = self.await_leader()?;
        let node = self.machines[leader].node().expect("a leader runs");
        let jobs: Vec<_> = all_jobs().map(|at| content(&node, &at)).collect();
        jobs.iter().try_for_each(check_marks)?;
        let hours = |counter: &str| content(&node, &address(HOURS, counter))["value"].as_u64().unwrap_or_default();
        let (ledger, shown) = (&company.0.lock().ledger, jobs.iter().flat_map(marks).cloned().collect());
        if let Some(mark) = ledger.hours.iter().find_map(|(mark, counter)| (hours(counter) > 1).then_some(mark)) {
            return Err(format!("the transaction {mark} has counted twice"));
        }
        if is_exact { ledger.check((&shown, &listed), hours) } else { Ok(()) }
    }

    /// Each task holds a clone of `stranded` until it ends.
    fn begin_round(
        &self,
        company: &Company,
        stranded: &Arc<Mutex<BTreeMap<String, Vec<skerry_edge::replica::StrandedChange>>>>,
    ) {
        for city in self.cities() {
            for device in city.edges.crew.iter().flat_map(Crew::devices) {
                let (Some(edge), stranded) = (device.edge().cloned(), Arc::clone(stranded)) else { continue };
                let name = device.replica.to_string();
                device.spawn(async move {
                    drop(edge.sync_now().await);
                    let found = all_stranded(&edge).await.unwrap_or_default();
                    stranded.lock().insert(name, found);
                });
            }
            let leader = city.leader().map(|at| &city.machines[at]);
            if let Some((machine, services)) = leader.and_then(|machine| Some((machine, machine.services()?))) {
                let (company, held) = (company.clone(), Arc::clone(stranded));
                machine.spawn(async move {
                    decide_in_office(services, company, None).await;
                    drop(held);
                });
            }
        }
    }

    /// What keeps the crews from being at rest. In an exact world, all stranded work reaches the office.
    fn unrest(&self, is_exact: bool) -> Option<String> {
        let mut all = Vec::new();
        for city in self.cities().filter(|city| !city.is_lost()) {
            let crew = city.edges.crew.as_ref()?;
            let Some(node) = city.leader().and_then(|at| city.machines[at].node()) else {
                return Some("nobody leads".to_owned());
            };
            let listed = node.shards().iter().find_map(|shard| {
                let next = |after| refused::next(&shard.state.store(), after).ok()?;
                std::iter::successors(next(None), |listed| next(Some(listed.id))).find(is_of_crew)
            });
            let has_stranded =
                |device: &&EdgeMachine| is_exact && device.edge().is_some_and(|it| it.status().stranded > 0);
            let unrest = crew.devices.iter().find_map(|device| crew.difference(device, &node));
            let unrest = unrest
                .or(listed.map(|listed| format!("the office cannot decide about {:?}: {listed:?}", marks_in(&listed))))
                .or(crew.devices.iter().find(has_stranded).map(|it| format!("work stays stranded at {}", it.replica)));
            if unrest.is_some() {
                return unrest;
            }
            let counters =
                crew.company.0.lock().ledger.hours.values().map(|key| address(HOURS, key)).collect::<Vec<_>>();
            all.push(all_jobs().chain(counters).map(|at| content(&node, &at)).collect::<Vec<_>>());
        }
        all.windows(2).any(|pair| pair[0] != pair[1]).then(|| "the clusters have different jobs".to_owned())
    }
}
