"""The ledger: one account for each document, which knows the acknowledged writes and those with an unknown outcome.

A *place* is the name of an edge, or `CORE` for all nodes. Each kind of account has the same two methods:

- `write(place, send)` makes the next write. `send(method, body)` returns its `Outcome`.
- `problems(value, places)` lists what is wrong with a value that must contain the writes of these places.
"""

import collections
import enum
import itertools
import random
import secrets

CORE = "core"
ITEMS_OF_A_PLACE_MAX = 3
# Large enough for blob files, and for documents to begin a new history within two hours.
NOTE_BYTES = 2_000
STOCK_AT_FIRST = 1_000_000

serial_numbers = itertools.count(1)


class Outcome(enum.Enum):
    ACKNOWLEDGED = enum.auto()
    UNKNOWN = enum.auto()
    REFUSED = enum.auto()


class Counter:
    """acknowledged <= value <= acknowledged + unknown."""

    def __init__(self):
        self.acknowledged = collections.Counter()
        self.unknown = 0

    def write(self, place, send):
        outcome = send("POST", {"inc": 1})
        self.acknowledged[place] += outcome is Outcome.ACKNOWLEDGED
        self.unknown += outcome is Outcome.UNKNOWN

    def problems(self, value, places):
        least, most = sum(self.acknowledged[place] for place in places), self.acknowledged.total() + self.unknown
        return [] if least <= value["value"] <= most else [f"{value['value']} is not within {least} to {most}"]


class Set:
    """Each item is added once. It is removed only after the feed has shown it, so a removal cannot hide a loss."""

    def __init__(self, items_in_feed):
        self.items_in_feed = items_in_feed
        self.present = collections.defaultdict(list)
        self.removed = collections.defaultdict(set)

    def write(self, place, send):
        present = self.present[place]
        if len(present) >= ITEMS_OF_A_PLACE_MAX and present[0] in self.items_in_feed:
            outcome = send("POST", {"remove": present[0]})
            if outcome is Outcome.ACKNOWLEDGED:
                self.removed[place].add(present[0])
            if outcome is not Outcome.REFUSED:
                del present[0]
        elif send("POST", {"add": (item := next(serial_numbers))}) is Outcome.ACKNOWLEDGED:
            present.append(item)

    def problems(self, value, places):
        items = set(value["items"])
        lost = [f"{place} lost {item}" for place in places for item in self.present[place] if item not in items]
        return lost + [f"{item} of {place} is back" for place in places for item in self.removed[place] & items]


class Registers:
    """Each place has a field of its own, with its last acknowledged number. All places overwrite the field `note`."""

    def __init__(self):
        self.last = {}
        # A write with an unknown outcome may still be applied after later ones.
        self.unknown = set()

    def write(self, place, send):
        number = next(serial_numbers)
        outcome = send("PATCH", {place: number, "note": secrets.token_urlsafe(NOTE_BYTES * 3 // 4)})
        if outcome is Outcome.ACKNOWLEDGED:
            self.last[place] = number
        elif outcome is Outcome.UNKNOWN:
            self.unknown.add((place, number))

    def problems(self, value, places):
        seen = {(place, value.get(place)) for place in places} - self.unknown
        return [f"{place} has {n}, not {self.last.get(place)}" for place, n in seen if n != self.last.get(place)]


class Maximum:
    """A document of the merge policy `max-register`."""

    def __init__(self):
        self.highest = collections.Counter()

    def write(self, place, send):
        if send("POST", {"set": (number := next(serial_numbers))}) is Outcome.ACKNOWLEDGED:
            self.highest[place] = number

    def problems(self, value, places):
        least = max(self.highest[place] for place in places)
        return [] if value["value"] >= least else [f"{value['value']} is below {least}"]


class Stock(Registers):
    """Registers beside a field whose conflicts the resolver `stock` decides. All servers must agree on that field."""

    def write(self, place, send):
        count = STOCK_AT_FIRST - random.randrange(100)
        super().write(place, lambda method, body: send(method, {place: body[place], "remaining": count}))


def open_accounts(items_in_feed):
    """Returns the settings of the collections, and the accounts by collection and key."""
    kinds = [
        ("orders", {"policy": "strict"}, 24, Registers),
        ("shelves", {"policy": "lww"}, 3, Registers),
        ("stock", {"policy": "plugin:stock", "settle": True}, 8, Stock),
        ("sales", {"policy": "counter"}, 8, Counter),
        ("tags", {"policy": "set"}, 4, lambda: Set(items_in_feed)),
        ("bids", {"policy": "plugin:max-register"}, 4, Maximum),
    ]
    accounts = {(name, f"key-{n}"): account() for name, _, keys, account in kinds for n in range(keys)}
    return {name: settings for name, settings, _, _ in kinds}, accounts
