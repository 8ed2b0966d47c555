#!/usr/bin/env python3
"""Compares random groups, counts and searches with SQLite 3.38 or later.

Each query runs with and without indexes, at a new core and at an offline edge that subscribes to everything.

Intended differences from SQL (oracle.py):
- Sums and means are those of exact decimals, rounded once. An empty sum is 0.
- Values of another type are not converted: ranges do not match them, and aggregates count them as skipped.
- Objects and booleans are types of their own, and sort after strings.
- An offset moves only times that have one. A number is no time.
- Best matches are ordered by field, completing word and key, not by BM25.
- A blank text matches everything. No text has operators.

Intended differences from FTS5's `unicode61 remove_diacritics 2` (words.py):
- Marks are part of a word, and formatting characters are dropped.
- Composed and decomposed text is the same, and so are ligatures and variants of width.
- Greek, Cyrillic, Hebrew and Arabic lose their marks too.
- The letters ß ø ł đ ð ħ ŧ ı æ œ þ and Arabic digits are spelled in ASCII. The Persian kaf and yeh are Arabic.
- The words of Chinese, Japanese and Thai are pairs of characters, and the last of a run. One alone is a prefix.
- Korean syllables are split into their letters, so a prefix can end within one.
- Only the first 64 characters of a word count.
"""

import argparse
import json
import sys
from collections import Counter
from collections.abc import Iterator
from itertools import islice, zip_longest
from random import Random
from typing import Any

from data import Dataset, change, notes, retail
from oracle import Oracle
from queries import draw
from server import Refused, Server

KINDS = {"group": 8, "search": 9, "count": 2, "sorted": 1}


def twins(data: Dataset) -> tuple[str, str]:
    return f"{data.name}-plain", f"{data.name}-indexed"


def load(random: Random, core: Server, edge: Server, datasets: list[Dataset]) -> None:
    """Builds indexes over existing documents, and then changes these: at the core, and unsent at the edge."""
    for data in datasets:
        plain, indexed = twins(data)
        for collection in (plain, indexed):
            core.call("PUT", f"collections/{collection}", {"policy": data.policy})
            core.write(collection, data.documents)
        for number, fields in enumerate(data.indexes):
            core.call("PUT", f"collections/{indexed}/indexes/i{number}", {"fields": fields})
        edge.call("POST", "sync")
        for server in (core, edge):
            server.await_indexes(indexed, len(data.indexes))
        rewrite(random, data, [core])
    edge.call("POST", "sync")
    edge.call("POST", "sync/offline")
    for data in datasets:
        if data.policy != "strict":
            rewrite(random, data, [core, edge])


def rewrite(random: Random, data: Dataset, servers: list[Server]) -> None:
    writes = change(random, data.documents)
    for server in servers:
        for collection in twins(data):
            server.write(collection, writes)


def cases(random: Random, datasets: list[Dataset]) -> Iterator[tuple[Dataset, str, dict, dict]]:
    """Distinct queries, each with its kind and SQLite's answer."""
    oracles = {data.name: Oracle(data) for data in datasets}
    seen = set()
    while True:
        [data] = random.choices(datasets, [data.share for data in datasets])
        [kind] = random.choices(list(KINDS), list(KINDS.values()))
        query = draw(random, data, kind)
        identity = json.dumps([data.name, query], sort_keys=True)
        if identity not in seen:
            seen.add(identity)
            expected = oracles[data.name].answer(query) | {"complete": True}
            if "keys" in expected:
                query["limit"] = min(1000, max(1, len(expected["keys"]) // random.choice([1, 1, 2, 3])))
            yield data, kind, query, expected


def differences(expected: Any, actual: Any, path: str = "answer") -> Iterator[str]:
    if isinstance(expected, dict) and isinstance(actual, dict) and expected.keys() == actual.keys():
        for name in expected:
            yield from differences(expected[name], actual[name], f"{path}.{name}")
    elif isinstance(expected, list) and isinstance(actual, list):
        for place, pair in enumerate(zip_longest(expected, actual)):
            yield from differences(*pair, f"{path}[{place}]")
    elif expected != actual or isinstance(expected, bool) != isinstance(actual, bool):
        yield f"{path}: SQLite has {expected!r}, Skerry has {actual!r}"


def check(server: Server, collection: str, query: dict, expected: dict) -> str | None:
    """The first difference, if there is one."""
    try:
        return next(differences(expected, server.answer(collection, query)), None)
    except Refused as problem:
        return str(problem)


def has_matches(answer: dict) -> bool:
    return bool(answer.get("keys") or answer.get("count") or any(group["n"] for group in answer.get("groups", [])))


def loopback_url(url: str) -> Server:
    """Gives its name to the error message of argparse."""
    return Server(url)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("core", metavar="CORE_URL", type=loopback_url)
    parser.add_argument("edge", metavar="EDGE_URL", type=loopback_url)
    parser.add_argument("--retail", metavar="FILE.csv.gz")
    parser.add_argument("--queries", metavar="N", type=int, default=2000)
    parser.add_argument("--seed", metavar="S", type=int, default=1)
    options = parser.parse_args()
    random = Random(options.seed)
    datasets = [notes(random), *(retail(options.retail) if options.retail else [])]
    load(random, options.core, options.edge, datasets)

    asked, answered, indexed = Counter(), Counter(), Counter()
    for data, kind, query, expected in islice(cases(random, datasets), options.queries):
        for place, server in (("core", options.core), ("edge", options.edge)):
            for collection in twins(data):
                if difference := check(server, collection, query, expected):
                    text = json.dumps(query, ensure_ascii=False)
                    sys.exit(f"seed {options.seed}, {collection} at the {place}:\n{text}\n{difference}")
        row = f"{data.name}, {kind}"
        asked[row] += 1
        answered[row] += has_matches(expected)
        indexed[row] += bool(options.core.query(twins(data)[1], query | {"explain": True})["index"])
    for row in sorted(asked):
        print(f"{row}: {asked[row]} queries, {answered[row]} not empty, {indexed[row]} with an index")
    print(f"{asked.total()} queries agree, {answered.total()} not empty, {indexed.total()} with an index")
    if answered.total() <= asked.total() * 0.6 or indexed.total() <= asked.total() * 0.3:
        sys.exit("too few queries had an answer or used an index")


if __name__ == "__main__":
    main()
