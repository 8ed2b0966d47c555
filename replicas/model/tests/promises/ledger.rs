//! What the writers did, and which results that allows.
//!
//! A *place* is a field, an item or a line. An item or a line is named by its token, wherever it is. A field is named by
//! its path from there, or from the root.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::{Value, json};

/// A set of edits, one bit for each.
pub(crate) type Edits = u64;
/// A place, and all places around it. The outermost one comes first.
type Path = Vec<String>;

/// What a replica shows after it has heard of some edits.
pub(crate) struct Reading {
    pub(crate) document: Value,
    /// The candidates, by JSON Pointer.
    pub(crate) conflicts: BTreeMap<String, Vec<Value>>,
    /// The conflicts that a resolver has decided. An edit inside such a value accepts the decision, and writes all of it.
    pub(crate) decided: Vec<String>,
    pub(crate) known: Edits,
}

impl fmt::Display for Reading {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} with the conflicts {}", self.document, json!(self.conflicts))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Creates, replaces or removes the place.
    Write,
    /// Edits the words of a line.
    Words,
    Move,
    /// Moves an item to another list.
    Transfer,
}

#[derive(Debug)]
pub(crate) struct Intent {
    pub(crate) kind: Kind,
    pub(crate) path: Path,
}

fn place(path: &Path) -> &String {
    path.last().unwrap()
}

fn is_line(place: &str) -> bool {
    place.ends_with("line")
}

/// The tokens of a value, and where they are.
#[derive(Default)]
struct Content {
    tokens: Vec<(String, Path)>,
    /// The items of each list and the lines of each text.
    orders: BTreeMap<String, Vec<String>>,
    /// By JSON Pointer.
    paths: BTreeMap<String, Path>,
    places: Vec<Path>,
}

impl Content {
    fn of(document: &Value) -> Self {
        let mut content = Self::default();
        content.add(document, String::new(), vec![String::new()]);
        content
    }

    /// A resolver may have removed the field of a conflict.
    fn path(&self, pointer: &str) -> Path {
        self.paths.get(pointer).cloned().unwrap_or_else(|| {
            let (outer, name) = pointer.rsplit_once('/').unwrap();
            let outer = &self.paths[outer];
            [&outer[..], &[format!("{}/{name}", place(outer))]].concat()
        })
    }

    fn candidates(&self, reading: &Reading) -> Self {
        let mut content = Self::default();
        for (pointer, values) in &reading.conflicts {
            values.iter().for_each(|value| content.add(value, pointer.clone(), self.path(pointer)));
        }
        content
    }

    fn add(&mut self, value: &Value, pointer: String, path: Path) {
        let (own, inner) = (place(&path), |inner: String| [&path[..], &[inner]].concat());
        match value {
            Value::Object(fields) => {
                let records = fields.keys().filter_map(|name| name.strip_prefix("of-"));
                assert!(records.eq(value["by"].as_str()), "promise 3: {value} is blended from two records");
                for (name, field) in fields {
                    self.add(field, format!("{pointer}/{name}"), inner(format!("{own}/{name}")));
                }
            }
            Value::Array(items) if own.ends_with("seats") => {
                assert_eq!(items.len(), 6, "promise 2: the seats are {value}");
                (0..6).for_each(|at| self.add(&items[at], format!("{pointer}/{at}"), inner(format!("{own}/{at}"))));
            }
            Value::Array(items) => {
                for (at, item) in items.iter().enumerate() {
                    let name = item.get("name").unwrap_or(item).as_str().expect("promise 2: an item keeps its name");
                    self.orders.entry(own.clone()).or_default().push(name.to_owned());
                    self.add(item, format!("{pointer}/{at}"), inner(name.to_owned()));
                }
            }
            Value::String(text) if own.ends_with("text") => {
                for line in text.split_inclusive('\n') {
                    let words = line.strip_prefix("- ").and_then(|line| line.strip_suffix('\n'));
                    let words: Vec<_> =
                        words.expect("promise 3: a line stays whole").split(' ').map(str::to_owned).collect();
                    self.orders.entry(own.clone()).or_default().push(words[0].clone());
                    self.tokens.extend(words.iter().map(|word| (word.clone(), inner(words[0].clone()))));
                }
            }
            Value::String(token) => self.tokens.push((token.clone(), path.clone())),
            _ => {}
        }
        self.places.push(path.clone());
        self.paths.insert(pointer, path);
    }

