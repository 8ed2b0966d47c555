//! Reads server-sent events in the form that Skerry writes: a line with the name, then one line of JSON.

use bytes::BytesMut;
use serde::de::DeserializeOwned;
use skerry_model::problem::{Outcome, Problem};
use tokio::time::timeout;

use super::{Effect, Error};
use crate::limits::{ANSWER_BYTES_MAX, EVENTS_TIMEOUT};
use crate::wire::problem_in;

pub(super) struct Events {
    node: String,
    response: reqwest::Response,
    unread: BytesMut,
    /// The name of the event whose data comes next.
    name: Vec<u8>,
}

impl Events {
    pub(super) fn new(node: String, response: reqwest::Response) -> Self {
        Self { node, response, unread: BytesMut::new(), name: Vec::new() }
    }

    /// The data of the next event with one of these names. An event `problem` becomes an error.
    pub(super) async fn next<T: DeserializeOwned>(&mut self, wanted: &[&str]) -> Result<T, Error> {
        loop {
            let line = self.line().await?;
            if let Some(name) = line.strip_prefix(b"event:") {
                self.name = name.trim_ascii().to_vec();
            }
            let Some(data) = line.strip_prefix(b"data:") else { continue };
            let name = std::mem::take(&mut self.name);
            if wanted.iter().any(|wanted| name == wanted.as_bytes()) {
                return serde_json::from_slice(data).map_err(|error| self.not_understood(error));
            }
            if name == b"problem" {
                let problem = problem_in(data).ok_or_else(|| self.not_understood("a problem of an unknown type"))?;
                return Err(Error::Problem { problem });
            }
        }
    }

    pub(super) fn not_understood(&self, reason: impl ToString) -> Error {
        Error::NotUnderstood { url: self.node.clone(), reason: reason.to_string() }
    }

    async fn line(&mut self) -> Result<BytesMut, Error> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.unread[searched..].iter().position(|byte| *byte == b'\n') {
                return Ok(self.unread.split_to(searched + end + 1));
            }
            searched = self.unread.len();
            let (url, effect) = (self.node.clone(), Effect::None);
            if searched > ANSWER_BYTES_MAX {
                return Err(Error::TooLarge { url, max: ANSWER_BYTES_MAX });
            }
            match timeout(EVENTS_TIMEOUT, self.response.chunk()).await {
                Ok(Ok(Some(chunk))) => self.unread.extend_from_slice(&chunk),
                Ok(Ok(None)) => {
                    let problem = Problem::unavailable(Outcome::NotProposed, format!("{url} has closed the stream"));
                    return Err(Error::Problem { problem });
                }
                Ok(Err(source)) => return Err(Error::Interrupted { url, effect, source }),
                Err(_silent) => return Err(Error::TimedOut { url, after: EVENTS_TIMEOUT, effect }),
            }
        }
    }
}
