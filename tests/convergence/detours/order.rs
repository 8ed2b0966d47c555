//! The order that both sides edit, and their edits. Each edit writes a value of its own.

use proptest::prelude::*;
use serde_json::{Map, Value, json};
use skerry_model::engine::Write;

const FIELDS: [&str; 3] = ["status", "price", "note"];
const SLOTS: [&str; 2] = ["day", "hour"];
const LINES: u32 = 3;

pub(super) fn first() -> Value {
    let lines = Vec::from_iter((0..LINES).map(|id| json!({ "id": id, "count": 1 })));
    let report = "one\ntwo\nthree\n";
    json!({ "status": 0, "price": 0, "remaining": 1_000, "slot": { "day": 0, "hour": 0 }, "lines": lines, "report": report })
}

/// The order that the edge creates, if it has not seen the one of the core.
pub(super) fn created_at_edge() -> Map<String, Value> {
    let order = json!({ "status": 1, "lines": [{ "id": LINES, "count": 1 }], "report": "four\nfive\nsix\n" });
    order.as_object().unwrap().clone()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Set(usize),
    Remove(usize),
    SetInSlot(usize),
    Sell,
    AddLine,
    /// Lines are named by their ids.
    CountLine(u32),
    RemoveLine(u32),
    ClearLines,
    /// Adds a word to the end of a line of the report.
    Type(usize),
}

impl Action {
    /// Whether it removes the value that another action writes.
    pub(super) fn removes(self, other: Self) -> bool {
        match (self, other) {
            (Self::Remove(one), Self::Set(other)) => one == other,
            (Self::RemoveLine(one), Self::CountLine(other)) => one == other,
            (Self::ClearLines, Self::CountLine(_)) => true,
            _ => false,
        }
    }
}

/// The order without the field or the line that an action writes.
pub(super) fn without(mut order: Value, action: Action) -> Value {
    match action {
        Action::Set(at) => drop(order.as_object_mut().unwrap().remove(FIELDS[at])),
        Action::CountLine(id) => order["lines"].as_array_mut().unwrap().retain(|line| line["id"] != id),
        _ => unreachable!("no action removes {action:?}"),
    }
    order
}

/// How an application sends an edit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Put,
    /// Names only what changes.
    Patch,
    /// Also names the fields that stay as they are.
    WholePatch,
    /// A patch, unless the edit types.
    Splice,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Edit {
    pub(super) action: Action,
    pub(super) form: Form,
}

/// The values that the edits of a case are about.
#[derive(Debug, Clone, Copy)]
pub(super) enum Focus {
    All,
    /// Both sides write and remove one field or one line, again and again.
    Field(usize),
    Line(u32),
}

pub(super) fn focus() -> impl Strategy<Value = Focus> {
    prop_oneof![
        4 => Just(Focus::All),
        1 => (0..FIELDS.len()).prop_map(Focus::Field),
        1 => (0..LINES).prop_map(Focus::Line),
    ]
}

pub(super) fn edit(focus: Focus, forms: &'static [Form]) -> impl Strategy<Value = Edit> {
    let any = prop_oneof![
        4 => (0..FIELDS.len()).prop_map(Action::Set),
        1 => (0..FIELDS.len()).prop_map(Action::Remove),
        2 => (0..SLOTS.len()).prop_map(Action::SetInSlot),
        2 => Just(Action::Sell),
        2 => Just(Action::AddLine),
        3 => (0..LINES).prop_map(Action::CountLine),
        1 => (0..LINES).prop_map(Action::RemoveLine),
        1 => Just(Action::ClearLines),
        3 => (0..3_usize).prop_map(Action::Type),
    ];
    let action = match focus {
        Focus::All => any.boxed(),
        Focus::Field(at) => prop_oneof![3 => Just(Action::Set(at)), 2 => Just(Action::Remove(at)), 1 => any].boxed(),
        Focus::Line(id) => {
            prop_oneof![3 => Just(Action::CountLine(id)), 2 => Just(Action::RemoveLine(id)), 1 => any].boxed()
        }
    };
    (action, prop::sample::select(forms)).prop_map(|(action, form)| Edit { action, form })
}

impl Edit {
    /// The write of somebody who sees `order`. `None` if the edit would change nothing.
    pub(super) fn write(self, order: &Value, number: u32) -> Option<Write> {
        let mut after = order.clone();
        let mut splice = None;
        let line = |id: u32| order["lines"].as_array()?.iter().position(|line| line["id"] == id);
        let field = match self.action {
            Action::Set(at) => {
                after[FIELDS[at]] = number.into();
                FIELDS[at]
            }
            Action::Remove(at) => {
                after.as_object_mut()?.remove(FIELDS[at])?;
                FIELDS[at]
            }
            Action::SetInSlot(at) => {
                after.get_mut("slot")?[SLOTS[at]] = number.into();
                "slot"
            }
            Action::Sell => {
                after["remaining"] = (order["remaining"].as_u64()? - u64::from(number)).into();
                "remaining"
            }
            Action::AddLine => {
                after["lines"].as_array_mut()?.push(json!({ "id": number, "count": 1 }));
                "lines"
            }
            Action::CountLine(id) => {
                after["lines"][line(id)?]["count"] = number.into();
                "lines"
            }
            Action::RemoveLine(id) => {
                after["lines"].as_array_mut()?.remove(line(id)?);
                "lines"
            }
            Action::ClearLines => {
                after["lines"].as_array_mut().filter(|lines| !lines.is_empty())?.clear();
                "lines"
            }
            Action::Type(line) => {
                let mut report = order["report"].as_str()?.to_owned();
                let at = report.match_indices('\n').nth(line)?.0;
                let word = format!(" w{number}");
                report.insert_str(at, &word);
                after["report"] = report.into();
                splice = Some(json!({ "splice": [{ "path": "/report", "at": at, "insert": word }] }));
                "report"
            }
        };
        let changed = match self.action {
            Action::SetInSlot(at) => json!({ SLOTS[at]: number }),
            _ => after[field].clone(),
        };
        let whole: Map<_, _> = after.as_object()?.clone();
        Some(match (self.form, splice) {
            (Form::Put, _) => Write::Put(whole),
            (Form::Splice, Some(splice)) => Write::Operation(splice),
            (Form::Patch | Form::Splice, _) => Write::Patch(json!({ field: changed })),
            (Form::WholePatch, _) => {
                let mut patch = Value::Object(whole);
                patch[field] = after[field].clone();
                Write::Patch(patch)
            }
        })
    }

    pub(super) fn without_confirmations(self) -> Self {
        Self { form: if self.form == Form::WholePatch { Form::Patch } else { self.form }, ..self }
    }
}

/// The order with its lines, and the lines and words of its report, sorted. A detour loses the identities that order concurrent
/// insertions at one place.
pub(super) fn sorted(mut order: Value) -> Value {
    if let Some(lines) = order["lines"].as_array_mut() {
        lines.sort_by_key(|line| line["id"].as_u64());
    }
    let words = |line: &str| {
        let mut words = Vec::from_iter(line.split(' '));
        words.sort_unstable();
        words.join(" ")
    };
    let mut report = Vec::from_iter(order["report"].as_str().into_iter().flat_map(str::lines).map(words));
    report.sort_unstable();
    order["report"] = report.into();
    order
}
