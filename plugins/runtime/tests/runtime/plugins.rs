//! The cache of compiled plugins.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use skerry_model::PluginDigest;
use skerry_runtime::limits::PLUGINS_COMPILED_MAX;
use skerry_runtime::{CompiledPlugin, Error, LawChecker, Plugins, Runtime, RuntimeProfile};

use crate::guest::{Choice, Guest, one_conflict};

fn plugins() -> Plugins {
    Plugins::new(Runtime::new(RuntimeProfile::newest()).unwrap())
}

fn component() -> Bytes {
    Guest::default().bytes().into()
}

#[test]
fn a_version_is_loaded_and_compiled_once() {
    let plugins = plugins();
    let digest = PluginDigest::of(&component());
    let first = plugins.get(digest, || Some(component())).unwrap();
    let again = plugins.get(digest, || panic!("loaded twice")).unwrap();
    match (first, again) {
        (CompiledPlugin::Resolver(first), CompiledPlugin::Resolver(again)) => assert!(Arc::ptr_eq(&first, &again)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_component_that_is_not_stored_is_loaded_again_next_time() {
    let plugins = plugins();
    let digest = PluginDigest::of(&component());
    let missing = plugins.get(digest, || None).unwrap_err();
    assert!(matches!(missing, Error::NotStored { digest: named } if named == digest));
    assert!(plugins.get(digest, || Some(component())).is_ok());
}

#[test]
fn bytes_of_another_version_are_refused() {
    let other = PluginDigest::of(b"other");
    let refused = plugins().get(other, || Some(component())).unwrap_err();
    assert!(
        matches!(refused, Error::Digest { expected, found } if expected == other && found == PluginDigest::of(&component()))
    );
}

#[test]
fn threads_that_want_the_same_version_compile_it_once() {
    let plugins = plugins();
    let digest = PluginDigest::of(&component());
    let loads: usize = std::thread::scope(|scope| {
        let get = || {
            let loads = Cell::new(0);
            plugins
                .get(digest, || {
                    loads.set(loads.get() + 1);
                    Some(component())
                })
                .unwrap();
            loads.get()
        };
        let threads: Vec<_> = (0..8).map(|_| scope.spawn(get)).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    assert_eq!(loads, 1);
}

/// The cache drops plugins beyond its limit. A dropped plugin still works where it is in use.
#[test]
fn compiled_plugins_are_bounded() {
    let plugins = plugins();
    let versions: Vec<Bytes> = (0..2 * PLUGINS_COMPILED_MAX)
        .map(|at| Guest::answering(&[Choice::Value(&at.to_string())], &[]).bytes().into())
        .collect();
    let kept =
        versions.iter().map(|component| plugins.get(PluginDigest::of(component), || Some(component.clone())).unwrap());
    let kept: Vec<_> = kept.collect();
    let still = versions.iter().filter(|component| plugins.get(PluginDigest::of(component), || None).is_ok());
    assert!((1..=PLUGINS_COMPILED_MAX).contains(&still.count()));
    assert!(kept[0].clone().resolver().unwrap().resolve(&one_conflict()).is_ok());
}

/// A plugin whose start function takes 7 fuel in each round.
fn starting(rounds: u32) -> Bytes {
    let functions = format!(
        "(func $start (local $i i32) (loop $again
            (br_if $again (i32.lt_u (local.tee $i (i32.add (local.get $i) (i32.const 1))) (i32.const {rounds})))))
        (start $start)"
    );
    Guest { functions, ..Guest::default() }.bytes().into()
}

#[test]
fn a_plugin_runs_under_the_profile_of_its_deployment() {
    let (plugins, component) = (plugins(), starting(1_000));
    let get = |profile| plugins.get_under(profile, PluginDigest::of(&component), || Some(component.clone()));
    let [first, second] = ["1", "2"].map(|profile| {
        let CompiledPlugin::Resolver(resolver) = get(profile).unwrap() else { panic!("not a resolver") };
        resolver.call(&one_conflict()).unwrap().fuel
    });
    assert!(first >= second + 7_000, "{first} {second}");
    assert_eq!(plugins.runtime().calls().fuel(), first + second);
    assert!(matches!(get("99"), Err(Error::UnknownProfile { .. })));
}

#[test]
fn the_law_check_allows_half_the_fuel_of_an_instantiation() {
    let profile = RuntimeProfile { instantiation_fuel: Some(10_000), ..RuntimeProfile::newest() };
    let (checker, runtime) = (LawChecker::new(&profile).unwrap(), Runtime::new(profile).unwrap());
    assert!(checker.compile(&starting(500)).is_ok());
    assert!(runtime.compile(&starting(1_000)).is_ok());
    for error in [checker.compile(&starting(1_000)).err(), runtime.compile(&starting(2_000)).err()] {
        assert_eq!(error.unwrap().to_string(), "describe() gave no answer: it ran out of fuel in its instantiation");
    }
}
