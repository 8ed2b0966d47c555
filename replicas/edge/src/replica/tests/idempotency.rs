//! Idempotency keys.

use serde_json::json;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::problem::ProblemKind;
use skerry_model::request::VersionState;
use skerry_model::transaction::{Action, Transaction};

use super::core::Core;
use super::{Machine, answer, at, enrolled, put};
use crate::limits::RESPONSE_KEPT_MS;
use crate::replica::{Answer, CoreVerdict, Transacted};

fn send(edge: &mut Machine, sender: &str, write: Write) -> Answer<Transacted> {
    let transaction = Transaction::new(vec![(at("rope"), Action::Write(write.into()))]).unwrap();
    while edge.replica().upkeep().unwrap() {}
    let done = answer(edge.replica().transact_once(sender, &"key".parse().unwrap(), &transaction));
    edge.replica().commit().unwrap();
    done
}

#[test]
fn a_key_has_one_effect_until_the_edge_has_run_for_a_day() {
    let (mut core, add) = (Core::new(2), |amount: u64| Write::Operation(json!({ "inc": amount })));
    core.set_collection(1, "items", Policy::Counter, None);
    let mut edge = enrolled("shop", &mut core);
    let first = send(&mut edge, "ann", add(1)).unwrap();
    edge.crash();
    core.now_ms += 3 * RESPONSE_KEPT_MS;
    edge.sync(&mut core);
    edge.clock.pass(RESPONSE_KEPT_MS - 1);
    assert_eq!(send(&mut edge, "ann", add(1)).unwrap(), Transacted { is_repeated: true, ..first });
    assert_eq!(send(&mut edge, "ann", add(10)).unwrap_err().kind, ProblemKind::KeyReused);
    assert!(!send(&mut edge, "bob", add(100)).unwrap().is_repeated);
    edge.clock.pass(1);
    assert!(!send(&mut edge, "ann", add(1_000)).unwrap().is_repeated);
    assert!(send(&mut edge, "bob", add(100)).unwrap().is_repeated);
    edge.check("rope", json!({"value": 1_101}), VersionState::Provisional);
}

#[test]
fn only_a_lasting_refusal_is_repeated() {
    let mut edge = Machine::new("shop");
    assert_eq!(send(&mut edge, "ann", Write::Delete).unwrap_err().kind, ProblemKind::Unavailable);
    edge.sync(&mut Core::new(1));
    assert_eq!(send(&mut edge, "ann", Write::Delete).unwrap_err().kind, ProblemKind::DocumentNotFound);
    edge.put("rope", json!({}));
    assert_eq!(send(&mut edge, "ann", Write::Delete).unwrap_err().kind, ProblemKind::DocumentNotFound);
}

#[test]
fn a_write_that_repeats_an_unsent_one_shares_its_verdict() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    edge.put("rope", json!({"n": 1}));
    let receipt = send(&mut edge, "ann", put(json!({"n": 1}))).unwrap().receipt;
    assert_eq!(edge.replica().verdict(&receipt).unwrap(), CoreVerdict::Pending);
    core.refuses = Some("rope");
    edge.sync(&mut core);
    assert!(matches!(edge.replica().verdict(&receipt).unwrap(), CoreVerdict::Stranded { .. }));
}
