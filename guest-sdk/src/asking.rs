//! The types for authors of document resolvers that leave some decisions to a person.

use crate::{Document, DocumentConflict, DocumentResolver};

/// Merges concurrent writes as whole documents, and can ask a person. Export it with [`crate::asking_resolver!`].
pub trait AskingResolver {
    /// Like [`DocumentResolver::merge`]. Each question stays open until a person answers it, also if later calls do not
    /// repeat it.
    ///
    /// # Errors
    /// One sentence for readers, if it can decide nothing. Readers then see the built-in order.
    fn decide(conflict: &DocumentConflict) -> Result<DocumentDecision, String>;
}

impl<R: AskingResolver> DocumentResolver for R {
    fn merge(conflict: &DocumentConflict) -> Result<Option<Document>, String> {
        Ok(R::decide(conflict)?.document)
    }
}

/// A document with the questions about it.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct DocumentDecision {
    /// What readers see, also while questions are open. `None` deletes the document.
    pub document: Option<Document>,
    /// At most 32.
    pub questions: Vec<Question>,
}

/// A decision that is left to a person.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Question {
    /// The field, as a JSON Pointer (RFC 6901). Empty for the whole document.
    pub path: String,
    /// One sentence for the person, of at most 1 KiB.
    pub reason: String,
}

impl DocumentDecision {
    /// A decision without questions. `None` deletes the document.
    pub fn new(document: impl Into<Option<Document>>) -> Self {
        Self { document: document.into(), questions: Vec::new() }
    }

    /// Adds a question about the field at a JSON Pointer, such as `"/status"`. `""` is the whole document.
    #[must_use]
    pub fn ask(mut self, path: impl Into<String>, reason: impl Into<String>) -> Self {
        self.questions.push(Question { path: path.into(), reason: reason.into() });
        self
    }
}
