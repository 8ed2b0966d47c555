//! Rust bindings for the worlds in plugins/wit.
#![allow(missing_docs, unreachable_pub, unused_qualifications, reason = "generated")]
#![allow(
    clippy::allow_attributes_without_reason,
    clippy::missing_errors_doc,
    clippy::large_futures,
    reason = "generated"
)]

mod generated {
    wasmtime::component::bindgen!({ path: "wit", world: "resolver" });
}

mod generated_policy {
    wasmtime::component::bindgen!({ path: "wit", world: "merge-policy" });
}

mod generated_delta {
    wasmtime::component::bindgen!({ path: "wit", world: "merge-policy-with-delta" });
}

mod generated_document {
    wasmtime::component::bindgen!({ path: "wit", world: "document-resolver" });
}

mod generated_questions {
    wasmtime::component::bindgen!({
        path: "wit",
        world: "questions",
        with: { "skerry:plugin/documents": super::generated_document::skerry::plugin::documents },
    });
}

mod generated_rule {
    wasmtime::component::bindgen!({ path: "wit", world: "write-rule" });
}

mod generated_shares {
    wasmtime::component::bindgen!({ path: "wit", world: "merge-policy-with-shares" });
}

pub(crate) use generated::ResolverPre;
pub(crate) use generated::skerry::plugin::resolving::{Candidate, Choice, Conflict, Note, Resolution, Wants};
pub(crate) use generated_delta::MergePolicyWithDeltaPre;
pub(crate) use generated_document::DocumentResolverPre;
pub(crate) use generated_document::skerry::plugin::documents::{DocumentConflict, FieldWrite, Side};
pub(crate) use generated_policy::skerry::plugin::merging::Context;
pub(crate) use generated_policy::{MergePolicy, MergePolicyPre};
pub(crate) use generated_questions::QuestionsPre;
pub(crate) use generated_questions::skerry::plugin::asking::Question;
pub(crate) use generated_rule::WriteRulePre;
pub(crate) use generated_rule::skerry::plugin::writes::Write;
pub(crate) use generated_shares::MergePolicyWithSharesPre;
