"""A peer that fails must not make Rookery look better."""

import contextlib
import io
import tempfile
import unittest
from pathlib import Path

import page
from brokers import Broker
from measures import ONE, Measures

#: Stands in for the load. A broker's address is a folder. One called "fragile" hangs from the first steady rate on.
LOAD = """\
#!/bin/sh
case "$*" in */fragile*--rate*) touch "$2/hung" ;; esac
[ ! -e "$2/hung" ] && echo '{"per_s": 1, "cpu_s_per_million": 1, "p50_us": 1, "p99_us": 1}'
"""


class Turns(unittest.TestCase):
    def test_a_peer_that_hangs_loses_only_that_row(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        said = self.enterContext(contextlib.redirect_stderr(io.StringIO()))
        load = folder / "load"
        load.write_text(LOAD)
        load.chmod(0o700)

        def start(name: str) -> Broker:
            return Broker(name, [], [], [tempfile.mkdtemp(prefix=name, dir=folder)])

        measures = Measures(load, rounds=3, seconds=1, connections=1, keep=lambda _: None)
        measures.messages([lambda: start("fragile"), lambda: start("rookery")])

        rows = measures.figures[ONE]["cpu"].values()
        self.assertEqual([len(row["rookery"]) for row in rows], [3] * 8)
        self.assertEqual([len(row.get("fragile", [])) for row in rows], [3] * 7 + [0])
        self.assertEqual(said.getvalue().count("fragile: "), 1)


class Ratio(unittest.TestCase):
    def test_each_round_has_its_own_best(self) -> None:
        rows = {"a": [1.0, 4.0, 1.0], "b": [4.0, 1.0, 1.0], "rookery": [8.0] * 3}
        self.assertEqual(page.ratio(rows, more_is_better=True), 2)
        self.assertEqual(page.ratio(rows, more_is_better=False), 8)

    def test_a_peer_with_fewer_rounds_counts(self) -> None:
        for rounds in (1, 2):
            rows = {"steady": [2.0] * 3, "fast": [4.0] * rounds, "frugal": [1.0] * rounds, "rookery": [8.0] * 3}
            self.assertEqual(page.ratio(rows, more_is_better=True), 2)
            self.assertEqual(page.ratio(rows, more_is_better=False), 8)

    def test_there_is_none_to_a_figure_of_zero(self) -> None:
        self.assertIsNone(page.ratio({"asleep": [0.0], "rookery": [1.0]}, more_is_better=False))
