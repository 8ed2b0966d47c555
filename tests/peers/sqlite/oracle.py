"""Answers queries with SQLite."""

import json
import re
import sqlite3
from fractions import Fraction
from typing import Any

from data import Dataset
from words import TOKENIZER, respelled, stored_words, terms, text_of

PERIODS = {"day": "%Y-%m-%d", "month": "%Y-%m", "year": "%Y"}
RANGES = {"$gt": ">", "$gte": ">=", "$lt": "<", "$lte": "<="}


def quoted(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def encoded(text: str | None) -> Any:
    """JSON as a value of SQL. Objects and booleans become blobs, which sort after strings."""
    value = json.loads(text or "null")
    rank = {dict: "1", bool: "2"}.get(type(value))
    return (rank + json.dumps(value)).encode() if rank else value


def decoded(value: Any) -> Any:
    return json.loads(value[1:]) if isinstance(value, bytes) else value


def kind(value: Any) -> str:
    names = {int: "number", float: "number", str: "string", bool: "boolean", dict: "object"}
    return names.get(type(decoded(value)), "null")


class Sum:
    def __init__(self) -> None:
        self.total, self.count = Fraction(), 0

    def step(self, number: float) -> None:
        self.total += Fraction(repr(number))
        self.count += 1

    def finalize(self) -> float:
        return float(self.total)


class Mean(Sum):
    def finalize(self) -> float:
        return float(self.total / self.count)


def expression(path: str, offset: str = "+00:00") -> str:
    if call := re.fullmatch(r"\$(\w+)\((.+)\)", path):
        value = expression(call[2])
        if call[1] == "folded":
            return f"folded({value})"
        shift = f"iif({value} GLOB '*T*[Z+-]*', '{offset}', '+00:00')"
        return f"iif(kind({value}) = 'string', strftime('{PERIODS[call[1]]}', {value}, {shift}), NULL)"
    if "[]" in path:  # from the columns of json_each
        return f"encoded(iif(type = 'object', value, json_quote(atom)) -> '${path.partition('[]')[2]}')"
    return f"encoded(body -> '$.{path}')"


def comparison(value: str, operator: str, operand: Any) -> str:
    if operator == "$in":
        return " OR ".join(comparison(value, "$eq", item) for item in operand)
    other = f"encoded({quoted(json.dumps(operand))})"
    if operator in RANGES:
        return f"kind({value}) = kind({other}) AND {value} {RANGES[operator]} {other}"
    return f"{value} {'IS' if operator == '$eq' else 'IS NOT'} {other}"


def direction(field: str) -> str:
    return " DESC" if field.startswith("-") else ""


class Tokenizer:
    """Lets FTS5 fold one word."""

    def __init__(self) -> None:
        self.db = sqlite3.connect(":memory:")
        self.db.execute(f'CREATE VIRTUAL TABLE texts USING fts5(text, tokenize="{TOKENIZER}")')
        self.db.execute("CREATE VIRTUAL TABLE words USING fts5vocab(texts, instance)")

    def fold(self, word: str) -> str:
        self.db.execute("INSERT INTO texts VALUES (?)", [word])
        [(folded,)] = self.db.execute("SELECT term FROM words")
        self.db.rollback()
        return folded


class Oracle:
    def __init__(self, data: Dataset) -> None:
        self.fold = Tokenizer().fold
        # The empty path is the whole document.
        self.columns = {path: f"c{number}" for number, path in enumerate(["", *data.texts])}
        columns = ", ".join(self.columns.values())
        self.db = sqlite3.connect(":memory:")
        self.db.create_function("encoded", 1, encoded, deterministic=True)
        self.db.create_function("kind", 1, kind, deterministic=True)
        self.db.create_function("folded", 1, lambda word: word and self.fold(respelled(word)))
        self.db.create_aggregate("sum", 1, Sum)
        self.db.create_aggregate("avg", 1, Mean)
        self.db.executescript(f"""
            CREATE TABLE documents (number INTEGER PRIMARY KEY, name, body);
            CREATE VIRTUAL TABLE texts USING fts5({columns}, tokenize="{TOKENIZER}");
            CREATE VIRTUAL TABLE instances USING fts5vocab(texts, instance);""")
        for number, (key, document) in enumerate(data.documents.items()):
            texts = [stored_words(key if path == "$key" else text_of(document, path)) for path in self.columns]
            self.db.execute("INSERT INTO documents VALUES (?, ?, ?)", [number, key, json.dumps(document)])
            self.db.execute(f"INSERT INTO texts (rowid, {columns}) VALUES (?{', ?' * len(texts)})", [number, *texts])
        self.db.executescript("""
            CREATE TABLE words (term TEXT, doc INTEGER, col TEXT);
            INSERT INTO words SELECT term, doc, col FROM instances;
            CREATE INDEX by_doc ON words (doc, term);
            CREATE INDEX by_term ON words (term);""")

    def is_word(self, patterns: list[str], fields: list[str]) -> str:
        columns = ", ".join(quoted(self.columns[field]) for field in fields)
        return f"col IN ({columns}) AND ({' OR '.join(f'term GLOB {quoted(pattern)}' for pattern in patterns)})"

    def match(self, text: str, fields: list[str]) -> str:
        found = [f"number IN (SELECT doc FROM words WHERE {self.is_word(it, fields)})" for it in terms(text, self.fold)]
        return " AND ".join(found) or ("FALSE" if text.strip() else "TRUE")

    def where(self, conditions: dict) -> str:
        parts = ["TRUE"]
        for name, condition in conditions.items():
            if name == "$search":
                parts.append(self.match(condition["text"], condition.get("fields", [""])))
            elif name in ("$or", "$nor"):
                parts.append(f"({' OR '.join(map(self.where, condition))}) IS {name == '$or'}")
            elif "$exists" in condition:
                parts.append(f"(json_type(body, '$.{name}') NOTNULL) IS {condition['$exists']}")
            else:
                parts += [comparison(expression(name), *pair) for pair in condition.items()]
        return " AND ".join(f"({part})" for part in parts)

    def order(self, query: dict) -> str:
        if sort := query.get("sort"):
            fields = [expression(field.lstrip("-")) + direction(field) for field in sort]
            return ", ".join([*fields, "name" + direction(sort[-1])])
        search = query["where"].get("$search", {"text": ""})
        words, fields = terms(search["text"], self.fold), search.get("fields", [""])
        if not words:
            return "name"
        ranks = []
        for rank in range(1, len(fields) + 1):
            word = f"SELECT min(term) FROM words WHERE doc = number AND {self.is_word(words[-1], fields[:rank])}"
            ranks.append(f"WHEN {self.match(search['text'], fields[:rank])} THEN {rank} || ({word})")
        return f"CASE {' '.join(ranks)} END, name"

    def groups(self, query: dict) -> dict:
        group = query["group"]
        columns = {path: expression(path, group.get("offset", "+00:00")) for path in group["by"]}
        misfits = {}
        for name, aggregate in group["values"].items():
            if aggregate == "$count":
                columns[name] = "count(*)"
                continue
            [(function, path)] = aggregate.items()
            value = expression(path)
            kinds = "'number'" if function in ("$sum", "$avg") else "'number', 'string', 'boolean'"
            result = f"{function[1:]}({value}) FILTER (WHERE kind({value}) IN ({kinds}))"
            columns[name] = f"ifnull({result}, 0)" if function == "$sum" else result
            misfits[name] = f"kind({value}) NOT IN ('null', {kinds})"
        opened = re.search(r"(\w+)\[\]", json.dumps(group))
        elements = f", json_each(body, '$.{opened[1]}')" if opened else ""
        source = f"FROM documents{elements} WHERE {self.where(query['where'])}"
        sql = f"SELECT {', '.join(columns.values())} {source}"
        if by := [columns[path] for path in group["by"]]:
            sort = [columns[field.lstrip("-")] + direction(field) for field in query.get("sort", [])]
            sql += f" GROUP BY {', '.join(by)} ORDER BY {', '.join(sort + by)}"
        rows = [dict(zip(columns, map(decoded, row))) for row in self.db.execute(sql)]
        skipped = {name: count for name, misfit in misfits.items() if (count := self.count(f"{source} AND {misfit}"))}
        limit = query.get("limit", 10_000)
        return {"groups": rows[:limit], "more": len(rows) > limit, "skipped": skipped}

    def count(self, source: str) -> int:
        return self.db.execute(f"SELECT count(*) {source}").fetchone()[0]

    def answer(self, query: dict) -> dict:
        if "group" in query:
            return self.groups(query)
        source = f"FROM documents WHERE {self.where(query['where'])}"
        if "count" in query:
            return {"count": self.count(source)}
        return {"keys": [key for (key,) in self.db.execute(f"SELECT name {source} ORDER BY {self.order(query)}")]}
