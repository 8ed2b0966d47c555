//! The frames between nodes, without the length before them.

use std::sync::Arc;

use skerry_channel::message::Report;
use skerry_host::consensus::network::message::{Contact, Reply, Request, RequestAdditions, RequestEnvelope, Response};
use skerry_host::messages::transaction::{DocumentPlan, OpenRequest, Role, TransactionRequest, Visit};
use skerry_host::shard::envelope::StepEnvelope;
use skerry_host::shard::keys::erasure::ErasureScope;
use skerry_host::sync::SyncService;
use skerry_model::engine::Write;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::WriteRequest;
use skerry_model::transaction::TransactionId;
use skerry_model::{CatalogVersion, NodeId, Nonce, ShardId};

use super::values::{SCN, TIME_MS, VERSION, WORK_ID, address, document, file_store, rights, signature};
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

fn call(name: &str, request: Request, with: RequestAdditions) -> Case {
    let bytes = connection::sent(RequestEnvelope { request, with });
    let recode = |frame: &[u8]| connection::sent(connection::received(frame));
    Case { name: format!("peers/call/{name}"), bytes, recode }
}

fn writes() -> Vec<Case> {
    let within = || RequestAdditions::within(Some(Arc::new(rights())));
    let delete = || WriteRequest::new(Write::Delete);
    let id = TransactionId { node: NodeId::new(2), nonce: Nonce::from_bytes([11; 16]) };
    let open = Request::Open(signature().owner_name(), id, OpenRequest::Write(address("1"), delete()));
    let plan = DocumentPlan { writes: vec![delete()], user: Some(signature()), ..DocumentPlan::new(address("1")) };
    let visit = Visit {
        documents: Arc::new([plan]),
        role: Role::First { attempt: Nonce::from_bytes([12; 16]), coordinator: ShardId::new(0) },
        after: SCN,
        locks: None,
        read_bytes_left: 4_096,
    };
    let visit = Request::Transaction(TransactionRequest::Visit(Arc::new(visit)));
    vec![
        call("write/rights", Request::Write(address("1"), delete()), within()),
        call("write/signature-and-rights", Request::WriteAs(signature(), address("1"), delete()), within()),
        call("open/writer-and-rights", open, RequestAdditions { writer: Some(signature()), ..within() }),
        call("visit/rights", visit.clone(), within()),
        call(
            "visit/consumes",
            visit.clone(),
            RequestAdditions { consumes: Some(WORK_ID), ..RequestAdditions::default() },
        ),
        call("visit/consumes-and-rights", visit, RequestAdditions { consumes: Some(WORK_ID), ..within() }),
    ]
}

fn work_of_leaders() -> Vec<Case> {
    let none = RequestAdditions::default;
    let erase = |scope| RequestAdditions { erase: Some((scope, vec![document("1"), document("2")])), ..none() };
    let mut cases = vec![
        call("no-additions", Request::ReadIndex, none()),
        call("erase/document", Request::ReadIndex, erase(ErasureScope::Document)),
        call("erase/history", Request::ReadIndex, erase(ErasureScope::History)),
        call("store", Request::ReadIndex, RequestAdditions { store: Some(Box::new(file_store())), ..none() }),
    ];
    for (name, effect) in log::effects() {
        let with = RequestAdditions { effect: Some(effect), ..none() };
        cases.push(call(&format!("effect/{name}"), Request::ReadIndex, with));
    }
    for (name, further) in log::steps() {
        let envelope = StepEnvelope::from(further);
        let with = RequestAdditions { step: envelope.with, ..none() };
        cases.push(call(&format!("step/{name}"), Request::Catalog(envelope.step.clone()), with.clone()));
        let conditional = Request::CatalogIf(envelope.step, Box::default());
        cases.push(call(&format!("step-if/{name}"), conditional, with));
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
        reply("effect-or-erase", Response::Token(Box::new(Ok(41)))),
        reply("effect-or-erase-refused", Response::Token(Box::new(Err(refused())))),
        reply("store", Response::Audited(Box::new(Ok(())))),
        reply("store-refused", Response::Audited(Box::new(Err(refused())))),
        reply("step", Response::Catalog(Box::new(Ok(CatalogVersion::new(8))))),
        reply("write-to-erased", Response::Written(Box::new(Err(Problem::erased())))),
        reply("contacts", Response::Contacts(contacts.into())),
    ]
}

fn contact(version: &str) -> Contact {
    let report = Report { unsent: 1, stranded: 2, documents: 3, version: version.to_owned() };
    Contact { at_ms: TIME_MS.unsigned_abs(), read: vec![Some(VERSION), None], report: Some(report) }
}
