//! Connects a [`DocumentResolver`] to the interface of its component: converts JSON text into documents, and back.

use std::marker::PhantomData;

use serde_json::Value;

use crate::asking_bindings::{self, skerry::plugin::asking};
use crate::document_bindings::{Guest, skerry::plugin::documents as wit};
use crate::{
    AskingResolver, Document, DocumentConflict, DocumentDecision, DocumentResolver, FieldWrite, Question, Side, panics,
};

/// The exports of a component with a document resolver. Use [`crate::document_resolver!`] instead of this type.
pub struct ExportDocument<R>(PhantomData<R>);

impl<R: DocumentResolver> Guest for ExportDocument<R> {
    fn resolve_document(conflict: wit::DocumentConflict) -> Result<Option<String>, String> {
        Ok(called(conflict, R::merge)?.map(text))
    }
}

impl<R: AskingResolver> asking_bindings::Guest for ExportDocument<R> {
    fn decide_document(conflict: wit::DocumentConflict) -> Result<asking::DocumentDecision, String> {
        let DocumentDecision { document, questions } = called(conflict, R::decide)?;
        let questions = questions.into_iter().map(|Question { path, reason }| asking::Question { path, reason });
        Ok(asking::DocumentDecision { document: document.map(text), questions: questions.collect() })
    }
}

fn called<T>(
    conflict: wit::DocumentConflict,
    resolver: fn(&DocumentConflict) -> Result<T, String>,
) -> Result<T, String> {
    panics::keep();
    let conflict = DocumentConflict {
        key: conflict.key,
        base: document(conflict.base)?,
        current: side(conflict.current)?,
        incoming: side(conflict.incoming)?,
        merged: document(conflict.merged)?,
    };
    let result = resolver(&conflict)?;
    // The instance ends with this call, so freeing four documents would only cost fuel.
    std::mem::forget(conflict);
    Ok(result)
}

fn text(document: Document) -> String {
    Value::Object(document).to_string()
}

fn side(side: wit::Side) -> Result<Side, String> {
    let write = |wit::FieldWrite { path, origin, time }| FieldWrite { path, origin, time };
    let fields = side.fields.into_iter().map(write).collect();
    Ok(Side { value: document(side.value)?, origin: side.origin, time: side.time, fields })
}

pub(crate) fn document(text: Option<String>) -> Result<Option<Document>, String> {
    let parsed = text.as_deref().map(serde_json::from_str).transpose();
    parsed.map_err(|error| format!("the host passed a document that is not a JSON object: {error}"))
}

/// Exports a type that implements [`DocumentResolver`] as the document resolver of this component. Use it once, in a
/// crate with the `crate-type` `cdylib`. In a native build it only checks the type.
#[macro_export]
macro_rules! document_resolver {
    ($resolver:ty) => {
        #[doc(hidden)]
        #[allow(unsafe_code, reason = "the component's exports are unsafe functions; nothing else is in this block")]
        const _: () = {
            type Exported = $crate::ExportDocument<$resolver>;
            const fn is_component<C: $crate::document_bindings::Guest>() {}
            is_component::<Exported>();
            #[cfg(target_arch = "wasm32")]
    $crate::document_bindings::export_document!(Exported with_types_in $crate::document_bindings);
        };
    };
}

/// Like [`crate::document_resolver!`], for a type that implements [`AskingResolver`]. Use only one of the two.
#[macro_export]
macro_rules! asking_resolver {
    ($resolver:ty) => {
        $crate::document_resolver!($resolver);
        #[doc(hidden)]
        #[allow(unsafe_code, reason = "the component's exports are unsafe functions; nothing else is in this block")]
        const _: () = {
            type Exported = $crate::ExportDocument<$resolver>;
            const fn is_component<C: $crate::asking_bindings::Guest>() {}
            is_component::<Exported>();
            #[cfg(target_arch = "wasm32")]
    $crate::asking_bindings::export_questions!(Exported with_types_in $crate::asking_bindings);
        };
    };
}
