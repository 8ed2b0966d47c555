//! Checks reads and writes against rights with selectors. The leader checks a write under the latch of its document, so the
//! view cannot change meanwhile.

use skerry_channel::authority::{Authority, Checks, Scope};
use skerry_channel::rights::{DocumentRights, Rights};
use skerry_model::document::View;
use skerry_model::problem::Problem;
use skerry_model::{CollectionId, DocumentKey};
use skerry_store::OrderedStore;

use super::{Context, WorkingDocument};
use crate::shard::catalog::{Catalog, Collection};
use crate::shard::mistake::SharedMistake;
use crate::shard::read;

/// Whether a scope covers a view of a document. No selector covers a deleted collection.
#[must_use]
pub fn may_read(
    scope: &Scope,
    catalog: &Catalog,
    (id, key): (CollectionId, &DocumentKey),
    view: Option<&View>,
) -> bool {
    scope.check_content(true, |rights| {
        to_document(rights, catalog, id, key).is_some_and(|rights| rights.allow_read(view))
    })
}

/// Whether a scope covers the newest version of a document.
///
/// # Errors
/// If rows cannot be read.
pub fn may_read_newest(
    scope: &Scope,
    catalog: &Catalog,
    (id, key): (CollectionId, &DocumentKey),
    rows: &dyn OrderedStore,
) -> Result<bool, read::Error> {
    let covers = |view: Option<&View>| may_read(scope, catalog, (id, key), view);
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

/// The checks for the writes of one sender to one collection.
#[derive(Clone, Copy)]
pub(super) struct WriteRights<'a> {
    pub(super) checks: Checks<'a>,
    pub(super) context: &'a Context,
    pub(super) collection: &'a Collection,
}

impl<'a> WriteRights<'a> {
    pub(super) const fn new(authority: &'a Authority, context: &'a Context, collection: &'a Collection) -> Self {
        Self { checks: authority.checks(), context, collection }
    }

    /// Checks that the restore to which a write belongs is still open. The version of the catalog is a precondition of the write.
    pub(super) fn check_restore(self) -> Result<(), Problem> {
        let Some(id) = self.checks.restore else { return Ok(()) };
        let catalog = &self.context.catalog;
        let (name, _) =
            catalog.collection_by_id(self.collection.id).expect("the catalog of a write has its collection");
        Ok(catalog.restores.check_open(name, id)?)
    }

    /// Checks a merge document before a write. This comes before all other checks, whose answers reveal something.
    pub(super) fn check_present(self, working: &WorkingDocument) -> Result<(), Problem> {
        let mistake = if working.exists { SharedMistake::RightByBase } else { SharedMistake::DeletedIsFree };
        if mistake.is_made() {
            return Ok(());
        }
        // A new creation inherits the history of a deleted document.
        let is_deleted = !working.exists && (working.head().is_some() || !working.versions.is_empty());
        let forgotten = View::from_canonical("{}".into());
        let view = if is_deleted { working.last_content.as_ref().or(Some(&forgotten)) } else { working.view.as_ref() };
        self.check_view(working.key(), view)
    }

    /// Checks a strict document before a write.
    pub(super) fn check_view(self, key: &DocumentKey, view: Option<&View>) -> Result<(), Problem> {
        self.check(key, |rights| rights.check_present(view))
    }

    pub(super) fn check_result(self, key: &DocumentKey, view: Option<&View>) -> Result<(), Problem> {
        if SharedMistake::ResultUnchecked.is_made() {
            return Ok(());
        }
        self.check(key, |rights| rights.check_result(view))
    }

    /// All checks for the first version of a document.
    pub(super) fn check_creation(self, key: &DocumentKey, view: &View) -> Result<(), Problem> {
        self.check_restore()?;
        self.check_view(key, None)?;
        self.check_result(key, Some(view))?;
        self.check_schema(None, Some(view))?;
        self.judge(key, None, Some(view))
    }

    fn check(
        self,
        key: &DocumentKey,
        check: impl FnOnce(DocumentRights<'_>) -> Result<(), Problem>,
    ) -> Result<(), Problem> {
        self.checks.scope.check_content(Ok(()), |rights| {
            let rights = to_document(rights, &self.context.catalog, self.collection.id, key);
            check(rights.expect("a write is evaluated under a catalog that has its collection"))
        })
    }
}
