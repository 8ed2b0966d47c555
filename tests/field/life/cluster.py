"""Three nodes with TLS and ten edges, which grow out of folders of the oldest format. All files are in the current
folder."""

import os
import re
import secrets
import ssl
import subprocess
from pathlib import Path

from lines import Line
from servers import HOST, PATIENCE_SECONDS, Server, eventually, free_port

REPOSITORY = Path(__file__).resolve().parents[3]
BINARIES = Path(os.environ.get("SKERRY_BIN", REPOSITORY / "target/release")).resolve()
EDGES = 10
HISTORY_SECONDS = 300
AUTHORITY = "certs/ca.pem"
# The documents in the old folders, see tests/deploy/folders.rs. The last one is an unsent change of the edge `shop`.
OLD_DOCUMENTS = {
    **{("items", key): {"name": key, "stock": 2} for key in ("lantern", "rope", "tent")},
    ("visits", "today"): {"value": 3},
    ("notes", "plan"): {"text": "Pack the tent."},
    ("items", "written-offline"): {"n": 1},
}


class Node(Server):
    def __init__(self, number, token):
        super().__init__(f"core-{number}", BINARIES / "skerry", ssl.create_default_context(cafile=AUTHORITY), token)
        self.id = str(number)
        self.address = f"{HOST}:{free_port()}"
        self.member = f"{number}={HOST}:{self.port},{self.address}"
        self.certificate, self.key = f"certs/node-{number}.pem", f"certs/node-{number}-key.pem"
        self.options = [
            *("--node-id", self.id, "--node-addr", self.address, "--history", str(HISTORY_SECONDS)),
            *("--node-ca", AUTHORITY, "--node-cert", self.certificate, "--node-key", self.key),
            *("--http-cert", self.certificate, "--http-key", self.key, "--admin-token-file", "token"),
        ]


class Cluster:
    def __init__(self):
        self.token = secrets.token_hex(32)
        self.archive = Path("archive").resolve()
        self.nodes, self.edges, self.lines = [], [], []
        # Includes the nodes that were replaced.
        self.servers = []

    def found(self):
        archives = (REPOSITORY / "tests/deploy/folders").glob("format-*.tar.gz")
        old_format, oldest = min((int(re.search(r"\d+", path.name)[0]), path) for path in archives)
        subprocess.run(["tar", "-xzf", oldest, "--no-same-owner"], check=True)
        Path("token").write_text(self.token)
        first = self.new_node(1)
        first.start()
        first.await_ready()
        self.nodes.append(first)
        if not eventually(lambda: int(first.must("GET", "/v1/cluster")["format"]) > old_format):
            raise RuntimeError(f"the cluster stays at format {old_format}")
        for number in (2, 3):
            self.nodes.append(self.join(number, "add"))
        self.skerry("backup", "archive", self.archive.as_uri())
        for name in ["shop", *(f"shop-{number}" for number in range(2, EDGES + 1))]:
            self.enrol(name)

    def new_node(self, number):
        self.skerry("cluster", "cert", f"{number}={HOST}", "--out", "certs")
        self.servers.append(Node(number, self.token))
        return self.servers[-1]

    def join(self, number, *how):
        """Starts a new node. `how` is the beginning of the `skerry cluster` command that makes it a member."""
        node = self.new_node(number)
        node.start(*(f"--member={known.member}" for known in [node, *self.serving_nodes()]))
        self.skerry("cluster", *how, node.id, "--http", node.url, "--node", node.address)
        node.await_ready()
        return node

    def enrol(self, name):
        line, edge = Line(self.nodes), Server(name, BINARIES / "skerry-edge")
        self.lines.append(line)
        self.edges.append(edge)
        self.servers.append(edge)
        token = self.skerry("token", "create", "--enrol", name, "--may=write", *(f"--core={url}" for url in line.urls))
        run([edge.program, "enrol", "--data", name, token])
        edge.start()
        edge.await_ready()

    def serving_nodes(self):
        return [node for node in self.nodes if node.is_serving]

    def skerry(self, *arguments):
        """Runs a command as the administrator, and returns its output."""
        urls = ",".join(node.url for node in self.serving_nodes())
        access = {"SKERRY_URL": urls, "SKERRY_CA": AUTHORITY, "SKERRY_TOKEN": self.token} if urls else {}
        return run([BINARIES / "skerry", *arguments], access)

    def kill(self):
        for server in self.servers:
            if server.process:
                server.process.kill()
                server.process.wait()


def run(command, variables=None):
    environment = os.environ | (variables or {})
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}")
    return done.stdout.strip()
