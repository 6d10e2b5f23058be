"""Runs containers as processes."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

from .image import Image

LAUNCHER = Path(__file__).with_name("container.py")


class Container:
    """A running container. `settings` is the merged security context of the container and its pod."""

    def __init__(
        self,
        folder: Path,
        image: Image,
        spec: dict,
        settings: dict,
        env: dict[str, str],
        mounts: list[tuple[str, str, bool]],
        network: str,
        hostname: str,
    ):
        root = folder / "root"
        root.mkdir(parents=True, exist_ok=True)
        self._env = image.env | env
        self._user = settings.get("runAsUser", 0)
        self._group = settings.get("runAsGroup", 0)
        files = [(source, target, True) for target, source in image.files.items()]
        config = folder / f"{spec['name']}.json"
        config.write_text(json.dumps({
            "root": str(root),
            "mounts": files + mounts,
            "read_only": settings.get("readOnlyRootFilesystem", False),
            "hostname": hostname,
            "workdir": image.workdir,
            "user": self._user,
            "group": self._group,
            "groups": [settings["fsGroup"]] if "fsGroup" in settings else [],
            "command": spec.get("command", image.entrypoint) + spec.get("args", image.command),
            "env": self._env,
        }))
        self.log = folder / "log"
        # Earlier containers have written to it too.
        self._log_begins = self.log.stat().st_size if self.log.exists() else 0
        enter = ["nsenter", f"--net={network}", "unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child"]
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(
                [*enter, sys.executable, LAUNCHER, config],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def printed(self) -> bytes:
        return self.log.read_bytes()[self._log_begins :]

    def exit_code(self) -> int | None:
        return self._process.poll()

    def wait(self, timeout_s: float | None = None) -> int:
        """Raises `subprocess.TimeoutExpired`."""
        return self._process.wait(timeout_s)

    def send(self, number: signal.Signals) -> None:
        process = self._first()
        if process:
            os.kill(process, number)

    def execute(self, command: list[str], timeout_s: float | None = None) -> subprocess.CompletedProcess:
        """Runs a command like `kubectl exec`. Raises `subprocess.TimeoutExpired`."""
        return subprocess.run(
            [*self._inside(), *command], env=self._env, capture_output=True, text=True, timeout=timeout_s, check=False
        )

    def start(
        self, command: list[str], stdin=None, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) -> subprocess.Popen:
        """Like `execute`, but does not wait."""
        return subprocess.Popen(
            [*self._inside(), *command], env=self._env, stdin=stdin, stdout=stdout, stderr=stderr, text=True
        )

    def _inside(self) -> list[str]:
        who = [f"--setuid={self._user}", f"--setgid={self._group}"]
        namespaces = ["--mount", "--uts", "--net", "--pid", "--root", "--wd"]
        return ["/usr/bin/nsenter", f"--target={self._first()}", *namespaces, *who]

    def _first(self) -> int | None:
        """The PID of the container's first process outside its namespace."""
        parent = self._process.pid
        try:
            children = Path(f"/proc/{parent}/task/{parent}/children").read_text().split()
        except OSError:
            return None
        return int(children[0]) if children else None
