//! Replicas exchange operations on one document in different orders, and the core rejects invalid ones.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::ids::{Incarnation, Nonce};
use crate::limits::LIVES_MAX;

const AT_MS: i64 = 1_700_000_000_000;

fn author(name: &str, incarnation: u32) -> Author {
    let incarnation = Incarnation { number: incarnation, nonce: Nonce::from_bytes([7; 16]) };
    Author::new(name.parse().unwrap(), &incarnation)
}

fn engine(policy: impl MergePolicy + 'static) -> StateEngine {
    StateEngine::new(Arc::new(policy))
}

fn apply(document: &mut Box<dyn MergeDocument>, author: &Author, write: &Write) -> Result<Option<Delta>, Error> {
    // Edges number their changes like this.
    let previous = document.last_operation(&author.origin);
    let previous = previous.map(|(incarnation, sequence)| Dot { incarnation, sequence });
    let number = Some(Dot::after(previous, author.incarnation).sequence);
    let context = WriteContext { author, time_ms: AT_MS, number, base: None, seen: None };
    document.apply_seen(write, &context, Basis::new(Chooser::Lww, true))
}

fn operate(document: &mut Box<dyn MergeDocument>, author: &Author, operation: Value) -> Delta {
    apply(document, author, &Write::Operation(operation)).unwrap().unwrap()
}

fn view(document: &dyn MergeDocument) -> Option<Value> {
    document.view(Chooser::Lww).unwrap().view.map(|view| Value::Object(view.object().unwrap()))
}

#[track_caller]
fn check(document: &dyn MergeDocument, expected: &Value) {
    assert_eq!(view(document).as_ref(), Some(expected));
}

#[test]
fn every_increment_counts_once() {
    let engine = engine(Counter);
    let (mut a, mut b) = (engine.empty(), engine.empty());
    let first = operate(&mut a, &author("till-1", 1), json!({ "inc": 5 }));
    let second = operate(&mut b, &author("till-2", 1), json!({ "inc": -2 }));
    for delta in [&second, &first, &second] {
        a.merge(delta).unwrap();
        b.merge(delta).unwrap();
    }
    check(a.as_ref(), &json!({ "value": 3 }));
    assert_eq!((a.save(), a.version()), (b.save(), b.version()));
    assert!(!a.merge(&second).unwrap(), "the operation was merged already");
    assert!(apply(&mut a, &author("till-1", 1), &Write::Operation(json!({ "inc": 0 }))).unwrap().is_none());
}

#[test]
fn a_higher_incarnation_continues_from_the_sums_at_the_core() {
    let engine = engine(Counter);
    let mut core = engine.empty();
    let (first, second) = (author("till-1", 1), author("till-1", 2));
    let mut till = engine.empty();
    core.merge_from(&operate(&mut till, &first, json!({ "inc": 5 })), &first, AT_MS).unwrap();
    // This operation is lost with the till's folder.
    operate(&mut till, &first, json!({ "inc": 7 }));
    let mut till = core.scratch();
    core.merge_from(&operate(&mut till, &second, json!({ "inc": 1 })), &second, AT_MS).unwrap();
    check(core.as_ref(), &json!({ "value": 6 }));
}

#[test]
fn an_addition_wins_over_a_concurrent_removal() {
    let engine = engine(Set);
    let (mut a, mut b) = (engine.empty(), engine.empty());
    let added = operate(&mut a, &author("till-1", 1), json!({ "add": { "z": 1, "a": 2 } }));
    b.merge(&added).unwrap();
    let removed = operate(&mut b, &author("till-2", 1), json!({ "remove": { "a": 2, "z": 1 } }));
    check(b.as_ref(), &json!({ "items": [] }));
    let again = operate(&mut a, &author("till-1", 1), json!({ "add": { "a": 2, "z": 1 } }));
    a.merge(&removed).unwrap();
    b.merge(&again).unwrap();
    check(a.as_ref(), &json!({ "items": [{ "a": 2, "z": 1 }] }));
    assert_eq!(a.save(), b.save());
    let gone = operate(&mut a, &author("till-1", 1), json!({ "remove": { "a": 2, "z": 1 } }));
    b.merge(&gone).unwrap();
    check(b.as_ref(), &json!({ "items": [] }));
}

