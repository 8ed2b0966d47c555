//! Copies the fields that a query asks for out of a view.

use std::collections::BTreeMap;

use skerry_model::document::View;
use skerry_model::problem::Problem;

use crate::json::{self, Json, JsonType};
use crate::limits;
use crate::path::Path;

/// The paths of a projection as a tree.
#[derive(Debug, Clone, Default)]
pub(crate) struct Projection {
    /// Whether a path ends here.
    is_whole: bool,
    fields: BTreeMap<Vec<u8>, Projection>,
}

impl Projection {
    pub(crate) fn parse(paths: &[String]) -> Result<Self, Problem> {
        limits::check("the list", paths.len(), limits::PROJECTED_FIELDS_MAX, "fields")?;
        let mut root = Self::default();
        for path in paths {
            // Every answer has the key.
            if let Path::Fields(names) = Path::parse(path)? {
                names.into_iter().fold(&mut root, |node, name| node.fields.entry(name).or_default()).is_whole = true;
            }
        }
        Ok(root)
    }

    pub(crate) fn apply(&self, view: &View) -> View {
        let mut out = Vec::new();
        self.copy(Json(view.bytes()), &mut out);
        View::from_canonical(out.into())
    }

    fn copy(&self, value: Json<'_>, out: &mut Vec<u8>) {
        if self.is_whole {
            out.extend_from_slice(value.0);
        } else if value.kind() == JsonType::Array {
            out.push(b'[');
            for element in value.elements().filter(|element| element.is_container()) {
                json::separate(out);
                self.copy(element, out);
            }
            out.push(b']');
        } else {
            out.push(b'{');
            for (name, field) in value.fields() {
                if let Some(inner) = self.fields.get(name.0).filter(|inner| inner.is_whole || field.is_container()) {
                    json::separate(out);
                    out.extend_from_slice(name.0);
                    out.push(b':');
                    inner.copy(field, out);
                }
            }
            out.push(b'}');
        }
    }
}
