//! `skerry console`: a link that signs in to the console.

use std::io::{IsTerminal, stdout};

use clap::Args;
use serde_json::json;
use skerry_api::bodies::ConsoleTicket;
use skerry_api::cli::{self, Output, Remote, patiently};
use skerry_api::client::Client;

/// Print a link to the web console, and open it. The link signs in with the rights of your token
#[derive(Debug, Clone, Args)]
pub(super) struct Console {
    /// Only print the link. Use this on a shared machine, whose other users can see the arguments of a browser
    #[arg(long)]
    no_open: bool,
}

impl Console {
    pub(super) async fn run(&self, remote: &Remote, client: &Client, output: Output) -> Result<(), cli::Error> {
        let ConsoleTicket { ticket, expires_in_ms, url } = patiently("asking", client.console_ticket()).await?;
        let (asked, is_socket) = (client.preferred(), remote.is_socket());
        let base = url.as_ref().filter(|_| is_socket).unwrap_or(asked).trim_end_matches('/');
        // A node that answers without a token is open, and needs no ticket.
        let link = if is_socket || remote.token()?.is_some() {
            output.note(&format!("for {} seconds, anybody with this link can sign in as you", expires_in_ms / 1_000));
            format!("{base}/#ticket={ticket}")
        } else {
            format!("{base}/")
        };
        output.show(&json!({ "url": link }), |_| link.clone())?;
        if !self.no_open && stdout().is_terminal() && has_desktop() && open::that_detached(&link).is_err() {
            output.note("no browser could be started: open the link yourself");
        }
        Ok(())
    }
}

fn has_desktop() -> bool {
    !cfg!(target_os = "linux") || ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some())
}