#[test]
fn a_concurrent_operation_brings_a_deleted_document_back() {
    let engine = engine(Counter);
    let (mut a, mut b) = (engine.empty(), engine.empty());
    let (one, two) = (author("till-1", 1), author("till-2", 1));
    b.merge(&operate(&mut a, &one, json!({ "inc": 5 }))).unwrap();
    let deleted = apply(&mut a, &one, &Write::Delete).unwrap().unwrap();
    assert_eq!(view(a.as_ref()), None);
    assert!(apply(&mut a, &one, &Write::Delete).unwrap().is_none(), "it is deleted already");
    let concurrent = operate(&mut b, &two, json!({ "inc": 1 }));
    b.merge(&deleted).unwrap();
    a.merge(&concurrent).unwrap();
    check(a.as_ref(), &json!({ "value": 6 }));
    assert_eq!(a.save(), b.save());
    // After two concurrent deletes the document is still deleted.
    b.merge(&apply(&mut a, &one, &Write::Delete).unwrap().unwrap()).unwrap();
    operate(&mut a, &one, json!({ "inc": 1 }));
    b.merge(&a.delta(&Version::default()).unwrap()).unwrap();
    let (deleted, also) = (apply(&mut a, &one, &Write::Delete), apply(&mut b, &two, &Write::Delete));
    a.merge(&also.unwrap().unwrap()).unwrap();
    b.merge(&deleted.unwrap().unwrap()).unwrap();
    assert_eq!((view(a.as_ref()), a.save()), (None, b.save()));
}

#[test]
fn a_document_that_is_created_again_starts_empty() {
    let engine = engine(Counter);
    let (one, two, three) = (author("till-1", 1), author("till-2", 1), author("till-3", 1));
    let mut core = engine.empty();
    let mut push = |delta: &Delta, author: &Author| core.merge_from(delta, author, AT_MS);
    let mut a = engine.empty();
    push(&operate(&mut a, &one, json!({ "inc": 5 })), &one).unwrap();
    let mut late = a.scratch();
    push(&apply(&mut a, &one, &Write::Delete).unwrap().unwrap(), &one).unwrap();
    // Two tills know of the delete. Their operations both count.
    let mut b = a.scratch();
    push(&operate(&mut a, &one, json!({ "inc": 1 })), &one).unwrap();
    check(a.as_ref(), &json!({ "value": 1 }));
    push(&operate(&mut b, &two, json!({ "inc": 2 })), &two).unwrap();
    // The third till does not know of the delete and counted in the old document.
    push(&operate(&mut late, &three, json!({ "inc": 9 })), &three).unwrap();
    check(core.as_ref(), &json!({ "value": 12 }));
    for replica in [&mut a, &mut b] {
        replica.merge(&core.delta(&Version::default()).unwrap()).unwrap();
        assert_eq!(replica.save(), core.save());
    }
}

fn reset(document: &mut Box<dyn MergeDocument>, author: &Author, operation: Value) -> [Delta; 2] {
    [apply(document, author, &Write::Delete).unwrap().unwrap(), operate(document, author, operation)]
}

/// A counter as an older release reads it.
fn without_new_fields(document: &dyn MergeDocument) -> Box<dyn MergeDocument> {
    let held = CausalState::decode("the counter", &document.save()).unwrap();
    engine(Counter).document(Some(CausalState { separate: None, offset: None, is_late: false, ..held }))
}

