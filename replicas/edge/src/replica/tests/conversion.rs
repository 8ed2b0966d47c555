//! Crashes while a folder of format 1 is converted. `tests/deploy` opens folders that the releases themselves have written.

use serde_json::json;
use skerry_model::engine::Write;
use skerry_model::request::VersionState;
use skerry_store::KeyRange;
use skerry_store::simulated::Operation;

use super::core::Core;
use super::{Machine, at, enrolled};
use crate::keys::{self, legacy};
use crate::replica::{Options, PendingPhase, Replica};
use crate::table::Table;

/// Stops an edge, and stores its rows in format 1.
fn store_as_format_1(edge: &mut Machine) {
    let replica = edge.replica.take().unwrap();
    let mut table = Table::new(replica.table.database().clone());
    for (key, _) in edge.rows(&keys::document::ROWS.all()) {
        let place = keys::document::decode_key(&key).unwrap();
        let stored = replica.stored(&place).unwrap();
        if let Some(head) = &stored.head {
            let (history, at_epoch) = (replica.history(&place, &stored).unwrap(), place.at_epoch(head.epoch));
            table.put(legacy::HEADS.key(&place), legacy::HEADS.encode(head));
            table.put(keys::deltas::ROWS.key(&at_epoch), keys::deltas::ROWS.encode(&history.deltas));
            if let Some(saved) = &history.saved {
                table.put(keys::history::ROWS.key(&at_epoch), keys::history::ROWS.encode(saved));
            }
        }
        if let Some(provisional) = &stored.provisional {
            table.put(legacy::PROVISIONAL.key(&place), legacy::PROVISIONAL.encode(provisional));
        }
        table.delete(key);
    }
    for (rows, phase) in [(legacy::ACCEPTED, PendingPhase::Accepted), (legacy::WAITING, PendingPhase::Waiting)] {
        for slot in replica.outbox.all_slots(phase) {
            table.put(rows.key(slot), rows.encode(&replica.outbox.entry(&replica.table, slot).unwrap()));
        }
    }
    for kept in replica.kept_slots(usize::MAX).unwrap() {
        table.put(legacy::KEPT.key((kept.ran_ms, kept.slot)), legacy::KEPT.encode(&replica.kept_entry(kept).unwrap()));
    }
    for new in
        [keys::change::ROWS.all(), keys::pending::ROWS.all(), keys::kept::ROWS.all(), keys::tombstone::ROWS.all()]
    {
        edge.rows(&new).into_iter().for_each(|(key, _)| table.delete(key));
    }
    table.put(keys::identity::ROWS.key(()), skerry_store::value::encode(1, &replica.identity, 0));
    table.commit().unwrap();
}

#[test]
fn a_conversion_continues_after_a_crash_at_any_commit() {
    for commits in 0.. {
        let mut core = Core::new(2);
        let mut edge = enrolled("shop", &mut core);
        let mut restored = core.restored(7, true);
        core.refuses = Some("stranded");
        ["kept", "deleted", "stranded"].into_iter().for_each(|key| edge.put(key, json!({"n": 1})));
        edge.try_write("deleted", Write::Delete).unwrap();
        edge.sync(&mut core);
        edge.put("accepted", json!({"n": 2}));
        edge.push(&mut core);
        edge.patch("kept", json!({"unsent": 3}));
        let tally = edge.replica().tally;
        store_as_format_1(&mut edge);

        edge.disk.break_after(Operation::LogSync, commits);
        let has_opened = Replica::open(edge.options()).is_ok();
        edge.crash();
        assert_eq!(edge.replica().tally, tally);
        assert_eq!(edge.keys(9), ["accepted", "kept"]);
        assert_eq!((edge.replica().counts().unsent, edge.replica().counts().stranded), (1, 1));
        assert_eq!(edge.replica().progress(&at("accepted")).unwrap().acknowledged, 1);
        edge.patch("kept", json!({"later": 4}));
        edge.check("kept", json!({"n": 1, "unsent": 3, "later": 4}), VersionState::Provisional);
        edge.come_back(&mut restored);
        let views = ["kept", "accepted", "deleted"].map(|key| restored.view(key));
        assert_eq!(views, [Some(json!({"n": 1, "unsent": 3, "later": 4})), Some(json!({"n": 2})), None]);
        if has_opened {
            assert!(commits > 5);
            return;
        }
    }
}

#[test]
fn a_refused_start_converts_nothing() {
    let mut edge = enrolled("shop", &mut Core::new(1));
    edge.put("rope", json!({}));
    store_as_format_1(&mut edge);
    let before = edge.rows(&KeyRange::all());
    assert!(Replica::open(Options { replica: "depot".parse().unwrap(), ..edge.options() }).is_err());
    assert_eq!(edge.rows(&KeyRange::all()), before);
}
