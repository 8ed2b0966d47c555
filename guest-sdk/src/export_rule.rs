//! Connects a [`WriteRule`] to the interface of its component.

use std::marker::PhantomData;

use crate::export_document::document;
use crate::rule_bindings::{Guest, skerry::plugin::writes as wit};
use crate::{Write, WriteRule, panics};

/// The exports of a component with a write rule. Use [`crate::write_rule!`] instead of this type.
pub struct ExportRule<R>(PhantomData<R>);

impl<R: WriteRule> Guest for ExportRule<R> {
    fn check_write(wit::Write { key, before, after, writer, roles, is_merge }: wit::Write) -> Result<(), String> {
        panics::keep();
        let write = Write { key, before: document(before)?, after: document(after)?, writer, roles, is_merge };
        let verdict = R::check(&write);
        // The instance ends with this call, so freeing the documents would only cost fuel.
        std::mem::forget(write);
        verdict
    }
}

/// Exports a type that implements [`WriteRule`] as the write rule of this component. Use it once, in a crate with the
/// `crate-type` `cdylib`. The crate may also export a resolver. In a native build it only checks the type.
#[macro_export]
macro_rules! write_rule {
    ($rule:ty) => {
        #[doc(hidden)]
        #[allow(unsafe_code, reason = "the component's exports are unsafe functions; nothing else is in this block")]
        const _: () = {
            type Exported = $crate::ExportRule<$rule>;
            const fn is_component<C: $crate::rule_bindings::Guest>() {}
            is_component::<Exported>();
            #[cfg(target_arch = "wasm32")]
    $crate::rule_bindings::export_rule!(Exported with_types_in $crate::rule_bindings);
        };
    };
}
