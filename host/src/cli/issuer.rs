//! `skerry issuer`: the identity providers whose tokens the cluster accepts.

use bytesize::ByteSize;
use clap::Subcommand;
use serde_json::json;
use skerry_api::cli::sample::warn_of_selectors;
use skerry_api::cli::{Error, Output, Table, memory, patiently, plain};
use skerry_api::client::Client;
use skerry_api::issuers::IssuerSpec;
use skerry_api::selectors::{AllIssuers, IssuerRequest};
use skerry_channel::rights::{AnyRight, Requirement};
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
        /// The claim `aud` must contain this. Without it, --require must name client_id, azp, cid or appid
        #[arg(long, required_unless_present = "require")]
        audience: Option<String>,
        /// A claim that each token must have. Of several values for one claim, one is enough. The claims scope and scp must
        /// contain the value among their words
        #[arg(long, value_name = "CLAIM=VALUE")]
        require: Vec<Requirement>,
        /// A right of each user. Its prefix, its selector and the name after role: can contain claims in braces. Repeat the
        /// option for more
        #[arg(long, required = true, value_name = "RIGHT")]
        may: Vec<AnyRight>,
        /// Users with the same value of this claim are one tenant, and share one part of each node [default: each user is a tenant]
        #[arg(long, value_name = "CLAIM")]
        tenant_claim: Option<String>,
        /// The size of all attachments that one user may store, such as 2GiB [default: no limit]
        #[arg(long, value_name = "SIZE", value_parser = memory::size)]
        attachment_quota: Option<u64>,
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
            Self::Add { name, issuer, jwks, audience, require, may, tenant_claim, attachment_quota } => {
                let audience = audience.unwrap_or_default();
                let spec = IssuerRequest { issuer, jwks, audience, may, require, tenant_claim, attachment_quota };
                let before = patiently("reading", client.all_issuers()).await?;
                patiently("fetching keys", client.request_issuer(&name, &spec)).await?;
                for option in dropped_options(&before, &name, &spec) {
                    output.warn(&format!(
                        "the issuer {name} no longer has {option}: to keep it, repeat the command with it"
                    ));
                }
                warn_of_selectors(client, spec.may.iter().filter_map(AnyRight::scope), output).await;
                output.show(&json!({ "added": name }), |_| format!("the users of {name} can sign in"))?;
            }
            Self::List => output.show(&patiently("reading", client.all_issuers()).await?, table)?,
            Self::Remove { name } => {
                patiently("removing", client.remove_issuer(&name)).await?;
                output.show(&json!({ "removed": name }), |_| format!("removed issuer {name}"))?;
            }
        }
        Ok(())
    }
}

/// The restrictions that new settings take from an issuer, as options of `issuer add`.
fn dropped_options(before: &AllIssuers, name: &TokenName, new: &IssuerRequest) -> Vec<String> {
    let Some(old) = before.issuers.iter().find(|listed| listed.name == name.as_str()) else { return Vec::new() };
    let required = old.require.iter().filter(|it| !new.require.contains(it)).map(|it| format!("--require {it}"));
    let claim = old.tenant_claim.iter().filter(|_| new.tenant_claim.is_none()).map(|it| format!("--tenant-claim {it}"));
    let quota =
        old.attachment_quota.filter(|_| new.attachment_quota.is_none()).map(|it| format!("--attachment-quota {it}"));
    required.chain(claim).chain(quota).map(|option| plain(&option).to_string()).collect()
}

fn table(list: &AllIssuers) -> String {
    let mut table = Table::new(&["NAME", "ISSUER", "AUDIENCE", "MAY", "KEYS", "STATE", "REQUIRES", "TENANT", "QUOTA"]);
    for listed in &list.issuers {
        let IssuerSpec { issuer, audience, may, .. } = &listed.spec;
        let (may, audience) = (listed.words(may), if audience.is_empty() { "-" } else { audience });
        let required = Vec::from_iter(listed.require.iter().map(Requirement::to_string)).join(" ");
        let required = plain(if required.is_empty() { "-" } else { &required });
        let state = plain(listed.error.as_deref().unwrap_or("ok"));
        table.row([
            &listed.name,
            &plain(issuer),
            &plain(audience),
            &plain(&may),
            &listed.keys.len(),
            &state,
            &required,
            &plain(listed.tenant_claim.as_deref().unwrap_or("-")),
            &listed.attachment_quota.map_or_else(|| "-".to_owned(), |bytes| ByteSize(bytes).to_string()),
        ]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_restrictions_that_are_gone_are_named() {
        let spec = json!({ "issuer": "https://id.example", "audience": "skerry", "may": ["read"] });
        let listed = json!({
            "name": "app", "spec": spec, "keys": [], "require": ["scope=sync"], "tenant_claim": "org", "attachment_quota": 7,
        });
        let before = serde_json::from_value(json!({ "issuers": [listed] })).unwrap();
        let new = IssuerRequest { attachment_quota: Some(8), ..serde_json::from_value(spec).unwrap() };
        let dropped = |name: &str| dropped_options(&before, &name.parse().unwrap(), &new);
        assert_eq!(dropped("app"), ["--require scope=sync", "--tenant-claim org"]);
        assert!(dropped("other").is_empty());
    }
}
