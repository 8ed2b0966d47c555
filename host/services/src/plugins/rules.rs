//! Sets the write rules of collections, and tries a rule on recent writes.

use std::sync::Arc;
use std::time::Instant;

use skerry_api::rules::{RefusedWrite, RuleTrial, Verdict, WriteTrial};
use skerry_channel::authority::Signature;
use skerry_model::document::View;
use skerry_model::policy::{PluginError, Policy, Resolver};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Conditions;
use skerry_model::rule::{Exports, JudgedWrite, RuleCheck, WriteRule};
use skerry_model::{CollectionId, CollectionName, PluginDigest, PluginName, VersionId};
use skerry_runtime::CompiledPlugin;
use skerry_store::{Direction, Limit, OrderedStore};

use super::PluginService;
use super::limits::{DRY_RUN_DOCUMENTS_MAX, DRY_RUN_FEED_MAX, DRY_RUN_REFUSALS, DRY_RUN_TIME_MAX};
use crate::evaluate::storage_problem;
use crate::node::steps::known;
use crate::shard::catalog::Catalog;
use crate::shard::catalog::change::SettingStep;
use crate::shard::format::Format;
use crate::shard::keys::catalog::format_reached_at;
use crate::shard::keys::feed;
use crate::shard::limits::FEED_STEP;
use crate::shard::read;

#[doc(hidden)]
impl PluginService {
    /// Sets or removes the rule of a collection that meets the conditions. Existing documents are not judged.
    ///
    /// # Errors
    /// A problem if the plugin has no rule, or the catalog refuses the step.
    pub async fn set_rule(
        &self,
        name: CollectionName,
        plugin: Option<PluginName>,
        conditions: &Conditions,
    ) -> Result<(), Problem> {
        self.check_rule(&*self.node.newest_catalog().await?, plugin.as_ref()).await?;
        self.node.take_step(SettingStep::SetRule { name, plugin }.into(), conditions).await
    }

    /// Checks that a plugin has a write rule. The catalog refuses one that is not deployed.
    pub async fn check_rule(&self, catalog: &Catalog, plugin: Option<&PluginName>) -> Result<(), Problem> {
        if let Some((plugin, deployed)) = plugin.and_then(|plugin| Some((plugin, catalog.plugin(plugin)?))) {
            check_has_rule(plugin, self.exports(deployed.active).await?)?;
        }
        Ok(())
    }

    /// Checks that the plugin of a policy is more than a write rule.
    ///
    /// # Errors
    /// A problem that says what to do instead.
    pub async fn check_policy(&self, catalog: &Catalog, policy: &Policy) -> Result<(), Problem> {
        let (Policy::Plugin { name, .. }, Some(digest)) = (policy, catalog.digest(policy)) else { return Ok(()) };
        if catalog.profile(digest).is_none() || self.exports(digest).await?.policy {
            return Ok(());
        }
        let detail = format!("plugin {name} is only a write rule: use another policy, and skerry collection set-rule");
        Err(Problem::new(ProblemKind::Refused, detail))
    }

    /// What a stored version can be used for.
    ///
    /// # Errors
    /// A problem if it is not stored.
    pub async fn exports(&self, digest: PluginDigest) -> Result<Exports, Problem> {
        let rows = self.node.catalog_shard().state.store();
        let found = rows.read(move |rows| read::plugin(rows, digest)).await.map_err(|error| storage_problem(&error))?;
        let missing =
            || Problem::new(ProblemKind::Refused, format!("version {digest} is no longer stored: deploy it again"));
        Ok(skerry_runtime::exports(&found.ok_or_else(missing)?))
    }

    /// Says which recent writes to a collection the rule of an uploaded component, or else of the active version, would refuse.
    ///
    /// # Errors
    /// A problem if there is no such rule.
    pub async fn try_rule(
        &self,
        collection: &CollectionName,
        name: PluginName,
        uploaded: Option<String>,
    ) -> Result<RuleTrial, Problem> {
        let (service, id) = (self.clone(), known(&*self.node.newest_catalog().await?, collection)?.id);
        let end = Instant::now() + DRY_RUN_TIME_MAX;
        self.run_trial(name, uploaded, move |plugin| service.judge_recent(plugin, id, end)).await
    }

    /// Asks a rule about a write that a client has made up.
    ///
    /// # Errors
    /// A problem if there is no such rule, or it fails.
    pub async fn try_write(
        &self,
        name: PluginName,
        uploaded: Option<String>,
        write: WriteTrial,
    ) -> Result<Verdict, Problem> {
        let WriteTrial { key, before, after, writer, roles, is_merge } = write;
        let (before, after) = (before.as_ref().map(View::of).transpose()?, after.as_ref().map(View::of).transpose()?);
        let write = JudgedWrite { key, before, after, writer, roles, is_merge };
        let judge = move |plugin: &CompiledPlugin| {
            let resolver = resolver_of(plugin)?;
            let (fuel_before, began) = (plugin.calls().fuel(), Instant::now());
            let refusal = match rule_of(&*resolver)?.check(&write) {
                Ok(()) => None,
                Err(PluginError::Refused { reason }) => Some(reason),
                Err(error) => return Err(Problem::new(ProblemKind::Refused, error.to_string())),
            };
            let time_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
            Ok(Verdict { digest: resolver.digest(), refusal, fuel: plugin.calls().fuel() - fuel_before, time_us })
        };
        self.run_trial(name, uploaded, judge).await
    }

