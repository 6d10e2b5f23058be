"""Follows a page as a reader would, on machines made for it.

    play.py PAGE FOLDER TOOL…

Prints a report as JSON. __main__.py starts it in its own namespaces.
"""

import json
import os
import re
import selectors
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import kubernetes
import page
from machine import Machines, Terminal

# The longest time that a command or its output may take, seconds.
PATIENCE_S = 60
# The same on Kubernetes, where one command may replace all pods.
KUBERNETES_PATIENCE_S = 300
# Lines of output that a failure shows.
SHOWN = 60
# The reader's answers to questions of a program.
ANSWERS = [(re.compile(r"password: *\n?$", re.IGNORECASE), "secret\n"), (re.compile(r"\[y/N\] $"), "y\n")]


class Failed(Exception):
    def __init__(self, line: int, what: str):
        super().__init__(what)
        self.line = line


@dataclass
class Report:
    commands: int = 0
    # Line and reason.
    not_run: list[tuple[int, str]] = field(default_factory=list)
    # Set if the whole page cannot run here.
    skip: page.Skip | None = None
    # Line, problem and last output.
    failure: tuple[int, str, str] | None = None


class Running(NamedTuple):
    line: int
    command: str
    terminal: Terminal


class Reader:
    """Runs the steps of a page. The output of all terminals is collected in one text, in the order of arrival."""

    def __init__(self, machines: Machines, patience_s: int):
        self._machines = machines
        self._patience_s = patience_s
        self._terminals: dict[str, Terminal] = {}
        # Commands that are still running, with their terminals.
        self._busy: list[Running] = []
        self._events = selectors.DefaultSelector()
        self.text = ""
        # Where the output of the last commands begins in `text`.
        self._begin = 0
        self.report = Report()

    def follow(self, steps: list[page.Step]) -> None:
        for step in steps:
            match step:
                case page.Commands():
                    self._run(step)
                case page.Output():
                    self._expect(step)
                case page.File():
                    self._write(step)
                case page.NotRun():
                    self.report.not_run.append((step.line, step.reason))
                case page.Interrupt():
                    self._interrupt(step)
                case page.Setup():
                    self._set_up(step)

    def _set_up(self, setup: page.Setup) -> None:
        try:
            self.follow([step for step in setup.steps if not isinstance(step, page.NotRun)])
        except Failed as failed:
            raise Failed(setup.line, f"{setup.path.name}:{failed.line}: {failed}") from failed

    def _write(self, file: page.File) -> None:
        if not file.name.startswith("/"):
            (self._machines.home(file.machine) / file.name).write_text(file.text)
            return
        # Only the machine itself sees the files outside its home.
        terminal, what = self._terminal(file.machine), f"write {file.name}"
        terminal.run(f"printf %s {shlex.quote(file.text)} > {shlex.quote(file.name)}")
        if self._end_of(terminal, file.line, what):
            raise Failed(file.line, f"cannot {what}")

    def _run(self, block: page.Commands) -> None:
        self._begin = len(self.text)
        for line, command in _commands(block):
            self.report.commands += 1
            terminal = self._terminal(block.machine)
            terminal.run(command)
            if re.search(r"#.*\buntil Ctrl-C\b", command):
                self._busy.append(Running(line, command, self._terminals.pop(block.machine)))
                continue
            said = re.search(r"#.*\bexit code (\d+)", command)
            expected = int(said[1]) if said else 0
            deadline = time.monotonic() + self._patience_s
            while (code := self._end_of(terminal, line, command)) != expected:
                if time.monotonic() > deadline or not re.search(r"#.*\bafter a moment\b", command):
                    raise Failed(line, f"exit code {code} of: {command}")
                terminal.run(command)

    def _terminal(self, machine: str) -> Terminal:
        """The idle terminal of a machine, opened if there is none."""
        if machine not in self._terminals:
            terminal = self._terminals[machine] = self._machines.terminal(machine)
            for descriptor in (terminal.screen, terminal.ended):
                self._events.register(descriptor, selectors.EVENT_READ, terminal)
        return self._terminals[machine]

    def _end_of(self, terminal: Terminal, line: int, command: str) -> int:
        self._wait(lambda: terminal.codes, line, f"did not exit: {command}")
        # Its last output may not have been read yet.
        self._read(0)
        return terminal.codes.pop()

    def _expect(self, output: page.Output) -> None:
        """Waits for the lines in this order; there may be others in between."""
        for number, line in enumerate(output.text.splitlines(), output.line):
            if not line.strip():
                continue
            parts = (r"\s+".join(map(re.escape, part.split())) for part in line.strip().split("…"))
            # Blanks next to … belong to what it matches.
            expected = ".*".join(parts)
            if output.any_number:
                expected = re.sub(r"\d+", r"\\d+", expected)
            pattern = re.compile(rf"^[ \t]*{expected}[ \t\r]*$", re.MULTILINE)

            def is_there(pattern: re.Pattern[str] = pattern) -> re.Match[str] | None:
                found = pattern.search(self.text, self._begin)
                if found:
                    self._begin = found.end()
                return found

            self._wait(is_there, number, f"was not printed: {line}")

    def _interrupt(self, step: page.Interrupt) -> None:
        running = next((each for each in self._busy if each.command.startswith(step.command)), None)
        if not running:
            raise Failed(step.line, f"is not running: {step.command}")
        self._busy.remove(running)
        self._begin = len(self.text)
        running.terminal.type("\x03")
        said = re.search(r"#.*\bexit code (\d+)", running.command)
        if (code := self._end_of(running.terminal, step.line, running.command)) != (int(said[1]) if said else 0):
            raise Failed(step.line, f"exit code {code} after Ctrl-C of: {running.command}")

    def _wait(self, holds: Callable[[], object], line: int, otherwise: str) -> None:
        deadline = time.monotonic() + self._patience_s
        while not holds():
            left = deadline - time.monotonic()
            if left <= 0:
                raise Failed(line, f"within {self._patience_s} s, {otherwise}")
            self._read(left)
            for running in self._busy:
                # A command that was killed or interrupted has another exit code.
                if running.terminal.codes and 0 < running.terminal.codes[0] < 128:
                    raise Failed(running.line, f"exit code {running.terminal.codes[0]} of: {running.command}")

    def _read(self, timeout_s: float) -> None:
        """Reads output of any terminal, or waits for the first."""
        for key, _ in self._events.select(timeout_s):
            try:
                read = os.read(key.fd, 65536).decode(errors="replace")
            except OSError:
                # The last process of the terminal has exited.
                self._events.unregister(key.fd)
                continue
            if key.fd == key.data.ended:
                key.data.codes.append(int(read))
                continue
            self.text += read
            for question, answer in ANSWERS:
                if question.search(read):
                    key.data.type(answer)


