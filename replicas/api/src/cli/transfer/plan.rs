//! One write of an import, a bulk change or an undo, with what its writer has seen. Knows no I/O.

use serde_json::Value;
use skerry_files::Document;
use skerry_model::DocumentKey;
use skerry_model::document::View;
use skerry_model::request::ETag;
use skerry_query::Found;

use crate::transactions::WriteBody;

#[derive(Clone)]
pub(super) struct PlannedWrite {
    pub(super) key: DocumentKey,
    pub(super) seen: Seen,
    /// The whole document afterwards, or `None` for a delete.
    pub(super) result: Option<Document>,
    /// Sent in place of the result.
    pub(super) patch: Option<Document>,
}

/// The condition of a write.
#[derive(Clone, PartialEq)]
pub(super) enum Seen {
    /// A plain import replaces whatever is there.
    Anything,
    NoDocument,
    Version(ETag),
}

impl PlannedWrite {
    pub(super) const fn new(key: DocumentKey, seen: Seen, result: Option<Document>) -> Self {
        Self { key, seen, result, patch: None }
    }

    pub(super) fn patching(key: DocumentKey, found: Option<&Found>, patch: Document) -> Self {
        let mut result = Value::Object(found.map(content).unwrap_or_default());
        json_patch::merge(&mut result, &Value::Object(patch.clone()));
        let seen = found.map_or(Seen::NoDocument, |found| Seen::Version(found.etag.clone()));
        Self { key, seen, result: result.as_object_mut().map(std::mem::take), patch: Some(patch) }
    }

    pub(super) fn changes(&self, found: &Found) -> bool {
        self.result.as_ref().and_then(|result| View::of(result).ok()).as_ref() != Some(&found.view)
    }

    pub(super) fn into_body(self) -> WriteBody {
        let (key, mut body) = (Some(self.key.as_str().to_owned()), WriteBody::default());
        match (self.patch, self.result) {
            (Some(patch), _) => (body.patch, body.value) = (key, Some(patch.into())),
            (None, Some(result)) => (body.put, body.value) = (key, Some(result.into())),
            (None, None) => body.delete = key,
        }
        match self.seen {
            Seen::Anything => {}
            Seen::NoDocument => body.if_none_match = Some("*".to_owned()),
            Seen::Version(ETag(etag)) => body.if_match = Some(etag),
        }
        body
    }
}

pub(super) fn content(found: &Found) -> Document {
    found.view.object().expect("the client has read it as an object")
}

/// Adds the fields of a template that a document lacks, as its creation does. Returns whether there were any.
pub(super) fn complete(document: &mut Document, template: &Document) -> bool {
    let mut has_added = false;
    for (name, default) in template {
        has_added |= match (document.get_mut(name), default) {
            (Some(Value::Object(inner)), Value::Object(default)) => complete(inner, default),
            (Some(_), _) => false,
            (None, _) => document.insert(name.clone(), default.clone()).is_none(),
        };
    }
    has_added
}
