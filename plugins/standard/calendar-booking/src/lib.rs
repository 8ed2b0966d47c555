//! Resolver for calendars. If a slot is booked concurrently, the earliest booking wins. Readers also see the others.
//!
//! It decides the field `slots` at the top level of a document, an object with a field for each slot. The value of a
//! slot is its booking, usually an object, or null if the slot is free:
//!
//! ```text
//! ann's phone writes at 9:00  "slots": {"2026-11-26T10:00": {"by": "ann"}}
//! bo's phone writes at 9:01   "slots": {"2026-11-26T10:00": {"by": "bo"}}
//! the view                    "slots": {"2026-11-26T10:00": {
//!                               "winner":    {"booking": {"by": "ann"}, "origin": "phone-1", "time": 1795683600000},
//!                               "rejected": [{"booking": {"by": "bo"}, "origin": "phone-2", "time": 1795683660000}]}},
//!                             "contested": ["/slots/2026-11-26T10:00"]
//! ```
//!
//! - The earliest time wins, then the lower origin, then the lower canonical JSON text. `rejected` has the same order.
//!   The times come from the writers' clocks. If these differ, the later of two bookings a minute apart may win.
//! - If several writers wrote the same booking, it counts once, with the earliest time.
//! - A booking stays whole. If two writers change the same booking, their two versions compete.
//! - A writer that frees or overwrites a slot cancels only the bookings that it saw. The earliest of the others wins.
//! - `contested` names the slots with rejected bookings, as JSON Pointers (RFC 6901). Each merge computes it anew.
//!
//! A slot that both sides have written has this form, even if no booking lost and `rejected` is empty. The form has all
//! that is needed to compare the bookings again, so a booking that arrives later competes with all of them. To end a
//! contest, replace the form with the booking that should stay. To free a slot, write null or remove it. Remove the slot
//! from `contested` in the same write: no resolver runs for a write without a concurrent one.
//!
//! If two writers created `slots` independently, readers see the slots of both. The resolver returns an error if both
//! changed `slots` and one of the values is neither an object nor null.
//!
//! The document resolver is in `documents.rs`. The component is also a field resolver, for edges of releases that do
//! not know document resolvers.

mod documents;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skerry_guest::{Candidate, Choice, Conflict, Resolution, Resolver, Value, Wants, json};

/// The field that this resolver decides.
const FIELD: &str = "slots";
/// The field that names the places with rejected bookings.
const CONTESTED: &str = "contested";

/// The earliest booking wins.
pub struct CalendarBooking;

/// A booking, with the time and origin that decide whether it wins.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    booking: Value,
    origin: String,
    time: i64,
}

/// The value of a decided slot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Decided {
    winner: Entry,
    rejected: Vec<Entry>,
}

impl Resolver for CalendarBooking {
    fn wants() -> Wants {
        Wants::fields([FIELD])
    }

    fn resolve(conflicts: &[Conflict]) -> Result<Resolution, String> {
        let (mut resolution, mut contested) = (Resolution::default(), Vec::new());
        for conflict in conflicts {
            let value = decided(conflict, &mut contested)?;
            resolution.choices.push(Choice::Value(value));
        }
        Ok(if contested.is_empty() { resolution } else { resolution.note(CONTESTED, contested) })
    }
}

skerry_guest::document_resolver!(CalendarBooking);
skerry_guest::laws!(document_resolver CalendarBooking);
skerry_guest::resolver!(CalendarBooking);
skerry_guest::laws!(resolver CalendarBooking);

/// Decides a conflict at `/slots`, at `/slots/SLOT` or below.
fn decided(conflict: &Conflict, contested: &mut Vec<String>) -> Result<Value, String> {
    let steps = conflict.path.matches('/').count();
    match steps {
        0 | 1 => calendar(conflict, contested),
        2 => {
            let written = conflict.candidates.iter().flat_map(|candidate| entries(&candidate.value, candidate));
            Ok(slot(conflict.path.clone(), written.collect(), contested))
        }
        _ => part(conflict, contested),
    }
}

/// Combines the slots of writers who created `slots` independently.
fn calendar(conflict: &Conflict, contested: &mut Vec<String>) -> Result<Value, String> {
    let path = &conflict.path;
    let mut written = BTreeMap::<&String, Vec<Entry>>::new();
    let mut others = BTreeSet::new();
    for candidate in &conflict.candidates {
        match &candidate.value {
            Value::Null => {}
            Value::Object(slots) => {
                for (name, value) in slots {
                    written.entry(name).or_default().extend(entries(value, candidate));
                }
            }
            other => {
                others.insert(other.to_string());
            }
        }
    }
    if let Some(found) = others.first() {
        return Err(format!("{path} holds slots by their names, and {found} is no object"));
    }
    if conflict.candidates.iter().all(|candidate| candidate.value.is_null()) {
        return Ok(Value::Null);
    }
    let slots = written.into_iter().map(|(name, entries)| {
        let path = format!("{path}/{}", name.replace('~', "~0").replace('/', "~1"));
        (name.clone(), slot(path, entries, contested))
    });
    Ok(Value::Object(slots.collect()))
}

