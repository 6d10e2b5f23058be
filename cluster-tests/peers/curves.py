"""Measures how the cost of a message and the memory of each thing grow with their number. scripts/growth starts it."""

import argparse
import json
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import curves_page as page
from brokers import TARGET, start_rookery
from page import commit

#: How many there are of what.
CURVES = {
    "connections": (1_000, 10_000, 100_000, 1_000_000),
    "subscriptions": (10_000, 100_000, 1_000_000, 3_000_000),
    "retained": (1_000, 10_000, 100_000, 1_000_000),
    "sessions": (1_000, 10_000, 100_000, 1_000_000),
    "nodes": (1, 3, 5, 10),
}
#: The figures of the page, so that its curves can be measured one at a time.
KEPT = TARGET / "growth-curves.json"
TIMEOUT_S = 120
#: Up to this size, other work of the machine shows, and other memory of a node hides that of the things.
SMALL, SMALL_ROUNDS = 10_000, 3
#: What nodes have to do while their CPU time is measured.
SECONDS, CLIENTS, CONNECTS_PER_S = 2.5, 3_000, 1_000
#: The work for clients that have left.
LEAVE_S = 1


def main() -> int:
    parser = argparse.ArgumentParser(prog="growth curves", description=__doc__)
    parser.add_argument("curves", nargs="*", metavar="CURVE", help=f"{', '.join(CURVES)}; all of them by default")
    parser.add_argument("--write", action="store_true", help="write the page; other curves keep their figures")
    parser.add_argument("--quick", action="store_true", help="only the two smallest sizes, to see whether all works")
    parser.add_argument("--profile", default="release", help="the profile that was built")
    chosen = parser.parse_args()
    if unknown := set(chosen.curves) - set(CURVES):
        parser.error(f"there is no curve {', '.join(unknown)}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("growth: stopped"))
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    built = TARGET / chosen.profile

    kept: dict[str, page.Curve] = json.loads(KEPT.read_text()) if KEPT.exists() else {}
    for name in chosen.curves or CURVES:
        measure = _of_nodes if name == "nodes" else _of_many
        kept[name] = {"commit": commit(), "figures": {}}
        figures = kept[name]["figures"]
        for size in CURVES[name][: 2 if chosen.quick else None]:
            figures[str(size)] = measure(built, name, size)
            if chosen.write:
                KEPT.write_text(json.dumps(kept, indent=1))
        print(f"\n{page.TITLES[name]}\n{page.table(name, figures)}", end="", flush=True)
    if chosen.write:
        page.write(kept)
    return 0


def _run(program: Path, *words: object) -> dict[str, float]:
    command = [str(program), *map(str, words)]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False, timeout=TIMEOUT_S)
    if done.returncode != 0:
        sys.exit(f"growth: {' '.join(command)} failed")
    measured: dict[str, float] = json.loads(done.stdout.splitlines()[-1])
    return measured


def _of_many(built: Path, name: str, size: int) -> dict[str, float]:
    """A node in the process of its clients; a new one each time."""
    rounds = [_run(built / "curve", name, size) for _ in range(SMALL_ROUNDS if size <= SMALL else 1)]
    figures = {key: statistics.median(each[key] for each in rounds) for key in rounds[0]}
    if size <= SMALL:
        del figures["bytes"]
    return figures


def _of_nodes(built: Path, _: str, size: int) -> dict[str, float]:
    """Processes that clients reach over sockets."""
    load = built / "load"
    with tempfile.TemporaryDirectory(prefix="rookery-growth-") as folder:
        cluster = start_rookery(built / "rookery", Path(folder), size)
        try:
            before, began = cluster.cpu_of_each_s(), time.monotonic()
            time.sleep(SECONDS)
            # Of each node: the leader does more than the others.
            idles = [(now - then) / (time.monotonic() - began) for now, then in zip(cluster.cpu_of_each_s(), before)]
            idle = sum(idles)

            def message_us(entry: str) -> float:
                pids = ",".join(map(str, cluster.pids))
                options = ("--qos", 1, "--seconds", SECONDS, "--entry", entry, "--pid", pids)
                measured = _run(load, "pairs", cluster.addresses[0], *options)
                return (measured["cpu_s"] / measured["delivered"] - idle / measured["per_s"]) * 1e6

            figures = {"message_us": message_us(cluster.addresses[0]), "idle_percent": idle * 100 / size}
            if size > 1:
                figures["across_us"] = message_us(cluster.addresses[-1])

            of_each, began = cluster.cpu_of_each_s(), time.monotonic()
            options = ("--clients", CLIENTS, "--rate", CONNECTS_PER_S, "--pid", cluster.pids[0])
            _run(load, "subscribers", cluster.addresses[0], *options)
            time.sleep(LEAVE_S)
            elapsed = time.monotonic() - began
            used = [now - then - own * elapsed for now, then, own in zip(cluster.cpu_of_each_s(), of_each, idles)]
            figures["connect_us"] = used[0] * 1e6 / CLIENTS
            if size > 1:
                figures["elsewhere_us"] = sum(used[1:]) * 1e6 / CLIENTS / (size - 1)
            return figures
        finally:
            cluster.stop()


if __name__ == "__main__":
    sys.exit(main())
