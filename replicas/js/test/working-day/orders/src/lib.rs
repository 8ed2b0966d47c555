//! The plugin of examples/field-service/orders, in Rust. Both have the same example files.
//!
//! A component in JavaScript contains its engine, which a debug build of Skerry compiles for half a minute. A working day
//! starts more than ten nodes and edges, so it uses this small component.

use std::collections::BTreeMap;

use skerry_guest::{AskingResolver, Document, DocumentConflict, DocumentDecision, Value, Write, WriteRule, json};

const FIELDS_OF_TECHNICIANS: [&str; 4] = ["status", "parts", "notes", "photos"];
const STATUSES: [&str; 4] = ["open", "started", "closed", "cancelled"];

struct Orders;

impl WriteRule for Orders {
    fn check(write: &Write) -> Result<(), String> {
        if write.has_role("dispatcher") || write.has_role("admin") {
            return Ok(());
        }
        let (Some(before), Some(after)) = (&write.before, &write.after) else {
            return Err("Only the office creates and deletes orders.".to_owned());
        };
        if status(before) == Some("closed") {
            return Err("This order is closed. Only the office can change it.".to_owned());
        }
        if status(before) == Some("cancelled") && !write.is_merge {
            return Err("This order is cancelled. Only the office can change it.".to_owned());
        }
        if status(before) != Some("cancelled") && status(after) == Some("cancelled") {
            return Err("Only the office can cancel an order.".to_owned());
        }
        for field in before.keys().chain(after.keys()) {
            if !FIELDS_OF_TECHNICIANS.contains(&field.as_str()) && write.changes(field) {
                return Err(format!("Only the office can change the {field}."));
            }
        }
        Ok(())
    }
}

impl AskingResolver for Orders {
    fn decide(conflict: &DocumentConflict) -> Result<DocumentDecision, String> {
        if conflict.current.value.is_some() != conflict.incoming.value.is_some() {
            let decision = DocumentDecision::new(conflict.merged.clone());
            return Ok(decision.ask("", "This order was deleted and changed at the same time."));
        }
        let (Some(current), Some(incoming), Some(mut merged)) =
            (conflict.current.value.as_ref(), conflict.incoming.value.as_ref(), conflict.merged.clone())
        else {
            return Ok(DocumentDecision::new(conflict.merged.clone()));
        };
        let base = conflict.base.as_ref();

        let mut parts: BTreeMap<&str, i64> = BTreeMap::new();
        for (order, sign) in [(Some(current), 1), (Some(incoming), 1), (base, -1)] {
            let counts = order.and_then(|order| order.get("parts")).and_then(Value::as_object);
            for (part, count) in counts.into_iter().flatten() {
                let count = count.as_i64().and_then(|count| i32::try_from(count).ok());
                *parts.entry(part.as_str()).or_default() += sign * i64::from(count.ok_or("a count of parts is no integer")?);
            }
        }
        merged.insert("parts".to_owned(), json!(parts));

        let changed = [status(current), status(incoming)].map(|side| side.filter(|_| side != base.and_then(status)));
        if let Some(advanced) = STATUSES.into_iter().rfind(|status| changed.contains(&Some(*status))) {
            merged.insert("status".to_owned(), json!(advanced));
        }
        let decision = DocumentDecision::new(merged);
        if changed.contains(&Some("closed")) && changed.contains(&Some("cancelled")) {
            return Ok(decision.ask("/status", "This order was completed and cancelled at the same time."));
        }
        Ok(decision)
    }
}

fn status(order: &Document) -> Option<&str> {
    order.get("status")?.as_str()
}

skerry_guest::asking_resolver!(Orders);
skerry_guest::write_rule!(Orders);
