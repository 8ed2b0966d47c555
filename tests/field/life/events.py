"""What the operator does during the run, and when."""

import random
import secrets
import shutil
import signal
import ssl
from pathlib import Path

from cluster import REPOSITORY
from findings import fail
from servers import HOST, document, eventually

PLUGINS = ("stock", "max-register")
PRICES = 12


def schedule(cluster, seconds):
    """Returns the events in their order: a fraction of the run, a function, and its arguments.

    All restarts come before the middle, so that the middle and the end measure the same processes.
    """
    events = [
        (0.12, restart_nodes, cluster),
        (0.22, cut_power_of_edge, cluster),
        (0.32, replace_node, cluster),
        (0.62, renew_certificates, cluster),
    ]
    events += [(0.01 + n / 6, deploy_plugin, cluster, PLUGINS[n % 2]) for n in range(6)]
    for tenth in range(10):
        events += [
            ((tenth + 0.5) / 10, restore_collection, cluster, tenth % 3 == 2),
            ((tenth + 0.8) / 10, back_up_and_prune, cluster, round(seconds / 20)),
        ]
    return sorted(events, key=lambda event: event[0])


def restart_nodes(cluster):
    for node in cluster.nodes:
        node.stop()
        node.start()
        node.await_ready()


def cut_power_of_edge(cluster):
    edge = random.choice(cluster.edges)
    edge.stop(signal.SIGKILL)
    edge.start()
    edge.await_ready()


def replace_node(cluster):
    """A node loses its disk. Node 1 stays, because it has the folder of the old format."""
    leaders = {str(shard["leader"]) for shard in cluster.nodes[0].must("GET", "/v1/cluster")["shards"]}
    lost = max(cluster.nodes[1:], key=lambda node: node.id in leaders)
    lost.stop(signal.SIGKILL)
    shutil.rmtree(lost.name)
    cluster.nodes[cluster.nodes.index(lost)] = cluster.join(4, "replace", lost.id, "--by")


def renew_certificates(cluster):
    for node in cluster.nodes:
        Path(node.certificate).unlink()
        Path(node.key).unlink()
        cluster.skerry("cluster", "cert", f"{node.id}={HOST}", "--out", "certs")
        node.process.send_signal(signal.SIGHUP)
        renewed = Path(node.certificate).read_text()
        if not eventually(lambda: ssl.get_server_certificate((HOST, node.port)) in renewed):
            fail(f"{node.name} still serves its old certificate")


def deploy_plugin(cluster, name):
    """A custom section with a random name makes a new version, which every node and edge has to compile."""
    label = secrets.token_hex(8).encode()
    section = bytes([0, 1 + len(label), len(label)]) + label
    Path("plugin.wasm").write_bytes((REPOSITORY / f"plugins/prebuilt/{name}.wasm").read_bytes() + section)
    cluster.skerry("plugin", "deploy", name, "plugin.wasm")


def restore_collection(cluster, is_from_archive):
    """An import changes, deletes and adds prices by mistake, and the operator undoes it."""
    node = random.choice(cluster.nodes)
    node.must("PUT", "/v1/collections/prices", {"policy": "lww"})
    prices = {f"key-{n}": {"price": random.randrange(1_000)} for n in range(PRICES)}
    for key, value in prices.items():
        node.must("PUT", document("prices", key), value)
    cluster.skerry("restore-point", "create", "before-import")
    changed, deleted = random.sample(list(prices), 2)
    node.must("PUT", document("prices", changed), {"price": -1})
    node.must("DELETE", document("prices", deleted))
    node.must("PUT", document("prices", "stray"), {"price": -1})
    source = ["--from", cluster.archive.as_uri(), "--scratch", "."] if is_from_archive else []
    cluster.skerry("restore", "--collection", "prices", "--at", "before-import", *source)
    cluster.skerry("restore-point", "delete", "before-import")
    if (restored := node.documents("prices")) != prices:
        fail(f"the restore gave {restored}, not {prices}")


def back_up_and_prune(cluster, keep_seconds):
    """Stands in for the daily backup, without which nothing can be pruned."""
    cluster.skerry("backup", "create", "--to", cluster.archive.as_uri())
    cluster.skerry("backup", "prune", "--keep", f"{keep_seconds}s")
