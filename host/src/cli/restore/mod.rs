//! `skerry restore`: a whole cluster from its archive, or a collection of a running cluster.

pub mod collection;
pub(super) mod copy;
pub(super) mod moment;
mod prune;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use jiff::Timestamp;
use skerry_api::cli::{Output, plain, shell_word, utc, values};
use skerry_api::client::{self, Client};
use skerry_model::causes::with_causes;
use skerry_model::env::{Clock, SystemClock, SystemRandom};
use skerry_model::request;
use skerry_model::{ClusterId, CollectionName, NodeId, RestorePointName, Scn, Timeline, VersionId};
use skerry_store::disk::{DiskProbe as _, FolderDisk};

use self::collection::{Past, Surroundings, Wanted};
use self::copy::{RunningCopy, Scratch};
use self::moment::MomentText;
pub(super) use self::prune::prune;
use super::attachments::warn_of_lacking;
use super::recover::access_lines;
use super::serve::{self, HostPort};
use crate::archive::encryption::{self, Key};
use crate::archive::folder::UnfinishedFolder;
use crate::archive::restore::{
    self, Archive, FileOptions, FileUse, IncompleteErasures, LostEnd, Moment, Request, Restoration, SkippedErasures,
    Target,
};
use crate::archive::route;
use crate::archive::store::{self, NodeStores, Store, Stores, SystemStores};
use crate::lost_quorum::Recovered;
use crate::shard::keys::clock::misdated;
use crate::shard::raft::NodeAddress;

/// How long a node may take to show that the cluster runs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Bring back what was there at an earlier moment: a collection of the running cluster, or a whole cluster from its archive
///
/// With --collection, the documents of the running cluster get their old values by ordinary writes, which edges receive
/// like any other. With --from, the old values come from the archive, also if the cluster no longer has them. With --data, a
/// new data folder gets the whole cluster as it was.
#[derive(Debug, Clone, Args)]
#[command(group = clap::ArgGroup::new("what").required(true).args(["collection", "data"]))]
pub(super) struct Restore {
    /// The moment: a time such as 14:03 or "2026-03-29 14:03" (in your time zone), "2h ago", an SCN, the name of a restore
    /// point, or end for everything that is archived
    #[arg(long, value_name = "MOMENT", required_unless_present_any = ["before", "abandon"])]
    at: Option<String>,
    /// The moment just before this version was written
    #[arg(long, value_name = "ETAG", conflicts_with = "at")]
    before: Option<String>,
    /// Restore this collection of the running cluster. Several, separated by commas, go back together
    #[arg(long, value_delimiter = ',')]
    collection: Vec<CollectionName>,
    /// Restore the documents into this other collection. Documents that it has already stay as they are
    #[arg(long, value_name = "COLLECTION", requires = "collection")]
    into: Option<CollectionName>,
    /// Only show what would change
    #[arg(long, visible_alias = "dry-run", requires = "collection", conflicts_with = "data")]
    preview: bool,
    /// End an interrupted restore of the collection: its documents stay as they are, and transactions work again
    #[arg(long, conflicts_with_all = ["at", "before", "into", "preview", "data"])]
    abandon: bool,
    /// Restore the whole cluster into this new or empty data folder
    #[arg(long, value_name = "FOLDER", requires = "from")]
    data: Option<PathBuf>,
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    scratch: Scratch,
    /// Make a cluster of its own, to look at or to test. It has no archive, and edges do not take it for the old cluster
    #[arg(long, requires = "data")]
    copy: bool,
    /// Id of the node that gets the data
    #[arg(long, default_value_t = 1, value_name = "N")]
    node_id: u64,
    /// Address at which clients reach this node
    #[arg(long, default_value = "127.0.0.1:7400", value_name = "HOST:PORT")]
    http: HostPort,
    /// Address at which other nodes reach it [default: the HTTP address, with its port + 1000]
    #[arg(long, value_name = "HOST:PORT")]
    node_addr: Option<HostPort>,
    /// What edges do with changes of the last day that the old cluster had acknowledged and that the restored one lacks:
    /// send them again, or keep them as stranded changes until somebody decides [default: replay with --at end, else strand]
    #[arg(long, value_enum, requires = "data")]
    edges: Option<Edges>,
    /// Revoke all tokens without the right admin, remove all issuers, and block all edges.
    /// Without this option, everybody who had access at that moment has it again, unless the archive knows that it was revoked later
    #[arg(long, requires = "data")]
    only_admins: bool,
    /// Go on although markers of erased documents are damaged or lost. Those documents return, so erase them again
    #[arg(long, requires = "from")]
    accept_incomplete_erasures: bool,
}

