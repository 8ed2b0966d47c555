//! The edge's token for the core, which can be replaced while the edge runs.
//!
//! A folder belongs to the first user whose token the core accepts. It refuses the tokens of other users, who would push
//! that user's changes as their own, or strand them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use reqwest::header::HeaderValue;
use tokio::task::spawn_blocking;

use crate::account::Account;
use crate::core_client::Error;
use crate::credential::bearer;
use crate::enrolment;

const USER_FILE: &str = "user.json";

#[derive(Debug)]
pub(crate) struct Token {
    pub(crate) header: HeaderValue,
    /// Only a user's token has one.
    account: Option<Account>,
}

#[derive(Debug, Default)]
pub(crate) struct CoreToken {
    user_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    owner: Mutex<Option<Account>>,
    current: Mutex<Option<Arc<Token>>>,
}

impl CoreToken {
    /// Blocks.
    pub(crate) fn open(data: &Path, token: Option<&str>, token_file: Option<PathBuf>) -> Result<Self, Error> {
        let user_file = data.join(USER_FILE);
        let owner = Mutex::new(enrolment::read_json(&user_file).map_err(unusable)?);
        let opened = Self { user_file: Some(user_file), token_file, owner, current: Mutex::default() };
        token.map_or_else(|| opened.read_file(), |token| opened.set(token))?;
        Ok(opened)
    }

    pub(crate) fn set(&self, text: &str) -> Result<(), Error> {
        let token = Token { header: bearer(text).map_err(|_| Error::Token)?, account: Account::of(text) };
        check(self.owner.lock().as_ref(), &token)?;
        *self.current.lock() = Some(Arc::new(token));
        Ok(())
    }

    /// The token for the next request. Its file is read each time, because a new token can bring other rights.
    pub(crate) async fn get(self: &Arc<Self>) -> Result<Option<Arc<Token>>, Error> {
        if self.token_file.is_some() {
            let this = Arc::clone(self);
            spawn_blocking(move || this.read_file()).await.map_err(|_| Error::Stopping)??;
        }
        let token = self.current.lock().clone();
        token.map(|token| check(self.owner.lock().as_ref(), &token).map(|()| token)).transpose()
    }

    /// Keeps the old token if the file is being replaced, or is a pipe that was read at the start.
    fn read_file(&self) -> Result<(), Error> {
        let Some(path) = self.token_file.as_ref().filter(|path| path.is_file()) else { return Ok(()) };
        let unreadable = |source| unusable(enrolment::Error::File { path: path.clone(), source });
        let text = std::fs::read_to_string(path).map_err(unreadable)?;
        if text.trim().is_empty() { Ok(()) } else { self.set(text.trim()) }
    }

    /// Gives the folder to the user of a token, before any of their documents is stored.
    pub(crate) async fn note_acceptance(self: &Arc<Self>, token: Arc<Token>) -> Result<(), Error> {
        if token.account.is_none() || *self.owner.lock() == token.account {
            return Ok(());
        }
        let this = Arc::clone(self);
        spawn_blocking(move || this.bind(&token)).await.map_err(|_| Error::Stopping)?
    }

    fn bind(&self, token: &Token) -> Result<(), Error> {
        let mut owner = self.owner.lock();
        check(owner.as_ref(), token)?;
        if let Some(path) = &self.user_file {
            enrolment::write(path, &serde_json::to_vec(&token.account).expect("texts serialize")).map_err(unusable)?;
        }
        (*owner).clone_from(&token.account);
        Ok(())
    }
}

fn check(owner: Option<&Account>, token: &Token) -> Result<(), Error> {
    owner.zip(token.account.as_ref()).map_or(Ok(()), |(own, other)| own.check_is(other))
}

fn unusable(error: enrolment::Error) -> Error {
    Error::Credential(error.to_string())
}
