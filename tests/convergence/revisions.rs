//! Among linked clusters, the version of a strict document with the highest revision replaces the others.

use serde_json::json;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::catalog::links::{LinkStep, OwnCluster};
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::request::Address;
use skerry_model::{Nonce, Secret};
use skerry_tests::core::Core;

use crate::world::bundled;

#[test]
fn a_write_outranks_the_version_from_before_the_link_although_the_clock_went_back() {
    let at = Address { collection: "berths".parse().unwrap(), key: "one".parse().unwrap() };
    let put = |guest| Write::Put(json!({ "guest": guest }).as_object().unwrap().clone());
    let mut core = Core::new(1, bundled());
    core.step(&CatalogStep::CreateCollection {
        name: at.collection.clone(),
        policy: Policy::Strict,
        template: None,
        text: Vec::new(),
        settle: false,
        inbox: None,
        local: false,
    });
    core.write(&at, put(0)).unwrap();
    let (own, secret) = (core.welcome(), Secret::new(Nonce::from_bytes([6; 16])));
    core.step(&CatalogStep::Links(LinkStep::Begin(OwnCluster {
        cluster: own.cluster,
        timeline: own.timeline,
        secret,
    })));
    for guest in 1..=2 {
        let before = core.head(&at).unwrap().linked_revision();
        core.now_ms -= 60_000;
        core.write(&at, put(guest)).unwrap();
        assert!(core.head(&at).unwrap().revision > before, "write {guest}");
    }
}