/// The archive that a command reads.
#[derive(Debug, Clone, Args)]
pub(super) struct Source {
    /// URL of the archive, as it was given to skerry backup archive
    #[arg(long, value_name = "URL")]
    pub(super) from: Option<String>,
    /// Id of the cluster, if the archive has several
    #[arg(long, value_name = "CLUSTER_ID")]
    cluster: Option<ClusterId>,
    /// Timeline of the cluster, if a restored cluster was archived together with the old one
    #[arg(long, value_name = "TIMELINE")]
    timeline: Option<Timeline>,
    /// Key file of the archive, if it is encrypted
    #[arg(long, env = "SKERRY_KEY_FILE", value_name = "FILE")]
    key_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Edges {
    Replay,
    Strand,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error("{}", sentence(.0))]
    Restore(Box<restore::Error>),
    #[error(transparent)]
    Moment(#[from] moment::Error),
    #[error("{}", misdated(*asked, *last))]
    Misdated { asked: Scn, last: Scn },
    #[error("{}", lost_end(.0))]
    LostEnd(LostEnd),
    #[error("{0:?} is not the ETag of a version: see skerry history --json, or name an SCN with --at")]
    ETag(String),
    #[error("the cluster is running: restore a copy with --copy, or stop all its nodes first")]
    Running,
    #[error(
        "the archive has several timelines, one for each restore without --copy: choose one with --timeline, normally the \
         last that is no practice restore. {0}"
    )]
    SeveralEnds(String),
    #[error("--into takes the documents of one collection: restore the others with commands of their own")]
    SeveralInto,
    #[error("--keep is too long: it must begin after the year 0")]
    Keep,
    #[error("there is no archive: name one with --from")]
    NoArchive,
    #[error(
        "there is no restore point {0}: see skerry restore-point list, or use a time such as 14:03 or \"1d ago\". If the \
         whole cluster was restored since, name the archive with --from"
    )]
    NoPoint(RestorePointName),
    #[error("end is the end of an archive: name the archive with --from, or another moment with --at")]
    End,
    #[error(transparent)]
    Copy(#[from] copy::Error),
    #[error(transparent)]
    Key(#[from] encryption::Error),
    #[error(transparent)]
    Address(#[from] serve::Error),
    #[error(transparent)]
    Collection(#[from] collection::Error),
    #[error("cannot write the output: {0}")]
    Output(#[from] std::io::Error),
}

impl From<restore::Error> for Error {
    fn from(error: restore::Error) -> Self {
        Self::Restore(Box::new(error))
    }
}

/// The error with moments as people read them.
fn sentence(error: &restore::Error) -> String {
    let time = |scn: &Scn| utc_of(*scn);
    match error {
        restore::Error::Route(route::Error::TooEarly { first }) => {
            format!("the archive begins later: the first moment that can be restored is --at {first} ({})", time(first))
        }
        restore::Error::Route(route::Error::TooLate { last }) => {
            format!(
                "nothing was archived after {}: to restore what there was then, use --at {last} (with --data, add --edges replay)",
                time(last)
            )
        }
        restore::Error::Route(gap @ route::Error::Gap { last, .. }) => {
            format!("{gap}; the last moment before the gap is --at {last} ({})", time(last))
        }
        restore::Error::Apply { source, .. }
            if let Some(lost) = source.get_ref().filter(|it| it.is::<IncompleteErasures>()) =>
        {
            format!(
                "{lost}: let the running cluster store them again with skerry backup archive URL, or restore with --accept-incomplete-erasures"
            )
        }
        // Errors of the databases do not repeat their causes, such as a full disk.
        other => with_causes(other),
    }
}

impl Restore {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let names = Vec::from_iter(BTreeSet::from_iter(self.collection.iter().cloned()));
        if self.abandon {
            for name in &names {
                collection::abandon(client, name, output).await?;
            }
            return Ok(());
        }
        if self.into.is_some() && names.len() > 1 {
            return Err(Error::SeveralInto);
        }
        let moment = match &self.before {
            Some(etag) => before(etag).ok_or_else(|| Error::ETag(etag.clone()))?,
            None => parse_moment(self.at.as_deref())?,
        };
        match &self.data {
            Some(folder) => self.cluster(client, folder, &moment, output).await,
            None => self.collections(client, names, &moment, output).await,
        }
    }

    /// Restores collections with the old versions that the running cluster still has, or from an archive.
    async fn collections(
        &self,
        client: &Client,
        names: Vec<CollectionName>,
        moment: &MomentText,
        output: Output,
    ) -> Result<(), Error> {
        let name = names.iter().map(CollectionName::as_str).collect::<Vec<_>>().join(", ");
        let wanted = Wanted { names, into: self.into.clone(), is_preview: self.preview };
        let surroundings = Surroundings { client, output, random: &SystemRandom };
        if self.source.from.is_none() {
            let past = Past { client, moment: Some(in_cluster(client, moment).await?) };
            output.note(&format!("comparing {name} with the documents of {}", described(moment)));
            return Ok(Box::pin(collection::restore(surroundings, &wanted, past)).await?);
        }
        let folder = self.scratch.folder()?;
        let data = folder.data();
        let addresses = copy::free_addresses().await?;
        let work = async {
            self.restore_into((&data, Target::copy(addresses)), FileUse::Borrow, client, moment, output).await?;
            let copy = RunningCopy::start(&data, addresses, self.source.key()?).await?;
            let past = Past { client: &copy.client, moment: None };
            let done = collection::restore(surroundings, &wanted, past).await;
            copy.stop().await;
            Ok::<_, Error>(done?)
        };
        folder.during(Box::pin(work)).await?
    }

    async fn restore_into(
        &self,
        (folder, target): (&Path, Target),
        files: FileUse,
        client: &Client,
        moment: &MomentText,
        output: Output,
    ) -> Result<Restoration, Error> {
        let archives = self.source.archives(client).await?;
        // The newest one may be a forgotten practice restore. The archive cannot tell an idle cluster from one that has ended.
        let ends: Vec<_> = archives.iter().filter_map(|it| Some((it, it.last()?))).collect();
        if *moment == MomentText::End && ends.len() > 1 {
            let mut described = Vec::new();
            for (archive, last) in ends {
                let practice = if archive.is_practice().await? { " (a practice restore)" } else { "" };
                described.push(format!("{} ends at {}{practice}", archive.timeline(), utc_of(last)));
            }
            return Err(Error::SeveralEnds(described.join(", ")));
        }
        let job = self.source.job(client, folder, target, files).await?;
        let job = Job { accepts_incomplete_erasures: self.accept_incomplete_erasures, ..job };
        Ok(restore(archives, client, moment, job, output).await?.1)
    }

    async fn cluster(&self, client: &Client, folder: &Path, moment: &MomentText, output: Output) -> Result<(), Error> {
        let node_addr = self.node_addr.clone().map_or_else(|| self.http.node_port(), Ok)?;
        let address = NodeAddress { node: node_addr.to_string(), http: format!("http://{}", self.http) };
        let edges = self.edges.unwrap_or(if *moment == MomentText::End { Edges::Replay } else { Edges::Strand });
        let target = Target {
            node: NodeId::new(self.node_id),
            address,
            is_copy: self.copy,
            replay_edges: edges == Edges::Replay,
            only_admins: self.only_admins,
        };
        let Restoration { recovered: restored, files, .. } =
            self.restore_into((folder, target), FileUse::Keep, client, moment, output).await?;
        if let Some(url) = &files.replaced_store {
            output.warn(&plain(&format!(
                "the store {url} cannot be reached, so the attachments are in the data folder: move them with `skerry attachments \
                 store URL` before you add nodes"
            )));
        }
        if files.has_store {
            output.note("after the start, `skerry attachments verify` lists the files whose upload was still pending");
        }
        if files.has_store && !self.copy {
            output.note(
                "the cluster deletes no earlier attachments until you take them over with `skerry attachments resume`",
            );
        }
        let text = |restored: &Recovered| {
            let mut serve = format!("skerry serve --data {} --http {}", shell_word(folder.display()), self.http);
            if self.node_id != 1 {
                serve.push_str(&format!(" --node-id {}", self.node_id));
            }
            if let Some(node_addr) = &self.node_addr {
                serve.push_str(&format!(" --node-addr {node_addr}"));
            }
            // The restored cluster continues the archive, and its attachments are encrypted.
            if let Some(key_file) = self.source.key_file.as_ref().filter(|_| !self.copy || files.has_store) {
                serve.push_str(&format!(" --key-file {}", shell_word(key_file.display())));
            }
            let until = utc_of(restored.scn);
            let folder = folder.display();
            let access = access_lines(&restored.access);
            format!("restored cluster {}, up to {until}, to {folder}\n{access}start it with: {serve}", restored.cluster)
        };
        Ok(output.show(&restored, text)?)
    }
}

/// Parses the value of `--at`. Without one, the moment is the end of the archive.
pub(super) fn parse_moment(text: Option<&str>) -> Result<MomentText, Error> {
    Ok(text.map_or(Ok(MomentText::End), |text| moment::parse(text, &values::now()))?)
}

/// The time of an SCN, for people.
pub(super) fn utc_of(scn: Scn) -> String {
    utc(scn.time_ms())
}

/// A moment for people.
fn described(moment: &MomentText) -> String {
    match moment {
        MomentText::End => "the end of the archive".to_owned(),
        MomentText::Scn(_, scn) => utc_of(*scn),
        MomentText::Time(time) => utc(time.as_millisecond()),
        MomentText::Point(name) => format!("restore point {name}"),
    }
}

/// The moment before a version was written.
fn before(etag: &str) -> Option<MomentText> {
    // An ETag is TIMELINE.VERSION.PLUGIN, and a version has dots too.
    let (timeline, rest) = etag.trim_matches('"').split_once('.')?;
    let version: VersionId = rest.rsplit_once('.')?.0.parse().ok()?;
    Some(MomentText::Scn(Some(timeline.parse().ok()?), Scn::from_bits(version.scn.bits().checked_sub(1)?)))
}

/// Milliseconds since 1970.
fn millis(time: Timestamp) -> u64 {
    u64::try_from(time.as_millisecond()).unwrap_or_default()
}

/// The moment as an archive understands it.
fn in_archive(moment: &MomentText) -> Moment {
    match moment {
        MomentText::End => Moment::End,
        MomentText::Scn(_, scn) => Moment::Scn(*scn),
        MomentText::Time(time) => Moment::Time(millis(*time)),
        MomentText::Point(name) => Moment::Point(name.clone()),
    }
}

/// The moment as the running cluster understands it. The cluster refuses an SCN of a timeline that it has left.
async fn in_cluster(client: &Client, moment: &MomentText) -> Result<request::Moment, Error> {
    Ok(request::Moment(match moment {
        MomentText::End => return Err(Error::End),
        MomentText::Scn(None, scn) => scn.to_string(),
        MomentText::Scn(Some(timeline), scn) => format!("{timeline}.{scn}"),
        MomentText::Time(time) => time.to_string(),
        MomentText::Point(name) => {
            let points = client.restore_points().await?.restore_points;
            let known = points.into_iter().find(|point| point.name == *name);
            known.ok_or_else(|| Error::NoPoint(name.clone()))?.scn
        }
    }))
}

impl Source {
    /// Without `--from`, it is the archive of the running cluster.
    async fn url(&self, client: &Client) -> Result<String, Error> {
        match &self.from {
            Some(url) => Ok(url.clone()),
            None => client.backups().await?.archive.ok_or(Error::NoArchive),
        }
    }

    async fn open(&self, client: &Client) -> Result<Store, Error> {
        Ok(SystemStores { key: self.key()? }.open(&self.url(client).await?, false)?)
    }

    /// A restore from this archive, with the usual choices.
    pub(super) async fn job<'a>(
        &self,
        client: &Client,
        folder: &'a Path,
        target: Target,
        files: FileUse,
    ) -> Result<Job<'a>, Error> {
        let running = client.clone().with_timeout(ANSWER_TIMEOUT);
        let moved_store = if files == FileUse::Keep {
            None
        } else {
            running.attachment_store().await.ok().and_then(|store| store.url)
        };
        Ok(Job {
            folder,
            target,
            files,
            stores: SystemStores { key: self.key()? },
            archive: self.url(client).await?,
            moved_store,
            on_damage: OnDamage::UseOlder,
            accepts_incomplete_erasures: false,
        })
    }

    pub(super) fn key(&self) -> Result<Option<Arc<Key>>, Error> {
        Ok(self.key_file.as_deref().map(Key::read).transpose()?.map(Arc::new))
    }

    /// All timelines of the archive. Without a URL, also says which of them the running cluster is on.
    async fn timelines(&self, client: &Client) -> Result<(Vec<Archive>, Option<Timeline>), Error> {
        let running = if self.from.is_none() { Some(client.cluster().await?) } else { None };
        let cluster = self.cluster.or(running.as_ref().map(|running| running.cluster));
        let timeline = running.filter(|running| Some(running.cluster) == cluster).map(|running| running.timeline);
        Ok((Archive::all(&self.open(client).await?, cluster).await?, timeline))
    }

    /// The timeline that `--timeline` names, or else that of the running cluster, or else all.
    pub(super) async fn archives(&self, client: &Client) -> Result<Vec<Archive>, Error> {
        let (mut all, running) = self.timelines(client).await?;
        if let Some(timeline) = self.timeline.or(running) {
            all.retain(|archive| archive.timeline() == timeline);
            if all.is_empty() {
                return Err(restore::Error::NoTimeline(timeline).into());
            }
        }
        Ok(all)
    }
}

/// What a restore does if its base backup is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnDamage {
    Fail,
    /// It begins again with the backup before, and applies more of the log.
    UseOlder,
}

