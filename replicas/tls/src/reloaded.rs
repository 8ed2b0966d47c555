//! A value that is made from files, and made again when they change.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

#[cfg(unix)]
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::{Error, PemFile};

/// How often the files are read again. SIGHUP makes a process read them at once.
const RELOAD_EVERY: Duration = Duration::from_secs(30);

/// A value that is made from files, and made again when they change. If that fails, the last value stays in use. Clones
/// share the value.
#[derive(Debug)]
pub struct Reloaded<T> {
    value: watch::Receiver<Arc<T>>,
    expiries: Expiries,
}

/// Tells when the certificates in use expire. Their files may already have newer certificates that cannot be used.
#[derive(Clone)]
pub struct Expiries(watch::Receiver<Vec<PemFile>>);

impl Expiries {
    /// Each file with a certificate, and when the certificate expires, in seconds since 1970.
    #[must_use]
    pub fn current(&self) -> Vec<(PathBuf, i64)> {
        self.0.borrow().iter().filter_map(|file| Some((file.path.clone(), file.chain_expires()?))).collect()
    }
}

/// Does not print the files, because one of them has a private key.
impl fmt::Debug for Expiries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.current().fmt(f)
    }
}

/// Keeps SIGHUP from ending the process. Service managers send it for a reload, also to a server without certificates.
///
/// # Errors
/// The error of the operating system.
pub fn survive_hangup() -> std::io::Result<()> {
    // tokio never restores the default action of a signal.
    Hangups::listen().map(drop)
}

/// The SIGHUPs of this process. Only Unix has them.
struct Hangups(#[cfg(unix)] tokio::signal::unix::Signal);

impl Hangups {
    fn listen() -> std::io::Result<Self> {
        Ok(Self(
            #[cfg(unix)]
            signal(SignalKind::hangup())?,
        ))
    }

    async fn next(&mut self) {
        #[cfg(unix)]
        self.0.recv().await;
        #[cfg(not(unix))]
        std::future::pending::<()>().await;
    }
}

impl<T> Clone for Reloaded<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), expiries: self.expiries.clone() }
    }
}

impl<T: Send + Sync + 'static> Reloaded<T> {
    /// Reads the files and makes the value. `make` gets the contents in the order of `paths`. Afterwards a task of the
    /// present tokio runtime watches the files, until the last clone is dropped.
    ///
    /// # Errors
    /// [`Error`], when the first value cannot be made.
    pub fn new(
        paths: Vec<PathBuf>,
        make: impl Fn(&[PemFile]) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let files = read(&paths)?;
        let (value, current) = watch::channel(Arc::new(make(&files)?));
        if let Err(error) = check_expiry(&files) {
            tracing::warn!(%error, "clients will refuse this server");
        }
        let (known, in_use) = watch::channel(files);
        tokio::spawn(watch_files(paths, known, make, value));
        Ok(Self { value: current, expiries: Expiries(in_use) })
    }

    /// When the certificates of the newest value expire.
    #[must_use]
    pub fn expiries(&self) -> Expiries {
        self.expiries.clone()
    }

    /// The newest value.
    #[must_use]
    pub fn current(&self) -> Arc<T> {
        Arc::clone(&self.value.borrow())
    }
}

fn read(paths: &[PathBuf]) -> Result<Vec<PemFile>, Error> {
    paths.iter().map(|path| PemFile::read(path)).collect()
}

fn check_expiry(files: &[PemFile]) -> Result<(), Error> {
    files.iter().try_for_each(PemFile::check_chain_expiry)
}

fn check_validity(files: &[PemFile]) -> Result<(), Error> {
    check_expiry(files)?;
    files.iter().try_for_each(PemFile::check_start)
}

async fn watch_files<T>(
    paths: Vec<PathBuf>,
    known: watch::Sender<Vec<PemFile>>,
    make: impl Fn(&[PemFile]) -> Result<T, Error>,
    value: watch::Sender<Arc<T>>,
) {
    let mut hangup = Hangups::listen().ok();
    let asked = async |hangup: &mut Option<Hangups>| match hangup {
        Some(hangup) => hangup.next().await,
        None => std::future::pending().await,
    };
    let mut complaint = String::new();
    loop {
        tokio::select! {
            biased;
            () = value.closed() => return,
            () = asked(&mut hangup) => {}
            () = tokio::time::sleep(RELOAD_EVERY) => {}
        }
        let files = {
            let paths = paths.clone();
            tokio::task::spawn_blocking(move || read(&paths)).await
        };
        let Ok(files) = files else { return };
        let made = match files {
            Ok(files) if files == *known.borrow() => continue,
            Ok(files) => {
                // With a clock that is years off, the old certificate seems to be invalid too.
                let is_old_valid = check_validity(&known.borrow()).is_ok();
                let checked = if is_old_valid { check_validity(&files) } else { Ok(()) };
                checked.and_then(|()| make(&files)).inspect(|_| drop(known.send_replace(files)))
            }
            Err(error) => Err(error),
        };
        match made {
            Ok(made) => {
                tracing::info!(files = ?paths, "new certificates are in use");
                complaint.clear();
                value.send_replace(Arc::new(made));
            }
            // A file that is being replaced can be incomplete for a moment.
            Err(error) if error.to_string() != complaint => {
                complaint = error.to_string();
                tracing::warn!(complaint, "the changed certificates cannot be used, so the old ones stay in use");
            }
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_last_good_value_stays_in_use() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        std::fs::write(&path, "one").unwrap();
        let good = |files: &[PemFile]| match files[0].bytes.as_slice() {
            b"bad" => Err(files[0].unfit(&"bad")),
            bytes => Ok(bytes.to_vec()),
        };
        let value = Reloaded::new(vec![path.clone()], good).unwrap();
        let mut seen = value.value.clone();
        std::fs::write(&path, "bad").unwrap();
        tokio::time::sleep(3 * RELOAD_EVERY).await;
        assert_eq!(*value.current(), b"one");
        std::fs::write(&path, "two").unwrap();
        seen.changed().await.unwrap();
        assert_eq!(*value.current(), b"two");
    }

    #[tokio::test(start_paused = true)]
    async fn an_expired_certificate_does_not_replace_a_valid_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cert.pem");
        let write = |last_year| {
            let mut params = rcgen::CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
            std::fs::write(&path, params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem()).unwrap();
            vec![(path.clone(), params.not_after.unix_timestamp())]
        };
        let first = write(3000);
        let mut reloaded = Reloaded::new(vec![path.clone()], |_| Ok(())).unwrap();
        write(2000);
        tokio::time::sleep(3 * RELOAD_EVERY).await;
        assert_eq!(reloaded.expiries().current(), first);
        let renewed = write(3001);
        reloaded.value.changed().await.unwrap();
        assert_eq!(reloaded.expiries().current(), renewed);
    }
}
