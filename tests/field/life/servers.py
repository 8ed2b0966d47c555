"""One node or edge: its process, its log, and requests to it."""

import http.client
import json
import random
import signal
import socket
import subprocess
import threading
import time
from contextlib import suppress
from pathlib import Path

from findings import fail

HOST = "127.0.0.1"
# Below the ports of outgoing connections, so that a port stays free while its server restarts.
PORTS = iter(random.sample(range(10_000, 30_000), 1_000))
PATIENCE_SECONDS = 180
REQUEST_SECONDS_MAX = 60
# Servers close a connection that was idle for 60 s.
IDLE_SECONDS_MAX = 30
BROKEN = (OSError, http.client.HTTPException)


def free_port():
    for port in PORTS:
        with suppress(OSError), socket.create_server((HOST, port)):
            return port
    raise RuntimeError("no port is free")


def eventually(condition):
    """Returns whether the condition came true in time."""
    end = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        if time.monotonic() > end:
            return False
        time.sleep(0.5)
    return True


def document(collection, key):
    return f"/v1/collections/{collection}/documents/{key}"


class Server:
    """Edges have no `tls` context and no `token`: their clients are on the same machine."""

    def __init__(self, name, program, tls=None, token=None):
        self.name, self.program, self.tls = name, program, tls
        self.port = free_port()
        self.url = f"{'https' if tls else 'http'}://{HOST}:{self.port}"
        self.headers = {"content-type": "application/json"} | ({"authorization": f"Bearer {token}"} if token else {})
        self.log = Path(f"{name}.log")
        self.options = []
        self.process = None
        # Like a load balancer, `stop` waits for the holder of this lock and then clears `is_serving`.
        self.lock = threading.RLock()
        self.is_serving = False
        self.connection, self.used = self.connect(), 0

    def connect(self):
        if self.tls:
            return http.client.HTTPSConnection(HOST, self.port, timeout=REQUEST_SECONDS_MAX, context=self.tls)
        return http.client.HTTPConnection(HOST, self.port, timeout=REQUEST_SECONDS_MAX)

    def start(self, *options):
        command = [self.program, "serve", "--data", self.name, "--http", f"{HOST}:{self.port}", *self.options, *options]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def await_ready(self):
        if not eventually(self.is_ready):
            raise RuntimeError(f"{self.name} is not ready: {self.log.read_text()[-1_000:]}")
        self.is_serving = True

    def is_ready(self):
        if self.process.poll() is not None:
            raise RuntimeError(f"{self.name} has ended: {self.log.read_text()[-1_000:]}")
        with suppress(*BROKEN):
            return self.request("GET", "/readyz")[0] < 300

    def stop(self, how=signal.SIGTERM):
        with self.lock:
            self.is_serving = False
            self.connection.close()
        self.process.send_signal(how)
        if self.process.wait(PATIENCE_SECONDS) != 0 and how == signal.SIGTERM:
            fail(f"{self.name} stopped with the exit code {self.process.returncode}")

    def request(self, method, path, body=None):
        """Sends a request once, and returns the status and the body. Raises one of `BROKEN` if there is no answer."""
        with self.lock:
            if time.monotonic() - self.used > IDLE_SECONDS_MAX:
                self.connection.close()
            self.used = time.monotonic()
            try:
                self.connection.request(method, path, None if body is None else json.dumps(body), self.headers)
                response = self.connection.getresponse()
                text = response.read().decode()
            except BROKEN:
                self.connection.close()
                raise
        return response.status, json.loads(text) if "json" in response.getheader("content-type", "") else text

    def must(self, method, path, body=None):
        """Returns the body of a request that has to succeed."""
        status, answer = self.request(method, path, body)
        if status >= 300:
            raise RuntimeError(f"{method} {path} at {self.name}: {status} {answer}")
        return answer

    def documents(self, collection):
        """All documents of a collection by their keys, read in pages."""
        found, cursor = {}, ""
        while cursor is not None:
            page = self.must("GET", f"/v1/collections/{collection}/documents?limit=10{cursor and '&cursor=' + cursor}")
            found |= {listed["key"]: listed["value"] for listed in page["documents"]}
            cursor = page["cursor"]
        return found

    def contents(self):
        """All documents, by collection and key."""
        names = [collection["name"] for collection in self.must("GET", "/v1/collections")["collections"]]
        return {(name, key): value for name in names for key, value in self.documents(name).items()}
