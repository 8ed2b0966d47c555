//! `skerry recover`: restores a cluster that has lost its quorum for good, from the data folder of one stopped node.

use std::path::PathBuf;

use clap::Args;
use skerry_api::cli::{Output, Table, patiently, plain, utc};
use skerry_model::env::{Random as _, SystemClock, SystemRandom};
use skerry_model::{ClusterId, Origin, TokenName};
use skerry_store::fjall::FjallLog;

use crate::lost_quorum::{
    self, AccessList, Choices, Inheritance, LogPosition, Recovered, Recovery, Report, StoppedNode,
};
use crate::telemetry::logs;

/// Tokens or edges listed by name. The rest are only counted.
const NAMES_SHOWN_MAX: usize = 20;

/// Recover a cluster that has lost most of its nodes for good, from the data folder of one remaining node
///
/// With --data alone, the command shows what the folder holds and changes nothing. Run it that way for every remaining
/// node, and recover the one with the most recent data: compare the column LAST shard by shard, first the term, then
/// the index.
#[derive(Debug, Clone, Args)]
pub(super) struct Recover {
    /// Data folder of a stopped node
    #[arg(long, value_name = "FOLDER")]
    data: PathBuf,
    /// Make this node the only member of its cluster. Writes that are not in this folder are lost, even acknowledged
    /// ones. All other nodes are removed for good and must never run again on their old folders
    #[arg(long, requires = "confirm")]
    make_sole_member: bool,
    /// Id of the cluster, as this command shows it. With it you confirm that the other nodes are lost
    #[arg(long, value_name = "CLUSTER_ID", requires = "make_sole_member")]
    confirm: Option<ClusterId>,
    /// Let edges send again the changes of the last day that the lost nodes had acknowledged and that are missing in
    /// this folder. Without this option the edges keep them as stranded changes until somebody decides
    #[arg(long, requires = "make_sole_member")]
    replay_edges: bool,
    /// The folder is an older copy, for example from a backup. Begins a new timeline, so that edges notice, even if the
    /// node already is the only member
    #[arg(long, requires = "make_sole_member")]
    older_copy: bool,
    /// Turn the folder into a cluster of its own, to read its documents while the other nodes continue. It has no archive
    /// and no links, and edges do not take it for the old cluster
    #[arg(long, requires = "make_sole_member", conflicts_with = "replay_edges")]
    copy: bool,
    /// Revoke all tokens without the right admin, remove all issuers, and block all edges.
    /// Without this option, everybody who has access
    /// according to this folder keeps it, even if another node has revoked it since
    #[arg(long, requires = "make_sole_member")]
    only_admins: bool,
    /// First cut the log where the disk has damaged it, and keep the file as a copy. The folder is then an older copy:
    /// do not start it before you have recovered it with --older-copy
    #[arg(long)]
    cut_damaged_journal: bool,
    /// Change nothing, and show what the folder has
    #[arg(long, conflicts_with = "cut_damaged_journal")]
    dry_run: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Recovery(#[from] lost_quorum::Error),
    #[error("{0}: recover another node, or give up the writes behind the damage with --cut-damaged-journal")]
    DamagedJournal(#[source] skerry_store::Error),
    #[error("cannot write the output: {0}")]
    Output(#[from] std::io::Error),
}

impl Recover {
    fn open(&self) -> Result<StoppedNode, Error> {
        logs::begin("skerry_store=warn", false);
        let log = self.data.join("log");
        if self.cut_damaged_journal {
            FjallLog::cut_damaged_journal(&log).map_err(lost_quorum::Error::Store)?;
        }
        let is_in_log =
            |error: &skerry_store::Error| error.damaged_journal().is_some_and(|path| path.starts_with(&log));
        match StoppedNode::open(&self.data) {
            Err(lost_quorum::Error::Store(error)) if is_in_log(&error) => Err(Error::DamagedJournal(error)),
            opened => Ok(opened?),
        }
    }

    pub(super) async fn run(&self, output: Output) -> Result<(), Error> {
        let folder = self.open()?;
        let Some(cluster) = self.confirm.filter(|_| !self.dry_run) else {
            let warning = match self.cut_damaged_journal {
                true => "\nDo not start this node before you have recovered it with --make-sole-member --older-copy.",
                false => "",
            };
            return Ok(output.show(&folder.report()?, |found| report(found) + warning)?);
        };
        let choices = Choices {
            replay_edges: self.replay_edges,
            older_copy: self.older_copy || self.cut_damaged_journal,
            only_admins: self.only_admins,
            new_cluster: self.copy.then(|| ClusterId::from_bytes(SystemRandom.id())),
            ..Choices::default()
        };
        let inheritance = Inheritance::default();
        let done = folder.recover(cluster, choices, &inheritance, (&SystemClock, &SystemRandom));
        let recovered = patiently("recovering", done).await?;
        Ok(output.show(&recovered, |recovered| outcome(recovered, self.copy))?)
    }
}

fn report(report: &Report) -> String {
    let Report { cluster, timeline, node, half_recovered, shards } = report;
    let mut rows = Table::new(&["SHARD", "LAST", "COMMITTED", "APPLIED", "VOTE", "VOTERS", "SCN", "TIME"]);
    for shard in shards {
        let place = |place: Option<LogPosition>| {
            place.map_or_else(|| "none".to_owned(), |LogPosition { term, index }| format!("{index} in term {term}"))
        };
        let vote = shard.vote.map_or_else(|| "none".to_owned(), |vote| format!("{} in term {}", vote.node, vote.term));
        let voters = shard.voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        let time = utc(i64::try_from(shard.time_ms).unwrap_or(i64::MAX));
        let [last, committed, applied] = [shard.last, shard.committed, shard.applied].map(place);
        rows.row([&shard.id, &last, &committed, &applied, &vote, &voters, &shard.scn, &time]);
    }
    let next = match half_recovered {
        true => "A recovery of this folder was interrupted: run the same command again to finish it.",
        false => {
            "Recover the node with the most recent data: shard by shard the highest term, then the highest index under \
             LAST."
        }
    };
    format!("cluster {cluster}, timeline {timeline}, in the data folder of node {node}\n\n{rows}\n\n{next}")
}

fn outcome(Recovery { recovered, may_lack_partial_transactions }: &Recovery, is_copy: bool) -> String {
    let Recovered { cluster, timeline, node, removed, changed, scn: _, access, partial_transactions } = recovered;
    let access = access_lines(access);
    if !changed {
        return format!(
            "node {node} is already the only member of cluster {cluster}: nothing was changed (if the folder is an \
             older copy, add --older-copy)\n{access}"
        );
    }
    let removed = removed.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let removed = if removed.is_empty() { removed } else { format!("; removed for good: nodes {removed}") };
    let partial = partial_transactions.iter().map(|documents| {
        let documents = documents.iter().map(|document| plain(document)).collect::<Vec<_>>().join(", ");
        format!("a transaction may be there only in part, check its documents: {documents}\n")
    });
    let mut notes = partial.collect::<String>();
    if !notes.is_empty() {
        notes += "`skerry stranded list` shows these documents until you discard their entries.\n";
    }
    if *may_lack_partial_transactions {
        notes += "The folder no longer shows all transactions of its last moments, so further ones may be there only in part.\n";
    }
    if !notes.is_empty() {
        notes += "If the cluster has an archive, `skerry restore --at end` gives only whole transactions.\n";
    }
    notes += &access;
    let next = match is_copy {
        true => "Start it without --member, at an address that the clients of the old cluster do not use.",
        false => "Start it as before, then add new nodes with new ids and empty folders: see skerry cluster add.",
    };
    format!(
        "node {node} is the only member of cluster {cluster}, on the new timeline {timeline}{removed}\n{notes}{next}"
    )
}

/// Lines that list the tokens and edges with access, so that the operator can revoke them again. Empty if there are none.
pub(super) fn access_lines(AccessList { tokens, edges, issuers }: &AccessList) -> String {
    let names = |kind: &str, names: Vec<&str>| {
        let shown = names.iter().take(NAMES_SHOWN_MAX).copied().collect::<Vec<_>>().join(", ");
        let more = names.len().saturating_sub(NAMES_SHOWN_MAX);
        let more = if more == 0 { String::new() } else { format!(" and {more} more") };
        if names.is_empty() { String::new() } else { format!("{kind} with access: {shown}{more}\n") }
    };
    let tokens = names("tokens", tokens.iter().map(TokenName::as_str).collect());
    let listed = tokens + &names("edges", edges.iter().map(Origin::as_str).collect());
    let listed = listed + &names("issuers", issuers.iter().map(TokenName::as_str).collect());
    if listed.is_empty() {
        return listed;
    }
    listed + "Without --only-admins, edges that were enrolled later also return, even if they were blocked.\n"
}
