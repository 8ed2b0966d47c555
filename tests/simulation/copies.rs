//! Puts a secret into each kind of copy that the register knows, erases it, and searches all rows of all kinds.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use skerry_api::access::Principal;
use skerry_api::documents::Documents as _;
use skerry_api::transactions::Transactions as _;
use skerry_channel::message::Refusal;
use skerry_channel::refused::{Base, Edit, RefusedWork, RefusedWrite};
use skerry_host::api::Services;
use skerry_host::documents::sweep::Retention;
use skerry_host::messages::link::LinkRequest;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::catalog::links::{LinkStep, OwnCluster};
use skerry_host::shard::keys::copies::CopyKind;
use skerry_host::shard::keys::decided::{Decider, WorkOutcome};
use skerry_host::shard::keys::erasure::ErasureScope;
use skerry_host::shard::keys::refused::ListedWork;
use skerry_host::shard::keys::stranded::{Cause, StrandedDocument};
use skerry_host::shard::log_effect::RepeatableEffect;
use skerry_host::shard::record::LinkNote;
use skerry_model::document::View;
use skerry_model::engine::Write;
use skerry_model::index::IndexDefinition;
use skerry_model::policy::Policy;
use skerry_model::request::Address;
use skerry_model::transaction::{Action, Transaction};
use skerry_model::{ClusterId, Nonce, Secret};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};
use skerry_tests::shows_text;
use skerry_tests::simulation::faults::Flaw;
use skerry_tests::simulation::{Setup, World};

const SECRET: &str = "555-0117";
const SOON: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);
/// Garbage collection looks for ended epochs and deleted collections once a minute.
const SECONDS_MAX: usize = 200;

pub(super) fn ann() -> Address {
    "people/ann".parse().unwrap()
}

pub(super) fn view(value: Value) -> View {
    View::of(value.as_object().unwrap()).unwrap()
}

pub(super) fn put(value: Value) -> Write {
    Write::Put(view(value).object().unwrap())
}

fn call<T: Send + 'static, F>(world: &mut World, call: impl FnOnce(Services) -> F) -> T
where
    F: Future<Output = T> + Send + 'static,
{
    world.call(0, SOON, call).unwrap().unwrap()
}

pub(super) async fn create_collection(services: Services) {
    let step = CatalogStep::CreateCollection {
        name: ann().collection,
        policy: Policy::Lww,
        template: None,
        text: Vec::new(),
        settle: false,
        inbox: None,
        local: false,
    };
    services.node.change_catalog(step).await.unwrap();
}

/// Makes the cluster share its collections, although no other cluster has joined yet.
pub(super) async fn begin_links(Services { node, .. }: Services) {
    let secret = Secret::new(Nonce::from_bytes([1; 16]));
    let own = OwnCluster { cluster: node.peers().founding().cluster, timeline: node.timeline(), secret };
    node.change_catalog(CatalogStep::Links(LinkStep::Begin(own))).await.unwrap();
}

async fn delete_collection(services: Services) {
    services.node.change_catalog(CatalogStep::DeleteCollection { name: ann().collection }).await.unwrap();
}

/// Reads the document in a transaction over two shards, under the same key each time.
async fn read_under_key(services: Services) -> Option<View> {
    let shard_of = |at: &Address| services.node.shard_of(&at.collection, &at.key).id;
    let mut others = (0..).map(|number| Address::new("ledger", &number.to_string()).unwrap());
    let other = others.find(|at| shard_of(at) != shard_of(&ann())).unwrap();
    let actions = vec![(ann(), Action::Read), (other, Action::Write(put(json!({})).into()))];
    let transaction = Transaction::new(actions).unwrap();
    let committed = services.transactions.run(&Principal::local_operator(), transaction, "key".parse().ok()).await;
    committed.unwrap().documents.remove(&ann()).unwrap().view
}

/// Returns whether a row of this kind has the secret afterwards.
async fn make_copy(services: Services, kind: CopyKind) -> bool {
    let Services { node, documents, queries, links, .. } = &services;
    let secret = || json!({ "phone": SECRET });
    let shard = node.shard_of(&ann().collection, &ann().key);
    let catalog = shard.state.catalog();
    let time_ms = node.clock().now_ms().cast_signed();
    let listed = StrandedDocument {
        at: ann(),
        cause: Cause::NotMerged,
        reason: String::new(),
        time_ms,
        content: Some(view(secret())),
    };
    let log_note = async |note| links.answer_here(shard, LinkRequest::Note(vec![note])).await.map(drop).unwrap();
    match kind {
        CopyKind::Version => drop(documents.write(ann(), put(secret()).into()).await.unwrap()),
        CopyKind::IndexEntry => {
            let index = IndexDefinition { name: "by-phone".parse().unwrap(), fields: vec!["phone".to_owned()] };
            queries.create_index(&ann().collection, index).await.unwrap();
        }
        // An erasure waits for intents, and the row of a file has only hashes.
        CopyKind::Intent | CopyKind::File => return false,
        CopyKind::Decision | CopyKind::Response => {
            assert_eq!(read_under_key(services.clone()).await, Some(view(secret())))
        }
        CopyKind::RefusedWork | CopyKind::DiscardedWork => {
            let id = Nonce::from_bytes([kind as u8; 16]);
            let write = RefusedWrite {
                at: ann(),
                base: Base::None,
                edit: Edit::Put(view(secret())),
                is_create_only: false,
                cursor: None,
            };
            let refusal = Refusal { kind: "refused".to_owned(), detail: String::new() };
            let work = ListedWork {
                id,
                writer: "app:ann".to_owned(),
                replica: "van".parse().unwrap(),
                time_ms,
                catalog: catalog.version,
                timeline: Some(node.timeline()),
                work: RefusedWork { time_ms, refusal, writes: vec![write] },
                writer_rights: None,
            };
            node.log(shard, RepeatableEffect::ListWork(vec![work])).await.unwrap();
            if kind == CopyKind::DiscardedWork {
                let decider =
                    Decider { outcome: WorkOutcome::Discarded, name: "app:dee".to_owned(), keeps_content: true };
                node.log(shard, RepeatableEffect::DecideWork(vec![(id, decider)])).await.unwrap();
            }
        }
        CopyKind::Stranded => log_note(LinkNote::Strand(listed)).await,
        CopyKind::Suspect => {
            let document = (catalog.collection(&ann().collection).unwrap().id, ann().key);
            log_note(LinkNote::Suspect(ClusterId::from_bytes([9; 16]), document, Some(listed))).await;
        }
    }
    true
}

