//! Copies of an edge's folder are used side by side. Every write must show exactly once, whenever the copies were made.

use proptest::prelude::*;
use serde_json::{Value, json};
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::format::Format;
use skerry_model::document::View;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::request::Address;
use skerry_tests::core::Core;
use skerry_tests::edge::Edge;

use crate::world::bundled;

const MACHINES_MAX: usize = 4;
const KEYS: usize = 3;
const TWO_HOURS_MS: u64 = 2 * 60 * 60 * 1000;

/// One event. `who` counts the machines.
#[derive(Debug, Clone)]
enum Event {
    Write {
        who: usize,
        key: usize,
    },
    Push {
        who: usize,
        lose: bool,
    },
    Pull {
        who: usize,
    },
    Restart {
        who: usize,
    },
    /// Another machine starts on a copy of the folder.
    Copy {
        who: usize,
    },
    /// A copy gets a name of its own.
    Enrol {
        who: usize,
    },
    Time,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let who = || 0..MACHINES_MAX;
    let event = prop_oneof![
        6 => (who(), 0..KEYS).prop_map(|(who, key)| Event::Write { who, key }),
        4 => (who(), any::<bool>()).prop_map(|(who, lose)| Event::Push { who, lose }),
        2 => who().prop_map(|who| Event::Pull { who }),
        1 => who().prop_map(|who| Event::Restart { who }),
        2 => who().prop_map(|who| Event::Copy { who }),
        1 => who().prop_map(|who| Event::Enrol { who }),
        1 => Just(Event::Time),
    ];
    proptest::collection::vec(event, 1..40)
}

/// A core, and machines that started with copies of the same folder.
struct World {
    core: Core,
    machines: Vec<Edge>,
    /// How often each document was written.
    written: [usize; KEYS],
}

fn at(key: usize) -> Address {
    Address { collection: "items".parse().unwrap(), key: format!("item-{key}").parse().unwrap() }
}

impl World {
    /// Plays the events, then lets all machines sync with the core. `write` makes the next write to a document.
    fn after(policy: Policy, push_bytes: usize, events: &[Event], write: impl Fn(usize) -> Write) -> Self {
        let mut core = Core::new(2, bundled());
        core.step(&CatalogStep::RaiseFormat(Format::newest()));
        let name = "items".parse().unwrap();
        let text = if policy == Policy::Json { vec!["/body".to_owned()] } else { Vec::new() };
        let is_text = !text.is_empty();
        core.step(&CatalogStep::CreateCollection {
            name,
            policy,
            template: None,
            text,
            settle: false,
            inbox: None,
            local: false,
        });
        for key in (0..KEYS).filter(|_| is_text) {
            let empty = json!({"body": ""}).as_object().cloned().unwrap();
            core.write(&at(key), Write::Put(empty)).unwrap();
        }
        let mut machine = Edge::new("shop", 1, core.now_ms, bundled());
        machine.push_bytes = push_bytes;
        let machines = vec![machine];
        let mut world = Self { core, machines, written: [0; KEYS] };
        world.settle();
        for (number, event) in events.iter().enumerate() {
            world.step(number, event, &write);
        }
        (0..3).for_each(|_| world.settle());
        world
    }

    fn step(&mut self, number: usize, event: &Event, write: impl Fn(usize) -> Write) {
        let Self { core, machines, written } = self;
        let count = machines.len();
        match *event {
            Event::Write { who, key } => {
                machines[who % count].write(&at(key), write(written[key])).unwrap();
                written[key] += 1;
            }
            Event::Push { who, lose } => machines[who % count].push(core, lose, false),
            Event::Pull { who } => {
                machines[who % count].pull(core, false, false);
            }
            Event::Restart { who } => machines[who % count].restart(),
            Event::Copy { who } if count < MACHINES_MAX => {
                let copy = machines[who % count].copy(count as u64 + 1);
                machines.push(copy);
            }
            Event::Copy { .. } => {}
            Event::Enrol { who } => machines[who % count].enrol(&format!("till-{number}")),
            Event::Time => {
                core.now_ms += TWO_HOURS_MS;
                machines.iter().for_each(|machine| machine.pass(TWO_HOURS_MS));
            }
        }
    }

    fn settle(&mut self) {
        self.machines.iter_mut().for_each(|machine| machine.settle(&mut self.core));
    }

    fn stranded(&mut self) -> Vec<String> {
        self.machines.iter_mut().flat_map(Edge::stranded).collect()
    }

    /// A document, as the core and all machines show it.
    fn shown(&mut self, key: usize) -> Vec<Value> {
        let shown = |seen: Option<(View, u32)>| seen.map_or(json!({}), |(view, _)| view.object().unwrap().into());
        let at_core = shown(self.core.view(&at(key)));
        [at_core].into_iter().chain(self.machines.iter_mut().map(|machine| shown(machine.view(&at(key))))).collect()
    }
}

proptest! {
    #[test]
    fn increments_in_copies_of_a_folder_count_once(push_bytes in 1usize..4_000, events in events()) {
        let mut world = World::after(Policy::Counter, push_bytes, &events, |_| Write::Operation(json!({"inc": 1})));
        prop_assert_eq!(world.stranded(), Vec::<String>::new());
        for key in 0..KEYS {
            let counted = world.written[key];
            for shown in world.shown(key) {
                prop_assert_eq!(shown["value"].as_u64().unwrap_or(0), counted as u64, "document {}", key);
            }
        }
    }

    /// Each write inserts its own mark at the start of the text. A write may be stranded if the text has changed too
    /// much.
    #[test]
    fn text_typed_into_copies_of_a_folder_appears_once(push_bytes in 1usize..4_000, events in events()) {
        let mark = |number: usize| format!("<{number}>");
        let write = |number| Write::Operation(json!({"splice": [{"path": "/body", "at": 0, "insert": mark(number)}]}));
        let mut world = World::after(Policy::Json, push_bytes, &events, write);
        let mut left_out = 0;
        for key in 0..KEYS {
            let shown = world.shown(key);
            prop_assert!(shown.windows(2).all(|two| two[0] == two[1]), "document {}: {:?}", key, shown);
            let text = shown[0]["body"].as_str().unwrap_or_default();
            for number in 0..world.written[key] {
                let found = text.matches(&mark(number)).count();
                prop_assert!(found <= 1, "document {} has {} {} times: {}", key, mark(number), found, text);
                left_out += 1 - found;
            }
        }
        prop_assert!(left_out <= world.stranded().len(), "{} are left out, stranded: {:?}", left_out, world.stranded());
    }
}

