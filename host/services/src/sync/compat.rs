//! Released encodings and methods of the sync service. This code converts, and the product does not call the methods.

use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use skerry_channel::message::{Push, Pushed};
use skerry_channel::rights::Rights;
use skerry_channel::user::User;
use skerry_model::engine::Delta;
use skerry_model::problem::Problem;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::SyncService;
use super::automerge::AutomergeDocument;
use super::frames::decode_claiming;
use super::limits::LARGE_FRAMES_MAX;
use crate::documents::requests::authority_without_roles;
use crate::messages::sync::Contact;
use crate::node::refused::Refused;
use crate::node::{Node, Shard};

/// A [`Contact`] cannot get a further field, so the application follows the edge's version in the same text.
const BEFORE_APP: char = '\u{1f}';

/// Since format 17, the user of the edge ends that text.
const BEFORE_USER: char = '\u{1e}';

/// Neither text may have control characters.
/// Decodes a frame of at most `bytes_max` bytes. A large one comes with a permit, which the caller keeps while it needs the
/// memory.
pub async fn decode<T: DeserializeOwned + Send + 'static>(
    node: &Node,
    body: Bytes,
    bytes_max: usize,
) -> Result<(T, Option<SemaphorePermit<'static>>), Problem> {
    static PERMITS: Semaphore = Semaphore::const_new(LARGE_FRAMES_MAX);
    let (request, claim) = decode_claiming(node, body, bytes_max).await?;
    Ok((request, if claim.is_some() { PERMITS.acquire().await.ok() } else { None }))
}

pub(super) fn version_with_app(version: &str, app: &str) -> String {
    format!("{version}{BEFORE_APP}{app}")
}

pub(super) fn version_with_user(version: &str, user: &User) -> String {
    format!("{version}{BEFORE_USER}{user}")
}

fn take_suffix(contact: &mut Contact, separator: char) -> Option<String> {
    let report = contact.report.as_mut()?;
    let (version, suffix) = report.version.split_once(separator)?;
    let suffix = suffix.to_owned();
    report.version.truncate(version.len());
    Some(suffix)
}

impl SyncService {
    /// Takes the name of the user out of a contact. `None` if the edge has sent another kind of token.
    #[doc(hidden)]
    pub fn take_user(contact: &mut Contact) -> Option<String> {
        take_suffix(contact, BEFORE_USER)
    }

    /// Takes the application out of a contact, and drops its user. The application is empty if the edge has named none, and `None`
    /// before protocol 3.
    #[doc(hidden)]
    pub fn take_app(contact: &mut Contact) -> Option<String> {
        Self::take_user(contact);
        take_suffix(contact, BEFORE_APP)
    }

    /// Evaluates an edge's push on the leader and proposes the result. If the result is too large for one record, or if
    /// a change belongs to an ended epoch, only the changes before are taken, and the edge sends the others again.
    pub async fn push_here(
        &self,
        shard: &Arc<Shard>,
        push: &Push,
        rights: &Rights,
        user: Option<&User>,
    ) -> Result<Pushed, Refused> {
        self.push_here_within(shard, push, &Arc::new(rights.clone()), user).await
    }

    /// Merges the changes of an Automerge client into a document, for a user without roles or for the operator. The caller has
    /// checked the rights.
    ///
    /// # Errors
    /// A problem if the changes are refused, or if the cluster stays unavailable.
    pub async fn merge_shared(
        &self,
        shared: &AutomergeDocument,
        changes: Vec<Delta>,
        user: Option<User>,
    ) -> Result<(), Problem> {
        self.merge_shared_within(shared, changes, &authority_without_roles(user)).await
    }
}
