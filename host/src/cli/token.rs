//! `skerry token`: create, list, explain and revoke tokens.

use std::path::PathBuf;

use clap::Subcommand;
use skerry_api::cli::sample::warn_of_selectors;
use skerry_api::cli::{self, Output, Remote, Source, list_tokens, patiently, plain};
use skerry_api::client::Client;
use skerry_api::selectors::{TokenExplanation, TokenRequest};
use skerry_channel::enrolment::{EdgeNames, EnrolmentToken, check_cores};
use skerry_channel::rights::AnyRight;
use skerry_model::TokenName;
use skerry_model::env::{Clock as _, SystemClock, SystemRandom};

/// The longest content of `--secret-file`, in bytes.
const SECRET_BYTES_MAX: usize = 1 << 10;
/// The longest token of an identity provider that `explain` reads, in bytes.
const JWT_BYTES_MAX: usize = 64 << 10;

/// Tokens, with which people and programs use guarded nodes
#[derive(Debug, Clone, Subcommand)]
pub(super) enum Token {
    /// Create a token and print it. It cannot be shown again
    #[command(after_help = "Example:\n  skerry token create dashboard --may monitor --days 365")]
    Create {
        /// Name of the token
        #[arg(required_unless_present = "enrol")]
        name: Option<TokenName>,
        /// What its owner may do: read, write, read:COLLECTION[/PREFIX], write:COLLECTION[/PREFIX], monitor, peer or
        /// admin. COLLECTION:FIELD=VALUE or COLLECTION:$number(FIELD)=7 selects by content, also after assign:. role:NAME is for write rules. Repeat
        /// the option for more rights
        #[arg(long, required = true, value_name = "RIGHT")]
        may: Vec<AnyRight>,
        /// Number of days after which the token expires [default: it does not expire]
        #[arg(long, value_name = "DAYS", value_parser = cli::values::token_days)]
        days: Option<u32>,
        /// File with a token that was created before, for automated set-ups
        #[arg(long, value_name = "FILE", conflicts_with = "enrol")]
        secret_file: Option<PathBuf>,
        /// Print an enrolment token instead, for `skerry-edge enrol`. It gives an edge this name, and the rights in --may. A
        /// name such as shop-* is for several edges
        #[arg(long, value_name = "EDGE")]
        enrol: Option<EdgeNames>,
        /// Number of edges that the enrolment token is for [default: 1]
        #[arg(long, value_name = "COUNT", requires = "enrol", value_parser = clap::value_parser!(u32).range(1..))]
        uses: Option<u32>,
        /// Let the edge take a name that belongs to another key. The edge makes a new key
        #[arg(long, requires = "enrol")]
        replace_key: bool,
        /// URL of a core node, as the edge will reach it. Repeat the option for more nodes [default: the addresses
        /// of all nodes, or --url if it names a proxy that terminates TLS]
        #[arg(long, value_name = "URL", requires = "enrol")]
        core: Vec<String>,
    },
    /// List all tokens, without their secrets
    #[command(visible_alias = "ls", after_help = "Example:\n  skerry token list")]
    List,
    /// Say which rights a token gets, and why. This also works for the tokens of users
    #[command(after_help = "Example:\n  skerry token explain @ann.jwt")]
    Explain {
        /// @FILE with the token, or - for standard input
        #[arg(value_name = "TOKEN")]
        explained: String,
    },
    /// Revoke a token: every node refuses it from now on
    #[command(after_help = "Example:\n  skerry token revoke dashboard")]
    Revoke {
        /// Name of the token
        name: TokenName,
    },
}

