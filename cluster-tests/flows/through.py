"""How many messages a second a flow sends, and what each takes of the processors."""

import pathlib
import sys
import time
from collections.abc import Callable
from typing import NamedTuple

from load import Load
from machine import Stopwatch, eventually
from nodes import Cluster
from payload import PAYLOAD, select
from servers import Hook, KafkaStandIn, Postgres, Server

WARM_UP_S = 1.0
# With more messages waiting, the clients pause. So the slowest part sets the pace.
WAITING_MAX = 5_000


class Target(NamedTuple):
    what: str
    server: Callable[[pathlib.Path], Server]
    options: dict[str, int] | None = None
    guarantee: str = "node"
    nodes: int = 1


# By the name of the flow.
TARGETS = {
    "hook": Target("a web service, a request for each", Hook),
    "hooks": Target("a web service, 100 in a request", Hook, {"batch": 100}),
    "readings": Target("PostgreSQL", Postgres),
    "records": Target("a stand-in for Kafka", KafkaStandIn),
    "kept": Target("PostgreSQL, guarantee cluster, 3 nodes", Postgres, guarantee="cluster", nodes=3),
}


def measure(cluster: Cluster, flow: str, folder: pathlib.Path, seconds: float) -> dict[str, float]:
    """Messages a second, and microseconds of processor time that a message takes of nodes, server and clients."""
    target = TARGETS[flow]
    folder.mkdir()
    # Servers that run as another user have to pass.
    folder.chmod(0o711)
    server = target.server(folder)
    try:
        to = {"to": server.url(flow), "with": target.options or {}, "guarantee": target.guarantee}
        cluster.set_flow(flow, sql=select("payload.temp > 20"), **to)
        figures = _measure(cluster, flow, server, seconds)
        cluster.remove_flow(flow)
        return figures
    finally:
        server.stop()


def _measure(cluster: Cluster, flow: str, server: Server, seconds: float) -> dict[str, float]:
    load = Load(cluster.mqtt, 1, PAYLOAD)
    published = 0

    def run(seconds: float) -> int:
        """Returns how many messages the flow has sent so far, in all runs."""
        nonlocal published
        published += load.run(seconds, lambda more: published + more - cluster.status(flow)["sent"] < WAITING_MAX)
        return cluster.status(flow)["sent"]

    # The flow connects, and makes its table.
    before = run(WARM_UP_S)
    nodes, others = Stopwatch(cluster.pids), Stopwatch([server.process.pid])
    start, own = time.monotonic(), time.process_time()
    sent = run(seconds) - before
    elapsed = time.monotonic() - start
    used = {"nodes_us": nodes.seconds(), "server_us": others.seconds(), "clients_us": time.process_time() - own}
    if not sent:
        sys.exit(f"the flow {flow} sends nothing: {cluster.status(flow)}")
    eventually(f"the flow {flow} has sent all", lambda: cluster.status(flow)["sent"] >= published)
    arrived = server.count(flow)
    if arrived != published:
        sys.exit(f"{published} messages were published, and {arrived} have arrived: {cluster.status(flow)}")
    load.close()
    return {"per_s": sent / elapsed} | {part: seconds * 1e6 / sent for part, seconds in used.items()}
