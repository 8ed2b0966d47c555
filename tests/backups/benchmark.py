#!/usr/bin/env python3
"""Measures the backup and the restore of attached files beside restic, and transfers through a distant S3 server.

It checks the results, but no times. It needs Linux, restic, SeaweedFS, and five times the size of the files in TMPDIR.
Both programs have their default settings, so only restic encrypts. Both read from a warm page cache.
"""

import argparse
import filecmp
import os
import random
import re
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from processes import (
    COLLECTION,
    Node,
    Workspace,
    kill,
    must,
    program,
    require,
    workspace,
)
from s3 import DelayingProxy, SeaweedFs

MIB = 1 << 20
# An attached file is stored as one object for each part.
PART_BYTES = MIB
OBJECT_OVERHEAD_BYTES_MAX = 1_024
UPLOADS_AT_ONCE = 4
SAMPLED_FILES = 100
MEMORY_SAMPLE_SECONDS = 0.01


@dataclass
class Row:
    label: str
    skerry: float
    restic: float | None = None
    decimals: int = 2

    def __str__(self) -> str:
        line = f"{self.label:<52}{self.skerry:>12,.{self.decimals}f}"
        if self.restic:
            line += f"{self.restic:>12,.{self.decimals}f}{self.skerry / self.restic:>15.2f}"
        return line


def timed(work: Callable[..., object], *arguments: str | Path) -> float:
    """Returns the seconds that the work takes. Earlier writes are flushed first, so that they do not count."""
    os.sync()
    began = time.perf_counter()
    work(*arguments)
    return time.perf_counter() - began


@contextmanager
def resident_mib(pid: int) -> Iterator[list[float]]:
    """Samples the resident memory of a process. The first sample is from before the block."""

    def read() -> float:
        return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / MIB

    def sample() -> None:
        while not done.wait(MEMORY_SAMPLE_SECONDS):
            samples.append(read())

    samples = [read()]
    done = threading.Event()
    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield samples
    finally:
        done.set()
        sampler.join()


def objects(folder: Path, pattern: str = "**/*") -> set[tuple[Path, int, int]]:
    """Returns each path with its time and size, so that a rewritten object differs from the earlier one."""
    return {(path, path.stat().st_mtime_ns, path.stat().st_size) for path in folder.glob(pattern) if path.is_file()}


def total_bytes(listed: set[tuple[Path, int, int]]) -> int:
    return sum(size for _, _, size in listed)


def start_node(space: Workspace, skerry: str, name: str) -> Node:
    node = Node(space, skerry, name)
    node.start("--bootstrap")
    node.await_ready()
    node.command("collection", "create", COLLECTION, "--policy", "lww")
    return node


