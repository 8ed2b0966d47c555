//! `skerry-edge token`: create, list and revoke the tokens of an edge.

use clap::Subcommand;
use skerry_api::bodies::{NewToken, TokenCreated};
use skerry_api::cli::{self, Output, list_tokens, patiently};
use skerry_api::client::Client;
use skerry_channel::rights::{AnyRight, BadRight, Right};
use skerry_model::TokenName;

use super::Error;

#[derive(Debug, Subcommand)]
pub(super) enum Token {
    /// Create a token and print it. It cannot be shown again
    #[command(
        after_help = "Example:\n  skerry-edge token create till --may write:orders --url unix:skerry-edge-data/admin.sock"
    )]
    Create {
        /// Name of the token
        name: TokenName,
        /// What its owner may do at this edge: read, write, read:COLLECTION[/PREFIX], write:COLLECTION[/PREFIX], monitor
        /// or admin. Repeat the option for more rights
        #[arg(long, required = true, value_name = "RIGHT", value_parser = right)]
        may: Vec<Right>,
        /// Number of days after which the token expires [default: it does not expire]
        #[arg(long, value_name = "DAYS", value_parser = cli::values::token_days)]
        days: Option<u32>,
    },
    /// List all tokens, without their secrets
    #[command(visible_alias = "ls", after_help = "Example:\n  skerry-edge token list")]
    List,
    /// Revoke a token: this edge refuses it from now on
    #[command(after_help = "Example:\n  skerry-edge token revoke till")]
    Revoke {
        /// Name of the token
        name: TokenName,
        /// Change nothing, and say what would happen
        #[arg(long)]
        dry_run: bool,
    },
}

fn right(text: &str) -> Result<Right, String> {
    match text.parse::<AnyRight>() {
        Ok(right) if !right.is_plain() => Err("the tokens of an edge have no roles and no selectors".to_owned()),
        _ => text.parse().map_err(|error: BadRight| error.to_string()),
    }
}

impl Token {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        match self {
            Self::Create { name, may, days } => {
                let (name, may, days) = (name.clone(), may.clone(), *days);
                let wanted = NewToken { name, may, days, secret: None, enrol: None, uses: None, replace_key: false };
                let created = patiently("creating", client.create_token(&wanted)).await?;
                Ok(output.show(&created, |created: &TokenCreated| created.secret.clone())?)
            }
            Self::List => Ok(list_tokens(client, output).await?),
            Self::Revoke { name, dry_run: true } => {
                if client.tokens().await?.tokens.iter().all(|token| token.name != *name) {
                    return Err(Error::NoToken(name.to_string()));
                }
                Ok(output.would(&format!("revoke the token {name}"))?)
            }
            Self::Revoke { name, dry_run: false } => {
                patiently("revoking", client.revoke_token(name)).await?;
                Ok(output.line(&format!("revoked token {name}"))?)
            }
        }
    }
}
