use serde_json::{Map, Value, json};
use skerry_model::PluginDigest;
use skerry_model::policy::{DocumentConflict, DocumentDecision, DocumentResolver, PluginError, Question};
use skerry_runtime::{Runtime, RuntimeProfile, standard};

use super::*;

const SALES: &str = include_str!("../../templates/rust-resolver/simulation.toml");
const ROUNDS: u32 = 100;

/// A document resolver as a function of base, current, incoming and merged.
struct Rule(fn([Value; 4]) -> Result<Value, PluginError>);

const LWW: Rule = Rule(|[.., merged]| Ok(merged));
const MINIMUM: Rule = Rule(|[_, current, incoming, _]| Ok(json!({ "remaining": left(&current).min(left(&incoming)) })));

impl DocumentResolver for Rule {
    fn version(&self) -> PluginDigest {
        PluginDigest::of(b"rule")
    }

    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Map<String, Value>>, PluginError> {
        let DocumentConflict { base, current, incoming, merged, .. } = conflict.clone();
        Ok(self.0([base, current.value, incoming.value, merged].map(Value::from))?.as_object().cloned())
    }
}

fn left(article: &Value) -> i64 {
    article["remaining"].as_i64().unwrap()
}

fn simulate(file: &str, rule: &Rule, seed: u64, rounds: u32) -> Result<SimulationReport, Error> {
    let (simulation, engine) = (Simulation::parse(file).unwrap(), JsonEngine::new(JsonSettings::default()).unwrap());
    search(
        Setup { simulation: &simulation, engine: &engine, chooser: Chooser::Document(rule, "key"), rule: None },
        seed,
        rounds,
    )
    .map(|coverage| coverage.report)
}

#[track_caller]
fn holds(outcome: Result<SimulationReport, Error>) -> SimulationReport {
    let report = outcome.unwrap_or_else(|error| panic!("{error}"));
    assert!(report.edits.values().all(|count| *count > 0), "{report:?}");
    report
}

#[track_caller]
fn found(outcome: Result<SimulationReport, Error>) -> Counterexample {
    let Err(Error::Found(found)) = outcome else { panic!("{outcome:?}") };
    *found
}

/// The invariants of the file hold with the rule, and not without it.
#[track_caller]
fn needs(file: &str, rule: &Rule) {
    assert_eq!(holds(simulate(file, rule, 1, ROUNDS)).fallbacks, 0);
    assert!(matches!(found(simulate(file, &LWW, 1, ROUNDS)).fault, Fault::Invariant { .. }));
}

#[test]
fn taking_the_minimum_is_caught_in_three_steps() {
    for seed in 0..20 {
        let first = found(simulate(SALES, &MINIMUM, seed, ROUNDS));
        let fault = r#"the invariant "every sale counts" does not hold: found 999, expected 998"#;
        assert_eq!((&*first.fault.to_string(), first.timeline.len(), first.settle), (fault, 3, false), "{first}");
        assert_eq!(found(simulate(SALES, &MINIMUM, first.seed, 1)), first);
    }
}

#[test]
fn subtracting_each_sale_is_right() {
    needs(SALES, &Rule(|[base, a, b, _]| Ok(json!({ "remaining": left(&a) + left(&b) - left(&base) }))));
}

#[test]
fn a_total_is_the_sum_of_its_lines() {
    let file = r#"
        first = { lines = [], total = 0 }
        edits.add = { put = '.lines += [{$price, $time}] | .total += $price', price = [3, 5] }
        invariants.total = 'equal(.total; sum(.lines[].price))'
        invariants.lines = 'equal([.lines[].time] | sort; [edits.time])'
    "#;
    let rule = Rule(|[.., mut order]| {
        let prices = order["lines"].as_array().unwrap().iter().map(|line| line["price"].as_i64().unwrap());
        order["total"] = prices.sum::<i64>().into();
        Ok(order)
    });
    needs(file, &rule);
}

#[test]
fn a_paid_order_stays_paid() {
    let file = r#"
        first = '{"status": "open", "note": null}'
        edits.pay = { patch = 'select(.status == "open") | {status: "paid"}' }
        edits.change = { put = 'select(.status != "paid") | .status = $to', to = ["open", "cancelled"] }
        invariants.paid = 'select(count(edits("pay")) > 0) | .status == "paid"'
    "#;
    needs(
        file,
        &Rule(|[_, a, b, merged]| Ok([a, b].into_iter().find(|side| side["status"] == "paid").unwrap_or(merged))),
    );
}

#[test]
fn a_delete_wins() {
    let file = r#"
        first = { seen = 0 }
        edits = { touch = '.seen = $time', delete = 'null' }
        invariants.deleted = 'equal(. == null; count(edits("delete")) > 0)'
    "#;
    needs(file, &Rule(|[_, a, b, merged]| Ok(if a.is_null() || b.is_null() { Value::Null } else { merged })));
}