    fn has(&self, token: &str) -> bool {
        self.tokens.iter().any(|(own, _)| own == token)
    }

    fn inside(&self, place: &String) -> impl Iterator<Item = &String> {
        self.tokens.iter().filter(move |(_, path)| path.contains(place)).map(|(token, _)| token)
    }
}

struct Edit {
    own: Edits,
    /// The edits that its writer had heard of.
    past: Edits,
    intent: Intent,
    deletes: bool,
    wanted: Content,
    written: BTreeMap<String, Path>,
    /// The tokens that it has removed from the shown document.
    removed: BTreeSet<String>,
    /// The candidates that its writer could see at the same place.
    overruled: BTreeSet<String>,
    /// The places that it has changed after a resolver had decided them.
    rewritten: Vec<String>,
    /// The items and lines whose order it has changed.
    reordered: BTreeSet<String>,
}

impl Edit {
    fn saw(&self, other: &Self) -> bool {
        (self.past | self.own) & other.own != 0
    }

    fn rewrites(&self, token: &String) -> bool {
        self.rewritten.iter().any(|place| self.wanted.inside(place).any(|own| own == token))
    }

    fn is_inside(&self, place: &String) -> bool {
        self.intent.path.contains(place)
    }
}

pub(crate) struct Ledger {
    template: Value,
    edits: Vec<Edit>,
}

impl Ledger {
    pub(crate) fn new(template: Value) -> Self {
        Self { template, edits: Vec::new() }
    }

    pub(crate) fn add(&mut self, before: &Reading, document: &Value, intent: Intent) -> Edits {
        let (seen, wanted) = (Content::of(&before.document), Content::of(document));
        let candidates = seen.candidates(before);
        let is_changed = |pointer: &&String| {
            let changed = place(&seen.paths[*pointer]);
            intent.path.contains(changed)
                || (intent.kind == Kind::Transfer && seen.inside(changed).any(|item| item == place(&intent.path)))
        };
        let decided = before.decided.iter().filter(|pointer| !pointer.is_empty());
        let rewritten: Vec<_> = decided.filter(is_changed).map(|pointer| place(&seen.paths[pointer]).clone()).collect();
        let target = matches!(intent.kind, Kind::Write | Kind::Words).then_some(place(&intent.path));
        let overruled = target.into_iter().chain(&rewritten).flat_map(|place| candidates.inside(place));
        // Of two neighbours that swap places, either may be the one that has moved. A text is merged by its content, so there
        // the lines that a line has passed may count as moved instead.
        let list = &intent.path[intent.path.len().saturating_sub(2)];
        let mut reordered: BTreeSet<_> = match intent.kind {
            Kind::Move => seen.orders[list]
                .iter()
                .zip(&wanted.orders[list])
                .filter(|(old, new)| old != new)
                .map(|pair| pair.0.clone())
                .collect(),
            _ => BTreeSet::new(),
        };
        if (reordered.len() > 2 && !is_line(place(&intent.path))) || intent.kind == Kind::Transfer {
            reordered = BTreeSet::from([place(&intent.path).clone()]);
        }
        let own = 1 << self.edits.len();
        self.edits.push(Edit {
            own,
            past: before.known,
            deletes: document.is_null(),
            written: wanted.tokens.iter().filter(|(token, _)| !seen.has(token)).cloned().collect(),
            removed: seen.tokens.iter().map(|(token, _)| token.clone()).filter(|token| !wanted.has(token)).collect(),
            overruled: overruled.filter(|token| !wanted.has(token)).cloned().collect(),
            rewritten,
            reordered,
            intent,
            wanted,
        });
        own
    }

