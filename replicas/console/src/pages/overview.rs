//! The overview of a cluster: is everything well, and what should be done if not?

use std::collections::BTreeSet;

use axum::http::Method;
use maud::{Markup, html};
use skerry_api::bodies::{
    Cluster, Drain, Member, Plugins, Replica, ReplicaKind, ReplicaState, Replicas, Shard, Transfer,
};
use skerry_model::problem::Problem;
use skerry_model::{NodeId, ShardId};

use super::{edges, waiting};
use crate::api::Api;
use crate::html::{Form, age, button, count, done, duration, joined, sentence, size, table};
use crate::limits::{LAG_WARNING, NAMED_EDGES_MAX};
use crate::links::{Action, Page};

const TRANSFER: &str = "/v1/cluster/transfer-leader";

/// The worst comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    Danger,
    Warning,
}

/// What is wrong with a cluster or an edge, each with what to do about it.
#[derive(Default)]
pub(super) struct Findings(Vec<(Severity, String, String)>);

impl Findings {
    pub(super) fn add(&mut self, severity: Severity, fact: impl Into<String>, advice: impl Into<String>) {
        self.0.push((severity, fact.into(), advice.into()));
    }

    /// The worst finding is the heading of the page.
    pub(super) fn show(mut self, summary: &str) -> Markup {
        self.0.sort_by_key(|(severity, ..)| *severity);
        let Some(((worst, fact, advice), others)) = self.0.split_first() else {
            return html! { section class="verdict good" { h1 { "All is well." } p { (summary) } } };
        };
        html! {
            section class={ "verdict " (if *worst == Severity::Danger { "danger" } else { "warning" }) } {
                h1 { (sentence(fact)) }
                p { (sentence(advice)) }
                @for (_, fact, advice) in others { p { strong { (sentence(fact)) } " " (sentence(advice)) } }
            }
        }
    }
}

pub(super) fn page(api: &Api) -> Result<Markup, Problem> {
    let cluster: Cluster = api.get("/v1/cluster")?;
    let (mut findings, mut waiting, mut linked) = (check_nodes(&cluster), None, Vec::new());
    // Without a leader, all other requests would wait in vain.
    let is_led = cluster.shards.iter().all(|shard| shard.leader.is_some());
    if is_led {
        // During the upgrade to the release that tells the health, conflicts have no index and are slow to find.
        let has_index = cluster.members.iter().all(|member| member.health.is_some() || !member.reachable);
        let conflicts = |clusters| {
            linked = clusters;
            has_index.then(|| waiting::conflicts(api, None)).transpose()
        };
        match check_replicas_and_plugins(api, &mut findings).and_then(conflicts) {
            Ok(page) => waiting = page.filter(|page| !page.documents.is_empty()),
            Err(problem) => findings.add(Severity::Danger, "This node cannot read from the cluster", problem.detail),
        }
    }
    let may_steer = is_led && cluster.members.len() > 1 && api.may(Method::POST, TRANSFER);
    let (nodes, shards) = (count(cluster.members.len(), "node"), count(cluster.shards.len(), "shard"));
    let steering: &[&str] = if may_steer { &["Action"] } else { &[] };
    let of_nodes = [&["Node", "State", "Leads", "Lag", "Free disk", "Release"], steering].concat();
    let of_shards = [&["Shard", "Leader", "Voters", "Log entries"], steering].concat();
    Ok(html! {
        (findings.show(&format!("The cluster has {nodes} and {shards}. This page comes from node {}.", cluster.node)))
        @if let Some(page) = waiting {
            section class="card" data-key="waiting" {
                h2 { "Waiting for a person" }
                a href=(Page::Waiting { cursor: None }) {
                    @if page.cursor.is_some() { "more than " }
                    (count(page.documents.len(), "document")) " with open conflicts"
                }
            }
        }
        section class="card" {
            h2 { "Nodes" }
            (table(&of_nodes, html! { @for member in &cluster.members { (node_row(&cluster, member, may_steer)) } }))
            @if may_steer { p class="quiet" { "A drained node leads no shard, so it can be stopped without a pause." } }
        }
        @if !linked.is_empty() {
            section class="card" data-key="links" {
                h2 { "Linked clusters" }
                (table(&["Cluster", "State", "Lag", "Held", "Release"], html! { @for it in &linked { (link_row(it)) } }))
            }
        }
        section class="card" {
            h2 { "Shards" }
            (table(&of_shards, html! { @for shard in &cluster.shards { (shard_row(&cluster, shard, may_steer)) } }))
        }
    })
}

