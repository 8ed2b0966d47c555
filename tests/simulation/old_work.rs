//! Applies refused work that an earlier release has listed. Such an entry lacks the rights of its writer.

use std::time::Duration;

use serde_json::{Value, json};
use skerry_api::access::Principal;
use skerry_api::documents::Documents as _;
use skerry_channel::message::Refusal;
use skerry_channel::refused::{Base, Edit, RefusedWork, RefusedWrite};
use skerry_host::api::Services;
use skerry_host::shard::keys::refused::ListedWork;
use skerry_host::shard::log_effect::RepeatableEffect;
use skerry_model::Nonce;
use skerry_model::problem::Problem;
use skerry_tests::simulation::faults::Flaw;
use skerry_tests::simulation::{Setup, World};

use super::copies::{ann, begin_links, create_collection, put, view};

const SOON: Duration = Duration::from_secs(10);

fn file(digit: char) -> String {
    format!("skerry-file:{}:9", String::from_iter([digit; 64]))
}

/// Lists a patch, and applies it.
async fn apply(services: &Services, number: u8, patch: Value) -> Result<(), Problem> {
    let node = &services.node;
    let shard = node.shard_of(&ann().collection, &ann().key);
    let id = Nonce::from_bytes([number; 16]);
    let time_ms = node.clock().now_ms().cast_signed();
    let write = RefusedWrite {
        at: ann(),
        base: Base::Whole(view(json!({}))),
        edit: Edit::Patch(patch.to_string().into()),
        is_create_only: false,
        cursor: None,
    };
    let refusal = Refusal { kind: "not-allowed".to_owned(), detail: String::new() };
    let work = ListedWork {
        id,
        writer: "app:bob".to_owned(),
        replica: "van".parse().unwrap(),
        time_ms,
        catalog: shard.state.catalog().version,
        timeline: Some(node.timeline()),
        work: RefusedWork { time_ms, refusal, writes: vec![write] },
        writer_rights: None,
    };
    node.log(shard, RepeatableEffect::ListWork(vec![work])).await.unwrap();
    services.transactions.apply_work(&Principal::local_operator(), id, &Default::default()).await
}

#[test]
fn old_work_adds_a_new_file_but_brings_no_removed_one_back() {
    let mut world = World::new(&Setup::small(1, 1, Flaw::None));
    world.start_all();
    world.found().unwrap();
    let story = |services: Services| async move {
        create_collection(services.clone()).await;
        for content in [json!({ "internal": file('a') }), json!({})] {
            services.documents.write(ann(), put(content).into()).await.unwrap();
        }
        let removed = apply(&services, 1, json!({ "photo": file('a') })).await;
        let new = apply(&services, 2, json!({ "photo": file('b') })).await;
        (removed, new)
    };
    let (removed, new) = world.call(0, SOON, story).unwrap().unwrap();
    assert!(removed.unwrap_err().detail.contains("it names a removed file"));
    assert_eq!(new, Ok(()));
}

/// A linked cluster may have had the file in a version that the writer must not read.
#[test]
fn old_work_adds_no_unknown_file_to_a_shared_document() {
    let mut world = World::new(&Setup::small(1, 1, Flaw::None));
    world.start_all();
    world.found().unwrap();
    let story = |services: Services| async move {
        begin_links(services.clone()).await;
        create_collection(services.clone()).await;
        services.documents.write(ann(), put(json!({})).into()).await.unwrap();
        apply(&services, 1, json!({ "photo": file('a') })).await
    };
    let refused = world.call(0, SOON, story).unwrap().unwrap().unwrap_err();
    assert!(refused.detail.contains("has not uploaded to this cluster"), "{refused}");
}
