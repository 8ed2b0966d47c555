//! `skerry attachments`.

use std::time::{Duration, Instant};

use clap::Subcommand;
use skerry_api::attachments::bodies::{StoreChange, StoreStatus};
use skerry_api::cli::attachments::progress_bar;
use skerry_api::cli::{Error, Output, Table, patiently, plain};
use skerry_api::client::{self, Client};
use skerry_model::problem::{Problem, ProblemKind};

/// The shortest pause between two questions how far a copy is.
const POLL_MIN: Duration = Duration::from_millis(250);
const NOTE_EVERY: Duration = Duration::from_secs(60);
/// A command stops waiting for a copy that has been failing for this long.
const STALL_MS_MAX: u64 = 30_000;

#[derive(Debug, Subcommand)]
pub(super) enum Attachments {
    /// Show where the attached files are, and count them
    #[command(after_help = "Example:\n  skerry attachments status")]
    Status,
    /// Set the store, and move the files there. The cluster goes on by itself if the command is interrupted
    #[command(after_help = "Example:\n  skerry attachments store s3://bucket/files")]
    Store {
        /// file:///FOLDER for a folder that all nodes share, or s3://BUCKET/FOLDER, as for skerry backup archive
        #[arg(value_name = "URL")]
        store: String,
        /// The present store is lost. The new one gets the files that the archive has
        #[arg(long)]
        empty: bool,
    },
    /// Read all files, repair the store from the archive, and name the files that are lost or have not arrived
    #[command(after_help = "Example:\n  skerry attachments verify")]
    Verify,
    /// Let a restored cluster take over the store and the backups of the original, so that it deletes and erases in them again
    ///
    /// It is refused while the original runs. Never run it in a practice restore: an original that is switched off cannot refuse.
    #[command(after_help = "Example:\n  skerry attachments resume")]
    Resume,
}

impl Attachments {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), Error> {
        match self {
            Self::Status => {}
            Self::Store { store, empty } => {
                let change = if empty { StoreChange::Empty(store) } else { StoreChange::Url(store) };
                patiently("checking", client.change_attachment_store(&change)).await?;
                let unmoved = |status: &StoreStatus| Some(status.bytes.saturating_sub(status.moving.as_ref()?.bytes));
                if await_copy(client, output, "move-files", unmoved).await? {
                    // A lost store may well have had files that the archive lacks.
                    match verify(client, output).await {
                        Err(error) if empty => output.warn(&error.to_string()),
                        verified => drop(verified?),
                    }
                }
            }
            Self::Resume => {
                patiently(
                    "asking whether the original runs",
                    client.change_attachment_store(&StoreChange::Resume(true)),
                )
                .await?
            }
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
    if let Some(moving) = &status.moving {
        let state = if moving.is_waiting { "files are read" } else { &format!("{} bytes are copied", moving.bytes) };
        table.row([&"moving", &format!("{state} from {}", moving.from.join(", "))]);
    }
    if let Some(lag) = &status.unarchived {
        let age = if lag.files == 0 { String::new() } else { format!(", the oldest for {} s", lag.oldest_ms / 1_000) };
        let lost = if lag.lost == 0 { String::new() } else { format!("; {} were lost before", lag.lost) };
        table.row([&"not archived", &format!("{}{age}{lost}", lag.files)]);
    }
    for warning in &status.warnings {
        table.row([&"warning", warning]);
    }
    if status.is_paused {
        table.row([&"deletion", &"paused since a restore, until `skerry attachments resume`"]);
    }
    table.to_string()
}

/// Waits while a maintenance job of the cluster copies files. `rest` gives the bytes that are left, and `None` at the end. Returns
/// whether there were any.
pub(super) async fn await_copy(
    client: &Client,
    output: Output,
    job: &str,
    rest: impl Fn(&StoreStatus) -> Option<u64>,
) -> Result<bool, client::Error> {
    let bar = progress_bar(0);
    let mut noted = Instant::now();
    let mut had_work = false;
    loop {
        let asked = Instant::now();
        let status = client.attachment_store().await?;
        let Some(left) = rest(&status) else { return Ok(had_work) };
        had_work = true;
        bar.set_length(status.bytes);
        bar.set_position(status.bytes.saturating_sub(left));
        let stalled =
            client.maintenance().await?.stalled.into_iter().find(|it| it.name == job && it.stalled_ms >= STALL_MS_MAX);
        if let Some(stalled) = stalled {
            let detail = format!("attachments are not being copied, and the cluster keeps trying: {}", stalled.reason);
            return Err(client::Error::Problem { problem: Problem::new(ProblemKind::Refused, detail) });
        }
        // Only a terminal shows the bar.
        if noted.elapsed() >= NOTE_EVERY {
            noted = Instant::now();
            bar.suspend(|| output.note(&format!("copying attachments: {left} of {} bytes are left", status.bytes)));
        }
        // The node reads the rows of all files for each answer.
        tokio::time::sleep(POLL_MIN.max(4 * asked.elapsed())).await;
    }
}

/// Returns the number of files.
pub(super) async fn verify(client: &Client, output: Output) -> Result<u64, client::Error> {
    let bar = progress_bar(client.attachment_store().await?.bytes);
    let mut after = None;
    let mut files = 0;
    let mut damaged = 0;
    let mut repaired = 0;
    loop {
        let step = client.verify_attachments(after.as_deref()).await?;
        bar.inc(step.bytes);
        bar.suspend(|| step.damaged.iter().chain(&step.pending).for_each(|reason| output.warn(&plain(reason))));
        files += step.files;
        damaged += step.damaged.len();
        repaired += step.repaired;
        after = step.after;
        if after.is_none() {
            break;
        }
    }
    drop(bar);
    if repaired > 0 {
        output.note(&format!("repaired attachments that the store had lost or damaged: {repaired}"));
    }
    let detail = format!("{damaged} of {files} attachments cannot be read: see the messages above");
    if damaged == 0 {
        Ok(files)
    } else {
        Err(client::Error::Problem { problem: Problem::new(ProblemKind::Refused, detail) })
    }
}

/// Names the files that a backup or a restored cluster lacks.
pub(super) fn warn_of_lacking(subject: &str, lacking: &[String], count: usize, output: Output) {
    lacking.iter().for_each(|reason| output.warn(&plain(reason)));
    if count > 0 {
        output.warn(&format!("{subject} lacks {count} attachments"));
    }
}
