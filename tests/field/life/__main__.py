"""Ordinary life on one machine: three nodes with TLS and an archive, ten edges on lines that come and go, clients,
and an operator. No acknowledged write may be lost, and no resource may keep growing.

SKERRY_BIN names the folder with `skerry` and `skerry-edge`. Six minutes are enough to try all events.
Exit code: 0 if all checks held, 1 otherwise.
"""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
import traceback
from contextlib import ExitStack
from pathlib import Path

import audit
import events
from clients import Clients
from cluster import Cluster
from feed import Follower
from findings import background, fail, failures, say
from measures import Measures
from servers import eventually


def live(cluster, seconds, cleanup):
    cluster.found()
    for plugin in events.PLUGINS:
        events.deploy_plugin(cluster, plugin)
    follower = Follower(cluster)
    clients = Clients(cluster, follower.items)
    life_ended, audit_ended = threading.Event(), threading.Event()
    cleanup.callback(life_ended.set)
    cleanup.callback(audit_ended.set)
    background(follower.follow, audit_ended)
    # The feed begins with a copy, which would hide the versions before it.
    eventually(lambda: follower.documents)
    clients.create_documents()

    say("the cluster is upgraded and complete; life begins")
    measures = Measures(cluster, clients.timings, seconds)
    works = [clients.work, measures.watch, *(line.come_and_go for line in cluster.lines)]
    threads = [background(work, life_ended) for work in works]
    for fraction, event, *arguments in events.schedule(cluster, seconds):
        time.sleep(max(0, measures.began + fraction * seconds - time.monotonic()))
        say(event.__name__.replace("_", " "))
        event(*arguments)
    time.sleep(max(0, measures.began + seconds - time.monotonic()))
    life_ended.set()
    for thread in threads:
        thread.join()

    measures.print_table()
    measures.check_flat()
    audit.check_data(cluster, clients, follower)
    audit.check_health(cluster, clients)


def main():
    parser = argparse.ArgumentParser(prog="life", description=__doc__)
    parser.add_argument("--minutes", type=float, default=120)
    parser.add_argument("--logs", type=lambda path: Path(path).resolve(), help="a folder that gets the servers' logs")
    options = parser.parse_args()
    for name in [name for name in os.environ if name.startswith("SKERRY_")]:
        del os.environ[name]
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda *_: sys.exit("interrupted"))

    with ExitStack() as cleanup:
        os.chdir(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="life-")))
        cluster = Cluster()
        cleanup.callback(cluster.kill)
        try:
            live(cluster, options.minutes * 60, cleanup)
        except Exception:
            fail(traceback.format_exc())
        audit.check_logs(cluster)
        if options.logs:
            options.logs.mkdir(parents=True, exist_ok=True)
            for log in Path().glob("*.log"):
                shutil.copy(log, options.logs)
    say(f"{len(failures)} checks failed" if failures else "all checks held")
    return 1 if failures else 0


sys.exit(main())
