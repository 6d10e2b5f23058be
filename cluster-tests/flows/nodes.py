"""A cluster of Rookery on this machine, and its flows."""

import http.client
import json
import pathlib
import subprocess
import sys
import time
import tomllib

from machine import PATIENCE_S, Stopwatch, eventually

PAGE = 1_000


class Cluster:
    def __init__(self, binary: pathlib.Path, folder: pathlib.Path, count: int) -> None:
        folder.mkdir()
        command = [str(binary), "dev", "-o", "json", "--nodes", str(count), "--data-dir", str(folder / "data")]
        for option in ("--mqtt-port", "--ws-port", "--api-port", "--peer-port"):
            command += [option, "0"]
        with open(folder / "log", "ab") as log:
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)
        line = self.process.stdout.readline() if self.process.stdout else ""
        if not line:
            sys.exit(f"{binary} did not start:\n{(folder / 'log').read_text()}")
        nodes = json.loads(line)["nodes"]
        self.pids = [node["pid"] for node in nodes]
        self.mqtt = [node["mqtt"] for node in nodes]
        self.api = http.client.HTTPConnection(nodes[0]["api"], timeout=PATIENCE_S)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(PATIENCE_S)

    def ask(self, method: str, path: str, body: str | None = None, kind: str = "application/json") -> dict:
        headers = {"content-type": kind} if body else {}
        self.api.request(method, f"/api/v1/{path}", body.encode() if body else None, headers)
        answer = self.api.getresponse()
        said = answer.read().decode()
        if answer.status != 200:
            sys.exit(f"{method} {path}: {answer.status} {said}")
        return json.loads(said)

    def set_flow(self, name: str, **definition: object) -> None:
        """Sets a flow, and waits until it runs."""
        self.ask("PUT", f"flows/{name}", json.dumps(definition))
        eventually(f"{name} runs", lambda: len(self.ask("GET", f"flows/{name}")["nodes"]) == len(self.pids))

    def remove_flow(self, name: str) -> None:
        self.ask("DELETE", f"flows/{name}")

    def status(self, name: str) -> dict:
        return self.ask("GET", f"flows/{name}")["status"]

    def set_flows(self, flows: dict[str, dict[str, str]]) -> None:
        """Sets these flows and removes all others. Waits until they run."""
        if not flows:
            # A file without flows would be refused.
            self.set_flows({"last": {"sql": 'SELECT topic FROM "last"', "to": "topic:none"}})
            return self.remove_flow("last")
        lines = [
            line
            for name, definition in flows.items()
            for line in (f"[{name}]", *(f"{key} = {json.dumps(value)}" for key, value in definition.items()))
        ]
        text = "\n".join(lines)
        assert tomllib.loads(text) == flows
        self.ask("PUT", "flows.toml?prune=true", text, "text/plain")
        eventually("all flows run", lambda: self._running() == len(flows))
        self.settle()

    def _running(self) -> int:
        count, cursor = 0, ""
        while cursor is not None:
            page = self.ask("GET", f"flows?limit={PAGE}" + (f"&cursor={cursor}" if cursor else ""))
            count += sum(flow["status"] is not None for flow in page["flows"])
            cursor = page["next"]
        return count

    def settle(self) -> None:
        """Waits until the nodes have nothing more to do."""

        def is_idle() -> bool:
            used = Stopwatch(self.pids)
            time.sleep(0.5)
            return used.seconds() < 0.05 * len(self.pids)

        eventually("the nodes are idle", is_idle)

    def resident_b(self) -> int:
        lines = (line for pid in self.pids for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines())
        return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith("VmRSS:"))
