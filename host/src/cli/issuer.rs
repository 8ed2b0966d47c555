//! `skerry issuer`: the identity providers whose tokens the cluster accepts.

use clap::Subcommand;
use serde_json::json;
use skerry_api::cli::{Error, Output, Table, patiently, plain};
use skerry_api::client::Client;
use skerry_api::issuers::{IssuerList, IssuerSpec};
use skerry_channel::rights::Right;
use skerry_model::TokenName;

#[derive(Debug, Clone, Subcommand)]
pub(super) enum Issuer {
    /// Accept the tokens of an identity provider, or replace its settings
    #[command(
        after_help = "Example:\n  skerry issuer add app --issuer https://login.example --audience skerry --may 'write:notes/{sub}/'"
    )]
    Add {
        /// Name of the issuer in this cluster. Its users are named NAME:SUB
        name: TokenName,
        /// The claim `iss` of its tokens
        #[arg(long, value_name = "URL")]
        issuer: String,
        /// URL of its keys [default: found by OpenID discovery]
        #[arg(long, value_name = "URL")]
        jwks: Option<String>,
        /// The claim `aud` must contain this
        #[arg(long)]
        audience: String,
        /// A right of each user. Its prefix can contain claims in braces. Repeat the option for more
        #[arg(long, required = true, value_name = "RIGHT")]
        may: Vec<Right>,
    },
    /// List the issuers, and whether their keys can be fetched
    #[command(after_help = "Example:\n  skerry issuer list")]
    List,
    /// Refuse the tokens of an issuer, and end the streams of its users
    #[command(after_help = "Example:\n  skerry issuer remove app")]
    Remove {
        /// Name of the issuer
        name: TokenName,
    },
}

impl Issuer {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        match self.clone() {
            Self::Add { name, issuer, jwks, audience, may } => {
                let spec = IssuerSpec { issuer, jwks, audience, may };
                patiently("fetching keys", client.set_issuer(&name, &spec)).await?;
                output.show(&json!({ "added": name }), |_| format!("the users of {name} can sign in"))?;
            }
            Self::List => output.show(&patiently("reading", client.issuers()).await?, table)?,
            Self::Remove { name } => {
                patiently("removing", client.remove_issuer(&name)).await?;
                output.show(&json!({ "removed": name }), |_| format!("removed issuer {name}"))?;
            }
        }
        Ok(())
    }
}

fn table(list: &IssuerList) -> String {
    let mut table = Table::new(&["NAME", "ISSUER", "AUDIENCE", "MAY", "KEYS", "STATE"]);
    for listed in &list.issuers {
        let IssuerSpec { issuer, audience, may, .. } = &listed.spec;
        let may = may.iter().map(Right::to_string).collect::<Vec<_>>().join(" ");
        let state = plain(listed.error.as_deref().unwrap_or("ok"));
        table.row([&listed.name, &plain(issuer), &plain(audience), &plain(&may), &listed.keys.len(), &state]);
    }
    table.to_string()
}
