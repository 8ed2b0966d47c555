use serde_json::json;
use skerry_model::policy::World;
use skerry_model::{ClusterId, PluginDigest, Scn, Secret, Timeline};
use skerry_store::simulated::Disk;
use skerry_store::{Batch, Durability, LogDb as _};

use super::*;
use crate::shard::catalog::PluginVersion;
use crate::shard::catalog::links::{LinkStep, OwnCluster};
use crate::shard::format::Format;
use crate::shard::keys::catalog as rows;
use crate::shard::read;

const RESTORE: Nonce = Nonce::from_bytes([7; 16]);
const TIMELINE: Timeline = Timeline::from_bytes([1; 16]);

fn orders() -> CollectionName {
    "orders".parse().unwrap()
}

fn every_setting() -> CollectionSettings {
    let view = |value: serde_json::Value| Some(View::of(value.as_object().unwrap()).unwrap());
    CollectionSettings {
        options: CollectionOptions {
            policy: Policy::Lww,
            template: view(json!({ "notes": "" })),
            text: vec!["/notes".to_owned()],
            settle: true,
            inbox: None,
            is_local: false,
        },
        schema: view(json!({ "required": ["total"] })),
        indexes: vec![IndexDefinition { name: "by-total".parse().unwrap(), fields: vec!["total".to_owned()] }],
        rule: Some("rule".parse().unwrap()),
        reviewers: Some("office".to_owned()),
        expiry: Some(Expiry {
            field: "closed".to_owned(),
            after_seconds: 9,
            times: skerry_query::ExpiryTimes::AnyOffset,
            timeline: TIMELINE,
            is_restored: true,
            even_with_questions: true,
        }),
    }
}

/// The changes that give a linked cluster its format and its plugin.
fn founding(number: u8) -> Vec<CatalogChange> {
    let digest = PluginDigest::from_bytes([1; 32]);
    let version = PluginVersion { digest, bytes: 9, state_version: 0, profile: "1".to_owned(), failed: false };
    let own = OwnCluster {
        cluster: ClusterId::from_bytes([number; 16]),
        timeline: TIMELINE,
        secret: Secret::new(Nonce::from_bytes([0; 16])),
    };
    vec![
        CatalogStep::RaiseFormat(Format::CUSTODY).into(),
        CatalogStep::ActivatePlugin { name: "rule".parse().unwrap(), world: World::Resolver, version }.into(),
        CatalogStep::Links(LinkStep::Begin(own)).into(),
    ]
}

fn after(catalog: &Catalog, change: CatalogChange) -> Catalog {
    catalog.after_change(&catalog.necessary(change).unwrap().unwrap())
}

fn cluster(number: u8) -> Catalog {
    founding(number).into_iter().fold(Catalog::default(), |catalog, change| after(&catalog, change))
}

/// The change with which the second cluster takes the collection of the first one.
fn following() -> CatalogChange {
    let home = after(&cluster(1), every_setting().restoration(&orders(), RESTORE, None));
    let steps = cluster(2).steps_to_follow(home.for_clusters()).into_iter().map(CatalogStep::Links);
    let parts = steps.filter(|step| step.collection().is_some()).map(CatalogChange::from).collect();
    SettingStep::Together { name: orders(), parts }.into()
}

#[test]
fn one_step_restores_every_setting_and_pauses_the_expiry() {
    let before = cluster(1);
    let mut settings = every_setting();
    settings.expiry.as_mut().unwrap().is_restored = false;
    let restored = after(&before, settings.clone().restoration(&orders(), RESTORE, None));
    assert_eq!(restored.version, before.version.next());
    assert_eq!(u64::from(restored.collection(&orders()).unwrap().id.get()), restored.version.get());
    assert_eq!(restored.settings(&orders()), Some(every_setting()));
    assert_eq!(restored.active_expiry(&orders(), TIMELINE), None);
    assert_eq!(restored.restores.open().get(&orders()), Some(&RESTORE));
    assert_eq!(restored.necessary(settings.restoration(&orders(), RESTORE, None)), Ok(None));
}

#[test]
fn one_refused_part_refuses_the_whole_step() {
    let settings = CollectionSettings { rule: Some("unknown".parse().unwrap()), ..every_setting() };
    let refused = cluster(1).necessary(settings.restoration(&orders(), RESTORE, None)).unwrap_err();
    assert!(refused.detail.contains("no plugin unknown"), "{refused}");
}

#[test]
fn a_collection_that_is_created_again_inherits_no_setting() {
    let restored = after(&cluster(1), every_setting().restoration(&orders(), RESTORE, None));
    let deleted = after(&restored, CatalogStep::DeleteCollection { name: orders() }.into());
    let options = every_setting().options;
    let created = after(&deleted, options.clone().creation(orders()).into());
    let bare =
        CollectionSettings { options, schema: None, indexes: Vec::new(), rule: None, expiry: None, reviewers: None };
    assert_eq!(created.settings(&orders()), Some(bare));
    assert!(created.restores.open().is_empty());
}

#[test]
fn a_linked_cluster_gets_every_setting_and_its_expiry_stays_paused() {
    let linked = after(&cluster(2), following());
    assert_eq!(linked.settings(&orders()), Some(every_setting()));
    assert_eq!(linked.active_expiry(&orders(), TIMELINE), None);
}

#[test]
fn the_past_has_the_rule_that_a_link_has_brought() {
    let mut changes = founding(2);
    changes.extend([following(), CatalogStep::DeleteCollection { name: orders() }.into()]);
    let mut catalog = Catalog::default();
    let mut batch = Batch::new();
    for change in changes {
        catalog = catalog.after_change(&change);
        rows::write_change(&mut batch, &catalog, change, Scn::at_millis(catalog.version.get()));
    }
    let store = Disk::new(1).log();
    store.commit(batch, Durability::Synced).unwrap();
    let before_deletion = Scn::at_millis(catalog.version.get() - 1);
    let past = rows::of_collection_at::<read::Error>(&store, &orders(), before_deletion).unwrap();
    assert_eq!(past.settings(&orders()), Some(every_setting()));
    let id = past.collection(&orders()).unwrap().id;
    assert!(rows::foreign_birth::<read::Error>(&store, id).unwrap().is_some());
}
