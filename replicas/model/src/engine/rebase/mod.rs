//! Merges a write by content with what others have written since. That is needed when a write takes a *detour*: its document has begun a
//! new epoch, the core was restored, or a person retries or applies it. Then the document no longer has the version that the writer saw.
//!
//! **A write that takes a detour has the effect of a direct sync, or it waits for a person.** So [`rebase`] builds a temporary document
//! from the base, adds the present values with their real times (`others.rs`), and runs the original write concurrently through the
//! ordinary engine (`temporary.rs`). Consecutive writes share that document (`run.rs`), and `doubts.rs` finds the merges that must wait.
//! `tests/convergence/detours/` compares each detour with the direct route.
//!
//! Invariant: when a person retries or applies a patch, its base supplies no content to a document that exists or has existed.

mod creation;
mod doubts;
mod others;
mod patch;
mod run;
mod temporary;

use serde_json::{Map, Value};

#[doc(hidden)]
pub use self::creation::{CreationMethod, as_edit_of_template, with_added_fields, without_template};
#[doc(hidden)]
pub use self::doubts::{changes_in_vain, edits_missing_value};
#[doc(hidden)]
pub use self::others::uncovered_values;
#[doc(hidden)]
pub use self::patch::with_chosen_fields;
pub use self::patch::{named_fields, restated_patch, with_named_fields, without_equal_lists};
use self::patch::{patch_or_put, without_confirmations, without_unnamed_extras};
#[doc(hidden)]
pub use self::run::Run;
use self::temporary::Branch;
#[doc(hidden)]
pub use self::temporary::{LateMerge, created_by};
pub use self::temporary::{LateWrite, add_hidden_candidates, decided};
use super::json::{JsonDocument, LastWrites, TypedEdits, as_splices, merged_by_context, spliced, splices_between};
use super::{Engine, Error, Viewed, Write};
use crate::document;
use crate::policy::{Chooser, Conflict};

type Fields = Map<String, Value>;

/// Who has chosen the detour.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Nobody has. The write keeps its time and its confirmations, and the policy decides.
    Automatic,
    /// A person at the edge. The write wins unless a resolver decides, and the resolver's questions stay open.
    Retry,
    /// A person at the core. The write wins unless a resolver decides, and it answers the questions about fields and deletes.
    Apply,
}

/// The document that a late write meets.
#[doc(hidden)]
#[derive(Clone, Copy)]
pub struct Present<'a> {
    /// `None` if there is no document.
    pub content: Option<&'a Fields>,
    /// The last content of a deleted document, if it is known.
    pub deleted: Option<&'a Fields>,
    /// Says when the values were written. Without it, the late write counts as the later one.
    pub history: Option<&'a JsonDocument>,
    pub engine: &'a dyn Engine,
    pub chooser: Chooser<'a>,
    /// The JSON Pointers of the text fields.
    pub text: &'a [String],
    /// Whether the core has accepted every change that the writer saw. Only then may a splice bring back a line that the document
    /// lacks, because otherwise that line may come from a refused change.
    pub has_had_base: bool,
}

impl Present<'_> {
    fn times(&self) -> Option<LastWrites> {
        self.history.map(|history| history.last_writes(self.chooser))
    }
}

/// A write to the present version.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct Rebased {
    pub write: Write,
    pub late: LateMerge,
}

impl From<Write> for Rebased {
    fn from(write: Write) -> Self {
        Self { write, late: LateMerge::default() }
    }
}

