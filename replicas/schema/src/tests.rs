use serde_json::{Map, json};

use super::*;

fn view(value: &Value) -> View {
    View::of(value.as_object().unwrap()).unwrap()
}

fn rules(schema: &Value, document: &Value) -> Vec<String> {
    let violations = Schema::compiled(&view(schema)).unwrap().violations(&view(document)).unwrap();
    violations.into_iter().map(|violation| format!("{} {}", violation.rule, violation.path)).collect()
}

/// `expected` is the rule and the path of the refusal, or empty.
#[track_caller]
fn check(before: Value, after: Value, expected: &str) {
    let schema = json!({"required": ["id"], "additionalProperties": false, "properties": {
        "id": {}, "n": {"type": "number", "minimum": 0}, "day": {"format": "date"}, "cents": {"multipleOf": 0.01},
        "tags": {"maxItems": 3, "items": {"$ref": "#/$defs/a%20tag"}}}, "$defs": {"a tag": {"pattern": "^[a-z]+$"}}});
    let [before, after] = [before, after].map(|value| value.is_object().then(|| view(&value)));
    let refused = Schema::compiled(&view(&schema)).unwrap().check_write(before.as_ref(), after.as_ref()).err();
    let violation = refused.map(|problem| Violation::in_detail(&problem.about("a/b").detail).unwrap());
    assert_eq!(violation.map(|found| format!("{} {}", found.rule, found.path)).unwrap_or_default(), expected);
}

#[test]
fn a_refusal_names_path_and_rule() {
    check(Value::Null, json!({"id": 1, "cents": 19.99, "day": "2024-02-29"}), "");
    check(Value::Null, json!({}), "required /id");
    check(Value::Null, json!({"id": 1, "n": -1}), "minimum /n");
    check(Value::Null, json!({"id": 1, "day": "2023-02-29"}), "format /day");
    check(Value::Null, json!({"id": 1, "tags": ["a", "B"]}), "pattern /tags/1");
    check(Value::Null, json!({"id": 1, "a/\": b": 1}), "additionalProperties /a~1\": b");
}

#[test]
fn an_invalid_document_takes_writes_that_make_it_no_worse() {
    check(json!({"n": -2}), Value::Null, "");
    check(json!({"n": -2}), json!({"n": -2, "tags": []}), "");
    check(json!({"n": -2}), json!({"n": -1}), "");
    check(json!({"n": -2}), json!({"n": -3}), "minimum /n");
    check(json!({"n": -2}), json!({"n": "x"}), "type /n");
    check(json!({"x": 1}), json!({"y": 1}), "additionalProperties /y");
    check(json!({"tags": ["A"]}), json!({"tags": ["b", "A"]}), "");
    check(json!({"tags": ["A"]}), json!({"tags": ["A", "B"]}), "pattern /tags/1");
    check(json!({"tags": [1, 2, 3, 4, 5]}), json!({"tags": [1, 2, 3, 4]}), "");
    check(json!({"tags": [1, 2, 3, 4]}), json!({"tags": [1, 2, 3, 4, 5]}), "maxItems /tags");
}

/// A schema of `length` definitions, each of which `link` makes from a reference to the next one.
fn chain(length: usize, link: fn(Value) -> Value) -> Value {
    let mut all: Map<_, _> =
        (0..length).map(|at| (at.to_string(), link(json!({"$ref": format!("#/$defs/{}", at + 1)})))).collect();
    all.insert(length.to_string(), json!({}));
    json!({"$ref": "#/$defs/0", "$defs": all})
}

#[test]
fn unusable_schemas_are_refused_with_their_cause() {
    let cases = [
        (json!({"properties": {"a": {"type": "text"}}}), "#/properties/a/type"),
        (json!({"properties": {"a": {"bsonType": "int"}}}), "use type"),
        (json!({"$ref": "other.json"}), "nothing is fetched"),
        (json!({"$ref": "#/$defs/missing"}), "a part of this schema"),
        (json!({"$schema": "urn:unknown"}), "urn:unknown"),
        (json!({"$ref": "#"}), "cycle"),
        (json!({"items": {"not": {"$ref": "#/items"}}}), "cycle"),
        (json!({"items": {"$id": "urn:inner", "$ref": "#"}}), "$id"),
        (json!({"pattern": "(?=a)a"}), "look-around"),
        (json!({"pattern": "((a{999}){999}){999}"}), "limited size"),
        (json!({"title": "x".repeat(SCHEMA_BYTES_MAX)}), "bytes"),
        (chain(900, |next| next), "levels"),
        (chain(6, |next| json!({"allOf": vec![next; 9]})), "subschemas for one value"),
    ];
    for (schema, cause) in cases {
        let error = Schema::compiled(&view(&schema)).err().expect(cause).to_string();
        assert!(error.contains(cause), "{error}");
    }
}

