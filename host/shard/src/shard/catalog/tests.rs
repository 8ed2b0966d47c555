//! The checks of catalog steps.

use super::*;

fn create(name: &str, policy: &str) -> CatalogStep {
    let name = name.parse().unwrap();
    let policy = policy.parse().unwrap();
    CatalogStep::CreateCollection {
        name,
        policy,
        template: None,
        text: Vec::new(),
        settle: false,
        inbox: None,
        local: false,
    }
}

fn activate(digest: u8) -> CatalogStep {
    activate_states(digest, World::Resolver, 0)
}

fn activate_states(digest: u8, world: World, state_version: u32) -> CatalogStep {
    let digest = PluginDigest::from_bytes([digest; 32]);
    let profile = "1".to_owned();
    let version = PluginVersion { digest, bytes: 9, state_version, profile, failed: false };
    CatalogStep::ActivatePlugin { name: "stock".parse().unwrap(), world, version }
}

fn roll_back(from: u8, to: u8) -> CatalogStep {
    let from = PluginDigest::from_bytes([from; 32]);
    let to = PluginDigest::from_bytes([to; 32]);
    CatalogStep::RollBackPlugin { name: "stock".parse().unwrap(), from, to, reason: None }
}

#[test]
fn a_collection_that_is_created_again_has_another_id() {
    let made = Catalog::default().after(&create("items", "lww"));
    let name: CollectionName = "items".parse().unwrap();
    let again = made.after(&CatalogStep::DeleteCollection { name: name.clone() }).after(&create("items", "lww"));
    assert_ne!(made.collection(&name).unwrap().id, again.collection(&name).unwrap().id);
}

#[test]
fn steps_are_checked() {
    let catalog = Catalog::default().after(&create("items", "lww"));
    assert_eq!(catalog.check(&create("items", "lww")), Ok(false));
    assert!(matches!(catalog.check(&create("items", "json")), Err(Error::CollectionExists { .. })));
    assert!(matches!(catalog.check(&create("goods", "plugin:stock")), Err(Error::NoPlugin(_))));
    let set = |policy: &str| {
        let name = "items".parse().unwrap();
        let policy = policy.parse().unwrap();
        CatalogStep::SetPolicy { name, policy, settle: false }
    };
    assert!(matches!(catalog.check(&set("strict")), Err(Error::EngineChange { .. })));
    assert_eq!(catalog.check(&set("json")), Ok(true));
}

#[test]
fn a_policy_follows_the_active_version() {
    let catalog = Catalog::default().after(&activate(1)).after(&create("items", "plugin:stock")).after(&activate(2));
    let policy = &catalog.collection(&"items".parse().unwrap()).unwrap().policy;
    assert_eq!(catalog.digest(policy), Some(PluginDigest::from_bytes([2; 32])));
}

#[test]
fn node_ids_are_never_used_again() {
    let address = |node: u64| NodeAddress { node: format!("n{node}:1"), http: String::new() };
    let add = |node| CatalogStep::Members(MemberStep::Add(NodeId::new(node), address(node)));
    let remove = |node| CatalogStep::Members(MemberStep::Remove(NodeId::new(node)));
    let replace = |old, new| {
        let address = address(new);
        let old = NodeId::new(old);
        let new = NodeId::new(new);
        CatalogStep::Members(MemberStep::Replace { old, new, address })
    };
    let catalog = Catalog::default().after(&add(4)).after(&remove(4)).after(&replace(3, 5));
    assert_eq!(catalog.check(&add(4)), Err(Error::IdUsed(NodeId::new(4))));
    assert_eq!(catalog.check(&add(3)), Err(Error::IdUsed(NodeId::new(3))));
    assert_eq!(catalog.check(&replace(3, 5)), Ok(false));
    assert_eq!(catalog.check(&remove(4)), Ok(false));
    assert_eq!(catalog.check(&add(6)), Ok(true));
}

