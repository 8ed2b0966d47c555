"""SeaweedFS as an S3 server, and a proxy that delays its requests."""

import json
import socket
import socketserver
import threading
import time
from contextlib import suppress
from pathlib import Path

from processes import (
    HOST,
    Workspace,
    await_success,
    free_port,
    local_url,
    must,
    request,
    require,
)

BUFFER_BYTES = 1 << 20
INNER_PORTS = [
    *("master.port", "master.port.grpc", "volume.port", "volume.port.grpc"),
    *("filer.port", "filer.port.grpc", "s3.port.grpc"),
]
# The scripts manage buckets with unsigned requests. The nodes cannot create a bucket, so a destroyed one stays lost.
IDENTITIES = [
    {"name": "skerry", "credentials": [{"accessKey": "any", "secretKey": "any"}], "actions": ["Read", "Write", "List"]},
    {"name": "anonymous", "actions": ["Admin"]},
]


class SeaweedFs:
    def __init__(self, space: Workspace, weed: str) -> None:
        self.port = free_port()
        self.url = local_url(self.port)
        home = space.folder / "seaweedfs"
        home.mkdir()
        (home / "s3.json").write_text(json.dumps({"identities": IDENTITIES}))
        ports = {name: free_port() for name in INNER_PORTS}
        # SeaweedFS creates these sockets outside its folder, and a killed server does not delete them.
        for service in ("master", "volume", "filer", "s3"):
            path = Path(f"/tmp/seaweedfs-{service}-grpc-{ports[f'{service}.port.grpc']}.sock")
            space.cleanup.callback(path.unlink, missing_ok=True)
        self.process = space.start(
            "seaweedfs",
            *(weed, "server", f"-dir={home}", f"-ip={HOST}", f"-ip.bind={HOST}", "-master.telemetry=false"),
            *("-master.volumeSizeLimitMB=256", "-volume.max=100", "-filer.localSocket=filer.sock"),
            *("-s3", f"-s3.config={home}/s3.json", f"-s3.port={self.port}", "-s3.port.iceberg=0"),
            "-s3.localSocket=s3.sock",
            *(f"-{name}={port}" for name, port in ports.items()),
        )

    def create_bucket(self, name: str) -> None:
        """Returns once the bucket stores objects. The first object is slow, because it allocates the volumes."""
        await_success(self.process, "GET", f"{self.url}/")
        must("PUT", f"{self.url}/{name}")
        must("PUT", f"{self.url}/{name}/probe", bytes(BUFFER_BYTES))
        must("DELETE", f"{self.url}/{name}/probe")

    def destroy_bucket(self, name: str) -> None:
        must("DELETE", f"{self.url}/{name}")
        self.require_absent(name)

    def require_absent(self, name: str) -> None:
        status, _ = request("GET", f"{self.url}/{name}")
        require(status == 404, f"the destroyed bucket {name} responds with {status}")


class DelayingProxy(socketserver.ThreadingTCPServer):
    """Delays each HTTP/1.1 request once, and does not limit the bandwidth."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, space: Workspace, target_port: int, delay_seconds: float) -> None:
        super().__init__((HOST, 0), DelayedConnection)
        self.target_port = target_port
        self.delay_seconds = delay_seconds
        self.url = local_url(self.server_address[1])
        threading.Thread(target=self.serve_forever, daemon=True).start()
        space.cleanup.callback(self.server_close)
        space.cleanup.callback(self.shutdown)


class DelayedConnection(socketserver.BaseRequestHandler):
    """The client does not pipeline, so its first bytes after a response begin a new request."""

    server: DelayingProxy

    def handle(self) -> None:
        self.is_answered = True
        with suppress(OSError), socket.create_connection((HOST, self.server.target_port)) as target:
            for end in (self.request, target):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.forward_responses, args=[target], daemon=True).start()
            while data := self.request.recv(BUFFER_BYTES):
                if self.is_answered:
                    self.is_answered = False
                    time.sleep(self.server.delay_seconds)
                target.sendall(data)
            target.shutdown(socket.SHUT_RDWR)

    def forward_responses(self, target: socket.socket) -> None:
        with suppress(OSError):
            while data := target.recv(BUFFER_BYTES):
                self.is_answered = True
                self.request.sendall(data)
        with suppress(OSError):
            self.request.shutdown(socket.SHUT_RDWR)
