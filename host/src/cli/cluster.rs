//! `skerry cluster`: shows and changes the nodes and shards of a cluster. A command that changes the cluster waits
//! until every shard has the change. After an interruption, the same command waits for the rest.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use skerry_api::bodies::{self, NewMember, Replacement, Transfer};
use skerry_api::cli::{Output, Table, patiently};
use skerry_api::client::{self, Client};
use skerry_api::maintenance::StalledJob;
use skerry_model::compat::reason::Reason;
use skerry_model::{CollectionName, NodeId, Origin, ShardId};

use super::certificates::{self, Certificates};

/// Time between two requests for the state of the cluster while a change is in progress.
const LOOK_EVERY: Duration = Duration::from_millis(300);
/// How long a command without `--timeout` waits for progress before it gives up. The cluster continues the change without
/// it.
const PATIENCE: Duration = Duration::from_secs(120);
const SPINNER_TICK: Duration = Duration::from_millis(100);

/// The cluster
#[derive(Debug, Clone, Subcommand)]
pub(super) enum Cluster {
    /// Show all nodes and shards, as seen by the node that answers
    #[command(after_help = "Example:\n  skerry cluster status")]
    Status,
    /// Set the name under which linked clusters list this one
    #[command(after_help = "Example:\n  skerry cluster name berlin")]
    Name {
        /// The name
        name: Origin,
    },
    /// Show the documents for which reads and writes have waited within the last minute
    #[command(after_help = "Example:\n  skerry cluster hot")]
    Hot,
    /// Add a node. Start it with `skerry serve`, with a --member for itself and for at least one running node
    #[command(after_help = "Example:\n  skerry cluster add 4 --http http://127.0.0.1:7404 --node 127.0.0.1:8404")]
    Add {
        /// Id of the new node; ids of removed nodes cannot be used again
        id: u64,
        #[command(flatten)]
        address: Address,
    },
    /// Remove a node for good
    #[command(after_help = "Example:\n  skerry cluster remove 3")]
    Remove {
        /// Id of the node
        id: u64,
    },
    /// Replace a node with a new one
    #[command(
        after_help = "Example:\n  skerry cluster replace 3 --by 4 --http http://127.0.0.1:7404 --node 127.0.0.1:8404"
    )]
    Replace {
        /// Id of the old node, which may be down
        id: u64,
        /// Id of the new node; ids of removed nodes cannot be used again
        #[arg(long, value_name = "ID")]
        by: u64,
        #[command(flatten)]
        address: Address,
    },
    /// Move the leadership of all shards away from a node, for example before maintenance of its machine
    #[command(after_help = "Example:\n  skerry cluster drain 2")]
    Drain {
        /// Id of the node
        id: u64,
        /// Allow the node to lead again
        #[arg(long)]
        undo: bool,
    },
    /// Confirm that the clock is right, after `skerry status` has reported a gap. Expiry and all other deletion by age catch up at once
    #[command(after_help = "Example:\n  skerry cluster confirm-clock")]
    ConfirmClock,
    /// Create a certificate authority and the certificates for the nodes' TLS connections
    #[command(after_help = "Example:\n  skerry cluster cert 1=10.0.0.1 2=10.0.0.2 3=10.0.0.3")]
    Cert(Certificates),
    /// Make a node the leader of a shard
    #[command(after_help = "Example:\n  skerry cluster transfer-leader --shard 0 --to 2")]
    TransferLeader {
        /// Number of the shard
        #[arg(long, default_value_t = 0)]
        shard: u16,
        /// Id of the new leader
        #[arg(long)]
        to: u64,
    },
}

#[derive(Debug, Clone, Args)]
pub(super) struct Address {
    /// Base URL of the new node's HTTP API
    #[arg(long, value_name = "URL")]
    http: String,
    /// Address (host:port) on which other nodes connect to the new node
    #[arg(long, value_name = "ADDRESS")]
    node: String,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Certificates(#[from] certificates::Error),
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error("cannot write the output: {0}")]
    Output(#[from] std::io::Error),
    #[error(
        "no progress for {} s: {left}. The cluster continues the change by itself; run the same command again to wait \
         for it",
        .after.as_secs()
    )]
    Stuck { left: String, after: Duration },
}

