"""A single node on free loopback ports."""

import json
import os
import secrets
import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self

WAIT_TIMEOUT_S = 90
POLL_INTERVAL_S = 0.5


def wait_for(missing: Callable[[], object], description: str) -> None:
    """Polls until `missing` returns nothing."""
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while remaining := missing():
        if time.monotonic() > deadline:
            raise SystemExit(f"{description}: {remaining}")
        time.sleep(POLL_INTERVAL_S)


def _free_ports(count: int) -> list[int]:
    listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [listener.getsockname()[1] for listener in listeners]
    for listener in listeners:
        listener.close()
    return ports


class Node:
    def __init__(self, binary: Path, directory: Path) -> None:
        self.mqtt_port, websocket_port, api_port, peer_port = _free_ports(4)
        self.url = f"http://127.0.0.1:{api_port}"
        self.token = secrets.token_hex(32)
        self._log = directory / "node.log"
        settings = {
            "node.name": "n1",
            "node.data_dir": directory / "data",
            "listeners.tcp.bind": f"127.0.0.1:{self.mqtt_port}",
            "listeners.ws.bind": f"127.0.0.1:{websocket_port}",
            "api.bind": f"127.0.0.1:{api_port}",
            "cluster.bind": f"127.0.0.1:{peer_port}",
        }
        command = [str(binary), "serve", *(f"--set={key}={value}" for key, value in settings.items())]
        environment = {**os.environ, "ROOKERY__API__TOKEN": self.token}
        with self._log.open("w") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log, env=environment, cwd=directory)

    def __enter__(self) -> Self:
        try:
            wait_for(lambda: self._probe("/livez"), "the node does not start")
            self.request("POST", "/api/v1/cluster/init")
            wait_for(lambda: self._probe("/readyz"), "the node is not ready")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()

    def _probe(self, path: str) -> str | None:
        """Returns why the probe fails, if it does."""
        if self._process.poll() is not None:
            raise SystemExit(f"the node has exited:\n{self._log.read_text()}")
        try:
            self.request("GET", path)
        except OSError as error:
            return str(error)
        return None

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Calls a JSON route as an administrator, without a generated client."""
        content = None if body is None else json.dumps(body).encode()
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        request = urllib.request.Request(self.url + path, content, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=30) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            raise OSError(f"{method} {path}: {error.code} {error.read().decode()}") from None
