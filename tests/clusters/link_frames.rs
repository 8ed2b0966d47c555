//! The messages between linked clusters: the documented bytes, damaged ones, and those that need several requests.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write, copy};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_channel::pull::Position;
use skerry_host::consensus::network::link::{LinkedChanges, LinkedContent, LinkedDocument, strict_version};
use skerry_host::links::message::{
    Answer, Call, Exchange, PROTOCOL, Question, Reach, Reply, ReplyBody, Request, Urgency, Wish,
};
use skerry_host::shard::catalog::links::{LinkStep, OwnCluster};
use skerry_host::shard::catalog::shared::{Birth, Description, Member, Shared, SharedCatalog, SharedCollection};
use skerry_host::shard::catalog::{Catalog, CatalogStep};
use skerry_host::shard::keys::link::{LinkCursor, Round};
use skerry_model::document::View;
use skerry_model::policy::Policy;
use skerry_model::{
    CatalogVersion, ClusterId, CollectionId, CollectionName, Epoch, Nonce, PublicKey, Secret, ShardId, Timeline,
    VersionId,
};
use skerry_tests::cities::city;

use super::lines::{large, proxy, short_bodies};
use super::links::{link, put, until_read};
use super::requests::{BINARIES, create};

const DOCUMENT: &str = include_str!("../../docs/reference/sync-protocol.md");
const BERLIN: ClusterId = ClusterId::from_bytes([1; 16]);
const MUNICH: ClusterId = ClusterId::from_bytes([2; 16]);
const AT_BERLIN: Round = Round { timeline: Timeline::from_bytes([3; 16]), number: 1 };
const AT_MUNICH: Round = Round { timeline: Timeline::from_bytes([4; 16]), number: 1 };
const BIRTH: Birth = Birth { cluster: BERLIN, timeline: AT_BERLIN.timeline, id: CollectionId::new(7) };

fn accounts() -> CollectionName {
    "accounts".parse().unwrap()
}

fn pull() -> Request {
    let question = Question {
        shard: ShardId::new(1),
        reader: AT_MUNICH,
        step: 0,
        cursor: None,
        held: BTreeMap::new(),
        catalog: None,
        arriving: BTreeSet::new(),
        removed: BTreeSet::new(),
        wish: Wish::Batch(Urgency::Patient),
        ahead: None,
        is_merged: false,
    };
    let call = Call::Linked { to: BERLIN, clock_ahead_ms: None, exchange: Exchange::Pull(Box::new(question), 65_536) };
    Request { protocol: PROTOCOL, from: MUNICH, call }
}

