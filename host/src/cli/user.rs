//! `skerry user`: blocks the users of issuers.

use clap::Subcommand;
use serde_json::json;
use skerry_api::cli::{Error, Output, Table, patiently, plain, utc};
use skerry_api::client::Client;
use skerry_api::users::BlockedUsers;

#[derive(Debug, Clone, Subcommand)]
pub(super) enum User {
    /// Refuse all tokens and tickets of a user, and end the user's streams
    #[command(after_help = "Example:\n  skerry user block app:ann")]
    Block {
        /// The name of the issuer and the claim sub, as `skerry replica list` and `skerry history` show them
        #[arg(value_name = "ISSUER:SUB")]
        user: String,
    },
    /// Admit a blocked user again. The user's edges then send what they have written meanwhile
    #[command(after_help = "Example:\n  skerry user unblock app:ann")]
    Unblock {
        /// The name of the issuer and the claim sub
        #[arg(value_name = "ISSUER:SUB")]
        user: String,
    },
    /// List the blocked users. Only the identity providers know all users
    #[command(after_help = "Example:\n  skerry user list")]
    List,
}

impl User {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        match self {
            Self::Block { user } => {
                patiently("blocking", client.block_user(user)).await?;
                output.show(&json!({ "blocked": user }), |_| format!("blocked the user {}", plain(user)))?;
            }
            Self::Unblock { user } => {
                patiently("unblocking", client.unblock_user(user)).await?;
                output.show(&json!({ "unblocked": user }), |_| format!("unblocked the user {}", plain(user)))?;
            }
            Self::List => output.show(&patiently("reading", client.blocked_users()).await?, table)?,
        }
        Ok(())
    }
}

fn table(blocked: &BlockedUsers) -> String {
    let mut table = Table::new(&["USER", "BLOCKED SINCE"]);
    for user in &blocked.users {
        table.row([&plain(&user.name), &utc(user.since)]);
    }
    table.to_string()
}
