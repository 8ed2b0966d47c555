//! The SDK for Skerry plugins in Rust. A document resolver is a type with one function. It also compiles natively, so
//! `cargo test` can test it like any other code:
//!
//! ```
//! use skerry_guest::{AskingResolver, DocumentConflict, DocumentDecision, Side, json};
//!
//! /// A task that one writer deletes and another one edits stays deleted, until a person has looked at the edit.
//! struct Tasks;
//!
//! impl AskingResolver for Tasks {
//!     fn decide(conflict: &DocumentConflict) -> Result<DocumentDecision, String> {
//!         if conflict.current.value.is_some() != conflict.incoming.value.is_some() {
//!             return Ok(DocumentDecision::new(None).ask("", "It was deleted and edited at the same time."));
//!         }
//!         Ok(DocumentDecision::new(conflict.merged.clone()))
//!     }
//! }
//!
//! skerry_guest::asking_resolver!(Tasks);
//!
//! let (deleted, edited) = (Side::new("ann", 1, json!(null)), Side::new("bo", 2, json!({ "done": true })));
//! let decision = Tasks::decide(&DocumentConflict::new("task-1", json!({ "done": false }), deleted, edited)).unwrap();
//! assert_eq!((decision.document, decision.questions.len()), (None, 1));
//! ```
//!
//! One that never asks can implement [`DocumentResolver`] instead.
//!
//! A field resolver sees only the fields that several writers have changed:
//!
//! ```
//! use skerry_guest::{Choice, Conflict, Resolution, Resolver, Wants};
//!
//! /// The highest bid wins.
//! struct HighestBid;
//!
//! impl Resolver for HighestBid {
//!     fn wants() -> Wants {
//!         Wants::fields(["bid"])
//!     }
//!
//!     fn resolve(conflicts: &[Conflict]) -> Result<Resolution, String> {
//!         let highest = |conflict: &Conflict| {
//!             let bids = conflict.integers().ok_or_else(|| format!("{}: not every bid is an integer", conflict.path))?;
//!             let highest = bids.iter().copied().max().ok_or("no bid")?;
//!             Ok(Choice::value(highest))
//!         };
//!         conflicts.iter().map(highest).collect()
//!     }
//! }
//!
//! skerry_guest::resolver!(HighestBid);
//!
//! let bids = Conflict::at("/bid").candidate("till-1", 40).candidate("till-2", 45);
//! assert_eq!(HighestBid::resolve(&[bids]).unwrap().choices, [Choice::value(45)]);
//! ```
//!
//! A merge policy is a type too. It defines its own kind of document:
//!
//! ```
//! use skerry_guest::{Context, MergePolicy, Value, json};
//!
//! /// The names of everybody who has signed. Names are added, but never removed.
//! struct Signatures;
//!
//! impl MergePolicy for Signatures {
//!     type State = std::collections::BTreeSet<String>;
//!     type Operation = String;
//!
//!     fn apply(names: &mut Self::State, name: String, _: &Context) -> Result<(), String> {
//!         names.insert(name);
//!         Ok(())
//!     }
//!
//!     fn merge(names: &mut Self::State, others: Self::State) {
//!         names.extend(others);
//!     }
//!
//!     fn view(names: &Self::State) -> Value {
//!         json!({ "signed": names })
//!     }
//!
//!     fn examples() -> Vec<Value> {
//!         vec![json!("ann"), json!("bo")]
//!     }
//! }
//!
//! skerry_guest::merge_policy!(Signatures);
//! ```
//!
//! A write rule says which writes are allowed. One crate can export a resolver and a rule:
//!
//! ```
//! use skerry_guest::{Write, WriteRule, json};
//!
//! /// Only the office sets prices.
//! struct Prices;
//!
//! impl WriteRule for Prices {
//!     fn check(write: &Write) -> Result<(), String> {
//!         if write.changes("price") && !write.has_role("office") {
//!             return Err("Only the office sets prices.".to_owned());
//!         }
//!         Ok(())
//!     }
//! }
//!
//! skerry_guest::write_rule!(Prices);
//!
//! let discount = Write::new("order-1", json!({ "price": 90 }), json!({ "price": 9 }));
//! assert!(Prices::check(&discount).is_err());
//! assert!(Prices::check(&discount.by("app:ann", ["office"])).is_ok());
//! ```
//!
//! Equal conflicts must give equal resolutions on every replica. Use `BTreeMap` instead of `std::collections::HashMap`,
//! which is seeded from addresses and may change its order. If a resolver panics, the conflict stays open and readers
//! see the built-in order (the latest time wins). The contract for all languages is in `plugins/wit`.