fn reply(catalog: Option<SharedCatalog>) -> Reply {
    let view = Some(View::from_canonical(br#"{"n":1}"#[..].into()));
    let document = LinkedDocument {
        collection: accounts(),
        key: "ann".parse().unwrap(),
        epoch: Epoch::default(),
        version: strict_version(5, view.as_ref()),
        view: None,
        via: None,
        changes: Some(LinkedChanges {
            origin: "berlin".parse().unwrap(),
            time_ms: 1_000,
            content: LinkedContent::Strict { revision: 5, view },
            rest: None,
        }),
        facts: None,
    };
    let (version, after) = (CatalogVersion::new(9), VersionId::ZERO);
    let to = LinkCursor {
        source: AT_BERLIN,
        reader: AT_MUNICH,
        catalog: version,
        position: Position::Feed { after },
        merged: None,
    };
    let reach = Reach::Batch { after, to, more: false };
    let answer = Answer {
        version,
        catalog,
        births: [(accounts(), BIRTH)].into(),
        documents: vec![document],
        reach,
        is_ahead: false,
        is_piece: false,
        keys: Vec::new(),
        announced: Vec::new(),
    };
    Reply { received_ms: 1_000, sent_ms: 1_001, body: ReplyBody::Answer(Box::new(answer)) }
}

fn cbor(message: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    ciborium::into_writer(message, &mut bytes).unwrap();
    bytes
}

#[test]
fn the_documented_messages_are_sent() {
    let listed: String = DOCUMENT.lines().filter_map(|line| line.strip_prefix("    ")).map(str::trim).collect();
    let missing =
        [cbor(&pull()), cbor(&reply(None))].map(hex::encode).into_iter().filter(|sent| !listed.contains(sent));
    assert_eq!(missing.collect::<Vec<_>>(), [""; 0], "docs/reference/sync-protocol.md lacks these");
}

/// The messages that can still be decoded after one of their bytes has changed.
fn damaged<T: Serialize + DeserializeOwned>(message: &T) -> Vec<T> {
    let sound = cbor(message);
    let changes = (0..sound.len()).flat_map(|at| [0x01, 0x02, 0x04, 0x1b, 0x20, 0x80, 0xff].map(|bits| (at, bits)));
    let decode = |(at, bits): (usize, u8)| {
        let mut bytes = sound.clone();
        bytes[at] ^= bits;
        ciborium::from_reader(&bytes[..]).ok()
    };
    changes.filter_map(decode).collect()
}

#[test]
fn a_damaged_catalog_is_refused_or_leaves_a_valid_one() {
    let description = Description {
        revision: 1,
        name: "berlin".parse().unwrap(),
        release: "0.2.0".to_owned(),
        shards: 2,
        key: PublicKey::from_bytes([5; 32]),
        urls: vec!["https://berlin.example:7400".to_owned()],
        authority: None,
        linked_ms: 1,
        routes: BTreeMap::new(),
    };
    let shared = Shared { birth: BIRTH, revision: 1, home: BERLIN, previous_home: None };
    let (policy, text) = (Policy::Json, vec!["/notes".to_owned()]);
    let collection =
        SharedCollection { shared, policy, template: None, text, settle: false, inbox: None, pinned: None };
    let theirs = SharedCatalog {
        members: [(BERLIN, Member { generation: 1, description })].into(),
        collections: [(accounts(), collection)].into(),
        ..SharedCatalog::default()
    };
    let own =
        OwnCluster { cluster: MUNICH, timeline: AT_MUNICH.timeline, secret: Secret::new(Nonce::from_bytes([6; 16])) };
    let begun = Catalog::default().after(&CatalogStep::Links(LinkStep::Begin(own)));
    let (mut taken, mut refused) = (0, 0);
    for reply in damaged(&reply(Some(theirs))) {
        let ReplyBody::Answer(answer) = reply.body else { continue };
        let Some(theirs) = answer.check().ok().and(answer.catalog) else { continue };
        let mut catalog = begun.clone();
        for step in begun.steps_to_follow(theirs).into_iter().map(CatalogStep::Links) {
            match catalog.check(&step) {
                Ok(true) => (catalog, taken) = (catalog.after(&step), taken + 1),
                Ok(false) => {}
                Err(_) => refused += 1,
            }
        }
        assert!(catalog.links.others().all(|(id, other, _)| id != MUNICH && other.shards > 0));
        let for_edges = catalog.for_edges();
        assert_eq!(ciborium::from_reader(&cbor(&for_edges)[..]).ok(), Some(for_edges));
    }
    assert!(taken > 0 && refused > 0, "{taken} steps were taken, and {refused} refused");
}

/// Sends changes of 300 kB in both directions over a line. One cluster connects, so they are in requests and in replies.
fn check_large_changes_cross(carry: fn(TcpStream, TcpStream)) {
    let clusters = ["berlin", "munich"].map(|name| city(BINARIES, name, 1, 1));
    clusters.iter().for_each(|cluster| create(&cluster.url(0), "items", "lww"));
    link(&clusters[1], &proxy(&clusters[0].url(0), carry));
    for (seed, from, to) in [(1, 0, 1), (2, 1, 0), (3, 1, 0)] {
        let (name, document) = (format!("items/{seed}"), large(300_000, seed));
        put(&clusters[from].url(0), &name, &document);
        until_read(&clusters[to].url(0), &name, &document);
    }
}

/// Closes the connection after `bytes`.
fn pass(from: &TcpStream, mut to: &TcpStream, bytes: u64) {
    let _ = copy(&mut from.take(bytes), &mut to);
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}

#[test]
fn a_large_change_crosses_a_line_that_breaks_before_it_has_passed() {
    const CONNECTION_BYTES: u64 = 50_000;
    check_large_changes_cross(|client, server| {
        thread::scope(|scope| {
            scope.spawn(|| pass(&server, &client, CONNECTION_BYTES));
            pass(&client, &server, CONNECTION_BYTES);
        });
    });
}

#[test]
fn a_large_change_passes_a_proxy_that_takes_short_bodies() {
    check_large_changes_cross(short_bodies);
}

/// The line changes the path of each part, so that the node does not know the route, like one of an older release.
#[test]
fn a_cluster_that_takes_no_parts_gets_whole_frames() {
    const PART: &[u8] = b"PUT /v1/link/frames/";
    static PARTS: AtomicUsize = AtomicUsize::new(0);
    check_large_changes_cross(|client, server| {
        thread::scope(|scope| {
            scope.spawn(|| pass(&server, &client, u64::MAX));
            let mut buffer = [0; 4_096];
            while let Ok(length @ 1..) = (&client).read(&mut buffer) {
                if buffer[..length].starts_with(PART) {
                    buffer[..PART.len()].copy_from_slice(b"PUT /v1/link/absent/");
                    PARTS.fetch_add(1, Ordering::Relaxed);
                }
                if (&server).write_all(&buffer[..length]).is_err() {
                    break;
                }
            }
            let _ = server.shutdown(Shutdown::Both);
        });
    });
    assert!(PARTS.load(Ordering::Relaxed) > 0, "no frame was long enough for parts");
}