#[test]
fn a_late_edit_is_refused_only_across_a_reset_without_an_offset() {
    let (mut core, one, two) = (engine(Counter).empty(), author("core", 1), author("till-2", 1));
    core.set_cluster(ClusterFacts { roster: None, has_older_nodes: true });
    operate(&mut core, &two, json!({ "inc": 100 }));
    let too_late = operate(&mut core.scratch(), &two, json!({ "inc": 50 }));
    reset(&mut core, &one, json!({ "inc": 5 }));
    assert_eq!(core.save(), without_new_fields(core.as_ref()).save());
    let late = operate(&mut core.scratch(), &two, json!({ "inc": 1 }));
    core.set_cluster(ClusterFacts::default());
    reset(&mut core, &one, json!({ "inc": 2 }));
    assert!(matches!(core.merge_from(&too_late, &two, AT_MS), Err(Error::CreatedAgain)));
    core.merge_from(&late, &two, AT_MS).unwrap();
    let mut older = without_new_fields(core.as_ref());
    check(older.as_ref(), &json!({ "value": 3 }));
    core.merge_from(&operate(&mut older, &two, json!({ "inc": 1 })), &two, AT_MS).unwrap();
    check(core.as_ref(), &json!({ "value": 4 }));
}

#[test]
fn a_renumbered_late_edit_or_reset_counts_once() {
    let (mut old, one, two) = (engine(Counter).empty(), author("till-1", 1), author("till-2", 1));
    operate(&mut old, &two, json!({ "inc": -5 }));
    let (mut a, mut b) = (old.scratch(), old.scratch());
    let (resets, late) = (reset(&mut a, &one, json!({ "inc": 2 })), [operate(&mut b, &two, json!({ "inc": -1 }))]);
    for (mut core, name, unsent) in [(a, "till-2", &late[..]), (b, "till-1", &resets[..])] {
        let (mut edge, author, mut earlier) = (core.scratch(), author(name, 2), Renumbering::default());
        for (number, delta) in (1..).zip(unsent) {
            let context =
                WriteContext { author: &author, time_ms: AT_MS, number: Some(number), base: None, seen: None };
            let Ok(Repeated::Made(delta)) = edge.repeat(delta, &context, &mut earlier) else { panic!() };
            core.merge_from(&delta, &author, AT_MS).unwrap();
        }
        check(core.as_ref(), &json!({ "value": 1 }));
    }
}

/// The old item and the new one are both the first addition of their writer.
#[test]
fn a_late_removal_does_not_hit_an_item_of_the_new_set() {
    for has_older_nodes in [false, true] {
        let (mut a, one, two) = (engine(Set).empty(), author("till-1", 1), author("till-2", 1));
        operate(&mut a, &one, json!({ "add": "old" }));
        let (mut core, mut b) = (a.scratch(), a.scratch());
        core.set_cluster(ClusterFacts { roster: None, has_older_nodes });
        core.merge_from(&operate(&mut b, &two, json!({ "add": "late" })), &two, AT_MS).unwrap();
        for delta in reset(&mut a, &one, json!({ "add": "new" })) {
            core.merge_from(&delta, &one, AT_MS).unwrap();
        }
        let removed = core.merge_from(&operate(&mut b, &two, json!({ "remove": "old" })), &two, AT_MS);
        assert_eq!(removed.is_err(), has_older_nodes);
        check(core.as_ref(), &json!({ "items": ["late", "new"] }));
    }
}

#[test]
fn the_items_of_a_reset_set_are_not_stored() {
    let (mut core, one, two) = (engine(Set).empty(), author("core", 1), author("till-2", 1));
    operate(&mut core, &two, json!({ "add": "secret" }));
    let mut late = core.scratch();
    operate(&mut late, &two, json!({ "add": "late" }));
    reset(&mut core, &one, json!({ "add": "new" }));
    core.merge_linked(&[late.delta(&Version::default()).unwrap()]).unwrap();
    check(core.as_ref(), &json!({ "items": ["late", "new"] }));
    assert!(!String::from_utf8_lossy(&core.save()).contains("secret"));
}

/// The core's counter after so many edges have created it concurrently.
fn created_by(edges: usize, has_older_nodes: bool) -> CausalState {
    let mut core = engine(Counter).empty();
    core.set_cluster(ClusterFacts { roster: None, has_older_nodes });
    for number in 0..edges {
        let (mut edge, author) = (engine(Counter).empty(), author(&format!("till-{number}"), 1));
        operate(&mut edge, &author, json!({ "inc": 1 }));
        core.merge(&edge.delta(&Version::default()).unwrap()).unwrap();
    }
    check(core.as_ref(), &json!({ "value": edges }));
    CausalState::decode("the counter", &core.save()).unwrap()
}

