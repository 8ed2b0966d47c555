//! Plugins, deployments and dry runs as text.

use std::collections::BTreeSet;
use std::fmt::Write;

use skerry_api::bodies::{Deployed, RolledBack};
use skerry_api::cli::{Table, short};
use skerry_api::rules::{DeploymentTrial, PluginWithExports};
use skerry_model::plugin::Laws;
use skerry_model::policy::World;
use skerry_model::rule::Exports;

use crate::cli::collection::refused_writes;

/// An older server names no exports.
pub(super) const fn kind(world: World, Exports { policy, rule }: Exports) -> &'static str {
    match (world, policy, rule) {
        (World::MergePolicy, ..) => "merge policy",
        (World::Resolver, _, false) => "resolver",
        (World::Resolver, false, true) => "write rule",
        (World::Resolver, true, true) => "resolver and write rule",
    }
}

pub(super) fn deployed(deployed: &Deployed) -> String {
    let mut table = Table::default();
    table.row([&"plugin", &deployed.name]);
    table.row([&"active", &short(&deployed.digest)]);
    if let Some(replaced) = &deployed.replaced {
        table.row([&"before", &short(replaced)]);
    }
    table.row([&"ready on", &listed(&deployed.staged_on)]);
    table.row([&"collections", &listed(&deployed.collections)]);
    laws(&mut table, &deployed.laws);
    table.to_string()
}

fn laws(table: &mut Table, laws: &Laws) {
    let Laws { cases, answered, live, fuel_most, fuel_limit, .. } = laws;
    table.row([&"laws", &format!("hold in {cases} cases, {answered} of them decided; {live} live documents used")]);
    table.row([&"fuel", &format!("{fuel_most} at most, the limit is {fuel_limit}")]);
    for advice in &laws.advice {
        table.row([&"worth knowing", advice]);
    }
}

pub(super) fn dry_run(DeploymentTrial { views: run, exports, writes }: &DeploymentTrial) -> String {
    let mut table = Table::default();
    table.row([&"plugin", &run.name]);
    table.row([&"would become", &short(&run.digest)]);
    table.row([&"kind", &kind(run.world, *exports)]);
    let collections: BTreeSet<_> = run.collections.iter().chain(writes.keys()).collect();
    table.row([&"collections", &listed(&Vec::from_iter(collections))]);
    laws(&mut table, &run.laws);
    let all = if run.complete { "all" } else { "the first" };
    table.row([&"documents", &format!("{all} {} were checked", run.documents)]);
    table.row([&"would change", &run.changed]);
    table.row([&"undecided", &run.undecided]);
    let mut text = table.to_string();
    for change in &run.examples {
        let (collection, key) = (&change.collection, &change.key);
        let because = change.fallback.as_ref().map_or_else(String::new, |fallback| format!("  ({fallback})"));
        // Writing to a String cannot fail.
        let _ = write!(text, "\n{collection}/{key}\n  now   {}\n  then  {}{because}", change.before, change.after);
    }
    for (collection, trial) in writes {
        let _ = write!(text, "\n{}", refused_writes(collection, trial));
    }
    text
}

pub(super) fn rolled_back(done: &RolledBack) -> String {
    let mut table = Table::default();
    table.row([&"plugin", &done.name]);
    table.row([&"active", &short(&done.digest)]);
    table.row([&"before", &short(&done.replaced)]);
    table.row([&"collections", &listed(&done.collections)]);
    table.to_string()
}

pub(super) fn list(plugins: &[PluginWithExports]) -> String {
    let mut table = Table::new(&["PLUGIN", "KIND", "VERSIONS", "ACTIVE", "COLLECTIONS"]);
    for PluginWithExports { plugin, exports } in plugins {
        let collections = listed(&plugin.collections);
        table.row([
            &plugin.name,
            &kind(plugin.world, *exports),
            &plugin.versions.len(),
            &short(&plugin.active),
            &collections,
        ]);
    }
    table.to_string()
}

pub(super) fn versions(PluginWithExports { plugin, exports }: &PluginWithExports) -> String {
    let mut table = Table::new(&["DIGEST", "BYTES", "ACTIVE", "CALLS", "FAILED", "FUEL A CALL"]);
    for version in &plugin.versions {
        let active = if version.digest == plugin.active { "yes" } else { "" };
        let calls = version.calls;
        let fuel = calls.fuel.checked_div(calls.answered).unwrap_or(0);
        table.row([
            &short(&version.digest),
            &version.bytes,
            &active,
            &(calls.answered + calls.failed),
            &calls.failed,
            &fuel,
        ]);
    }
    let mut text = table.to_string();
    let collections =
        if plugin.collections.is_empty() { "no collection".to_owned() } else { listed(&plugin.collections) };
    // Writing to a String cannot fail.
    let _ = write!(text, "\n{}, used by {collections}", kind(plugin.world, *exports));
    if let (Some(digest), Some(reason)) = (&plugin.rolled_back, &plugin.reason) {
        let _ = write!(text, "\nversion {} was rolled back: {reason}", short(digest));
    }
    text
}

pub(super) fn listed<T: ToString>(items: &[T]) -> String {
    match items {
        [] => "none".to_owned(),
        items => items.iter().map(T::to_string).collect::<Vec<_>>().join(", "),
    }
}
