"""What is measured, in parts that can run one at a time. Brokers take turns in every round, so that other load on this
machine affects all of them."""

import json
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from brokers import Broker

#: Tables of figures: section, table, row, broker, and a figure for each round.
Figures = dict[str, dict[str, dict[str, dict[str, list[float]]]]]
Start = Callable[[], Broker]
Work = Callable[[Broker], None]

ONE, THREE, TRANSPORTS, DURABLE = "One node", "Three nodes", "Transports", "Persistent sessions"
#: What clients do, at which QoS.
WORKLOADS = [
    ("100 publishers to 1 subscriber", "fan-in", (0, 1)),
    ("1 publisher to 1,000 subscribers", "fan-out", (0, 1)),
    ("500 publishers, each to its own subscriber", "pairs", (0, 1, 2)),
]
STEADY_PER_S = 5_000
CLUSTER_PER_S = 1_000
CONNECTS_PER_S = (200, 1_000, 5_000)
MOST_CONNECTS = 5_000
#: A broker's work for clients that have left.
LEAVE_S = 0.5
#: How often to look how much a broker uses when nothing happens.
IDLE_LOOKS = 4
#: In addition to what is measured. Some brokers accept so slowly that 5,000 clients would take minutes.
LOAD_TIMEOUT_S = 20


class LoadFailed(Exception):
    """The broker refused clients, or lost messages or connections."""


