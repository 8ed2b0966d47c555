//! `skerry attachments`.

use clap::Subcommand;
use skerry_api::attachments::bodies::{StoreChange, StoreStatus};
use skerry_api::cli::attachments::progress_bar;
use skerry_api::cli::{Error, Output, Table, patiently, plain};
use skerry_api::client::{self, Client};
use skerry_model::problem::{Problem, ProblemKind};

#[derive(Debug, Subcommand)]
pub(super) enum Attachments {
    /// Show where the attached files are, and count them
    #[command(after_help = "Example:\n  skerry attachments status")]
    Status,
    /// Set the store. To move to another one, copy its content there, run this, and copy again what has arrived meanwhile
    #[command(after_help = "Example:\n  skerry attachments store s3://bucket/files")]
    Store {
        /// file:///FOLDER for a folder that all nodes share, or s3://BUCKET/FOLDER, as for skerry backup archive
        #[arg(value_name = "URL")]
        store: String,
        /// Begin without the files, because the present store is lost
        #[arg(long)]
        empty: bool,
    },
    /// Read all files, and name those that the store has lost or damaged
    #[command(after_help = "Example:\n  skerry attachments verify")]
    Verify,
    /// Let a restored cluster delete unused and erased files again. The original cluster must no longer use the store
    #[command(after_help = "Example:\n  skerry attachments resume")]
    Resume,
}

impl Attachments {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), Error> {
        match self {
            Self::Status => {}
            Self::Store { store, empty } => {
                let change = if empty { StoreChange::Empty(store) } else { StoreChange::Url(store) };
                patiently("checking", client.change_attachment_store(&change)).await?
            }
            Self::Resume => client.change_attachment_store(&StoreChange::Resume(true)).await?,
            Self::Verify => {
                let files = verify(client, output).await?;
                return Ok(output
                    .show(&serde_json::json!({ "verified": files }), |_| format!("verified attachments: {files}"))?);
            }
        }
        Ok(output.show(&patiently("counting", client.attachment_store()).await?, describe)?)
    }
}

fn describe(status: &StoreStatus) -> String {
    let Some(url) = &status.url else { return "there are no attachments, and no store is set".to_owned() };
    let mut table = Table::default();
    table.row([&"store", url]);
    for (name, count) in [
        ("files", status.files),
        ("bytes", status.bytes),
        ("incomplete", status.incomplete),
        ("unnamed", status.unnamed),
    ] {
        table.row([&name, &count]);
    }
    if let Some(error) = &status.error {
        table.row([&"error", error]);
    }
    if status.is_paused {
        table.row([&"deletion", &"paused since a restore, until `skerry attachments resume`"]);
    }
    table.to_string()
}

pub(super) fn warn_of_default(status: &StoreStatus, output: Output) {
    if let Some(url) = status.url.as_ref().filter(|_| status.is_default) {
        output.warn(&plain(&format!(
            "the attachments are in the data folder, and no backup has them: copy {url} yourself"
        )));
    }
}

/// Returns the number of files.
pub(super) async fn verify(client: &Client, output: Output) -> Result<u64, client::Error> {
    let status = client.attachment_store().await?;
    warn_of_default(&status, output);
    let (bar, mut after, mut files, mut damaged) = (progress_bar(status.bytes), None, 0, 0);
    loop {
        let step = client.verify_attachments(after.as_deref()).await?;
        bar.inc(step.bytes);
        bar.suspend(|| step.damaged.iter().for_each(|reason| output.warn(&plain(reason))));
        (after, files, damaged) = (step.after, files + step.files, damaged + step.damaged.len());
        if after.is_none() {
            let problem = Problem::new(
                ProblemKind::Refused,
                format!("{damaged} of {files} attachments cannot be read: see the messages above"),
            );
            return if damaged == 0 { Ok(files) } else { Err(client::Error::Problem { problem }) };
        }
    }
}

/// Points a temporary copy to the place where the running cluster has moved its store since. If that fails, the first file reports why.
pub(super) async fn follow_move(copy: &Client, running: &Client) {
    if copy.attachment_store().await.is_ok_and(|status| status.error.is_some())
        && let Ok(StoreStatus { url: Some(url), .. }) = running.attachment_store().await
    {
        drop(copy.change_attachment_store(&StoreChange::Url(url)).await);
    }
}
