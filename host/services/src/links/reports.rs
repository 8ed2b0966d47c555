//! What the nodes have heard of the linked clusters. A question arrives at one node, which tells all others. So each node can
//! say how far a cluster is behind, whoever leads. None of this is stored.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use skerry_model::problem::Problem;
use skerry_model::{ClusterId, NodeId, ShardId, Timeline};
use tokio::sync::watch;

use super::LinkService;
use crate::consensus::network::message::{Lane, Request};
use crate::links::limits::LINK_CONTACT;
use crate::messages::link::{LinkReport, LinkReports, LinkRequest, ShardReport};
use crate::node::limits::PING_TIMEOUT;

/// The reports of all nodes.
#[derive(Default)]
pub(super) struct Reports {
    all: watch::Sender<BTreeMap<NodeId, LinkReports>>,
    /// Counts the changes of this node's own reports.
    changes: watch::Sender<u64>,
}

impl Reports {
    pub(super) fn replace(&self, node: NodeId, reports: LinkReports) {
        self.all.send_modify(|all| drop(all.insert(node, reports)));
    }

    /// Wakes its receiver when any report changes.
    pub(super) fn watch(&self) -> watch::Receiver<impl Sized + use<>> {
        self.all.subscribe()
    }

    /// Whether any node has heard a question about a shard that satisfies `holds`.
    pub(super) fn any(&self, cluster: ClusterId, holds: impl Fn(ShardId, &ShardReport) -> bool) -> bool {
        let all = self.all.borrow();
        all.values()
            .filter_map(|reports| reports.get(&cluster))
            .flat_map(|it| &it.shards)
            .any(|(id, it)| holds(*id, it))
    }

    /// The latest that any node has heard of a cluster.
    pub(super) fn latest(&self, cluster: ClusterId) -> LinkReport {
        let mut latest = LinkReport::default();
        for LinkReport { clock, failure, shards } in
            self.all.borrow().values().filter_map(|reports| reports.get(&cluster))
        {
            latest.clock = latest.clock.max(*clock);
            latest.failure = latest.failure.take().max(failure.clone());
            for (id, report) in shards {
                if latest.shards.get(id).is_none_or(|known| known.heard_ms < report.heard_ms) {
                    latest.shards.insert(*id, report.clone());
                }
            }
        }
        latest
    }
}

impl LinkService {
    /// Changes this node's report on a cluster.
    pub(super) fn report(&self, cluster: ClusterId, change: impl FnOnce(&mut LinkReport)) {
        self.reports.all.send_modify(|all| change(all.entry(self.node.id()).or_default().entry(cluster).or_default()));
        self.reports.changes.send_modify(|changes| *changes += 1);
    }

    pub(super) fn report_failure(&self, cluster: ClusterId, problem: &Problem) {
        let now_ms = self.node.clock().now_ms();
        self.report(cluster, |report| {
            if report.failure.as_ref().is_none_or(|(at_ms, _)| !self.is_recent(*at_ms)) {
                let cluster = self.catalog().links.name_of(cluster);
                tracing::warn!(%cluster, %problem, "an exchange with a linked cluster failed; trying again");
            }
            report.failure =
                Some((now_ms, problem.detail.chars().take(skerry_channel::limits::REFUSAL_CHARS_MAX).collect()));
        });
    }

    /// Whether a time, in milliseconds since 1970, is within the last [`LINK_CONTACT`].
    pub(super) fn is_recent(&self, at_ms: u64) -> bool {
        u128::from(self.node.clock().now_ms().abs_diff(at_ms)) <= LINK_CONTACT.as_millis()
    }

    /// Whether a cluster has asked a question lately, and may go on.
    pub(super) fn is_in_contact(&self, cluster: ClusterId) -> bool {
        self.round(cluster).is_ok() && self.reports.any(cluster, |_, report| self.is_recent(report.heard_ms))
    }

    /// Whether the cluster with this timeline is in contact.
    pub(super) fn hears_of(&self, timeline: Timeline) -> bool {
        let is_it = |_, report: &ShardReport| report.timeline == timeline && self.is_recent(report.heard_ms);
        self.catalog().links.others().any(|(cluster, ..)| self.reports.any(cluster, is_it))
    }

    /// Tells the other nodes this node's reports whenever they change. Each node has at most one message on its way, so a node
    /// that is down delays no other. Runs until the node stops.
    pub async fn share_reports(self) {
        let mut changes = self.reports.changes.subscribe();
        let (mut told, mut busy, mut calls) = (BTreeMap::new(), BTreeSet::new(), FuturesUnordered::new());
        let (node, own) = (&self.node, self.node.id());
        loop {
            let count = *changes.borrow_and_update();
            for other in node.members_now().into_keys().filter(|other| *other != own) {
                if told.get(&other).copied().unwrap_or(0) < count && busy.insert(other) {
                    told.insert(other, count);
                    let reports = self.reports.all.borrow().get(&own).cloned().unwrap_or_default();
                    let request = Request::Link(LinkRequest::Reports(own, reports));
                    calls.push(async move {
                        // A node that misses a report gets the next one within seconds.
                        let _ = node.peers().call(other, Lane::Bulk, ShardId::new(0), request, PING_TIMEOUT).await;
                        other
                    });
                }
            }
            tokio::select! {
                biased;
                Some(other) = calls.next() => drop(busy.remove(&other)),
                _ = changes.changed() => {}
            }
        }
    }
}
