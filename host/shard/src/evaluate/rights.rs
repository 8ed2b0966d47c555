//! Checks reads and writes against rights with selectors. The leader checks a write under the latch of its document, so the
//! view cannot change meanwhile. Rights are `None` if the node that took the request could decide by the key alone.

use std::sync::Arc;

use skerry_channel::rights::{DocumentRights, Rights};
use skerry_channel::user::User;
use skerry_model::document::View;
use skerry_model::problem::Problem;
use skerry_model::{CollectionId, DocumentKey};
use skerry_store::OrderedStore;

use super::{Context, WorkingDocument, schema};
use crate::shard::catalog::{Catalog, Collection};
use crate::shard::mistake::FurtherMistake;
use crate::shard::read;

/// Whether rights cover a view of a document. Nobody may read a deleted collection.
#[must_use]
pub fn may_read(
    rights: Option<&Rights>,
    catalog: &Catalog,
    (id, key): (CollectionId, &DocumentKey),
    view: Option<&View>,
) -> bool {
    rights.is_none_or(|rights| to_document(rights, catalog, id, key).is_some_and(|rights| rights.allow_read(view)))
}

/// Whether rights cover the newest version of a document.
///
/// # Errors
/// If rows cannot be read.
pub fn may_read_newest(
    rights: Option<&Rights>,
    catalog: &Catalog,
    (id, key): (CollectionId, &DocumentKey),
    rows: &dyn OrderedStore,
) -> Result<bool, read::Error> {
    let covers = |view: Option<&View>| may_read(rights, catalog, (id, key), view);
    Ok(covers(None) || covers(read::live(rows, id, key)?.and_then(|newest| newest.view).as_ref()))
}

pub(super) fn to_document<'a>(
    rights: &'a Rights,
    catalog: &'a Catalog,
    id: CollectionId,
    key: &'a DocumentKey,
) -> Option<DocumentRights<'a>> {
    catalog.collection_by_id(id).map(|(name, collection)| rights.to(name, key, catalog.engine(&collection.policy)))
}

/// Who sends a write.
#[derive(Debug, Clone, Default)]
pub struct Sender {
    pub rights: Option<Arc<Rights>>,
    /// The signature, which a write rule needs.
    pub writer: Option<User>,
}

impl Sender {
    pub(super) fn to<'a>(&'a self, context: &'a Context, collection: &'a Collection) -> WriteRights<'a> {
        WriteRights {
            rights: self.rights.as_deref(),
            writer: self.writer.as_ref(),
            is_judged: true,
            context,
            collection,
        }
    }
}

/// The checks for the writes of one sender to one collection.
#[derive(Clone, Copy)]
pub(super) struct WriteRights<'a> {
    pub(super) rights: Option<&'a Rights>,
    pub(super) writer: Option<&'a User>,
    /// `false` for a write of the core itself, which no write rule judges.
    pub(super) is_judged: bool,
    pub(super) context: &'a Context,
    pub(super) collection: &'a Collection,
}

impl WriteRights<'_> {
    /// Checks a merge document before a write. This comes before all other checks, whose answers reveal something.
    pub(super) fn check_present(self, working: &WorkingDocument) -> Result<(), Problem> {
        let mistake = if working.exists { FurtherMistake::RightByBase } else { FurtherMistake::DeletedIsFree };
        if mistake.is_made() {
            return Ok(());
        }
        // A new creation inherits the history of a deleted document.
        let is_deleted = !working.exists && (working.head().is_some() || !working.versions.is_empty());
        let forgotten = View::from_canonical("{}".into());
        let view = if is_deleted { working.last_content.as_ref().or(Some(&forgotten)) } else { working.view.as_ref() };
        self.check_view(working.key(), view)
    }

    /// The same for a strict document.
    pub(super) fn check_view(self, key: &DocumentKey, view: Option<&View>) -> Result<(), Problem> {
        self.check(key, |rights| rights.check_present(view))
    }

    pub(super) fn check_result(self, key: &DocumentKey, view: Option<&View>) -> Result<(), Problem> {
        if FurtherMistake::ResultUnchecked.is_made() {
            return Ok(());
        }
        self.check(key, |rights| rights.check_result(view))
    }

    /// All checks for the first version of a document.
    pub(super) fn check_creation(self, key: &DocumentKey, view: &View) -> Result<(), Problem> {
        self.check_view(key, None)?;
        self.check_result(key, Some(view))?;
        schema::check(self.collection, None, Some(view))?;
        self.judge(key, None, Some(view))
    }

    fn check(
        self,
        key: &DocumentKey,
        check: impl FnOnce(DocumentRights<'_>) -> Result<(), Problem>,
    ) -> Result<(), Problem> {
        let Some(rights) = self.rights else { return Ok(()) };
        let rights = to_document(rights, &self.context.catalog, self.collection.id, key);
        check(rights.expect("a write is evaluated under a catalog that has its collection"))
    }
}