#[test]
fn lives_are_joined_for_older_nodes_and_beyond_the_limit() {
    assert_eq!(created_by(2, true), CausalState { separate: None, ..created_by(2, false) });
    assert_eq!([LIVES_MAX, LIVES_MAX + 1].map(|edges| created_by(edges, false).lives().len()), [LIVES_MAX, 1]);
}

#[test]
fn a_state_with_a_writer_in_no_life_is_refused() {
    let mut held = created_by(3, false);
    held.separate.as_mut().unwrap().lives.pop();
    let error = engine(Counter).empty().merge_linked(&[StateDelta { made: None, held }.encode()]).unwrap_err();
    assert_eq!(error.to_string(), "its states do not fit its writers");
}

#[test]
fn an_invalid_push_is_refused() {
    let engine = engine(Counter);
    let (one, two) = (author("till-1", 1), author("till-2", 1));
    let mut core = engine.empty();
    let mut till = engine.empty();
    let first = operate(&mut till, &one, json!({ "inc": 1 }));
    let second = operate(&mut till, &one, json!({ "inc": 1 }));
    let refused = |core: &mut Box<dyn MergeDocument>, delta: &Delta, author: &Author, expected: &str| {
        let before = core.save();
        let error = core.merge_from(delta, author, AT_MS).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(core.save(), before);
    };
    refused(&mut core, &second, &one, "builds on operation 1.1 of till-1");
    refused(&mut core, &first, &two, "does not name its sender as its author");
    refused(&mut core, &first, &author("till-1", 2), "does not follow");
    core.merge_from(&first, &one, AT_MS).unwrap();
    core.merge_from(&second, &one, AT_MS).unwrap();
    // A repeated operation changes nothing.
    let version = core.version();
    core.merge_from(&first, &one, AT_MS).unwrap();
    assert_eq!(core.version(), version);
    // Another till claims to have seen an operation that does not exist.
    let mut liar = core.scratch();
    operate(&mut liar, &one, json!({ "inc": 9 }));
    let Sent::Operation(lie) = Sent::decode(&operate(&mut liar, &two, json!({ "inc": 1 }))).unwrap() else { panic!() };
    let whole = StateDelta::decode(&liar.delta(&Version::default()).unwrap()).unwrap();
    let state = whole.held.state.clone();
    let claimed = StateDelta { made: Some(lie.made.clone()), ..whole };
    refused(&mut core, &claimed.encode(), &two, "builds on an operation of till-1, which");
    // Or it changes the sums of another till secretly.
    let forged = OperationDelta { change: state, ..lie.clone() };
    refused(&mut core, &forged.encode(), &two, "till-2 counts in the name of till-1");
    core.merge_from(&lie.encode(), &two, AT_MS).unwrap();
    check(core.as_ref(), &json!({ "value": 3 }));
}

/// The state of a single operation has the same effect as the whole state after it, and does not grow with the number of
/// replicas.
fn compare_deltas_with_states(engine: &StateEngine, steps: &[(usize, bool, Value)]) {
    let mut replicas = [engine.empty(), engine.empty(), engine.empty()];
    let (mut by_delta, mut by_state) = (engine.empty(), engine.empty());
    for (number, (at, hears, operation)) in steps.iter().enumerate() {
        // All replicas restart now and then.
        let author = author(["a", "b", "c"][*at], u32::try_from(number / 5).unwrap() + 1);
        if *hears && by_state.version() != Version::default() {
            replicas[*at].merge(&by_state.delta(&Version::default()).unwrap()).unwrap();
        }
        let Some(delta) = apply(&mut replicas[*at], &author, &Write::Operation(operation.clone())).unwrap() else {
            continue;
        };
        assert!(delta.0.len() < 400, "{} bytes", delta.0.len());
        by_delta.merge_from(&delta, &author, AT_MS).unwrap();
        by_state.merge(&replicas[*at].delta(&Version::default()).unwrap()).unwrap();
        assert_eq!((by_delta.save(), by_delta.version()), (by_state.save(), by_state.version()));
    }
}