/// The choices for one restore of a cluster.
pub(super) struct Job<'a> {
    pub(super) folder: &'a Path,
    pub(super) target: Target,
    pub(super) files: FileUse,
    pub(super) stores: SystemStores,
    /// The URL of the archive.
    pub(super) archive: String,
    /// See [`FileOptions::moved_store`].
    pub(super) moved_store: Option<String>,
    pub(super) on_damage: OnDamage,
    pub(super) accepts_incomplete_erasures: bool,
}

/// Restores an archive, with a progress bar.
pub(super) async fn restore(
    archives: Vec<Archive>,
    client: &Client,
    moment: &MomentText,
    job: Job<'_>,
    output: Output,
) -> Result<(Archive, Restoration), Error> {
    for archive in archives.iter().filter(|_| archives.len() > 1) {
        if archive.is_practice().await? {
            output.warn(&format!(
                "timeline {} is a practice restore: it has run beside the original",
                archive.timeline()
            ));
        }
    }
    let (mut archive, to) = choose(archives, moment, output)?;
    if !job.target.is_copy
        && let Ok(running) = client.clone().with_timeout(ANSWER_TIMEOUT).cluster().await
        && running.cluster == archive.cluster()
    {
        return Err(Error::Running);
    }
    let mut restored = loop {
        let error = match with_progress(&archive, to, &job).await {
            Ok(restored) => break restored,
            Err(error) => error,
        };
        // A gap after the newest backup is damage. Earlier gaps may be known to the nodes already.
        let is_cut_off = to.is_none() && matches!(error, restore::Error::Route(route::Error::Gap { .. }));
        if error.is_damage() || is_cut_off {
            note_damage(&archive, &error, output).await;
        }
        let may_go_back =
            job.on_damage == OnDamage::UseOlder && error.is_damage() && matches!(error, restore::Error::Base(_));
        match archive.without_base_for(to).filter(|_| may_go_back) {
            Some(older) => archive = older,
            None => return Err(error.into()),
        }
        output.warn(&format!("a backup is damaged, so the one before it is used: {error}"));
    };
    // Nothing was written between a shard's last record and the wanted moment, or the end that all shards reach.
    restored.recovered.scn = to.or_else(|| archive.last()).unwrap_or(restored.recovered.scn);
    warn_about(&restored, output);
    Ok((archive, restored))
}

