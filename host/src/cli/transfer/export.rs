//! `skerry export`.

use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use futures::{StreamExt, TryStreamExt};
use indicatif::{ProgressBar, ProgressStyle};
use skerry_api::cli::{Output, Past};
use skerry_api::client::Client;
use skerry_model::CollectionName;
use skerry_model::request::Listed;

use super::Error;

/// Documents that are written to the file at once.
const CHUNK: usize = 256;
const SPINNER_TICK: Duration = Duration::from_millis(100);

/// Export a collection as one line of JSON per document: {"key":…,"value":{…}}
#[derive(Debug, Clone, Args)]
pub(in crate::cli) struct Export {
    /// Name of the collection
    collection: CollectionName,
    /// File to write, or - for standard output [default: standard output]
    file: Option<PathBuf>,
    /// Export only documents whose key begins with this
    #[arg(long, default_value = "")]
    prefix: String,
    #[command(flatten)]
    past: Past,
}

impl Export {
    pub(in crate::cli) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let bar = ProgressBar::new_spinner()
            .with_style(ProgressStyle::with_template("{spinner} {pos} documents, {elapsed}").expect("it parses"));
        bar.enable_steady_tick(SPINNER_TICK);
        let exported = match self.file.as_deref().filter(|file| *file != "-" && *file != "/dev/stdout") {
            Some(file) => self.to_file(client, file, &bar).await,
            None => {
                let print = |lines: &[u8]| output.text(&String::from_utf8_lossy(lines)).map_err(Error::Output);
                self.stream(client, &bar, print).await
            }
        };
        bar.finish_and_clear();
        let exported = exported?;
        output.note(&format!("exported {exported} documents of {}", self.collection));
        Ok(())
    }

    /// Writes to a temporary file and renames it at the end, so that an incomplete export never has the final name. A pipe
    /// or a device is written directly.
    async fn to_file(&self, client: &Client, path: &Path, bar: &ProgressBar) -> Result<u64, Error> {
        let failed = |source| Error::Write { path: path.to_owned(), source };
        let named = fs::symlink_metadata(path).ok();
        let link_owner = named.as_ref().filter(|named| named.is_symlink()).map(Metadata::uid);
        // Another user could point a link at any file that this user may replace.
        if link_owner.is_some_and(|owner| owner != 0 && owner != rustix::process::geteuid().as_raw()) {
            return Err(Error::ForeignLink { path: path.to_owned() });
        }
        let existing = if link_owner.is_some() { fs::metadata(path).ok() } else { named };
        // /dev/fd may lead to a file that the shell has opened for appending.
        if path.starts_with("/dev/fd") || existing.as_ref().is_some_and(|existing| !existing.is_file()) {
            let mut pipe = File::options().append(true).open(path).map_err(failed)?;
            return self.stream(client, bar, |lines| pipe.write_all(lines).map_err(failed)).await;
        }
        // The file behind a link is replaced. A link that appears after the check above is not followed.
        let follows_link = link_owner.is_some() && existing.is_some();
        let target = if follows_link { fs::canonicalize(path).map_err(failed)? } else { path.to_owned() };
        let unfinished = target.with_added_extension("unfinished");
        let mut file = create_anew(&unfinished, existing.as_ref()).map_err(failed)?;
        let exported = self.stream(client, bar, |lines| file.write_all(lines).map_err(failed)).await?;
        file.sync_all().and_then(|()| fs::rename(&unfinished, &target)).map_err(failed)?;
        Ok(exported)
    }

    async fn stream(
        &self,
        client: &Client,
        bar: &ProgressBar,
        mut write: impl FnMut(&[u8]) -> Result<(), Error>,
    ) -> Result<u64, Error> {
        let all = client.scan_all(&self.collection, &self.prefix, self.past.consistency());
        let mut chunks = pin!(all.try_chunks(CHUNK));
        let mut exported = 0;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| error.1)?;
            write(&lines(&chunk))?;
            exported += chunk.len() as u64;
            bar.set_position(exported);
        }
        Ok(exported)
    }
}

/// Creates a file with the mode of the file that it will replace. Never follows a symbolic link at `path`, because
/// another user may have put it there.
fn create_anew(path: &Path, replaced: Option<&Metadata>) -> io::Result<File> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut options = File::options();
    if let Some(replaced) = replaced {
        options.mode(replaced.mode() & 0o777);
    }
    options.write(true).create_new(true).open(path)
}

fn lines(documents: &[Listed]) -> Vec<u8> {
    let mut lines = Vec::new();
    for Listed { key, view, .. } in documents {
        lines.extend_from_slice(b"{\"key\":");
        serde_json::to_writer(&mut lines, key).expect("a vector takes every byte, and a key is text");
        lines.extend_from_slice(b",\"value\":");
        lines.extend_from_slice(view.bytes());
        lines.extend_from_slice(b"}\n");
    }
    lines
}