/// A counter with a `delta` that is computed from the states before and after an operation.
struct WithDelta(fn(&Bytes, &Bytes) -> Bytes);

impl MergePolicy for WithDelta {
    fn digest(&self) -> Option<PluginDigest> {
        None
    }

    fn state_version(&self) -> u32 {
        Counter.state_version()
    }

    fn empty(&self) -> Result<Bytes, PluginError> {
        Counter.empty()
    }

    fn apply(&self, state: &Bytes, operation: &Value, context: &OperationContext<'_>) -> Result<Bytes, PluginError> {
        Counter.apply(state, operation, context)
    }

    fn merge(&self, a: &Bytes, b: &Bytes) -> Result<Bytes, PluginError> {
        Counter.merge(a, b)
    }

    fn view(&self, state: &Bytes) -> Result<serde_json::Map<String, Value>, PluginError> {
        Counter.view(state)
    }

    fn migrate(&self, from: u32, state: &Bytes) -> Result<Bytes, PluginError> {
        Counter.migrate(from, state)
    }

    fn delta(&self, before: &Bytes, after: &Bytes) -> Result<Option<Bytes>, PluginError> {
        Ok(Some(self.0(before, after)))
    }
}

#[test]
fn a_wrong_delta_of_a_policy_loses_no_operation() {
    let lacks_the_operation = WithDelta(|before, _| before.clone());
    let is_too_large = WithDelta(|_, after| [&after[..], &[b' '; 1_000]].concat().into());
    for engine in [engine(lacks_the_operation), engine(is_too_large)] {
        let (mut till, mut core, author) = (engine.empty(), engine.empty(), author("till-1", 1));
        for _ in 0..2 {
            let delta = operate(&mut till, &author, json!({ "inc": 5 }));
            assert!(delta.0.len() < 1_000, "{} bytes", delta.0.len());
            core.merge_from(&delta, &author, AT_MS).unwrap();
        }
        check(core.as_ref(), &json!({ "value": 10 }));
    }
}

#[test]
fn a_new_epoch_keeps_the_view_and_forgets_who_wrote() {
    for (policy, operation) in [(engine(Counter), json!({ "inc": -3 })), (engine(Set), json!({ "add": [1] }))] {
        let mut document = policy.empty();
        for number in 0..50 {
            operate(&mut document, &author(&format!("till-{number}"), 1), operation.clone());
        }
        let core = author("core", 1);
        let context = WriteContext { author: &core, time_ms: AT_MS, number: None, base: None, seen: None };
        let (mut next, created) = document.renewed(&context, Chooser::Lww).unwrap().unwrap();
        assert_eq!((view(next.as_ref()), next.writers().len()), (view(document.as_ref()), 1));
        assert!(next.save().len() * 10 < document.save().len());
        let mut copy = policy.empty();
        copy.merge(&created).unwrap();
        assert_eq!(copy.save(), next.save());
        copy.merge_from(&operate(&mut next, &author("till-1", 1), operation), &author("till-1", 1), AT_MS).unwrap();
        assert_eq!(copy.save(), next.save());
    }
}

/// An edge that has deleted its copy of a document must not hear that its next operation is known already.
#[test]
fn an_operation_without_the_earlier_ones_is_refused() {
    let engine = engine(Counter);
    let one = author("till-1", 1);
    let (mut core, mut till) = (engine.empty(), engine.empty());
    core.merge_from(&operate(&mut till, &one, json!({ "inc": 5 })), &one, AT_MS).unwrap();
    let mut forgetful = engine.empty();
    let context = WriteContext { author: &one, time_ms: AT_MS, number: Some(2), base: None, seen: None };
    let next = forgetful.apply(&Write::Operation(json!({ "inc": 3 })), &context).unwrap().unwrap();
    let error = core.merge_from(&next, &one, AT_MS).unwrap_err().to_string();
    assert!(error.contains("builds on no operation of till-1"), "{error}");
    check(core.as_ref(), &json!({ "value": 5 }));
}

