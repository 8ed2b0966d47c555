//! The world `document-resolver`: the size of its input, the checks of its answers, and its law check.

use serde_json::{Value, json};
use skerry_guest::Side;
use skerry_guest::laws::{Effort, Law};
use skerry_model::limits::DOCUMENT_BYTES_MAX;
use skerry_model::policy::{DocumentConflict, PluginError, Resolver as _};
use skerry_runtime::{Backend, CompiledResolver, LawChecker, Refused, Runtime, RuntimeProfile, Samples, standard};

use super::guest::{Guest, one_conflict, refusal};

/// A component that is only a document resolver, and always gives this answer.
fn answering(answer: Result<Option<&str>, &str>) -> Vec<u8> {
    let (words, text) = match answer {
        Ok(Some(text)) => ([0, 1, 16, text.len()], text),
        Ok(None) => ([0; 4], ""),
        Err(text) => ([1, 16, text.len(), 0], text),
    };
    let bytes = words.into_iter().flat_map(|word| u32::try_from(word).unwrap().to_le_bytes()).chain(text.bytes());
    let data: String = bytes.map(|byte| format!("\\{byte:02x}")).collect();
    wat::parse_str(format!(
        r#"(component
            (type $write-record (record (field "path" string) (field "origin" string) (field "time" s64)))
            (export $write "field-write" (type $write-record))
            (type $side-record (record (field "value" (option string)) (field "origin" string) (field "time" s64)
                (field "fields" (list $write))))
            (export $side "side" (type $side-record))
            (type $conflict-record (record (field "key" string) (field "base" (option string)) (field "current" $side)
                (field "incoming" $side) (field "merged" (option string))))
            (export $conflict "document-conflict" (type $conflict-record))
            (core module $guest
                (memory (export "memory") 64)
                (func (export "realloc") (param i32 i32 i32 i32) (result i32) i32.const 0x200000)
                (func (export "resolve") (param i32) (result i32) i32.const 0)
                (data (i32.const 0) "{data}"))
            (core instance $instance (instantiate $guest))
            (alias core export $instance "memory" (core memory $memory))
            (alias core export $instance "realloc" (core func $realloc))
            (func (export "resolve-document") (param "conflict" $conflict) (result (result (option string) (error string)))
                (canon lift (core func $instance "resolve") (memory $memory) (realloc (core func $realloc)))))"#
    ))
    .unwrap()
}

fn compile(component: &[u8]) -> CompiledResolver {
    Runtime::new(RuntimeProfile::newest()).unwrap().compile_resolver(component).unwrap()
}

/// Two sales of an article that also has this value.
fn sales(about: &Value) -> DocumentConflict {
    let [base, current, incoming] = [5, 4, 3].map(|remaining| json!({ "about": about, "remaining": remaining }));
    let conflict =
        skerry_guest::DocumentConflict::new("tea", base, Side::new("a", 1, current), Side::new("b", 2, incoming));
    serde_json::from_value(json!(conflict)).unwrap()
}

fn call(answer: Result<Option<&str>, &str>) -> Result<Value, PluginError> {
    compile(&answering(answer)).call_document(&sales(&Value::Null)).map(|outcome| json!(outcome.document))
}

#[track_caller]
fn check_fails(answer: Result<Option<&str>, &str>, expected: &str) {
    let called = call(answer);
    assert!(matches!(&called, Err(PluginError::Plugin { reason, .. }) if reason.contains(expected)), "{called:?}");
}