/// The write that has the effect of a late one on the present version. `None` if it has none.
///
/// # Errors
/// [`Error::Refused`] if the write must wait for a person. Otherwise the errors of a write and of a view.
#[doc(hidden)]
pub fn rebase(late: &LateWrite<'_>, present: &Present<'_>, mode: Mode) -> Result<Option<Rebased>, Error> {
    let merges_documents = matches!(present.chooser, Chooser::Document(..));
    // A document resolver sees no confirmation, but the later one wins. It would undo what the resolver has merged into that value.
    let write = if merges_documents && present.content != Some(late.seen) { Mode::Retry } else { mode }.write_of(late);
    let has_losers = mode == Mode::Automatic && present.history.is_some_and(JsonDocument::has_listed_losers);
    let may_delete = write == Write::Delete && (merges_documents || present.content == Some(late.seen));
    if may_delete && has_losers && present.history.is_some_and(JsonDocument::has_former_lives) {
        return Err(mode.refusal("the delete would also drop the edits of an earlier document with this key"));
    }
    if present.content == Some(late.seen) && !(has_losers && matches!(write, Write::Put(_) | Write::Patch(_))) {
        return Ok(Some(write.into()));
    }
    let known = present.content.or(present.deleted);
    let seen = match (&write, known) {
        (Write::Patch(Value::Object(patch)), Some(known)) if mode != Mode::Automatic => {
            doubts::check_patched_objects(patch, late.seen, known).map_err(|reason| mode.refusal(&reason))?;
            &without_unnamed_extras(late.seen, patch, known)
        }
        _ => late.seen,
    };
    let late = LateWrite { write: &write, seen, ..*late };
    let mut guessed = None;
    match (&write, present.content) {
        (Write::Delete, None) => return Ok(None),
        (Write::Delete, Some(_)) if mode == Mode::Retry || !merges_documents => {
            return Ok((mode != Mode::Automatic).then(|| Write::Delete.into()));
        }
        (Write::Patch(_) | Write::Operation(_), _) if mode == Mode::Apply && known.is_none() => {
            return Err(cannot_apply("it changes a document that does not exist"));
        }
        (Write::Operation(operation), content) => {
            let typed = spliced(operation, present.text, seen)?;
            let edits = TypedEdits { operation: Some(operation), revives: present.has_had_base };
            let merged = known.and_then(|known| merged_by_context([seen, &typed], edits, known.clone(), present.text));
            match (merged, content) {
                (None, _) if mode == Mode::Apply => return Err(cannot_apply("it edits a text that was removed since")),
                // A resolver would merge whole texts, and so bring back words that only the base has.
                (Some(merged), Some(content)) if !merges_documents || mode != Mode::Automatic => {
                    if mode != Mode::Automatic && doubts::has_same_words(&late, typed, present)? {
                        return Err(mode.refusal("the text has got the same words at the same place since"));
                    }
                    return Ok(splices_between(content, &merged, present.text).map(|it| Write::Operation(it).into()));
                }
                (Some(merged), None) if let Some(deleted) = present.deleted => {
                    return rebase(&LateWrite { write: &Write::Put(merged), seen: deleted, ..late }, present, mode);
                }
                // The edits of others are only a guess. If both have removed one of two equal words, the guesses must agree.
                _ => guessed = splices_between(seen, &typed, present.text).map(Write::Operation),
            }
        }
        _ => {}
    }
    let late = LateWrite { write: guessed.as_ref().unwrap_or(&write), ..late };
    let mut merged = merge(&late, present, present.content, mode)?;
    if present.content.is_none() && present.deleted.is_some() && merged.content.is_some() {
        merged = merge(&late, present, present.deleted, mode)?;
    }
    merged.written(&late, present, mode)
}

impl LateWrite<'_> {
    /// What [`rebase`] makes of some content without a resolver, if this write is the later one.
    pub(in crate::engine) fn rebased_on(
        &self,
        content: &Fields,
        engine: &dyn Engine,
        text: &[String],
    ) -> Result<Fields, Error> {
        let present = Present {
            content: Some(content),
            deleted: None,
            history: None,
            engine,
            chooser: Chooser::Lww,
            text,
            has_had_base: false,
        };
        let Some(Rebased { write, .. }) = rebase(self, &present, Mode::Automatic)? else { return Ok(content.clone()) };
        let rebased = LateWrite { write: &write, seen: content, ..*self };
        decided(&rebased.forced_on(content, engine)?).map(Option::unwrap_or_default)
    }
}

impl Mode {
    /// The write as this mode takes it.
    #[must_use]
    pub fn write_of(self, late: &LateWrite<'_>) -> Write {
        match (late.write, self) {
            (Write::Patch(Value::Object(patch)), Self::Automatic) => {
                Write::Patch(without_equal_lists(patch, late.seen).into())
            }
            (Write::Patch(Value::Object(patch)), Self::Retry | Self::Apply) => {
                Write::Patch(without_confirmations(patch, late.seen).into())
            }
            (write, _) => write.clone(),
        }
    }

    fn refusal(self, reason: &str) -> Error {
        if self == Self::Apply { cannot_apply(reason) } else { temporary::refused(reason) }
    }
}

struct Merged {
    /// `None` if the document is deleted.
    content: Option<Fields>,
    late: LateMerge,
}

impl Merged {
    fn of((viewed, late): (Viewed, LateMerge)) -> Result<Self, Error> {
        Ok(Self { content: decided(&viewed)?, late })
    }

