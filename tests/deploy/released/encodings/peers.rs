//! The frames between nodes, without the length before them.

use std::sync::Arc;

use skerry_channel::authority::{Authority, Scope, Signature};
use skerry_channel::message::Report;
use skerry_host::consensus::network::call::{PeerCall, TransactionSender, Undelete};
use skerry_host::consensus::network::message::{Contact, Reply, Request, Response};
use skerry_host::evaluate::etag;
use skerry_host::messages::sync::{FrameAction, FrameCall};
use skerry_host::messages::transaction::{DocumentPlan, OpenRequest, Role, TransactionRequest, Visit};
use skerry_host::shard::keys::erasure::ErasureScope;
use skerry_host::sync::SyncService;
use skerry_model::engine::Write;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::WriteRequest;
use skerry_model::transaction::TransactionId;
use skerry_model::{CatalogVersion, NodeId, Nonce, ShardId};

use super::values::{SCN, TIME_MS, TIMELINE, VERSION, WORK_ID, address, document, file_store, rights, signature};
use super::{Case, connection, decoded, log};

pub(super) fn cases() -> Vec<Case> {
    [writes(), work_of_leaders(), replies()].into_iter().flatten().collect()
}

#[test]
fn released_contacts_name_their_applications() {
    let Reply { response: Response::Contacts(contacts), .. } = decoded("peers/reply/contacts") else {
        panic!("the reply has no contacts");
    };
    let mut applications = Vec::new();
    for (_, mut contact) in contacts {
        applications.push(SyncService::take_app(&mut contact));
        assert_eq!(contact.report.unwrap().version, "0.4.0");
    }
    assert_eq!(applications, [Some("till 2.1".to_owned()), Some(String::new()), None]);
}

fn call(name: &str, call: PeerCall) -> Case {
    let bytes = connection::sent(call);
    let recode = |frame: &[u8]| connection::sent(connection::received(frame));
    Case { name: format!("peers/call/{name}"), bytes, recode }
}

fn writes() -> Vec<Case> {
    let by_content = || Scope::ByContent(Arc::new(rights()));
    let signed = || Authority::decode(Some(signature()), by_content());
    let delete = || WriteRequest::new(Write::Delete);
    let id = TransactionId { node: NodeId::new(2), nonce: Nonce::from_bytes([11; 16]) };
    let request = OpenRequest::Write(address("1"), delete());
    let open = PeerCall::Open { owner: signature().owner_name(), authority: signed(), id, request };
    let plan = DocumentPlan { writes: vec![delete()], user: Some(signature()), ..DocumentPlan::new(address("1")) };
    let visit = Visit {
        documents: Arc::new([plan]),
        role: Role::First { attempt: Nonce::from_bytes([12; 16]), coordinator: ShardId::new(0) },
        after: SCN,
        locks: None,
        read_bytes_left: 4_096,
    };
    let request = TransactionRequest::Visit(Arc::new(visit));
    let visit = |scope, consumes| PeerCall::Transaction {
        sender: TransactionSender { scope, consumes, decider: None },
        request: request.clone(),
    };
    let sender = TransactionSender { scope: Scope::KeyChecked, consumes: Some(WORK_ID), decider: Some(log::decider()) };
    let undelete = Undelete { at: address("1"), deleted: etag(TIMELINE, VERSION, None), is_dry_run: false };
    let write = |authority| PeerCall::Write { authority, at: address("1"), request: delete() };
    vec![
        call("write/rights", write(Authority::UnsignedClient { user: None, scope: by_content() })),
        call("write/signature-and-rights", write(signed())),
        call("write/restore", write(Authority::Restore { signature: Signature::operator(), id: WORK_ID })),
        call("open/writer-and-rights", open),
        call("visit/rights", visit(by_content(), None)),
        call("visit/consumes", visit(Scope::KeyChecked, Some(WORK_ID))),
        call("visit/decider", PeerCall::Transaction { sender, request: request.clone() }),
        call("undelete", PeerCall::Undelete { authority: signed(), request: Box::new(undelete) }),
        call("visit/consumes-and-rights", visit(by_content(), Some(WORK_ID))),
    ]
}

fn work_of_leaders() -> Vec<Case> {
    let erase = |scope| PeerCall::Erase { scope, documents: vec![document("1"), document("2")] };
    let action = FrameAction::ReadRequest { length: 9, from: 4 };
    let frame = FrameCall { route: "/v1/sync".to_owned(), digest: "0a".repeat(32), action };
    let mut cases = vec![
        call("no-additions", Request::ReadIndex.into()),
        call("erase/document", erase(ErasureScope::Document)),
        call("erase/history", erase(ErasureScope::History)),
        call("frame", PeerCall::Frame(Box::new(frame))),
        call("stalled-jobs", PeerCall::StalledJobs),
        call("store", PeerCall::ProbeStore(Box::new(file_store()))),
    ];
    for (name, effect) in log::effects() {
        cases.push(call(&format!("effect/{name}"), PeerCall::Log(effect)));
    }
    for (name, step) in log::steps() {
        let change = |conditions| PeerCall::ChangeCatalog { change: step.clone().into(), conditions };
        cases.push(call(&format!("step/{name}"), change(None)));
        cases.push(call(&format!("step-if/{name}"), change(Some(Box::default()))));
    }
    cases
}

/// A response has no envelope. An addition gets the response of a released request.
fn replies() -> Vec<Case> {
    let reply = |name: &str, response| Case::cbor(format!("peers/reply/{name}"), &Reply { id: 7, response });
    let refused = || Problem::new(ProblemKind::Refused, "the reason");
    let contacts = [("till", "0.4.0\u{1f}till 2.1"), ("unnamed", "0.4.0\u{1f}"), ("protocol-2", "0.4.0")];
    let contacts = contacts.map(|(edge, version)| (edge.parse().unwrap(), contact(version)));
    vec![
        reply("effect-or-erase", Response::logged(Ok(41))),
        reply("effect-or-erase-refused", Response::logged(Err(refused()))),
        reply("store", Response::probed(Ok(()))),
        reply("store-refused", Response::probed(Err(refused()))),
        reply("step", Response::Catalog(Box::new(Ok(CatalogVersion::new(8))))),
        reply("write-to-erased", Response::Written(Box::new(Err(Problem::erased())))),
        reply("contacts", Response::Contacts(contacts.into())),
    ]
}

fn contact(version: &str) -> Contact {
    let report = Report { unsent: 1, stranded: 2, documents: 3, version: version.to_owned() };
    Contact { at_ms: TIME_MS.unsigned_abs(), read: vec![Some(VERSION), None], report: Some(report) }
}
