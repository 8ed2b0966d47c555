//! `--dry-run` for the commands that destroy something and have no dry run of their own.
//!
//! Such a run never reaches the code of its command. It reads what the command would destroy, and fails if that does not exist.

use clap::{Arg, ArgAction, ArgMatches};
use skerry_api::bodies::ReplicaKind;
use skerry_api::cli::{Index, Remote, patiently};
use skerry_api::client::Client;
use skerry_model::request::Consistency;
use skerry_model::{CollectionName, NodeId};
use skerry_query::Find;

use super::attachments::Attachments;
use super::backup::{Archive, Backup, RestorePointCommand};
use super::cluster::Cluster;
use super::collection::Collection;
use super::index::IndexCommand;
use super::issuer::Issuer;
use super::replica::Replica;
use super::schema::Schema;
use super::stranded::Stranded;
use super::token::Token;
use super::{Command, DEFAULT_URLS, Error, expiry};

const OPTION: &str = "describe_only";
const COMMANDS: [(&str, &[&str]); 11] = [
    ("attachments", &["resume", "store"]),
    ("backup", &["archive", "forget"]),
    ("cluster", &["remove", "replace"]),
    ("collection", &["delete", "remove-rule", "remove-expiry", "remove-reviewers"]),
    ("index", &["drop"]),
    ("issuer", &["remove"]),
    ("replica", &["remove", "retire"]),
    ("restore-point", &["delete"]),
    ("schema", &["remove"]),
    ("stranded", &["discard"]),
    ("token", &["revoke"]),
];

pub(super) fn with_options(program: clap::Command) -> clap::Command {
    let option =
        Arg::new(OPTION).long("dry-run").action(ArgAction::SetTrue).help("Change nothing, and say what would happen");
    COMMANDS.into_iter().fold(program, |program, (parent, names)| {
        program.mut_subcommand(parent, |parent| {
            parent.mut_subcommands(
                |command| if names.contains(&command.get_name()) { command.arg(&option) } else { command },
            )
        })
    })
}

pub(super) fn is_asked(program: &ArgMatches) -> bool {
    let command = program.subcommand().and_then(|(_, parent)| parent.subcommand());
    command.is_some_and(|(_, command)| matches!(command.try_get_one(OPTION), Ok(Some(true))))
}

pub(super) async fn run(command: Command, remote: &Remote) -> Result<(), Error> {
    let effect = patiently("reading", effect(command, &remote.client(&DEFAULT_URLS)?)).await?;
    remote.output().would(&effect).map_err(Error::Output)
}

