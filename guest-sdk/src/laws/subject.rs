//! The plugin under test. It is either the author's Rust type or a component.

use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde_json::Value;

use crate::export_policy::ExportPolicy;
use crate::policy_bindings::{Guest, skerry::plugin::merging as wit};
use crate::{
    Choice, Conflict, Context, Document, DocumentConflict, DocumentResolver, INTEGER_MAX, MergePolicy, Resolution,
    Resolver, Wants, Write, WriteRule,
};

/// The largest number of levels of nested arrays and objects in a document.
const DEPTH_MAX: usize = 64;

/// Why a call returned no result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failed {
    /// The plugin returned this error.
    Refused(String),
    /// The plugin trapped, exceeded a limit or broke the contract in another way.
    Broken(String),
    /// The same call returned different results when it was repeated.
    Different(String),
    /// The plugin could not be run. It may still keep all laws.
    Unavailable(String),
    /// The law check has used up its fuel.
    OutOfTime,
}

/// A resolver under test.
pub trait ResolverSubject {
    /// What the resolver asks for.
    fn wants(&self) -> Wants;

    /// Decides the conflicts of one document.
    ///
    /// # Errors
    /// [`Failed`].
    fn resolve(&self, conflicts: &[Conflict]) -> Result<Resolution, Failed>;
}

/// A document resolver under test.
pub trait DocumentSubject {
    /// Merges both sides of a conflict; `None` deletes the document.
    ///
    /// # Errors
    /// [`Failed`].
    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Document>, Failed>;
}

/// A write rule under test.
pub trait RuleSubject {
    /// # Errors
    /// [`Failed::Refused`] with the rule's sentence, or why there is no verdict.
    fn check(&self, write: &Write) -> Result<(), Failed>;
}

/// A merge policy under test.
pub trait PolicySubject {
    /// The version of the state's encoding.
    fn state_version(&self) -> u32;

    /// The state of a document that nobody has written to yet.
    ///
    /// # Errors
    /// [`Failed`].
    fn empty(&self) -> Result<Vec<u8>, Failed>;

    /// Returns the state after an operation.
    ///
    /// # Errors
    /// [`Failed`].
    fn apply(&self, state: &[u8], operation: &Value, context: &Context) -> Result<Vec<u8>, Failed>;

    /// Returns the smallest state that includes both.
    ///
    /// # Errors
    /// [`Failed`].
    fn merge(&self, a: &[u8], b: &[u8]) -> Result<Vec<u8>, Failed>;

    /// What readers see.
    ///
    /// # Errors
    /// [`Failed`].
    fn view(&self, state: &[u8]) -> Result<Value, Failed>;

    /// Converts a state of an older encoding into the current one.
    ///
    /// # Errors
    /// [`Failed`].
    fn migrate(&self, from: u32, state: &[u8]) -> Result<Vec<u8>, Failed>;

    /// Returns what an operation has added to a state, if the policy can tell.
    ///
    /// # Errors
    /// [`Failed`].
    fn delta(&self, _before: &[u8], _after: &[u8]) -> Result<Option<Vec<u8>>, Failed> {
        Ok(None)
    }

    /// Operations that `apply` accepts one after another.
    ///
    /// # Errors
    /// [`Failed`].
    fn examples(&self) -> Result<Vec<Value>, Failed>;
}

/// The author's resolver, compiled natively. Each call is made twice, and both results must be equal.
#[derive(Debug, Default)]
pub struct NativeResolver<R>(PhantomData<R>);

impl<R> NativeResolver<R> {
    /// Creates the subject for the type `R`.
    #[must_use]
    pub fn new() -> Self {
        Self(PhantomData)
    }
}

impl<R: Resolver> ResolverSubject for NativeResolver<R> {
    fn wants(&self) -> Wants {
        R::wants()
    }

    fn resolve(&self, conflicts: &[Conflict]) -> Result<Resolution, Failed> {
        let resolution = twice(|| R::resolve(conflicts))?.map_err(Failed::Refused)?;
        within_contract(&resolution).map_err(Failed::Broken)?;
        Ok(resolution)
    }
}

impl<R: DocumentResolver> DocumentSubject for NativeResolver<R> {
    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Document>, Failed> {
        let merged = twice(|| R::merge(conflict))?.map_err(Failed::Refused)?;
        check_values(merged.iter().flat_map(Document::values), DEPTH_MAX - 1).map_err(Failed::Broken)?;
        Ok(merged)
    }
}

