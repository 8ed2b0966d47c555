//! Temporary data of a command, and a restored copy of a cluster that runs while a command reads it.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use skerry_api::client::{self, Client};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::archive::encryption::Key;
use crate::cli::serve::stop_at_signal;
use crate::server::{self, ServeOptions};

/// How long a copy may take to answer its first request.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
pub(in crate::cli) enum Error {
    #[error("cannot write temporary data to {}: {source}", path.display())]
    Scratch { path: PathBuf, source: std::io::Error },
    #[error("interrupted: the temporary data is deleted. If a restore had begun, `skerry status` names its collection")]
    Interrupted,
    #[error("cannot wait for SIGINT and SIGTERM: {0}")]
    Signals(#[source] std::io::Error),
    #[error("there is no free port on loopback: {0}")]
    Port(#[source] std::io::Error),
    #[error("the copy from the archive does not run: {0}")]
    Server(#[from] server::Error),
    #[error("the copy from the archive has stopped: see the output above")]
    Stopped,
    #[error("the copy from the archive does not answer: {0}")]
    Client(#[from] client::Error),
}

/// Where a command writes temporary data.
#[derive(Debug, Clone, Args)]
pub(in crate::cli) struct Scratch {
    /// Folder for temporary data, which can be as large as the cluster [default: the system's]
    #[arg(long = "scratch", value_name = "FOLDER")]
    parent: Option<PathBuf>,
}

/// A folder that is deleted when this is dropped.
pub(in crate::cli) struct ScratchFolder(TempDir);

impl Scratch {
    pub(in crate::cli) fn folder(&self) -> Result<ScratchFolder, Error> {
        let parent = self.parent.clone().unwrap_or_else(std::env::temp_dir);
        let folder = tempfile::Builder::new().prefix("skerry-").tempdir_in(&parent);
        folder.map(ScratchFolder).map_err(|source| Error::Scratch { path: parent, source })
    }
}

impl ScratchFolder {
    /// The data folder for a restored copy.
    pub(in crate::cli) fn data(&self) -> PathBuf {
        self.0.path().join("data")
    }

    /// Waits for `work`, but not after SIGINT or SIGTERM, so that the folder is always deleted.
    pub(in crate::cli) async fn during<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        let stop = stop_at_signal().map_err(Error::Signals)?;
        tokio::select! {
            biased;
            () = stop.cancelled() => Err(Error::Interrupted),
            done = work => Ok(done),
        }
    }
}

/// A node that serves a restored copy.
pub(in crate::cli) struct RunningCopy {
    pub(in crate::cli) client: Client,
    stop: CancellationToken,
    node: JoinHandle<Result<(), server::Error>>,
}

impl RunningCopy {
    /// Starts a node with this data folder. Returns once it answers.
    pub(in crate::cli) async fn start(
        data: &Path,
        [http, node]: [SocketAddr; 2],
        archive_key: Option<Arc<Key>>,
    ) -> Result<Self, Error> {
        let stop = CancellationToken::new();
        let client = Client::new(&[format!("http://{http}")], None)?;
        let options = ServeOptions { archive_key, ..ServeOptions::of_one(data.to_owned(), http, node) };
        let node = tokio::spawn(server::run(options, stop.clone(), || {}));
        let copy = Self { client, stop, node };
        let until = Instant::now() + START_TIMEOUT;
        loop {
            match copy.client.collections().await {
                Ok(_) => return Ok(copy),
                Err(_) if copy.node.is_finished() => {
                    if let Ok(ended) = copy.node.await {
                        ended?;
                    }
                    return Err(Error::Stopped);
                }
                Err(error) if Instant::now() > until => return Err(error.into()),
                Err(_) => tokio::time::sleep(POLL).await,
            }
        }
    }

    pub(in crate::cli) async fn stop(self) {
        self.stop.cancel();
        if let Ok(Err(error)) = self.node.await {
            tracing::debug!(%error, "the copy did not stop in order");
        }
    }
}

/// Two free addresses on loopback, for HTTP and for other nodes.
pub(in crate::cli) async fn free_addresses() -> Result<[SocketAddr; 2], Error> {
    let bind = || async { TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(Error::Port) };
    let (one, other) = (bind().await?, bind().await?);
    Ok([one.local_addr().map_err(Error::Port)?, other.local_addr().map_err(Error::Port)?])
}
