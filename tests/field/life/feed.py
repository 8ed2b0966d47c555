"""A client that follows the change feed, like a search index."""

import json
import random
import time
from contextlib import closing

from findings import fail, say
from servers import BROKEN

CONNECTION_SECONDS_MAX = 90


class Follower:
    def __init__(self, cluster):
        self.cluster = cluster
        self.cursor = "start"
        self.documents = {}
        # The collection, key and ETag of every version, and every item that a set ever had.
        self.versions = set()
        self.items = set()

    def follow(self, ended):
        """Moves from node to node with its cursor, until the event `ended` is set."""
        while not ended.is_set():
            node = random.choice(self.cluster.serving_nodes())
            try:
                self.read(node, time.monotonic() + random.uniform(0, CONNECTION_SECONDS_MAX))
            except BROKEN as error:
                if node.is_serving and not ended.is_set():
                    say(f"mishap  the feed at {node.name} broke: {error!r}")
                ended.wait(1)

    def read(self, node, until):
        with closing(node.connect()) as connection:
            connection.request("GET", f"/v1/changes?since={self.cursor}", headers=node.headers)
            response = connection.getresponse()
            if response.status != 200:
                if response.status != 503:
                    fail(f"{node.name} refuses the feed with {response.status}")
                raise ConnectionError(response.read())
            changes = []
            while time.monotonic() < until:
                text = response.readline()
                if not text.endswith(b"\n"):
                    raise ConnectionError("the stream has ended")
                line = json.loads(text)
                if "cursor" in line:
                    self.store(changes)
                    self.cursor, changes = line["cursor"], []
                else:
                    changes.append(line)

    def store(self, changes):
        documents = dict(self.documents)
        for change in changes:
            address = change["collection"], change["key"]
            self.versions.add((*address, change["etag"]))
            self.items.update((change["value"] or {}).get("items", []))
            documents[address] = change["value"]
        # Other threads read the dictionary, so it is replaced as a whole.
        self.documents = {address: value for address, value in documents.items() if value is not None}