def _commands(block: page.Commands) -> list[tuple[int, str]]:
    """The commands of a block with their line numbers. A command may span several lines, as the shell parses them."""
    found, begin = [], block.line
    lines: list[str] = []
    for number, line in enumerate(block.text.splitlines(), block.line):
        if not lines:
            begin = number
        lines.append(line)
        command = "\n".join(lines)
        parsed = subprocess.run(["bash", "-n", "-c", command], capture_output=True, check=False)
        if not line.endswith("\\") and not parsed.returncode and not parsed.stderr:
            if line.strip() and not command.startswith("#"):
                found.append((begin, command))
            lines = []
    if lines:
        raise Failed(begin, "syntax error in:  " + "\n".join(lines))
    return found


def _obstacle(path: Path, needs_kubernetes: bool) -> page.Skip | None:
    """Why the page cannot run here."""
    # Root in a user namespace is not enough: it has no other users.
    is_root = "4294967295" in Path("/proc/self/uid_map").read_text()
    if page.takes_root(path) and not is_root:
        return page.Skip("needs root", unsupported_host=True)
    return kubernetes.obstacle() if needs_kubernetes else None


def main() -> None:
    path, folder, tools = Path(sys.argv[1]), Path(sys.argv[2]), [Path(tool) for tool in sys.argv[3:]]
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", folder], check=True)
    steps = page.steps(path)
    needs_kubernetes = kubernetes.is_needed(steps)
    if needs_kubernetes:
        tools += kubernetes.clients()
    machines = Machines(folder, page.machines(steps), tools)
    reader = Reader(machines, KUBERNETES_PATIENCE_S if needs_kubernetes else PATIENCE_S)
    try:
        if skip := _obstacle(path, needs_kubernetes):
            reader.report.skip = skip
        else:
            with kubernetes.running(machines, tools[0]) if needs_kubernetes else nullcontext():
                reader.follow(steps)
    except Failed as failed:
        last = "\n".join(reader.text.splitlines()[-SHOWN:])
        reader.report.failure = (failed.line, str(failed), last)
    print(json.dumps(vars(reader.report)))


if __name__ == "__main__":
    main()