fn check_nodes(cluster: &Cluster) -> Findings {
    use Severity::{Danger, Warning};
    let mut findings = Findings::default();
    let leaderless = cluster.shards.iter().filter(|shard| shard.leader.is_none()).count();
    if leaderless > 0 {
        let fact = format!("Reads and writes fail in {} without a leader", count(leaderless, "shard"));
        let advice = "Most nodes must run and reach each other. If they are lost for good, see `skerry recover`";
        findings.add(Danger, fact, advice);
    }
    for Member { id, reachable, drained, health, .. } in &cluster.members {
        if !reachable {
            let advice = "Start it or check its network. If it is lost, use `skerry cluster replace`";
            findings.add(Danger, format!("Node {id} does not answer"), advice);
        }
        if *drained {
            findings.add(Warning, format!("Node {id} is drained"), "Let it lead again when its maintenance is over");
        }
        let Some(health) = health else { continue };
        if health.disk_hangs {
            findings.add(Danger, format!("The disk of node {id} hangs"), "Check the disk, or replace the node");
        }
        if health.disk_low {
            let advice = "Free some space. Until then the node takes no writes as a leader";
            findings.add(Danger, format!("The disk of node {id} is nearly full"), advice);
        }
        // Without most of its peers, a node has only old times to compare its clock with.
        if let Some(ahead_ms) = health.clock_ahead_ms.filter(|_| leaderless == 0) {
            let fact = format!("The clock of node {id} is wrong by {}", duration(ahead_ms.unsigned_abs()));
            findings.add(Warning, fact, "Set it, for example with NTP");
        }
        if health.lag >= LAG_WARNING {
            findings.add(Warning, format!("Node {id} is far behind"), "If its lag grows, check its disk and network");
        }
    }
    let releases: BTreeSet<_> = cluster.members.iter().filter_map(|member| member.version.as_ref()).collect();
    if releases.len() > 1 {
        findings.add(Warning, "The nodes run different releases", "Finish the upgrade, one node after another");
    }
    findings
}

/// Returns the linked clusters.
fn check_replicas_and_plugins(api: &Api, findings: &mut Findings) -> Result<Vec<Replica>, Problem> {
    for plugin in api.get_if_allowed("/v1/plugins")?.into_iter().flat_map(|all: Plugins| all.plugins) {
        if let Some(reason) = plugin.reason {
            let fact = format!("The plugin {} was rolled back", plugin.name);
            findings.add(Severity::Warning, fact, format!("{reason}. Deploy a corrected version"));
        }
    }
    let Replicas { mut replicas } = api.get("/v1/replicas")?;
    let linked: Vec<_> = replicas.extract_if(.., |replica| replica.kind == ReplicaKind::Cluster).collect();
    for (name, advice) in linked.iter().filter_map(|cluster| Some((&cluster.name, cluster.advice.first()?))) {
        findings.add(Severity::Warning, format!("The link with {name} needs you"), advice);
    }
    replicas.retain(|replica| replica.kind == ReplicaKind::Edge);
    let mut troubled = replicas.iter().filter_map(|edge| match (edges::stranded(edge), edges::silent_since(edge)) {
        (0, None) => None,
        (0, Some(since)) => {
            Some((format!("Edge {} has been silent for {}", edge.name, age(since)), "Check the device and its network"))
        }
        (changes, _) => {
            Some((format!("Edge {} has {}", edge.name, count(changes, "stranded change")), waiting::STRANDED))
        }
    });
    troubled.by_ref().take(NAMED_EDGES_MAX).for_each(|(fact, advice)| findings.add(Severity::Warning, fact, advice));
    if troubled.next().is_some() {
        findings.add(Severity::Warning, "More edges need you", "The page Edges lists them first");
    }
    Ok(linked)
}

