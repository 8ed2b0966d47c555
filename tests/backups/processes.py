"""Processes on loopback, in a temporary folder that is deleted at the end."""

import argparse
import http.client
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from urllib.parse import urlsplit

HOST = "127.0.0.1"
# These ports are below those of outgoing connections, so a port stays free until its server starts.
PORTS = iter(random.sample(range(10_000, 30_000), 1_000))
START_SECONDS_MAX = 60
REQUEST_SECONDS_MAX = 30
LOG_LINES_SHOWN = 10
COLLECTION = "orders"
BROKEN = (OSError, http.client.HTTPException)


class Failure(Exception):
    """A check has failed, or a program could not do its work."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def free_port() -> int:
    for port in PORTS:
        with suppress(OSError), socket.create_server((HOST, port)):
            return port
    raise Failure("no port is free")


def loopback(url: str) -> str:
    """Returns the URL, and fails if it names another host."""
    parts = urlsplit(url)
    require(parts.scheme == "http" and parts.hostname == HOST and parts.port, f"{url} is not on loopback")
    return url


def local_url(port: int) -> str:
    return loopback(f"http://{HOST}:{port}")


def request(method: str, url: str, body: bytes | dict | None = None) -> tuple[int, bytes]:
    """Returns the status and the body, or raises one of `BROKEN`. It uses no proxy and follows no redirect."""
    parts = urlsplit(loopback(url))
    headers = {"content-type": "application/json"} if isinstance(body, dict) else {}
    content = json.dumps(body).encode() if isinstance(body, dict) else body
    with closing(http.client.HTTPConnection(HOST, parts.port, timeout=REQUEST_SECONDS_MAX)) as connection:
        connection.request(method, parts.path, content, headers)
        response = connection.getresponse()
        return response.status, response.read()


def must(method: str, url: str, body: bytes | dict | None = None) -> bytes:
    """Returns the body of a request that has to succeed."""
    status, answer = request(method, url, body)
    require(status < 300, f"{method} {url} got {status}: {answer[:300].decode(errors='replace')}")
    return answer


def await_success(process: subprocess.Popen, method: str, url: str) -> None:
    """Repeats a request until the starting process accepts it."""
    end = time.monotonic() + START_SECONDS_MAX
    while True:
        require(process.poll() is None, f"the server of {url} has ended with status {process.returncode}")
        with suppress(*BROKEN):
            if request(method, url)[0] < 300:
                return
        require(time.monotonic() < end, f"{method} {url} did not succeed within {START_SECONDS_MAX} s")
        time.sleep(0.2)


def kill(process: subprocess.Popen) -> None:
    process.kill()
    process.wait()


def program(name: str) -> str:
    """Returns the absolute path of a program. This is a type for `argparse`."""
    path = shutil.which(name)
    if path is None:
        raise argparse.ArgumentTypeError(f"there is no program {name}")
    return os.path.abspath(path)


class Workspace:
    """Starts programs in one folder. They inherit only PATH, so the user's proxies and credentials have no effect."""

    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        self.folder = folder
        self.cleanup = cleanup
        self.variables = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "TMPDIR": str(folder),
            "AWS_ACCESS_KEY_ID": "any",
            "AWS_SECRET_ACCESS_KEY": "any",
            "AWS_REGION": "us-east-1",
            # Nothing listens at these two ports. They replace the defaults until a script names its own servers.
            "AWS_ENDPOINT": local_url(free_port()),
            "SKERRY_URL": local_url(free_port()),
        }

    def use_s3(self, url: str) -> None:
        self.variables["AWS_ENDPOINT"] = loopback(url)

    def start(self, name: str, *command: str | Path) -> subprocess.Popen:
        """Starts a server, which is killed when the workspace closes."""
        with (self.folder / f"{name}.log").open("a") as log:
            process = subprocess.Popen(
                command, cwd=self.folder, env=self.variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self.cleanup.callback(kill, process)
        return process

    def run(self, *command: str | Path) -> str:
        """Runs a command that has to succeed, and returns its standard output and standard error."""
        done = subprocess.run(
            command, cwd=self.folder, env=self.variables, stdin=subprocess.DEVNULL, capture_output=True, check=False
        )
        output = (done.stdout + done.stderr).decode(errors="replace").strip()
        require(done.returncode == 0, f"`{' '.join(map(str, command))}` ended with status {done.returncode}:\n{output}")
        return output

    def show_logs(self) -> None:
        for log in sorted(self.folder.glob("*.log")):
            lines = log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
            print(f"The end of {log.name}:", *lines, sep="\n    ", file=sys.stderr)


@contextmanager
def workspace(seconds_max: int) -> Iterator[Workspace]:
    """Ends the script with status 1 after a failure, at SIGTERM, or when the time is over."""

    def interrupt(number: int, _frame: object) -> None:
        raise Failure(f"the script took more than {seconds_max} s" if number == signal.SIGALRM else "it was stopped")

    for number in (signal.SIGALRM, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, interrupt)
    signal.alarm(seconds_max)
    with tempfile.TemporaryDirectory(prefix="skerry-backups-") as folder, ExitStack() as cleanup:
        space = Workspace(Path(folder), cleanup)
        try:
            yield space
        except (Failure, *BROKEN) as error:
            space.show_logs()
            sys.exit(f"FAILED: {error}")
        finally:
            signal.alarm(0)


class Node:
    def __init__(self, space: Workspace, skerry: str, name: str, number: int = 1) -> None:
        self.space = space
        self.skerry = skerry
        self.data = space.folder / name
        port = free_port()
        address = f"{HOST}:{free_port()}"
        self.url = local_url(port)
        self.member = f"--member={number}={HOST}:{port},{address}"
        self.options = [f"--node-id={number}", f"--data={self.data}", f"--http={HOST}:{port}", f"--node-addr={address}"]
        self.process: subprocess.Popen

    def start(self, *options: str) -> None:
        self.process = self.space.start(self.data.name, self.skerry, "serve", *self.options, *options)

    def await_ready(self) -> None:
        await_success(self.process, "GET", f"{self.url}/readyz")

    def command(self, *arguments: str | Path) -> str:
        return self.space.run(self.skerry, *arguments, "--url", self.url)

    def restore(self, archive: str, moment: str) -> str:
        """Fills the data folder of this node, which has not started yet."""
        return self.space.run(self.skerry, "restore", "--from", archive, "--at", moment, *self.options)

    def document(self, key: str) -> str:
        return f"{self.url}/v1/collections/{COLLECTION}/documents/{key}"

    def upload(self, key: str, content: bytes) -> str:
        """Stores a file, and returns the name that the document must get."""
        return json.loads(must("POST", f"{self.document(key)}/attachments", content))["attachment"]
