//! Tills sell one article under `stock`, in any order of sales, syncs, crashes, copies of folders and epochs. A ledger
//! beside them has the right stock.

use std::sync::Arc;

use proptest::prelude::*;
use serde_json::{Value, json};
use skerry_edge::replica::Resolvers;
use skerry_host::shard::catalog::{CatalogStep, PluginVersion};
use skerry_host::shard::format::Format;
use skerry_model::PluginDigest;
use skerry_model::document::View;
use skerry_model::engine::Write;
use skerry_model::policy::World;
use skerry_model::request::{Address, ETag};
use skerry_runtime::standard;
use skerry_tests::core::Core;
use skerry_tests::edge::Edge;
use skerry_tests::tills::RELEASED_STOCK;

use crate::world::{WithoutPlugins, bundled};

const TILLS_MAX: usize = 5;

#[derive(Debug, Clone)]
enum Event {
    Sell {
        who: usize,
        count: i64,
        by_put: bool,
    },
    SellAtCore,
    /// A client of the core sells on the version that it read the last time, and reads again.
    SellOnBase,
    Push {
        who: usize,
        lose: bool,
    },
    Pull {
        who: usize,
    },
    Crash {
        who: usize,
    },
    Copy {
        who: usize,
    },
    Epoch,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let who = || 0..TILLS_MAX;
    let event = prop_oneof![
        12 => (who(), 1..4_i64, any::<bool>()).prop_map(|(who, count, by_put)| Event::Sell { who, count, by_put }),
        2 => Just(Event::SellAtCore),
        2 => Just(Event::SellOnBase),
        8 => (who(), proptest::bool::weighted(0.2)).prop_map(|(who, lose)| Event::Push { who, lose }),
        8 => who().prop_map(|who| Event::Pull { who }),
        1 => who().prop_map(|who| Event::Crash { who }),
        1 => who().prop_map(|who| Event::Copy { who }),
        1 => Just(Event::Epoch),
    ];
    proptest::collection::vec(event, 1..50)
}

fn lantern() -> Address {
    Address::new("items", "lantern").unwrap()
}

fn fields(read: Option<(View, u32)>) -> Value {
    read.unwrap().0.object().unwrap().into()
}

fn net(item: &Value) -> i64 {
    item["remaining"].as_i64().unwrap() - item["oversold"].as_i64().unwrap_or(0)
}

fn sale(mut item: Value, count: i64, by_put: bool) -> Write {
    item["remaining"] = json!(item["remaining"].as_i64().unwrap() - count);
    match by_put {
        true => Write::Put(item.as_object().unwrap().clone()),
        false => Write::Patch(json!({"remaining": item["remaining"]})),
    }
}

struct Shop {
    core: Core,
    tills: Vec<Edge>,
    read: (Option<ETag>, Value),
    /// The ledger.
    right: i64,
}

impl Shop {
    /// Three tills, of which the last ones have no plugins.
    fn open(component: &[u8], first: i64, settle: bool, without_plugins: u64) -> Self {
        let mut core = Core::new(1, bundled());
        core.step(&CatalogStep::RaiseFormat(Format::newest()));
        let (digest, bytes) = (PluginDigest::of(component), component.len() as u64);
        let version = PluginVersion { digest, bytes, state_version: 0, profile: "1".to_owned(), failed: false };
        core.step(&CatalogStep::ActivatePlugin { name: "stock".parse().unwrap(), world: World::Resolver, version });
        let (name, policy, text) = (lantern().collection, "plugin:stock".parse().unwrap(), Vec::new());
        core.step(&CatalogStep::CreateCollection {
            name,
            policy,
            template: None,
            text,
            settle,
            inbox: None,
            local: false,
        });
        core.write(&lantern(), Write::Patch(json!({"remaining": first}))).unwrap();
        let till = |number: u64| {
            let plugins: Arc<dyn Resolvers> =
                if number + without_plugins < 3 { bundled() } else { Arc::new(WithoutPlugins) };
            Edge::new(&format!("till-{number}"), number + 1, core.now_ms, plugins)
        };
        let (tills, read) = ((0..3).map(till).collect(), (core.etag(&lantern()), fields(core.view(&lantern()))));
        let mut shop = Self { core, tills, read, right: first };
        shop.check();
        shop
    }

    fn play(&mut self, event: &Event) {
        let Self { core, tills, read, right } = self;
        let (at, count_of_tills) = (lantern(), tills.len());
        core.now_ms += 1;
        match *event {
            Event::Sell { who, count, by_put } => {
                let till = &mut tills[who % count_of_tills];
                let seen = fields(till.view(&at));
                till.write(&at, sale(seen, count, by_put)).unwrap();
                *right -= count;
            }
            Event::SellAtCore => {
                core.write(&at, sale(fields(core.view(&at)), 1, false)).unwrap();
                *right -= 1;
            }
            Event::SellOnBase => {
                core.write_on(&at, sale(read.1.take(), 1, true), read.0.take()).unwrap();
                *read = (core.etag(&at), fields(core.view(&at)));
                *right -= 1;
            }
            Event::Push { who, lose } => tills[who % count_of_tills].push(core, lose, false),
            Event::Pull { who } => drop(tills[who % count_of_tills].pull(core, false, false)),
            Event::Crash { who } => tills[who % count_of_tills].crash(),
            Event::Copy { who } if count_of_tills < TILLS_MAX => {
                tills.push(tills[who % count_of_tills].copy(count_of_tills as u64 + 1));
            }
            Event::Copy { .. } => {}
            Event::Epoch => {
                let before = core.epoch(&at);
                let begins = (0..200).any(|round| {
                    core.write(&at, Write::Patch(json!({"noise": round}))).unwrap();
                    core.epoch(&at) != before
                });
                assert!(begins, "no new epoch begins");
            }
        }
    }

    /// Syncs all tills, and compares each replica with the ledger.
    #[track_caller]
    fn check(&mut self) {
        for _ in 0..3 {
            self.tills.iter_mut().for_each(|till| till.settle(&mut self.core));
        }
        for till in &mut self.tills {
            assert_eq!((net(&fields(till.view(&lantern()))), till.stranded()), (self.right, Vec::new()));
        }
        assert_eq!(net(&fields(self.core.view(&lantern()))), self.right);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 4, ..ProptestConfig::default() })]

    #[test]
    fn the_released_component_is_exact_while_stock_lasts(events in events(), settle: bool, without_plugins in 0..3_u64) {
        let mut shop = Shop::open(RELEASED_STOCK, 1_000, settle, without_plugins);
        events.iter().for_each(|event| shop.play(event));
        shop.check();
    }

    #[test]
    fn the_bundled_component_is_exact_below_zero(events in events(), settle: bool, without_plugins in 0..3_u64) {
        let mut shop = Shop::open(standard::STOCK.component, 5, settle, without_plugins);
        events.iter().for_each(|event| shop.play(event));
        shop.check();
    }
}

/// Two tills share a sale that the third one has not seen. The third one pulls before it pushes.
#[test]
fn a_provisional_view_counts_a_shared_sale_once() {
    for component in [RELEASED_STOCK, standard::STOCK.component] {
        let mut shop = Shop::open(component, 100, false, 0);
        let (sell, push) = (|who| Event::Sell { who, count: 1, by_put: false }, |who| Event::Push { who, lose: false });
        let pull = |who| Event::Pull { who };
        for event in [sell(0), push(0), pull(1), sell(0), sell(1), sell(2), push(0), push(1), pull(2)] {
            shop.play(&event);
        }
        assert_eq!(net(&fields(shop.tills[2].view(&lantern()))), 96);
        shop.check();
    }
}
