//! Subtracts every concurrent sale from `remaining`. `oversold` says how many are missing if the tills have sold
//! too many. In all other fields, the latest write wins. If an article is both deleted and changed, it stays deleted, and
//! a person is asked.

use skerry_guest::{AskingResolver, Document, DocumentConflict, DocumentDecision, INTEGER_MAX, Value};

struct Plugin;

impl AskingResolver for Plugin {
    fn decide(conflict: &DocumentConflict) -> Result<DocumentDecision, String> {
        let (current, incoming) = match (&conflict.current.value, &conflict.incoming.value) {
            (Some(current), Some(incoming)) => (current, incoming),
            (None, None) => return Ok(DocumentDecision::new(None)),
            _ => {
                return Ok(DocumentDecision::new(None).ask("", "The article was deleted and changed at the same time."));
            }
        };
        let base = conflict.base.as_ref().ok_or("several writers have created the article")?;
        let left = balance(current)? + balance(incoming)? - balance(base)?;
        if left.abs() > INTEGER_MAX {
            return Err("the count is more than a document can hold".to_owned());
        }
        let mut article = conflict.merged.clone().unwrap_or_default();
        article.insert("remaining".to_owned(), left.max(0).into());
        article.insert("oversold".to_owned(), (-left).max(0).into());
        Ok(DocumentDecision::new(article))
    }
}

/// Returns the items in stock, or a negative number if items are missing.
fn balance(article: &Document) -> Result<i64, &'static str> {
    let remaining = article.get("remaining").and_then(Value::as_i64).ok_or("`remaining` is no integer")?;
    let oversold = article.get("oversold").map_or(Some(0), Value::as_i64).ok_or("`oversold` is no integer")?;
    Ok(remaining - oversold)
}

skerry_guest::asking_resolver!(Plugin);

#[cfg(test)]
mod tests {
    use skerry_guest::{Side, json};

    use super::*;

    #[test]
    fn other_fields_are_kept() {
        let sold = Side::new("till", 1000, json!({ "remaining": 7 }));
        let priced = Side::new("office", 2000, json!({ "remaining": 10, "price": 4 }));
        let decision = Plugin::decide(&DocumentConflict::new("lantern", json!({ "remaining": 10 }), sold, priced));
        assert_eq!(json!(decision.unwrap().document), json!({ "remaining": 7, "oversold": 0, "price": 4 }));
    }
}
