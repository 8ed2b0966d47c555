"""The HTTP interface of a core node or an edge on this machine."""

import http.client
import ipaddress
import json
import time
from typing import Any
from urllib.parse import urlsplit


class Refused(Exception):
    """The server has answered with a problem."""


class Server:
    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self.host = "127.0.0.1" if parts.hostname == "localhost" else parts.hostname or ""
        self.port = parts.port
        if parts.scheme != "http" or not self.port or not ipaddress.ip_address(self.host).is_loopback:
            raise ValueError(f"{url} is not a loopback URL with a port")

    def call(self, method: str, path: str, body: dict | None = None) -> Any:
        connection = http.client.HTTPConnection(self.host, self.port, timeout=300)
        try:
            connection.request(method, f"/v1/{path}", None if body is None else json.dumps(body))
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        if response.status >= 300:
            raise Refused(f"{method} {path}: {text}")
        return json.loads(text or "null")

    def write(self, collection: str, documents: dict[str, dict | None]) -> None:
        """Puts the documents, and deletes those that are None."""
        writes = [{"delete": key} if new is None else {"put": key, "value": new} for key, new in documents.items()]
        for start in range(0, len(writes), 50):
            answer = self.call("POST", f"collections/{collection}/documents", {"write": writes[start : start + 50]})
            if problems := [result for result in answer["results"] if "problem" in result]:
                raise Refused(f"{collection}: {problems[0]}")

    def await_indexes(self, collection: str, count: int) -> None:
        for _ in range(1500):
            indexes = self.call("GET", f"collections/{collection}/indexes")["indexes"]
            if [index["state"] for index in indexes] == ["ready"] * count:
                return
            time.sleep(0.2)
        raise TimeoutError(f"the indexes of {collection} are not ready: {indexes}")

    def query(self, collection: str, query: dict) -> dict:
        return self.call("POST", f"collections/{collection}/query", query)

    def answer(self, collection: str, query: dict) -> dict:
        """The groups, the count, or the keys of all pages."""
        page = self.query(collection, query)
        if "documents" not in page:
            return page
        keys, complete = [], True
        while True:
            keys += [document["key"] for document in page["documents"]]
            complete &= page["complete"]
            # A repeated key is a difference already, and the pages might never end.
            if page["cursor"] is None or len(set(keys)) < len(keys):
                return {"keys": keys, "complete": complete}
            page = self.query(collection, query | {"cursor": page["cursor"]})
