//! Queries, cursors and index definitions. Nothing panics, answers are valid JSON, and an index changes no answer.
//!
//! The first line of the input is a query, the second the fields of an index, and each further line a document.

use skerry_model::document::{self, View};
use skerry_model::index::IndexDefinition;
use skerry_query::testing::MemoryCollection;
use skerry_query::{Answer, GroupedFind, Groups, Index, Query};

/// Checks one input.
pub fn check(data: &[u8]) {
    let mut lines = data.split(|byte| *byte == b'\n');
    let Ok(request) = GroupedFind::parse(lines.next().unwrap_or_default()) else { return };
    let fields = String::from_utf8_lossy(lines.next().unwrap_or_default()).split(',').map(String::from).collect();
    let index = Index::new(&IndexDefinition { name: "index".parse().expect("it is a name"), fields });
    let (mut plain, mut indexed) =
        (MemoryCollection::new(Vec::new(), 1), MemoryCollection::new(Vec::from_iter(index), 3));
    for (number, line) in lines.enumerate() {
        let key = number.to_string().parse().expect("it is a key");
        let view = document::parse(line).and_then(|document| View::of(&document)).ok();
        plain.set(&key, view.as_ref());
        indexed.set(&key, view.as_ref());
    }
    let Ok(query) = Query::grouped(&"orders".parse().expect("it is a name"), &request) else { return };
    let Ok((expected, _)) = plain.run(&query) else { return };
    let (answer, _) = indexed.run(&query).expect("an index makes no query fail");
    if query.has_groups() {
        assert_eq!(answer, expected);
        answer.into_page().and_then(|page| Groups::of(&page)).expect("the groups are JSON");
        return;
    }
    let find = request.find;
    assert_eq!(serde_json::from_slice::<Answer>(&answer.to_json()).expect("the answer is JSON"), answer);
    // A forged cursor need not be a position in the order.
    if !find.explain && find.cursor.is_none() {
        assert_eq!(answer, expected);
        assert_eq!(indexed.pages(&find), plain.pages(&find));
    }
}