/// Without the bounds, each of these would take 2^60 steps or exhaust the stack.
#[test]
fn checks_end_however_a_schema_recurses() {
    let deep = |leaf| (0..60).fold(leaf, |inner, _| json!({"a": inner}));
    let (good, bad) = (deep(json!({})), deep(json!(1)));
    let branch = json!({"type": "object", "properties": {"a": {"$ref": "#"}}});
    for keyword in ["allOf", "anyOf"] {
        let schema = json!({keyword: [branch, branch]});
        assert_eq!((rules(&schema, &good).len(), rules(&schema, &bad).len()), (0, 1));
    }
    let late = json!({"allOf": [branch, branch], "properties": {"z": false}});
    assert_eq!(rules(&json!({"allOf": [late, {"maxProperties": 1}]}), &json!({"a": good, "b": 1})).len(), 1);
    assert_eq!(rules(&json!({"anyOf": [branch, branch], "unevaluatedProperties": false}), &good), ["limit "]);
    let closed = json!({"type": "object", "unevaluatedProperties": {"$ref": "#"}, "properties": {"a": {"$ref": "#"}}});
    assert_eq!((rules(&closed, &good).len(), rules(&closed, &bad).is_empty()), (0, false));
    let wrapped = |levels| (0..levels).fold(branch.clone(), |inner, _| json!({"anyOf": [false, inner]}));
    assert_eq!(rules(&wrapped(3), &bad), ["anyOf "]);
    assert_eq!(rules(&wrapped(12), &good), ["limit "]);
    assert!(rules(&chain(990, |next| json!({"properties": {"a": next}})), &good).is_empty());
    assert!(rules(&(0..62).fold(json!({}), |inner, _| json!({"additionalProperties": inner})), &good).is_empty());
    let backtracking = json!({"properties": {"a": {"pattern": "^(a+)+$"}}});
    assert_eq!(rules(&backtracking, &json!({"a": "a".repeat(60) + "!"})), ["pattern /a"]);
}

#[test]
fn a_large_document_reports_only_its_first_violation() {
    let schema = json!({"properties": {"a": {"items": {"type": "string"}}}});
    assert_eq!(rules(&schema, &json!({"a": vec![0; 100_000]})), ["type /a/0"]);
}

#[test]
fn no_limit_lets_an_invalid_write_pass() {
    let schema = Schema::compiled(&view(&json!({"additionalProperties": {"items": {"minimum": 0}}}))).unwrap();
    let large = |a: i8, b: i8| view(&json!({"a": [a], "b": vec![b; 100_000]}));
    assert!(schema.check_write(Some(&large(-1, 0)), Some(&large(-1, -1))).is_err());
    assert!(schema.check_write(Some(&view(&json!({"a": [-1]}))), Some(&large(-1, -1))).is_err());
    assert!(schema.check_write(Some(&large(-1, 0)), Some(&view(&json!({"c": [-1]})))).is_err());
    schema.check_write(Some(&large(-1, -1)), Some(&large(0, 0))).unwrap();
}

/// A subschema that refuses a value gets a warning exactly if the validator takes that value.
#[test]
fn each_keyword_checks_or_has_a_warning() {
    let formats = "date date-time datetime duration email hostname idn-email idn-hostname ipv4 ipv6 iri iri-reference \
        json-pointer regex relative-json-pointer time uri uri-reference uri-template uuid";
    let formats = formats.split(' ').map(|format| (json!({"format": format}), json!("\\ ({")));
    let cases = Vec::from_iter(formats.chain([
        (json!({"const": 1}), json!(2)),
        (json!({"contains": {"type": "string"}}), json!([1])),
        (json!({"contains": {}, "minContains": 2}), json!([1])),
        (json!({"propertyNames": {"maxLength": 1}}), json!({"ab": 1})),
        (json!({"if": {}, "then": {"type": "string"}}), json!(1)),
        (json!({"dependencies": {"a": ["b"]}}), json!({"a": 1})),
        (json!({"dependentRequired": {"a": ["b"]}}), json!({"a": 1})),
        (json!({"dependentSchemas": {"a": {"required": ["b"]}}}), json!({"a": 1})),
        (json!({"prefixItems": [{"type": "string"}]}), json!([1])),
        (json!({"unevaluatedItems": {"type": "string"}}), json!([1])),
        (json!({"unevaluatedProperties": {"type": "string"}}), json!({"a": 1})),
        (json!({"$ref": "#/definitions/any", "type": "string"}), json!(1)),
        (json!({"readOnly": true}), json!(1)),
    ]));
    let old = ["04", "06", "07"].map(|draft| format!("http://json-schema.org/draft-{draft}/schema#"));
    let new = ["2019-09", "2020-12"].map(|draft| format!("https://json-schema.org/draft/{draft}/schema"));
    let mut wrong = Vec::new();
    for (draft, (subschema, value)) in
        old.iter().chain(&new).flat_map(|draft| cases.iter().map(move |case| (draft, case)))
    {
        let schema = json!({"$schema": draft, "properties": {"f": subschema}, "definitions": {"any": {}}});
        let warns = !Schema::compiled(&view(&schema)).unwrap().warnings().is_empty();
        if warns != rules(&schema, &json!({"f": value})).is_empty() {
            wrong.push(format!("{draft} {subschema} warns: {warns}"));
        }
    }
    assert_eq!(wrong, [""; 0]);
    let seven = json!({"$schema": old[2], "properties": {"f": {"format": "uuid"}}});
    let broken = |text: &str| rules(&seven, &json!({"f": text})).len();
    assert_eq!([broken("nope"), broken("0192f0C1-7b1e-7c3a-9d2e-1a2b3c4d5e6f")], [1, 0]);
}