fn warn_about(
    Restoration { files, incomplete_erasures, skipped_erasures, recovered: _ }: &Restoration,
    output: Output,
) {
    const NAMED_MAX: usize = 20;
    incomplete_erasures.iter().for_each(|lost| output.warn(&lost.to_string()));
    for SkippedErasures { fork, documents } in skipped_erasures {
        let named = Vec::from_iter(documents.iter().take(NAMED_MAX).map(ToString::to_string)).join(", ");
        let more = if documents.len() > NAMED_MAX { ", …" } else { "" };
        output.warn(&plain(&format!(
            "timeline {fork} ran beside the original, so it counts as a practice restore, and {} of its erasures were not repeated: \
             {named}{more}",
            documents.len()
        )));
    }
    if let Some(url) = &files.needed_store {
        output.warn(&plain(&format!(
            "this backup is older than release 0.5.0, so its attachments come from their store at {url}"
        )));
    }
    if files.unarchived_count > 0 {
        output.warn(&format!(
            "the backup lacks {} attachments, which came from the store of the original: run `skerry backup verify`",
            files.unarchived_count
        ));
    }
    if files.are_borrowed {
        output.warn("the attachments do not fit into the data folder: keep the backup until you have run `skerry attachments store URL`");
    }
    warn_of_lacking("the restored cluster", &files.lacking, files.lacking_count, output);
}

