//! The six promises of a merge (docs/concepts/policies.md), on random histories. Each edit writes new tokens. The ledger
//! knows who wrote and removed each token, and who had heard of that. It sees only JSON, and shares no code with the engine.
//!
//! `SKERRY_SEED=7,90` starts at each of these seeds, and `SKERRY_HISTORIES` sets how many histories run from there.
#![cfg(test)]

mod edits;
mod ledger;
mod replicas;

use std::panic::{AssertUnwindSafe, catch_unwind};

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use skerry_model::engine::Write;

use self::edits::Editor;
use self::ledger::Ledger;
use self::replicas::{CORE, POLICIES, Replicas};

struct History<'a> {
    random: StdRng,
    replicas: Replicas,
    ledger: Ledger,
    editor: Editor,
    story: &'a mut Vec<String>,
}

/// The merge patch from one document to another. With `all` it also names the lists and objects that stay the same.
fn patch(seen: &Value, wanted: &Value, all: bool) -> Value {
    let (Value::Object(old), Value::Object(new)) = (seen, wanted) else { return wanted.clone() };
    let named = new.iter().filter(|(name, value)| seen[name] != **value || (all && !value.is_string()));
    let removed = old.keys().filter(|name| !new.contains_key(*name)).map(|name| (name.clone(), Value::Null));
    named.map(|(name, value)| (name.clone(), patch(&seen[name], value, all))).chain(removed).collect()
}

impl History<'_> {
    fn edit(&mut self, replica: usize) {
        let before = self.replicas.read(replica);
        self.story.push(format!("  {replica} reads {before}"));
        self.ledger.check(&before);
        let (wanted, intent) = self.editor.edit(&before.document, &self.replicas.template);
        let write = match (&wanted, self.random.random_range(0..4)) {
            (Value::Null, _) => Write::Delete,
            (Value::Object(fields), 0 | 1) => Write::Put(fields.clone()),
            (_, kind) => Write::Patch(patch(&before.document, &wanted, kind == 2 && before.decided.is_empty())),
        };
        self.story.push(format!("{replica} writes {intent:?}: {}", patch(&before.document, &wanted, false)));
        let edit = self.ledger.add(&before, &wanted, intent);
        self.replicas.write(replica, &write, edit);
        let after = self.replicas.read(replica);
        assert_eq!(after.document, wanted, "a writer reads its write: {after}");
        if self.random.random_ratio(1, 4) {
            assert!(!self.replicas.write(replica, &write, edit), "promise 5: the repetition has changed something");
        }
    }

    fn sync(&mut self, edge: usize) {
        let (pushes, pulls) = (self.random.random_ratio(3, 4), self.random.random_ratio(3, 4));
        let count = if pushes { self.random.random_range(1..6) } else { 0 };
        self.story.push(format!("{edge} pushes {count}, pulls: {pulls}"));
        self.replicas.push(edge, count);
        if pulls {
            self.replicas.pull(edge);
        }
    }

    fn sync_all(&mut self) {
        let mut edges: Vec<_> = (1..self.replicas.count()).collect();
        edges.shuffle(&mut self.random);
        let mut reversed = self.replicas.clone();
        edges.iter().for_each(|edge| self.replicas.push(*edge, usize::MAX));
        let merged = self.replicas.read(CORE);
        self.story.push(format!("{edges:?} sync: {merged}"));
        self.ledger.check(&merged);
        self.replicas.check_automerge(&merged.document);
        for edge in edges.into_iter().rev() {
            reversed.push(edge, usize::MAX);
            self.replicas.pull(edge);
            assert_eq!(self.replicas.read(edge).to_string(), merged.to_string(), "replicas agree");
        }
        let other = reversed.read(CORE);
        assert_eq!(other.document, merged.document, "promise 6: the order of syncs matters: {other}");
        self.ledger.check(&other);
    }
}

fn run(seed: u64, story: &mut Vec<String>) {
    let mut random = StdRng::seed_from_u64(seed);
    let policy = POLICIES[random.random_range(0..POLICIES.len())];
    let template = if random.random_ratio(1, 3) { json!({"map": {}, "items": [], "text": ""}) } else { json!({}) };
    story.push(format!("{policy:?} with the template {template}"));
    let ledger = Ledger::new(template.clone());
    let (replicas, editor) = (Replicas::new(random.random_range(2..=4), policy, template), Editor::new(seed));
    let mut history = History { random, replicas, ledger, editor, story };
    if history.random.random_ratio(5, 6) {
        history.edit(CORE);
        (1..history.replicas.count()).for_each(|edge| history.replicas.pull(edge));
    }
    for _ in 0..history.random.random_range(2..=3) {
        for _ in 0..history.random.random_range(2..10) {
            match history.random.random_range(0..history.replicas.count()) {
                edge if edge != CORE && history.random.random_ratio(1, 3) => history.sync(edge),
                replica => history.edit(replica),
            }
        }
        history.sync_all();
    }
}

#[test]
fn merges_keep_their_promises() {
    let numbers = |name, default| -> Vec<u64> {
        std::env::var(name)
            .as_deref()
            .unwrap_or(default)
            .split(',')
            .map(|number| number.trim().parse().unwrap())
            .collect()
    };
    let firsts = numbers("SKERRY_SEED", "0");
    let fails = |seed: &u64| {
        let mut story = Vec::new();
        let result = catch_unwind(AssertUnwindSafe(|| run(*seed, &mut story)));
        result.inspect_err(|_| eprintln!("{}\nSKERRY_SEED={seed}", story.join("\n"))).is_err()
    };
    let seeds = firsts.into_iter().flat_map(|first| first..first + numbers("SKERRY_HISTORIES", "200")[0]);
    let failed: Vec<_> = seeds.filter(fails).collect();
    assert!(failed.is_empty(), "{} histories fail: {failed:?}", failed.len());
}
