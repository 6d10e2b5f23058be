"""Shows figures as tables and plots, and writes the page of the documentation."""

import os
import re
import statistics
import subprocess
from dataclasses import dataclass
from pathlib import Path

import plot
from brokers import ROOT
from measures import DURABLE, ONE, STEADY_PER_S, THREE, TRANSPORTS, Figures

PAGE = ROOT / "docs" / "explanation" / "compared.md"
PLOTS = PAGE.with_suffix("")
NAMES = {"mosquitto": "mosquitto", "flashmq": "FlashMQ", "rmqttd": "RMQTT", "rookery": "Rookery"}
NAMES |= {"mqtt": "TCP", "ws": "WebSocket", "mqtts": "TLS", "wss": "WebSocket over TLS"}
NAMES |= {"1 quorum": "one node", "1 memory": "one node, memory"}
NAMES |= {"3 quorum": "three nodes", "3 memory": "three nodes, memory"}


@dataclass(frozen=True)
class Table:
    title: str
    #: What its plot is called; tables without a name have no plot.
    plot: str = ""
    more_is_better: bool = False


TABLES = {
    "speed": Table("Messages delivered a second", "speed", more_is_better=True),
    "cpu": Table("CPU seconds for a million messages", "cpu"),
    "latency": Table("Milliseconds from publisher to subscriber"),
    "connect": Table("CPU microseconds for a client that connects and leaves", "connect"),
    "connack": Table("Milliseconds from CONNECT to CONNACK"),
    "memory": Table("Bytes of memory for an idle connection", "memory"),
    "idle": Table("CPU of a node when nothing happens, in percent of a core"),
}
INTRODUCTION = """\
# Compared with other brokers

`scripts/bench-peers --write` wrote this page. All brokers ran on one machine and took turns in every round; the load
shared their cores. So the machine bounds the throughput, and the CPU time for a message says more about the broker.

"""
#: What stands below a section's title, and what its tables' titles end with.
SECTIONS = {
    ONE: ("", ""),
    THREE: (
        '"Between two nodes" means that publishers and subscribers are connected to different nodes.\n\n',
        ", three nodes",
    ),
    DURABLE: (
        (
            'Rookery acknowledges such messages once a quorum has them on disk, or, with `durability = "memory"`, once the\n'
            "publisher's node has them. All nodes shared one disk. For a subscriber that is away, a message counts, and its\n"
            "latency ends, when it is acknowledged. Its queue is full soon, and then drops the oldest.\n\n"
        ),
        ", persistent sessions",
    ),
    TRANSPORTS: ("One node of Rookery, whose clients all use the same transport.\n\n", ", by transport"),
}
METHOD = f"""\
## How it was measured

Clients speak MQTT 3.1.1 with payloads of 64 bytes, from one thread on the same machine. Without a given rate, the next
message is published when the last one has arrived and was acknowledged; 10 messages of each publisher are under way at
a time with 100 publishers, 4 with 1,000 subscribers, and 1 with pairs. Latency is measured at a steady rate, of
{STEADY_PER_S:,} messages a second for one node.

A figure is the median of the rounds, with the lowest and the highest in brackets. The last column is Rookery's figure
divided by that of the best other broker: the median of this ratio in each round. A dash stands where a broker refused
clients, lost messages or took too long. It is started again then. If it failed only in a later round, the median of its
rounds before stands in for the others.

CPU time is that of all nodes. For clients that connect, it is what comes on top of an idle broker. A node of Rookery
accepts [1,000 clients a second](overload.md) unless it is told otherwise, so the others wait when 5,000 come.

Rookery runs as `rookery dev` starts it, with its log on the disk. The others keep nothing on a disk, accept all
clients, and have large queues and no delay of small packets, as far as there are settings for that:
[`brokers.py`](../../cluster-tests/peers/brokers.py) has them. To compare with a broker that no package registry offers,
name its program:

<!-- not run: it measures the machine, which other tests use -->
```sh
scripts/bench-peers --write --flashmq /usr/bin/flashmq --rmqttd ~/.cargo/bin/rmqttd
```
"""


