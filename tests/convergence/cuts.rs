//! An edge that calls its documents complete shows the core at one moment, however small its answers are. In each *round*, the core
//! writes the round's number to one document in each of three shards, at one SCN. So all three must show the same number.

use proptest::prelude::*;
use serde_json::{Value, json};
use skerry_channel::limits::PULL_BYTES_MIN;
use skerry_host::shard::catalog::CatalogStep;
use skerry_model::engine::Write;
use skerry_model::ids::shard_of;
use skerry_model::policy::Policy;
use skerry_model::request::Address;
use skerry_tests::core::Core;
use skerry_tests::edge::Edge;

use crate::world::bundled;

const SHARDS: u16 = 3;
const COLLECTIONS: [(&str, Policy); 3] =
    [("strict", Policy::Strict), ("json", Policy::Json), ("sums", Policy::Counter)];

#[derive(Debug, Clone)]
enum Event {
    /// With a note of this many bytes.
    Round(usize),
    /// A single write of this many bytes.
    Other(u8, usize),
    Pull,
    Crash,
    ForgetVersions,
    ForgetEpochs,
}

fn event() -> impl Strategy<Value = Event> {
    let bytes = || prop_oneof![4 => 0..200_usize, 1 => 2_000..6_000_usize];
    prop_oneof![
        10 => bytes().prop_map(Event::Round),
        8 => (0..20_u8, bytes()).prop_map(|(key, bytes)| Event::Other(key, bytes)),
        6 => Just(Event::Pull),
        1 => Just(Event::Crash),
        1 => Just(Event::ForgetVersions),
        1 => Just(Event::ForgetEpochs),
    ]
}

struct World {
    core: Core,
    edge: Edge,
    accounts: Vec<Address>,
    round: u64,
}

impl World {
    fn new() -> Self {
        let (mut core, mut accounts) = (Core::new(SHARDS, bundled()), Vec::new());
        for (shard, (name, policy)) in (0..).zip(COLLECTIONS) {
            let keys = (0..).map(|number| Address::new(name, &format!("account-{number}")).unwrap());
            accounts.extend(keys.filter(|at| shard_of(&at.collection, &at.key, SHARDS).get() == shard).take(1));
            let (name, text, template, inbox) = (name.parse().unwrap(), Vec::new(), None, None);
            core.step(&CatalogStep::CreateCollection {
                name,
                policy,
                template,
                text,
                settle: false,
                inbox,
                local: false,
            });
        }
        let mut edge = Edge::new("shop", 1, core.now_ms, bundled());
        edge.pull_bytes = u32::try_from(PULL_BYTES_MIN).ok();
        edge.hello(&core);
        Self { core, edge, accounts, round: 0 }
    }

    fn take(&mut self, event: &Event) {
        self.core.now_ms += 1;
        let note = |bytes: usize| json!(format!("{:bytes$}", self.core.now_ms));
        match *event {
            Event::Round(bytes) => {
                self.round += 1;
                let patch = Write::Patch(json!({ "value": self.round, "note": note(bytes) }));
                let writes = [patch.clone(), patch, Write::Operation(json!({ "inc": 1 }))];
                self.accounts.iter().zip(writes).for_each(|(at, write)| self.core.write(at, write).unwrap());
            }
            Event::Other(key, bytes) => {
                let patch = Write::Patch(json!({ "note": note(bytes) }));
                self.core.write(&Address::new("strict", &key.to_string()).unwrap(), patch).unwrap();
            }
            Event::Pull => drop(self.edge.pull(&self.core, false, false)),
            Event::Crash => self.edge.crash(),
            Event::ForgetVersions => {
                self.take(&Event::Round(0));
                self.core.now_ms += 1;
                self.core.forget_versions();
            }
            Event::ForgetEpochs => self.core.forget_epochs(),
        }
    }

    /// The round that the edge shows. `None` unless it is complete.
    #[track_caller]
    fn shown(&mut self) -> Option<u64> {
        let value = |edge: &mut Edge, at| edge.view(at).map(|(view, _)| view.object().unwrap()["value"].clone());
        let values: Vec<_> = self.accounts.iter().map(|at| value(&mut self.edge, at)).collect();
        self.edge.is_complete(&self.accounts[0].collection).then(|| {
            assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
            values[0].as_ref().and_then(Value::as_u64).unwrap_or(0)
        })
    }

    /// Pulls to the end, and returns what the edge has shown after each answer.
    fn catch_up(&mut self) -> Vec<Option<u64>> {
        let mut shown = Vec::new();
        while self.edge.pull(&self.core, false, false) {
            shown.push(self.shown());
        }
        assert_eq!(self.shown(), Some(self.round));
        shown
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_complete_edge_shows_one_round(events in proptest::collection::vec(event(), 1..80)) {
        let mut world = World::new();
        for event in &events {
            world.take(event);
            world.shown();
        }
        world.catch_up();
    }
}

#[test]
fn a_long_backlog_arrives_as_whole_moments() {
    let mut world = World::new();
    world.catch_up();
    (0..20).for_each(|key| [Event::Round(0), Event::Other(key, 1_500)].iter().for_each(|event| world.take(event)));
    let shown: Option<Vec<_>> = world.catch_up().into_iter().collect();
    let shown = shown.expect("no answer has pieces");
    assert!(shown.len() > 5 && shown.is_sorted() && shown[0] < 5, "{shown:?}");
}

#[test]
fn a_transaction_that_does_not_fit_arrives_in_pieces() {
    let mut world = World::new();
    world.catch_up();
    world.take(&Event::Round(5_000));
    assert_eq!(world.catch_up().first(), Some(&None));
}

#[test]
fn a_backlog_from_before_the_history_is_complete_only_at_its_end() {
    let mut world = World::new();
    world.catch_up();
    (0..20).for_each(|key| [Event::Round(0), Event::Other(key, 1_500)].iter().for_each(|event| world.take(event)));
    world.take(&Event::ForgetVersions);
    let shown = world.catch_up();
    assert!(shown.len() > 2 && shown[..shown.len() - 1].iter().all(Option::is_none), "{shown:?}");
}

#[test]
fn an_unsent_change_that_a_copy_of_the_folder_hides_leaves_the_edge_incomplete() {
    let mut world = World::new();
    world.catch_up();
    let (at, mut copy) = (world.accounts[2].clone(), world.edge.copy(2));
    world.edge.write(&at, Write::Operation(json!({ "inc": 1 }))).unwrap();
    copy.write(&at, Write::Operation(json!({ "inc": 10 }))).unwrap();
    copy.settle(&mut world.core);
    let shown = |edge: &mut Edge| {
        (edge.view(&at).unwrap().0.object().unwrap()["value"].clone(), edge.is_complete(&at.collection))
    };
    world.edge.pull(&world.core, false, false);
    assert_eq!(shown(&mut world.edge), (json!(10), false));
    world.edge.settle(&mut world.core);
    assert_eq!(shown(&mut world.edge), (json!(11), true));
}
