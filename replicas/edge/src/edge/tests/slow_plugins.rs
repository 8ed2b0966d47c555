//! A plugin blocks until the test releases it. Meanwhile other collections must take writes.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Condvar;
use serde_json::{Map, Value};
use skerry_model::env::{SystemClock, SystemRandom};
use skerry_model::policy::{
    Choice, Conflict, ConflictSet, MergePolicy, OperationContext, PluginError, Policy, Resolution, Resolver, Wants,
    World as PluginWorld,
};
use skerry_model::transaction::{Action, Transaction};

use super::*;
use crate::replica::Resolvers;
use crate::scheduler::is_dry_run;
use crate::wire::{HttpWire, NativeClient};

const LONG: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Gate {
    is_closed: Mutex<bool>,
    opened: Condvar,
    waiting: AtomicUsize,
}

impl Gate {
    fn pass(&self) {
        let mut is_closed = self.is_closed.lock();
        if *is_closed {
            self.waiting.fetch_add(1, Ordering::Relaxed);
            assert!(!self.opened.wait_while_for(&mut is_closed, |is_closed| *is_closed, LONG).timed_out());
            self.waiting.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn set_closed(&self, is_closed: bool) {
        *self.is_closed.lock() = is_closed;
        self.opened.notify_all();
    }

    async fn is_reached(&self) {
        until("a call of the plugin", async || self.waiting.load(Ordering::Relaxed) > 0).await;
    }
}

/// As a resolver it adds up concurrent values. As a merge policy it lists each operation with its number and time.
#[derive(Default)]
struct Plugin {
    name: &'static str,
    wants: Wants,
    compiler: Gate,
    calls: Gate,
}

impl Plugin {
    fn version(&self) -> PluginDigest {
        PluginDigest::of(self.name.as_bytes())
    }

    fn run(&self) {
        assert!(is_dry_run(), "a step on the real replica has called a plugin");
        self.calls.pass();
    }
}

impl Resolver for Plugin {
    fn digest(&self) -> PluginDigest {
        self.version()
    }

    fn wants(&self) -> &Wants {
        &self.wants
    }

    fn resolve(&self, set: &ConflictSet) -> Result<Resolution, PluginError> {
        self.run();
        let sum = |conflict: &Conflict| conflict.candidates.iter().filter_map(|it| it.value.as_u64()).sum::<u64>();
        let choices = set.conflicts.iter().map(|conflict| Choice::Value(json!(sum(conflict)))).collect();
        Ok(Resolution { choices, notes: Vec::new() })
    }
}

impl MergePolicy for Plugin {
    fn digest(&self) -> Option<PluginDigest> {
        Some(self.version())
    }

    fn state_version(&self) -> u32 {
        1
    }

    fn empty(&self) -> Result<Bytes, PluginError> {
        Ok(Bytes::from_static(b"[]"))
    }

    fn apply(&self, state: &Bytes, operation: &Value, context: &OperationContext<'_>) -> Result<Bytes, PluginError> {
        self.run();
        let mut list: Vec<Value> = serde_json::from_slice(state).unwrap();
        list.push(json!([operation, context.sequence, context.time_ms]));
        Ok(serde_json::to_vec(&list).unwrap().into())
    }

    fn merge(&self, a: &Bytes, b: &Bytes) -> Result<Bytes, PluginError> {
        self.run();
        Ok(if a.len() > b.len() { a.clone() } else { b.clone() })
    }

    fn view(&self, state: &Bytes) -> Result<Map<String, Value>, PluginError> {
        self.run();
        Ok(object(json!({"list": serde_json::from_slice::<Value>(state).unwrap()})))
    }

    fn migrate(&self, _: u32, state: &Bytes) -> Result<Bytes, PluginError> {
        Ok(state.clone())
    }
}

struct Plugins([Arc<Plugin>; 3]);

impl Plugins {
    fn compile(&self, digest: PluginDigest) -> Arc<Plugin> {
        let plugin = self.0.iter().find(|plugin| plugin.version() == digest).unwrap();
        plugin.compiler.pass();
        Arc::clone(plugin)
    }
}

impl Resolvers for Plugins {
    fn resolver(&self, digest: PluginDigest, _: &dyn Fn() -> Option<Bytes>) -> Result<Arc<dyn Resolver>, String> {
        Ok(self.compile(digest))
    }

    fn merge_policy(
        &self,
        digest: PluginDigest,
        _: &dyn Fn() -> Option<Bytes>,
    ) -> Result<Arc<dyn MergePolicy>, String> {
        Ok(self.compile(digest))
    }
}

/// An edge that syncs only when the test asks. `items` has the resolver `sum`, `lists` and `quick` have merge policies, and
/// `notes` has no plugin.
struct Shop {
    core: SharedCore,
    edge: Edge,
    sum: Arc<Plugin>,
    lists: Arc<Plugin>,
}

impl Shop {
    async fn open() -> Self {
        let plugins = ["sum", "lists", "quick"].map(|name| Arc::new(Plugin { name, ..Plugin::default() }));
        let [sum, lists, quick] = plugins.clone();
        let mut core = Core::new(1);
        core.set_collection(1, "items", "plugin:sum".parse().unwrap(), Some(sum.version()));
        core.set_collection(3, "notes", Policy::Lww, None);
        for (id, plugin) in [(4, &lists), (5, &quick)] {
            core.set_collection(id, plugin.name, "plugin:list".parse().unwrap(), Some(plugin.version()));
            core.catalog.collections.last_mut().unwrap().world = Some(PluginWorld::MergePolicy);
        }
        core.write("rope", &Write::Put(object(json!({"n": 1}))));
        let core = Arc::new(Mutex::new(core));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cores = vec![format!("http://{}", listener.local_addr().unwrap())];
        let router = axum::Router::new().route("/v1/sync", post(answer)).with_state(core.clone());
        spawn(async { axum::serve(listener, router).await.unwrap() });
        let disk = Disk::new(0);
        let replica = replica::Options {
            replica: "shop".parse().unwrap(),
            core: cores[0].clone(),
            subscription: None,
            database: Arc::new(disk.log()),
            clock: Arc::new(SystemClock),
            random: Arc::new(SystemRandom),
            resolvers: Arc::new(Plugins(plugins)),
        };
        let wire = Arc::new(HttpWire::new(NativeClient::new(&cores, &CoreTrust::default(), 0).unwrap()));
        let disk = Arc::new(DiskMonitor::new(Arc::new(disk)));
        let edge = Edge::assemble(Parts { replica, cores, wire, runs: RunsOn::InThread, disk }).unwrap();
        edge.set_online(false);
        edge.exchange.everything(false).await.unwrap();
        Self { core, edge, sum, lists }
    }

    /// The next pull brings a conflict.
    async fn write_on_both_sides(&self) {
        self.patch(json!({"n": 20})).await;
        self.core.lock().write("rope", &Write::Patch(json!({"n": 300})));
    }

    async fn patch(&self, patch: Value) {
        self.edge.write(at("rope"), Write::Patch(patch)).await.unwrap();
    }

    async fn pull(&self) {
        self.edge.exchange.pull(0).await.unwrap();
    }

    async fn append(&self, at: &str, number: u64) {
        self.edge.write(at.parse().unwrap(), Write::Operation(json!(number))).await.unwrap();
    }

    async fn view(&self, at: &str) -> Value {
        self.edge.get(at.parse().unwrap()).await.unwrap().view.object().unwrap().into()
    }

    /// Writes to other collections while `slow` waits at all these gates.
    async fn write_beside(&self, gates: &[&Gate], slow: impl Future) {
        gates.iter().for_each(|gate| gate.set_closed(true));
        let others = async {
            for gate in gates {
                gate.is_reached().await;
            }
            for number in 0..3 {
                self.edge.write("notes/a".parse().unwrap(), Write::Put(object(json!({"n": number})))).await.unwrap();
                self.append("quick/a", number).await;
            }
            assert!(gates.iter().all(|gate| gate.waiting.load(Ordering::Relaxed) > 0));
            gates.iter().for_each(|gate| gate.set_closed(false));
        };
        tokio::join!(slow, others);
    }
}

#[tokio::test]
async fn others_write_while_two_plugins_evaluate_writes() {
    let shop = Shop::open().await;
    shop.write_on_both_sides().await;
    shop.pull().await;
    let appends = futures::future::join_all((0..20).map(|number| shop.append("lists/a", number)));
    let slow = async { tokio::join!(appends, shop.patch(json!({"z": 1})), shop.edge.conflicts(at("rope"))) };
    shop.write_beside(&[&shop.sum.calls, &shop.lists.calls], slow).await;
    assert_eq!(shop.view("items/rope").await, json!({"n": 320, "z": 1}));
    shop.append("lists/a", 20).await;
    let list: Vec<[u64; 3]> = serde_json::from_value(shop.view("lists/a").await["list"].take()).unwrap();
    assert!(list.iter().map(|[operation, ..]| *operation).eq(0..=20), "{list:?}");
    assert!(list.is_sorted_by(|a, b| a[1] < b[1] && a[2] <= b[2]), "{list:?}");
}

#[tokio::test]
async fn others_write_while_a_plugin_compiles() {
    let shop = Shop::open().await;
    shop.write_beside(&[&shop.sum.compiler], shop.patch(json!({"n": 2}))).await;
    assert_eq!(shop.view("items/rope").await, json!({"n": 2}));
}

/// A write to the document outdates the first dry run.
#[tokio::test]
async fn others_write_while_a_pulled_document_is_installed() {
    let shop = Shop::open().await;
    shop.write_on_both_sides().await;
    shop.sum.calls.set_closed(true);
    let meanwhile = async {
        shop.sum.calls.is_reached().await;
        shop.patch(json!({"n": 40})).await;
        shop.write_beside(&[&shop.sum.calls], async {}).await;
    };
    tokio::join!(shop.pull(), meanwhile);
    assert_eq!(shop.view("items/rope").await, json!({"n": 340}));
}

#[tokio::test]
async fn others_write_while_views_are_computed_for_a_new_plugin() {
    let shop = Shop::open().await;
    shop.core.lock().set_collection(1, "items", Policy::Lww, None);
    shop.pull().await;
    shop.write_on_both_sides().await;
    shop.pull().await;
    shop.core.lock().set_collection(1, "items", "plugin:sum".parse().unwrap(), Some(shop.sum.version()));
    shop.write_beside(&[&shop.sum.calls], shop.pull()).await;
    until("the new view", async || shop.view("items/rope").await == json!({"n": 320})).await;
}

#[tokio::test]
async fn closing_stores_a_write_that_waits_for_its_plugin() {
    let shop = Shop::open().await;
    shop.lists.calls.set_closed(true);
    let close = async {
        shop.lists.calls.is_reached().await;
        tokio::join!(biased; shop.edge.close(), async { shop.lists.calls.set_closed(false) }).0.unwrap();
    };
    tokio::join!(shop.append("lists/a", 1), close);
    assert_eq!(shop.edge.status().unsent, 1);
}

#[tokio::test]
async fn others_write_while_a_transaction_waits_for_its_plugins() {
    let shop = Shop::open().await;
    shop.write_on_both_sides().await;
    shop.pull().await;
    let appends = (0..100).map(|number| (format!("lists/{number}").parse().unwrap(), Write::Operation(json!(number))));
    let writes = appends.chain([(at("rope"), Write::Patch(json!({"z": 1})))]);
    let transaction = Transaction::new(writes.map(|(at, write)| (at, Action::Write(write.into()))).collect()).unwrap();
    shop.lists.calls.set_closed(true);
    let meanwhile = async {
        shop.lists.calls.is_reached().await;
        shop.write_beside(&[&shop.lists.calls], shop.append("lists/7", 100)).await;
    };
    tokio::join!(shop.edge.transact(transaction, None), Box::pin(meanwhile)).0.unwrap();
    assert_eq!(shop.view("items/rope").await, json!({"n": 320, "z": 1}));
    let [first, second]: [[u64; 3]; 2] = serde_json::from_value(shop.view("lists/7").await["list"].take()).unwrap();
    assert!((first[0], second[0]) == (7, 100) && first[1] < second[1], "{first:?} {second:?}");
}

/// A step of a closed connection must not run after the steps of the next connection.
#[tokio::test]
async fn a_step_of_the_sync_is_dropped_with_its_caller() {
    let shop = Shop::open().await;
    shop.write_on_both_sides().await;
    shop.sum.calls.set_closed(true);
    tokio::select! {
        () = shop.pull() => panic!("the pull has not waited for the plugin"),
        () = shop.sum.calls.is_reached() => {}
    }
    shop.sum.calls.set_closed(false);
    shop.edge.exchange.scheduler.sync(None, (), |_, ()| Ok(())).await.unwrap();
    assert_eq!(shop.view("items/rope").await, json!({"n": 20}));
    shop.pull().await;
    assert_eq!(shop.view("items/rope").await, json!({"n": 320}));
}

/// Whether the real run of a step is on another thread than the owner's. It is not while the owner has other work.
fn is_borrowed() -> bool {
    !is_dry_run() && std::thread::current().name() != Some("skerry-edge")
}

#[tokio::test]
async fn a_step_with_a_plugin_borrows_the_idle_replica() {
    let shop = Shop::open().await;
    let step = async || shop.edge.exchange.scheduler.answer(at("rope"), |_, _| Ok(is_borrowed())).await.unwrap();
    until("a step without the owner", step).await;
}

#[tokio::test]
async fn a_panic_in_a_borrowed_replica_stops_the_edge() {
    let shop = Shop::open().await;
    let panic = |_: &mut Replica, _: &Address| {
        assert!(!is_borrowed(), "this test panics on purpose");
        Ok(())
    };
    until("the panic", async || shop.edge.exchange.scheduler.answer(at("rope"), panic).await.is_err()).await;
    shop.edge.write("notes/a".parse().unwrap(), Write::Put(object(json!({"n": 1})))).await.unwrap_err();
    assert_eq!(shop.edge.close().await.unwrap_err().to_string(), "the edge has stopped: its owner panicked");
}