def ratio(rows: dict[str, list[float]], more_is_better: bool) -> float | None:
    """Rookery's figure divided by the best other one, in each round; their median."""
    ours = rows.get("rookery", [])
    # A peer that failed has fewer figures, and may be the best all the same: its median stands in for the missing ones.
    # Short measurements may find nothing, which no ratio can tell.
    others = [
        figures + [statistics.median(figures)] * (len(ours) - len(figures))
        for name, figures in rows.items()
        if name != "rookery" and min(figures) > 0
    ]
    if not ours or not others:
        return None
    best = max if more_is_better else min
    return float(statistics.median(own / best(theirs) for own, *theirs in zip(ours, *others)))


def tables(section: dict[str, dict[str, dict[str, list[float]]]]) -> list[tuple[str, str]]:
    """Key and Markdown of each table."""
    return [(key, _markdown(table, section[key])) for key, table in TABLES.items() if key in section]


def write(figures: Figures, versions: dict[str, str], rounds: int, seconds: float) -> None:
    PLOTS.mkdir(exist_ok=True)
    text = INTRODUCTION + _measured(versions, rounds, seconds)
    for name, (said, ending) in SECTIONS.items():
        section = figures.get(name, {})
        if section:
            text += f"## {name}\n\n{said}"
        for key, markdown in tables(section):
            table = TABLES[key]
            text += f"### {table.title}{ending}\n\n"
            if name == ONE and table.plot:
                file = PLOTS / f"{table.plot}.svg"
                file.write_text(plot.bars(table.title, _medians(section[key])))
                text += f"![{table.title}, as bars]({PLOTS.name}/{file.name})\n\n"
            text += f"{markdown}\n"
    PAGE.write_text(text + METHOD)


def _brokers(rows: dict[str, dict[str, list[float]]]) -> list[str]:
    """Rookery comes last, next to the ratio."""
    found = dict.fromkeys(name for row in rows.values() for name in row)
    return sorted(found, key=lambda name: name == "rookery")


def _medians(rows: dict[str, dict[str, list[float]]]) -> dict[str, dict[str, float]]:
    order = _brokers(rows)
    return {
        row: {NAMES.get(name, name): statistics.median(each[name]) for name in order if name in each}
        for row, each in rows.items()
    }


def _markdown(table: Table, rows: dict[str, dict[str, list[float]]]) -> str:
    brokers = _brokers(rows)
    lines = [["", *(NAMES.get(name, name) for name in brokers)]]
    ratios = {row: ratio(each, table.more_is_better) for row, each in rows.items()}
    compared = any(value is not None for value in ratios.values())
    if compared:
        lines[0].append("÷ best")
    for row, each in rows.items():
        lines.append([row, *(_cell(each.get(name, [])) for name in brokers)])
        if compared:
            value = ratios[row]
            lines[-1].append("–" if value is None else f"{value:.2f}")
    return aligned(lines)


def aligned(lines: list[list[str]]) -> str:
    """A Markdown table. Its first line is the head."""
    widths = [max(len(line[column]) for line in lines) for column in range(len(lines[0]))]
    rule = ["-" * widths[0], *("-" * (width - 1) + ":" for width in widths[1:])]
    cells = (
        [line[0].ljust(widths[0]), *(cell.rjust(width) for cell, width in zip(line[1:], widths[1:]))]
        for line in (lines[0], rule, *lines[1:])
    )
    return "".join(f"| {' | '.join(line)} |\n" for line in cells)


def _cell(figures: list[float]) -> str:
    if not figures:
        return "–"
    middle, lowest, highest = (plot.short(f(figures)) for f in (statistics.median, min, max))
    return middle if lowest == highest else f"{middle} ({lowest}–{highest})"


def _measured(versions: dict[str, str], rounds: int, seconds: float) -> str:
    """What was measured, and where."""
    brokers = ", ".join(f"{NAMES.get(name, name)} {version}" for name, version in versions.items())
    return f"{brokers} ({commit()}).\n{machine()}; {rounds} rounds of {seconds:g} s each.\n\n"


def machine() -> str:
    cpu = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory = re.search(r"MemTotal: *(\d+)", Path("/proc/meminfo").read_text())
    return (
        f"{os.cpu_count()} cores ({cpu[1] if cpu else 'unknown'}), "
        f"{int(memory[1]) / 2**20 if memory else 0:.0f} GiB, Linux {os.uname().release.split('-')[0]}"
    )


def commit() -> str:
    describe = ["git", "log", "-1", "--format=commit %h of %cs"]
    return subprocess.run(describe, cwd=ROOT, capture_output=True, text=True, check=False).stdout.strip()