fn link_row(Replica { name, state, lag_changes, release, link, .. }: &Replica) -> Markup {
    let badge = if *state == ReplicaState::Current { "badge good" } else { "badge warning" };
    html! {
        tr data-key=(name) {
            th scope="row" { (name) }
            td { span class=(badge) { (state) } }
            td { @match lag_changes { Some(0) => "none", Some(lag) => (count(*lag, "change")), None => "–" } }
            td { (link.as_ref().map_or(0, |link| link.held)) }
            td { (release.as_deref().unwrap_or("–")) }
        }
    }
}

fn node_row(cluster: &Cluster, member: &Member, may_steer: bool) -> Markup {
    let led = joined(cluster.shards.iter().filter(|shard| shard.leader == Some(member.id)).map(|shard| shard.id));
    let health = member.health.as_ref();
    let is_last = cluster.members.iter().all(|other| other.id == member.id || other.drained);
    html! {
        tr data-key=(member.id) {
            th scope="row" { "Node " (member.id) small { (member.http) } }
            td {
                @if !member.reachable { span class="badge danger" { "no answer" } }
                @else if member.drained { span class="badge warning" { "drained" } }
                @else { span class="badge good" { "running" } }
            }
            td { @if led.is_empty() { "–" } @else { "shard " (led) } }
            td {
                @match health.map(|health| health.lag) {
                    Some(0) => "none", Some(lag) => (count(lag, "record")), None => "–"
                }
            }
            td { (health.and_then(|health| health.disk_free).map_or_else(|| "–".to_owned(), size)) }
            td { (member.version.as_deref().unwrap_or("–")) }
            @if may_steer {
                @let label = if member.drained { "Let it lead" } else { "Drain" };
                td {
                    @if member.drained || !is_last {
                        (button(&Action::Drain, label, &[("node", &member.id), ("drained", &!member.drained)]))
                    }
                }
            }
        }
    }
}

fn shard_row(cluster: &Cluster, shard: &Shard, may_steer: bool) -> Markup {
    let can_take_over = |member: &&Member| {
        member.reachable && !member.drained && shard.voters.contains(&member.id) && shard.leader != Some(member.id)
    };
    html! {
        tr data-key=(shard.id) {
            th scope="row" { "Shard " (shard.id) }
            td {
                @if let Some(leader) = shard.leader { "node " (leader) } @else { span class="badge danger" { "none" } }
            }
            td {
                (joined(&shard.voters)) @if !shard.learners.is_empty() {
                    small { "joining: " (joined(&shard.learners)) }
                }
            }
            td { (shard.applied_index) }
            @if may_steer {
                td {
                    @for Member { id, .. } in cluster.members.iter().filter(can_take_over) {
                        @let label = format!("Transfer to node {id}");
                        (button(&Action::Transfer, &label, &[("shard", &shard.id), ("node", id)]))
                    }
                }
            }
        }
    }
}

pub(super) fn drain(api: &Api, form: &Form) -> Result<Markup, Problem> {
    let (node, drained) = (NodeId::new(form.parsed("node")?), form.parsed("drained")?);
    api.post(&format!("/v1/cluster/members/{node}/drain"), &Drain { drained })?;
    Ok(done(html! { p { "Node " (node) @if drained { " hands over its shards." } @else { " may lead again." } } }))
}

pub(super) fn transfer(api: &Api, form: &Form) -> Result<Markup, Problem> {
    let (shard, to) = (ShardId::new(form.parsed("shard")?), NodeId::new(form.parsed("node")?));
    api.post(TRANSFER, &Transfer { shard, to })?;
    Ok(done(html! { p { "Node " (to) " now leads shard " (shard) "." } }))
}
