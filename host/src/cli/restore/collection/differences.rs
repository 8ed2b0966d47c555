//! Finds the documents that are not as they were.

use std::cmp::Ordering;
use std::pin::Pin;

use futures::stream::{BoxStream, Peekable, StreamExt as _};
use skerry_api::client;
use skerry_model::DocumentKey;
use skerry_model::request::Listed;

/// A document that is not as it was.
pub(super) enum Difference {
    /// It has another value.
    Changed { old: Listed, new: Listed },
    /// It was deleted since then.
    Missing(Listed),
    /// It did not exist then.
    Added(Listed),
}

impl Difference {
    pub(super) fn key(&self) -> &DocumentKey {
        let (Self::Changed { old: listed, .. } | Self::Missing(listed) | Self::Added(listed)) = self;
        &listed.key
    }
}

type Documents = BoxStream<'static, Result<Listed, client::Error>>;

/// Compares two lists, which are in the order of their keys.
pub(super) struct Differences {
    old: Peekable<Documents>,
    new: Peekable<Documents>,
}

impl Differences {
    pub(super) fn between(old: Documents, new: Documents) -> Self {
        Self { old: old.peekable(), new: new.peekable() }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Difference>, client::Error> {
        loop {
            let order = match (Pin::new(&mut self.old).peek().await, Pin::new(&mut self.new).peek().await) {
                (None, None) => return Ok(None),
                (Some(Ok(one)), Some(Ok(other))) => one.key.cmp(&other.key),
                (_, None) | (Some(Err(_)), _) => Ordering::Less,
                (None, _) | (_, Some(Err(_))) => Ordering::Greater,
            };
            let before = if order.is_le() { self.old.next().await.transpose()? } else { None };
            let now = if order.is_ge() { self.new.next().await.transpose()? } else { None };
            return Ok(match (before, now) {
                (Some(old), Some(new)) if old.etag == new.etag || old.view == new.view => continue,
                (Some(old), Some(new)) => Some(Difference::Changed { old, new }),
                (Some(old), None) => Some(Difference::Missing(old)),
                (None, new) => new.map(Difference::Added),
            });
        }
    }
}