    pub(crate) fn check(&self, reading: &Reading) {
        let shown = Content::of(&reading.document);
        let edits = self.edits.iter().filter(|edit| edit.own & reading.known != 0).collect();
        let result = Outcome { template: &self.template, edits, candidates: shown.candidates(reading), shown };
        result.check_nothing_vanishes();
        result.check_nothing_appears();
        result.check_order();
        result.check_removals(reading);
        reading.conflicts.keys().for_each(|pointer| result.check_conflict(&result.shown.path(pointer)));
        assert!(reading.document.is_null() || result.undeleted().next().is_some(), "promise 4: the document is back");
    }
}

struct Outcome<'a> {
    template: &'a Value,
    edits: Vec<&'a Edit>,
    shown: Content,
    candidates: Content,
}

impl Outcome<'_> {
    fn any(&self, holds: impl Fn(&Edit) -> bool) -> bool {
        self.edits.iter().any(|edit| holds(edit))
    }

    fn undeleted(&self) -> impl Iterator<Item = &&Edit> {
        self.edits.iter().filter(|edit| !self.any(|other| other.deletes && other.saw(edit)))
    }

    fn check_nothing_vanishes(&self) {
        for token in self.edits.iter().flat_map(|edit| edit.written.keys()) {
            let is_replaced = self.any(|edit| edit.removed.contains(token) || edit.overruled.contains(token));
            assert!(
                is_replaced || self.shown.has(token) || self.candidates.has(token),
                "promise 1: {token} has vanished"
            );
        }
    }

    fn check_nothing_appears(&self) {
        for (token, path) in self.shown.tokens.iter().chain(&self.candidates.tokens) {
            let written = self.edits.iter().find_map(|edit| edit.written.get(token));
            assert_eq!(written.map(place), Some(place(path)), "promise 3: nobody has written {token} there");
            // A resolver can choose a whole list from which somebody else has taken an item.
            let is_chosen = self.any(|edit| edit.rewrites(token))
                && self.any(|edit| edit.intent.kind == Kind::Transfer && path.contains(place(&edit.intent.path)));
            assert!(
                is_chosen || self.shown.tokens.iter().filter(|(own, _)| own == token).count() < 2,
                "promise 3: {token} is doubled"
            );
        }
    }

    /// An item stays in a list in which a writer saw it, and where its own writer put it among those that nobody has touched.
    fn check_order(&self) {
        for (list, order) in &self.shown.orders {
            let orders = || self.edits.iter().filter_map(|edit| Some((edit, edit.wanted.orders.get(list)?)));
            assert!(
                order.iter().all(|item| orders().any(|(_, own)| own.contains(item))),
                "promise 2: {list} has a foreign item"
            );
            // An edit of a decided value writes all of it. If that loses the next conflict, its order is in a candidate.
            let listed = self.candidates.orders.get(list).map_or(&[][..], Vec::as_slice);
            let is_candidate = |edit: &Edit, own: &[String]| {
                edit.rewritten.contains(list) && listed.windows(own.len()).any(|candidate| candidate == own)
            };
            for (edit, own) in orders().filter(|(edit, own)| !is_candidate(edit, own)) {
                let touches = |other: &Edit, item: &String| {
                    other.reordered.contains(item) || other.removed.contains(item) || other.rewrites(item)
                };
                let is_fixed = |item: &&String| !self.any(|other| touches(other, item) && !edit.saw(other));
                let index = |item: &String| order.iter().position(|other| other == item);
                let fixed: Vec<_> = own.iter().filter(is_fixed).filter_map(|item| Some((item, index(item)?))).collect();
                for pair in fixed.windows(2).filter(|pair| {
                    pair.iter().any(|(item, _)| edit.written.contains_key(*item) || edit.reordered.contains(*item))
                }) {
                    assert!(pair[0].1 < pair[1].1, "promise 2: {pair:?} have changed their order");
                }
            }
        }
    }

    fn check_removals(&self, reading: &Reading) {
        // The removal is a candidate of an open conflict, and the resolver has chosen another one.
        let is_overruled = |token: &String, path: &Path| {
            reading.decided.iter().filter(|pointer| path.starts_with(&self.shown.path(pointer))).any(|pointer| {
                reading.conflicts[pointer].iter().any(|value| {
                    let mut candidate = Content::default();
                    candidate.add(value, pointer.clone(), self.shown.path(pointer));
                    !candidate.has(token)
                })
            })
        };
        for (token, path) in &self.shown.tokens {
            for removal in self.edits.iter().filter(|edit| edit.removed.contains(token)) {
                let is_revived = self.any(|edit| !removal.saw(edit) && self.revives(edit, removal, token, path));
                let is_rewritten =
                    self.any(|edit| removal.saw(edit) && edit.rewritten.iter().any(|place| path.contains(place)));
                assert!(is_revived || (is_rewritten && is_overruled(token, path)), "promise 4: {token} is back");
            }
        }
    }

    fn revives(&self, edit: &Edit, removal: &Edit, token: &String, path: &Path) -> bool {
        let removed = place(&removal.intent.path);
        if removal.deletes {
            // The edit must be one of the deleted document. The document has the same life if it has the same creation.
            let author = self.edits.iter().find(|author| author.written.contains_key(token)).unwrap();
            let creates = |first: &Edit| first.intent.path.len() == 1 && !first.deletes;
            let continues_revived = self.any(|earlier| {
                let is_replaced = self.any(|first| creates(first) && first.saw(earlier) && edit.saw(first));
                let saw_it = earlier.wanted.has(token) || earlier.removed.contains(token);
                saw_it && !earlier.deletes && earlier.saw(removal) && edit.saw(earlier) && !is_replaced
            });
            return self.undeleted().any(|other| other.own == edit.own)
                && !creates(edit)
                && self.any(|first| creates(first) && author.saw(first) && edit.saw(first))
                && (continues_revived || !edit.saw(removal) || self.candidates.has(token) || !edit.saw(author));
        }
        let stands = self
            .shown
            .inside(removed)
            .chain(self.candidates.inside(removed))
            .any(|token| edit.written.contains_key(token));
        // An empty list or a free seat has no token.
        let has_place = |content: &Content| {
            content.places.iter().any(|own| own.contains(removed) && place(own) == place(&edit.intent.path))
        };
        let is_kept =
            edit.wanted.places.contains(&edit.intent.path) && (has_place(&self.shown) || has_place(&self.candidates));
        let is_replaced = self.any(|other| {
            other.own != edit.own
                && other.saw(edit)
                && other.intent.kind == Kind::Write
                && place(&other.intent.path) == place(&edit.intent.path)
        });
        let stands = stands || (edit.intent.kind == Kind::Write && is_kept && !is_replaced);
        let is_deeper = place(&edit.intent.path) != removed
            && (edit.intent.path.len() > 1 || self.template.pointer(removed).is_some());
        let takes_along =
            edit.intent.kind == Kind::Transfer && (edit.is_inside(removed) || path.contains(place(&edit.intent.path)));
        let has_seen_it =
            edit.saw(removal) && edit.wanted.has(token) && (edit.is_inside(removed) || edit.intent.kind != Kind::Write);
        (stands && is_deeper)
            || takes_along
            || has_seen_it
            || (is_line(removed) && edit.intent.kind == Kind::Words && edit.is_inside(removed))
            || edit.rewrites(token)
    }

    /// A conflict needs two concurrent edits at its place, and one of them must be more than an edit inside.
    fn check_conflict(&self, path: &Path) {
        let own = place(path);
        let replaces = |edit: &Edit| {
            let is_text = own.ends_with("text") && edit.intent.kind == Kind::Words && edit.is_inside(own);
            is_text
                || edit.rewritten.contains(own)
                || (edit.intent.kind == Kind::Write && path.contains(place(&edit.intent.path)))
        };
        let touches = |edit: &Edit| {
            replaces(edit)
                || edit.is_inside(own)
                || self.any(|other| other.intent.kind == Kind::Transfer && edit.is_inside(place(&other.intent.path)))
        };
        let is_justified =
            self.any(|one| replaces(one) && self.any(|other| touches(other) && !one.saw(other) && !other.saw(one)));
        assert!(is_justified, "promise 2: nobody contests {own}");
    }
}
