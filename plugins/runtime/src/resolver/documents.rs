//! Calls to a resolver of the world `document-resolver` or `asking-resolver`.

use serde_json::{Map, Value};
use skerry_model::PluginDigest;
use skerry_model::document::{self, View};
use skerry_model::limits::{QUESTION_BYTES_MAX, QUESTIONS_MAX};
use skerry_model::policy::{
    DocumentConflict, DocumentDecision, DocumentResolver, FieldWrite, PluginError, Question, Side,
};

use super::{CompiledResolver, is_pointer};
use crate::bindings;
use crate::error::{Failure, beginning};
use crate::instance::{Limiter, call, too_much};
use crate::limits::PATH_BYTES_MAX;

/// The result of a call to a document resolver.
#[derive(Debug, Clone, PartialEq)]
pub struct DocumentOutcome {
    /// `None` if the resolver deletes the document.
    pub document: Option<Map<String, Value>>,
    /// The fuel of the call. It is the same on every replica with the same profile.
    pub fuel: u64,
}

impl CompiledResolver {
    /// Merges both sides of a conflict as whole documents.
    ///
    /// # Errors
    /// [`PluginError`]. A component that is only a field resolver refuses.
    pub fn call_document(&self, conflict: &DocumentConflict) -> Result<DocumentOutcome, PluginError> {
        let Some(instance) = &self.documents else {
            let reason = "it is a field resolver: it decides conflicts of single fields, not whole documents";
            return Err(PluginError::Refused { reason: reason.to_owned() });
        };
        self.counted(self.merge_in(instance, conflict), |outcome| outcome.fuel)
    }

    fn merge_in(
        &self,
        instance: &bindings::DocumentResolverPre<Limiter>,
        conflict: &DocumentConflict,
    ) -> Result<DocumentOutcome, Failure> {
        let profile = self.runtime.profile();
        let input = handed(conflict, profile.input_bytes)?;
        let (answer, fuel) = call(
            &self.runtime,
            profile.output_bytes,
            |store| instance.instantiate(store),
            |resolver, store| resolver.call_resolve_document(store, &input),
        )?;
        let answer = answer.map_err(|words| self.undecided(&words, fuel))?;
        let document = answer.map(|text| checked_document(&text, profile.output_bytes)).transpose()?;
        Ok(DocumentOutcome { document, fuel })
    }

    fn decide_in(
        &self,
        instance: &bindings::QuestionsPre<Limiter>,
        conflict: &DocumentConflict,
    ) -> Result<(DocumentDecision, u64), Failure> {
        let profile = self.runtime.profile();
        let input = handed(conflict, profile.input_bytes)?;
        let (answer, fuel) = call(
            &self.runtime,
            profile.output_bytes + 2 * QUESTIONS_MAX * QUESTION_BYTES_MAX,
            |store| instance.instantiate(store),
            |resolver, store| resolver.call_decide_document(store, &input),
        )?;
        let answer = answer.map_err(|words| self.undecided(&words, fuel))?;
        let document = answer.document.map(|text| checked_document(&text, profile.output_bytes)).transpose()?;
        Ok((DocumentDecision::new(document, checked_questions(answer.questions).map_err(Failure::Plugin)?), fuel))
    }
}

impl DocumentResolver for CompiledResolver {
    fn version(&self) -> PluginDigest {
        self.digest
    }

    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Map<String, Value>>, PluginError> {
        self.call_document(conflict).map(|outcome| outcome.document)
    }

    fn asks(&self) -> bool {
        self.questions.is_some()
    }

    fn decide(&self, conflict: &DocumentConflict) -> Result<DocumentDecision, PluginError> {
        match &self.questions {
            Some(instance) => Ok(self.counted(self.decide_in(instance, conflict), |(_, fuel)| *fuel)?.0),
            None => Ok(DocumentDecision::new(self.merge(conflict)?, Vec::new())),
        }
    }
}

fn handed(conflict: &DocumentConflict, bytes_max: usize) -> Result<bindings::DocumentConflict, Failure> {
    let input = bindings::DocumentConflict {
        key: conflict.key.clone(),
        base: conflict.base.as_ref().map(canonical).transpose()?,
        current: handed_side(&conflict.current)?,
        incoming: handed_side(&conflict.incoming)?,
        merged: conflict.merged.as_ref().map(canonical).transpose()?,
    };
    check_size(&input, bytes_max).map(|()| input)
}

fn canonical(document: &Map<String, Value>) -> Result<String, Failure> {
    // A view is made much faster, but `merged` can be too large for one. The resolver may still make it fit.
    let text =
        View::of(document).map(|view| view.to_string()).or_else(|_| serde_json_canonicalizer::to_string(document));
    text.map_err(|error| Failure::Plugin(format!("a document has no canonical JSON: {error}")))
}

fn handed_side(side: &Side) -> Result<bindings::Side, Failure> {
    let write = |FieldWrite { path, origin, time }| bindings::FieldWrite { path, origin, time };
    Ok(bindings::Side {
        value: side.value.as_ref().map(canonical).transpose()?,
        origin: side.origin.clone(),
        time: side.time,
        fields: side.fields.iter().cloned().map(write).collect(),
    })
}

/// The documents have the limit to themselves, so that four of the largest size fit.
fn check_size(input: &bindings::DocumentConflict, max: usize) -> Result<(), Failure> {
    let bindings::DocumentConflict { key, base, current, incoming, merged } = input;
    let documents: usize = [base, &current.value, &incoming.value, merged].into_iter().flatten().map(String::len).sum();
    let fields = current.fields.iter().chain(&incoming.fields).map(|field| field.path.len() + field.origin.len());
    let names = key.len() + current.origin.len() + incoming.origin.len() + fields.sum::<usize>();
    for (part, bytes) in [("documents", documents), ("paths and names", names)] {
        if bytes > max {
            return Err(Failure::Plugin(format!("the {part} of the conflict are {bytes} bytes, the limit is {max}")));
        }
    }
    Ok(())
}

fn checked_document(text: &str, max: usize) -> Result<Map<String, Value>, Failure> {
    if text.len() > max {
        return Err(Failure::Plugin(too_much(max)));
    }
    // The engine compares the result with stored documents, so 2.0 must become 2 as it does there.
    let checked = document::parse(text.as_bytes()).and_then(|document| View::of(&document)?.object());
    checked.map_err(|error| Failure::Plugin(format!("its result is no document: {error}")))
}

fn checked_questions(questions: Vec<bindings::Question>) -> Result<Vec<Question>, String> {
    if questions.len() > QUESTIONS_MAX {
        return Err(format!("it asked {} questions, the limit is {QUESTIONS_MAX}", questions.len()));
    }
    let checked = |bindings::Question { path, reason }| {
        let shown = beginning(&path, 80);
        if !is_pointer(&path) {
            return Err(format!(
                "its question needs a JSON Pointer of at most {PATH_BYTES_MAX} bytes, such as \"/status\", not {shown:?}"
            ));
        }
        if reason.is_empty() || reason.len() > QUESTION_BYTES_MAX {
            return Err(format!("its question about {shown:?} needs a reason of 1 to {QUESTION_BYTES_MAX} bytes"));
        }
        Ok(Question::new(path, reason))
    };
    questions.into_iter().map(checked).collect()
}
