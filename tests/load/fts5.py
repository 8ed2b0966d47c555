"""fts5.py ORDERS WORDS: the searches for two words of search.rs, in SQLite's FTS5 in memory."""

import json
import sqlite3
import sys
import time
from pathlib import Path

database = sqlite3.connect(":memory:")
database.execute("CREATE VIRTUAL TABLE orders USING fts5(text)")
with Path(sys.argv[1]).open(encoding="utf-8") as lines:
    database.executemany("INSERT INTO orders VALUES (?)", ([json.loads(line)["value"]["text"]] for line in lines))
database.commit()
words, began = int(sys.argv[2]), time.perf_counter()
for word in range(words):
    database.execute("SELECT text FROM orders(?) ORDER BY rank LIMIT 20", [f"x{word:08} z{word:08}*"]).fetchall()
print(f"search for two words: FTS5 {words / (time.perf_counter() - began):.2f}/s")
