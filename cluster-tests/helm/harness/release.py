"""A Helm release of the chart, named `rookery`, and its nodes."""

import json
from pathlib import Path
from typing import Any

from chart import CHART

from .checks import TIMEOUT_S, eventually, expect_equal
from .commands import binary, run, run_client
from .namespace import Namespace

NODES = "--selector=app.kubernetes.io/component=node"
LOGIN = ("--username=rookery", "--password-file=/run/secrets/rookery/password")
CLIENT = ("--qos=1", "--timeout=60s")
# Pods are replaced within seconds, and any number of them fits on two cores.
FAST = {"minReadySeconds": 1, "drain": {"timeoutSeconds": 20}, "resources": {"requests": {"cpu": "10m"}}}


class Release(Namespace):
    def __init__(self, namespace: str, folder: Path):
        super().__init__(namespace)
        # For temporary files.
        self.folder = folder
        self.helm_executable = "helm"
        self.chart = CHART
        # The values of the last successful install or upgrade.
        self.values: dict[str, Any] = FAST

    def helm(self, verb: str, *arguments: str | Path, stdin: str = "") -> str:
        command = [self.helm_executable, *verb.split(), "rookery", *arguments, f"--namespace={self.name}"]
        # By default, Helm keeps only ten revisions to roll back to.
        return run("env", "HELM_MAX_HISTORY=0", *command, stdin=stdin)

    def install(self, *options: str, **values: Any) -> str:
        return self._deploy("install", options, values)

    def upgrade(self, *options: str, **values: Any) -> str:
        return self._deploy("upgrade", options, values)

    def _deploy(self, verb: str, options: tuple[str, ...], changes: dict[str, Any]) -> str:
        values = self.values | changes
        options = ("--values=-", f"--timeout={TIMEOUT_S}s", *options)
        output = self.helm(verb, self.chart, *options, stdin=json.dumps(values))
        self.values = values
        return output

    def uninstall(self) -> None:
        self.helm("uninstall")
        eventually("all nodes have stopped", lambda: not self.names("pods", NODES))

    def rookery(self, ordinal: int, *arguments: str, stdin: str = "") -> str:
        """Runs the CLI in the pod of a node."""
        return run(*self._cli(ordinal), *arguments, stdin=stdin)

    def mqtt(self, ordinal: int, verb: str, *arguments: str) -> str:
        """Publishes or subscribes in the pod of a node, as the first user."""
        return run_client(*self._cli(ordinal), "mqtt", verb, *CLIENT, *LOGIN, *arguments)

    def _cli(self, ordinal: int) -> list[str]:
        pod = f"rookery-{ordinal}"
        return ["kubectl", f"--namespace={self.name}", "exec", "--stdin", pod, "--container=rookery", "--", "rookery"]

    def publish_as(self, user: str, password: str, topic: str) -> None:
        """Publishes from outside the pods, through the Service."""
        login = (f"--username={user}", "--password-file=-")
        host = f"--host={self.service_address()}"
        run_client(binary(), "mqtt", "pub", host, *CLIENT, *login, topic, "hello", stdin=f"{password}\n")

    def query(self, *arguments: str) -> Any:
        return json.loads(self.rookery(0, *arguments, "--output=json"))

    def rules(self) -> list[str]:
        return self.query("rules", "ls")["rules"]

    def users(self) -> list[str]:
        return sorted(line.split()[0] for line in self.rookery(0, "users", "ls").splitlines()[1:])

    def data_claims(self) -> list[str]:
        return [name for name in self.names("pvc") if name.startswith("data-")]

    def delete_data(self) -> None:
        self.kubectl("delete", "pvc", *self.data_claims())

    def pod_uids(self) -> dict[str, str]:
        return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in self.items("pods", NODES)}

    def service_address(self) -> str:
        return self.get("service", "rookery")["spec"]["clusterIP"]

    def expect_nodes(self, count: int) -> None:
        """Waits until the rollout has finished and exactly these pods form a healthy cluster."""

        def is_rolled_out() -> bool:
            nodes = self.get("statefulset", "rookery")
            status = nodes["status"]
            counts = {status.get(key, 0) for key in ("replicas", "readyReplicas", "updatedReplicas")}
            return status.get("observedGeneration") == nodes["metadata"]["generation"] and counts == {count}

        eventually(f"{count} pods are up to date and ready", is_rolled_out)
        expect_equal("members", self.members(count), [f"rookery-{ordinal}" for ordinal in range(count)])

    def members(self, count: int) -> list[str]:
        """Waits until the cluster is healthy with this many nodes."""
        wait = ("cluster", "status", "--wait", f"--nodes={count}", "--timeout=20s")
        status = eventually("the cluster is healthy", lambda: self.query(*wait))
        return sorted(member["name"] for member in status["members"])
