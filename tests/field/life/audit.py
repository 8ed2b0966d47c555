"""The checks at the end of a run, when the clients have stopped and all lines are up."""

import collections
import re

from cluster import OLD_DOCUMENTS
from findings import check, say
from ledger import CORE, Outcome
from servers import eventually

MISHAP_SHARE_MAX = 0.005
# A node logs errors if a message of another node arrives while it stops. They count as warnings.
LATE_MESSAGE = re.compile(r" ERROR (?=.*raft stopped)")
NUMBER = re.compile(r"\b[0-9a-f]*\d[0-9a-f]*")
ALARMS = re.compile(
    r"^skerry_(?:differing_nodes|plugin_divergence_total|archive_gaps|archive_refused|sync_forks_total|edge_stranded)"
    r"(?:\{.*\})? [1-9].*",
    re.MULTILINE,
)


def differences(seen, expected):
    return sorted("/".join(address) for address in seen | expected if seen.get(address) != expected.get(address))


def check_data(cluster, clients, follower):
    def unsent():
        statuses = {edge.name: edge.must("GET", "/v1/sync/status") for edge in cluster.edges}
        return [f"{name}: {status}" for name, status in statuses.items() if status["unsent"] or status["stranded"]]

    def disagreements():
        shown = {server.name: server.contents() for server in cluster.nodes + cluster.edges}
        core = shown[cluster.nodes[0].name]
        shown["the feed"] = follower.documents
        return [f"{address} at {name}" for name, seen in shown.items() for address in differences(seen, core)]

    # The edges have to catch up by themselves: nobody asks them to sync.
    eventually(lambda: not unsent())
    check("no change is unsent or stranded", unsent())
    eventually(lambda: not disagreements())
    check("all nodes, all edges and the feed show the same documents", disagreements())

    contents = cluster.nodes[0].contents()
    places = [CORE, *(edge.name for edge in cluster.edges)]
    problems = [
        f"{'/'.join(address)}: {problem}"
        for address, account in clients.accounts.items()
        for problem in account.problems(contents[address], places)
    ]
    check("the documents have every acknowledged write", problems)
    missed = sorted(clients.versions - follower.versions)
    check(f"the feed had all {len(clients.versions)} writes that nodes acknowledged", missed)
    old = {address: contents.get(address) for address in OLD_DOCUMENTS}
    check("the documents of the old format are unchanged", differences(old, OLD_DOCUMENTS))


def check_health(cluster, clients):
    say(cluster.skerry("backup", "verify"))
    metrics = {server.name: server.must("GET", "/metrics") for server in cluster.nodes + cluster.edges}
    alarms = [f"{name}: {alarm}" for name, text in metrics.items() for alarm in ALARMS.findall(text)]
    check("no metric raises an alarm", alarms)
    requests = clients.outcomes.total()
    mishaps = requests - clients.outcomes[Outcome.ACKNOWLEDGED]
    outages = sum(line.outages for line in cluster.lines)
    say(f"{requests} requests, {mishaps} of them without success; {outages} outages of lines")
    check("nearly all requests succeeded", [mishaps] if mishaps > requests * MISHAP_SHARE_MAX else [])


def check_logs(cluster):
    """Also counts the warnings, by their text without numbers."""
    logs = {server.name: LATE_MESSAGE.sub(" WARN ", server.log.read_text()) for server in cluster.servers}
    lines = [(name, line) for name, log in logs.items() for line in log.splitlines()]
    warnings = (NUMBER.sub("N", line.split(" WARN ")[1]) for _, line in lines if " WARN " in line)
    for warning, count in collections.Counter(warning[:160] for warning in warnings).most_common():
        say(f"warned  {count} times: {warning}")
    check("no log has an error", [f"{name}: {line}" for name, line in lines if re.search(" ERROR |panicked", line)])
