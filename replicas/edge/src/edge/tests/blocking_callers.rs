//! Which thread does the work of a caller that blocks.

use std::thread;

use serde_json::{Map, Value};
use tokio::runtime::Runtime;

use super::*;
use crate::blocking::block_on;
use crate::requests;

fn synced_world() -> (Runtime, World) {
    let runtime = Runtime::new().unwrap();
    let world = runtime.block_on(world());
    runtime.block_on(world.edge.sync_now()).unwrap();
    (runtime, world)
}

#[test]
fn only_a_blocking_caller_reads_on_its_own_thread() {
    let (runtime, world) = synced_world();
    let reads_on_polling_thread = |edge: Edge| async move {
        let polling = thread::current().id();
        edge.read(|_| Ok(thread::current().id())).await.unwrap() == polling
    };
    assert!(block_on(&runtime, reads_on_polling_thread(world.edge.clone())));
    assert!(!runtime.block_on(reads_on_polling_thread(world.edge.clone())));
    let spawned = block_on(&runtime, async { spawn(reads_on_polling_thread(world.edge.clone())).await });
    assert!(!spawned.unwrap());
}

/// Enough for a caller to run its own writes.
const LARGE_STACK_BYTES: usize = 2 * limits::SPARE_STACK_BYTES;

fn with_stack<T: Send>(bytes: usize, work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| thread::Builder::new().stack_size(bytes).spawn_scoped(scope, work).unwrap().join().unwrap())
}

#[test]
fn only_a_blocking_caller_with_a_large_stack_borrows_the_idle_replica() {
    let (runtime, world) = synced_world();
    let borrows = async || {
        let polling = thread::current().id();
        world.edge.owner.answer(|_| Ok(thread::current().id())).await.unwrap() == polling
    };
    with_stack(LARGE_STACK_BYTES, || block_on(&runtime, until("a step without the owner", borrows)));
    for _ in 0..100 {
        assert!(!with_stack(LARGE_STACK_BYTES, || runtime.block_on(borrows())));
        assert!(!with_stack(limits::SPARE_STACK_BYTES / 2, || block_on(&runtime, borrows())));
    }
}

#[test]
fn blocking_callers_that_write_at_once_lose_no_update() {
    const WRITERS: usize = 3;
    const WRITES: usize = 100;
    let (runtime, world) = synced_world();
    let write_fields = |writer| {
        for number in 0..WRITES {
            let patch = Write::Patch(json!({ format!("{writer}-{number}"): true }));
            block_on(&runtime, world.edge.write(at("shared"), patch)).unwrap();
        }
    };
    block_on(&runtime, world.edge.write(at("shared"), Write::Put(Map::new()))).unwrap();
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || with_stack(LARGE_STACK_BYTES, || write_fields(writer)));
        }
    });
    let read = block_on(&runtime, world.edge.get(at("shared"))).unwrap();
    assert_eq!(read.view.object().unwrap().len(), WRITERS * WRITES);
}

#[test]
fn a_panic_in_a_read_fails_only_that_call() {
    let (runtime, world) = synced_world();
    let failed = block_on(&runtime, world.edge.read::<()>(|_| panic!("a bug")));
    assert_eq!(failed.unwrap_err().kind, ProblemKind::Unavailable);
    assert_eq!(block_on(&runtime, world.edge.get(at("none"))).unwrap_err().kind, ProblemKind::DocumentNotFound);
}

/// The last stack is just enough for the caller to keep it. An overflow would abort the process.
#[test]
fn the_deepest_requests_fit_on_any_stack() {
    const JSON_DEPTH_MAX: usize = 128;
    let (runtime, world) = synced_world();
    let nested = |depth, name: &str, inner: Value| (0..depth).fold(inner, |inner, _| json!({ name: inner }));
    let document = nested(skerry_model::limits::DOCUMENT_DEPTH_MAX, "a", json!("rope"));
    let path = ["a"; skerry_model::limits::DOCUMENT_DEPTH_MAX].join(".");
    let pattern = format!("{}rope{}", "(".repeat(24), ")".repeat(24));
    let filter = nested(skerry_query::limits::FILTER_DEPTH_MAX - 2, "$not", json!({ "$regex": pattern }));
    let call = |request: Value, body: Value| {
        let request = requests::Request::parse(&request.to_string()).unwrap();
        let body = body.to_string();
        let stacks = [LARGE_STACK_BYTES, 96 << 10, limits::CALLER_STACK_BYTES_MIN + (32 << 10)];
        let [.., last] = stacks.map(|bytes| with_stack(bytes, || block_on(&runtime, request.call(&world.edge, &body))));
        last.map(|response| serde_json::from_str::<Value>(&response).unwrap())
    };
    let put =
        |value: &Value| call(json!({"op": "transact"}), json!({"write": [{"put": "items/deep", "value": value}]}));
    put(&document).unwrap();
    assert!(put(&nested(JSON_DEPTH_MAX, "a", json!(1))).is_err());
    assert_eq!(
        call(json!({"op": "get", "collection": "items", "key": "deep"}), json!(null)).unwrap()["value"],
        document
    );
    let find = |body| call(json!({"op": "query", "collection": "items"}), body);
    let page = find(json!({"where": {&path: filter}, "sort": [&path], "fields": [&path]})).unwrap();
    assert_eq!(page["documents"][0]["value"], document);
    assert_eq!(find(json!({"where": {"a": document["a"]}, "count": true})).unwrap()["count"], 1);
    assert!(find(json!({"where": nested(JSON_DEPTH_MAX, "$not", json!(1))})).is_err());
}
