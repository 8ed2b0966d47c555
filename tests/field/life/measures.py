"""Memory, disk, open files, threads and latency over the run, and whether they are flat at its end. Needs Linux.

fjall starts a new journal only after 64 MB, so journals are measured apart from other files.
"""

import collections
import os
import time
from contextlib import suppress
from pathlib import Path
from statistics import median

from findings import check, fail

SAMPLES = 200
MIDDLE, END = (4, 5), (8, 9)
UP_TO_MIDDLE, AFTER_MIDDLE = range(1, 6), range(6, 10)
MIB = 1 << 20

# From the middle to the end, the median of a measure may grow by this share plus its slack. Sizes are in MiB.
GROWTH_SHARE_MAX = 0.1
# Memory rises and falls with the memtables, which are flushed after some minutes (see replicas/store/src/limits.rs).
# fjall frees a flushed memtable only at the next flush. Each flush of a shard opens a blob file, until 256 are open.
# The block cache of a node keeps the blocks of deleted files, and gains about 13 MiB an hour until it is full.
# Tables are merged after two memtables. Each version of a plugin keeps a file open, until 32 versions are compiled.
NODE_SLACK = {"memory": 32, "journals": 128, "tables": 128, "files": 20, "threads": 4}
EDGE_SLACK = {"memory": 32, "journals": 64, "tables": 128, "files": 8, "threads": 3}
# Documents keep up to 1 MiB of changes each, and the archive has several backups of them.
ARCHIVE_SLACK = {"tables": 8}

COLUMNS = ("memory", "journals", "tables", "files", "threads")
REQUESTS = ("node read", "node write", "edge read", "edge write")


def disk(folder):
    """Counts used blocks, because a journal is a sparse file."""
    sizes = {"journals": 0, "tables": 0}
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(FileNotFoundError):
                size = os.stat(f"{parent}/{name}").st_blocks * 512 / MIB
                sizes["journals" if name.endswith(".jnl") else "tables"] += size
    return sizes


def process(pid):
    """The memory is the resident set without mapped files, such as the program."""
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    memory = int(status["RssAnon"].split()[0]) / 1_024
    return {"memory": memory, "threads": int(status["Threads"]), "files": len(os.listdir(f"/proc/{pid}/fd"))}


class Measures:
    def __init__(self, cluster, timings, seconds):
        self.cluster, self.timings, self.seconds = cluster, timings, seconds
        self.began = time.monotonic()
        # By the name of a server, or "archive". Each sample has the `COLUMNS` and its "tenth".
        self.samples = collections.defaultdict(list)

    def tenth(self, moment):
        return (moment - self.began) * 10 // self.seconds

    def watch(self, ended):
        while not ended.wait(self.seconds / SAMPLES):
            self.add("archive", disk(self.cluster.archive))
            for server in self.cluster.nodes + self.cluster.edges:
                with server.lock:
                    if server.is_serving and server.process.poll() is not None:
                        server.is_serving = False
                        fail(f"{server.name} has ended with the exit code {server.process.returncode}")
                    if server.is_serving:
                        self.add(server.name, process(server.process.pid) | disk(server.name))

    def add(self, name, sample):
        self.samples[name].append(sample | {"tenth": self.tenth(time.monotonic())})

    def level(self, name, measure, tenths):
        return median([sample[measure] for sample in self.samples[name] if sample["tenth"] in tenths] or [0])

    def print_table(self):
        print("\nThe highest median among nodes and among edges. Sizes in MiB, latency in ms as p50/p99.")
        print(" " * 7, "nodes".ljust(44), "edges")
        print("tenth", *(f"{name:>8}" for name in (*COLUMNS, *COLUMNS, "archive")), *(f"{r:>10}" for r in REQUESTS))
        for tenth in range(10):
            groups = self.cluster.nodes, self.cluster.edges
            levels = [max(self.level(s.name, name, [tenth]) for s in group) for group in groups for name in COLUMNS]
            levels.append(self.level("archive", "tables", [tenth]))
            latencies = (f"{self.latency(label, tenth):>10}" for label in REQUESTS)
            print(f"{tenth + 1:5}", *(f"{level:8.1f}" for level in levels), *latencies)
        print(flush=True)

    def latency(self, label, tenth):
        times = sorted(seconds for began, kind, seconds in self.timings if (kind, self.tenth(began)) == (label, tenth))
        return "/".join(f"{times[int(len(times) * share)] * 1_000:.0f}" for share in (0.5, 0.99)) if times else "-"

    def check_flat(self):
        problems = self.growth("archive", ARCHIVE_SLACK)
        for node in self.cluster.nodes:
            problems += self.growth(node.name, NODE_SLACK)
        for edge in self.cluster.edges:
            problems += self.growth(edge.name, EDGE_SLACK, cycling={"memory"})
        check("memory, disk, open files and threads are flat", problems)

    def peak(self, name, measure, tenths):
        return max(self.level(name, measure, [tenth]) for tenth in tenths)

    def growth(self, name, slacks, cycling=()):
        """Measures in `cycling` rise and fall about once an hour, so their peaks are compared."""
        if not any(sample["tenth"] in MIDDLE for sample in self.samples[name]):
            return [f"{name} did not run in the middle: the run is too short for this machine"]
        problems = []
        for measure, slack in slacks.items():
            if measure in cycling:
                middle, end = self.peak(name, measure, UP_TO_MIDDLE), self.peak(name, measure, AFTER_MIDDLE)
            else:
                middle, end = self.level(name, measure, MIDDLE), self.level(name, measure, END)
            limit = middle * (1 + GROWTH_SHARE_MAX) + slack
            if end > limit:
                problems.append(f"{measure} of {name} rose from {middle:.1f} to {end:.1f}, the limit is {limit:.1f}")
        return problems
