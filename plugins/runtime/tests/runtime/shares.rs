//! The shares of `bounded-counter` in the state engine.

use std::sync::Arc;

use serde_json::{Value, json};
use skerry_model::engine::state::{ClusterFacts, Roster, StateEngine};
use skerry_model::engine::{Author, Delta, Engine as _, Error, MergeDocument, Write, WriteContext};
use skerry_model::{Incarnation, Nonce, Writer};
use skerry_runtime::{Runtime, RuntimeProfile, standard};

struct WithoutTill;

impl Roster for WithoutTill {
    fn is_removed(&self, replica: &Writer) -> Result<bool, Error> {
        Ok(replica.name().as_str() == "till")
    }

    fn check_recipient(&self, _: &Writer) -> Result<(), Error> {
        Ok(())
    }
}

fn operate(document: &mut dyn MergeDocument, author: &Author, number: u64, operation: Value) -> Delta {
    let context = WriteContext { author, time_ms: 0, number: Some(number), base: None, seen: None };
    document.apply(&Write::Operation(operation), &context).unwrap().unwrap()
}

#[test]
fn a_sale_that_arrives_after_its_rights_were_reclaimed_is_refused() {
    let runtime = Runtime::new(RuntimeProfile::newest()).unwrap();
    let policy = runtime.compile_policy(standard::BOUNDED_COUNTER.component).unwrap();
    let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([7; 16]) };
    let [core, till] = ["core@ab.01", "till@ab"].map(|id| Author::new(id.parse().unwrap(), &incarnation));
    let mut seats = StateEngine::new(Arc::new(policy)).empty();
    operate(&mut *seats, &till, 1, json!({ "add": 5 }));
    let sale = operate(&mut *seats.scratch(), &till, 2, json!({ "take": 5 }));
    let roster: Arc<dyn Roster> = Arc::new(WithoutTill);
    seats.set_cluster(ClusterFacts { roster: Some(Arc::downgrade(&roster)), has_older_nodes: false });
    operate(&mut *seats, &core, 1, json!({ "take": 5 }));
    assert_eq!(seats.merge_from(&sale, &till, 0).unwrap_err().to_string(), "till was removed, and has lost its share");
}
