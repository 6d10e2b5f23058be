"""Parses a page into the steps that its reader follows.

| in the page | meaning |
|---|---|
| ```` ```sh ````, `bash`, `shell` | commands, run as they are |
| ```` ```sh n2 ```` | commands for the machine n2 |
| ```` ```text ```` after commands | their output so far, line by line; … matches anything |
| ```` ```log ```` | the same, but a number matches any number |
| ```` ```toml a.toml ````, `n2:a.toml` | a file that the reader writes; any language |
| `<!-- sh` … `-->` | such a block, but hidden from the reader; mostly for preparations |
| `<!-- not run: REASON -->` | the next commands are not run by the test |
| `<!-- copy of PATH -->` | the next block must have the text of this file |
| `<!-- takes root -->` | the page is skipped without root |
| `<!-- Ctrl-C COMMAND -->` | the reader interrupts a command that is still running |

In a comment after a command, `until Ctrl-C` leaves it running in its own terminal, `exit code N` expects that exit
code instead of 0, and `after a moment` repeats the command until it exits as expected. Blocks of other languages, or
without one, are ignored.
"""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

SHELL = ("sh", "bash", "shell")
FENCE = re.compile(r"^ *```+ *(\w*) *(.*?) *$")
HIDDEN = re.compile(r"^<!-- (sh|text|toml) *(\S*)$")
NOT_RUN = re.compile(r"^<!-- not run: (.*) -->$")
TAKES_ROOT = "<!-- takes root -->"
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


Step = Commands | Output | File | NotRun | Interrupt


def steps(path: Path) -> list[Step]:
    """In each step, `line` is the number of its first line of text, from 1."""
    found: list[Step] = []
    not_run = None
    lines = enumerate(path.read_text().splitlines(), 1)
    for number, line in lines:
        if match := NOT_RUN.match(line):
            not_run = match[1]
        elif match := INTERRUPT.match(line):
            found.append(Interrupt(number, match[1]))
        elif match := FENCE.match(line) or HIDDEN.match(line):
            text = _until(lines, "-->" if line.startswith("<!--") else "```")
            if match[1] in SHELL and not_run:
                found.append(NotRun(number + 1, not_run))
                not_run = None
            # Output blocks before the first command are not its output.
            elif (step := _block(number + 1, text, *match.groups())) and (found or not isinstance(step, Output)):
                found.append(step)
    return found


def _block(line: int, text: str, language: str, name: str) -> Step | None:
    if language in SHELL:
        return Commands(line, text, name)
    if language in ("text", "log"):
        return Output(line, text, language == "log")
    if name:
        machine, _, name = name.rpartition(":")
        return File(line, text, name, machine)
    return None


def _until(lines, end: str) -> str:
    text = []
    for _, line in lines:
        if line.strip() == end:
            break
        text.append(line)
    return "\n".join(text) + "\n"
