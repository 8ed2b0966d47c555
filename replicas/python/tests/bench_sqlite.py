"""bench_sqlite.py CORE_URL FOLDER ORDERS: the Python side of tests/load/sqlite.rs, which explains work and output."""

import json
import sqlite3
import sys
from pathlib import Path
from time import perf_counter

import skerry

ROUNDS = 5
# A prime, so that its multiples reach all orders in a scattered order.
STRIDE = 7_919
CALLS_IN_A_ROUND = {"get": 5_000, "page": 300, "scan": 3, "put": 300, "patch": 300}


class Skerry:
    def __init__(self, edge):
        self.orders = edge.collection("orders")

    def get(self, key, order, number):
        return [self.orders.get(key)["value"]]

    def page(self, key, order, number):
        page = self.orders.find({"shop": order["shop"]}, sort=["-total"], limit=50)
        return [found["value"] for found in page["documents"]]

    def scan(self, key, order, number):
        return [found["value"] for found in self.orders.find({"note": order["note"]})["documents"]]

    def put(self, key, order, number):
        self.orders.put(f"new{number:07}", order)

    def patch(self, key, order, number):
        self.orders.patch(key, {"total": number})


class Sqlite:
    def __init__(self, path, orders):
        self.connection = sqlite3.connect(path, isolation_level=None)
        self.connection.executescript("""
            PRAGMA journal_mode = wal;
            PRAGMA synchronous = full;
            CREATE TABLE orders (key PRIMARY KEY, value) WITHOUT ROWID;
            CREATE INDEX by_shop ON orders (value ->> 'shop', value ->> 'total');
            BEGIN;""")
        rows = ((key, json.dumps(order)) for key, order in orders)
        self.connection.executemany("INSERT INTO orders VALUES (?, ?)", rows)
        self.connection.execute("COMMIT")

    def select(self, condition, parameter):
        rows = self.connection.execute("SELECT value FROM orders WHERE " + condition, [parameter])
        return [json.loads(value) for (value,) in rows]

    def get(self, key, order, number):
        return self.select("key = ?", key)

    def page(self, key, order, number):
        return self.select("value ->> 'shop' = ? ORDER BY value ->> 'total' DESC LIMIT 50", order["shop"])

    def scan(self, key, order, number):
        return self.select("value ->> 'note' = ?", order["note"])

    def put(self, key, order, number):
        self.connection.execute("INSERT INTO orders VALUES (?, ?)", [f"new{number:07}", json.dumps(order)])

    def patch(self, key, order, number):
        sql = "UPDATE orders SET value = json_set(value, '$.total', ?) WHERE key = ?"
        self.connection.execute(sql, [number, key])


def microseconds(operation, orders, numbers):
    calls = [(*orders[number * STRIDE % len(orders)], number) for number in numbers]
    began = perf_counter()
    for key, order, number in calls:
        operation(key, order, number)
    return (perf_counter() - began) * 1e6 / len(calls)


def compare(sides, orders, calls):
    ours, theirs = (operation(*orders[0], 0) for operation in sides)
    assert ours == theirs
    rounds = [range(number * calls, (number + 1) * calls) for number in range(1, ROUNDS + 1)]
    return [[microseconds(operation, orders, numbers) for operation in sides] for numbers in rounds]


def main(core, folder, orders_path):
    lines = map(json.loads, Path(orders_path).read_text(encoding="utf-8").splitlines())
    orders = [(line["key"], line["value"]) for line in lines]
    sqlite = Sqlite(Path(folder, "sqlite"), orders)
    results = {"version": sqlite3.sqlite_version}
    with skerry.open(Path(folder, "edge"), cores=[core]) as edge:
        edge.sync()
        edge.set_online(False)
        for name, calls in CALLS_IN_A_ROUND.items():
            results[name] = compare([getattr(side, name) for side in (Skerry(edge), sqlite)], orders, calls)
    print(json.dumps(results))


main(*sys.argv[1:])
