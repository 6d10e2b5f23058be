"""A Kubernetes namespace, through kubectl."""

import base64
import json
import shutil
import signal
from contextlib import suppress
from pathlib import Path

from .checks import eventually, expect
from .commands import CommandFailed, run

LOG_LINES = 30


class Namespace:
    def __init__(self, name: str):
        self.name = name

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return run("kubectl", f"--namespace={self.name}", *arguments, stdin=stdin)

    def get(self, kind: str, name: str) -> dict:
        return json.loads(self.kubectl("get", kind, name, "--output=json"))

    def items(self, kind: str, *options: str) -> list[dict]:
        return json.loads(self.kubectl("get", kind, *options, "--output=json"))["items"]

    def names(self, kind: str, *options: str) -> list[str]:
        return sorted(item["metadata"]["name"] for item in self.items(kind, *options))

    def apply(self, manifest: dict) -> None:
        self.kubectl("apply", "--filename=-", stdin=json.dumps(manifest))

    def put_secret(self, name: str, data: dict[str, str]) -> None:
        self.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data})

    def secret(self, name: str, key: str) -> str:
        return base64.b64decode(self.get("secret", name)["data"][key]).decode()

    def uid(self, kind: str, name: str) -> str:
        return self.get(kind, name)["metadata"]["uid"]

    def is_ready(self, pod: str) -> bool:
        return has_condition(self.get("pod", pod), "Ready")

    def address(self, pod: str) -> str:
        return self.get("pod", pod)["status"]["podIP"]

    def container_status(self, pod: str) -> dict:
        """The status of the container `rookery`; empty until the kubelet reports one."""
        statuses = self.get("pod", pod)["status"].get("containerStatuses", [])
        return next((status for status in statuses if status["name"] == "rookery"), {})

    def logs(self, target: str) -> str:
        return self.kubectl("logs", target, "--container=rookery")

    def job_succeeds(self, name: str) -> bool:
        """Waits until the job has finished."""

        def finished() -> dict | None:
            job = self.get("job", name)
            return job if has_condition(job, "Complete") or has_condition(job, "Failed") else None

        return has_condition(eventually(f"the job {name} has finished", finished), "Complete")

    def replace_pod(self, pod: str) -> None:
        """Deletes a pod of a StatefulSet and waits until its replacement is ready."""
        self.kubectl("delete", "pod", pod)
        eventually(f"{pod} is ready again", lambda: self.is_ready(pod))

    def replace_volume(self, pod: str) -> None:
        """Gives a pod of a StatefulSet an empty volume, as docs/how-to/helm.md describes."""
        claim = f"data-{pod}"
        before = self.uid("pvc", claim)
        self.kubectl("delete", "pvc", claim, "--wait=false")
        self.replace_pod(pod)
        expect(self.uid("pvc", claim) != before, f"{pod} still has its old volume")

    def send(self, pod: str, number: signal.Signals) -> None:
        """Signals the main process of a pod."""
        container = self.container_status(pod)["containerID"].removeprefix("containerd://")
        run("ctr", "--namespace=k8s.io", "tasks", "kill", f"--signal={number.name}", container)

    def crash(self, pod: str) -> None:
        """Kills the main process of a pod and waits until the kubelet has restarted it."""
        restarts = self.container_status(pod)["restartCount"]
        self.send(pod, signal.SIGKILL)
        eventually(f"{pod} has restarted", lambda: self.container_status(pod)["restartCount"] > restarts)

    def volume(self, claim: str) -> Path:
        """The directory behind a bound claim."""
        return Path(self.get("pv", self.get("pvc", claim)["spec"]["volumeName"])["spec"]["local"]["path"])

    def lose_volume(self, pod: str) -> None:
        """Stops a node without notice and destroys its disk. The claim stays bound, so its pods cannot start."""
        self.send(pod, signal.SIGSTOP)
        shutil.rmtree(self.volume(f"data-{pod}"))
        self.kubectl("delete", "pod", pod, "--force")

    def print_diagnostics(self) -> None:
        print(self.kubectl("get", "pods,jobs,pvc", "--output=wide"))
        print(self.kubectl("events", "--types=Warning"))
        for pod in self.names("pods"):
            # A container that has not started has no log.
            with suppress(CommandFailed):
                logs = self.kubectl("logs", pod, "--all-containers", "--ignore-errors", f"--tail={LOG_LINES}")
                print(f"--- {pod}\n{logs}")

    def delete(self) -> None:
        self.kubectl("delete", "statefulsets,jobs", "--all", "--wait=false")
        # The last nodes have no quorum, and would wait for the drain timeout while the next scenario runs.
        self.kubectl("delete", "pods", "--all", "--force", "--wait=false")
        self.kubectl("delete", "namespace", self.name, "--wait=false")


def has_condition(value: dict, kind: str) -> bool:
    conditions = value.get("status", {}).get("conditions", [])
    return any((condition["type"], condition["status"]) == (kind, "True") for condition in conditions)