impl Token {
    pub(super) async fn run(&self, remote: &Remote, client: &Client, output: Output) -> Result<(), cli::Error> {
        match self {
            Self::Create { name, may, days, secret_file, enrol, uses, replace_key, core } => {
                let secret = secret_file.clone().map(|path| Source::File(path).read(SECRET_BYTES_MAX)).transpose()?;
                let secret = secret.map(|bytes| String::from_utf8_lossy(&bytes).trim_end().to_owned());
                let created_ms = SystemClock.now_ms();
                // Made here, so that the enrolment token can contain it.
                let for_edges = enrol.clone().map(|names| (names, skerry_channel::token::Token::new(&SystemRandom)));
                let secret = secret.or_else(|| for_edges.as_ref().map(|(_, secret)| secret.reveal()));
                let name = name.clone().or_else(|| enrol.as_ref().map(|names| names.token_name(created_ms)));
                let wanted = TokenRequest {
                    name: name.expect("the arguments have a name or --enrol"),
                    may: may.clone(),
                    days: *days,
                    secret,
                    enrol: enrol.clone(),
                    uses: *uses,
                    replace_key: *replace_key,
                };
                // A mistake in the options must not leave a token at the core.
                let token = match for_edges {
                    Some((names, secret)) => {
                        let (cores, authority) = cores_for_edges(remote, client, core, output).await?;
                        Some(EnrolmentToken { cores, authority, names, created_ms, replaces_key: *replace_key, secret })
                    }
                    None => None,
                };
                let mut created = patiently("creating", client.request_token(&wanted)).await?;
                warn_of_selectors(client, may.iter().filter_map(AnyRight::scope), output).await;
                created.plain.secret = token.map_or(created.plain.secret, |token| token.reveal());
                Ok(output.show(&created, |created| created.secret.clone())?)
            }
            Self::List => list_tokens(client, output).await,
            Self::Explain { explained } => {
                let token = String::from_utf8_lossy(&Source::from(explained.clone()).read(JWT_BYTES_MAX)?).into_owned();
                Ok(output.show(&patiently("asking", client.explain_token(token)).await?, explanation)?)
            }
            Self::Revoke { name } => {
                patiently("revoking", client.revoke_token(name)).await?;
                Ok(output.line(&format!("revoked token {name}"))?)
            }
        }
    }
}

fn explanation(TokenExplanation { sender, refusal, may, reasons }: &TokenExplanation) -> String {
    let mut lines = Vec::from_iter(refusal.iter().map(|refusal| format!("refused: {refusal}")));
    if let Some(sender) = sender {
        let may = Vec::from_iter(may.iter().map(AnyRight::to_string)).join(" ");
        lines
            .extend([format!("accepted: {sender}"), format!("may: {}", if may.is_empty() { "nothing" } else { &may })]);
    }
    Vec::from_iter(lines.iter().chain(reasons).map(|line| plain(line))).join("\n")
}

/// The URLs and the authority for an enrolment token. `named` are the URLs of `--core`.
async fn cores_for_edges(
    remote: &Remote,
    client: &Client,
    named: &[String],
    output: Output,
) -> Result<(Vec<String>, Option<String>), cli::Error> {
    let cores = if named.is_empty() { urls_for_edges(client).await? } else { named.to_vec() };
    let uses_tls = !with_tls(&cores).is_empty();
    let authority = remote.authority()?.filter(|_| uses_tls);
    check_cores(&cores, authority.as_deref())?;
    if named.is_empty() {
        output.note(&format!("the edge will connect to {}; --core names other URLs", cores.join(", ")));
    }
    if authority.is_none() && uses_tls {
        let note = "the edge will only trust certificates of public authorities: if an authority of your own signs those of \
                    the core, repeat this with --ca";
        output.note(note);
    }
    Ok((cores, authority))
}

/// The URLs of the nodes that speak TLS. If there are none, the URLs of a proxy with TLS that the client uses, or else
/// those of all nodes.
async fn urls_for_edges(client: &Client) -> Result<Vec<String>, cli::Error> {
    let members: Vec<_> = client.cluster().await?.members.into_iter().map(|member| member.http).collect();
    let secured = [&members, client.nodes()].map(with_tls).into_iter().find(|urls| !urls.is_empty());
    Ok(secured.unwrap_or(members))
}

fn with_tls(urls: &[String]) -> Vec<String> {
    urls.iter().filter(|url| url.starts_with("https:")).cloned().collect()
}
