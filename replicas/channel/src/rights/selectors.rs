//! What rights with selectors allow.
//!
//! | to | a right must cover |
//! |---|---|
//! | read a version | that version and the newest one: `read` or `write` |
//! | write | the present view, never the writer's base: `write`. And the result: `write` or `assign` |

use skerry_model::document::View;
use skerry_model::policy::EngineKind;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{CollectionName, DocumentKey};
use skerry_query::Query;

use super::any::{AnyRight, Form, Verb};
use super::{Right, Rights};
use crate::selection::{Scope, Selection};
use crate::subscription::Entry;

const READERS: &[Verb] = &[Verb::Read, Verb::Write];

#[doc(hidden)]
impl Rights {
    /// Whether some right depends on the content of documents.
    #[must_use]
    pub fn have_selectors(&self) -> bool {
        self.all.last().is_some_and(AnyRight::is_selected)
    }

    /// Whether a right with a selector may allow a part of what `needed` allows. The caller must then check each document.
    #[must_use]
    pub fn may_select(&self, needed: &Right) -> bool {
        let (verbs, part) = match needed {
            Right::Read(part) => (READERS, part),
            Right::Write(part) => (&[Verb::Write][..], part),
            Right::Monitor | Right::Peer | Right::Admin => return false,
        };
        let overlaps = |own: &Entry| part.as_ref().is_none_or(|part| own.includes(part) || part.includes(own));
        self.scopes(verbs).any(|scope| overlaps(&scope.entry))
    }

    /// Whether the keys allow a request: a right includes `needed`, or a selector may. The caller must then check each document.
    #[must_use]
    pub fn may_include(&self, needed: &Right) -> bool {
        self.include(needed) || self.may_select(needed)
    }

    /// All documents that can be read.
    #[must_use]
    pub fn selection(&self) -> Selection {
        let plain = Selection::from(self.readable());
        let Some(scopes) = plain.scopes() else { return plain };
        let scopes = scopes.iter().chain(self.scopes(READERS)).cloned().collect();
        Selection::only(scopes).expect("there are no more rights than a subscription may have entries")
    }

    /// The first part of a selection that no right covers.
    #[must_use]
    pub fn missing_in(&self, selection: &Selection) -> Option<String> {
        // Each pull asks this, and `Self::selection` would compare all rights with each other.
        let plain = Selection::from(self.readable());
        let plain = plain.scopes()?;
        let Some(wanted) = selection.scopes() else { return Some(Right::Read(None).to_string()) };
        let is_covered = |scope: &Scope| plain.iter().chain(self.scopes(READERS)).any(|own| own.includes(scope));
        wanted.iter().find(|scope| !is_covered(scope)).map(|scope| format!("read:{scope}"))
    }

    /// The same query, among the documents that can be read.
    #[must_use]
    pub fn restrict(&self, query: &Query, engine: EngineKind) -> Query {
        let plain = Selection::from(self.readable());
        let Some(plain) = plain.scopes() else { return query.clone() };
        let applies = |scope: &&Scope| {
            scope.entry.collection == *query.collection() && (engine.takes_selectors() || scope.selector.is_empty())
        };
        // Each query asks this, and a selection compares all its scopes with each other.
        let scopes = plain.iter().chain(self.scopes(READERS)).filter(applies).cloned().collect();
        let readable = Selection::only(scopes).expect("there are no more rights than a subscription may have entries");
        let scopes = readable.scopes().unwrap_or_default();
        query.within(&Vec::from_iter(scopes.iter().map(|scope| (&*scope.entry.prefix, &scope.selector))))
    }

    #[must_use]
    pub const fn to<'a>(
        &'a self,
        collection: &'a CollectionName,
        key: &'a DocumentKey,
        engine: EngineKind,
    ) -> DocumentRights<'a> {
        DocumentRights { rights: self, collection, key, engine }
    }

    fn scopes(&self, verbs: &[Verb]) -> impl Iterator<Item = &Scope> {
        self.all.iter().filter_map(move |right| match &right.0 {
            Form::Selected(verb, scope) if verbs.contains(verb) => Some(scope),
            Form::Selected(..) | Form::Plain(_) | Form::Role(_) => None,
        })
    }
}

/// Somebody's rights to one document. A view is `None` if there is no document.
#[derive(Clone, Copy)]
pub struct DocumentRights<'a> {
    rights: &'a Rights,
    collection: &'a CollectionName,
    key: &'a DocumentKey,
    engine: EngineKind,
}