impl<R: WriteRule> RuleSubject for NativeResolver<R> {
    fn check(&self, write: &Write) -> Result<(), Failed> {
        twice(|| R::check(write))?.map_err(Failed::Refused)
    }
}

/// The author's merge policy, compiled natively. Its states are encoded as in the component. Each call is made twice,
/// and both results must be equal.
#[derive(Debug, Default)]
pub struct NativePolicy<P>(PhantomData<P>);

impl<P> NativePolicy<P> {
    /// Creates the subject for the type `P`.
    #[must_use]
    pub fn new() -> Self {
        Self(PhantomData)
    }
}

impl<P: MergePolicy> PolicySubject for NativePolicy<P> {
    fn state_version(&self) -> u32 {
        P::STATE_VERSION
    }

    fn empty(&self) -> Result<Vec<u8>, Failed> {
        twice(ExportPolicy::<P>::empty)
    }

    fn apply(&self, state: &[u8], operation: &Value, context: &Context) -> Result<Vec<u8>, Failed> {
        let applied = twice(|| {
            let Context { origin, incarnation, sequence, time } = context.clone();
            let context = wit::Context { origin, incarnation, sequence, time };
            ExportPolicy::<P>::apply(state.to_vec(), operation.to_string(), context)
        });
        applied?.map_err(Failed::Refused)
    }

    fn merge(&self, a: &[u8], b: &[u8]) -> Result<Vec<u8>, Failed> {
        twice(|| ExportPolicy::<P>::merge(a.to_vec(), b.to_vec()))
    }

    fn view(&self, state: &[u8]) -> Result<Value, Failed> {
        let view = twice(|| P::view(&serde_json::from_slice(state).expect("the state is the policy's own")))?;
        if view.is_object() { Ok(view) } else { Err(Failed::Broken(format!("the view {view} is no JSON object"))) }
    }

    fn migrate(&self, from: u32, state: &[u8]) -> Result<Vec<u8>, Failed> {
        twice(|| ExportPolicy::<P>::migrate(from, state.to_vec()))?.map_err(Failed::Refused)
    }

    fn delta(&self, before: &[u8], after: &[u8]) -> Result<Option<Vec<u8>>, Failed> {
        twice(|| ExportPolicy::<P>::delta(before.to_vec(), after.to_vec()))
    }

    fn examples(&self) -> Result<Vec<Value>, Failed> {
        twice(P::examples)
    }
}

/// Checks the values of a resolution. The host makes the same check, but a native test finds the mistake earlier.
fn within_contract(resolution: &Resolution) -> Result<(), String> {
    let chosen = resolution.choices.iter().filter_map(|choice| match choice {
        Choice::Value(value) => Some(value),
        Choice::Candidate(_) | Choice::Remove => None,
    });
    let noted = resolution.notes.iter().map(|note| &note.value);
    check_values(chosen.chain(noted), DEPTH_MAX)
}

fn check_values<'a>(mut values: impl Iterator<Item = &'a Value>, depth: usize) -> Result<(), String> {
    match values.find(|value| !can_be_held(value, depth)) {
        Some(value) => {
            Err(format!("{value} cannot be in a document: it nests too deep, or an integer in it is too large"))
        }
        None => Ok(()),
    }
}

fn can_be_held(value: &Value, depth: usize) -> bool {
    match value {
        Value::Number(number) => match (number.as_i64(), number.is_f64()) {
            (_, true) => true,
            (Some(integer), false) => integer.unsigned_abs() <= INTEGER_MAX.unsigned_abs(),
            (None, false) => false,
        },
        Value::Array(items) => depth > 0 && items.iter().all(|item| can_be_held(item, depth - 1)),
        Value::Object(fields) => depth > 0 && fields.values().all(|field| can_be_held(field, depth - 1)),
        Value::Null | Value::Bool(_) | Value::String(_) => true,
    }
}

/// Makes a call twice. Returns the result if it is the same both times.
fn twice<T: PartialEq>(call: impl Fn() -> T) -> Result<T, Failed> {
    let once = || catch_unwind(AssertUnwindSafe(&call)).map_err(|panic| Failed::Broken(words(&*panic)));
    let answer = once()?;
    let different = || Failed::Different("the same call gave another answer the second time".to_owned());
    if once()? == answer { Ok(answer) } else { Err(different()) }
}

fn words(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied().map(str::to_owned);
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
    text.map_or_else(|| "it panicked".to_owned(), |text| format!("it panicked: {text}"))
}