/// What the rows with the secret hold, according to the register.
fn holders(world: &World) -> BTreeSet<Option<CopyKind>> {
    let node = world.machines[0].node().unwrap();
    let scan = |store: &dyn OrderedStore| store.scan(&KeyRange::all(), Limit::rows(usize::MAX), Direction::Forward);
    let rows = node.shards().iter().flat_map(|shard| scan(&shard.state.store()).unwrap());
    let has_secret = |bytes: &[u8]| shows_text(bytes, SECRET);
    rows.filter(|(key, row)| has_secret(key) || has_secret(row)).map(|(key, _)| CopyKind::of_row(&key)).collect()
}

fn with_all_copies() -> World {
    let retention = Retention { history: 2 * SECOND, read: SECOND, ..Retention::default() };
    let mut world = World::new(&Setup { shards: 2, retention, ..Setup::small(1, 1, Flaw::None) });
    world.start_all();
    world.found().unwrap();
    call(&mut world, create_collection);
    let mut made = BTreeSet::new();
    for &kind in CopyKind::ALL {
        made.extend(call(&mut world, |services| make_copy(services, kind)).then_some(Some(kind)));
    }
    world.pass(SECOND).unwrap();
    assert_eq!(holders(&world), made);
    world
}

fn erase(world: &mut World, scope: ErasureScope) {
    call(
        world,
        |services| async move { services.lifecycle().erase(&ann().collection, [ann().key].into(), scope).await },
    )
    .unwrap();
}

/// Waits until the status no longer names the node. Then only the `staying` kinds have the secret, and the status names each.
#[track_caller]
fn check_removal(mut world: World, staying: &[CopyKind]) {
    assert_eq!(call(&mut world, read_under_key), None);
    for _ in 0..SECONDS_MAX {
        let status = call(&mut world, |services| async move { services.lifecycle().erasure_status(None).await });
        let copies = status.unwrap().copies;
        if copies.iter().all(|copy| copy.name != "node-1") {
            assert_eq!(holders(&world), staying.iter().copied().map(Some).collect());
            assert_eq!(copies.len(), staying.len(), "{copies:?}");
            assert_eq!(call(&mut world, read_under_key), None);
            return;
        }
        world.pass(SECOND).unwrap();
    }
    panic!("the node still has {:?}", holders(&world));
}

#[test]
fn an_erasure_removes_every_kind() {
    let mut world = with_all_copies();
    erase(&mut world, ErasureScope::Document);
    check_removal(world, &[]);
}

#[test]
fn an_erasure_outlasts_its_collection() {
    let mut world = with_all_copies();
    erase(&mut world, ErasureScope::Document);
    call(&mut world, delete_collection);
    check_removal(world, &[]);
}

#[test]
fn an_erasure_reaches_the_copies_from_before_a_restore_of_the_collection() {
    let mut world = with_all_copies();
    call(&mut world, delete_collection);
    call(&mut world, create_collection);
    call(&mut world, |services| make_copy(services, CopyKind::Version));
    erase(&mut world, ErasureScope::Document);
    check_removal(world, &[]);
}

#[test]
fn the_status_names_what_an_erasure_of_the_history_leaves() {
    let mut world = with_all_copies();
    call(&mut world, |services| async move { services.documents.write(ann(), put(json!({})).into()).await }).unwrap();
    erase(&mut world, ErasureScope::History);
    check_removal(world, &[CopyKind::RefusedWork, CopyKind::Stranded, CopyKind::Suspect]);
}

#[test]
fn the_note_of_a_duplicate_is_deleted_with_its_collection() {
    let mut world = with_all_copies();
    call(&mut world, begin_links);
    world.pass(5 * SECOND).unwrap();
    assert!(holders(&world).contains(&Some(CopyKind::Suspect)));
    call(&mut world, delete_collection);
    world.pass(5 * SECOND).unwrap();
    assert!(!holders(&world).contains(&Some(CopyKind::Suspect)));
}
