//! `skerry-edge subscription`: shows and changes which documents a running edge holds.

use clap::{Args, Subcommand};
use skerry_api::bodies::{All, Holds, SubscriptionBody};
use skerry_api::cli::Output;
use skerry_api::cli::sample::warn_of_selectors;
use skerry_api::client::Client;
use skerry_channel::selection::{BadSelection, Scope};

use super::Error;

/// Which documents the edge holds.
#[derive(Debug, Subcommand)]
pub(super) enum Holding {
    /// Show what the edge holds
    #[command(after_help = "Example:\n  skerry-edge subscription show")]
    Show,
    /// Hold only these collections, or parts of them
    #[command(after_help = "Example:\n  skerry-edge subscription set items orders/eu-")]
    Set(Set),
    /// Hold more collections, or parts of them
    #[command(after_help = "Example:\n  skerry-edge subscription add orders:status=open")]
    Add(Entries),
    /// Stop holding collections, or parts of them. Their documents are deleted once all changes made here are sent
    #[command(after_help = "Example:\n  skerry-edge subscription remove items --dry-run")]
    Remove(Entries),
}

#[derive(Debug, Args)]
pub(super) struct Set {
    /// A collection, or a part of it: orders/eu- by keys, orders:status=open by fields
    #[arg(
        value_name = "COLLECTION[/PREFIX]",
        required_unless_present = "all",
        conflicts_with = "all",
        value_parser = held_alone
    )]
    entries: Vec<Scope>,
    /// All documents, also in collections that are created later
    #[arg(long)]
    all: bool,
    /// Change nothing, and show what the edge would hold
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub(super) struct Entries {
    /// A collection, or a part of it: orders/eu- by keys, orders:status=open by fields
    #[arg(value_name = "COLLECTION[/PREFIX]", required = true)]
    entries: Vec<Scope>,
    /// Change nothing, and show what the edge would hold
    #[arg(long)]
    dry_run: bool,
}

impl Holding {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let wanted = match self {
            Self::Show => return Ok(output.show(&client.subscription().await?, people)?),
            Self::Set(Set { all: true, .. }) => Holds::All(All::All),
            Self::Set(Set { entries, .. }) => Holds::Only(names(entries)),
            Self::Add(Entries { entries, .. }) => match client.subscription().await?.subscription {
                Holds::All(all) => Holds::All(all),
                Holds::Only(held) => Holds::Only([held, names(entries)].concat()),
            },
            Self::Remove(Entries { entries, .. }) => match client.subscription().await?.subscription {
                Holds::All(_) => return Err(Error::HoldsAll),
                Holds::Only(held) => {
                    let removed = names(entries);
                    if let Some(missing) = removed.iter().find(|entry| !held.contains(entry)) {
                        return Err(Error::NotHeld { entry: missing.clone(), held: held.join(", ") });
                    }
                    Holds::Only(held.into_iter().filter(|entry| !removed.contains(entry)).collect())
                }
            },
        };
        let wanted = SubscriptionBody { subscription: wanted };
        if let Self::Set(Set { entries, .. }) | Self::Add(Entries { entries, .. }) = self {
            warn_of_selectors(client, entries.clone(), output).await;
        }
        if let Self::Set(Set { dry_run: true, .. })
        | Self::Add(Entries { dry_run: true, .. })
        | Self::Remove(Entries { dry_run: true, .. }) = self
        {
            return Ok(output.would(&format!("hold {}", people(&wanted).replace('\n', ", ")))?);
        }
        Ok(output.show(&client.subscribe(&wanted).await?, people)?)
    }
}

/// Rejects the bare word `all`. The user probably means `--all`; a collection named `all` would replace everything else
/// that the edge holds.
fn held_alone(text: &str) -> Result<Scope, String> {
    if text == "all" {
        return Err("use --all to hold everything, or all/ for the collection named all".to_owned());
    }
    text.parse().map_err(|error: BadSelection| error.to_string())
}

fn names(entries: &[Scope]) -> Vec<String> {
    entries.iter().map(ToString::to_string).collect()
}

fn people(body: &SubscriptionBody) -> String {
    match &body.subscription {
        Holds::All(_) => "everything".to_owned(),
        Holds::Only(entries) if entries.is_empty() => "nothing".to_owned(),
        Holds::Only(entries) => entries.join("\n"),
    }
}
