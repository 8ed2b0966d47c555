//! Validates documents against the JSON Schema of their collection.
