#!/usr/bin/env python3
"""Shows that the archive alone restores all documents and attached files up to a restore point.

Three nodes keep their files in one bucket of SeaweedFS, and their archive in another. Three writers record their writes
in a ledger. Directly after the last restore point, and under load, the nodes are killed, and their folders and the
bucket of the files are destroyed. The restored node must have each write that was acknowledged before the restore point
was requested, and no write that was sent after the restore point was complete.
"""

import argparse
import hashlib
import json
import math
import random
import shutil
import threading
import time
from dataclasses import dataclass

from processes import (
    BROKEN,
    COLLECTION,
    Failure,
    Node,
    Workspace,
    must,
    program,
    request,
    require,
    workspace,
)
from s3 import SeaweedFs

SHARDS = 4
RESTORE_POINTS = 3
# Each writer gets this many acknowledgements before each restore point, so a slow machine checks as much as a fast one.
WRITES_PER_POINT = 30
WRITE_PAUSE_SECONDS = 0.05
# The largest file has three parts.
FILE_SIZES = [1, 1_000, 20_000, 20_000, 100_000, 100_000, 1 << 20, (2 << 20) + 1]
FILES_BUCKET = "files"
ARCHIVE_BUCKET = "archive"
ARCHIVE = f"s3://{ARCHIVE_BUCKET}/cluster"
VIOLATIONS_SHOWN = 20


@dataclass
class Write:
    """One version of a document. The times are from the monotonic clock."""

    value: dict
    sent: float
    # A write without a successful response stays unacknowledged. It may or may not have taken effect.
    acknowledged: float = math.inf


@dataclass
class RestorePoint:
    name: str
    requested: float
    completed: float


class Writer(threading.Thread):
    """Creates and overwrites its own documents at one node. Half of the writes attach a further file."""

    def __init__(self, node: Node) -> None:
        super().__init__(daemon=True)
        self.node = node
        self.stopping = threading.Event()
        self.ledger: dict[str, list[Write]] = {}
        # The SHA-256 of each uploaded file is kept under the file's name.
        self.digests: dict[str, bytes] = {}
        self.acknowledged_count = 0
        self.errors: list[str] = []

    def run(self) -> None:
        while not self.stopping.wait(WRITE_PAUSE_SECONDS):
            # A write with an unknown outcome could take effect later, so its document is never written again.
            settled = [key for key, writes in self.ledger.items() if writes[-1].acknowledged < math.inf]
            is_new = not settled or random.random() < 0.6
            try:
                self.write(f"{self.node.data.name}-{len(self.ledger)}" if is_new else random.choice(settled))
            except (Failure, *BROKEN) as error:
                self.errors.append(str(error))

    def write(self, key: str) -> None:
        earlier = self.ledger.get(key, [])
        files = list(earlier[-1].value["files"]) if earlier else []
        if random.random() < 0.5:
            content = random.randbytes(random.choice(FILE_SIZES))
            name = self.node.upload(key, content)
            self.digests[name] = hashlib.sha256(content).digest()
            files.append(name)
        write = Write({"version": len(earlier), "text": random.randbytes(16).hex(), "files": files}, time.monotonic())
        self.ledger[key] = [*earlier, write]
        must("PUT", self.node.document(key), write.value)
        write.acknowledged = time.monotonic()
        self.acknowledged_count += 1


def start_cluster(space: Workspace, skerry: str) -> list[Node]:
    nodes = [Node(space, skerry, f"core-{number}", number) for number in (1, 2, 3)]
    members = [node.member for node in nodes]
    nodes[0].start(*members, "--bootstrap", f"--shards={SHARDS}")
    for node in nodes[1:]:
        node.start(*members)
    for node in nodes:
        node.await_ready()
    nodes[0].command("collection", "create", COLLECTION, "--policy", "lww")
    nodes[0].command("attachments", "store", f"s3://{FILES_BUCKET}/store")
    nodes[0].command("backup", "archive", ARCHIVE)
    return nodes


