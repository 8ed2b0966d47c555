//! Finds the version that a write names as its base. An ETag of this edge contains the version, so nothing has to be
//! stored for it. To check the ETag, the edge computes the view of that version and the ETag again.

use skerry_channel::message::Collection;
use skerry_model::DocumentKey;
use skerry_model::document::View;
use skerry_model::engine::{MergeDocument, Version};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::ETag;

use super::shown::{seen_in, tag};
use super::{Answer, Replica};

/// A past version that a write builds on.
pub(super) struct PastVersion {
    pub(super) version: Version,
    /// What readers saw; `None` if there was no document.
    pub(super) view: Option<View>,
    /// Whether a plugin has decided that view.
    pub(super) is_decided: bool,
}

impl Replica {
    /// The version that an ETag of this edge names.
    ///
    /// # Errors
    /// A [`Problem`] of kind `unknown-base`.
    pub(super) fn named_base(
        &self,
        collection: &Collection,
        key: &DocumentKey,
        document: &dyn MergeDocument,
        named: &ETag,
    ) -> Answer<PastVersion> {
        let unknown = || {
            let detail = format!("{} is not a version of this document at this edge: read it again", named.0);
            Problem::new(ProblemKind::UnknownBase, detail)
        };
        let version = seen_in(named, &self.known.replica).ok_or_else(unknown)?;
        let viewed = |chooser: skerry_model::policy::Chooser<'_>| document.view_at(&version, chooser).map(Into::into);
        let outcome = self.outcome_of(collection, key, &viewed).map_err(|_| unknown())?;
        let (is_decided, view) = (outcome.is_decided(), outcome.viewed.view);
        let same = view.as_ref().is_some_and(|view| tag(&self.known.replica, &version.0, view) == *named);
        if same { Ok(PastVersion { version, view, is_decided }) } else { Err(unknown()) }
    }
}
