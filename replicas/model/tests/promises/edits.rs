//! Random edits of a document. The name of a field says what it holds:
//!
//! | name | value |
//! |---|---|
//! | `a`, `b` | a token |
//! | `map` | an object without a value at first, except in a field of its own |
//! | `record` | an object with `by` and a field of its own, which belong together |
//! | `items`, `done` | objects with a `name`, a `note`, and an `id` that may repeat |
//! | `tags` | tokens |
//! | `seats` | six seats, each free or with a token |
//! | `text` | lines of tokens; the first one names the line |

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Map, Value, json};

use crate::ledger::{Intent, Kind};

const FIELDS: [&str; 12] =
    ["a", "b", "map", "map", "record", "items", "items", "done", "tags", "seats", "text", "text"];

pub(crate) struct Editor {
    random: StdRng,
    /// A history edits only a few fields, so that edits meet.
    fields: Vec<&'static str>,
    tokens: usize,
    /// One in this many edits deletes the document.
    delete_odds: u32,
}

impl Editor {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(!seed);
        let mut fields: Vec<_> = (0..random.random_range(1..5)).map(|_| *FIELDS.choose(&mut random).unwrap()).collect();
        fields.extend(fields.contains(&"done").then_some("items"));
        Self { delete_odds: *[4, 20, 100].choose(&mut random).unwrap(), random, fields, tokens: 0 }
    }

    fn token(&mut self) -> String {
        self.tokens += 1;
        format!("t{}", self.tokens)
    }

    fn below(&mut self, end: usize) -> usize {
        self.random.random_range(0..end)
    }

    /// The document after the edit; null if it is deleted.
    pub(crate) fn edit(&mut self, seen: &Value, template: &Value) -> (Value, Intent) {
        let (mut wanted, whole) = (seen.clone(), Intent { kind: Kind::Write, path: vec![String::new()] });
        let Some(fields) = wanted.as_object_mut() else {
            let mut created = template.clone();
            for name in self.fields.clone() {
                if self.below(4) > 0 {
                    created[name] = self.value(name);
                }
            }
            return (created, whole);
        };
        if self.random.random_ratio(1, self.delete_odds) {
            return (Value::Null, whole);
        }
        let mut path = whole.path;
        let kind = self.edit_fields(fields, &mut path);
        (wanted, Intent { kind, path })
    }

    fn value(&mut self, name: &str) -> Value {
        let count = self.below(4);
        match name {
            "map" => (0..count.min(1)).map(|_| self.token()).map(|own| (own.clone(), own)).collect(),
            "record" => {
                let by = self.token();
                json!({ format!("of-{by}"): self.token(), "by": by })
            }
            "items" | "done" => (0..count).map(|_| self.item()).collect(),
            "tags" => (0..count).map(|_| self.token()).collect(),
            "seats" => json!([0, 0, 0, 0, 0, 0]),
            "text" => (0..count).map(|_| self.line() + "\n").collect::<String>().into(),
            _ => self.token().into(),
        }
    }

    fn item(&mut self) -> Value {
        let name = self.token();
        json!({ "id": if self.below(4) == 0 { 0 } else { self.tokens }, "name": name, "note": self.token() })
    }

    fn line(&mut self) -> String {
        format!("- {}-is-the-name-of-a-line {} {}", self.token(), self.token(), self.token())
    }

    fn edit_fields(&mut self, fields: &mut Map<String, Value>, path: &mut Vec<String>) -> Kind {
        let outer = path.last().unwrap().clone();
        let name = *self.fields.choose(&mut self.random).unwrap();
        let is_plain = path.len() > 3
            || (path.len() > 1 && self.below(2) == 0)
            || (name == "text" && !["", "/map"].contains(&&*outer));
        let name = if is_plain { ["a", "b"][self.below(2)] } else { name };
        path.push(format!("{outer}/{name}"));
        let is_text = name == "text";
        match (fields.get_mut(name), self.below(12)) {
            (Some(_), 0 | 1) => drop(fields.remove(name)),
            (Some(_), 2) if !is_text => drop(fields.insert(name.to_owned(), self.token().into())),
            (Some(Value::Object(inner)), _) => return self.edit_fields(inner, path),
            (Some(Value::String(text)), _) if is_text => return self.edit_text(text, path),
            (Some(Value::Array(seats)), _) if name == "seats" => {
                let at = self.below(seats.len());
                path.push(format!("{outer}/seats/{at}"));
                seats[at] = if seats[at] == 0 { self.token().into() } else { 0.into() };
            }
            (Some(Value::Array(_)), how) => {
                if how < 7 && name != "tags" && self.transfer(fields, name, path) {
                    return Kind::Transfer;
                }
                return self.edit_items(fields[name].as_array_mut().unwrap(), name == "tags", path);
            }
            _ => drop(fields.insert(name.to_owned(), self.value(name))),
        }
        Kind::Write
    }

    /// Moves an item with a unique id from the other list to this one.
    fn transfer(&mut self, fields: &mut Map<String, Value>, name: &str, path: &mut Vec<String>) -> bool {
        let here: Vec<_> = fields[name].as_array().unwrap().iter().map(|item| item["id"].clone()).collect();
        let Some(Value::Array(from)) = fields.get_mut(if name == "done" { "items" } else { "done" }) else {
            return false;
        };
        let Some(item) =
            from.iter().position(|item| item["id"] != 0 && !here.contains(&item["id"])).map(|at| from.remove(at))
        else {
            return false;
        };
        path.push(item["name"].as_str().unwrap().to_owned());
        let to = fields[name].as_array_mut().unwrap();
        to.insert(self.below(to.len() + 1), item);
        true
    }

    fn edit_items(&mut self, items: &mut Vec<Value>, are_tags: bool, path: &mut Vec<String>) -> Kind {
        let name = |item: &Value| item.get("name").unwrap_or(item).as_str().unwrap().to_owned();
        if items.is_empty() || self.below(4) == 0 {
            let item = if are_tags { self.token().into() } else { self.item() };
            path.push(name(&item));
            items.insert(self.below(items.len() + 1), item);
            return Kind::Write;
        }
        let at = self.below(items.len());
        path.push(name(&items[at]));
        match self.below(4) {
            0 if items.len() > 1 => self.move_one(items, at),
            2 | 3 if !are_tags => self.edit_fields(items[at].as_object_mut().unwrap(), path),
            _ => {
                items.remove(at);
                Kind::Write
            }
        }
    }

    fn move_one<T>(&mut self, items: &mut Vec<T>, at: usize) -> Kind {
        let to = (at + 1 + self.below(items.len() - 1)) % items.len();
        let item = items.remove(at);
        items.insert(to, item);
        Kind::Move
    }

    fn edit_text(&mut self, text: &mut String, path: &mut Vec<String>) -> Kind {
        let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
        let adds = lines.is_empty() || self.below(5) == 0;
        let (at, mut kind) = (self.below(lines.len() + usize::from(adds)), Kind::Write);
        if adds {
            lines.insert(at, self.line());
        }
        let mut words: Vec<_> = lines[at].split(' ').map(str::to_owned).collect();
        path.push(words[1].clone());
        match self.below(7) {
            _ if adds => {}
            0 => drop(lines.remove(at)),
            1 if lines.len() > 1 => kind = self.move_one(&mut lines, at),
            how => {
                let start = 2 + self.below(words.len() - 1);
                let end = (start + usize::from(how > 2)).min(words.len());
                words.splice(start..end, (how != 3 || start == end).then(|| self.token()));
                (lines[at], kind) = (words.join(" "), Kind::Words);
            }
        }
        *text = lines.into_iter().map(|line| line + "\n").collect();
        kind
    }
}
