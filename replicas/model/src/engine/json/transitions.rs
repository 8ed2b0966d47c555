//! What each change does to a document, for a write rule.
//!
//! The views before and after a change do not tell everything. Its annotation, provenance and mark are *claims*, which a later
//! merge trusts: that the writer saw other values, that a field is only a note, that the document has ended. A forged claim
//! would change a protected field when somebody else writes. So each claim is a further transition. That of an honest change
//! equals the first one.

use automerge::{Change, ChangeHash};
use serde_json::Value;

use super::JsonDocument;
use super::bytes::{Changes, SeenHeads};
use super::chain::Chain;
use super::chunk;
use super::graph::Graph;
use super::graph::registers::DOCUMENT;
use super::marks::ChangeMark;
use super::provenance::{Ends, Provenance};
use super::replay::annotation::{Annotation, Difference, FieldBase};
use super::replay::three_way::{into_fields, set};
use crate::document::{self, View};
use crate::engine::{Basis, Delta, Error, MergeDocument as _};
use crate::policy::{Candidate, Chooser};

/// A document before and after a change. `None` if there is none.
pub struct Transition {
    /// What the writer saw.
    pub before: Option<View>,
    /// What the change alone has made of it.
    pub after: Option<View>,
    /// Whether only a claim of the change leads to it.
    pub is_claimed: bool,
    /// Whether the change answers a question whose candidates all equal the document, so that none of its transitions changes anything.
    pub is_bare_answer: bool,
}

type Views = (Option<View>, Option<View>);

/// A quick test that decodes nothing. A string with the name of a hidden field passes it too.
#[must_use]
pub fn has_claims(delta: &Delta) -> bool {
    memchr::memmem::find(&delta.0, b"$serde_json::private::").is_some()
}