#[test]
fn an_answer_is_a_document_a_delete_or_a_refusal() {
    assert_eq!(call(Ok(Some(r#"{ "a": 2.0 }"#))), Ok(json!({ "a": 2 })));
    assert_eq!(call(Ok(None)), Ok(Value::Null));
    assert_eq!(call(Err("no")), Err(PluginError::Refused { reason: "it decides nothing: no".to_owned() }));
}

#[test]
fn an_answer_that_is_no_document_is_a_failure() {
    check_fails(Ok(Some("{")), "not valid JSON");
    check_fails(Ok(Some("null")), "must be a JSON object");
    check_fails(Ok(Some(r#"{"a": 9007199254740992}"#)), "beyond 2^53 - 1");
    check_fails(Ok(Some(&json!({ "a": "x".repeat(DOCUMENT_BYTES_MAX) }).to_string())), "more than the limit");
}

#[test]
fn a_marked_error_is_a_failure() {
    check_fails(Err("\0failed:TypeError"), "TypeError");
    let fields = compile(&Guest { answer: refusal("\0failed:TypeError"), ..Guest::default() }.bytes());
    let failure = PluginError::Plugin { digest: fields.digest(), reason: "TypeError".to_owned() };
    assert_eq!(fields.call(&one_conflict()), Err(failure));
    assert_eq!((fields.calls().answered(), fields.calls().failed()), (0, 1));
}

#[test]
fn a_call_to_the_missing_world_is_refused() {
    let documents = compile(&answering(Ok(None)));
    assert!(documents.documents().is_some() && !documents.resolves_fields());
    assert!(documents.resolve(&one_conflict()).unwrap_err().to_string().starts_with("it is a document resolver"));
    let refused = compile(&Guest::default().bytes()).call_document(&sales(&Value::Null)).unwrap_err();
    assert!(refused.to_string().starts_with("it is a field resolver"));
}

#[test]
fn four_documents_of_the_largest_size_fit() {
    let stock = compile(standard::STOCK.component);
    let about = "x".repeat(DOCUMENT_BYTES_MAX - r#"{"about":"","remaining":5}"#.len());
    assert_eq!(stock.call_document(&sales(&json!(about))).unwrap().document.unwrap()["remaining"], 2);
    let failed = stock.call_document(&sales(&json!(about + "x"))).unwrap_err().to_string();
    assert!(failed.ends_with("the documents of the conflict are 4194308 bytes, the limit is 4194304"), "{failed}");
}

/// docs/reference/plugin-contract.md names this size.
#[test]
fn the_fuel_is_enough_for_documents_with_many_small_fields() {
    let about: Value = (0..6_000).map(|at| json!({ "sku": format!("a-{at}"), "qty": at })).collect();
    assert!(about.to_string().len() > 150_000);
    let outcome = compile(standard::STOCK.component).call_document(&sales(&about)).unwrap();
    assert_eq!(outcome.document.unwrap()["remaining"], 2);
}

#[test]
fn bundled_resolvers_merge_their_examples_on_both_back_ends() {
    for (plugin, example) in [
        (standard::STOCK, include_str!("../../../standard/stock/conflicts/below-zero.json")),
        (standard::CALENDAR_BOOKING, include_str!("../../../standard/calendar-booking/conflicts/rebooked.json")),
    ] {
        let [native, pulley] = [Backend::Native, Backend::Pulley].map(|backend| {
            let runtime = Runtime::with_backend(RuntimeProfile::newest(), backend).unwrap();
            let resolver = runtime.compile_resolver(plugin.component).unwrap();
            resolver.call_document(&serde_json::from_str(example).unwrap()).unwrap()
        });
        assert_eq!(native, pulley);
        assert_eq!(json!(native.document), serde_json::from_str::<Value>(example).unwrap()["expect"]);
    }
}

#[test]
fn the_law_check_tries_live_documents() {
    let checker = LawChecker::new(&RuntimeProfile::newest()).unwrap();
    let samples = Samples { documents: vec![sales(&Value::Null)], ..Samples::default() };
    let check = |answer| checker.check(&answering(answer), &samples, Effort { cases: 10, ..Effort::TEST });
    assert_eq!(check(Ok(None)).unwrap().report.answered, 10);
    let Err(Refused::Law(finding)) = check(Ok(Some("[]"))) else { panic!("it was let pass") };
    assert_eq!((finding.law, &finding.case["key"]), (Law::Total, &json!("tea")));
}