#[test]
fn a_pushed_set_with_an_invalid_item_is_refused() {
    let engine = engine(Set);
    let one = author("till-1", 1);
    let deep = (0..80).fold(json!(1), |inner, _| json!([inner]));
    let pushed = operate(&mut engine.empty(), &one, json!({ "add": deep }));
    let mut core = engine.empty();
    let error = core.merge_from(&pushed, &one, AT_MS).unwrap_err().to_string();
    assert!(error.contains("an item cannot be in a set"), "{error}");
    assert_eq!(view(core.as_ref()), None);
}

#[test]
fn whole_documents_and_malformed_operations_are_refused() {
    let one = author("till-1", 1);
    let mut counter = engine(Counter).empty();
    let put = apply(&mut counter, &one, &Write::Put(serde_json::Map::new())).unwrap_err().to_string();
    assert!(put.contains("take operations"), "{put}");
    for malformed in
        [json!({}), json!({ "inc": 1.5 }), json!({ "inc": 1, "by": 2 }), json!(5), json!({ "inc": 1_i64 << 60 })]
    {
        let error = apply(&mut counter, &one, &Write::Operation(malformed.clone())).unwrap_err().to_string();
        assert!(error.contains(r#"{"inc": N}"#), "{malformed}: {error}");
    }
    let mut set = engine(Set).empty();
    let error = apply(&mut set, &one, &Write::Operation(json!({ "push": 1 }))).unwrap_err().to_string();
    assert!(error.contains(r#"{"add": VALUE}"#), "{error}");
    operate(&mut counter, &one, json!({ "inc": (1_i64 << 53) - 1 }));
    let error = apply(&mut counter, &one, &Write::Operation(json!({ "inc": 1 }))).unwrap_err().to_string();
    assert!(error.contains("beyond 2^53 - 1"), "{error}");
}

fn counting() -> impl Strategy<Value = Value> {
    (-5_i64..=5).prop_map(|inc| json!({ "inc": inc }))
}

fn collecting() -> impl Strategy<Value = Value> {
    (any::<bool>(), 0..3_u8)
        .prop_map(|(adds, item)| if adds { json!({ "add": item }) } else { json!({ "remove": item }) })
}

/// Replicas make operations and merge each other's states in a random order. In the end, merging all states in any
/// order must give the same document.
fn converge(engine: &StateEngine, steps: &[(usize, Option<usize>, Value)]) {
    let authors = ["a", "b", "c"].map(|name| author(name, 1));
    let mut replicas = [engine.empty(), engine.empty(), engine.empty()];
    for (at, from, operation) in steps {
        match from {
            Some(from) => {
                let delta = replicas[*from].delta(&Version::default()).unwrap();
                if delta != Delta::default() {
                    replicas[*at].merge(&delta).unwrap();
                }
            }
            None => drop(apply(&mut replicas[*at], &authors[*at], &Write::Operation(operation.clone())).unwrap()),
        }
    }
    let everything = replicas.each_ref().map(|replica| replica.delta(&Version::default()).unwrap());
    let mut saved = Vec::new();
    for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2], [2, 0, 1]] {
        let mut whole = engine.empty();
        for at in order.into_iter().chain([0, 0]).filter(|at| everything[*at] != Delta::default()) {
            whole.merge(&everything[at]).unwrap();
        }
        saved.push((whole.save(), whole.version()));
    }
    assert!(saved.windows(2).all(|pair| pair[0] == pair[1]));
}

proptest! {
    #[test]
    fn deltas_of_counters(steps in prop::collection::vec((0..3_usize, any::<bool>(), counting()), 1..40)) {
        compare_deltas_with_states(&engine(Counter), &steps);
    }

    #[test]
    fn deltas_of_sets(steps in prop::collection::vec((0..3_usize, any::<bool>(), collecting()), 1..40)) {
        compare_deltas_with_states(&engine(Set), &steps);
    }

    #[test]
    fn counters_converge(steps in prop::collection::vec((0..3_usize, prop::option::of(0..3_usize), counting()), 1..40)) {
        converge(&engine(Counter), &steps);
    }

    #[test]
    fn sets_converge(steps in prop::collection::vec((0..3_usize, prop::option::of(0..3_usize), collecting()), 1..40)) {
        converge(&engine(Set), &steps);
    }
}
