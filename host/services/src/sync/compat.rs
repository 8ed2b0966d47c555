//! Released encodings and methods of the sync service. This code converts, and the product does not call the methods.

use std::sync::Arc;

use skerry_channel::message::{Push, Pushed};
use skerry_channel::rights::Rights;
use skerry_channel::user::User;
use skerry_model::engine::Delta;
use skerry_model::problem::Problem;

use super::SyncService;
use super::automerge::AutomergeDocument;
use crate::documents::requests::authority_without_roles;
use crate::messages::sync::Contact;
use crate::node::Shard;
use crate::node::refused::Refused;

/// A [`Contact`] cannot get a further field, so the application follows the edge's version in the same text.
const BEFORE_APP: char = '\u{1f}';

/// Since format 17, the user of the edge ends that text.
const BEFORE_USER: char = '\u{1e}';

/// Neither text may have control characters.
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