/// Decides a field inside a booking. Fields of one change have the same time and origin, so one writer wins them all.
fn part(conflict: &Conflict, contested: &mut Vec<String>) -> Result<Value, String> {
    let order = |candidate: &Candidate| (candidate.time, candidate.origin.clone(), candidate.value.to_string());
    let earliest = conflict.candidates.iter().min_by_key(|candidate| order(candidate));
    let earliest = earliest.ok_or_else(|| format!("nothing was written at {}", conflict.path))?;
    if conflict.candidates.iter().any(|candidate| candidate.value != earliest.value) {
        contested.push(conflict.path.clone());
    }
    Ok(earliest.value.clone())
}

/// Returns the bookings in a written value: those of an earlier decision, or the value itself.
fn entries(value: &Value, by: &Candidate) -> Vec<Entry> {
    decided_entries(value)
        .unwrap_or_else(|| vec![Entry { booking: value.clone(), origin: by.origin.clone(), time: by.time }])
}

/// Returns all bookings of a decided slot; `None` for any other value.
fn decided_entries(value: &Value) -> Option<Vec<Entry>> {
    // serde would also read a decision from a list, but a list is a booking.
    value.get("winner")?;
    let Decided { winner, mut rejected } = Decided::deserialize(value).ok()?;
    rejected.push(winner);
    Some(rejected)
}

/// Returns the value of a slot. The order of the entries does not matter.
fn slot(path: String, entries: Vec<Entry>, contested: &mut Vec<String>) -> Value {
    let decided = contest(entries);
    if decided.as_ref().is_some_and(|decided| !decided.rejected.is_empty()) {
        contested.push(path);
    }
    json!(decided)
}

