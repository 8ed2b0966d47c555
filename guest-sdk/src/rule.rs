//! The types for authors of write rules, which say which writes are allowed.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Document;
use crate::document::object;

/// Says which writes to a collection are allowed.
pub trait WriteRule {
    /// An edge asks before it stores a write. The core asks again for each change, and for its merge with other writes.
    ///
    /// # Errors
    /// One sentence for the writer, to refuse the write. A panic refuses it too.
    fn check(write: &Write) -> Result<(), String>;
}

/// One write to a document. `skerry plugin try` reads it as JSON.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Write {
    /// The document's key.
    #[serde(default)]
    pub key: String,
    /// The document that the writer saw; `None` if the write creates it.
    pub before: Option<Document>,
    /// The document that the write leaves; `None` if the write deletes it. It equals `before` only in the answer to a question.
    pub after: Option<Document>,
    /// `ISSUER:SUBJECT` for a user. Otherwise `token NAME`, `edge NAME` or `operator`.
    #[serde(default)]
    pub writer: String,
    /// The roles in the writer's rights, sorted. An administrator has the role `admin`.
    #[serde(default)]
    pub roles: Vec<String>,
    /// Whether others have written meanwhile. Then `before` is the core's document, and `after` is the merged one.
    #[serde(default)]
    pub is_merge: bool,
}

impl Write {
    /// Creates a write by somebody without roles, for tests. A value that is not an object stands for no document.
    pub fn new(key: impl Into<String>, before: Value, after: Value) -> Self {
        let (before, after) = (object(before), object(after));
        Self { key: key.into(), before, after, writer: String::new(), roles: Vec::new(), is_merge: false }
    }

    /// The same write by another writer.
    #[must_use]
    pub fn by(self, writer: impl Into<String>, roles: impl IntoIterator<Item: Into<String>>) -> Self {
        Self { writer: writer.into(), roles: roles.into_iter().map(Into::into).collect(), ..self }
    }

    /// Whether the writer has this role.
    #[must_use]
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.iter().any(|own| own == role)
    }

    /// Whether a field at the top level gets another value. Creating or deleting the document changes all its fields.
    #[must_use]
    pub fn changes(&self, field: &str) -> bool {
        let [before, after] = [&self.before, &self.after].map(|document| document.as_ref()?.get(field));
        before != after
    }
}