impl DocumentRights<'_> {
    #[must_use]
    pub fn allow_read(self, view: Option<&View>) -> bool {
        (view.is_some() && self.selects(READERS, view))
            || self.rights.include(&Right::to_read(self.collection.clone(), self.key))
    }

    /// Checks the document before a write.
    ///
    /// # Errors
    /// A problem of the kind `not-allowed`.
    pub fn check_present(self, view: Option<&View>) -> Result<(), Problem> {
        self.check(&[Verb::Write], view, "the writer's rights do not cover the document as it is now")
    }

    /// Checks the document after a write.
    ///
    /// # Errors
    /// A problem of the kind `not-allowed`.
    pub fn check_result(self, view: Option<&View>) -> Result<(), Problem> {
        let reason = "the writer's rights do not cover the result, and none of them lets it be assigned there";
        self.check(&[Verb::Write, Verb::Assign], view, reason)
    }

    fn check(self, verbs: &[Verb], view: Option<&View>, reason: &str) -> Result<(), Problem> {
        let needed = || Right::to_write(self.collection.clone(), self.key);
        if self.selects(verbs, view) || self.rights.include(&needed()) {
            return Ok(());
        }
        let reason = match self.engine {
            EngineKind::State => "selectors do not apply to counters, sets and merge policies",
            EngineKind::Json | EngineKind::Strict => reason,
        };
        Err(Problem::new(ProblemKind::NotAllowed, format!("{reason}: this needs the right {}", needed())))
    }

    fn selects(self, verbs: &[Verb], view: Option<&View>) -> bool {
        let covers = |scope: &Scope| {
            scope.covers_key(self.collection, self.key)
                && view.is_none_or(|view| scope.selector.matches(self.key, view))
        };
        self.engine.takes_selectors() && self.rights.scopes(verbs).any(covers)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rights(text: &str) -> Rights {
        Rights::of(text.split(' ').map(|right| right.parse().unwrap()).collect()).unwrap()
    }

    /// `expected` has `r` if the document can be read, `w` if it can be written, and `a` if a write can result in it.
    #[track_caller]
    fn check(own: &str, assignee: &str, engine: EngineKind, expected: &str) {
        let (own, collection, key) = (rights(own), "orders".parse().unwrap(), "eu-1".parse().unwrap());
        let view = View::of(json!({ "assignee": assignee, "tenant": "north" }).as_object().unwrap()).unwrap();
        let (to, view) = (own.to(&collection, &key, engine), Some(&view));
        let allowed =
            [('r', to.allow_read(view)), ('w', to.check_present(view).is_ok()), ('a', to.check_result(view).is_ok())];
        assert_eq!(String::from_iter(allowed.iter().filter(|(_, is_allowed)| *is_allowed).map(|(it, _)| it)), expected);
    }

    #[test]
    fn a_selector_covers_documents_by_their_content() {
        check("write:orders:assignee=ann", "ann", EngineKind::Json, "rwa");
        check("write:orders:assignee=ann", "bob", EngineKind::Json, "");
        check("write:orders:assignee=ann/us-", "ann", EngineKind::Json, "");
        check("write:items:assignee=ann", "ann", EngineKind::Json, "");
        check("write:orders:assignee=ann read:orders:tenant=north", "bob", EngineKind::Strict, "r");
        check("write:orders:assignee=ann assign:orders:tenant=north", "bob", EngineKind::Json, "a");
        check("write:orders:assignee=ann write:orders/eu-", "bob", EngineKind::Json, "rwa");
        check("write:orders:assignee=ann read:orders", "ann", EngineKind::State, "r");
    }

    #[test]
    fn code_that_knows_no_selectors_sees_no_such_right() {
        let own = rights("write:orders:assignee=ann assign:orders read:items");
        assert!(!own.include(&"read:orders/1".parse().unwrap()));
        assert_eq!(own.readable(), rights("read:items").readable());
        assert_eq!(own.for_older_releases(), Some(rights("read:items")));
        assert_eq!(rights("write:orders:assignee=ann").for_older_releases(), None);
    }

    #[test]
    fn a_selection_must_be_as_narrow_as_one_right() {
        let missing =
            |entry| rights("read:orders:team=red assign:orders").missing_in(&Selection::parse([entry]).unwrap());
        assert_eq!(missing("orders:status=open,team=red/eu"), None);
        assert_eq!(missing("orders:status=open").as_deref(), Some("read:orders:status=open"));
        assert_eq!(missing("orders").as_deref(), Some("read:orders"));
    }
}
