"""Clients that write, read and scan at nodes and edges. No request is ever repeated."""

import collections
import random
import time

from findings import fail, say
from ledger import CORE, Outcome, open_accounts
from servers import BROKEN, document

REQUESTS_PER_SECOND = 5
SLOW_SECONDS = 2
WEIGHTS = {"write": 10, "read": 9, "scan": 1}


class Clients:
    def __init__(self, cluster, items_in_feed):
        self.cluster = cluster
        self.settings, self.accounts = open_accounts(items_in_feed)
        # The collection, key and ETag of each write that a node has acknowledged.
        self.versions = set()
        # For each request: when it began, a label such as "node write", and its seconds.
        self.timings = []
        self.outcomes = collections.Counter()

    def create_documents(self):
        node = self.cluster.nodes[0]
        for name, settings in self.settings.items():
            node.must("PUT", f"/v1/collections/{name}", settings)
        for address in self.accounts:
            self.write(node, CORE, address)
        for edge in self.cluster.edges:
            edge.must("POST", "/v1/sync")

    def work(self, ended):
        while not ended.wait(random.expovariate(REQUESTS_PER_SECOND)):
            is_at_core = random.random() < 0.5
            server = random.choice(self.cluster.nodes if is_at_core else self.cluster.edges)
            [action] = random.choices(list(WEIGHTS), list(WEIGHTS.values()))
            names = [name for name, settings in self.settings.items() if settings["policy"] != "strict"]
            name = random.choice(names if action == "write" and not is_at_core else list(self.settings))
            address = random.choice([address for address in self.accounts if address[0] == name])
            with server.lock:
                if server.is_serving:
                    getattr(self, action)(server, CORE if is_at_core else server.name, address)

    def write(self, server, place, address):
        def send(method, body):
            path = document(*address) + ("/operations" if method == "POST" else "")
            outcome, answer = self.request(server, "write", method, path, body)
            if outcome is Outcome.ACKNOWLEDGED and place == CORE:
                self.versions.add((*address, answer["etag"]))
            return outcome

        self.accounts[address].write(place, send)

    def read(self, server, place, address):
        outcome, value = self.request(server, "read", "GET", document(*address))
        if outcome is Outcome.ACKNOWLEDGED:
            self.check(server, place, address, value)

    def scan(self, server, place, address):
        outcome, page = self.request(server, "scan", "GET", f"/v1/collections/{address[0]}/documents")
        if outcome is Outcome.ACKNOWLEDGED:
            found = {(address[0], listed["key"]): listed["value"] for listed in page["documents"]}
            for expected in (known for known in self.accounts if known[0] == address[0]):
                self.check(server, place, expected, found.get(expected))

    def check(self, server, place, address, value):
        """Every node shows the writes of all nodes at once, and an edge shows its own writes."""
        for problem in self.accounts[address].problems(value, [place]) if value else ["it is missing"]:
            fail(f"{'/'.join(address)} at {server.name}: {problem}")

    def request(self, server, action, method, path, body=None):
        """A 503 or a broken connection is a mishap, which the end of the run counts. Other errors are failures."""
        began = time.monotonic()
        try:
            status, answer = server.request(method, path, body)
        except BROKEN as error:
            status, answer = 503, {"detail": repr(error)}
        seconds = time.monotonic() - began
        self.timings.append((began, f"{'node' if server.tls else 'edge'} {action}", seconds))
        if seconds > SLOW_SECONDS:
            say(f"slow    {method} {path} at {server.name}: {seconds:.1f} s")
        outcome = Outcome.ACKNOWLEDGED
        if status >= 300:
            is_refused = status < 500 or answer.get("outcome") == "not-proposed"
            outcome = Outcome.REFUSED if is_refused else Outcome.UNKNOWN
            text = f"{method} {path} at {server.name}: {status} {answer}"
            if status == 503:
                say(f"mishap  {text}")
            else:
                fail(text)
        self.outcomes[outcome] += 1
        return outcome, answer