def await_writes(writers: list[Writer]) -> None:
    goals = [writer.acknowledged_count + WRITES_PER_POINT for writer in writers]
    for writer, goal in zip(writers, goals, strict=True):
        while writer.acknowledged_count < goal:
            require(writer.is_alive(), "a writer has crashed")
            require(len(writer.errors) < WRITES_PER_POINT, f"a healthy cluster refuses writes: {writer.errors[-1:]}")
            time.sleep(0.1)


def create_restore_point(node: Node, name: str) -> RestorePoint:
    requested = time.monotonic()
    node.command("restore-point", "create", name)
    point = RestorePoint(name, requested, time.monotonic())
    print(f"The restore point {name} took {point.completed - requested:.1f} s.", flush=True)
    return point


def destroy(nodes: list[Node], server: SeaweedFs) -> None:
    for node in nodes:
        require(node.process.poll() is None, f"{node.data.name} has ended before the disaster")
    for node in nodes:
        node.process.kill()
    for node in nodes:
        node.process.wait()
        shutil.rmtree(node.data)
    server.destroy_bucket(FILES_BUCKET)


def check_document(node: Node, point: RestorePoint, writer: Writer, key: str) -> list[str]:
    """Returns a sentence for each difference between the ledger and the restored document with its files."""
    writes = writer.ledger[key]
    due = [write for write in writes if write.acknowledged < point.requested]
    optional = [write for write in writes[len(due) :] if write.sent < point.completed]
    status, body = request("GET", node.document(key))
    if status == 404 and not due:
        return []
    if status != 200:
        return [f"The document {key} has {len(due)} acknowledged writes, but a read gets {status}."]
    value = json.loads(body)
    allowed = [write.value for write in due[-1:] + optional]
    if value not in allowed:
        return [f"The document {key} is {value}, but the ledger allows only {allowed}."]
    violations = []
    for name in due[-1].value["files"] if due else []:
        status, content = request("GET", f"{node.document(key)}/attachments/{name}")
        if status != 200:
            violations.append(f"A read of the file {name} of {key} gets {status}: {content[:200]!r}.")
        elif hashlib.sha256(content).digest() != writer.digests[name]:
            violations.append(f"The file {name} of {key} has other bytes.")
    return violations


def check(node: Node, point: RestorePoint, writers: list[Writer]) -> None:
    violations = []
    due = []
    for writer in writers:
        for key, writes in writer.ledger.items():
            violations += check_document(node, point, writer, key)
            due += [write for write in writes if write.acknowledged < point.requested][-1:]
    heading = f"the restore at {point.name} differs from the ledger in {len(violations)} places:"
    require(not violations, "\n    ".join([heading, *violations[:VIOLATIONS_SHOWN]]))
    file_count = sum(len(write.value["files"]) for write in due)
    require(file_count > 0, "no file was attached before the restore point")
    print(f"The archive has restored all {len(due)} documents and {file_count} files from before {point.name}.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("skerry", type=program, help="the program under test")
    parser.add_argument("--weed", type=program, default="weed", help="the program of SeaweedFS")
    parser.add_argument("--seconds-max", type=int, default=300, help="the script fails after this time")
    options = parser.parse_args()
    with workspace(options.seconds_max) as space:
        server = SeaweedFs(space, options.weed)
        server.create_bucket(FILES_BUCKET)
        server.create_bucket(ARCHIVE_BUCKET)
        space.use_s3(server.url)
        nodes = start_cluster(space, options.skerry)
        writers = [Writer(node) for node in nodes]
        for writer in writers:
            space.cleanup.callback(writer.stopping.set)
            writer.start()
        for index in range(RESTORE_POINTS):
            await_writes(writers)
            point = create_restore_point(nodes[index % len(nodes)], f"point-{index + 1}")
        print(f"{sum(len(writer.errors) for writer in writers)} writes have failed before the disaster.", flush=True)
        destroy(nodes, server)
        for writer in writers:
            writer.stopping.set()
            writer.join()

        print(space.run(options.skerry, "backup", "verify", "--from", ARCHIVE), flush=True)
        restored = Node(space, options.skerry, "restored")
        print(restored.restore(ARCHIVE, point.name), flush=True)
        restored.start()
        restored.await_ready()
        check(restored, point, writers)
        server.require_absent(FILES_BUCKET)


if __name__ == "__main__":
    main()
