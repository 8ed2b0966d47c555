//! `skerry backup` and `skerry restore-point`.

use std::pin::pin;
use std::time::{Duration, Instant};

use backon::{BackoffBuilder, ExponentialBuilder};
use clap::{Args, Subcommand, ValueEnum};
use futures::TryFutureExt as _;
use jiff::Span;
use serde::Serialize;
use skerry_api::attachments::bodies::StoreStatus;
use skerry_api::bodies::{ArchiveSpec, Backups, RestorePoint, RestorePoints};
use skerry_api::cli::shell_word;
use skerry_api::cli::{Output, Table, patiently, plain, utc};
use skerry_api::client::{self, Client};
use skerry_api::custody::{MadeBackup, Places};
use skerry_api::duration::{self, BadDuration};
use skerry_model::archive::WhenFull;
use skerry_model::env::{Clock, SystemClock};
use skerry_model::problem::ProblemKind;
use skerry_model::{ClusterId, RestorePointName, Scn, Timeline};

use super::attachments::{await_copy, warn_of_lacking};
use super::restore::copy::{self, Scratch};
use super::restore::moment::MomentText;
use super::restore::{self, Job, OnDamage, Source};
use crate::archive::restore::{self as restored, FileUse, PruneMode, Restoration, Target};

const REPAIR: &str = "within a minute, a running cluster begins to repair its archive from the store of attachments. \
    For a single backup, run `skerry backup create` again";

/// The first and the longest pause between two questions whether the first backup is complete. The pauses grow, because the
/// node lists the whole store for each answer.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How often a command says that its backup is not complete yet.
const NOTE_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug, Subcommand)]
pub(super) enum Backup {
    /// Archive everything that is written to the cluster, so that any moment from now on can be restored
    ///
    /// Returns once the first backup of the whole cluster is complete. Run it again to replace a backup of which the store
    /// has lost objects.
    #[command(after_help = "Example:\n  skerry backup archive file:///var/backups/skerry")]
    Archive(Archive),
    /// Store a backup of the whole cluster as it is now, without archiving anything later
    #[command(after_help = "Example:\n  skerry backup create --to file:///var/backups/before-upgrade")]
    Create {
        /// Where the backup is stored: file:///FOLDER or s3://BUCKET/FOLDER, as for skerry backup archive
        #[arg(long, value_name = "URL")]
        to: String,
    },
    /// List the backups of the running cluster, or everything in an archive
    #[command(after_help = "Example:\n  skerry backup list")]
    List(Source),
    /// Prove that the archive can be restored: restores it into a temporary folder, reads all attachments from it, and deletes the folder
    #[command(after_help = "Example:\n  skerry backup verify")]
    Verify(Verify),
    /// Delete backups and logs that are too old. Restore points stay
    #[command(after_help = "Example:\n  skerry backup prune --keep 30d")]
    Prune(Prune),
    /// List the single backups, former archives and former stores of attachments that erasures must reach
    #[command(after_help = "Example:\n  skerry backup places")]
    Places,
    /// Take a place off that list, after you have deleted it. Nothing is deleted
    #[command(after_help = "Example:\n  skerry backup forget file:///var/backups/before-upgrade")]
    Forget {
        /// The URL, as skerry backup places shows it
        #[arg(value_name = "URL")]
        place: String,
    },
}