    /// The write that gives the present version this content.
    fn written(mut self, late: &LateWrite<'_>, present: &Present<'_>, mode: Mode) -> Result<Option<Rebased>, Error> {
        if let Some((merged, content)) = self.content.as_ref().zip(present.content) {
            doubts::check_ids(late, content, merged, mode).map_err(|reason| mode.refusal(&reason))?;
            if mode != Mode::Automatic {
                doubts::check_equal_items(late, content, merged).map_err(|reason| mode.refusal(&reason))?;
            }
            self.late.returned = others::returned(late, present, merged)?;
        }
        let merges_documents = matches!(present.chooser, Chooser::Document(..));
        let write = match (self.content, present.content, late.write) {
            (Some(merged), Some(content), Write::Patch(Value::Object(patch))) if !merges_documents => {
                patch_or_put(patch, content, merged)
            }
            // A PUT would merge with further concurrent edits by lines.
            (Some(merged), Some(content), Write::Operation(_)) => {
                as_splices(content, &merged, present.text).map_or(Write::Put(merged), Write::Operation)
            }
            (Some(merged), ..) => Write::Put(merged),
            (None, None, _) if !self.late.has_questions() => return Ok(None),
            (None, ..) => Write::Delete,
        };
        Ok(Some(Rebased { write, late: self.late }))
    }
}

fn merge(late: &LateWrite<'_>, present: &Present<'_>, content: Option<&Fields>, mode: Mode) -> Result<Merged, Error> {
    let Present { engine, chooser, .. } = *present;
    let forced = || Merged::of((late.forced_on(content.unwrap_or(late.seen), engine)?, LateMerge::default()));
    let resolved = || late.merge(content, engine, chooser).and_then(Merged::of);
    let mut merged = match (mode, chooser) {
        (Mode::Automatic, _) => {
            let Some(content) = content else { return resolved() };
            let branch = Branch::of(late, engine, chooser)?;
            let times = present.times();
            return others::merge_in_time((late, &branch), (&mut content.clone(), times.as_ref()), present)
                .and_then(Merged::of);
        }
        (Mode::Retry | Mode::Apply, Chooser::Lww | Chooser::Json) => forced()?,
        (Mode::Retry, _) => resolved().or_else(|_| forced())?,
        (Mode::Apply, _) => answered(late, engine, resolved()?)?,
    };
    // The person has overruled the other values, but has not chosen to drop an item.
    let both = late.concurrent_with(content.unwrap_or(late.seen), engine)?;
    let twins = others::twin_conflicts(&*both, chooser)?;
    let replaced = doubts::replaced_items(&*both, chooser)?;
    match (mode, twins.first(), replaced.first()) {
        (Mode::Apply, Some(Conflict { path, .. }), _) => {
            return Err(cannot_apply(&format!(
                "others have created {path} with an equal item, which may be another one"
            )));
        }
        (Mode::Apply, None, Some(Conflict { path, .. })) => {
            return Err(cannot_apply(&format!("others have put another item at {path}")));
        }
        _ => merged.late.losers = [twins, replaced].concat(),
    }
    Ok(merged)
}

/// Where a document resolver would ask a person, the applier has chosen the late write.
fn answered(late: &LateWrite<'_>, engine: &dyn Engine, merged: Merged) -> Result<Merged, Error> {
    let mut content = Value::from(merged.content);
    for path in merged.late.asked() {
        let own = Value::from(decided(&late.forced_on(late.seen, engine)?)?);
        let undecided = || cannot_apply("the resolver leaves a decision about it to a person");
        let mut steps = document::steps(path);
        match (steps.pop(), content.pointer_mut(&document::pointer(&steps)), own.pointer(path).cloned()) {
            _ if *late.write == Write::Delete => content = Value::Null,
            (None, Some(deleted @ Value::Null), Some(own)) => *deleted = own,
            (Some(name), Some(Value::Object(fields)), Some(own)) => drop(fields.insert(name, own)),
            (Some(name), Some(Value::Object(fields)), None) => drop(fields.remove(&name)),
            (Some(_), _, Some(own)) => *content.pointer_mut(path).ok_or_else(undecided)? = own,
            _ => return Err(undecided()),
        }
    }
    let content = if let Value::Object(fields) = content { Some(fields) } else { None };
    Ok(Merged { content, late: LateMerge::default() })
}

/// Why refused work cannot be applied, with advice for its applier.
#[doc(hidden)]
#[must_use]
pub fn cannot_apply(reason: &str) -> Error {
    Error::Refused {
        reason: format!("the work cannot be applied, because {reason}: edit the document, and discard the entry"),
    }
}