impl JsonDocument {
    /// Visits the transitions of changes that this document contains, in their order.
    ///
    /// # Errors
    /// The first error of `visit`, or why a view cannot be computed.
    #[doc(hidden)]
    pub fn for_each_transition<E: From<Error>>(
        &self,
        deltas: &[Delta],
        chooser: Chooser<'_>,
        visit: &mut dyn FnMut(Transition) -> Result<(), E>,
    ) -> Result<(), E> {
        let Changes { chunks, deletes, .. } = Changes::decode_all(deltas)?;
        let mut last: Option<(ChangeHash, Option<View>)> = None;
        let view = |heads: &[ChangeHash], last: &Option<(ChangeHash, Option<View>)>| match last {
            Some((hash, view)) if heads == [*hash] => Ok(view.clone()),
            _ => self.view_of(heads, chooser),
        };
        // Without an index, a view is Automerge's content.
        let (is_plain, mut chain) = (chunks.len() > 1 && self.graph_for(chooser.into()).is_none(), None::<Chain<'_>>);
        for chunk in chunks {
            let change = chunk::read(&chunk)?;
            let mark = ChangeMark::of(change.actor_id(), change.message());
            let operations = if has_claims(&Delta(chunk.into())) { change.decode().operations } else { Vec::new() };
            let (annotation, others) = Annotation::split(&operations);
            let before = if mark == ChangeMark::Begins { None } else { view(change.deps(), &last)? };
            let deletes = annotation.as_ref().is_some_and(|annotation| annotation.deletes);
            if is_plain {
                chain = chain.and_then(|chain| chain.follow(&change)).or_else(|| Chain::at(self, change.hash()));
            }
            let left = match chain.as_ref().and_then(Chain::view) {
                Some(view) => {
                    debug_assert_eq!(Some(&view), self.view_of(&[change.hash()], chooser)?.as_ref());
                    Some(view)
                }
                None => self.view_of(&[change.hash()], chooser)?,
            };
            let real = (before, left.clone().filter(|_| !deletes));
            let mut claims = Vec::new();
            if deletes {
                claims.push((real.0.clone(), left.clone()));
            }
            if let Some(annotation) = annotation.filter(Annotation::names_values) {
                claims.extend(self.annotated(&change, &annotation, &real)?);
            }
            let provenance = Provenance::split(others).0;
            if provenance.ends == Some(Ends::All) {
                claims.push((real.0.clone(), None));
            }
            if matches!(mark, ChangeMark::Repairs | ChangeMark::Settles) {
                // A replay passes such a change by, but the built-in order does not.
                claims.push(self.in_tree(&change, &real, Chooser::Lww)?);
            } else if !self.needs_tree() && provenance != Provenance::default() {
                claims.push(self.in_tree(&change, &real, chooser)?);
            }
            let overruled = match mark {
                ChangeMark::Repairs => Vec::new(),
                _ => self.overruled_candidates(&change, &real, chooser)?,
            };
            let is_bare_answer =
                !overruled.is_empty() && overruled.iter().chain([&real]).all(|(before, after)| before == after);
            claims.extend(overruled);
            claims.retain(|claim| *claim != real);
            claims.dedup();
            visit(Transition { before: real.0, after: real.1, is_claimed: false, is_bare_answer })?;
            claims.into_iter().try_for_each(|(before, after)| {
                visit(Transition { before, after, is_claimed: true, is_bare_answer: false })
            })?;
            last = Some((change.hash(), left));
        }
        for heads in deletes {
            visit(Transition { before: view(&heads, &last)?, after: None, is_claimed: false, is_bare_answer: false })?;
        }
        Ok(())
    }

    fn view_of(&self, heads: &[ChangeHash], chooser: Chooser<'_>) -> Result<Option<View>, Error> {
        Ok(self.view_at(&SeenHeads { heads: heads.to_vec(), ..SeenHeads::default() }.encode(), chooser)?.view)
    }

    /// An answer overrules the other candidates of its question, as a write that had seen each of them would. A change that drops a
    /// question without saying so does the same.
    fn overruled_candidates(
        &self,
        change: &Change,
        (before, after): &Views,
        chooser: Chooser<'_>,
    ) -> Result<Vec<Views>, Error> {
        let mut claims = Vec::new();
        for question in self.closed_between(change.deps(), &[change.hash()], chooser)? {
            let path = document::steps(&question.conflict.path);
            let is_about_delete = question.conflict.candidates.iter().any(|candidate| candidate.value.is_null());
            for Candidate { value, .. } in question.conflict.candidates {
                let other = match (path.is_empty(), before) {
                    // The present document stands for the edit.
                    (true, Some(_)) if is_about_delete && !value.is_null() => continue,
                    (true, _) => into_fields(value),
                    (false, None) => continue,
                    (false, Some(before)) => {
                        let mut other = Value::Object(before.object()?);
                        set(&mut other, &path, Some(value).filter(|value| !value.is_null()));
                        into_fields(other)
                    }
                };
                claims.push((other.as_ref().map(View::of).transpose()?, after.clone()));
            }
        }
        Ok(claims)
    }

    /// The views as they will be once the document has concurrent changes.
    fn in_tree(&self, change: &Change, (before, _): &Views, chooser: Chooser<'_>) -> Result<Views, Error> {
        let mut merged = self.clone();
        merged.shape.needs_tree = true;
        let before = if before.is_some() { merged.view_of(change.deps(), chooser)? } else { None };
        Ok((before, merged.view_of(&[change.hash()], chooser)?))
    }

    /// The documents that a replay takes from an annotation.
    fn annotated(&self, change: &Change, annotation: &Annotation, (seen, left): &Views) -> Result<Vec<Views>, Error> {
        let rules = Basis::without_resolver(true).into();
        let content = |heads: &[ChangeHash]| Ok::<_, Error>(self.walk(Some(heads), rules)?.settle(&|_| None));
        let claimed = |heads: &[ChangeHash], value: fn(&Difference) -> &Option<Value>| {
            let mut document = Value::Object(annotation.seen.clone().map_or_else(|| content(heads), Ok)?);
            annotation.differences.iter().for_each(|field| set(&mut document, &field.path, value(field).clone()));
            Ok::<_, Error>(document)
        };
        let view = |document: Value, real: &Option<View>| {
            into_fields(document).filter(|_| real.is_some()).map(|fields| View::of(&fields)).transpose()
        };
        let mut before = claimed(change.deps(), |field| &field.before)?;
        let after = view(claimed(&[change.hash()], |field| &field.after)?, left)?;
        let mut claims = vec![(view(before.clone(), seen)?, after.clone())];
        if !annotation.fields.is_empty() {
            let (graph, sites) = (self.graph.of(&self.document), self.walk(Some(change.deps()), rules)?.places);
            for field in &annotation.fields {
                let site = sites.iter().find(|site| site.operations.contains(&field.operation()));
                let path = site.map_or_else(|| path_outside_lists(&graph, field), |site| document::steps(&site.path));
                set(&mut before, &path, field.base.clone());
            }
            claims.push((view(before, seen)?, after));
        }
        // Readers no longer see a note once its settlement is outdated. A real note was no field before.
        if let Some(left) = left.as_ref().filter(|_| !annotation.notes.is_empty()) {
            let (fields, mut rest) = (content(change.deps())?, left.object()?);
            rest.retain(|name, _| !(annotation.notes.contains(name) && fields.contains_key(name)));
            claims.push((Some(left.clone()), Some(View::of(&rest)?)));
        }
        Ok(claims)
    }
}

/// The path of the field whose base a change names, or of the outermost list around it. Empty if there is no such field.
fn path_outside_lists(graph: &Graph, field: &FieldBase) -> Vec<String> {
    let Some(operation) = graph.operations.get(&field.operation()) else { return Vec::new() };
    let (mut path, mut register, mut container) = (Vec::new(), operation.register, operation.site.container);
    loop {
        let outer = &graph.containers[container];
        match graph.registers[outer.register].details().fields.iter().find(|(_, inner)| **inner == register) {
            Some((name, _)) => path.insert(0, name.to_string()),
            None => path.clear(),
        }
        if container == DOCUMENT {
            return path;
        }
        (register, container) = (outer.register, outer.made.container);
    }
}
