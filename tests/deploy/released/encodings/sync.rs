//! The messages between an edge and the core, before a frame compresses them.

use std::sync::Arc;

use bytes::Bytes;
use skerry_channel::call::SyncCall;
use skerry_channel::change::Original;
use skerry_channel::envelope::{
    AnswerAdditions, AnswerEnvelope, Inquiry, RequestAdditions, RequestEnvelope, Rule, Rules, Wholeness,
};
use skerry_channel::message::{Answer, Batch, Catalog, Document, Pull, Pulled, Request, Welcome};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::refused::{Ticket, WorkFate, WorkReport};
use skerry_channel::selection::Selection;
use skerry_channel::subscription::Subscription;
use skerry_model::engine::Delta;
use skerry_model::policy::ConflictCount;
use skerry_model::{CatalogVersion, Epoch, Incarnation, Nonce, PluginDigest, ShardId};

use super::Case;
use super::values::{CLUSTER, ORDERS, TIME_MS, TIMELINE, VERSION, address, refused_work, rights, signature, view};

const CATALOG: CatalogVersion = CatalogVersion::new(7);

pub(super) fn cases() -> Vec<Case> {
    [pulls(), empty_pulls(), answers(), welcomes(), vec![decided_conflicts()]].into_iter().flatten().collect()
}

fn request(name: &str, pull: Pull, with: RequestAdditions) -> Case {
    Case::cbor(format!("sync/{name}"), &SyncCall::Base(RequestEnvelope { message: Request::Pull(pull), with }))
}

fn answer(name: &str, message: Answer, with: AnswerAdditions) -> Case {
    Case::cbor(format!("sync/{name}"), &AnswerEnvelope { message, with })
}

fn pulls() -> Vec<Case> {
    let selection = Selection::parse(["orders:assignee=ann", "parts/eu-"]).unwrap();
    let cursor = Cursor { subscription: selection.digest(), ..cursor(Position::Feed { after: VERSION }) };
    let pull = Pull { catalog: CATALOG, cursors: vec![cursor], wait_ms: 30_000, ..empty_pull() };
    let all = RequestAdditions {
        shows: Some(Wholeness::Whole),
        selection: Some(Arc::new(selection)),
        compare_beyond: Some(500),
        rights: Some(rights().digest()),
        app: Some("till 2.1".to_owned()),
        is_spare: false,
    };
    let none = RequestAdditions::default;
    let case = |name: &str, with| request(&format!("pull/{name}"), pull.clone(), with);
    vec![
        case("no-additions", none()),
        case("shows-whole", RequestAdditions { shows: Some(Wholeness::Whole), ..none() }),
        case("shows-pieces", RequestAdditions { shows: Some(Wholeness::Pieces), ..none() }),
        case("selection", RequestAdditions { selection: all.selection.clone(), ..none() }),
        case("selection-of-all", RequestAdditions { selection: Some(Arc::new(Subscription::All.into())), ..none() }),
        case("compare-beyond", RequestAdditions { compare_beyond: all.compare_beyond, ..none() }),
        case("rights", RequestAdditions { rights: all.rights, ..none() }),
        case("app", RequestAdditions { app: all.app.clone(), ..none() }),
        case("all-additions", all.clone()),
    ]
}

/// These pulls ask for no documents.
fn empty_pulls() -> Vec<Case> {
    let work = WorkReport {
        offers: vec![(ticket(1).offered_to(CLUSTER, ShardId::new(1), Some(TIMELINE)), refused_work())],
        listed: vec![ticket(2).offered_to(CLUSTER, ShardId::new(0), None)],
        discarded: vec![ticket(3)],
    };
    let inquiry = Inquiry { stranded: vec![address("1")], stubs: vec![(address("2"), VERSION)] };
    // No catalog is newer than this one.
    let without_catalog = Pull { catalog: CatalogVersion::new(u64::MAX), ..empty_pull() };
    let none = RequestAdditions::default;
    vec![
        Case::cbor("sync/empty-pull/work", &SyncCall::Offer { replica: empty_pull().replica, report: Arc::new(work) }),
        Case::cbor(
            "sync/empty-pull/inquiry",
            &SyncCall::Inquire { replica: empty_pull().replica, inquiry: Arc::new(inquiry) },
        ),
        request("empty-pull/highest-catalog", without_catalog, none()),
    ]
}

