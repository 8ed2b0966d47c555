//! Merges calendars as whole documents. A slot is a set of bookings: the result has those of `current`, plus those that
//! the incoming write has added, minus those that it has removed.

use std::collections::BTreeSet;

use skerry_guest::{Document, DocumentConflict, DocumentResolver, Side, Value, json};

use crate::{CONTESTED, CalendarBooking, Entry, FIELD, contest, decided_entries};

impl DocumentResolver for CalendarBooking {
    fn merge(conflict: &DocumentConflict) -> Result<Option<Document>, String> {
        let Some(mut merged) = conflict.merged.clone() else { return Ok(None) };
        if let Some(slots) = merge_slots(conflict)? {
            merged.insert(FIELD.to_owned(), Value::Object(slots));
        }
        let slots = merged.get(FIELD).and_then(Value::as_object).into_iter().flatten();
        let contested = slots.filter(|(_, slot)| decided_entries(slot).is_some_and(|entries| entries.len() > 1));
        let contested: Vec<_> = contested.map(|(name, _)| pointer(name)).collect();
        merged.remove(CONTESTED);
        if !contested.is_empty() {
            merged.insert(CONTESTED.to_owned(), contested.into());
        }
        Ok(Some(merged))
    }
}

fn pointer(slot: &str) -> String {
    format!("/{FIELD}/{}", slot.replace('~', "~0").replace('/', "~1"))
}

/// `None` if the slots of `merged` are right: a side is deleted, or has not changed them.
fn merge_slots(conflict: &DocumentConflict) -> Result<Option<Document>, String> {
    let base = conflict.base.as_ref().and_then(|base| base.get(FIELD));
    let sides = [&conflict.current, &conflict.incoming];
    if sides.iter().any(|side| side.value.is_none() || side.get(FIELD) == base) {
        return Ok(None);
    }
    let mut names = BTreeSet::new();
    for slots in sides.iter().filter_map(|side| side.get(FIELD)).filter(|slots| !slots.is_null()) {
        let no_object = || format!("/{FIELD} holds slots by their names, and {slots} is no object");
        names.extend(slots.as_object().ok_or_else(no_object)?.keys());
    }
    let slot = |name: &String| Some((name.clone(), merge_slot(name, base.and_then(|slots| slots.get(name)), sides)?));
    Ok((!names.is_empty()).then(|| names.into_iter().filter_map(slot).collect()))
}

