//! `skerry collection`: collections and their policies.

use std::io::{self, IsTerminal, Write};
use std::pin::pin;

use bytesize::ByteSize;
use clap::{Args, Subcommand};
use futures::{StreamExt, TryStreamExt};
use skerry_api::bodies::{self, CollectionSpec};
use skerry_api::cli::transfer::bulk::{BulkChange, BulkMode};
use skerry_api::cli::transfer::matches::Matches;
use skerry_api::cli::{Output, Source, Table, complete, list_collections, patiently, short, values};
use skerry_api::client::{self, Client};
use skerry_api::lifecycle::{CollectionSize, ExpiryStatus};
use skerry_api::rules::{RuleCandidate, RuleTrial};
use skerry_api::settings::Settings;
use skerry_channel::rights::AnyRight;
use skerry_model::automerge_id::Inbox;
use skerry_model::limits::TEMPLATE_BYTES_MAX;
use skerry_model::policy::Policy;
use skerry_model::problem::ProblemKind;
use skerry_model::request::Consistency;
use skerry_model::{CollectionName, Origin, PluginName, document};

use super::digest::{self, PolicyText};
use super::{bulk, expiry};

/// The most documents that are counted before a collection is deleted.
const COUNTED_MAX: usize = 10_000;

/// Collections
#[derive(Debug, Clone, Subcommand)]
pub(super) enum Collection {
    #[command(after_help = "Example:\n  skerry collection create stock --policy plugin:stock")]
    Create(Create),
    /// List the collections
    #[command(alias = "ls", after_help = "Example:\n  skerry collection list")]
    List,
    /// Show a collection
    #[command(after_help = "Example:\n  skerry collection show stock")]
    Show {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
    },
    /// Change the policy of a collection
    #[command(after_help = "Example:\n  skerry collection set-policy stock lww")]
    SetPolicy {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
        /// The new policy: strict, lww, json, counter, set, plugin:NAME or plugin:NAME@DIGEST
        policy: PolicyText,
    },
    /// Let a deployed plugin judge all later writes to a collection
    #[command(after_help = "Example:\n  skerry collection set-rule orders orders-rule --dry-run")]
    SetRule {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
        /// Name of the plugin
        #[arg(add = complete::plugins())]
        plugin: PluginName,
        /// Change nothing, and list the recent writes that the rule would have refused. Fails if there are any
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove the write rule of a collection
    #[command(after_help = "Example:\n  skerry collection remove-rule orders")]
    RemoveRule {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
    },
    #[command(after_help = "Example:\n  skerry collection set-expiry orders --field closed_at --after 365d")]
    SetExpiry(expiry::SetExpiry),
    /// Remove the expiry of a collection. Its index stays
    #[command(after_help = "Example:\n  skerry collection remove-expiry orders")]
    RemoveExpiry {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
    },
    /// Let only one role, administrators and the writer discard the refused work of a collection
    #[command(after_help = "Example:\n  skerry collection set-reviewers orders office")]
    SetReviewers {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
        /// Name of the role, as in the right role:ROLE
        role: String,
    },
    /// Let everybody who may write a document discard its refused work
    #[command(after_help = "Example:\n  skerry collection remove-reviewers orders")]
    RemoveReviewers {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
    },
    /// Count the documents and bytes of collections, and the entries and bytes of their indexes
    #[command(after_help = "Example:\n  skerry collection sizes")]
    Sizes {
        /// Names of the collections [default: all]
        #[arg(add = complete::collections())]
        collections: Vec<CollectionName>,
    },
    /// Delete all documents of a collection, and keep its settings. Asks first at a terminal
    #[command(after_help = "Example:\n  skerry collection empty drafts --dry-run")]
    Empty {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
        /// Write nothing: count the documents, and show the first ones
        #[arg(long)]
        dry_run: bool,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
    /// Copy a collection with its documents, policy, schema, write rule, indexes, expiry and reviewers
    #[command(after_help = "Example:\n  skerry collection copy orders orders-test")]
    Copy {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
        /// Name of the copy
        to: CollectionName,
        /// Write nothing: count the documents, and show the first ones
        #[arg(long)]
        dry_run: bool,
    },
    /// Hand a collection over to a linked cluster, which then decides about it and takes its strict writes
    #[command(after_help = "Example:\n  skerry collection set-home stock munich")]
    SetHome {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
        /// Name of the cluster
        home: Origin,
    },
    /// Delete a collection with all its documents. Asks first if it has any
    #[command(after_help = "Example:\n  skerry collection delete stock")]
    Delete {
        /// Name of the collection
        #[arg(add = complete::collections())]
        collection: CollectionName,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
}

/// Create a collection
#[derive(Debug, Clone, Args)]
pub(super) struct Create {
    /// Name of the collection
    collection: CollectionName,
    /// How concurrent writes are resolved: strict, lww, json, counter, set, plugin:NAME or plugin:NAME@DIGEST
    #[arg(long, default_value = "strict")]
    policy: PolicyText,
    /// Initial content of every document: JSON, @FILE, or - for standard input
    #[arg(long, value_name = "JSON")]
    template: Option<Source>,
    /// A text field in which concurrent edits merge by lines and words, such as notes or /report/body; repeat the option for each
    /// field
    #[arg(long, value_name = "POINTER", value_parser = values::pointer)]
    text: Vec<String>,
    /// Write the decisions about conflicts back to the documents as ordinary changes. This ends the conflicts, and
    /// Automerge clients show the same content as the core
    #[arg(long)]
    settle: bool,
    /// Accept new documents that Automerge clients create, under keys that begin with this prefix
    #[arg(long, value_name = "PREFIX")]
    inbox: Option<Inbox>,
    /// Keep the collection in this cluster. Otherwise all linked clusters get it
    #[arg(long)]
    local: bool,
    /// Let only this role, administrators and the writer discard refused work
    #[arg(long, value_name = "ROLE", value_parser = role)]
    reviewers: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error(transparent)]
    Bulk(#[from] bulk::Error),
    #[error(transparent)]
    Digest(#[from] digest::Error),
    #[error(transparent)]
    List(skerry_api::cli::Error),
    #[error("nothing was deleted: {name} has {documents}; use --yes to delete them without a question")]
    NotConfirmed { name: CollectionName, documents: String },
    #[error("nothing was deleted")]
    Declined,
    #[error("the template: {0}")]
    Source(#[from] skerry_api::cli::Error),
    #[error("the template: {0}")]
    Template(#[from] document::Error),
    #[error(
        "the collection {name} already exists with other settings (policy {policy}): see skerry collection show {name}"
    )]
    Exists { name: CollectionName, policy: Policy },
    #[error("the rule would have refused {refused} of {checked} writes; nothing was changed")]
    WouldRefuse { refused: u64, checked: u64 },
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

impl Collection {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        match self {
            Self::Create(create) => {
                let created = patiently("creating", create.run(client)).await?;
                if let Some(role) = &create.reviewers {
                    patiently("changing", client.set_reviewers(&create.collection, Some(role))).await?;
                }
                output.show(&created, |created| format!("created {}", created.name))?;
            }
            Self::List => list_collections(client, output).await.map_err(Error::List)?,
            Self::Show { collection } => {
                let found = patiently("reading", client.collection(collection)).await?;
                // The commands `schema` and `index` show the others.
                let Settings { rule, expiry, reviewers, options: _, schema: _, indexes: _ } =
                    patiently("reading", client.settings(collection, None)).await?;
                let expiry = match expiry {
                    Some(_) => patiently("reading", client.expiry(collection)).await?,
                    None => ExpiryStatus::default(),
                };
                output.show(&Shown { collection: found, rule, expiry, reviewers }, show)?;
            }
            Self::SetPolicy { collection, policy } => {
                let policy = policy.resolve(client).await?;
                let changed = patiently("changing", set_policy(client, collection, &policy)).await?;
                let sentence =
                    |changed: &bodies::Collection| format!("{collection} has policy {}", changed.spec.policy);
                output.show(&changed, sentence)?;
            }
            Self::SetRule { collection, plugin, dry_run: true } => {
                let candidate = RuleCandidate { plugin: plugin.clone(), component: None };
                let trial = patiently("trying", client.try_rule(collection, &candidate)).await?;
                output.show(&trial, |trial| refused_writes(collection, trial))?;
                if trial.refused > 0 {
                    return Err(Error::WouldRefuse { refused: trial.refused, checked: trial.checked });
                }
            }
            Self::SetRule { collection, plugin, dry_run: false } => {
                patiently("changing", client.set_rule(collection, plugin)).await?;
                let set = serde_json::json!({ "collection": collection, "rule": plugin });
                output.show(&set, |_| format!("{plugin} judges the writes to {collection}"))?;
            }
            Self::RemoveRule { collection } => {
                patiently("changing", client.remove_rule(collection)).await?;
                let removed = serde_json::json!({ "collection": collection, "rule": null });
                output.show(&removed, |_| format!("{collection} has no write rule"))?;
            }
            Self::SetExpiry(command) => command.run(client, output).await?,
            Self::RemoveExpiry { collection } => {
                patiently("changing", client.set_expiry(collection, None)).await?;
                output.show(&ExpiryStatus::default(), |_| format!("{collection} has no expiry"))?;
            }
            Self::SetReviewers { collection, role } => {
                patiently("changing", client.set_reviewers(collection, Some(role))).await?;
                let set = serde_json::json!({ "collection": collection, "reviewers": role });
                output.show(&set, |_| format!("the role {role} reviews the refused work of {collection}"))?;
            }
            Self::RemoveReviewers { collection } => {
                patiently("changing", client.set_reviewers(collection, None)).await?;
                let removed = serde_json::json!({ "collection": collection, "reviewers": null });
                output.show(&removed, |_| format!("{collection} has no reviewers"))?;
            }
            Self::Sizes { collections } => {
                output.show(&patiently("counting", sizes(client, collections)).await?, |all| show_sizes(all))?
            }
            Self::Empty { collection, dry_run, yes } => {
                if !yes && !dry_run && is_declined(&format!("Delete all documents of {collection}?"))? {
                    return Err(Error::Declined);
                }
                let emptied = BulkChange::Delete
                    .run(Matches { client, collection }, &serde_json::json!({}), BulkMode::of_user(*dry_run), output)
                    .await;
                emptied.map_err(bulk::Error::from)?;
            }
            Self::Copy { collection, to, dry_run } => {
                bulk::copy(Matches { client, collection }, to, *dry_run, output).await?
            }
            Self::SetHome { collection, home } => {
                let changed = patiently("changing", client.set_home(collection, home.clone())).await?;
                output.show(&changed, |_| format!("{home} is the home of {collection}"))?;
            }
            Self::Delete { collection, yes } => {
                if !yes {
                    confirm(client, collection).await?;
                }
                patiently("deleting", client.delete_collection(collection)).await?;
                let deleted = serde_json::json!({ "deleted": collection });
                output.show(&deleted, |_| format!("deleted {collection}"))?;
            }
        }
        Ok(())
    }
}

impl Create {
    /// Looks for the collection first, because a PUT would change the settings of an existing one.
    async fn run(&self, client: &Client) -> Result<bodies::Collection, Error> {
        let template = match &self.template {
            Some(template) => Some(document::parse(&template.read_json(TEMPLATE_BYTES_MAX)?)?),
            None => None,
        };
        let (policy, text) = (self.policy.resolve(client).await?, self.text.clone());
        let spec = CollectionSpec {
            policy,
            template,
            text,
            settle: self.settle,
            inbox: self.inbox.clone(),
            local: self.local,
        };
        match client.collection(&self.collection).await {
            Ok(found) if found.spec == spec => Ok(found),
            Ok(found) => Err(Error::Exists { name: found.name, policy: found.spec.policy }),
            Err(error) if error.problem().is_some_and(|problem| problem.kind == ProblemKind::CollectionNotFound) => {
                Ok(client.put_collection(&self.collection, &spec).await?)
            }
            Err(error) => Err(error.into()),
        }
    }
}

async fn set_policy(
    client: &Client,
    collection: &CollectionName,
    policy: &Policy,
) -> Result<bodies::Collection, client::Error> {
    let spec = client.collection(collection).await?.spec;
    client.put_collection(collection, &CollectionSpec { policy: policy.clone(), ..spec }).await
}

/// Asks whether the documents of a collection may be deleted. An empty collection needs no question.
async fn confirm(client: &Client, name: &CollectionName) -> Result<(), Error> {
    let mut all = pin!(client.scan_all(name, "", Consistency::Linearizable).take(COUNTED_MAX + 1));
    let mut count = 0;
    while patiently("counting", all.try_next()).await?.is_some() {
        count += 1;
    }
    let documents = match count {
        0 => return Ok(()),
        1 => "1 document".to_owned(),
        count if count > COUNTED_MAX => format!("more than {COUNTED_MAX} documents"),
        count => format!("{count} documents"),
    };
    match is_confirmed(&format!("{name} has {documents}. Delete them for good?"))? {
        true => Ok(()),
        false => Err(Error::NotConfirmed { name: name.clone(), documents }),
    }
}

/// `false` without a terminal.
pub(super) fn is_confirmed(question: &str) -> io::Result<bool> {
    let mut answer = String::new();
    if io::stdin().is_terminal() {
        write!(io::stderr(), "{question} [y/N] ")?;
        io::stdin().read_line(&mut answer)?;
    }
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

/// For a command that scripts may run without `--yes`: it asks only if a person sees the question and can answer.
pub(super) fn is_declined(question: &str) -> io::Result<bool> {
    Ok(io::stdin().is_terminal()
        && io::stdout().is_terminal()
        && io::stderr().is_terminal()
        && !is_confirmed(question)?)
}

async fn sizes(client: &Client, names: &[CollectionName]) -> Result<Vec<CollectionSize>, client::Error> {
    let names = match names {
        [] => client.collections().await?.collections.into_iter().map(|known| known.name).collect(),
        names => names.to_vec(),
    };
    futures::stream::iter(&names).then(|name| client.size(name)).try_collect().await
}

fn show_sizes(all: &[CollectionSize]) -> String {
    let mut table = Table::new(&["COLLECTION", "INDEX", "COUNT", "SIZE"]);
    for CollectionSize { name, documents, bytes, indexes } in all {
        table.row([name, &"-", documents, &ByteSize(*bytes)]);
        indexes.iter().for_each(|index| table.row([name, &index.name, &index.entries, &ByteSize(index.bytes)]));
    }
    table.to_string()
}

/// The result of a rule's dry run as text.
pub(super) fn refused_writes(collection: &CollectionName, trial: &RuleTrial) -> String {
    let which = if trial.complete { "all" } else { "the newest" };
    let summary = format!(
        "{collection}: the rule would have refused {} of {which} {} writes in the history",
        trial.refused, trial.checked
    );
    if trial.examples.is_empty() {
        return summary;
    }
    let mut table = Table::new(&["TIME", "KEY", "WRITER", "ROLES", "REASON"]);
    for write in &trial.examples {
        let time = jiff::Timestamp::from_millisecond(write.time).map(|time| format!("{time:.0}")).unwrap_or_default();
        table.row([&time, &write.key, &write.writer, &write.roles.join(","), &write.reason]);
    }
    format!("{summary}\n{table}")
}

#[derive(serde::Serialize)]
struct Shown {
    #[serde(flatten)]
    collection: bodies::Collection,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<PluginName>,
    #[serde(flatten)]
    expiry: ExpiryStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    reviewers: Option<String>,
}

/// A wrong name must not leave a new collection without its reviewers.
fn role(name: &str) -> Result<String, String> {
    format!("role:{name}").parse::<AnyRight>().map(|_| name.to_owned()).map_err(|error| error.to_string())
}

fn show(Shown { collection, rule, expiry, reviewers }: &Shown) -> String {
    let mut table = Table::default();
    table.row([&"collection", &collection.name]);
    table.row([&"policy", &collection.spec.policy]);
    if let Some(home) = &collection.home {
        table.row([&"home", home]);
    }
    if collection.spec.local {
        table.row([&"local", &"linked clusters do not get it"]);
    }
    if let Some(digest) = &collection.plugin {
        table.row([&"plugin", &short(digest)]);
    }
    if let Some(rule) = rule {
        table.row([&"write rule", rule]);
    }
    if let Some(rule) = &expiry.expiry {
        let paused = expiry.paused.as_ref().map(|reason| format!("; paused, because {reason}"));
        let waiting = expiry.waiting.map(|count| format!("; {count} overdue, waiting for a person"));
        table.row([&"expiry", &(expiry::describe(rule) + &paused.or(waiting).unwrap_or_default())]);
    }
    if let Some(count) = expiry.skipped {
        table.row([
            &"warning",
            &format!("the expiry skips {count} overdue, whose time is not in UTC: set it again to delete them"),
        ]);
    }
    if let Some(role) = reviewers {
        table.row([&"reviewers", role]);
    }
    if let Some(template) = &collection.spec.template {
        table.row([&"template", &serde_json::Value::Object(template.clone())]);
    }
    if collection.spec.settle {
        table.row([&"settle", &"decisions are written back to the documents"]);
    }
    for pointer in &collection.spec.text {
        table.row([&"text", pointer]);
    }
    table.to_string()
}