impl Cluster {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        match self {
            Self::Status => {
                // Both requests wait for the nodes that are down.
                let asked = async { tokio::try_join!(client.cluster(), client.maintenance()) };
                let (cluster, maintenance) = patiently("asking", asked).await?;
                let state = ClusterState {
                    cluster,
                    restores: client.open_restores().await?,
                    stalled_jobs: maintenance.stalled,
                };
                let text = |state: &ClusterState| {
                    status(&state.cluster) + &restores(&state.restores) + &stalled_jobs(&state.stalled_jobs)
                };
                Ok(output.show(&state, text)?)
            }
            Self::Name { name } => {
                patiently("naming", client.name_cluster(name.clone())).await?;
                Ok(output.line(&format!("this cluster is called {name}"))?)
            }
            Self::Hot => {
                let documents = patiently("asking", client.hot_documents()).await?;
                Ok(output.show(&documents, |documents| hot(documents))?)
            }
            Self::Add { id, address } => {
                let (id, Address { http, node }) = (NodeId::new(*id), address.clone());
                client.add_member(id, &NewMember { http, node }).await?;
                if client.attachment_store().await.is_ok_and(|store| store.is_default) {
                    output.warn("the attachments are in the data folder of one node: move them with `skerry attachments store URL`");
                }
                follow(client, output, |cluster, shard| has_vote(cluster, shard, id)).await?;
                Ok(output.line(&format!("node {id} votes in every shard"))?)
            }
            Self::Remove { id } => {
                let id = NodeId::new(*id);
                let removing = async {
                    client.remove_member(id).await?;
                    follow(client, output, |cluster, shard| is_out(cluster, shard, id)).await
                };
                done_if_removed(id, removing.await)?;
                Ok(output.line(&format!("node {id} was removed from every shard and can be stopped"))?)
            }
            Self::Replace { id, by, address } => {
                let (id, by, Address { http, node }) = (NodeId::new(*id), NodeId::new(*by), address.clone());
                client.replace_member(id, &Replacement { id: by, http, node }).await?;
                let replacing = async {
                    follow(client, output, |cluster, shard| has_vote(cluster, shard, by)).await?;
                    follow(client, output, |cluster, shard| is_out(cluster, shard, id)).await?;
                    client.remove_member(id).await.map_err(Error::from)
                };
                done_if_removed(id, replacing.await)?;
                Ok(output.line(&format!("node {by} has replaced node {id}, which can be stopped"))?)
            }
            Self::Drain { id, undo } => {
                let id = NodeId::new(*id);
                client.drain_member(id, !undo).await?;
                if *undo {
                    return Ok(output.line(&format!("node {id} may lead again"))?);
                }
                follow(client, output, |cluster, shard| leads_not(cluster, shard, id)).await?;
                Ok(output.line(&format!("node {id} leads no shard"))?)
            }
            Self::ConfirmClock => {
                patiently("confirming", client.confirm_clock()).await?;
                Ok(output.line("all time up to now counts for expiry and retention")?)
            }
            Self::Cert(certificates) => Ok(certificates.run(output)?),
            Self::TransferLeader { shard, to } => {
                let transfer = Transfer { shard: ShardId::new(*shard), to: NodeId::new(*to) };
                patiently("handing over", client.transfer_leader(transfer)).await?;
                Ok(output.line(&format!("node {to} leads shard {shard}"))?)
            }
        }
    }
}

/// A command may ask the very node that it removes. The command has succeeded when this node answers that it has left.
fn done_if_removed(node: NodeId, outcome: Result<(), Error>) -> Result<(), Error> {
    let has_left = |error: &client::Error| error.problem().and_then(Reason::of) == Some(Reason::NodeRemoved(node));
    match outcome {
        Err(Error::Client(error)) if has_left(&error) => Ok(()),
        outcome => outcome,
    }
}

/// What a shard still lacks, for the operator; `None` once the change is complete there.
type Lack = Option<String>;

fn has_vote(cluster: &bodies::Cluster, shard: &bodies::Shard, node: NodeId) -> Lack {
    let answers = cluster.members.iter().any(|member| member.id == node && member.reachable);
    let lack = || match shard.learners.contains(&node) {
        _ if !answers => format!("node {node} does not answer: start it, with a --member that is running"),
        true => format!("node {node} is catching up in shard {}", shard.id),
        false => format!("node {node} is not in shard {} yet", shard.id),
    };
    (!shard.voters.contains(&node)).then(lack)
}

fn is_out(_: &bodies::Cluster, shard: &bodies::Shard, node: NodeId) -> Lack {
    let is_in = shard.voters.contains(&node) || shard.learners.contains(&node);
    is_in.then(|| format!("node {node} is still in shard {}", shard.id))
}

fn leads_not(_: &bodies::Cluster, shard: &bodies::Shard, node: NodeId) -> Lack {
    let lack = || format!("node {node} still leads shard {}", shard.id);
    (shard.leader.is_none() || shard.leader == Some(node)).then(lack)
}

