//! Tests of the crate through its public interface. `tests/peers/mongodb.rs` compares the language with MongoDB.

mod costs;
mod groups;
mod language;
mod properties;
mod search;

use serde_json::Value;
use skerry_model::DocumentKey;
use skerry_model::document::View;
use skerry_model::index::IndexDefinition;
use skerry_model::problem::Problem;

use crate::testing::MemoryCollection;
use crate::{Find, FoundPage, Index, Query};

fn key(text: &str) -> DocumentKey {
    text.parse().unwrap()
}

fn view(value: &Value) -> View {
    View::of(value.as_object().unwrap()).unwrap()
}

fn query(find: &Find) -> Result<Query, Problem> {
    Query::new(&"orders".parse().unwrap(), find)
}

fn index(fields: &str) -> Result<Index, Problem> {
    Index::new(&IndexDefinition {
        name: "i".parse().unwrap(),
        fields: fields.split_terminator(',').map(String::from).collect(),
    })
}

/// Two shards, in which the keys count from `000000`.
fn collection(indexes: &[&str], documents: impl IntoIterator<Item = Value>) -> MemoryCollection {
    let mut collection = MemoryCollection::new(indexes.iter().map(|fields| index(fields).unwrap()).collect(), 2);
    for (number, document) in documents.into_iter().enumerate() {
        collection.set(&key(&format!("{number:06}")), Some(&view(&document)));
    }
    collection
}

fn page(collection: &mut MemoryCollection, find: &Find) -> FoundPage {
    collection.find(find).unwrap().0.into_page().unwrap()
}
