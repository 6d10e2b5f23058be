"""The machines of a page and their terminals. Everything ends with the process that starts them, which must be the
first one in its own PID, mount and network namespaces."""

import os
import pty
import subprocess
import termios
from collections.abc import Sequence
from pathlib import Path

INIT = Path(__file__).with_name("machine")
CHECKOUT = INIT.parents[2]
BRIDGE = "machines"
# The machines that a page names have the addresses 10.0.0.1 and up. The machine without a name is the reader's own.
NETWORK = "10.0.0"
HERE, OWN = "here", 100
ROUTER = 200
ENVIRONMENT = {
    "HOME": "/home/me",
    "LANG": "C.UTF-8",
    "PATH": "/opt/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "TERM": "dumb",
    "USER": "me",
}
# Reads commands, each ended by NUL, from one descriptor and writes their exit codes to another. With `set -m`, each has
# its own process group, as in a terminal.
SHELL = r"""
exec 8<&"$1"- 9>&"$2"-
cd
set -m
while IFS= read -r -d '' -u 8 command; do
    eval "$command" 8<&- 9>&-
    printf '%s\n' $? >&9
done
"""


class Machines:
    def __init__(self, folder: Path, names: list[str], tools: list[Path]):
        """`tools` are additional programs for every machine, `rookery` first."""
        self._folder = folder
        self._tools = tools
        self._homes = folder / "homes"
        self._machines: dict[str, int] = {}
        # Networks behind the router.
        self._routes: list[str] = []
        self._numbers = {name: number for number, name in enumerate((name for name in names if name), 1)} | {"": OWN}
        for name in self._numbers:
            (self.home(name) / "rookery").mkdir(parents=True)
        hosts = [f"{NETWORK}.{number} {name or HERE}" for name, number in self._numbers.items()]
        (self._homes / "hosts").write_text("\n".join(["127.0.0.1 localhost", "::1 localhost", *hosts, ""]))
        _ip("link", "add", BRIDGE, "type", "bridge")
        _ip("link", "set", BRIDGE, "up")

    def home(self, name: str) -> Path:
        return self._homes / (name or HERE)

    def terminal(self, name: str) -> Terminal:
        if name not in self._machines:
            self._machines[name] = self._start(name, self._numbers[name])
        return Terminal(self._machines[name])

    def add_router(self, pid: int, network: str) -> None:
        """Machines that start later reach `network` through the network namespace of this process."""
        _connect(pid, ROUTER, [])
        self._routes.append(network)

    def _start(self, name: str, number: int) -> int:
        """Starts a machine and returns the PID of its first process."""
        root = self._folder / f"root{number}"
        root.mkdir()
        namespaces = ["--mount", "--net", "--uts", "--pid", "--fork", "--kill-child"]
        arguments: list[str | Path] = [root, name or HERE, self._homes, CHECKOUT, *self._tools]
        process = subprocess.Popen(
            ["unshare", *namespaces, INIT, *arguments], stdout=subprocess.PIPE, text=True
        )
        if not process.stdout or process.stdout.readline() != "up\n":
            raise OSError(f"the machine {name or HERE} did not start")
        first = int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())
        _connect(first, number, self._routes)
        return first


class Terminal:
    """A shell that runs one command after another. `screen` is the descriptor with all output, `ended` the one with the
    exit codes, and `codes` has those that were read but not used yet."""

    def __init__(self, machine: int):
        self.codes: list[int] = []
        self.screen, inside = pty.openpty()
        mode = termios.tcgetattr(inside)
        # Do not change the output, and do not echo the input.
        mode[1] &= ~termios.OPOST
        mode[3] &= ~termios.ECHO
        termios.tcsetattr(inside, termios.TCSANOW, mode)
        termios.tcsetwinsize(inside, (50, 250))
        commands, self._commands = os.pipe()
        self.ended, ended = os.pipe()
        enter = ["nsenter", f"--target={machine}", "--mount", "--net", "--uts", "--pid", "--root", "--wd"]
        shell = ["setsid", "--ctty", "bash", "--norc", "--noprofile", "-c", SHELL, "bash", str(commands), str(ended)]
        subprocess.Popen(
            [*enter, *shell], stdin=inside, stdout=inside, stderr=inside, env=ENVIRONMENT,
            pass_fds=(commands, ended), start_new_session=True,
        )
        for descriptor in (inside, commands, ended):
            os.close(descriptor)

    def run(self, command: str) -> None:
        os.write(self._commands, command.encode() + b"\0")

    def type(self, text: str) -> None:
        os.write(self.screen, text.encode())


def _connect(pid: int, number: int, routes: list[str]) -> None:
    """Connects the network namespace of a process to the bridge."""
    end = f"machine{number}"
    _ip("link", "add", end, "type", "veth", "peer", "name", "eth0", "netns", str(pid))
    _ip("link", "set", end, "master", BRIDGE, "up")
    inside = ["nsenter", f"--target={pid}", "--net"]
    _ip("address", "add", f"{NETWORK}.{number}/24", "dev", "eth0", inside=inside)
    _ip("link", "set", "eth0", "up", inside=inside)
    for network in routes:
        _ip("route", "add", network, "via", f"{NETWORK}.{ROUTER}", inside=inside)


def _ip(*arguments: str, inside: Sequence[str] = ()) -> None:
    subprocess.run([*inside, "ip", *arguments], check=True)
