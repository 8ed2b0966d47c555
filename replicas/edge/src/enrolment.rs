//! The enrolment of an edge at a guarded core: its own key, and what the core said when it accepted the key. Both are in a
//! file beside the database, because an edge needs them before it can connect.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skerry_api::bodies::{Enrol, Enrolled};
use skerry_channel::edge_key::{EdgeKey, KeyError};
use skerry_channel::enrolment::{BadEnrolmentToken, EdgeNames, EnrolmentToken};
use skerry_model::{ClusterId, Origin};

use crate::core_client;
use crate::edge::folder::CoreTrust;
use crate::wire::NativeClient;

const FILE: &str = "enrolment.json";
const AUTHORITY: &str = "core-ca.pem";
/// The folder with the same files until the core has accepted the edge.
const ATTEMPT: &str = "enrolling";

/// Why an edge is not enrolled.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text is not an enrolment token.
    #[error(transparent)]
    Token(#[from] BadEnrolmentToken),
    /// The token is for several edges, so the edge has to choose its name.
    #[error("this token is for all edges named {names}: choose a name with --replica")]
    Nameless {
        /// The names that the token can give.
        names: EdgeNames,
    },
    /// A file cannot be read or written.
    #[error("cannot use the file {}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A file is damaged.
    #[error("the file {} is damaged: delete it, and enrol the edge or create its tokens again", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// The folder has the documents of another cluster than the one of the token, and the two were never linked.
    #[error(
        "this edge belongs to cluster {own}, but the token to cluster {other}: create a token in cluster {own}, or one with --replace-key for an empty folder"
    )]
    OtherCluster {
        /// The cluster of the edge.
        own: ClusterId,
        /// The cluster of the token.
        other: ClusterId,
    },
    /// The key cannot be made or used.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The core cannot be reached, or refuses the edge.
    #[error("{}", skerry_model::causes::with_causes(.0))]
    Core(#[from] core_client::Error),
}

/// The enrolment of an edge, as its file has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrolment {
    /// The name of the edge.
    pub replica: Origin,
    /// The base URLs of core nodes.
    pub cores: Vec<String>,
    /// The private key, in the format PKCS #8 and hexadecimal.
    key: String,
    /// The last time that the core stated, in milliseconds since 1970. The clock of the device may be wrong.
    pub(crate) heard_ms: u64,
    /// `None` until the core has answered.
    pub(crate) accepted: Option<Accepted>,
}

/// What the core has answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Accepted {
    pub(crate) cluster: ClusterId,
    /// Proves the enrolment to a core that was restored to an earlier moment.
    pub(crate) receipt: String,
}

impl Enrolment {
    /// The enrolment in a data folder. `None` if the edge was never enrolled.
    ///
    /// # Errors
    /// [`Error::File`] and [`Error::Damaged`].
    pub fn of(data: &Path) -> Result<Option<Self>, Error> {
        read_json(&data.join(FILE))
    }

