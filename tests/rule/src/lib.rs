//! The write rule of the tests and benchmarks. `cargo xtask prebuilt` builds `test-rule.wasm` from it.
//!
//! The roles `office` and `admin` may do everything. Others cannot delete a document, set its `price`, or change it once its
//! `status` is `closed`. A new field `echo` makes the rule say what it knows of the writer, and `trap` makes it panic.

use skerry_guest::{Write, WriteRule};

struct Rule;

impl WriteRule for Rule {
    fn check(write: &Write) -> Result<(), String> {
        assert!(!write.changes("trap"), "the document asks for a panic");
        if write.changes("echo") {
            return Err(format!("{} by {} as {:?}", write.key, write.writer, write.roles));
        }
        let is_closed = write.before.as_ref().and_then(|before| before.get("status")).is_some_and(|it| it == "closed");
        let reason = if write.has_role("office") || write.has_role("admin") {
            return Ok(());
        } else if write.after.is_none() {
            "Only the office deletes."
        } else if write.changes("price") {
            "Only the office sets prices."
        } else if is_closed && write.is_merge {
            "The order was closed meanwhile."
        } else if is_closed {
            "The order is closed."
        } else {
            return Ok(());
        };
        Err(reason.to_owned())
    }
}

skerry_guest::write_rule!(Rule);
