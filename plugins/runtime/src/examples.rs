//! The author's examples inside a component. The law check makes its cases from them, so a deployment finds the same faults as
//! `skerry plugin test`, also while the collection is empty.

use serde::{Deserialize, Serialize};
use skerry_model::cbor;
use skerry_model::policy::{ConflictSet, DocumentConflict};
use skerry_model::rule::JudgedWrite;
use wasm_encoder::{ComponentSection as _, CustomSection};
use wasmparser::{Parser, Payload};

use crate::limits::EMBEDDED_EXAMPLES_BYTES_MAX;

/// The name of the custom section. Its content is CBOR.
const SECTION: &str = "skerry-examples";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EmbeddedExamples {
    pub conflicts: Vec<ConflictSet>,
    pub documents: Vec<DocumentConflict>,
    pub writes: Vec<JudgedWrite>,
}

impl EmbeddedExamples {
    /// Empty if the component has no such section, or one that is damaged or too large.
    #[must_use]
    pub fn of(component: &[u8]) -> Self {
        let sections = Parser::new(0).parse_all(component).map_while(Result::ok).filter_map(|payload| match payload {
            Payload::CustomSection(section) if section.name() == SECTION => Some(section.data()),
            _ => None,
        });
        let content = sections.last().filter(|content| content.len() <= EMBEDDED_EXAMPLES_BYTES_MAX);
        content.and_then(|content| cbor::decode(content).ok()).unwrap_or_default()
    }

    /// Adds the examples that fit into [`EMBEDDED_EXAMPLES_BYTES_MAX`].
    pub fn append_to(mut self, component: &mut Vec<u8>) {
        // The headers of the three lists grow with their lengths.
        let mut room = EMBEDDED_EXAMPLES_BYTES_MAX - cbor::encode(&Self::default()).len() - 3 * size_of::<u32>();
        let mut fits = |bytes: Vec<u8>| room.checked_sub(bytes.len()).map(|rest| room = rest).is_some();
        self.documents.retain(|example| fits(cbor::encode(example)));
        self.conflicts.retain(|example| !example.conflicts.is_empty() && fits(cbor::encode(example)));
        self.writes.retain(|example| fits(cbor::encode(example)));
        if self != Self::default() {
            let section = CustomSection { name: SECTION.into(), data: cbor::encode(&self).into() };
            section.append_to_component(component);
        }
    }
}

#[cfg(test)]
mod tests {
    use skerry_model::document::View;

    use super::*;
    use crate::standard::STOCK;

    fn write(bytes: usize) -> JudgedWrite {
        let after = View::of(&serde_json::Map::from_iter([("text".to_owned(), "x".repeat(bytes).into())])).ok();
        JudgedWrite {
            key: "k".to_owned(),
            before: None,
            after,
            writer: "w".to_owned(),
            roles: Vec::new(),
            is_merge: false,
        }
    }

    #[test]
    fn a_component_keeps_the_examples_that_fit() {
        let mut component = STOCK.component.to_vec();
        EmbeddedExamples::default().append_to(&mut component);
        assert_eq!(component, STOCK.component);
        let writes = vec![write(1), write(EMBEDDED_EXAMPLES_BYTES_MAX), write(2)];
        EmbeddedExamples { writes, ..EmbeddedExamples::default() }.append_to(&mut component);
        assert_eq!(EmbeddedExamples::of(&component).writes, [write(1), write(2)]);
        assert_eq!(EmbeddedExamples::of(&component[..component.len() - 1]), EmbeddedExamples::default());
    }
}