/// `None` if the slot is removed.
fn merge_slot(name: &str, base: Option<&Value>, sides: [&Side; 2]) -> Option<Value> {
    let [current, incoming] = sides.map(|side| side.get(FIELD)?.get(name));
    if current == base || incoming == base {
        return if current == base { incoming } else { current }.cloned();
    }
    let seen = base.and_then(decided_entries).unwrap_or_default();
    let entries = |slot: Option<&Value>, side: &Side| {
        let Some(slot) = slot else { return Vec::new() };
        decided_entries(slot).unwrap_or_else(|| {
            // A booking that somebody has picked from the contest in the base keeps its time.
            let picked = seen.iter().find(|entry| entry.booking == *slot).cloned();
            let (origin, time) = side.written(&pointer(name));
            vec![picked.unwrap_or_else(|| Entry { booking: slot.clone(), origin: origin.to_owned(), time })]
        })
    };
    let written = [entries(current, sides[0]), entries(incoming, sides[1])];
    let stays = |entry: &&Entry| {
        let is_in = |entries: &Vec<Entry>| entries.iter().any(|other| other.booking == entry.booking);
        let is_new = base != Some(&entry.booking) && !is_in(&seen);
        is_new || written.iter().all(is_in)
    };
    let decided = contest(written.iter().flatten().filter(stays).cloned().collect());
    // If two people have ended a contest for different bookings, these compete again.
    let is_booked = |entries: &Vec<Entry>| entries.iter().any(|entry| !entry.booking.is_null());
    let decided = decided.or_else(|| contest(written.concat()).filter(|_| written.iter().all(is_booked)));
    match (current, incoming) {
        (Some(_), Some(_)) => Some(json!(decided)),
        // Against a removal there is no contest, so a plain booking stays plain.
        _ => decided.map(|decided| {
            let is_plain = current.or(incoming) == Some(&decided.winner.booking);
            if is_plain { decided.winner.booking } else { json!(decided) }
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by(name: &str) -> Value {
        json!({ "slots": { "9": { "by": name } } })
    }

    fn free() -> Value {
        json!({ "slots": {} })
    }

    fn ranked(bookings: &[(&str, i64)]) -> Value {
        let entry = |(name, time): &(&str, i64)| json!({ "booking": { "by": name }, "origin": name, "time": time });
        let rejected: Vec<_> = bookings[1..].iter().map(entry).collect();
        let mut calendar = json!({ "slots": { "9": { "winner": entry(&bookings[0]), "rejected": rejected } } });
        if !rejected.is_empty() {
            calendar["contested"] = json!(["/slots/9"]);
        }
        calendar
    }

    /// Ann writes at time 10 and Bo at 20. Also checks that the sides can be swapped.
    #[track_caller]
    fn merge(base: Value, ann: Value, bo: Value) -> Value {
        let mut conflict = DocumentConflict::new("attic", base, Side::new("ann", 10, ann), Side::new("bo", 20, bo));
        let merged = CalendarBooking::merge(&conflict);
        std::mem::swap(&mut conflict.current, &mut conflict.incoming);
        assert_eq!(CalendarBooking::merge(&conflict), merged);
        merged.map_or_else(Value::from, |merged| json!(merged))
    }

    #[test]
    fn new_bookings_compete_by_their_times() {
        for base in [json!(null), free(), by("cy"), ranked(&[("cy", 1), ("di", 2)])] {
            assert_eq!(merge(base, by("ann"), by("bo")), ranked(&[("ann", 10), ("bo", 20)]));
        }
        let merged = merge(free(), by("ann"), ranked(&[("cy", 1), ("bo", 20)]));
        assert_eq!(merged, ranked(&[("cy", 1), ("ann", 10), ("bo", 20)]));
        assert_eq!(merge(free(), by("ann"), by("ann")), ranked(&[("ann", 10)]));
    }

    #[test]
    fn a_booking_is_never_blended() {
        let larger = json!({ "by": "cy", "guests": 4 });
        let slot = &merge(by("cy"), json!({ "slots": { "9": larger } }), by("bo"))["slots"]["9"];
        assert_eq!((&slot["winner"]["booking"], &slot["rejected"][0]["booking"]), (&larger, &json!({ "by": "bo" })));
    }

    #[test]
    fn a_writer_cancels_only_the_bookings_that_it_saw() {
        let (two, three) = (ranked(&[("ann", 1), ("bo", 2)]), ranked(&[("ann", 1), ("bo", 2), ("cy", 3)]));
        assert_eq!(merge(by("ann"), free(), two.clone()), ranked(&[("bo", 2)]));
        assert_eq!(merge(by("ann"), json!({ "slots": { "9": null } }), two.clone()), ranked(&[("bo", 2)]));
        assert_eq!(merge(by("ann"), free(), by("bo")), by("bo"));
        assert_eq!(merge(by("ann"), free(), free()), free());
        assert_eq!(merge(two.clone(), free(), by("bo")), free());
        assert_eq!(merge(two, by("bo"), three), ranked(&[("bo", 2), ("cy", 3)]));
    }

    #[test]
    fn bookings_that_two_people_have_picked_compete_again() {
        let contest = ranked(&[("bo", 1), ("ann", 2), ("cy", 3)]);
        assert_eq!(merge(contest, by("ann"), by("bo")), ranked(&[("bo", 1), ("ann", 2)]));
    }

    #[test]
    fn a_booking_has_the_time_of_its_slot_and_not_of_its_side() {
        let mut conflict =
            DocumentConflict::new("attic", free(), Side::new("ann", 1, by("ann")), Side::new("bo", 2, by("bo")));
        (conflict.current.origin, conflict.current.time) = ("cy".to_owned(), 3);
        assert_eq!(json!(CalendarBooking::merge(&conflict).unwrap()), ranked(&[("ann", 1), ("bo", 2)]));
    }

    #[test]
    fn other_edits_merge_as_usual() {
        let other = json!({ "slots": { "10": 1 }, "name": "Attic", "contested": ["/slots/10"] });
        assert_eq!(
            merge(free(), by("ann"), other),
            json!({ "slots": { "9": { "by": "ann" }, "10": 1 }, "name": "Attic" })
        );
        assert_eq!(merge(free(), by("ann"), json!(null)), by("ann"));
        assert_eq!(
            merge(free(), by("ann"), json!({ "slots": 5 })),
            "/slots holds slots by their names, and 5 is no object"
        );
    }
}
