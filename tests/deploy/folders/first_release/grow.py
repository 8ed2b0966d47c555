"""Grows a copy of the single node of release 0.1.0 into a cluster of three, and kills it during writes.

Usage: grow.py SKERRY FOLDER HTTP NODE_PORT, with the addresses of the node, which that release cannot change.
Adds the acknowledged writes to the oracle in the folder.
"""

import json
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from pathlib import Path

NODES = (1, 2, 3)


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def send(address: str, method: str, path: str, body: object = None) -> str | None:
    """Repeats a request until it succeeds, and returns the ETag."""
    for _ in range(600):
        with suppress(OSError), closing(HTTPConnection(address)) as connection:
            connection.request(method, path, json.dumps(body), {"content-type": "application/json"})
            response = connection.getresponse()
            if response.status < 300:
                return response.getheader("etag")
        time.sleep(0.1)
    raise TimeoutError(path)


def grow(skerry: str, folder: Path, first: list[str], cleanup: ExitStack) -> dict[str, object]:
    http = {node: free_address() for node in NODES}
    port = {node: free_address() for node in NODES}
    http[1], port[1] = first
    processes = {}
    for node in NODES:
        options = [f"--node-id={node}", f"--http={http[node]}", f"--node-addr={port[node]}", "--audit-one-in=1000000"]
        options += [f"--member={known}={http[known]},{port[known]}" for known in NODES[:node]]
        process = cleanup.enter_context(subprocess.Popen([skerry, "serve", f"--data={folder}/core-{node}", *options]))
        cleanup.callback(process.kill)
        processes[node] = process
        if node > 1:
            addresses = [f"--http=http://{http[node]}", f"--node={port[node]}", f"--url=http://{http[1]}"]
            subprocess.run([skerry, "cluster", "add", str(node), *addresses], check=True)
        send(http[node], "GET", "/readyz")
    # Node 3 misses a step of the catalog and all writes. At the others, the last writes are only in the log.
    processes[3].terminate()
    processes[3].wait()
    send(http[1], "PUT", "/v1/collections/later", {"policy": "strict"})
    written: dict[str, object] = {}
    for number in range(24):
        key, body = number % 6, {"number": number}
        etag = send(http[1], "PUT", f"/v1/collections/later/documents/{key}", body)
        written[f"later/{key}"] = {"body": body, "etag": etag, "conflicts": []}
    return written


def main() -> None:
    skerry, folder = sys.argv[1], Path(sys.argv[2])
    with ExitStack() as cleanup:
        written = grow(skerry, folder, sys.argv[3:], cleanup)
    oracle = json.loads((folder / "oracle.json").read_text())
    oracle["stored"].update(written)
    oracle["synced"].update(written)
    (folder / "oracle.json").write_text(json.dumps(oracle, indent=2))


if __name__ == "__main__":
    main()