#[derive(Debug, Clone, Args)]
pub(super) struct Archive {
    /// Where the archive is: file:///FOLDER for a folder that all nodes share, or s3://BUCKET/FOLDER. Each node reads the
    /// credentials for S3 from its environment (AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT)
    #[arg(value_name = "URL", required_unless_present = "off")]
    pub(super) store: Option<String>,
    /// End the archive. What is archived stays
    #[arg(long, conflicts_with = "store")]
    off: bool,
    /// What happens when 10 GiB of writes wait for the archive, or a disk fills up because of them: gap goes on without
    /// archiving them, refuse takes no more writes until the archive has them [default: as before; at first gap]
    #[arg(long, value_enum, value_name = "WHAT")]
    when_full: Option<WhenFullArgument>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum WhenFullArgument {
    Gap,
    Refuse,
}

impl From<WhenFullArgument> for WhenFull {
    fn from(when_full: WhenFullArgument) -> Self {
        match when_full {
            WhenFullArgument::Gap => Self::Gap,
            WhenFullArgument::Refuse => Self::Refuse,
        }
    }
}

#[derive(Debug, Clone, Args)]
pub(super) struct Verify {
    /// Prove an earlier moment, such as a restore point; as for skerry restore [default: the end of the archive]
    #[arg(long, value_name = "MOMENT")]
    at: Option<String>,
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    scratch: Scratch,
}

#[derive(Debug, Clone, Args)]
pub(super) struct Prune {
    #[command(flatten)]
    source: Source,
    /// Every moment within this time can still be restored, for example 30d or 12h
    #[arg(long, value_name = "DURATION", value_parser = keep)]
    keep: Span,
    /// Delete nothing: count the backups and logs that are too old
    #[arg(long)]
    dry_run: bool,
}

/// Days and months are those of the calendar, where the spelling allows it.
fn keep(text: &str) -> Result<Span, BadDuration> {
    text.parse().or_else(|_| duration::parse(text)?.try_into().map_err(|_| BadDuration))
}

#[derive(Debug, Subcommand)]
pub(super) enum RestorePointCommand {
    /// Name the present moment, once everything up to it is archived
    #[command(after_help = "Example:\n  skerry restore-point create before-import")]
    Create {
        /// Name of the restore point
        name: RestorePointName,
    },
    /// Delete a restore point. What only it needs is deleted by the next skerry backup prune
    #[command(after_help = "Example:\n  skerry restore-point delete before-import")]
    Delete {
        /// Name of the restore point
        name: RestorePointName,
    },
    /// List the restore points
    #[command(after_help = "Example:\n  skerry restore-point list")]
    List,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error(transparent)]
    Restore(#[from] restore::Error),
    #[error("the archive has lost its newest part: it ends at {until}, but the cluster had archived more")]
    Short { until: String },
    #[error(transparent)]
    Copy(#[from] copy::Error),
    #[error("cannot write the output: {0}")]
    Output(#[from] std::io::Error),
}

impl Backup {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        match self {
            Self::Archive(Archive { store: None, .. }) => {
                client.set_archive(None).await?;
                Ok(output.line("nothing more is archived")?)
            }
            Self::Archive(Archive { store: Some(url), when_full, .. }) => {
                client
                    .set_archive(Some(ArchiveSpec { url: url.clone(), when_full: when_full.map(WhenFull::from) }))
                    .await?;
                let backups = while_backing_up(output, first_backup(client)).await?;
                let unarchived =
                    |status: &StoreStatus| Some(status.unarchived.as_ref().filter(|lag| lag.is_first_pass)?.bytes);
                match await_copy(client, output, "archive-files", unarchived).await {
                    // An older node lacks the route.
                    Err(error) if error.problem().is_some_and(|it| it.kind == ProblemKind::RouteNotFound) => {}
                    copied => drop(copied?),
                }
                Ok(output.show(&backups, since)?)
            }
            Self::Create { to } => {
                let backup = while_backing_up(output, client.back_up(to.clone())).await?;
                warn_of_lacking("the backup", &backup.lacking, backup.lacking_count, output);
                let text = |MadeBackup { backup, .. }: &MadeBackup| {
                    let (moment, scn) = (utc(backup.time), backup.scn.rsplit('.').next().unwrap_or_default());
                    let restore = format!("skerry restore --from {} --at {scn} --data FOLDER", shell_word(to));
                    format!("{to} has the cluster as of {moment}\nrestore it with: {restore}")
                };
                Ok(output.show(&backup, text)?)
            }
            Self::List(source) if source.from.is_some() => {
                let all = patiently("listing", source.archives(client)).await?;
                all.iter()
                    .filter_map(restored::Archive::lost_end)
                    .for_each(|lost| output.warn(&restore::lost_end(&lost)));
                Ok(output.show(&all.iter().map(Line::of).collect::<Vec<_>>(), |lines| lines_of(lines))?)
            }
            Self::List(_) => {
                let backups = patiently("listing", client.backups()).await?;
                Ok(output.show(&backups, list)?)
            }
            Self::Verify(verify) => verify.run(client, output).await,
            Self::Prune(Prune { source, keep, dry_run: true }) => {
                let count =
                    patiently("counting", restore::prune(source, client, *keep, PruneMode::Count, output)).await?;
                Ok(output.would(&format!(
                    "delete {count} objects of backups and logs, and the attachments that only they need"
                ))?)
            }
            Self::Prune(Prune { source, keep, dry_run: false }) => {
                let deleted =
                    patiently("deleting", restore::prune(source, client, *keep, PruneMode::Delete, output)).await?;
                let report = serde_json::json!({ "deleted": deleted });
                Ok(output.show(&report, |_| format!("deleted {deleted} objects that no moment needs"))?)
            }
            Self::Places => Ok(output.show(&client.places().await?, places)?),
            Self::Forget { place } => {
                patiently("forgetting", client.forget_place(place)).await?;
                Ok(output.line(&plain(&format!("erasures no longer reach {place}")))?)
            }
        }
    }
}

/// What an archive has of one timeline.
#[derive(Serialize)]
struct Line {
    cluster: ClusterId,
    timeline: Timeline,
    /// The first and the last moment that can be restored, in milliseconds since 1970.
    since: Option<i64>,
    until: Option<i64>,
    restore_points: Vec<RestorePointName>,
}

impl Line {
    fn of(archive: &restored::Archive) -> Self {
        let time = Scn::time_ms;
        Self {
            cluster: archive.cluster(),
            timeline: archive.timeline(),
            since: archive.bases().first().map(|base| time(base.scn)),
            until: archive.last().map(time),
            restore_points: archive.points().iter().map(|point| point.name.clone()).collect(),
        }
    }
}

fn places(Places { places }: &Places) -> String {
    let mut table = Table::new(&["KIND", "URL"]);
    for place in places {
        table.row([&place.kind, &plain(&place.url)]);
    }
    if places.is_empty() {
        "the cluster knows no single backups and no former stores".to_owned()
    } else {
        table.to_string()
    }
}

fn lines_of(lines: &[Line]) -> String {
    let mut table = Table::new(&["TIMELINE", "SINCE", "UNTIL", "RESTORE POINTS"]);
    let time = |time: Option<i64>| time.map_or_else(|| "none".to_owned(), utc);
    for line in lines {
        let points = line.restore_points.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        table.row([&line.timeline, &time(line.since), &time(line.until), &points]);
    }
    table.to_string()
}

/// Waits for a backup. Also writes lines meanwhile, because only a terminal shows a spinner.
async fn while_backing_up<T>(output: Output, work: impl Future<Output = T>) -> T {
    let (began, mut work) = (Instant::now(), pin!(work));
    loop {
        if let Ok(done) = patiently("making a backup", tokio::time::timeout(NOTE_EVERY, &mut work)).await {
            return done;
        }
        let seconds = began.elapsed().as_secs();
        output.note(&format!("still making the backup after {seconds} s: the nodes log each chunk and each failure"));
    }
}

/// Waits until the archive has a backup.
async fn first_backup(client: &Client) -> Result<Backups, Error> {
    let mut pauses =
        ExponentialBuilder::default().with_min_delay(PAUSE_MIN).with_max_delay(PAUSE_MAX).without_max_times().build();
    loop {
        let backups = client.backups().await?;
        if backups.since.is_some() {
            return Ok(backups);
        }
        tokio::time::sleep(pauses.next().unwrap_or(PAUSE_MAX)).await;
    }
}

fn since(backups: &Backups) -> String {
    match backups.since {
        Some(since) => format!("every moment since {} can be restored", utc(since)),
        None if backups.backups.is_empty() => "the first backup is not complete yet".to_owned(),
        None => "it has a gap or has lost objects: run skerry backup archive again to get a new backup".to_owned(),
    }
}

fn list(backups: &Backups) -> String {
    let Some(archive) = &backups.archive else {
        return "there is no archive: begin one with skerry backup archive URL".to_owned();
    };
    let mut table = Table::new(&["SINCE", "BYTES"]);
    for backup in &backups.backups {
        table.row([&utc(backup.time), &backup.bytes]);
    }
    let proven = match backups.proven {
        Some(proven) => format!("last proven {}", utc(proven)),
        None => "never proven: run skerry backup verify".to_owned(),
    };
    format!("archive {archive}: {}\n{proven}\n\n{table}", since(backups))
}

impl Verify {
    async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let folder = self.scratch.folder()?;
        let addresses = copy::free_addresses().await?;
        let target = Target::copy(addresses);
        let moment = restore::parse_moment(self.at.as_deref())?;
        let expected = match (&self.source.from, &moment) {
            (None, MomentText::End) => client.backups().await?.archived_to,
            _ => None,
        };
        let began = Instant::now();
        let data = folder.data();
        let archives = self.source.archives(client).await?;
        let job = self.source.job(client, &data, target, FileUse::Verify).await?;
        let restoring = restore::restore(archives, client, &moment, Job { on_damage: OnDamage::Fail, ..job }, output);
        let (archive, Restoration { recovered: restored, .. }) = folder.during(Box::pin(restoring)).await??;
        let took = began.elapsed();
        let expected = expected.and_then(|expected| expected.rsplit('.').next()?.parse().ok());
        let until = restore::utc_of(restored.scn);
        if expected.is_some_and(|expected: Scn| restored.scn < expected) {
            let short = Error::Short { until };
            restore::note_damage(&archive, &short, output).await;
            return Err(short);
        }
        let files = folder
            .during(Box::pin(async {
                let copy = copy::RunningCopy::start(&data, addresses, self.source.key()?).await?;
                let verified = super::attachments::verify(&copy.client, output).await;
                copy.stop().await;
                Ok::<_, Error>(verified)
            }))
            .await??;
        if files.as_ref().is_err_and(|error| error.problem().is_some_and(|it| it.kind == ProblemKind::Refused)) {
            match archive.report_damaged_files(SystemClock.now_ms()).await {
                Ok(()) => output.note(REPAIR),
                Err(error) => output.warn(&format!("the archive does not remember that it is damaged: {error}")),
            }
        }
        let files = files?;
        if files > 0 {
            output.note(&format!("verified attachments: {files}"));
        }
        if moment == MomentText::End
            && let Err(error) =
                archive.prove(restored.scn, SystemClock.now_ms()).and_then(|()| archive.report_sound_files()).await
        {
            output.warn(&format!("the archive does not remember this proof: {error}"));
        }
        let report = serde_json::json!({ "restored_to": restored.scn.to_string(), "seconds": took.as_secs_f64() });
        let text = |_: &_| format!("the archive was restored up to {until} in {:.1} s", took.as_secs_f64());
        Ok(output.show(&report, text)?)
    }
}

impl RestorePointCommand {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        match self {
            Self::Create { name } => {
                let point = patiently("archiving", client.create_restore_point(name.clone())).await?;
                Ok(output.show(&point, |point: &RestorePoint| format!("created restore point {}", point.name))?)
            }
            Self::Delete { name } => {
                client.delete_restore_point(name).await?;
                Ok(output.line(&format!("deleted restore point {name}"))?)
            }
            Self::List => {
                let points = patiently("listing", client.restore_points()).await?;
                let text = |points: &RestorePoints| {
                    let mut table = Table::new(&["NAME", "CREATED", "SCN"]);
                    for point in &points.restore_points {
                        let scn = point.scn.rsplit('.').next().unwrap_or_default();
                        table.row([&point.name, &utc(point.time), &scn]);
                    }
                    table.to_string()
                };
                Ok(output.show(&points, text)?)
            }
        }
    }
}
