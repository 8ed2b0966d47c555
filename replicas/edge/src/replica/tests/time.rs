//! Devices with wrong clocks.

use serde_json::json;
use skerry_model::env::Clock as _;
use skerry_model::request::VersionState;

use super::core::Core;
use super::{Machine, enrolled};

/// A device without a battery for its clock starts in 1970, and cannot reach the core.
#[test]
fn a_later_write_wins_although_the_edges_clock_is_behind() {
    let mut core = Core::new(1);
    core.now_ms = 1_700_000_000_000;
    let mut edge = enrolled("pi", &mut core);
    core.now_ms += 60_000;
    core.write("note", &super::put(json!({"state": "by the core"})));
    edge.pull(&mut core);
    edge.clock.set(0);
    edge.restart();
    edge.put("note", json!({"state": "later"}));
    core.now_ms += 60_000;
    edge.sync(&mut core);
    assert_eq!(core.view("note"), Some(json!({"state": "later"})));
    edge.check("note", json!({"state": "later"}), VersionState::Committed);
}

/// A single wrong welcome does not change the time for good.
#[test]
fn a_wrong_time_from_the_core_is_corrected_by_the_next_hello() {
    const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1_000;
    let mut core = Core::new(1);
    let right = core.now_ms;
    core.now_ms += YEAR_MS;
    let mut edge = enrolled("shop", &mut core);
    core.now_ms = right;
    edge.hello(&mut core);
    edge.put("note", json!({"n": 1}));
    let entry = edge.replica().now_ms();
    assert!(entry < i64::try_from(right + YEAR_MS / 2).unwrap(), "{entry}");
}

/// Sends a hello that takes `out_ms` to reach the core. The welcome takes `back_ms`. Returns how far the edge's time is
/// ahead of the core's afterwards.
fn ahead_after_hello(edge: &mut Machine, core: &mut Core, (out_ms, back_ms): (u64, u64)) -> i64 {
    let (sent_ms, hello) = (edge.clock.counted_ms(), edge.replica().hello());
    core.now_ms += out_ms;
    let welcome = core.welcome(&hello);
    core.now_ms += back_ms;
    edge.clock.pass(out_ms + back_ms);
    edge.replica().welcomed(welcome, sent_ms).unwrap();
    edge.replica().now_ms() - i64::try_from(core.now_ms).unwrap()
}

/// A hello is slower than its welcome if it has to open the connection, or if the core is busy.
#[test]
fn a_slow_hello_leaves_a_right_clock_alone() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    assert_eq!(ahead_after_hello(&mut edge, &mut core, (4_000, 0)), 0);
    assert_eq!(ahead_after_hello(&mut edge, &mut core, (0, 4_000)), 0);
}

#[test]
fn a_slow_hello_corrects_a_clock_that_is_certainly_wrong() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    edge.clock.set(edge.clock.now_ms() + 2_100);
    assert_eq!(ahead_after_hello(&mut edge, &mut core, (2_000, 2_000)), 0);
}

#[test]
fn a_jump_of_the_clock_during_a_hello_is_corrected() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    let (sent_ms, hello) = (edge.clock.counted_ms(), edge.replica().hello());
    edge.clock.set(edge.clock.now_ms() + 30_000);
    edge.replica().welcomed(core.welcome(&hello), sent_ms).unwrap();
    assert_eq!(edge.replica().now_ms(), i64::try_from(core.now_ms).unwrap());
}
