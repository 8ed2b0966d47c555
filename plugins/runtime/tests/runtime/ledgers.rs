//! Three writers use a bundled merge policy for many rounds. After each round, the writer's view is compared with a
//! ledger of the operations that it has heard of. `bounded-counter` has such a test in its own crate.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};
use skerry_model::policy::{MergePolicy as _, OperationContext};
use skerry_runtime::{Runtime, RuntimeProfile, standard};

const ROUNDS: usize = 120;

/// `write` gets the view, the round and a random number. It returns an operation and its entry in the ledger.
fn play<E: Clone>(component: &[u8], write: impl Fn(&Value, u64, usize) -> (Value, E), check: impl Fn(&Value, Vec<&E>)) {
    let policy = Runtime::new(RuntimeProfile::newest()).unwrap().compile_policy(component).unwrap();
    let rounds = proptest::collection::vec((0..3_usize, 0..3_usize, 0..1_000_usize), ROUNDS);
    let config = ProptestConfig { cases: 3, failure_persistence: None, ..ProptestConfig::default() };
    let played = TestRunner::new(config).run(&rounds, |rounds| {
        let mut writers = vec![(policy.empty().unwrap(), BTreeMap::new()); 3];
        for (round, (at, heard, random)) in (1..).zip(rounds) {
            let (heard_state, heard_ledger) = writers[heard].clone();
            let (state, ledger) = &mut writers[at];
            let (operation, entry) = write(&policy.view(state).unwrap().into(), round, random);
            let origin = format!("till-{at}").parse().unwrap();
            let context = OperationContext { origin: &origin, incarnation: 1, sequence: round, time_ms: 0 };
            *state = policy.merge(&policy.apply(state, &operation, &context).unwrap(), &heard_state).unwrap();
            ledger.insert(round, entry);
            ledger.extend(heard_ledger);
            check(&policy.view(state).unwrap().into(), ledger.values().collect());
        }
        Ok(())
    });
    played.unwrap();
}

#[test]
fn a_register_has_the_largest_number_of_the_ledger() {
    let write = |_: &Value, round: u64, random: usize| {
        let number = 100 * round + random as u64;
        (json!({ "set": number }), number)
    };
    play(standard::MAX_REGISTER.component, write, |view, ledger| assert_eq!(view["value"], json!(ledger.iter().max())));
}

/// Each item is the round of its insertion. An entry of the ledger is the list that the writer wanted, and the item that
/// it removed.
#[test]
fn a_list_has_the_items_of_the_ledger_in_the_order_that_each_writer_saw() {
    let items = |view: &Value| serde_json::from_value::<Vec<u64>>(view["items"].clone()).unwrap();
    let write = |view: &Value, round: u64, random: usize| {
        let mut list = items(view);
        let at = random / 3 % (list.len() + 1);
        if random.is_multiple_of(3) && at < list.len() {
            let removed = list.remove(at);
            return (json!({ "remove": { "at": at } }), (list, Some(removed)));
        }
        list.insert(at, round);
        (json!({ "insert": { "at": at, "value": round } }), (list, None))
    };
    play(standard::ORDERED_LIST.component, write, |view, ledger| {
        let shown = items(view);
        let removed: BTreeSet<_> = ledger.iter().filter_map(|(_, removed)| *removed).collect();
        let mut expected = BTreeSet::<u64>::new();
        for (wanted, _) in ledger {
            let kept: Vec<_> = wanted.iter().filter(|item| !removed.contains(item)).collect();
            assert_eq!(shown.iter().filter(|item| wanted.contains(item)).collect::<Vec<_>>(), kept);
            expected.extend(kept);
        }
        assert_eq!(shown.len(), expected.len());
    });
}
