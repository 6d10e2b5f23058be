"""Shows the figures of curves as tables and plots, and writes their page of the documentation."""

from dataclasses import dataclass
from typing import TypedDict

import plot
from brokers import ROOT
from page import aligned, machine

#: Size and what was measured.
Figures = dict[str, dict[str, float]]

PAGE = ROOT / "docs" / "explanation" / "curves.md"
PLOTS = PAGE.with_suffix("")


class Curve(TypedDict):
    commit: str
    figures: Figures


@dataclass(frozen=True)
class Row:
    title: str
    key: str
    #: The group of lines in the plot, and the name of this one if there are two. Rows without a group are not plotted.
    group: str = ""
    line: str = ""


MESSAGE, MEMORY, LOG_IN = "CPU of a message, µs", "Memory of one, bytes", "CPU of a log-in, µs"
OF_MANY = [
    Row("CPU of a message, µs, if all take turns", "of_all_us", MESSAGE, "all take turns"),
    Row("the same, if 1,000 of them do", "of_few_us", MESSAGE, "1,000 of them do"),
    Row("memory of one, bytes", "bytes", MEMORY),
]
ROWS = {
    "connections": [*OF_MANY, Row("CPU to connect and subscribe, µs", "made_us")],
    "subscriptions": [*OF_MANY, Row("CPU to subscribe, µs", "made_us")],
    "retained": [*OF_MANY, Row("CPU to retain a new one, µs", "made_us")],
    "sessions": [*OF_MANY, Row("CPU to connect and subscribe, µs", "made_us")],
    "nodes": [
        Row("CPU of a message between clients of two nodes, µs", "across_us", MESSAGE, "between two nodes"),
        Row("the same on one node, µs", "message_us", MESSAGE, "on one node"),
        Row("CPU of a log-in on the client's node, µs", "connect_us", LOG_IN, "on the client's node"),
        Row("the same on each other node, µs", "elsewhere_us", LOG_IN, "on each other node"),
        Row("CPU of a node that does nothing, % of a core", "idle_percent"),
    ],
}
TITLES = {
    "connections": "Connected clients",
    "subscriptions": "Subscriptions",
    "retained": "Retained messages",
    "sessions": "Persistent sessions",
    "nodes": "Nodes",
}
ABOUT = {
    "connections": "Clean sessions with a subscription each. A message goes from a client to itself.",
    "subscriptions": "1,000 clients have them all; a tenth are filters with `+`. Each message matches one.",
    "retained": "A message replaces a retained one. Like all that follows it goes through the log, to the disk.",
    "sessions": "Their clients are connected. A message goes from a client to itself.",
    "nodes": "500 clients publish to 500 others; CPU of all nodes. 1,000 clients a second log in.",
}
INTRODUCTION = """\
# Growth in curves

What a message costs, and how much memory one thing takes, when there are very many of them. `scripts/growth curves
--write` wrote this page. [Growth](growth.md) says what follows from it.

"""
METHOD = """\
## How it was measured

All clients of the first four curves are in the process of one node, which reads and writes memory instead of sockets.
So the CPU time is that of the node and its clients, without the system's work for sockets. Messages are at QoS 1; 1,000
are under way at a time; the figure is the median of five rounds. Either all clients (or topics) take turns, in scattered
order, or 1,000 of them do while the others are silent. Memory is that of the process, less what it had with the first
thousand. That varies by some megabytes, which is as much as 10,000 take, so the smaller sizes have no figure.

The nodes of the last curve are processes of their own on the same two cores, with sockets. The CPU time of an idle node
is subtracted, so a figure near zero is noise.

The last column is the largest figure of the row divided by the smallest, if all are above zero.
"""


def table(name: str, figures: Figures) -> str:
    """A line for each row, a column for each size."""
    lines = [["", *(f"{int(size):,}" for size in figures), "÷"]]
    for row in ROWS[name]:
        found = [each.get(row.key) for each in figures.values()]
        known = [figure for figure in found if figure is not None]
        if known:
            spread = f"{max(known) / min(known):.2f}" if min(known) > 0 else "–"
            lines.append([row.title, *("–" if one is None else plot.short(one) for one in found), spread])
    return aligned(lines)


def write(curves: dict[str, Curve]) -> None:
    PLOTS.mkdir(exist_ok=True)
    text = f"{INTRODUCTION}{machine()}.\n\n"
    for name, title in TITLES.items():
        if name in curves:
            figures, measured = curves[name]["figures"], curves[name]["commit"]
            file = PLOTS / f"{name}.svg"
            file.write_text(plot.curves(title, _groups(name, figures)))
            text += f"## {title}\n\n{ABOUT[name]}\nMeasured with {measured}.\n\n"
            text += f"![{title}, as curves]({PLOTS.name}/{file.name})\n\n{table(name, figures)}\n"
    PAGE.write_text(text + METHOD)


def _groups(name: str, figures: Figures) -> dict[str, dict[str, dict[int, float]]]:
    groups: dict[str, dict[str, dict[int, float]]] = {}
    for row in ROWS[name]:
        if row.group:
            line = {int(size): each[row.key] for size, each in figures.items() if row.key in each}
            groups.setdefault(row.group, {})[row.line] = line
    return groups
