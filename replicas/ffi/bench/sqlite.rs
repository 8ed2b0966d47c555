//! `skerry-ffi-sqlite CORE_URL FOLDER ORDERS`: the Rust side of `tests/load/sqlite.rs`, which explains the work and the output.

use std::error::Error;
use std::hint::black_box;
use std::path::Path;
use std::time::Instant;

use rusqlite::{Connection, Params};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use skerry_edge::blocking::Edge;
use skerry_edge::{Address, CoreTrust, EdgeOptions, Find, Write};

const ROUNDS: usize = 5;
/// A prime, so that its multiples reach all orders in a scattered order.
const STRIDE: usize = 7_919;
const SCHEMA: &str = "
    PRAGMA journal_mode = wal;
    PRAGMA synchronous = full;
    CREATE TABLE orders (key PRIMARY KEY, value) WITHOUT ROWID;
    CREATE INDEX by_shop ON orders (value ->> 'shop', value ->> 'total');";

type Done<T> = Result<T, Box<dyn Error>>;
type Document = Map<String, Value>;

#[derive(Deserialize)]
struct Order {
    key: String,
    value: Document,
}

/// Each method gives the documents that it has read, or none after a write.
trait Database {
    fn get(&self, order: &Order) -> Done<Vec<Document>>;
    fn page(&self, order: &Order) -> Done<Vec<Document>>;
    fn scan(&self, order: &Order) -> Done<Vec<Document>>;
    fn put(&self, key: &str, order: &Order) -> Done<Vec<Document>>;
    fn patch(&self, order: &Order, total: usize) -> Done<Vec<Document>>;
}

/// Gets an order, and a number that no other call has.
type Operation = fn(&dyn Database, &Order, usize) -> Done<Vec<Document>>;

/// Each with the number of its calls in a round.
const OPERATIONS: [(&str, usize, Operation); 5] = [
    ("get", 5_000, |database, order, _| database.get(order)),
    ("page", 300, |database, order, _| database.page(order)),
    ("scan", 3, |database, order, _| database.scan(order)),
    ("put", 300, |database, order, number| database.put(&format!("new{number:07}"), order)),
    ("patch", 300, |database, order, number| database.patch(order, number)),
];

#[expect(clippy::print_stdout, reason = "the result")]
fn main() -> Done<()> {
    let arguments: Vec<_> = std::env::args().collect();
    let [_, core, folder, orders] = &arguments[..] else { return Err("name a core, a folder and the orders".into()) };
    let lines = std::fs::read_to_string(orders)?;
    let orders = lines.lines().map(serde_json::from_str).collect::<Result<Vec<Order>, _>>()?;
    let sqlite = open_sqlite(Path::new(folder), &orders)?;
    let edge = open_edge(core, Path::new(folder))?;
    let mut results = json!({ "version": rusqlite::version() });
    for (name, calls, operation) in OPERATIONS {
        let call =
            |database: &dyn Database, number| operation(database, &orders[number * STRIDE % orders.len()], number);
        if call(&edge, 0)? != call(&sqlite, 0)? {
            return Err(format!("the results of {name} differ").into());
        }
        let mut rounds = Vec::new();
        for round in 1..=ROUNDS {
            let micros = |database: &dyn Database| -> Done<f64> {
                let began = Instant::now();
                for number in round * calls..(round + 1) * calls {
                    black_box(call(database, number)?);
                }
                Ok(began.elapsed().as_secs_f64() * 1e6 / calls as f64)
            };
            rounds.push([micros(&edge)?, micros(&sqlite)?]);
        }
        results[name] = json!(rounds);
    }
    println!("{results}");
    Ok(edge.close()?)
}

fn open_edge(core: &str, folder: &Path) -> Done<Edge> {
    let edge = Edge::open(EdgeOptions {
        replica: format!("sqlite-{}", std::process::id()).parse()?,
        cores: vec![core.to_owned()],
        data: folder.join("edge"),
        subscription: None,
        trust: CoreTrust::default(),
    })?;
    edge.sync_now()?;
    edge.inner().set_online(false);
    Ok(edge)
}

fn open_sqlite(folder: &Path, orders: &[Order]) -> Done<Connection> {
    let sqlite = Connection::open(folder.join("sqlite"))?;
    sqlite.execute_batch(SCHEMA)?;
    sqlite.execute_batch("BEGIN")?;
    for order in orders {
        sqlite.put(&order.key, order)?;
    }
    sqlite.execute_batch("COMMIT")?;
    Ok(sqlite)
}

impl Database for Edge {
    fn get(&self, order: &Order) -> Done<Vec<Document>> {
        Ok(vec![Self::get(self, Address::new("orders", &order.key)?)?.view.object()?])
    }

    fn page(&self, order: &Order) -> Done<Vec<Document>> {
        find(self, Find::matching(json!({ "shop": order.value["shop"] })).sort(["-total"]).limit(50))
    }

    fn scan(&self, order: &Order) -> Done<Vec<Document>> {
        find(self, Find::matching(json!({ "note": order.value["note"] })))
    }

    fn put(&self, key: &str, order: &Order) -> Done<Vec<Document>> {
        self.write(Address::new("orders", key)?, Write::Put(order.value.clone()))?;
        Ok(Vec::new())
    }

    fn patch(&self, order: &Order, total: usize) -> Done<Vec<Document>> {
        self.write(Address::new("orders", &order.key)?, Write::Patch(json!({ "total": total })))?;
        Ok(Vec::new())
    }
}

fn find(edge: &Edge, find: Find) -> Done<Vec<Document>> {
    edge.find("orders".parse()?, find)?.documents.iter().map(|found| Ok(found.view.object()?)).collect()
}

impl Database for Connection {
    fn get(&self, order: &Order) -> Done<Vec<Document>> {
        execute(self, "SELECT value FROM orders WHERE key = ?", [&order.key])
    }

    fn page(&self, order: &Order) -> Done<Vec<Document>> {
        let sql = "SELECT value FROM orders WHERE value ->> 'shop' = ? ORDER BY value ->> 'total' DESC LIMIT 50";
        execute(self, sql, [order.value["shop"].as_str()])
    }

    fn scan(&self, order: &Order) -> Done<Vec<Document>> {
        execute(self, "SELECT value FROM orders WHERE value ->> 'note' = ?", [order.value["note"].as_str()])
    }

    fn put(&self, key: &str, order: &Order) -> Done<Vec<Document>> {
        execute(self, "INSERT INTO orders VALUES (?, ?)", (key, serde_json::to_string(&order.value)?))
    }

    fn patch(&self, order: &Order, total: usize) -> Done<Vec<Document>> {
        let sql = "UPDATE orders SET value = json_set(value, '$.total', ?) WHERE key = ?";
        execute(self, sql, (i64::try_from(total)?, &order.key))
    }
}

fn execute(sqlite: &Connection, sql: &str, parameters: impl Params) -> Done<Vec<Document>> {
    let mut statement = sqlite.prepare_cached(sql)?;
    let documents = statement.query_and_then(parameters, |row| Ok(serde_json::from_str(row.get_ref(0)?.as_str()?)?))?;
    documents.collect()
}