@dataclass
class Measures:
    load: Path
    rounds: int
    seconds: float
    connections: int
    #: Called after each round.
    keep: Callable[[Figures], None]
    figures: Figures = field(default_factory=dict)
    #: Cores that each broker uses when nothing happens.
    idle: dict[str, float] = field(default_factory=dict)

    def messages(self, starts: list[Start]) -> None:
        """Throughput, and what a message costs."""
        works: list[Work] = [
            partial(self._publish, ONE, title=title, mode=mode, qos=qos)
            for title, mode, each in WORKLOADS
            for qos in each
        ]
        works.append(partial(self._publish, ONE, title="500 pairs", mode="pairs", qos=1, per_s=STEADY_PER_S))
        self._take_turns(starts, works)

    def connects(self, starts: list[Start]) -> None:
        """What a client costs that connects, and how long it waits."""
        self._take_turns(starts, self._connects(ONE), ONE)

    def cluster(self, starts: list[Start]) -> None:
        """The same for clusters."""
        works: list[Work] = [
            partial(
                self._publish, THREE, title=f"500 pairs, {where}", mode="pairs", qos=qos, per_s=per_s, across=across
            )
            for across, where in ((False, "on one node"), (True, "between two nodes"))
            for qos, per_s in ((0, None), (1, None), (1, CLUSTER_PER_S))
        ]
        title = f"{WORKLOADS[0][0]}, between two nodes"
        works += [partial(self._publish, THREE, title=title, mode="fan-in", qos=qos, across=True) for qos in (0, 1)]
        # Some clusters are busy for a while after their start.
        self._take_turns(starts, works + self._connects(THREE), THREE, idle_before=len(works))

    def transports(self, starts: list[Start]) -> None:
        """What WebSocket and TLS cost."""
        works: list[Work] = [
            partial(self._publish, TRANSPORTS, title=title, mode=mode, qos=qos)
            for title, mode, _ in WORKLOADS
            for qos in (0, 1)
            if mode != "fan-out"
        ]
        self._take_turns(starts, works)
        # The first is TCP, whose memory is measured with the other brokers.
        self.memory(starts[1:], TRANSPORTS)

    def durable(self, starts: list[Start]) -> None:
        """Messages for persistent sessions, in a fresh cluster each time: the sessions stay."""
        works = [
            partial(self._publish, DURABLE, title=title, mode=mode, qos=1, clients=clients, sessions=sessions)
            for title, mode, clients, sessions in (
                ("1 publisher, to its own subscriber", "pairs", 1, "persistent"),
                (WORKLOADS[2][0], "pairs", None, "persistent"),
                (WORKLOADS[0][0], "fan-in", None, "persistent"),
                (f"{WORKLOADS[0][0]} that is away", "fan-in", None, "away"),
            )
        ]
        for _ in range(self.rounds):
            for publish in works:
                for start in starts:
                    _with_fresh(start, publish)
            self.keep(self.figures)

    def memory(self, starts: list[Start], section: str = ONE) -> None:
        """What a connection costs that does nothing, in a fresh process each time."""
        for _ in range(self.rounds):
            for start in starts:
                _with_fresh(start, partial(self._memory, section))
            self.keep(self.figures)

    def _take_turns(
        self, starts: list[Start], works: list[Work], idle_in: str | None = None, idle_before: int = 0
    ) -> None:
        brokers: list[Broker] = []
        failed: set[tuple[int, int]] = set()
        try:
            for start in starts:
                brokers.append(start())
            order = list(range(len(brokers)))
            for _ in range(self.rounds):
                for at, work in enumerate(works):
                    if idle_in and at == idle_before:
                        self._idle(idle_in, brokers)
                    for turn in order:
                        if (at, turn) in failed:
                            continue
                        try:
                            work(brokers[turn])
                        except LoadFailed as failure:
                            _give_up(brokers[turn], failure)
                            failed.add((at, turn))
                            # It may hang for good, and would then have no figure in any later row.
                            brokers[turn].stop()
                            brokers[turn] = starts[turn]()
                # Alternate the order, so that no broker is always last.
                order.reverse()
                self.keep(self.figures)
        finally:
            for broker in brokers:
                broker.stop()

    def _record(self, section: str, table: str, row: str, broker: Broker, figure: float) -> None:
        rows = self.figures.setdefault(section, {}).setdefault(table, {})
        rows.setdefault(row, {}).setdefault(broker.name, []).append(figure)

    def _idle(self, section: str, brokers: list[Broker]) -> None:
        """All brokers at once: they hardly disturb each other. The quietest time counts, since some are still busy with
        what was measured before."""
        seconds = max(self.seconds, 1)
        least = {broker.name: float("inf") for broker in brokers}
        for _ in range(IDLE_LOOKS):
            before = [broker.cpu_s() for broker in brokers]
            time.sleep(seconds)
            for broker, then in zip(brokers, before):
                least[broker.name] = min(least[broker.name], (broker.cpu_s() - then) / seconds)
        self.idle.update(least)
        for broker in brokers:
            percent = least[broker.name] * 100 / len(broker.pids)
            self._record(section, "idle", "a node without clients", broker, percent)

    def _publish(
        self,
        section: str,
        broker: Broker,
        title: str,
        mode: str,
        qos: int,
        per_s: int | None = None,
        across: bool = False,
        clients: int | None = None,
        sessions: str = "clean",
    ) -> None:
        options = ["--qos", qos, "--seconds", self.seconds, "--pid", ",".join(map(str, broker.pids))]
        if per_s:
            options += ["--rate", per_s]
            title += f", {per_s:,} messages a second"
        if across:
            options += ["--entry", broker.addresses[1]]
        if clients:
            options += ["--clients", clients]
        options += ["--sessions", sessions]
        title += f", QoS {qos}"
        measured = self._load(mode, broker.addresses[0], *options, *_trust(broker))
        self._record(section, "cpu", title, broker, measured["cpu_s_per_million"])
        if per_s or section == DURABLE:
            self._record(section, "latency", f"{title}, median", broker, measured["p50_us"] / 1_000)
            self._record(section, "latency", f"{title}, 99 %", broker, measured["p99_us"] / 1_000)
        if not per_s:
            self._record(section, "speed", title, broker, measured["per_s"])

    def _connects(self, section: str) -> list[Work]:
        return [partial(self._connect, section, per_s) for per_s in CONNECTS_PER_S]

    def _connect(self, section: str, per_s: int, broker: Broker) -> None:
        """Connects clients to the last node, and counts the CPU time of all."""
        title = f"{per_s:,} clients a second"
        clients = min(int(per_s * self.seconds), MOST_CONNECTS)
        before, began = broker.cpu_s(), time.monotonic()
        options = ["--clients", clients, "--rate", per_s, "--pid", broker.pids[-1]]
        measured = self._load("subscribers", broker.addresses[-1], *options)
        time.sleep(LEAVE_S)
        used = broker.cpu_s() - before - self.idle[broker.name] * (time.monotonic() - began)
        self._record(section, "connect", title, broker, used * 1e6 / clients)
        self._record(section, "connack", f"{title}, median", broker, measured["p50_us"] / 1_000)
        self._record(section, "connack", f"{title}, 99 %", broker, measured["p99_us"] / 1_000)

    def _memory(self, section: str, broker: Broker) -> None:
        # As many are connected before, and stay: they take what the broker has left over from its start.
        with self._clients(broker, self.connections):
            before = _settled(broker)
            with self._clients(broker, self.connections) as clients:
                connected = _settled(broker)
                _next_line(clients, "\n")
                subscribed = _settled(broker)
        for row, size in (("without a subscription", connected), ("with a subscription", subscribed)):
            self._record(section, "memory", row, broker, (size - before) / self.connections)

    def _load(self, *words: object) -> dict[str, float]:
        command = [str(word) for word in (self.load, *words)]
        what, timeout_s = " ".join(command[1:]), self.seconds + LOAD_TIMEOUT_S
        try:
            done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=timeout_s)
        except subprocess.TimeoutExpired:
            raise LoadFailed(f"{what}: not done within {timeout_s:g} s") from None
        if done.returncode != 0:
            raise LoadFailed(f"{what}: {done.stderr.strip()}")
        measured: dict[str, float] = json.loads(done.stdout)
        return measured

    def _clients(self, broker: Broker, count: int) -> subprocess.Popen[str]:
        """Starts idle clients, which stay until the `with` statement closes their standard input."""
        command = [str(self.load), "idle", broker.addresses[0], "--clients", str(count), *_trust(broker)]
        clients = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        _next_line(clients)
        return clients


def _with_fresh(start: Start, work: Work) -> None:
    broker = start()
    try:
        work(broker)
    except LoadFailed as failure:
        _give_up(broker, failure)
    finally:
        broker.stop()


def _trust(broker: Broker) -> list[str]:
    return ["--ca", str(broker.ca)] if broker.ca else []


def _next_line(clients: subprocess.Popen[str], ask: str = "") -> None:
    assert clients.stdin and clients.stdout
    clients.stdin.write(ask)
    clients.stdin.flush()
    if not clients.stdout.readline():
        clients.wait()
        raise LoadFailed("idle clients were refused")


def _settled(broker: Broker) -> int:
    """Resident memory after a second without change."""
    last, since = broker.resident_b(), time.monotonic()
    while time.monotonic() - since < 1:
        time.sleep(0.1)
        if (now := broker.resident_b()) != last:
            last, since = now, time.monotonic()
    return last


def _give_up(broker: Broker, failure: LoadFailed) -> None:
    """A peer may fail, and has no figure then. Rookery may not."""
    message = f"bench-peers: {broker.name}: {failure}"
    if broker.name == "rookery":
        sys.exit(message)
    print(message, file=sys.stderr)
