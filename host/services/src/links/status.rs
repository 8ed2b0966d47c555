//! Describes the linked clusters for the list of replicas: how far each one is behind, and what it needs from a person.

use skerry_api::bodies::{HeldDocument, Link as LinkBody, Replica, ReplicaKind, ReplicaState};
use skerry_model::problem::Problem;
use skerry_model::request::Address;
use skerry_model::{ClusterId, VersionId};
use skerry_store::{Direction, Limit};

use super::LinkService;
use super::connect::check_clocks;
use crate::documents::held;
use crate::documents::write_path::panicked;
use crate::env::executor::compute;
use crate::links::limits::{BEHIND_AFTER, HELD_SHOWN_MAX, LAG_COUNTED_MAX, LINK_CLOCKS_APART_WARNED};
use crate::messages::link::{LinkReport, ShardReport};
use crate::node::Shard;
use crate::shard::catalog::Catalog;
use crate::shard::catalog::links::Link;
use crate::shard::format::Release;
use crate::shard::keys::link::{self, RemoteShard};
use crate::shard::keys::{feed, file_notes};
use crate::shard::read;

/// The beginning of the advice that still holds after the other cluster is removed.
pub const TORN_ADVICE: &str = "this cluster may have only parts of some transactions";

/// The changes of one shard that a cluster lacks.
struct Lag {
    changes: u64,
    oldest: Option<VersionId>,
}

/// What this cluster has not taken of another one.
#[derive(Default)]
struct Untaken {
    held: u64,
    first_held: Vec<HeldDocument>,
    clashes: Vec<String>,
}

impl LinkService {
    /// The clusters that are linked with this one, as far as this node knows.
    ///
    /// # Errors
    /// A problem if rows cannot be read.
    pub async fn replicas(&self) -> Result<Vec<Replica>, Problem> {
        if self.catalog().links.own.is_none() {
            return Ok(Vec::new());
        }
        let service = self.clone();
        self.read_aside(move || service.describe_all()).await
    }

    /// Like [`Self::replicas`], on the caller's thread.
    pub fn describe_all(&self) -> Result<Vec<Replica>, read::Error> {
        let catalog = self.catalog();
        catalog.links.others().map(|(id, other, link)| self.replica(&catalog, id, other, link)).collect()
    }

    fn replica(
        &self,
        catalog: &Catalog,
        id: ClusterId,
        other: &crate::shard::catalog::shared::Description,
        link: &Link,
    ) -> Result<Replica, read::Error> {
        let report = self.reports.latest(id);
        let lag =
            |shard: &std::sync::Arc<Shard>| report.shards.get(&shard.id).map_or(Ok(None), |heard| lag(shard, heard));
        let lags = self.node.shards().iter().map(lag).collect::<Result<Vec<_>, _>>()?;
        let known: Option<Vec<&Lag>> = lags.iter().map(Option::as_ref).collect();
        let age = |oldest: VersionId| self.node.clock().now_ms().saturating_sub(oldest.scn.millis());
        let lag_ms = known.as_ref().map(|lags| lags.iter().filter_map(|lag| lag.oldest).min().map_or(0, age));
        let untaken = self.untaken(id, catalog.feeds_of(id))?;
        let holds =
            untaken.held > 0 || !untaken.clashes.is_empty() || report.shards.values().any(|it| !it.held.is_empty());
        let rows = self.node.catalog_shard().state.store();
        let mut file_lags = Vec::new();
        for (is_incoming, direction) in [(true, "from"), (false, "to")] {
            let reason = file_notes::link_lag(&rows, id, is_incoming)?;
            file_lags
                .extend(reason.map(|reason| format!("attachments {direction} {} are behind: {reason}", other.name)));
        }
        let state = match lag_ms {
            _ if link.is_paused => ReplicaState::Paused,
            _ if !self.is_in_contact(id) || report.clock.is_some_and(|(_, ms)| check_clocks(ms).is_err()) => {
                ReplicaState::Silent
            }
            None => ReplicaState::Copying,
            Some(_) if link.is_torn || link.catch_up.as_ref().is_some_and(|it| it.is_restore) => ReplicaState::Copying,
            Some(_) if holds => ReplicaState::Holding,
            Some(lag_ms) if u128::from(lag_ms) > BEHIND_AFTER.as_millis() => ReplicaState::Behind,
            Some(_) if !file_lags.is_empty() => ReplicaState::Behind,
            Some(_) => ReplicaState::Current,
        };
        let (name, mut advice) =
            (catalog.links.name_of(id), self.advice(catalog, id, (link, state), &report, &untaken));
        advice.extend(file_lags);
        if let count @ 1.. = self.stranded_count()? {
            advice.push(format!("{count} documents have writes that wait for a person: see `skerry stranded list`"));
        }
        if name != other.name {
            advice.push(format!("two clusters are called {}: rename one with `skerry cluster name`", other.name));
        }
        let link = LinkBody {
            id,
            connects_to: if catalog.links.connects_to(id) { catalog.links.urls_of(id) } else { Vec::new() },
            clock_ahead_ms: report.clock.map(|(_, ahead_ms)| ahead_ms),
            home_of: catalog.at_home_in(id).cloned().collect(),
            lag_by_shard: lags.iter().map(|lag| lag.as_ref().map(|lag| lag.changes)).collect(),
            held: untaken.held,
            first_held: untaken.first_held,
        };
        Ok(Replica {
            last_contact: report.shards.values().map(|heard| i64::try_from(heard.heard_ms).unwrap_or(i64::MAX)).max(),
            lag_ms,
            lag_changes: known.map(|lags| lags.iter().map(|lag| lag.changes).sum()),
            release: Some(Release::read_announced(&other.release).version),
            advice,
            link: Some(link),
            ..Replica::new(name, ReplicaKind::Cluster, state)
        })
    }

