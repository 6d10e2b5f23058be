"""Parses a page into the steps that its reader follows.

| in the page | meaning |
|---|---|
| ```` ```sh ````, `bash`, `shell` | commands, run as they are |
| ```` ```sh n2 ```` | commands for the machine n2; `n1,n2` for one after the other |
| ```` ```text ```` after commands | their output so far, line by line; … matches anything |
| ```` ```log ```` | the same, but a number matches any number |
| ```` ```toml a.toml ````, `n1,n2:/etc/a.toml` | a file that the reader writes; any language |
| `<!-- sh` … `-->` | such a block, but hidden from the reader; mostly for preparations |
| `<!-- not run: REASON -->` | the next commands are not run by the test |
| `<!-- set up as in PAGE -->` | first run that page up to its `<!-- end of setup -->`; PAGE is relative |
| `<!-- takes root -->` | the page is skipped without root |
| `<!-- Ctrl-C COMMAND -->` | the reader interrupts a command that is still running |

In a comment after a command, `until Ctrl-C` leaves it running in its own terminal, `exit code N` expects that exit
code instead of 0, and `after a moment` repeats the command until it exits as expected. Blocks of other languages, or
without one, are ignored.

A page about operating a cluster starts with `<!-- set up as in production-checklist.md -->`. It then has the nodes n1 to
n3 in the production configuration: root's CLI works on each of them, and MQTT needs TLS and a password.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

SHELL = ("sh", "bash", "shell")
FENCE = re.compile(r"^ *```+ *(\w*) *(.*?) *$")
HIDDEN = re.compile(r"^<!-- (sh|text|toml) *(\S*)$")
NOT_RUN = re.compile(r"^<!-- not run: (.*) -->$")
TAKES_ROOT = "<!-- takes root -->"
SETUP = re.compile(r"^<!-- set up as in (\S+) -->$")
END_OF_SETUP = "<!-- end of setup -->"
INTERRUPT = re.compile(r"^<!-- Ctrl-C (.*) -->$")


class Skip(NamedTuple):
    """Why a whole page cannot run here."""

    reason: str
    unsupported_host: bool


@dataclass
class Commands:
    line: int
    text: str
    machine: str


@dataclass
class Output:
    line: int
    text: str
    any_number: bool


@dataclass
class File:
    line: int
    text: str
    name: str
    machine: str


@dataclass
class NotRun:
    line: int
    reason: str


@dataclass
class Interrupt:
    line: int
    command: str


@dataclass
class Setup:
    line: int
    path: Path
    # Their line numbers refer to `path`.
    steps: list[Step]


Step = Commands | Output | File | NotRun | Interrupt | Setup


def machines(found: list[Step]) -> list[str]:
    """The machines that the steps use, in order of first use."""
    names: list[str] = []
    for step in found:
        if isinstance(step, Setup):
            names += machines(step.steps)
        elif isinstance(step, Commands | File):
            names.append(step.machine)
    return list(dict.fromkeys(names))


def takes_root(path: Path) -> bool:
    setups = (step.path for step in steps(path) if isinstance(step, Setup))
    return TAKES_ROOT in path.read_text() or any(map(takes_root, setups))


def steps(path: Path, only_setup: bool = False) -> list[Step]:
    """In each step, `line` is the number of its first line of text, from 1."""
    found: list[Step] = []
    not_run = None
    lines = enumerate(path.read_text().splitlines(), 1)
    for number, line in lines:
        if only_setup and line == END_OF_SETUP:
            break
        if match := NOT_RUN.match(line):
            not_run = match[1]
        elif match := SETUP.match(line):
            other = path.parent / match[1]
            found.append(Setup(number, other, steps(other, only_setup=True)))
        elif match := INTERRUPT.match(line):
            found.append(Interrupt(number, match[1]))
        elif match := FENCE.match(line) or HIDDEN.match(line):
            text = _until(lines, "-->" if line.startswith("<!--") else "```")
            if match[1] in SHELL and not_run:
                found.append(NotRun(number + 1, not_run))
                not_run = None
            else:
                block = _block(number + 1, text, *match.groups())
                # Output blocks before the first command are not its output.
                found += [step for step in block if found or not isinstance(step, Output)]
    return found


def _block(line: int, text: str, language: str, name: str) -> list[Step]:
    if language in SHELL:
        return [Commands(line, text, machine) for machine in name.split(",")]
    if language in ("text", "log"):
        return [Output(line, text, language == "log")]
    if name:
        names, _, name = name.rpartition(":")
        return [File(line, text, name, machine) for machine in names.split(",")]
    return []


def _until(lines: Iterator[tuple[int, str]], end: str) -> str:
    text = []
    for _, line in lines:
        if line.strip() == end:
            break
        text.append(line)
    return "\n".join(text) + "\n"
