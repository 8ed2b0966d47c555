//! Takes a [`Sample`] for a command, and prints its warnings.

use std::collections::BTreeMap;

use skerry_channel::selection::Scope;
use skerry_model::CollectionName;
use skerry_model::request::Consistency;
use skerry_query::ValueType;

use super::{Output, plain};
use crate::client::Client;
use crate::sample::{FieldUse, Sample};

impl Sample {
    /// It is empty if the collection cannot be read. The command itself then reports the cause.
    pub async fn take(client: &Client, collection: &CollectionName) -> Self {
        let mut pages = Vec::new();
        while let Some(find) = Self::next_query(&pages)
            && let Ok(answer) = client.find(collection, &find, Consistency::Local).await
            && let Ok(page) = answer.into_page()
        {
            pages.push(page);
        }
        Self::of(collection, pages)
    }

    pub fn warn(&self, field: &str, purpose: FieldUse, output: Output) {
        if let Some(warning) = self.warning(field, purpose) {
            output.warn(&plain(&format!("warning: {warning}")));
        }
    }
}

/// Warns of the selectors that match no sampled document, whatever their values are.
pub async fn warn_of_selectors(client: &Client, scopes: impl IntoIterator<Item = Scope>, output: Output) {
    let mut fields = BTreeMap::<_, Vec<_>>::new();
    for Scope { entry, selector } in scopes {
        selector.pairs().for_each(|(field, _)| fields.entry(entry.collection.clone()).or_default().push(field));
    }
    for (collection, mut fields) in fields {
        let sample = Sample::take(client, &collection).await;
        fields.sort();
        fields.dedup();
        for (kind, path) in fields.iter().map(|field| ValueType::of_field(field)) {
            sample.warn(path, FieldUse::Selector(kind), output);
        }
    }
}
