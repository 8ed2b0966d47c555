//! Subtracts every concurrent sale from `remaining`. `oversold` says how many are missing if the tills have sold
//! too many. A delete wins. In all other fields, the latest write wins.

use skerry_guest::{Document, DocumentConflict, DocumentResolver, INTEGER_MAX, Value};

struct Plugin;

impl DocumentResolver for Plugin {
    fn merge(conflict: &DocumentConflict) -> Result<Option<Document>, String> {
        let (Some(current), Some(incoming)) = (&conflict.current.value, &conflict.incoming.value) else {
            return Ok(None);
        };
        let base = conflict.base.as_ref().ok_or("several writers have created the article")?;
        let left = balance(current)? + balance(incoming)? - balance(base)?;
        if left.abs() > INTEGER_MAX {
            return Err("the count is more than a document can hold".to_owned());
        }
        let mut article = conflict.merged.clone().unwrap_or_default();
        article.insert("remaining".to_owned(), left.max(0).into());
        article.insert("oversold".to_owned(), (-left).max(0).into());
        Ok(Some(article))
    }
}

/// Returns the items in stock, or a negative number if items are missing.
fn balance(article: &Document) -> Result<i64, &'static str> {
    let remaining = article.get("remaining").and_then(Value::as_i64).ok_or("`remaining` is no integer")?;
    let oversold = article.get("oversold").map_or(Some(0), Value::as_i64).ok_or("`oversold` is no integer")?;
    Ok(remaining - oversold)
}

skerry_guest::document_resolver!(Plugin);

#[cfg(test)]
mod tests {
    use skerry_guest::{Side, json};

    use super::*;

    #[test]
    fn other_fields_are_kept() {
        let sold = Side::new("till", 1000, json!({ "remaining": 7 }));
        let priced = Side::new("office", 2000, json!({ "remaining": 10, "price": 4 }));
        let merged = Plugin::merge(&DocumentConflict::new("lantern", json!({ "remaining": 10 }), sold, priced));
        assert_eq!(json!(merged.unwrap()), json!({ "remaining": 7, "oversold": 0, "price": 4 }));
    }
}
