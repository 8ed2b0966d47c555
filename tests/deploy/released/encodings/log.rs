//! The records of the log. An archive has the same bytes.

use bytes::Bytes;
use skerry_host::shard::ancestry::Ancestry;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::catalog::change::{CatalogChange, SettingStep};
use skerry_host::shard::catalog::expiry::Expiry;
use skerry_host::shard::claims::Claims;
use skerry_host::shard::format::Format;
use skerry_host::shard::keys::answer::ErasedViews;
use skerry_host::shard::keys::attachment::{FileChange, FileState, StoredFile, Upload};
use skerry_host::shard::keys::block::{Block, Subject};
use skerry_host::shard::keys::decided::{Decider, WorkOutcome};
use skerry_host::shard::keys::erasure::{Erasure, ErasureScope};
use skerry_host::shard::keys::head::StoredSize;
use skerry_host::shard::keys::refused::ListedWork;
use skerry_host::shard::keys::version::{StoredView, Version};
use skerry_host::shard::log_effect::{LogEffect, LogRecord, RepeatableEffect};
use skerry_host::shard::raft::Command;
use skerry_host::shard::record::{DocumentEffect, Documents, Effect, LinkNote, SharedVersion, VersionEffect};
use skerry_model::attachment::PartList;
use skerry_model::policy::ConflictCount;
use skerry_model::{CatalogVersion, CollectionName, Epoch, NodeId, Nonce, Scn, VersionId, cbor};

use super::values::{
    CLUSTER, ORDERS, SCN, TIME_MS, TIMELINE, VERSION, WORK_ID, address, document, file_store, refused_work, signature,
};
use super::{Case, decoded};

const CATALOG: CatalogVersion = CatalogVersion::new(7);
const CONTENT: &[u8] = br#"{"price":1}"#;

pub(super) fn cases() -> Vec<Case> {
    let mut cases = vec![
        record("no-additions", Effect::Nothing.into()),
        record("documents/signature-and-marks", write(Vec::new()).into()),
        record("documents/consuming", write(vec![LinkNote::deciding(WORK_ID, None)]).into()),
        Case::cbor("note/consuming", &LinkNote::deciding(WORK_ID, None)),
        Case::cbor("note/deciding", &LinkNote::deciding(WORK_ID, Some(&decider()))),
        Case::cbor("row/version", &version_row()),
    ];
    for (name, step) in steps() {
        cases.push(record(&format!("step/{name}"), CatalogChange::from(step).into_effect(CATALOG)));
    }
    for (name, effect) in effects() {
        cases.push(record(&format!("effect/{name}"), effect.into()));
    }
    cases
}

#[test]
fn a_released_version_row_has_its_signature_and_the_marks_of_its_conflicts() {
    let version: Version = decoded("row/version");
    assert_eq!(version.conflict_count(), ConflictCount::new(3, false));
    assert_eq!(version.user, Some(signature()));
}

fn record(name: &str, effect: LogEffect) -> Case {
    let bytes = LogRecord { format: Format::SELECTORS, proposed: SCN, effect }.encode().bytes().to_vec();
    let recode = |bytes: &[u8]| LogRecord::decode(&Command::new(bytes.to_vec())).unwrap().encode().bytes().to_vec();
    Case { name: format!("log/{name}"), bytes, recode }
}

pub(super) fn steps() -> Vec<(&'static str, SettingStep)> {
    let name: CollectionName = "orders".parse().unwrap();
    let expiry = Expiry {
        field: "closed_at".to_owned(),
        after_seconds: 86_400,
        timeline: TIMELINE,
        is_restored: false,
        even_with_questions: false,
        times: skerry_query::ExpiryTimes::OnlyUtc,
    };
    let paused = Some(Expiry { is_restored: true, ..expiry.clone() });
    let parts = vec![
        CatalogStep::SetSchema { name: name.clone(), schema: None }.into(),
        SettingStep::SetExpiry { name: name.clone(), expiry: paused }.into(),
    ];
    vec![
        ("set-rule", SettingStep::SetRule { name: name.clone(), plugin: Some("orders-rule".parse().unwrap()) }),
        ("remove-rule", SettingStep::SetRule { name: name.clone(), plugin: None }),
        ("together", SettingStep::Together { name: name.clone(), parts }),
        ("set-expiry", SettingStep::SetExpiry { name: name.clone(), expiry: Some(expiry) }),
        ("set-reviewers", SettingStep::SetReviewers { name: name.clone(), role: Some("office".to_owned()) }),
        ("remove-expiry", SettingStep::SetExpiry { name, expiry: None }),
        ("set-file-store", SettingStep::SetFileStore(file_store())),
    ]
}