    /// Enrols an edge with a token from `skerry token create --enrol`. The edge keeps its key in its data folder. If this
    /// fails because the core cannot be reached, call it again with the same token. An earlier enrolment stays valid until the
    /// core has accepted the new one.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn request(data: &Path, token: &str, name: Option<Origin>) -> Result<Self, Error> {
        let token: EnrolmentToken = token.trim().parse()?;
        let replica = match (name, &token.names) {
            (Some(name), _) => name,
            (None, EdgeNames::One(name)) => name.clone(),
            (None, names) => return Err(Error::Nameless { names: names.clone() }),
        };
        for path in [data.join(FILE), data.join("edge")] {
            skerry_store::folder::check_owner(&path).map_err(|source| Error::File { path: path.clone(), source })?;
        }
        let attempt = data.join(ATTEMPT);
        skerry_store::folder::create(&attempt).map_err(|source| Error::File { path: attempt.clone(), source })?;
        // The same name keeps its key, because the core may have accepted it already. A token that replaces the key reuses
        // only a key that was made for this token.
        let present = Self::of(data)?;
        let is_usable =
            |known: &Self| known.replica == replica && (!token.replaces_key || known.heard_ms == token.created_ms);
        let known = [Self::of(&attempt)?, present.clone()].into_iter().flatten().find(is_usable);
        let key = match &known {
            Some(known) => known.key()?,
            None => EdgeKey::generate()?,
        };
        let authority = token.authority.is_some().then(|| attempt.join(AUTHORITY));
        if let (Some(path), Some(text)) = (&authority, &token.authority) {
            write(path, text.as_bytes())?;
        }
        let (pkcs8, heard_ms) = (hex::encode(key.as_pkcs8()), token.created_ms);
        let mut enrolment = Self { replica, cores: token.cores, key: pkcs8, heard_ms, accepted: None };
        enrolment.save(&attempt)?;
        let http =
            NativeClient::new(&enrolment.cores, &CoreTrust { token: None, authority: authority.clone() }, heard_ms)?;
        let proof = token.secret.reveal();
        let request = Enrol { replica: enrolment.replica.clone(), key: key.public(), proof };
        let Enrolled { cluster, receipt, linked, .. } = http.enrol_at_any(&enrolment.cores, &request).await?;
        let own = present.and_then(|known| known.accepted).map(|accepted| accepted.cluster);
        if let Some(own) = own.filter(|own| *own != cluster && !linked.contains(own) && data.join("edge").exists()) {
            return Err(Error::OtherCluster { own, other: cluster });
        }
        enrolment.accepted = Some(Accepted { cluster, receipt });
        match authority {
            Some(_) => write(&data.join(AUTHORITY), token.authority.unwrap_or_default().as_bytes())?,
            None => remove(&data.join(AUTHORITY))?,
        }
        enrolment.save(data)?;
        fs::remove_dir_all(&attempt).map_err(|source| Error::File { path: attempt, source })?;
        Ok(enrolment)
    }

    pub(crate) fn key(&self) -> Result<EdgeKey, KeyError> {
        EdgeKey::from_pkcs8(&hex::decode(&self.key).map_err(|_| KeyError::Malformed)?)
    }

    /// The file with the authority of the core's certificates. `None` for the public ones.
    pub(crate) fn authority(data: &Path) -> Option<PathBuf> {
        Some(data.join(AUTHORITY)).filter(|path| path.exists())
    }

    fn save(&self, data: &Path) -> Result<(), Error> {
        write(&data.join(FILE), &serde_json::to_vec_pretty(self).expect("texts serialize"))
    }
}

/// The content of a file. `None` if there is no such file.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, Error> {
    match fs::read(path) {
        Ok(text) => serde_json::from_slice(&text).map(Some).map_err(|_| Error::Damaged { path: path.to_owned() }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Error::File { path: path.to_owned(), source }),
    }
}

/// Replaces a file, which only its owner can read. After a crash it has the old or the new content.
pub(crate) fn write(path: &Path, content: &[u8]) -> Result<(), Error> {
    let new = path.with_extension("new");
    let mut options = fs::OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    remove(&new)?;
    let written = options.write(true).create_new(true).open(&new).and_then(|mut file| {
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&new, path)?;
        // Without this, a power cut can undo the renaming.
        path.parent().map_or(Ok(()), skerry_store::folder::sync)
    });
    written.map_err(|source| Error::File { path: path.to_owned(), source })
}

fn remove(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => Err(Error::File { path: path.to_owned(), source }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_token_for_a_fleet_needs_a_name() {
        let token = EnrolmentToken {
            cores: vec!["http://127.0.0.1:1".to_owned()],
            authority: None,
            names: "shop-*".parse().unwrap(),
            created_ms: 0,
            replaces_key: false,
            secret: skerry_channel::token::Token::new(&skerry_model::env::SystemRandom),
        };
        let (folder, text) = (tempfile::tempdir().unwrap(), token.reveal());
        let nameless = Enrolment::request(folder.path(), &text, None).await.unwrap_err();
        assert!(nameless.to_string().contains("named shop-*"), "{nameless}");
        assert_eq!(Enrolment::of(folder.path()).unwrap(), None);
        // The key is stored before the core is asked, and stays the same for the next attempt.
        let ask = async || Enrolment::request(folder.path(), &text, Some("shop-1".parse().unwrap())).await.unwrap_err();
        assert!(matches!(ask().await, Error::Core(core_client::Error::Unreachable { .. })));
        let attempt = folder.path().join(ATTEMPT);
        let first = Enrolment::of(&attempt).unwrap().unwrap();
        ask().await;
        assert_eq!(Enrolment::of(&attempt).unwrap(), Some(first));
        assert_eq!(Enrolment::of(folder.path()).unwrap(), None);
        fs::write(folder.path().join(FILE), "{").unwrap();
        assert!(matches!(Enrolment::of(folder.path()), Err(Error::Damaged { .. })));
    }
}