pub(super) fn lost_end(LostEnd { timeline, last, point }: &LostEnd) -> String {
    format!(
        "the archive has lost the log of timeline {timeline} between {} and its restore point {} ({}): the last moment that can be \
         restored is --at {last}",
        utc_of(*last),
        point.name,
        utc_of(point.scn)
    )
}

/// Finds the timeline and the SCN of a moment, and tells them to the operator.
fn choose(mut all: Vec<Archive>, moment: &MomentText, output: Output) -> Result<(Archive, Option<Scn>), Error> {
    if let MomentText::Scn(Some(timeline), scn) = *moment {
        let named = all.iter().position(|archive| archive.timeline() == timeline);
        let named = named.ok_or(restore::Error::NoTimeline(timeline))?;
        // Versions from before a restore are shown with the new timeline too, but only an older one has their moment.
        if all[named].bases().first().is_some_and(|first| first.scn <= scn) {
            all = vec![all.swap_remove(named)];
        }
    }
    let timelines = all.len();
    let (archive, to) = Archive::at(all, &in_archive(moment))?;
    if let (MomentText::Time(_), Some(asked)) = (moment, to)
        && let Some(last) = archive.misdating(asked, SystemClock.now_ms())
    {
        return Err(Error::Misdated { asked, last });
    }
    if let Some(lost) = archive.lost_end().filter(|lost| lost.prevents(to)) {
        return Err(Error::LostEnd(lost));
    }
    if timelines > 1 {
        let timeline = archive.timeline();
        output.note(&format!("using timeline {timeline}, one of {timelines}: --timeline chooses another"));
    }
    if let Some(to) = to {
        output.note(&format!("restoring {} (SCN {to})", utc_of(to)));
    }
    Ok((archive, to))
}