class Comparison:
    """Skerry and restic back up and restore the same files. Each file has its own document."""

    def __init__(self, space: Workspace, options: argparse.Namespace) -> None:
        self.space = space
        self.options = options
        self.files = space.folder / "files"
        self.backups = space.folder / "backups"
        self.repository = space.folder / "repository"
        self.names: dict[str, str] = {}
        self.moment = ""
        self.files.mkdir()
        self.node = start_node(space, options.skerry, "original")
        space.variables["RESTIC_PASSWORD"] = "any"
        self.restic("init")

    def restic(self, *arguments: str) -> None:
        self.space.run(self.options.restic, "--quiet", "--repo", self.repository, *arguments)

    def attach(self, count: int) -> None:
        def attach_one(key: str) -> str:
            content = os.urandom(self.options.file_bytes)
            (self.files / key).write_bytes(content)
            name = self.node.upload(key, content)
            must("PUT", self.node.document(key), {"file": name})
            return name

        keys = [str(len(self.names) + index) for index in range(count)]
        with ThreadPoolExecutor(UPLOADS_AT_ONCE) as pool:
            self.names.update(zip(keys, pool.map(attach_one, keys), strict=True))

    def back_up(self) -> None:
        output = self.node.command("backup", "create", "--to", self.backups.as_uri())
        moment = re.search(r"--at (\S+)", output)
        require(moment, f"the backup does not name its moment:\n{output}")
        self.moment = moment[1]

    def first_backup(self) -> list[Row]:
        self.attach(self.options.files)
        with resident_mib(self.node.process.pid) as memory:
            seconds = timed(self.back_up)
        return [
            Row("first backup, s", seconds, timed(self.restic, "backup", self.files.name)),
            Row(f"growth of the node's memory from {memory[0]:.0f} MiB, MiB", max(memory) - memory[0], decimals=1),
        ]

    def second_backup(self) -> list[Row]:
        count = self.options.further_files
        self.attach(count)
        before = objects(self.backups) | objects(self.repository)
        seconds = timed(self.back_up)
        restic_seconds = timed(self.restic, "backup", self.files.name)
        parts = objects(self.backups, "*/files/documents/**/*") - before
        expected = count * -(-self.options.file_bytes // PART_BYTES)
        require(len(parts) == expected, f"the second backup wrote {len(parts)} file objects instead of {expected}")
        overhead = total_bytes(parts) - count * self.options.file_bytes
        require(
            0 <= overhead <= expected * OBJECT_OVERHEAD_BYTES_MAX,
            f"the new file objects differ from the new files by {overhead} bytes",
        )
        written = total_bytes(objects(self.backups) - before)
        return [
            Row(f"second backup, with {count} more files, s", seconds, restic_seconds),
            Row("  file objects written", len(parts), decimals=0),
            Row("  bytes of these objects", total_bytes(parts), decimals=0),
            Row("  all bytes written", written, total_bytes(objects(self.repository) - before), decimals=0),
        ]

    def restore(self) -> list[Row]:
        kill(self.node.process)
        shutil.rmtree(self.node.data)
        restored = Node(self.space, self.options.skerry, "restored")
        seconds = timed(restored.restore, self.backups.as_uri(), self.moment)
        # A node can read files from a backup. Without the backup, the sample shows that the restore has copied them.
        shutil.rmtree(self.backups)
        restic_seconds = timed(self.restic, "restore", "latest", "--target", "from-restic")
        restored.start()
        restored.await_ready()
        keys = list(self.names)
        for key in {*random.sample(keys, min(SAMPLED_FILES, len(keys))), keys[0], keys[-1]}:
            content = (self.files / key).read_bytes()
            found = must("GET", f"{restored.document(key)}/attachments/{self.names[key]}")
            require(found == content, f"Skerry has restored other bytes for the file {key}")
            found = (self.space.folder / "from-restic" / self.files.name / key).read_bytes()
            require(found == content, f"restic has restored other bytes for the file {key}")
        kill(restored.process)
        for folder in (restored.data, self.files, self.repository, self.space.folder / "from-restic"):
            shutil.rmtree(folder)
        return [Row(f"restore of {len(keys):,} files, s", seconds, restic_seconds)]


def transfers(space: Workspace, options: argparse.Namespace) -> list[Row]:
    server = SeaweedFs(space, options.weed)
    server.create_bucket("files")
    space.use_s3(DelayingProxy(space, server.port, options.latency_ms / 1_000).url)
    node = start_node(space, options.skerry, "distant")
    node.command("attachments", "store", "s3://files/store")
    original = space.folder / "large"
    copy = space.folder / "large-copy"
    with original.open("wb") as file:
        file.writelines(os.urandom(MIB) for _ in range(options.large_mib))
    upload = timed(node.command, "attach", COLLECTION, "large", "/file", original)
    download = timed(node.command, "attachment", COLLECTION, "large", "/file", "--out", copy)
    require(filecmp.cmp(original, copy, shallow=False), "the downloaded file differs from the uploaded one")
    subject = f"of {options.large_mib} MiB, S3 with {options.latency_ms} ms, MiB/s"
    return [
        Row(f"upload {subject}", options.large_mib / upload, decimals=1),
        Row(f"download {subject}", options.large_mib / download, decimals=1),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("skerry", type=program, help="a release build of the program")
    parser.add_argument("--restic", type=program, default="restic", help="the program of restic")
    parser.add_argument("--weed", type=program, default="weed", help="the program of SeaweedFS")
    parser.add_argument("--files", type=int, default=2_000, help="files in the first backup")
    parser.add_argument("--further-files", type=int, default=20, help="new files in the second backup")
    parser.add_argument("--file-bytes", type=int, default=1_000_000, help="the size of each of these files")
    parser.add_argument("--large-mib", type=int, default=256, help="the size of the file that goes to S3")
    parser.add_argument("--latency-ms", type=int, default=100, help="the delay of each request to S3")
    parser.add_argument("--seconds-max", type=int, default=1_800, help="the script fails after this time")
    options = parser.parse_args()
    with workspace(options.seconds_max) as space:
        comparison = Comparison(space, options)
        heading = f"{options.files:,} files of {options.file_bytes:,} bytes"
        print(f"{heading:<52}{'Skerry':>12}{'restic':>12}{'Skerry/restic':>15}")
        for step in (comparison.first_backup, comparison.second_backup, comparison.restore):
            print(*step(), sep="\n", flush=True)
        print(*transfers(space, options), sep="\n")


if __name__ == "__main__":
    main()