    /// Judges the newest versions that this cluster's own writers have made, each against the version before it.
    pub(super) fn judge_recent(
        &self,
        plugin: &CompiledPlugin,
        collection: CollectionId,
        end: Instant,
    ) -> Result<RuleTrial, Problem> {
        let (resolver, shards) = (resolver_of(plugin)?, self.node.shards());
        let (rule, mut writes) = (rule_of(&*resolver)?, Vec::new());
        let catalog = self.node.catalog_shard().state.catalog();
        let template = catalog.collection_by_id(collection).and_then(|(_, known)| known.template.as_ref());
        let mut trial = RuleTrial { checked: 0, refused: 0, complete: true, examples: Vec::new() };
        for shard in shards {
            let (rows, most) = (shard.state.store(), DRY_RUN_FEED_MAX / shards.len());
            let (found, is_complete) = recent(&rows, collection, most).map_err(|error| storage_problem(&error))?;
            writes.extend(found.into_iter().map(|(version, entry)| (version, entry, shard)));
            trial.complete &= is_complete;
        }
        writes.sort_by_key(|(version, ..)| std::cmp::Reverse(*version));
        for (version, feed::Entry { key, previous, .. }, shard) in writes {
            if trial.checked >= DRY_RUN_DOCUMENTS_MAX as u64 || Instant::now() >= end {
                return Ok(RuleTrial { complete: false, ..trial });
            }
            let read = |version| read::version(&shard.state.store(), collection, &key, version);
            let (before, after) = match (previous.map(read).transpose(), read(version)) {
                (Ok(before), Ok(after)) => (before.and_then(|before| before.view), after),
                // The history begins between the two.
                (Err(read::Error::Missing { .. }), _) | (_, Err(read::Error::Missing { .. })) => continue,
                (Err(error), _) | (_, Err(error)) => return Err(storage_problem(&error)),
            };
            let writer = after.version.user.unwrap_or_else(|| Signature::operator().encoded().clone());
            let check = RuleCheck {
                rule,
                key: key.as_str(),
                writer: writer.as_str(),
                roles: Signature::decode(&writer).map(|signature| signature.roles()).unwrap_or_default(),
                template,
            };
            trial.checked += 1;
            let reason = match check.check(before.as_ref(), after.view.as_ref()) {
                Ok(()) => continue,
                Err(problem) if problem.kind == ProblemKind::Refused => problem.detail,
                Err(problem) => return Err(problem),
            };
            trial.refused += 1;
            if trial.examples.len() < DRY_RUN_REFUSALS {
                let (writer, roles, time) = (writer.to_string(), check.roles, after.version.time_ms);
                trial.examples.push(RefusedWrite { key: key.clone(), time, writer, roles, reason });
            }
        }
        Ok(trial)
    }
}

/// Checks that a version has everything for which collections use its plugin.
pub(super) fn check_exports(catalog: &Catalog, name: &PluginName, exports: Exports) -> Result<(), Problem> {
    let mut followers = catalog.collections().filter(|(_, known)| super::deploy::follows(&known.policy, name));
    let (lacking, user) = match (catalog.judged_by(name).next(), followers.next()) {
        (Some(judged), _) if !exports.rule => ("write rule", judged),
        (_, Some((follower, _))) if !exports.policy => ("resolver", follower),
        _ => return Ok(()),
    };
    Err(Problem::new(
        ProblemKind::Refused,
        format!("this version has no {lacking}, but {user} uses that of plugin {name}"),
    ))
}

fn check_has_rule(name: &PluginName, exports: Exports) -> Result<(), Problem> {
    let detail = || format!("plugin {name} has no write rule: skerry plugin new --kind write-rule creates one");
    if exports.rule { Ok(()) } else { Err(Problem::new(ProblemKind::Refused, detail())) }
}

fn resolver_of(plugin: &CompiledPlugin) -> Result<Arc<dyn Resolver>, Problem> {
    plugin.clone().resolver().map_err(|_| no_rule())
}

fn rule_of(plugin: &dyn Resolver) -> Result<&dyn WriteRule, Problem> {
    plugin.rule().ok_or_else(no_rule)
}

fn no_rule() -> Problem {
    Problem::new(ProblemKind::Refused, "this plugin has no write rule")
}

/// The entries of a collection among the newest `most` of a feed, and whether there are no older ones. Versions before format 16
/// have no roles.
fn recent(
    rows: &dyn OrderedStore,
    collection: CollectionId,
    most: usize,
) -> Result<(Vec<(VersionId, feed::Entry)>, bool), read::Error> {
    let Some(signed) = format_reached_at::<read::Error>(rows, Format::SELECTORS)? else {
        return Ok((Vec::new(), true));
    };
    let (mut range, mut found) = (feed::after(VersionId::last_of(signed)), Vec::new());
    for _ in 0..most.div_ceil(FEED_STEP) {
        let step = rows.scan(&range, Limit::rows(FEED_STEP), Direction::Backward)?;
        let Some((last, _)) = step.last() else { return Ok((found, true)) };
        range = range.behind(last.clone(), Direction::Backward);
        for (key, row) in step {
            let entry = feed::decode(&row)?;
            if entry.collection == collection && entry.received.is_none() {
                found.push((feed::decode_key(&key)?, entry));
            }
        }
    }
    Ok((found, false))
}
