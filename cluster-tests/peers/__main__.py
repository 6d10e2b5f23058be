"""Compares Rookery with other brokers. scripts/bench-peers and scripts/bench start it."""

import argparse
import json
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

import page
from brokers import PEERS, ROOT, TARGET, Broker, Peer, find, start_peer, start_rookery, start_transport, version
from measures import ONE, Figures, Measures, Start

#: What is measured, and with how many nodes; 0: only Rookery, started in several ways.
PARTS = {"messages": 1, "connects": 1, "memory": 1, "cluster": 3, "durable": 0, "transports": 0}
SCHEMES = ("mqtt", "ws", "mqtts", "wss")
DURABILITIES = ("quorum", "memory")
#: The figures of the page, so that its parts can be measured one at a time.
KEPT = TARGET / "bench-peers.json"
#: The figures of the last run, whether it was stopped or not.
LAST = TARGET / "bench-peers-last.json"
IDLE_BUDGET_B = 600


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="Compares Rookery with other brokers, on this machine, in one run.")
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; all of them by default")
    parser.add_argument("--repetitions", type=int, default=3, help="rounds in which all brokers take turns")
    parser.add_argument("--seconds", type=float, default=2.5, help="of each measurement")
    parser.add_argument("--connections", type=int, default=9_000, help="idle connections whose memory is measured")
    parser.add_argument(
        "--quick", action="store_true", help="one short round beside mosquitto, to see whether all works"
    )
    parser.add_argument("--write", action="store_true", help="write the page; other parts keep their figures")
    parser.add_argument(
        "--json", type=Path, default=LAST, help=f"write all figures to this file, after each round; default: {LAST}"
    )
    parser.add_argument("--no-build", action="store_true", help="measure what was built before")
    parser.add_argument("--profile", default="release", help="the profile to build with")
    installed = [name for name, peer in PEERS.items() if peer.installed]
    parser.add_argument("--beside", nargs="*", default=installed, choices=installed, help="of those that are installed")
    for name in PEERS:
        parser.add_argument(f"--{name}", metavar="PROGRAM", help=f"compare with this {name}")
    parser.add_argument(
        "--other", action="append", default=[], metavar="NAME=COMMAND", help="compare with this; {port} is its port"
    )
    parser.add_argument(
        "--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of Rookery, beside other brokers"
    )
    chosen = parser.parse_args()
    if chosen.set and chosen.write:
        parser.error("the page shows Rookery with its defaults: leave out --set or --write")
    if unknown := set(chosen.parts) - set(PARTS):
        parser.error(f"there is no part {', '.join(unknown)}")
    if chosen.quick:
        chosen.repetitions, chosen.seconds, chosen.connections, chosen.beside = 1, 0.1, 500, ["mosquitto"]
    return chosen


def programs(chosen: argparse.Namespace) -> dict[str, tuple[Peer, str]]:
    """The peers to compare with, and the program of each."""
    found = {}
    for name, peer in PEERS.items():
        if program := getattr(chosen, name) or (find(name) if name in chosen.beside else None):
            found[name] = peer, program
    for other in chosen.other:
        name, command = other.split("=", 1)
        found[name] = Peer(command), command.split()[0]
    return found


def failures(section: dict[str, dict[str, dict[str, list[float]]]]) -> list[str]:
    """What must not happen."""
    found = []
    for row, each in section.get("speed", {}).items():
        if (speed := page.ratio(each, more_is_better=True)) and speed < 1:
            found.append(f"{row}: {speed:.2f} of the best other broker's throughput")
    idle = section.get("memory", {}).get("without a subscription", {}).get("rookery")
    if idle and statistics.median(idle) > IDLE_BUDGET_B:
        found.append(f"an idle connection costs {statistics.median(idle):.0f} B, more than {IDLE_BUDGET_B} B")
    return found


def show(figures: Figures) -> None:
    for section, found in figures.items():
        for key, table in page.tables(found):
            print(f"\n{section}: {page.TABLES[key].title}\n{table}", end="")


def main() -> int:
    chosen = arguments()
    # Stop the brokers even when this program is told to stop.
    for stop in (signal.SIGTERM, signal.SIGINT):
        signal.signal(stop, lambda *_: sys.exit("bench-peers: stopped"))
    # Brokers and load inherit the limit: ten thousand sockets need descriptors.
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    if not chosen.no_build:
        build = ["cargo", "build", "--profile", chosen.profile, "--locked", "-p", "rookery", "-p", "cluster-tests"]
        subprocess.run([*build, "--bin", "rookery", "--bin", "load"], cwd=ROOT, check=True)
    built = TARGET / chosen.profile
    peers = programs(chosen)
    versions = {name: version(program) for name, (_, program) in peers.items()}
    versions["rookery"] = version(str(built / "rookery"))

    def keep(figures: Figures) -> None:
        """Whoever stops a long run has the rounds before."""
        new = chosen.json.with_name(f"{chosen.json.name}.new")
        new.write_text(json.dumps({"versions": versions, "figures": figures}, indent=1) + "\n")
        new.replace(chosen.json)
        print(f"bench-peers: a round is done; all figures so far are in {chosen.json}", file=sys.stderr)

    measures = Measures(built / "load", chosen.repetitions, chosen.seconds, chosen.connections, keep)

    with tempfile.TemporaryDirectory(prefix="rookery-bench-") as name:

        def fresh() -> Path:
            return Path(tempfile.mkdtemp(dir=name))

        def start_as(scheme: str) -> Broker:
            return start_transport(scheme, built / "rookery", fresh())

        def start_nodes(nodes: int, durability: str) -> Broker:
            broker = start_rookery(built / "rookery", fresh(), nodes, [f"listeners.tcp.durability={durability}"])
            broker.name = f"{nodes} {durability}"
            return broker

        def starts(part: str, nodes: int) -> list[Start]:
            if part == "transports":
                return [partial(start_as, scheme) for scheme in SCHEMES]
            if part == "durable":
                return [partial(start_nodes, number, durability) for number in (1, 3) for durability in DURABILITIES]

            def of(peer_name: str, peer: Peer, program: str) -> Start:
                return lambda: start_peer(peer_name, peer, program, fresh())

            def ours() -> Broker:
                return start_rookery(built / "rookery", fresh(), nodes, chosen.set)

            return [*(of(key, *peer) for key, peer in peers.items() if peer[0].nodes == nodes), ours]

        try:
            for part, nodes in PARTS.items():
                if part in chosen.parts or not chosen.parts:
                    getattr(measures, part)(starts(part, nodes))
        finally:
            show(measures.figures)

    if chosen.write:
        kept = json.loads(KEPT.read_text()) if KEPT.exists() else {"versions": {}, "figures": {}}
        kept["versions"].update(versions)
        for section, figures in measures.figures.items():
            kept["figures"].setdefault(section, {}).update(figures)
        KEPT.write_text(json.dumps(kept))
        page.write(kept["figures"], kept["versions"], chosen.repetitions, chosen.seconds)
    # A quick run shows whether everything works, not how well.
    failed = [] if chosen.quick else failures(measures.figures.get(ONE, {}))
    for failure in failed:
        print(f"FAILED: {failure}", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