/// Asks for the state of the cluster until no shard lacks anything, and shows what is missing meanwhile.
async fn follow(
    client: &Client,
    output: Output,
    lack: impl Fn(&bodies::Cluster, &bodies::Shard) -> Lack,
) -> Result<(), Error> {
    let spinner = if output.is_json() { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
    spinner.enable_steady_tick(SPINNER_TICK);
    let patience = client.timeout().unwrap_or(PATIENCE);
    let mut last: Option<BTreeSet<String>> = None;
    let mut seen = tokio::time::Instant::now();
    loop {
        let cluster = client.cluster().await?;
        let left: BTreeSet<String> = cluster.shards.iter().filter_map(|shard| lack(&cluster, shard)).collect();
        if left.is_empty() {
            spinner.finish_and_clear();
            return Ok(());
        }
        let text = left.iter().cloned().collect::<Vec<_>>().join(", ");
        spinner.set_message(text.clone());
        if last.as_ref() != Some(&left) {
            if spinner.is_hidden() {
                output.note(&format!("waiting: {text}"));
            }
            seen = tokio::time::Instant::now();
            last = Some(left);
        } else if seen.elapsed() >= patience {
            spinner.finish_and_clear();
            return Err(Error::Stuck { left: text, after: patience });
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn hot(documents: &[bodies::HotDocument]) -> String {
    if documents.is_empty() {
        return "no read and no write has waited for a document within the last minute".to_owned();
    }
    let mut rows =
        Table::new(&["COLLECTION", "KEY", "NODE", "READS", "WAITED (MS)", "WRITES", "WAITED (MS)", "FOR NODE"]);
    for document in documents {
        let waited_for = document.waited_for.as_deref().unwrap_or("-");
        rows.row([
            &document.collection,
            &document.key,
            &document.node,
            &document.reads,
            &document.reads_waited_ms,
            &document.writes,
            &document.writes_waited_ms,
            &waited_for,
        ]);
    }
    rows.to_string()
}

const NO_LEADER: &str = "\n\nA shard without a leader takes no writes: start the nodes that do not answer.";

#[derive(serde::Serialize)]
struct ClusterState {
    #[serde(flatten)]
    cluster: bodies::Cluster,
    restores: Vec<CollectionName>,
    stalled_jobs: Vec<StalledJob>,
}

/// One line for each job and reason of a node, however many shards it has.
fn stalled_jobs(jobs: &[StalledJob]) -> String {
    let line = |StalledJob { name, node, reason, .. }: &StalledJob| {
        format!("\nThe job {name} is stalled on node {node}: {reason}")
    };
    let lines: BTreeSet<String> = jobs.iter().map(line).collect();
    if lines.is_empty() { String::new() } else { format!("\n{}", String::from_iter(lines)) }
}

fn restores(names: &[CollectionName]) -> String {
    let advice = |name| {
        format!(
            "\n\n{name} is being restored, and takes no transactions. If skerry restore was interrupted, run it again, or \
             run skerry restore --collection {name} --abandon"
        )
    };
    names.iter().map(advice).collect()
}

fn status(cluster: &bodies::Cluster) -> String {
    let bodies::Cluster { name, cluster: id, timeline, node, format, members, shards } = cluster;
    let id = name.as_ref().map_or_else(|| id.to_string(), |name| format!("{name} ({id})"));
    let mut nodes = Table::new(&["NODE", "HTTP", "NODE PORT", "STATE", "LEADS", "VERSION"]);
    for member in members {
        let leads = shards.iter().filter(|shard| shard.leader == Some(member.id)).count();
        let votes = shards.iter().filter(|shard| shard.voters.contains(&member.id)).count();
        let state = match (member.reachable, member.drained) {
            (false, _) => "no answer",
            (true, _) if member.health.as_ref().is_some_and(|health| health.disk_hangs) => "disk hangs",
            (true, _) if votes < shards.len() => "joining",
            (true, true) => "drained",
            (true, false) => "up",
        };
        let leads = format!("{leads} of {}", shards.len());
        let version = member.version.as_deref().unwrap_or("unknown");
        nodes.row([&member.id, &member.http, &member.node, &state, &leads, &version]);
    }
    let mut rows = Table::new(&["SHARD", "LEADER", "VOTERS", "READERS", "TERM", "LAST", "APPLIED", "SCN"]);
    for shard in shards {
        let leader = shard.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string());
        let list = |nodes: &BTreeSet<NodeId>| nodes.iter().map(ToString::to_string).collect::<Vec<_>>();
        let voters = list(&shard.voters).join(" ");
        let readers = [list(&shard.readers), shard.caches.iter().cloned().collect()].concat().join(" ");
        rows.row([
            &shard.id,
            &leader,
            &voters,
            &readers,
            &shard.term,
            &shard.last_index,
            &shard.applied_index,
            &shard.scn,
        ]);
    }
    let is_led = shards.iter().all(|shard| shard.leader.is_some());
    let advice = if is_led { "" } else { NO_LEADER };
    format!("cluster {id}, timeline {timeline}, format {format}, seen by node {node}\n\n{nodes}\n\n{rows}{advice}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_whose_disk_hangs_is_not_up() {
        for (disk_hangs, state) in [(false, " up "), (true, " disk hangs ")] {
            let health = json!({ "lag": 0, "disk_low": false, "disk_hangs": disk_hangs });
            let member =
                json!({ "id": 1, "http": "h", "node": "n", "reachable": true, "drained": false, "health": health });
            let id = "0".repeat(32);
            let cluster =
                json!({ "cluster": id, "timeline": id, "node": 1, "format": "17", "members": [member], "shards": [] });
            assert!(status(&serde_json::from_value(cluster).unwrap()).contains(state));
        }
    }
}
