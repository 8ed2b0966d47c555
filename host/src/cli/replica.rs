//! `skerry replica`: the nodes of the cluster, its edges, and the clusters that are linked with it.

use std::fmt::Display;
use std::path::PathBuf;

use clap::Subcommand;
use skerry_api::bodies::{self, HeldDocument, NewLink, ReplicaKind};
use skerry_api::cli::{self, Output, Table, TokenFile, patiently, plain, shell_word, text_in, utc};
use skerry_api::client::{Client, ReplicaCommand};
use skerry_api::selectors::{AllReplicas, WithSelectors};
use skerry_model::Origin;

use super::collection::is_declined;
use crate::links::TORN_ADVICE;

/// Nodes, edges and linked clusters
#[derive(Debug, Clone, Subcommand)]
pub(super) enum Replica {
    /// List all replicas, with their state and how far they are behind
    #[command(visible_alias = "ls", after_help = "Example:\n  skerry replica list")]
    List,
    /// Show one replica, and what it needs from a person
    #[command(after_help = "Example:\n  skerry replica show shop-1")]
    Show {
        /// Name of the replica
        name: Origin,
    },
    /// Link this cluster with another one, and with all that are linked with that one
    ///
    /// Only this cluster must be able to connect. Run the command again to give it other URLs.
    #[command(after_help = "Example:\n  skerry replica link https://berlin.example:7400 --peer-token @berlin.token")]
    Link {
        /// Base URLs of the other cluster's nodes, or of a proxy before them
        #[arg(required = true, value_name = "URL")]
        urls: Vec<String>,
        /// File with a token of the other cluster that has the right peer. Revoke it afterwards
        #[arg(long, value_name = "@FILE")]
        peer_token: Option<TokenFile>,
        /// PEM file of the authority that signs the other cluster's certificates [default: the public ones]
        #[arg(long, value_name = "FILE")]
        peer_ca: Option<PathBuf>,
        /// Link a cluster that was removed. What it has written since then arrives too
        #[arg(long)]
        again: bool,
    },
    /// Stop the replication with an edge or a cluster, which then works alone. A node only gives up leadership
    #[command(after_help = "Example:\n  skerry replica pause munich")]
    Pause {
        /// Name of the replica
        name: Origin,
    },
    /// End a pause
    #[command(after_help = "Example:\n  skerry replica resume munich")]
    Resume {
        /// Name of the replica
        name: Origin,
    },
    /// Let an edge or a cluster compare all its documents with this cluster, and get those that differ. A node copies all shards
    #[command(after_help = "Example:\n  skerry replica recopy shop-1")]
    Recopy {
        /// Name of the replica
        name: Origin,
    },
    /// Remove a replica. The name of a node or an edge cannot be used again. Asks first at a terminal
    #[command(after_help = "Example:\n  skerry replica remove munich --home berlin")]
    Remove {
        /// Name of the replica
        name: Origin,
        /// The new home for the collections of a removed cluster
        #[arg(long, value_name = "CLUSTER")]
        home: Option<Origin>,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
    /// Give up a removed cluster for good: it cannot be linked again, and the homes of bounded counters take over its rights
    #[command(after_help = "Example:\n  skerry replica retire munich")]
    Retire {
        /// Name of the cluster
        name: Origin,
    },
    /// Refuse an edge from now on. If a user has signed in on a stolen device, block that user too
    #[command(after_help = "Example:\n  skerry replica block shop-1")]
    Block {
        /// Name of the edge
        name: Origin,
    },
    /// Admit a blocked edge again. It then sends what it has written meanwhile
    #[command(after_help = "Example:\n  skerry replica unblock shop-1")]
    Unblock {
        /// Name of the edge
        name: Origin,
    },
}

impl Replica {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), super::Error> {
        if let Self::Remove { name, yes: false, .. } = self
            && is_declined(&format!("Remove {name}? The name of a node or an edge cannot be used again."))
                .map_err(super::Error::Output)?
        {
            return Err(super::Error::Declined);
        }
        Ok(self.carry_out(client, output).await?)
    }

    async fn carry_out(&self, client: &Client, output: Output) -> Result<(), cli::Error> {
        let (name, command, done) = match self {
            Self::List => {
                let text = |listed: &AllReplicas| table(&listed.replicas).to_string();
                return Ok(output.show(&patiently("listing", client.all_replicas()).await?, text)?);
            }
            Self::Show { name } => {
                return Ok(output.show(&patiently("asking", client.replica_with_selectors(name)).await?, show)?);
            }
            Self::Link { urls, peer_token, peer_ca, again } => {
                let token = peer_token.as_ref().map(TokenFile::read).transpose()?;
                let authority = peer_ca.as_deref().map(text_in).transpose()?;
                let link = NewLink { urls: urls.clone(), token, authority, again: *again };
                let text = |other: &bodies::Replica| format!("linked with {}", other.name);
                return Ok(output.show(&patiently("linking", client.link(&link)).await?, text)?);
            }
            Self::Remove { name, home, .. } => return remove(client, output, name, home.as_ref()).await,
            Self::Retire { name } => {
                patiently("retiring", client.retire_cluster(name)).await?;
                return Ok(
                    output.line(&format!("retired {name}: homes take over its rights with their next operation"))?
                );
            }
            Self::Pause { name } => {
                (name, ReplicaCommand::Pause, format!("paused {name}: `skerry replica resume {name}` ends that"))
            }
            Self::Resume { name } => {
                (name, ReplicaCommand::Resume, resumed(&patiently("asking", client.replica(name)).await?))
            }
            Self::Recopy { name } => (
                name,
                ReplicaCommand::Recopy,
                format!("{name} gets a fresh copy: `skerry replica show {name}` says when it is current"),
            ),
            Self::Block { name } => return block(client, output, name).await,
            Self::Unblock { name } => (name, ReplicaCommand::Unblock, format!("unblocked {name}")),
        };
        patiently("changing", client.steer_replica(name, command)).await?;
        Ok(output.line(&done)?)
    }
}

