//! Steady writes to one document, while earlier ones come back from the core.

use serde_json::{Map, Value, json};
use skerry_model::engine::Write;
use skerry_model::request::VersionState;

use super::core::Core;
use super::{Machine, enrolled};
use crate::keys::DocumentId;
use crate::limits::DELTAS_APART_MAX;

impl Machine {
    pub(super) fn place(&mut self, key: &str) -> DocumentId {
        let collection = self.replica().known.collection(&"items".parse().unwrap()).unwrap().id;
        DocumentId { collection, key: key.parse().unwrap() }
    }

    /// Checks that the published state is at the version that the head names. Returns the number of unmerged deltas.
    #[track_caller]
    fn apart(&mut self, place: &DocumentId) -> usize {
        let replica = self.replica();
        let engine = replica.engines[&place.collection].clone();
        let (head, published) = replica.published(place, engine.as_ref()).unwrap();
        let head = head.unwrap();
        assert_eq!(head.seen, Some(published.version()));
        replica.history(place, &replica.stored(place).unwrap()).unwrap().deltas.len()
    }
}

#[test]
fn own_changes_from_the_feed_are_stored_without_a_merge() {
    let mut core = Core::new(1);
    core.now_ms = 1_700_000_000_000;
    let mut edge = enrolled("shop", &mut core);
    edge.put("log", json!({}));
    edge.sync(&mut core);
    let place = edge.place("log");
    let (mut expected, mut most) = (Map::new(), 0);
    for number in 1..=100 {
        let mut write = |edge: &mut Machine, field: String| {
            edge.patch("log", json!({ &field: number }));
            expected.insert(field, number.into());
        };
        write(&mut edge, format!("field {}", number % 9));
        edge.push(&mut core);
        let goes_on = number % 3 == 0;
        if goes_on {
            write(&mut edge, "later".to_owned());
        }
        let is_alone = number % 20 > 0;
        if !is_alone {
            core.write("log", &Write::Patch(json!({ "of the core": number })));
            expected.insert("of the core".to_owned(), number.into());
        }
        edge.pull(&mut core);
        let state = if goes_on { VersionState::Provisional } else { VersionState::Committed };
        edge.check("log", Value::Object(expected.clone()), state);
        assert!(!is_alone || edge.replica().live.scratch(&place).is_some(), "the next write need not load it");
        most = most.max(edge.apart(&place));
        if number % 10 == 7 {
            edge.restart();
            edge.check("log", Value::Object(expected.clone()), state);
        }
    }
    edge.sync(&mut core);
    edge.check("log", Value::Object(expected.clone()), VersionState::Committed);
    assert_eq!(core.view("log"), Some(Value::Object(expected)));
    assert_eq!(most, DELTAS_APART_MAX);
}

/// The delete meets a document that somebody else has created. It has no effect, so the core publishes no delta for it.
#[test]
fn an_accepted_delete_without_effect_does_not_stay_pending() {
    let mut core = Core::new(1);
    core.now_ms = 1_700_000_000_000;
    let mut edge = enrolled("shop", &mut core);
    edge.put("log", json!({ "of the edge": 1 }));
    edge.try_write("log", Write::Delete).unwrap();
    core.write("log", &super::put(json!({ "of the core": 2 })));
    edge.pull(&mut core);
    edge.push(&mut core);
    edge.pull(&mut core);
    edge.check("log", json!({ "of the core": 2, "of the edge": 1 }), VersionState::Committed);
    let place = edge.place("log");
    assert!(edge.replica().outbox.of(&place).is_empty());
}