/// Machines 2 and 3 have the same unsent increment, and machine 2 sends it under another number. Machine 1 has used its first
/// number. The next increment of machine 3 must not build on that of machine 1.
#[test]
fn an_increment_does_not_build_on_another_one_with_the_same_number() {
    let (copy, write) = (|who| Event::Copy { who }, |who| Event::Write { who, key: 0 });
    let push = |who| Event::Push { who, lose: false };
    let events = [copy(0), write(0), copy(1), write(2), copy(2), write(1), push(0), write(3), push(2)];
    let mut world = World::after(Policy::Counter, 308, &events, |_| Write::Operation(json!({"inc": 1})));
    assert_eq!(world.shown(0), vec![json!({"value": 4}); 5]);
}

/// The first increment was written under a former name, and the second under the name of the copy. The original gets a third
/// name, and sends both.
#[test]
fn a_copy_learns_the_verdict_on_a_change_of_a_former_name() {
    let (write, enrol) = (Event::Write { who: 0, key: 0 }, Event::Enrol { who: 0 });
    let events = [write.clone(), enrol.clone(), write, Event::Copy { who: 0 }, enrol];
    let mut world = World::after(Policy::Counter, 4_000, &events, |_| Write::Operation(json!({"inc": 1})));
    assert_eq!(world.stranded(), Vec::<String>::new());
    assert_eq!(world.shown(0), vec![json!({"value": 2}); 3]);
}

/// Another copy has sent the addition under a new number. This copy gets a name of its own before its feed brings the item.
#[test]
fn a_removal_waits_for_the_addition_that_another_copy_has_sent() {
    let mut world = World::after(Policy::Set, 4_000, &[], |_| Write::Delete);
    let (core, original) = (&mut world.core, &mut world.machines[0]);
    let mut sender = original.copy(2);
    sender.write(&at(0), Write::Operation(json!({"add": "rope"}))).unwrap();
    let mut remover = sender.copy(3);
    remover.write(&at(0), Write::Operation(json!({"remove": "rope"}))).unwrap();
    original.write(&at(0), Write::Operation(json!({"add": "sail"}))).unwrap();
    original.settle(core);
    sender.settle(core);
    remover.push(core, false, false);
    remover.enrol("till");
    remover.settle(core);
    assert_eq!(world.shown(0)[0], json!({"items": ["sail"]}));
}

/// An edge patches a document and then replaces it. Both changes are applied again after others have changed the text.
#[test]
fn a_put_after_a_patch_keeps_what_others_have_typed() {
    let mut core = Core::new(1, bundled());
    core.step(&CatalogStep::RaiseFormat(Format::newest()));
    let (name, text) = ("items".parse().unwrap(), vec!["/body".to_owned()]);
    core.step(&CatalogStep::CreateCollection {
        name,
        policy: Policy::Json,
        template: None,
        text,
        settle: false,
        inbox: None,
        local: false,
    });
    let fields = |value: Value| value.as_object().unwrap().clone();
    core.write(&at(0), Write::Put(fields(json!({"body": "one"})))).unwrap();
    let mut edge = Edge::new("shop", 1, core.now_ms, bundled());
    edge.settle(&mut core);
    let mut copy = edge.copy(2);
    copy.write(&at(1), Write::Put(fields(json!({})))).unwrap();
    copy.settle(&mut core);
    core.write(&at(0), Write::Patch(json!({"body": "zero one"}))).unwrap();
    edge.write(&at(0), Write::Patch(json!({"mark": 1}))).unwrap();
    edge.write(&at(0), Write::Put(fields(json!({"body": "one two", "mark": 1})))).unwrap();
    edge.settle(&mut core);
    let document = core.view(&at(0)).unwrap().0.object().unwrap();
    assert_eq!(Value::Object(document), json!({"body": "zero one two", "mark": 1}));
}

/// The reapplied insertions of machine 1 get another order among those of the others. So its last one is merged by content.
#[test]
fn an_insertion_among_reordered_ones_splits_none_of_them() {
    let copy = Event::Copy { who: 0 };
    let write = |who| Event::Write { who, key: 2 };
    let pull = Event::Pull { who: 1 };
    let mut events = vec![copy.clone(), write(0), copy, write(1), write(1), Event::Write { who: 0, key: 0 }];
    events.extend([Event::Push { who: 2, lose: false }, pull.clone(), write(0), pull, write(0), write(1)]);
    let splice = |number| json!({"splice": [{"path": "/body", "at": 0, "insert": format!("<{number}>")}]});
    let mut world = World::after(Policy::Json, 1, &events, |number| Write::Operation(splice(number)));
    assert_eq!(world.stranded(), Vec::<String>::new());
    let text = world.shown(2)[0]["body"].as_str().unwrap().to_owned();
    assert_eq!(Vec::from_iter((0..6).map(|number| text.matches(&format!("<{number}>")).count())), [1; 6], "{text}");
}