fn answers() -> Vec<Case> {
    let all = AnswerAdditions {
        shows: Some(Wholeness::Pieces),
        delay: Some("shard 1 has no leader".to_owned()),
        moved: moved(),
        rules: Some(rules()),
        fates: vec![WorkFate::Absent, WorkFate::Listed, WorkFate::Applied, WorkFate::Discarded],
        erased: vec![address("1")],
        histories: vec![vec![Delta(Bytes::from_static(b"first")), Delta(Bytes::from_static(b"second"))], Vec::new()],
        nodes: nodes(),
        crowded: true,
        return_ms: Some(2_500),
    };
    let none = AnswerAdditions::default;
    let case = |name: &str, with| answer(&format!("pulled/{name}"), Answer::Pulled(Pulled::nothing(TIMELINE)), with);
    vec![
        case("no-additions", none()),
        case("shows", AnswerAdditions { shows: all.shows, ..none() }),
        case("delay", AnswerAdditions { delay: all.delay.clone(), ..none() }),
        case("moved", AnswerAdditions { moved: moved(), ..none() }),
        case("rules", AnswerAdditions { rules: Some(rules()), ..none() }),
        case("fates", AnswerAdditions { fates: all.fates.clone(), ..none() }),
        case("erased", AnswerAdditions { erased: all.erased.clone(), ..none() }),
        case("histories", AnswerAdditions { histories: all.histories.clone(), ..none() }),
        case("nodes", AnswerAdditions { nodes: nodes(), ..none() }),
        case("crowded", AnswerAdditions { crowded: true, ..none() }),
        case("return-ms", AnswerAdditions { return_ms: all.return_ms, ..none() }),
        case("all-additions", all.clone()),
    ]
}

fn welcomes() -> Vec<Case> {
    let welcome = Answer::Welcome(Welcome {
        protocol: 3,
        cluster: CLUSTER,
        timeline: TIMELINE,
        shards: 2,
        now_ms: TIME_MS.unsigned_abs(),
        catalog: Catalog { version: CATALOG, collections: Vec::new() },
        restored: None,
        may: rights(),
    });
    let with = AnswerAdditions { moved: moved(), rules: Some(rules()), nodes: nodes(), ..AnswerAdditions::default() };
    vec![
        answer("welcome/no-additions", welcome.clone(), AnswerAdditions::default()),
        answer("welcome/additions", welcome, with),
    ]
}

/// A document whose conflicts a resolver has decided.
fn decided_conflicts() -> Case {
    let document = Document {
        collection: ORDERS,
        key: "1".parse().unwrap(),
        epoch: Epoch::new(0),
        version: VERSION,
        view: Some(view(r#"{"price":1}"#)),
        plugin: None,
        conflicts: ConflictCount::new(3, false).0,
        fallback: None,
        merge: None,
        withheld: None,
        echo: None,
    };
    let batch = Batch {
        from: cursor(Position::Start),
        to: cursor(Position::Feed { after: VERSION }),
        documents: vec![document],
        gone: None,
        more: false,
        counted: None,
        is_compact: false,
    };
    let pulled = Pulled { batches: vec![batch], ..Pulled::nothing(TIMELINE) };
    let with = AnswerAdditions { shows: Some(Wholeness::Whole), ..AnswerAdditions::default() };
    answer("pulled/decided-conflicts", Answer::Pulled(pulled), with)
}

fn empty_pull() -> Pull {
    Pull {
        replica: "van".parse().unwrap(),
        subscription: Subscription::All,
        catalog: CatalogVersion::default(),
        cursors: Vec::new(),
        manifests: Vec::new(),
        wait_ms: 0,
        bytes: None,
        takes_saved: false,
        takes_patches: false,
        takes_echoes: false,
        takes_compact: false,
        report: None,
    }
}

fn cursor(position: Position) -> Cursor {
    Cursor { timeline: TIMELINE, shard: ShardId::new(0), subscription: Subscription::All.digest(), position }
}

fn ticket(sequence: u64) -> Ticket {
    let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([6; 16]) };
    Ticket::new(&Original { replica: "van".parse().unwrap(), incarnation, sequence }, sequence, TIME_MS)
}

fn rules() -> Rules {
    let rule = Rule {
        collection: "orders".parse().unwrap(),
        plugin: "orders-rule".parse().unwrap(),
        digest: PluginDigest::from_bytes([7; 32]),
        profile: "2".to_owned(),
    };
    Rules { writer: signature(), all: vec![rule] }
}

fn moved() -> Vec<(Option<Nonce>, u32)> {
    vec![(Some(Nonce::from_bytes([8; 16])), 4), (None, 9)]
}

fn nodes() -> Vec<String> {
    vec!["https://core-2.example".to_owned(), "https://core-1.example".to_owned()]
}