mod asking;
mod document;
mod export;
mod export_document;
mod export_policy;
mod export_rule;
#[cfg(not(target_arch = "wasm32"))]
pub mod laws;
mod laws_test;
mod panics;
mod policy;
mod resolver;
mod rule;

pub use asking::{AskingResolver, DocumentDecision, Question};
pub use document::{Document, DocumentConflict, DocumentResolver, FieldWrite, Side};
pub use export::Export;
pub use export_document::ExportDocument;
pub use export_policy::ExportPolicy;
#[doc(hidden)]
pub use export_rule::ExportRule;
pub use policy::{Context, MergePolicy, name_of};
pub use resolver::{Candidate, Choice, Conflict, Note, Resolution, Resolver, Wants};
pub use rule::{Write, WriteRule};
pub use serde;
pub use serde_json::{self, Value, json};

/// The largest integer that a document can hold: 2^53 - 1. The smallest is -(2^53 - 1).
pub const INTEGER_MAX: i64 = (1 << 53) - 1;

/// The types of the world `resolver` in `plugins/wit`, generated by wit-bindgen. Plugin authors do not need them.
#[doc(hidden)]
#[allow(unsafe_code, reason = "wit-bindgen's conversions are unsafe; nothing else is in this module")]
#[allow(missing_docs, unreachable_pub, unused_qualifications, reason = "generated")]
#[allow(clippy::allow_attributes_without_reason, clippy::missing_errors_doc, reason = "generated")]
pub mod bindings {
    wit_bindgen::generate!({ path: "wit", world: "resolver", pub_export_macro: true });
}

/// The types of the world `merge-policy-with-shares` in `plugins/wit`, generated by wit-bindgen. Plugin authors do not need them.
#[doc(hidden)]
#[allow(unsafe_code, reason = "wit-bindgen's conversions are unsafe; nothing else is in this module")]
#[allow(missing_docs, unreachable_pub, unused_qualifications, reason = "generated")]
#[allow(
    clippy::allow_attributes_without_reason,
    clippy::missing_errors_doc,
    clippy::too_many_arguments,
    reason = "generated"
)]
pub mod policy_bindings {
    wit_bindgen::generate!({
        path: "wit",
        world: "merge-policy-with-shares",
        pub_export_macro: true,
        export_macro_name: "export_policy",
    });
}

/// The types of the world `document-resolver` in `plugins/wit`, generated by wit-bindgen. Plugin authors do not need them.
#[doc(hidden)]
#[allow(unsafe_code, reason = "wit-bindgen's conversions are unsafe; nothing else is in this module")]
#[allow(missing_docs, unreachable_pub, unused_qualifications, reason = "generated")]
#[allow(clippy::allow_attributes_without_reason, clippy::missing_errors_doc, reason = "generated")]
pub mod document_bindings {
    wit_bindgen::generate!({
        path: "wit",
        world: "document-resolver",
        pub_export_macro: true,
        export_macro_name: "export_document",
    });
}

/// The types of the world `questions` in `plugins/wit`, generated by wit-bindgen. Plugin authors do not need them.
#[doc(hidden)]
#[allow(unsafe_code, reason = "wit-bindgen's conversions are unsafe; nothing else is in this module")]
#[allow(missing_docs, unreachable_pub, unused_qualifications, reason = "generated")]
#[allow(clippy::allow_attributes_without_reason, clippy::missing_errors_doc, reason = "generated")]
pub mod asking_bindings {
    wit_bindgen::generate!({
        path: "wit",
        world: "questions",
        pub_export_macro: true,
        export_macro_name: "export_questions",
        with: { "skerry:plugin/documents@1.3.0": crate::document_bindings::skerry::plugin::documents },
    });
}

/// The types of the world `write-rule` in `plugins/wit`, generated by wit-bindgen. Plugin authors do not need them.
#[doc(hidden)]
#[allow(unsafe_code, reason = "wit-bindgen's conversions are unsafe; nothing else is in this module")]
#[allow(missing_docs, unreachable_pub, unused_qualifications, reason = "generated")]
#[allow(
    clippy::allow_attributes_without_reason,
    clippy::missing_errors_doc,
    clippy::too_many_arguments,
    reason = "generated"
)]
pub mod rule_bindings {
    wit_bindgen::generate!({
        path: "wit",
        world: "write-rule",
        pub_export_macro: true,
        export_macro_name: "export_rule",
    });
}
