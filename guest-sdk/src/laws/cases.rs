//! Generates cases by changing examples at random. The same examples and the same number always give the same case.

use fastrand::Rng;
use serde_json::{Value, json};

use crate::Write;
use crate::{Candidate, Conflict, DocumentConflict, INTEGER_MAX, Side, Wants};

/// Clocks can be wrong or show the same time, so this list has equal times and one before 1970.
const TIMES: [i64; 6] = [1_000, 1_000, 1_001, 2_000, 0, -5];
/// Numbers for which arithmetic often goes wrong.
const NUMBERS: [f64; 8] = [0.1, 0.2, 0.3, -0.5, 1.5, 2.25, 1e15, -1e15];
const INTEGERS: [i64; 9] = [0, 1, 2, 3, 7, -1, 100, INTEGER_MAX, -INTEGER_MAX];
const WORDS: [&str; 6] = ["a", "b", "B", "", "ä", "ten"];
const ORIGINS: [&str; 5] = ["till-1", "till-2", "till-3", "a", "z"];
/// The fields with conflicts, for a resolver that decides every field.
const ANY_PATHS: [&str; 2] = ["/field", "/list/0"];
const CONFLICTS_MAX: usize = 3;
const CANDIDATES_MAX: usize = 4;

/// The random numbers for a case. They are the same each time.
pub(super) fn rng(case: u32) -> Rng {
    Rng::with_seed(u64::from(case) + 1)
}

pub(super) fn time(rng: &mut Rng) -> i64 {
    TIMES[rng.usize(..TIMES.len())]
}

/// Changes a random part of a value. The part usually keeps its type, but sometimes gets another one.
pub(super) fn mutated(rng: &mut Rng, value: &Value) -> Value {
    match value {
        _ if rng.u8(..20) == 0 => of_kind(rng, 0),
        Value::Null => Value::Null,
        Value::Bool(_) => Value::Bool(rng.bool()),
        Value::Number(number) => match number.as_i64() {
            Some(integer) if rng.bool() => {
                json!(integer.saturating_add(rng.i64(-3..=3)).clamp(-INTEGER_MAX, INTEGER_MAX))
            }
            Some(_) => integer(rng),
            None => float(rng),
        },
        Value::String(_) => word(rng),
        Value::Array(items) => array(rng, items),
        Value::Object(fields) => {
            let mut fields = fields.clone();
            let names: Vec<String> = fields.keys().cloned().collect();
            if let Some(name) = rng.choice(&names) {
                let changed = mutated(rng, &fields[name]);
                fields.insert(name.clone(), changed);
            }
            Value::Object(fields)
        }
    }
}

fn array(rng: &mut Rng, items: &[Value]) -> Value {
    let mut items = items.to_vec();
    if let Some(at) = (!items.is_empty()).then(|| rng.usize(..items.len())) {
        match rng.u8(..4) {
            0 => drop(items.remove(at)),
            1 => items.push(items[at].clone()),
            2 => items.swap(0, at),
            _ => items[at] = mutated(rng, &items[at]),
        }
    }
    Value::Array(items)
}

fn integer(rng: &mut Rng) -> Value {
    json!(INTEGERS[rng.usize(..INTEGERS.len())])
}

fn float(rng: &mut Rng) -> Value {
    json!(NUMBERS[rng.usize(..NUMBERS.len())])
}

fn word(rng: &mut Rng) -> Value {
    json!(WORDS[rng.usize(..WORDS.len())])
}

/// A random value. The numbers 1 to 7 stand for types, and 0 for any of them.
fn of_kind(rng: &mut Rng, kind: u8) -> Value {
    match if kind == 0 { rng.u8(1..=7) } else { kind } {
        1 | 2 => integer(rng),
        3 => float(rng),
        4 => word(rng),
        5 => json!(rng.bool()),
        6 => json!([integer(rng), integer(rng)]),
        _ => json!({ "n": integer(rng), "name": word(rng) }),
    }
}

/// Generates conflicts: usually by changing an example, otherwise new ones in fields that the resolver decides.
pub(super) fn conflicts(rng: &mut Rng, wants: &Wants, examples: &[Vec<Conflict>]) -> Vec<Conflict> {
    let from_example = !examples.is_empty() && rng.u8(..4) > 0;
    let mut conflicts = match rng.choice(examples).filter(|_| from_example) {
        Some(example) => example.iter().map(|conflict| mutated_conflict(rng, conflict)).collect(),
        None => made_up(rng, wants),
    };
    conflicts.iter_mut().for_each(|conflict: &mut Conflict| {
        if !wants.ancestor {
            conflict.ancestor = None;
        }
    });
    conflicts
}