/// What `resume` says about a replica, given its state before the command.
fn resumed(bodies::Replica { name, kind, state, .. }: &bodies::Replica) -> String {
    if *kind == ReplicaKind::Cluster && *state != bodies::ReplicaState::Paused {
        format!("this cluster had not paused the link: `skerry replica show {name}` says whether {name} has")
    } else {
        format!("resumed {name}")
    }
}

async fn block(client: &Client, output: Output, name: &Origin) -> Result<(), cli::Error> {
    let edge = patiently("changing", client.block_edge(name)).await?;
    output.line(&format!("blocked {name}: `skerry replica unblock {name}` admits it again"))?;
    if edge.enrolled.is_none() {
        let remedy = edge.user.as_ref().map_or_else(
            || "revoke it with `skerry token revoke`".to_owned(),
            |user| format!("block its user with `skerry user block {}`", shell_word(user)),
        );
        output.warn(&format!("the token on {name} still works, also under another name: {remedy}"));
    }
    Ok(())
}

async fn remove(client: &Client, output: Output, name: &Origin, home: Option<&Origin>) -> Result<(), cli::Error> {
    let replica = patiently("asking", client.replica(name)).await?;
    patiently("removing", client.remove_replica(name, home)).await?;
    let lacks = match (replica.kind, replica.lag_changes) {
        (ReplicaKind::Cluster, Some(0)) => ", which had received all changes of this cluster".to_owned(),
        (ReplicaKind::Cluster, Some(changes)) => format!(", which never received {changes} of this cluster's changes"),
        (ReplicaKind::Cluster, None) => "; no node knows how much it had received".to_owned(),
        _ => String::new(),
    };
    output.line(&format!("removed {name}{lacks}"))?;
    if replica.link.is_some()
        && let Some(torn) = replica.advice.iter().find(|advice| advice.starts_with(TORN_ADVICE))
    {
        output.line(&format!("note: {torn}"))?;
    }
    if replica.kind == ReplicaKind::Cluster {
        output.note(&format!("it keeps its rights in bounded counters, until you run `skerry replica retire {name}`"));
    }
    Ok(())
}

fn show(replica: &WithSelectors<bodies::Replica>) -> String {
    let mut lines = vec![table(std::slice::from_ref(replica)).to_string()];
    if replica.kind == ReplicaKind::Edge {
        let may = replica.may.as_ref().map_or_else(|| "as its token says".to_owned(), |may| replica.words(may));
        lines.push(format!("may: {may}"));
    }
    if let Some(link) = &replica.link {
        lines.push(match link.connects_to.as_slice() {
            [] => format!("connections: opened by {}", replica.name),
            urls => format!("connections: to {}", words(urls)),
        });
        lines.push(format!(
            "changes that it lacks, by shard: {}",
            words(link.lag_by_shard.iter().copied().map(or_dash))
        ));
        lines.extend((!link.home_of.is_empty()).then(|| format!("home of: {}", words(&link.home_of))));
        lines.extend(link.first_held.iter().map(|HeldDocument { collection, key, reason }| match key {
            Some(key) => format!("held: {collection}/{key}: {reason}"),
            None => format!("held: {collection}: {reason}"),
        }));
    }
    lines.extend(replica.advice.iter().map(|advice| format!("note: {advice}")));
    lines.join("\n")
}

fn words(all: impl IntoIterator<Item = impl Display>) -> String {
    all.into_iter().map(|one| one.to_string()).collect::<Vec<_>>().join(" ")
}

fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn table(replicas: &[WithSelectors<bodies::Replica>]) -> Table {
    let mut table = Table::new(&[
        "NAME",
        "KIND",
        "STATE",
        "BEHIND",
        "LAST CONTACT",
        "UNSENT",
        "STRANDED",
        "HELD",
        "DOCUMENTS",
        "VERSION",
        "APP",
        "USER",
    ]);
    for replica in replicas {
        let counted = |changes| if changes == 1 { "1 change".to_owned() } else { format!("{changes} changes") };
        let behind = match (replica.lag_ms.map(|lag| lag / 1_000), replica.lag_changes) {
            (Some(seconds), Some(changes @ 1..)) => format!("{seconds} s, {}", counted(changes)),
            (Some(seconds), _) => format!("{seconds} s"),
            (None, changes) => or_dash(changes.map(counted)),
        };
        let report = replica.report.as_ref();
        table.row([
            &replica.name,
            &replica.kind,
            &replica.state,
            &behind,
            &or_dash(replica.last_contact.map(utc)),
            &or_dash(report.map(|report| report.unsent)),
            &or_dash(report.map(|report| report.stranded)),
            &or_dash(replica.link.as_ref().map(|link| link.held)),
            &or_dash(report.map(|report| report.documents)),
            &or_dash(report.map(|report| &report.version).or(replica.release.as_ref())),
            &or_dash(replica.app.as_ref()),
            &or_dash(replica.user.as_deref().map(plain)),
        ]);
    }
    table
}