    /// Whether this cluster holds back a linked cluster's version of a document, or its whole collection.
    pub(crate) async fn is_held(&self, at: Address) -> Result<bool, Problem> {
        let node = self.node.clone();
        let find = move || Ok(held::first_among(&node, &[at])?.is_some());
        compute(self.node.readers(), find).await.ok_or_else(panicked)?
    }

    fn untaken(&self, cluster: ClusterId, feeds: u16) -> Result<Untaken, read::Error> {
        let mut untaken = Untaken::default();
        for remote in RemoteShard::all(cluster, feeds) {
            let rows = self.cursor_shard(remote).state.store();
            let progress = link::progress(&rows, remote)?;
            untaken.held += progress.held;
            untaken.clashes.extend(progress.clashes);
            let differing = progress.verification.differing.or(progress.verification.differed);
            untaken.clashes.extend(differing.map(|at| format!("the clusters show different content for the same version of {at}: check its plugin, and write it again")));
            let room = HELD_SHOWN_MAX - untaken.first_held.len();
            if progress.held > 0 && room > 0 {
                let held = link::holds(&rows, &link::all_holds(remote), room)?.into_iter();
                untaken.first_held.extend(held.map(|((collection, key), hold)| HeldDocument {
                    collection,
                    key,
                    reason: hold.reason,
                }));
            }
        }
        Ok(untaken)
    }

    fn advice(
        &self,
        catalog: &Catalog,
        id: ClusterId,
        (link, state): (&Link, ReplicaState),
        report: &LinkReport,
        untaken: &Untaken,
    ) -> Vec<String> {
        let (name, own) = (catalog.links.name_of(id), catalog.links.name_of(self.own_id()));
        let mut advice = Vec::new();
        let ahead_ms = report.clock.map_or(0, |(_, ahead_ms)| ahead_ms);
        // A failure matters no longer once every shard has been asked for since.
        let has_recovered = |at_ms: u64| state != ReplicaState::Silent && !self.is_recent(at_ms);
        let failure =
            report.failure.as_ref().filter(|(at_ms, _)| !has_recovered(*at_ms)).map(|(_, reason)| reason.clone());
        match (state, check_clocks(ahead_ms), failure) {
            (ReplicaState::Paused, ..) => advice.push(format!("the link is paused: `skerry replica resume {name}` ends that")),
            (_, Err(clocks), _) => advice.push(clocks.detail),
            (_, _, Some(failure)) => advice.push(failure),
            (ReplicaState::Silent, ..) if !catalog.links.connects_to(id) => advice.push(format!(
                "this cluster waits for {name} to connect: run `skerry replica show {own}` there, or `skerry replica link` here"
            )),
            _ => {}
        }
        if check_clocks(ahead_ms).is_ok() && u128::from(ahead_ms.unsigned_abs()) >= LINK_CLOCKS_APART_WARNED.as_millis()
        {
            advice.push(format!(
                "the clocks are {} ms apart, so the later write may lose a conflict: correct them",
                ahead_ms.abs()
            ));
        }
        if (link.catch_up.is_some() || link.is_torn) && !link.is_paused {
            advice.push(format!(
                "some requests wait until this cluster has the latest writes of {name}: pause the link if it is away"
            ));
        }
        if link.is_torn {
            advice.push(format!("{TORN_ADVICE}, because a copy from {name} is not complete"));
        }
        advice.extend(untaken.clashes.iter().cloned());
        if untaken.held > 0 {
            advice.push(format!(
                "this cluster holds back {} documents or collections of {name}: see their reasons",
                untaken.held
            ));
        }
        if report.shards.values().any(|heard| !heard.held.is_empty()) {
            advice.push(format!("{name} holds back documents of this cluster: run `skerry replica show {own}` there"));
        }
        advice
    }
}

/// The changes after a cluster's cursor that did not come from it. `None` while it compares the shard.
fn lag(shard: &Shard, heard: &ShardReport) -> Result<Option<Lag>, read::Error> {
    let Some(read) = heard.read else { return Ok(None) };
    let (catalog, mut lag) = (shard.state.catalog(), Lag { changes: 0, oldest: None });
    for (key, row) in shard.state.store().scan(&feed::after(read), Limit::rows(LAG_COUNTED_MAX), Direction::Forward)? {
        let entry = feed::decode(&row)?;
        let is_shared = catalog.collection_by_id(entry.collection).is_some_and(|(_, known)| known.shared().is_some());
        if is_shared && entry.received.is_none_or(|received| received.from != heard.timeline) {
            lag.changes += 1;
            lag.oldest = lag.oldest.or(Some(feed::decode_key(&key)?));
        }
    }
    Ok(Some(lag))
}
