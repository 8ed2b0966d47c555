//! The resolver of the tests that ask a person. It subtracts each sale from `remaining`. If both sides have sold, it sets
//! `unsure` and asks about it. If one side has deleted the article, it stays deleted, with a question.

use skerry_guest::{AskingResolver, Document, DocumentConflict, DocumentDecision};

struct Sales;

impl AskingResolver for Sales {
    fn decide(conflict: &DocumentConflict) -> Result<DocumentDecision, String> {
        let (current, incoming) = match (&conflict.current.value, &conflict.incoming.value) {
            (Some(current), Some(incoming)) => (remaining(Some(current))?, remaining(Some(incoming))?),
            (None, None) => return Ok(DocumentDecision::new(None)),
            _ => return Ok(DocumentDecision::new(None).ask("", "It was deleted and sold.")),
        };
        let base = remaining(conflict.base.as_ref())?;
        let left = Some(current + incoming - base).filter(|left| left.abs() <= skerry_guest::INTEGER_MAX);
        let mut article = conflict.merged.clone().unwrap_or_default();
        article.insert("remaining".to_owned(), left.ok_or("the count is too large")?.into());
        if current == base || incoming == base {
            return Ok(DocumentDecision::new(article));
        }
        article.insert("unsure".to_owned(), true.into());
        Ok(DocumentDecision::new(article).ask("/unsure", "Two tills have sold at once."))
    }
}

fn remaining(article: Option<&Document>) -> Result<i64, &'static str> {
    article.and_then(|article| article.get("remaining")?.as_i64()).ok_or("`remaining` is no integer")
}

skerry_guest::asking_resolver!(Sales);