#[test]
fn old_versions_that_no_collection_names_are_removed() {
    let pinned = format!("plugin:stock@{}", "01".repeat(32));
    let catalog = (0..4).fold(Catalog::default(), |catalog, digest| {
        let catalog = catalog.after(&activate(digest));
        if digest == 1 { catalog.after(&create("pinned", &pinned)) } else { catalog }
    });
    let more = (4..9).fold(catalog.clone(), |catalog, digest| catalog.after(&activate(digest)));
    let kept = |catalog: &Catalog| -> Vec<u8> {
        let plugin = catalog.plugin(&"stock".parse().unwrap()).unwrap();
        plugin.versions.iter().map(|version| version.digest.as_bytes()[0]).collect()
    };
    assert_eq!((kept(&catalog), kept(&more)), (vec![1, 2, 3], vec![1, 6, 7, 8]));
    let gone: Vec<u8> = more.gone_since(&catalog).iter().map(|digest| digest.as_bytes()[0]).collect();
    assert_eq!(gone, [2, 3]);
    let unpinned = more.after(&CatalogStep::DeleteCollection { name: "pinned".parse().unwrap() });
    assert_eq!(kept(&unpinned), [6, 7, 8]);
}

#[test]
fn rolling_back_goes_one_version_back_each_time() {
    let catalog = (1..4).fold(Catalog::default(), |catalog, digest| catalog.after(&activate(digest)));
    let name: PluginName = "stock".parse().unwrap();
    let before = |catalog: &Catalog| catalog.plugin(&name).unwrap().before().map(|digest| digest.as_bytes()[0]);
    assert_eq!(before(&catalog), Some(2));
    let back = catalog.after(&roll_back(3, 2));
    assert_eq!(before(&back), Some(1));
    assert_eq!(back.check(&roll_back(3, 2)), Ok(false), "the plugin is rolled back already");
    assert!(matches!(back.check(&roll_back(2, 9)), Err(Error::NoVersion { .. })));
    assert_eq!(before(&back.after(&activate(3))), Some(2));
}

#[test]
fn rolling_back_skips_versions_that_have_failed() {
    let catalog = (1..3).fold(Catalog::default(), |catalog, digest| catalog.after(&activate(digest)));
    let CatalogStep::RollBackPlugin { name, from, to, .. } = roll_back(2, 1) else { panic!("it is one") };
    let failed = catalog.after(&CatalogStep::RollBackPlugin { name, from, to, reason: Some("it failed".to_owned()) });
    let name: PluginName = "stock".parse().unwrap();
    let before = |catalog: &Catalog| catalog.plugin(&name).unwrap().before().map(|digest| digest.as_bytes()[0]);
    assert_eq!(before(&failed.after(&activate(3))), Some(1));
    let again = failed.after(&activate(2)).after(&activate(3));
    assert_eq!(before(&again), Some(2), "it was deployed anew");
}

#[test]
fn states_are_never_read_by_an_older_plugin() {
    let catalog = Catalog::default().after(&activate_states(1, World::MergePolicy, 1));
    let newer = catalog.after(&activate_states(2, World::MergePolicy, 2));
    assert_eq!(catalog.check(&activate_states(2, World::MergePolicy, 2)), Ok(true));
    assert!(matches!(newer.check(&roll_back(2, 1)), Err(Error::OlderStates { active: 2, found: 1, .. })));
    let pin = |digest: u8| {
        let policy = format!("plugin:stock@{}", hex::encode([digest; 32])).parse().unwrap();
        CatalogStep::SetPolicy { name: "items".parse().unwrap(), policy, settle: false }
    };
    let used = newer.after(&create("items", "plugin:stock"));
    assert!(matches!(used.check(&pin(1)), Err(Error::OlderStates { .. })));
    assert_eq!(used.check(&pin(2)), Ok(true));
    assert!(matches!(newer.check(&activate_states(3, World::MergePolicy, 1)), Err(Error::OlderStates { .. })));
}