async fn effect(command: Command, client: &Client) -> Result<String, Error> {
    Ok(match command {
        Command::Attachments(Attachments::Resume) => {
            let status = client.attachment_store().await?;
            let store = found(status.url.filter(|_| status.is_paused), "store that waits for a takeover".to_owned())?;
            format!("take over {store} and the backups of the original, unless the original runs")
        }
        Command::Attachments(Attachments::Store { store, empty }) => {
            let status = client.attachment_store().await?;
            match (status.url, empty) {
                (None, _) => format!("keep attached files in {store}"),
                (Some(old), false) => format!("move {} files from {old} to {store}", status.files),
                (Some(old), true) => format!("give up {old}, and look for its {} files in the archive", status.files),
            }
        }
        Command::Backup(Backup::Archive(Archive { store, .. })) => match (client.backups().await?.archive, store) {
            (old, None) => format!("stop archiving to {}", found(old, "archive".to_owned())?),
            (Some(old), Some(new)) if old != new => format!("archive to {new}, and no longer to {old}"),
            (_, Some(new)) => format!("archive to {new}"),
        },
        Command::Backup(Backup::Forget { place }) => {
            found(client.places().await?.places.iter().find(|known| known.url == place), format!("place {place}"))?;
            format!("let erasures no longer reach {place}")
        }
        Command::Cluster(Cluster::Remove { id }) => {
            let other = client.cluster().await?.members.into_iter().find(|member| member.id != NodeId::new(id));
            found(other, format!("other node than {id}, so it cannot be removed"))?;
            format!("remove {} for good", node(client, id).await?)
        }
        Command::Cluster(Cluster::Replace { id, by, .. }) => {
            format!("replace {} with node {by}", node(client, id).await?)
        }
        Command::Collection(command) => of_collection(command, client).await?,
        Command::Index(IndexCommand(Index::Drop { collection, name })) => {
            let index = client.indexes(&collection).await?.indexes.into_iter().find(|index| index.name == name);
            let fields = found(index, format!("index {name} of {collection}"))?.fields.join(",");
            format!("drop the index {name} of {collection}, with the fields {fields}")
        }
        Command::Issuer(Issuer::Remove { name }) => {
            let issuer = client.all_issuers().await?.issuers.into_iter().find(|issuer| issuer.name == name.as_str());
            format!(
                "refuse the users of {name}, who sign in at {}",
                found(issuer, format!("issuer {name}"))?.spec.issuer
            )
        }
        Command::Replica(Replica::Remove { name, .. }) => {
            let lag =
                client.replica(&name).await?.lag_changes.map(|changes| format!(", which lacks {changes} changes"));
            format!("remove {name}{}", lag.unwrap_or_default())
        }
        Command::Replica(Replica::Retire { name }) => {
            let listed = client.all_replicas().await?.replicas;
            if listed.iter().any(|replica| replica.name == name && replica.kind != ReplicaKind::Cluster) {
                return Err(Error::Missing(format!("removed cluster {name}")));
            }
            format!("give up {name} for good if it is a removed cluster, with its rights in bounded counters")
        }
        Command::RestorePoint(RestorePointCommand::Delete { name }) => {
            let points = client.restore_points().await?.restore_points;
            found(points.iter().find(|point| point.name == name), format!("restore point {name}"))?;
            format!("delete the restore point {name}")
        }
        Command::Schema(Schema::Remove { collection }) => {
            found(client.schema(&collection).await?, format!("schema of {collection}"))?;
            format!("remove the schema of {collection}")
        }
        Command::Stranded(Stranded::Discard { ids }) => {
            let mut entries = Vec::new();
            for id in ids {
                let entry = client.stranded_with_claim(&id).await?.document;
                entries.push(format!("{id} for {}/{}", entry.collection, entry.key));
            }
            format!("discard {}", entries.join(", "))
        }
        Command::Token(Token::Revoke { name }) => {
            let token = client.all_tokens().await?.tokens.into_iter().find(|token| token.name == name);
            let token = found(token, format!("token {name}"))?;
            format!("revoke the token {name}, which may {}", token.words(&token.may))
        }
        other => unreachable!("{other:?} is not among the commands with this option"),
    })
}

async fn of_collection(command: Collection, client: &Client) -> Result<String, Error> {
    let settings = async |name: &CollectionName| client.settings(name, None).await;
    Ok(match command {
        Collection::Delete { collection, .. } => {
            let counted = client.find(&collection, &Find::all().count(), Consistency::Linearizable).await?.into_count();
            let count = counted.map_err(|problem| skerry_api::client::Error::Problem { problem })?.count;
            format!("delete {collection}, whose number of documents is {count}")
        }
        Collection::RemoveRule { collection } => {
            let rule = found(settings(&collection).await?.rule, format!("write rule of {collection}"))?;
            format!("stop {rule} from judging the writes to {collection}")
        }
        Collection::RemoveExpiry { collection } => {
            let rule = found(settings(&collection).await?.expiry, format!("expiry of {collection}"))?;
            format!("stop deleting the documents of {collection} {}", expiry::describe(&rule))
        }
        Collection::RemoveReviewers { collection } => {
            let role = found(settings(&collection).await?.reviewers, format!("role that reviews {collection}"))?;
            format!("let every writer discard the refused work of {collection}, and not only the role {role}")
        }
        other => unreachable!("{other:?} is not among the commands with this option"),
    })
}

async fn node(client: &Client, id: u64) -> Result<String, Error> {
    let member = client.cluster().await?.members.into_iter().find(|member| member.id == NodeId::new(id));
    Ok(format!("node {id} at {}", found(member, format!("node {id}"))?.http))
}

fn found<T>(item: Option<T>, description: String) -> Result<T, Error> {
    item.ok_or(Error::Missing(description))
}
