//! A JSON Schema in the first line, and a document after it. Checking never panics and takes bounded memory. A new
//! document is refused exactly if it has a violation, and a write that changes nothing is never refused.

use skerry_model::document::{self, View};
use skerry_model::violation::Violation;
use skerry_schema::Schema;

/// Checks one input.
pub fn check(data: &[u8]) {
    let mut parts = data.splitn(2, |byte| *byte == b'\n').map(|part| View::of(&document::parse(part).ok()?).ok());
    let (Some(Some(text)), Some(Some(document))) = (parts.next(), parts.next()) else { return };
    crate::within_memory(256 << 20, || {
        let Ok(schema) = Schema::compiled(&text) else { return };
        let violations = schema.violations(&document).unwrap();
        let refused = schema.check_write(None, Some(&document)).err();
        assert_eq!(refused.and_then(|problem| Violation::in_detail(&problem.detail)).as_ref(), violations.first());
        schema.check_write(Some(&document), Some(&document)).unwrap();
    });
}