async fn with_progress(archive: &Archive, to: Option<Scn>, job: &Job<'_>) -> Result<Restoration, restore::Error> {
    let style = ProgressStyle::with_template("{bar:30} {bytes} of {total_bytes}, {eta}").expect("it parses");
    let bar = ProgressBar::new(0).with_style(style);
    let folder = UnfinishedFolder::begin(job.folder)?;
    let store_in = |data: &Path| {
        let url = NodeStores { system: SystemStores::default(), data: data.to_owned() }.own_folder();
        url.ok_or_else(|| store::Error::NoFolder { path: data.to_owned() })
    };
    let space = FolderDisk::new(folder.path().to_owned()).space();
    let files = FileOptions {
        stores: Arc::new(job.stores.clone()),
        archive: job.archive.clone(),
        folder: store_in(folder.path())?,
        final_folder: store_in(job.folder)?,
        room: space.map_or(u64::MAX, |space| space.free.saturating_sub(2 * space.free_min())),
        moved_store: job.moved_store.clone(),
        wanted: job.files,
    };
    let request = Request {
        to,
        target: job.target.clone(),
        files: Some(files),
        accepts_incomplete_erasures: job.accepts_incomplete_erasures,
    };
    let restored = archive.restore_folder(request, folder, (&SystemClock, &SystemRandom), |progress| {
        bar.set_length(progress.total);
        bar.set_position(progress.done);
    });
    let restored = Box::pin(restored).await;
    bar.finish_and_clear();
    restored
}

/// Leaves a note in the archive, so that the running cluster makes a new backup.
pub(super) async fn note_damage(archive: &Archive, why: &(impl std::error::Error + Sync), output: Output) {
    if let Err(unwritten) = archive.note_refusal(why.to_string()).await {
        output.warn(&format!("the archive does not remember that it is damaged: {unwritten}"));
    }
}