/// Ranks the bookings of a slot; `None` if there are none.
fn contest(mut entries: Vec<Entry>) -> Option<Decided> {
    entries.retain(|entry| !entry.booking.is_null());
    entries.sort_by_cached_key(|entry| (entry.time, entry.origin.clone(), entry.booking.to_string()));
    let mut seen = BTreeSet::new();
    entries.retain(|entry| seen.insert(entry.booking.to_string()));
    let mut entries = entries.into_iter();
    Some(Decided { winner: entries.next()?, rejected: entries.collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOT: &str = "/slots/2026-11-26T10:00";

    fn written(by: &str, time: i64, value: Value) -> Candidate {
        Candidate { value, origin: by.to_owned(), sequence: 1, time }
    }

    fn booked(by: &str, time: i64) -> Candidate {
        written(&format!("phone-{by}"), time, json!({ "by": by }))
    }

    fn entry(by: &str, time: i64) -> Value {
        json!({ "booking": { "by": by }, "origin": format!("phone-{by}"), "time": time })
    }

    /// Returns the value and the note, and checks that the order of the candidates does not matter.
    #[track_caller]
    fn resolve(path: &str, candidates: &[Candidate]) -> (Value, Option<Value>) {
        let outcome = |candidates: &[Candidate]| {
            let conflict = Conflict { candidates: candidates.to_vec(), ..Conflict::at(path) };
            let Resolution { choices, mut notes } = CalendarBooking::resolve(&[conflict]).unwrap();
            let [Choice::Value(value)] = &choices[..] else { panic!("it decides by value: {choices:?}") };
            (value.clone(), notes.pop().map(|note| note.value))
        };
        let expected = outcome(candidates);
        let mut candidates = candidates.to_vec();
        for _ in 0..candidates.len() {
            candidates.rotate_left(1);
            assert_eq!(outcome(&candidates), expected);
        }
        candidates.reverse();
        assert_eq!(outcome(&candidates), expected);
        expected
    }

    #[track_caller]
    fn check_slot(candidates: &[Candidate], winner: Value, rejected: &[Value]) {
        let note = (!rejected.is_empty()).then(|| json!([SLOT]));
        assert_eq!(resolve(SLOT, candidates), (json!({ "winner": winner, "rejected": rejected }), note));
    }

    #[test]
    fn the_earliest_booking_wins() {
        check_slot(&[booked("bo", 1), booked("ann", 2)], entry("bo", 1), &[entry("ann", 2)]);
        check_slot(&[booked("bo", 1), booked("ann", 1)], entry("ann", 1), &[entry("bo", 1)]);
        let three = [booked("cy", 3), booked("ann", 2), booked("bo", -5)];
        check_slot(&three, entry("bo", -5), &[entry("ann", 2), entry("cy", 3)]);
        // If times and origins are equal, the lower text wins.
        let one = |value: i64| json!({ "booking": value, "origin": "phone", "time": 1 });
        check_slot(&[written("phone", 1, json!(7)), written("phone", 1, json!(5))], one(5), &[one(7)]);
    }

    #[test]
    fn a_booking_that_several_writers_wrote_counts_once() {
        let again = written("laptop", 3, json!({ "by": "ann" }));
        check_slot(&[again.clone(), booked("ann", 2)], entry("ann", 2), &[]);
        check_slot(&[again, booked("ann", 2), booked("bo", 1)], entry("bo", 1), &[entry("ann", 2)]);
    }

    #[test]
    fn a_booking_wins_against_freeing_the_slot() {
        let freed = written("phone-cy", 0, json!(null));
        check_slot(&[freed.clone(), booked("ann", 2)], entry("ann", 2), &[]);
        assert_eq!(resolve(SLOT, &[freed.clone(), written("laptop", 1, json!(null))]), (json!(null), None));
        let settled = written("core", 9, resolve(SLOT, &[booked("ann", 2), booked("bo", 1)]).0);
        check_slot(&[settled, freed], entry("bo", 1), &[entry("ann", 2)]);
    }

    #[test]
    fn a_decision_that_was_written_back_competes_again() {
        let all =
            [booked("ann", 2), booked("bo", 3), booked("cy", 1), written("phone-di", 0, json!(null)), booked("bo", 4)];
        for (at, third) in all.iter().enumerate() {
            for first in &all {
                for second in &all[..at] {
                    let (settled, _) = resolve(SLOT, &[first.clone(), second.clone()]);
                    let in_turn = resolve(SLOT, &[written("core", 9, settled), third.clone()]);
                    assert_eq!(in_turn, resolve(SLOT, &[first.clone(), second.clone(), third.clone()]));
                }
            }
        }
    }

    #[test]
    fn a_value_that_only_resembles_a_decision_is_a_booking() {
        let like = json!({ "winner": { "by": "ann" }, "rejected": [] });
        let (value, _) = resolve(SLOT, &[written("phone", 1, like.clone()), booked("bo", 2)]);
        assert_eq!(value["winner"]["booking"], like);
        let list = json!([{ "booking": 1, "origin": "x", "time": 0 }, []]);
        let (value, _) = resolve(SLOT, &[written("phone", 1, list.clone()), booked("bo", 2)]);
        assert_eq!(value["winner"]["booking"], list);
    }

    #[test]
    fn calendars_that_were_created_independently_are_combined() {
        let ann = written("phone-ann", 2, json!({ "9/10": { "by": "ann" }, "11": { "by": "ann" }, "12": null }));
        let bo = written("phone-bo", 1, json!({ "9/10": { "by": "bo" } }));
        let (value, note) = resolve("/slots", &[ann.clone(), bo.clone()]);
        assert_eq!(value["9/10"], json!({ "winner": entry("bo", 1), "rejected": [entry("ann", 2)] }));
        assert_eq!(value["11"], json!({ "winner": entry("ann", 2), "rejected": [] }));
        assert_eq!((&value["12"], note), (&json!(null), Some(json!(["/slots/9~110"]))));
        let cy = written("phone-cy", 0, json!({ "11": { "by": "cy" } }));
        let in_turn = resolve("/slots", &[written("core", 2, value), cy.clone()]);
        assert_eq!(in_turn, resolve("/slots", &[ann.clone(), bo, cy]));
        let nothing = written("phone-di", 3, json!(null));
        assert_eq!(resolve("/slots", &[nothing.clone(), nothing.clone()]), (json!(null), None));
        let odd = Conflict { candidates: vec![ann, written("phone-di", 3, json!(5))], ..Conflict::at("/slots") };
        let refused = CalendarBooking::resolve(&[odd]).unwrap_err();
        assert_eq!(refused, "/slots holds slots by their names, and 5 is no object");
    }

    #[test]
    fn one_writer_wins_all_fields_of_a_booking() {
        let field = |name: &str, ann: Value, bo: Value| {
            let path = format!("{SLOT}/{name}");
            resolve(&path, &[written("phone-ann", 2, ann), written("phone-bo", 1, bo)])
        };
        let contested = Some(json!([format!("{SLOT}/by")]));
        assert_eq!(field("by", json!("ann"), json!("bo")), (json!("bo"), contested));
        assert_eq!(field("room", json!(3), json!(null)).0, json!(null));
        assert_eq!(field("room", json!(3), json!(3)), (json!(3), None));
    }
}