#[test]
fn a_refusal_is_reported_and_a_failure_fails() {
    let file = "edits.new = { create = '{by: $replica}' }\ninvariants.any = 'true'";
    let refuses = Rule(|_| Err(PluginError::Refused { reason: "ask a person".to_owned() }));
    let report = holds(simulate(file, &refuses, 1, 5));
    assert!(report.fallbacks > 0 && report.fallback.unwrap().contains("ask a person"));
    let timeline = found(simulate(SALES, &refuses, 1, 5)).to_string();
    assert!(timeline.contains("fallback: ") && timeline.contains("ask a person"), "{timeline}");

    let fails = Rule(|_| Err(PluginError::Plugin { digest: LWW.version(), reason: "it trapped".to_owned() }));
    assert!(
        matches!(found(simulate(file, &fails, 1, 5)).fault, Fault::Plugin { reason } if reason.contains("trapped"))
    );
}

#[test]
fn mistakes_in_a_file_are_named() {
    #[track_caller]
    fn check(edit: &str, invariant: &str, expected: &str) {
        let file = format!("first.n = 1\nedits.add = {edit}\ninvariants.right = '{invariant}'");
        let error =
            Simulation::parse(&file).err().unwrap_or_else(|| simulate(&file, &LWW, 1, 5).unwrap_err().to_string());
        assert!(error.contains(expected), "{error}");
    }
    check("'.n +='", "true", r#"edit "add": not a jq filter"#);
    check("'.n += $k'", "true", "unknown variable `$k`");
    check("{ n = [1] }", "true", "it needs one jq filter");
    check("{ put = '.', n = [] }", "true", "`n` needs a list of values");
    check("{ put = '.', time = [1] }", "true", "`time` is reserved");
    check("'.n + 1'", "true", "its result 2 is no object");
    check("'.n = 2, .k = 3'", "true", "it has 2 results");
    check("'select(.k)'", "true", "no edit of the simulation changed the document");
    check("'.n += 1'", r#"edits("ad")"#, "there is no edit named ad");
    check("'.n += 1'", ".n = 1", r#"its result is {"n":1}"#);
    check("'.n += 1'", r#""a" | test("a")"#, "no regular expressions");
    check("'.n += 1'", "repeat(true)", "more than 10000 results");
}

/// Adds up `n`, and asks if both sides have changed `status` in different ways.
struct Asking;

impl DocumentResolver for Asking {
    fn version(&self) -> PluginDigest {
        PluginDigest::of(b"asking")
    }

    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Map<String, Value>>, PluginError> {
        Ok(self.decide(conflict)?.document)
    }

    fn asks(&self) -> bool {
        true
    }

    fn decide(&self, conflict: &DocumentConflict) -> Result<DocumentDecision, PluginError> {
        let DocumentConflict { base, current, incoming, merged, .. } = conflict.clone();
        let [base, a, b, mut merged] = [base, current.value, incoming.value, merged].map(Value::from);
        let n = |document: &Value| document["n"].as_i64().unwrap();
        merged["n"] = (n(&a) + n(&b) - n(&base)).into();
        let is_disputed = a["status"] != b["status"] && [&a, &b].iter().all(|side| side["status"] != base["status"]);
        let questions = is_disputed.then(|| Question::new("/status", "Which one?"));
        Ok(DocumentDecision::new(merged.as_object().cloned(), questions.into_iter().collect()))
    }
}

#[test]
fn a_question_is_open_until_it_is_answered_and_the_sum_is_exact() {
    let file = r#"
        first = { n = 0, status = "open" }
        edits.add = '.n += 1'
        edits.cancel = 'select(.status == "open") | .status = "cancelled"'
        edits.complete = 'select(.status == "open") | .status = "completed"'
        edits.decide = { answer = '{"/status": "cancelled"}' }
        edits.never = 'select(.n < 0)'
        invariants.sum = 'equal(.n; count(edits("add")))'
        invariants.asked = """select(count(edits("decide")) == 0)
            | equal(count(questions) > 0; count(edits("cancel")) > 0 and count(edits("complete")) > 0)"""
        invariants.answered = 'select([edits | select(.latest).name] == ["decide"]) | equal([questions]; [])'
        invariants.idle = 'select(.n < 0) | false'
    "#;
    let (simulation, engine) = (Simulation::parse(file).unwrap(), JsonEngine::new(JsonSettings::default()).unwrap());
    let setup =
        Setup { simulation: &simulation, engine: &engine, chooser: Chooser::Document(&Asking, "key"), rule: None };
    let coverage = search(setup, 1, 4 * ROUNDS).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(
        coverage.gaps(),
        [r#"the edit "never" never changed the document"#, r#"the invariant "idle" never applied"#]
    );
    assert!(coverage.questions > 0);
}

fn check_standard(plugin: standard::Bundled) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../standard").join(plugin.name).join(FILE);
    let compiled = Runtime::new(RuntimeProfile::newest()).unwrap().compile(plugin.component).unwrap();
    let report = holds(Simulation::read(&file).unwrap().run(&compiled, 1, 3 * ROUNDS));
    assert!(report.fallbacks == 0 && report.plugin_calls > 0, "{report:?}");
}

#[test]
fn stock_counts_every_sale() {
    check_standard(standard::STOCK);
}

#[test]
fn calendar_booking_keeps_every_booking() {
    check_standard(standard::CALENDAR_BOOKING);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn multi_value_shows_every_latest_value() {
    check_standard(standard::MULTI_VALUE);
}

#[test]
fn bounded_counter_never_goes_below_zero() {
    check_standard(standard::BOUNDED_COUNTER);
}
