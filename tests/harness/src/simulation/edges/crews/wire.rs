//! Answers the frames of a device under its user's rights, and checks that no answer shows him more.

use bytes::Bytes;
use memchr::memmem;
use skerry_api::attachments::routes::FileService as _;
use skerry_api::attachments::{FileCall, FileReply, FileRequest};
use skerry_channel::call::SyncCall;
use skerry_channel::envelope::RequestEnvelope;
use skerry_channel::frame;
use skerry_channel::message::{Answer, Catalog, Request};
use skerry_host::api::Services;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{Origin, Timeline, cbor};

use super::company::{Company, JOBS, address, json_in, principal_of};
use super::watch::last_content;
use crate::checkers::jobs::SECRET;
use crate::checkers::jobs::rights::Technician;

/// A device offers one comparison after a hello, but the line repeats and delays frames.
const COMPARISONS_MAX: u32 = 16;
/// A device asks for whole documents until one answer arrives.
const WHOLE_PULLS_MAX: u32 = 200;

/// A node's answer to a frame of a device.
pub(super) async fn answer(
    services: Services,
    request: Bytes,
    (technician, is_hostile): (Technician, bool),
    company: Company,
) -> Result<Bytes, Problem> {
    if let Ok(call) = FileCall::decode(&request) {
        return Ok(transfer(&services, call, &technician, &company).await);
    }
    let mut call: SyncCall = frame::decode(&request).expect("a device sends valid frames");
    let real = principal_of(&technician, false);
    let believed = principal_of(&technician, is_hostile);
    if let SyncCall::Base(request) = &mut call {
        if request.with.rights == Some(believed.rights.digest()) {
            request.with.rights = Some(real.rights.digest());
        }
        count_comparisons(request, &company);
        count_whole_pulls(&request.message, &company);
    }
    let sender = if matches!(call.base(), Some(Request::Hello(_))) { believed } else { real };
    let pull = if let Some(Request::Pull(pull)) = call.base() { Some(pull) } else { None };
    let puller = pull.map(|pull| pull.replica.clone());
    let timeline = pull.and_then(|pull| pull.cursors.first()).map(|cursor| cursor.timeline);
    // A pull that began before a loss brings no news of it.
    let has_greeted = puller.as_ref().is_some_and(|device| company.books().greeted.contains(device.as_str()));
    let greeter = if let Some(Request::Hello(hello)) = call.base() { Some(hello.replica.clone()) } else { None };
    company.books().greeted.extend(greeter.as_ref().map(Origin::to_string));
    // A simulated node reads and answers without a pause, unless it stores a fold.
    let (answer, _) = tokio::task::unconstrained(services.sync.reply(Box::new(call), &sender)).await?.into_whole();
    if memmem::find(&cbor::encode(&answer), SECRET.as_bytes()).is_some() {
        company.findings.fail(format!("{technician:?} has heard of a secret job"));
    }
    if let (Answer::Welcome(welcome), Some(device)) = (&answer.message, greeter) {
        note_catalog(&device, &welcome.catalog, &company);
    }
    if let (Answer::Pulled(pulled), Some(device)) = (&answer.message, puller) {
        if let Some(catalog) = &pulled.catalog {
            note_catalog(&device, catalog, &company);
        }
        if has_greeted {
            note_pull(&device, &company);
        }
        if let Some(timeline) = timeline {
            note_timeline(&device, timeline, &company);
        }
        let documents = || pulled.batches.iter().flat_map(|batch| &batch.documents);
        let has_fold = documents().filter_map(|document| document.merge.as_ref()).any(|merge| merge.saved.is_some());
        for document in documents().filter(|document| company.books().keys.contains(document.key.as_str())) {
            let at = address(JOBS, document.key.as_str());
            let sent = document.echo.is_none().then(|| json_in(document.view.as_ref()));
            // The rights cover a deleted job as it was last. An erased one has no content.
            let mut versions = sent.into_iter().chain((!has_fold).then(|| last_content(&services.node, &at)));
            if let Some(job) = versions.find(|job| !job.is_null() && !technician.may_read(job)) {
                company.findings.fail(format!("{technician:?} has got {at}, which is {job}"));
            }
        }
    }
    frame::encode(&answer).map_err(|error| Problem::new(ProblemKind::TooLarge, error.to_string()))
}

async fn transfer(services: &Services, call: FileCall, technician: &Technician, company: &Company) -> Bytes {
    let read = match &call {
        FileCall::File { file, request: FileRequest::Read { .. }, .. } => Some(file.clone()),
        _ => None,
    };
    let reply = services.attachments().call(&principal_of(technician, false), call).await;
    if let Some(file) = read.filter(|_| reply.is_ok()) {
        company.books().ledger.judge_download(file.at.key.as_str(), &file.name.to_string(), &technician.name);
    }
    FileReply::encode(&reply)
}

fn note_catalog(device: &Origin, catalog: &Catalog, company: &Company) {
    let jobs = catalog.collections.iter().find(|collection| collection.name.as_str() == JOBS);
    company.books().sent_collections.insert(device.to_string(), jobs.map(|jobs| jobs.id));
}

fn note_pull(device: &Origin, company: &Company) {
    let books = &mut *company.books();
    if let Some(first) = books.caught_up.get_mut(device.as_str()) {
        *first = books.ledger.next_mark().min(*first);
    }
}

fn note_timeline(device: &Origin, timeline: Timeline, company: &Company) {
    let books = &mut *company.books();
    if books.timelines.insert(device.clone(), timeline).is_some_and(|before| before != timeline) {
        books.caught_up.insert(device.to_string(), books.ledger.next_mark());
        books.sent_away.remove(device.as_str());
    }
}

/// A device that gets only the latest changes of a document that it lacks would ask for ever.
fn count_whole_pulls(request: &Request, company: &Company) {
    let Request::Pull(pull) = request else { return };
    let books = &mut *company.books();
    let count = books.whole_pulls.entry(pull.replica.clone()).or_default();
    *count = if pull.takes_patches { 0 } else { *count + u32::from(!pull.cursors.is_empty()) };
    if *count > WHOLE_PULLS_MAX {
        company.findings.fail(format!("{} does not get a document whole", pull.replica));
    }
}

/// A device that offers a comparison in each pull would never catch up with a busy core.
fn count_comparisons(request: &RequestEnvelope, company: &Company) {
    let books = &mut *company.books();
    match &request.message {
        Request::Hello(hello) => drop(books.comparisons.remove(&hello.replica)),
        Request::Pull(pull) if request.with.compare_beyond.is_some() => {
            let count = books.comparisons.entry(pull.replica.clone()).or_default();
            *count += 1;
            if *count > COMPARISONS_MAX {
                company.findings.fail(format!("{} offers a comparison in each pull", pull.replica));
            }
        }
        _ => {}
    }
}