/// All effects but the steps of the catalog.
pub(super) fn effects() -> Vec<(&'static str, RepeatableEffect)> {
    let listed = ListedWork {
        id: WORK_ID,
        writer: "app:ann".to_owned(),
        replica: "van".parse().unwrap(),
        time_ms: TIME_MS + 1,
        catalog: CATALOG,
        timeline: Some(TIMELINE),
        work: refused_work(),
        writer_rights: None,
    };
    let erasures = vec![erasure("1", ErasureScope::History), erasure("2", ErasureScope::Document)];
    let file = |change| RepeatableEffect::File(Box::new(change));
    let beginning = StoredFile { objects: Vec::new(), revision: Scn::ZERO, ..stored_file(FileState::InUse) };
    let unnamed = stored_file(FileState::Unnamed { since: SCN, head: Some(VERSION) });
    let block = Block { subject: Subject::Edge("van".parse().unwrap()), revision: 3, since_ms: Some(4) };
    vec![
        ("list-work", RepeatableEffect::ListWork(vec![listed])),
        ("discard-work", RepeatableEffect::DiscardWork(vec![WORK_ID, Nonce::from_bytes([9; 16])])),
        ("decide-work", RepeatableEffect::DecideWork(vec![(WORK_ID, decider())])),
        ("block", RepeatableEffect::Block(block)),
        ("hide-history", RepeatableEffect::HideHistory(erasures)),
        (
            "remove-views",
            RepeatableEffect::RemoveViews(vec![ErasedViews { answer: WORK_ID, documents: [address("1")].into() }]),
        ),
        ("scrubbed", RepeatableEffect::Scrubbed { node: NodeId::new(2), timeline: TIMELINE, up_to: VERSION }),
        ("file-put-new", file(FileChange::Put(beginning))),
        ("file-put-unnamed", file(FileChange::Put(unnamed))),
        ("file-put-at-head", file(FileChange::PutAt(stored_file(FileState::Deleting), Some(VERSION)))),
        ("file-put-at-no-head", file(FileChange::PutAt(stored_file(FileState::Deleting), None))),
        ("file-remove", file(FileChange::Remove(stored_file(FileState::Deleting)))),
        (
            "file-cursor-from",
            RepeatableEffect::FileCursor { cluster: CLUSTER, is_pull: true, position: Bytes::from_static(b"position") },
        ),
        (
            "file-cursor-for",
            RepeatableEffect::FileCursor {
                cluster: CLUSTER,
                is_pull: false,
                position: Bytes::from_static(b"position"),
            },
        ),
    ]
}

pub(super) fn decider() -> Decider {
    Decider { outcome: WorkOutcome::AppliedInPart, name: "app:bob".to_owned(), keeps_content: true }
}

fn erasure(key: &str, scope: ErasureScope) -> Erasure {
    Erasure {
        collection: ORDERS,
        key: key.parse().unwrap(),
        scope,
        version: VERSION,
        epoch: Epoch::new(2),
        requested_ms: None,
    }
}

fn stored_file(state: FileState) -> StoredFile {
    let list = PartList(Bytes::from_static(&[10; 32]));
    StoredFile {
        document: document("1"),
        name: list.name(300).unwrap(),
        list,
        upload: Upload { timeline: TIMELINE, began_ms: TIME_MS.unsigned_abs(), random: 77, document: None },
        objects: vec![12_345],
        state,
        floor: VersionId::ZERO,
        revision: SCN,
        suppliers: Vec::new(),
        last_named: None,
        uploader: None,
        began_at: None,
        is_only_listed: false,
        vouched: std::collections::BTreeSet::new(),
    }
}

/// The marks of decided conflicts. They take the place of a writer with revision 0.
fn marks() -> Ancestry {
    cbor::decode(&cbor::encode(&[(ConflictCount::new(3, false).marks(), 0)])).unwrap()
}

/// A signed write with three decided conflicts.
fn write(notes: Vec<LinkNote>) -> Effect {
    let version = VersionEffect {
        origin: "van".parse().unwrap(),
        time_ms: TIME_MS,
        body: StoredView::Whole(Bytes::from_static(CONTENT)),
        stored: StoredSize { bytes: CONTENT.len().try_into().unwrap(), ..StoredSize::default() },
        plugin: None,
        conflicts: 3,
        fallback: None,
        merge: None,
        shared: SharedVersion::default(),
        ancestry: marks(),
    };
    let document = DocumentEffect {
        collection: ORDERS,
        key: "1".parse().unwrap(),
        epoch: Epoch::new(0),
        expected: Some(VERSION),
        automerge: None,
        versions: vec![version],
        users: Vec::new(),
    };
    let documents = vec![document.by(Some(&signature()))];
    Effect::Documents(vec![Documents { catalog: CATALOG, documents, push: None, notes }])
}

/// The row of a signed write with three decided conflicts.
fn version_row() -> Version {
    Version {
        previous: Some(VERSION),
        origin: "van".parse().unwrap(),
        time_ms: TIME_MS,
        body: StoredView::Whole(Bytes::from_static(CONTENT)),
        plugin: None,
        conflicts: 3,
        fallback: None,
        seen: None,
        epoch: Epoch::new(0),
        user: Some(signature()),
        ancestry: marks(),
        claims: Claims::default(),
    }
}