fn made_up(rng: &mut Rng, wants: &Wants) -> Vec<Conflict> {
    let any = ANY_PATHS.map(str::to_owned);
    let paths = if wants.paths.is_empty() { &any[..] } else { &wants.paths };
    let mut paths: Vec<String> = paths.iter().take(CONFLICTS_MAX).map(|wanted| matching_path(wanted)).collect();
    if paths.len() > 1 && rng.bool() {
        paths.truncate(1);
    }
    paths.sort();
    paths.dedup();
    let conflict = |path: &String| {
        let kind = rng.u8(1..=8);
        let kind = if kind == 8 { 0 } else { kind };
        let mut conflict = Conflict::at(path);
        conflict.ancestor = (rng.u8(..5) > 0).then(|| of_kind(rng, kind));
        for _ in 0..rng.usize(2..=CANDIDATES_MAX) {
            let value = of_kind(rng, kind);
            add(rng, &mut conflict, value);
        }
        conflict
    };
    paths.iter().map(conflict).collect()
}

/// The path of a field that a wanted path covers. `0` stands for `*`, because it is both a field name and a list index.
fn matching_path(wanted: &str) -> String {
    let wanted = if wanted.is_empty() { ANY_PATHS[0] } else { wanted };
    wanted.split('/').map(|step| if step == "*" { "0" } else { step }).collect::<Vec<_>>().join("/")
}

fn mutated_conflict(rng: &mut Rng, conflict: &Conflict) -> Conflict {
    let mut conflict = conflict.clone();
    for _ in 0..rng.usize(..4) {
        let at = rng.usize(..conflict.candidates.len());
        match rng.u8(..6) {
            0 if conflict.candidates.len() > 2 => drop(conflict.candidates.remove(at)),
            1 if conflict.candidates.len() < CANDIDATES_MAX => {
                let value = mutated(rng, &conflict.candidates[at].value);
                add(rng, &mut conflict, value);
            }
            2 => conflict.candidates[at].time = time(rng),
            3 => conflict.ancestor = conflict.ancestor.as_ref().map(|ancestor| mutated(rng, ancestor)),
            _ => conflict.candidates[at].value = mutated(rng, &conflict.candidates[at].value),
        }
    }
    conflict
}

/// Adds a candidate of a replica that has no candidate in the conflict yet.
fn add(rng: &mut Rng, conflict: &mut Conflict, value: Value) {
    let is_new = |origin: &&&str| conflict.candidates.iter().all(|candidate| candidate.origin != **origin);
    let free: Vec<&&str> = ORIGINS.iter().filter(is_new).collect();
    let origin = rng.choice(free).map_or_else(|| format!("edge-{}", conflict.candidates.len()), |it| (*it).to_owned());
    conflict.candidates.push(Candidate { value, origin, sequence: rng.u64(1..=3), time: time(rng) });
}

/// Generates a document conflict by changing an example, or a made-up document if there are no examples.
pub(super) fn document_conflict(rng: &mut Rng, examples: &[DocumentConflict]) -> DocumentConflict {
    let (key, documents) = match rng.choice(examples) {
        Some(DocumentConflict { key, base, current, incoming, .. }) => {
            (key.as_str(), [json!(base), json!(current.value), json!(incoming.value)])
        }
        None => {
            let document = json!({ "field": of_kind(rng, 0), "list": [integer(rng)] });
            ("a", [document.clone(), document.clone(), document])
        }
    };
    let [base, current, incoming] = documents.map(|document| mutated_document(rng, document));
    let mut side = |origin: &str, mut document: Value| {
        // Skerry does not call a resolver for a side that equals the base.
        while document == base {
            document["field"] = of_kind(rng, 0);
        }
        Side::new(origin, time(rng), document)
    };
    let (current, incoming) = (side(ORIGINS[0], current), side(ORIGINS[1], incoming));
    DocumentConflict::new(key, base, current, incoming)
}

/// A write that is similar to an example. Its writer has the roles of any example, or none.
pub(super) fn write(rng: &mut Rng, examples: &[Write]) -> Write {
    let made_up = json!({ "field": of_kind(rng, 0), "list": [integer(rng)] });
    let example = rng.choice(examples).cloned().unwrap_or_else(|| Write::new("a", made_up.clone(), made_up));
    let [before, mut after] = [&example.before, &example.after].map(|document| mutated_document(rng, json!(document)));
    while after == before {
        after["field"] = of_kind(rng, 0);
    }
    let writer = examples.get(rng.usize(..=examples.len()));
    let (name, roles) = writer.map_or(("operator", &[][..]), |writer| (&writer.writer, &writer.roles));
    Write { is_merge: rng.bool(), ..Write::new(example.key, before, after).by(name, roles) }
}

/// Returns an object, or null for a deleted document.
fn mutated_document(rng: &mut Rng, document: Value) -> Value {
    match (rng.u8(..10), document) {
        (0, _) => Value::Null,
        (1, Value::Object(fields)) => {
            let removed = rng.choice(fields.keys()).cloned();
            fields.into_iter().filter(|(name, _)| Some(name) != removed.as_ref()).collect()
        }
        (2..=6, document) => Some(mutated(rng, &document)).filter(Value::is_object).unwrap_or(document),
        (_, document) => document,
    }
}
